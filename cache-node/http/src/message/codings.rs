//! PURE. Checks whether a client accepts the content coding of a stored response (RFC 9110 sections
//! 8.4.1 and 12.5.3).
//!
//! Two decisions go beyond the RFC. A request without `Accept-Encoding` formally accepts every
//! coding, but such clients rarely decode any, so only the origin may choose one for them. And an
//! origin that did not compress a response although gzip was accepted is not asked again for other
//! codings.

use http::HeaderMap;
use http::header::ACCEPT_ENCODING;

use super::hop::members;

const GZIP: &[u8] = b"gzip";
const IDENTITY: &[u8] = b"identity";

/// Whether the request explicitly accepts gzip.
pub(crate) fn names_gzip(request: &HeaderMap) -> bool {
    weight(request, GZIP) == Some(true)
}

/// Whether the request explicitly accepts the coding `name`.
pub(crate) fn names_coding(request: &HeaderMap, name: &str) -> bool {
    weight(request, name.as_bytes()) == Some(true)
}

/// The codings in a `Content-Encoding` value, without `identity`.
pub(crate) fn codings(content_encoding: &[u8]) -> impl Iterator<Item = &[u8]> {
    let names = content_encoding.split(|byte| *byte == b',').map(canonical);
    names.filter(|name| !name.is_empty() && !name.eq_ignore_ascii_case(IDENTITY))
}

/// Whether the request accepts this `Content-Encoding`.
pub(crate) fn accepts(request: &HeaderMap, content_encoding: &[u8]) -> bool {
    let any = weight(request, b"*");
    let mut codings = codings(content_encoding).peekable();
    match codings.peek() {
        None => weight(request, IDENTITY).or(any).unwrap_or(true),
        Some(_) => codings.all(|coding| weight(request, coding).or(any) == Some(true)),
    }
}

/// Whether the request accepts the coding `name`; `None` if it does not mention the coding.
fn weight(request: &HeaderMap, name: &[u8]) -> Option<bool> {
    members(request, &ACCEPT_ENCODING).find_map(|member| {
        let mut parts = member.split(|byte| *byte == b';');
        let named = parts.next().map(canonical)?;
        named.eq_ignore_ascii_case(name).then(|| parts.all(is_above_zero))
    })
}

/// Whether a parameter leaves its coding acceptable: false for a weight of zero or a malformed
/// weight.
fn is_above_zero(parameter: &[u8]) -> bool {
    match parameter.trim_ascii() {
        [b'q' | b'Q', b'=', weight @ ..] => weight.iter().any(|b| (b'1'..=b'9').contains(b)),
        _ => true,
    }
}

/// Removes white space and the obsolete prefix `x-` from a coding's name (RFC 9110 section 8.4.1).
fn canonical(name: &[u8]) -> &[u8] {
    let name = name.trim_ascii();
    match name.split_at_checked(2) {
        Some((prefix, rest)) if prefix.eq_ignore_ascii_case(b"x-") => rest,
        _ => name,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::headers_tests::headers;

    #[test]
    fn weights_wildcards_and_a_missing_header_are_read_by_the_rfc() {
        for (request, plain, gzip, br) in [
            ("", true, false, false),
            ("accept-encoding:", true, false, false),
            ("accept-encoding: gzip", true, true, false),
            ("accept-encoding: X-GZip ;Q=0.001", true, true, false),
            ("accept-encoding: gzip;q=0, br", true, false, true),
            ("accept-encoding: gzip;q=0.000, *", true, false, true),
            ("accept-encoding: *", true, true, true),
            ("accept-encoding: *;q=0", false, false, false),
            ("accept-encoding: *;q=0, identity;q=0.1", true, false, false),
            ("accept-encoding: identity;q=0, br", false, false, true),
            ("accept-encoding: identity", true, false, false),
            ("accept-encoding: br | accept-encoding: gzip", true, true, true),
            ("accept-encoding: gzip;q=x", true, false, false),
        ] {
            let request_headers = headers(request);
            let found = [&b""[..], b"gzip", b"br"].map(|c| accepts(&request_headers, c));
            assert_eq!(found, [plain, gzip, br], "{request:?}");
        }
        let both = headers("accept-encoding: gzip, br");
        assert!(accepts(&both, b"gzip, br") && accepts(&both, b"identity"));
        assert!(!accepts(&headers("accept-encoding: gzip"), b"gzip, br"));
        assert!(names_gzip(&both) && !names_gzip(&headers("accept-encoding: *")));
    }
}
