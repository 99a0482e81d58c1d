//! PURE. The JSON Schema of [`SiteConfig`]. The manual's tables of keys, the OpenAPI document and the
//! CacheSite CRD are generated from it.
//!
//! Invariant: the schema has no references and no alternatives. Each setting has a `type`, which may be
//! a list, and a `description` on one line.

use std::sync::LazyLock;

use schemars::generate::SchemaSettings;
use serde_json::{Value, json};

use super::amounts;
use super::site_config::SiteConfig;

/// Keyword with the link to the part of the manual that explains a setting, relative to `docs/`.
pub const MANUAL_LINK: &str = "x-manual";
/// Keyword that marks a top-level setting that names files in `node.secrets_dir`. The operator refuses
/// such settings in the sites of other namespaces.
pub const USES_SECRETS: &str = "x-uses-secrets";

static SCHEMA: LazyLock<Value> = LazyLock::new(|| {
    let settings = SchemaSettings::draft2020_12().with(|settings| {
        settings.inline_subschemas = true;
        settings.meta_schema = None;
    });
    let mut schema = settings.into_generator().into_root_schema_for::<SiteConfig>().to_value();
    simplify("", &mut schema);
    schema
});

/// The schema of a site.
pub fn site_schema() -> &'static Value {
    &SCHEMA
}

/// The keys of a table with their schemas; none if the schema is not that of a table.
pub fn properties(schema: &Value) -> impl Iterator<Item = (&str, &Value)> {
    let all = schema["properties"].as_object().into_iter().flatten();
    all.map(|(key, schema)| (key.as_str(), schema))
}

/// The JSON types that a schema allows, except `null`.
pub fn value_types(schema: &Value) -> Vec<&str> {
    let types = &schema["type"];
    let types = types.as_array().map_or(std::slice::from_ref(types), Vec::as_slice);
    types.iter().filter_map(Value::as_str).filter(|name| *name != "null").collect()
}

/// Removes alternatives and unused keywords from the derived schema of the setting `key`, and from
/// nested schemas.
fn simplify(key: &str, schema: &mut Value) {
    let is_amount = amounts::takes_unit(key) && value_types(schema) == ["integer"];
    let is_nullable = schema["type"].as_array().is_some_and(|types| types.contains(&json!("null")));
    let words = enum_values(schema);
    let Some(keywords) = schema.as_object_mut() else { return };
    if is_amount {
        let mut types = vec!["integer", "string"];
        types.extend(is_nullable.then_some("null"));
        keywords.insert("type".to_owned(), types.into());
    }
    if let Some(words) = words {
        keywords.retain(|keyword, _| keyword != "oneOf" && keyword != "anyOf");
        keywords.insert("type".to_owned(), "string".into());
        keywords.insert("enum".to_owned(), words.into());
    }
    if let Some(Value::String(description)) = keywords.get_mut("description") {
        *description = description.replace('\n', " ");
    }
    keywords.retain(|keyword, _| keyword != "format" && keyword != "title");
    for keyword in ["items", "additionalProperties"] {
        if let Some(member) = keywords.get_mut(keyword) {
            simplify(key, member);
        }
    }
    if let Some(Value::Object(table)) = keywords.get_mut("properties") {
        table.iter_mut().for_each(|(key, schema)| simplify(key, schema));
        // Each key of the table has its own default.
        keywords.remove("default");
    }
}

/// The values of an enum or an optional enum, which is derived as one alternative per variant.
fn enum_values(schema: &Value) -> Option<Vec<Value>> {
    let variants = schema.get("oneOf").or_else(|| schema.pointer("/anyOf/0/oneOf"))?;
    variants.as_array()?.iter().map(|variant| variant.get("const").cloned()).collect()
}
