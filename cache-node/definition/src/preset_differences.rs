//! Compares a site with its preset, to upgrade the site or to switch it to another preset.

use serde_json::{Map, Value};
use shoal_http::config::presets::SitePreset;

use super::presets::{has_forced_lifetime, is_merged, read_keys, remove_lifetime_rules};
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

fn find_preset(keys: &Map<String, Value>) -> Option<&'static SitePreset> {
    SitePreset::find(keys.get("preset")?.as_str()?).ok()
}

/// A preset's keys with all defaults, as the cluster prints them.
fn expand(keys: Map<String, Value>) -> Value {
    let mut site = definition::minimal_site("a");
    keys.into_iter().for_each(|(key, value)| site[key] = value);
    let site = serde_json::from_value(site).map(|site| definition::all_keys(&site));
    Value::Object(site.unwrap_or_default())
}

/// The preset as each earlier release filled it in.
fn expand_earlier(preset: &SitePreset) -> Vec<Value> {
    let earlier =
        preset.earlier_versions().into_iter().filter_map(|keys| serde_json::to_value(keys).ok());
    earlier.filter_map(|keys| keys.as_object().cloned()).map(expand).collect()
}

/// The path rules that the site's preset has today.
pub fn list_preset_rules(keys: &Map<String, Value>) -> Vec<Value> {
    let preset = find_preset(keys).map(|preset| expand(read_keys(preset)));
    preset.and_then(|preset| preset["path"].as_array().cloned()).unwrap_or_default()
}

/// The path rules that the site's preset has had in any release.
pub fn list_all_preset_rules(keys: &Map<String, Value>) -> Vec<Value> {
    let earlier = find_preset(keys).map(expand_earlier).unwrap_or_default();
    let rules = earlier.iter().filter_map(|preset| preset["path"].as_array()).flatten();
    rules.cloned().chain(list_preset_rules(keys)).collect()
}

/// Compares all keys of a site with its preset, except for the origin and the deny rules.
pub fn compare(keys: &Map<String, Value>) -> Vec<PresetDifference> {
    let Some(preset) = find_preset(keys) else { return Vec::new() };
    let mut earlier_defaults = expand_earlier(preset);
    if earlier_defaults.is_empty() {
        earlier_defaults.push(expand(Map::new()));
    }
    let mut current_preset = expand(read_keys(preset));
    if has_forced_lifetime(keys) {
        earlier_defaults.push(current_preset.clone());
        remove_lifetime_rules(&mut current_preset["path"]);
    }
    let site = Value::Object(keys.clone());
    let rules = site["path"].as_array().into_iter().flatten();
    let deny_rules: Vec<_> = rules.filter(|rule| !rule["deny"].is_null()).collect();
    for filled in earlier_defaults.iter_mut().chain([&mut current_preset]) {
        let rules = filled["path"].as_array().into_iter().flatten();
        filled["path"] = deny_rules.iter().copied().chain(rules).cloned().collect();
    }
    let paths = read_keys(preset).into_iter().flat_map(|(key, value)| match value {
        Value::Object(table) if is_merged(&key) => {
            table.keys().map(|inner| format!("{key}.{inner}")).collect()
        }
        _ => vec![key],
    });
    let differences = paths.filter(|key| key != "origin").filter_map(|key| {
        let at = |keys: &Value| key.split('.').fold(keys, |keys, segment| &keys[segment]).clone();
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
    for outdated in compare(&keys).into_iter().filter(|difference| !difference.is_user_set) {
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
