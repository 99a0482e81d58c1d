//! Compares a site with its preset, to upgrade the site or to switch it to another preset.

use serde_json::{Map, Value};
use shoal_http::config::presets::SitePreset;

use super::presets::{is_merged, read_keys};
use super::{assignment, definition};

/// A key whose value is not what the site's preset fills in today.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PresetDifference {
    /// The key, such as `path` or `ttl.max_s`.
    pub key: String,
    /// The site's value; `Null` if it has none.
    pub current: Value,
    /// The preset's value.
    pub preset: Value,
    /// The user has set the value: it is neither the default nor that of an earlier release's preset.
    pub is_user_set: bool,
}

/// Compares all keys of a site with its preset, except for the origin.
pub fn compare(name: &str, keys: &Map<String, Value>) -> Vec<PresetDifference> {
    let named = keys.get("preset").and_then(Value::as_str);
    let Some(preset) = named.and_then(|name| SitePreset::find(name).ok()) else {
        return Vec::new();
    };
    // With all defaults, as the cluster prints them.
    let expand = |keys: Map<String, Value>| {
        let mut site = definition::minimal_site(name);
        keys.into_iter().for_each(|(key, value)| site[key] = value);
        let site = serde_json::from_value(site).map(|site| definition::all_keys(&site));
        Value::Object(site.unwrap_or_default())
    };
    let earlier =
        preset.earlier_versions().into_iter().filter_map(|keys| serde_json::to_value(keys).ok());
    let earlier = earlier.filter_map(|keys| keys.as_object().cloned());
    let mut earlier_defaults: Vec<Value> = earlier.map(expand).collect();
    if earlier_defaults.is_empty() {
        earlier_defaults.push(expand(Map::new()));
    }
    let site = Value::Object(keys.clone());
    let current_preset = expand(read_keys(preset));
    let paths = read_keys(preset).into_iter().flat_map(|(key, value)| match value {
        Value::Object(table) if is_merged(&key) => {
            table.keys().map(|inner| format!("{key}.{inner}")).collect()
        }
        _ => vec![key],
    });
    let differences = paths.filter(|key| key != "origin").filter_map(|key| {
        let at = |keys: &Value| key.split('.').fold(keys, |keys, part| &keys[part]).clone();
        let current = at(&site);
        let preset = at(&current_preset);
        let is_user_set = earlier_defaults.iter().all(|keys| at(keys) != current);
        (current != preset).then_some(PresetDifference { key, current, preset, is_user_set })
    });
    differences.collect()
}

/// Keeps only the keys that the user has probably set: those that differ from the defaults and from
/// the site's preset. This lets a site switch to another preset.
pub fn user_keys(name: &str, mut keys: Map<String, Value>) -> Map<String, Value> {
    for outdated in compare(name, &keys).into_iter().filter(|difference| !difference.is_user_set) {
        assignment::insert(&mut keys, &outdated.key, outdated.preset);
    }
    let mut usual = definition::minimal_site(name);
    if let (Some(preset), Value::Object(usual)) = (keys.remove("preset"), &mut usual) {
        // Hosts and origin count as the preset's only if they equal what it fills in.
        *usual = Map::from_iter([("preset".to_owned(), preset)]);
        usual.extend(keys.get("origin").map(|origin| ("origin".to_owned(), origin.clone())));
    }
    let site = definition::read(name, &usual);
    let mut usual = site.map(|site| definition::all_keys(&site)).unwrap_or_default();
    if let Some(Ok(preset)) = usual.get("preset").and_then(Value::as_str).map(SitePreset::find) {
        usual.insert("origin".to_owned(), preset.origin().unwrap_or_default().into());
    }
    keys.retain(|key, value| usual.get(key) != Some(value));
    keys
}
