//! PURE. Pins of a registry. The metadata of a manifest says what is attached to it: its referrers, and
//! which of the tags that stand in for referrers do not exist. It is stored with the manifest.

use std::collections::BTreeMap;

use http::StatusCode;
use percent_encoding::percent_decode_str;
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::protocol::{DerivedResponse, PinProtocol};
use crate::message::digest::read_hex;
use crate::upstream::targets::{list_parameters, split_query};

/// What follows `sha256-HEX` in the tags of attachments: the fallback of the referrers API, and
/// cosign's signatures, attestations and bills of materials.
pub(crate) const TAG_SUFFIXES: [&str; 4] = ["", ".sig", ".att", ".sbom"];
/// The media type of a list of referrers.
pub(crate) const INDEX_TYPE: &str = "application/vnd.oci.image.index.v1+json";
/// The path segment of the referrers API.
pub(crate) const REFERRERS: &str = "referrers";

/// The metadata of a manifest.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
pub(crate) struct ManifestMetadata {
    /// The whole list from the referrers API.
    pub(crate) referrers: Option<Vec<Referrer>>,
    /// The registry's status for each missing attachment, by [`AttachmentTarget::name`].
    pub(crate) missing: BTreeMap<String, u16>,
}

/// An entry in a list of referrers. The specification takes all of it from the referrer's manifest.
#[derive(Clone, Debug, Deserialize, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Referrer {
    #[serde(skip_serializing_if = "Option::is_none")]
    media_type: Option<String>,
    pub(crate) digest: String,
    size: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    artifact_type: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    annotations: Option<BTreeMap<String, String>>,
}

/// A request by which clients look for the attachments of a manifest.
pub(crate) struct AttachmentTarget<'a> {
    /// The path up to the end of the repository's name.
    repository: &'a str,
    /// The manifest's digest.
    pub(crate) subject: String,
    /// [`REFERRERS`], or one of [`TAG_SUFFIXES`].
    pub(crate) name: &'a str,
}

impl<'a> AttachmentTarget<'a> {
    pub(crate) fn parse(target: &'a str) -> Option<Self> {
        let (rest, reference) = split_query(target).0.rsplit_once('/')?;
        let (repository, kind) = rest.rsplit_once('/')?;
        let (hex, name) = match kind {
            REFERRERS => {
                let prefixes = ["sha256:", "sha256%3A"];
                (prefixes.iter().find_map(|prefix| reference.strip_prefix(prefix))?, kind)
            }
            "manifests" => {
                let halves = reference.strip_prefix("sha256-")?.split_at_checked(64);
                halves.filter(|(_, suffix)| TAG_SUFFIXES.contains(suffix))?
            }
            _ => return None,
        };
        read_hex(hex).map(|_| Self { repository, subject: format!("sha256:{hex}"), name })
    }
}

/// The rules for pins of a registry.
pub(super) struct RegistryPins;

impl PinProtocol for RegistryPins {
    fn find_described_target(&self, target: &str) -> Option<String> {
        let AttachmentTarget { repository, subject, .. } = AttachmentTarget::parse(target)?;
        let registry = list_parameters(target).find(|(name, _)| *name == "ns");
        let query = registry.map(|(_, registry)| format!("?ns={registry}")).unwrap_or_default();
        Some(format!("{repository}/manifests/{subject}{query}"))
    }

    fn derive_response(&self, target: &str, metadata: &[u8]) -> Option<DerivedResponse> {
        let name = AttachmentTarget::parse(target)?.name;
        let ManifestMetadata { referrers, missing } = serde_json::from_slice(metadata).ok()?;
        let response = match missing.get(name) {
            Some(status) => describe_missing(name, StatusCode::from_u16(*status).ok()?),
            None if name == REFERRERS => list_referrers(target, referrers?)?,
            None => return None,
        };
        Some(response.with_header("docker-distribution-api-version", "registry/2.0"))
    }
}

/// Clients continue only after these codes; `NAME_UNKNOWN` would mean that the whole repository is
/// missing.
fn describe_missing(name: &str, status: StatusCode) -> DerivedResponse {
    let (code, message) = match name {
        REFERRERS => ("UNSUPPORTED", "the registry has no referrers API"),
        _ => ("MANIFEST_UNKNOWN", "manifest unknown"),
    };
    let body = json!({ "errors": [{ "code": code, "message": message }] });
    DerivedResponse::new(status, "application/json", body.to_string())
}

/// The referrers that a target selects; `None` if it requests a later page.
fn list_referrers(target: &str, mut referrers: Vec<Referrer>) -> Option<DerivedResponse> {
    // A registry may ignore `n`, the size of a page.
    let mut filters = list_parameters(target).filter(|(name, _)| !matches!(*name, "ns" | "n"));
    let wanted = match (filters.next(), filters.next()) {
        (None | Some(("artifactType", "")), None) => None,
        (Some(("artifactType", kind)), None) => Some(percent_decode_str(kind).decode_utf8().ok()?),
        _ => return None,
    };
    referrers.retain(|it| wanted.is_none() || it.artifact_type.as_deref() == wanted.as_deref());
    let index = json!({ "schemaVersion": 2, "mediaType": INDEX_TYPE, "manifests": referrers });
    let response = DerivedResponse::new(StatusCode::OK, INDEX_TYPE, index.to_string());
    Some(match wanted {
        Some(_) => response.with_header("oci-filters-applied", "artifactType"),
        None => response,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn metadata_answers_only_what_the_registry_has_stated() {
        let hex = "ab".repeat(32);
        let referrer = |kind| json!({ "digest": "d", "size": 1, "artifactType": kind });
        let metadata = json!({ "referrers": [referrer("a/b+json"), referrer("c")], "missing": { ".att": 404 } });
        for (end, expected) in [
            ("referrers/sha256:@", Some((200, 2))),
            ("referrers/sha256%3A@?ns=r.test&artifactType=a%2Fb%2Bjson", Some((200, 1))),
            ("referrers/sha256:@?artifactType=other", Some((200, 0))),
            ("referrers/sha256:@?n=1", Some((200, 2))),
            ("referrers/sha256:@?last=d", None),
            ("manifests/sha256-@.att", Some((404, 0))),
            ("manifests/sha256-@.sig", None),
            ("manifests/sha256-@referrers", None),
        ] {
            let target = format!("/v2/a/{}", end.replace('@', &hex));
            let found =
                RegistryPins.derive_response(&target, metadata.to_string().as_bytes()).map(|it| {
                    (
                        it.status.as_u16(),
                        String::from_utf8_lossy(&it.body).matches("digest").count(),
                    )
                });
            assert_eq!(found, expected, "{end}");
        }
        let subject =
            RegistryPins.find_described_target(&format!("/v2/a/b/referrers/sha256:{hex}?n=1&ns=r"));
        assert_eq!(subject, Some(format!("/v2/a/b/manifests/sha256:{hex}?ns=r")));
    }
}
