//! Remembers which changes of sites were committed, for a node that repeats one after a lost reply.
//!
//! The table cannot show this, since many nodes propose the same sites. Earlier versions ignore the
//! ids, so the row is outside the digests.

use std::sync::Arc;

use rocksdb::DB;

use super::staging::Staging;
use super::tables::DIGEST;
use super::{Index, IndexError, storage};

const KEY: &[u8] = b"site-receipts";
/// Most changes that are remembered.
const RECEIPTS_MAX: usize = 256;
/// The length of a change's id and position.
const RECEIPT_BYTES: usize = 16;

/// The ids and positions of changes in their stored form, oldest first. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub(super) struct SiteReceipts(Arc<Vec<u8>>);

impl SiteReceipts {
    pub(super) fn load(db: &DB) -> Result<Self, IndexError> {
        Ok(Self(Arc::new(db.get_cf(storage::family(db, DIGEST)?, KEY)?.unwrap_or_default())))
    }

    /// Records an accepted change, unless it has no id.
    pub(super) fn insert(
        &mut self,
        staging: &mut Staging<'_>,
        id: u64,
        position: u64,
    ) -> Result<(), IndexError> {
        if id == 0 {
            return Ok(());
        }
        let bytes = Arc::make_mut(&mut self.0);
        bytes.extend_from_slice([id, position].map(u64::to_be_bytes).as_flattened());
        bytes.drain(..bytes.len().saturating_sub(RECEIPTS_MAX * RECEIPT_BYTES));
        staging.write_unhashed(KEY, Some(bytes.as_slice()))
    }
}

impl Index {
    /// The position at which the change of sites with this id was committed.
    pub fn find_site_change(&self, id: u64) -> Option<u64> {
        let bytes = self.read(|live| Arc::clone(&live.tables.site_receipts.0));
        let id = id.to_be_bytes();
        let position = bytes.chunks(RECEIPT_BYTES).find_map(|it| it.strip_prefix(id.as_slice()))?;
        position.try_into().ok().map(u64::from_be_bytes)
    }
}
