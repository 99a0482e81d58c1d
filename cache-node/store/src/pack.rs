//! The pack: one sparse file for the bodies of over 8 KiB and up to 64 KiB. Each has a *slot* of
//! whole blocks, which its row names. In the catalog, such a body would be written at least
//! twice; in a file of its own, it would need an inode.
//!
//! A freed slot is *spare*: it keeps its disk space, and the next body overwrites it. Spare blocks
//! above a limit become holes again. Nothing is ever moved.
//!
//! Decided: reused slots. RocksDB's log and compactions took a fifth of a miss's CPU time, and appended
//! segments would have to be compacted too, since eviction spares what is read. In return, a body wastes
//! up to 4 KiB, and a full store writes at scattered offsets. The pack is used only on ext4, XFS and tmpfs.
//!
//! Invariants: only rows say which slots are used, so a start frees all other blocks. A slot is
//! freed once, after its last reader. A crash may leave a row with other bytes in its slot,
//! which fail their hash. This module does not know keys, hashes or the budget.

use std::fs::File;
use std::io::{self, IoSlice};
use std::num::NonZeroU32;
use std::ops::Range;
use std::os::unix::fs::OpenOptionsExt;
use std::path::PathBuf;
use std::sync::Mutex;

use rustix::fs::{Advice, FallocateFlags, OFlags, SeekFrom, fadvise, fallocate, fstatfs};
use rustix::io::{Errno, pwritev, retry_on_intr};

use super::bodies::{Bodies, FILE_MODE, read_exactly};
use super::catalog_row::Slot;
use super::charge::BLOCK_BYTES;
use super::error::{Fault, Result, StoreError};
use super::free_blocks::FreeBlocks;
use super::lock;

/// Spare slots take at most the store's budget divided by this number, within the limits below.
const SPARE_BUDGET_DIVISOR: u64 = 64;
const SPARE_BYTES_MIN: u64 = 256 * 1024;
const SPARE_BYTES_MAX: u64 = 16 * 1024 * 1024;
/// The `f_type` of ext4, XFS and tmpfs. Others may keep the space of overwritten or freed blocks.
const SUITABLE_FILE_SYSTEMS: [u32; 3] = [0xef53, 0x5846_5342, 0x0102_1994];
/// Pads a body to whole blocks, so that the kernel need not read its last block first.
static PADDING: [u8; BLOCK_BYTES as usize] = [0; BLOCK_BYTES as usize];

/// The open pack. All calls block.
#[derive(Debug)]
pub(super) struct Pack {
    path: PathBuf,
    /// `None` if it does not exist and could not be created.
    file: Option<File>,
    spare_bytes_max: u64,
    space: Mutex<PackSpace>,
    /// The slots that a power failure could lose.
    #[cfg(test)]
    pub(super) unsynced: Mutex<Vec<Slot>>,
}

/// The blocks that no slot uses. There are none if the file system is unsuitable.
#[derive(Debug, Default)]
struct PackSpace {
    spare: FreeBlocks,
    holes: FreeBlocks,
    /// The file's length. It grows in advance, because XFS allocates more than an append needs.
    file_bytes: u64,
}

impl Pack {
    /// Opens the pack, or creates it. It accepts bodies only after [`Pack::free_all_except`].
    pub(super) fn open(path: PathBuf, budget_bytes: u64) -> Result<Self> {
        let file = match Bodies::options().write(true).create(true).mode(FILE_MODE).open(&path) {
            Ok(file) => Some(file),
            Err(error) if path.symlink_metadata().is_ok() => {
                return Err(StoreError::directory(&path, "open it", error));
            }
            Err(error) => {
                tracing::warn!(%error, path = %path.display(), "small bodies stay in the catalog");
                None
            }
        };
        if let Some(file) = &file {
            // Both are only faster: neighbours are unrelated, and an access time waits for the journal.
            let _ = fadvise(file, 0, None, Advice::Random);
            let _ = rustix::fs::fcntl_setfl(file, OFlags::NOATIME);
        }
        let spare_bytes_max =
            (budget_bytes / SPARE_BUDGET_DIVISOR).clamp(SPARE_BYTES_MIN, SPARE_BYTES_MAX);
        Ok(Self {
            path,
            file,
            spare_bytes_max,
            space: Mutex::default(),
            #[cfg(test)]
            unsynced: Mutex::default(),
        })
    }

    /// Frees all blocks outside these slots, which must not overlap. Call it once, at the start.
    pub(super) fn free_all_except(&self, mut used: Vec<Slot>) {
        let Some(file) = self.file.as_ref().filter(|file| is_suitable(file)) else { return };
        used.sort_unstable();
        let mut space = lock(&self.space);
        let mut start = NonZeroU32::MIN.get();
        for slot in used {
            let gap = start..slot.blocks().start;
            start = slot.blocks().end;
            if gap.is_empty() {
                continue;
            }
            if has_data(file, to_bytes(&gap)) { space.spare.add(gap) } else { space.holes.add(gap) }
        }
        space.holes.add(start..u32::MAX);
        space.file_bytes = u64::from(start) * BLOCK_BYTES;
        if let Err(error) = file.set_len(space.file_bytes) {
            tracing::warn!(%error, path = %self.path.display(), "the pack was not shortened");
        }
        drop(space);
        self.limit_spare_blocks(self.spare_bytes_max);
    }

    /// Writes a body into a free slot. Returns `None` if the body belongs in the catalog.
    pub(super) fn put(&self, body: &[u8]) -> Result<Option<Slot>> {
        let Some(file) = &self.file else { return Ok(None) };
        let Some(slot) = self.take_slot(body.len() as u64) else { return Ok(None) };
        #[cfg(test)]
        lock(&self.unsynced).push(slot);
        let bytes = to_bytes(&slot.blocks());
        let written = self.grow(file, bytes.end).and_then(|()| write_padded(file, body, bytes));
        written.map(|()| Some(slot)).map_err(|error| {
            self.free(slot);
            StoreError::body(&self.path, "write to it", error)
        })
    }

    fn take_slot(&self, length: u64) -> Option<Slot> {
        let blocks = Slot::count_blocks(length)?;
        let mut space = lock(&self.space);
        let start = space.spare.take(blocks).or_else(|| space.holes.take(blocks))?;
        Slot::new(start, length)
    }

    fn grow(&self, file: &File, end: u64) -> io::Result<()> {
        let mut space = lock(&self.space);
        if end > space.file_bytes {
            file.set_len(end + self.spare_bytes_max)?;
            space.file_bytes = end + self.spare_bytes_max;
        }
        Ok(())
    }

    /// Frees a slot that nobody reads any more.
    pub(super) fn free(&self, slot: Slot) {
        let mut space = lock(&self.space);
        // The pack of a store that was moved to an unsuitable file system is only read.
        if space.file_bytes > 0 {
            space.spare.add(slot.blocks());
        }
        drop(space);
        self.limit_spare_blocks(self.spare_bytes_max);
    }

    /// Turns spare blocks into holes while they exceed `bytes_max`. The longest runs go first,
    /// which needs the fewest calls.
    pub(super) fn limit_spare_blocks(&self, bytes_max: u64) {
        let take_surplus = || {
            let spare = &mut lock(&self.space).spare;
            (spare.count() * BLOCK_BYTES > bytes_max).then(|| spare.take_longest())?
        };
        while let Some((file, run)) = self.file.as_ref().zip(take_surplus()) {
            if let Err(error) = punch(file, to_bytes(&run)) {
                tracing::warn!(%error, path = %self.path.display(), "space in the pack was not freed");
                return lock(&self.space).spare.add(run);
            }
            lock(&self.space).holes.add(run);
        }
    }

    /// Reads the body of `length` bytes in a slot.
    pub(super) fn read(&self, slot: Slot, length: usize) -> Result<Vec<u8>, Fault> {
        let missing = || Fault::Damaged("the pack is missing".to_owned());
        let (file, offset) = self.locate(slot).ok_or_else(missing)?;
        let mut body = Vec::with_capacity(length);
        let read = read_exactly(file, &mut body, length, offset);
        read.map(|()| body).map_err(|error| StoreError::read_fault(&self.path, error))
    }

    /// The file, and a slot's offset in it. Does not block.
    pub(super) fn locate(&self, slot: Slot) -> Option<(&File, u64)> {
        Some((self.file.as_ref()?, to_bytes(&slot.blocks()).start))
    }

    /// Drops a slot from the page cache, so that the next read reaches the disk.
    pub(super) fn drop_cached_pages(&self, slot: Slot) {
        if let Some((file, offset)) = self.locate(slot) {
            let length = to_bytes(&slot.blocks()).end - offset;
            let _ = fadvise(file, offset, length.try_into().ok(), Advice::DontNeed);
        }
    }

    /// Writes all bodies to disk.
    pub(super) fn sync(&self) -> Result<()> {
        #[cfg(test)]
        lock(&self.unsynced).clear();
        let synced = self.file.as_ref().map_or(Ok(()), File::sync_data);
        synced.map_err(|error| StoreError::body(&self.path, "sync it", error))
    }

    /// Behaves from now on as on an unsuitable file system.
    #[cfg(test)]
    pub(super) fn refuse_bodies(&self) {
        *lock(&self.space) = PackSpace::default();
    }

    /// Whether new bodies get slots.
    #[cfg(test)]
    pub(super) fn is_in_use(&self) -> bool {
        lock(&self.space).file_bytes > 0
    }
}

fn to_bytes(blocks: &Range<u32>) -> Range<u64> {
    u64::from(blocks.start) * BLOCK_BYTES..u64::from(blocks.end) * BLOCK_BYTES
}

/// Whether the file system frees single blocks. The first block, which no slot uses, is the test.
fn is_suitable(file: &File) -> bool {
    let is_listed = fstatfs(file).is_ok_and(|facts| {
        SUITABLE_FILE_SYSTEMS.contains(&(facts.f_type as u32))
            && facts.f_bsize as u64 <= BLOCK_BYTES
    });
    is_listed && punch(file, 0..BLOCK_BYTES) != Err(Errno::OPNOTSUPP)
}

fn has_data(file: &File, bytes: Range<u64>) -> bool {
    match rustix::fs::seek(file, SeekFrom::Data(bytes.start)) {
        Ok(offset) => offset < bytes.end,
        Err(error) => error != Errno::NXIO,
    }
}

fn punch(file: &File, bytes: Range<u64>) -> Result<(), Errno> {
    let flags = FallocateFlags::PUNCH_HOLE | FallocateFlags::KEEP_SIZE;
    retry_on_intr(|| fallocate(file, flags, bytes.start, bytes.end - bytes.start))
}

fn write_padded(file: &File, body: &[u8], mut bytes: Range<u64>) -> io::Result<()> {
    let padding = &PADDING[..(bytes.end - bytes.start) as usize - body.len()];
    let mut pieces = &mut [IoSlice::new(body), IoSlice::new(padding)][..];
    while !bytes.is_empty() {
        let count = retry_on_intr(|| pwritev(file, pieces, bytes.start))?;
        if count == 0 {
            return Err(io::ErrorKind::WriteZero.into());
        }
        IoSlice::advance_slices(&mut pieces, count);
        bytes.start += count as u64;
    }
    Ok(())
}
