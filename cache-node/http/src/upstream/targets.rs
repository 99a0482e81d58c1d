//! PURE. Reads the parts of request targets that several kinds of upstreams need.

use crate::message::digest::{DigestKind, UrlDigest, read_hex};

/// A target as the most lenient server reads it: decoded, and in lower case.
pub(super) fn decode_leniently(target: &str) -> String {
    percent_encoding::percent_decode_str(target).decode_utf8_lossy().to_ascii_lowercase()
}

/// The segments of a path, if no server could resolve it to another path.
pub(crate) fn plain_segments(path: &str) -> Option<Vec<&str>> {
    let segments: Vec<_> = path.split('/').skip(1).collect();
    let is_odd = |segment: &&str| matches!(*segment, "" | "." | "..");
    (!path.contains(['\\', ';']) && !segments.iter().any(is_odd)).then_some(segments)
}

/// Splits a target into its path and the names of its query parameters.
pub(crate) fn split_query(target: &str) -> (&str, impl Iterator<Item = &str>) {
    let path = target.split_once('?').map_or(target, |(path, _)| path);
    (path, list_parameters(target).map(|(name, _)| name))
}

/// The names and values of a target's query parameters, as they are spelled.
pub(crate) fn list_parameters(target: &str) -> impl Iterator<Item = (&str, &str)> {
    let query = target.split_once('?').map_or("", |(_, query)| query);
    let pairs = query.split('&').filter(|pair| !pair.is_empty());
    pairs.map(|pair| pair.split_once('=').unwrap_or((pair, "")))
}

/// The digest in the path of a git-lfs object, or of a blob in a registry's own storage.
pub(super) fn find_storage_digest(path: &str) -> Option<UrlDigest> {
    let segments: Vec<_> = path.split('/').skip(1).collect();
    let (kind, hex) = match segments[..] {
        [.., "blobs", "sha256", first, hex, "data"] if hex.starts_with(first) => {
            (DigestKind::Stored, hex)
        }
        [.., above, "objects", hex] if above == "lfs" || above.ends_with("-lfs") => {
            (DigestKind::Lfs, hex)
        }
        _ => return None,
    };
    Some(UrlDigest { kind, sha256: read_hex(hex)? })
}
