//! Opens and closes a [`Store`], and looks up and refreshes its objects.

use std::sync::Arc;
use std::time::Duration;

use shoal_base::metrics::{ResponseSource, StoreMetrics};
use shoal_base::tasks;
use shoal_proto::{Manifest, ObjectHead, ObjectKey};
use tokio::sync::watch;

use super::config::StoreConfig;
use super::error::Result;
use super::memory::CachedManifest;
use super::object::{Hit, StoredObject};
use super::shared::{Store, StoreState};
use super::sizing::Sizing;
use super::table::TableEntry;
use super::{borrowed, charge, recover, room, write_recovery};

/// Most attempts of a lookup whose object changes meanwhile.
const LOOKUPS_MAX: usize = 4;
/// How long [`Store::close`] waits until space is freed.
const CLOSE_DEADLINE: Duration = Duration::from_secs(10);

impl Store {
    /// Opens the store, as `StoreWriter::open` describes.
    pub(crate) async fn open_sized(
        config: StoreConfig,
        sizing: Sizing,
        metrics: StoreMetrics,
    ) -> Result<Arc<Self>> {
        let open = move || recover::open(&config, sizing, metrics);
        let (shared, scrub) = tasks::blocking("store-open", open).await??;
        let shared = Arc::new(shared);
        scrub.run(&shared);
        write_recovery::spawn_recovery(&shared);
        room::spawn_keep_free(&shared);
        Ok(Arc::new(Self { shared }))
    }

    /// Returns the object stored under `key` and counts a use. Waits for the disk only if the
    /// manifest is not in memory. A damaged object is dropped and not returned.
    pub async fn get(&self, key: &ObjectKey) -> Option<Arc<StoredObject>> {
        self.open_object(key, true).await
    }

    /// Like [`Store::get`], for the node's own work, and for requests that have already counted as a use.
    pub async fn get_uncounted(&self, key: &ObjectKey) -> Option<Arc<StoredObject>> {
        self.open_object(key, false).await
    }

    async fn open_object(&self, key: &ObjectKey, is_use: bool) -> Option<Arc<StoredObject>> {
        for attempt in 0..LOOKUPS_MAX {
            let Some(found) = self.shared.find_and_count(key, u8::from(is_use && attempt == 0))
            else {
                return self.find_borrowed(key, is_use);
            };
            let mut described = self.shared.find_cached_manifest(key, found.version);
            if described.is_none() {
                let key = *key;
                let found = found.clone();
                let load = move |shared: &Arc<StoreState>| shared.load(&key, &found);
                let loaded = self.shared.run("store-load", load).await.inspect_err(
                    |error| tracing::warn!(%key, %error, "a stored object could not be loaded"),
                );
                described = loaded.ok()?;
            }
            if let Some(described) = described {
                return Some(StoredObject::from_lookup(Arc::clone(&self.shared), described, found));
            }
        }
        None
    }

    /// Returns an object from memory if it has one chunk, is cached with its manifest, and `wanted`
    /// accepts its head. Counts a use only in that case. Never blocks, not even other callers.
    pub fn hit(&self, key: &ObjectKey, wanted: impl FnOnce(&ObjectHead) -> bool) -> Option<Hit> {
        let locked = self.shared.table.lock_key(key);
        let Some(entry) = locked.entry() else { return self.hit_borrowed(key, wanted) };
        let file = entry.absent.is_none().then_some(entry.file)?;
        let (described, body) = self.shared.disk.memory.whole(file)?;
        if !wanted(described.manifest.head()) {
            return None;
        }
        locked.add_uses(1);
        Some(Hit { described, body, source: ResponseSource::Memory })
    }

    /// Replaces a stored object's headers and freshness, and thus its manifest.
    ///
    /// # Errors
    /// [`StoreError::NotFound`] if this object is no longer stored under its key;
    /// [`StoreError::NoRoom`] if there is no room for longer headers.
    pub(crate) async fn refresh(&self, manifest: Manifest) -> Result<Arc<StoredObject>> {
        let head = manifest.head();
        let length = manifest.length();
        let more = |entry: TableEntry<'_>| {
            let charge_bytes = match entry.pieces_bytes() {
                Some(pieces_bytes) => charge::for_outline(head, length) + pieces_bytes,
                None => charge::for_object(head, length),
            };
            charge_bytes.saturating_sub(entry.bytes())
        };
        let growth_bytes = self.shared.table.lock_key(&head.key).entry().map_or(0, more);
        let growth = self.shared.reserve(growth_bytes).await?;
        let manifest = borrowed::detach_headers(&manifest);
        let renew = move |shared: &Arc<StoreState>| {
            let described = CachedManifest::new(manifest);
            let found = shared.renew(&described, growth)?;
            Ok(StoredObject::from_lookup(Arc::clone(shared), described, found))
        };
        self.shared.run("store-refresh", renew).await
    }

    /// Like [`Store::refresh`], for an object that may be borrowed.
    ///
    /// # Errors
    /// As [`Store::refresh`].
    pub(crate) async fn refresh_object(
        &self,
        object: &StoredObject,
        manifest: Manifest,
    ) -> Result<Arc<StoredObject>> {
        let borrowed = if self.locate(&manifest.head().key).is_none() {
            object.borrowed.as_ref()
        } else {
            None
        };
        match borrowed {
            Some(chunks) => Ok(self
                .shared
                .keep_borrowed(borrowed::detach_headers(&manifest), Arc::clone(chunks))),
            None => self.refresh(manifest).await,
        }
    }

    /// Stores the *mark*, a number that the caller chooses. If a later process reads this mark, all
    /// removals before this call are durable.
    ///
    /// # Errors
    /// When the disk write fails.
    pub async fn set_mark(&self, mark: u64) -> Result<()> {
        let set = move |shared: &Arc<StoreState>| {
            // An object that is being evicted is no longer listed, but still has its row.
            drop(shared.turns.wait_for_all());
            shared.disk.catalog.set_mark(mark)
        };
        self.shared.run("store-mark", set).await
    }

    /// Lowers the mark to `upto` if it is higher, before further objects are stored. Must not be
    /// called concurrently with [`Store::set_mark`].
    ///
    /// # Errors
    /// When the disk write fails.
    pub async fn lower_mark(&self, upto: u64) -> Result<()> {
        self.shared.run("store-mark", move |shared| shared.disk.catalog.lower_mark(upto)).await
    }

    /// Returns the number stored by [`Store::set_mark`]; 0 if there is none.
    ///
    /// # Errors
    /// When the disk read fails.
    pub async fn mark(&self) -> Result<u64> {
        self.shared.run("store-mark", |shared| shared.disk.catalog.mark()).await
    }

    /// Why the store currently accepts no objects; `None` while it works. Stored objects stay
    /// readable either way.
    pub fn refusal(&self) -> watch::Receiver<Option<String>> {
        self.shared.disk.catalog.health.watch()
    }

    /// Writes everything to disk and waits until space is freed, for a graceful shutdown. Without
    /// this call, only a power failure can lose finished objects.
    pub async fn close(&self) {
        let flushed = self.shared.run("store-close", |shared| {
            shared.disk.reclaim_waiting();
            shared.disk.pack.sync().and(shared.disk.catalog.flush())
        });
        if let Err(error) = flushed.await {
            tracing::warn!(%error, "the store was not flushed");
        }
        if !self.shared.disk.background.shutdown(CLOSE_DEADLINE).await {
            tracing::warn!("the space of dropped bodies will be freed at the next start");
        }
    }
}

#[cfg(test)]
impl Store {
    pub(crate) async fn open(config: StoreConfig, metrics: StoreMetrics) -> Result<Arc<Self>> {
        Self::open_sized(config, Sizing::default(), metrics).await
    }
}
