//! Reads and verifies several chunks in one step of the blocking pool, ahead of their reader. A step
//! per chunk would cost two thread switches per 256 KiB.
//!
//! Decided: the socket copies these chunks. Reading them into fresh huge pages for `vmsplice` is no
//! faster, since the kernel must clear each page. Nor is reading some of them on the sender's thread.
//!
//! Nothing is reported here. The reader gets the chunks that were left out from
//! [`StoredObject::read_chunk`], which handles damage.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use futures::FutureExt;
use futures::future::{BoxFuture, ready};
use shoal_base::memory::MemoryUse;
use shoal_base::tasks;
use shoal_proto::limits::{CHUNK_BYTES_MAX, SMALL_OBJECT_BYTES_MAX};

use super::object::StoredObject;

impl StoredObject {
    /// How many chunks one call of [`StoredObject::read_ahead`] should get.
    pub fn chunks_per_read(&self) -> usize {
        (CHUNK_BYTES_MAX / self.manifest().head().chunk_size).max(1) as usize
    }

    /// Starts to read those of `indexes` that are only on disk, if there is spare memory. `are_shared`
    /// means that other readers will need them too.
    pub fn read_ahead(
        self: &Arc<Self>,
        indexes: impl Iterator<Item = u32>,
        are_shared: bool,
    ) -> BoxFuture<'static, BTreeMap<u32, Bytes>> {
        let disk = &self.shared.disk;
        let length = self.manifest().length();
        let is_on_disk =
            |index: &u32| self.has_chunk(*index) && !disk.memory.has_chunk(self.body.id(), *index);
        let indexes: Vec<u32> = if length > SMALL_OBJECT_BYTES_MAX {
            indexes.filter(is_on_disk).collect()
        } else {
            Vec::new()
        };
        if indexes.is_empty() || !self.shared.memory_level().allows_batches() {
            return ready(BTreeMap::new()).boxed();
        }
        let caches = self.is_worth_caching(are_shared);
        // Counted from now on, so that a burst of readers cannot all find spare memory.
        let promised = self.shared.memory_budget().charge(MemoryUse::Spare, CHUNK_BYTES_MAX.into());
        let object = Arc::clone(self);
        let read = move || {
            let _promised = promised;
            object.read_intact(indexes, caches)
        };
        tasks::start_blocking("store-read", read).map(Result::unwrap_or_default).boxed()
    }

    /// Reads chunks of a body that has its own file, up to the first failure. Blocks.
    fn read_intact(&self, indexes: Vec<u32>, caches: bool) -> BTreeMap<u32, Bytes> {
        let disk = &self.shared.disk;
        let Ok(read) = self.body.file.open_reader() else { return BTreeMap::new() };
        let read_one = |index| {
            let hash = self.manifest().hash(index)?;
            let chunk = read(self.manifest().chunk_length(index) as usize, self.offset(index));
            let chunk = chunk.ok().filter(|chunk| disk.checksums.verify(chunk, hash))?;
            if caches {
                disk.memory.put_chunk(self.body.id(), index, chunk.clone());
            }
            Some((index, chunk))
        };
        indexes.into_iter().map_while(read_one).collect()
    }
}
