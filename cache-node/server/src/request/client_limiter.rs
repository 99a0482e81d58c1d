//! Applies each site's `client_limits`, with one token bucket per site or path rule, client and
//! limit.
//!
//! Invariants: the table holds at most `2 * SHARDS * BUCKETS_MAX` buckets, in under 10 MB. When it is
//! full, the clients that were seen longest ago are forgotten, so a full table never refuses anybody.
//! Nodes do not share buckets.

use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;
use std::time::Instant;

use parking_lot::Mutex;
use shoal_base::clock;
use shoal_base::generations::Generations;
use shoal_base::metrics::{ClientLimit, EdgeMetrics, ResponseSource};
use shoal_http::config::client_limits::TokenRate;
use shoal_http::site::Site;
use shoal_objects::{Fetched, Lookup, MissCharge, MissGate};

use super::admission::{Refusal, is_edge_purge};
use super::settled::RequestView;

/// Number of separately locked shards of the table.
const SHARDS: usize = 16;
/// Most buckets per shard and generation.
const BUCKETS_MAX: usize = 8_192;

/// One client's bucket for one limit of one site.
#[derive(Clone, Copy)]
struct Bucket {
    /// A keyed hash, so that a client cannot force a collision with another client's bucket.
    id: u64,
    rate: TokenRate,
}

/// The token buckets of all clients.
pub(crate) struct ClientLimiter {
    /// The time at which each bucket is full, in nanoseconds since `start`.
    shards: [Mutex<Generations<u64, u64, BUCKETS_MAX>>; SHARDS],
    hasher: RandomState,
    start: Instant,
    metrics: EdgeMetrics,
}

impl ClientLimiter {
    pub(crate) fn new(metrics: EdgeMetrics) -> Arc<Self> {
        let shards = Default::default();
        let hasher = RandomState::new();
        Arc::new(Self { shards, hasher, start: clock::monotonic(), metrics })
    }

    /// Takes a token for a request if the client has one, and counts nothing otherwise. The fast
    /// path then leaves the request to [`ClientLimiter::charge_request`].
    pub(crate) fn try_request(&self, request: &RequestView<'_>) -> bool {
        let bucket = self.find_bucket(request, ClientLimit::Requests);
        bucket.is_none_or(|bucket| self.take_token(bucket))
    }

    /// Takes a token for a request, or refuses it. Purges are free, because plug-ins do not repeat
    /// a refused one.
    pub(crate) fn charge_request(&self, request: &RequestView<'_>) -> Result<(), Refusal> {
        if is_edge_purge(&request.site, &request.method) || self.try_request(request) {
            return Ok(());
        }
        self.count_excess(&request.site, ClientLimit::Requests)
    }

    /// Takes a token for a request that does not use the cache, or refuses it.
    pub(crate) fn charge_pass(&self, request: &RequestView<'_>) -> Result<(), Refusal> {
        if self
            .find_bucket(request, ClientLimit::Misses)
            .is_none_or(|bucket| self.take_token(bucket))
        {
            Ok(())
        } else {
            self.count_excess(&request.site, ClientLimit::Misses)
        }
    }

    /// The gate at which the read path takes a token if the request turns out to be a miss.
    pub(crate) fn create_gate(
        self: &Arc<Self>,
        request: &RequestView<'_>,
    ) -> Option<Arc<MissGate>> {
        let bucket = self.find_bucket(request, ClientLimit::Misses)?;
        let limiter = Arc::clone(self);
        let site = Arc::clone(&request.site);
        Some(Arc::new(MissGate::new(move || {
            if limiter.take_token(bucket) {
                return MissCharge::Paid;
            }
            let excess = limiter.count_excess(&site, ClientLimit::Misses);
            excess.map_or(MissCharge::Refused, |()| MissCharge::Free)
        })))
    }

    /// Opens the gate once the read path has finished. Returns the token if the origin was not needed
    /// after all, and refuses the request if it failed at the gate.
    pub(crate) fn settle_gate(
        &self,
        request: &RequestView<'_>,
        gate: Option<&MissGate>,
        fetched: Option<&Fetched>,
    ) -> Result<(), Refusal> {
        match (gate.map(MissGate::open), fetched) {
            (Some(MissCharge::Refused), None) => return Err(Refusal::Limited(ClientLimit::Misses)),
            (Some(MissCharge::Paid), Some(fetched))
                if avoided_origin_request(&request.site, fetched) =>
            {
                if let Some(bucket) = self.find_bucket(request, ClientLimit::Misses) {
                    self.update(bucket, |full_ns, _| Some(bucket.rate.return_token(full_ns)));
                }
            }
            _ => {}
        }
        Ok(())
    }

    /// `None` if the site has no such limit, or the client is exempt.
    fn find_bucket(&self, request: &RequestView<'_>, limit: ClientLimit) -> Option<Bucket> {
        let site = &request.site;
        let rate = match limit {
            ClientLimit::Requests => site.limits.requests?,
            ClientLimit::Misses => site.limits.misses?,
        };
        // Clients without a valid address share a bucket per proxy, even if that proxy is exempt.
        let client = match request.client_address {
            Some(client) => {
                Some(site.limits.counted_address(client, limit == ClientLimit::Misses)?)
            }
            None => request.connection_address,
        };
        Some(Bucket {
            id: self.hasher.hash_one((site.name(), site.limits.rule, limit, client)),
            rate,
        })
    }

    fn take_token(&self, bucket: Bucket) -> bool {
        self.update(bucket, |full_ns, now_ns| bucket.rate.take_token(full_ns, now_ns))
    }

    /// Updates the time at which a bucket is full. Returns whether `change` returned a new time.
    fn update(&self, bucket: Bucket, change: impl FnOnce(u64, u64) -> Option<u64>) -> bool {
        let mut shard = self.shards[bucket.id as usize % SHARDS].lock();
        let now_ns = u64::try_from(clock::since(self.start).as_nanos()).unwrap_or(u64::MAX);
        let full_ns = bucket.rate.cap_debt(shard.get(&bucket.id).copied().unwrap_or(0), now_ns);
        let changed = change(full_ns, now_ns);
        // A refused client is inserted too, so that it is not forgotten while it keeps sending.
        shard.insert(bucket.id, changed.unwrap_or(full_ns));
        changed.is_some()
    }

    /// Counts a request over a limit, and refuses it unless the site only counts.
    fn count_excess(&self, site: &Site, limit: ClientLimit) -> Result<(), Refusal> {
        self.metrics.count_for_site(site.label(), |it| it.limited[limit as usize].inc());
        if site.limits.count_only { Ok(()) } else { Err(Refusal::Limited(limit)) }
    }
}

/// Whether a response came from the cluster without an origin request of its own. For private
/// content the read path does not report whether it sent a probe.
fn avoided_origin_request(site: &Site, fetched: &Fetched) -> bool {
    let Fetched::Object(object) = fetched else { return false };
    let is_from_cluster = matches!(
        (object.tier, object.lookup),
        (_, Lookup::Hit | Lookup::Collapsed) | (ResponseSource::Peer, Lookup::Miss | Lookup::Lent)
    );
    is_from_cluster && !site.origin_authorizes()
}

#[cfg(test)]
mod tests {
    use shoal_base::metrics::Metrics;
    use shoal_http::site::Sites;

    use super::*;

    #[test]
    fn a_full_table_forgets_idle_clients_and_refuses_no_new_one() {
        let site = "name = 'a'\nhosts = ['a']\norigin = 'http://o'\n\
                    client_limits = { requests_per_s = 1, burst_s = 3600 }";
        let site = Sites::new(vec![toml::from_str(site).unwrap()]).unwrap().get("a").unwrap();
        let rate = site.limits.requests.unwrap();
        let limiter = ClientLimiter::new(EdgeMetrics::new(&Metrics::new().unwrap()).unwrap());
        // All of these buckets are in the first shard.
        let take =
            |client: usize| limiter.take_token(Bucket { id: (client * SHARDS) as u64, rate });
        let drain = |client| (0..3_600).take_while(|_| take(client)).count();
        let idle = 0;
        let busy = 1;
        assert_eq!((drain(idle), drain(busy)), (3_600, 3_600));
        for client in 2..3 * BUCKETS_MAX {
            assert!(take(client));
            if client % 1_000 == 0 {
                assert!(drain(busy) < 3_600);
            }
        }
        assert_eq!(limiter.shards[0].lock().get(&0), None);
    }
}
