//! The catalog of stored objects in RocksDB: one row per key, its manifest, and bodies that are
//! neither in a file nor in the pack.
//!
//! Invariants: an object's row, manifest and small body are written in one batch, and row and
//! manifest are deleted in one. Small bodies are named by file number, so readers of a replaced
//! version keep theirs. Every unpacked body without a row (being filled or freed) is noted as a leftover,
//! before its file is created or in the batch that deletes its row, so that a start frees them
//! without scanning all files. In the same way, files are noted in which chunks are being added or
//! evicted. Writes reach the operating system before they return, so a killed process loses
//! nothing. The log is synced once per [`SYNC_BYTES`] of bodies; after a power failure, at most that
//! many of the newest objects are missing. This module does not know body
//! files, the budget or the memory cache.

use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, RwLock};

use bytes::Bytes;
use prost::Message;
use rocksdb::{
    ColumnFamily, DB, DBPinnableSlice, Direction, FlushOptions, IteratorMode, ReadOptions,
    WriteBatch,
};
use shoal_proto::wire::v1;
use shoal_proto::{Manifest, ObjectKey};

use super::catalog_row::{BodyLocation, BodyRow, CatalogRow, LEFTOVER_PREFIX};
use super::database::{self, BODIES, CatalogMemory, MANIFESTS, ROWS};
use super::error::{Fault, Result, StoreError};
use super::health::Health;
use super::{FileId, lock, read, write};

/// The key of the catalog's format version, in the default column family.
const FORMAT_KEY: &[u8] = b"format";
/// The key of the mark, a number that the store's caller chooses; see `Store::set_mark`.
const MARK_KEY: &[u8] = b"mark";
/// Key prefix of a file in which chunks are being added or evicted, followed by its number. Earlier
/// versions also appended the chunk number.
const CHANGE_PREFIX: &[u8] = b"hole/";
/// The first key after those with [`CHANGE_PREFIX`].
const CHANGE_END: &[u8] = b"hole0";
/// A file with this name requests a new catalog at the next start, after a write found damage.
const DAMAGED_FILE: &str = "SHOAL-DAMAGED";
/// Read-ahead while visiting all rows, in bytes.
const READAHEAD_BYTES: usize = 2 * 1024 * 1024;
/// The format version that is written, and the newest that can be read.
const FORMAT: u32 = 1;

/// Interval between two syncs of the log, in bytes of stored bodies.
const SYNC_BYTES: u64 = 64 * 1024 * 1024;
/// Bytes that an object adds to [`SYNC_BYTES`] besides its body.
const SYNC_OBJECT_BYTES: u64 = 4096;

/// An object whose row is to be deleted.
pub(super) struct RemovedRow {
    pub(super) key: ObjectKey,
    pub(super) body: Option<BodyRow>,
    /// Whether no reader uses the body.
    pub(super) unused: bool,
}

/// The open catalog. All calls block.
#[derive(Debug)]
pub(super) struct Catalog {
    /// `None` if it could not be opened again after a failed write.
    pub(super) db: RwLock<Option<DB>>,
    /// Whether the disk accepts writes.
    pub(super) health: Health,
    path: PathBuf,
    memory: CatalogMemory,
    /// Whether the catalog was just created, so that existing body files belong to no object.
    pub(super) is_new: bool,
    unsynced_bytes: AtomicU64,
    /// Locked while the mark is compared and changed.
    marking: Mutex<()>,
}

/// The tables of the database, for one operation.
struct ColumnFamilies<'a> {
    catalog_rows: &'a ColumnFamily,
    manifests: &'a ColumnFamily,
    bodies: &'a ColumnFamily,
}

impl Catalog {
    /// Opens the catalog, or creates a new one.
    pub(super) fn open(path: &Path, memory: CatalogMemory) -> Result<Self, Fault> {
        if path.join(DAMAGED_FILE).exists() {
            return Err(Fault::Damaged("an earlier write detected corruption".to_owned()));
        }
        Self::from_opened(path, memory, database::open(path, memory))
    }

    /// Opens the catalog on a disk that refuses writes with `error`, until [`Catalog::reopen`].
    pub(super) fn open_read_only(
        path: &Path,
        memory: CatalogMemory,
        error: &StoreError,
    ) -> Result<Self, Fault> {
        let catalog = Self::from_opened(path, memory, database::open_read_only(path, memory))?;
        catalog.health.fail(error);
        Ok(catalog)
    }

    fn from_opened(
        path: &Path,
        memory: CatalogMemory,
        opened: Result<DB, rocksdb::Error>,
    ) -> Result<Self, Fault> {
        let mut catalog = Self {
            db: RwLock::new(Some(opened.map_err(|error| fault(path, &error))?)),
            health: Health::default(),
            path: path.to_owned(),
            memory,
            is_new: false,
            unsynced_bytes: AtomicU64::new(0),
            marking: Mutex::default(),
        };
        catalog.is_new = catalog.check_format()?;
        Ok(catalog)
    }

    /// Reopens the database if it refuses writes after an error. Blocks the caller and all readers.
    ///
    /// # Errors
    /// When it still refuses writes; stored objects stay readable.
    pub(super) fn reopen(&self) -> Result<()> {
        database::reopen(&self.path, self.memory, &mut write(&self.db))
            .map_err(|error| StoreError::catalog(&self.path, &error))
    }

    /// Runs an operation of the database. Operations must not be nested, since reopening waits for
    /// them.
    fn run<T>(
        &self,
        work: impl FnOnce(&DB, &ColumnFamilies<'_>) -> Result<T, rocksdb::Error>,
    ) -> Result<Result<T, rocksdb::Error>> {
        let db = read(&self.db);
        let closed = "it could not be opened again after a failed write";
        let db = db.as_ref().ok_or_else(|| self.unusable(closed.to_owned()))?;
        let find = |name| {
            let missing = || self.unusable(format!("column family {name} is missing"));
            db.cf_handle(name).ok_or_else(missing)
        };
        let catalog_rows = find(ROWS)?;
        let manifests = find(MANIFESTS)?;
        let bodies = find(BODIES)?;
        Ok(work(db, &ColumnFamilies { catalog_rows, manifests, bodies }))
    }

    fn read<T>(
        &self,
        work: impl FnOnce(&DB, &ColumnFamilies<'_>) -> Result<T, rocksdb::Error>,
    ) -> Result<T, Fault> {
        self.run(work)?.map_err(|error| fault(&self.path, &error))
    }

    fn unusable(&self, reason: String) -> StoreError {
        StoreError::Catalog { path: self.path.clone(), reason }
    }

    /// Removes a closed catalog.
    pub(super) fn destroy(path: &Path) -> Result<()> {
        std::fs::remove_dir_all(path)
            .map_err(|error| StoreError::directory(path, "remove it", error))
    }

    /// Whether the catalog is new.
    fn check_format(&self) -> Result<bool, Fault> {
        let Some(found) = self.read(|db, _| db.get(FORMAT_KEY))? else {
            self.write(|_, batch| batch.put(FORMAT_KEY, FORMAT.to_string()))?;
            return Ok(true);
        };
        let found = String::from_utf8_lossy(&found).into_owned();
        if found.parse::<u32>().is_ok_and(|format| format <= FORMAT) {
            return Ok(false);
        }
        let path = self.path.clone();
        Err(Fault::Failed(StoreError::Format { path, found, known: FORMAT }))
    }

    /// Writes all changes that `fill` adds, or none.
    fn write(&self, fill: impl FnOnce(&ColumnFamilies<'_>, &mut WriteBatch)) -> Result<()> {
        let written = self.run(|db, tables| {
            let mut batch = WriteBatch::default();
            fill(tables, &mut batch);
            db.write(batch)
        });
        written?.map_err(|error| self.error(&error))
    }

    /// Stores an object and notes the body that it replaces as a leftover.
    pub(super) fn put(
        &self,
        catalog_row: &CatalogRow,
        manifest: &Manifest,
        body: Option<&[u8]>,
        replaced: Option<BodyRow>,
    ) -> Result<()> {
        let key = manifest.head().key;
        self.write(|to, batch| {
            batch.put_cf(to.catalog_rows, key.as_bytes(), catalog_row.encode());
            batch.put_cf(to.manifests, key.as_bytes(), encode_manifest(manifest));
            if let Some(body) = body {
                batch.put_cf(to.bodies, catalog_row.file.0.to_be_bytes(), body);
            }
            if let Some(replaced) = replaced {
                put_leftover(batch, replaced);
            }
            if catalog_row.body().place == BodyLocation::File {
                batch.delete(catalog_row.body().key());
            }
        })?;
        self.unsynced_bytes.fetch_add(catalog_row.length + SYNC_OBJECT_BYTES, Ordering::AcqRel);
        Ok(())
    }

    /// Syncs the log if enough was written since the last sync. Only one of several callers waits.
    pub(super) fn sync_when_due(&self) -> Result<()> {
        let due = |bytes: u64| (bytes >= SYNC_BYTES).then_some(0);
        match self.unsynced_bytes.try_update(Ordering::AcqRel, Ordering::Acquire, due) {
            Ok(_) => self.sync(),
            Err(_) => Ok(()),
        }
    }

    /// Makes all earlier writes survive a power failure.
    pub(super) fn sync(&self) -> Result<()> {
        self.run(|db, _| db.flush_wal(true))?.map_err(|error| self.error(&error))
    }

    /// Changes an object's row, together with its manifest if there is a new one.
    pub(super) fn update(
        &self,
        key: &ObjectKey,
        manifest: Option<&Manifest>,
        change: impl FnOnce(&mut CatalogRow),
    ) -> Result<()> {
        let found = self.run(|db, from| db.get_cf(from.catalog_rows, key.as_bytes()))?;
        let found = found.map_err(|error| StoreError::catalog(&self.path, &error))?;
        self.write(|to, batch| {
            if let Some(mut catalog_row) = found.and_then(|bytes| CatalogRow::decode(&bytes)) {
                change(&mut catalog_row);
                batch.put_cf(to.catalog_rows, key.as_bytes(), catalog_row.encode());
            }
            if let Some(manifest) = manifest {
                batch.put_cf(to.manifests, key.as_bytes(), encode_manifest(manifest));
            }
        })
    }

    /// Notes a file in which chunks are about to be added or evicted: until
    /// [`Catalog::forget_change`], missing chunks may take space.
    pub(super) fn note_change(&self, file: FileId) -> Result<()> {
        self.write(|_, batch| batch.put([CHANGE_PREFIX, &file.0.to_be_bytes()].concat(), []))
    }

    /// Removes the note about a file whose missing chunks take no space.
    pub(super) fn forget_change(&self, file: FileId) -> Result<()> {
        self.write(|_, batch| batch.delete([CHANGE_PREFIX, &file.0.to_be_bytes()].concat()))
    }

    /// Files in which chunks were being added or evicted.
    pub(super) fn changes(&self) -> Result<Vec<FileId>, Fault> {
        self.read_notes(CHANGE_PREFIX, |key, _| {
            let (file, _) = key.strip_prefix(CHANGE_PREFIX)?.split_first_chunk()?;
            Some(FileId(u64::from_be_bytes(*file)))
        })
    }

    /// Removes the notes about all these files.
    pub(super) fn forget_changes(&self) -> Result<()> {
        self.write(|_, batch| batch.delete_range(CHANGE_PREFIX, CHANGE_END))
    }

    /// Deletes the rows of objects in one write. Their bodies stay leftovers until
    /// [`Catalog::forget_leftover`], except the small ones of unused objects, which are deleted too.
    pub(super) fn delete(&self, removed: &[RemovedRow]) -> Result<()> {
        self.write(|from, batch| {
            for RemovedRow { key, body, unused } in removed {
                batch.delete_cf(from.catalog_rows, key.as_bytes());
                batch.delete_cf(from.manifests, key.as_bytes());
                match body {
                    Some(body) if *unused && body.place == BodyLocation::Inline => {
                        batch.delete_cf(from.bodies, body.file.0.to_be_bytes());
                    }
                    Some(body) => put_leftover(batch, *body),
                    None => {}
                }
            }
        })
    }

    /// Notes a body without a row, before its file is created.
    pub(super) fn note_leftover(&self, body: BodyRow) -> Result<()> {
        self.write(|_, batch| put_leftover(batch, body))
    }

    /// Removes the note about a leftover whose file was deleted; deletes a small body as well.
    pub(super) fn forget_leftover(&self, body: BodyRow) -> Result<()> {
        self.write(|from, batch| {
            if body.place == BodyLocation::Inline {
                batch.delete_cf(from.bodies, body.file.0.to_be_bytes());
            }
            batch.delete(body.key());
        })
    }

    /// Bodies without a row.
    pub(super) fn leftovers(&self) -> Result<Vec<BodyRow>, Fault> {
        self.read_notes(LEFTOVER_PREFIX, BodyRow::read)
    }

    fn read_notes<T>(
        &self,
        prefix: &[u8],
        read: impl Fn(&[u8], &[u8]) -> Option<T>,
    ) -> Result<Vec<T>, Fault> {
        self.read(|db, _| {
            let mut found = Vec::new();
            for row in db.iterator(IteratorMode::From(prefix, Direction::Forward)) {
                let (key, value) = row?;
                if !key.starts_with(prefix) {
                    break;
                }
                found.extend(read(&key, &value));
            }
            Ok(found)
        })
    }

    /// Stores the caller's mark. It is durable only after all earlier writes, so it is refused while a
    /// failed write may have left removals incomplete.
    pub(super) fn set_mark(&self, mark: u64) -> Result<()> {
        match self.health.reason() {
            Some(reason) => Err(self.unusable(reason)),
            None => self.put_mark(mark),
        }
    }

    fn put_mark(&self, mark: u64) -> Result<()> {
        self.write(|_, batch| batch.put(MARK_KEY, mark.to_be_bytes()))
    }

    /// Lowers the caller's mark to `upto` if it is higher.
    pub(super) fn lower_mark(&self, upto: u64) -> Result<()> {
        let _turn = lock(&self.marking);
        if self.mark()? > upto { self.put_mark(upto) } else { Ok(()) }
    }

    /// The caller's mark; 0 if there is none.
    pub(super) fn mark(&self) -> Result<u64> {
        let found = self.run(|db, _| db.get(MARK_KEY))?.map_err(|error| self.error(&error))?;
        let mark = found.and_then(|bytes| <[u8; 8]>::try_from(bytes).ok());
        Ok(mark.map_or(0, u64::from_be_bytes))
    }

    /// Reads the manifest stored under a key.
    pub(super) fn manifest(&self, key: &ObjectKey) -> Result<Option<Manifest>, Fault> {
        let found = self.read(|db, from| db.get_cf(from.manifests, key.as_bytes()))?;
        found.map(|bytes| decode_manifest(&bytes)).transpose()
    }

    /// Reads the manifests of several keys; `None` for keys without a readable one.
    pub(super) fn manifests(&self, keys: &[ObjectKey]) -> Result<Vec<Option<Manifest>>> {
        let found = self.run(|db, from| {
            let names = keys.iter().map(ObjectKey::as_bytes);
            let found = db.batched_multi_get_cf(from.manifests, names, false);
            let read = |row: Result<Option<DBPinnableSlice<'_>>, _>| match row {
                Err(error) if is_damage(&error) => Ok(None),
                row => row.map(|bytes| decode_manifest(&bytes?).ok()),
            };
            found.into_iter().map(read).collect()
        });
        found?.map_err(|error| StoreError::catalog(&self.path, &error))
    }

    /// Reads a small body.
    pub(super) fn body(&self, file: FileId) -> Result<Option<Bytes>, Fault> {
        let found = self.read(|db, from| db.get_cf(from.bodies, file.0.to_be_bytes()))?;
        Ok(found.map(Bytes::from))
    }

    /// Calls `visit` with every key and its row; `None` if the row is unreadable.
    pub(super) fn visit_rows(
        &self,
        mut visit: impl FnMut(ObjectKey, Option<CatalogRow>),
    ) -> Result<(), Fault> {
        let mut options = ReadOptions::default();
        // Each row is read only once, so do not evict anything from the block cache.
        options.fill_cache(false);
        options.set_readahead_size(READAHEAD_BYTES);
        self.read(|db, from| {
            for row in db.iterator_cf_opt(from.catalog_rows, options, IteratorMode::Start) {
                let (key, value) = row?;
                if let Ok(key) = ObjectKey::try_from(&key[..]) {
                    visit(key, CatalogRow::decode(&value));
                }
            }
            Ok(())
        })
    }

    /// Writes everything to disk.
    pub(super) fn flush(&self) -> Result<()> {
        let mut options = FlushOptions::default();
        options.set_wait(true);
        let flushed = self.run(|db, ColumnFamilies { catalog_rows, manifests, bodies }| {
            db.flush_wal(true)?;
            db.flush_cfs_opt(&[*catalog_rows, *manifests, *bodies], &options)
        });
        flushed?.map_err(|error| self.error(&error))
    }

    /// The file numbers of all small bodies.
    #[cfg(test)]
    pub(super) fn small_bodies(&self) -> Vec<FileId> {
        let bodies = self.read(|db, from| {
            let rows = db.iterator_cf(from.bodies, IteratorMode::Start);
            let keys = rows.map(|row| row.unwrap().0);
            let ids = keys.map(|key| FileId(u64::from_be_bytes((*key).try_into().unwrap())));
            Ok(ids.collect())
        });
        bodies.unwrap()
    }

    /// Simulates damage that RocksDB's checksums do not detect.
    #[cfg(test)]
    pub(super) fn overwrite_body(&self, file: FileId, body: &[u8]) {
        self.write(|to, batch| batch.put_cf(to.bodies, file.0.to_be_bytes(), body)).unwrap();
    }

    /// Leaves the catalog as a failed [`Catalog::reopen`] does: every write fails until the next
    /// reopen.
    #[cfg(test)]
    pub(super) fn refuse_writes(&self) {
        *write(&self.db) = None;
        self.health.fail(&self.unusable("closed by a test".to_owned()));
    }

    /// Records a change to a chunk in the key format of earlier versions.
    #[cfg(test)]
    pub(super) fn note_hole(&self, file: FileId, chunk: u32) {
        let key = [CHANGE_PREFIX, &file.0.to_be_bytes(), &chunk.to_be_bytes()].concat();
        self.write(|_, batch| batch.put(key, [0; 16])).unwrap();
    }

    /// Converts an error of a write. After damage, writes keep failing until the next start creates
    /// a new catalog.
    fn error(&self, error: &rocksdb::Error) -> StoreError {
        if is_damage(error)
            && let Err(error) = std::fs::write(self.path.join(DAMAGED_FILE), [])
        {
            tracing::warn!(%error, "cannot mark the catalog as damaged");
        }
        let error = StoreError::catalog(&self.path, error);
        self.health.fail(&error);
        error
    }
}

fn put_leftover(batch: &mut WriteBatch, body: BodyRow) {
    if !matches!(body.place, BodyLocation::Packed(_)) {
        batch.put(body.key(), body.value());
    }
}

fn is_damage(error: &rocksdb::Error) -> bool {
    error.kind() == rocksdb::ErrorKind::Corruption
}

fn fault(path: &Path, error: &rocksdb::Error) -> Fault {
    if is_damage(error) {
        Fault::Damaged(error.to_string())
    } else {
        Fault::Failed(StoreError::catalog(path, error))
    }
}

pub(super) fn decode_manifest(bytes: &[u8]) -> Result<Manifest, Fault> {
    let wire = v1::Manifest::decode(bytes);
    let wire = wire.map_err(|error| Fault::Damaged(error.to_string()))?;
    Manifest::try_from(wire).map_err(|error| Fault::Damaged(error.to_string()))
}

fn encode_manifest(manifest: &Manifest) -> Vec<u8> {
    v1::Manifest::from(manifest).encode_to_vec()
}

#[cfg(test)]
#[path = "tests/catalog.rs"]
mod tests;
