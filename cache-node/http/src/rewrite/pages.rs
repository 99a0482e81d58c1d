//! PURE. Finds the pages that stand for a path which the origin does not have: a site's `pages`.
//!
//! Decided: the client's own path is requested first, so that the same settings suit a bucket and a web
//! server. A web server knows its index files, and is recognised by its error in HTML.
//!
//! Invariants: no page stands for a file, or answers a path that a deny rule protects. A bucket's listing
//! never stands for a folder.

use http::{HeaderMap, StatusCode};

use crate::message::hop::HeaderLookup;
use crate::site::Site;
use crate::upstream::denials::find_denial;

/// A page to request instead of the client's path.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SubstitutePage {
    /// Its path.
    pub target: String,
    /// If the page exists, the client is sent here, so that the page's relative links work.
    pub redirect: Option<String>,
}

/// Whether the origin lacks a path. A bucket answers 403 to clients that may not list it.
pub fn is_missing(status: StatusCode) -> bool {
    matches!(status, StatusCode::FORBIDDEN | StatusCode::NOT_FOUND)
}

/// Whether the site has any page that stands for others.
#[inline]
pub fn is_enabled(site: &Site) -> bool {
    site.pages.index.is_some() || site.pages.fallback.is_some()
}

/// The pages to try in turn after this response to a read of `target`.
pub fn list_substitutes(
    site: &Site,
    target: &str,
    status: StatusCode,
    response: &HeaderMap,
) -> Vec<SubstitutePage> {
    let (path, query) = target.split_at(target.find('?').unwrap_or(target.len()));
    let name = path.rsplit('/').next().unwrap_or_default();
    let is_xml =
        response.has_type_prefix("application/xml") || response.has_type_prefix("text/xml");
    let is_listing =
        is_xml && !response.contains_key("etag") && !response.contains_key("last-modified");
    // Consoles store an empty object for each folder.
    let is_placeholder = response.has_type_prefix("application/x-directory");
    let is_folder = name.is_empty() && status.is_success() && (is_listing || is_placeholder);
    if site.rules.is_for_files || !(is_missing(status) || is_folder) {
        return Vec::new();
    }
    let index = site.pages.index.as_ref().filter(|index| !index.is_empty() && !response.is_html());
    let index = index.map(|index| match name {
        "" => SubstitutePage { target: format!("{path}{index}"), redirect: None },
        _ => SubstitutePage {
            target: format!("{path}/{index}"),
            redirect: Some(format!("./{name}/{query}")),
        },
    });
    // The last dot of a version, as in `/v1.2`, begins no extension.
    let has_extension =
        name.rsplit_once('.').is_some_and(|(_, end)| end.starts_with(char::is_alphabetic));
    let fallback = site.pages.fallback.clone().filter(|fallback| fallback != path);
    let fallback = fallback.map(|target| SubstitutePage { target, redirect: None });
    let mut pages: Vec<_> = index.filter(|_| !has_extension).into_iter().chain(fallback).collect();
    pages.dedup();
    pages.retain(|page| find_denial(site, &page.target).is_none());
    pages
}
