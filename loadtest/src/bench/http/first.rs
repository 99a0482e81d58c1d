//! The first download of a large object: through each server alone, and through a node whose cluster
//! makes a second copy. Every download has a new, empty server.

use std::time::Duration;

use anyhow::{Result, ensure};
use shoal_node::admin::Trust;

use super::results::{FirstDownload, Server};
use super::servers::Lab;
use super::{PROBE_PATH, path_of, say};
use crate::clock::{Clock, retry};
use crate::tier::metrics::{PEER_BYTES_IN, counter};
use crate::units::ms;

/// For the second node to have its copy.
const COPY_DEADLINE: Duration = Duration::from_secs(600);
/// Between two checks of that.
const CHECK_EVERY: Duration = Duration::from_millis(50);

/// Downloads the object once through each of the servers.
pub(super) async fn round(
    lab: &Lab<'_>,
    object_bytes: u64,
    hash: blake3::Hash,
) -> Result<Vec<FirstDownload>> {
    let others = lab.scenario.against.iter().map(|name| (*name, 1));
    let mut downloads = Vec::new();
    for (name, copies) in [(Server::Shoal, 1), (Server::Shoal, 2)].into_iter().chain(others) {
        say(&format!("{name}: first download, copies: {copies}"));
        let folder = tempfile::tempdir_in(&lab.folder)?;
        let mut server = lab.server_in(folder.path(), name, copies).await?;
        server.answers(PROBE_PATH).await?;
        let clock = Clock::start();
        let received = server.answers(&path_of(object_bytes)).await?;
        let bytes_per_s = object_bytes as f64 / clock.now().as_secs_f64();
        ensure!(received == hash, "{name} sends other bytes than the origin has");
        let mut download =
            FirstDownload { server: name, copies, object_bytes, bytes_per_s, copied_ms: None };
        if let Some(admin) = &server.second_admin {
            let has_all = async || {
                let copied =
                    counter((admin, &Trust::System), PEER_BYTES_IN).await.unwrap_or_default();
                ensure!(
                    copied >= object_bytes,
                    "the second node has {copied} of {object_bytes} bytes"
                );
                Ok(())
            };
            retry(CHECK_EVERY, COPY_DEADLINE, has_all).await?;
            download.copied_ms = Some(ms(clock.now()));
        }
        downloads.push(download);
    }
    Ok(downloads)
}
