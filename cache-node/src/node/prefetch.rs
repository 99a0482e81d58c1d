//! The control calls for prefetching: some or all nodes fetch objects in the background, and each
//! byte leaves the origin once.
//!
//! Invariants: a call is checked completely before anything begins. Results are bounded, and
//! forgotten after a while. No URL is in a log or in a message between nodes.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use http::HeaderMap;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize, Serializer};
use serde_json::{Value, json};
use shoal_http::keys::resolved_url::ResolvedUrl;
use shoal_swarm::Source;
use tokio::sync::Semaphore;

use super::calls::{self, CallResult, check_count};
use super::content::ContentCalls;
use crate::admin::{ControlCall, ControlError};
use crate::clock;
use crate::membership::Member;

/// Most URLs per call.
const URLS_MAX: usize = 10_000;
/// Most prefetches that are remembered, including running ones.
const JOBS_MAX: usize = 32;
/// Most prefetches that run at the same time; others wait.
const CONCURRENT_JOBS_MAX: usize = 4;
/// Most objects per prefetch that are fetched at the same time.
const CONCURRENT_FETCHES_MAX: usize = 16;
/// Most failures per prefetch that are described; further ones are only counted.
const FAILURES_MAX: usize = 100;
/// How long a finished prefetch is remembered, in milliseconds.
const REMEMBERED_MS: u64 = 3_600_000;
/// How long a node may take per object.
const OBJECT_DEADLINE: Duration = Duration::from_secs(3_600);

/// The body of `POST /v1/prefetch`.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct PrefetchBody {
    urls: Vec<String>,
    #[serde(default)]
    to: PrefetchTargets,
}

/// Which nodes: all, those of a zone, or named ones.
#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields)]
struct PrefetchTargets {
    zone: Option<String>,
    #[serde(default)]
    nodes: Vec<String>,
}

/// The result of a prefetch so far, as calls show it.
#[derive(Clone, Debug, Default, Serialize)]
struct PrefetchProgress {
    total: u64,
    done: u64,
    failed: u64,
    bytes: u64,
    failures: Vec<Value>,
    #[serde(rename = "finished", serialize_with = "is_some")]
    ended_ms: Option<u64>,
}

/// Running prefetches, and recently finished ones.
pub(super) struct PrefetchJobs {
    all: Mutex<BTreeMap<String, PrefetchProgress>>,
    running: Arc<Semaphore>,
}

impl Default for PrefetchJobs {
    fn default() -> Self {
        Self { all: Mutex::default(), running: Arc::new(Semaphore::new(CONCURRENT_JOBS_MAX)) }
    }
}

impl PrefetchJobs {
    /// Adds a prefetch, dropping the oldest finished one if necessary; false if there is no room.
    fn begin(&self, now_ms: u64, id: &str, total: u64) -> bool {
        let mut all = self.all.lock();
        all.retain(|_, job| job.ended_ms.is_none_or(|at| now_ms < at + REMEMBERED_MS));
        if all.len() >= JOBS_MAX {
            let ended = all.iter().filter_map(|(id, job)| Some((job.ended_ms?, id.clone())));
            let Some((_, oldest)) = ended.min() else { return false };
            all.remove(&oldest);
        }
        all.insert(id.to_owned(), PrefetchProgress { total, ..PrefetchProgress::default() });
        true
    }

    fn change(&self, id: &str, change: impl FnOnce(&mut PrefetchProgress)) {
        if let Some(job) = self.all.lock().get_mut(id) {
            change(job);
        }
    }

    fn get(&self, id: &str) -> Option<PrefetchProgress> {
        self.all.lock().get(id).cloned()
    }
}

impl PrefetchProgress {
    fn record(&mut self, outcome: Result<u64, Value>) {
        match outcome {
            Ok(bytes) => {
                self.done += 1;
                self.bytes += bytes;
            }
            Err(failure) => {
                self.failed += 1;
                if self.failures.len() < FAILURES_MAX {
                    self.failures.push(failure);
                }
            }
        }
    }
}

fn is_some<S: Serializer>(ended_ms: &Option<u64>, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.serialize_bool(ended_ms.is_some())
}

impl ContentCalls {
    /// The error of each invalid URL; nothing is fetched.
    pub(super) async fn check_prefetch(self, call: ControlCall) -> CallResult {
        let PrefetchBody { urls, to } = call.parse_body()?;
        check_count(urls.len(), URLS_MAX, "URLs")?;
        self.select_nodes(&to)?;
        calls::check_response(urls.iter().map(|url| self.read_allowed(url, &call)))
    }

    pub(super) async fn prefetch(self, call: ControlCall) -> CallResult {
        let PrefetchBody { urls, to } = call.parse_body()?;
        check_count(urls.len(), URLS_MAX, "URLs")?;
        let named =
            urls.into_iter().map(|url| self.read_allowed(&url, &call).map(|named| (named, url)));
        let named = named.collect::<Result<Vec<_>, ControlError>>()?;
        let nodes = self.select_nodes(&to)?;
        let total = named.len() as u64 * nodes.len() as u64;
        let number = clock::random_u64()
            .map_err(|error| ControlError::unavailable(error.to_string(), "try again"))?;
        let id = format!("{number:016x}");
        if !self.jobs.begin(clock::unix_ms(), &id, total) {
            let remedy = "wait until one of them has ended";
            return Err(ControlError::unavailable("too many prefetches are under way", remedy));
        }
        tracing::info!(caller = call.caller(), id, total, nodes = nodes.len(), "prefetching");
        let begun = json!({ "id": id, "total": total });
        let tasks = self.tasks.clone();
        tasks.spawn_until_stopped("prefetch-job", self.run_prefetch(id, named, nodes));
        Ok(begun)
    }

    pub(super) async fn show_prefetch(self, call: ControlCall) -> CallResult {
        let remedy = "query the member that started it; results are kept for an hour";
        let missing =
            || ControlError::not_found(format!("there is no prefetch {}", call.name()), remedy);
        calls::json(self.jobs.get(call.name()).ok_or_else(missing)?)
    }

    /// The selected nodes, all of which are up.
    fn select_nodes(&self, targets: &PrefetchTargets) -> Result<Vec<Member>, ControlError> {
        let view = self.directory.view();
        for name in &targets.nodes {
            if !view.nodes_up().any(|node| node.name == *name) {
                let message = format!("there is no node {name:?} that is up");
                return Err(ControlError::invalid(message, "`shoal status` lists the nodes"));
            }
        }
        let wanted = |node: &&Member| {
            targets.zone.as_ref().is_none_or(|zone| node.zone == *zone)
                && (targets.nodes.is_empty() || targets.nodes.contains(&node.name))
        };
        let nodes: Vec<_> = view.nodes_up().filter(wanted).cloned().collect();
        if nodes.is_empty() {
            let remedy = "`shoal status` shows nodes and zones";
            return Err(ControlError::invalid("there is no such node that is up", remedy));
        }
        Ok(nodes)
    }

    async fn run_prefetch(self, id: String, named: Vec<(ResolvedUrl, String)>, nodes: Vec<Member>) {
        let Ok(_turn) = self.jobs.running.clone().acquire_owned().await else { return };
        let (content, named, nodes) = (&self, &named, &nodes);
        let fetches = (0..named.len() * nodes.len()).map(|at| async move {
            let ((one, url), node) = (&named[at / nodes.len()], &nodes[at % nodes.len()]);
            let outcome = content.fetch_at(one.clone(), node).await;
            outcome.map_err(|why| json!({ "url": url, "node": node.name, "message": why }))
        });
        let mut outcomes = futures::stream::iter(fetches).buffer_unordered(CONCURRENT_FETCHES_MAX);
        while let Some(outcome) = outcomes.next().await {
            self.jobs.change(&id, |job| job.record(outcome));
        }
        self.jobs.change(&id, |job| job.ended_ms = Some(clock::unix_ms()));
        if let Some(PrefetchProgress { done, failed, bytes, .. }) = self.jobs.get(&id) {
            tracing::info!(id, done, failed, bytes, "prefetched");
        }
    }

    async fn fetch_at(&self, named: ResolvedUrl, node: &Member) -> Result<u64, String> {
        let key = named.request_key(self.secret.as_bytes(), &HeaderMap::new());
        let source = Source {
            site: named.site.name().to_owned(),
            target: named.sent_target(),
            authority: named.authority,
            part: None,
            secure: named.secure,
        };
        if node.id == self.directory.node_id() {
            return self.fetcher.prefetch(source).await;
        }
        let result = self.peers.prefetch(node, key, source, OBJECT_DEADLINE).await;
        result.unwrap_or_else(|error| Err(error.message))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stored_jobs_and_failures_are_bounded() {
        let jobs = PrefetchJobs::default();
        for number in 0..JOBS_MAX {
            assert!(jobs.begin(0, &number.to_string(), 1));
        }
        assert!(!jobs.begin(0, "more", 1), "all of them run");
        jobs.change("3", |job| job.ended_ms = Some(9));
        jobs.change("4", |job| job.ended_ms = Some(8));
        assert!(jobs.begin(10, "more", 1));
        assert!(jobs.get("4").is_none() && jobs.get("3").is_some(), "oldest finished is dropped");
        assert!(jobs.begin(9 + REMEMBERED_MS, "late", 1));
        assert!(jobs.get("3").is_none(), "expired jobs are dropped");
        for _ in 0..2 * FAILURES_MAX {
            jobs.change("more", |job| job.record(Err(Value::Null)));
        }
        jobs.change("more", |job| job.record(Ok(7)));
        let answer = calls::json(jobs.get("more").unwrap()).unwrap();
        assert_eq!(answer["failures"].as_array().unwrap().len(), FAILURES_MAX);
        assert_eq!((&answer["failed"], &answer["bytes"]), (&json!(2 * FAILURES_MAX), &json!(7)));
        assert_eq!(answer["finished"], json!(false));
    }
}
