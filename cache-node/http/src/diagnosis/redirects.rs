//! PURE. Recognises redirects that lead back to their own URL.
//!
//! Decided: URLs are compared without their scheme and default ports, because a proxy in front may
//! hide the scheme that a client has used.

use crate::uri::address::host_of;
use crate::uri::reference::{relative, split_reference};

/// A URL without its scheme.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct BareUrl {
    /// In lower case.
    host: String,
    /// Empty for 80 and 443.
    port: String,
    target: String,
}

impl BareUrl {
    /// The URL of a request for `target`, a path with its query.
    pub fn new(authority: &str, target: &str) -> Self {
        let host = host_of(authority);
        let port = authority[host.len()..].trim_start_matches(['.', ':']);
        let port = if ["80", "443"].contains(&port) { "" } else { port };
        let slash = if target.starts_with('/') { "" } else { "/" };
        Self {
            host: host.to_ascii_lowercase(),
            port: port.to_owned(),
            target: format!("{slash}{target}"),
        }
    }

    /// The URL to which the `Location` of this URL's response leads.
    #[must_use]
    pub fn resolve(&self, location: &str) -> Self {
        match split_reference(location) {
            (_, Some(authority), target) => Self::new(authority, target),
            (_, None, path) => Self { target: relative(path, &self.target), ..self.clone() },
        }
    }
}

/// A redirect, and what is known about its request.
#[derive(Clone, Copy, Debug)]
pub struct RedirectFacts<'a> {
    /// The requested URL.
    pub url: &'a BareUrl,
    /// The response's `Location`.
    pub location: &'a str,
    /// The client used TLS, by its connection or by any proxy's statement, trusted or not.
    pub used_tls: bool,
    /// Shoal generated it, because of `https.redirect`.
    pub is_own: bool,
    /// Shoal reaches the origin with TLS.
    pub has_tls_origin: bool,
}

/// How a redirect leads to its own URL.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SelfRedirect {
    /// Shoal sends a client without TLS to HTTPS.
    OwnUpgrade,
    /// Shoal sends a client to HTTPS that has used it.
    OwnLoop,
    /// The origin sends a client without TLS to HTTPS.
    OriginUpgrade,
    /// An origin that Shoal reaches without TLS sends a client to HTTPS that has used it.
    SchemeLoop,
    /// The origin sends a client with TLS to HTTP.
    Downgrade,
    /// The origin names the same URL, with the same scheme.
    SameUrl,
}

impl SelfRedirect {
    /// Classifies a redirect; `None` if it leads to another URL.
    pub fn find(facts: RedirectFacts<'_>) -> Option<Self> {
        let RedirectFacts { url, location, used_tls, is_own, has_tls_origin } = facts;
        if is_own {
            return Some(if used_tls { Self::OwnLoop } else { Self::OwnUpgrade });
        }
        let to = url.resolve(location);
        if to.host != url.host || to.target != url.target {
            return None;
        }
        let scheme = split_reference(location).0;
        match (scheme.map(|it| it.eq_ignore_ascii_case("https")), used_tls) {
            (Some(true), false) => Some(Self::OriginUpgrade),
            _ if to.port != url.port => None,
            (Some(true), true) if !has_tls_origin => Some(Self::SchemeLoop),
            (Some(false), true) => Some(Self::Downgrade),
            _ => Some(Self::SameUrl),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::SelfRedirect::{Downgrade, OriginUpgrade, SameUrl, SchemeLoop};
    use super::*;

    #[test]
    fn only_redirects_to_the_same_url_are_classified() {
        let url = BareUrl::new("A.test", "/b/c?d");
        for (location, used_tls, expected) in [
            ("/b/c?d", false, Some(SameUrl)),
            ("c?d#part", true, Some(SameUrl)),
            ("http://a.test:80/b/c?d", false, Some(SameUrl)),
            ("https://a.test/b/c?d", true, Some(SchemeLoop)),
            ("https://a.test:8443/b/c?d", false, Some(OriginUpgrade)),
            ("http://a.test/b/c?d", true, Some(Downgrade)),
            ("https://a.test:8443/b/c?d", true, None),
            ("https://www.a.test/b/c?d", true, None),
            ("/b/c/?d", false, None),
            ("/b/c", false, None),
        ] {
            let facts = RedirectFacts {
                url: &url,
                location,
                used_tls,
                is_own: false,
                has_tls_origin: false,
            };
            assert_eq!(SelfRedirect::find(facts), expected, "{location}");
        }
        assert_eq!(url.resolve("https://a.test"), BareUrl::new("a.test", "/"));
    }
}
