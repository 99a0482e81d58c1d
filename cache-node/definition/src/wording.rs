//! PURE. Rewords serde's error messages for users: "expected a whole number" instead of "expected
//! u64".

/// Names of types in messages, and what users call them.
const TYPES: [(&str, &str); 9] = [
    ("a string", "a text in quotes"),
    ("a borrowed string", "a text in quotes"),
    ("a boolean", "true or false, without quotes"),
    ("a sequence", "a list such as [\"a\", \"b\"]"),
    ("a map", "a table with keys"),
    ("u16", "a whole number of at most 65535"),
    ("f64", "a number"),
    ("string or map", "one of the allowed values, in quotes"),
    ("path string", "a path in quotes"),
];

/// What was expected instead of a value, as "expected a whole number"; `None` if the message is about
/// something else. The value itself is left out: it may be a secret.
pub fn expected(message: &str) -> Option<String> {
    if message.starts_with("wanted string or table") {
        return Some("expected one of the allowed values, in quotes".to_owned());
    }
    let (_, choices) = match message.strip_prefix("unknown variant ") {
        Some(rest) => rest.split_once(", expected ")?,
        None => {
            let quotes = ["invalid type: ", "invalid value: "];
            let is_type = quotes.iter().any(|start| message.starts_with(start));
            let at = message.rfind(", expected ")?;
            if !is_type {
                return None;
            }
            return Some(format!("expected {}", type_in_words(&message[at + 11..])));
        }
    };
    // JSON errors end with their position.
    let choices = choices.split(" at line ").next().unwrap_or(choices);
    Some(format!("expected {}", choices.replace('`', "\"")))
}

fn type_in_words(name: &str) -> &str {
    let name = name.split(" at line ").next().unwrap_or(name);
    let is_number = |name: &str| {
        let bits = name.strip_prefix(['u', 'i']).unwrap_or_default();
        bits == "size" || (!bits.is_empty() && bits.bytes().all(|byte| byte.is_ascii_digit()))
    };
    match TYPES.iter().find(|(own, _)| *own == name) {
        Some((_, words)) => words,
        None if is_number(name) => "a whole number",
        None if name.starts_with("struct ") => "a table with keys",
        None if name.starts_with("enum ") => "one of the allowed values, in quotes",
        None => name,
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};
    use shoal_http::site::SiteConfig;

    use super::*;

    #[test]
    fn types_have_names_that_users_know() {
        let message = |key: &str, value: Value| {
            let mut site = json!({ "name": "a", "hosts": ["a"], "origin": "http://a" });
            site[key] = value;
            let error = serde_json::from_value::<SiteConfig>(site).unwrap_err().to_string();
            expected(&error).unwrap_or_else(|| panic!("{error}"))
        };
        for (key, value, words) in [
            ("hosts", json!("a"), "a list such as"),
            ("origin", json!(3), "a text in quotes"),
            ("bypass", json!("yes"), "true or false"),
            ("https", json!({ "port": 99_999 }), "at most 65535"),
            ("ttl", json!(5), "a table with keys"),
            ("health", json!({ "failures": "three" }), "a whole number"),
            ("health", json!({ "failures": -1 }), "a whole number"),
            ("key", json!({ "query": "v" }), "\"all\", \"none\", or a list of parameters"),
            ("connect_timeout_ms", json!("3 parsecs"), "milliseconds such as 3000"),
            ("set_cookie", json!("Strip"), "one of \"pass\", \"strip\", \"store\""),
            ("access", json!("all"), "\"shared\" or \"origin\""),
            ("set_cookie", json!(3), "one of the allowed values"),
        ] {
            let text = message(key, value.clone());
            assert!(text.contains(words), "{key} = {value}: {text}");
            for word in ["u64", "u32", "struct", "enum", "sequence", "variant", "map", "`"] {
                assert!(!text.contains(word), "{key} = {value}: {text}");
            }
        }
        assert_eq!(expected("missing field `name`"), None);
    }
}
