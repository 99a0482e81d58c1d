//! Performs the steps of a plan on real processes, records each in the ledger, and stops at the
//! first violation.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::future::join_all;
use futures::{StreamExt, stream};
use serde_json::{Value, json};
use tokio::task::JoinSet;
use tokio::time::sleep;

use super::clients::{ClientNetwork, name_site_host};
use super::content::{CHUNK_BYTES, ContentKind};
use super::judge::{PullJudge, RESPONSE_TIMEOUT};
use super::ledger::{Expectation, Ledger};
use super::members::{Members, STORE_BYTES};
use super::plan::{
    ChunkDamage, NODES, Outage, PinOrder, Plan, PlanStep, Pull, Reader, RefusedRequest,
    RegistryLogin, StopKind, TIER,
};
use super::upstream::{FILLER_BYTES, FRESH_PATH, Publication, UpstreamHost, Upstreams};
use crate::client::send_request;
use crate::oracle::RuleViolation;
use crate::read_variable;
use crate::run::assert_only_loopback;
use crate::wire::WireRequest;

const CALL_FAILS: &str = "a control call does not succeed";
const NOT_READY: &str = "a pin that can be completed does not become ready";
const FRESH_FAILS: &str = "a request for fresh content fails";
const NOT_SPARED: &str = "requests for fresh content reach the upstream";
const FORBIDDEN_LOG: &str = "a log has a secret or reports a panic";
/// The deadline for a member to start, and for a pin to be ready. Copies are counted once a minute.
const CONTROL_DEADLINE: Duration = Duration::from_secs(100);
const CONTROL_PAUSE: Duration = Duration::from_millis(100);
/// How long pulls may fail after a member has stopped or started.
const GRACE_PERIOD: Duration = Duration::from_secs(5);
/// How long a node may show a moved tag or branch: the presets' 9 s, and rounding.
const TAG_LIFETIME: Duration = Duration::from_secs(11);
/// The time in which a refusal or a purge reaches a node that is ready.
const PROPAGATION_TIME: Duration = Duration::from_secs(2);
/// Outlasts `rights.remember_s = 1`, and the lifetime of files.
const EXPIRY: Duration = Duration::from_millis(2300);
const ABSENCE: Duration = Duration::from_secs(6);
const FRESH_READS_PER_NODE: usize = 8;
const CONCURRENT_WRITES: usize = 100;
const CONCURRENT_FILLERS: usize = 4;

type StepResult<T = ()> = Result<T, RuleViolation>;

pub(super) struct RunReport {
    pub(super) history: String,
    /// The pulls that each rule has judged.
    pub(super) counts: BTreeMap<&'static str, usize>,
    pub(super) violation: Option<RuleViolation>,
}

pub(super) async fn run_plan(plan: &Plan) -> RunReport {
    let members = Members::prepare(&plan.settings);
    let upstreams = Upstreams::new(plan, members.run);
    let mut history = format!("{:?}\n", plan.settings);
    for (index, content) in plan.contents.iter().enumerate() {
        let readers = if content.is_private { "private" } else { "public" };
        history
            .push_str(&format!("content {index}: {}, {readers} {}\n", content.name, content.shape));
    }
    let now = Instant::now();
    let mut runner = PlanRunner {
        plan,
        ledger: Ledger::new(plan),
        listeners: upstreams.listen().await,
        members,
        upstreams,
        began: now,
        settled: vec![now; plan.contents.len()],
        report: RunReport { history, counts: BTreeMap::new(), violation: None },
    };
    let result = runner.run().await;
    let forbidden = runner.members.find_forbidden_log_line();
    let forbidden = forbidden.map(|line| RuleViolation::certain(FORBIDDEN_LOG, line));
    runner.report.violation = forbidden.or(result.err());
    if runner.report.violation.is_some() {
        runner.note_pins().await;
        runner.note(&format!("logs: {}", runner.members.keep_logs().display()));
    }
    // The next run may reserve the same addresses as soon as the members are dropped.
    runner.listeners.shutdown().await;
    runner.report
}

struct PlanRunner<'a> {
    plan: &'a Plan,
    ledger: Ledger<'a>,
    members: Members,
    upstreams: Arc<Upstreams>,
    listeners: JoinSet<()>,
    began: Instant,
    /// For each content, the time from which no pull may fail.
    settled: Vec<Instant>,
    report: RunReport,
}

impl PlanRunner<'_> {
    fn note(&mut self, text: &str) {
        let requests = std::mem::take(&mut self.upstreams.state.lock().log);
        if read_variable("REQUESTS").is_some() {
            self.report.history.extend(requests.iter().map(|line| format!("{:14}{line}\n", "")));
        }
        let seconds = self.began.elapsed().as_secs_f64();
        self.report.history.push_str(&format!("{seconds:6.1} s  {text}\n"));
    }

    async fn note_pins(&mut self) {
        let node = (0..NODES).find(|node| self.ledger.is_running(*node)).unwrap_or(0);
        let list = self.members.call(node, "GET /v1/pins", &Value::Null).await;
        let list: Value = serde_json::from_slice(&list.body).unwrap_or_default();
        let pins = list["pins"].as_array().into_iter().flatten();
        let states: Vec<_> = pins.map(|pin| format!("{}: {}", pin["id"], pin["state"])).collect();
        self.note(&format!("node-{node} lists {}", states.join(", ").replace('"', "")));
    }

    async fn run(&mut self) -> StepResult {
        for member in 0..=TIER {
            self.members.start(member);
        }
        for node in 0..NODES {
            self.call_until(node, "GET /readyz", &Value::Null, |_| true).await?;
        }
        let sites = json!({ "sites": ContentKind::ALL.map(|kind| self.define_site(kind)) });
        self.call_until(0, "PUT /v1/sites", &sites, |it| it["applied_on"] == NODES).await?;
        let listed = self.call_until(0, "GET /v1/sites", &Value::Null, |_| true).await?;
        listed["sites"].as_array().unwrap().iter().for_each(assert_only_loopback);
        for step in &self.plan.steps {
            match step {
                PlanStep::Pulls(pulls) => self.note(&format!("{} pulls", pulls.len())),
                _ => self.note(&format!("{step:?}")),
            }
            self.perform(step).await?;
        }
        self.note("done");
        Ok(())
    }

    fn define_site(&self, kind: ContentKind) -> Value {
        let settings = &self.plan.settings;
        let origin = self.upstreams.address(UpstreamHost::Origin(kind));
        let mut site = json!({
            "name": kind.site(),
            "hosts": [name_site_host(kind)],
            "origin": format!("http://{origin}"),
            "follow": [self.upstreams.address(UpstreamHost::Store).ip()],
            "ttl": {
                "stale_after_ms": settings.stale_after_ms,
                "stale_if_error_s": if settings.keeps_stale { 604_800 } else { 0 },
            },
        });
        match kind {
            ContentKind::Image => {
                site["preset"] = json!("registry");
                site["registries"] = json!([format!("{origin}=http://{origin}")]);
                let tokens = self.upstreams.address(UpstreamHost::Tokens).ip();
                site["credentials"] = json!({ "token_hosts": [tokens] });
            }
            ContentKind::Model => site["preset"] = json!("huggingface"),
            ContentKind::File => site["access"] = json!("origin"),
            ContentKind::Page => return site,
        }
        site["rights"] =
            json!({ "unreachable": settings.unreachable, "remember_s": settings.remember_s });
        site
    }

    /// Repeats a control call until it succeeds with a response that `is_final` accepts.
    async fn call_until(
        &self,
        member: usize,
        line: &str,
        body: &Value,
        is_final: impl Fn(&Value) -> bool,
    ) -> StepResult<Value> {
        let deadline = Instant::now() + CONTROL_DEADLINE;
        loop {
            let response = self.members.call(member, line, body).await;
            let answer = serde_json::from_slice(&response.body).unwrap_or_default();
            if (200..300).contains(&response.status) && is_final(&answer) {
                return Ok(answer);
            }
            if Instant::now() > deadline {
                let text = String::from_utf8_lossy(&response.body);
                let detail = format!("{line} at member {member} -> {} {text}", response.status);
                return Err(RuleViolation::certain(CALL_FAILS, detail));
            }
            sleep(CONTROL_PAUSE).await;
        }
    }

    async fn perform(&mut self, step: &PlanStep) -> StepResult {
        match *step {
            PlanStep::Pin(order) => self.pin(order).await?,
            PlanStep::Pulls(ref pulls) => self.pull(pulls).await?,
            PlanStep::Fail(outage) => self.set_outage(Some(outage)).await,
            PlanStep::Recover => self.set_outage(None).await,
            PlanStep::Move { content } => self.publish(content, |it| it.version = 1),
            PlanStep::Delete { content } => self.publish(content, |it| it.is_deleted = true),
            PlanStep::Close { content, node, by } => self.close(content, node, by).await,
            PlanStep::Stop { member, by } => self.stop(member, by).await,
            PlanStep::Start { member } => self.start(member).await?,
            PlanStep::Wait => sleep(ABSENCE).await,
            PlanStep::Wipe { node } => self.restart(node, Members::empty_disk).await?,
            PlanStep::Forget { node } => {
                self.restart(node, Members::unmount_disk).await?;
                sleep(PROPAGATION_TIME).await;
                self.restart(node, Members::mount_disk).await?;
            }
            PlanStep::Purge { content, node } => self.purge(content, node).await,
            PlanStep::PurgeOther { node } => {
                let purge =
                    |kind| json!({ "prefix": format!("http://{}/other/", name_site_host(kind)) });
                let purges = json!({ "purges": ContentKind::ALL.map(purge) });
                self.call_until(node, "POST /v1/purge", &purges, |_| true).await?;
            }
            PlanStep::Write { node, count } => {
                let forms = (0..count).map(|it| WireRequest::new("POST", &format!("/cart/{it}")));
                self.send_unrelated(node, forms, CONCURRENT_WRITES).await;
            }
            PlanStep::Flood { node } => {
                let round = self.began.elapsed().as_millis();
                let read = |it| WireRequest::new("GET", &format!("/filler/{round}/{it}"));
                let reads = (0..STORE_BYTES / FILLER_BYTES * 5 / 4).map(read);
                self.send_unrelated(node, reads, CONCURRENT_FILLERS).await;
            }
            PlanStep::Damage(damage) => self.damage(damage),
            PlanStep::Repair => self.repair().await?,
            PlanStep::ReadFresh { origin_requests_max } => {
                self.read_fresh(origin_requests_max).await?
            }
        }
        Ok(())
    }

    async fn read_fresh(&self, origin_requests_max: usize) -> StepResult {
        let request = WireRequest::new("GET", FRESH_PATH);
        let nodes = (0..NODES).cycle().take(NODES * FRESH_READS_PER_NODE);
        for node in nodes.filter(|node| self.ledger.is_running(*node)) {
            let dial = self.members.dial_edge(node, name_site_host(ContentKind::Page));
            let response = send_request(&dial, &request, String::new()).await;
            if response.body != FRESH_PATH.as_bytes() {
                let detail = format!("node-{node} answers {}", response.status);
                return Err(RuleViolation::certain(FRESH_FAILS, detail));
            }
            sleep(CONTROL_PAUSE).await;
        }
        let sent =
            self.upstreams.state.lock().log.iter().filter(|it| it.contains(FRESH_PATH)).count();
        if sent > origin_requests_max {
            let detail = format!("{sent} requests instead of at most {origin_requests_max}");
            return Err(RuleViolation::unless_overloaded(NOT_SPARED, detail));
        }
        Ok(())
    }

    fn start_grace_period(&mut self) {
        let until = Instant::now() + GRACE_PERIOD;
        self.settled.iter_mut().for_each(|settled| *settled = until.max(*settled));
    }

    async fn set_outage(&mut self, outage: Option<Outage>) {
        self.listeners.shutdown().await;
        (self.ledger.outage, self.upstreams.state.lock().outage) = (outage, outage);
        self.listeners = self.upstreams.listen().await;
        if outage.is_none() {
            self.start_grace_period();
        }
        for content in 0..self.settled.len() {
            if self.ledger.publication(content).version > 0 {
                self.settled[content] = Instant::now() + TAG_LIFETIME;
            }
        }
    }

    fn publish(&mut self, content: usize, change: fn(&mut Publication)) {
        change(self.ledger.publication(content));
        change(&mut self.upstreams.state.lock().publications[content]);
        self.settled[content] = Instant::now() + TAG_LIFETIME;
    }

    async fn stop(&mut self, member: usize, by: StopKind) {
        self.members.stop(member, by).await;
        self.ledger.record_stop(member, by);
        self.start_grace_period();
    }

    async fn start(&mut self, member: usize) -> StepResult {
        let is_thawed = self.members.start(member);
        self.call_until(member, "GET /readyz", &Value::Null, |_| true).await?;
        if member == TIER {
            for node in (0..NODES).filter(|node| self.ledger.is_running(*node)) {
                self.call_until(node, "GET /v1/sites", &Value::Null, |_| true).await?;
            }
        }
        // A node that starts must catch up before it is ready. The others are ready all the time.
        if member == TIER || is_thawed {
            sleep(PROPAGATION_TIME).await;
        }
        self.ledger.record_start(member);
        self.start_grace_period();
        Ok(())
    }

    async fn restart(&mut self, node: usize, change_disk: fn(&Members, usize)) -> StepResult {
        self.stop(node, StopKind::Kill).await;
        change_disk(&self.members, node);
        self.ledger.record_empty_disk(node);
        self.start(node).await
    }

    fn damage(&mut self, damage: ChunkDamage) {
        let body = &self.plan.contents[damage.content].versions[0].large[damage.body];
        let Some(chunk) = body.chunks(CHUNK_BYTES).nth(damage.chunk) else { return };
        if self.members.damage(damage.node, &chunk[1000..][..32]) {
            self.ledger.record_damage(damage);
            self.note("  a bit has flipped");
        }
    }

    async fn send_unrelated(
        &self,
        node: usize,
        requests: impl Iterator<Item = WireRequest>,
        concurrency: usize,
    ) {
        let dial = self.members.dial_edge(node, name_site_host(ContentKind::Page));
        let send = async |request| drop(send_request(&dial, &request, String::new()).await);
        stream::iter(requests).for_each_concurrent(concurrency, send).await;
    }

    /// The name of a content, and the owner's login if the content is private now.
    fn name_content(&mut self, index: usize) -> (String, Option<Value>) {
        let content = &self.plan.contents[index];
        let secret = Reader::Owner.secret();
        let kind = content.kind;
        let name = &content.name;
        let origin = self.upstreams.address(UpstreamHost::Origin(kind));
        let (name, login) = match kind {
            ContentKind::Image => {
                (format!("image:{origin}/{name}:1"), json!({ "user": "Owner", "password": secret }))
            }
            ContentKind::Model => (format!("model:{name}"), json!({ "token": secret })),
            _ => (format!("http://{}/{name}", name_site_host(kind)), json!({ "token": secret })),
        };
        (name, self.ledger.publication(index).is_private.then_some(login))
    }

    async fn pin(&mut self, order: PinOrder) -> StepResult {
        let (name, login) = self.name_content(order.content);
        let mut pin =
            json!({ "id": format!("pin-{}", order.content), "name": name, "copies": order.copies });
        if self.plan.contents[order.content].kind == ContentKind::Image {
            pin["platforms"] = json!([if order.has_all_platforms { "all" } else { "linux/amd64" }]);
        }
        if order.is_for_anyone {
            pin["outage_readers"] = json!("anyone");
        }
        if let Some(login) = login {
            pin["login"] = login;
        }
        self.call_until(order.node, "POST /v1/pins", &pin, |_| true).await?;
        let line = format!("GET /v1/pins/pin-{}", order.content);
        let has_ended = |pin: &Value| pin["state"] == "ready" || pin["state"] == "failed";
        let pin = self.call_until(order.node, &line, &Value::Null, has_ended).await?;
        if pin["state"] != "ready" {
            return Err(RuleViolation::unless_overloaded(NOT_READY, pin.to_string()));
        }
        self.ledger.record_pin(order);
        Ok(())
    }

    async fn repair(&mut self) -> StepResult {
        let settled = self.settled.iter().min().unwrap();
        sleep(settled.saturating_duration_since(Instant::now()).max(PROPAGATION_TIME)).await;
        for content in 0..self.plan.contents.len() {
            if !self.ledger.is_pinned(content) {
                continue;
            }
            let line = format!("GET /v1/pins/pin-{content}");
            let is_needed = self.ledger.can_be_repaired(content);
            let is_final = |pin: &Value| !is_needed || pin["state"] == "ready";
            let pin = self.call_until(0, &line, &Value::Null, is_final).await;
            if pin.map_err(|it| RuleViolation { rule: NOT_READY, ..it })?["state"] == "ready" {
                self.ledger.record_ready(content);
            }
        }
        self.note_pins().await;
        Ok(())
    }

    /// A purge may fail, for example of a name that neither the cluster nor the upstream can list.
    async fn purge(&mut self, content: usize, node: usize) {
        let (name, login) = self.name_content(content);
        let is_url = name.starts_with("http");
        let mut call = json!({ "purges": [{ (if is_url { "url" } else { "name" }): name }] });
        if let Some(login) = login
            && !is_url
        {
            call["login"] = login;
        }
        // A pin that shares a layer may fetch it again before the call returns.
        self.upstreams.state.lock().sent.clear();
        let response = self.members.call(node, "POST /v1/purge", &call).await;
        let report: Value = serde_json::from_slice(&response.body).unwrap_or_default();
        let has_succeeded = response.status == 200 && report["failed"] == 0;
        if !has_succeeded {
            self.note(&format!("  the purge fails: {} {report}", response.status));
        }
        let digests = self.ledger.record_purge(content, has_succeeded);
        let mut state = self.upstreams.state.lock();
        let unsent: Vec<_> = digests.into_iter().filter(|it| !state.sent.contains(it)).collect();
        state.unsent.extend(unsent);
    }

    /// Makes public content private, and sends one request that the upstream should refuse.
    async fn close(&mut self, index: usize, node: usize, by: RefusedRequest) {
        self.publish(index, |it| it.is_private = true);
        sleep(EXPIRY).await;
        let content = &self.plan.contents[index];
        let is_stranger = by == RefusedRequest::OfStranger;
        let reader = if is_stranger { Reader::Stranger } else { Reader::Guest };
        let pull = Pull { content: index, node, reader, client: content.kind.clients()[0] };
        let fetches = &content.versions[0].pulls[&pull.client];
        let first = fetches.iter().find(|it| !it.request.target.starts_with("/api/")).unwrap();
        let method = if by == RefusedRequest::Head { "HEAD" } else { "GET" };
        let mut request = WireRequest::new(method, &first.request.target);
        if by == RefusedRequest::WithReferer {
            request.headers.set("referer", "http://pages.test/");
        }
        let network = ClientNetwork { members: &self.members, upstreams: &self.upstreams };
        let mut session = network.connect(pull, content.kind, RESPONSE_TIMEOUT);
        if is_stranger && content.kind == ContentKind::Image {
            session.authorization = match self.plan.settings.login {
                RegistryLogin::Basic => Some(reader.basic_login()),
                RegistryLogin::Bearer => {
                    self.upstreams.issue_token(reader).map(|it| format!("Bearer {it}"))
                }
            };
        }
        let status = session.send(&request).await.status;
        sleep(PROPAGATION_TIME).await;
        // For a pin, the node must repeat a stranger's request as a guest.
        let must_know =
            self.upstreams.state.lock().refused.contains(&index) || self.ledger.is_pinned(index);
        if matches!(status, 401 | 403) && must_know {
            self.ledger.record_refusal(pull, request.path());
        }
        self.note(&format!("  {method} {} -> {status}", request.target));
    }

    async fn pull(&mut self, pulls: &[Pull]) -> StepResult {
        let network = ClientNetwork { members: &self.members, upstreams: &self.upstreams };
        let judge = async |&pull: &Pull| {
            let content = &self.plan.contents[pull.content];
            let settled = self.settled[pull.content];
            let judge = PullJudge { network, ledger: &self.ledger, content, pull, settled };
            let expectation = self.ledger.expect(pull);
            (judge.judge(&expectation).await, expectation)
        };
        let results = join_all(pulls.iter().map(judge)).await;
        let mut violations = Vec::new();
        for (pull, (result, expectation)) in pulls.iter().zip(results) {
            if let Expectation::Gets { rule, .. } | Expectation::GetsNothing { rule, .. } =
                expectation
            {
                *self.report.counts.entry(rule).or_default() += 1;
            }
            match result {
                Ok(has_succeeded) => self.ledger.record_pull(*pull, has_succeeded),
                Err(violation) => {
                    self.note(&format!("  {}: {}", violation.rule, violation.detail));
                    violations.push(violation);
                }
            }
        }
        violations.into_iter().min_by_key(|it| it.needs_repeat).map_or(Ok(()), Err)
    }
}
