//! Follows the purges of a site's parent: requests them, commits them as fences, and confirms them.
//!
//! Invariants: a cursor is confirmed or saved only after its purges have succeeded in this cluster. A purge
//! may be applied twice, but never skipped: without a valid cursor, the parent reports a gap.
//!
//! A node of release 0.4 stores objects without the parent's labels. While one is up, every purge therefore
//! covers the whole site, and so does one more after it has gone.

use std::time::Duration;

use shoal_base::backoff::Backoff;
use shoal_base::clock;
use shoal_base::membership::Member;
use shoal_base::membership::tier::TierId;
use shoal_http::message::feed::{FeedMatcher, FeedPage, FeedQuery};
use shoal_http::site::Site;
use shoal_proto::RpcError;
use shoal_server::regions::{Regions, list_lagging};
use shoal_tier::directory::{FenceRule, Matcher};
use shoal_upstream::FeedFailure;
use tokio::sync::watch;

use super::ended_pins::EndedPins;
use super::progress::{FeedProgress, list_rules};
use super::{Envoy, EnvoyDuty};
use crate::admin::regions::ParentStatus;

/// Pauses after failures.
const BACKOFF: Backoff = Backoff::from_millis(50, 1_000);
/// Pauses after responses that are not from a feed. Such requests may have reached an origin.
const NO_FEED_BACKOFF: Backoff = Backoff::from_millis(250, 30_000);
/// The number of failures in a row that is logged.
const FAILURES_LOGGED: u32 = 3;
/// Most fences that are committed at the same time.
const CONCURRENT_FENCES_MAX: usize = 256;
/// How long the next request waits for the site's own regions, in milliseconds.
const OWN_REGIONS_WAIT_MS: u32 = 1_000;
/// The shortest and the longest interval between two saves of the cursor. New voters have none.
const SAVE_INTERVAL_MIN: Duration = Duration::from_secs(1);
const SAVE_INTERVAL_MAX: Duration = Duration::from_secs(30);

/// The state of one site's follower.
struct ParentFollower<'a> {
    regions: &'a Regions,
    /// The tier that has committed the fences of `progress`; `None` until the saved cursor is read.
    tier: Option<TierId>,
    progress: FeedProgress,
    /// The cursor to save.
    saved: watch::Sender<Option<String>>,
    /// The parent has shown that it keeps the token from its origin.
    sends_token: bool,
    has_earlier_nodes: bool,
    /// The site applies its parent's purges, but they may miss some of its URLs.
    has_conflict: bool,
    ended_pins: EndedPins,
}

/// Follows the parent for as long as this node is the site's envoy.
pub(super) async fn follow(envoy: &Envoy, name: &str) {
    let (saved, cursors) = watch::channel(None);
    let follower = ParentFollower {
        regions: &envoy.regions,
        tier: None,
        progress: FeedProgress::default(),
        saved,
        sends_token: false,
        has_earlier_nodes: false,
        // A saved cursor is confirmed only after a comparison with the parent.
        has_conflict: true,
        ended_pins: EndedPins::default(),
    };
    tokio::select! {
        () = follower.run(envoy, name) => {}
        () = save_cursors(&envoy.regions, name, cursors) => {}
    }
}

async fn save_cursors(regions: &Regions, site: &str, mut cursors: watch::Receiver<Option<String>>) {
    loop {
        let _ = tokio::time::timeout(SAVE_INTERVAL_MAX, cursors.changed()).await;
        let cursor = cursors.borrow_and_update().clone();
        if cursor.is_some()
            && let Err(error) = regions.directory.keep_cursor(site, cursor).await
        {
            tracing::debug!(site, %error, "the position in the parent's purges was not saved");
        }
        tokio::time::sleep(SAVE_INTERVAL_MIN).await;
    }
}

fn report_failure(error: RpcError) -> FeedFailure {
    FeedFailure::Other(format!("this cluster cannot apply purges: {}", error.message))
}

impl ParentFollower<'_> {
    async fn run(mut self, envoy: &Envoy, name: &str) {
        let mut current_at = clock::monotonic();
        let mut failures = 0;
        while let Some(site) = envoy.find_site(name, EnvoyDuty::FollowParent) {
            let failure = self.take_step(&site).await.err();
            self.sends_token = matches!(failure, None | Some(FeedFailure::WantsToken));
            let Some(failure) = failure else {
                if std::mem::take(&mut failures) >= FAILURES_LOGGED {
                    tracing::info!(site = name, "the site gets its parent's purges again");
                }
                current_at = clock::monotonic();
                envoy.publish_parent(ParentStatus {
                    site: name.to_owned(),
                    ..ParentStatus::default()
                });
                continue;
            };
            let backoff = match failure {
                FeedFailure::WantsToken => continue,
                // With 5xx, a load balancer answers for a parent that is down.
                FeedFailure::NoFeed(status) if !status.is_server_error() => NO_FEED_BACKOFF,
                FeedFailure::NoFeed(_) | FeedFailure::Other(_) => BACKOFF,
            };
            failures += 1;
            if failures == FAILURES_LOGGED {
                tracing::warn!(site = name, %failure, "the site does not get its parent's purges");
            }
            let behind_s = clock::since(current_at).as_secs();
            let problem = Some(failure.to_string());
            envoy.publish_parent(ParentStatus { site: name.to_owned(), behind_s, problem });
            tokio::time::sleep(backoff.pause_after(failures - 1)).await;
        }
    }

    /// Confirms what can be confirmed, and applies the parent's response.
    async fn take_step(&mut self, site: &Site) -> Result<(), FeedFailure> {
        let Regions { directory, origin, sites, .. } = self.regions;
        let tier = directory.followed_tier();
        if self.tier != tier {
            // A recovered tier may have lost fences.
            self.saved.send_replace(None);
            let saved = directory.keep_cursor(site.name(), None).await.map_err(report_failure)?;
            self.progress = FeedProgress::default();
            self.progress.record_applied(saved.cursor, saved.fence_position);
            self.tier = tier;
        }
        let waiting_for = self.wait_for_own_regions(site).await;
        let query = FeedQuery {
            follower: origin
                .chain_id()
                .map(|id| format!("{id}.{}", site.name()))
                .unwrap_or_default(),
            after: self.progress.applied.clone(),
            confirmed: if self.has_conflict {
                String::new()
            } else {
                self.progress.confirmed.clone()
            },
            waiting_for,
        };
        let page = origin.read_feed(site, &query, self.sends_token).await?;
        // The site may have changed while the parent held the request.
        let current = sites.with(|sites| sites.get(site.name()));
        let conflict = page.urls.find_conflict(current.as_deref().unwrap_or(site));
        self.has_conflict = conflict.is_some();
        self.apply_page(site.name(), page).await?;
        conflict.map_or(Ok(()), |it| Err(FeedFailure::Other(it.to_owned())))
    }

    /// Returns the site's own regions that lack fences.
    async fn wait_for_own_regions(&mut self, site: &Site) -> Vec<String> {
        let Some(position) = self.progress.find_awaited() else { return Vec::new() };
        if site.regions.is_empty() {
            self.progress.confirm_upto(u64::MAX);
            return Vec::new();
        }
        let directory = &self.regions.directory;
        let listed =
            directory.list_regions(site.name(), &site.regions, position, OWN_REGIONS_WAIT_MS);
        let Ok(regions) = listed.await else { return Vec::new() };
        self.progress
            .confirm_upto(regions.iter().map(|it| it.confirmed_position).min().unwrap_or(0));
        list_lagging(&regions, position)
    }

    /// Commits fences, and returns the position of the last. If they may stand for a name, the objects of the
    /// pins that they end are purged too.
    async fn commit_fences(
        &mut self,
        site: &str,
        rules: &[FenceRule],
        has_names: bool,
    ) -> Result<u64, RpcError> {
        let directory = &self.regions.directory;
        self.ended_pins.prepare(directory, has_names);
        let mut position = 0;
        for rules in rules.chunks(CONCURRENT_FENCES_MAX) {
            for reply in directory.purge_together(rules, 0).await? {
                position = position.max(reply.position);
                self.ended_pins.add(directory, &reply.pins);
            }
        }
        for rules in self.ended_pins.list_rules(site).chunks(CONCURRENT_FENCES_MAX) {
            directory.purge_together(rules, 0).await?;
        }
        self.ended_pins = EndedPins::default();
        Ok(position)
    }

    async fn apply_page(&mut self, site: &str, page: FeedPage) -> Result<(), FeedFailure> {
        let Regions { directory, secret, metrics, .. } = self.regions;
        let has_earlier_nodes = directory.view().nodes_up().any(Member::is_before_0_5);
        if has_earlier_nodes && !self.has_earlier_nodes {
            directory.keep_cursor(site, Some(String::new())).await.map_err(report_failure)?;
            self.has_earlier_nodes = true;
        }
        let lacks_labels = self.has_earlier_nodes && !(has_earlier_nodes && page.purges.is_empty());
        let rules = if page.has_gap || lacks_labels {
            vec![FenceRule { matcher: Matcher::Site(site.to_owned()), soft: false }]
        } else {
            list_rules(secret, site, &page.purges)
        };
        let has_names = page.purges.iter().any(|it| it.by == FeedMatcher::Url && !it.soft);
        let position = self.commit_fences(site, &rules, has_names).await.map_err(report_failure)?;
        if page.has_gap {
            metrics.gaps.inc();
            tracing::warn!(
                site,
                "purged the whole site, since its parent's earlier purges are unknown"
            );
        }
        self.has_earlier_nodes = has_earlier_nodes;
        let cursor = Some(if has_earlier_nodes { String::new() } else { page.cursor.clone() });
        self.saved.send_if_modified(|saved| std::mem::replace(saved, cursor.clone()) != cursor);
        self.progress.record_applied(page.cursor, position);
        Ok(())
    }
}
