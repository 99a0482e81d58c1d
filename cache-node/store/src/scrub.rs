//! Checks every body file after the store was opened, in small steps with pauses, so that normal
//! operation is not affected.
//!
//! This finds damage that only a power failure or an external change can cause: files without an
//! object are removed, and objects whose file is missing or has another length are dropped. Changed
//! data is detected by its hash when it is read. For objects with missing chunks, the space of
//! these chunks is freed again, since a power failure may have undone that.
//!
//! Invariants: files that this process created, or that had a row when the store was opened, are
//! never removed. An object is dropped only if it still has the checked file.

use std::ops::RangeInclusive;
use std::sync::{Arc, Weak};
use std::time::Duration;

use shoal_base::tasks;
use shoal_proto::ObjectKey;

use super::FileId;
use super::catalog_row::{BodyLocation, CatalogRow, has_own_file};
use super::error::Result;
use super::shared::StoreState;
use super::table::TableEntry;

/// Objects checked per step.
const STEP_OBJECTS: usize = 512;
/// Pause per [`STEP_OBJECTS`] files; limits the check to about 10,000 files per second.
const PAUSE: Duration = Duration::from_millis(50);

/// The state of the check.
#[derive(Debug)]
pub(super) struct Scrub {
    /// Files that had a row when the store was opened, sorted.
    known: Vec<FileId>,
    /// First bytes of the names of files that are still to be checked.
    prefixes: RangeInclusive<u8>,
    /// The last checked object. Objects are checked after all files.
    after: Option<ObjectKey>,
    removed: usize,
    dropped: usize,
}

impl Scrub {
    pub(super) fn new<'a>(catalog_rows: impl Iterator<Item = &'a CatalogRow>) -> Self {
        let bodies = catalog_rows.map(CatalogRow::body);
        let files = bodies.filter(|body| body.place == BodyLocation::File);
        let mut known: Vec<FileId> = files.map(|body| body.file).collect();
        known.sort_unstable();
        Self { known, prefixes: 0..=u8::MAX, after: None, removed: 0, dropped: 0 }
    }

    /// Checks everything, until the store is closed or dropped.
    pub(super) fn run(mut self, shared: &Arc<StoreState>) {
        let store = Arc::downgrade(shared);
        let background = shared.disk.background.clone();
        shared.disk.background.spawn("store-scrub", async move {
            while !background.is_stopped() {
                let Some((scrub, checked)) = step(self, store.clone()).await else { return };
                self = scrub;
                if checked == 0 {
                    continue;
                }
                let pause = PAUSE.mul_f64(checked as f64 / STEP_OBJECTS as f64);
                tokio::select! {
                    () = tokio::time::sleep(pause) => {}
                    () = background.stopped() => {}
                }
            }
        });
    }

    /// Checks the next files or objects; returns the number of files, or `None` after the last. Blocks.
    fn step(&mut self, shared: &StoreState) -> Option<usize> {
        if let Some(prefix) = self.prefixes.next() {
            return Some(self.remove_orphans(shared, prefix).unwrap_or_else(|error| {
                tracing::warn!(%error, part = prefix, "some body files were not checked");
                0
            }));
        }
        let facts = |key: &ObjectKey, entry: TableEntry<'_>| (*key, entry.file, entry.length);
        let page = shared.table.list_after(self.after, STEP_OBJECTS, facts);
        let Some((last, ..)) = page.last() else {
            shared.disk.bodies.stop_tracking_created();
            shared.scrub.send_replace(true);
            let Self { removed, dropped, .. } = *self;
            tracing::info!(removed, dropped, "all body files were checked");
            return None;
        };
        self.after = Some(*last);
        let files: Vec<_> = page.iter().filter(|(_, _, length)| has_own_file(*length)).collect();
        for (key, file, length) in &files {
            self.check(shared, key, *file, *length);
        }
        Some(files.len())
    }

    fn remove_orphans(&mut self, shared: &StoreState, prefix: u8) -> Result<usize> {
        let bodies = &shared.disk.bodies;
        let files = bodies.list_with_prefix(prefix)?;
        let checked = files.len();
        for file in files {
            if self.known.binary_search(&file).is_err() && !bodies.was_created_here(file) {
                bodies.remove(file)?;
                self.removed += 1;
            }
        }
        Ok(checked)
    }

    /// Drops an object whose file is missing or has another length. A protected one with a shortened
    /// file is mended instead.
    fn check(&mut self, shared: &StoreState, key: &ObjectKey, file: FileId, wanted: u64) {
        // If the check fails now, the next reader will detect damage.
        let Ok(found) = shared.disk.bodies.length(file) else { return };
        if found == Some(wanted) {
            shared.punch_missing_chunks(key, file);
        } else if !(found < Some(wanted) && shared.is_mendable(key, file))
            && shared.drop_damaged(key, file)
        {
            tracing::warn!(%key, %file, ?found, wanted, "dropped an object without its file");
            self.dropped += 1;
        }
    }
}

/// Runs a step on the blocking pool; `None` if it was the last, or the store was dropped.
async fn step(mut scrub: Scrub, store: Weak<StoreState>) -> Option<(Scrub, usize)> {
    let work = move || {
        let shared = store.upgrade()?;
        let checked = scrub.step(&shared)?;
        Some((scrub, checked))
    };
    tasks::blocking("store-scrub", work).await.ok().flatten()
}

/// Waits for the end of the check.
#[cfg(test)]
pub(super) async fn done(shared: &StoreState) {
    shared.scrub.subscribe().wait_for(|done| *done).await.unwrap();
}
