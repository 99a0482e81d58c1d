//! Measures the first download of a large object: through each server alone, and through a node
//! whose cluster makes a second copy. Every download uses a new, empty server.

use std::time::Duration;

use anyhow::{Result, ensure};
use shoal_load::clock::{Clock, retry};
use shoal_load::cluster::metrics::{PEER_BYTES_IN, fetch_counter};
use shoal_load::units::ms;
use shoal_node::admin::Trust;

use super::results::{FirstDownload, Server};
use super::servers::HttpTestbed;
use super::{PROBE_PATH, hot_object_path, log_progress};

/// How long the second node may take to get its copy.
const COPY_DEADLINE: Duration = Duration::from_secs(600);
/// Poll interval for that copy.
const CHECK_EVERY: Duration = Duration::from_millis(50);

/// Downloads the object once through each of the servers.
pub(super) async fn round(
    lab: &HttpTestbed<'_>,
    object_bytes: u64,
    hash: blake3::Hash,
) -> Result<Vec<FirstDownload>> {
    let others = lab.scenario.against.iter().map(|name| (*name, 1));
    let mut downloads = Vec::new();
    for (name, copies) in [(Server::Shoal, 1), (Server::Shoal, 2)].into_iter().chain(others) {
        log_progress(&format!("{name}: first download, copies: {copies}"));
        let folder = tempfile::tempdir_in(&lab.folder)?;
        let mut server = lab.start_server_in(folder.path(), name, copies).await?;
        server.fetch_hash(PROBE_PATH).await?;
        let clock = Clock::start();
        let received = server.fetch_hash(&hot_object_path(object_bytes)).await?;
        let bytes_per_s = object_bytes as f64 / clock.now().as_secs_f64();
        ensure!(received == hash, "{name} sends bytes that differ from the origin's");
        let mut download =
            FirstDownload { server: name, copies, object_bytes, bytes_per_s, copied_ms: None };
        if let Some(admin) = &server.second_admin {
            let has_all = async || {
                let copied =
                    fetch_counter((admin, &Trust::System), PEER_BYTES_IN).await.unwrap_or_default();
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
