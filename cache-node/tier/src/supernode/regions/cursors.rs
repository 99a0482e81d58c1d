//! Keeps on a voter's disk how far each site has followed its parent, so that any node can continue.
//!
//! Invariant: a cursor is returned only while the log contains the fences that were committed for it. An
//! older cursor only repeats purges, and none purges the site, so the file needs no replication by Raft.

use std::path::{Path, PathBuf};

use shoal_base::{files, tasks};
use shoal_proto::RpcError;
use shoal_proto::limits::RPC_DEADLINE_MS;
use shoal_proto::wire::v1;

use super::super::SuperNode;
use super::super::environment::SuperNodeEnv;
use crate::ms;

/// The folder in the data directory, with one file per site.
const FOLDER: &str = "parents";

/// The files of the cursors. The lock orders their writes.
pub(super) struct SavedCursors(tokio::sync::Mutex<PathBuf>);

impl SavedCursors {
    pub(super) fn new(dir: &Path) -> Self {
        Self(dir.join(FOLDER).into())
    }
}

/// PURE. Reads a file's lines: the tier, the position, the span and the cursor.
fn parse_file(text: &str, tier: &str) -> Option<(v1::LogMark, String)> {
    let mut lines = text.lines();
    lines.next().filter(|it| *it == tier)?;
    let mut read_number = || lines.next()?.parse().ok();
    let mark = v1::LogMark { position: read_number()?, span_id: read_number()? };
    Some((mark, lines.next().unwrap_or_default().to_owned()))
}

impl SuperNode {
    /// Saves the request's cursor, if it has one, and returns the saved cursor.
    ///
    /// # Errors
    /// `Retry` without a quorum, or when the disk fails.
    pub(in super::super) async fn keep_cursor(
        &self,
        request: v1::KeepCursorRequest,
    ) -> Result<v1::KeepCursorReply, RpcError> {
        super::check_texts(request.cursor.iter().chain([&request.site]))?;
        self.raft.read_barrier(ms(RPC_DEADLINE_MS)).await?;
        let known = self.tier_id().zip(self.index.mark());
        let (tier, mark) = known.ok_or_else(|| RpcError::retry("the log has no span yet"))?;
        let tier = tier.to_string();
        let new =
            request.cursor.map(|it| format!("{tier}\n{}\n{}\n{it}\n", mark.position, mark.span_id));
        let locked = self.regions.cursors.0.lock().await;
        let folder = locked.clone();
        // A site's name may be `..`.
        let path = folder.join(&blake3::hash(request.site.as_bytes()).to_hex()[..32]);
        let access = move || match new {
            Some(text) => {
                files::make_folder(&folder)?;
                files::write_atomically(&path, text.as_bytes(), files::PLAIN_MODE)
                    .map(|()| Some(text))
            }
            None => files::read_small(&path),
        };
        let text = tasks::blocking(FOLDER, access).await.map_err(RpcError::retry)?;
        drop(locked);
        let saved = text.map_err(RpcError::retry)?.and_then(|text| parse_file(&text, &tier));
        let (mark, cursor) =
            saved.filter(|(mark, _)| self.index.has_mark(*mark)).unwrap_or_default();
        let fence_position = self.index.fence_position();
        Ok(v1::KeepCursorReply { cursor, saved_position: mark.position, fence_position })
    }
}
