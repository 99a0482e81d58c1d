//! PURE. Computes how much of the byte budget an object needs: its body in whole blocks unless it is
//! a row of the catalog, its manifest and its row.
//!
//! Invariants: a charge is never less than what is written for the object, so the budget is a true
//! limit. It depends only on head and length, so it can be reserved before the first byte arrives.
//! Deleted rows that RocksDB has not compacted yet and its log are not included; [`super::catalog`]
//! bounds them.

use prost::Message;
use shoal_proto::ObjectHead;
use shoal_proto::manifest::chunk_count;
use shoal_proto::wire::v1;

/// Block size of the file system, in bytes.
pub(super) const BLOCK_BYTES: u64 = 4096;
/// The longest body that is always a row of the catalog, in bytes. Whole blocks would waste too much.
pub(super) const ROW_BODY_BYTES_MAX: u64 = 2 * BLOCK_BYTES;
/// The row, the keys of all rows, and their share of RocksDB's indexes and filters, in bytes.
const ROWS_BYTES: u64 = 256;
/// Like [`ROWS_BYTES`], but including the headers, for rows that were written before charges
/// were stored.
const OLD_ROWS_BYTES: u64 = 1024;
/// A chunk hash in the manifest, with tag and length, in bytes.
const HASH_BYTES: u64 = 34;
/// Tag and length of the missing chunks in the row, in bytes.
const BITS_BYTES: u64 = 12;
/// Fewest extents that a file system describes in one block: 340 for ext4, reduced because extents
/// may be split.
const RUNS_PER_BLOCK: u64 = 256;

/// The charge for everything except the body and its hashes. RocksDB also compresses headers, which
/// cannot be known in advance.
pub(super) fn for_head(head: &ObjectHead) -> u64 {
    // The headers are measured in place, since copying them takes longer than all the rest.
    let site = head.site.clone();
    let labels = head.labels.clone();
    let others = v1::ObjectHead::from(&ObjectHead { headers: Vec::new(), site, labels, ..*head });
    let as_field = |bytes: usize| 1 + prost::length_delimiter_len(bytes) + bytes;
    let headers: usize = head.headers.iter().map(Message::encoded_len).map(as_field).sum();
    ROWS_BYTES + (others.encoded_len() + headers) as u64
}

/// The charge for another chunk of a body of unknown length, with its hash. Only the first chunk
/// may turn out to be the whole body and a row of the catalog.
pub(super) fn for_chunk(index: u32, bytes: u64) -> u64 {
    let body = if index == 0 { in_blocks(bytes) } else { whole_blocks(bytes) };
    body.saturating_add(HASH_BYTES)
}

/// The charge for a complete object.
pub(super) fn for_object(head: &ObjectHead, length: u64) -> u64 {
    let hashes = u64::from(chunk_count(length, head.chunk_size)) * HASH_BYTES;
    in_blocks(length).saturating_add(hashes).saturating_add(for_head(head))
}

/// The charge for an object without any chunks: its manifest and one bit per chunk.
pub(super) fn for_outline(head: &ObjectHead, length: u64) -> u64 {
    let chunks = u64::from(chunk_count(length, head.chunk_size));
    for_head(head) + chunks * HASH_BYTES + for_bitmap(chunks)
}

/// The charge for tracking which chunks are present: one bit per chunk, and the blocks in which the
/// file system describes a sparse file.
pub(super) fn for_bitmap(chunks: u64) -> u64 {
    let runs = chunks.div_ceil(2);
    let leaves = runs.div_ceil(RUNS_PER_BLOCK);
    let above = u64::from(leaves > 1);
    chunks.div_ceil(8) + BITS_BYTES + (leaves + above) * BLOCK_BYTES
}

/// The charge for a chunk in a file.
pub(super) fn for_piece(bytes: u32) -> u64 {
    whole_blocks(u64::from(bytes))
}

/// The estimated charge of a row that was written before charges were stored; at least the body.
pub(super) fn for_old_row(length: u64, chunks: u32) -> u64 {
    in_blocks(length).saturating_add(u64::from(chunks) * HASH_BYTES).saturating_add(OLD_ROWS_BYTES)
}

fn in_blocks(bytes: u64) -> u64 {
    if bytes <= ROW_BODY_BYTES_MAX { bytes } else { whole_blocks(bytes) }
}

fn whole_blocks(bytes: u64) -> u64 {
    bytes.checked_next_multiple_of(BLOCK_BYTES).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use proptest::prelude::*;
    use shoal_proto::{ChunkHash, Freshness, Header, Labels, Manifest, ObjectKey};

    use super::*;

    const SIZE: u64 = shoal_proto::limits::CHUNK_BYTES_MIN as u64;

    fn head(headers: Vec<(String, Vec<u8>)>, labels: usize) -> ObjectHead {
        let header = |(name, value): (String, Vec<u8>)| Header { name, value: value.into() };
        ObjectHead {
            key: ObjectKey::new([0xff; 32]),
            site: "a-site-with-a-name".into(),
            status: 599,
            headers: headers.into_iter().map(header).collect(),
            length: None,
            chunk_size: SIZE as u32,
            freshness: Freshness {
                response_time_ms: u64::MAX,
                initial_age_ms: u64::MAX,
                lifetime_ms: u64::MAX,
                validate_always: true,
                never_stale: true,
                stale_while_revalidate_ms: u64::MAX,
                stale_if_error_ms: u64::MAX,
            },
            fence_position: u64::MAX,
            labels: Labels { hashes: vec![u64::MAX; labels], every_tag: true },
        }
    }

    proptest! {
        #[test]
        fn is_never_below_what_is_written(
            headers in prop::collection::vec(("[a-z]{1,40}", prop::collection::vec(any::<u8>(), 0..300)), 0..40),
            labels in 0usize..20,
            length in 0..20 * SIZE,
        ) {
            let head = head(headers, labels);
            let charge = for_object(&head, length);
            let mut grown = for_head(&head);
            let count = chunk_count(length, head.chunk_size);
            let whole = length / SIZE;
            grown += (0..whole).map(|index| for_chunk(index as u32, SIZE)).sum::<u64>();
            grown += if length % SIZE > 0 { for_chunk(whole as u32, length % SIZE) } else { 0 };
            let hashes = vec![ChunkHash::from_chunk(&Bytes::new()); count as usize];
            let manifest = Manifest::new(head, length, hashes).unwrap();
            let written = v1::Manifest::from(&manifest).encoded_len() as u64 + 128 + length;
            prop_assert!(charge >= written, "{charge} charged, {written} written");
            prop_assert!(grown >= charge, "{grown} as it grew, {charge} at once");
            prop_assert!(charge <= written + BLOCK_BYTES + 1024 + 40 * 24 + 20 * 12);
        }
    }

    #[test]
    fn nothing_overflows() {
        let head = head(Vec::new(), 0);
        assert!(for_object(&head, u64::MAX - 4096) >= u64::MAX - 4096);
        assert_eq!(for_chunk(1, u64::MAX), u64::MAX);
        assert!(for_old_row(5, 1) > 5);
    }
}
