//! PURE. Selects the client's headers that are forwarded in a request with the site's secret.
//!
//! Invariant: a client's header is sent with the secret only if it is listed here or the site names
//! it. Any other header could change what the request does, or on whose behalf.

use http::header::{AUTHORIZATION, COOKIE};
use http::{HeaderMap, HeaderName};

use crate::config::credentials::request::is_override_name;
use crate::message::{hop, store_headers};
use crate::site::Site;

/// Headers that select a representation, trace the request or detect loops. Ranges and conditions
/// are sent too.
const FORWARDED_WITH_SECRET: [&str; 14] = [
    "accept",
    "accept-charset",
    "accept-encoding",
    "accept-language",
    "cache-control",
    "cdn-loop",
    "docker-distribution-api-version",
    "origin",
    "pragma",
    "traceparent",
    "tracestate",
    "user-agent",
    "via",
    "x-request-id",
];

/// Selects the client's headers that are sent together with the site's secret.
pub fn headers_with_secret(site: &Site, client: &HeaderMap) -> HeaderMap {
    let is_keyed = |name: &HeaderName| {
        site.key.headers.contains(name) && name != AUTHORIZATION && !is_override_name(name.as_str())
    };
    let mut headers = client.clone();
    hop::retain(&mut headers, |name| {
        hop::conditional().chain(FORWARDED_WITH_SECRET).any(|known| name == known)
            || name == COOKIE
            || store_headers::is_selector(name)
            || is_keyed(name)
    });
    site.key.keep_keyed_cookies(&mut headers);
    site.forwarded.restore(client, &mut headers);
    headers
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::headers_tests::headers;
    use crate::site::Sites;

    #[test]
    fn only_listed_and_keyed_headers_travel_with_the_secret() {
        let text = "name = \"a\"\nhosts = [\"*\"]\norigin = \"http://o.test\"\n[key]\n\
                    headers = [\"X-Theme\", \"X-HTTP-Method\"]\ncookies = [\"lang\"]";
        let site = Sites::new(vec![toml::from_str(text).unwrap()]).unwrap().get("a").unwrap();
        let kept = "accept: a/b | range: bytes=0-1 | x-theme: dark";
        let dropped = [
            "authorization",
            "impersonate-user",
            "sudo",
            "upgrade",
            "x-amz-copy-source",
            "x-forwarded-host",
            "x-http-method",
            "x-original-url",
            "x_http_method_override",
        ];
        let dropped = dropped.join(": x | ");
        let client = headers(&format!("{kept} | {dropped}: x | cookie: session=1; lang=de"));
        let expected = headers(&format!("{kept} | cookie: lang=de"));
        assert_eq!(headers_with_secret(&site, &client), expected);
    }
}
