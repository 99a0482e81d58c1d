//! Runs a batch of scenarios concurrently against the cluster, each with its own site and hosts.

use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use futures::{StreamExt, stream};
use parking_lot::Mutex;
use serde_json::{Value, json};
use tokio::net::TcpStream;
use tokio::sync::Semaphore;

use crate::client::{
    ConnectionParams, compose_follow_up, compose_request, compose_resumption, open_stream,
    send_request, send_with_pause, site_target,
};
use crate::cluster::ModelCluster;
use crate::compression::decode_response;
use crate::coverage::CoverageCounts;
use crate::credentials::next_run;
use crate::family::ScenarioFamily;
use crate::generate::generate_scenario;
use crate::guards::{forge_request, record_exchange, sign_request};
use crate::history::{ClientExchange, OpenStream, PurgeCall, ReadyPin, RunHistory};
use crate::hosts::{RunningWorld, start_hosts};
use crate::oracle::{RuleViolation, add_error_pages, judge_history};
use crate::pins::pin_resource;
use crate::plugin_purges::purge_as_plugin;
use crate::prefixes::resolve_exchange;
use crate::scenario::{PurgeScope, Scenario, Step, StreamKind, Visit};
use crate::shrink::list_smaller_scenarios;
use crate::world::World;

/// Scenarios in a batch. Each takes one of the cluster's 256 sites.
pub(crate) const BATCH_SCENARIOS_MAX: usize = 150;
/// The maximum number of scenarios in progress. With more, a [`Step::Wait`] would last much longer
/// than intended.
const RUNNING_SCENARIOS_MAX: usize = 32;
/// The maximum number of scenarios that send requests at the same time. With more, a lifetime of
/// one second would expire between two steps of a scenario.
const ACTIVE_SCENARIOS_MAX: usize = 8;
/// The length of [`Step::Wait`]: one second, the oracle's tolerance, and a little more.
pub(crate) const WAIT: Duration = Duration::from_millis(1400);
/// Redirects and pages that a client follows in one visit.
const FOLLOW_UPS_MAX: usize = 2;
/// Requests for one stream. A budget with a short wait may refuse the first ones.
const STREAM_ATTEMPTS_MAX: usize = 4;

pub(crate) struct GeneratedUpstreams;

impl ScenarioFamily for GeneratedUpstreams {
    type Scenario = Scenario;
    type History = RunHistory;

    const NAME: &str = "upstreams";
    const BATCH_MAX: usize = BATCH_SCENARIOS_MAX;
    const RARE_SEEDS: &[u64] = &[
        // A user's request gets the site's secret, and its redirect leads to content with a short lifetime.
        640_568,
        // A client with a remembered permission arrives during the fill of a body with a wrong digest.
        710_002,
    ];

    fn generate(seed: u64) -> Scenario {
        add_error_pages(generate_scenario(seed))
    }

    async fn run_batch(cluster: &ModelCluster, scenarios: Vec<Scenario>) -> Vec<RunHistory> {
        run_batch(cluster, scenarios).await
    }

    fn judge(history: &RunHistory) -> Vec<RuleViolation> {
        judge_history(history)
    }

    fn count_events(history: &RunHistory, counts: &mut CoverageCounts) {
        counts.add(history);
    }

    fn find_scenario(history: &RunHistory) -> &Scenario {
        &history.world.scenario
    }

    fn list_smaller(scenario: &Scenario) -> Vec<Scenario> {
        list_smaller_scenarios(scenario)
    }
}

/// The site of a world as JSON, before its preset is filled in.
pub(crate) fn define_site(world: &World, name: &str) -> Value {
    let lines: Vec<_> = world.scenario.all_settings().map(|line| world.fill_in(line)).collect();
    let mut site: Value = toml::from_str(&lines.join("\n")).unwrap();
    site["name"] = json!(name);
    site["hosts"] = json!([world.site_host()]);
    let origin = json!(world.fill_in("http://{origin:port}"));
    site.as_object_mut().unwrap().entry("origin").or_insert(origin);
    // These replace the public hosts of presets.
    for key in ["follow", "links", "registries"] {
        site.as_object_mut().unwrap().entry(key).or_insert(json!([]));
    }
    site
}

/// Fails before the first request if a preset has added a host that is not a mock.
pub(crate) fn assert_only_loopback(site: &Value) {
    let lists = ["more_origins", "follow", "links", "registries"].map(|key| &site[key]);
    let lists = lists.into_iter().chain([&site["credentials"]["token_hosts"]]);
    let routes = site["path"].as_array().into_iter().flatten().filter_map(|it| it.get("origin"));
    let origins = routes.filter(|origin| origin.is_string()).chain([&site["origin"]]);
    for host in lists.filter_map(Value::as_array).flatten().chain(origins) {
        let host = host.as_str().unwrap().rsplit("http://").next().unwrap();
        assert!(host.starts_with("127."), "{host} is not a mock host: {site}");
    }
}

pub(crate) async fn run_batch(cluster: &ModelCluster, scenarios: Vec<Scenario>) -> Vec<RunHistory> {
    let mut stages = Vec::new();
    let mut hosts = Vec::new();
    let mut sites = Vec::new();
    for (slot, scenario) in scenarios.into_iter().enumerate() {
        let (stage, tasks) = start_hosts(scenario, next_run()).await;
        write_secrets(cluster, &stage.world);
        sites.push(define_site(&stage.world, &format!("slot-{slot}")));
        stages.push(stage);
        hosts.push(tasks);
    }
    let sites = cluster.set_sites(&sites).await;
    sites.iter().for_each(assert_only_loopback);
    let active = Semaphore::new(ACTIVE_SCENARIOS_MAX);
    let runners: Vec<_> = stages
        .iter()
        .zip(&sites)
        .map(|(stage, site)| ScenarioRunner {
            cluster,
            running: stage,
            site,
            streams: Mutex::default(),
        })
        .collect();
    stream::iter(&runners)
        .for_each_concurrent(RUNNING_SCENARIOS_MAX, |runner| runner.run(&active))
        .await;
    let finish = |(stage, site): (&Arc<RunningWorld>, Value)| RunHistory {
        world: Arc::clone(&stage.world),
        site,
        events: stage.events.lock().clone(),
    };
    stages.iter().zip(sites).map(finish).collect()
}

fn write_secrets(cluster: &ModelCluster, world: &World) {
    if !world.scenario.sets("credentials.secret") {
        return;
    }
    let name = world.fill_in("run{run}");
    cluster.write_secret(&name, &world.secret_file());
    let hosts = world.scenario.secret_hosts.iter();
    let hosts: String = hosts.map(|host| format!("{}\n", world.address(*host).ip())).collect();
    if !hosts.is_empty() {
        cluster.write_secret(&format!("{name}.hosts"), &hosts);
    }
}

/// Performs the steps of one run, and records them.
struct ScenarioRunner<'a> {
    cluster: &'a ModelCluster,
    running: &'a RunningWorld,
    site: &'a Value,
    /// The open streams, each with the time at which its head arrived.
    streams: Mutex<Vec<(StreamKind, Duration, TcpStream)>>,
}

impl ScenarioRunner<'_> {
    async fn run(&self, active: &Semaphore) {
        let segments = self.running.world.scenario.steps.split(|step| *step == Step::Wait);
        for (index, segment) in segments.enumerate() {
            if index > 0 {
                tokio::time::sleep(WAIT).await;
            }
            let _turn = active.acquire().await.unwrap();
            for step in segment {
                self.perform(step).await;
            }
        }
        self.end_streams();
    }

    async fn perform(&self, step: &Step) {
        match step {
            Step::Visit(visit) => self.visit(visit, &[]).await,
            Step::PausedVisit(visit, meanwhile) => self.visit(visit, meanwhile).await,
            Step::Change(change) => {
                let mut events = self.running.events.lock();
                events.change(&self.running.world, *change, self.running.start.elapsed());
            }
            Step::Purge { scope, soft } => self.purge(*scope, *soft).await,
            Step::Wait => tokio::time::sleep(WAIT).await,
            Step::OpenStream(kind, node) => self.open_stream(*kind, *node).await,
            Step::EndStreams => self.end_streams(),
            Step::Pin(resource) => {
                let status = pin_resource(self.cluster, &self.running.world, *resource).await;
                self.running.events.lock().pinned.extend(status.map(|status| ReadyPin {
                    resource: *resource,
                    at: self.running.start.elapsed(),
                    is_reported_private: status["is_private"] == true,
                }));
            }
            Step::Together(steps) => {
                // Each step starts a little later than the previous one, so that the steps overlap
                // in different phases.
                let delayed = steps.iter().zip(0..).map(|(step, index)| async move {
                    tokio::time::sleep(Duration::from_millis(index * index * 2)).await;
                    Box::pin(self.perform(step)).await;
                });
                join_all(delayed).await;
            }
        }
    }

    async fn open_stream(&self, kind: StreamKind, node: usize) {
        let edge = self.cluster.edge(node);
        let host = self.running.world.site_host();
        for _ in 0..STREAM_ATTEMPTS_MAX {
            if let Some(connection) = open_stream(edge, &host, kind.path()).await {
                return self.streams.lock().push((kind, self.running.start.elapsed(), connection));
            }
        }
    }

    fn end_streams(&self) {
        let until = self.running.start.elapsed();
        let open = std::mem::take(&mut *self.streams.lock());
        let ended = open.iter().map(|&(kind, since, _)| OpenStream { kind, since, until });
        self.running.events.lock().streams.extend(ended);
        self.running.end_streams.notify_waiters();
    }

    /// Performs the steps `meanwhile` between the head of the first response and its body.
    async fn visit(&self, visit: &Visit, mut meanwhile: &[Step]) {
        let RunningWorld { world, events, start, .. } = self.running;
        let from = world.client_address(visit.user);
        let to = self.cluster.edge(visit.node);
        let dial = ConnectionParams {
            http2: visit.http2,
            ..ConnectionParams::new(from, to, world.site_host())
        };
        let mut next = Some(compose_request(world, visit, start.elapsed().as_micros()));
        let resumes = !meanwhile.is_empty();
        for _ in 0..=FOLLOW_UPS_MAX {
            let Some(request) = next else { return };
            let sent = start.elapsed();
            let signed = sign_request(world, &request, sent.as_micros());
            let pause = async {
                for step in std::mem::take(&mut meanwhile) {
                    Box::pin(self.perform(step)).await;
                }
            };
            let response = send_with_pause(&dial, &signed, String::new(), pause).await;
            let response = decode_response(response);
            let visit = visit.clone();
            let done = start.elapsed();
            next = compose_follow_up(world, &request, &response);
            if resumes && response.truncated {
                next = compose_resumption(world, &request, &response);
            }
            let exchange = ClientExchange { visit, request, response, sent, done };
            record_exchange(world, &mut events.lock(), resolve_exchange(exchange.clone()));
            if let Some(request) = forge_request(world, &exchange.request, done.as_micros()) {
                let response = send_request(&dial, &request, String::new()).await;
                events.lock().forged.push(ClientExchange { request, response, ..exchange });
            }
        }
    }

    async fn purge(&self, scope: PurgeScope, soft: bool) {
        let RunningWorld { world, events, start, .. } = self.running;
        let url = |target: &str| format!("http://{}{target}", world.site_host());
        let purge = match scope {
            PurgeScope::Url(index) => json!({ "url": url(&site_target(world, index)) }),
            PurgeScope::Prefix(index) => json!({ "prefix": url(&purged_prefix(world, index)) }),
            PurgeScope::Tag(index) => {
                json!({ "site": self.site["name"], "tag": format!("tag-{index}") })
            }
            PurgeScope::Site => json!({ "site": self.site["name"] }),
        };
        let sent = start.elapsed();
        if !purge_as_plugin(self.cluster, world, scope, soft).await {
            self.cluster.purge(purge, soft).await;
        }
        events.lock().purges.push(PurgeCall { scope, soft, sent, done: start.elapsed() });
    }
}

pub(crate) fn purged_prefix(world: &World, resource: usize) -> String {
    let target = site_target(world, resource);
    format!("/{}/", target.split(['/', '?']).nth(1).unwrap())
}
