//! PURE. Reads elements by name from the flat XML of listings and sitemaps. It resolves no document
//! type, so no entity can expand or load anything.

use std::borrow::Cow;

/// Most invalid sequences in a document. Each grows to three bytes.
const INVALID_MAX: usize = 1024 * 1024;

/// The text of a document; `None` if much of it is not UTF-8.
pub(super) fn decode(body: &[u8]) -> Option<Cow<'_, str>> {
    body.utf8_chunks().nth(INVALID_MAX).is_none().then(|| String::from_utf8_lossy(body))
}

/// The contents of the complete elements called `name`, which must not contain one another.
pub(super) fn elements<'a>(text: &'a str, name: &str) -> impl Iterator<Item = &'a str> + use<'a> {
    let (start, end, mut rest) = (format!("<{name}"), format!("</{name}>"), text);
    std::iter::from_fn(move || {
        loop {
            rest = rest.split_once(&start)?.1;
            if !rest.starts_with(['>', ' ', '\t', '\r', '\n']) {
                continue;
            }
            let (attributes, content) = rest.split_once('>')?;
            if attributes.ends_with('/') {
                rest = content;
                continue;
            }
            let (content, after) = content.split_once(&end)?;
            rest = after;
            return Some(content);
        }
    })
}

/// The text of the first element called `name`.
pub(super) fn find_text(text: &str, name: &str) -> Option<String> {
    elements(text, name).next().map(read_text)
}

/// The text that an element's content stands for.
pub(super) fn read_text(content: &str) -> String {
    let literal = content.trim().strip_prefix("<![CDATA[").and_then(|it| it.strip_suffix("]]>"));
    literal.map_or_else(|| unescape(content), str::to_owned)
}

fn unescape(text: &str) -> String {
    let mut parts = text.split('&');
    let mut plain = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        let known = part.split_once(';').and_then(|(name, rest)| Some((read_entity(name)?, rest)));
        let (first, rest) = known.unwrap_or(('&', part));
        plain.push(first);
        plain.push_str(rest);
    }
    plain
}

fn read_entity(name: &str) -> Option<char> {
    match name {
        "amp" => Some('&'),
        "apos" => Some('\''),
        "gt" => Some('>'),
        "lt" => Some('<'),
        "quot" => Some('"'),
        _ => char::from_u32(match name.strip_prefix("#x") {
            Some(hex) => u32::from_str_radix(hex, 16).ok()?,
            None => name.strip_prefix('#')?.parse().ok()?,
        }),
    }
}
