//! PURE. The schema of a CacheSite's spec, generated from the settings that nodes read.
//!
//! Invariants: inside a table, the schema accepts every value that nodes accept, and leaves range
//! checks to the nodes. It has no `default`, which the API server would fill in, overriding the site's
//! preset.

use std::borrow::Cow;

use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde_json::{Map, Value, json};
use shoal_http::config::schema::{properties, site_schema, value_types};

use super::site::{CacheSiteSpec, camel_case};
use super::sites::SiteClusterRef;

/// The keywords that mean the same in a CRD as in JSON Schema.
const COPIED_KEYWORDS: [&str; 9] = [
    "enum",
    "maxItems",
    "maxLength",
    "maximum",
    "minItems",
    "minLength",
    "minimum",
    "pattern",
    "required",
];

impl JsonSchema for CacheSiteSpec {
    fn schema_name() -> Cow<'static, str> {
        "CacheSiteSpec".into()
    }

    fn json_schema(generator: &mut SchemaGenerator) -> Schema {
        let keys = properties(site_schema()).filter(|(key, _)| *key != "name");
        let mut fields: Value = keys.map(|(key, schema)| (key, convert_field(schema))).collect();
        for (field, keywords) in admission_checks() {
            for (keyword, value) in keywords.as_object().into_iter().flatten() {
                fields[field][keyword] = value.clone();
            }
        }
        add_camel_case(&mut fields);
        for (field, schema) in kubernetes_fields() {
            fields[field] = schema;
        }
        fields["clusterRef"] = generator.subschema_for::<SiteClusterRef>().to_value();
        fields["clusterRef"]["description"] = "The cluster. It cannot change.".into();
        json_schema!({
            "type": "object",
            "description": "An origin with its host names and cache policy. The site has the name \
                of the object. A preset replaces the defaults that are stated here. Times and \
                sizes are numbers in the unit that ends their name, or strings such as `5min` and \
                `1GiB`. Nodes check the values, and the condition Ready reports errors.",
            "properties": fields,
            "required": ["clusterRef"],
            "x-kubernetes-validations": [{
                "rule": "self.clusterRef == oldSelf.clusterRef",
                "message": "clusterRef cannot change; make a new CacheSite for the other cluster",
            }, {
                "rule": "has(self.preset) || has(self.hosts) && has(self.origin)",
                "message": "hosts and origin are required, unless a preset fills them in",
            }],
        })
    }
}

/// The fields that only the operator reads, except `clusterRef`. Each is one word, so that it has one
/// spelling.
fn kubernetes_fields() -> Vec<(&'static str, Value)> {
    let name = |description: &str| {
        json!({
            "type": "string", "nullable": true, "maxLength": 253,
            "pattern": "^[a-z0-9]([-.a-z0-9]*[a-z0-9])?$", "description": description,
        })
    };
    let publish = "Whether the pools' Ingresses and routes list the site's hosts. By default they \
        list all except short names of Services, such as `cdn`, which need `true`. They never list \
        names under `.svc`.";
    let certificate = "The Secret with the certificate that the pools' Ingresses show for the site's \
        hosts, instead of their `tlsSecretName`. Only for sites in the cluster's namespace.";
    let deployment = "The Deployment in the site's namespace that runs its origin. When the last old \
        pod of a rollout has gone, the operator makes a deployment purge of the site.";
    vec![
        ("deployment", name(deployment)),
        ("publish", json!({ "type": "boolean", "nullable": true, "description": publish })),
        ("certificate", name(certificate)),
    ]
}

/// Further checks of the fields that the operator itself reads. CEL rules need bounded lengths.
fn admission_checks() -> [(&'static str, Value); 4] {
    let text = |max: u32| json!({ "type": "string", "minLength": 1, "maxLength": max });
    let hosts = json!({
        "minItems": 1,
        "maxItems": 64,
        "items": text(253),
        "x-kubernetes-validations": [{
            "rule":
                r"self.all(h, h.matches('^(\\*|(\\*\\.)?[A-Za-z0-9]([-A-Za-z0-9.]*[A-Za-z0-9])?)$'))",
            "message":
                "hosts are names without scheme, port and path: example.com, *.example.com, or *",
        }],
    });
    let mut origin = text(512);
    origin["x-kubernetes-validations"] = json!([{
        "rule": "self.matches('^https?://[^/?#@]+/?$')",
        "message": "origin is http:// or https:// with host and port, without user, path and \
            query, as in https://origin.example.com",
    }]);
    let more_origins = json!({
        "maxItems": 7,
        "items": text(512),
        "x-kubernetes-validations": [{
            "rule": "self.all(o, o.matches('^https?://[^/?#@]+/?$'))",
            "message": "more_origins are http:// or https:// with host and port, without user, \
                path and query",
        }],
    });
    [("preset", text(64)), ("hosts", hosts), ("origin", origin), ("more_origins", more_origins)]
}

/// Adds the second spelling of each of these `fields`, and of the fields inside them.
fn add_camel_case(fields: &mut Value) {
    let Some(fields) = fields.as_object_mut() else { return };
    let mut added = Map::new();
    for (key, field) in fields.iter_mut() {
        find_fields(field).into_iter().for_each(add_camel_case);
        if key.contains('_') {
            let mut copy = field.clone();
            replace_descriptions(&mut copy, &format!("See `{key}`."));
            added.insert(camel_case(key), copy);
        }
    }
    fields.extend(added);
}

/// The fields of a table, or of the tables in a list.
fn find_fields(schema: &mut Value) -> Option<&mut Value> {
    let is_list = schema.get("items").is_some();
    schema.pointer_mut(if is_list { "/items/properties" } else { "/properties" })
}

fn replace_descriptions(field: &mut Value, text: &str) {
    field["description"] = text.into();
    let inner = find_fields(field).and_then(Value::as_object_mut);
    inner.into_iter().flat_map(Map::values_mut).for_each(|it| replace_descriptions(it, text));
}

/// Converts the schema of a setting that has a name.
fn convert_field(schema: &Value) -> Value {
    let mut field = convert(schema);
    let description = schema["description"].as_str().unwrap_or_default();
    field["description"] = match &schema["default"] {
        Value::Null | Value::Bool(false) => description.into(),
        empty if [json!(""), json!([]), json!({})].contains(empty) => description.into(),
        default => format!("{description} Default: {default}.").into(),
    };
    // A null must be stored, because it turns off a preset's value. No `enum` matches null, so there the
    // API server has to drop it.
    if schema.get("enum").is_none() {
        field["nullable"] = true.into();
    }
    field
}

/// Converts the schema of a key inside a table, where released CRDs accept null for an enum too,
/// also in a server-side apply. The API server skips `allOf` for a null, so the enum goes there.
fn convert_table_key(schema: &Value) -> Value {
    let mut field = convert_field(schema);
    if let Some(words) = field.as_object_mut().and_then(|keywords| keywords.remove("enum")) {
        field["allOf"] = json!([{ "enum": words }]);
        field["nullable"] = true.into();
    }
    field
}

/// Converts JSON Schema into a structural schema, in which a value has only one type.
fn convert(schema: &Value) -> Value {
    let copied = COPIED_KEYWORDS.into_iter();
    let mut converted: Value =
        copied.filter_map(|keyword| Some((keyword, schema.get(keyword)?.clone()))).collect();
    match value_types(schema)[..] {
        ["integer", "string"] => converted["x-kubernetes-int-or-string"] = true.into(),
        [only] => {
            converted["type"] = only.into();
            for keyword in ["items", "additionalProperties"] {
                if schema[keyword].is_object() {
                    converted[keyword] = convert(&schema[keyword]);
                }
            }
        }
        _ => converted["x-kubernetes-preserve-unknown-fields"] = true.into(),
    }
    let fields: Map<String, Value> = properties(schema)
        .map(|(key, schema)| (key.to_owned(), convert_table_key(schema)))
        .collect();
    if !fields.is_empty() {
        converted["properties"] = fields.into();
    }
    converted
}

/// These tests compare the finished CRD with the deserializer that nodes use.
#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use kube::CustomResourceExt;
    use shoal_http::site::SiteConfig;

    use super::*;
    use crate::crd::CacheSite;

    /// The step of a path that leads into a list.
    const ITEM: &str = "[]";

    /// The schemas of the spec and of all settings inside it, by their path.
    fn all_schemas() -> Vec<(Vec<String>, Value)> {
        let crd = json!(CacheSite::crd());
        let root = &crd["spec"]["versions"][0]["schema"]["openAPIV3Schema"];
        let mut spec = root["properties"]["spec"].clone();
        for field in kubernetes_fields().into_iter().map(|it| it.0).chain(["clusterRef"]) {
            assert!(site_schema()["properties"][field].is_null(), "{field} hides a site's key");
            spec["properties"].as_object_mut().unwrap().remove(field).unwrap();
        }
        let mut pending = vec![(Vec::new(), spec)];
        let mut found = Vec::new();
        while let Some((path, schema)) = pending.pop() {
            let members = [(ITEM, &schema["items"]), ("any", &schema["additionalProperties"])];
            for (step, inner) in properties(&schema).chain(members) {
                if inner.is_object() {
                    pending.push(([path.clone(), vec![step.to_owned()]].concat(), inner.clone()));
                }
            }
            found.push((path, schema));
        }
        assert!(found.len() > 100, "{}", found.len());
        found
    }

    /// Reads a CacheSite that has `value` at `path`, as the operator and a node do.
    fn read(path: &[String], value: Value) -> Result<SiteConfig, String> {
        let mut fields = path.iter().rev().fold(value, |value, step| match step.as_str() {
            ITEM => json!([value]),
            key => json!({ key: value }),
        });
        fields["clusterRef"] = json!({ "name": "demo" });
        let spec: CacheSiteSpec = serde_json::from_value(fields).unwrap();
        let mut site = json!({ "name": "a", "hosts": ["a"], "origin": "http://a" });
        site.as_object_mut().unwrap().extend(spec.site_keys());
        serde_json::from_value(site).map_err(|error| error.to_string())
    }

    /// The valid names listed in an error about an unknown field or variant.
    fn expected_names(error: &str) -> BTreeSet<String> {
        error.split('`').skip(3).step_by(2).map(str::to_owned).collect()
    }

    #[test]
    fn schema_has_exactly_the_keys_that_nodes_read_in_both_spellings() {
        for (path, schema) in all_schemas() {
            let fields: BTreeSet<_> = properties(&schema).map(|(key, _)| key.to_owned()).collect();
            let unknown = json!({ "?": 0 });
            let error = if path.is_empty() {
                serde_json::from_value::<SiteConfig>(unknown).unwrap_err().to_string()
            } else if schema["type"] == "object" && schema["additionalProperties"].is_null() {
                read(&path, unknown).unwrap_err()
            } else {
                continue;
            };
            let keys = expected_names(&error).into_iter();
            let keys = keys.filter(|key| !path.is_empty() || key != "name");
            let spellings: BTreeSet<_> = keys.flat_map(|key| [camel_case(&key), key]).collect();
            assert_eq!(fields, spellings, "{path:?}");
        }
    }

    #[test]
    fn schema_has_exactly_the_enum_values_that_nodes_read() {
        for (path, schema) in all_schemas().iter().filter(|(_, schema)| schema["type"] == "string")
        {
            let words = schema.get("enum").unwrap_or(&schema["allOf"][0]["enum"]);
            let words = words.as_array().into_iter().flatten();
            let words: BTreeSet<_> = words.map(|word| word.as_str().unwrap().to_owned()).collect();
            let error = read(path, json!("?")).err().unwrap_or_default();
            assert_eq!(words, expected_names(&error), "{path:?}");
        }
    }

    #[test]
    fn schema_accepts_strings_for_exactly_the_numbers_that_take_a_unit() {
        for (path, schema) in all_schemas() {
            let takes_unit = schema["x-kubernetes-int-or-string"] == true;
            if takes_unit || schema["type"] == "integer" {
                assert!(read(&path, json!(7)).is_ok(), "{path:?}");
                assert_eq!(read(&path, json!("7")).is_ok(), takes_unit, "{path:?}");
            }
        }
    }

    #[test]
    fn schema_has_no_defaults_and_types_everything_except_the_keys_query() {
        for (path, schema) in all_schemas() {
            assert_eq!(schema.get("default"), None, "{path:?}");
            let is_untyped = schema["x-kubernetes-preserve-unknown-fields"] == true;
            assert_eq!(is_untyped, path.join(".").ends_with("key.query"), "{path:?}");
        }
    }
}
