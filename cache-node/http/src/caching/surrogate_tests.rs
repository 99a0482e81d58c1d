//! Tests of the directives that result from `Surrogate-Control`.

use http::HeaderValue;

use super::*;

fn parse(lines: &[&str]) -> Option<(bool, Option<u64>, Option<u64>)> {
    let mut headers = HeaderMap::new();
    for line in lines {
        headers.append(SURROGATE_CONTROL, HeaderValue::from_str(line).unwrap());
    }
    let found = read_surrogate(&headers)?;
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
    let found = read_surrogate(&headers).unwrap();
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
    assert!(read_surrogate(&headers).unwrap().private);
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
