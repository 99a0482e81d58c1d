//! PURE. Where Ollama and its registry differ from the distribution protocol.
//!
//! Ollama requests a blob only to learn a `Location`, and downloads ranges from there without
//! credentials. Shoal follows the registry's redirect itself, so it names the blob's own URL.
//!
//! Ollama's registry serves manifests only by tag, as `text/plain`, and without an entity-tag or a
//! digest. No permission can identify such bytes, so a tag is treated like a model hub's documents:
//! records and pins keep what a guest has received. Blobs are those of any registry.

use http::header::{ACCEPT_ENCODING, CONTENT_TYPE, USER_AGENT};
use http::{HeaderMap, HeaderValue, StatusCode};

use super::policy::{AdaptedRequest, Adapter};
use crate::message::digest::read_prefixed;
use crate::message::hop::HeaderLookup;
use crate::site::Site;

/// The host of Ollama's own registry.
const PUBLIC_REGISTRY: &str = "registry.ollama.ai";
/// The `Accept` of Ollama for manifests.
pub(crate) const MANIFEST_TYPE: &str = "application/vnd.docker.distribution.manifest.v2+json";

/// Whether the site's origin is a registry of Ollama's models.
pub(crate) fn serves_models(site: &Site) -> bool {
    site.preset.as_deref() == Some("ollama") || site.authority().host() == PUBLIC_REGISTRY
}

/// The `Location` that a `200` needs, if Ollama has requested a blob. It is relative, and so valid
/// behind any proxy.
pub fn locate_blob(target: &str, headers: &HeaderMap) -> Option<HeaderValue> {
    let path = target.strip_prefix("/v2/")?;
    headers.get(USER_AGENT).filter(|agent| agent.as_bytes().starts_with(b"ollama/"))?;
    let (_, digest) = path.rsplit_once("/blobs/")?;
    read_prefixed(digest).and_then(|_| HeaderValue::from_str(&format!("./{digest}")).ok())
}

/// Turns the manifest of a tag into a document that records and pins accept: plain JSON.
#[derive(Debug)]
pub(super) struct OllamaTag;

impl Adapter for OllamaTag {
    fn prepare(&self, _: &str, headers: &mut HeaderMap) {
        headers.insert(ACCEPT_ENCODING, HeaderValue::from_static("identity"));
    }

    fn adapt(
        &self,
        _: AdaptedRequest<'_>,
        status: StatusCode,
        headers: &mut HeaderMap,
    ) -> &'static [&'static str] {
        // A login page must stay recognisable, and a manifest with a digest is stored as it is.
        let keeps_type = headers.is_html() || headers.contains_key("docker-content-digest");
        if status.is_success() && !keeps_type {
            headers.insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
        }
        &[]
    }
}
