//! PURE. Identifies the version of the content that a response describes.

use http::header::{IF_MODIFIED_SINCE, IF_NONE_MATCH};
use http::{HeaderMap, HeaderValue, StatusCode};
use shoal_proto::ObjectHead;

use super::parts;
use crate::message::digest::{self, Sha256};
use crate::message::hop::HeaderLookup;
use crate::message::resume::ResponseHead;

/// The validators that identify the bytes of a response.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ContentVersion {
    /// The strong entity-tag without its quotes, which some servers omit.
    pub(crate) tag: Option<Vec<u8>>,
    pub(crate) digest: Option<Sha256>,
    /// The length of the whole body.
    pub(crate) length: Option<u64>,
    /// The response is HTML, so it may be a login page.
    pub(crate) is_html: bool,
    pub(crate) has_type: bool,
}

fn strong_tag(value: &[u8]) -> Option<Vec<u8>> {
    let opaque = value.strip_prefix(b"\"").and_then(|tag| tag.strip_suffix(b"\"")).unwrap_or(value);
    let is_single_tag = !opaque.is_empty() && !opaque.contains(&b'"') && opaque != b"*";
    (is_single_tag && !value.starts_with(b"W/")).then(|| opaque.to_vec())
}

impl ContentVersion {
    pub(crate) fn new(head: &impl HeaderLookup, length: Option<u64>) -> Self {
        Self {
            tag: head.value("etag").and_then(strong_tag),
            digest: digest::stated(head).first().copied(),
            length,
            is_html: head.is_html(),
            has_type: head.has_type(),
        }
    }

    /// Whether these headers identify the body by a strong entity-tag or a digest.
    pub fn is_named_in(headers: &impl HeaderLookup) -> bool {
        Self::new(headers, None).is_named()
    }

    pub(crate) fn is_named(&self) -> bool {
        self.tag.is_some() || self.digest.is_some()
    }

    /// The version of a stored response, or of the object that it is a part of.
    pub fn from_stored(stored: &ObjectHead) -> Self {
        Self::new(stored, parts::total(stored).or(stored.length))
    }

    /// The version that a response identifies; `sent` are the conditions of its request.
    pub(crate) fn from_response(
        (status, headers, length): ResponseHead<'_>,
        sent: &HeaderMap,
    ) -> Self {
        match status {
            StatusCode::OK => Self::new(headers, length),
            StatusCode::PARTIAL_CONTENT => parts::received_range(headers, length)
                .map_or_else(Self::default, |(_, total)| Self::new(headers, Some(total))),
            // A registry repeats the digest of the request in a `304` without checking it.
            StatusCode::NOT_MODIFIED => {
                let only_tag = if sent.contains_key(IF_MODIFIED_SINCE) {
                    None
                } else {
                    sent.get(IF_NONE_MATCH)
                };
                let tag = headers.value("etag").or(only_tag.map(HeaderValue::as_bytes));
                let tag = tag.and_then(strong_tag).filter(|tag| !tag.starts_with(b"sha256:"));
                Self { tag, ..Self::default() }
            }
            _ => Self::default(),
        }
    }
}
