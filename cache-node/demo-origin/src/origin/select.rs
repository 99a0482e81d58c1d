//! Selects the part of an object that answers a request (PURE): conditionals and single ranges.
//!
//! Follows RFC 9110 sections 13 (If-None-Match before If-Modified-Since), 13.1.5 (If-Range) and 14.
//! Multiple ranges and unknown range syntax get the whole object, as 14.2 allows. If-Match and
//! If-Unmodified-Since are not supported, because a cache has no reason to send them.

use std::time::SystemTime;

use http::{HeaderMap, Method, header};

/// The validators of a reply.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Validators {
    /// Strong, with its quotes.
    pub etag: String,
    /// In whole seconds.
    pub last_modified: SystemTime,
}

/// The part of the object to send.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ObjectSelection {
    /// 200: all of it.
    Whole,
    /// 206: this part.
    Slice {
        /// Offset of its first byte.
        first: u64,
        /// Offset of its last byte, not beyond the object.
        last: u64,
    },
    /// 304: the client's copy is current.
    NotModified,
    /// 416: the range lies beyond the object.
    Unsatisfiable,
}

/// Selects by the request's headers. Without `validators`, no condition matches.
pub fn select(
    method: &Method,
    headers: &HeaderMap,
    validators: Option<&Validators>,
    size_bytes: u64,
) -> ObjectSelection {
    if validators.is_some_and(|validators| is_not_modified(headers, validators)) {
        return ObjectSelection::NotModified;
    }
    if method != Method::GET || !range_applies(headers, validators) {
        return ObjectSelection::Whole;
    }
    let range = headers.get(header::RANGE).and_then(|value| value.to_str().ok());
    range.map_or(ObjectSelection::Whole, |range| parse_range(range, size_bytes))
}

/// True if the request has If-None-Match or If-Modified-Since.
pub fn is_conditional(headers: &HeaderMap) -> bool {
    headers.contains_key(header::IF_NONE_MATCH) || headers.contains_key(header::IF_MODIFIED_SINCE)
}

fn is_not_modified(headers: &HeaderMap, validators: &Validators) -> bool {
    if headers.contains_key(header::IF_NONE_MATCH) {
        let lines = headers.get_all(header::IF_NONE_MATCH).iter();
        let mut tags = lines.filter_map(|line| line.to_str().ok()).flat_map(|line| line.split(','));
        // Weak comparison, which ignores `W/`. Splitting at commas is safe, because this origin's
        // tags contain none.
        return tags.any(|tag| {
            let tag = tag.trim();
            tag == "*" || tag.strip_prefix("W/").unwrap_or(tag) == validators.etag
        });
    }
    let since = headers.get(header::IF_MODIFIED_SINCE).and_then(|value| value.to_str().ok());
    let since = since.and_then(|text| httpdate::parse_http_date(text).ok());
    since.is_some_and(|since| validators.last_modified <= since)
}

fn range_applies(headers: &HeaderMap, validators: Option<&Validators>) -> bool {
    let Some(condition) = headers.get(header::IF_RANGE) else { return true };
    let (Ok(condition), Some(validators)) = (condition.to_str(), validators) else { return false };
    let condition = condition.trim();
    condition == validators.etag
        || httpdate::parse_http_date(condition).is_ok_and(|date| date == validators.last_modified)
}

fn parse_range(text: &str, size_bytes: u64) -> ObjectSelection {
    let spec = text.split_once('=').filter(|(unit, _)| unit.trim().eq_ignore_ascii_case("bytes"));
    let bounds = spec.and_then(|(_, spec)| spec.trim().split_once('-'));
    let is_number = |text: &str| text.bytes().all(|byte| byte.is_ascii_digit());
    let valid = bounds.filter(|(first, last)| is_number(first) && is_number(last));
    let Some((first, last)) = valid else { return ObjectSelection::Whole };
    // A missing or overflowing number lies beyond the end of every object.
    let number = |text: &str| text.parse().unwrap_or(u64::MAX);
    match (number(first), number(last)) {
        _ if first.is_empty() && last.is_empty() => ObjectSelection::Whole,
        (_, suffix) if first.is_empty() => match suffix.min(size_bytes) {
            0 => ObjectSelection::Unsatisfiable,
            suffix => ObjectSelection::Slice { first: size_bytes - suffix, last: size_bytes - 1 },
        },
        (first, last) if last < first => ObjectSelection::Whole,
        (first, _) if first >= size_bytes => ObjectSelection::Unsatisfiable,
        (first, last) => ObjectSelection::Slice { first, last: last.min(size_bytes - 1) },
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    fn validators() -> Validators {
        let last_modified = SystemTime::UNIX_EPOCH + Duration::from_secs(1_700_000_000);
        Validators { etag: "\"abc\"".to_owned(), last_modified }
    }

    fn select_with(fields: &[(&'static str, &str)]) -> ObjectSelection {
        let mut headers = HeaderMap::new();
        for (name, value) in fields {
            headers.append(*name, value.parse().unwrap());
        }
        select(&Method::GET, &headers, Some(&validators()), 1000)
    }

    const WHOLE: ObjectSelection = ObjectSelection::Whole;
    const SLICE: fn(u64, u64) -> ObjectSelection =
        |first, last| ObjectSelection::Slice { first, last };

    #[test]
    fn every_form_of_single_range_is_parsed() {
        assert_eq!(select_with(&[("range", "bytes=0-99")]), SLICE(0, 99));
        assert_eq!(select_with(&[("range", "bytes=900-")]), SLICE(900, 999));
        assert_eq!(select_with(&[("range", "bytes=-100")]), SLICE(900, 999));
        assert_eq!(select_with(&[("range", "bytes=-5000")]), SLICE(0, 999));
        assert_eq!(select_with(&[("range", "Bytes=999-99999999999999999999")]), SLICE(999, 999));
        assert_eq!(select_with(&[("range", "bytes=1000-")]), ObjectSelection::Unsatisfiable);
        assert_eq!(select_with(&[("range", "bytes=-0")]), ObjectSelection::Unsatisfiable);
    }

    #[test]
    fn unsupported_ranges_select_the_whole_object() {
        for range in ["bytes=5-2", "bytes=a-b", "bytes=0-1,5-6", "items=0-1", "bytes", "bytes=-"] {
            assert_eq!(select_with(&[("range", range)]), WHOLE, "{range}");
        }
        let mut headers = HeaderMap::new();
        headers.insert("range", "bytes=0-1".parse().unwrap());
        assert_eq!(select(&Method::HEAD, &headers, None, 1000), WHOLE);
        assert_eq!(select(&Method::GET, &headers, None, 0), ObjectSelection::Unsatisfiable);
    }

    #[test]
    fn if_none_match_compares_weakly_accepts_lists_and_overrides_dates() {
        let old = "Tue, 01 Jan 2002 00:00:00 GMT";
        assert_eq!(select_with(&[("if-none-match", "\"abc\"")]), ObjectSelection::NotModified);
        assert_eq!(
            select_with(&[("if-none-match", "\"x\", W/\"abc\"")]),
            ObjectSelection::NotModified
        );
        assert_eq!(select_with(&[("if-none-match", "*")]), ObjectSelection::NotModified);
        assert_eq!(select_with(&[("if-none-match", "\"x\"")]), WHOLE);
        let future = "Wed, 01 Jan 2098 00:00:00 GMT";
        assert_eq!(
            select_with(&[("if-none-match", "\"x\""), ("if-modified-since", future)]),
            WHOLE
        );
        assert_eq!(
            select_with(&[("if-none-match", "\"abc\""), ("if-modified-since", old)]),
            ObjectSelection::NotModified
        );
    }

    #[test]
    fn if_modified_since_compares_dates() {
        let same = httpdate::fmt_http_date(validators().last_modified);
        assert_eq!(select_with(&[("if-modified-since", &same)]), ObjectSelection::NotModified);
        assert_eq!(select_with(&[("if-modified-since", "Sat, 01 Jan 2000 00:00:00 GMT")]), WHOLE);
        assert_eq!(select_with(&[("if-modified-since", "yesterday")]), WHOLE);
    }

    #[test]
    fn if_range_uses_strong_comparison() {
        let range = ("range", "bytes=0-9");
        assert_eq!(select_with(&[range, ("if-range", "\"abc\"")]), SLICE(0, 9));
        assert_eq!(select_with(&[range, ("if-range", "W/\"abc\"")]), WHOLE);
        assert_eq!(select_with(&[range, ("if-range", "\"old\"")]), WHOLE);
        let same = httpdate::fmt_http_date(validators().last_modified);
        assert_eq!(select_with(&[range, ("if-range", &same)]), SLICE(0, 9));
        assert_eq!(select_with(&[range, ("if-range", "Wed, 01 Jan 2098 00:00:00 GMT")]), WHOLE);
    }

    #[test]
    fn a_condition_comes_before_the_range() {
        let fields = [("range", "bytes=0-9"), ("if-none-match", "\"abc\"")];
        assert_eq!(select_with(&fields), ObjectSelection::NotModified);
    }
}
