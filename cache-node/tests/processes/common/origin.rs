//! Runs the deterministic test origin as a process. It counts what it sends, and can misbehave on
//! request.

use std::time::Duration;

use serde_json::Value;
use tempfile::TempDir;

use super::{Client, Process, shoal};

/// The deadline for the origin to start listening.
const READY_DEADLINE: Duration = Duration::from_secs(20);

/// A running `shoal origin`.
pub(crate) struct Origin {
    url: String,
    _process: Process,
    _folder: TempDir,
}

impl Origin {
    /// Starts an origin with these extra flags.
    pub(crate) fn start(flags: &[&str]) -> Self {
        let folder = tempfile::tempdir().unwrap();
        let mut command = shoal(&["origin", "--listen", "127.0.0.1:0"]);
        let mut process = Process::start(command.args(flags), &folder.path().join("origin.log"));
        let line = process.first_line(READY_DEADLINE);
        let url = line.trim().strip_prefix("listening on ").unwrap().to_owned();
        Self { url, _process: process, _folder: folder }
    }

    pub(crate) fn url(&self) -> &str {
        &self.url
    }

    /// Fetches `target` directly from the origin. The origin counts this request too.
    pub(crate) fn body(&self, target: &str) -> Vec<u8> {
        Client::new(&self.url).get(target).unwrap().body
    }

    /// The number of requests for all paths except the origin's own control pages.
    pub(crate) fn requests(&self) -> u64 {
        self.stats()["totals"]["requests"].as_u64().unwrap()
    }

    /// Requests for `target`, its query included.
    pub(crate) fn requests_for(&self, target: &str) -> u64 {
        self.stats()["paths"][target]["requests"].as_u64().unwrap_or_default()
    }

    /// Body bytes sent for `target`, its query included.
    pub(crate) fn bytes_for(&self, target: &str) -> u64 {
        self.stats()["paths"][target]["body_bytes"].as_u64().unwrap_or_default()
    }

    fn stats(&self) -> Value {
        let reply = Client::new(&self.url).get("/_origin/stats").unwrap();
        serde_json::from_slice(&reply.body).unwrap()
    }
}
