//! Runs a batch of plans against the cluster. All plans of a batch begin each round together, so one
//! change of sites and one pause serve them all.

use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use futures::{StreamExt, stream};
use serde_json::{Value, json};

use super::application::{TAG_HEADER, UNGUARDED_PATH, name_tag};
use super::manual::PageSettings;
use super::needs::must_give_hits;
use super::plan::{Login, PageFormat, PageVisit, Person, SitePlan, SiteStep};
use super::request::{name_child_host, spell_url, visit_page};
use super::stage::{OriginServer, SiteEvent, SiteStage};
use super::writer::UNLISTED_COOKIE;
use crate::client::{ConnectionParams, send_request};
use crate::cluster::ModelCluster;
use crate::credentials::SECRET_MARK;
use crate::oracle::strings;
use crate::run::{WAIT, assert_only_loopback};
use crate::wire::WireRequest;

/// Plans in a batch. Each takes up to three of the cluster's 256 sites.
pub(super) const BATCH_PLANS_MAX: usize = 84;
/// The maximum number of plans in progress.
const ACTIVE_PLANS_MAX: usize = 12;
/// The pauses before the requests of a search for a hit, in milliseconds. They leave time for a
/// fetch in the background.
const HIT_PAUSES_MS: [u64; 8] = [0, 0, 20, 50, 100, 200, 400, 400];

pub(super) async fn run_plans(cluster: &ModelCluster, plans: Vec<SitePlan>) -> Vec<Arc<SiteStage>> {
    let mut stages = Vec::new();
    let mut servers = Vec::new();
    for (slot, plan) in plans.into_iter().enumerate() {
        let (stage, tasks) = SiteStage::start(plan, &format!("slot-{slot}")).await;
        stages.push(stage);
        servers.push(tasks);
    }
    for round in 0..2 {
        let is_idle = stages.iter().all(|stage| stage.plan.rounds[round].steps.is_empty());
        if round > 0 && is_idle {
            break;
        }
        let pause = tokio::time::sleep(WAIT * round as u32);
        tokio::join!(begin_round(cluster, &stages, round), pause);
        let runners = stages.iter().map(|stage| PlanRunner { cluster, stage, round });
        stream::iter(runners).for_each_concurrent(ACTIVE_PLANS_MAX, PlanRunner::run).await;
    }
    stages
}

/// Sets the sites that are new or changed in this round.
async fn begin_round(cluster: &ModelCluster, stages: &[Arc<SiteStage>], round: usize) {
    let is_new = |stage: &SiteStage| {
        round == 0 || stage.plan.rounds[round].site != stage.plan.rounds[0].site
    };
    let changed = stages.iter().filter(|stage| is_new(stage));
    let mut sites: Vec<_> = changed.map(|it| it.state.lock().sites[round].clone()).collect();
    if round == 0 {
        sites.extend(stages.iter().filter_map(|stage| define_child(cluster, stage)));
    }
    sites.iter().for_each(assert_only_loopback);
    let reported = if sites.is_empty() { sites } else { cluster.set_sites(&sites).await };
    reported.iter().for_each(assert_only_loopback);
    let mut reported = reported.into_iter();
    for stage in stages {
        let mut state = stage.state.lock();
        let site = if is_new(stage) { reported.next().unwrap() } else { state.sites[0].clone() };
        (state.sites[round], state.round) = (site, round);
        state.events.push(SiteEvent::RoundBegins(round));
    }
}

/// The site in front of a chain. Its origin is the generated site at node 0.
fn define_child(cluster: &ModelCluster, stage: &SiteStage) -> Option<Value> {
    let mut child: Value = serde_json::from_str(stage.plan.child?).unwrap();
    child["name"] = json!(format!("child-of-{}", stage.current_site()["name"].as_str()?));
    child["hosts"] = json!([name_child_host(stage)]);
    child["origin"] = json!(format!("http://{}", cluster.edge(0)));
    child["origin_host"] = json!(stage.host());
    Some(child)
}

struct PlanRunner<'a> {
    cluster: &'a ModelCluster,
    stage: &'a SiteStage,
    round: usize,
}

impl PlanRunner<'_> {
    async fn run(self) {
        let stage = self.stage;
        for step in &stage.plan.rounds[self.round].steps {
            match step {
                SiteStep::Visit(visit) => self.visit(visit).await,
                SiteStep::Together(visits) => {
                    join_all(visits.iter().map(|visit| self.visit(visit))).await;
                }
                SiteStep::SeekHit(visit) => self.seek_hit(visit).await,
                SiteStep::Update(page) => {
                    stage.state.lock().versions[*page] += 1;
                    stage.record(SiteEvent::Updated(*page));
                }
                SiteStep::Purge(visit) => {
                    self.cluster.purge(json!({ "url": spell_url(stage, visit) }), false).await;
                    stage.record(SiteEvent::Purged(visit.clone()));
                }
                SiteStep::PurgeTag(page) => self.purge_tag(*page).await,
                SiteStep::Prefetch { page, with_login } => self.prefetch(*page, *with_login).await,
                SiteStep::Pin { page, parameter } => self.pin(*page, parameter).await,
                SiteStep::Protect(text) => self.protect(text).await,
            }
        }
    }

    async fn visit(&self, visit: &PageVisit) {
        let exchange = visit_page(self.cluster, self.stage, visit).await;
        let is_purge = visit.method == "PURGE" && matches!(exchange.response.status, 200 | 404);
        self.stage.record(SiteEvent::Exchange(Box::new(exchange)));
        if is_purge && visit.oddities.is_empty() {
            self.stage.record(SiteEvent::Purged(visit.clone()));
        }
    }

    async fn purge_tag(&self, page: usize) {
        let site = self.stage.current_site();
        if strings(&site["tags"]).any(|name| name == TAG_HEADER) {
            let tag = name_tag(page);
            self.cluster.purge(json!({ "site": site["name"], "tag": tag }), false).await;
            self.stage.record(SiteEvent::TagPurged(page));
        }
    }

    /// The statuses of the origin's responses for a page.
    fn list_statuses(&self, wanted: usize) -> Vec<u16> {
        let read_status = |event: &SiteEvent| match event {
            SiteEvent::Arrival { page, status, .. } if *page == Some(wanted) => Some(*status),
            _ => None,
        };
        self.stage.state.lock().events.iter().filter_map(read_status).collect()
    }

    fn count_arrivals(&self, page: usize) -> usize {
        self.list_statuses(page).len()
    }

    async fn seek_hit(&self, visit: &PageVisit) {
        let site = self.stage.current_site();
        let plan = &self.stage.plan;
        let page = visit.page;
        let settings = PageSettings { site: &site, path: &self.stage.paths[page] };
        if plan.rounds[self.round].outage.is_some()
            || !must_give_hits(settings, &plan.pages[page], self.round)
        {
            return;
        }
        let at_first = self.count_arrivals(page);
        let mut is_found = false;
        for pause_ms in HIT_PAUSES_MS {
            tokio::time::sleep(Duration::from_millis(pause_ms)).await;
            let before = self.count_arrivals(page);
            self.visit(visit).await;
            is_found = self.count_arrivals(page) == before;
            if is_found {
                break;
            }
        }
        // With `parts = "all"`, one fetch may request the first part and then the whole page.
        let statuses = self.list_statuses(page).split_off(at_first);
        let parts = statuses.iter().filter(|status| **status == 206).count();
        let fetches = parts.max(statuses.len() - parts);
        let has_unlisted_cookie = visit.headers.contains(&UNLISTED_COOKIE);
        self.stage.record(SiteEvent::HitSought { page, is_found, fetches, has_unlisted_cookie });
    }

    /// The name by which the control API knows a page's content.
    fn name_content(&self, page: usize) -> Value {
        let stage = self.stage;
        let host = self.stage.host();
        let url = format!("http://{host}{}", stage.paths[page]);
        match stage.plan.pages[page].format {
            PageFormat::Sitemap => json!({ "name": format!("sitemap:{url}") }),
            PageFormat::ImageManifest => json!({
                "name": format!("image:{host}/team{}/app:1", stage.run),
                "site": format!("http://{host}"),
            }),
            _ => json!({ "name": url }),
        }
    }

    async fn prefetch(&self, page: usize, with_login: bool) {
        let stage = self.stage;
        let name = self.name_content(page);
        let mut call = if stage.plan.pages[page].format == PageFormat::Text {
            json!({ "urls": [name["name"]] })
        } else {
            json!({ "names": [name] })
        };
        if with_login {
            call["login"] = json!({ "token": stage.token(Person::Operator) });
            let settings = PageSettings { site: &stage.current_site(), path: &stage.paths[page] };
            let is_routed = settings.has_own_origin();
            let server = if is_routed { OriginServer::Other } else { OriginServer::Main };
            stage.record(SiteEvent::LoginGiven(server));
        }
        let is_complete = self.cluster.prefetch(&call).await;
        stage.record(SiteEvent::Prefetched { page, is_complete });
    }

    async fn pin(&self, page: usize, parameter: &str) {
        let id = format!("run{}-{page}", self.stage.run);
        let mut pin = self.name_content(page);
        if !parameter.is_empty() {
            let url = pin["name"].as_str().unwrap();
            pin["name"] = json!(format!("{url}?{parameter}={SECRET_MARK}-in-a-pin"));
        }
        (pin["id"], pin["copies"]) = (json!(id), json!(1));
        self.cluster.pin(&pin).await;
        if let Some(listed) = self.cluster.find_listed_pin(&id).await {
            self.stage.record(SiteEvent::PinListed(listed.to_string()));
        }
    }

    async fn protect(&self, text: &'static str) {
        let stage = self.stage;
        let site = self.stage.current_site();
        let name = site["name"].as_str().unwrap();
        let host = format!("file{}.test", stage.run);
        let head = format!("[[site]]\nname = 'file-of-{name}'\nhosts = ['{host}']\n");
        let file = stage.fill_in(&format!("{head}origin = 'http://{{main}}'\n\n{text}\n"));
        let mut guest_response = None;
        if self.cluster.set_site_from_file(&host, &file).await {
            assert_eq!(stage.plan.login, Login::Cookie, "the protections name the session cookie");
            let dial =
                ConnectionParams::new(stage.address_of(Person::Alice), self.cluster.edge(0), host);
            let guest = WireRequest::new("GET", &format!("{UNGUARDED_PATH}{}", stage.run));
            let mut alice = guest.clone();
            alice.headers.set("cookie", format!("session={}", stage.token(Person::Alice)));
            send_request(&dial, &alice, String::new()).await;
            guest_response = Some(send_request(&dial, &guest, String::new()).await);
        }
        stage.record(SiteEvent::Protected { text, guest_response });
    }
}
