//! The state shared by a store's handles.
//!
//! Invariants: a key changes in catalog and table together, during its turn. The table's own locks
//! are never held during disk work, so lookups never wait for the disk.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::sync::{Arc, Mutex, Weak};

use shoal_base::memory::{MemoryBudget, MemoryLevel};
use shoal_base::metrics::StoreMetrics;
use shoal_base::tasks;
use shoal_proto::{ObjectId, ObjectKey};
use tokio::sync::{broadcast, watch};

use super::body::{Body, Disk};
use super::budget::Budget;
use super::disk_queue::DiskQueue;
use super::error::{Full, Result, StoreError};
use super::file_ids::{FileId, FileIds};
use super::finish_queue::FinishQueue;
use super::lock;
use super::table::{ObjectLookup, ObjectTable};
use super::turns::CommitTurns;

/// Most loss reports that a slow receiver may fall behind before it misses some.
pub(super) const LOSSES_MAX: usize = 4096;

/// The damaged chunks of protected objects, by key and file. No set is empty.
pub(super) type DamagedChunks = Mutex<BTreeMap<(ObjectKey, FileId), BTreeSet<u32>>>;

/// Recent reads and fills of large objects.
#[derive(Debug, Default)]
pub(super) struct BulkyHistory {
    pub(super) reads: HashMap<ObjectKey, u8>,
    /// The objects that are stored at their next read.
    pub(super) kept: HashSet<ObjectKey>,
    /// The value of [`Store::written_bytes`] at which the read counts are reset.
    pub(super) reads_expire_at_bytes: u64,
    pub(super) declines_left: u32,
    /// Bytes of large objects that this node has filled for other owners, less those that it has declined.
    pub(super) foreign_bytes: u64,
}

/// The local store.
#[derive(Debug)]
pub struct Store {
    pub(super) shared: Arc<StoreState>,
}

impl Store {
    /// The node's budget for the memory of transfers. It has no limit until the node sets one.
    pub fn memory_budget(&self) -> &MemoryBudget {
        self.shared.memory_budget()
    }
}

/// The store's components.
#[derive(Debug)]
pub(super) struct StoreState {
    pub(super) dir: PathBuf,
    pub(super) disk: Arc<Disk>,
    pub(super) budget: Arc<Budget>,
    pub(super) metrics: StoreMetrics,
    pub(super) losses: broadcast::Sender<(ObjectKey, ObjectId)>,
    pub(super) file_ids: FileIds,
    pub(super) finish_queue: FinishQueue,
    /// The bytes that the store needed at its last eviction. The disk may be full below the budget.
    pub(super) full_at_bytes: AtomicU64,
    pub(super) bulky: Mutex<BulkyHistory>,
    /// Locked before the table.
    pub(super) damaged: DamagedChunks,
    pub(super) disk_queue: DiskQueue,
    pub(super) table: ObjectTable,
    pub(super) evict_turn: Arc<tokio::sync::Mutex<()>>,
    pub(super) objects_max: usize,
    pub(super) trim_from_bytes: u64,
    pub(super) keep_free_percent: u8,
    /// Set after the file system refused to free a part of a file.
    pub(super) cannot_trim: AtomicBool,
    pub(super) scrub: watch::Sender<bool>,
    pub(super) turns: CommitTurns,
    /// Bodies in use that may have a row, but no entry in the table.
    pub(super) unlisted: Mutex<Vec<Weak<Body>>>,
    /// Keeps the directory locked.
    pub(super) _lock_file: std::fs::File,
}

impl StoreState {
    pub(super) fn memory_budget(&self) -> &MemoryBudget {
        &self.disk.bodies.buffers.memory_budget
    }

    pub(super) fn memory_level(&self) -> MemoryLevel {
        self.memory_budget().level()
    }

    /// Creates a body with a number of its own, for which `bytes` are reserved.
    pub(super) fn new_body(&self, bytes: u64) -> Result<Arc<Body>> {
        let issued = self.file_ids.issue();
        let id = issued.map_err(|e| StoreError::body(&self.dir, "generate a file name", e))?;
        Ok(Body::new(id, &self.disk, &self.budget, bytes))
    }

    /// Finds an object for a reader, which then uses it. Never waits for the disk.
    pub(super) fn find(&self, key: &ObjectKey) -> Option<ObjectLookup> {
        self.table.lock_key(key).entry().map(|entry| entry.open(&self.disk, &self.budget))
    }

    /// Like [`StoreState::find`], and counts `uses`.
    pub(super) fn find_and_count(&self, key: &ObjectKey, uses: u8) -> Option<ObjectLookup> {
        let locked = self.table.lock_key(key);
        locked.add_uses(uses);
        locked.entry().map(|entry| entry.open(&self.disk, &self.budget))
    }

    /// Runs `work` on the blocking pool. It completes even if the caller is cancelled.
    pub(super) async fn run<T: Send + 'static>(
        self: &Arc<Self>,
        name: &'static str,
        work: impl FnOnce(&Arc<Self>) -> Result<T> + Send + 'static,
    ) -> Result<T> {
        let shared = Arc::clone(self);
        tasks::blocking(name, move || work(&shared)).await?
    }

    /// Records bodies in use whose rows the catalog refused to change. The table does not list
    /// them, so recovery would otherwise treat them as unused.
    pub(super) fn note_unlisted<'a>(&self, bodies: impl IntoIterator<Item = &'a Arc<Body>>) {
        let mut unlisted = lock(&self.unlisted);
        unlisted.retain(|body| body.strong_count() > 0);
        unlisted.extend(bodies.into_iter().map(Arc::downgrade));
    }

    pub(super) fn report_loss(&self, key: ObjectKey, object_id: ObjectId) {
        // Having no subscribers is not an error.
        let _ = self.losses.send((key, object_id));
    }

    /// Fails while the disk refuses writes.
    pub(super) fn check_health(&self, key: ObjectKey) -> Result<()> {
        match self.disk.catalog.health.reason() {
            Some(reason) => Err(StoreError::NotStored { key, reason }),
            None => Ok(()),
        }
    }

    pub(super) fn full(&self, needed_bytes: u64, cause: Full) -> StoreError {
        StoreError::NoRoom { path: self.dir.clone(), needed_bytes, cause }
    }
}
