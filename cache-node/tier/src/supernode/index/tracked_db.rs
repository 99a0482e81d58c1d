//! A RocksDB database that reports when it is closed, and so can be opened again.
//!
//! A `Weak<DB>` cannot report this: its count is 0 while RocksDB is still closing and holds its lock.

use std::ops::Deref;
use std::sync::{Arc, Weak};

use rocksdb::DB;

/// An open database, which closes when it is dropped.
#[derive(Debug)]
pub struct TrackedDb {
    db: DB,
    /// Must follow `db`, since fields are dropped in order.
    open: Arc<()>,
}

impl TrackedDb {
    /// Tracks a database that replaces no other.
    pub fn new(db: DB) -> Arc<Self> {
        Arc::new(Self { db, open: Arc::default() })
    }

    /// Tracks the database that replaces this one. A probe of either covers both.
    pub(crate) fn track_replacement(&self, db: DB) -> Arc<Self> {
        Arc::new(Self { db, open: Arc::clone(&self.open) })
    }

    pub(crate) fn close_probe(&self) -> DbCloseProbe {
        DbCloseProbe(Arc::downgrade(&self.open))
    }
}

impl Deref for TrackedDb {
    type Target = DB;

    fn deref(&self) -> &DB {
        &self.db
    }
}

/// Observes a database without keeping it open.
#[derive(Clone, Debug)]
pub(crate) struct DbCloseProbe(Weak<()>);

impl DbCloseProbe {
    /// Whether RocksDB has finished closing the database, its predecessors and its replacements.
    pub(crate) fn is_closed(&self) -> bool {
        self.0.strong_count() == 0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_probe_covers_a_later_replacement() {
        let folder = tempfile::tempdir().unwrap();
        let open = |name: &str| DB::open_default(folder.path().join(name)).unwrap();
        let old = TrackedDb::new(open("old"));
        let probe = old.close_probe();
        let new = old.track_replacement(open("new"));
        drop(old);
        assert!(!probe.is_closed());
        drop(new);
        assert!(probe.is_closed());
    }
}
