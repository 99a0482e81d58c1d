//! PURE. SHA-256 digests in URLs and in headers. [`crate::upstream`] decides which URLs name one.

use http::HeaderName;
use sfv::{BareItem, Item};

use super::hop::HeaderLookup;

/// Headers with digests of a body, which become invalid if Shoal changes the body.
pub const DIGEST_HEADERS: [HeaderName; 4] = [
    HeaderName::from_static("content-digest"),
    HeaderName::from_static("content-md5"),
    HeaderName::from_static("digest"),
    HeaderName::from_static("repr-digest"),
];

/// A SHA-256 digest.
pub type Sha256 = [u8; 32];

/// A SHA-256 digest in a URL.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct UrlDigest {
    /// What the URL stands for.
    pub kind: DigestKind,
    /// The digest.
    pub sha256: Sha256,
}

/// What a URL with a digest stands for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DigestKind {
    /// `/v2/<name>/blobs/sha256:<hex>`.
    Blob,
    /// `/v2/<name>/manifests/sha256:<hex>`.
    Manifest,
    /// `.../blobs/sha256/ab/<hex>/data`.
    Stored,
    /// `.../lfs/objects/<hex>`.
    Lfs,
}

impl DigestKind {
    /// The kind's name in keys.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Blob => "blob",
            Self::Manifest => "manifest",
            Self::Stored => "stored",
            Self::Lfs => "lfs",
        }
    }
}

/// The SHA-256 digests of the body in the headers of a whole response, in the formats of
/// registries, model hubs and RFC 9530.
pub fn stated(head: &impl HeaderLookup) -> Vec<Sha256> {
    let text = |name| head.value(name).and_then(|value| std::str::from_utf8(value).ok());
    let listed = head.value("repr-digest").and_then(|value| {
        let digests = sfv::Parser::new(value).parse::<sfv::Dictionary>().ok()?;
        let (_, digest) = digests.into_iter().find(|(name, _)| name.as_str() == "sha-256")?;
        match digest {
            sfv::ListEntry::Item(Item { bare_item: BareItem::ByteSequence(bytes), .. }) => {
                bytes.try_into().ok()
            }
            _ => None,
        }
    });
    // The other headers describe the content without its encoding.
    let plain = |name| if is_encoded(head) { None } else { text(name) };
    let docker_digest = plain("docker-content-digest").and_then(read_prefixed);
    [listed, docker_digest, linked(head)].into_iter().flatten().collect()
}

/// The SHA-256 that `X-Linked-Etag` names for a body without a content coding.
pub(crate) fn linked(head: &impl HeaderLookup) -> Option<Sha256> {
    let tag = head.value("x-linked-etag")?;
    if is_encoded(head) {
        return None;
    }
    read_hex(std::str::from_utf8(tag).ok()?.trim_matches('"'))
}

/// Whether a response has a content coding.
pub fn is_encoded(head: &impl HeaderLookup) -> bool {
    head.value("content-encoding").is_some_and(|coding| coding != b"identity")
}

/// Reads `sha256:HEX`.
pub(crate) fn read_prefixed(reference: &str) -> Option<Sha256> {
    let hex = reference.strip_prefix("sha256")?;
    read_hex(hex.strip_prefix(':').or_else(|| hex.strip_prefix("%3A"))?)
}

/// Parses 64 lower-case hexadecimal digits.
pub(crate) fn read_hex(hex: &str) -> Option<Sha256> {
    let is_lower = !hex.bytes().any(|byte| byte.is_ascii_uppercase());
    // BLAKE3's hashes have the same length.
    let read = if is_lower { blake3::Hash::from_hex(hex).ok() } else { None };
    read.map(|hash| *hash.as_bytes())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::headers_tests::stored;

    #[test]
    fn digests_are_read_from_headers() {
        // The digest of the empty body.
        const HEX: &str = "e3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855";
        const BASE64: &str = "47DEQpj8HBSa+/TImW+5JCeuQeRkm5NMpJWZG3hSuFU=";
        let expected = read_hex(HEX).unwrap();
        let image = format!("sha256:{HEX}");
        let tag = format!("\"{HEX}\"");
        let listed = format!("sha-512=:AA==:, sha-256=:{BASE64}:");
        for (headers, count) in [
            (&[("docker-content-digest", image.as_str())][..], 1),
            (&[("x-linked-etag", &tag)], 1),
            (&[("x-linked-etag", HEX)], 1),
            (&[("x-linked-etag", "\"c0nf1g\"")], 0),
            (&[("etag", &tag)], 0),
            (&[("repr-digest", &listed)], 1),
            (&[("repr-digest", "sha-256=:AA==:")], 0),
            (&[("repr-digest", "sha-256=47DE")], 0),
            (&[("repr-digest", &listed), ("docker-content-digest", &image)], 2),
            (&[("docker-content-digest", &image), ("content-encoding", "gzip")], 0),
            (&[("repr-digest", &listed), ("content-encoding", "gzip")], 1),
            (&[("docker-content-digest", "sha512:00")], 0),
        ] {
            let found = stated(&stored(headers));
            assert_eq!(found, vec![expected; count], "{headers:?}");
        }
    }
}
