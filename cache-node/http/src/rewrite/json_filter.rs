//! PURE. Removes members from the objects of a streamed JSON document by overwriting them with
//! spaces. The length does not change, and the document is never held in memory.
//!
//! Invariants: at most [`HELD_BYTES_MAX`] bytes are held back; input that is not JSON passes
//! unchanged, except for text that looks like such a member.

/// Longest text from the comma before a member to the colon after its name.
const HELD_BYTES_MAX: usize = 256;

/// Overwrites the JSON members that have the given names with spaces.
#[derive(Debug)]
pub struct JsonMemberFilter {
    names: &'static [&'static str],
    /// In a string: whether the next byte is escaped.
    text: Option<bool>,
    /// Held-back bytes, starting at a comma or after an opening brace, that may turn out to be a
    /// member to remove.
    held: Option<Vec<u8>>,
    /// In the value of a removed member: how many brackets are open, and whether the following
    /// comma is removed too, because the member was the first.
    removed: Option<(u32, bool)>,
}

impl JsonMemberFilter {
    /// Removes the members with one of these names, which need no escapes.
    pub fn new(names: &'static [&'static str]) -> Self {
        Self { names, text: None, held: None, removed: None }
    }

    /// Processes the next input bytes and returns the output that is ready.
    pub fn push(&mut self, bytes: &[u8]) -> Vec<u8> {
        let mut out = Vec::with_capacity(bytes.len() + HELD_BYTES_MAX);
        for byte in bytes {
            // Characters inside strings are not JSON syntax.
            let mark = if self.text.is_some() { b' ' } else { *byte };
            self.text = match (self.text, byte) {
                (None, b'"') => Some(false),
                (None, _) | (Some(false), b'"') => None,
                (Some(escaped), _) => Some(*byte == b'\\' && !escaped),
            };
            match self.removed {
                Some((depth, with_comma)) => self.blank(depth, with_comma, mark, &mut out),
                None => self.copy(mark, *byte, &mut out),
            }
        }
        out
    }

    /// Returns the bytes that are still held back at the end of the input.
    pub fn finish(&mut self) -> Vec<u8> {
        self.held.take().unwrap_or_default()
    }

    /// Replaces a byte of a removed value, or copies the one that ends the value.
    fn blank(&mut self, depth: u32, with_comma: bool, mark: u8, out: &mut Vec<u8>) {
        self.removed = match mark {
            b'{' | b'[' => Some((depth + 1, with_comma)),
            b'}' | b']' if depth > 0 => Some((depth - 1, with_comma)),
            b',' if depth == 0 && with_comma => None,
            b',' | b'}' | b']' if depth == 0 => {
                self.removed = None;
                return self.copy(mark, mark, out);
            }
            _ => self.removed,
        };
        out.push(b' ');
        if self.removed.is_none() {
            // The next member is the first one now.
            self.held = Some(Vec::new());
        }
    }

    fn copy(&mut self, mark: u8, byte: u8, out: &mut Vec<u8>) {
        if mark == b':' && self.holds_name() {
            let held = self.finish();
            out.resize(out.len() + held.len() + 1, b' ');
            self.removed = Some((0, !held.starts_with(b",")));
            return;
        }
        let is_full = self.held.as_ref().is_some_and(|held| held.len() >= HELD_BYTES_MAX);
        if is_full || b"{}[],:".contains(&mark) {
            out.extend(self.finish());
        }
        match (mark, &mut self.held) {
            (b',', _) => self.held = Some(vec![byte]),
            (_, Some(held)) => held.push(byte),
            (_, None) => out.push(byte),
        }
        if mark == b'{' {
            self.held = Some(Vec::new());
        }
    }

    /// Whether the held-back bytes are the name of a member to remove.
    fn holds_name(&self) -> bool {
        let held = self.held.as_deref().unwrap_or_default();
        let name = held.strip_prefix(b",").unwrap_or(held).trim_ascii();
        let name = name.strip_prefix(b"\"").and_then(|name| name.strip_suffix(b"\""));
        name.is_some_and(|name| self.names.iter().any(|known| known.as_bytes() == name))
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use serde_json::Value;

    use super::*;

    const NAMES: &[&str] = &["xetHash", "xetEnabled"];

    fn blanked(text: &str, piece: usize) -> String {
        let mut blanker = JsonMemberFilter::new(NAMES);
        let mut out = Vec::new();
        for bytes in text.as_bytes().chunks(piece) {
            out.extend(blanker.push(bytes));
        }
        out.extend(blanker.finish());
        String::from_utf8(out).unwrap()
    }

    #[test]
    fn member_is_removed_with_one_comma() {
        for (text, expected) in [
            (r#"{"xetHash":"a"}"#, "{}"),
            (r#"{"xetHash":"a","b":1}"#, r#"{"b":1}"#),
            (r#"{"b":1,"xetHash":"a,}\"\\"}"#, r#"{"b":1}"#),
            (r#"{"b":1, "xetHash" : {"c":[1,"]"]} , "d":2}"#, r#"{"b":1,"d":2}"#),
            (r#"{"xetHash":1,"xetEnabled":true,"b":null}"#, r#"{"b":null}"#),
            (r#"[{"xetEnabled":true},{"b":"xetHash"}]"#, r#"[{},{"b":"xetHash"}]"#),
            (r#"["b","xetHash","c"]"#, r#"["b","xetHash","c"]"#),
            (r#"{"b":"\",\"xetHash\":1"}"#, r#"{"b":"\",\"xetHash\":1"}"#),
            (r#"{"xetHashes":1,"xet":2}"#, r#"{"xetHashes":1,"xet":2}"#),
        ] {
            for piece in [1, 2, 7, 1000] {
                let out = blanked(text, piece);
                assert_eq!((out.len(), out.replace(' ', "")), (text.len(), expected.into()));
            }
        }
    }

    fn removed(value: Value) -> Value {
        match value {
            Value::Array(members) => members.into_iter().map(removed).collect(),
            Value::Object(members) => {
                let kept = members.into_iter().filter(|(name, _)| !NAMES.contains(&name.as_str()));
                Value::Object(kept.map(|(name, value)| (name, removed(value))).collect())
            }
            other => other,
        }
    }

    fn documents() -> impl Strategy<Value = Value> {
        let text = "xetHash|xetEnabled|[a\",:{}\\\\ ]{0,4}";
        let leaf = prop_oneof![any::<bool>().prop_map(Value::from), text.prop_map(Value::from)];
        leaf.prop_recursive(4, 32, 4, move |inner| {
            let members = proptest::collection::btree_map(text, inner.clone(), 0..4);
            prop_oneof![
                proptest::collection::vec(inner, 0..4).prop_map(Value::from),
                members.prop_map(|members| Value::Object(members.into_iter().collect())),
            ]
        })
    }

    proptest! {
            #[test]
            fn the_rest_of_any_document_stays(value in documents(), piece in 1_usize..40, pretty: bool) {
                let text = if pretty {
    serde_json::to_string_pretty(&value).unwrap()
    } else {
    value.to_string()
    };
                let out = blanked(&text, piece);
                prop_assert_eq!(out.len(), text.len());
                prop_assert_eq!(serde_json::from_str::<Value>(&out).unwrap(), removed(value));
            }
        }
}
