//! Disks that can fill up: a small tmpfs mounted over one member's folder, visible only to
//! processes in its mount namespace. Requires root.

use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result};

use crate::process::ManagedProcess;
use crate::tasks::run_blocking;

/// Timeout for the mount.
const MOUNT_DEADLINE: Duration = Duration::from_secs(20);
/// Mounts a tmpfs over a folder, copies the folder's content into it and prints `true`. The mount
/// lasts until standard input closes.
const SCRIPT: &str = "cp -a \"$1\" \"$1.kept\" && mount -t tmpfs -o size=\"$2\" shoal-play \"$1\" \
                      && cp -a \"$1.kept/.\" \"$1/\" && echo true && exec cat > /dev/null";
/// Write sizes for filling the disk, in bytes: large writes first, then small ones for the rest.
const WRITE_SIZES_BYTES: [usize; 2] = [64 * 1024, 512];

/// A small tmpfs, unmounted when this value is dropped.
#[derive(Debug)]
pub(super) struct FillableDisk {
    holder: ManagedProcess,
    folder: PathBuf,
}

impl FillableDisk {
    /// Mounts a tmpfs of `bytes` over `folder`.
    pub(super) async fn mount(folder: &Path, bytes: u64, log: &Path) -> Result<Self> {
        let path = folder.display().to_string();
        let size = bytes.to_string();
        let args = ["--mount", "sh", "-ec", SCRIPT, "sh", &path, &size];
        let holder = ManagedProcess::start("disk", Path::new("unshare"), &args, log, true);
        let mut holder = holder.context("no program `unshare`; install util-linux")?;
        let _is_mounted: bool = holder.read_json_line(MOUNT_DEADLINE).await?;
        Ok(Self { holder, folder: folder.to_owned() })
    }

    /// The command prefix that runs a program in the disk's mount namespace.
    pub(super) fn command_prefix(&self) -> Vec<String> {
        let pid = self.holder.pid().to_string();
        ["nsenter", "--mount", "--target", &pid].map(str::to_owned).to_vec()
    }

    /// Fills all free space.
    pub(super) async fn fill(&self) -> io::Result<()> {
        let filler = self.filler();
        let filled = run_blocking("filler", move || -> io::Result<()> {
            let mut file = File::create(&filler)?;
            for bytes in WRITE_SIZES_BYTES {
                // The loop ends when the disk is full, which is the goal.
                while file.write_all(&vec![0xa5; bytes]).is_ok() {}
            }
            Ok(())
        });
        filled.await?
    }

    /// Frees the space that `fill` took.
    pub(super) fn empty(&self) -> io::Result<()> {
        fs::remove_file(self.filler())
    }

    /// The path of the filler file. Root can reach another process's mounts through `/proc`.
    fn filler(&self) -> PathBuf {
        let root = Path::new("/proc").join(self.holder.pid().to_string()).join("root");
        root.join(self.folder.strip_prefix("/").unwrap_or(&self.folder)).join("filler")
    }
}
