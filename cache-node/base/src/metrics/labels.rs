//! Closed enums for metric labels, with one metric per value.

use prometheus::core::{MetricVec, MetricVecBuilder};
use prometheus::{IntCounter, IntCounterVec};

named! {
    /// The source of a response's bytes, in the order of the read path.
    #[derive(PartialOrd, Ord)]
    pub enum Tier {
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
        /// The edge itself: errors and `304` responses.
        Edge = "edge",
    }
}

/// One metric per [`Tier`].
#[derive(Clone, Debug)]
pub struct PerTier<T = IntCounter>([T; Tier::ALL.len()]);

impl<T> PerTier<T> {
    /// Calls `of` with each tier's name.
    pub(super) fn new(of: impl Fn(&str) -> T) -> Self {
        Self(Tier::ALL.map(|tier| of(tier.name())))
    }

    /// The metric of one tier.
    pub fn of(&self, tier: Tier) -> &T {
        &self.0[tier as usize]
    }
}

impl<B: MetricVecBuilder> From<MetricVec<B>> for PerTier<B::M> {
    fn from(metrics: MetricVec<B>) -> Self {
        Self::new(|tier| metrics.with_label_values(&[tier]))
    }
}

named! {
    /// Why a control call was refused.
    pub enum Refusal {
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

/// One counter per [`Refusal`].
#[derive(Clone, Debug)]
pub struct PerRefusal([IntCounter; Refusal::ALL.len()]);

impl PerRefusal {
    /// The counter of one reason.
    pub fn of(&self, refusal: Refusal) -> &IntCounter {
        &self.0[refusal as usize]
    }
}

impl From<IntCounterVec> for PerRefusal {
    fn from(counters: IntCounterVec) -> Self {
        Self(Refusal::ALL.map(|refusal| counters.with_label_values(&[refusal.name()])))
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
    }
}
