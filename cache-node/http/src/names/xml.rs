//! PURE. Reads the elements of listings and sitemaps, one at a time.
//!
//! Invariants: no document type is resolved, so no entity can expand or load anything. The kept text
//! and the nesting are bounded.

use std::borrow::Cow;

use quick_xml::Reader;
use quick_xml::escape::resolve_xml_entity;
use quick_xml::events::{BytesRef, Event};

/// Most invalid sequences in a document. Each grows to three bytes.
const INVALID_MAX: usize = 1024 * 1024;
/// Longest [`XmlElement::text`], in bytes.
pub(super) const TEXT_BYTES_MAX: usize = 64 * 1024;
/// Longest [`XmlElement::path`], in bytes.
const PATH_BYTES_MAX: usize = 512;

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

/// A complete element.
#[derive(Default)]
pub(super) struct XmlElement {
    /// The names of its ancestors and its own, without namespace prefixes: `/urlset/url/loc`.
    pub(super) path: String,
    /// Its text after the last child; incomplete if `text_bytes` exceeds [`TEXT_BYTES_MAX`].
    pub(super) text: String,
    pub(super) text_bytes: usize,
    /// Whether its namespace prefix differs from its parent's, as in `<url><image:loc>`.
    pub(super) is_extension: bool,
}

impl XmlElement {
    fn add_text(&mut self, text: &str) {
        self.text_bytes += text.len();
        if self.text_bytes <= TEXT_BYTES_MAX {
            self.text.push_str(text);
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

/// An element whose end tag is still to come.
struct OpenElement {
    /// Its name with the namespace prefix.
    name: String,
    /// Where its part of the path begins.
    path_start: usize,
}

impl OpenElement {
    fn prefix(&self) -> Option<&str> {
        self.name.split_once(':').map(|(prefix, _)| prefix)
    }
}

/// The elements in the order in which they end, up to the first error. A document is complete only
/// if its root is among them. An end tag also closes the children that were left open, such as `<br>`.
pub(super) fn read_elements(document: &str) -> impl Iterator<Item = XmlElement> {
    let mut reader = Reader::from_str(document);
    reader.config_mut().expand_empty_elements = true;
    // Many generators do not escape the `&` of a query.
    reader.config_mut().allow_dangling_amp = true;
    reader.config_mut().check_end_names = false;
    reader.config_mut().allow_unmatched_ends = true;
    let (mut path, mut open) = (String::new(), Vec::<OpenElement>::new());
    std::iter::from_fn(move || {
        let mut element = XmlElement::default();
        loop {
            match reader.read_event().ok()? {
                Event::Start(tag) if path.len() + tag.name().0.len() < PATH_BYTES_MAX => {
                    let (name, path_start) = (tag.name().0.to_owned(), path.len());
                    open.push(OpenElement { name, path_start });
                    path.push('/');
                    path.push_str(tag.local_name().into_inner());
                    element = XmlElement::default();
                }
                Event::End(tag) => {
                    let Some(depth) = open.iter().rposition(|it| it.name == tag.name().0) else {
                        continue;
                    };
                    path.truncate(open.get(depth + 1).map_or(path.len(), |it| it.path_start));
                    element.path.clone_from(&path);
                    let ended = open.drain(depth..).next()?;
                    path.truncate(ended.path_start);
                    element.is_extension =
                        open.last().is_some_and(|it| it.prefix() != ended.prefix());
                    return Some(element);
                }
                Event::Text(text) => element.add_text(&text),
                Event::CData(text) => element.add_text(&text),
                Event::GeneralRef(reference) => element.add_reference(&reference),
                Event::Start(_) | Event::Eof => return None,
                _ => {}
            }
        }
    })
}
