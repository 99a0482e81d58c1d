//! PURE. Container registries: their URLs, permissions and errors.
//!
//! The distribution protocol grants access to a whole repository, for `GET` and `HEAD` alike, and
//! verifies the digest of every blob and manifest that is pushed. That is the only reason why a
//! permission may cover more than one URL here, and why content is stored once for all
//! repositories.
//!
//! Shared content is read only through repositories in which the registry has confirmed it, which
//! costs one `HEAD` per blob, repository and node. Other upstreams let users give a file any name,
//! so git-lfs objects are stored per repository.

use std::borrow::Cow;

use http::StatusCode;

use super::kind::{Upstream, UpstreamKind};
use super::policy::{ProbeMethod, RequestPolicy};
use super::targets::{find_storage_digest, plain_segments, split_query};
use super::{ollama, web};
use crate::config::credentials::Scheme;
use crate::config::registry_routes::{self, DOCKER_HUB};
use crate::message::digest::{DigestKind, Sha256, UrlDigest, read_prefixed};
use crate::site::Site;
use crate::uri::resource::ResourceKind;

/// Why a request for a registry that the site does not list is refused.
pub(super) const UNKNOWN_REGISTRY: &str = "unknown registry";

/// A container registry.
pub(super) struct Registry;

impl Upstream for Registry {
    fn serves(&self, site: &Site) -> bool {
        site.digests || is_declared(site)
    }

    fn kind(&self) -> UpstreamKind {
        UpstreamKind::Registry
    }

    fn resource(&self, site: &Site, target: &str) -> ResourceKind {
        let path = split_query(target).0;
        match plain_segments(path).as_deref() {
            _ if path == "/v2/" || !is_declared(site) => ResourceKind::Content,
            Some(["v2", _, .., "manifests" | "blobs" | "referrers", _]) => ResourceKind::Content,
            _ if is_listing(target) => ResourceKind::Listing,
            _ => ResourceKind::Other,
        }
    }

    fn digest(&self, path: &str) -> Option<UrlDigest> {
        Reference::parse(path)
            .map_or_else(|| find_storage_digest(path), |reference| reference.digest())
    }

    fn shared_digest(&self, target: &str) -> Option<UrlDigest> {
        Reference::parse(target)?.digest()
    }

    /// All clients write the colon of a digest alike.
    fn has_one_spelling(&self, site: &Site, target: &str) -> bool {
        site.digests && target.starts_with("/v2/")
    }

    fn refine(&self, site: &Site, target: &str, policy: &mut RequestPolicy) {
        let Some(Reference { repository, kind, name }) = Reference::parse(target) else {
            return web::Web.refine(site, target, policy);
        };
        if ollama::serves_models(site) && read_prefixed(name).is_none() {
            policy.adapter = Some(&ollama::OllamaTag);
            return;
        }
        policy.scope = Some(repository);
        // Docker Hub counts each `GET` of a manifest. Public ECR refuses `HEAD` for blobs.
        let is_manifest = kind == DigestKind::Manifest;
        policy.probe = if is_manifest { ProbeMethod::Head } else { ProbeMethod::HeadThenRange };
    }

    fn describes_content(&self, name: &str) -> bool {
        matches!(name, "docker-content-digest" | "docker-distribution-api-version" | "oci-subject")
    }

    fn ping_headers(&self, target: &str) -> Option<&'static [(&'static str, &'static str)]> {
        (target == "/v2/").then_some(&[("docker-distribution-api-version", "registry/2.0")])
    }

    fn pages_by_link(&self) -> bool {
        true
    }

    /// Google's registries redirect layers to another path of their own.
    fn follows_own_redirects(&self, site: &Site) -> bool {
        is_declared(site)
    }

    fn describe_error(&self, site: &Site, status: StatusCode, detail: &str) -> Option<String> {
        is_declared(site).then(|| describe_error(status, detail))
    }
}

/// Whether a client's next request needs more than a path to reach the same upstream.
pub fn routes_by_query(site: &Site) -> bool {
    !site.registries.is_empty()
}

/// Whether a target names a layer or another blob of a registry.
pub fn is_layer(site: &Site, target: &str) -> bool {
    is_declared(site) && Reference::parse(target).is_some_and(|it| it.kind == DigestKind::Blob)
}

/// Whether the site's origin is Docker Hub.
pub fn is_docker_hub(site: &Site) -> bool {
    DOCKER_HUB.1.strip_prefix("https://") == Some(site.authority().as_str())
}

/// Adds `library/` to an official image of Docker Hub. Clients do that themselves only if the image's
/// name does not begin with the cache.
pub(super) fn complete_official_name<'a>(site: &Site, target: Cow<'a, str>) -> Cow<'a, str> {
    let selected = registry_routes::selected(&target);
    let is_hub = selected.map_or_else(|| is_docker_hub(site), |name| name == DOCKER_HUB.0);
    let is_short = matches!(
        plain_segments(split_query(&target).0).as_deref(),
        Some(["v2", _, "manifests" | "blobs" | "referrers" | "tags", _])
    );
    if is_hub && is_short { Cow::Owned(target.replacen("/v2/", "/v2/library/", 1)) } else { target }
}

/// The same for the folder of an image, or of its manifests or blobs.
pub(super) fn complete_official_prefix(site: &Site, path: &str) -> Option<String> {
    let rest = path.strip_prefix("/v2/").filter(|_| is_docker_hub(site))?;
    let (name, folder) = rest.split_once('/').unwrap_or((rest, ""));
    let is_folder =
        ["", "manifests", "blobs", "referrers", "tags"].contains(&folder.trim_end_matches('/'));
    (is_folder && !["", "library"].contains(&name)).then(|| format!("/v2/library/{rest}"))
}

/// Whether the site's settings say that its origin is a registry and nothing else.
fn is_declared(site: &Site) -> bool {
    routes_by_query(site)
        || site.credentials.scheme == Scheme::Registry
        || matches!(site.preset.as_deref(), Some("ollama" | "registry"))
}

/// A manifest or a blob in a repository.
struct Reference<'a> {
    repository: String,
    kind: DigestKind,
    /// A tag or a digest.
    name: &'a str,
}

impl<'a> Reference<'a> {
    /// Parses a target in the protocol's own grammar. A server could resolve any other spelling or
    /// parameter to something outside of the repository.
    fn parse(target: &'a str) -> Option<Self> {
        let (path, mut parameters) = split_query(target);
        let segments = plain_segments(path)?;
        if !parameters.all(|name| name == "ns") {
            return None;
        }
        let ["v2", ref repository @ .., kind, name] = segments[..] else { return None };
        let is_name = |text: &&str| {
            text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"._-".contains(&byte))
        };
        let has_digest = read_prefixed(name).is_some();
        let kind = match kind {
            "manifests" if has_digest || is_name(&name) => DigestKind::Manifest,
            "blobs" if has_digest => DigestKind::Blob,
            _ => return None,
        };
        let is_valid = !repository.is_empty() && repository.iter().all(is_name);
        is_valid.then(|| Self { repository: repository.join("/"), kind, name })
    }

    fn digest(&self) -> Option<UrlDigest> {
        Some(UrlDigest { kind: self.kind, sha256: read_prefixed(self.name)? })
    }
}

/// The target of a manifest, with `digest` in place of its tag.
pub(super) fn replace_reference(target: &str, digest: &Sha256) -> Option<String> {
    let (path, query) = target.split_at(target.find('?').unwrap_or(target.len()));
    let digits: String = digest.iter().map(|byte| format!("{byte:02x}")).collect();
    Some(format!("{}/sha256:{digits}{query}", path.rsplit_once('/')?.0))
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

/// The specification's document for an error that the registry itself has not described.
fn describe_error(status: StatusCode, detail: &str) -> String {
    let code = match status.as_u16() {
        401 => "UNAUTHORIZED",
        403 => "DENIED",
        404 if detail == UNKNOWN_REGISTRY => "NAME_UNKNOWN",
        404 => "BLOB_UNKNOWN",
        429 => "TOOMANYREQUESTS",
        // The specification has no code for server errors, so use the code of the reference
        // implementation.
        500.. => "UNAVAILABLE",
        _ => "UNSUPPORTED",
    };
    format!("{{\"errors\":[{{\"code\":\"{code}\",\"message\":{detail:?}}}]}}\n")
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use http::uri::Scheme;

    use super::*;
    use crate::keys::key::object_key;
    use crate::site::{OriginUrl, Sites};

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
            let routed = site.clone().for_target(target);
            assert_eq!((routed.origin().as_str(), routed.label()), (origin, label), "{target}");
            assert_eq!((routed.name(), &*routed.sent_target(target)), ("images", sent));
            assert!(!site.lacks_registry(target));
        }
        assert!(site.lacks_registry("/v2/?ns=evil.test") && site.lacks_registry("/v2/?ns="));
        // Requests to a redirect's target keep their query, and are counted under the registry's
        // label.
        let origin = OriginUrl { scheme: Scheme::HTTPS, authority: "cdn.test".parse().unwrap() };
        let cdn = site.clone().for_target("/v2/?ns=docker.io").for_other_host(origin);
        assert_eq!((cdn.label(), &*cdn.sent_target("/?ns=1")), ("images/docker.io", "/?ns=1"));
        // Header edits for the site's own origin do not reach other registries, and each registry
        // has its own keys.
        let routed = site.clone().for_target("/v2/?ns=docker.io");
        assert_eq!(routed.request_headers, Default::default());
        let key = |target| object_key(&[1; 32], &site.clone().for_target(target), "edge", target);
        assert_ne!(key("/v2/?ns=docker.io"), key("/v2/?ns=own.test:5000"));
        assert_ne!(key("/v2/?ns=docker.io"), key("/v2/"));
    }

    #[test]
    fn a_wildcard_is_one_label_in_metrics() {
        let text = "name = \"a\"\nhosts = [\"*\"]\norigin = \"https://o.test\"\n\
                    registries = [\"*.acr.test\"]";
        let site = Sites::new(vec![toml::from_str(text).unwrap()]).unwrap().get("a").unwrap();
        let routed = site.clone().for_target("/v2/?ns=Team.acr.test");
        assert_eq!((&*routed.origin(), routed.label()), ("https://team.acr.test", "a/*.acr.test"));
        assert_eq!(crate::upstream::keep_route(&routed, "/b"), "/b?ns=team.acr.test");
        assert_eq!(site.labels().collect::<Vec<_>>(), ["a", "a/*.acr.test"]);
        assert!(site.lacks_registry("/v2/?ns=*.acr.test"));
    }

    #[test]
    fn path_rules_apply_to_all_registries() {
        let site =
            site("path = [{ prefix = \"/v2/x/\", bypass = true }]\nkey = { query = \"none\" }");
        let routed = site.clone().for_target("/v2/x/y?ns=docker.io");
        assert!(routed.bypass && routed.label() == "images/docker.io");
        assert_eq!(routed.key.target("/v2/x?ns=docker.io"), "/v2/x?ns=docker.io");
        let labels: Vec<&str> = site.labels().collect();
        assert_eq!(labels, ["images", "images/docker.io", "images/own.test:5000"]);
    }
}
