//! Removes objects: from the table first, then from the catalog, and finally their data.
//!
//! Invariants: an object that replaces another one meanwhile is checked separately. Space is freed
//! before its bytes return to the budget.

use std::sync::Arc;

use shoal_proto::{ObjectHead, ObjectKey};

use super::catalog::RemovedRow;
use super::error::Result;
use super::shared::StoreState;
use super::table::{TableEntry, TakenObject};
use super::turns::Turn;
use super::{FileId, Store};

impl Store {
    /// Removes the object stored under `key`; false if there is none. Its readers continue.
    ///
    /// # Errors
    /// When the disk refuses the removal. The object can no longer be found until the process
    /// restarts.
    pub async fn remove(&self, key: &ObjectKey) -> Result<bool> {
        self.forget_borrowed(key);
        let key = *key;
        self.shared.run("store-remove", move |shared| shared.remove(&key, |_| true)).await
    }

    /// Removes the objects of `keys` whose current heads `which` accepts, and returns their number.
    /// An object that replaces another one meanwhile is checked separately. Objects that stay are
    /// not counted as used.
    ///
    /// # Errors
    /// When the disk write fails; some objects may have been removed. A damaged manifest is not an
    /// error: its object is dropped at the next lookup.
    pub async fn remove_where(
        &self,
        keys: Vec<ObjectKey>,
        which: impl Fn(&ObjectHead) -> bool + Send + 'static,
    ) -> Result<u64> {
        // Most nodes do not have a purged key, and then need no blocking thread.
        let is_here = |key: &ObjectKey| {
            self.locate(key).is_some() || self.shared.disk.memory.borrowed(key).is_some()
        };
        if !keys.iter().any(is_here) {
            return Ok(0);
        }
        let remove = move |shared: &Arc<StoreState>| {
            let memory = &shared.disk.memory;
            for key in
                keys.iter().filter(|key| memory.borrowed(key).is_some_and(|it| which(it.head())))
            {
                memory.forget_borrowed(key);
            }
            let select = |keys: Vec<ObjectKey>| -> Result<Vec<ObjectKey>> {
                let manifests = shared.disk.catalog.manifests(&keys)?;
                let found = keys.into_iter().zip(manifests);
                let selected =
                    found.filter(|(_, it)| it.as_ref().is_some_and(|it| which(it.head())));
                Ok(selected.map(|(key, _)| key).collect())
            };
            // Most objects usually stay, so check first without their turn.
            let keys = select(keys)?;
            if keys.is_empty() {
                return Ok(0);
            }
            let turn = shared.turns.wait_for(&keys);
            let keys = select(keys)?;
            let taken = keys.iter().filter_map(|key| shared.table.take(key)).collect();
            shared.remove_taken(taken, turn)
        };
        self.shared.run("store-remove", remove).await
    }
}

impl StoreState {
    /// Deletes the rows of objects that were removed from the table. Their space is freed later:
    /// [`super::body::Disk::reclaim_waiting`] completes that, except for objects in use.
    pub(super) fn delete_rows(&self, entries: Vec<TakenObject>, _: &Turn<'_>) -> Result<()> {
        let remove = |TakenObject { key, object_id, reader, reclaim }| {
            self.report_loss(key, object_id);
            let body = Some(reclaim.body);
            (RemovedRow { key, body, unused: reader.is_none() }, (reader, reclaim))
        };
        let (removed, bodies): (Vec<_>, Vec<_>) = entries.into_iter().map(remove).unzip();
        let deleted = self.disk.catalog.delete(&removed);
        if deleted.is_err() {
            self.note_unlisted(bodies.iter().filter_map(|(reader, _)| reader.as_ref()));
        }
        for (reader, mut reclaim) in bodies {
            reclaim.is_deleted = deleted.is_ok() && reader.is_none();
            self.disk.release(reader, reclaim);
        }
        deleted
    }

    /// Removes objects that were taken from the table, and returns their number. Blocks.
    fn remove_taken(&self, taken: Vec<TakenObject>, turn: Turn<'_>) -> Result<u64> {
        if taken.is_empty() {
            return Ok(0);
        }
        let count = taken.len() as u64;
        let deleted = self.delete_rows(taken, &turn);
        drop(turn);
        deleted.and(self.disk.try_reclaim_waiting()).map(|()| count)
    }

    /// Removes the object under `key` if `which` accepts it; false if there is none. Blocks.
    pub(super) fn remove(
        &self,
        key: &ObjectKey,
        which: impl FnOnce(TableEntry<'_>) -> bool,
    ) -> Result<bool> {
        let turn = self.turns.wait_for([key]);
        let chosen = self.table.lock_key(key).entry().is_some_and(which);
        let taken = chosen.then(|| self.table.take(key)).flatten();
        self.remove_taken(taken.into_iter().collect(), turn).map(|count| count > 0)
    }

    /// Removes an object with damaged data; false if it is gone already. Blocks.
    pub(super) fn drop_damaged(&self, key: &ObjectKey, file: FileId) -> bool {
        self.remove(key, |entry| entry.file == file).unwrap_or_else(|error| {
            tracing::warn!(%key, %error, "dropped a damaged object without freeing its space");
            true
        })
    }

    /// Whether an object is protected, and may have intact chunks besides a damaged one. Blocks.
    pub(super) fn is_mendable(&self, key: &ObjectKey, file: FileId) -> bool {
        let is_kept = self
            .table
            .lock_key(key)
            .entry()
            .is_some_and(|entry| entry.file == file && entry.is_protected && entry.chunks > 1);
        is_kept && !matches!(self.disk.bodies.length(file), Ok(None))
    }
}
