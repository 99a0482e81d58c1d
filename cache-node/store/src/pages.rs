//! Moves hot chunks of large bodies into memory from which the kernel sends them without a copy.
//!
//! Chunks move in groups that fill a huge page, so that the kernel looks up one page instead of
//! hundreds. Their memory is counted like that of other chunks until the last user drops it.
//!
//! Copying the body for each response was half the cost of a large hit. `sendfile` is not used,
//! since bytes on disk could change after they were verified; sending from in-memory files reaches
//! only 0.6 times the speed.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use shoal_kernel::{HUGE_PAGE_BYTES, Pages};
use tokio::sync::Semaphore;

use super::buffers::Buffers;

/// Most groups; Linux allows a process 65,530 mappings.
const GROUPS_MAX: usize = 32_768;

/// Copies chunks into [`Pages`].
#[derive(Debug)]
pub(super) struct Pager {
    buffers: Buffers,
    free: Arc<Semaphore>,
}

impl Pager {
    pub(super) fn new(buffers: Buffers) -> Self {
        Self { buffers, free: Arc::new(Semaphore::new(GROUPS_MAX)) }
    }

    /// Copies a group; `None` if there are too many groups, or the mapping fails.
    pub(super) fn copy(&self, chunks: &[Bytes]) -> Option<Vec<Pages>> {
        let permit = Arc::clone(&self.free).try_acquire_owned().ok()?;
        let counted = self.buffers.count_bytes(chunks.iter().map(|chunk| chunk.len() as u64).sum());
        let copied = Pages::copy(chunks, (counted, permit));
        copied
            .inspect_err(
                |error| tracing::debug!(%error, "cannot map pages; the chunks stay on the heap"),
            )
            .ok()
    }
}

/// The chunks that share a huge page with chunk `index`.
pub(super) fn group(index: u32, chunk_size: u32) -> Range<u32> {
    let count = (HUGE_PAGE_BYTES as u32 / chunk_size.max(1)).max(1);
    let first = index / count * count;
    first..first.saturating_add(count)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_group_is_counted_until_its_last_chunk_is_dropped() {
        let buffers = Buffers::default();
        let pager = Pager { buffers: buffers.clone(), free: Arc::new(Semaphore::new(1)) };
        let mut pages =
            pager.copy(&[Bytes::from_static(b"one"), Bytes::from_static(b"two")]).unwrap();
        assert!(pager.copy(&[Bytes::from_static(b"more")]).is_none(), "the group limit is reached");
        pages.pop();
        assert_eq!((&**pages[0].bytes(), buffers.bytes()), (&b"one"[..], 6));
        drop(pages);
        assert_eq!(buffers.bytes(), 0);
        assert!(pager.copy(&[Bytes::from_static(b"more")]).is_some());
    }

    #[test]
    fn a_group_fills_a_huge_page() {
        const MIB: u32 = 1024 * 1024;
        assert_eq!((group(0, MIB), group(3, MIB)), (0..2, 2..4));
        assert_eq!(group(33, MIB / 16), 32..64);
        assert_eq!(group(5, 4 * MIB), 5..6);
    }
}
