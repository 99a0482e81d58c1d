//! Generates `definitions`, the last key of the chart's `values.schema.json`, from the CRDs and
//! Kubernetes' own types. The rest of that file is written by hand, and refers to them.
//!
//! Invariant: every table refuses unknown keys. Helm 3 would send them to the API server, which drops
//! them with only a warning. Missing keys are left to the API server, because the chart fills some in.

use k8s_openapi::api::core::v1::{Affinity, EnvVar, ResourceClaim, Toleration};
use k8s_openapi::api::networking::v1::{NetworkPolicyEgressRule, NetworkPolicyPeer};
use kube::CustomResourceExt;
use schemars::JsonSchema;
use schemars::generate::SchemaSettings;
use serde_json::{Value, json};
use shoal_http::config::schema::{properties, value_types};
use shoal_operator::crd::{CacheCluster, CachePool, CacheSite};

/// The generated part of the file begins with this text.
const MARKER: &str = "\n  \"definitions\": ";
/// The keywords that mean the same in a CRD as in JSON Schema.
const COPIED_KEYWORDS: [&str; 7] =
    ["maxItems", "maxLength", "maximum", "minItems", "minLength", "minimum", "pattern"];

fn convert_spec<K: CustomResourceExt>() -> Value {
    let crd = json!(K::crd());
    convert(&crd["spec"]["versions"][0]["schema"]["openAPIV3Schema"]["properties"]["spec"])
}

fn convert_type<T: JsonSchema>() -> Value {
    let settings = SchemaSettings::draft07().with(|it| it.inline_subschemas = true);
    convert(&settings.into_generator().into_root_schema_for::<T>().to_value())
}

/// Converts a structural schema. Null is allowed everywhere, because it unsets a value in Helm.
fn convert(schema: &Value) -> Value {
    let copied = COPIED_KEYWORDS.into_iter();
    let mut converted: Value =
        copied.filter_map(|keyword| Some((keyword, schema.get(keyword)?.clone()))).collect();
    let mut types = value_types(schema);
    if schema["x-kubernetes-int-or-string"] == true {
        types = vec!["integer", "string"];
    }
    if !types.is_empty() {
        types.push("null");
        converted["type"] = types.into();
    }
    if let Some(words) = schema.get("enum").unwrap_or(&schema["allOf"][0]["enum"]).as_array() {
        let words = words.iter().filter(|word| !word.is_null()).cloned();
        converted["enum"] = words.chain([Value::Null]).collect();
    }
    for keyword in ["items", "additionalProperties"] {
        if schema[keyword].is_object() {
            converted[keyword] = convert(&schema[keyword]);
        }
    }
    if schema["properties"].is_object() {
        converted["properties"] = properties(schema).map(|(key, it)| (key, convert(it))).collect();
        converted["additionalProperties"] = false.into();
    }
    converted
}

/// Formats a schema with one line per setting.
fn format_schema(value: &Value, indent: usize) -> String {
    let is_nested = |keys: &&serde_json::Map<_, _>| keys.values().any(Value::is_object);
    let Some(keys) = value.as_object().filter(is_nested) else { return value.to_string() };
    let margin = " ".repeat(indent);
    let line = |(key, it)| format!("{margin}  {}: {}", json!(key), format_schema(it, indent + 2));
    format!("{{\n{}\n{margin}}}", keys.iter().map(line).collect::<Vec<_>>().join(",\n"))
}

/// Collects the paths of objects that accept any key with any value.
fn collect_open_tables(schema: &Value, path: &str, open: &mut Vec<String>) {
    let is_checked = ["additionalProperties", "allOf"].iter().any(|it| schema.get(it).is_some());
    if value_types(schema) == ["object"] && !is_checked
        || value_types(schema) == ["array"] && schema.get("items").is_none()
    {
        open.push(path.to_owned());
    }
    // The definition in `allOf` checks the keys.
    if schema.get("allOf").is_some() {
        return;
    }
    let members = ["items", "additionalProperties"].map(|keyword| ("*", &schema[keyword]));
    for (key, inner) in properties(schema).chain(members).filter(|(_, it)| it.is_object()) {
        collect_open_tables(inner, &format!("{path}.{key}"), open);
    }
}

#[test]
fn chart_schema_matches_the_types_and_refuses_unknown_keys() {
    let definitions = json!({
        "CacheCluster": convert_spec::<CacheCluster>(),
        "CachePool": convert_spec::<CachePool>(),
        "CacheSite": convert_spec::<CacheSite>(),
        "Affinity": convert_type::<Affinity>(),
        "EnvVar": convert_type::<EnvVar>(),
        "NetworkPolicyEgressRule": convert_type::<NetworkPolicyEgressRule>(),
        "NetworkPolicyPeer": convert_type::<NetworkPolicyPeer>(),
        "ResourceClaim": convert_type::<ResourceClaim>(),
        "Toleration": convert_type::<Toleration>(),
    });
    let path = super::folder().join("../helm/shoal/values.schema.json");
    let found = std::fs::read_to_string(&path).unwrap();
    let (by_hand, _) = found.split_once(MARKER).unwrap();
    let wanted = format!("{by_hand}{MARKER}{}\n}}\n", format_schema(&definitions, 2));
    if std::env::var_os("SHOAL_WRITE_CRDS").is_some() {
        std::fs::write(&path, &wanted).unwrap();
    } else {
        assert!(found == wanted, "the chart's values.schema.json is outdated: run `make docs`");
    }

    let mut open = Vec::new();
    collect_open_tables(&serde_json::from_str(&wanted).unwrap(), "", &mut open);
    for (name, schema) in definitions.as_object().unwrap() {
        collect_open_tables(schema, name, &mut open);
    }
    assert_eq!(open, [".global"], "give these values additionalProperties, or a definition");
}
