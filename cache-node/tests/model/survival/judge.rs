//! Performs one pull, and compares what arrives with what the ledger expects.

use std::time::{Duration, Instant};

use futures::future::join_all;

use super::clients::{ClientNetwork, ClientSession};
use super::content::{Content, Fetch};
use super::ledger::{Expectation, Ledger};
use super::plan::Pull;
use crate::content::sha256_hex;
use crate::oracle::RuleViolation;
use crate::wire::WireResponse;

const WRONG_BYTES: &str = "a client gets bytes that the upstream never had there";
const SERVES_PURGED: &str = "purged content is served";
/// The timeout for a request that must succeed.
pub(super) const RESPONSE_TIMEOUT: Duration = Duration::from_secs(15);
/// The timeout for other requests. A fallback answers after `ttl.stale_after_ms`.
const SHORT_TIMEOUT: Duration = Duration::from_millis(3500);
/// A pull that fails for this long cannot be blamed on a busy machine.
const RETRY_DEADLINE: Duration = Duration::from_secs(30);
const RETRY_PAUSE: Duration = Duration::from_millis(500);

pub(super) struct PullJudge<'a> {
    pub(super) network: ClientNetwork<'a>,
    pub(super) ledger: &'a Ledger<'a>,
    pub(super) content: &'a Content,
    pub(super) pull: Pull,
    /// Until then a pull may fail, because members or the upstream have just changed.
    pub(super) settled: Instant,
}

/// Why a pull has ended early.
enum PullFailure {
    Incomplete(String),
    Violation(RuleViolation),
}

impl PullJudge<'_> {
    /// Returns whether the client has got the content.
    pub(super) async fn judge(&self, expectation: &Expectation) -> Result<bool, RuleViolation> {
        match expectation {
            Expectation::Gets { rule, versions } => {
                self.demand(rule, versions).await.map(|()| true)
            }
            Expectation::GetsNothing { rule, path } => {
                self.forbid(rule, path.as_deref()).await.map(|()| false)
            }
            Expectation::Unspecified => self.fetch_separately(None).await.map(|_| false),
        }
    }

    fn connect(&self, patience: Duration) -> ClientSession<'_> {
        self.network.connect(self.pull, self.content.kind, patience)
    }

    fn describe(&self, problem: &str) -> String {
        let Pull { node, reader, client, .. } = self.pull;
        format!("{} by {client:?} as {reader:?} at node-{node}: {problem}", self.content.name)
    }

    async fn demand(&self, rule: &'static str, versions: &[usize]) -> Result<(), RuleViolation> {
        let deadline = Instant::now() + RETRY_DEADLINE;
        let mut late = None;
        loop {
            let began = Instant::now();
            let problem = match self.pull_any(versions).await {
                Ok(()) => return late.map_or(Ok(()), Err),
                Err(PullFailure::Violation(violation)) => return Err(violation),
                Err(PullFailure::Incomplete(problem)) => self.describe(&problem),
            };
            if Instant::now() > deadline {
                return Err(RuleViolation::certain(rule, problem));
            }
            if began > self.settled && late.is_none() {
                let detail = format!("{problem}; a later attempt succeeded");
                late = Some(RuleViolation::unless_overloaded(rule, detail));
            }
            tokio::time::sleep(RETRY_PAUSE).await;
        }
    }

    async fn pull_any(&self, versions: &[usize]) -> Result<(), PullFailure> {
        let mut problems = Vec::new();
        for version in versions {
            match self.pull_version(*version).await {
                Err(PullFailure::Incomplete(problem)) => problems.push(problem),
                result => return result,
            }
        }
        Err(PullFailure::Incomplete(problems.join("; ")))
    }

    async fn pull_version(&self, version: usize) -> Result<(), PullFailure> {
        let mut session = self.connect(RESPONSE_TIMEOUT);
        session.begin().await.map_err(PullFailure::Incomplete)?;
        for fetch in &self.content.versions[version].pulls[&self.pull.client] {
            let response = session.send(&fetch.request).await;
            self.check_bytes(fetch, &response).map_err(PullFailure::Violation)?;
            if !fetch.is_answered_by(&response) {
                return Err(PullFailure::Incomplete(fetch.describe(&response)));
            }
        }
        Ok(())
    }

    async fn forbid(&self, rule: &'static str, path: Option<&str>) -> Result<(), RuleViolation> {
        let served = self.fetch_separately(path).await?;
        served.map_or(Ok(()), |served| Err(RuleViolation::certain(rule, self.describe(&served))))
    }

    /// Sends all requests of a pull at once, like a client that knows the digests. Describes the
    /// first that gets content.
    async fn fetch_separately(&self, path: Option<&str>) -> Result<Option<String>, RuleViolation> {
        let fetches = self.content.versions[0].pulls[&self.pull.client].iter();
        let fetches = fetches.filter(|it| path.is_none_or(|path| it.request.path() == path));
        let send = async |fetch: &Fetch| {
            let response = self.connect(SHORT_TIMEOUT).send(&fetch.request).await;
            self.check_bytes(fetch, &response)?;
            Ok((200..300).contains(&response.status).then(|| fetch.describe(&response)))
        };
        let served: Result<Vec<_>, _> = join_all(fetches.map(send)).await.into_iter().collect();
        Ok(served?.into_iter().flatten().next())
    }

    /// The rules for every response, whatever the ledger expects of its pull.
    fn check_bytes(&self, fetch: &Fetch, response: &WireResponse) -> Result<(), RuleViolation> {
        if !(200..300).contains(&response.status) || response.body.is_empty() {
            return Ok(());
        }
        let documents = self.content.versions.iter().map(|version| &version.documents);
        let mut bodies = documents.filter_map(|documents| documents.get(fetch.request.path()));
        let original = bodies.find(|original| {
            let whole = (*original).clone();
            let is_range = response.status == 206;
            let sent = if is_range { whole.apply_range(&fetch.request.headers) } else { whole };
            sent.body == response.body
                || (response.truncated && sent.body.starts_with(&response.body))
        });
        let violate =
            |rule| Err(RuleViolation::certain(rule, self.describe(&fetch.describe(response))));
        let Some(original) = original else { return violate(WRONG_BYTES) };
        let unsent = &self.network.upstreams.state.lock().unsent;
        if unsent.is_empty() {
            return Ok(());
        }
        let digest = sha256_hex(&original.body);
        if unsent.contains(&digest) && self.ledger.knows_of_purge(self.pull.node, &digest) {
            return violate(SERVES_PURGED);
        }
        Ok(())
    }
}
