//! PURE. Explains where a response's lifetime comes from, for `shoal get -v`.

use http::{HeaderMap, StatusCode};

use super::directives::ResponseDirectives;
use crate::config::rules::CachingRules;

/// The setting or header that determined a response's lifetime, and its value.
pub fn lifetime(headers: &HeaderMap, status: StatusCode, rules: &CachingRules) -> (String, String) {
    let rules = rules.for_status(status);
    let without_site_ttl =
        CachingRules { default_ttl_s: None, forced_ttl_s: None, ..rules.clone().into_owned() };
    let stated = ResponseDirectives::from_headers(headers, &without_site_ttl);
    let field = match rules.targeted.iter().find(|name| headers.contains_key(*name)) {
        Some(name) if stated.targeted => name.as_str(),
        _ => "cache-control",
    };
    for (source, seconds) in [
        ("the site's ttl.forced_s".to_owned(), rules.forced_ttl_s),
        (format!("s-maxage in {field}"), stated.s_maxage),
        (format!("max-age in {field}"), stated.max_age),
    ] {
        if let Some(seconds) = seconds {
            return (source, seconds.to_string());
        }
    }
    if let Some(expires) = headers.get("expires").filter(|_| !stated.targeted) {
        let text = String::from_utf8_lossy(expires.as_bytes()).into_owned();
        return ("expires".to_owned(), text);
    }
    match rules.default_ttl_s {
        Some(default) if status.is_client_error() || status.is_server_error() => {
            ("the site's ttl.negative_s".to_owned(), default.to_string())
        }
        Some(default) => ("the site's ttl.default_s".to_owned(), default.to_string()),
        None => ("not stated: validated each time".to_owned(), String::new()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::headers_tests::headers;

    #[test]
    fn a_lifetime_has_one_source() {
        let plain = CachingRules::default();
        let timed = CachingRules { default_ttl_s: Some(9), ..CachingRules::default() };
        let forced = CachingRules { forced_ttl_s: Some(7), ..CachingRules::default() };
        for (text, rules, source, value) in [
            ("cache-control: max-age=5, s-maxage=6", &plain, "s-maxage in cache-control", "6"),
            ("cache-control: max-age=5", &plain, "max-age in cache-control", "5"),
            (
                "cdn-cache-control: max-age=4 | cache-control: max-age=5",
                &plain,
                "max-age in cdn-cache-control",
                "4",
            ),
            ("expires: 0", &plain, "expires", "0"),
            ("etag: \"1\"", &plain, "not stated: validated each time", ""),
            ("etag: \"1\"", &timed, "the site's ttl.default_s", "9"),
            ("cache-control: max-age=5", &timed, "max-age in cache-control", "5"),
            ("cache-control: no-store", &forced, "the site's ttl.forced_s", "7"),
        ] {
            let found = lifetime(&headers(text), StatusCode::OK, rules);
            assert_eq!(found, (source.to_owned(), value.to_owned()), "{text}");
        }
    }
}
