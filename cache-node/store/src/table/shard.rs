//! The rows of one shard of keys: all that a hit needs of the table.

use std::collections::HashMap;
use std::sync::Arc;

use foldhash::fast::RandomState;
use shoal_proto::ObjectKey;

use super::entry::{PackedRow, RowFlag, TableEntry};
use super::readers::OpenBodies;
use super::rows::KeyedRows;
use crate::FileId;
use crate::absent::Absent;

pub(crate) struct TableShard {
    pub(super) rows: KeyedRows<PackedRow>,
    pub(super) readers: OpenBodies,
    pub(super) absent: HashMap<FileId, Arc<Absent>, RandomState>,
}

impl Default for TableShard {
    fn default() -> Self {
        Self { rows: KeyedRows::new(), readers: OpenBodies::default(), absent: HashMap::default() }
    }
}

impl TableShard {
    pub(super) fn find_row(&self, key: &ObjectKey) -> Option<&PackedRow> {
        self.rows.find(key).map(|at| &self.rows[at])
    }

    pub(super) fn unpack(&self, row: &PackedRow) -> TableEntry<'_> {
        let absent = if row.has_flag(RowFlag::Sparse) { self.absent.get(&row.file) } else { None };
        row.unpack(absent, &self.readers)
    }

    /// Whether a reader uses the object at this position.
    pub(super) fn is_held(&self, at: usize) -> bool {
        self.readers.is_held(self.rows[at].file)
    }
}
