//! CacheSite: an origin with its host names and cache policy.
//!
//! The spec names only the fields that the operator reads. Its schema has all settings of a site,
//! each under the key that nodes read and in camel case.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use kube::CustomResource;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};
use shoal_http::config::schema::{USES_SECRETS, properties, site_schema};

use super::sites::SiteClusterRef;

/// An origin with its host names and cache policy. The site has the name of the object.
#[derive(Clone, Debug, PartialEq, Eq, CustomResource, Serialize, Deserialize)]
#[kube(
    group = "shoal.dev",
    version = "v1alpha1",
    kind = "CacheSite",
    namespaced,
    status = "SiteStatus",
    shortname = "csite",
    category = "shoal",
    derive = "PartialEq",
    doc = "An origin of a Shoal cluster, with its host names and cache policy.",
    selectable = ".spec.clusterRef.name",
    validation = (
        "self.metadata.name.size() <= 63",
        "a site's name has at most 63 characters; choose a shorter one"
    ),
    printcolumn(name = "Cluster", type_ = "string", json_path = ".spec.clusterRef.name"),
    printcolumn(name = "Origin", type_ = "string", json_path = ".spec.origin"),
    printcolumn(name = "Hosts", type_ = "string", json_path = ".spec.hosts", priority = 1),
    printcolumn(name = "Ready", type_ = "string",
        json_path = ".status.conditions[?(@.type==\"Ready\")].status"),
    printcolumn(name = "Healthy", type_ = "string",
        json_path = ".status.conditions[?(@.type==\"Healthy\")].status"),
    printcolumn(name = "Status", type_ = "string",
        json_path = ".status.conditions[?(@.type==\"Ready\")].message"),
    printcolumn(name = "Revision", type_ = "integer", json_path = ".status.revision",
        priority = 1),
    printcolumn(name = "Age", type_ = "date", json_path = ".metadata.creationTimestamp")
)]
#[serde(rename_all = "camelCase")]
pub struct CacheSiteSpec {
    /// The cluster. It cannot change.
    pub cluster_ref: SiteClusterRef,
    /// The site's `preset`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub preset: Option<String>,
    /// The site's `hosts`; `None` if the preset fills them in.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub hosts: Option<Vec<String>>,
    /// The site's `origin`; `None` if the preset fills it in.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub origin: Option<String>,
    /// Whether the pools' Ingresses and routes list its hosts.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub publish: Option<bool>,
    /// The Secret with its certificate for the pools' Ingresses.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub certificate: Option<String>,
    /// The Deployment after whose rollouts the site is purged.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub deployment: Option<String>,
    /// All other fields, as written. They are not parsed, because that would add defaults, which
    /// override a preset.
    #[serde(flatten)]
    pub other_fields: Map<String, Value>,
}

impl CacheSiteSpec {
    /// The settings under the keys that nodes read. Null fields count as unset. Fields of a newer CRD
    /// are left out, because this operator cannot know whether they use secrets.
    pub fn site_keys(&self) -> Map<String, Value> {
        let mut spec = json!(self);
        respell(&mut spec, site_schema(), "spec");
        let keys = properties(site_schema()).filter_map(|(key, _)| {
            let value = spec.get(key).filter(|value| !value.is_null())?;
            Some((key.to_owned(), value.clone()))
        });
        keys.collect()
    }

    /// Describes the settings whose two spellings have different values, with the remedy.
    pub fn find_contradictions(&self) -> Vec<String> {
        respell(&mut json!(self), site_schema(), "spec")
    }

    /// The settings that are set and name files in the nodes' secrets directory.
    pub fn fields_with_secrets(&self) -> Vec<String> {
        let keys = self.site_keys();
        properties(site_schema())
            .filter(|(key, schema)| schema[USES_SECRETS] == true && keys.contains_key(*key))
            .map(|(key, _)| key.to_owned())
            .collect()
    }
}

/// Renames the camel-case keys in the setting at `path` to those of its `schema`, and returns the
/// contradictions. Keys that users choose, such as the names of headers, stay as they are.
fn respell(value: &mut Value, schema: &Value, path: &str) -> Vec<String> {
    let mut contradictions = Vec::new();
    for (index, item) in value.as_array_mut().into_iter().flatten().enumerate() {
        contradictions.extend(respell(item, &schema["items"], &format!("{path}[{index}]")));
    }
    let Some(table) = value.as_object_mut() else { return contradictions };
    for (key, schema) in properties(schema) {
        let camel = camel_case(key);
        let written = [key, camel.as_str()].into_iter().filter_map(|name| table.remove(name));
        let mut values: Vec<Value> = written.collect();
        for value in &mut values {
            contradictions.extend(respell(value, schema, &format!("{path}.{key}")));
        }
        values.sort_by_key(Value::is_null);
        if matches!(&values[..], [one, other] if one != other && !other.is_null()) {
            contradictions.push(format!(
                "{path}.{key} and {path}.{camel} are one setting with different values: remove one"
            ));
        }
        table.extend(values.into_iter().next().map(|value| (key.to_owned(), value)));
    }
    contradictions
}

/// The second spelling of a site's key.
pub fn camel_case(key: &str) -> String {
    let mut words = key.split('_');
    let mut field = words.next().unwrap_or_default().to_owned();
    for mut letters in words.map(str::chars) {
        field.extend(letters.next().map(|first| first.to_ascii_uppercase()));
        field.extend(letters);
    }
    field
}

/// Which nodes serve the site.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct SiteStatus {
    /// The generation of the spec to which this status applies.
    pub observed_generation: Option<i64>,
    /// The site's revision in the cluster.
    pub revision: Option<i64>,
    /// Nodes that serve this revision.
    pub applied_on: i32,
    /// Nodes that do not serve it yet.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub waiting_for: Vec<String>,
    /// The last rollout after which the site was purged: the Deployment's UID, `/`, and its revision.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub purged_rollout: Option<String>,
    /// Ready, OriginResolves, Published, Healthy, Deployed.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[schemars(schema_with = "super::common::conditions")]
    pub conditions: Vec<Condition>,
}

#[cfg(test)]
mod tests {
    use super::*;

    fn spec(mut fields: Value) -> CacheSiteSpec {
        fields["clusterRef"] = json!({ "name": "demo" });
        serde_json::from_value(fields).unwrap()
    }

    #[test]
    fn only_nulls_inside_tables_reach_the_nodes() {
        let spec = spec(json!({ "bypass": null, "key": null, "ttl": { "max_s": null } }));
        assert_eq!(json!(spec.site_keys()), json!({ "ttl": { "max_s": null } }));
    }

    #[test]
    fn unknown_fields_do_not_reach_the_nodes() {
        let spec = spec(json!({ "newerField": 1, "newer_table": { "client_cert": "a" } }));
        assert_eq!(spec.site_keys(), Map::new());
    }

    #[test]
    fn both_spellings_reach_the_nodes_as_one() {
        let headers = json!({ "set": { "hostHeader": "a" } });
        let wanted = json!({
            "host_header": "client", "ttl": { "default_s": 5, "max_s": null },
            "path": [{ "host_header": "origin", "request_headers": headers }],
        });
        let camel = json!({
            "hostHeader": "client", "ttl": { "defaultS": 5, "maxS": null },
            "path": [{ "hostHeader": "origin", "requestHeaders": headers }],
        });
        for written in [wanted.clone(), camel] {
            assert_eq!(json!(spec(written).site_keys()), wanted);
        }
    }

    #[test]
    fn two_spellings_must_agree_unless_one_is_null() {
        let agreeing = spec(json!({
            "host_header": null, "hostHeader": "client",
            "origin_tls": { "server_name": "a" }, "originTls": { "serverName": "a" },
        }));
        assert_eq!(agreeing.find_contradictions(), Vec::<String>::new());
        assert_eq!(agreeing.site_keys()["host_header"], "client");
        let differing = spec(json!({ "path": [{}, { "ttl": { "max_s": 1, "maxS": 2 } }] }));
        let found = differing.find_contradictions().concat();
        assert!(found.starts_with("spec.path[1].ttl.max_s and spec.path[1].ttl.maxS "), "{found}");
    }

    #[test]
    fn fields_with_secrets_are_found() {
        let both = spec(json!({ "credentials": {}, "originTls": { "ca": "a" }, "ttl": {} }));
        assert_eq!(both.fields_with_secrets(), ["credentials", "origin_tls"]);
        assert_eq!(spec(json!({ "signed_urls": {} })).fields_with_secrets(), ["signed_urls"]);
        assert!(spec(json!({ "credentials": null })).fields_with_secrets().is_empty());
    }
}
