//! PURE. Redirects clients from HTTP to HTTPS.
//!
//! Invariants: disabled by default. The redirect keeps the client's host, path and query. Two kinds
//! of requests are not redirected: ACME challenges, which precede a host's first certificate, and
//! purges, whose senders do not follow redirects and would leave the page in the cache.

use http::{Method, StatusCode};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::client_features::is_purge_method;
use super::errors::SiteErrors;
use super::forwarded::ClientEndpoint;

const HTTPS_PORT: u16 = 443;
/// RFC 8555 section 8.3.
const ACME_PREFIX: &str = "/.well-known/acme-challenge/";

/// Whether clients must use HTTPS.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, JsonSchema, Serialize)]
#[serde(deny_unknown_fields, default)]
pub struct HttpsConfig {
    /// Redirect requests without TLS to HTTPS.
    pub redirect: bool,
    /// The port in redirects, as clients see it.
    #[schemars(range(min = 1, max = 65_535))]
    pub port: u16,
}

impl Default for HttpsConfig {
    fn default() -> Self {
        Self { redirect: false, port: HTTPS_PORT }
    }
}

impl HttpsConfig {
    /// Reports invalid values.
    pub(crate) fn check(self, faults: &mut SiteErrors) {
        if self.port == 0 {
            faults.add("https.port", self.port, "write 1 to 65535");
        }
    }

    /// Whether a request for the client's own `target` is redirected instead of served.
    pub fn must_redirect(self, front: ClientEndpoint<'_>, method: &Method, target: &str) -> bool {
        self.redirect
            && !front.secure
            && !is_purge_method(method)
            && !is_acme_challenge(method, target)
    }

    /// The status and `Location` of the redirect; `None` if the request names no host. Methods
    /// other than `GET` and `HEAD` get 308, after which clients keep method and body.
    pub fn build_redirect(
        self,
        authority: &str,
        method: &Method,
        target: &str,
    ) -> Option<(StatusCode, String)> {
        let host = match authority.rsplit_once(':') {
            Some((host, port)) if !port.contains(']') => host,
            _ => authority,
        };
        let status = if is_read(method) {
            StatusCode::MOVED_PERMANENTLY
        } else {
            StatusCode::PERMANENT_REDIRECT
        };
        let location = match self.port {
            HTTPS_PORT => format!("https://{host}{target}"),
            port => format!("https://{host}:{port}{target}"),
        };
        (!host.is_empty()).then_some((status, location))
    }
}

fn is_read(method: &Method) -> bool {
    *method == Method::GET || *method == Method::HEAD
}

/// Only a plain token qualifies: dot segments must not lead to the rest of the site.
fn is_acme_challenge(method: &Method, target: &str) -> bool {
    let is_base64url = |byte: u8| byte.is_ascii_alphanumeric() || byte == b'-' || byte == b'_';
    let token = target.strip_prefix(ACME_PREFIX).unwrap_or_default();
    is_read(method) && !token.is_empty() && token.bytes().all(is_base64url)
}

#[cfg(test)]
mod tests {
    use super::*;

    const ON: HttpsConfig = HttpsConfig { redirect: true, port: HTTPS_PORT };
    const PLAIN: ClientEndpoint<'static> =
        ClientEndpoint { address: None, secure: false, authority: "a.test" };

    #[test]
    fn only_purges_and_acme_challenges_stay_on_http() {
        for (method, target, is_redirected) in [
            ("GET", "/", true),
            ("POST", "/login", true),
            ("PURGE", "/", false),
            ("BAN", "/", false),
            ("GET", "/.well-known/acme-challenge/a-B_1", false),
            ("POST", "/.well-known/acme-challenge/a", true),
            ("GET", "/.well-known/acme-challenge/", true),
            ("GET", "/.well-known/acme-challenge/../../admin", true),
            ("GET", "/.well-known/acme-challenge/%2e%2e", true),
        ] {
            let method: Method = method.parse().unwrap();
            assert_eq!(ON.must_redirect(PLAIN, &method, target), is_redirected, "{target}");
            assert!(!ON.must_redirect(ClientEndpoint { secure: true, ..PLAIN }, &method, target));
            assert!(!HttpsConfig::default().must_redirect(PLAIN, &method, target));
        }
    }

    #[test]
    fn redirect_replaces_only_scheme_and_port() {
        for (authority, port, location) in [
            ("a.test", 443, "https://a.test//b?c=%2f"),
            ("a.test:8080", 443, "https://a.test//b?c=%2f"),
            ("a.test:8080", 8443, "https://a.test:8443//b?c=%2f"),
            ("[::1]", 443, "https://[::1]//b?c=%2f"),
            ("[::1]:80", 8443, "https://[::1]:8443//b?c=%2f"),
        ] {
            let built =
                HttpsConfig { port, ..ON }.build_redirect(authority, &Method::GET, "//b?c=%2f");
            assert_eq!(built, Some((StatusCode::MOVED_PERMANENTLY, location.to_owned())));
        }
        assert_eq!(ON.build_redirect("a.test", &Method::POST, "/").unwrap().0, 308);
        assert_eq!(ON.build_redirect("", &Method::GET, "/"), None);
    }
}
