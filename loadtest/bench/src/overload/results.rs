//! The results of the overload benchmark (PURE).

use schemars::JsonSchema;
use serde::Serialize;

use super::OverloadKind;
use crate::http::results::Server;

/// One load against one server.
#[derive(Clone, Debug, Serialize, JsonSchema)]
pub struct OverloadRun {
    /// The load.
    pub load: OverloadKind,
    /// The server.
    pub server: Server,
    /// True if the kernel killed one of the server's processes, or the server ended.
    pub killed: bool,
    /// The server's peak memory, without the page cache and sockets.
    pub peak_bytes: u64,
    /// Responses per second before the overload; null if the load's rate does not depend on it.
    pub capacity_per_s: Option<f64>,
    /// Requests that got a whole response in time, and slow transfers that were not cut.
    pub served: u64,
    /// The same per second.
    pub served_per_s: f64,
    /// Requests that got a 503.
    pub refused: u64,
    /// Requests that got another error, a cut response or no response in time.
    pub failed: u64,
    /// Requests that reached the origin, for both sites.
    pub origin_requests: u64,
    /// Requests for a URL that the origin had been asked for already.
    pub origin_repeats: u64,
    /// Connections that the origin accepted.
    pub origin_connections: u64,
    /// The other site's requests that were refused or failed.
    pub other_failed: u64,
    /// The 99th percentile of the other site's response times, including failures.
    pub other_p99_us: u64,
    /// How often the node lost its session; null for nginx, and if the node does not answer.
    pub sessions_lost: Option<u64>,
}

/// Results of the overload benchmark.
#[derive(Clone, Debug, Default, Serialize, JsonSchema)]
pub struct OverloadResults {
    /// Each load against each server, in order.
    pub runs: Vec<OverloadRun>,
    /// True when a signal ended it early.
    pub interrupted: bool,
}
