//! The control calls for prefetching: some or all nodes fetch objects in the background, and each
//! byte leaves the origin once.
//!
//! Invariants: a call is checked completely before anything begins. Results are bounded, and
//! forgotten after a while. No URL is in a log or in a message between nodes.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;
use serde::{Deserialize, Serialize, Serializer};
use serde_json::{Value, json};
use shoal_http::names::{CallerLogin, NAMES_MAX, NameSpec, NamedRequest, RequestRole};
use shoal_proto::ObjectKey;
use tokio::sync::Semaphore;

use super::calls::{self, CallResult, check_count};
use super::content::{ContentCalls, invalid_url_error};
use super::prefetch_run::{PlannedPrefetch, PrefetchTargets};
use crate::admin::{ControlCall, ControlError};
use crate::clock;

/// Most URLs per call.
const URLS_MAX: usize = 10_000;
/// Most prefetches that are remembered, including running ones.
const JOBS_MAX: usize = 32;
/// Most prefetches that run at the same time; others wait.
const CONCURRENT_JOBS_MAX: usize = 4;
/// Most failures per prefetch that are described; further ones are only counted.
const FAILURES_MAX: usize = 100;
/// How long a finished prefetch is remembered, in milliseconds.
const REMEMBERED_MS: u64 = 3_600_000;

/// The body of `POST /v1/prefetch`.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct PrefetchBody {
    #[serde(default)]
    urls: Vec<String>,
    #[serde(default)]
    names: Vec<NameSpec>,
    login: Option<CallerLogin>,
    #[serde(default)]
    to: PrefetchTargets,
}

impl PrefetchBody {
    fn check_counts(&self) -> Result<(), ControlError> {
        if !self.names.is_empty() {
            check_count(self.names.len(), NAMES_MAX, "names")?;
        }
        match self.urls.is_empty() && !self.names.is_empty() {
            true => Ok(()),
            false => check_count(self.urls.len(), URLS_MAX, "URLs"),
        }
    }

    /// The key by which a number of nodes is chosen: the same call selects the same nodes.
    fn placement_key(&self) -> ObjectKey {
        let first = self.names.first().map(|spec| &spec.name).or(self.urls.first());
        ObjectKey::new(*blake3::hash(first.map_or("", String::as_str).as_bytes()).as_bytes())
    }
}

/// The result of a prefetch so far, as calls show it.
#[derive(Clone, Debug, Default, Serialize)]
pub(super) struct PrefetchProgress {
    total: u64,
    done: u64,
    failed: u64,
    bytes: u64,
    /// The known sizes of the objects, times the nodes.
    total_bytes: u64,
    /// How much of that the nodes have.
    pub(super) ready_bytes: u64,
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

    pub(super) fn change(&self, id: &str, change: impl FnOnce(&mut PrefetchProgress)) {
        if let Some(job) = self.all.lock().get_mut(id) {
            change(job);
        }
    }

    fn get(&self, id: &str) -> Option<PrefetchProgress> {
        self.all.lock().get(id).cloned()
    }
}

impl PrefetchProgress {
    pub(super) fn record(&mut self, outcome: Result<u64, Value>) {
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
    /// The error of each invalid URL, and then of each invalid name; nothing is fetched.
    pub(super) async fn check_prefetch(self, call: ControlCall) -> CallResult {
        let body: PrefetchBody = call.parse_body()?;
        body.check_counts()?;
        body.to.select(&self.directory.view(), &body.placement_key())?;
        let login = body.login.as_ref();
        let urls = body.urls.iter().map(|url| self.plan_url(url, login, &call).map(drop));
        let names = body.names.iter().map(|spec| self.check_name(spec, login).map(drop));
        calls::check_response(urls.chain(names))
    }

    pub(super) async fn prefetch(self, call: ControlCall) -> CallResult {
        let body: PrefetchBody = call.parse_body()?;
        body.check_counts()?;
        let key = body.placement_key();
        let PrefetchBody { urls, names, mut login, to } = body;
        let requests = urls.iter().map(|url| self.plan_url(url, login.as_ref(), &call));
        let mut requests = requests.collect::<Result<Vec<_>, ControlError>>()?;
        let nodes = to.select(&self.directory.view(), &key)?;
        let expansions = self.expand_names((&names, &requests), login.as_mut(), &call).await?;
        for expansion in expansions {
            // The expansion has just read the other requests.
            let content = expansion.requests.into_iter();
            requests.extend(content.filter(|request| request.role == RequestRole::Content));
        }
        self.check_room(&requests, &nodes).await?;
        let total = requests.len() as u64 * nodes.len() as u64;
        let bytes = requests.iter().filter_map(|it| it.bytes).fold(0, u64::saturating_add);
        let total_bytes = bytes.saturating_mul(nodes.len() as u64);
        let number = clock::random_u64()
            .map_err(|error| ControlError::unavailable(error.to_string(), "try again"))?;
        let id = format!("{number:016x}");
        if !self.jobs.begin(clock::unix_ms(), &id, total) {
            let remedy = "wait until one of them has ended";
            return Err(ControlError::unavailable("too many prefetches are under way", remedy));
        }
        tracing::info!(caller = call.caller(), id, total, nodes = nodes.len(), "prefetching");
        self.jobs.change(&id, |job| job.total_bytes = total_bytes);
        let begun = json!({ "id": id, "total": total, "total_bytes": total_bytes });
        let plan = PlannedPrefetch { id, requests, urls, nodes, login };
        let tasks = self.tasks.clone();
        tasks.spawn_until_stopped("prefetch-job", self.run_prefetch(plan));
        Ok(begun)
    }

    pub(super) async fn show_prefetch(self, call: ControlCall) -> CallResult {
        let remedy = "query the member that started it; results are kept for an hour";
        let missing =
            || ControlError::not_found(format!("there is no prefetch {}", call.name()), remedy);
        calls::json(self.jobs.get(call.name()).ok_or_else(missing)?)
    }

    fn plan_url(
        &self,
        url: &str,
        login: Option<&CallerLogin>,
        call: &ControlCall,
    ) -> Result<NamedRequest, ControlError> {
        let url = self.read_allowed(url, call)?;
        if let Some(login) = login {
            login.select_form(&url.site).map_err(invalid_url_error)?;
        }
        Ok(NamedRequest::new(url))
    }

    async fn run_prefetch(self, plan: PlannedPrefetch) {
        let Ok(_turn) = self.jobs.running.clone().acquire_owned().await else { return };
        self.fetch_all(&plan).await;
        let id = plan.id;
        self.jobs.change(&id, |job| job.ended_ms = Some(clock::unix_ms()));
        if let Some(PrefetchProgress { done, failed, bytes, .. }) = self.jobs.get(&id) {
            tracing::info!(id, done, failed, bytes, "prefetched");
        }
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
