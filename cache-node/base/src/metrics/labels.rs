//! Closed enums for metric labels, with one metric per value.

use prometheus::core::{MetricVec, MetricVecBuilder};
use prometheus::{IntCounter, IntCounterVec};

use super::StripedCounter;

named! {
    /// The source of a response's bytes, in the order of the read path.
    #[derive(PartialOrd, Ord)]
    pub enum ResponseSource {
        /// This node's memory.
        Memory = "memory",
        /// This node's disk.
        Disk = "disk",
        /// Another Shoal node.
        Peer = "peer",
        /// The origin; the response may be cached.
        Origin = "origin",
        /// The origin; the response is passed through uncached.
        Pass = "pass",
        /// The edge itself: errors, redirects and `304` responses. Metrics also count stored 5xx
        /// responses and stored loops here, since they are no hits.
        Edge = "edge",
    }
}

/// One metric per [`ResponseSource`].
#[derive(Clone, Debug)]
pub struct PerSource<T = StripedCounter>([T; ResponseSource::ALL.len()]);

impl<T> PerSource<T> {
    /// Calls `create` with each source's name.
    pub(super) fn new(create: impl Fn(&str) -> T) -> Self {
        Self(ResponseSource::ALL.map(|tier| create(tier.name())))
    }

    /// The metric of one source.
    pub fn get(&self, source: ResponseSource) -> &T {
        &self.0[source as usize]
    }
}

impl<B: MetricVecBuilder> From<MetricVec<B>> for PerSource<B::M> {
    fn from(metrics: MetricVec<B>) -> Self {
        Self::new(|tier| metrics.with_label_values(&[tier]))
    }
}

named! {
    /// Why a control call was refused.
    pub enum AdminRefusal {
        /// The member has no tokens configured.
        NoTokens = "no-tokens",
        /// The call has no token.
        TokenMissing = "token-missing",
        /// The member does not know the call's token.
        TokenUnknown = "token-unknown",
        /// The token does not have the required scope.
        Scope = "scope",
        /// The call itself is invalid.
        Invalid = "invalid",
    }
}

/// One counter per [`AdminRefusal`].
#[derive(Clone, Debug)]
pub struct PerRefusal([IntCounter; AdminRefusal::ALL.len()]);

impl PerRefusal {
    /// The counter of one reason.
    pub fn get(&self, refusal: AdminRefusal) -> &IntCounter {
        &self.0[refusal as usize]
    }
}

impl From<IntCounterVec> for PerRefusal {
    fn from(counters: IntCounterVec) -> Self {
        Self(AdminRefusal::ALL.map(|refusal| counters.with_label_values(&[refusal.name()])))
    }
}

named! {
    /// The class of an HTTP status (RFC 9110 section 15).
    pub enum StatusClass {
        /// A switch of protocols. Interim responses are not counted.
        Informational = "1xx",
        /// 200 to 299.
        Success = "2xx",
        /// 300 to 399.
        Redirection = "3xx",
        /// 400 to 499.
        ClientError = "4xx",
        /// 500 and above.
        ServerError = "5xx",
    }
}

impl From<u16> for StatusClass {
    fn from(status: u16) -> Self {
        match status {
            ..200 => Self::Informational,
            200..300 => Self::Success,
            300..400 => Self::Redirection,
            400..500 => Self::ClientError,
            500.. => Self::ServerError,
        }
    }
}

named! {
    /// A limit that a site sets for each client.
    pub enum ClientLimit {
        /// All requests.
        Requests = "requests",
        /// Requests that need the origin.
        Misses = "misses",
    }
}

named! {
    /// Why a stale response was served.
    pub enum StaleReason {
        /// It is within `stale-while-revalidate`, and is refreshed in the background.
        Revalidating = "revalidating",
        /// The origin failed, and the response is within `stale-if-error`.
        OriginError = "origin-error",
        /// The origin did not respond within the time that the site allows.
        OriginSlow = "origin-slow",
        /// The client accepts it, by `max-stale`.
        Client = "client",
        /// It is a script, style or font that the origin no longer has after a deployment purge.
        Deployment = "deployment",
    }
}
