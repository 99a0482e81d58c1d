//! Body files: one sparse file per object, `bodies/<2 hex>/<16 hex>`, with each chunk at its own
//! offset. If the length is known, space is allocated in advance, so that chunks are contiguous and
//! a full disk is detected before the first write.
//!
//! Invariants: a file's number is never reused. No file stays open between accesses, so
//! that objects in use need no descriptors. Names are derived from numbers only, so that no input
//! affects a path, and symbolic links are not followed. This module does not know keys, manifests,
//! hashes or the budget.

use std::collections::HashSet;
use std::fs::{DirBuilder, File, OpenOptions};
use std::io;
use std::ops::Range;
use std::os::unix::fs::{DirBuilderExt, FileExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};

use bytes::Bytes;
use rustix::buffer::spare_capacity;
use rustix::fs::{Advice, FallocateFlags, fadvise, fallocate};
use rustix::io::{pread, retry_on_intr};

use super::buffers::Buffers;
use super::chunk_buffer::ChunkBuffer;
use super::error::{Fault, Result, StoreError};
use super::page_cache::supports_cached_reads;
use super::{FileId, lock};

/// Written to test whether the disk accepts writes.
const PROBE_FILE: &str = "probe";
const PROBE_BYTES: usize = 4096;

/// Responses may be confidential, so only the owner can read them.
const DIRECTORY_MODE: u32 = 0o700;
pub(super) const FILE_MODE: u32 = 0o600;

/// Creates a directory and its parents, accessible only by their owner.
pub(super) fn make_directory(path: &Path) -> io::Result<()> {
    DirBuilder::new().recursive(true).mode(DIRECTORY_MODE).create(path)
}

/// The directory of all body files.
#[derive(Debug)]
pub(super) struct Bodies {
    dir: PathBuf,
    pub(super) buffers: Buffers,
    /// Whether the file system can read cached files without waiting.
    pub(super) supports_cached_reads: bool,
    /// Files created by this process and not removed, until the search for orphaned files has
    /// ended.
    created: Mutex<Option<HashSet<FileId>>>,
    #[cfg(test)]
    pub(super) faults: super::tests::DiskFaults,
}

impl Bodies {
    pub(super) fn new(dir: PathBuf) -> Arc<Self> {
        Arc::new(Self {
            supports_cached_reads: supports_cached_reads(&dir),
            dir,
            buffers: Buffers::default(),
            created: Mutex::new(Some(HashSet::new())),
            #[cfg(test)]
            faults: super::tests::DiskFaults::default(),
        })
    }

    pub(super) fn path(&self, id: FileId) -> PathBuf {
        let name = id.to_string();
        let mut path = PathBuf::with_capacity(self.dir.as_os_str().len() + 2 * name.len());
        path.extend([&self.dir, Path::new(&name[..2]), Path::new(&name)]);
        path
    }

    /// Removes a file. A missing file is not an error.
    pub(super) fn remove(&self, id: FileId) -> Result<()> {
        let path = self.path(id);
        if let Err(error) = std::fs::remove_file(&path)
            && error.kind() != io::ErrorKind::NotFound
        {
            return Err(StoreError::body(&path, "remove it", error));
        }
        if let Some(created) = lock(&self.created).as_mut() {
            created.remove(&id);
        }
        Ok(())
    }

    /// Lists the body files whose names begin with this byte. Files with other names are ignored.
    pub(super) fn list_with_prefix(&self, prefix: u8) -> Result<Vec<FileId>> {
        let path = self.dir.join(format!("{prefix:02x}"));
        let failed = |error| StoreError::body(&path, "list it", error);
        let files = match std::fs::read_dir(&path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
            files => files.map_err(failed)?,
        };
        let mut ids = Vec::new();
        for file in files {
            let name = file.map_err(failed)?.file_name();
            let id = name.to_str().and_then(FileId::parse);
            ids.extend(id.filter(|id| id.0 >> 56 == u64::from(prefix)));
        }
        Ok(ids)
    }

    /// Deallocates ranges of a file. Returns false if the file system does not support that.
    pub(super) fn punch(&self, id: FileId, ranges: &[Range<u64>]) -> Result<bool> {
        let flags = FallocateFlags::PUNCH_HOLE | FallocateFlags::KEEP_SIZE;
        let punched = Self::options().write(true).open(self.path(id)).and_then(|file| {
            #[cfg(test)]
            self.faults.inject(id, super::tests::FileOperation::Punch)?;
            let punch =
                |range: &Range<u64>| fallocate(&file, flags, range.start, range.end - range.start);
            ranges.iter().try_for_each(punch).map_err(io::Error::from)
        });
        match is_supported(punched) {
            // A file that is gone takes no space.
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(true),
            punched => punched
                .map_err(|error| StoreError::body(&self.path(id), "punch holes in it", error)),
        }
    }

    /// Checks that files can be written next to the body files.
    pub(super) fn probe(&self) -> Result<()> {
        let path = self.dir.join(PROBE_FILE);
        let mut options = Self::options();
        options.write(true).create(true).truncate(true).mode(FILE_MODE);
        let written = options.open(&path).and_then(|file| {
            file.write_all_at(&[0; PROBE_BYTES], 0)?;
            file.sync_data()
        });
        let removed = std::fs::remove_file(&path);
        written.and(removed).map_err(|error| StoreError::body(&path, "write to it", error))
    }

    /// The length of a file; `None` if it does not exist.
    pub(super) fn length(&self, id: FileId) -> io::Result<Option<u64>> {
        match std::fs::symlink_metadata(self.path(id)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            metadata => metadata.map(|facts| Some(facts.len())),
        }
    }

    /// Whether this process created the file. Returns true after [`Bodies::stop_tracking_created`].
    pub(super) fn was_created_here(&self, id: FileId) -> bool {
        lock(&self.created).as_ref().is_none_or(|created| created.contains(&id))
    }

    /// Stops tracking created files.
    pub(super) fn stop_tracking_created(&self) {
        *lock(&self.created) = None;
    }

    /// Options for reading, without following a symbolic link.
    pub(super) fn options() -> OpenOptions {
        let mut options = OpenOptions::new();
        let no_follow = rustix::fs::OFlags::NOFOLLOW.bits();
        options.read(true).custom_flags(i32::try_from(no_follow).unwrap_or(0));
        options
    }

    fn open_or_create(&self, id: FileId) -> io::Result<File> {
        if let Some(created) = lock(&self.created).as_mut() {
            created.insert(id);
        }
        let path = self.path(id);
        let mut options = Self::options();
        options.write(true).create(true).mode(FILE_MODE);
        match options.open(&path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                path.parent().map_or(Ok(()), make_directory)?;
                options.open(&path)
            }
            opened => opened,
        }
    }
}

/// False if the file system does not support an operation.
fn is_supported(done: io::Result<()>) -> io::Result<bool> {
    match done {
        Err(error) if error.kind() == io::ErrorKind::Unsupported => Ok(false),
        done => done.map(|()| true),
    }
}

/// A body file. Each access opens and closes it.
#[derive(Debug)]
pub(super) struct BodyFile {
    pub(super) id: FileId,
    bodies: Arc<Bodies>,
}

impl BodyFile {
    pub(super) fn new(id: FileId, bodies: Arc<Bodies>) -> Self {
        Self { id, bodies }
    }

    /// Writes `data` at `offset`, creating the file if necessary.
    pub(super) fn write_at(&self, data: &[u8], offset: u64) -> Result<()> {
        self.change("write to it", |file| {
            #[cfg(test)]
            self.bodies.faults.inject(self.id, super::tests::FileOperation::Write)?;
            file.write_all_at(data, offset)
        })
    }

    /// Allocates space without changing the file's length. Returns false if the file system does
    /// not support that.
    pub(super) fn preallocate(&self, bytes: u64) -> Result<bool> {
        self.change("preallocate space", |file| {
            is_supported(fallocate(file, FallocateFlags::KEEP_SIZE, 0, bytes).map_err(Into::into))
        })
    }

    /// Sets the file's length without allocating space.
    pub(super) fn outline(&self, bytes: u64) -> Result<()> {
        self.change("set its length", |file| file.set_len(bytes))
    }

    /// Writes the file's data and length to disk.
    pub(super) fn sync(&self) -> Result<()> {
        self.change("sync it", |file| {
            #[cfg(test)]
            self.bodies.faults.inject(self.id, super::tests::FileOperation::Sync)?;
            file.sync_data()
        })
    }

    /// Reads exactly `length` bytes from `offset`.
    pub(super) fn read_at(&self, length: usize, offset: u64) -> Result<Bytes, Fault> {
        let read = self.open_reader().and_then(|read| read(length, offset));
        read.map_err(|error| StoreError::read_fault(&self.bodies.path(self.id), error))
    }

    /// Returns a function like [`BodyFile::read_at`], which keeps the file open.
    pub(super) fn open_reader(&self) -> io::Result<impl Fn(usize, u64) -> io::Result<Bytes>> {
        let file = Bodies::options().open(self.bodies.path(self.id))?;
        Ok(move |length, offset| {
            #[cfg(test)]
            self.bodies.faults.inject(self.id, super::tests::FileOperation::Read)?;
            let mut buffer = ChunkBuffer::with_capacity(length);
            read_exactly(&file, &mut buffer, length, offset)?;
            Ok(self.bodies.buffers.count(buffer))
        })
    }

    /// Drops the file from the page cache, so that the next reads reach the disk. They also report
    /// any error. Blocks.
    pub(super) fn drop_cached_pages(&self) {
        if let Ok(file) = Bodies::options().open(self.bodies.path(self.id)) {
            let _ = fadvise(&file, 0, None, Advice::DontNeed);
        }
    }

    fn change<T>(
        &self,
        action: &'static str,
        work: impl FnOnce(&File) -> io::Result<T>,
    ) -> Result<T> {
        let changed = self.bodies.open_or_create(self.id).and_then(|file| work(&file));
        changed.map_err(|error| StoreError::body(&self.bodies.path(self.id), action, error))
    }
}

/// Fills an empty buffer that has room for `length` bytes. It is not zeroed first, which would take a tenth
/// of the time.
pub(super) fn read_exactly(
    file: &File,
    buffer: &mut Vec<u8>,
    length: usize,
    offset: u64,
) -> io::Result<()> {
    while buffer.len() < length {
        let at = offset + buffer.len() as u64;
        if retry_on_intr(|| pread(file, spare_capacity::<u8>(buffer), at))? == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
    }
    buffer.truncate(length);
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn bodies() -> (tempfile::TempDir, Arc<Bodies>) {
        let dir = tempfile::tempdir().unwrap();
        let bodies = Bodies::new(dir.path().to_owned());
        (dir, bodies)
    }

    #[test]
    fn chunks_are_written_at_their_offsets_in_any_order() {
        let (_dir, bodies) = bodies();
        let file = BodyFile::new(FileId(0xab << 56), Arc::clone(&bodies));
        file.write_at(b"tail", 1024 * 1024).unwrap();
        file.write_at(b"head", 0).unwrap();
        file.sync().unwrap();
        assert_eq!(file.read_at(4, 1024 * 1024).unwrap(), "tail");
        assert_eq!(file.read_at(6, 0).unwrap(), &b"head\0\0"[..]);
        assert!(matches!(file.read_at(5, 1024 * 1024), Err(Fault::Damaged(_))), "cut short");
        assert!(bodies.path(file.id).ends_with("ab/ab00000000000000"));
    }

    #[test]
    fn preallocation_does_not_change_the_file_length() {
        use std::os::unix::fs::MetadataExt;
        let (_dir, bodies) = bodies();
        let file = BodyFile::new(FileId(7), Arc::clone(&bodies));
        assert!(file.preallocate(1 << 20).unwrap(), "the test file system supports preallocation");
        file.write_at(b"head", 0).unwrap();
        let metadata = std::fs::metadata(bodies.path(FileId(7))).unwrap();
        assert_eq!(metadata.len(), 4);
        assert!(metadata.blocks() * 512 >= 1 << 20, "{} blocks", metadata.blocks());
    }

    #[test]
    fn listing_ignores_files_that_are_not_bodies() {
        let (dir, bodies) = bodies();
        BodyFile::new(FileId(1), Arc::clone(&bodies)).write_at(b"one", 0).unwrap();
        std::fs::write(dir.path().join("00/notes.txt"), "not ours").unwrap();
        std::fs::write(dir.path().join("00/ff00000000000000"), "in the wrong folder").unwrap();
        std::fs::write(dir.path().join("README"), "not ours").unwrap();
        assert_eq!(bodies.list_with_prefix(0).unwrap(), [FileId(1)]);
        assert_eq!(bodies.list_with_prefix(0xff).unwrap(), []);
        assert_eq!(bodies.length(FileId(1)).unwrap(), Some(3));
        assert_eq!(bodies.length(FileId(2)).unwrap(), None);
        assert!(bodies.was_created_here(FileId(1)) && !bodies.was_created_here(FileId(0xff << 56)));
        bodies.remove(FileId(1)).unwrap();
        bodies.remove(FileId(1)).unwrap();
    }

    #[test]
    fn a_file_that_was_read_can_still_be_written_to() {
        let (_dir, bodies) = bodies();
        let file = BodyFile::new(FileId(1), Arc::clone(&bodies));
        file.write_at(b"head", 0).unwrap();
        assert_eq!(file.read_at(4, 0).unwrap(), "head");
        file.write_at(b"tail", 4).unwrap();
        file.preallocate(4096).unwrap();
        file.sync().unwrap();
        assert_eq!(file.read_at(8, 0).unwrap(), "headtail");
    }

    #[test]
    fn symlink_in_place_of_a_body_file_is_not_followed() {
        let (dir, bodies) = bodies();
        let secret = dir.path().join("secret");
        std::fs::write(&secret, "secret").unwrap();
        std::fs::create_dir(dir.path().join("00")).unwrap();
        std::os::unix::fs::symlink(&secret, bodies.path(FileId(1))).unwrap();
        let file = BodyFile::new(FileId(1), bodies);
        assert!(file.read_at(6, 0).is_err());
        assert!(file.write_at(b"x", 0).is_err());
        assert_eq!(std::fs::read(&secret).unwrap(), b"secret");
    }
}
