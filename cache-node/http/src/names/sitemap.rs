//! PURE. Expands sitemaps: indexes and lists of pages in XML, and text files with one URL per line.
//!
//! Sitemaps are often outdated, so an invalid or missing entry is only noted, and entries on other
//! hosts are only counted. A prefetch also continues after a listed sitemap that fails. A pin or a
//! purge does not, since it would seem complete without that sitemap's pages.

use std::sync::Arc;

use http::{HeaderMap, StatusCode};

use super::expander::{DocumentKind, Expander};
use super::grammar::is_url;
use super::{NamedRequest, ReadDocument, name_error, xml};
use crate::keys::resolved_url::{ResolveError, ResolvedUrl};

/// Most faults per name; one more fails the expansion.
const FAULTS_MAX: usize = 1_000;
/// Longest description of a fault, in characters.
const FAULT_CHARS_MAX: usize = 1_024;

/// Whether a status means that the entry of a sitemap has no content, rather than that the origin
/// fails or refuses.
pub fn is_outdated_entry(status: u16) -> bool {
    matches!(status, 204 | 301..=303 | 307 | 308 | 404 | 410)
}

impl Expander {
    pub(super) fn add_sitemap(
        &mut self,
        url: &ResolvedUrl,
        is_listed: bool,
        document: ReadDocument<'_>,
    ) -> Result<(), ResolveError> {
        if let Some(text) = xml::decode(document.body)
            && self.add_entries(url, text.trim_start_matches('\u{feff}').trim())?
        {
            return Ok(());
        }
        let error = self.invalid_document(url, "a complete sitemap");
        if is_listed && self.is_for_prefetch() { self.record_fault(error) } else { Err(error) }
    }

    /// Returns whether `text` is a complete sitemap.
    fn add_entries(&mut self, url: &ResolvedUrl, text: &str) -> Result<bool, ResolveError> {
        let mut lines = text.lines().map(str::trim);
        if lines.find(|it| !it.is_empty() && !it.starts_with('#')).is_none_or(is_url) {
            for line in text.lines().map(str::trim) {
                if is_url(line) {
                    self.add_entry(url, line, line.len(), false)?;
                } else if !line.is_empty() && !line.starts_with('#') {
                    self.record_fault(self.invalid_document(url, "one URL per line"))?;
                }
            }
            return Ok(true);
        }
        self.add_tagged_entries(url, text)
    }

    /// Takes every `loc` that is not an image's, however the tags around it are nested: generators
    /// leave tags open, repeat the root and print notices. Returns whether all roots are closed.
    fn add_tagged_entries(&mut self, url: &ResolvedUrl, text: &str) -> Result<bool, ResolveError> {
        let mut open_roots = 0_usize;
        let mut has_root = false;
        let mut is_index = false;
        let mut is_in_image = false;
        let mut is_in_link = false;
        for tag in xml::read_tags(text) {
            let name = tag.local_name().to_ascii_lowercase();
            if std::mem::take(&mut is_in_link) {
                if name == "loc" && tag.is_end {
                    self.add_entry(url, tag.text.kept.trim(), tag.text.bytes, is_index)?;
                } else {
                    self.record_fault(self.invalid_document(url, "free of tags within links"))?;
                }
            }
            match (name.as_str(), tag.is_end) {
                ("urlset" | "sitemapindex", false) => {
                    open_roots += 1;
                    has_root = true;
                    is_index = name == "sitemapindex";
                }
                ("urlset" | "sitemapindex", true) => open_roots = open_roots.saturating_sub(1),
                ("image", is_end) => is_in_image = !is_end,
                ("url", true) => is_in_image = false,
                ("loc", false) => {
                    is_in_link = open_roots > 0 && !is_in_image && tag.name != "image:loc"
                }
                _ => {}
            }
        }
        Ok(has_root && open_roots == 0)
    }

    /// Adds a page or another sitemap, given its link and that link's length in the document.
    fn add_entry(
        &mut self,
        from: &ResolvedUrl,
        link: &str,
        bytes: usize,
        is_sitemap: bool,
    ) -> Result<(), ResolveError> {
        if link.contains(char::REPLACEMENT_CHARACTER) {
            return self.record_fault(self.invalid_document(from, "in UTF-8 or UTF-16"));
        }
        // An empty link leads to the sitemap itself, which the expansion already has.
        match self.check_link_length(from, bytes).and_then(|()| self.resolve_link(from, link)) {
            Err(fault) => self.record_fault(fault)?,
            Ok(None) => self.skipped += 1,
            Ok(Some(url)) if is_sitemap => {
                self.add_pointer(url, DocumentKind::Sitemap { is_listed: true })?;
            }
            Ok(Some(url)) if self.selects(url.path()) => {
                self.add_request(NamedRequest { may_be_outdated: true, ..NamedRequest::new(url) })?;
            }
            Ok(Some(_)) => {}
        }
        Ok(())
    }

    /// Follows the redirect of a sitemap, or continues without a listed sitemap; false if the expansion
    /// cannot continue.
    pub(super) fn skip_sitemap(
        &mut self,
        url: &ResolvedUrl,
        is_listed: bool,
        status: StatusCode,
        headers: &HeaderMap,
    ) -> bool {
        // A pin must store the response for its own URL, and stores no redirects.
        if status.is_redirection()
            && (is_listed || !self.is_for_pin())
            && let Some(moved) = url.resolve_redirect(Arc::clone(self.site()), headers)
        {
            return self.add_pointer(moved, DocumentKind::Sitemap { is_listed }).is_ok();
        }
        let cause = match status {
            StatusCode::OK => "it is too long".to_owned(),
            _ => format!("the origin answers {status}"),
        };
        let problem = format!("{}: {}: {cause}", self.name, url.path());
        is_listed
            && (self.is_for_prefetch() || is_outdated_entry(status.as_u16()))
            && self.record_fault(name_error(problem, "correct that sitemap, or its index")).is_ok()
    }

    fn record_fault(&mut self, fault: ResolveError) -> Result<(), ResolveError> {
        if self.faults.len() >= FAULTS_MAX {
            return Err(fault);
        }
        let problem = fault.problem.chars().take(FAULT_CHARS_MAX).collect();
        self.faults.push(ResolveError { problem, ..fault });
        Ok(())
    }
}

#[cfg(test)]
#[path = "sitemap_tests.rs"]
mod tests;
