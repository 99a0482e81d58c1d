//! Assembles the engine and the read path above it, and starts their background work.

use std::sync::Arc;

use shoal_access::AccessSetup;
use shoal_base::current::Current;
use shoal_base::metrics::{OriginMetrics, RegionMetrics};
use shoal_base::tasks::Tasks;
use shoal_http::message::chain::ChainId;
use shoal_http::site::Sites;
use shoal_objects::{EngineSetup, Upkeep, start_engine};
use shoal_read::ReadPath;
use shoal_server::regions::Regions;
use shoal_swarm::{CopyRequest, PrefetchJob};
use shoal_tier::directory::Directory;
use shoal_upstream::OriginClient;
use tokio::sync::mpsc;

use super::{NodeError, RunningMember, edge_tokens};
use crate::config::CacheConfig;
use crate::prefetch::requested::serve_requests;
use crate::regions::Envoy;

/// Creates the client for origins, whose connections run in `flights`.
pub(super) fn build_origin_client(
    running: &RunningMember,
    cache: &CacheConfig,
    metrics: &OriginMetrics,
    directory: &Arc<Directory>,
    flights: &Tasks,
) -> Result<OriginClient, NodeError> {
    let config = &running.config;
    Ok(OriginClient::new(metrics.clone(), flights.clone())?
        .with_chain_id(ChainId::new(cache.secret.as_bytes(), config.cluster.id.as_str()))
        .with_egress(cache.egress.clone())
        .with_identities(cache.identities.clone())
        .with_secrets(config.node.secrets_dir.clone())
        .with_budgets(directory.clone(), flights.clone()))
}

/// `copies` and `prefetches` are the requests of other nodes.
pub(super) fn start_read_path(
    setup: EngineSetup,
    origin: OriginClient,
    sites: Arc<Current<Sites>>,
    copies: mpsc::Receiver<CopyRequest>,
    prefetches: mpsc::Receiver<PrefetchJob>,
) -> (ReadPath, Upkeep) {
    let (directory, secret, tasks) = (setup.directory.clone(), setup.secret, setup.tasks.clone());
    let (engine, upkeep) = start_engine(setup);
    let read_path = ReadPath::new(AccessSetup {
        engine,
        directory,
        origin,
        sites: sites.clone(),
        secret,
        tasks: tasks.clone(),
    });
    let prefetching = serve_requests(read_path.prefetcher.clone(), tasks.clone(), prefetches);
    tasks.spawn_until_stopped("prefetches", prefetching);
    tasks.spawn_until_stopped("fences", upkeep.sweeper().run());
    let pulling = upkeep.clone().pull_copies(sites, read_path.plain_source.clone(), copies);
    tasks.spawn_until_stopped("copies", pulling);
    (read_path, upkeep)
}

/// Starts to follow the parents of sites, and to watch their regions, in `session`.
pub(super) fn start_envoy(
    running: &RunningMember,
    cache: &CacheConfig,
    directory: &Arc<Directory>,
    read_path: &ReadPath,
    sites: Arc<Current<Sites>>,
    session: &Tasks,
) -> Result<Arc<Envoy>, NodeError> {
    let envoy = Envoy::new(Regions {
        directory: directory.clone(),
        origin: read_path.origin.clone(),
        sites,
        secret: *cache.secret.as_bytes(),
        authorize: edge_tokens::token_regions(running.tokens.clone()),
        metrics: RegionMetrics::new(&running.metrics)?,
    });
    session.spawn_until_stopped("regions", envoy.clone().run());
    Ok(envoy)
}
