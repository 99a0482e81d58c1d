//! A site's definition as JSON, with the keys of a `[[site]]` table, as used in control calls and
//! in the index.
//!
//! The index stores only values that differ from the defaults, so that members of other versions
//! can read it. Responses contain all keys.

use serde::Deserialize;
use serde_json::{Map, Value};
use shoal_base::text::suggest::nearest;
use shoal_http::config::void_patterns::find_void_patterns;
use shoal_http::site::{SiteConfig, Sites, lint_site};
use toml::Spanned;
use toml::de::{DeTable, DeValue, ValueDeserializer};

pub use super::fault::SiteFault;
use super::presets;
use super::toml_keys::{display_key, take_key_at};
use super::wording::expected;

/// Parses and validates the definition of the site called `name`, without regard to other sites. A
/// preset fills in what the definition leaves out. Settings that can never work are refused.
///
/// # Errors
/// Every fault found.
pub fn read(name: &str, definition: &Value) -> Result<SiteConfig, Vec<SiteFault>> {
    let site = parse(name, definition, presets::fill)?;
    let mut errors = lint_site(&site);
    let mut void = find_void_patterns(&site);
    void.retain(|error| errors.iter().all(|known| known.value != error.value));
    errors.extend(void);
    if errors.is_empty() {
        Ok(site)
    } else {
        Err(errors.into_iter().map(SiteFault::from).collect())
    }
}

/// Reads the definition after `fill` has added to it.
fn parse(
    name: &str,
    definition: &Value,
    fill: impl FnOnce(&mut Map<String, Value>) -> Result<(), SiteFault>,
) -> Result<SiteConfig, Vec<SiteFault>> {
    let Value::Object(keys) = definition else {
        return Err(vec![SiteFault::new("site", definition, "write an object with a site's keys")]);
    };
    let mut keys = keys.clone();
    if let Some(own) = keys.get("name").filter(|own| own.as_str() != Some(name)) {
        return Err(vec![SiteFault::new("name", own, format!("write {name:?}, or leave it out"))]);
    }
    keys.insert("name".to_owned(), name.into());
    fill(&mut keys).map_err(|fault| vec![fault])?;
    let faults: Vec<_> = keys.iter().filter_map(|(key, value)| check_key(key, value)).collect();
    if !faults.is_empty() {
        return Err(faults);
    }
    let site: SiteConfig = serde_json::from_value(Value::Object(keys)).map_err(|error| {
        let error = error.to_string();
        let missing = backticked_words(&error).next().unwrap_or("site");
        vec![SiteFault::new(missing, "missing", "give it")]
    })?;
    Sites::new(vec![site.clone()])
        .map_err(|errors| errors.into_iter().map(SiteFault::from).collect::<Vec<_>>())?;
    Ok(site)
}

/// How headers to set and to remove are written.
pub const HEADERS_FORM: &str = "expected `set = { NAME = \"VALUE\" }` and `remove = [\"NAME\"]`";

/// Checks one key independently of the others.
fn check_key(key: &str, value: &Value) -> Option<SiteFault> {
    let mut site = minimal_site("a");
    site[key] = value.clone();
    let error = serde_json::from_value::<SiteConfig>(site).err()?.to_string();
    let (path, culprit) =
        locate_invalid_value(key, value).unwrap_or_else(|| (key.to_owned(), value.clone()));
    if key.ends_with("_headers") {
        // The value is not shown: some headers are credentials for the origin.
        let remedy = expected(&error).unwrap_or_else(|| HEADERS_FORM.to_owned());
        return Some(SiteFault::new(&path, "malformed", remedy));
    }
    let (table, leaf_key) = path.rsplit_once('.').unwrap_or(("", &path));
    let table = if table.is_empty() { String::new() } else { format!("{table}.") };
    let remedy =
        unknown_field(&table, leaf_key, &error).or_else(|| expected(&error)).unwrap_or(error);
    Some(SiteFault::new(&path, culprit, remedy))
}

/// The innermost invalid part of a key's value, and its path, such as `ttl.default_s`. It is found
/// through the span of a TOML error, so values that TOML cannot express give `None`.
fn locate_invalid_value(key: &str, value: &Value) -> Option<(String, Value)> {
    let mut site = minimal_site("a");
    site.as_object_mut()?.remove(key);
    // Written on one line, the value's span includes all of its parts.
    let value = toml::Value::try_from(value).ok()?;
    let text = format!("{}{key} = {value}", toml::to_string(&site).ok()?);
    let root = DeTable::parse(&text).ok()?;
    let mut table = Spanned::new(root.span(), DeValue::Table(root.into_inner()));
    let error = SiteConfig::deserialize(ValueDeserializer::from(table.clone())).err()?;
    let (path, culprit) = take_key_at(&mut table, error.span()?.start)?;
    Some((path.join("."), Value::deserialize(ValueDeserializer::from(culprit)).ok()?))
}

/// Rewords serde's unknown-field `error` for the setting `own`, and suggests the nearest key in
/// `table`. The unknown key is named unless it is `own` itself. Returns `None` for any other error.
pub fn unknown_field(table: &str, own: &str, error: &str) -> Option<String> {
    let mut words = backticked_words(error.strip_prefix("unknown field ")?);
    let key = words.next()?;
    let known: Vec<&str> = words.collect();
    let name = if key == own { String::new() } else { format!(" {:?}", display_key(key)) };
    Some(match nearest(key, known.iter().copied()) {
        Some(near) => format!("an unknown key{name}; did you mean {table}{near}?"),
        None => format!("an unknown key{name}; expected one of {}", known.join(", ")),
    })
}

/// Describes what is wrong with a key such as `ttl.default_s`; `None` if it is a valid site key.
pub fn unknown_key(path: &str) -> Option<String> {
    // No setting accepts null, so a known key fails with a different error.
    unknown_field("", path, &read_key(path, Value::Null).err()?.to_string())
}

/// Whether a key such as `key.headers` accepts only a list, not a string or a table.
pub fn takes_list(path: &str) -> bool {
    let takes = |value| read_key(path, value).is_ok();
    let takes_others = takes(Value::Object(Map::new())) || takes("none".into());
    takes(Value::Array(Vec::new())) && !takes_others
}

/// Reads a site that has only the required keys, and this one.
fn read_key(path: &str, value: Value) -> serde_json::Result<SiteConfig> {
    let value = path
        .rsplit('.')
        .fold(value, |value, key| Value::Object(Map::from_iter([(key.to_owned(), value)])));
    let mut site = minimal_site("a");
    if let (Value::Object(keys), Value::Object(given)) = (&mut site, value) {
        keys.extend(given);
    }
    serde_json::from_value(site)
}

/// The words in backticks in a serde error message.
pub fn backticked_words(message: &str) -> impl Iterator<Item = &str> {
    message.split('`').skip(1).step_by(2)
}

/// A site with only the required keys.
pub(super) fn minimal_site(name: &str) -> Value {
    serde_json::json!({ "name": name, "hosts": ["a.invalid"], "origin": "http://a.invalid" })
}

/// All keys of a site, and their values.
pub fn all_keys(site: &SiteConfig) -> Map<String, Value> {
    match serde_json::to_value(site) {
        Ok(Value::Object(keys)) => keys,
        // Unreachable: a struct with named fields always serializes to an object.
        Ok(_) | Err(_) => Map::new(),
    }
}

/// Removes redundant keys: those whose removal leaves the site unchanged, both with and without its
/// preset. A definition that this version cannot read is left as it is.
pub fn remove_defaults(definition: &mut Value) {
    if let Some(meaning) = read_both_ways(definition) {
        remove_redundant_keys(definition, "", &|shorter: &Value| {
            read_both_ways(shorter).as_ref() == Some(&meaning)
        });
    }
}

/// Reads a definition as it is, and after its preset has filled it in.
fn read_both_ways(definition: &Value) -> Option<[SiteConfig; 2]> {
    let mut filled = definition.as_object()?.clone();
    presets::fill(&mut filled).ok()?;
    let plain = SiteConfig::deserialize(definition).ok()?;
    Some([plain, serde_json::from_value(Value::Object(filled)).ok()?])
}

/// Removes each key below the JSON `pointer` if `is_same` still holds without that key.
fn remove_redundant_keys(definition: &mut Value, pointer: &str, is_same: &dyn Fn(&Value) -> bool) {
    let keys: Vec<String> = match definition.pointer(pointer) {
        Some(Value::Object(table)) => table.keys().cloned().collect(),
        Some(Value::Array(list)) => (0..list.len()).map(|at| at.to_string()).collect(),
        _ => return,
    };
    for key in keys {
        let mut shorter = definition.clone();
        if let Some(Value::Object(table)) = shorter.pointer_mut(pointer) {
            table.retain(|other, _| *other != key);
            if is_same(&shorter) {
                *definition = shorter;
                continue;
            }
        }
        remove_redundant_keys(definition, &format!("{pointer}/{key}"), is_same);
    }
}

/// Encodes a site for the index, without default values.
pub fn encode_stored(site: &SiteConfig) -> Vec<u8> {
    let defaults = serde_json::from_value(minimal_site(&site.name)).map(|site| all_keys(&site));
    let usual = defaults.unwrap_or_default();
    let differs = |(key, value): &(String, Value)| {
        // Required keys have no default, even if they equal the placeholders in `minimal_site`.
        usual.get(key) != Some(value) || ["name", "hosts", "origin"].contains(&key.as_str())
    };
    let keys: Map<_, _> = all_keys(site).into_iter().filter(differs).collect();
    Value::Object(keys).to_string().into_bytes()
}

/// Decodes a site from the index. Sites of earlier releases may have settings without effect.
///
/// # Errors
/// Every fault found: another version of Shoal may have written it.
pub fn decode_stored(name: &str, definition: &[u8]) -> Result<SiteConfig, Vec<SiteFault>> {
    let json = serde_json::from_slice(definition)
        .map_err(|error| vec![SiteFault::new("site", error, "it is not JSON")])?;
    // A stored site is complete. Its preset is not applied again, since it may have changed.
    parse(name, &json, |_| Ok(()))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_site_without_its_defaults_is_the_same_site() {
        let shorten = |given: &Value| {
            let site = read("a", given).unwrap();
            let mut keys = Value::Object(all_keys(&site));
            remove_defaults(&mut keys);
            assert_eq!(read("a", &keys).unwrap(), site);
            keys
        };
        let plain = json!({
            "name": "a", "hosts": ["a.test"], "origin": "http://o.test", "key": { "sort": true },
            "path": [{ "prefix": "/b/", "key": {} }],
        });
        assert_eq!(shorten(&plain), plain);
        // The default overrides the preset here, so it must stay.
        let with_preset =
            shorten(&json!({ "preset": "apt", "origin": "http://o.test", "path": [] }));
        assert_eq!(with_preset["path"], json!([]));
        assert!(with_preset["ttl"].is_object() && with_preset["health"].is_null());
    }

    fn docs() -> Value {
        json!({ "hosts": ["docs.example.com"], "origin": "http://10.0.0.9", "targeted": [] })
    }

    /// An unreadable site would block the changes of all other sites.
    #[test]
    fn required_keys_are_always_kept() {
        let site = read("a", &minimal_site("a")).unwrap();
        assert_eq!(decode_stored("a", &encode_stored(&site)), Ok(site));
    }

    #[test]
    fn default_timeout_applies_only_when_omitted() {
        let site = |keys: &str| {
            let kept = format!(r#"{{ "hosts": ["a"], "origin": "http://a" {keys} }}"#);
            decode_stored("docs", kept.as_bytes()).unwrap()
        };
        assert_eq!(site("").first_byte_timeout_ms, 60_000);
        for ms in [5_000, 10_000, 30_000] {
            let set = site(&format!(r#", "first_byte_timeout_ms": {ms}"#));
            assert_eq!(set.first_byte_timeout_ms, ms);
            assert_eq!(decode_stored("docs", &encode_stored(&set)).unwrap(), set);
        }
    }

    fn faults(change: impl FnOnce(&mut Value)) -> Vec<SiteFault> {
        let mut definition = docs();
        change(&mut definition);
        read("docs", &definition).unwrap_err()
    }

    #[test]
    fn a_fault_inside_a_table_is_named_by_its_whole_path() {
        for (key, value, field, culprit, remedy) in [
            (
                "ttl",
                json!({ "defaults_s": 3 }),
                "ttl.defaults_s",
                "3",
                "did you mean ttl.default_s?",
            ),
            (
                "ttl",
                json!({ "default_s": "soon", "forced_s": 1 }),
                "ttl.default_s",
                "soon",
                "expected",
            ),
            ("ttl", json!(5), "ttl", "5", "expected a table"),
            (
                "health",
                json!({ "path": "/", "failures": "3" }),
                "health.failures",
                "3",
                "expected a whole",
            ),
            (
                "path",
                json!([{ "prefix": "/a" }, { "prefix": "/b", "bypass": "no" }]),
                "path.bypass",
                "no",
                "expected true",
            ),
            ("path", json!([{ "ttl": { "forced_s": [] } }]), "path.ttl.forced_s", "[]", "expected"),
            ("hosts", json!(["a", 3]), "hosts", "3", "expected a text"),
            (
                "response_headers",
                json!({ "set": { "a/b~c": 3 } }),
                "response_headers.set.a/b~c",
                "malformed",
                "expected",
            ),
        ] {
            let found = faults(|site| site[key] = value.clone());
            let found = match &found[..] {
                [one] => (one.field.as_str(), one.value.trim_matches('"'), one.remedy.as_str()),
                _ => panic!("{value}: {found:?}"),
            };
            assert_eq!((found.0, found.1), (field, culprit), "{value}");
            assert!(found.2.contains(remedy), "{value}: {found:?}");
        }
    }

    /// A node would otherwise stop serving it after an upgrade.
    #[test]
    fn stored_site_with_ineffective_settings_is_still_read() {
        let kept = br#"{ "hosts": ["a"], "origin": "http://a", "key": { "query": ["v,lang"] } }"#;
        assert!(decode_stored("docs", kept).is_ok());
        assert!(read("docs", &serde_json::from_slice(kept).unwrap()).is_err());
    }

    #[test]
    fn stored_form_round_trips_and_omits_defaults() {
        let site = read("docs", &docs()).unwrap();
        let kept = encode_stored(&site);
        let keys: Value = serde_json::from_slice(&kept).unwrap();
        let expected = json!({ "name": "docs", "hosts": ["docs.example.com"], "origin": "http://10.0.0.9", "targeted": [] });
        assert_eq!(keys, expected);
        assert_eq!(decode_stored("docs", &kept).unwrap(), site);
        let whole = Value::Object(all_keys(&site));
        assert_eq!(whole["connect_timeout_ms"], 3_000);
        assert_eq!(read("docs", &whole).unwrap(), site);
        assert!(decode_stored("docs", b"{").is_err() && decode_stored("docs", b"[]").is_err());
    }

    #[test]
    fn every_fault_names_its_key() {
        let found = faults(|site| {
            site["hosts"] = json!("docs.example.com");
            site["orign"] = json!("http://o");
            site["connect_timeout_ms"] = json!("3 parsecs");
        });
        let fields: Vec<_> = found.iter().map(|fault| fault.field.as_str()).collect();
        assert_eq!(fields, ["connect_timeout_ms", "hosts", "orign"]);
        assert_eq!(found[2].remedy, "an unknown key; did you mean origin?");
        let values = faults(|site| site["hosts"] = json!(["a b"]));
        assert_eq!((values[0].field.as_str(), values[0].value.as_str()), ("hosts", "a b"));
        assert!(values[0].remedy.contains("write a host name"), "{values:?}");
        let futile = faults(|site| site["path"] = json!([{ "prefix": "/o/1*" }]));
        assert_eq!((futile[0].field.as_str(), futile[0].value.as_str()), ("path", "/o/1*"));
        let missing = faults(|site| drop(site.as_object_mut().unwrap().remove("origin")));
        assert_eq!(missing, [SiteFault::new("origin", "missing", "give it")]);
        let other = faults(|site| site["name"] = json!("apt"));
        assert!(other[0].remedy.contains("\"docs\""), "{other:?}");
    }

    #[test]
    fn faults_name_the_key_and_the_remedy() {
        for (keys, expected) in [
            ("origin = 'http://o/app/'", "origin is http://o/app/; leave the path out, and write"),
            ("request_headers.set.Host = 'a'", "write origin_host"),
            ("https.port = 0", "https.port is 0;"),
            ("signed_urls.keys = ['/a/b']", "signed_urls.keys is (not shown);"),
            ("compress.max_bytes = '1GiB'", "compress.max_bytes is 1 GiB;"),
            ("client_limits.burst_s = 0", "client_limits.burst_s is 0;"),
            ("cookies.keep = ['a|b']", "cookies.keep is a|b;"),
        ] {
            let mut site = minimal_site("a");
            site.as_object_mut().unwrap().extend(toml::from_str::<Map<_, _>>(keys).unwrap());
            let SiteFault { field, value, remedy } = read("a", &site).unwrap_err().remove(0);
            let text = format!("{field} is {value}; {remedy}");
            assert!(text.contains(expected), "{text}");
        }
    }
}
