//! Runs plans against the cluster, each with its own site and load balancer, and records what happens.

use std::sync::Arc;
use std::time::Duration;
use std::{fmt, io};

use futures::{StreamExt, stream};
use parking_lot::Mutex;
use serde_json::json;
use tokio::io::{AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;

use super::plan::{DeploymentPlan, DeploymentPurge, DeploymentStep, SiteFile};
use crate::client::{ConnectionParams, send_request};
use crate::cluster::ModelCluster;
use crate::credentials::{next_run, run_address};
use crate::hosts::read_request;
use crate::wire::{WireRequest, WireResponse};

const ACTIVE_PLANS_MAX: usize = 24;
/// How long nodes get to send a response to its owner, which refuses it after a purge.
const STORE_WAIT: Duration = Duration::from_millis(200);
/// Longer than a node waits before it sweeps its store.
const SWEEP_WAIT: Duration = Duration::from_millis(1_300);

/// A request at the origin.
#[derive(Clone, Copy, Debug)]
pub(super) struct ServerFetch {
    pub(super) step: usize,
    /// The step during which its connection was opened.
    pub(super) opened: usize,
    pub(super) is_stand_in: bool,
}

#[derive(Default)]
struct Balancer {
    step: usize,
    version: usize,
    old_connections: usize,
    /// A response's `X-Fetch` is the position of its request.
    fetches: Vec<ServerFetch>,
}

pub(crate) struct DeploymentHistory {
    pub(super) plan: DeploymentPlan,
    pub(super) fetches: Vec<ServerFetch>,
    /// The response of each step that has one.
    pub(super) responses: Vec<Option<WireResponse>>,
}

impl fmt::Display for DeploymentHistory {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "{:?}", DeploymentPlan { steps: Vec::new(), ..self.plan.clone() })?;
        for (at, (step, response)) in self.plan.steps.iter().zip(&self.responses).enumerate() {
            writeln!(f, "{at:3} {step:?}")?;
            for (serial, fetch) in self.fetches.iter().enumerate().filter(|it| it.1.step == at) {
                writeln!(f, "      fetch {serial}: {fetch:?}")?;
            }
            if let Some(WireResponse { status, headers, .. }) = response {
                let shown = ["x-fetch", "cache-control", "cache-status"].map(|it| headers.get(it));
                writeln!(f, "      {status} {shown:?}")?;
            }
        }
        Ok(())
    }
}

pub(super) fn write_script(plan: &DeploymentPlan, version: usize) -> String {
    format!("// {version}\n{}", ";".repeat(plan.script_bytes))
}

/// The response of a server with this version, and whether it is a stand-in.
fn answer(plan: &DeploymentPlan, version: usize, request: &WireRequest) -> (WireResponse, bool) {
    let page = |status| {
        let page = WireResponse::new(status, format!("<script src=/assets/{version}.js>"));
        page.with("content-type", "text/html").with("etag", "\"page\"")
    };
    if request.target == SiteFile::Page.to_target() {
        return (page(200).apply_conditions(&request.headers), false);
    }
    if request.target == SiteFile::Script(version).to_target() {
        let script = WireResponse::new(200, write_script(plan, version));
        let script = script.with("content-type", "text/javascript");
        return (if plan.varies { script.with("vary", "Origin") } else { script }, false);
    }
    let mut stand_in = page(plan.stand_in_status);
    if stand_in.is_redirect() {
        stand_in.headers.set("location", "/");
    }
    if stand_in.status == 403 {
        stand_in.headers.set("content-type", "application/xml");
    }
    if plan.is_stand_in_cacheable {
        stand_in.headers.set("cache-control", "max-age=3600");
    }
    (stand_in, true)
}

async fn balance(listener: TcpListener, plan: Arc<DeploymentPlan>, balancer: Arc<Mutex<Balancer>>) {
    let mut connections = JoinSet::new();
    while let Ok((stream, _)) = listener.accept().await {
        connections.spawn(serve(stream, Arc::clone(&plan), Arc::clone(&balancer)));
    }
}

async fn serve(
    stream: TcpStream,
    plan: Arc<DeploymentPlan>,
    balancer: Arc<Mutex<Balancer>>,
) -> io::Result<()> {
    let (opened, version) = {
        let mut balancer = balancer.lock();
        let is_old = balancer.old_connections > 0;
        balancer.old_connections -= usize::from(is_old);
        (balancer.step, balancer.version - usize::from(is_old))
    };
    stream.set_nodelay(true)?;
    let mut stream = BufReader::new(stream);
    loop {
        let request = read_request(&mut stream).await?;
        let (WireResponse { status, mut headers, body, .. }, is_stand_in) =
            answer(&plan, version, &request);
        {
            let mut balancer = balancer.lock();
            headers.set("x-fetch", balancer.fetches.len().to_string());
            let step = balancer.step;
            balancer.fetches.push(ServerFetch { step, opened, is_stand_in });
        }
        headers.set("content-length", body.len().to_string());
        let head = format!("HTTP/1.1 {status} Mock\r\n{}\r\n", headers.to_text());
        stream.write_all(&[head.as_bytes(), &body].concat()).await?;
    }
}

struct DeploymentRun {
    run: u32,
    site: String,
    host: String,
    plan: Arc<DeploymentPlan>,
    balancer: Arc<Mutex<Balancer>>,
}

pub(super) async fn run_plans(
    cluster: &ModelCluster,
    plans: Vec<DeploymentPlan>,
) -> Vec<DeploymentHistory> {
    let mut origins = JoinSet::new();
    let mut sites = Vec::new();
    let mut runs = Vec::new();
    for (slot, plan) in plans.into_iter().enumerate() {
        let run = next_run();
        let listener = TcpListener::bind((run_address(170, run), 0)).await.unwrap();
        let run = DeploymentRun {
            run,
            site: format!("slot-{slot}"),
            host: format!("run{run}.test"),
            plan: Arc::new(plan),
            balancer: Arc::default(),
        };
        let mut site = run.plan.to_site();
        site["name"] = json!(run.site);
        site["hosts"] = json!([run.host]);
        site["origin"] = json!(format!("http://{}", listener.local_addr().unwrap()));
        sites.push(site);
        origins.spawn(balance(listener, Arc::clone(&run.plan), Arc::clone(&run.balancer)));
        runs.push(run);
    }
    cluster.set_sites(&sites).await;
    stream::iter(runs).map(|run| run.play(cluster)).buffered(ACTIVE_PLANS_MAX).collect().await
}

impl DeploymentRun {
    async fn play(self, cluster: &ModelCluster) -> DeploymentHistory {
        // The site's slot may have objects of an earlier run.
        self.purge(cluster, DeploymentPurge::Site).await;
        let mut responses = Vec::new();
        for (at, step) in self.plan.steps.iter().enumerate() {
            self.balancer.lock().step = at;
            responses.push(self.play_step(cluster, at, *step).await);
        }
        let fetches = std::mem::take(&mut self.balancer.lock().fetches);
        DeploymentHistory { plan: DeploymentPlan::clone(&self.plan), fetches, responses }
    }

    async fn play_step(
        &self,
        cluster: &ModelCluster,
        at: usize,
        step: DeploymentStep,
    ) -> Option<WireResponse> {
        match step {
            DeploymentStep::Get { node, file, is_navigation } => {
                let mut request = WireRequest::new("GET", &file.to_target());
                request.headers.set("origin", format!("http://page{at}.test"));
                if is_navigation {
                    request.headers.set("accept", "text/html,*/*;q=0.8");
                }
                let from = run_address(171, self.run);
                let dial = ConnectionParams::new(from, cluster.edge(node), self.host.clone());
                return Some(send_request(&dial, &request, String::new()).await);
            }
            DeploymentStep::Deploy { old_connections } => {
                let mut balancer = self.balancer.lock();
                balancer.version += 1;
                balancer.old_connections = old_connections;
            }
            DeploymentStep::Purge(purge) => {
                tokio::time::sleep(STORE_WAIT).await;
                self.purge(cluster, purge).await;
                if at.is_multiple_of(3) {
                    tokio::time::sleep(SWEEP_WAIT).await;
                }
            }
        }
        None
    }

    async fn purge(&self, cluster: &ModelCluster, purge: DeploymentPurge) {
        let locate = |file: SiteFile| format!("http://{}{}", self.host, file.to_target());
        let purge = match purge {
            DeploymentPurge::Deployment => json!({ "site": self.site, "deployment": true }),
            DeploymentPurge::Site => json!({ "site": self.site }),
            DeploymentPurge::Root => json!({ "prefix": locate(SiteFile::Page) }),
            DeploymentPurge::Url(file) => json!({ "url": locate(file) }),
        };
        cluster.purge(purge, false).await;
    }
}
