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

const WEIGHT_MAX: u16 = 1_000;
const GZIP: &[u8] = b"gzip";
const IDENTITY: &[u8] = b"identity";

/// Whether the request explicitly accepts gzip.
pub(crate) fn names_gzip(request: &HeaderMap) -> bool {
    weight(request, GZIP) > Some(0)
}

/// The request's weight for a coding, unless it refuses that coding or prefers plain bytes. `*`
/// selects a coding only for a client that refuses plain bytes.
pub(crate) fn preference(request: &HeaderMap, name: &str) -> Option<u16> {
    let any = weight(request, b"*");
    let plain = weight(request, IDENTITY);
    let own = weight(request, name.as_bytes()).or(if plain == Some(0) { any } else { None })?;
    (own > 0 && own >= plain.or(any).unwrap_or(0)).then_some(own)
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
        None => weight(request, IDENTITY).or(any) != Some(0),
        Some(_) => codings.all(|coding| weight(request, coding).or(any) > Some(0)),
    }
}

/// The weight of the coding `name` in thousandths; `None` if the request does not mention it.
fn weight(request: &HeaderMap, name: &[u8]) -> Option<u16> {
    members(request, &ACCEPT_ENCODING).find_map(|member| {
        let mut parameters = member.split(|byte| *byte == b';');
        let named = parameters.next().map(canonical)?;
        named
            .eq_ignore_ascii_case(name)
            .then(|| parameters.filter_map(parse_weight).min().unwrap_or(WEIGHT_MAX))
    })
}

/// Parses the parameter `q`. A malformed weight is 0.
fn parse_weight(parameter: &[u8]) -> Option<u16> {
    let [b'q' | b'Q', b'=', weight @ ..] = parameter.trim_ascii() else { return None };
    let weight = str::from_utf8(weight).ok().and_then(|it| it.parse::<f64>().ok()).unwrap_or(0.0);
    Some((weight.clamp(0.0, 1.0) * f64::from(WEIGHT_MAX)).round() as u16)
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
