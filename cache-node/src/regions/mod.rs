//! The work that one node does for a site's regions and for its parent. That node is the site's *envoy*.
//! [`shoal_server::regions`] describes the whole path of a purge.
//!
//! | file | purpose |
//! |---|---|
//! | `mod` | starts that work, and reports on regions and parents |
//! | `follower` | requests, applies and confirms the purges of a parent |
//! | `ended_pins` | purges the objects of the pins that those purges end |
//! | `progress` | PURE: the fences for those purges, and what may be confirmed |

mod ended_pins;
mod follower;
mod progress;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures::stream::FuturesUnordered;
use futures::{FutureExt, StreamExt};
use parking_lot::Mutex;
use shoal_http::site::Site;
use shoal_server::regions::Regions;

use crate::admin::regions::{ParentStatus, RegionStatus};

/// Interval at which a node checks for which sites it is the envoy.
const DUTY_INTERVAL: Duration = Duration::from_millis(500);
/// Interval at which the envoy reads how far the regions are.
const REPORT_INTERVAL: Duration = Duration::from_secs(2);

/// What an envoy does for a site.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum EnvoyDuty {
    FollowParent,
    WatchRegions,
}

impl EnvoyDuty {
    fn applies_to(self, site: &Site) -> bool {
        match self {
            Self::FollowParent => site.parent_token.is_some(),
            Self::WatchRegions => !site.regions.is_empty(),
        }
    }
}

/// This node as the envoy of some sites.
pub(crate) struct Envoy {
    pub(crate) regions: Arc<Regions>,
    /// By site.
    children: Mutex<BTreeMap<String, Vec<RegionStatus>>>,
    parents: Mutex<BTreeMap<String, ParentStatus>>,
}

impl Envoy {
    pub(crate) fn new(regions: Regions) -> Arc<Self> {
        Arc::new(Self {
            regions: regions.into(),
            children: Mutex::default(),
            parents: Mutex::default(),
        })
    }

    /// The regions and the parents of the sites whose envoy this node is.
    pub(crate) fn report(&self) -> (Vec<RegionStatus>, Vec<ParentStatus>) {
        let regions = self.children.lock().values().flatten().cloned().collect();
        (regions, self.parents.lock().values().cloned().collect())
    }

    /// The site's current settings, while this node has the duty for it.
    fn find_site(&self, name: &str, duty: EnvoyDuty) -> Option<Arc<Site>> {
        let site = self.regions.sites.with(|sites| sites.get(name))?;
        (duty.applies_to(&site) && self.regions.directory.is_envoy(name)).then_some(site)
    }

    /// Takes up this node's duties, for as long as it is polled. Each ends by itself.
    pub(crate) async fn run(self: Arc<Self>) {
        let mut ticks = tokio::time::interval(DUTY_INTERVAL);
        let mut running = FuturesUnordered::new();
        let mut duties = BTreeSet::new();
        loop {
            tokio::select! {
                _ = ticks.tick() => {}
                Some(ended) = running.next() => {
                    duties.remove(&ended);
                    continue;
                }
            }
            let sites = self.regions.sites.get();
            for duty in [EnvoyDuty::FollowParent, EnvoyDuty::WatchRegions] {
                for site in sites.iter().filter(|site| duty.applies_to(site)) {
                    let name = site.name().to_owned();
                    if self.regions.directory.is_envoy(&name) && duties.insert((name.clone(), duty))
                    {
                        running.push(self.carry_out(name, duty).boxed());
                    }
                }
            }
        }
    }

    async fn carry_out(&self, site: String, duty: EnvoyDuty) -> (String, EnvoyDuty) {
        match duty {
            EnvoyDuty::FollowParent => {
                follower::follow(self, &site).await;
                self.parents.lock().remove(&site);
                let _ = self.regions.metrics.parent_behind.remove_label_values(&[&site]);
            }
            EnvoyDuty::WatchRegions => {
                self.watch_regions(&site).await;
                self.publish_regions(&site, Vec::new());
            }
        }
        (site, duty)
    }

    async fn watch_regions(&self, name: &str) {
        while let Some(site) = self.find_site(name, EnvoyDuty::WatchRegions) {
            let listed = self.regions.directory.list_regions(name, &site.regions, 0, 0).await;
            // Without a leader, nothing is known. Other findings and alerts report that.
            let regions = listed.unwrap_or_default().into_iter();
            self.publish_regions(name, regions.map(|it| RegionStatus::new(name, it)).collect());
            tokio::time::sleep(REPORT_INTERVAL).await;
        }
    }

    fn publish_regions(&self, site: &str, regions: Vec<RegionStatus>) {
        let metrics = &self.regions.metrics;
        let mut children = self.children.lock();
        let before = children.remove(site).unwrap_or_default();
        for gone in before.iter().filter(|old| regions.iter().all(|it| it.name != old.name)) {
            let _ = metrics.behind.remove_label_values(&[site, &gone.name]);
            let _ = metrics.pending.remove_label_values(&[site, &gone.name]);
        }
        for region in &regions {
            let labels = [site, &region.name];
            metrics.behind.with_label_values(&labels).set(region.behind_s.cast_signed());
            metrics.pending.with_label_values(&labels).set(region.pending.cast_signed());
        }
        children.extend((!regions.is_empty()).then(|| (site.to_owned(), regions)));
    }

    fn publish_parent(&self, parent: ParentStatus) {
        let behind = self.regions.metrics.parent_behind.with_label_values(&[&parent.site]);
        behind.set(parent.behind_s.cast_signed());
        self.parents.lock().insert(parent.site.clone(), parent);
    }
}
