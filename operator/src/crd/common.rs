//! Types that several kinds share: references, images, resources, conditions.

use std::collections::BTreeMap;

use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use kube::KubeSchema;
use schemars::{JsonSchema, Schema, SchemaGenerator};
use serde::{Deserialize, Serialize};

/// A reference to another object in the same namespace.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct LocalRef {
    /// Its name.
    #[schemars(length(min = 1, max = 253))]
    pub name: String,
}

/// A container image: repository and either a tag or a digest.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
#[x_kube(validation = (
    "has(self.tag) != has(self.digest)",
    "image needs exactly one of tag and digest: set the digest where you have it"
))]
pub struct Image {
    /// Registry and repository, as in `registry.example.com/shoal`. A tag or digest in it, as
    /// Kustomize's `images` writes them, overrides `tag`. Only a digest overrides `digest`.
    #[schemars(length(min = 1, max = 255))]
    pub repository: String,
    /// A tag, as in `0.1.0`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 128))]
    pub tag: Option<String>,
    /// A digest, `sha256:` and 64 hexadecimal digits.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(regex(pattern = r"^sha256:[0-9a-f]{64}$"))]
    pub digest: Option<String>,
    /// When the image is pulled; if unset, Kubernetes decides.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub pull_policy: Option<PullPolicy>,
    /// Secrets with credentials for the registry.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 8))]
    pub pull_secrets: Vec<LocalRef>,
}

impl Image {
    /// The image's name for a container.
    pub fn reference(&self) -> String {
        let has_version = self.repository.rsplit('/').next().is_some_and(|it| it.contains(':'));
        match (&self.digest, &self.tag) {
            (Some(digest), _) if !self.repository.contains('@') => {
                format!("{}@{digest}", self.repository)
            }
            (None, Some(tag)) if !has_version => format!("{}:{tag}", self.repository),
            _ => self.repository.clone(),
        }
    }
}

/// When an image is pulled.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum PullPolicy {
    /// At every start.
    Always,
    /// When the Kubernetes node does not have it.
    IfNotPresent,
    /// Never: the Kubernetes node must have it.
    Never,
}

/// The resources of a container.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Resources {
    /// What is reserved, as in `cpu: 500m`, `memory: 1Gi`.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub requests: BTreeMap<String, Quantity>,
    /// The upper limits.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub limits: BTreeMap<String, Quantity>,
}

/// Supplies a constant as a serde default.
pub(super) fn number<const NUMBER: i32>() -> i32 {
    NUMBER
}

/// The schema of a list of conditions: a map by type, so that several clients can write it.
pub(super) fn conditions(generator: &mut SchemaGenerator) -> Schema {
    let mut schema = generator.subschema_for::<Vec<Condition>>();
    schema.insert("x-kubernetes-list-type".into(), "map".into());
    schema.insert("x-kubernetes-list-map-keys".into(), serde_json::json!(["type"]));
    schema
}

/// The schema of a node's storage. Members refuse a store of less than 16 MiB.
pub(super) fn store_size(_: &mut SchemaGenerator) -> Schema {
    at_least("20Mi", "must be at least 20Mi, as in 50Gi: a node refuses a smaller store")
}

/// The schema of a node's memory for bodies. Members refuse less than 1 MiB.
pub(super) fn memory_size(_: &mut SchemaGenerator) -> Schema {
    at_least("1Mi", "must be at least 1Mi, as in 256Mi: a node refuses less")
}

/// The schema of a quantity above zero.
pub(super) fn size(_: &mut SchemaGenerator) -> Schema {
    quantity("quantity(self).isGreaterThan(quantity('0'))", "must be above zero, as in 10Gi")
}

fn at_least(least: &str, message: &str) -> Schema {
    quantity(&format!("quantity(self).compareTo(quantity('{least}')) >= 0"), message)
}

fn quantity(rule: &str, message: &str) -> Schema {
    schemars::json_schema!({
        "type": "string",
        "pattern": "^[0-9]+(\\.[0-9]+)?(Ki|Mi|Gi|Ti|Pi|k|M|G|T|P)?$",
        "maxLength": 24,
        "x-kubernetes-validations": [{
            "rule": rule,
            "message": message,
        }],
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_tag_never_overrides_a_digest() {
        for (repository, tag, digest, expected) in [
            ("a:5/s", Some("1"), None, "a:5/s:1"),
            ("s:2", Some("1"), None, "s:2"),
            ("s@sha256:b", Some("1"), None, "s@sha256:b"),
            ("s", None, Some("sha256:a"), "s@sha256:a"),
            ("s:2", None, Some("sha256:a"), "s:2@sha256:a"),
            ("s@sha256:b", None, Some("sha256:a"), "s@sha256:b"),
        ] {
            let tag = tag.map(str::to_owned);
            let digest = digest.map(str::to_owned);
            let image =
                Image { repository: repository.to_owned(), tag, digest, ..Image::default() };
            assert_eq!(image.reference(), expected);
        }
    }
}
