//! PURE. The labels that a parent cluster sends with its responses. The child adds them to its objects, so
//! that the parent's purges match them although the clusters share no secret.
//!
//! Invariant: every response that a following site receives has [`LABELS_HEADER`]. If it lacks the parent's
//! labels, for whatever reason, its object is *unlabelled*, and every purge of the parent matches it.
//!
//! Decided: the child hashes each label like the key of a URL. The parent's purge of a URL then has the same
//! two fences as the child's own, and starts no sweep.

use std::collections::HashSet;
use std::fmt::Write;

use http::{HeaderMap, HeaderName, HeaderValue};
use shoal_proto::limits::{LABELS_MAX, PORTABLE_LABELS_MAX};
use shoal_proto::{Labels, ObjectKey};

use super::label::variants_label;
use crate::hash::add_field;
use crate::message::hop;

/// Labels of 16 hexadecimal digits each, after [`EVERY_TAG`] if that applies. It is neither stored nor sent
/// to clients.
pub const LABELS_HEADER: HeaderName = HeaderName::from_static("shoal-labels");
const EVERY_TAG: &str = "*";
const NO_LABELS: &str = "none";
const DIGITS: usize = 16;
/// Most labels of an object, with those of its parent. Pins and compressed copies put further labels first,
/// and must not push the parent's beyond the limit.
const WITH_PARENT_MAX: usize = LABELS_MAX - 2 * PORTABLE_LABELS_MAX;
/// Most labels of a response. With its default settings, nginx refuses a head of more than 4 kB.
const SENT_MAX: usize = 128;

/// The key that stands for a parent's label, or with `None` for all unlabelled objects. No object has it.
pub fn derive_key(secret: &[u8; 32], site: &str, label: Option<u64>) -> ObjectKey {
    let mut hasher = blake3::Hasher::new_keyed(secret);
    let label = label.map(u64::to_le_bytes);
    for field in [&b"label of a parent"[..], site.as_bytes(), label.as_ref().map_or(&[], |it| it)] {
        add_field(&mut hasher, field);
    }
    ObjectKey::new(*hasher.finalize().as_bytes())
}

/// The label by which this cluster knows the label that [`derive_key`] takes.
pub fn translate(secret: &[u8; 32], site: &str, label: Option<u64>) -> u64 {
    variants_label(secret, site, &derive_key(secret, site, label))
}

/// Writes labels into a response for a region.
pub fn write(labels: &Labels, headers: &mut HeaderMap) {
    if labels.hashes.len() > SENT_MAX {
        return mark_unlabelled(headers);
    }
    let mut text = String::from(if labels.every_tag { EVERY_TAG } else { "" });
    for label in &labels.hashes {
        let _ = write!(text, "{label:016x}");
    }
    hop::set(headers, LABELS_HEADER, text);
}

/// Marks a response that a following site has received as one without the parent's labels.
pub fn mark_unlabelled(headers: &mut HeaderMap) {
    headers.insert(LABELS_HEADER, HeaderValue::from_static(NO_LABELS));
}

fn parse(value: &HeaderValue) -> Option<Labels> {
    let text = value.to_str().ok()?;
    let digits = text.strip_prefix(EVERY_TAG).unwrap_or(text);
    let (labels, rest) = digits.as_bytes().as_chunks::<DIGITS>();
    if labels.is_empty() || labels.len() > WITH_PARENT_MAX || !rest.is_empty() {
        return None;
    }
    let hashes = labels.iter().map(|it| u64::from_str_radix(str::from_utf8(it).ok()?, 16).ok());
    Some(Labels { hashes: hashes.collect::<Option<_>>()?, every_tag: digits.len() < text.len() })
}

/// Adds the labels of a response to those of its object. Does nothing at a site without a parent.
pub fn add_received(labels: &mut Labels, secret: &[u8; 32], site: &str, headers: &HeaderMap) {
    let Some(value) = headers.get(LABELS_HEADER) else { return };
    let Some(received) = parse(value) else { return add_unlabelled(labels, secret, site) };
    let mut known: HashSet<u64> = labels.hashes.iter().copied().collect();
    let translated = received.hashes.iter().map(|it| translate(secret, site, Some(*it)));
    let new: Vec<_> = translated.filter(|it| known.insert(*it)).collect();
    if !new.is_empty() && known.len() > WITH_PARENT_MAX {
        return add_unlabelled(labels, secret, site);
    }
    labels.hashes.extend(new);
    labels.every_tag |= received.every_tag;
}

/// Makes every purge of the parent match an object.
pub fn add_unlabelled(labels: &mut Labels, secret: &[u8; 32], site: &str) {
    let label = translate(secret, site, None);
    if labels.hashes.contains(&label) {
        return;
    }
    labels.hashes.insert(labels.hashes.len().min(PORTABLE_LABELS_MAX), label);
    // The last label is a tag's, since the parent's end earlier.
    labels.every_tag |= labels.hashes.len() > LABELS_MAX;
    labels.hashes.truncate(LABELS_MAX);
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::headers_tests::headers;
    use crate::keys::label;

    const SECRET: [u8; 32] = [7; 32];

    fn store(response: &HeaderMap) -> Labels {
        label::labels(&SECRET, "shop", "/a", (response, &[]))
    }

    fn send(hashes: impl IntoIterator<Item = u64>, every_tag: bool) -> HeaderMap {
        let mut response = HeaderMap::new();
        write(&Labels { hashes: hashes.into_iter().collect(), every_tag }, &mut response);
        response
    }

    fn has(labels: &Labels, label: Option<u64>) -> bool {
        labels.hashes.contains(&translate(&SECRET, "shop", label))
    }

    #[test]
    fn an_object_keeps_the_labels_of_its_response_and_of_its_renewals() {
        let stored = store(&send([1, u64::MAX], false));
        let renewed = label::validated(&stored, &SECRET, "shop", (&send([1, 2], true), &[]));
        assert!([1, 2, u64::MAX].iter().all(|it| has(&renewed, Some(*it))));
        assert!(!has(&renewed, None) && renewed.every_tag && !stored.every_tag);
        let direct = headers("shoal-labels: none");
        assert!(has(&label::validated(&stored, &SECRET, "shop", (&direct, &[])), None));
    }

    #[test]
    fn unusable_labels_make_every_purge_match() {
        let invalid = ["none", "*", "0123", "0123456789abcdeg"];
        let responses = invalid.map(|it| headers(&format!("shoal-labels: {it}")));
        for response in responses.iter().chain([&send(0..=SENT_MAX as u64, false)]) {
            assert!(has(&store(response), None), "{response:?}");
        }
        assert!(!has(&store(&HeaderMap::new()), None), "a site without a parent");
    }
}
