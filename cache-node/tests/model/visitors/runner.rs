//! Runs a batch of plans against the cluster, each with its own site and origin.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use futures::future::join_all;
use futures::{FutureExt, StreamExt, stream};
use serde_json::json;
use tokio::net::TcpListener;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use super::log::{Overtaking, StoryPurge, VisitorCall, VisitorHistory, write_serial};
use super::origin::{HeldResponses, OVER_A_SECOND, StoryStage, serve_stories};
use super::plan::{CAMPAIGN, Click, PageStory, StoryStep, VisitorPlan};
use crate::client::{ConnectionParams, send_request};
use crate::cluster::ModelCluster;
use crate::credentials::{next_run, run_address};
use crate::wire::WireRequest;

/// Plans in a batch. Each takes one of the cluster's 256 sites.
pub(super) const BATCH_PLANS_MAX: usize = 125;
/// The maximum number of stories in progress. Most of them are waiting.
const ACTIVE_STORIES_MAX: usize = 48;
/// How long the origin holds back its first response to a crowd, so that the others can join.
const CROWD_DELAY: Duration = Duration::from_millis(60);
/// How long the origin holds back a response for a request that should overtake it. Only a failing
/// run waits this long.
const OVERTAKING_DEADLINE: Duration = Duration::from_secs(15);
/// How long the origins stay up after a batch, to record requests that nodes send in the background.
const AFTERMATH: Duration = Duration::from_secs(1);

pub(super) async fn run_plans(
    cluster: &ModelCluster,
    plans: Vec<VisitorPlan>,
) -> Vec<VisitorHistory> {
    let mut origins = JoinSet::new();
    let mut sites = Vec::new();
    let mut runs = Vec::new();
    for (slot, plan) in plans.into_iter().enumerate() {
        let run = next_run();
        let listener = TcpListener::bind((run_address(160, run), 0)).await.unwrap();
        let mut site = plan.site.to_site();
        site["name"] = json!(format!("slot-{slot}"));
        site["hosts"] = json!([name_host(run)]);
        site["origin"] = json!(format!("http://{}", listener.local_addr().unwrap()));
        sites.push(site);
        let stages: Arc<[_]> =
            plan.stories.iter().map(|story| StoryStage::new(plan.site, story)).collect();
        origins.spawn(serve_stories(listener, Arc::clone(&stages)));
        runs.push((run, plan, stages));
    }
    cluster.set_sites(&sites).await;
    let runners = runs.iter().flat_map(|(run, plan, stages)| {
        plan.stories.iter().enumerate().map(move |(position, story)| StoryRunner {
            cluster,
            story,
            stage: &stages[position],
            run: *run,
            target: format!("/r{run}/{position}/{}", story.name),
            next_serial: AtomicUsize::new(1),
        })
    });
    stream::iter(runners).for_each_concurrent(ACTIVE_STORIES_MAX, StoryRunner::run).await;
    sleep(AFTERMATH).await;
    let mut histories = Vec::new();
    for (_, plan, stages) in runs {
        let logs = stages.iter().map(|stage| std::mem::take(&mut *stage.log.lock())).collect();
        histories.push(VisitorHistory { plan, logs });
    }
    histories
}

fn name_host(run: u32) -> String {
    format!("run{run}.test")
}

struct StoryRunner<'a> {
    cluster: &'a ModelCluster,
    story: &'a PageStory,
    stage: &'a StoryStage,
    run: u32,
    target: String,
    next_serial: AtomicUsize,
}

impl StoryRunner<'_> {
    async fn run(self) {
        for step in &self.story.steps {
            match step {
                StoryStep::Click(click) => self.send(click).await,
                StoryStep::Crowd(clicks) => {
                    let crowd = join_all(clicks.iter().map(|click| self.send(click))).map(drop);
                    self.hold(HeldResponses::All, crowd, async { sleep(CROWD_DELAY).await }).await;
                }
                StoryStep::Overtake { slow, quick } => self.overtake(slow, quick).await,
                StoryStep::Change(page) => {
                    *self.stage.page.lock() = *page;
                    self.stage.log.lock().changes.push(self.stage.start.elapsed());
                }
                StoryStep::Purge { is_soft } => {
                    let sent = self.stage.start.elapsed();
                    let url = format!("http://{}{}", name_host(self.run), self.target);
                    self.cluster.purge(json!({ "url": url }), *is_soft).await;
                    let purge = StoryPurge { sent, is_soft: *is_soft };
                    self.stage.log.lock().purges.push(purge);
                }
                StoryStep::Wait => sleep(OVER_A_SECOND).await,
            }
        }
    }

    /// Sends `requests`. If one reaches the origin, its response waits until `meanwhile` has ended.
    async fn hold(
        &self,
        held: HeldResponses,
        requests: impl Future<Output = ()>,
        meanwhile: impl Future<Output = ()>,
    ) {
        let release = || self.stage.held.send_replace(HeldResponses::None);
        self.stage.held.send_replace(held);
        let holding = self.stage.holding.notified();
        let mut requests = Box::pin(requests);
        tokio::select! {
            () = &mut requests => {
                release();
            }
            () = holding => {
                tokio::join!(requests, meanwhile.map(|()| release()));
            }
        }
    }

    async fn overtake(&self, slow: &Click, quick: &Click) {
        let serial = self.next_serial.load(Ordering::Relaxed);
        let mut second = Box::pin(self.send(quick));
        let mut has_overtaken = None;
        let meanwhile = async {
            has_overtaken = Some(timeout(OVERTAKING_DEADLINE, &mut second).await.is_ok());
        };
        self.hold(HeldResponses::For(serial), self.send(slow), meanwhile).await;
        let Some(has_overtaken) = has_overtaken else { return };
        if !has_overtaken {
            second.await;
        }
        let overtaking = Overtaking { slow: serial, quick: serial + 1, has_overtaken };
        self.stage.log.lock().overtakings.push(overtaking);
    }

    fn compose_request(&self, click: &Click) -> WireRequest {
        let serial = self.next_serial.fetch_add(1, Ordering::Relaxed);
        let mut request = WireRequest::new(click.method, &self.target);
        write_serial(&mut request, serial);
        if click.has_campaign {
            request.add_parameter(&format!("{CAMPAIGN}=mail{serial}"));
        }
        let log = self.stage.log.lock();
        let etag = log.calls.iter().rev().find_map(|call| call.response.headers.get("etag"));
        for (name, template) in click.lines.iter().filter_map(|line| line.split_once(": ")) {
            let value = template
                .replace("{serial}", &serial.to_string())
                .replace("{user}", &click.user.to_string())
                .replace("{etag}", etag.unwrap_or("\"unknown\""));
            if name == "cookie" {
                request.headers.append(name, &value);
            } else {
                request.headers.0.push((name.to_owned(), value));
            }
        }
        request
    }

    async fn send(&self, click: &Click) {
        let request = self.compose_request(click);
        let from = run_address(161 + click.user, self.run);
        let edge = self.cluster.edge(click.node);
        let mut dial = ConnectionParams::new(from, edge, name_host(self.run));
        dial.http2 = click.http2;
        let sent = self.stage.start.elapsed();
        let response = send_request(&dial, &request, String::new()).await;
        let done = self.stage.start.elapsed();
        let call = VisitorCall { click: click.clone(), from, request, response, sent, done };
        self.stage.log.lock().calls.push(call);
    }
}
