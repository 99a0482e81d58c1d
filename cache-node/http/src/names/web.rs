//! PURE. Expands HLS playlists (RFC 8216), and resolves the links in the documents of plain sites.
//!
//! A playlist with a segment on another host is an error, since the video would be incomplete. Keys
//! of encrypted video are never requested.

use std::sync::Arc;

use http::HeaderMap;
use http::header::LOCATION;

use super::base::{NameBase, has_own_host};
use super::expander::{DocumentKind, Expander};
use super::{NamedRequest, ReadDocument, name_error, xml};
use crate::keys::resolved_url::{ResolveError, ResolvedUrl};
use crate::site::Site;
use crate::upstream;
use crate::uri::reference::{relative, split_reference};
use crate::uri::target;

/// The tags whose `URI` is another playlist.
const PLAYLIST_TAGS: [&str; 2] = ["#EXT-X-MEDIA:", "#EXT-X-I-FRAME-STREAM-INF:"];

/// Longest link in a document, in bytes. Resolving a link copies it several times.
const LINK_BYTES_MAX: usize = xml::TEXT_BYTES_MAX;

impl Expander {
    pub(super) fn add_playlist(
        &mut self,
        url: &ResolvedUrl,
        document: ReadDocument<'_>,
    ) -> Result<(), ResolveError> {
        let text = String::from_utf8_lossy(document.body);
        let lines = || text.trim_start_matches('\u{feff}').lines().map(str::trim);
        if lines().next() != Some("#EXTM3U") {
            return Err(self.invalid_document(url, "an HLS playlist"));
        }
        let has_segments = lines().any(|line| line.starts_with("#EXTINF"));
        let is_final = |line: &str| matches!(line, "#EXT-X-ENDLIST" | "#EXT-X-PLAYLIST-TYPE:VOD");
        if has_segments && !lines().any(is_final) && !self.is_for_purge() {
            let problem = format!("{}: {} is a live playlist", self.name, url.path());
            return Err(name_error(problem, "name a playlist that ends with #EXT-X-ENDLIST"));
        }
        let mut is_gap = false;
        for line in lines().filter(|line| !line.is_empty()) {
            is_gap |= line == "#EXT-X-GAP";
            let is_playlist = PLAYLIST_TAGS.iter().any(|tag| line.starts_with(tag));
            let (reference, is_segment) = match line.starts_with('#') {
                false if std::mem::take(&mut is_gap) => continue,
                false => (Some(line), has_segments),
                true if is_playlist => (find_uri_attribute(line), false),
                true if line.starts_with("#EXT-X-MAP:") => (find_uri_attribute(line), true),
                true => continue,
            };
            let Some(reference) = reference else { continue };
            self.check_link_length(url, reference.len())?;
            let Some(linked) = self.resolve_link(url, reference)? else {
                let host = split_reference(reference).1.unwrap_or_default();
                let host = host.rsplit('@').next().unwrap_or_default();
                let problem =
                    format!("{}: {} leads to the host {host:.255}", self.name, url.path());
                return Err(name_error(problem, "add that host to the site's hosts"));
            };
            if is_segment {
                self.add_request(NamedRequest::new(linked))?;
            } else {
                self.add_pointer(linked, DocumentKind::Playlist)?;
            }
        }
        Ok(())
    }

    pub(super) fn check_link_length(
        &self,
        from: &ResolvedUrl,
        bytes: usize,
    ) -> Result<(), ResolveError> {
        if bytes <= LINK_BYTES_MAX {
            return Ok(());
        }
        let problem = format!("{}: {} has a link of {bytes} bytes", self.name, from.path());
        Err(name_error(problem, format!("shorten it to at most {LINK_BYTES_MAX}")))
    }

    /// The URL of a reference in the document at `from`; `None` if it is not on this site. A site
    /// for all hosts does not get the links to other hosts.
    pub(super) fn resolve_link(
        &self,
        from: &ResolvedUrl,
        reference: &str,
    ) -> Result<Option<ResolvedUrl>, ResolveError> {
        if upstream::routes_by_query(&self.base.site) {
            // A link could select another registry, which would then get the caller's login.
            let problem = format!("{} is on a mirror of several registries", self.name);
            return Err(name_error(problem, "use a site without registries"));
        }
        self.base.resolve_reference(from, reference)
    }
}

impl ResolvedUrl {
    /// Where a redirect with these headers leads, if that is another URL of `site`, which must not be
    /// a variant. On a mirror of several registries, a redirect could select another registry.
    pub fn resolve_redirect(&self, site: Arc<Site>, headers: &HeaderMap) -> Option<Self> {
        let location = headers.get(LOCATION)?;
        if upstream::routes_by_query(&site) {
            return None;
        }
        let location = location.to_str().ok().filter(|it| it.len() <= LINK_BYTES_MAX)?;
        let is_path = location.starts_with('/') && !location.starts_with("//");
        let mapped =
            if is_path { self.site.map_reference(&self.authority, location) } else { None };
        let base = NameBase { site, authority: self.authority.clone(), secure: self.secure };
        let moved = base.resolve_reference(self, mapped.as_deref().unwrap_or(location)).ok()?;
        moved.filter(|moved| moved.target != self.target || moved.authority != self.authority)
    }
}

impl NameBase {
    fn resolve_reference(
        &self,
        from: &ResolvedUrl,
        reference: &str,
    ) -> Result<Option<ResolvedUrl>, ResolveError> {
        let reference = reference.replace(' ', "%20");
        let (scheme, authority, path) = split_reference(&reference);
        let site = &self.site;
        let mut base =
            Self { authority: from.authority.clone(), secure: from.secure, ..self.clone() };
        let Some(authority) = authority else {
            return base.url(relative(path, &from.target)).map(Some);
        };
        let mut path = target::with_slash(path).into_owned();
        let is_origin = |host: &str| site.origins().any(|origin| origin.authority == host);
        if authority.contains('@') {
            return Ok(None);
        } else if authority.eq_ignore_ascii_case(&from.authority) || has_own_host(site, authority) {
            authority.clone_into(&mut base.authority);
            base.secure = scheme.map_or(from.secure, |scheme| scheme.eq_ignore_ascii_case("https"));
        } else if is_origin(authority)
            && let Some(own) = site.routing.map_to_client(&path).map(String::from)
        {
            path = own;
        } else {
            return Ok(None);
        }
        base.url(path).map(Some)
    }
}

/// The value of `URI` among the attributes of a playlist's tag.
fn find_uri_attribute(line: &str) -> Option<&str> {
    let (_, rest) = line.split_once(":URI=\"").or_else(|| line.split_once(",URI=\""))?;
    Some(rest.split_once('"')?.0)
}
