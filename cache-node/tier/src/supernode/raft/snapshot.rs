//! A snapshot: a directory with the files of a read-only database, and a manifest with their names,
//! lengths and hashes. The manifest is written last, and the directory gets its final name when
//! everything is durable. So a directory with this name is complete.
//!
//! The Raft log is the state's write-ahead log, which saves writes; after a kill, up to 256 MiB
//! are replayed. Snapshots are RocksDB checkpoints and are fetched file by file, so that a broken
//! transfer can continue.
//!
//! Invariants: the newest snapshot is the current one; an older one is removed when its last reader
//! has finished; a received file is used only after its hash was checked.

use std::collections::BTreeSet;
use std::fs::File;
use std::io;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};

use bytes::Bytes;
use openraft::storage::Snapshot;
use parking_lot::Mutex;
use prost::Message;
use shoal_proto::id::HASH_BYTES;
use shoal_proto::wire::{WireError, v1};

use super::disk::{self, corrupt, to_io_error};
use super::wire::{LogId, Types, log_id_from_wire, meta_from_wire};

/// Most bytes of a file in one message.
pub(super) const PIECE_BYTES: usize = 1024 * 1024;
/// Most files of a snapshot.
const FILES_MAX: usize = 16 * 1024;
/// Longest name of a file, in bytes.
const NAME_BYTES_MAX: usize = 64;
/// Longest snapshot, in bytes.
const SNAPSHOT_BYTES_MAX: u64 = 256 * 1024 * 1024 * 1024;
/// The suffix of directories that are incomplete or being removed. They are removed at the start.
pub(super) const UNFINISHED: &str = "tmp";

const MANIFEST: &str = "snapshot.manifest";
/// RocksDB's own log file, which is not data.
const INFO_LOG: &str = "LOG";
/// Tables never change, so several directories can share one.
const TABLE: &str = "sst";

pub(super) type SnapshotOf = openraft::alias::SnapshotOf<Types, SnapshotDir>;

/// A complete snapshot on disk. Clones share it.
#[derive(Clone, Debug)]
pub(super) struct SnapshotDir(Arc<Dir>);

#[derive(Debug)]
struct Dir {
    path: PathBuf,
    manifest: v1::SnapshotManifest,
    retired: AtomicBool,
}

impl Drop for Dir {
    fn drop(&mut self) {
        if !self.retired.load(Ordering::Acquire) {
            return;
        }
        if let Err(error) = disk::remove(&self.path) {
            tracing::warn!(path = %self.path.display(), %error, "cannot remove an old snapshot");
        }
    }
}

impl SnapshotDir {
    /// Opens the snapshot in `path`. Its files must exist; their content is not read.
    ///
    /// # Errors
    /// When it is incomplete.
    pub(super) fn open(path: &Path) -> io::Result<Self> {
        let file = path.join(MANIFEST);
        let bytes = disk::read_checked(&file)?.ok_or_else(|| corrupt(&file, "missing"))?;
        let manifest = v1::SnapshotManifest::decode(&bytes[..]).map_err(to_io_error)?;
        check_manifest(&manifest).map_err(to_io_error)?;
        for file in &manifest.files {
            let path = path.join(&file.name);
            let length = std::fs::metadata(&path).map_err(|error| corrupt(&path, error))?.len();
            if length != file.length {
                return Err(corrupt(&path, format!("{length} bytes, not {}", file.length)));
            }
        }
        Ok(Self::new(path.to_owned(), manifest))
    }

    fn new(path: PathBuf, manifest: v1::SnapshotManifest) -> Self {
        Self(Arc::new(Dir { path, manifest, retired: AtomicBool::new(false) }))
    }

    /// The snapshot's directory.
    pub(super) fn path(&self) -> &Path {
        &self.0.path
    }

    /// The list of the snapshot's files.
    pub(super) fn manifest(&self) -> &v1::SnapshotManifest {
        &self.0.manifest
    }

    /// The position of the state.
    pub(super) fn position(&self) -> Option<LogId> {
        self.0.manifest.applied.as_ref()?.last_log_id.map(log_id_from_wire)
    }

    /// Describes the snapshot for the consensus library.
    pub(super) fn into_raft_snapshot(self) -> io::Result<SnapshotOf> {
        let meta = meta_from_wire(self.0.manifest.applied.clone().unwrap_or_default())
            .map_err(to_io_error)?;
        Ok(Snapshot { meta, snapshot: self })
    }

    fn files(&self) -> impl Iterator<Item = (PathBuf, &v1::SnapshotFile)> {
        self.0.manifest.files.iter().map(|file| (self.0.path.join(&file.name), file))
    }

    /// Reads every file and checks its hash.
    ///
    /// # Errors
    /// `InvalidData` naming the file whose hash does not match.
    pub(super) fn verify(&self) -> io::Result<()> {
        self.files().try_for_each(|(path, file)| verify(&path, file))
    }

    /// Finds the file with this hash and length.
    pub(super) fn find(&self, hash: &[u8], length: Option<u64>) -> Option<PathBuf> {
        let is_wanted = |file: &v1::SnapshotFile| {
            file.hash == hash && length.is_none_or(|length| file.length == length)
        };
        self.files().find(|(_, file)| is_wanted(file)).map(|(path, _)| path)
    }

    /// Creates a database in `directory` from the snapshot's files; durable once the parent
    /// directory is.
    pub(super) fn restore_to(&self, directory: &Path) -> io::Result<()> {
        std::fs::create_dir(directory)?;
        for (from, file) in self.files() {
            let to = directory.join(&file.name);
            if is_table(&file.name) {
                std::fs::hard_link(from, to)?
            } else {
                disk::copy(&from, &to)?
            }
        }
        disk::sync_directory(directory)
    }

    /// Returns the hash of the table `name` if `found` is a hard link to this snapshot's copy.
    fn same_file(&self, name: &str, found: &std::fs::Metadata) -> Option<Bytes> {
        let (path, file) = self.files().find(|(_, file)| file.name == name)?;
        let own_metadata = std::fs::metadata(path).ok()?;
        let same = is_table(name)
            && (own_metadata.dev(), own_metadata.ino()) == (found.dev(), found.ino());
        (same && file.length == found.len()).then(|| file.hash.clone())
    }
}

fn is_table(name: &str) -> bool {
    Path::new(name).extension().is_some_and(|extension| extension == TABLE)
}

/// Checks that a manifest is within the limits and names no file outside its directory.
pub(super) fn check_manifest(manifest: &v1::SnapshotManifest) -> Result<u64, WireError> {
    meta_from_wire(manifest.applied.clone().unwrap_or_default())?;
    if manifest.files.len() > FILES_MAX {
        return Err(WireError::field("files", manifest.files.len(), "at most 16384"));
    }
    let mut names = BTreeSet::new();
    let mut total = 0_u64;
    for file in &manifest.files {
        let plain = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'.' | b'-' | b'_');
        let named = file.name.bytes().all(plain)
            && file.name.bytes().next().is_some_and(|first| first.is_ascii_alphanumeric())
            && file.name.len() <= NAME_BYTES_MAX
            && file.name != MANIFEST;
        if !named || !names.insert(&file.name) {
            return Err(WireError::field("name", &file.name, "a file's plain name, once"));
        }
        if file.hash.len() != HASH_BYTES {
            return Err(WireError::field("hash", file.hash.len(), "32 bytes"));
        }
        total = total.saturating_add(file.length);
    }
    if total > SNAPSHOT_BYTES_MAX {
        return Err(WireError::field("length", total, "at most 256 GiB in all"));
    }
    Ok(total)
}

/// Checks a file's length and hash.
pub(super) fn verify(path: &Path, file: &v1::SnapshotFile) -> io::Result<()> {
    if hash(path)? == file.hash { Ok(()) } else { Err(corrupt(path, "its hash does not match")) }
}

fn hash(path: &Path) -> io::Result<Bytes> {
    let mut hasher = blake3::Hasher::new();
    hasher.update_reader(File::open(path)?)?;
    Ok(Bytes::copy_from_slice(hasher.finalize().as_bytes()))
}

/// Reads a piece of the file at `path`. It is shorter than [`PIECE_BYTES`] only at the end.
pub(super) fn read_piece(path: &Path, offset: u64) -> io::Result<Bytes> {
    let file = File::open(path)?;
    let left = file.metadata()?.len().saturating_sub(offset);
    let mut piece = vec![0; usize::try_from(left).unwrap_or(usize::MAX).min(PIECE_BYTES)];
    file.read_exact_at(&mut piece, offset)?;
    Ok(piece.into())
}

/// Describes the database in `directory`, which must be closed. Files that are also in `known` keep
/// their known hash. If they were damaged since, their readers notice.
pub(super) fn describe(
    directory: &Path,
    applied: v1::AppliedState,
    known: Option<&SnapshotDir>,
) -> io::Result<v1::SnapshotManifest> {
    let mut files = Vec::new();
    for entry in std::fs::read_dir(directory)? {
        let entry = entry?;
        let path = entry.path();
        let name = entry.file_name().to_string_lossy().into_owned();
        if name.starts_with(INFO_LOG) {
            std::fs::remove_file(path)?;
            continue;
        }
        let found = entry.metadata()?;
        let known = known.and_then(|known| known.same_file(&name, &found));
        let hash = known.map_or_else(|| hash(&path), Ok)?;
        if !is_table(&name) {
            File::open(&path)?.sync_all()?;
        }
        files.push(v1::SnapshotFile { name, length: found.len(), hash });
    }
    files.sort_by(|one, other| one.name.cmp(&other.name));
    let manifest = v1::SnapshotManifest { applied: Some(applied), files };
    check_manifest(&manifest).map_err(to_io_error)?;
    Ok(manifest)
}

/// Writes the manifest, which makes `directory` a snapshot.
pub(super) fn seal(directory: &Path, manifest: &v1::SnapshotManifest) -> io::Result<()> {
    disk::write_checked(&directory.join(MANIFEST), &manifest.encode_to_vec())
}

/// The snapshots of one super-node: the current one, and older ones that are still being read.
pub(super) struct Snapshots {
    directory: PathBuf,
    current: Mutex<Option<SnapshotDir>>,
    live: Mutex<Vec<Weak<Dir>>>,
}

impl Snapshots {
    /// Opens the snapshots in `directory`, which is created if missing. Keeps the newest complete
    /// one.
    ///
    /// # Errors
    /// When the directory cannot be read or cleaned.
    pub(super) fn open(directory: PathBuf) -> io::Result<Self> {
        std::fs::create_dir_all(&directory)?;
        let mut current: Option<SnapshotDir> = None;
        for entry in std::fs::read_dir(&directory)? {
            let path = entry?.path();
            if path.extension().is_some_and(|extension| extension == UNFINISHED) {
                disk::remove(&path)?;
                continue;
            }
            match SnapshotDir::open(&path) {
                Ok(found) if current.as_ref().is_none_or(|c| c.position() < found.position()) => {
                    current = Some(found);
                }
                Ok(_) => {}
                Err(error) => tracing::warn!(%error, "removing a damaged snapshot"),
            }
        }
        for entry in std::fs::read_dir(&directory)? {
            let path = entry?.path();
            if current.as_ref().is_none_or(|current| current.path() != path) {
                disk::remove(&path)?;
            }
        }
        let live = Mutex::new(current.iter().map(|dir| Arc::downgrade(&dir.0)).collect());
        Ok(Self { directory, current: Mutex::new(current), live })
    }

    /// The directory in which a snapshot is prepared.
    pub(super) fn building(&self) -> PathBuf {
        self.directory.join("building").with_extension(UNFINISHED)
    }

    /// The current snapshot.
    pub(super) fn current(&self) -> Option<SnapshotDir> {
        self.current.lock().clone()
    }

    /// Makes the sealed snapshot in `prepared` the current one, unless there is a newer one.
    /// Returns the current one.
    pub(super) fn publish(&self, prepared: &SnapshotDir) -> io::Result<SnapshotDir> {
        let mut current = self.current.lock();
        if let Some(newer) = current.as_ref().filter(|c| c.position() >= prepared.position()) {
            if newer.path() != prepared.path() {
                disk::remove(prepared.path())?;
            }
            return Ok(newer.clone());
        }
        let (index, term) = prepared.position().map_or((0, 0), |id| (id.index, id.leader_id.term));
        let path = self.directory.join(format!("{index:020}-{term:020}"));
        std::fs::rename(prepared.path(), &path)?;
        disk::sync_directory(&self.directory)?;
        let published = SnapshotDir::new(path, prepared.manifest().clone());
        if let Some(old) = current.replace(published.clone()) {
            old.0.retired.store(true, Ordering::Release);
        }
        let mut live = self.live.lock();
        live.retain(|dir| dir.strong_count() > 0);
        live.push(Arc::downgrade(&published.0));
        Ok(published)
    }

    /// Finds the file with this hash in the current snapshot or one that is still being read.
    pub(super) fn find(&self, hash: &[u8]) -> Option<(SnapshotDir, PathBuf)> {
        let live = self.live.lock();
        let held = live.iter().filter_map(Weak::upgrade).map(SnapshotDir);
        held.rev().find_map(|dir| dir.find(hash, None).map(|path| (dir, path)))
    }

    /// Checks the current snapshot, and removes it if it is damaged.
    ///
    /// # Errors
    /// When it cannot be read or removed.
    pub(super) fn verify_current(&self) -> io::Result<()> {
        let mut current = self.current.lock();
        let Some(found) = current.as_ref() else { return Ok(()) };
        match found.verify() {
            Err(error) if error.kind() == io::ErrorKind::InvalidData => {
                tracing::error!(%error, "removing the snapshot, which is damaged");
                found.0.retired.store(true, Ordering::Release);
                *current = None;
                Ok(())
            }
            checked => checked,
        }
    }
}
