//! Reads a part of a chunk from its file, and verifies it by the checksums of its *blocks*.
//!
//! Invariant: the checksums come from bytes in memory that were verified, or that the origin has sent.
//! Like those of [`super::checksums`], they detect damage, and are never stored or sent.

use std::sync::Arc;

use bytes::Bytes;
use shoal_base::memory::PIECE_BYTES_MIN;
use twox_hash::XxHash3_64;

use super::body::Body;
use super::page_cache::read_cached_file;
use super::shared::StoreState;

/// The unit in which a part of a chunk is verified, in bytes.
pub(super) const BLOCK_BYTES: usize = PIECE_BYTES_MIN;
/// Most bytes that are read on the caller's thread.
const CACHED_BYTES_MAX: usize = 128 * 1024;

/// The checksums of the blocks at the start of a chunk.
#[derive(Clone, Debug, Default)]
pub(super) struct BlockChecksums {
    checksums: Vec<u64>,
    /// The bytes that they cover.
    pub(super) length: usize,
}

/// Adjacent blocks of a file, with their checksums.
pub(super) struct BlockRead {
    offset: u64,
    expected: BlockChecksums,
    /// The bytes of the first block that the reader does not want.
    skipped: usize,
}

impl BlockChecksums {
    /// Adds the blocks of `data`. Only a chunk's last block may be short.
    pub(super) fn add_blocks(&mut self, data: &[u8]) {
        self.checksums.extend(data.chunks(BLOCK_BYTES).map(XxHash3_64::oneshot));
        self.length += data.len();
    }

    /// Whether `data` consists of exactly these blocks.
    pub(super) fn match_blocks(&self, data: &[u8]) -> bool {
        data.chunks(BLOCK_BYTES).map(XxHash3_64::oneshot).eq(self.checksums.iter().copied())
    }

    /// Plans to read up to `bytes_max` from offset `from` of a chunk that is at `start` in its file;
    /// `None` if no block covers that offset.
    pub(super) fn plan_read(&self, start: u64, from: usize, bytes_max: usize) -> Option<BlockRead> {
        if from >= self.length {
            return None;
        }
        let first = from / BLOCK_BYTES;
        let end = self.checksums.len().min(first + (bytes_max / BLOCK_BYTES).max(1));
        let length = self.length.min(end * BLOCK_BYTES) - first * BLOCK_BYTES;
        Some(BlockRead {
            offset: start + (first * BLOCK_BYTES) as u64,
            expected: Self { checksums: self.checksums[first..end].to_vec(), length },
            skipped: from % BLOCK_BYTES,
        })
    }
}

impl BlockRead {
    /// Returns the wanted bytes; `None` if they cannot be read, or have changed.
    pub(super) async fn read_blocks(self, shared: &StoreState, body: &Arc<Body>) -> Option<Bytes> {
        let Self { offset, expected, skipped } = self;
        let length = expected.length;
        let bodies = &shared.disk.bodies;
        let cached = (bodies.supports_cached_reads && length <= CACHED_BYTES_MAX)
            .then(|| read_cached_file(&bodies.path(body.id()), offset, length));
        let data = match cached.flatten() {
            Some(data) => Bytes::from(data),
            None => {
                let body = Arc::clone(body);
                let read =
                    move || Some(Bytes::copy_from_slice(&body.file.read_at(length, offset).ok()?));
                shared.disk_queue.run_in_turn(read).await??
            }
        };
        expected.match_blocks(&data).then(|| data.slice(skipped..))
    }
}
