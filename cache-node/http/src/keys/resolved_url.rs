//! PURE. Finds the site and the cache key of a URL given by an operator. The URL is parsed like a
//! client's request, so that both have the same key.

use std::sync::Arc;

use http::uri::Scheme;
use http::{HeaderMap, Uri};
use shoal_proto::ObjectKey;

use super::key::{object_key, purged_keys};
use crate::site::{Site, Sites};
use crate::upstream;
use crate::uri::address::normalize_authority;
use crate::uri::target;

/// A URL that a site serves.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ResolvedUrl {
    /// The site that serves it.
    pub site: Arc<Site>,
    /// Host and port, normalised like those of a request.
    pub authority: String,
    /// Path and query, as in the URL.
    pub target: String,
    /// The URL uses `https`.
    pub secure: bool,
}

/// A URL that cannot be resolved.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{problem}; {remedy}")]
pub struct ResolveError {
    /// What is wrong.
    pub problem: String,
    /// How to fix it.
    pub remedy: String,
}

impl ResolvedUrl {
    /// Finds the site for `url`.
    ///
    /// # Errors
    /// When it is not an HTTP URL, or no site serves its host.
    pub fn resolve(sites: &Sites, url: &str) -> Result<Self, ResolveError> {
        let malformed = || ResolveError {
            problem: format!("{url:?} is not a URL"),
            remedy: "write it as clients do: http://HOST/PATH".to_owned(),
        };
        let (front, target) = split_target(url).ok_or_else(malformed)?;
        let uri: Uri = front.parse().map_err(|_| malformed())?;
        let is_http = uri.scheme().is_some_and(|s| *s == Scheme::HTTP || *s == Scheme::HTTPS);
        let authority = uri.authority().filter(|authority| is_http && !authority.host().is_empty());
        let authority = authority.ok_or_else(malformed)?.to_string();
        if authority.contains('@') {
            return Err(malformed());
        }
        let secure = uri.scheme() == Some(&Scheme::HTTPS);
        let authority = normalize_authority(&authority, secure).into_owned();
        let site = sites.find(&authority).ok_or_else(|| unknown_host_error(sites, &authority))?;
        let (site, target) = upstream::route(site, target::with_slash(target));
        Ok(Self { site, authority, target: target.into_owned(), secure })
    }

    /// The key of a request for the URL with these headers. It differs from [`ResolvedUrl::key`] if
    /// headers, cookies or the scheme belong to the site's keys.
    pub fn request_key(&self, secret: &[u8; 32], headers: &HeaderMap) -> ObjectKey {
        self.site.key.key(secret, self.key(secret), headers, self.secure)
    }

    /// The key of the URL itself.
    pub fn key(&self, secret: &[u8; 32]) -> ObjectKey {
        object_key(secret, &self.site, &self.authority, &self.site.key.target(&self.target))
    }

    /// The keys that a purge of the URL covers, starting with its own.
    pub fn purged_keys(&self, secret: &[u8; 32]) -> Vec<ObjectKey> {
        purged_keys(secret, &self.site, &self.authority, &self.site.key.target(&self.target))
    }

    /// Checks that no deny rule refuses the URL.
    ///
    /// # Errors
    /// When one does.
    pub fn check_allowed(&self) -> Result<(), ResolveError> {
        let Some(message) = upstream::denials::find_denial(&self.site, &self.target) else {
            return Ok(());
        };
        Err(ResolveError {
            problem: format!("site {:?} denies {}: {message}", self.site.name(), self.path()),
            remedy: "leave it out, or change the site's deny rules".to_owned(),
        })
    }

    /// The path without the query.
    pub fn path(&self) -> &str {
        self.target.split('?').next().unwrap_or(&self.target)
    }

    /// The target for requests to the origin, encoded as a browser would encode it.
    pub fn sent_target(&self) -> String {
        target::normalize(&self.target).into_owned()
    }
}

/// Splits a URL before its path. The path and query may contain all characters that the edge
/// accepts.
fn split_target(url: &str) -> Option<(&str, &str)> {
    let url = url.split('#').next().unwrap_or(url);
    let authority = url.find("://")? + 3;
    let end = url[authority..].find(['/', '?']).map_or(url.len(), |at| authority + at);
    let (front, target) = url.split_at(end);
    let sendable = !target.chars().any(|c| c.is_ascii_control() || c == ' ');
    sendable.then_some((front, target))
}

fn unknown_host_error(sites: &Sites, authority: &str) -> ResolveError {
    ResolveError {
        problem: format!("no site serves {authority:?}"),
        remedy: format!("name a host of a site; the sites are: {}", site_names(sites)),
    }
}

/// Finds the site called `name`.
///
/// # Errors
/// When it does not exist.
pub fn site(sites: &Sites, name: &str) -> Result<Arc<Site>, ResolveError> {
    sites.get(name).ok_or_else(|| ResolveError {
        problem: format!("there is no site {name:?}"),
        remedy: format!("name one of {}", site_names(sites)),
    })
}

fn site_names(sites: &Sites) -> String {
    let mut names: Vec<_> = sites.iter().map(|site| site.name()).collect();
    names.sort_unstable();
    names.join(", ")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sites() -> Sites {
        let text = |name: &str, host: &str| {
            format!("name = {name:?}\nhosts = [{host:?}]\norigin = \"http://o.test\"")
        };
        let site_config = |name, host| toml::from_str(&text(name, host)).unwrap();
        Sites::new(vec![site_config("docs", "docs.test"), site_config("apt", "*.apt.test")])
            .unwrap()
    }

    #[test]
    fn a_url_is_read_as_the_edge_reads_requests() {
        let sites = sites();
        let read = |url| ResolvedUrl::resolve(&sites, url).unwrap();
        let named = read("http://Docs.test:8080/a/b?q=1#part");
        assert_eq!((named.site.name(), named.target.as_str()), ("docs", "/a/b?q=1"));
        assert_eq!(named.path(), "/a/b");
        assert_eq!(read("https://docs.test").target, "/");
        assert_eq!(read("https://docs.test?q").target, "/?q");
        assert_eq!(read("http://docs.test/a<b>`?q={\"c\":1}#d").target, "/a<b>`?q={\"c\":1}");
        let secret = [7; 32];
        let expected = object_key(&secret, &named.site, "docs.test", "/a/b?q=1");
        assert_eq!(named.key(&secret), expected);
    }

    #[test]
    fn request_key_includes_scheme_and_keyed_headers() {
        let text = "name = \"a\"\nhosts = [\"a.test\"]\norigin = \"http://o.test\"\n\
                    key = { scheme = true, headers = [\"x-tenant\"] }";
        let sites = Sites::new(vec![toml::from_str(text).unwrap()]).unwrap();
        let request_key = |url, headers: &HeaderMap| {
            ResolvedUrl::resolve(&sites, url).unwrap().request_key(&[7; 32], headers)
        };
        let none = HeaderMap::new();
        let mut tenant = HeaderMap::new();
        tenant.insert("x-tenant", http::HeaderValue::from_static("t"));
        let plain = request_key("http://a.test/b", &none);
        assert_eq!(plain, request_key("http://a.test/b", &none));
        assert_ne!(plain, request_key("https://a.test/b", &none));
        assert_ne!(plain, request_key("http://a.test/b", &tenant));
    }

    #[test]
    fn unresolvable_url_error_has_a_remedy() {
        let sites = sites();
        let refused = |url| ResolvedUrl::resolve(&sites, url).unwrap_err().to_string();
        for wrong in [
            "",
            "/a",
            "docs.test/a",
            "ftp://docs.test/",
            "http:///a",
            "http://u@docs.test/",
            "http://docs.test/a b",
            "http://docs.test/a\n",
        ] {
            assert!(refused(wrong).contains("http://HOST/PATH"), "{wrong}");
        }
        let unknown = refused("http://other.test/a");
        assert!(unknown.contains("\"other.test\"") && unknown.contains("apt, docs"), "{unknown}");
        let unknown = site(&sites, "doc").unwrap_err().to_string();
        assert!(unknown.contains("\"doc\"") && unknown.contains("apt, docs"), "{unknown}");
    }
}
