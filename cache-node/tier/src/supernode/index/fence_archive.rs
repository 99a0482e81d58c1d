//! The fences that no longer fit into the table that replicas compare. They let absent nodes keep their
//! objects, and lookups tell which heads are covered while the cleanup is behind.
//!
//! Release 0.3 forgets these fences, and its replicas must agree with ours. So the archive is stored in
//! the family `digest`, like the history, and no command's result depends on it. A replica that comes from
//! 0.3 begins with an empty archive.
//!
//! Invariant: the archive has every displaced fence after `complete_after`. It may be ahead of a
//! reader's table, which is harmless, since it holds only committed fences.

use rocksdb::DB;
use shoal_proto::limits::{FENCES_KEPT_MAX, FENCES_MAX};

use super::staging::Staging;
use super::tables::{DIGEST, FenceEntry};
use super::{IndexError, storage};
use crate::fences::{FenceRule, Fences};

/// Most archived fences, if the cleanup has checked the oldest one.
const CHECKED_MAX: usize = FENCES_KEPT_MAX - FENCES_MAX;
/// Most archived fences otherwise.
const UNCHECKED_MAX: usize = 4 * FENCES_KEPT_MAX;
/// Precedes a matcher in the key of its position.
const PREFIX: &[u8] = b"fence/";
/// The key of `complete_after`, `unchecked_upto` and the position of the table's newest fence.
const EXTENT: &[u8] = b"archive-extent";

/// The displaced fences of one replica.
#[derive(Debug, Default)]
pub(super) struct FenceArchive {
    pub(super) fences: Fences,
    pub(super) complete_after: u64,
    /// The newest lost fence that may have covered a head when it was dropped.
    pub(super) unchecked_upto: u64,
    /// The fences that were added or dropped since the last write.
    unsaved: Vec<FenceRule>,
}

impl FenceArchive {
    /// An archive that lacks the fences up to `floor`.
    pub(super) fn after(floor: u64) -> Self {
        Self { complete_after: floor, unchecked_upto: floor, ..Self::default() }
    }

    /// Adds a displaced fence. No fence up to `checked` covers a head.
    pub(super) fn add(&mut self, position: u64, rule: FenceRule, checked: u64) {
        self.fences.add(position, rule.clone());
        self.unsaved.push(rule);
        // Dropping two lets the archive shrink after a flood, without one large write.
        for _ in 0..2 {
            let is_checked = self.fences.after(0).next().is_some_and(|(at, _)| *at <= checked);
            let limit = if is_checked { CHECKED_MAX } else { UNCHECKED_MAX };
            if self.fences.len() > limit
                && let Some((dropped, rule)) = self.fences.forget_oldest()
            {
                self.complete_after = self.complete_after.max(dropped);
                if !is_checked {
                    self.unchecked_upto = self.complete_after;
                }
                self.unsaved.push(rule);
            }
        }
    }

    /// Stages the changes. `newest` is the position of the table's newest fence.
    pub(super) fn save(
        &mut self,
        staging: &mut Staging<'_>,
        newest: u64,
    ) -> Result<(), IndexError> {
        if self.fences.is_empty() {
            return Ok(());
        }
        for rule in self.unsaved.drain(..) {
            let position = self.fences.find_position(&rule).map(u64::to_be_bytes);
            let key = [PREFIX, &FenceEntry::Fenced(rule).encode()].concat();
            staging.write_unhashed(&key, position.as_ref().map(|bytes| &bytes[..]))?;
        }
        let extent = [self.complete_after, self.unchecked_upto, newest].map(u64::to_be_bytes);
        staging.write_unhashed(EXTENT, Some(extent.as_flattened()))
    }

    /// Reads the archive of a table with the fences from `floor` to `newest`. If an earlier release has
    /// added to that table, the archive is complete only from `floor` on.
    pub(super) fn load(db: &DB, floor: u64, newest: u64) -> Result<Self, IndexError> {
        let mut fences = Fences::default();
        for row in storage::scan(db, DIGEST, PREFIX)? {
            let (key, value) = row?;
            let entry = key.strip_prefix(PREFIX).and_then(FenceEntry::decode);
            let Some((FenceEntry::Fenced(rule), position)) = entry.zip(value.first_chunk::<8>())
            else {
                return Err(IndexError::Corrupt { family: DIGEST });
            };
            fences.add(u64::from_be_bytes(*position), rule);
        }
        let extent = db.get_cf(storage::family(db, DIGEST)?, EXTENT)?.unwrap_or_default();
        let mut archive = Self { fences, ..Self::after(floor) };
        if let ([complete_after, unchecked_upto, end], _) = extent.as_chunks::<8>()
            && *end == newest.to_be_bytes()
        {
            archive.complete_after = u64::from_be_bytes(*complete_after);
            archive.unchecked_upto = u64::from_be_bytes(*unchecked_upto);
        }
        Ok(archive)
    }
}
