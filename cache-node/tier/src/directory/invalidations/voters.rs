//! The node's part of `supernode/purge/writes`: writes and fills each reach a majority of the voters,
//! so that at least one voter sees both.

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use shoal_base::clock;
use shoal_base::rpc::with_deadline;
use shoal_proto::limits::{PORTABLE_LABELS_MAX, RPC_DEADLINE_MS};
use shoal_proto::wire::v1;
use shoal_proto::{ObjectHead, ObjectKey, RpcError};
use tonic::{Code, Response, Status};

use super::super::Directory;
use super::super::homes::SuperNodeClient;
use super::{Invalidation, UrlPurge};
use crate::ms;

/// How long each further voter may take once a majority has answered, in milliseconds.
const STRAGGLER_WAIT_MS: u64 = 100;
/// How long the origin is assumed to have taken for a stored object's head, in milliseconds.
pub(in crate::directory) const ORIGIN_DELAY_MS: u64 = 60_000;

/// A response that this node is about to store.
#[derive(Clone, Copy, Debug)]
pub struct ReportedFill<'a> {
    /// Its key.
    pub key: ObjectKey,
    /// Its site.
    pub site: &'a str,
    /// The labels of its URL.
    pub labels: &'a [u64],
    /// When it was requested from the origin, in Unix milliseconds.
    pub requested_ms: u64,
    /// The tier was available at that time, so voters may have seen a write since.
    pub began_with_tier: bool,
}

/// Whether a write has overtaken a fill.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
enum Overtaken {
    #[default]
    No,
    Unknown,
    Yes,
}

/// PURE. What one voter knows about a fill that began `age_ms` ago.
fn judge_fill(reply: v1::ReportFillReply, age_ms: u64) -> Overtaken {
    if reply.written_ago_ms.is_some_and(|ago| ago <= age_ms) {
        Overtaken::Yes
    } else if reply.remembered_ms.is_some_and(|span| span <= age_ms) {
        Overtaken::Unknown
    } else {
        Overtaken::No
    }
}

impl Directory {
    /// Returns for each URL whether any node may have it.
    pub(super) async fn find_cached(&self, urls: &[UrlPurge]) -> Result<Vec<bool>, RpcError> {
        let request = &v1::FindCachedRequest {
            node_id: self.config.me.node_id,
            urls: urls.iter().map(UrlPurge::to_wire).collect(),
        };
        let replies = self
            .call_voters(|mut client| async move { client.find_cached(request.clone()).await })
            .await?;
        let is_found = |at| replies.iter().any(|reply| reply.found.get(at) != Some(&false));
        Ok((0..urls.len()).map(is_found).collect())
    }

    /// Reports a fill so that later writes find it. Invalidates the fill if an earlier write may have
    /// overtaken it.
    pub async fn report_fill(&self, fill: ReportedFill<'_>) {
        let kind = match self.check_fill(fill).await {
            Overtaken::Yes => Invalidation::KeyOnly,
            Overtaken::Unknown if fill.began_with_tier => Invalidation::SoftKeyOnly,
            Overtaken::Unknown | Overtaken::No => return,
        };
        self.invalidate(UrlPurge { key: fill.key, site: fill.site.to_owned(), variants: 0 }, kind)
            .await;
    }

    async fn check_fill(&self, fill: ReportedFill<'_>) -> Overtaken {
        if !self.has_session_lease() {
            return Overtaken::Unknown;
        }
        let request = &v1::ReportFillRequest {
            node_id: self.config.me.node_id,
            key: fill.key.to_wire(),
            labels: fill.labels.iter().copied().take(PORTABLE_LABELS_MAX).collect(),
        };
        let judge = |reply| judge_fill(reply, clock::unix_ms().saturating_sub(fill.requested_ms));
        let replies = self.call_voters(|mut client| async move {
            Ok(client.report_fill(request.clone()).await?.map(judge))
        });
        replies.await.ok().and_then(|all| all.into_iter().max()).unwrap_or(Overtaken::Unknown)
    }

    /// Like [`Directory::report_fill`], for an object that was filled without the tier.
    pub async fn report_tierless_fill(&self, head: &ObjectHead) {
        let requested_ms = head.freshness.response_time_ms.saturating_sub(ORIGIN_DELAY_MS);
        let key = head.key;
        let site = &head.site;
        let labels = &head.labels.hashes;
        self.report_fill(ReportedFill { key, site, labels, requested_ms, began_with_tier: false })
            .await;
    }

    /// Returns the replies of at least a majority. A voter of an earlier version counts as the default
    /// reply.
    pub(in crate::directory) async fn call_voters<T: Default, F>(
        &self,
        call: impl Fn(SuperNodeClient) -> F,
    ) -> Result<Vec<T>, RpcError>
    where
        F: Future<Output = Result<Response<T>, Status>>,
    {
        let voters = self.voters.borrow().clone();
        let mut calls = FuturesUnordered::new();
        for voter in voters.called() {
            let called = call(self.index_client(voter)?);
            calls.push(with_deadline(ms(RPC_DEADLINE_MS), async {
                match called.await {
                    Err(status) if status.code() == Code::Unimplemented => {
                        Ok(Response::new(T::default()))
                    }
                    reply => reply,
                }
            }));
        }
        let mut replies = Vec::new();
        let mut last_error = RpcError::retry("no super-node is known");
        while replies.len() < voters.majority() {
            match calls.next().await {
                Some(Ok(reply)) => replies.push(reply),
                Some(Err(error)) => last_error = error,
                None => return Err(last_error),
            }
        }
        while let Ok(Some(reply)) = tokio::time::timeout(ms(STRAGGLER_WAIT_MS), calls.next()).await
        {
            replies.extend(reply.ok());
        }
        Ok(replies)
    }
}
