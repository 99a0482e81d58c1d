//! PURE. Expands a model of Ollama: the manifest of its tag, and the blobs in it. Unlike an image, it
//! has no manifest by digest, no platforms and no referrers, and its requests never have `ns`.

use serde::Deserialize;

use super::expander::{DocumentKind, Expander};
use super::grammar::{OllamaModel, is_digest};
use super::{NamedRequest, ReadDocument, RequestRole, format_digest, name_error};
use crate::keys::resolved_url::{ResolveError, ResolvedUrl};

#[derive(Deserialize)]
struct OllamaManifest {
    config: Option<OllamaBlob>,
    layers: Option<Vec<OllamaBlob>>,
}

#[derive(Deserialize)]
struct OllamaBlob {
    digest: String,
    size: u64,
}

impl Expander {
    pub(super) fn begin_ollama_model(&mut self, model: &OllamaModel) -> Result<(), ResolveError> {
        let url = self.base.url(format!("/v2/{}/manifests/{}", model.repository, model.tag))?;
        self.queue_document(url, DocumentKind::OllamaManifest)
    }

    pub(super) fn add_ollama_manifest(
        &mut self,
        model: &OllamaModel,
        url: &ResolvedUrl,
        document: ReadDocument<'_>,
    ) -> Result<(), ResolveError> {
        let manifest: OllamaManifest = serde_json::from_slice(document.body)
            .map_err(|_| self.invalid_document(url, "the manifest of a model"))?;
        let digest = format_digest(document.sha256);
        if self.resolved.as_ref().is_some_and(|kept| *kept != digest) {
            let problem = format!("{} has moved, and is available only by its tag", self.name);
            return Err(name_error(problem, "pin the name again"));
        }
        self.resolved = Some(digest);
        self.add_request(NamedRequest {
            bytes: Some(document.body.len() as u64),
            role: RequestRole::Pointer,
            sha256: Some(document.sha256),
            ..NamedRequest::new(url.clone())
        })?;
        // Ollama writes an empty digest for a model without a configuration.
        let config = manifest.config.filter(|config| !config.digest.is_empty());
        for OllamaBlob { digest, size } in manifest.layers.into_iter().flatten().chain(config) {
            if !is_digest(&digest) {
                return Err(self.invalid_document(url, "a manifest whose digests are SHA-256"));
            }
            let blob = self.base.url(format!("/v2/{}/blobs/{digest}", model.repository))?;
            self.add_request(NamedRequest { bytes: Some(size), ..NamedRequest::new(blob) })?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use http::HeaderMap;
    use serde_json::json;

    use super::*;
    use crate::names::{ContentName, NameSpec, group_name};
    use crate::site::Sites;

    #[test]
    fn names_are_completed_as_ollama_does() {
        for (text, canonical) in [
            ("ollama:llama3:8b-q4_K_M", Some("ollama:library/llama3:8b-q4_K_M")),
            ("ollama:Ann/model", Some("ollama:Ann/model:latest")),
            ("ollama:host.test/a/b", None),
            ("ollama:../a", None),
            ("ollama:a:1?ns=b", None),
            ("ollama:", None),
        ] {
            let parsed = ContentName::parse(text).ok();
            assert_eq!(parsed.map(|name| name.to_string()).as_deref(), canonical, "{text}");
        }
    }

    #[test]
    fn a_pin_is_not_completed_from_a_tag_that_has_moved() {
        let sites = ["ollama", "registry"].map(|it| {
            let site = json!({ "name": it, "hosts": [it], "preset": it, "origin": "http://o" });
            serde_json::from_value(site).unwrap()
        });
        let sites = Sites::new(Vec::from(sites)).unwrap();
        let expander = Expander::for_pin(&sites, &NameSpec::new("ollama:a")).unwrap();
        let mut expander = expander.keep_version(&format_digest([1; 32])).unwrap();
        let tag = expander.next_document().unwrap();
        let headers = HeaderMap::new();
        assert_eq!(group_name(&tag.url.site, &tag.url.target).unwrap(), "ollama:library/a");
        for version in [2, 1] {
            let document = ReadDocument { headers: &headers, body: b"{}", sha256: [version; 32] };
            assert_eq!(expander.add_document(&tag, document).is_ok(), version == 1);
        }
    }
}
