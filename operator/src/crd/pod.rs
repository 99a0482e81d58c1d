//! Users' options for members' pods: where they run, variables, volumes and trusted CAs. These are
//! only the parts of a Pod's spec that members need, so that the CRDs stay small and the operator
//! can check everything.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::{Affinity, Toleration, TopologySpreadConstraint};
use kube::KubeSchema;
use schemars::{JsonSchema, Schema, SchemaGenerator};
use serde::{Deserialize, Serialize};
use serde_json::Value;

/// Longest description of a field that Kubernetes defines, in characters.
const DESCRIPTION_CHARS_MAX: usize = 60;

/// Where pods run, and additions to them. If any of it changes, the pods are restarted or replaced
/// one by one.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct PodOptions {
    /// Labels of the Kubernetes nodes that may run the pods.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub node_selector: BTreeMap<String, String>,
    /// Taints of Kubernetes nodes that the pods tolerate.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 32))]
    pub tolerations: Vec<Toleration>,
    /// Affinities, as in a Pod's spec.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "affinity")]
    pub affinity: Option<Affinity>,
    /// How the pods are spread, as in a Pod's spec. Without a labelSelector, the constraint applies
    /// to pods of the same kind. It replaces the operator's own constraint with the same
    /// topologyKey, which never blocks scheduling.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(schema_with = "constraints")]
    pub topology_spread_constraints: Vec<TopologySpreadConstraint>,
    /// Further labels. The operator's own labels have precedence.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub labels: BTreeMap<String, String>,
    /// Further annotations. The operator's own annotations have precedence.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub annotations: BTreeMap<String, String>,
    /// The priority class.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub priority_class_name: Option<String>,
    /// The runtime class.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253))]
    pub runtime_class_name: Option<String>,
    /// The scheduler.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub scheduler_name: Option<String>,
    /// Further environment variables. Those that the operator sets cannot be changed.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 64))]
    pub env: Vec<Variable>,
    /// Further volumes.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 32))]
    pub volumes: Vec<ExtraVolume>,
    /// CA certificates that members trust in addition to those of the image, for origins and
    /// collectors.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 16))]
    pub ca_bundles: Vec<CaBundle>,
}

/// An environment variable.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
#[x_kube(validation = (
    "!(has(self.value) && has(self.valueFrom))",
    "a variable has a value or a valueFrom: leave one of them out"
))]
pub struct Variable {
    /// Its name.
    #[schemars(length(min = 1, max = 256), regex(pattern = r"^[A-Za-z_][A-Za-z0-9_]*$"))]
    pub name: String,
    /// Its value. For secret values, use valueFrom.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 4096))]
    pub value: Option<String>,
    /// The Secret or ConfigMap with the value.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub value_from: Option<ValueFrom>,
}

/// The source of a value.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
#[x_kube(validation = (
    "has(self.secretKeyRef) != has(self.configMapKeyRef)",
    "valueFrom needs exactly one of secretKeyRef and configMapKeyRef"
))]
pub struct ValueFrom {
    /// A key of a Secret.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub secret_key_ref: Option<KeyRef>,
    /// A key of a ConfigMap.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub config_map_key_ref: Option<KeyRef>,
}

/// A key of an object in the same namespace.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct KeyRef {
    /// The object's name.
    #[schemars(length(min = 1, max = 253))]
    pub name: String,
    /// The key.
    #[schemars(length(min = 1, max = 253))]
    pub key: String,
}

/// A volume and its folder.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
#[x_kube(
    validation = (
        "[has(self.secret), has(self.configMap), has(self.persistentVolumeClaim)]\
         .filter(it, it).size() == 1",
        "a volume needs exactly one of secret, configMap and persistentVolumeClaim"
    ),
    validation = (
        "!['/etc/shoal', '/var/lib/shoal', '/tmp', '/etc/ssl/certs', '/usr'].exists(own, \
         (self.mountPath + '/').startsWith(own + '/') || (own + '/').startsWith(self.mountPath + '/'))",
        "mountPath is, or is above or below, a folder that members use themselves: choose another, such \
         as /etc/origin"
    ),
)]
pub struct ExtraVolume {
    /// The folder at which it is mounted, such as `/etc/origin`.
    #[schemars(length(min = 2, max = 256), regex(pattern = r"^(/[A-Za-z0-9_][-A-Za-z0-9_.]*)+$"))]
    pub mount_path: String,
    /// The name of a Secret.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253))]
    pub secret: Option<String>,
    /// The name of a ConfigMap.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253))]
    pub config_map: Option<String>,
    /// The name of a claim that all members can use at the same time.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253))]
    pub persistent_volume_claim: Option<String>,
    /// Whether members can write to it. Secrets and ConfigMaps are always read-only.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub writable: bool,
}

/// A Secret or ConfigMap with CA certificates, PEM.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
#[x_kube(validation = (
    "has(self.secret) != has(self.configMap)",
    "a CA bundle needs exactly one of secret and configMap"
))]
pub struct CaBundle {
    /// The name of a Secret.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253))]
    pub secret: Option<String>,
    /// The name of a ConfigMap.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253))]
    pub config_map: Option<String>,
    /// The key with the certificates.
    #[serde(default = "ca_key")]
    #[schemars(length(min = 1, max = 253))]
    pub key: String,
}

fn ca_key() -> String {
    "ca.crt".to_owned()
}

fn affinity(generator: &mut SchemaGenerator) -> Schema {
    shorten_descriptions(&generator.subschema_for::<Affinity>(), None)
}

fn constraints(generator: &mut SchemaGenerator) -> Schema {
    shorten_descriptions(&generator.subschema_for::<Vec<TopologySpreadConstraint>>(), Some(16))
}

/// Shortens the descriptions in a schema of Kubernetes, whose documentation contains the long ones.
fn shorten_descriptions(schema: &Schema, items_max: Option<u64>) -> Schema {
    fn shorten(value: &mut Value) {
        match value {
            Value::Object(map) => {
                if let Some(Value::String(text)) = map.get_mut("description") {
                    let first = text.split(['.', '\n']).next().unwrap_or_default();
                    *text = first.chars().take(DESCRIPTION_CHARS_MAX).collect();
                }
                map.values_mut().for_each(shorten);
            }
            Value::Array(items) => items.iter_mut().for_each(shorten),
            _ => {}
        }
    }
    let mut value = schema.as_value().clone();
    shorten(&mut value);
    if let Some(most) = items_max {
        value["maxItems"] = most.into();
    }
    Schema::try_from(value).unwrap_or_else(|_| schema.clone())
}
