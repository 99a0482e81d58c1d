//! Reads sites from TOML or JSON files, and removes single keys for `--unset`.

use std::path::Path;

use serde_json::{Map, Value};

use super::without_metadata;
use crate::cli::exit::CliError;
use crate::config::definition;
use crate::input::{self, STANDARD_INPUT};
use crate::text::json_fault;

/// Largest file, in bytes.
const FILE_BYTES_MAX: u64 = 8 * 1024 * 1024;

/// The sites of the file, or of standard input for `-`, with their names.
pub(super) fn read_sites(file: &str) -> Result<Vec<(String, Value)>, CliError> {
    let shown = if file == STANDARD_INPUT { "standard input" } else { file };
    let text = input::read_text(Path::new(file), FILE_BYTES_MAX).map_err(|error| {
        let hint =
            "expected a TOML or JSON file with sites, - for standard input, or NAME KEY=VALUE";
        CliError::usage(format!("{shown}: {error}; {hint}"))
    })?;
    parse_sites(&text).map_err(|why| CliError::usage(format!("{shown}: {why}")))
}

fn parse_sites(text: &str) -> Result<Vec<(String, Value)>, String> {
    let document: Value = match is_json(text) {
        true => serde_json::from_str(text).map_err(|error| json_fault(&error))?,
        false => match toml::from_str::<toml::Table>(text) {
            Ok(table) if table.is_empty() => return Err("no site in it".to_owned()),
            Ok(table) => serde_json::to_value(table).map_err(|error| error.to_string())?,
            // The error's `Display` quotes the line, and a configuration file may hold secrets.
            Err(error) => {
                let before = text.get(..error.span().map_or(0, |span| span.start));
                let line = before.unwrap_or_default().matches('\n').count() + 1;
                return Err(format!("line {line}: not TOML: {}", error.message()));
            }
        },
    };
    let found = match document {
        Value::Array(sites) => sites,
        // A configuration file, or the output of `list --json`; other keys are ignored.
        Value::Object(mut keys) => match keys.remove("site").or_else(|| keys.remove("sites")) {
            Some(Value::Array(sites)) => sites,
            Some(_) => return Err("\"site\" is not a list; write [[site]]".to_owned()),
            None => vec![Value::Object(keys)],
        },
        _ => return Err("not a site; write an object or a table".to_owned()),
    };
    if found.is_empty() {
        return Err("no site in it".to_owned());
    }
    found.into_iter().map(split_name).collect()
}

/// Whether the text is meant as JSON. JSON arrays and TOML tables both begin with `[`, but table
/// names have no braces.
fn is_json(text: &str) -> bool {
    let text = text.trim_start();
    let within = text.strip_prefix('[').map(str::trim_start);
    text.starts_with(['{', '/']) || within.is_some_and(|within| within.starts_with(['{', ']', '/']))
}

fn split_name(site: Value) -> Result<(String, Value), String> {
    let Value::Object(keys) = site else {
        return Err("a site that is not a table; write [[site]]".to_owned());
    };
    let mut keys = without_metadata(keys);
    let Some(Value::String(name)) = keys.remove("name") else {
        return Err("a site without a name; write name = \"...\"".to_owned());
    };
    let plain = |c: char| c.is_ascii_alphanumeric() || "-_.".contains(c);
    if name.is_empty() || !name.chars().all(plain) {
        return Err(format!("name is {name:?}; write letters, digits, '-', '_' or '.'"));
    }
    Ok((name, Value::Object(keys)))
}

/// Removes a key given as a dotted path; a key that is not set is ignored.
///
/// # Errors
/// When sites have no such key.
pub(super) fn remove(keys: &mut Map<String, Value>, key: &str) -> Result<(), CliError> {
    if let Some(fault) = definition::unknown_key(key) {
        return Err(CliError::usage(format!("--unset {key}: {fault}")));
    }
    remove_path(keys, key);
    Ok(())
}

fn remove_path(keys: &mut Map<String, Value>, key: &str) {
    match key.split_once('.') {
        Some((table, rest)) => {
            if let Some(Value::Object(keys)) = keys.get_mut(table) {
                remove_path(keys, rest);
            }
        }
        None => drop(keys.remove(key)),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::config::assignment::insert;

    #[test]
    fn files_are_toml_or_json_with_one_site_or_more() {
        let keys = json!({ "hosts": ["a"], "origin": "http://o" });
        let docs = vec![("docs".to_owned(), keys.clone())];
        let bare = "name = \"docs\"\nhosts = [\"a\"]\norigin = \"http://o\"\n";
        assert_eq!(parse_sites(bare).unwrap(), docs);
        assert_eq!(parse_sites(&format!("[[site]]\n{bare}")).unwrap(), docs);
        assert_eq!(parse_sites(&format!("[node]\nname = \"n\"\n[[site]]\n{bare}")).unwrap(), docs);
        let mut site = keys.clone();
        site["name"] = json!("docs");
        site["revision"] = json!("7");
        site["source"] = json!("file");
        assert_eq!(parse_sites(&site.to_string()).unwrap(), docs);
        assert_eq!(
            parse_sites(&json!({ "revision": "7", "sites": [site] }).to_string()).unwrap(),
            docs
        );
        let two = parse_sites(&json!([site, { "name": "apt" }]).to_string()).unwrap();
        assert_eq!(two.len(), 2);
        for wrong in ["", "{", "[]", "hosts = []", "name = \"a/b\"", "site = 3", "[3]"] {
            assert!(parse_sites(wrong).is_err(), "{wrong:?}");
        }
    }

    #[test]
    fn syntax_errors_match_the_file_format() {
        for (text, expected) in [
            ("[\n  {\"name\": \"docs\",}\n]", "line 2"),
            ("{\"name\": NaN}", "line 1"),
            ("// sites\n[{\"name\": \"docs\"}]", "line 1"),
            ("[[site]]\nname = docs", "line 2: not TOML"),
            ("[node]\nname", "line 2: not TOML"),
            (" \n", "no site in it"),
            ("# nothing yet\n", "no site in it"),
        ] {
            let fault = parse_sites(text).unwrap_err();
            assert!(fault.contains(expected), "{text}: {fault}");
            assert_eq!(fault.contains("TOML"), expected.contains("TOML"), "{text}: {fault}");
        }
    }

    #[test]
    fn dotted_keys_address_nested_tables() {
        let site = json!({ "hosts": ["a"], "ttl": { "default_s": 1, "forced_s": 2 } });
        let Value::Object(mut keys) = site else { unreachable!("it is a table") };
        insert(&mut keys, "ttl.default_s", json!(60));
        insert(&mut keys, "ttl.negative_s.404", json!(10));
        insert(&mut keys, "key.query", json!("none"));
        for known in ["ttl.forced_s", "ttl.stale_if_error_s", "health.path", "hosts"] {
            remove(&mut keys, known).unwrap();
        }
        for (unknown, near) in [("ttl.defaults_s", "default_s?"), ("host", "hosts"), ("a.b", "")] {
            let refused = remove(&mut keys, unknown).unwrap_err().text();
            assert!(refused.contains(unknown) && refused.contains(near), "{refused}");
        }
        let wanted = json!({
            "ttl": { "default_s": 60, "negative_s": { "404": 10 } },
            "key": { "query": "none" },
        });
        assert_eq!(Value::Object(keys.clone()), wanted);
        insert(&mut keys, "ttl.default_s.x", json!(1));
        assert_eq!(
            keys["ttl"]["default_s.x"],
            json!(1),
            "kept, so that validation refuses it by name"
        );
    }
}
