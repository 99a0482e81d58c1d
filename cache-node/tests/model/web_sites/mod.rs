//! Scenarios with the web presets: guests and users request one file or page, which is public, protected,
//! a placeholder for guests, or made for one request. `plan.rs` draws it, and `rules.rs` judges the responses and their cost.

mod plan;
mod rules;

use std::sync::Arc;
use std::time::Duration;
use std::{fmt, io};

use futures::future::join_all;
use futures::{StreamExt, stream};
use parking_lot::Mutex;
use serde_json::json;
use tokio::io::{AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;

use crate::client::{ConnectionParams, send_request};
use crate::cluster::ModelCluster;
use crate::coverage::CoverageCounts;
use crate::credentials::{next_run, run_address};
use crate::family::ScenarioFamily;
use crate::hosts::read_request;
use crate::oracle::RuleViolation;
use crate::wire::{WireRequest, WireResponse};
use plan::{WebPlan, WebResource, WebStep};

/// The most plans in progress.
const ACTIVE_PLANS_MAX: usize = 16;
const OVER_A_SECOND: Duration = Duration::from_millis(1150);

type FetchLog = Arc<Mutex<Vec<WireRequest>>>;

#[derive(Debug)]
struct WebVisit {
    user: usize,
    response: WireResponse,
}

pub(crate) struct WebHistory {
    plan: WebPlan,
    visits: Vec<WebVisit>,
    /// The requests that the origin received.
    fetches: Vec<WireRequest>,
}

impl fmt::Display for WebHistory {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(out, "  {:?}", self.plan)?;
        for WebVisit { user, response } in &self.visits {
            let source = response.headers.get("cache-status").unwrap_or_default();
            writeln!(out, "  user {user}: {} {:?} ({source})", response.status, response.body)?;
        }
        self.fetches.iter().try_for_each(|fetch| {
            let lines = ["cookie", "range", "if-none-match"].map(|name| fetch.headers.get(name));
            writeln!(out, "    origin: {} {lines:?}", fetch.target)
        })
    }
}

async fn serve_resource(listener: TcpListener, resource: WebResource, log: FetchLog) {
    let mut connections = JoinSet::new();
    while let Ok((stream, _)) = listener.accept().await {
        connections.spawn(serve_connection(stream, resource, Arc::clone(&log)));
    }
}

async fn serve_connection(
    stream: TcpStream,
    resource: WebResource,
    log: FetchLog,
) -> io::Result<()> {
    let mut stream = BufReader::new(stream);
    loop {
        let request = read_request(&mut stream).await?;
        let WireResponse { status, mut headers, body, .. } = {
            let mut log = log.lock();
            let response = resource.answer(&request, log.len());
            log.push(request);
            response
        };
        if status != 304 {
            headers.set("content-length", body.len().to_string());
        }
        let head = format!("HTTP/1.1 {status} Mock\r\n{}\r\n", headers.to_text());
        stream.write_all(&[head.as_bytes(), &body].concat()).await?;
    }
}

async fn run_plan(cluster: &ModelCluster, run: u32, plan: WebPlan, log: FetchLog) -> WebHistory {
    let WebResource { name, accept, login, .. } = plan.resource;
    let target = &format!("/files/{name}");
    let visit = async |user: usize, node, has_campaign, line: Option<(&str, &str)>| {
        let mut request = WireRequest::new("GET", target);
        request.headers.set("accept", accept);
        request.headers.set("cookie", format!("_ga=GA1.{user}.{node}"));
        if user > 0 {
            request.headers.append("cookie", &format!("{login}=user-{user}-{run}"));
        }
        if has_campaign {
            request.add_parameter("utm_source=mail");
        }
        request.headers.0.extend(line.map(|(name, value)| (name.to_owned(), value.to_owned())));
        let dial = ConnectionParams::new(run_address(171, run), cluster.edge(node), name_host(run));
        WebVisit { user, response: send_request(&dial, &request, String::new()).await }
    };
    let mut visits = Vec::new();
    for step in &plan.steps {
        match *step {
            WebStep::Visit { user, node, has_campaign, line } => {
                visits.push(visit(user, node, has_campaign, line).await);
            }
            WebStep::Crowd => {
                visits.extend(
                    join_all([1, 0, 2].map(|user| visit(user, user / 2, false, None))).await,
                );
            }
            WebStep::Wait => tokio::time::sleep(OVER_A_SECOND).await,
            WebStep::Purge { is_soft } => {
                let url = format!("http://{}{target}", name_host(run));
                cluster.purge(json!({ "url": url }), is_soft).await;
            }
        }
    }
    let fetches = log.lock().clone();
    WebHistory { plan, visits, fetches }
}

fn name_host(run: u32) -> String {
    format!("run{run}.test")
}

pub(crate) struct GeneratedWebSites;

impl ScenarioFamily for GeneratedWebSites {
    type Scenario = WebPlan;
    type History = WebHistory;

    const NAME: &str = "web sites";
    const BATCH_MAX: usize = 125;

    fn generate(seed: u64) -> WebPlan {
        plan::generate_plan(seed)
    }

    async fn run_batch(cluster: &ModelCluster, plans: Vec<WebPlan>) -> Vec<WebHistory> {
        let mut origins = JoinSet::new();
        let mut sites = Vec::new();
        let mut runs = Vec::new();
        for (slot, plan) in plans.into_iter().enumerate() {
            let run = next_run();
            let listener = TcpListener::bind((run_address(170, run), 0)).await.unwrap();
            sites.push(json!({
                "name": format!("slot-{slot}"), "preset": plan.preset, "hosts": [name_host(run)],
                "origin": format!("http://{}", listener.local_addr().unwrap()),
            }));
            let log = FetchLog::default();
            origins.spawn(serve_resource(listener, plan.resource, Arc::clone(&log)));
            runs.push(run_plan(cluster, run, plan, log));
        }
        cluster.set_sites(&sites).await;
        stream::iter(runs).buffered(ACTIVE_PLANS_MAX).collect().await
    }

    fn judge(history: &WebHistory) -> Vec<RuleViolation> {
        rules::check_history(history)
    }

    fn count_events(history: &WebHistory, counts: &mut CoverageCounts) {
        let is_users_hit = |it: &&WebVisit| it.user > 0 && it.response.reports("hit");
        counts.add_count("responses", history.visits.len());
        counts.add_count("hits for users", history.visits.iter().filter(is_users_hit).count());
        let is_limited = rules::limit_public_requests(history).is_some();
        counts.add_count("public URLs with a known cost", usize::from(is_limited));
    }

    fn find_scenario(history: &WebHistory) -> &WebPlan {
        &history.plan
    }

    fn list_smaller(plan: &WebPlan) -> Vec<WebPlan> {
        let remove_step = |at| {
            let mut shorter = plan.clone();
            shorter.steps.remove(at);
            shorter
        };
        (0..plan.steps.len()).rev().map(remove_step).collect()
    }
}
