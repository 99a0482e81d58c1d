//! The state on disk: its directory, and how it is changed, copied and replaced.
//!
//! ```text
//! raft/current       the state's directory, its owner, and its initial snapshot
//! raft/state-<n>/    the database
//! raft/snapshots/    checkpoints of the database, see `snapshot`
//! raft/incoming/     a partly received snapshot, see `receive`
//! ```
//!
//! Invariants: the applied position is written in the same batch as its changes, and all column
//! families are flushed together, so a crash leaves the state at some position. Batches have no
//! write-ahead log: the Raft log has all entries that no snapshot covers, and is purged only up to
//! a durable snapshot. An installed snapshot gets its own directory. The pointer file decides which
//! directory is used, and readers see the old state until the new one is complete. A damaged state
//! is discarded and rebuilt from the snapshot and the log.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use prost::Message;
use rocksdb::checkpoint::Checkpoint;
use rocksdb::{ColumnFamily, ColumnFamilyDescriptor, DB, Options, WriteBatch};
use shoal_proto::wire::v1;

use super::RaftError;
use super::disk::{self, corrupt, to_io_error};
use super::snapshot::{self, SnapshotDir, SnapshotOf, Snapshots, UNFINISHED};
use super::wire::{LogId, Meta, log_id_from_wire, log_id_to_wire, meta_from_wire, meta_to_wire};
use crate::supernode::index::{self, Index, IndexError, TrackedDb};

/// A column family's memtable, in bytes.
const MEMTABLE_BYTES: usize = 32 * 1024 * 1024;
/// The size of all memtables at which they are flushed, in bytes.
const MEMTABLES_BYTES: usize = 128 * 1024 * 1024;
/// Most memtables per column family, so that writers need not wait for flushes.
const MEMTABLES_MAX: i32 = 4;

const FAMILY: &str = "machine";
const APPLIED: &[u8] = b"applied";
const POINTER: &str = "current";
const PREFIX: &str = "state-";
/// The file that marks a damaged state, which must not be opened again.
const DAMAGED: &str = "state.damaged";

/// The state and its snapshots. Applying, building and receiving share it.
pub(super) struct StateStore {
    pub(super) index: Arc<Index>,
    pub(super) snapshots: Snapshots,
    directory: PathBuf,
    identity: v1::RaftIdentity,
    /// The directory of the state; locked while it is replaced.
    dirs: Mutex<StateDirs>,
    /// Locked while a snapshot is created. True if the state will be discarded: then no more
    /// snapshots are created.
    abandoned: Mutex<bool>,
    #[cfg(test)]
    pub(super) crash: disk::CrashPoint,
}

struct StateDirs {
    number: u64,
    installed: Option<LogId>,
    /// The directories of old states, with the databases that may still be read.
    old: Vec<(Weak<TrackedDb>, PathBuf)>,
}

impl StateStore {
    /// Opens the state under `directory`, or creates it. A damaged one is replaced by an empty
    /// state, which the snapshot and the log must fill.
    ///
    /// # Errors
    /// When it belongs to another super-node, or the disk fails.
    pub(super) fn open(directory: &Path, identity: &v1::RaftIdentity) -> Result<Self, RaftError> {
        let snapshots = Snapshots::open(directory.join("snapshots"))?;
        let (index, dirs) = match open_current(directory, identity)? {
            Some(opened) => opened,
            None => {
                snapshots.verify_current()?;
                start_empty(directory, identity)?
            }
        };
        // An earlier start or an interrupted installation may have left other states behind.
        for (path, number) in list_states(directory)? {
            if number != Some(dirs.number) {
                disk::remove(&path)?;
            }
        }
        Ok(Self {
            index: Arc::new(index),
            snapshots,
            directory: directory.to_owned(),
            identity: identity.clone(),
            dirs: Mutex::new(dirs),
            abandoned: Mutex::default(),
            #[cfg(test)]
            crash: disk::CrashPoint::default(),
        })
    }

    /// The directory for received snapshots.
    pub(super) fn incoming(&self) -> PathBuf {
        self.directory.join("incoming")
    }

    /// The applied position and membership.
    pub(super) fn applied(&self) -> io::Result<Meta> {
        read_applied(&self.index.db())
            .and_then(|applied| meta_from_wire(applied).map_err(to_io_error))
    }

    /// The position of the snapshot with which the state began. Entries up to it need not be in the
    /// log.
    pub(super) fn installed(&self) -> Option<LogId> {
        self.dirs.lock().installed
    }

    /// Whether a value in the index contains `text`.
    #[cfg(test)]
    pub(super) fn contains(&self, text: &str) -> bool {
        let db = self.index.db();
        let mut values = index::COLUMN_FAMILIES.iter().flat_map(|name| {
            let family = family(&db, name).unwrap();
            db.iterator_cf(family, rocksdb::IteratorMode::Start).map(|item| item.unwrap().1)
        });
        values.any(|value| value.windows(text.len()).any(|at| at == text.as_bytes()))
    }

    /// Applies the commands of some positions, and stores the new `meta`.
    ///
    /// # Errors
    /// When the disk fails. A damaged state is not opened again.
    pub(super) fn apply(
        &self,
        group: &[(u64, v1::CommandBatch)],
        meta: &Meta,
    ) -> io::Result<Vec<Vec<v1::CommandReply>>> {
        let db = self.index.db();
        let mut batch = WriteBatch::default();
        let replies = if group.is_empty() {
            Vec::new()
        } else {
            self.index.apply(group, &mut batch).map_err(|e| self.index_failed(e))?
        };
        if replies.len() != group.len() {
            return Err(io::Error::other("the index did not answer every batch"));
        }
        batch.put_cf(family(&db, FAMILY)?, APPLIED, meta_to_wire(meta).encode_to_vec());
        #[cfg(test)]
        self.crash.after("prepare")?;
        db.write_without_wal(batch).map_err(|error| self.index_failed(error.into()))?;
        self.index.committed();
        Ok(replies)
    }

    /// Makes the next start discard this state and begin with `snapshot` of another super-node.
    ///
    /// # Errors
    /// When a snapshot of this state is newer, or the disk fails.
    pub(super) fn abandon(&self, snapshot: &SnapshotDir) -> io::Result<()> {
        let mut abandoned = self.abandoned.lock();
        if self.snapshots.publish(snapshot)?.position() != snapshot.position() {
            return Err(io::Error::other("a newer snapshot was made here meanwhile"));
        }
        *abandoned = true;
        disk::write_checked(&self.directory.join(DAMAGED), &[])
    }

    /// Marks a damaged state, so that the next start does not use it.
    fn index_failed(&self, error: IndexError) -> io::Error {
        if is_damage(&error) {
            tracing::error!(%error, "the state is damaged; it is rebuilt at the next start");
            if let Err(error) = disk::write_checked(&self.directory.join(DAMAGED), &[]) {
                tracing::error!(%error, "cannot mark the state as damaged");
            }
        }
        to_io_error(error)
    }

    /// Creates a snapshot of the current state. Meanwhile, entries are applied: tables are linked
    /// instead of copied, and their hashes are computed in parallel.
    pub(super) fn build_snapshot(&self) -> io::Result<SnapshotOf> {
        let abandoned = self.abandoned.lock();
        if *abandoned {
            return Err(io::Error::other("this state will be discarded"));
        }
        let path = self.snapshots.building();
        disk::remove(&path)?;
        let checkpoint = |db: &DB| Checkpoint::new(db)?.create_checkpoint(&path);
        checkpoint(&self.index.db()).map_err(to_io_error)?;
        #[cfg(test)]
        self.crash.after("checkpoint")?;
        let applied = check_checkpoint(&path)?;
        let known = self.snapshots.current();
        let manifest = snapshot::describe(&path, applied, known.as_ref())?;
        snapshot::seal(&path, &manifest)?;
        #[cfg(test)]
        self.crash.after("seal")?;
        let published = self.snapshots.publish(&SnapshotDir::open(&path)?)?;
        #[cfg(test)]
        self.crash.after("publish")?;
        remove_old(&mut self.dirs.lock());
        published.into_raft_snapshot()
    }

    /// Installs `snapshot` as the state and the current snapshot.
    pub(super) fn install(&self, snapshot: &SnapshotDir) -> io::Result<()> {
        let mut dirs = self.dirs.lock();
        let position = snapshot.position();
        let snapshot = self.snapshots.publish(snapshot)?;
        if snapshot.position() != position {
            return Err(io::Error::other("a newer snapshot is there already"));
        }
        #[cfg(test)]
        self.crash.after("publish")?;
        let number = dirs.number + 1;
        let path = state_path(&self.directory, number);
        let unfinished = path.with_extension(UNFINISHED);
        disk::remove(&unfinished)?;
        disk::remove(&path)?;
        snapshot.restore_to(&unfinished)?;
        std::fs::rename(&unfinished, &path)?;
        disk::sync_directory(&self.directory)?;
        #[cfg(test)]
        self.crash.after("lay out")?;
        let db = self.index.db().track_replacement(open_db(&path, false).map_err(to_io_error)?);
        if Some(read_applied(&db)?) != snapshot.manifest().applied {
            return Err(corrupt(&path, "holds another position than its snapshot says"));
        }
        write_pointer(&self.directory, &self.identity, number, position)?;
        #[cfg(test)]
        self.crash.after("point")?;
        let old = Arc::downgrade(&self.index.db());
        self.index.replace(db).map_err(to_io_error)?;
        let old_path = state_path(&self.directory, dirs.number);
        dirs.old.push((old, old_path));
        dirs.number = number;
        dirs.installed = position;
        remove_old(&mut dirs);
        Ok(())
    }
}

/// Checks that all tables of a checkpoint can be opened, and returns its applied state. Opens one
/// family at a time, so that a snapshot does not double the number of open files.
fn check_checkpoint(path: &Path) -> io::Result<v1::AppliedState> {
    let options = options();
    let open = |descriptor: ColumnFamilyDescriptor| {
        DB::open_cf_descriptors_read_only(&options, path, [descriptor], false).map_err(to_io_error)
    };
    for descriptor in index::descriptors(&options) {
        open(descriptor)?;
    }
    let copy = open(ColumnFamilyDescriptor::new(FAMILY, options.clone()))?;
    read_applied(&copy)
}

/// Removes the directories of old states without readers.
fn remove_old(dirs: &mut StateDirs) {
    dirs.old.retain(|(readers, path)| {
        let is_read = readers.strong_count() > 0;
        if !is_read && let Err(error) = disk::remove(path) {
            tracing::warn!(path = %path.display(), %error, "cannot remove an old state");
        }
        is_read
    });
}

/// Returns the directories of all states, with their numbers; `None` for unfinished ones.
fn list_states(directory: &Path) -> io::Result<Vec<(PathBuf, Option<u64>)>> {
    let mut states = Vec::new();
    for entry in std::fs::read_dir(directory)? {
        let entry = entry?;
        if let Some(number) = entry.file_name().to_string_lossy().strip_prefix(PREFIX) {
            states.push((entry.path(), number.parse().ok()));
        }
    }
    Ok(states)
}

fn state_path(directory: &Path, number: u64) -> PathBuf {
    directory.join(format!("{PREFIX}{number}"))
}

/// The column family called `name`.
fn family<'a>(db: &'a DB, name: &str) -> io::Result<&'a ColumnFamily> {
    db.cf_handle(name).ok_or_else(|| corrupt(db.path(), format!("no column family {name:?}")))
}

fn read_applied(db: &DB) -> io::Result<v1::AppliedState> {
    let none =
        || v1::AppliedState { membership: Some(v1::Membership::default()), ..Default::default() };
    let bytes = db.get_cf(family(db, FAMILY)?, APPLIED).map_err(to_io_error)?;
    bytes.map_or_else(
        || Ok(none()),
        |bytes| v1::AppliedState::decode(&bytes[..]).map_err(to_io_error),
    )
}

fn options() -> Options {
    let mut options = disk::options(MEMTABLE_BYTES);
    // Without a write-ahead log, this keeps the column families at the same position.
    options.set_atomic_flush(true);
    options.set_max_write_buffer_number(MEMTABLES_MAX);
    options.set_db_write_buffer_size(MEMTABLES_BYTES);
    // Each snapshot adds a file per family. Small families are merged at once.
    options.set_level_zero_file_num_compaction_trigger(2);
    options
}

fn families(options: &Options) -> Vec<ColumnFamilyDescriptor> {
    let mut all = index::descriptors(options);
    all.push(ColumnFamilyDescriptor::new(FAMILY, options.clone()));
    all
}

fn open_db(path: &Path, create: bool) -> Result<DB, rocksdb::Error> {
    let mut options = options();
    options.create_if_missing(create);
    DB::open_cf_descriptors(&options, path, families(&options))
}

fn is_damage(error: &IndexError) -> bool {
    match error {
        IndexError::Storage(error) => disk::is_damage(error),
        IndexError::Family { .. } => false,
        IndexError::Corrupt { .. } => true,
    }
}

fn write_pointer(
    directory: &Path,
    identity: &v1::RaftIdentity,
    number: u64,
    installed: Option<LogId>,
) -> io::Result<()> {
    let pointer = v1::StatePointer {
        directory: format!("{PREFIX}{number}"),
        identity: Some(identity.clone()),
        installed: installed.map(log_id_to_wire),
    };
    disk::write_checked(&directory.join(POINTER), &pointer.encode_to_vec())
}

/// Opens the state that the pointer names; `None` if there is none, or it is damaged.
fn open_current(
    directory: &Path,
    identity: &v1::RaftIdentity,
) -> Result<Option<(Index, StateDirs)>, RaftError> {
    let open = || {
        let Some((number, installed)) = read_pointer(directory, identity)? else { return Ok(None) };
        let path = state_path(directory, number);
        if !path.join("CURRENT").exists() {
            return Err(corrupt(&path, "there is no database in it").into());
        }
        let db = TrackedDb::new(open_db(&path, false)?);
        let index = Index::open(Arc::clone(&db))?;
        meta_from_wire(read_applied(&db)?).map_err(|error| corrupt(&path, error))?;
        Ok(Some((index, StateDirs { number, installed, old: Vec::new() })))
    };
    open().or_else(|error| {
        let is_damaged = match &error {
            RaftError::Store(error) => disk::is_damage(error),
            RaftError::Io(error) => error.kind() == io::ErrorKind::InvalidData,
            RaftError::Index(error) => is_damage(error),
            _ => false,
        };
        if !is_damaged {
            return Err(error);
        }
        tracing::error!(
            %error, directory = %directory.display(),
            "the state is damaged: it is rebuilt from the snapshot and the log"
        );
        Ok(None)
    })
}

fn read_pointer(
    directory: &Path,
    identity: &v1::RaftIdentity,
) -> Result<Option<(u64, Option<LogId>)>, RaftError> {
    let path = directory.join(POINTER);
    let Some(bytes) = disk::read_checked(&path)? else { return Ok(None) };
    let bad = |_| corrupt(&path, "cannot be read");
    let pointer = v1::StatePointer::decode(&bytes[..]).map_err(bad)?;
    let found = pointer.identity.unwrap_or_default();
    if found != *identity {
        return Err(RaftError::foreign(&path, &found, identity));
    }
    if directory.join(DAMAGED).exists() {
        return Err(corrupt(&path, "names a state that was found damaged").into());
    }
    let number = pointer.directory.strip_prefix(PREFIX).and_then(|number| number.parse().ok());
    let number = number.ok_or_else(|| corrupt(&path, "names no state"))?;
    Ok(Some((number, pointer.installed.map(log_id_from_wire))))
}

/// Creates an empty state with a new number.
fn start_empty(
    directory: &Path,
    identity: &v1::RaftIdentity,
) -> Result<(Index, StateDirs), RaftError> {
    let last = list_states(directory)?.into_iter().filter_map(|(_, number)| number).max();
    let number = last.unwrap_or_default() + 1;
    let db = open_db(&state_path(directory, number), true)?;
    disk::sync_directory(directory)?;
    let index = Index::open(TrackedDb::new(db))?;
    write_pointer(directory, identity, number, None)?;
    disk::remove(&directory.join(DAMAGED))?;
    Ok((index, StateDirs { number, installed: None, old: Vec::new() }))
}
