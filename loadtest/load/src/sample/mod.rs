//! The result of one request, and totals over many requests (PURE).
//!
//! All times are offsets from the start of the run. This module knows nothing about HTTP clients,
//! URLs or thresholds: edges and objects are identified by number.

mod cache_status;
mod latency;
mod recorder;
mod sums;
mod time_series;

use std::time::Duration;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use strum::VariantArray;

pub use self::cache_status::{CacheHandling, CacheStatus, ReplySource};
pub use self::latency::{LatencyHistogram, Times};
pub use self::recorder::{FailedRequest, RECENT_FAILURES_MAX, SampleRecorder};
pub use self::sums::{GroupSums, Phases, PurgeSums, RequestCounts};
pub use self::time_series::{IntervalSeries, IntervalTotals, SecondTotals, SourceSums, Timeline};

/// The item at `index`; extends the vector with default items if necessary.
fn slot<T: Default>(items: &mut Vec<T>, index: usize) -> &mut T {
    if items.len() <= index {
        items.resize_with(index + 1, T::default);
    }
    &mut items[index]
}

/// Why a request counts as failed. Every failed request has exactly one kind.
// Reports list them in this order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema, VariantArray)]
#[serde(rename_all = "snake_case")]
pub enum FailureKind {
    /// No connection to the edge.
    Connect,
    /// The connection ended before the reply's head.
    Closed,
    /// Not complete within the timeout.
    Timeout,
    /// An unexpected status.
    Status,
    /// The body ended before its last byte.
    Truncated,
    /// A wrong byte, `Content-Range` or `ETag`, or too many bytes.
    Wrong,
    /// A version that was purged, with the purge acknowledged before the request was sent.
    Stale,
    /// Never sent: too many requests were in flight until the end of the run, or no edge was listed.
    Unsent,
}

/// What kind of request it was.
// Reports list them in this order.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema,
)]
#[schemars(rename = "RequestKind")]
#[serde(rename_all = "snake_case")]
pub enum RequestKind {
    /// For the whole object: 200 is expected.
    #[default]
    Whole,
    /// For a range of it: 206 is expected.
    Range,
    /// With `If-None-Match` and the tag of the known version: 304 is expected.
    SameTag,
    /// With `If-None-Match` and the tag of another version: 200 is expected.
    OtherTag,
}

/// The kind and description of a failure.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RequestFailure {
    /// The kind of failure.
    pub kind: FailureKind,
    /// A human-readable description.
    pub detail: String,
}

impl RequestFailure {
    /// A failure of `kind`.
    pub fn new(kind: FailureKind, detail: impl Into<String>) -> Self {
        Self { kind, detail: detail.into() }
    }
}

/// The measurements of one request, from its scheduled time to its end.
#[derive(Clone, Debug, Default)]
pub struct RequestSample {
    /// Number of the edge that the request went to.
    pub edge: usize,
    /// Number of the requested object.
    pub object: usize,
    /// The kind of request.
    pub kind: RequestKind,
    /// The version received; 0 if versions are not tracked.
    pub version: u32,
    /// True if a purge of the object was acknowledged before the request was sent.
    pub audited: bool,
    /// The scheduled time; latency is measured from here.
    pub intended: Duration,
    /// When it was sent.
    pub sent: Duration,
    /// When the first body byte (or the head of an empty reply) arrived.
    pub first_byte: Option<Duration>,
    /// When the last byte was verified, or the failure was detected.
    pub finished: Duration,
    /// Body bytes received, verified or not.
    pub received_bytes: u64,
    /// Resends after a reused connection closed before any response byte.
    pub resent: u32,
    /// The reply's status, if there was a reply.
    pub status: Option<u16>,
    /// True if the body was compared with an earlier one that had the same strong `ETag`.
    pub compared: bool,
    /// In a replay, whether the body may be the logged content; `None` if its size cannot tell.
    pub is_as_logged: Option<bool>,
    /// The reply's `Cache-Status`.
    pub cache_status: CacheStatus,
    /// `None` if the reply was verified.
    pub failure: Option<RequestFailure>,
}
