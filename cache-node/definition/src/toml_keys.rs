//! Finds and names the keys of a TOML table, for error messages.

use std::borrow::Cow;

use toml::Spanned;
use toml::de::DeValue;

/// Longest name of a key that is shown.
const KEY_CHARS_MAX: usize = 31;

/// A `[[site]]` or `[[admin.tokens]]` table as written in the file.
pub type ListTable<'a> = Spanned<DeValue<'a>>;

/// A key's name for messages. One that is longer than any real key may be a secret, and is hidden.
pub fn display_key(name: &str) -> Cow<'_, str> {
    match name.chars().count() {
        0..=KEY_CHARS_MAX => name.into(),
        count => format!("(a key of {count} characters)").into(),
    }
}

/// Removes the key whose entry covers position `at`. Returns the path to the innermost key at that
/// position, and its value.
pub fn take_key_at<'a>(
    table: &mut ListTable<'a>,
    at: usize,
) -> Option<(Vec<String>, ListTable<'a>)> {
    let covers = |start: usize, end: usize| (start..end.max(start + 1)).contains(&at);
    let mut path = Vec::new();
    let mut value = &*table;
    loop {
        let inner = match value.get_ref() {
            DeValue::Table(entries) => {
                let mut entries = entries.iter();
                let found = entries.find(|(key, value)| covers(key.span().start, value.span().end));
                path.extend(found.map(|(key, _)| key.get_ref().to_string()));
                found.map(|(_, value)| value)
            }
            DeValue::Array(items) => {
                items.iter().find(|item| covers(item.span().start, item.span().end))
            }
            _ => None,
        };
        let Some(inner) = inner else { break };
        value = inner;
    }
    let value = value.clone();
    let DeValue::Table(entries) = table.get_mut() else { return None };
    entries.remove(path.first()?.as_str());
    Some((path, value))
}
