//! Decides whether a client's write needs a fence. Most writes go to URLs that nobody has cached, and
//! their fences would displace those that absent nodes still need.
//!
//! A write asks a majority of the voters. An object is then found in one of three ways:
//!
//! - it is published, and in every replica's filter;
//! - it is being filled under a lease for the URL's key, which two homes know;
//! - its node reports it to a majority before it is stored. If the write came first, the reply says
//!   so, and that node commits the fence. It commits a soft one if the voters cannot tell.

use std::collections::HashMap;

use shoal_proto::limits::{PORTABLE_LABELS_MAX, RPC_DEADLINE_MS, WRITTEN_URLS_MAX};
use shoal_proto::wire::{WireError, id_from, v1};
use shoal_proto::{ObjectKey, RpcError};

use super::super::environment::SuperNodeEnv;
use super::super::index::list_hashes;

/// Most hashes in one generation of [`UnfencedWrites`]: 50 s of 1,000 writes per second.
const GENERATION_HASHES_MAX: usize = 100_000;

/// PURE. When URLs were last written without a fence, by key and label.
#[derive(Debug, Default)]
pub(in super::super) struct UnfencedWrites {
    newer: HashMap<u64, u64>,
    older: HashMap<u64, u64>,
    /// Writes up to this time may be forgotten. 0 is the start of the process.
    forgotten_ms: u64,
}

impl UnfencedWrites {
    fn record(&mut self, now_ms: u64, hash: u64) {
        if self.newer.len() >= GENERATION_HASHES_MAX {
            self.forgotten_ms = self.older.values().copied().fold(self.forgotten_ms, u64::max);
            self.older = std::mem::take(&mut self.newer);
        }
        self.newer.insert(hash, now_ms);
    }

    fn find_ms(&self, hash: u64) -> Option<u64> {
        self.newer.get(&hash).or_else(|| self.older.get(&hash)).copied()
    }
}

/// Returns for each URL whether a node may have it, or is filling it.
///
/// # Errors
/// `Retry` without a quorum.
pub(in super::super) async fn find_cached(
    env: &impl SuperNodeEnv,
    urls: &[v1::WrittenUrl],
) -> Result<v1::FindCachedReply, RpcError> {
    if urls.len() > WRITTEN_URLS_MAX {
        return Err(
            WireError::field("urls", urls.len(), format!("at most {WRITTEN_URLS_MAX}")).into()
        );
    }
    // Check leases first. A lease ends only after its object is published, so either the lease or the
    // object is found.
    let mut found = Vec::new();
    let arrived_ms = env.now_ms();
    for url in urls {
        let key: ObjectKey = id_from("key", &url.key)?;
        found.push(env.leases(|now_ms, leases| leases.live_lease(now_ms, &key).is_some()));
    }
    env.read_barrier(RPC_DEADLINE_MS).await?;
    env.unfenced_writes(|writes| {
        for (url, is_found) in urls.iter().zip(&mut found) {
            let hashes = || list_hashes(&url.key, std::slice::from_ref(&url.variants));
            *is_found |= env.index().url_filter(|filter| hashes().any(|it| filter.may_contain(it)));
            if !*is_found {
                hashes().for_each(|hash| writes.record(arrived_ms, hash));
            }
        }
    });
    Ok(v1::FindCachedReply { found })
}

/// Adds a fill to the URL filter, so that later writes find it. Returns the age of the last write to its
/// URL that got no fence.
///
/// # Errors
/// `Invalid` when the fill has too many labels.
pub(in super::super) fn record_fill(
    env: &impl SuperNodeEnv,
    fill: &v1::ReportFillRequest,
) -> Result<v1::ReportFillReply, RpcError> {
    if fill.labels.len() > PORTABLE_LABELS_MAX {
        return Err(WireError::field(
            "labels",
            fill.labels.len(),
            format!("at most {PORTABLE_LABELS_MAX}"),
        )
        .into());
    }
    let hashes = || list_hashes(&fill.key, &fill.labels);
    env.index().url_filter(|filter| filter.insert(hashes()));
    let age_ms = |at| env.now_ms().saturating_sub(at);
    Ok(env.unfenced_writes(|writes| v1::ReportFillReply {
        written_ago_ms: hashes().filter_map(|it| writes.find_ms(it)).max().map(age_ms),
        remembered_ms: Some(age_ms(writes.forgotten_ms)),
    }))
}
