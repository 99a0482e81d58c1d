//! Handles damaged chunks. An ordinary object is dropped, since it can be fetched again. A protected
//! one stays, because its other chunks may be the last copies, and is mended chunk by chunk.
//!
//! The list of damaged chunks is only in memory. After a restart, readers and [`Store::verify`] find
//! them again.

use std::sync::Arc;

use bytes::Bytes;
use shoal_proto::ObjectKey;

use super::error::Result;
use super::shared::StoreState;
use super::{FileId, Store, StoredObject, lock};

impl Store {
    /// The keys of the protected objects that are known to have damaged chunks.
    pub fn list_damaged(&self) -> Vec<ObjectKey> {
        let table = &self.shared.table;
        let mut damaged = lock(&self.shared.damaged);
        damaged.retain(|(key, file), _| {
            table.lock_key(key).entry().is_some_and(|entry| entry.file == *file)
        });
        let keys = damaged.keys().map(|(key, _)| *key);
        keys.filter(|key| table.lock_key(key).entry().is_some_and(|entry| entry.is_protected))
            .collect()
    }

    /// Whether the object under `key` is known to have damaged chunks. Never waits.
    pub fn is_damaged(&self, key: &ObjectKey) -> bool {
        let file = self.shared.table.lock_key(key).entry().map(|entry| entry.file);
        file.is_some_and(|file| lock(&self.shared.damaged).contains_key(&(*key, file)))
    }
}

impl StoredObject {
    /// The chunks that are known to be damaged. [`StoredObject::put_chunk`] mends them.
    pub fn damaged_chunks(&self) -> Vec<u32> {
        let damaged = lock(&self.shared.damaged);
        damaged.get(&self.damage_key()).into_iter().flatten().copied().collect()
    }

    /// Whether a chunk is known to be damaged.
    pub fn is_chunk_damaged(&self, index: u32) -> bool {
        lock(&self.shared.damaged).get(&self.damage_key()).is_some_and(|it| it.contains(&index))
    }

    /// Records that a chunk is damaged, or drops the object. Blocks.
    pub(super) fn note_damage(&self, index: u32, reason: &str) {
        let shared = &self.shared;
        let (key, file) = self.damage_key();
        if !shared.is_mendable(&key, file) {
            shared.drop_damaged(&key, file);
        } else if !lock(&shared.damaged).entry((key, file)).or_default().insert(index) {
            return;
        }
        shared.metrics.corrupt_chunks.inc();
        tracing::warn!(%key, chunk = index, %file, reason, "damaged chunk on disk");
    }

    /// Overwrites a damaged chunk with verified data.
    pub(super) async fn mend_chunk(&self, index: u32, data: Bytes) -> Result<()> {
        let object = self.clone();
        let mend = move |shared: &Arc<StoreState>| {
            let file = &object.body.file;
            file.write_at(&data, object.offset(index)).and_then(|()| file.sync())?;
            let mut damaged = lock(&shared.damaged);
            let key = object.damage_key();
            let mut chunks = damaged.remove(&key).unwrap_or_default();
            chunks.remove(&index);
            if !chunks.is_empty() {
                damaged.insert(key, chunks);
            }
            Ok(())
        };
        self.shared.run("store-mend", mend).await
    }

    fn damage_key(&self) -> (ObjectKey, FileId) {
        (self.manifest().head().key, self.body.id())
    }
}
