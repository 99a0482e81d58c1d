//! PURE. Reads the tags in headers, and keeps them for the child caches that a site trusts.
//!
//! Invariant: an object has its tags in clear text only if its site passes tags on, and only under
//! [`TAGS_HEADER`]. No response to a client has that header.

use std::net::IpAddr;

use http::{HeaderMap, HeaderName, HeaderValue};
use shoal_proto::Header;

use super::parent_labels::LABELS_HEADER;
use crate::message::hop::{HeaderLookup, TAGS_HEADER};
use crate::site::Site;

const TAGS_HEADER_NAME: HeaderName = HeaderName::from_static(TAGS_HEADER);

const SEPARATORS: [char; 3] = [' ', '\t', ','];

/// Splits a list of tags at spaces and commas.
pub fn split_tags(line: &str) -> impl Iterator<Item = &str> {
    line.split(SEPARATORS).filter(|tag| !tag.is_empty())
}

/// The tags that contain a separator, which the header's own format allows: spaces in
/// `Cache-Tag: new books,sale`, and commas in `Surrogate-Key`. Purges may name them whole.
pub(super) fn compound_tags<'a>(
    name: &HeaderName,
    line: &'a str,
) -> impl Iterator<Item = &'a str> + use<'a> {
    let separator = if name == "surrogate-key" { ' ' } else { ',' };
    let tags = line.split(separator).map(|tag| tag.trim_matches(SEPARATORS));
    tags.filter(|tag| tag.contains(SEPARATORS))
}

/// Removes the headers with tags from a response that is stored, since they would reveal what labels
/// hide. If the site passes tags on, they are kept as [`TAGS_HEADER`], and replace those that an
/// earlier response had in the same header.
pub fn store_tags(site: &Site, headers: Vec<Header>) -> Vec<Header> {
    let mut kept = headers;
    kept.retain(|header| *header.name != LABELS_HEADER);
    let has_tags = |header: &Header| site.rules.tags.iter().any(|name| *name == *header.name);
    let tagged: Vec<_> = kept.extract_if(.., |header| has_tags(header)).collect();
    if !site.purge.passes_tags() {
        kept.retain(|header| header.name != TAGS_HEADER);
        return kept;
    }
    let is_replaced =
        |stored: &[u8]| tagged.iter().any(|new| read_stored(stored, &new.name).is_some());
    kept.retain(|header| header.name != TAGS_HEADER || !is_replaced(&header.value));
    kept.extend(tagged.iter().map(|Header { name, value }| Header {
        name: TAGS_HEADER.to_owned(),
        value: [name.as_bytes(), b" ", &value[..]].concat().into(),
    }));
    kept
}

/// The tags in a value of [`TAGS_HEADER`], if they came from the header `name`.
fn read_stored<'a>(stored: &'a [u8], name: &str) -> Option<&'a [u8]> {
    stored.strip_prefix(name.as_bytes())?.strip_prefix(b" ")
}

/// Edits a response for the connection from `client`: a trusted child gets the headers with tags as
/// the origin sent them, and other clients get none.
pub fn edit_response(site: &Site, client: Option<IpAddr>, headers: &mut HeaderMap) {
    let is_trusted = client.is_some_and(|client| site.purge.passes_tags_to(client));
    for name in &site.rules.tags {
        if !is_trusted {
            headers.remove(name);
        } else if !headers.contains_key(name) {
            let stored = headers.get_all(TAGS_HEADER_NAME).iter();
            let lines = stored.filter_map(|stored| read_stored(stored.as_bytes(), name.as_str()));
            let lines: Vec<_> = lines.filter_map(|it| HeaderValue::from_bytes(it).ok()).collect();
            headers.extend(lines.into_iter().map(|line| (name.clone(), line)));
        }
    }
    headers.remove(TAGS_HEADER_NAME);
    headers.remove(LABELS_HEADER);
}

/// Whether [`edit_response`] gives clients different headers for this stored response. It may have
/// been stored before the site named one of its headers in `rules.tags`.
pub fn differs_per_client(site: &Site, stored: &impl HeaderLookup) -> bool {
    let mut names = site.rules.tags.iter().map(HeaderName::as_str).chain([TAGS_HEADER]);
    site.purge.passes_tags() && names.any(|name| stored.value(name).is_some())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::caching::conditional::{merge_not_modified, not_modified_headers};
    use crate::headers_tests::headers;
    use crate::message::hop;
    use crate::site::Sites;

    const PASSES: &str = "purge.pass_tags_to = [\"10.0.0.0/8\"]";

    fn site(keys: &str) -> std::sync::Arc<Site> {
        let text = format!("name = \"a\"\nhosts = [\"*\"]\norigin = \"http://o.test\"\n{keys}");
        Sites::new(vec![toml::from_str(&text).unwrap()]).unwrap().get("a").unwrap()
    }

    fn store(site: &Site, lines: &str) -> Vec<Header> {
        store_tags(site, hop::to_stored(&headers(lines)))
    }

    fn send(site: &Site, mut headers: HeaderMap, client: &str) -> HeaderMap {
        edit_response(site, client.parse().ok(), &mut headers);
        headers
    }

    #[test]
    fn tags_are_not_stored_by_default() {
        let stored = store(&site(""), "etag: x | cache-tag: a | shoal-tags: cache-tag b");
        assert_eq!(hop::from_stored(&stored), headers("etag: x"));
    }

    #[test]
    fn only_trusted_children_get_tags() {
        let parent = site(PASSES);
        let lines = "etag: x | cache-tag: a,b | surrogate-key: c d";
        for response in [hop::from_stored(&store(&parent, lines)), headers(lines)] {
            assert_eq!(send(&parent, response.clone(), "10.1.1.1"), headers(lines));
            assert_eq!(send(&parent, response.clone(), "192.0.2.1"), headers("etag: x"));
            assert_eq!(send(&parent, response.clone(), "unknown"), headers("etag: x"));
            let after_removal = send(&site(""), response, "10.1.1.1");
            assert_eq!(after_removal, headers("etag: x"));
        }
    }

    #[test]
    fn responses_with_tags_in_either_form_differ_per_client() {
        let parent = site(PASSES);
        let lines = "etag: x | cache-tag: a";
        assert!(differs_per_client(&parent, &store(&parent, lines)));
        assert!(differs_per_client(&parent, &headers(lines)));
        assert!(!differs_per_client(&parent, &headers("etag: x")));
        assert!(!differs_per_client(&site(""), &headers(lines)));
    }

    #[test]
    fn new_tags_in_a_304_reach_children_in_a_304() {
        let parent = site(PASSES);
        let stored = store(&parent, "cache-tag: old | surrogate-key: kept");
        let merged = merge_not_modified(&stored, &headers("cache-tag: new")).unwrap();
        let response = not_modified_headers(&store_tags(&parent, merged));
        let expected = headers("cache-tag: new | surrogate-key: kept");
        assert_eq!(send(&parent, response, "10.1.1.1"), expected);
    }

    #[test]
    fn tags_of_private_content_are_stored_only_for_children() {
        use crate::rights::headers::is_stored;
        let parent = site(&format!("access = \"origin\"\n{PASSES}"));
        assert!(store(&parent, "cache-tag: a").iter().all(|it| is_stored(&parent, &it.name)));
        assert_eq!(store(&site("access = \"origin\""), "cache-tag: a"), []);
    }
}
