//! PURE. Parses and applies `KEY=VALUE` settings of a site from the command line.

use serde_json::{Map, Value};

use super::definition;

/// Parses `KEY=VALUE`, where VALUE is TOML, or else text: `ttl.default_s=60`, `set_cookie=strip`. For a
/// key that takes a list, a single item is a list of one.
///
/// # Errors
/// When there is no key.
pub fn parse(text: &str) -> Result<(String, Value), String> {
    let Some((key, value)) = text.split_once('=').filter(|(key, _)| !key.trim().is_empty()) else {
        return Err(format!("{text:?}: expected KEY=VALUE, such as ttl.default_s=60"));
    };
    let read: Option<Value> = toml::from_str::<toml::Table>(&format!("value = {value}"))
        .ok()
        .and_then(|table| serde_json::to_value(table).ok())
        .and_then(|mut table: Value| table.as_object_mut().and_then(take_only_value));
    let key = key.trim();
    let read = read.unwrap_or_else(|| Value::String(value.to_owned()));
    // With a comma or a bracket, several items were probably meant: the site's validation explains
    // how to write them.
    let is_item = !read.is_array() && !value.is_empty() && !value.contains([',', '[']);
    let read = if is_item && definition::takes_list(key) { Value::Array(vec![read]) } else { read };
    Ok((key.to_owned(), read))
}

/// The value, unless the table has other keys, which a line break in the value could have added.
fn take_only_value(table: &mut Map<String, Value>) -> Option<Value> {
    let value = table.remove("value");
    if table.is_empty() { value } else { None }
}

/// Sets a key of a site. A dotted key, such as `ttl.default_s`, addresses a nested table.
pub fn insert(keys: &mut Map<String, Value>, key: &str, value: Value) {
    if let Some((table, rest)) = key.split_once('.')
        && let Value::Object(keys) = keys.entry(table).or_insert_with(|| Map::new().into())
    {
        return insert(keys, rest, value);
    }
    keys.insert(key.to_owned(), value);
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_single_item_is_a_list_of_one_where_a_key_takes_only_lists() {
        for (text, expected) in [
            ("hosts=a.example.com", json!(["a.example.com"])),
            ("hosts=\"*.example.com\"", json!(["*.example.com"])),
            ("hosts=[\"a\"]", json!(["a"])),
            ("more_origins=http://b", json!(["http://b"])),
            ("response_headers.remove=server", json!(["server"])),
            ("key.headers=accept", json!(["accept"])),
            ("hosts=a,b", json!("a,b")),
            ("hosts=[a]", json!("[a]")),
            ("key.query=none", json!("none")),
            ("origin=http://a", json!("http://a")),
        ] {
            assert_eq!(parse(text).unwrap().1, expected, "{text}");
        }
    }

    #[test]
    fn a_value_is_toml_or_else_text() {
        let value = |text: &str| parse(&format!("key={text}")).unwrap().1;
        assert_eq!(value("12"), json!(12));
        assert_eq!(value("[\"a\", \"b\"]"), json!(["a", "b"]));
        assert_eq!(value("true"), json!(true));
        assert_eq!(value("http://o.test"), json!("http://o.test"));
        assert_eq!(value("\"quoted\""), json!("quoted"));
        assert_eq!(value("1\nother = 2"), json!("1\nother = 2"));
        assert_eq!(value(""), json!(""));
        for wrong in ["key", "=value", ""] {
            assert!(parse(wrong).is_err(), "{wrong:?}");
        }
    }
}
