//! PURE. Describes what a change of sites would do, for `shoal site set --dry-run`.
//!
//! Invariant: the values of `request_headers.set` are hidden, since they may be credentials.

use std::collections::{BTreeMap, BTreeSet};

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;

/// What `shoal site set --dry-run --json` prints, and `POST /v1/sites/check` returns.
#[derive(Debug, Deserialize, Serialize, JsonSchema)]
pub(crate) struct SitePreviews {
    /// The sites, in the order of the file.
    pub(crate) sites: Vec<SitePreview>,
}

/// What would happen to one site.
#[derive(Debug, Deserialize, Serialize, JsonSchema)]
pub(crate) struct SitePreview {
    /// Its name.
    pub(crate) name: String,
    /// `created`, `changed` or `unchanged`.
    pub(crate) change: String,
    /// Its current revision, for `--expect`; 0 if it does not exist.
    pub(crate) revision: String,
    /// The keys that would change; empty for a new site.
    pub(crate) differences: Vec<SiteKeyDifference>,
}

/// One key that would change.
#[derive(Debug, Deserialize, Serialize, JsonSchema)]
pub(crate) struct SiteKeyDifference {
    /// Such as `ttl.default_s` or `path[0].prefix`.
    pub(crate) key: String,
    /// Its value now; null if it is not set.
    pub(crate) current: Value,
    /// Its value after the change; null if it is not set.
    pub(crate) wanted: Value,
}

impl SitePreview {
    /// Compares a site as the API returns it, if it exists, with the wanted keys.
    pub(super) fn new(name: &str, current: Option<&Value>, wanted: &Value) -> Self {
        let differences = current.map(|it| list_differences(it, wanted)).unwrap_or_default();
        let change = match current {
            None => "created",
            Some(_) if differences.is_empty() => "unchanged",
            Some(_) => "changed",
        };
        let revision = current.and_then(|it| it["revision"].as_str()).unwrap_or("0").to_owned();
        Self { name: name.to_owned(), change: change.to_owned(), revision, differences }
    }
}

fn list_differences(current: &Value, wanted: &Value) -> Vec<SiteKeyDifference> {
    let [current, wanted] = [current, wanted].map(|site| {
        let mut values = BTreeMap::new();
        for (key, value) in site.as_object().into_iter().flatten() {
            if key != "revision" && key != "source" {
                flatten_value(key.clone(), value, &mut values);
            }
        }
        values
    });
    let keys: BTreeSet<&String> = current.keys().chain(wanted.keys()).collect();
    let mut differences = Vec::new();
    for key in keys.into_iter().filter(|key| current.get(*key) != wanted.get(*key)) {
        let show = |values: &BTreeMap<String, Value>| match values.get(key) {
            Some(_) if key.contains("request_headers.set.") => Value::from("(hidden)"),
            value => value.cloned().unwrap_or_default(),
        };
        differences.push(SiteKeyDifference {
            key: key.clone(),
            current: show(&current),
            wanted: show(&wanted),
        });
    }
    differences
}

/// Adds a value, or each value of a table or of the path rules, under its full key.
fn flatten_value(key: String, value: &Value, values: &mut BTreeMap<String, Value>) {
    // In a path rule, even an empty table replaces the site's.
    let is_key_of_rule = key.starts_with("path[") && key.matches('.').count() == 1;
    match value {
        Value::Null => {}
        Value::Object(table) if !table.is_empty() || !is_key_of_rule => {
            for (name, inner) in table {
                flatten_value(format!("{key}.{name}"), inner, values);
            }
        }
        Value::Array(rules) if key == "path" => {
            for (at, rule) in rules.iter().enumerate() {
                flatten_value(format!("path[{at}]"), rule, values);
            }
        }
        _ => {
            values.insert(key, value.clone());
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn path_rules_are_compared_by_key_and_header_values_are_hidden() {
        let edits = |value: &str| json!({ "set": { "x-key": value } });
        let current = json!({ "revision": "7", "path": [{ "request_headers": edits("a") }] });
        let wanted = json!({ "path": [{ "request_headers": edits("b"), "cookies": {} }] });
        let preview = SitePreview::new("a", Some(&current), &wanted);
        let key = "path[0].request_headers.set.x-key";
        let expected = json!([
            { "key": "path[0].cookies", "current": null, "wanted": {} },
            { "key": key, "current": "(hidden)", "wanted": "(hidden)" },
        ]);
        assert_eq!(json!(preview.differences), expected);
    }
}
