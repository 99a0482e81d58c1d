//! PURE. Container registries: their URLs and rights, and the registries that clients select by the
//! query parameter `ns`, as containerd does when a mirror serves several.
//!
//! The distribution protocol grants rights to a whole repository, for `GET` and `HEAD` alike, and
//! verifies the digest of every blob and manifest that is pushed. Only for that reason do rights here
//! cover more than one URL, and is content stored once for all repositories.

use std::borrow::Cow;
use std::time::Duration;

use percent_encoding::percent_decode_str;

use super::{ProbeMethod, RequestPolicy, Resource, Upstream, plain_segments, split_query, web};
use crate::address::{OriginUrl, parse_origin};
use crate::choices::Wrong;
use crate::credentials::Scheme;
use crate::digest::{Digest, Kind, read_prefixed};
use crate::site::Site;
use crate::target;

/// Most registries of a site.
const REGISTRIES_MAX: usize = 32;

/// After this silence of a registry the rest of a body is requested again: clients of a mirror do not wait as
/// long as others.
pub(crate) const SILENCE_MAX: Duration = Duration::from_secs(5);

/// The registry whose name is not that of its host.
const DOCKER_HUB: (&str, &str) = ("docker.io", "https://registry-1.docker.io");

/// A container registry.
pub(super) struct Registry;

impl Upstream for Registry {
    fn serves(&self, site: &Site) -> bool {
        site.digests || is_declared(site)
    }

    fn resource(&self, site: &Site, target: &str) -> Resource {
        let path = split_query(target).0;
        match plain_segments(path).as_deref() {
            _ if path == "/v2/" || !is_declared(site) => Resource::Content,
            Some(["v2", _, .., "manifests" | "blobs" | "referrers", _]) => Resource::Content,
            _ if is_listing(target) => Resource::Listing,
            _ => Resource::Other,
        }
    }

    fn digest(&self, path: &str) -> Option<Digest> {
        Reference::parse(path).map_or_else(|| web::digest(path), |reference| reference.digest())
    }

    fn shared_digest(&self, target: &str) -> Option<Digest> {
        Reference::parse(target)?.digest()
    }

    fn refine(&self, site: &Site, target: &str, policy: &mut RequestPolicy) {
        let Some(Reference { repository, kind, .. }) = Reference::parse(target) else {
            return web::Web.refine(site, target, policy);
        };
        policy.scope = Some(repository);
        // Docker Hub counts each `GET` of a manifest. Public ECR refuses `HEAD` for blobs.
        let is_manifest = kind == Kind::Manifest;
        policy.probe = if is_manifest { ProbeMethod::Head } else { ProbeMethod::HeadThenRange };
    }

    fn describes_content(&self, name: &str) -> bool {
        matches!(name, "docker-content-digest" | "docker-distribution-api-version" | "oci-subject")
    }

    fn pages_by_link(&self) -> bool {
        true
    }
}

/// Whether the site's settings say that its origin is a registry and nothing else.
fn is_declared(site: &Site) -> bool {
    super::routes_by_query(site)
        || site.credentials.scheme == Scheme::Registry
        || site.preset.as_deref() == Some("registry")
}

/// A manifest or a blob in a repository.
struct Reference<'a> {
    repository: String,
    kind: Kind,
    /// A tag or a digest.
    name: &'a str,
}

impl<'a> Reference<'a> {
    /// Parses a target in the protocol's own grammar. A server could resolve any other spelling or
    /// parameter to something outside of the repository.
    fn parse(target: &'a str) -> Option<Self> {
        let (path, mut parameters) = split_query(target);
        let segments = plain_segments(path).filter(|_| parameters.all(|name| name == "ns"))?;
        let ["v2", ref repository @ .., kind, name] = segments[..] else { return None };
        let is_name = |text: &&str| {
            text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"._-".contains(&byte))
        };
        let has_digest = read_prefixed(name).is_some();
        let kind = match kind {
            "manifests" if has_digest || is_name(&name) => Kind::Manifest,
            "blobs" if has_digest => Kind::Blob,
            _ => return None,
        };
        let is_valid = !repository.is_empty() && repository.iter().all(is_name);
        is_valid.then(|| Self { repository: repository.join("/"), kind, name })
    }

    fn digest(&self) -> Option<Digest> {
        Some(Digest { kind: self.kind, sha256: read_prefixed(self.name)? })
    }
}

/// Whether a decoded target requests a token from a registry's token service.
pub(super) fn is_token_request(target: &str) -> bool {
    let (path, mut parameters) = split_query(target);
    let name = path.trim_end_matches('/').rsplit('/').next().unwrap_or_default();
    let scopes = ["scope=repository", "scope=registry:", "offline_token="];
    scopes.iter().any(|scope| target.contains(scope))
        || path.trim_end_matches('/').ends_with("/service/token")
        || (matches!(name, "token" | "auth") && parameters.any(|name| name == "service"))
}

/// Whether a decoded target lists repositories or tags.
pub(super) fn is_listing(target: &str) -> bool {
    let path = split_query(target).0.trim_end_matches('/');
    path.contains("/v2/") && (path.ends_with("/_catalog") || path.ends_with("/tags/list"))
}

/// Reads registries: `ghcr.io` is at `https://ghcr.io`, and `NAME=URL` at that URL.
pub(crate) fn read_registries(entries: &[String]) -> Result<Vec<(String, OriginUrl)>, Wrong> {
    if entries.len() > REGISTRIES_MAX {
        return Err((format!("{} registries", entries.len()), "name at most 32 registries"));
    }
    let mut registries: Vec<(String, OriginUrl)> = Vec::with_capacity(entries.len());
    for entry in entries {
        let (name, url) = match entry.split_once('=') {
            Some((name, url)) => (name, Cow::Borrowed(url)),
            None if entry == DOCKER_HUB.0 => (DOCKER_HUB.0, DOCKER_HUB.1.into()),
            None => (entry.as_str(), format!("https://{entry}").into()),
        };
        let name = name.to_ascii_lowercase();
        let is_host = parse_origin(&format!("https://{name}")).is_ok() && !name.ends_with('/');
        let is_new = registries.iter().all(|(known, _)| *known != name);
        match parse_origin(&url) {
            Ok(origin) if is_host && is_new => registries.push((name, origin)),
            _ => {
                return Err((
                    entry.clone(),
                    "write each registry once, as \"ghcr.io\" or \"NAME=URL\"",
                ));
            }
        }
    }
    Ok(registries)
}

/// The value of a query parameter if its name is `ns`, in any spelling: all have one cache key.
fn selection(pair: &str) -> Option<&str> {
    let (name, value) = pair.split_once('=')?;
    (target::normal(name) == "ns").then_some(value)
}

/// The registry that a target selects, in lower case.
pub(crate) fn selected(target: &str) -> Option<String> {
    let name = target.split_once('?')?.1.split('&').find_map(selection)?;
    Some(percent_decode_str(name).decode_utf8_lossy().to_ascii_lowercase())
}

/// The target as the registry itself is asked for it.
pub(crate) fn without_selection(target: &str) -> Cow<'_, str> {
    let Some((path, query)) = target.split_once('?') else { return Cow::Borrowed(target) };
    let others: Vec<&str> = query.split('&').filter(|pair| selection(pair).is_none()).collect();
    target::with_parameters(path, &others)
}

/// Makes a reference select `registry`, or none. Clients follow it with their token for that registry.
pub(super) fn with_selection(reference: &str, registry: Option<&str>) -> String {
    let (target, fragment) = reference.split_at(reference.find('#').unwrap_or(reference.len()));
    let target = without_selection(target);
    let separator = if target.contains('?') { '&' } else { '?' };
    match registry {
        Some(name) => format!("{target}{separator}ns={name}{fragment}"),
        None => format!("{target}{fragment}"),
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use http::uri::Scheme;

    use super::*;
    use crate::key::object_key;
    use crate::site::Sites;

    fn read(entries: &[&str]) -> Result<Vec<String>, Wrong> {
        let entries: Vec<String> = entries.iter().map(|entry| (*entry).to_owned()).collect();
        let registries = read_registries(&entries)?;
        Ok(registries.iter().map(|(name, origin)| format!("{name} {origin}")).collect())
    }

    #[test]
    fn registries_have_names_and_addresses() {
        let named = ["docker.io", "GHCR.io", "own.test:5000", "test=http://127.0.0.1:5001"];
        let expected = [
            "docker.io https://registry-1.docker.io",
            "ghcr.io https://ghcr.io",
            "own.test:5000 https://own.test:5000",
            "test http://127.0.0.1:5001",
        ];
        assert_eq!(read(&named).unwrap(), expected);
        for wrong in [
            "",
            "https://ghcr.io",
            "a=b",
            "a b",
            "x=ftp://y",
            "=http://y",
            "a/b",
            "169.254.169.254",
            "a/",
        ] {
            assert_eq!(read(&[wrong]).unwrap_err().0, wrong);
        }
        assert!(read(&["ghcr.io", "ghcr.io=http://other.test"]).is_err(), "twice");
        assert!(read(&["a.test"; REGISTRIES_MAX + 1]).is_err());
    }

    fn site(more: &str) -> Arc<Site> {
        let text = format!(
            "name = \"images\"\nhosts = [\"*\"]\norigin = \"https://o.test\"\nhost_header = \"client\"\n\
             registries = [\"docker.io\", \"own.test:5000\"]\nfollow = [\"cdn.test\"]\n{more}"
        );
        Sites::new(vec![toml::from_str(&text).unwrap()]).unwrap().get("images").unwrap()
    }

    #[test]
    fn requests_reach_the_registry_that_they_select() {
        let site = site("request_headers = { set = { X-Key = \"secret\" } }");
        for (target, origin, label, sent) in [
            ("/v2/", "https://o.test", "images", "/v2/"),
            ("/v2/?n=1", "https://o.test", "images", "/v2/?n=1"),
            ("/v2/?ns=docker.io", "https://registry-1.docker.io", "images/docker.io", "/v2/"),
            ("/v2/?n%73=docker.io", "https://registry-1.docker.io", "images/docker.io", "/v2/"),
            (
                "/v2/?n=1&ns=own.test%3A5000&x",
                "https://own.test:5000",
                "images/own.test:5000",
                "/v2/?n=1&x",
            ),
        ] {
            let there = site.clone().at(target);
            assert_eq!((there.origin().as_str(), there.label()), (origin, label), "{target}");
            assert_eq!((there.name(), &*there.sent_target(target)), ("images", sent));
            assert!(!site.lacks_registry(target));
        }
        assert!(site.lacks_registry("/v2/?ns=evil.test") && site.lacks_registry("/v2/?ns="));
        // Where the registry redirects to, nothing is removed, and the registry counts the requests.
        let origin = OriginUrl { scheme: Scheme::HTTPS, authority: "cdn.test".parse().unwrap() };
        let cdn = site.clone().at("/v2/?ns=docker.io").elsewhere(origin);
        assert_eq!((cdn.label(), &*cdn.sent_target("/?ns=1")), ("images/docker.io", "/?ns=1"));
        // What is for the site's own origin reaches no other, nor does a client's host decide the key.
        let there = site.clone().at("/v2/?ns=docker.io");
        assert_eq!(there.request_headers, Default::default());
        let key = |target| object_key(&[1; 32], &site.clone().at(target), "edge", target);
        assert_ne!(key("/v2/?ns=docker.io"), key("/v2/?ns=own.test:5000"));
        assert_ne!(key("/v2/?ns=docker.io"), key("/v2/"));
    }

    #[test]
    fn rules_of_paths_hold_for_all_registries() {
        let site =
            site("path = [{ prefix = \"/v2/x/\", bypass = true }]\nkey = { query = \"none\" }");
        let there = site.clone().at("/v2/x/y?ns=docker.io");
        assert!(there.bypass && there.label() == "images/docker.io");
        assert_eq!(there.key.target("/v2/x?ns=docker.io"), "/v2/x?ns=docker.io");
        let labels: Vec<&str> = site.labels().collect();
        assert_eq!(labels, ["images", "images/docker.io", "images/own.test:5000"]);
    }
}
