//! PURE. Converts requests for shares and their replies to and from messages.

use shoal_proto::wire::v1;

use super::{Amounts, Demand, PAUSES_MAX, ShareGrant, ShareRequest};

/// Longest pause, in milliseconds: the largest `budget.max_pause_s` of a site.
const PAUSE_MS_MAX: u64 = 600_000;

fn encode_amounts(amounts: Amounts) -> v1::BudgetAmounts {
    let [concurrent_requests, requests_per_1000_s, bytes_per_s] = amounts;
    v1::BudgetAmounts { concurrent_requests, requests_per_1000_s, bytes_per_s }
}

fn decode_amounts(wire: Option<v1::BudgetAmounts>) -> Amounts {
    let wire = wire.unwrap_or_default();
    [wire.concurrent_requests, wire.requests_per_1000_s, wire.bytes_per_s]
}

fn encode_pauses(pauses: &[(u64, u64)]) -> Vec<v1::UpstreamPause> {
    let encode = |&(upstream, remaining_ms)| v1::UpstreamPause { upstream, remaining_ms };
    pauses.iter().map(encode).collect()
}

fn decode_pauses(wire: &[v1::UpstreamPause]) -> Vec<(u64, u64)> {
    let pauses = wire.iter().take(PAUSES_MAX);
    pauses.map(|pause| (pause.upstream, pause.remaining_ms.min(PAUSE_MS_MAX))).collect()
}

impl ShareRequest {
    /// The message by which a node requests a share of the budget `name`.
    pub(crate) fn to_wire(&self, node_id: u64, name: &str) -> v1::LeaseBudgetRequest {
        v1::LeaseBudgetRequest {
            node_id,
            name: name.to_owned(),
            sequence: self.sequence,
            budget: Some(encode_amounts(self.budget)),
            held: Some(encode_amounts(self.held)),
            client_demand: Some(encode_amounts(self.demand.clients)),
            total_demand: Some(encode_amounts(self.demand.total)),
            running: self.demand.running,
            waited_ms: self.demand.waited_ms,
            pauses: encode_pauses(&self.pauses),
        }
    }
}

impl From<&v1::LeaseBudgetRequest> for ShareRequest {
    fn from(wire: &v1::LeaseBudgetRequest) -> Self {
        Self {
            sequence: wire.sequence,
            budget: decode_amounts(wire.budget),
            held: decode_amounts(wire.held),
            demand: Demand {
                clients: decode_amounts(wire.client_demand),
                total: decode_amounts(wire.total_demand),
                running: wire.running,
                waited_ms: wire.waited_ms,
            },
            pauses: decode_pauses(&wire.pauses),
        }
    }
}

impl From<ShareGrant> for v1::LeaseBudgetReply {
    fn from(ShareGrant { share, interval_ms, pauses }: ShareGrant) -> Self {
        Self { share: Some(encode_amounts(share)), interval_ms, pauses: encode_pauses(&pauses) }
    }
}

impl From<v1::LeaseBudgetReply> for ShareGrant {
    fn from(wire: v1::LeaseBudgetReply) -> Self {
        let share = decode_amounts(wire.share);
        let pauses = decode_pauses(&wire.pauses);
        Self { share, interval_ms: wire.interval_ms, pauses }
    }
}
