//! Keeps the witnesses in the index.
//!
//! Earlier versions ignore them, so they are outside the digests and share the fate of the history:
//! a replica has both or neither, and a new history begins without witnesses.

use std::sync::Arc;

use prost::Message;
use rocksdb::DB;
use shoal_proto::wire::v1::{ChangeWitnesses, NodeInfo, WitnessList, Witnesses};

use super::staging::Staging;
use super::tables::DIGEST;
use super::{Index, IndexError, IndexTables, decode, storage};
use crate::witnesses::WITNESSES_MAX;

const KEY: &[u8] = b"witnesses";

/// Reads the witnesses of the history that began at `began_position`.
pub(super) fn load(db: &DB, began_position: u64) -> Result<Arc<Witnesses>, IndexError> {
    let stored = db.get_cf(storage::family(db, DIGEST)?, KEY)?.unwrap_or_default();
    let stored: Witnesses = decode(DIGEST, &stored)?;
    let is_current = stored.current.as_ref().is_some_and(|it| it.position > began_position);
    Ok(if is_current { Arc::new(stored) } else { Arc::default() })
}

/// Applies a change, unless it is outdated or the former list is still needed.
pub(super) fn apply(
    witnesses: &mut Arc<Witnesses>,
    staging: &mut Staging<'_>,
    position: u64,
    change: &ChangeWitnesses,
) -> Result<(), IndexError> {
    let before = witnesses.current.clone().unwrap_or_default();
    if change.seen_position != before.position || change.nodes.len() > WITNESSES_MAX {
        return Ok(());
    }
    if change.nodes.is_empty() {
        Arc::make_mut(witnesses).former.clear();
    } else if witnesses.former.is_empty() {
        let current = Some(WitnessList { position, nodes: change.nodes.clone() });
        *witnesses = Arc::new(Witnesses { current, former: before.nodes });
    }
    staging.write_unhashed(KEY, Some(&witnesses.encode_to_vec()))
}

/// The position of the current list; 0 if there is none.
pub(super) fn read_position(tables: &IndexTables) -> u64 {
    let list = tables.history.as_ref().and_then(|it| it.witnesses.current.as_ref());
    list.map_or(0, |list| list.position)
}

impl Index {
    /// The current and the former witnesses.
    pub fn witnesses(&self) -> Arc<Witnesses> {
        self.history().map(|history| history.witnesses).unwrap_or_default()
    }

    /// The nodes of the current list, and those of the former.
    pub fn list_witnesses(&self) -> Vec<Vec<NodeInfo>> {
        let Witnesses { current, former } = Arc::unwrap_or_clone(self.witnesses());
        vec![current.unwrap_or_default().nodes, former]
    }
}
