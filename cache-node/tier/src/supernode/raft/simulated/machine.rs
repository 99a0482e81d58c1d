//! The state machine of a simulated super-node: the real index over a database in memory. The disk
//! is simulated as the last snapshot and the later write batches, of which a crash keeps a prefix.
//! As in production, applied changes and their position are in the same batch.

use std::io;
use std::sync::Arc;

use futures::{Stream, StreamExt};
use openraft::RaftSnapshotBuilder;
use openraft::storage::{EntryResponder, RaftStateMachine, Snapshot};
use parking_lot::{Mutex, MutexGuard};
use rocksdb::{DB, Env, IteratorMode, Options, WriteBatch};
use shoal_proto::wire::v1;

use super::super::disk::to_io_error;
use super::super::founding::first_fence;
use super::super::machine::ApplyGroup;
use super::super::wire::{LogId, Meta, StoredMembers, meta_from_wire, meta_to_wire};
use super::log::{LogDisk, facts};
use super::{Observer, SimRaftSetup, Types, node};
use crate::supernode::index::{COLUMN_FAMILIES, Index, TrackedDb, descriptors};
use crate::supernode::sim::planted::PlantedBug;
use crate::supernode::sim::rng::SimRng;

/// Most entries of one write batch. The actual number is random, so that groups differ between
/// replicas.
const GROUP_ENTRIES_MAX: u64 = 8;
/// The memory of a database, in bytes.
const MEMTABLE_BYTES: usize = 1024 * 1024;
const ARENA_BYTES: usize = 16 * 1024;
/// The column family of the fences.
const FENCES: &str = "fences";

type SnapshotOf = openraft::alias::SnapshotOf<Types, Arc<SimSnapshot>>;
type IndexRow = (usize, Box<[u8]>, Box<[u8]>);

/// A complete state: the applied position, and every row with the number of its column family.
pub(in crate::supernode) struct SimSnapshot {
    pub(super) applied: v1::AppliedState,
    pairs: Vec<IndexRow>,
}

struct StateImage {
    base: Option<Arc<SimSnapshot>>,
    batches: Vec<(Vec<u8>, v1::AppliedState)>,
    synced: usize,
    rng: SimRng,
}

/// The disk, which outlives its super-node's processes.
#[derive(Clone)]
pub(in crate::supernode) struct StateDisk(Arc<Mutex<StateImage>>);

impl StateDisk {
    /// An empty disk.
    pub(in crate::supernode) fn new(rng: SimRng) -> Self {
        let (base, batches) = Default::default();
        Self(Arc::new(Mutex::new(StateImage { base, batches, synced: 0, rng })))
    }

    /// Creates the disk of a founder whose log begins after a term and a position.
    pub(in crate::supernode) fn founded(
        rng: SimRng,
        id: u64,
        term: u64,
        index: u64,
    ) -> io::Result<Self> {
        let db = empty()?;
        let state = Index::open(Arc::clone(&db)).map_err(to_io_error)?;
        let mut batch = WriteBatch::default();
        state.apply(&[(index, first_fence())], &mut batch).map_err(to_io_error)?;
        db.write(batch).map_err(to_io_error)?;
        let at = Some(v1::LogId { term, index });
        let configs = vec![v1::NodeIds { node_ids: vec![id] }];
        let membership = v1::Membership { configs, nodes: [(id, node(id))].into() };
        let applied = v1::AppliedState {
            last_log_id: at,
            membership_log_id: at,
            membership: Some(membership),
        };
        let disk = Self::new(rng);
        disk.lock().base = Some(Arc::new(SimSnapshot { applied, pairs: pairs(&db)? }));
        Ok(disk)
    }

    /// Takes a snapshot of the disk, as a new disk.
    pub(in crate::supernode) fn copy(&self) -> Self {
        let StateImage { base, batches, synced, rng } = &*self.lock();
        let base = base.clone();
        let batches = batches.clone();
        let rng = rng.fork("copy", 0);
        Self(Arc::new(Mutex::new(StateImage { base, batches, synced: *synced, rng })))
    }

    fn lock(&self) -> MutexGuard<'_, StateImage> {
        self.0.lock()
    }

    /// Simulates a power failure. `torn` plants a bug: the position survives without its changes.
    pub(in crate::supernode) fn crash(&self, torn: bool) {
        let mut image = self.lock();
        let synced = image.synced;
        let all = image.batches.len();
        let kept = synced + image.rng.below((all - synced) as u64 + 1) as usize;
        if torn && kept < all {
            let applied = image.batches[kept].1.clone();
            image.batches.truncate(kept);
            image.batches.push((WriteBatch::default().data().to_vec(), applied));
        } else {
            image.batches.truncate(kept);
        }
        image.synced = image.batches.len();
    }

    /// The position of the snapshot on this disk.
    pub(in crate::supernode) fn snapshot(&self) -> u64 {
        self.lock().base.as_ref().map_or(0, |base| position(&base.applied))
    }
}

fn position(applied: &v1::AppliedState) -> u64 {
    applied.last_log_id.map_or(0, |id| id.index)
}

fn options() -> io::Result<Options> {
    let mut options = Options::default();
    options.set_env(&Env::mem_env().map_err(to_io_error)?);
    options.create_if_missing(true);
    options.create_missing_column_families(true);
    options.set_write_buffer_size(MEMTABLE_BYTES);
    options.set_arena_block_size(ARENA_BYTES);
    // Otherwise RocksDB starts threads to open table files, of which there are none.
    options.set_max_file_opening_threads(1);
    options.set_stats_dump_period_sec(0);
    options.set_stats_persist_period_sec(0);
    options.set_log_level(rocksdb::LogLevel::Fatal);
    Ok(options)
}

fn empty() -> io::Result<Arc<TrackedDb>> {
    let options = options()?;
    Ok(TrackedDb::new(
        DB::open_cf_descriptors(&options, "/sim", descriptors(&options)).map_err(to_io_error)?,
    ))
}

fn open(image: &StateImage) -> io::Result<Arc<TrackedDb>> {
    let db = empty()?;
    if let Some(base) = &image.base {
        load(&db, base, None)?;
    }
    for (batch, _) in &image.batches {
        db.write(WriteBatch::from_data(batch)).map_err(to_io_error)?;
    }
    Ok(db)
}

fn load(db: &DB, contents: &SimSnapshot, without: Option<&str>) -> io::Result<()> {
    let mut batch = WriteBatch::default();
    for (number, key, value) in &contents.pairs {
        let name = COLUMN_FAMILIES[*number];
        if without != Some(name) {
            batch.put_cf(family(db, name)?, key, value);
        }
    }
    db.write(batch).map_err(to_io_error)
}

fn family<'a>(db: &'a DB, name: &str) -> io::Result<&'a rocksdb::ColumnFamily> {
    db.cf_handle(name).ok_or_else(|| io::Error::other("a family is missing"))
}

fn pairs(db: &DB) -> io::Result<Vec<IndexRow>> {
    let mut all = Vec::new();
    for (number, name) in COLUMN_FAMILIES.iter().enumerate() {
        for item in db.iterator_cf(family(db, name)?, IteratorMode::Start) {
            let (key, value) = item.map_err(to_io_error)?;
            all.push((number, key, value));
        }
    }
    Ok(all)
}

struct SimState {
    disk: StateDisk,
    index: Arc<Index>,
    applied: Mutex<v1::AppliedState>,
}

/// Returns a hash of the whole index.
pub(super) fn digest(db: &DB) -> u64 {
    let mut hasher = blake3::Hasher::new();
    for (number, key, value) in pairs(db).unwrap_or_default() {
        hasher.update(&(number as u64).to_le_bytes());
        hasher.update(&(key.len() as u64).to_le_bytes());
        hasher.update(&key);
        hasher.update(&(value.len() as u64).to_le_bytes());
        hasher.update(&value);
    }
    let first = hasher.finalize().as_bytes().first_chunk::<8>().copied().unwrap_or_default();
    u64::from_le_bytes(first)
}

type AppliedCallback = Box<dyn Fn(u64) + Send + Sync>;

/// The state machine of one process.
pub(super) struct SimStateMachine {
    state: Arc<SimState>,
    meta: Meta,
    log: LogDisk,
    report: AppliedCallback,
    host: u64,
    observer: Arc<dyn Observer>,
    planted: Option<PlantedBug>,
}

/// Reads a state machine from outside.
#[derive(Clone)]
pub(in crate::supernode) struct StateProbe(Arc<SimState>);

impl StateProbe {
    /// Returns the applied position, if any, and a hash of the index.
    pub(in crate::supernode) fn digest(&self) -> (Option<u64>, u64) {
        let applied = self.0.applied.lock();
        (applied.last_log_id.map(|id| id.index), digest(&self.0.index.db()))
    }
}

impl SimStateMachine {
    /// Rebuilds the state from the disk.
    pub(super) fn open(setup: &SimRaftSetup, report: AppliedCallback) -> Result<Self, String> {
        let disk = setup.state.clone();
        let (db, applied) = {
            let mut image = disk.lock();
            // Opening a database makes all earlier writes durable.
            image.synced = image.batches.len();
            let none = || v1::AppliedState {
                membership: Some(v1::Membership::default()),
                ..Default::default()
            };
            let base = image.base.as_ref().map(|base| base.applied.clone());
            let last = image.batches.last().map(|(_, applied)| applied.clone());
            let db = open(&image).map_err(|error| error.to_string())?;
            (db, last.or(base).unwrap_or_else(none))
        };
        let index = Index::open(db).map_err(|error| error.to_string())?;
        let meta = meta_from_wire(applied.clone()).map_err(|error| error.to_string())?;
        report(position(&applied));
        let applied = Mutex::new(applied);
        let state = Arc::new(SimState { disk, index: Arc::new(index), applied });
        let host = setup.id;
        let planted = setup.planted;
        let observer = Arc::clone(&setup.observer);
        let log = setup.log.clone();
        Ok(Self { state, meta, log, report, host, observer, planted })
    }

    pub(super) fn index(&self) -> Arc<Index> {
        Arc::clone(&self.state.index)
    }

    pub(super) fn probe(&self) -> StateProbe {
        StateProbe(Arc::clone(&self.state))
    }

    async fn apply_group(
        &mut self,
        group: Vec<io::Result<EntryResponder<Types>>>,
    ) -> io::Result<()> {
        let entries = group.into_iter().collect::<io::Result<Vec<_>>>()?;
        let entry_facts: Vec<_> = entries.iter().map(|(entry, _)| facts(entry)).collect();
        let ApplyGroup { meta, commands, responders } = ApplyGroup::new(self.meta.clone(), entries);
        if let Some(last) = meta.last_log_id {
            self.log.wait_durable(last.index).await;
        }
        let mut batch = WriteBatch::default();
        let replies = self.state.index.apply(&commands, &mut batch).map_err(to_io_error)?;
        let applied = meta_to_wire(&meta);
        self.state.disk.lock().batches.push((batch.data().to_vec(), applied.clone()));
        self.state.index.db().write(batch).map_err(to_io_error)?;
        self.state.index.committed();
        *self.state.applied.lock() = applied;
        self.meta = meta;
        for (facts, (responder, reply)) in entry_facts.iter().zip(responders.zip_replies(replies)) {
            self.observer.applied(self.host, facts, &reply);
            if let Some(responder) = responder {
                responder.send(reply);
            }
        }
        (self.report)(self.meta.last_log_id.map_or(0, |id| id.index));
        Ok(())
    }
}

/// Builds snapshots.
pub(super) struct SimSnapshotBuilder(Arc<SimState>);

impl RaftSnapshotBuilder<Types> for SimSnapshotBuilder {
    type SnapshotData = Arc<SimSnapshot>;

    /// Creates a snapshot of the current state at once. It makes everything that was applied
    /// durable.
    async fn build_snapshot(&mut self) -> io::Result<SnapshotOf> {
        let SimState { disk, index, applied } = &*self.0;
        let applied = applied.lock().clone();
        let contents = Arc::new(SimSnapshot { applied, pairs: pairs(&index.db())? });
        let mut image = disk.lock();
        image.base = Some(Arc::clone(&contents));
        image.batches.clear();
        image.synced = 0;
        snapshot(contents)
    }
}

fn snapshot(contents: Arc<SimSnapshot>) -> io::Result<SnapshotOf> {
    Ok(Snapshot {
        meta: meta_from_wire(contents.applied.clone()).map_err(to_io_error)?,
        snapshot: contents,
    })
}

impl RaftStateMachine<Types> for SimStateMachine {
    type SnapshotData = Arc<SimSnapshot>;
    type SnapshotBuilder = SimSnapshotBuilder;

    async fn applied_state(&mut self) -> io::Result<(Option<LogId>, StoredMembers)> {
        Ok((self.meta.last_log_id, self.meta.last_membership.clone()))
    }

    async fn apply<S>(&mut self, entries: S) -> io::Result<()>
    where
        S: Stream<Item = io::Result<EntryResponder<Types>>> + Unpin + Send,
    {
        let group_size = 1 + self.state.disk.lock().rng.below(GROUP_ENTRIES_MAX);
        let mut groups = entries.ready_chunks(group_size as usize);
        while let Some(group) = groups.next().await {
            self.apply_group(group).await?;
        }
        Ok(())
    }

    async fn get_snapshot_builder(&mut self) -> SimSnapshotBuilder {
        SimSnapshotBuilder(Arc::clone(&self.state))
    }

    async fn install_snapshot(
        &mut self,
        meta: &Meta,
        contents: Arc<SimSnapshot>,
    ) -> io::Result<()> {
        let SimState { disk, index, applied } = &*self.state;
        let without = (self.planted == Some(PlantedBug::SnapshotWithoutFences)).then_some(FENCES);
        let db = empty()?;
        load(&db, &contents, without)?;
        let kept = SimSnapshot { applied: contents.applied.clone(), pairs: pairs(&db)? };
        index.replace(db).map_err(to_io_error)?;
        {
            let mut image = disk.lock();
            image.base = Some(Arc::new(kept));
            image.batches.clear();
            image.synced = 0;
        }
        *applied.lock() = contents.applied.clone();
        self.meta = meta.clone();
        let position = position(&contents.applied);
        self.observer.installed(self.host, position);
        (self.report)(position);
        Ok(())
    }

    async fn get_current_snapshot(&mut self) -> io::Result<Option<SnapshotOf>> {
        let base = self.state.disk.lock().base.clone();
        base.map(snapshot).transpose()
    }
}
