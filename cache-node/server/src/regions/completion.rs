//! Completes a purge that has succeeded in this cluster: waits for the site's regions, and then calls its
//! webhook.
//!
//! Invariants: a region counts as missing unless the leader reports its confirmation. The webhook is called
//! only if none is missing, since a cache in front could otherwise fetch the old content again.

use bytes::Bytes;
use serde::Serialize;
use shoal_base::backoff::Backoff;
use shoal_http::site::Site;
use shoal_proto::limits::REGIONS_WAIT_MS;
use shoal_proto::wire::v1::RegionProgress;
use shoal_proto::{ErrorKind, RpcError};

use super::Regions;

/// Most calls of a webhook for one purge, and the pauses between them.
const WEBHOOK_ATTEMPTS_MAX: u32 = 3;
const WEBHOOK_BACKOFF: Backoff = Backoff::from_millis(500, 1_000);

/// A purge as its webhook gets it. This is a public format: fields are added, never renamed.
#[derive(Clone, Copy, Debug, Serialize)]
pub struct PurgeNotice<'a> {
    /// The site's name.
    pub site: &'a str,
    /// `url`, `name`, `prefix`, `tag`, `site` or `deployment`.
    pub matcher: &'a str,
    /// The URL, name, prefix or tag, without credentials; empty for a whole site.
    pub target: &'a str,
    /// Whether the purge is soft.
    pub soft: bool,
}

/// The result of a webhook's calls.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum WebhookResult {
    /// It has accepted the purge.
    Ok,
    /// It has not.
    Failed,
}

/// How far a purge has reached beyond this cluster.
#[derive(Clone, Debug, Default, Serialize)]
pub struct PurgeReach {
    /// The regions that serve none of the purged content.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub regions_confirmed: Vec<String>,
    /// The regions that may still serve it, as [`list_lagging`] names them.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub regions_missing: Vec<String>,
    /// The site has a parent, which keeps its copies.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub only_this_region: bool,
    /// `None` if no webhook was called.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub webhook: Option<WebhookResult>,
    /// Why the purge has failed.
    #[serde(skip)]
    pub failure: Option<RpcError>,
}

/// PURE. Names the regions that have not confirmed `position`. `eu/paris` is a region of the region `eu`.
pub fn list_lagging(regions: &[RegionProgress], position: u64) -> Vec<String> {
    let name = |region: &RegionProgress| match &region.waiting_for[..] {
        [] => vec![region.name.clone()],
        own => own.iter().map(|own| format!("{}/{own}", region.name)).collect(),
    };
    regions.iter().filter(|it| it.confirmed_position < position).flat_map(name).collect()
}

fn build_failure(message: String, remedy: &str) -> RpcError {
    RpcError::new(ErrorKind::Retry, message).with_remedy(remedy)
}

impl Regions {
    /// Completes the purge whose last fence is at `position`.
    pub async fn complete_purge(&self, notice: PurgeNotice<'_>, position: u64) -> PurgeReach {
        let mut reach = PurgeReach::default();
        let Some(site) = self.sites.with(|sites| sites.get(notice.site)) else { return reach };
        reach.only_this_region = site.parent_token.is_some();
        if !site.regions.is_empty() {
            Box::pin(self.wait_for_regions(&site, position, &mut reach)).await;
        }
        if reach.failure.is_none() && site.purge_webhook.url.is_some() {
            reach.failure = Box::pin(self.notify_webhook(&site, notice)).await.err();
            let has_failed = reach.failure.is_some();
            self.metrics.webhook_failures.inc_by(has_failed.into());
            reach.webhook =
                Some(if has_failed { WebhookResult::Failed } else { WebhookResult::Ok });
        }
        reach
    }

    async fn wait_for_regions(&self, site: &Site, position: u64, reach: &mut PurgeReach) {
        let listed =
            self.directory.list_regions(site.name(), &site.regions, position, REGIONS_WAIT_MS);
        let cause = match listed.await {
            Ok(regions) => {
                reach.regions_missing = list_lagging(&regions, position);
                let confirmed = regions.into_iter().filter(|it| it.confirmed_position >= position);
                reach.regions_confirmed = confirmed.map(|it| it.name).collect();
                String::new()
            }
            Err(error) => {
                reach.regions_missing.clone_from(&site.regions);
                format!(" ({})", error.message)
            }
        };
        if !reach.regions_missing.is_empty() {
            let names = reach.regions_missing.join(", ");
            reach.failure = Some(build_failure(
                format!(
                    "not every region confirmed the purge{cause}: {names} may still serve the old content"
                ),
                "repeat the purge when `shoal status` shows that they have caught up, or remove them from \
                 the site's regions if they are gone for good",
            ));
        }
    }

    async fn notify_webhook(&self, site: &Site, notice: PurgeNotice<'_>) -> Result<(), RpcError> {
        let document = Bytes::from(serde_json::to_vec(&notice).map_err(RpcError::bug)?);
        let mut backoff = WEBHOOK_BACKOFF;
        let mut attempts = 1;
        while let Err(failure) = self.origin.call_webhook(site, document.clone()).await {
            if !failure.is_transient || attempts == WEBHOOK_ATTEMPTS_MAX {
                return Err(build_failure(
                    format!(
                        "Shoal has purged the content, but purge_webhook failed: {}",
                        failure.reason
                    ),
                    "check the webhook, and repeat the purge",
                ));
            }
            attempts += 1;
            tokio::time::sleep(backoff.next_pause()).await;
        }
        Ok(())
    }
}
