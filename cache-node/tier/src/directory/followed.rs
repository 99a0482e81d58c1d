//! The tier that this node follows, stored in a file beside its objects. The objects' positions
//! belong to the log of this tier, or of one that it replaced.

use std::path::{Path, PathBuf};

use parking_lot::RwLock;
use shoal_proto::RpcError;

use crate::files::{self, FileError};
use crate::membership::tier::TierId;
use crate::tasks;

/// The file in the data directory.
const FILE: &str = "tier";

/// The tier that is followed; `None` before the first session.
#[derive(Debug, Default)]
pub struct Followed {
    /// `None` if nothing outlives the process.
    path: Option<PathBuf>,
    known: RwLock<Option<TierId>>,
}

impl Followed {
    /// Reads the tier from `data_dir`. With `has_data`, a missing file means that the data is from
    /// before tiers had names.
    ///
    /// # Errors
    /// When the file cannot be read.
    pub fn open(data_dir: &Path, has_data: bool) -> Result<Self, FileError> {
        let path = data_dir.join(FILE);
        let text = files::read_small(&path)?;
        let read = text.map(|text| {
            text.parse::<TierId>().unwrap_or_else(|error| {
                tracing::warn!(path = %path.display(), error, "taken for a tier without a name");
                TierId::default()
            })
        });
        let known = read.or(has_data.then(TierId::default));
        Ok(Self { path: Some(path), known: RwLock::new(known) })
    }

    /// The tier that the node follows; `None` before its first session.
    pub fn get(&self) -> Option<TierId> {
        *self.known.read()
    }

    /// Stores the tier that the node follows from now on.
    pub(super) async fn set(&self, tier: TierId) -> Result<(), RpcError> {
        if let Some(path) = self.path.clone() {
            let write = move || {
                files::write_whole(&path, format!("{tier}\n").as_bytes(), files::PLAIN_MODE)
            };
            let written = tasks::blocking("tier", write).await;
            written.map_err(RpcError::retry)?.map_err(RpcError::retry)?;
        }
        *self.known.write() = Some(tier);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn the_tier_is_remembered_and_old_data_has_one_without_a_name() {
        let folder = tempfile::tempdir().unwrap();
        let open = |has_data| Followed::open(folder.path(), has_data).unwrap().get();
        assert_eq!((open(false), open(true)), (None, Some(TierId::default())));
        let tier = TierId { founded_us: 7, generation: 1, replaces_lost: true };
        Followed::open(folder.path(), false).unwrap().set(tier).await.unwrap();
        assert_eq!(open(false), Some(tier));
    }
}
