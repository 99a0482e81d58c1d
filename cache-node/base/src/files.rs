//! Small files that Shoal keeps for itself. Writes replace a file atomically; folders are readable
//! only by their owner and locked by one process. Errors name the path and the remedy.
//!
//! This module does not interpret the content of the files.

use std::fs::{self, DirBuilder, File, OpenOptions, TryLockError};
use std::io::{self, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

/// Mode of folders: access for the owner only.
const FOLDER_MODE: u32 = 0o700;
/// Mode of files with secrets: access for the owner only.
pub const SECRET_MODE: u32 = 0o600;
/// Mode of all other files.
pub const PLAIN_MODE: u32 = 0o644;
/// The file that a process locks to own its folder.
pub const LOCK_FILE: &str = "lock";

/// A file or folder that cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum FileError {
    /// The operating system refused.
    #[error("cannot {action} {}: {source}; {remedy}", path.display())]
    Refused {
        /// The attempted operation, such as `write`.
        action: &'static str,
        /// The file or folder.
        path: PathBuf,
        /// What the user can do about it.
        remedy: &'static str,
        /// The operating system's error.
        source: io::Error,
    },
    /// Another process has locked the folder.
    #[error(
        "data directory {} is in use by another process; stop that one or use another directory",
        path.display()
    )]
    InUse {
        /// The locked folder.
        path: PathBuf,
    },
}

impl FileError {
    fn refused(action: &'static str, path: &Path, source: io::Error) -> Self {
        let remedy = match source.kind() {
            io::ErrorKind::PermissionDenied => "make it writable for this user, or use another",
            io::ErrorKind::NotADirectory | io::ErrorKind::AlreadyExists => {
                "a file is in the way of a directory; move it or use another path"
            }
            io::ErrorKind::StorageFull => "free some space on that disk",
            io::ErrorKind::ReadOnlyFilesystem => "mount it writable, or use another path",
            _ => "check the path and the disk",
        };
        Self::Refused { action, path: path.to_owned(), remedy, source }
    }
}

/// Creates `folder` and its parents, accessible only by their owner. Existing folders stay
/// unchanged.
///
/// # Errors
/// When the operating system refuses.
pub fn make_folder(folder: &Path) -> Result<(), FileError> {
    DirBuilder::new()
        .recursive(true)
        .mode(FOLDER_MODE)
        .create(folder)
        .map_err(|error| FileError::refused("create directory", folder, error))
}

/// Replaces the file at `path` atomically: readers, also after a crash, see the old or the new
/// content.
///
/// # Errors
/// When the operating system refuses.
pub fn write_atomically(path: &Path, content: &[u8], mode: u32) -> Result<(), FileError> {
    let refused = |error| FileError::refused("write", path, error);
    let temporary = temporary_path(path);
    let mut options = OpenOptions::new();
    options.write(true).create(true).truncate(true).mode(mode);
    let mut file = options.open(&temporary).map_err(refused)?;
    file.write_all(content).and_then(|()| file.sync_all()).map_err(refused)?;
    fs::rename(&temporary, path).map_err(refused)?;
    sync_folder_of(path).map_err(refused)
}

/// Reads a small text file; `None` if it does not exist.
///
/// # Errors
/// When it exists and cannot be read.
pub fn read_small(path: &Path) -> Result<Option<String>, FileError> {
    match fs::read_to_string(path) {
        Ok(text) => Ok(Some(text)),
        // The target of a link may be on a volume that is not mounted.
        Err(error) if error.kind() == io::ErrorKind::NotFound && !path.is_symlink() => Ok(None),
        Err(error) => Err(FileError::refused("read", path, error)),
    }
}

/// Removes a file durably. A missing file is not an error.
///
/// # Errors
/// When the operating system refuses.
pub fn remove(path: &Path) -> Result<(), FileError> {
    let refused = |error| FileError::refused("remove", path, error);
    match fs::remove_file(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        removed => removed.map_err(refused)?,
    }
    sync_folder_of(path).map_err(refused)
}

/// Makes renames and removals in the folder of `path` durable.
fn sync_folder_of(path: &Path) -> io::Result<()> {
    File::open(path.parent().unwrap_or(Path::new(".")))?.sync_all()
}

/// The temporary file that [`write_atomically`] renames to `path`.
pub fn temporary_path(path: &Path) -> PathBuf {
    let mut name = path.file_name().unwrap_or_default().to_owned();
    name.push(".tmp");
    path.with_file_name(name)
}

/// Exclusive use of a folder. The kernel releases the lock when the process ends, even after a
/// crash.
#[derive(Debug)]
pub struct FolderLock {
    _file: File,
}

impl FolderLock {
    /// Locks the folder.
    ///
    /// # Errors
    /// When another process holds the lock, or the folder is not writable.
    pub fn take(folder: &Path) -> Result<Self, FileError> {
        let path = folder.join(LOCK_FILE);
        let mut options = OpenOptions::new();
        options.write(true).create(true).truncate(false).mode(SECRET_MODE);
        let file =
            options.open(&path).map_err(|error| FileError::refused("write to", folder, error))?;
        match file.try_lock() {
            Ok(()) => Ok(Self { _file: file }),
            Err(TryLockError::WouldBlock) => Err(FileError::InUse { path: folder.to_owned() }),
            Err(TryLockError::Error(error)) => Err(FileError::refused("lock", &path, error)),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    #[test]
    fn file_is_replaced_atomically_without_leftovers() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("secret");
        write_atomically(&path, b"first, and long", SECRET_MODE).unwrap();
        write_atomically(&path, b"second", SECRET_MODE).unwrap();
        assert_eq!(read_small(&path).unwrap().as_deref(), Some("second"));
        assert_eq!(fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o600);
        assert_eq!(fs::read_dir(folder.path()).unwrap().count(), 1);
    }

    #[test]
    fn missing_file_is_not_an_error() {
        let folder = tempfile::tempdir().unwrap();
        assert!(read_small(&folder.path().join("none")).unwrap().is_none());
    }

    #[test]
    fn locked_folder_cannot_be_locked_again() {
        let folder = tempfile::tempdir().unwrap();
        let held = FolderLock::take(folder.path()).unwrap();
        let refused = FolderLock::take(folder.path()).unwrap_err().to_string();
        assert!(refused.contains("in use by another process"), "{refused}");
        drop(held);
        FolderLock::take(folder.path()).unwrap();
    }

    #[test]
    fn error_names_the_file_that_blocks_a_folder() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("taken");
        fs::write(&path, "").unwrap();
        let refused = make_folder(&path.join("data")).unwrap_err().to_string();
        assert!(refused.contains("taken") && refused.contains("a file is in the way"), "{refused}");
    }
}
