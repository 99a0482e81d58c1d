//! PURE. Reads the tags of sitemaps and the elements of listings, one at a time.
//!
//! Invariants: no document type is resolved, so no entity can expand or load anything. The kept text
//! and the nesting are bounded.

use std::borrow::Cow;

use quick_xml::Reader;
use quick_xml::escape::resolve_xml_entity;
use quick_xml::events::{BytesRef, Event};

/// Most invalid sequences in a document. Each grows to three bytes.
const INVALID_MAX: usize = 1024 * 1024;
/// Longest [`XmlText::kept`], in bytes.
pub(super) const TEXT_BYTES_MAX: usize = 64 * 1024;
/// Longest [`XmlElement::path`], in bytes.
const PATH_BYTES_MAX: usize = 512;
/// Most start tags without an end tag: two for each entry of the largest sitemap.
pub(super) const OPEN_TAGS_MAX: usize = 100_000;

/// The text of a document in UTF-8 or UTF-16; `None` if much of it is neither.
pub(super) fn decode(body: &[u8]) -> Option<Cow<'_, str>> {
    let read_unit: fn([u8; 2]) -> u16 = match body {
        [0xff, 0xfe, ..] | [_, 0, ..] => u16::from_le_bytes,
        [0xfe, 0xff, ..] | [0, _, ..] => u16::from_be_bytes,
        _ => {
            let is_text = body.utf8_chunks().nth(INVALID_MAX).is_none();
            return is_text.then(|| String::from_utf8_lossy(body));
        }
    };
    let units = body.as_chunks::<2>().0.iter().copied().map(read_unit);
    char::decode_utf16(units).collect::<Result<String, _>>().ok().map(Cow::Owned)
}

/// The text between two tags.
#[derive(Default)]
pub(super) struct XmlText {
    /// Incomplete if `bytes` exceeds [`TEXT_BYTES_MAX`].
    pub(super) kept: String,
    pub(super) bytes: usize,
}

impl XmlText {
    fn add_text(&mut self, text: &str) {
        self.bytes += text.len();
        if self.bytes <= TEXT_BYTES_MAX {
            self.kept.push_str(text);
        }
    }

    fn add_reference(&mut self, reference: &BytesRef<'_>) {
        if let Ok(Some(character)) = reference.resolve_char_ref() {
            self.add_text(character.encode_utf8(&mut [0; 4]));
        } else if let Some(text) = resolve_xml_entity(reference) {
            self.add_text(text);
        } else {
            self.add_text("&");
            self.add_text(reference);
            self.add_text(";");
        }
    }
}

/// A start or end tag.
pub(super) struct XmlTag {
    /// The name with its namespace prefix.
    pub(super) name: String,
    pub(super) is_end: bool,
    /// The text since the tag before.
    pub(super) text: XmlText,
}

impl XmlTag {
    pub(super) fn local_name(&self) -> &str {
        self.name.split_once(':').map_or(&self.name, |(_, name)| name)
    }
}

/// The tags up to the first syntax error, whether they are balanced or not.
pub(super) fn read_tags(document: &str) -> impl Iterator<Item = XmlTag> {
    let mut reader = Reader::from_str(document);
    let config = reader.config_mut();
    config.expand_empty_elements = true;
    config.check_end_names = false;
    config.allow_unmatched_ends = true;
    // Many generators do not escape the `&` of a query.
    config.allow_dangling_amp = true;
    let mut open = 0_usize;
    std::iter::from_fn(move || {
        let mut text = XmlText::default();
        loop {
            match reader.read_event().ok()? {
                Event::Start(tag) if open < OPEN_TAGS_MAX => {
                    open += 1;
                    return Some(XmlTag { name: tag.name().0.to_owned(), is_end: false, text });
                }
                Event::End(tag) => {
                    open = open.saturating_sub(1);
                    return Some(XmlTag { name: tag.name().0.to_owned(), is_end: true, text });
                }
                Event::Text(piece) => text.add_text(&piece),
                Event::CData(piece) => text.add_text(&piece),
                Event::GeneralRef(reference) => text.add_reference(&reference),
                Event::Start(_) | Event::Eof => return None,
                _ => {}
            }
        }
    })
}

/// A complete element.
pub(super) struct XmlElement {
    /// The names of its ancestors and its own, without namespace prefixes: `/List/Contents/Key`.
    pub(super) path: String,
    /// Its text after the last child.
    pub(super) text: XmlText,
}

/// The elements in the order in which they end, up to the first error or unbalanced tag. A document
/// is complete only if its root is among them.
pub(super) fn read_elements(document: &str) -> impl Iterator<Item = XmlElement> {
    let mut tags = read_tags(document);
    let mut path = String::new();
    std::iter::from_fn(move || {
        loop {
            let tag = tags.next()?;
            let name = tag.local_name();
            if tag.is_end {
                let parent_bytes = path.strip_suffix(name)?.strip_suffix('/')?.len();
                let element = XmlElement { path: path.clone(), text: tag.text };
                path.truncate(parent_bytes);
                return Some(element);
            }
            if path.len() + name.len() >= PATH_BYTES_MAX || name.contains('/') {
                return None;
            }
            path.extend(["/", name]);
        }
    })
}
