//! Answers other nodes' queries about this node's names, objects, traffic and prefetches.
//!
//! Invariant: queries and replies are encrypted with the cluster's secret, also without TLS.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use shoal_base::clock;
use shoal_base::current::Current;
use shoal_base::membership::Member;
use shoal_base::metrics::{EdgeMetrics, ResponseSource, SiteCounters};
use shoal_base::rpc::{self, Channels, MESSAGE_BYTES_MAX};
use shoal_http::site::{Site, Sites};
use shoal_objects::sweeper::{BATCH_KEYS, PurgeSweeper};
use shoal_proto::id::HASH_BYTES;
use shoal_proto::wire::v1::listing_client::ListingClient;
use shoal_proto::wire::v1::listing_query::Subject;
use shoal_proto::wire::v1::listing_server::{Listing, ListingServer};
use shoal_proto::wire::{WireError, v1};
use shoal_proto::{ObjectKey, RpcError};
use shoal_read::usage::ServedNames;
use shoal_store::Store;
use shoal_swarm::Sealer;
use tonic::{Request, Response, Status};

use super::{KEYS_PER_QUERY_MAX, LIMIT_MAX};
use crate::admin::prefetches::PrefetchStatus;
use crate::admin::sites::SiteFigures;
use crate::site_monitor::SiteMonitor;

/// Labels bound to encrypted queries and replies, so that neither decrypts as another message type.
const QUERY_PURPOSE: ObjectKey = ObjectKey::new(*b"shoal listing query, version one");
const REPLY_PURPOSE: ObjectKey = ObjectKey::new(*b"shoal listing reply, version one");
/// Deadline for a node's reply.
const REPLY_DEADLINE: Duration = Duration::from_secs(5);
/// Interval at which the names of sites that no longer record them are dropped.
const SWEEP_EVERY: Duration = Duration::from_secs(5);

/// The components of a node that listings describe.
#[derive(Clone)]
pub(crate) struct ListingService {
    pub(crate) sealer: Sealer,
    pub(crate) sites: Arc<Current<Sites>>,
    pub(crate) names: Arc<ServedNames>,
    pub(crate) store: Arc<Store>,
    pub(crate) sweeper: Arc<PurgeSweeper>,
    pub(crate) metrics: EdgeMetrics,
    pub(crate) monitor: SiteMonitor,
    pub(crate) prefetches: PrefetchesHook,
}

/// Answers a query for this node's prefetches, at a time in Unix milliseconds.
type PrefetchesHook = Arc<dyn Fn(u64, &v1::PrefetchQuery) -> Vec<PrefetchStatus> + Send + Sync>;

impl ListingService {
    /// The service for the cluster listener.
    pub(crate) fn into_server(self) -> ListingServer<Self> {
        ListingServer::new(self)
            .max_decoding_message_size(MESSAGE_BYTES_MAX)
            .max_encoding_message_size(MESSAGE_BYTES_MAX)
    }

    /// Drops the names of sites that no longer record them; never returns.
    pub(crate) async fn sweep_names(self) {
        loop {
            tokio::time::sleep(SWEEP_EVERY).await;
            self.names.retain_sites(&self.sites.get());
        }
    }

    fn build_reply(&self, subject: Option<Subject>) -> Result<v1::ListingReply, WireError> {
        let sites = self.sites.get();
        self.names.retain_sites(&sites);
        let mut reply = v1::ListingReply::default();
        match subject {
            Some(Subject::Sites(_)) => {
                let figures = self.monitor.list_figures();
                reply.sites = sites.iter().map(|site| self.count_traffic(site, &figures)).collect();
            }
            Some(Subject::Names(query)) => {
                reply.names = self.names.list_names(&query.site, &query.contains);
            }
            Some(Subject::Objects(query)) if query.names.len() <= LIMIT_MAX => {
                reply.objects = self.names.list_objects(&query.site, &query.names);
            }
            Some(Subject::Keys(keys)) if keys.len() <= KEYS_PER_QUERY_MAX * HASH_BYTES => {
                reply.lengths = keys.chunks(HASH_BYTES).map(|key| self.find_length(key)).collect();
            }
            Some(Subject::Prefetches(query)) => {
                let found = (self.prefetches)(clock::unix_ms(), &query);
                let documents = found.iter().filter_map(|it| serde_json::to_vec(it).ok());
                reply.prefetches = documents.map(Into::into).collect();
            }
            _ => {
                let expected = "a known subject within its limit";
                return Err(WireError::field("subject", "unknown or too long", expected));
            }
        }
        Ok(reply)
    }

    fn find_length(&self, key: &[u8]) -> i64 {
        let length = ObjectKey::try_from(key).ok().and_then(|key| self.store.whole_length(&key));
        length.and_then(|length| i64::try_from(length).ok()).unwrap_or(-1)
    }

    /// The traffic of a site, with that of all its `registries`.
    fn count_traffic(
        &self,
        site: &Site,
        by_label: &BTreeMap<String, SiteFigures>,
    ) -> v1::SiteTraffic {
        let mut traffic = v1::SiteTraffic { site: site.name().to_owned(), ..Default::default() };
        for label in site.labels() {
            self.metrics.count_for_site(label, |counters| add_counters(&mut traffic, counters));
        }
        let mut sum = SiteFigures::default();
        site.labels().filter_map(|label| by_label.get(label)).for_each(|it| sum.absorb(it));
        traffic.figures = serde_json::to_vec(&sum).unwrap_or_default().into();
        traffic
    }
}

fn add_counters(traffic: &mut v1::SiteTraffic, counters: &SiteCounters) {
    for source in ResponseSource::ALL {
        let requests = counters.requests.get(source).get();
        let bytes = counters.response_bytes.get(source).get();
        traffic.requests += requests;
        traffic.response_bytes += bytes;
        if matches!(source, ResponseSource::Memory | ResponseSource::Disk | ResponseSource::Peer) {
            traffic.hits += requests;
            traffic.saved_bytes += bytes;
        }
    }
    traffic.origin_bytes += counters.origin_bytes.get();
}

#[tonic::async_trait]
impl Listing for ListingService {
    async fn query(
        &self,
        request: Request<v1::SealedListing>,
    ) -> Result<Response<v1::SealedListing>, Status> {
        let query: v1::ListingQuery =
            self.sealer.open_message(&QUERY_PURPOSE, &request.get_ref().sealed)?;
        if let Some(Subject::Keys(keys)) = &query.subject {
            // Purged objects must not count as cached while they wait for a sweep.
            let keys = keys.as_chunks::<HASH_BYTES>().0.iter().take(KEYS_PER_QUERY_MAX);
            let stored: Vec<_> = keys
                .map(|key| ObjectKey::new(*key))
                .filter(|key| self.store.locate(key).is_some())
                .collect();
            let began = clock::monotonic();
            for batch in stored.chunks(BATCH_KEYS) {
                if clock::since(began) > REPLY_DEADLINE / 2 {
                    break;
                }
                self.sweeper.remove_purged(batch.to_vec()).await;
            }
        }
        let sealed = self.sealer.seal_message(&REPLY_PURPOSE, &self.build_reply(query.subject)?)?;
        Ok(Response::new(v1::SealedListing { sealed }))
    }
}

/// Sends a query to a node.
///
/// # Errors
/// When the node does not reply in time, or runs a release without listings.
pub(super) async fn query_node(
    channels: &Channels,
    sealer: &Sealer,
    node: &Member,
    query: &v1::ListingQuery,
) -> Result<v1::ListingReply, RpcError> {
    let mut client = ListingClient::new(channels.channel_to(&node.cluster_address, &node.name)?)
        .max_decoding_message_size(MESSAGE_BYTES_MAX)
        .max_encoding_message_size(MESSAGE_BYTES_MAX);
    let request = v1::SealedListing { sealed: sealer.seal_message(&QUERY_PURPOSE, query)? };
    let reply = rpc::with_deadline(REPLY_DEADLINE, client.query(request)).await?;
    sealer.open_message(&REPLY_PURPOSE, &reply.sealed)
}
