//! PURE. The rules for `Vary`, entity-tags and ranges of responses that the origin has compressed.
//!
//! An origin that compresses while it sends ignores ranges, as nginx does, or counts them in plain
//! bytes, as Caddy does. Its response does not show which, so only the origin can continue a download.
//!
//! Invariant: a range is sliced from a compressed body only if its sender offers ranges of those bytes.

use http::header::{ACCEPT_ENCODING, ACCEPT_RANGES, CONTENT_ENCODING, ETAG, RANGE};
use http::{HeaderMap, HeaderValue};
use shoal_proto::ObjectHead;

use super::compression::{demands_any_copy, vary_by_coding};
use super::conditional::{self, EntityTag};
use super::syntax::split_unquoted;
use super::{parts, vary};
use crate::config::compress::Coding;
use crate::message::hop::{self, HeaderLookup};
use crate::message::{codings, range};
use crate::rewrite::links;
use crate::site::Site;

/// The media types of a web page's text.
const PAGE_TYPES: [&str; 5] =
    ["text/html", "text/css", "text/javascript", "application/javascript", "image/svg+xml"];

/// Whether a range may be sliced from a stored response. A body that was compressed while it was sent
/// lacks `Accept-Ranges`, or has a weak entity-tag.
pub fn allows_range(conditions: &HeaderMap, stored: &ObjectHead) -> bool {
    let offers_ranges =
        stored.header("accept-ranges").is_some_and(|it| it.eq_ignore_ascii_case(b"bytes"));
    let is_weak = matches!(conditional::stored_tag(stored), Some(EntityTag::Weak(_)));
    !vary::is_compressed(stored) || (offers_ranges && !is_weak) || demands_any_copy(conditions)
}

/// Whether the request continues a download that the stored response cannot continue. A range from the
/// first byte continues nothing, so the whole response serves its client.
pub fn needs_range_from_origin(conditions: &HeaderMap, stored: &ObjectHead) -> bool {
    let Some(wanted) = conditions.get(RANGE) else { return false };
    stored.status == 200
        && !allows_range(conditions, stored)
        && range::parse_single(wanted.as_bytes()).is_none_or(|bytes| bytes.start > 0)
}

/// Adds the `Accept-Ranges` that nginx leaves out of a `206`, so that [`allows_range`] knows that the
/// origin sends ranges of this compressed body.
pub fn complete_accept_ranges(partial: &mut HeaderMap, length: Option<u64>) {
    if partial.contains_key(CONTENT_ENCODING) && parts::received_range(partial, length).is_some() {
        partial.insert(ACCEPT_RANGES, HeaderValue::from_static("bytes"));
    }
}

/// Makes a `304` name the tag that its request named in `If-None-Match`. Caddy adds the coding to the tag
/// of a compressed `200`, as in `"1-gzip"`, but leaves it out of the `304`, which then seems to be for
/// another version.
pub fn complete_tag(requested: &HeaderValue, not_modified: &mut HeaderMap) {
    let Some(received) = not_modified.get(ETAG).map(HeaderValue::as_bytes) else { return };
    let Some(start) = received.strip_suffix(b"\"") else { return };
    let list_tags = || split_unquoted(requested.as_bytes(), b',').map(|(tag, _)| tag.trim_ascii());
    let adds_coding = |tag: &&[u8]| {
        let coding =
            tag.strip_prefix(start).and_then(|it| it.strip_prefix(b"-")?.strip_suffix(b"\""));
        Coding::ALL.iter().any(|known| coding == Some(known.name().as_bytes()))
    };
    // The stored copy's tag follows those of the client.
    if let Some(tag) = list_tags().filter(adds_coding).last()
        && !list_tags().any(|tag| tag == received)
    {
        hop::set(not_modified, ETAG, tag);
    }
}

/// Adds the `Vary` that an origin which compresses may have left out, as nginx does by default.
/// Otherwise the first client would choose the coding for all others. A plain response does not show
/// whether its origin compresses, so only the text of web pages is worth a browser's further request.
pub fn complete_vary(
    site: &Site,
    accepted: Option<HeaderValue>,
    length: Option<u64>,
    response: &mut HeaderMap,
) {
    if site.origin_authorizes() || links::rewrites_documents(site) {
        return;
    }
    let request = || accepted.iter().map(|value| (ACCEPT_ENCODING, value.clone())).collect();
    let sizes = site.compress.min_bytes..=site.compress.max_bytes;
    let may_differ = match response.value("content-encoding") {
        Some(coding) => codings::accepts(&request(), coding),
        None => {
            PAGE_TYPES.iter().any(|kind| response.has_type_prefix(kind))
                && length.is_none_or(|length| sizes.contains(&length))
                && !site.compress.is_enabled()
                && !codings::names_gzip(&request())
        }
    };
    if may_differ {
        vary_by_coding(response);
    }
}

#[cfg(test)]
mod tests {
    use shoal_proto::{Freshness, Labels, ObjectKey};

    use super::*;
    use crate::headers_tests::headers;

    fn stored(lines: &str) -> ObjectHead {
        ObjectHead {
            key: ObjectKey::new([1; 32]),
            site: "a".into(),
            status: 200,
            headers: hop::to_stored(&headers(lines)),
            length: Some(5_000),
            chunk_size: shoal_proto::limits::CHUNK_BYTES_MIN,
            freshness: Freshness::default(),
            fence_position: 0,
            labels: Labels::default(),
        }
    }

    #[test]
    fn compressed_body_has_ranges_only_if_its_sender_offers_them() {
        for (response, is_allowed) in [
            ("etag: W/\"v1\"", true),
            ("content-encoding: identity", true),
            ("content-encoding: gzip | etag: \"v1\" | accept-ranges: bytes", true),
            ("content-encoding: gzip | accept-ranges: bytes", true),
            ("content-encoding: gzip | etag: \"v1\"", false),
            ("content-encoding: gzip | etag: \"v1\" | accept-ranges: none", false),
            ("content-encoding: br | etag: W/\"v1\" | accept-ranges: bytes", false),
        ] {
            assert_eq!(allows_range(&headers(""), &stored(response)), is_allowed, "{response}");
        }
        let of_copy = headers("if-range: \"v1-br-0202020202020202\"");
        assert!(allows_range(&of_copy, &stored("content-encoding: br")));
    }

    #[test]
    fn a_304_gets_back_only_the_coding_of_the_requested_tag() {
        for (requested, completed) in [
            ("\"1-gzip\"", "\"1-gzip\""),
            ("\"1-zstd\"", "\"1-zstd\""),
            ("\"0-gzip\", \"1-gzip\"", "\"1-gzip\""),
            ("\"1-2\"", "\"1\""),
            ("\"12-gzip\"", "\"1\""),
            ("\"1-gzip\", \"1\"", "\"1\""),
        ] {
            let mut response = headers("etag: \"1\"");
            complete_tag(&HeaderValue::from_static(requested), &mut response);
            assert_eq!(response[ETAG], completed, "{requested}");
        }
    }

    #[test]
    fn only_a_resumed_download_of_such_a_body_needs_the_origin() {
        let compressed = stored("content-encoding: gzip");
        for (request, needs_origin) in [
            ("", false),
            ("range: bytes=0-", false),
            ("range: bytes=0-524287", false),
            ("range: bytes=1000-", true),
            ("range: bytes=-500", true),
        ] {
            let found = needs_range_from_origin(&headers(request), &compressed);
            assert_eq!(found, needs_origin, "{request}");
        }
        let resumed = headers("range: bytes=1000-");
        assert!(!needs_range_from_origin(&resumed, &stored("")));
        assert!(!needs_range_from_origin(&resumed, &ObjectHead { status: 404, ..compressed }));
    }
}
