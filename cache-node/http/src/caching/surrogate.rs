//! PURE. Parses `Surrogate-Control` of the W3C's Edge Architecture Specification (2001), which many
//! origins send to CDNs, as another targeted field.
//!
//! Invariants: quoted text is never parsed as a directive. Directives for other devices are
//! ignored, and directives for this device by name override general ones. A malformed number of
//! seconds means 0. `content` concerns processing (ESI), which Shoal does not support.
//! `stale-while-revalidate` and `stale-if-error` (RFC 5861) are honoured as by other CDNs; if
//! neither `max-age` nor `no-store` is present, `Cache-Control` determines the rest.

use http::HeaderMap;

use super::directives::{ResponseDirectives, delta_seconds, split_unquoted};
use crate::config::rules::{CachingRules, SURROGATE_CONTROL};
/// The value of `Surrogate-Capability` in requests to origins.
pub const CAPABILITY: &str = "shoal=\"Surrogate/1.0\"";
/// The device name that selects this cache.
const DEVICE: &[u8] = b"shoal";

/// Reads the directives of the field; `None` if none concerns caching.
pub(crate) fn directives(headers: &HeaderMap) -> Option<ResponseDirectives> {
    let (mut general, mut mine) = (ParsedDirectives::default(), ParsedDirectives::default());
    for (piece, closed) in headers
        .get_all(SURROGATE_CONTROL)
        .iter()
        .flat_map(|line| split_unquoted(line.as_bytes(), b','))
    {
        if !closed {
            return None;
        }
        let mut parts = split_unquoted(piece, b';').map(|(part, _)| part.trim_ascii());
        let directive = parts.next().unwrap_or_default();
        match (parts.next().unwrap_or_default(), parts.next()) {
            (b"", None) => add(&mut general, directive),
            (target, None) if target.eq_ignore_ascii_case(DEVICE) => add(&mut mine, directive),
            _ => {}
        }
    }
    let (found, extension) = if mine == ParsedDirectives::default() { general } else { mine };
    if found == ResponseDirectives::default() {
        return None;
    }
    let stated = if found.no_store || found.max_age.is_some() {
        ResponseDirectives { targeted: true, ..found }
    } else {
        let untargeted = CachingRules { targeted: Vec::new(), ..CachingRules::default() };
        ResponseDirectives::from_headers(headers, &untargeted)
    };
    let window = |own: Option<u64>, stated| own.or(extension).or(stated);
    Some(ResponseDirectives {
        stale_while_revalidate: window(found.stale_while_revalidate, stated.stale_while_revalidate),
        stale_if_error: window(found.stale_if_error, stated.stale_if_error),
        ..stated
    })
}

/// The directives, and for how long the response may be served stale: "max-age=600+60" allows
/// another 60 seconds.
type ParsedDirectives = (ResponseDirectives, Option<u64>);

fn add((found, extension): &mut ParsedDirectives, directive: &[u8]) {
    let mut halves = directive.splitn(2, |byte| *byte == b'=');
    let (name, value) = (halves.next().unwrap_or_default(), halves.next().unwrap_or_default());
    let seconds = |text| Some(delta_seconds(text).unwrap_or(0));
    match name.to_ascii_lowercase().as_slice() {
        b"no-store" => found.no_store = true,
        b"max-age" => {
            let mut sum = value.splitn(2, |byte| *byte == b'+');
            found.max_age = seconds(sum.next().unwrap_or_default());
            *extension = sum.next().and_then(delta_seconds);
        }
        b"stale-while-revalidate" => found.stale_while_revalidate = seconds(value),
        b"stale-if-error" => found.stale_if_error = seconds(value),
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use http::HeaderValue;

    use super::*;

    fn parse(lines: &[&str]) -> Option<(bool, Option<u64>, Option<u64>)> {
        let mut headers = HeaderMap::new();
        for line in lines {
            headers.append(SURROGATE_CONTROL, HeaderValue::from_str(line).unwrap());
        }
        let found = directives(&headers)?;
        assert!(found.targeted && !found.allows_authorized);
        Some((found.no_store, found.max_age, found.stale_while_revalidate))
    }

    #[test]
    fn general_directives_and_those_for_shoal_apply() {
        let fresh = |seconds| Some((false, Some(seconds), None));
        assert_eq!(parse(&["max-age=60"]), fresh(60));
        assert_eq!(parse(&["foo, MaX-aGe=60"]), fresh(60));
        assert_eq!(parse(&["foo", "max-age=60;Shoal"]), fresh(60));
        assert_eq!(parse(&["max-age=9, max-age=60;shoal"]), fresh(60));
        assert_eq!(parse(&["no-store, max-age=60;shoal"]), fresh(60));
        assert_eq!(parse(&["max-age=60+30"]), Some((false, Some(60), Some(30))));
        assert_eq!(parse(&["no-store"]), Some((true, None, None)));
        assert_eq!(parse(&["max-age=x"]), fresh(0));
        assert_eq!(parse(&["max-age"]), fresh(0));
        assert_eq!(parse(&["max-age=99999999999999999999999"]), fresh(u64::MAX));
    }

    /// `max-age`, `stale-while-revalidate` and `stale-if-error` of a response.
    fn windows(lines: &[(&'static str, &str)]) -> [Option<u64>; 3] {
        let mut headers = HeaderMap::new();
        for (name, value) in lines {
            headers.append(*name, HeaderValue::from_str(value).unwrap());
        }
        let found = directives(&headers).unwrap();
        [found.max_age, found.stale_while_revalidate, found.stale_if_error]
    }

    #[test]
    fn stale_windows_are_honoured() {
        for (value, expected) in [
            ("max-age=60, stale-while-revalidate=30", [Some(60), Some(30), None]),
            ("max-age=60, Stale-If-Error=90", [Some(60), None, Some(90)]),
            ("stale-if-error=90;shoal, max-age=60;shoal", [Some(60), None, Some(90)]),
            ("max-age=60, stale-if-error=90;other", [Some(60), None, None]),
            ("max-age=60+5, stale-if-error=90", [Some(60), Some(5), Some(90)]),
            ("max-age=60, stale-if-error=x, stale-while-revalidate", [Some(60), Some(0), Some(0)]),
        ] {
            assert_eq!(windows(&[(SURROGATE_CONTROL, value)]), expected, "{value}");
        }
    }

    #[test]
    fn lifetime_comes_from_cache_control_if_only_stale_windows_are_set() {
        let alone = (SURROGATE_CONTROL, "stale-if-error=90");
        let other = ("cache-control", "max-age=7, stale-if-error=1, stale-while-revalidate=2");
        assert_eq!(windows(&[alone, other]), [Some(7), Some(2), Some(90)]);
        let mut headers = HeaderMap::new();
        headers.insert(SURROGATE_CONTROL, HeaderValue::from_static("stale-if-error=90"));
        headers.insert("cache-control", HeaderValue::from_static("private"));
        assert!(directives(&headers).unwrap().private);
    }

    #[test]
    fn foreign_and_malformed_directives_are_ignored() {
        for lines in [
            &[][..],
            &["max-age=60;other"],
            &["content=\"ESI/1.0\""],
            &["content=\"max-age=60, no-store\""],
            &["content=\"max-age=60"],
            &["no-store-remote"],
            &["max-age =60"],
        ] {
            assert_eq!(parse(lines), None, "{lines:?}");
        }
    }
}
