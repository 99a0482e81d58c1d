//! PURE. Explains a URL's path rule and key, and the source of a lifetime, for `shoal get -v`.

use http::{HeaderMap, StatusCode};
use shoal_proto::Freshness;

use super::audience::has_site_lifetime;
use super::directives::ResponseDirectives;
use crate::config::rules::CachingRules;
use crate::keys::resolved_url::ResolvedUrl;
use crate::site::{MatchedRule, Site};
use crate::upstream;

/// States which path rule has selected this variant of a site.
pub fn describe_rule(site: &Site) -> String {
    match &site.rule {
        MatchedRule::None => "No path rule matches.".to_owned(),
        MatchedRule::Pattern(pattern) => format!("The path rule for {pattern} applies."),
        MatchedRule::Uncertain => {
            "This spelling fits different path rules, so no lifetime of the site applies."
                .to_owned()
        }
    }
}

/// Lists what the cache key of a URL contains besides the site, without the values of headers.
pub fn list_key_components(url: &ResolvedUrl) -> Vec<String> {
    let site = &url.site;
    let key = &url.site.key;
    let target = key.target(&url.target);
    let mut components = if upstream::shared_digest(site, &target).is_some() {
        vec!["the digest in the URL".to_owned()]
    } else {
        let host = site.host_in_keys(&url.authority);
        vec![format!("host {host}"), format!("path and query {target}")]
    };
    components.extend(key.scheme.then(|| "scheme".to_owned()));
    components.extend(key.headers.iter().map(|name| format!("header {name}")));
    components.extend(key.cookies.iter().map(|name| format!("cookie {name}")));
    components
}

/// The setting or header that determined a response's lifetime, and its value.
pub fn find_lifetime_source(
    site: &Site,
    status: StatusCode,
    headers: &HeaderMap,
    effective: &Freshness,
) -> (String, String) {
    // A bound has rewritten the origin's headers, so only its value reveals it.
    let seconds = effective.lifetime_ms / 1_000;
    let min_s = site.ttl.min_s.filter(|it| *it > 0 && !site.origin_authorizes());
    let bounds = [("min_s", min_s), ("max_s", site.ttl.max_s)];
    match bounds.into_iter().find(|(_, bound)| *bound == Some(seconds)) {
        Some((name, _)) if !has_site_lifetime(&site.rules.for_status(status), headers) => {
            (format!("the site's ttl.{name}"), seconds.to_string())
        }
        _ => lifetime(headers, status, &site.rules),
    }
}

/// Like [`find_lifetime_source`], without the site's bounds.
pub(super) fn lifetime(
    headers: &HeaderMap,
    status: StatusCode,
    rules: &CachingRules,
) -> (String, String) {
    let rules = rules.for_status(status);
    let without_site_ttl =
        CachingRules { default_ttl_s: None, forced_ttl_s: None, ..rules.clone().into_owned() };
    let stated = ResponseDirectives::from_headers(headers, &without_site_ttl);
    let applied = ResponseDirectives::from_headers(headers, &rules);
    let site_ttl_s = if applied.is_site_ttl { applied.max_age } else { None };
    let field = match rules.targeted.iter().find(|name| headers.contains_key(*name)) {
        Some(name) if stated.targeted => name.as_str(),
        _ => "cache-control",
    };
    for (source, seconds) in [
        ("the site's ttl.forced_s".to_owned(), rules.forced_ttl_s.and(site_ttl_s)),
        (
            "the site's files.no_cache_s".to_owned(),
            site_ttl_s.filter(|_| stated.no_cache || stated.max_age.is_some()),
        ),
        (format!("s-maxage in {field}"), stated.s_maxage),
        (format!("max-age in {field}"), stated.max_age),
    ] {
        if let Some(seconds) = seconds {
            return (source, seconds.to_string());
        }
    }
    if let Some(expires) = headers.get("expires")
        && !stated.targeted
    {
        let text = String::from_utf8_lossy(expires.as_bytes()).into_owned();
        return ("expires".to_owned(), text);
    }
    match site_ttl_s {
        Some(default) if status.is_client_error() || status.is_server_error() => {
            ("the site's ttl.negative_s".to_owned(), default.to_string())
        }
        Some(default) if rules.is_for_files => {
            ("the site's default for files".to_owned(), default.to_string())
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
            ("cache-control: no-cache", &timed, "not stated: validated each time", ""),
            ("cache-control: no-store", &forced, "the site's ttl.forced_s", "7"),
        ] {
            let found = lifetime(&headers(text), StatusCode::OK, rules);
            assert_eq!(found, (source.to_owned(), value.to_owned()), "{text}");
        }
    }
}
