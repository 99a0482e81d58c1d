//! Records which images, models and URLs are used, for sites with `record_names`.
//!
//! Invariants: other sites leave no trace here. Names stay in this node's memory, and are redacted
//! like the access log. A URL is recorded only if its response is stored: other responses may
//! belong to one user.
//!
//! | file | purpose |
//! |---|---|
//! | `mod` | [`ServedNames`]: derives the name of a request |
//! | `table` | PURE: the bounded served names of one site |
//!
//! Decided: `shoal ls` queries all nodes, so that the index stays anonymous and a request costs no
//! write. A restart forgets the names, and a site that records them takes no fast path.

mod table;

use std::collections::HashMap;

use bytes::Bytes;
use parking_lot::Mutex;
use percent_encoding::{CONTROLS, utf8_percent_encode};
use shoal_http::caching::parts::{ObjectPart, PARTS_FROM_BYTES};
use shoal_http::names::{group_name, group_version};
use shoal_http::site::{HostHeader, Site, Sites};
use shoal_http::upstream::ping_headers;
use shoal_http::uri::redact::redact_target;
use shoal_proto::wire::v1;
use shoal_proto::{ObjectHead, ObjectKey};

pub use table::SavedBytes;
pub use table::VERSIONS_MAX;
use table::{NameEvent, NameTable, UseKind};

/// Longest name, in bytes; longer ones are truncated.
const NAME_BYTES_MAX: usize = 512;
/// Longest tag or revision, in bytes; longer ones are truncated.
const VERSION_BYTES_MAX: usize = 64;
/// Longest validators that are kept for finding an object's parts, in bytes.
const VALIDATORS_BYTES_MAX: usize = 128;
/// The suffix of a truncated text.
const ELLIPSIS: &str = "...";

/// The site, authority and target of a routed request.
pub type RoutedUrl<'a> = (&'a Site, &'a str, &'a str);

/// The recorded names of all sites on one node.
#[derive(Debug, Default)]
pub struct ServedNames {
    by_site: Mutex<HashMap<String, NameTable>>,
}

impl ServedNames {
    /// Records a client's successful request; `stored` is the head of the object that served it.
    /// Returns the counter for the body's bytes if the request was a recorded hit.
    pub fn record_request(
        &self,
        url: RoutedUrl<'_>,
        stored: Option<&ObjectHead>,
        is_hit: bool,
    ) -> Option<SavedBytes> {
        let kind = if is_hit { UseKind::Hit } else { UseKind::Miss };
        let recorded = self.record(url, stored, kind);
        if is_hit { recorded } else { None }
    }

    /// Records an object that was fetched without a client.
    pub(crate) fn record_prefetch(&self, url: RoutedUrl<'_>, stored: &ObjectHead) {
        self.record(url, Some(stored), UseKind::Prefetch);
    }

    /// Records that a pin keeps the recorded object `key` under the key `snapshot`.
    pub(crate) fn record_snapshot(&self, url: RoutedUrl<'_>, key: ObjectKey, snapshot: ObjectKey) {
        let Some(name) = derive_name(url, true) else { return };
        if let Some(table) = self.by_site.lock().get_mut(url.0.name()) {
            table.record_snapshot(&name, key, snapshot);
        }
    }

    fn record(
        &self,
        url: RoutedUrl<'_>,
        stored: Option<&ObjectHead>,
        kind: UseKind,
    ) -> Option<SavedBytes> {
        let (site, _, target) = url;
        let event = NameEvent {
            name: derive_name(url, stored.is_some())?,
            version: group_version(site, target).map(|it| make_printable(&it, VERSION_BYTES_MAX)),
            kind,
            object: stored.map(|head| (head.key, describe_parts(head))),
            length: stored.and_then(|head| head.length).unwrap_or(0),
        };
        Some(self.by_site.lock().entry(site.name().to_owned()).or_default().record(event))
    }

    /// Forgets the names of sites that were deleted or no longer record them.
    pub fn retain_sites(&self, sites: &Sites) {
        self.by_site.lock().retain(|name, _| sites.get(name).is_some_and(|site| site.record_names));
    }

    /// Usage statistics for a site's names that contain `text`.
    pub fn list_names(&self, site: &str, text: &str) -> Vec<v1::NameUse> {
        self.by_site.lock().get(site).map(|table| table.list_names(text)).unwrap_or_default()
    }

    /// The objects of those `names` that are recorded.
    pub fn list_objects(&self, site: &str, names: &[String]) -> Vec<v1::NameObjects> {
        let by_site = self.by_site.lock();
        let Some(table) = by_site.get(site) else { return Vec::new() };
        names.iter().filter_map(|name| table.list_objects(name)).collect()
    }
}

/// The name under which a request is recorded, if it is.
fn derive_name(url: RoutedUrl<'_>, is_stored: bool) -> Option<String> {
    let (site, _, target) = url;
    if !site.record_names || ping_headers(site, target).is_some() {
        return None;
    }
    let name = group_name(site, target).or_else(|| is_stored.then(|| format_url(url)))?;
    Some(make_printable(&name, NAME_BYTES_MAX))
}

/// The redacted target as it is cached, after the host if the site caches each host separately.
fn format_url((site, authority, target): RoutedUrl<'_>) -> String {
    let target = redact_target(&site.key.target(target), &site.rights.credential_parameters);
    if site.host_header() == HostHeader::Client || site.forwarded.is_enabled() {
        authority.to_ascii_lowercase() + &target
    } else {
        target
    }
}

/// Shortens a text to `bytes_max`, and encodes all bytes that a terminal could interpret.
fn make_printable(text: &str, bytes_max: usize) -> String {
    let encoded = utf8_percent_encode(text, CONTROLS).to_string();
    match encoded.get(..bytes_max - ELLIPSIS.len()) {
        Some(start) if encoded.len() > bytes_max => format!("{start}{ELLIPSIS}"),
        _ => encoded,
    }
}

/// What identifies the object's parts, if it is large enough to have any.
fn describe_parts(head: &ObjectHead) -> Option<v1::ListedParts> {
    head.length.filter(|length| *length >= PARTS_FROM_BYTES)?;
    let ObjectPart { total, tag, modified, .. } = ObjectPart::from_head(head, 0)?;
    // Copies, because a slice would keep the whole response head in memory.
    let copy = |bytes: Bytes| Bytes::copy_from_slice(&bytes);
    let fits = tag.len() + modified.as_ref().map_or(0, Bytes::len) <= VALIDATORS_BYTES_MAX;
    fits.then(|| v1::ListedParts { total, tag: copy(tag), modified: modified.map(copy) })
}

#[cfg(test)]
mod tests {
    use shoal_proto::{Freshness, Labels};

    use super::*;

    fn read_sites(more: &str) -> Sites {
        let text = format!("name = \"a\"\nhosts = [\"*\"]\norigin = \"http://o.test\"\n{more}");
        Sites::new(vec![toml::from_str(&text).unwrap()]).unwrap()
    }

    fn record(served: &ServedNames, sites: &Sites, target: &str) -> Vec<String> {
        let head = ObjectHead {
            key: ObjectKey::new([1; 32]),
            site: "a".into(),
            status: 200,
            headers: Vec::new(),
            length: Some(5),
            chunk_size: shoal_proto::limits::CHUNK_BYTES_MIN,
            freshness: Freshness::default(),
            fence_position: 0,
            labels: Labels::default(),
        };
        served.record_prefetch((&sites.get("a").unwrap(), "A.test", target), &head);
        served.list_names("a", "").into_iter().map(|used| used.name).collect()
    }

    #[test]
    fn names_are_kept_only_while_the_site_records_them() {
        let served = ServedNames::default();
        let on = read_sites("record_names = true");
        let off = read_sites("");
        assert!(record(&served, &off, "/a").is_empty());
        assert_eq!(record(&served, &on, "/a"), ["/a"]);
        served.retain_sites(&on);
        assert_eq!(served.list_names("a", "").len(), 1);
        served.retain_sites(&off);
        assert_eq!(served.list_names("a", ""), []);
        let registry = read_sites("record_names = true\ndigests = true\naccess = \"origin\"");
        assert!(record(&served, &registry, "/v2/").is_empty(), "a ping is not content");
    }

    #[test]
    fn names_are_redacted_printable_and_bounded() {
        let name = |more: &str, target: &str| {
            let sites = read_sites(&format!("record_names = true\n{more}"));
            record(&ServedNames::default(), &sites, target).remove(0)
        };
        assert_eq!(name("", "/a?token=hunter2&v=1"), "/a?token=*&v=1");
        assert_eq!(name("rights = { credential_parameters = [\"v\"] }", "/a?v=hunter2"), "/a?v=*");
        assert_eq!(name("", "/\u{9b}2J"), "/%C2%9B2J");
        assert_eq!(name("host_header = \"client\"", "/a"), "a.test/a");
        let long = name("", &"/a".repeat(NAME_BYTES_MAX));
        assert_eq!((long.len(), long.ends_with(ELLIPSIS)), (NAME_BYTES_MAX, true));
    }
}
