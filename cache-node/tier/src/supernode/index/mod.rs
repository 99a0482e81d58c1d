//! The index: the state machine that the super-nodes replicate. It has members, object heads,
//! holders, fences, sites and pins. Everything in it comes from the log.
//!
//! Invariants: the changes of a group of positions are written with the caller's write batch, all
//! or nothing, and are visible to readers only after [`Index::committed`]; equal commands write
//! equal bytes, however they are grouped. A reader always sees one database with the tables that
//! belong to it, also during [`Index::replace`]. Must not know Raft, time or leases.

mod apply;
mod audit;
mod cached;
mod chain;
mod digest;
mod fence_archive;
mod fences;
mod history;
mod load;
mod members;
mod pins;
mod scan;
mod site_receipts;
mod site_recovery;
mod sites;
mod slot_list;
mod slots;
mod spans;
mod staging;
mod storage;
mod tables;
#[cfg(test)]
mod tests;
mod tracked_db;
mod url_filter;
mod witnesses;

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};

use parking_lot::{Mutex, RwLock};
use prost::Message;
use rocksdb::WriteBatch;
use shoal_proto::wire::v1;
use shoal_proto::{NodeId, ObjectId, ObjectKey, ObjectRef};
use tokio::sync::watch;

use self::apply::GroupApplier;
use self::audit::Audits;
use self::digest::Digests;
use self::fences::FenceTable;
use self::load::load;
use self::site_receipts::SiteReceipts;
use self::sites::IndexedSites;
use self::slots::SlotTable;
pub(crate) use self::tracked_db::DbCloseProbe;
pub use self::tracked_db::TrackedDb;
use crate::fences::FenceVerdict;
pub use crate::home::Holding;
use shoal_base::membership::{Member, Role};

use crate::pins::rows::PinRows;

pub(super) use self::apply::{
    CLEAR_HEADS_MAX, check_head, check_partial, count_changes, count_refs,
};
pub use self::audit::{AuditResult, ends_group};
pub use self::cached::CachedKey;
pub use self::chain::HistoryChain;
pub use self::digest::{DIGEST_VERSION, DigestAt, DigestBytes};
pub use self::history::IndexedHistory;
pub use self::members::MemberEntry;
pub(super) use self::members::{MemberTable, MembersSince};
pub use self::scan::{RefsBySlot, ScanPage};
pub(super) use self::site_recovery::POSITION_GAP_MIN;
pub use self::slot_list::Slot;
pub use self::slots::VoidSlot;
pub use self::storage::{HolderSample, descriptors};
pub use self::tables::COLUMN_FAMILIES;
pub use self::url_filter::{UrlFilter, list_hashes};

/// A fault of the index. The replica must stop, since a change may be incomplete.
#[derive(Debug, thiserror::Error)]
pub enum IndexError {
    /// RocksDB failed.
    #[error("index storage: {0}")]
    Storage(#[from] rocksdb::Error),
    /// The database was opened without a family of the index.
    #[error("column family {name:?} is missing: open the database with the index's descriptors")]
    Family {
        /// The family's name.
        name: &'static str,
    },
    /// A row that cannot be read back.
    #[error("column family {family:?} holds a record that cannot be read: rebuild this replica")]
    Corrupt {
        /// The family's name.
        family: &'static str,
    },
}

/// The nodes that hold an object.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct IndexedHolders {
    /// Nodes that hold all chunks.
    pub complete: Vec<NodeId>,
    /// Nodes that hold some chunks.
    pub partial: Vec<NodeId>,
}

/// The positions of the last changes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ChangePositions {
    /// The position at which members last changed.
    pub members_epoch: u64,
    /// The newest fence's position.
    pub fence_position: u64,
    /// The position at which sites last changed.
    pub sites_revision: u64,
}

/// The positions that every member must receive: those of the newest fence, of the sites, and of the
/// list of witnesses.
pub type BroadcastPositions = (u64, u64, u64);

/// The parts of the state that are kept in memory. Cheap to clone, copied on write.
#[derive(Clone, Default)]
struct IndexTables {
    members: Arc<MemberTable>,
    slots: Arc<SlotTable>,
    fences: Arc<FenceTable>,
    /// The previous version of `fences`, which is reused for the next one.
    spare_fences: Arc<Mutex<Option<Arc<FenceTable>>>>,
    sites: Arc<IndexedSites>,
    site_receipts: SiteReceipts,
    pins: Arc<PinRows>,
    has_used_pins: bool,
    history: Option<IndexedHistory>,
    digests: Arc<Digests>,
    /// See [`Index::last_removal_position`].
    last_removal_position: u64,
}

/// What readers see: a database and the tables that belong to it.
struct VisibleState {
    db: Arc<TrackedDb>,
    tables: IndexTables,
    /// All members, built on first use.
    list: OnceLock<Arc<[Member]>>,
}

/// The replicated state, over RocksDB.
pub struct Index {
    live: RwLock<VisibleState>,
    pending: Mutex<Option<UncommittedChanges>>,
    changes: watch::Sender<ChangePositions>,
    broadcast: watch::Sender<BroadcastPositions>,
    audits: Audits,
    urls: Mutex<UrlFilter>,
    #[cfg(test)]
    faulty: std::sync::atomic::AtomicBool,
}

/// Changes that were applied and not yet written.
struct UncommittedChanges {
    tables: IndexTables,
    audits: Vec<u64>,
    /// The keys and labels of the published heads.
    hashes: Vec<u64>,
}

impl std::fmt::Debug for Index {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Index").field("changes", &*self.changes.borrow()).finish_non_exhaustive()
    }
}

impl Index {
    /// Opens the index in `db`, which must have all of [`COLUMN_FAMILIES`].
    ///
    /// # Errors
    /// When a family is missing or a row cannot be read.
    pub fn open(db: Arc<TrackedDb>) -> Result<Self, IndexError> {
        let tables = load(&db)?;
        let changes = read_changes(&tables);
        let broadcast = watch::Sender::new(read_broadcast(&tables));
        Ok(Self {
            live: RwLock::new(VisibleState { db, tables, list: OnceLock::new() }),
            pending: Mutex::default(),
            changes: watch::Sender::new(changes),
            broadcast,
            audits: Audits::default(),
            urls: Mutex::default(),
            #[cfg(test)]
            faulty: false.into(),
        })
    }

    /// Applies positions in order: stages their writes in `batch`, and returns the results of their
    /// commands. Later commands see the changes of earlier ones. Readers see them only after the
    /// caller has written the batch and called [`Index::committed`]. A batch that is not written is
    /// discarded by the next call.
    ///
    /// # Errors
    /// Only when RocksDB fails or holds corrupt data. An invalid command is refused, and is not an
    /// error.
    pub fn apply(
        &self,
        group: &[(u64, v1::CommandBatch)],
        batch: &mut WriteBatch,
    ) -> Result<Vec<Vec<v1::CommandReply>>, IndexError> {
        let (db, tables) = self.read(|live| (Arc::clone(&live.db), live.tables.clone()));
        let mut applying = GroupApplier::new(tables, &db, batch);
        #[cfg(test)]
        {
            applying.faulty = self.faulty.load(std::sync::atomic::Ordering::Relaxed);
        }
        let replies = group
            .iter()
            .map(|(position, commands)| applying.apply_position(*position, commands))
            .collect::<Result<_, _>>()?;
        let hashes = std::mem::take(&mut applying.hashes);
        let tables = applying.finish()?;
        // An audit must end its group, or it would see later changes.
        let audits = group.last().map(|(_, batch)| audit::audit_ids(batch).collect());
        let pending = UncommittedChanges { tables, hashes, audits: audits.unwrap_or_default() };
        *self.pending.lock() = Some(pending);
        Ok(replies)
    }

    /// Makes the changes of the last applied group visible. Its batch must have been written.
    pub fn committed(&self) {
        let pending = self.pending.lock().take();
        if let Some(UncommittedChanges { tables, audits, hashes }) = pending {
            self.urls.lock().insert(hashes);
            let running = tables.digests.last();
            self.publish(tables, None);
            for id in audits {
                self.audits.begin(id, self.db(), running);
            }
        }
    }

    /// Replaces the state: its database and its tables in one step. Changes that were applied and
    /// not yet written are discarded. The old database is closed when its last reader has finished.
    ///
    /// # Errors
    /// When a family of `db` is missing or a row cannot be read; then nothing has changed.
    pub fn replace(&self, db: Arc<TrackedDb>) -> Result<(), IndexError> {
        let tables = load(&db)?;
        *self.pending.lock() = None;
        self.publish(tables, Some(db));
        self.urls.lock().restart_scan();
        Ok(())
    }

    /// The database that readers see now.
    pub(super) fn db(&self) -> Arc<TrackedDb> {
        self.read(|live| Arc::clone(&live.db))
    }

    fn publish(&self, tables: IndexTables, db: Option<Arc<TrackedDb>>) {
        let changes = read_changes(&tables);
        let news = read_broadcast(&tables);
        let mut live = self.live.write();
        if !Arc::ptr_eq(&live.tables.members, &tables.members) {
            live.list = OnceLock::new();
        }
        live.tables = tables;
        // Closing a database takes time, so it happens without the lock.
        let replaced = db.map(|db| std::mem::replace(&mut live.db, db));
        drop(live);
        drop(replaced);
        self.changes.send_if_modified(|last| std::mem::replace(last, changes) != changes);
        self.broadcast.send_if_modified(|last| std::mem::replace(last, news) != news);
    }

    fn read<T>(&self, read: impl FnOnce(&VisibleState) -> T) -> T {
        read(&self.live.read())
    }

    /// Returns the head of a key's current object; `None` if there is none or a hard purge covers
    /// it. Under a soft purge, it is stale. Reads the disk.
    ///
    /// # Errors
    /// When RocksDB fails or the row cannot be read.
    pub fn head(&self, key: &ObjectKey) -> Result<Option<v1::IndexHead>, IndexError> {
        let (db, fences) = self.read(|live| (live.db.clone(), live.tables.fences.clone()));
        let head = storage::read_head(&db, key)?;
        Ok(head.and_then(|head| apply_fences(&fences, key, head)))
    }

    /// Returns the holders of an object by node id, including nodes that are down. Reads the disk.
    ///
    /// # Errors
    /// When RocksDB fails or a row cannot be read.
    pub fn holders(&self, object: &ObjectId) -> Result<Vec<(NodeId, Holding)>, IndexError> {
        let (db, slots) = self.read(|live| (live.db.clone(), live.tables.slots.clone()));
        storage::read_holdings(&db, &slots, object.into(), None)
    }

    /// Like [`Index::holders`], but returns only a sample if thousands of nodes hold the whole
    /// object.
    ///
    /// # Errors
    /// When RocksDB fails or a row cannot be read.
    pub fn sample_holders(
        &self,
        object: &ObjectId,
        interest: HolderSample,
    ) -> Result<Vec<(NodeId, Holding)>, IndexError> {
        let (db, slots) = self.read(|live| (live.db.clone(), live.tables.slots.clone()));
        storage::read_holdings(&db, &slots, object.into(), Some(interest))
    }

    /// Returns the complete and partial holders of many objects, including nodes that are down.
    /// Reads the disk.
    ///
    /// # Errors
    /// When RocksDB fails or a row cannot be read.
    pub fn locate(&self, objects: &[ObjectRef]) -> Result<Vec<IndexedHolders>, IndexError> {
        let (db, slots) = self.read(|live| (live.db.clone(), live.tables.slots.clone()));
        storage::locate(&db, &slots, objects)
    }

    /// Returns how many members are up, and how many are down and expected back: super-nodes until
    /// they leave the tier, nodes until their holdings expire.
    pub fn members_up_and_down(&self) -> (usize, usize) {
        self.read(|live| {
            let members = live.tables.members.entries().map(|entry| &entry.member);
            let (up, down): (Vec<_>, Vec<_>) = members.partition(|member| member.up);
            let counts = |member: &&&Arc<Member>| {
                member.role == Role::Super || live.tables.slots.find(member.id).is_some()
            };
            (up.len(), down.iter().filter(counts).count())
        })
    }

    /// Whether the index has holdings of a node.
    pub fn has_slot(&self, node: NodeId) -> bool {
        self.read(|live| live.tables.slots.find(node).is_some())
    }

    /// Returns all members by id, and the position of their last change.
    pub fn members(&self) -> (Arc<[Member]>, u64) {
        self.read(|live| {
            let members = &live.tables.members;
            (live.list.get_or_init(|| members.list()).clone(), members.epoch())
        })
    }

    /// The position of the last change of members.
    pub fn members_position(&self) -> u64 {
        self.read(|live| live.tables.members.epoch())
    }

    /// Returns a snapshot of the members, which later changes do not affect.
    pub(super) fn members_snapshot(&self) -> Arc<MemberTable> {
        self.read(|live| Arc::clone(&live.tables.members))
    }

    /// Returns the members that are super-nodes.
    pub fn super_nodes(&self) -> Vec<Member> {
        self.read(|live| {
            let members = live.tables.members.entries().map(|entry| &entry.member);
            let supers = members.filter(|member| member.role == Role::Super);
            supers.map(|member| (**member).clone()).collect()
        })
    }

    /// A member.
    pub fn member(&self, id: NodeId) -> Option<Member> {
        self.member_entry(id).map(|entry| Arc::unwrap_or_clone(entry.member))
    }

    /// Returns a member with its session.
    pub fn member_entry(&self, id: NodeId) -> Option<MemberEntry> {
        self.read(|live| live.tables.members.get(id).cloned())
    }

    /// Returns the session of a member that is up.
    pub fn find_session(&self, id: NodeId) -> Option<u64> {
        self.read(|live| {
            let entry = live.tables.members.get(id).filter(|entry| entry.member.up);
            entry.map(|entry| entry.session_id)
        })
    }

    /// Returns all members with their sessions, by id.
    pub fn member_entries(&self) -> Vec<MemberEntry> {
        self.read(|live| live.tables.members.entries().cloned().collect())
    }

    /// Returns the super-nodes that were removed from the tier, with the positions of their
    /// removal.
    pub fn retired(&self) -> BTreeMap<NodeId, u64> {
        self.read(|live| live.tables.members.retired().clone())
    }

    /// Whether this super-node was removed from the tier.
    pub fn is_retired(&self, id: NodeId) -> bool {
        self.read(|live| live.tables.members.retired_at(id).is_some())
    }

    /// From now on, this replica ignores announcements.
    #[cfg(test)]
    pub(super) fn make_faulty(&self) {
        self.faulty.store(true, std::sync::atomic::Ordering::Relaxed);
    }

    /// The state of an audit; `None` if this replica has not reached it yet, or has forgotten it.
    pub fn audit(&self, id: u64) -> Option<AuditResult> {
        self.audits.get(id)
    }

    /// Returns the fences after `position`, oldest first. One without a matcher replaces those that
    /// are no longer kept.
    pub fn fences_after(&self, position: u64) -> Vec<v1::Fence> {
        self.read(|live| live.tables.fences.after(position))
    }

    /// The first page of the older fences after `position`, of which [`Index::fences_after`] returns
    /// only one page.
    pub(super) fn read_archived_fences(&self, position: u64) -> Vec<v1::Fence> {
        self.read(|live| live.tables.fences.read_whole_positions(position))
    }

    /// The position with which a head is proposed, also if many unrelated purges followed its fill.
    pub(super) fn renew_position(&self, key: &ObjectKey, head: &v1::IndexHead) -> u64 {
        self.read(|live| live.tables.fences.renew_position(&fences::subject(key, head)))
    }

    /// The newest fence's position; 0 when there never was one.
    pub fn fence_position(&self) -> u64 {
        self.read(|live| live.tables.fences.position())
    }

    /// All sites.
    pub fn sites(&self) -> v1::SiteTable {
        let (sites, history) =
            self.read(|live| (Arc::clone(&live.tables.sites), live.tables.history.clone()));
        let recovery = history.and_then(|it| it.site_recovery).map(Arc::unwrap_or_clone);
        v1::SiteTable { recovery, ..sites.table() }
    }

    /// The position at which sites last changed; 0 before they ever did.
    pub fn sites_revision(&self) -> u64 {
        self.read(|live| live.tables.sites.revision())
    }

    /// Reports changes of members, fences and sites once they are visible.
    pub fn changed(&self) -> watch::Receiver<ChangePositions> {
        self.changes.subscribe()
    }

    /// Reports new fences and sites once they are visible. Unlike [`Index::changed`], it does not
    /// fire when a member joins or leaves.
    pub fn watch_broadcast(&self) -> watch::Receiver<BroadcastPositions> {
        self.broadcast.subscribe()
    }

    /// The approximate number of heads.
    pub fn heads_estimate(&self) -> u64 {
        let db = self.db();
        let family = storage::family(&db, tables::HEADS).ok();
        let property = rocksdb::properties::ESTIMATE_NUM_KEYS;
        let estimate = family.map(|family| db.property_int_value_cf(family, property));
        estimate.and_then(Result::ok).flatten().unwrap_or_default()
    }
}

fn read_broadcast(tables: &IndexTables) -> BroadcastPositions {
    (tables.fences.position(), tables.sites.revision(), witnesses::read_position(tables))
}

fn apply_fences(table: &FenceTable, key: &ObjectKey, head: v1::IndexHead) -> Option<v1::IndexHead> {
    match table.verdict(&fences::subject(key, &head)) {
        FenceVerdict::Clear => Some(head),
        FenceVerdict::Stale => Some(v1::IndexHead { fresh_until_ms: 0, ..head }),
        FenceVerdict::Gone => None,
    }
}

fn read_changes(tables: &IndexTables) -> ChangePositions {
    ChangePositions {
        members_epoch: tables.members.epoch(),
        fence_position: tables.fences.position(),
        sites_revision: tables.sites.revision(),
    }
}

fn decode<M: Message + Default>(family: &'static str, value: &[u8]) -> Result<M, IndexError> {
    M::decode(value).map_err(|_| IndexError::Corrupt { family })
}
