//! PURE. What the real clients of an upstream send, and the name that a client's request belongs to.
//! Both are derived from the URL, so a node needs only the URL to fetch on behalf of another node.

use std::sync::Arc;

use http::header::{ACCEPT, ACCEPT_ENCODING};
use http::{HeaderMap, HeaderValue};
use percent_encoding::percent_decode_str;
use shoal_proto::ObjectHead;

use super::grammar::{canonical_registry, is_word};
use crate::caching::{parts, vary};
use crate::pins::registry::{INDEX_TYPE, REFERRERS};
use crate::site::Site;
use crate::upstream::{self, UpstreamKind, find_host_bucket, ollama};

/// The `Accept` of containerd for manifests. Without these types, registries convert or refuse.
const MANIFEST_TYPES: &str = "application/vnd.docker.distribution.manifest.v2+json, \
                              application/vnd.docker.distribution.manifest.list.v2+json, \
                              application/vnd.oci.image.manifest.v1+json, \
                              application/vnd.oci.image.index.v1+json, */*";

/// Longest response that is prefetched in two encodings, in bytes.
const PAGE_BYTES_MAX: u64 = 16 * 1024 * 1024;

/// The headers that clients send with a request for `target`, and that select its response.
pub fn client_headers(site: &Site, target: &str) -> HeaderMap {
    let mut headers = HeaderMap::new();
    let accepted = match split_image_path(site, target) {
        Some((_, "manifests", _)) if ollama::serves_models(site) => Some(ollama::MANIFEST_TYPE),
        Some((_, "manifests", _)) => Some(MANIFEST_TYPES),
        Some((_, REFERRERS, _)) => Some(INDEX_TYPE),
        _ => upstream::packages::find_index_types(site, target),
    };
    headers.extend(accepted.map(|types| (ACCEPT, HeaderValue::from_static(types))));
    headers
}

/// The headers of a second request, if browsers would not get the `plain` response. All browsers
/// accept gzip, so that variant serves them all. Some stores send `Vary` with every download,
/// which must not be fetched twice.
pub fn browser_headers(site: &Site, plain: &ObjectHead) -> Option<HeaderMap> {
    let is_download = parts::total(plain).or(plain.length).is_some_and(|it| it > PAGE_BYTES_MAX)
        || plain.header("content-type").is_some_and(|kind| kind.ends_with(b"/octet-stream"));
    // Private content needs a strong entity-tag, which compression usually removes.
    let is_shared = upstream::find_kind(site) == UpstreamKind::Web && !site.origin_authorizes();
    // The second request has the key of the first.
    let is_variant =
        vary::varies_by(plain, &ACCEPT_ENCODING) && !site.key.headers.contains(&ACCEPT_ENCODING);
    (is_shared && is_variant && !is_download)
        .then(|| HeaderMap::from_iter([(ACCEPT_ENCODING, HeaderValue::from_static("gzip"))]))
}

/// Whether the site's clients send `HEAD` before they download a file.
pub fn sends_head_first(site: &Site) -> bool {
    matches!(upstream::find_kind(site), UpstreamKind::Hub | UpstreamKind::ObjectStore)
}

/// Whether a target is a document of a model hub's API, not a file.
pub fn is_hub_document(site: &Site, target: &str) -> bool {
    site.model_hub && target.starts_with("/api/") && !target.starts_with("/api/resolve-cache/")
}

/// The variant of a site for a request without a client. Registries require a token even for public
/// images, so the node requests the anonymous token that a client would send.
pub fn with_anonymous_tokens(site: &Arc<Site>, target: &str) -> Arc<Site> {
    if split_image_path(site, target).is_none() {
        return Arc::clone(site);
    }
    let mut variant = Site::clone(site);
    variant.credentials = site.credentials.for_anonymous_clients();
    Arc::new(variant)
}

/// The image repository, model, dataset or top directory of a bucket that a routed request belongs
/// to, as a name without a version; `None` for all other requests.
pub fn group_name(site: &Site, target: &str) -> Option<String> {
    if let Some((repository, ..)) = split_image_path(site, target) {
        if ollama::serves_models(site) {
            return Some(format!("ollama:{repository}"));
        }
        let registry = site.registry_name().unwrap_or(site.authority().as_str());
        return Some(format!("image:{}/{repository}", canonical_registry(registry)));
    }
    if let Some((kind, id, _)) = split_hub_path(site, target) {
        return Some(format!("{kind}:{id}"));
    }
    if upstream::find_kind(site) != UpstreamKind::ObjectStore {
        return None;
    }
    let path = without_query(target).strip_prefix('/')?;
    let own = find_host_bucket(site);
    let (bucket, key) = own.as_deref().map(|own| (own, path)).or_else(|| path.split_once('/'))?;
    let directory = key.split_inclusive('/').next().filter(|first| first.ends_with('/'));
    let directory = percent_decode_str(directory.unwrap_or_default()).decode_utf8().ok()?;
    let is_valid = is_word(bucket) && !directory.contains(char::is_control);
    is_valid.then(|| format!("s3://{bucket}/{directory}"))
}

/// The tag or the revision in a routed request, if it has one.
pub fn group_version(site: &Site, target: &str) -> Option<String> {
    let version = match split_image_path(site, target) {
        Some((_, kind, reference)) => (kind == "manifests").then_some(reference)?,
        None => split_hub_path(site, target)?.2,
    };
    let version = percent_decode_str(version).decode_utf8().ok()?;
    version.split('/').all(is_word).then(|| version.into_owned())
}

fn without_query(target: &str) -> &str {
    target.split('?').next().unwrap_or(target)
}

/// The repository, the kind of resource, and the tag or digest in a request to a registry.
fn split_image_path<'a>(site: &Site, target: &'a str) -> Option<(&'a str, &'a str, &'a str)> {
    let (rest, reference) = without_query(target).strip_prefix("/v2/")?.rsplit_once('/')?;
    let (repository, kind) = rest.rsplit_once('/')?;
    let is_valid = matches!(kind, "manifests" | "blobs" | REFERRERS)
        && repository.split('/').all(is_word)
        && upstream::find_kind(site) == UpstreamKind::Registry;
    is_valid.then_some((repository, kind, reference))
}

/// `model` or `dataset`, the repository, and the revision in a request to a hub.
fn split_hub_path<'a>(site: &Site, target: &'a str) -> Option<(&'static str, &'a str, &'a str)> {
    let path = without_query(target).strip_prefix('/')?;
    if !site.model_hub {
        return None;
    }
    let (name, rest) = match path.strip_prefix("api/") {
        Some(api) => api.split_once("/revision/").or_else(|| api.split_once("/tree/"))?,
        None => path.split_once("/resolve/")?,
    };
    let (kind, id) = match name.strip_prefix("datasets/") {
        Some(id) => ("dataset", id),
        None if path.starts_with("api/") => ("model", name.strip_prefix("models/")?),
        None => ("model", name),
    };
    let is_valid = id.split('/').count() <= 2 && id.split('/').all(is_word);
    is_valid.then_some((kind, id, rest.split('/').next()?))
}
