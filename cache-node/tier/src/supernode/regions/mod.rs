//! The tier's part of the purges that travel between clusters. `shoal_server::regions` has the whole path.
//!
//! | file | purpose |
//! |---|---|
//! | `mod` | on a parent's leader: gives regions the fences of their site, and waits for them |
//! | `progress` | PURE: what each region has confirmed |
//! | `cursors` | on a child's voters: how far each site has followed its parent |
//!
//! Invariants: a region gets a fence only when no node of this cluster serves what it covers, so the region
//! cannot fetch that again. A confirmation counts only if this log contains its mark. Nothing is written to
//! the log: a region repeats its confirmation in every request, so a new leader soon has them all.

mod cursors;
mod progress;

use std::path::Path;

use shoal_base::membership::Member;
use shoal_proto::limits::{
    FEED_FENCES_MAX, FEED_HOLD_MS, FEED_TEXT_BYTES_MAX, REGIONS_MAX, REGIONS_WAIT_MS,
    RPC_DEADLINE_MS,
};
use shoal_proto::wire::v1;
use shoal_proto::{ErrorKind, RpcError};
use tokio::sync::watch;

use self::cursors::SavedCursors;
use self::progress::{FollowerId, ProgressTable};
use super::environment::SuperNodeEnv;
use super::{SuperNode, purge};
use crate::fences::FenceRule;
use crate::ms;

/// Longest pause between two checks of a waiting call, in milliseconds.
const CHECK_INTERVAL_MS: u64 = 250;
/// How a site's definition names regions. Only nodes interpret the rest of it.
const REGIONS_KEY: &[u8] = b"\"regions\":[";

/// What a super-node knows about other clusters.
pub(super) struct RegionState {
    progress: watch::Sender<ProgressTable>,
    cursors: SavedCursors,
}

impl RegionState {
    /// `dir` is the super-node's data directory.
    pub(super) fn new(dir: &Path) -> Self {
        Self { progress: watch::Sender::default(), cursors: SavedCursors::new(dir) }
    }
}

/// The fences of one site after a position.
#[derive(Default)]
struct SiteFences {
    own: Vec<v1::Fence>,
    /// They name no site. By them, a node tells the purge of a URL from that of a prefix.
    keys: Vec<v1::Fence>,
    has_gap: bool,
}

impl SiteFences {
    /// PURE.
    fn add(&mut self, site: &str, fence: v1::Fence) {
        let Some(Ok(rule)) = fence.matcher.as_ref().map(FenceRule::try_from) else {
            self.has_gap = true;
            return;
        };
        match rule.matcher.site() {
            Some(name) if name == site => self.own.push(fence),
            None if self.keys.len() < FEED_FENCES_MAX => self.keys.push(fence),
            Some(_) | None => {}
        }
    }
}

fn check_texts<'a>(texts: impl IntoIterator<Item = &'a String>) -> Result<(), RpcError> {
    let is_valid =
        |(at, text): (usize, &String)| at < 2 * REGIONS_MAX && text.len() <= FEED_TEXT_BYTES_MAX;
    if texts.into_iter().enumerate().all(is_valid) {
        return Ok(());
    }
    Err(RpcError::invalid("a call about regions has too many names, or one is too long"))
}

impl SuperNode {
    fn check_leader(&self) -> Result<(), RpcError> {
        if self.is_leader() { Ok(()) } else { Err(RpcError::retry("the leader has changed")) }
    }

    fn collect_site_fences(&self, site: &str, mut after: u64) -> SiteFences {
        let mut found = SiteFences::default();
        loop {
            let page = self.index.read_archived_fences(after);
            let Some(last) = page.last() else { break };
            after = last.position;
            page.into_iter().for_each(|fence| found.add(site, fence));
        }
        self.index.fences_after(after).into_iter().for_each(|fence| found.add(site, fence));
        found
    }

    /// Records what a region has confirmed, and returns the next fences of its site. Waits for one if the
    /// region has confirmed all that it has received.
    ///
    /// # Errors
    /// `Retry` unless this is the leader. `NotFound` when too few of this cluster's nodes confirm the fences.
    pub(super) async fn read_feed(
        &self,
        request: &v1::ReadFeedRequest,
    ) -> Result<v1::ReadFeedReply, RpcError> {
        let v1::ReadFeedRequest { site, region, follower, waiting_for, .. } = request;
        check_texts([site, region, follower].into_iter().chain(waiting_for))?;
        self.check_leader()?;
        // A new leader that lacks a mark only because it is behind would make the region purge its site.
        self.raft.read_barrier(ms(RPC_DEADLINE_MS)).await?;
        let [mut after, confirmed] = [request.after, request.confirmed]
            .map(|mark| mark.filter(|mark| self.index.has_mark(*mark)));
        let is_waiting = after.is_some() && after == confirmed;
        let id = FollowerId { site, region, follower };
        let progress = &self.regions.progress;
        let confirmed = confirmed.map_or(0, |mark| mark.position);
        progress.send_modify(|it| it.record_request(self.now_ms(), id, confirmed, waiting_for));

        let until_ms = self.now_ms() + FEED_HOLD_MS;
        let mut new_fences = self.index.watch_broadcast();
        loop {
            // Read first: fences after the mark are sent twice, but none before it is missed.
            let mark =
                self.index.mark().ok_or_else(|| RpcError::retry("the log has no span yet"))?;
            let found = match after {
                Some(after) => self.collect_site_fences(site, after.position),
                None => SiteFences { has_gap: true, ..SiteFences::default() },
            };
            if found.has_gap || !found.own.is_empty() {
                progress.send_modify(|it| it.record_offer(self.now_ms(), id, mark.position));
                return self.release_fences(found, mark).await;
            }
            after = Some(mark);
            if is_waiting {
                // None of the new fences concerns the region.
                progress.send_modify(|it| it.record_current(self.now_ms(), id, mark.position));
            }
            if !is_waiting || self.now_ms() >= until_ms {
                return Ok(v1::ReadFeedReply { mark: after, ..Default::default() });
            }
            let _ = tokio::time::timeout(ms(CHECK_INTERVAL_MS), new_fences.changed()).await;
            self.check_leader()?;
        }
    }

    async fn release_fences(
        &self,
        found: SiteFences,
        mark: v1::LogMark,
    ) -> Result<v1::ReadFeedReply, RpcError> {
        let has_gap = found.has_gap || found.own.len() > FEED_FENCES_MAX;
        let all = found.own.into_iter().chain(found.keys).filter(|_| !has_gap);
        let fences = all.filter_map(|fence| fence.matcher).collect();
        purge::wait_for_members(self, self.index.fence_position()).await?;
        Ok(v1::ReadFeedReply { fences, has_gap, mark: Some(mark) })
    }

    /// Returns how far the regions are, once each has confirmed the position or is not worth waiting for.
    ///
    /// # Errors
    /// `Retry` unless this is the leader.
    pub(super) async fn list_regions(
        &self,
        request: &v1::ListRegionsRequest,
    ) -> Result<v1::ListRegionsReply, RpcError> {
        let v1::ListRegionsRequest { site, regions: names, position, .. } = request;
        check_texts(names.iter().chain([site]))?;
        let wait_ms = request.wait_ms.min(REGIONS_WAIT_MS).into();
        let begun_ms = self.now_ms();
        let mut changes = self.regions.progress.subscribe();
        self.regions.progress.send_if_modified(|table| {
            names.iter().for_each(|region| table.expect_region(begun_ms, site, region));
            false
        });
        let mut regions = loop {
            self.check_leader()?;
            let now_ms = self.now_ms();
            let regions: Vec<_> = {
                let table = changes.borrow_and_update();
                names.iter().map(|region| table.describe(now_ms, site, region)).collect()
            };
            let waited_ms = now_ms - begun_ms;
            let is_awaited = |it| progress::is_awaited(it, *position, waited_ms);
            if waited_ms >= wait_ms || !regions.iter().any(is_awaited) {
                break regions;
            }
            let _ = tokio::time::timeout(ms(CHECK_INTERVAL_MS), changes.changed()).await;
        };
        if *position == 0 {
            let oldest = regions.iter().map(|it| it.confirmed_position).min().unwrap_or(u64::MAX);
            let fences = self.collect_site_fences(site, oldest).own;
            for region in &mut regions {
                let pending = fences.iter().filter(|it| it.position > region.confirmed_position);
                region.pending = pending.count() as u64;
            }
        }
        Ok(v1::ListRegionsReply { regions })
    }

    /// Fails a committed purge whose caller would report success without waiting for the site's regions. A
    /// site gets regions only while no such member is up, but one may return later.
    ///
    /// # Errors
    /// `NotFound`, which callers of every release report.
    pub(super) fn check_knows_regions(
        &self,
        caller: &Member,
        rule: &FenceRule,
    ) -> Result<(), RpcError> {
        let Some(site) = rule.matcher.site().filter(|_| caller.is_before_0_5()) else {
            return Ok(());
        };
        let has_regions = |it: &v1::SiteDefinition| {
            it.name == site && it.definition.windows(REGIONS_KEY.len()).any(|it| it == REGIONS_KEY)
        };
        if !self.index.sites().sites.iter().any(has_regions) {
            return Ok(());
        }
        let Member { name, version, .. } = caller;
        let message = format!(
            "{name} runs version {version}, which cannot wait for the regions of site {site:?}"
        );
        Err(RpcError::new(ErrorKind::NotFound, message)
            .with_remedy(&format!("upgrade {name}, or repeat the purge at another node")))
    }
}
