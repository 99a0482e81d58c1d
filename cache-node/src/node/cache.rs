//! A caching node: edge, read path, store, peer service, session.

use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use shoal_base::clock::unix_ms;
use shoal_base::membership::Role;
use shoal_base::metrics::{DirectoryMetrics, DrainMetrics, PinMetrics, SiteMetrics, StoreMetrics};
use shoal_base::rpc::{self, Channels};
use shoal_base::tasks::{ControlRuntime, Tasks};
use shoal_objects::{COPY_QUEUE_MAX, EngineSetup, Upkeep};
use shoal_proto::wire::v1;
use shoal_read::ReadPath;
use shoal_server::{AccessLog, ClientListener, Edge, HealthCheck};
use shoal_store::{Sizing, Store, StoreConfig, StoreWriter, TRIM_FROM_BYTES};
use shoal_swarm::{CopyQueues, ExchangeService, Fills, Lanes, PeerService, Peers, Sealer};
use shoal_tier::directory::{
    Directory, DirectoryConfig, FollowedTier, NodeHooks, SecretFingerprint,
};
use tokio::net::TcpListener;
use tokio::sync::{mpsc, watch};

use super::auto::AutoRole;
use super::figures::NodeCounters;
use super::groups::{TaskGroups, any_group_stopped, stop_group};
use super::memory_budget::BudgetKeeper;
use super::read_path::{build_origin_client, start_envoy, start_read_path};
use super::routes::{self, CacheNodeCalls};
use super::upkeep::keep_copies;
use super::{NodeError, RunningMember, certificates, disk, edge_tokens, miss_curve, mode, ready};
use crate::calls::may_stop::MayStopCall;
use crate::calls::members::MemberCalls;
use crate::calls::tier::{TierAccess, TierCalls};
use crate::config::{AccessLogConfig, CacheConfig, memory};
use crate::content::ContentCalls;
use crate::copies::handoff::HandoffRunner;
use crate::drain::{self, DrainHandle};
use crate::identity::IdentityError;
use crate::listing::ListingService;
use crate::pins::{PinCalls, PinKeeper, PinKeeperSetup};
use crate::prefetch::requested::PREFETCH_QUEUE_MAX;
use crate::prefetch::{PrefetchCalls, PrefetchJobs};
use crate::regions::Envoy;
use crate::sites::SiteKeeper;

/// How long the edge may take to end, after the time that `edge.finish_within` gives to requests.
const EDGE_GRACE: Duration = Duration::from_secs(10);
/// How long the super-node of this node may take to hand over and end.
const TIER_DEADLINE: Duration = Duration::from_secs(15);
/// How long everything else may take to end.
const STOP_DEADLINE: Duration = Duration::from_secs(5);

/// The components of a caching node.
struct CacheNode {
    auto: Option<Arc<AutoRole>>,
    sites: Arc<SiteKeeper>,
    /// Whether sites were stored by an earlier run.
    had_sites: bool,
    counters: NodeCounters,
    directory: Arc<Directory>,
    peers: Peers,
    read_path: ReadPath,
    upkeep: Upkeep,
    edge: Arc<Edge>,
    drain: DrainHandle,
    pins: Arc<PinKeeper>,
    envoy: Arc<Envoy>,
}

/// Runs a caching node until `stop`. Other members connect to `cluster`, clients to
/// `edge_listeners`.
pub(super) async fn run(
    running: &RunningMember,
    cache: &CacheConfig,
    cluster: TcpListener,
    edge_listeners: Vec<ClientListener>,
    stop: impl Future<Output = ()>,
) -> Result<(), NodeError> {
    let control = ControlRuntime::start().map_err(NodeError::Threads)?;
    let groups = TaskGroups::new(&control);
    let (node, service) = CacheNode::build(running, cache, &groups).await?;
    let store = node.counters.store.clone();
    let memory = BudgetKeeper::new(store, cache, &running.config.node, &running.metrics)?;
    groups.session.for_control().spawn_until_stopped("memory-budget", memory.run());
    running.sites.send_replace(Some(node.sites.current()));
    let lent = service.lent_objects();
    let prefetches = Arc::<PrefetchJobs>::default();
    node.enable_admin(running, cache, prefetches.clone(), &groups);
    node.serve_members(running, cache, service, prefetches, cluster, &groups);
    keep_copies(running, &node.counters.store, &node.directory, &node.upkeep, &groups.session)?;
    miss_curve::export(&node.counters.store, &node.directory, &running.metrics)?;
    let refusals = disk::report_refusals(running.ready.clone(), node.counters.store.refusal());
    groups.session.spawn_until_stopped("disk-refusals", refusals);
    groups.session.spawn_until_stopped("site-monitor", node.counters.sites.clone().run());
    for listener in edge_listeners {
        if let Some(tls) = &listener.tls {
            let following = certificates::follow_served("edge", tls, running);
            groups.edge.spawn_until_stopped("edge-certificate", following);
        }
        groups
            .edge
            .spawn("edge", shoal_server::serve(listener, node.edge.clone(), groups.edge.clone()));
    }
    // The access log ends with the last user of the edge.
    drop(node.edge);
    tokio::pin!(stop);
    let died = tokio::select! {
        () = &mut stop => false,
        () = any_group_stopped(&groups) => true,
        () = ready::report_readiness(running, &node.directory, node.had_sites, node.drain.wanted()) => true,
    };
    running.set_ready(false, "stopping");
    let wait = cache.edge.stop_wait;
    if !died && !wait.is_zero() {
        node.drain.begin();
        tracing::info!(seconds = wait.as_secs(), "still serving until load balancers notice");
        tokio::select! {
            // A second signal.
            () = running.signals.force_stop.cancelled() => {}
            () = tokio::time::sleep(wait) => {}
            () = any_group_stopped(&groups) => {}
        }
    }
    running.history.wait_for_calls().await;
    // Responses that other nodes stream from this one get as long as its own.
    let recall = tokio::time::timeout(cache.edge.finish_within, lent.recall_all());
    let _ = tokio::join!(
        stop_group("edge", &groups.edge, cache.edge.finish_within + EDGE_GRACE),
        recall
    );
    stop_group("flights", &groups.flights, STOP_DEADLINE).await;
    stop_group("super-node", &groups.tier, TIER_DEADLINE).await;
    stop_group("session", &groups.session, STOP_DEADLINE).await;
    node.counters.store.close().await;
    if died { Err(NodeError::Died) } else { Ok(()) }
}

impl CacheNode {
    /// Builds all components. The caller must serve the returned peer service.
    async fn build(
        running: &RunningMember,
        cache: &CacheConfig,
        groups: &TaskGroups,
    ) -> Result<(Self, PeerService), NodeError> {
        let config = &running.config;
        let channels = Channels::new(config.cluster.security.clone());
        let by_site = SiteMetrics::new(&running.metrics)?;
        let sites =
            SiteKeeper::open(&config.node.data_dir, cache.sites.clone(), by_site.clone()).await;
        let had_sites = sites.session_handle().revision > 0;
        let writer = open_store(running, cache).await?;
        let counters = NodeCounters::new(&running.metrics, writer.store(), by_site)?;
        let NodeCounters { store, transfer, .. } = &counters;
        let control = channels.for_control(&groups.tier);
        let auto = AutoRole::prepare(running, &control, counters.capacity_mib()).await?;
        let directory =
            follow_tier(running, cache, &channels, &sites, &counters, auto.clone(), groups).await?;
        let fills = Arc::<Fills>::default();
        let sealer = Sealer::new(cache.secret.as_bytes());
        let (queue, copies) = mpsc::channel(COPY_QUEUE_MAX);
        let (prefetches, prefetch_jobs) = mpsc::channel(PREFETCH_QUEUE_MAX);
        let service = PeerService::new(
            directory.node_id(),
            store.clone(),
            fills.clone(),
            CopyQueues { queue, prefetches, sealer: sealer.clone() },
            transfer.clone(),
        )
        .with_upload_limit(running.config.cluster.upload_limit);
        let lanes =
            Lanes::new(channels.security(), groups.flights.clone(), store.memory_budget().clone());
        let peers = Peers::new(channels, sealer, transfer.clone())
            .in_zone(config.node.zone.clone())
            .with_lanes(lanes);
        let origin =
            build_origin_client(running, cache, &counters.origin, &directory, &groups.flights)?;
        let TaskGroups { flights, session, .. } = groups;
        session.spawn_until_stopped("origin-health", origin.clone().check_health(sites.current()));
        let setup = EngineSetup {
            writer,
            directory: directory.clone(),
            peers: peers.clone(),
            fills,
            metrics: counters.origin.clone(),
            copies: usize::from(config.cluster.copies),
            secret: *cache.secret.as_bytes(),
            tasks: flights.clone(),
        };
        let (read_path, upkeep) =
            start_read_path(setup, origin, sites.current(), copies, prefetch_jobs);
        let envoy = start_envoy(running, cache, &directory, &read_path, sites.current(), session)?;
        let mut edge = open_edge(running, cache, &sites, &read_path, &counters, session).await?;
        edge.regions = Some(envoy.regions.clone());
        let pins = start_pins(running, cache, store, &directory, &read_path, &upkeep, session)?;
        let sender = upkeep.copies().clone();
        let handoff = HandoffRunner::new(store.clone(), directory.clone(), sender);
        let drain = start_drain(running, handoff, &edge, &pins, auto.clone(), session)?;
        let node = Self {
            auto,
            sites,
            had_sites,
            counters,
            directory,
            peers,
            read_path,
            upkeep,
            edge: Arc::new(edge),
            drain,
            pins,
            envoy,
        };
        Ok((node, service))
    }

    /// Publishes the status, and enables the control calls.
    fn enable_admin(
        &self,
        running: &RunningMember,
        cache: &CacheConfig,
        prefetches: Arc<PrefetchJobs>,
        groups: &TaskGroups,
    ) {
        let mode = mode::follow_node(running, self.directory.clone(), &groups.session);
        let directory = self.directory.clone();
        let counters = self.counters.clone();
        let drain = self.drain.status();
        let auto = self.auto.clone();
        let (pins, envoy) = (self.pins.clone(), self.envoy.clone());
        running.set_status(move |base| {
            let view = directory.view();
            let mut document = base.with_view(&view, directory.has_session_lease());
            document.applied_position = directory.fence_position();
            document.figures = Some(counters.figures());
            document.sites = counters.sites.list_figures();
            document.drain = Some(drain.borrow().clone());
            document.knows_all_purges = Some(directory.knows_all_purges());
            document.overload_causes = counters.origin.overload_refusals.list_recent(unix_ms());
            document.pins = pins.counts();
            (document.regions, document.parents) = envoy.report();
            let refusal = directory.refusals().borrow().clone();
            document.mode = mode.borrow().clone().map(|mode| mode.with_refusal(&refusal));
            auto.iter().for_each(|auto| auto.add_status(&mut document, &view));
            document
        });
        let store = &self.counters.store;
        let content = ContentCalls {
            directory: self.directory.clone(),
            sites: self.sites.current(),
            secret: cache.secret.clone(),
            store: store.clone(),
            purges: self.read_path.engine.purges.clone(),
            regions: self.envoy.regions.clone(),
            copies: self.upkeep.copies().clone(),
            client: self.read_path.node_client.clone(),
            prefetcher: self.read_path.prefetcher.clone(),
            peers: self.peers.clone(),
            security: running.config.cluster.security.clone(),
            tasks: groups.flights.clone(),
            history: running.history.clone(),
        };
        let members = self.auto.as_ref().map(|auto| MemberCalls {
            cluster_id: running.config.cluster.id.clone(),
            node: auto.super_node(),
            view: self.directory.watch_view(),
            history: running.history.clone(),
            trust: running.config.admin.trust.clone(),
        });
        let may_stop = MayStopCall {
            node: self.auto.as_ref().map(|auto| auto.super_node()),
            copies: Some((self.drain.status(), store.clone())),
            directory: Some(self.directory.clone()),
        };
        let access = TierAccess::Node(self.directory.clone());
        let site_owners_dir = running.config.admin.site_owners_dir.clone();
        let tier = TierCalls { access, history: running.history.clone(), site_owners_dir };
        groups.session.spawn_until_stopped("history", tier.clone().deliver_history());
        let pins = PinCalls { keeper: self.pins.clone(), content: content.clone() };
        groups.session.spawn_until_stopped("pins-sites", pins.clone().keep_checking_sites());
        groups.session.spawn_until_stopped("pins-readers", pins.clone().keep_probing_upstreams());
        groups.session.spawn_until_stopped("pins-refetch", pins.clone().keep_refetching());
        let prefetch = PrefetchCalls { content: content.clone(), jobs: prefetches };
        let node = CacheNodeCalls { drain: self.drain.clone(), content, prefetch };
        let control = routes::build_router(&may_stop, Some(&node), members.as_ref(), &tier);
        running.set_control(routes::with_pins(control, &pins));
    }

    /// Serves other members on the cluster listener, including calls to this node's super-node.
    fn serve_members(
        &self,
        running: &RunningMember,
        cache: &CacheConfig,
        service: PeerService,
        prefetches: Arc<PrefetchJobs>,
        listener: TcpListener,
        groups: &TaskGroups,
    ) {
        let directory = Arc::clone(&self.directory);
        let service = service.with_fence_check(move |head| {
            directory.fences(|it| it.vouch_until_deployment(&head.into()))
        });
        let (peers, lanes) = service.with_room(self.upkeep.copy_room()).into_servers();
        let view = self.directory.watch_view();
        let lanes = ExchangeService::new(self.upkeep.owner(), lanes, self.peers.clone(), view);
        let mut server = rpc::server(running.refusals.clone());
        let router = server.add_service(peers).add_service(self.directory.home_service());
        let listing = ListingService {
            sealer: Sealer::new(cache.secret.as_bytes()),
            sites: self.sites.current(),
            names: self.read_path.names.clone(),
            sweeper: self.upkeep.sweeper(),
            store: self.counters.store.clone(),
            metrics: self.counters.edge.clone(),
            monitor: self.counters.sites.clone(),
            prefetches: Arc::new(move |now_ms, query| prefetches.answer(now_ms, query)),
        };
        groups.session.spawn_until_stopped("name-records", listing.clone().sweep_names());
        let router = router.add_service(listing.into_server());
        let router = router.add_service(self.pins.service()).add_service(lanes.to_server());
        let router = match &self.auto {
            None => router,
            Some(auto) => auto.add_to(router, self.directory.watch_view(), &groups.tier),
        };
        let directory = self.directory.clone();
        let is_alone = move || !directory.has_session_lease();
        running.serve_members(router, listener, Some(Arc::new(lanes)), is_alone, &groups.session);
    }
}

/// Starts the keeper of pins in `session`.
fn start_pins(
    running: &RunningMember,
    cache: &CacheConfig,
    store: &Arc<Store>,
    directory: &Arc<Directory>,
    read_path: &ReadPath,
    upkeep: &Upkeep,
    session: &Tasks,
) -> Result<Arc<PinKeeper>, NodeError> {
    let setup = PinKeeperSetup {
        directory: directory.clone(),
        store: store.clone(),
        capturer: read_path.capturer.clone(),
        upkeep: upkeep.clone(),
        channels: Channels::new(running.config.cluster.security.clone()),
        sealer: Sealer::new(cache.secret.as_bytes()),
        quota_percent: cache.store.pin_percent,
        repair_after: running.config.cluster.repair_after,
        metrics: PinMetrics::new(&running.metrics)?,
    };
    Ok(PinKeeper::start(setup, session))
}

/// Creates the node's drain, which a task of `session` runs on request.
fn start_drain(
    running: &RunningMember,
    handoff: HandoffRunner,
    edge: &Edge,
    pins: &Arc<PinKeeper>,
    auto: Option<Arc<AutoRole>>,
    session: &Tasks,
) -> Result<DrainHandle, NodeError> {
    let pins = pins.clone();
    let setup = drain::DrainSetup {
        handoff,
        leaving: edge.leaving.clone(),
        are_pins_placed: Box::new(move || pins.is_handed_off()),
        metrics: DrainMetrics::new(&running.metrics)?,
    };
    Ok(DrainHandle::new(setup, auto.map(|auto| auto.super_node()), session))
}

/// Opens the store, whose limits depend on the machine unless configured.
async fn open_store(
    running: &RunningMember,
    cache: &CacheConfig,
) -> Result<StoreWriter, NodeError> {
    let config = &cache.store;
    let sizing = Sizing {
        nodes_on_disk: config.budget_bytes.is_none().then_some(config.disk_nodes),
        derives_objects: config.objects_max.is_none(),
        machine_memory_bytes: memory::cache_limit_bytes(
            running.config.node.memory_limit_bytes.unwrap_or(u64::MAX),
            running.config.node.role,
        ),
        keep_free_percent: config.keep_free_percent,
    };
    let config = StoreConfig {
        dir: running.config.node.data_dir.clone(),
        budget_bytes: config.budget_bytes.unwrap_or_default(),
        memory_bytes: config.memory_bytes,
        objects_max: config.objects_max.unwrap_or_default(),
        trim_from_bytes: TRIM_FROM_BYTES,
    };
    Ok(StoreWriter::open(config, sizing, StoreMetrics::new(&running.metrics)?).await?)
}

/// Follows the tier: its view, fences and sites.
async fn follow_tier(
    running: &RunningMember,
    cache: &CacheConfig,
    channels: &Channels,
    sites: &Arc<SiteKeeper>,
    counters: &NodeCounters,
    auto: Option<Arc<AutoRole>>,
    groups: &TaskGroups,
) -> Result<Arc<Directory>, NodeError> {
    let config = &running.config;
    let current_sites = sites.session_handle();
    let mut seeds = config.cluster.super_nodes.clone();
    if auto.is_some() {
        // The first node of a new cluster has no other seed than itself.
        seeds.push(running.info.cluster_address.clone());
    }
    // Sites come from a tier, so a node with stored sites has belonged to a tier.
    let followed = FollowedTier::open(&config.node.data_dir, sites.stored_us().await);
    let following = DirectoryConfig {
        cluster: config.cluster.id.clone(),
        me: running.info.clone().with_capacity(counters.capacity_mib()),
        instance: running.instance,
        seeds,
        fence_position: counters.store.mark().await?,
        role: auto.as_ref().map_or_else(|| watch::channel(Role::Node).1, |auto| auto.role()),
        followed: followed.map_err(IdentityError::File)?,
        secret: SecretFingerprint::new(cache.secret.as_bytes(), config.cluster.secret_file.clone()),
    };
    let local_home = auto.as_ref().map(|auto| (auto.local_home(), auto.local_replica()));
    let counted = counters.clone();
    let store = counters.store.clone();
    let stats = move || -> v1::NodeStats {
        let capability = auto.as_ref().map(|auto| auto.capability(counted.moved_bytes()));
        counted.stats(capability)
    };
    let held = move |key: &_| match store.holding(key) {
        Some((object, None)) => Some(object),
        Some((_, Some(_))) | None => None,
    };
    let local = NodeHooks { stats: Arc::new(stats), held: Arc::new(held), sites: current_sites };
    let metrics = DirectoryMetrics::new(&running.metrics)?;
    let directory = Directory::start(following, channels, &groups.session, metrics, local);
    if let Some((home, replica)) = local_home {
        directory.set_local_home(home, replica);
    }
    let keeping = sites.clone().persist_and_seed(directory.clone(), running.history.clone());
    groups.session.spawn_until_stopped("sites", keeping);
    Ok(directory)
}

/// Creates the edge as configured: with its health path, the tokens that may purge, and its access log,
/// which a task of `session` writes.
async fn open_edge(
    running: &RunningMember,
    cache: &CacheConfig,
    sites: &SiteKeeper,
    read_path: &ReadPath,
    counters: &NodeCounters,
    session: &Tasks,
) -> Result<Edge, NodeError> {
    let config = shoal_server::EdgeConfig {
        unknown_host: cache.edge.unknown_host,
        connections_max: cache.edge.connections_max,
        idle_ms: u64::try_from(cache.edge.idle_timeout.as_millis()).unwrap_or(u64::MAX),
        connection_age_ms: cache.edge.connection_age.as_millis() as u64,
        buffer_bytes: cache.edge.buffer_bytes,
        proxy_protocol_from: cache.edge.proxy_protocol_from.clone(),
        drain_ms: u64::try_from(cache.edge.finish_within.as_millis()).unwrap_or(u64::MAX),
        ..shoal_server::EdgeConfig::default()
    };
    let secret = *cache.secret.as_bytes();
    let metrics = counters.edge.clone();
    // Health checks on the port for clients get the same answer as `/readyz`.
    let ready = running.ready.subscribe();
    let health = cache.edge.health_path.clone();
    let health = health.map(|path| HealthCheck::new(path, move || ready.borrow().ready));
    let mut edge = Edge::new(config, sites.current(), secret, read_path.clone(), metrics);
    edge.token_purges = Some(edge_tokens::token_purges(running.tokens.clone()));
    edge.health = health;
    edge.history = Some(running.history.clone());
    edge.names = read_path.names.clone();
    let Some(AccessLogConfig { path, format, addresses }) = cache.edge.access_log.clone() else {
        return Ok(edge);
    };
    let lost = counters.edge.access_lines_lost.clone();
    let opened = AccessLog::open(&path, format, addresses, lost).await;
    let (log, lines) = opened.map_err(|source| NodeError::AccessLog { path, source })?;
    // The task ends when the edge is dropped.
    session.spawn("access-log", lines.write(running.signals.reloads()));
    edge.access = Some(Arc::new(log));
    Ok(edge)
}
