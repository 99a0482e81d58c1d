//! Fills a preset's settings into a site's definition before it is parsed: for `[[site]]` tables,
//! and for JSON from calls, the operator and `shoal up`. Values that the user has written are kept.

use std::borrow::Cow;
use std::ops::Range;

use serde_json::{Map, Value};
use shoal_http::config::presets::{MERGED_TABLES, SitePreset, default_hosts};
use toml::Spanned;
use toml::de::{DeArray, DeTable, DeValue};

use super::fault::SiteFault;
use super::preset_lists;
use super::toml_keys::ListTable;

/// The span of entries that are not in the file: after all real ones.
const SYNTHETIC_SPAN: Range<usize> = usize::MAX - 1..usize::MAX - 1;

/// Fills in the preset that the keys name, if any.
///
/// # Errors
/// When there is no such preset.
pub fn fill(keys: &mut Map<String, Value>) -> Result<(), SiteFault> {
    let Some(name) = keys.get("preset").and_then(Value::as_str) else {
        return preset_lists::check_without_preset(|key, entry| {
            let list = keys.get(key).and_then(Value::as_array);
            list.is_some_and(|list| list.iter().any(|it| it == entry))
        });
    };
    let preset = SitePreset::find(name).map_err(|remedy| SiteFault::new("preset", name, remedy))?;
    let merges = !is_complete(|key| keys.contains_key(key));
    for (key, value) in read_keys_for(preset, keys) {
        match (keys.get_mut(&key), value) {
            (None, value) => drop(keys.insert(key, value)),
            (Some(Value::Array(own)), Value::Array(usual))
                if has_only_deny_rules(own.iter().map(|rule| rule.get("deny"))) =>
            {
                own.extend(usual);
            }
            (Some(Value::Object(own)), Value::Object(defaults)) if merges && is_merged(&key) => {
                for (key, value) in defaults {
                    own.entry(key).or_insert(value);
                }
            }
            _ => {}
        }
    }
    preset_lists::expand(keys, &read_keys(preset));
    let text = |key: &str| keys.get(key).and_then(Value::as_str).unwrap_or_default();
    let hosts = default_hosts(text("name"), text("origin"));
    keys.entry("hosts").or_insert_with(|| hosts.into());
    Ok(())
}

/// Like [`fill`], for a table of a file; an error includes its position.
///
/// # Errors
/// When there is no such preset.
pub fn fill_table(table: &mut ListTable<'_>) -> Result<(), (usize, SiteFault)> {
    let start = table.span().start;
    let DeValue::Table(entries) = table.get_mut() else { return Ok(()) };
    let text = |entries: &DeTable<'_>, key: &str| {
        let value = entries.get(key).and_then(|value| value.get_ref().as_str());
        value.unwrap_or_default().to_owned()
    };
    let Some(named) = entries.get("preset") else {
        let checked = preset_lists::check_without_preset(|key, entry| {
            let list = entries.get(key).and_then(|list| list.get_ref().as_array());
            list.is_some_and(|list| list.iter().any(|it| it.get_ref().as_str() == Some(entry)))
        });
        return checked.map_err(|fault| (start, fault));
    };
    let Some(name) = named.get_ref().as_str() else { return Ok(()) };
    let wrong = |remedy| (named.span().start, SiteFault::new("preset", name, remedy));
    let preset = SitePreset::find(name).map_err(wrong)?;
    let mut parsed = DeTable::parse(preset.keys).map(Spanned::into_inner).unwrap_or_default();
    if entries.get("ttl").is_some_and(|ttl| ttl.get_ref().get("forced_s").is_some())
        && let Some(DeValue::Array(rules)) = parsed.get_mut("path").map(Spanned::get_mut)
    {
        let kept = rules.iter().filter(|rule| rule.get_ref().get("ttl").is_none());
        *rules = kept.cloned().collect();
    }
    let merges = !is_complete(|key| entries.contains_key(key));
    for (key, value) in parsed {
        let key = key.into_inner();
        let value = value.into_inner();
        match (entries.get_mut(key.as_ref()).map(Spanned::get_mut), value) {
            (None, value) => insert_missing(entries, key, value),
            (Some(DeValue::Array(own)), DeValue::Array(usual))
                if has_only_deny_rules(own.iter().map(|rule| rule.get_ref().get("deny"))) =>
            {
                for rule in usual {
                    own.push(Spanned::new(SYNTHETIC_SPAN, rule.into_inner()));
                }
            }
            (Some(DeValue::Table(own)), DeValue::Table(usual)) if merges && is_merged(&key) => {
                for (key, value) in usual {
                    insert_missing(own, key.into_inner(), value.into_inner());
                }
            }
            _ => {}
        }
    }
    preset_lists::expand_table(entries, &read_keys(preset));
    if !entries.contains_key("hosts") {
        let hosts = default_hosts(&text(entries, "name"), &text(entries, "origin"));
        let host = |host| Spanned::new(SYNTHETIC_SPAN, DeValue::String(Cow::Owned(host)));
        let hosts: DeArray<'_> = hosts.into_iter().map(host).collect();
        let key = Spanned::new(SYNTHETIC_SPAN, Cow::Borrowed("hosts"));
        entries.insert(key, Spanned::new(SYNTHETIC_SPAN, DeValue::Array(hosts)));
    }
    Ok(())
}

/// Whether a list has only deny rules, given each entry's `deny`. The preset's rules then still apply.
fn has_only_deny_rules<T>(mut values: impl ExactSizeIterator<Item = Option<T>>) -> bool {
    values.len() > 0 && values.all(|deny| deny.is_some())
}

fn insert_missing<'a>(table: &mut DeTable<'a>, key: Cow<'a, str>, value: DeValue<'a>) {
    if !table.contains_key(key.as_ref()) {
        table.insert(Spanned::new(SYNTHETIC_SPAN, key), Spanned::new(SYNTHETIC_SPAN, value));
    }
}

pub(super) fn read_keys(preset: &SitePreset) -> Map<String, Value> {
    toml::from_str(preset.keys).unwrap_or_default()
}

/// The keys that the preset has for this site. Its path rules would hide a forced lifetime.
fn read_keys_for(preset: &SitePreset, site: &Map<String, Value>) -> Map<String, Value> {
    let mut keys = read_keys(preset);
    if has_forced_lifetime(site)
        && let Some(rules) = keys.get_mut("path")
    {
        remove_lifetime_rules(rules);
    }
    keys
}

/// Removes the path rules that set lifetimes from a preset's list.
pub(super) fn remove_lifetime_rules(rules: &mut Value) {
    if let Value::Array(rules) = rules {
        rules.retain(|rule| rule["ttl"].is_null());
    }
}

/// Whether the keys of a site have `ttl.forced_s`.
pub fn has_forced_lifetime(site: &Map<String, Value>) -> bool {
    site.get("ttl").is_some_and(|ttl| !ttl["forced_s"].is_null())
}

pub(super) fn is_merged(key: &str) -> bool {
    MERGED_TABLES.contains(&key)
}

/// Whether a site has all its tables, as when the cluster prints it. They are then not merged, so
/// that changing one key of an existing site does not pull in later additions to its preset.
fn is_complete(has_key: impl Fn(&str) -> bool) -> bool {
    ["health", "key", "path", "rights", "targeted", "ttl"].into_iter().all(has_key)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::definition;
    use crate::preset_differences::{compare, user_keys};

    fn read(definition: Value) -> Map<String, Value> {
        definition::all_keys(&definition::read("index", &definition).unwrap())
    }

    #[test]
    fn a_preset_fills_in_what_is_missing() {
        let site = read(json!({ "preset": "pypi" }));
        assert_eq!(site["origin"], "https://pypi.org");
        assert_eq!(site["hosts"], json!(["index", "pypi.org"]));
        assert_eq!(site["links"], json!(["files.pythonhosted.org"]));
        assert_eq!(site["path"][0]["ttl"]["default_s"], 31_536_000);
        let own = json!({
            "preset": "pypi", "origin": "http://127.0.0.1:81", "hosts": ["a"], "links": [],
            "path": [], "access": "origin",
        });
        let site = read(own.clone());
        for (key, value) in own.as_object().unwrap() {
            assert_eq!(site[key], *value, "{key}");
        }
    }

    #[test]
    fn a_users_lifetime_does_not_cancel_the_presets_stale_settings() {
        let site = read(json!({ "preset": "go", "ttl": { "max_s": 60 } }));
        assert_eq!(
            (&site["ttl"]["max_s"], &site["ttl"]["stale_if_error_s"]),
            (&json!(60), &json!(604_800))
        );
        let mut printed = site;
        printed["ttl"] = json!({});
        assert_eq!(read(printed.into())["ttl"].get("max_s"), None);
    }

    #[test]
    fn a_presets_rules_do_not_hide_a_forced_lifetime() {
        let deny = json!([{ "prefix": "/a", "deny": true }]);
        let mut site = json!({ "preset": "pypi", "ttl": { "forced_s": 9 } });
        assert_eq!(read(site.clone())["path"], json!([]));
        assert_eq!(compare(&read(site.clone())), []);
        site["path"] = deny.clone();
        assert_eq!(read(site.clone())["path"], deny);
        assert_eq!(compare(&read(site)), []);
    }

    #[test]
    fn a_stored_site_with_a_forced_lifetime_keeps_its_rules_until_its_upgrade() {
        let deny = json!([{ "prefix": "/a", "deny": true }]);
        let mut stored = read(json!({ "preset": "pypi", "path": deny }));
        stored["ttl"]["forced_s"] = json!(9);
        assert_eq!(read(stored.clone().into()), stored);
        let [difference] = &compare(&stored)[..] else { panic!("{stored:?}") };
        assert_eq!((&*difference.key, &difference.preset), ("path", &deny));
        assert!(!difference.is_user_set);
    }

    #[test]
    fn a_preset_without_a_default_upstream_needs_an_origin() {
        let faults = definition::read("index", &json!({ "preset": "helm" })).unwrap_err();
        assert_eq!((&*faults[0].field, &*faults[0].value), ("origin", "missing"));
    }

    #[test]
    fn values_of_an_earlier_preset_do_not_count_as_user_set() {
        let mut old = json!(SitePreset::find("go").unwrap().earlier_versions()[0]);
        (old["preset"], old["hosts"]) = (json!("go"), json!(["a"]));
        old["ttl"] = json!({ "stale_if_error_s": 60 });
        let old = definition::decode_stored("index", old.to_string().as_bytes()).unwrap();
        let found = compare(&definition::all_keys(&old));
        let own: Vec<_> =
            found.iter().filter(|it| it.is_user_set).map(|it| it.key.as_str()).collect();
        assert_eq!(own, ["ttl.stale_if_error_s"]);
        for key in ["follow", "path", "set_cookie", "ttl.max_s"] {
            assert!(found.iter().any(|it| it.key == key), "{key}");
        }
        assert_eq!(compare(&read(json!({ "preset": "registry" }))), []);
    }

    #[test]
    fn an_unknown_preset_is_refused() {
        let faults = definition::read("index", &json!({ "preset": "pipy" })).unwrap_err();
        assert_eq!((&*faults[0].field, &*faults[0].value), ("preset", "pipy"));
        assert!(faults[0].remedy.contains("npm, ollama, pypi, registry"), "{faults:?}");
    }

    /// The expanded site is stored, so later changes of the preset do not affect it.
    #[test]
    fn a_stored_site_is_not_filled_in_again() {
        let site = definition::read("index", &json!({ "preset": "pypi", "links": [] })).unwrap();
        let again = definition::decode_stored("index", &definition::encode_stored(&site)).unwrap();
        assert_eq!(again, site);
        assert!(again.links.is_empty());
    }

    #[test]
    fn another_preset_replaces_what_the_first_filled_in() {
        for (first, kept) in [
            (json!({ "preset": "pypi" }), json!({})),
            (json!({ "preset": "pypi", "http2": true }), json!({ "http2": true })),
            (
                json!({ "preset": "pypi", "origin": "http://o.test", "hosts": ["a"] }),
                json!({ "origin": "http://o.test", "hosts": ["a"] }),
            ),
            (
                json!({ "hosts": ["a"], "origin": "http://o.test", "links": ["f.test"] }),
                json!({ "hosts": ["a"], "origin": "http://o.test", "links": ["f.test"] }),
            ),
        ] {
            let mut left = user_keys("index", read(first.clone()));
            left.remove("name");
            assert_eq!(Value::Object(left), kept, "{first}");
        }
    }
}
