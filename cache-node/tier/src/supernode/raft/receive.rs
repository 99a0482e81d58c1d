//! Receives a snapshot file by file, in pieces. Received data stays on disk under the hash of its
//! file. So an interrupted transfer continues where it stopped, even with another snapshot that has
//! the same files.
//!
//! Invariants: a file counts as complete only after its hash was checked; there is one transfer at
//! a time, which first removes the files that it does not need. Must not know where the pieces come
//! from.

use std::collections::BTreeSet;
use std::fs::{File, OpenOptions};
use std::io::{self, Write};
use std::path::{Path, PathBuf};

use bytes::Bytes;
use futures::StreamExt;
use shoal_base::tasks;
use shoal_proto::wire::v1;
use shoal_proto::{ErrorKind, RpcError};

use super::disk;
use super::snapshot::{self, PIECE_BYTES, SnapshotDir, UNFINISHED, check_manifest};

/// Most pieces that are requested at once.
const PIECES_AHEAD: usize = 4;
/// Disk space that stays free, in bytes.
const RESERVE_BYTES: u64 = 64 * 1024 * 1024;
/// The suffix of incomplete files.
const UNFINISHED_EXTENSION: &str = "part";

/// The received files of a snapshot.
#[derive(Clone, Debug)]
pub(super) struct IncomingSnapshot {
    directory: PathBuf,
}

impl IncomingSnapshot {
    /// Opens the received files in `directory`.
    pub(super) fn new(directory: PathBuf) -> Self {
        Self { directory }
    }

    /// Removes all received files.
    pub(super) fn clear(&self) -> io::Result<()> {
        disk::remove(&self.directory)
    }

    /// Receives the files that `manifest` names. They come from `local_snapshot` if it has them,
    /// otherwise in pieces from `fetch(hash, offset)`. Returns the snapshot, which is not installed
    /// yet.
    ///
    /// # Errors
    /// `Retry` when the disk is full or fails, or `fetch` does; the received data is kept.
    /// `Corrupt` when a file does not match the manifest; it is removed.
    pub(super) async fn receive<P: Future<Output = Result<Bytes, RpcError>>>(
        &self,
        manifest: v1::SnapshotManifest,
        local_snapshot: Option<SnapshotDir>,
        fetch: impl Fn(Bytes, u64) -> P,
    ) -> Result<SnapshotDir, RpcError> {
        let this = self.clone();
        let wanted = manifest.clone();
        self.run_blocking(move || this.prepare(&wanted, local_snapshot.as_ref())).await?;
        for file in &manifest.files {
            let path = self.path(file);
            if !path.exists() {
                let unfinished = path.with_extension(UNFINISHED_EXTENSION);
                self.fetch_file(&unfinished, file, &fetch).await?;
                let file = file.clone();
                self.run_blocking(move || accept(&unfinished, &path, &file)).await?;
            }
        }
        let this = self.clone();
        self.run_blocking(move || this.assemble(&manifest)).await
    }

    async fn run_blocking<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> io::Result<T> + Send + 'static,
    ) -> Result<T, RpcError> {
        let result = tasks::blocking("raft snapshot receive", work).await;
        let lost = |lost: tasks::LostWork| RpcError::new(ErrorKind::Closed, lost.to_string());
        result.map_err(lost)?.map_err(|error| {
            let is_corrupt = error.kind() == io::ErrorKind::InvalidData;
            let kind = if is_corrupt { ErrorKind::Corrupt } else { ErrorKind::Retry };
            let directory = self.directory.display();
            RpcError::new(kind, format!("cannot keep a snapshot in {directory}: {error}"))
        })
    }

    async fn fetch_file<P: Future<Output = Result<Bytes, RpcError>>>(
        &self,
        unfinished: &Path,
        file: &v1::SnapshotFile,
        fetch: &impl Fn(Bytes, u64) -> P,
    ) -> Result<(), RpcError> {
        let mut at = unfinished.metadata().map_or(0, |found| found.len());
        let offsets = futures::stream::iter((at..file.length).step_by(PIECE_BYTES));
        let pieces = offsets.map(|offset| fetch(file.hash.clone(), offset));
        let mut pieces = std::pin::pin!(pieces.buffered(PIECES_AHEAD));
        while let Some(piece) = pieces.next().await {
            let piece = piece?;
            if piece.len() as u64 != (file.length - at).min(PIECE_BYTES as u64) {
                let message = format!("{} bytes of {} at {at}", piece.len(), file.name);
                return Err(RpcError::new(ErrorKind::Corrupt, message));
            }
            at += piece.len() as u64;
            let path = unfinished.to_owned();
            self.run_blocking(move || open_unfinished(&path)?.write_all(&piece)).await?;
        }
        Ok(())
    }

    fn path(&self, file: &v1::SnapshotFile) -> PathBuf {
        let hash = blake3::Hash::from_slice(&file.hash);
        self.directory.join(hash.map_or("unknown".into(), |hash| hash.to_hex().to_string()))
    }

    fn ready(&self) -> PathBuf {
        self.directory.join("ready").with_extension(UNFINISHED)
    }

    /// Removes files that `manifest` does not need, links existing ones, and checks the space for
    /// the rest.
    fn prepare(
        &self,
        manifest: &v1::SnapshotManifest,
        local_snapshot: Option<&SnapshotDir>,
    ) -> io::Result<()> {
        let total = check_manifest(manifest).map_err(disk::to_io_error)?;
        std::fs::create_dir_all(&self.directory)?;
        let wanted: BTreeSet<_> = manifest.files.iter().map(|file| self.path(file)).collect();
        for entry in std::fs::read_dir(&self.directory)? {
            let path = entry?.path();
            if !wanted.contains(&path.with_extension("")) || path == self.ready() {
                disk::remove(&path)?;
            }
        }
        let mut present_bytes = 0;
        for file in &manifest.files {
            let path = self.path(file);
            let unfinished = self.path(file).with_extension(UNFINISHED_EXTENSION);
            let length = |path: &Path| path.metadata().map_or(0, |found| found.len());
            if !path.exists()
                && let Some(same) =
                    local_snapshot.and_then(|dir| dir.find(&file.hash, Some(file.length)))
                && snapshot::verify(&same, file).is_ok()
            {
                std::fs::hard_link(same, &path)?;
            }
            if path.exists() && length(&path) != file.length {
                disk::remove(&path)?;
            }
            if length(&unfinished) > file.length {
                disk::remove(&unfinished)?;
            }
            present_bytes += length(&path).max(length(&unfinished));
        }
        self.check_space(total.saturating_sub(present_bytes))
    }

    fn check_space(&self, needed: u64) -> io::Result<()> {
        let disk = rustix::fs::statvfs(&self.directory)?;
        let free = disk.f_bavail.saturating_mul(disk.f_frsize);
        if needed.saturating_add(RESERVE_BYTES) <= free {
            return Ok(());
        }
        let message = format!(
            "a snapshot needs {needed} bytes more and {RESERVE_BYTES} in reserve, \
             and {free} are free: free some space on that disk"
        );
        Err(io::Error::new(io::ErrorKind::StorageFull, message))
    }

    /// Creates a snapshot of the received files. They also stay, in case its installation is
    /// interrupted.
    fn assemble(&self, manifest: &v1::SnapshotManifest) -> io::Result<SnapshotDir> {
        let ready = self.ready();
        disk::remove(&ready)?;
        std::fs::create_dir(&ready)?;
        for file in &manifest.files {
            std::fs::hard_link(self.path(file), ready.join(&file.name))?;
        }
        snapshot::seal(&ready, manifest)?;
        SnapshotDir::open(&ready)
    }
}

fn open_unfinished(path: &Path) -> io::Result<File> {
    OpenOptions::new().append(true).create(true).open(path)
}

/// Checks a received file: marks it as complete, or removes it.
fn accept(unfinished: &Path, final_path: &Path, file: &v1::SnapshotFile) -> io::Result<()> {
    open_unfinished(unfinished)?.sync_all()?;
    if let Err(error) = snapshot::verify(unfinished, file) {
        disk::remove(unfinished)?;
        return Err(error);
    }
    std::fs::rename(unfinished, final_path)?;
    disk::sync_directory(final_path.parent().unwrap_or(final_path))
}
