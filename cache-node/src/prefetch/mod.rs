//! The control calls for prefetching: some or all nodes fetch objects in the background, and each
//! byte leaves the origin once.
//!
//! Invariants: a call is checked completely before anything begins. No URL is in a log, or
//! unencrypted in a message between nodes.
//!
//! | file | purpose |
//! |---|---|
//! | `mod` | checks and starts a prefetch |
//! | `run` | makes nodes fetch its objects |
//! | `jobs` | the running prefetches; lists and cancels those of all nodes |
//! | `requested` | fetches what other nodes request |

mod jobs;
pub(crate) mod requested;
mod run;

use std::collections::BTreeSet;
use std::sync::Arc;

use serde::Deserialize;
use serde_json::json;
use shoal_http::names::{
    CallerLogin, Expansion, NAMES_MAX, NameSpec, NamedRequest, RequestRole, redact_message,
    redact_name,
};
use shoal_proto::ObjectKey;
use tokio_util::sync::CancellationToken;

pub(crate) use self::jobs::PrefetchJobs;
use shoal_base::clock;

use self::run::{PlannedPrefetch, PrefetchTargets};
use crate::admin::prefetches::{PrefetchFailure, PrefetchStatus};
use crate::admin::tokens::Target;
use crate::admin::{ControlCall, ControlError};
use crate::calls::{self, CallResult, check_count};
use crate::content::names::format_url;
use crate::content::{ContentCalls, invalid_url_error};

/// Most URLs per call.
const URLS_MAX: usize = 10_000;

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
        if self.urls.is_empty() && !self.names.is_empty() {
            Ok(())
        } else {
            check_count(self.urls.len(), URLS_MAX, "URLs")
        }
    }

    /// The key by which a number of nodes is chosen: the same call selects the same nodes.
    fn placement_key(&self) -> ObjectKey {
        let first = self.names.first().map(|spec| &spec.name).or(self.urls.first());
        ObjectKey::new(*blake3::hash(first.map_or("", String::as_str).as_bytes()).as_bytes())
    }
}

/// The components of the node that the calls about prefetches use.
#[derive(Clone)]
pub(crate) struct PrefetchCalls {
    pub(crate) content: ContentCalls,
    pub(crate) jobs: Arc<PrefetchJobs>,
}

impl PrefetchCalls {
    /// The error of each invalid URL, and then of each invalid name; nothing is fetched.
    pub(crate) async fn check_prefetch(self, call: ControlCall) -> CallResult {
        let body: PrefetchBody = call.parse_body()?;
        body.check_counts()?;
        body.to.select(&self.content.directory.view(), &body.placement_key())?;
        let login = body.login.as_ref();
        let urls = body.urls.iter().map(|url| self.plan_url(url, login, &call).map(drop));
        let names = body.names.iter().map(|spec| self.content.check_name(spec, login).map(drop));
        calls::check_response(urls.chain(names))
    }

    pub(crate) async fn prefetch(self, call: ControlCall) -> CallResult {
        let body: PrefetchBody = call.parse_body()?;
        body.check_counts()?;
        let key = body.placement_key();
        let PrefetchBody { urls, names, mut login, to } = body;
        let requests = urls.iter().map(|url| self.plan_url(url, login.as_ref(), &call));
        let mut requests = requests.collect::<Result<Vec<_>, ControlError>>()?;
        let nodes = to.select(&self.content.directory.view(), &key)?;
        let expansions =
            self.content.expand_names(&names, &requests, login.as_mut(), &call).await?;
        let name = expansions.first();
        let name = name.map(|it| redact_name(&it.name, &it.site.rights.credential_parameters));
        let name = name.or_else(|| requests.first().map(|it| format_url(&it.url)));
        let view = self.content.directory.view();
        let node = view.member(self.content.directory.node_id()).map(|it| it.name.clone());
        let mut status = PrefetchStatus { node: node.unwrap_or_default(), ..Default::default() };
        for expansion in expansions {
            record_faults(&mut status, &expansion);
            // The expansion has just read the other requests.
            let content = expansion.requests.into_iter();
            requests.extend(content.filter(|request| request.role == RequestRole::Content));
        }
        self.check_room(&requests, &nodes).await?;
        let total = requests.len() as u64 * nodes.len() as u64 + status.failed;
        let bytes = requests.iter().filter_map(|it| it.bytes).fold(0, u64::saturating_add);
        let total_bytes = bytes.saturating_mul(nodes.len() as u64);
        let number = clock::random_u64()
            .map_err(|error| ControlError::unavailable(error.to_string(), "try again"))?;
        let id = format!("{number:016x}");
        let sites: BTreeSet<_> = requests.iter().map(|it| it.url.site.name()).collect();
        let whole = sites.iter().copied().filter(|site| call.authorize(Target::Site(site)).is_ok());
        let whole_sites = whole.map(str::to_owned).collect();
        let status = PrefetchStatus {
            id: id.clone(),
            caller: call.caller().to_owned(),
            name: name.unwrap_or_default(),
            further_names: (names.len() + urls.len()).saturating_sub(1) as u64,
            sites: sites.into_iter().map(str::to_owned).collect(),
            started_ms: clock::unix_ms(),
            total,
            total_bytes,
            ..status
        };
        let Some(cancellation) = self.jobs.begin(status) else {
            let remedy = "wait until one has ended, or cancel one from `shoal prefetch --list`";
            return Err(ControlError::unavailable("too many prefetches are under way", remedy));
        };
        tracing::info!(caller = call.caller(), id, total, nodes = nodes.len(), "prefetching");
        let begun = json!({ "id": id, "total": total, "total_bytes": total_bytes });
        let plan = PlannedPrefetch { id, requests, urls, nodes, login, whole_sites };
        let tasks = self.content.tasks.clone();
        tasks.spawn_until_stopped("prefetch-job", self.run_prefetch(plan, cancellation));
        Ok(begun)
    }

    fn plan_url(
        &self,
        url: &str,
        login: Option<&CallerLogin>,
        call: &ControlCall,
    ) -> Result<NamedRequest, ControlError> {
        let url = self.content.read_allowed(url, call)?;
        if let Some(login) = login {
            login.select_form(&url.site).map_err(invalid_url_error)?;
        }
        Ok(NamedRequest::new(url))
    }

    /// Cancelling drops all requests of the prefetch, here and at other nodes. Their fills then end
    /// like those of clients that have left.
    async fn run_prefetch(self, plan: PlannedPrefetch, cancellation: CancellationToken) {
        let run = async {
            let _turn = self.jobs.turns.acquire().await;
            Box::pin(self.fetch_all(&plan)).await;
        };
        cancellation.run_until_cancelled(run).await;
        if let Some(status) = self.jobs.end(clock::unix_ms(), &plan.id) {
            let PrefetchStatus { id, done, failed, bytes, cancelled, .. } = status;
            tracing::info!(id, done, failed, bytes, cancelled, "prefetched");
        }
    }
}

/// Counts each entry that an expansion has left out as one failed object.
fn record_faults(status: &mut PrefetchStatus, expansion: &Expansion) {
    let name = redact_name(&expansion.name, &expansion.site.rights.credential_parameters);
    let repeated = format!("{}: ", expansion.name);
    for fault in &expansion.faults {
        let message = redact_message(fault.to_string().trim_start_matches(repeated.as_str()));
        let failure = PrefetchFailure { url: name.clone(), node: status.node.clone(), message };
        status.record(Err(failure));
    }
}
