//! A caching node: edge, read path, store, peer service, session.

use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use shoal_proto::wire::v1;
use tokio::net::TcpListener;
use tokio::sync::{mpsc, watch};

use super::auto::Auto;
use super::calls::{self, TierCalls};
use super::content::Content;
use super::drain::{self, Drain};
use super::figures::Counted;
use super::giving::Giver;
use super::may_stop::MayStop;
use super::members::Members;
use super::repair::repair;
use super::sites::SiteKeeper;
use super::{NodeError, Running, certificates, disk, holdings, mode, purges, ready};
use crate::config::{AccessLogConfig, CacheConfig, machine};
use crate::directory::{Directory, DirectoryConfig, Followed, Local, Secret};
use crate::edge::{self, AccessLog, Door, Edge, Health};
use crate::fetch::{COPY_QUEUE_MAX, FetchParts, Fetcher, PREFETCH_QUEUE_MAX};
use crate::identity::IdentityError;
use crate::membership::Role;
use crate::membership::mode::Sight;
use crate::metrics::{
    DirectoryMetrics, DrainMetrics, EdgeMetrics, OriginMetrics, RepairMetrics, SiteMetrics,
    StoreMetrics, TransferMetrics,
};
use crate::origin::OriginClient;
use crate::rpc::{self, Channels};
use crate::store::{CUT_FROM_BYTES, Sizing, Store, StoreConfig};
use crate::tasks::Tasks;
use crate::transfer::{CopyWishes, Fills, Lanes, PeerService, Peers, Sealer};

/// How long the edge may take to end, after the time that `edge.finish_within` gives to requests.
const EDGE_GRACE: Duration = Duration::from_secs(10);
/// How long the super-node of this node may take to hand over and end.
const TIER_DEADLINE: Duration = Duration::from_secs(15);
/// How long everything else may take to end.
const STOP_DEADLINE: Duration = Duration::from_secs(5);

/// The groups of tasks, in the order in which they end.
#[derive(Default)]
struct Groups {
    edge: Tasks,
    flights: Tasks,
    tier: Tasks,
    session: Tasks,
}

/// The parts of a caching node.
struct Node {
    auto: Option<Arc<Auto>>,
    sites: Arc<SiteKeeper>,
    /// Whether the sites are known from an earlier run.
    returns: bool,
    counted: Counted,
    directory: Arc<Directory>,
    peers: Peers,
    fetcher: Fetcher,
    edge: Arc<Edge<Fetcher>>,
    drain: Drain,
}

/// Runs a caching node until `stop`. Other members connect to `cluster`, clients to `doors`.
pub(super) async fn run(
    running: &Running,
    cache: &CacheConfig,
    cluster: TcpListener,
    doors: Vec<Door>,
    stop: impl Future<Output = ()>,
) -> Result<(), NodeError> {
    let groups = Groups::default();
    let (node, service) = Node::build(running, cache, &groups).await?;
    node.answer_calls(running, cache, &groups);
    node.serve_members(running, service, cluster, &groups);
    node.keep_copies(running, &groups.session)?;
    let refusals = disk::report_refusals(running.ready.clone(), node.counted.store.refusal());
    groups.session.spawn_until_stopped("disk-refusals", refusals);
    for door in doors {
        if let Some(shown) = &door.tls {
            let following = certificates::follow_served("edge", shown, running);
            groups.edge.spawn_until_stopped("edge-certificate", following);
        }
        groups.edge.spawn("edge", edge::serve(door, node.edge.clone(), groups.edge.clone()));
    }
    // The access log ends with the last user of the edge.
    drop(node.edge);
    tokio::pin!(stop);
    let died = tokio::select! {
        () = &mut stop => false,
        () = one_stopped(&groups) => true,
        () = ready::show(running, &node.directory, node.returns, node.drain.wanted()) => true,
    };
    running.set_ready(false, "stopping");
    let wait = cache.edge.stop_wait;
    if !died && !wait.is_zero() {
        node.drain.begin();
        tracing::info!(seconds = wait.as_secs(), "serving on, so that clients can go elsewhere");
        tokio::select! {
            // A second signal.
            () = running.signals.hurry.cancelled() => {}
            () = tokio::time::sleep(wait) => {}
            () = one_stopped(&groups) => {}
        }
    }
    for (name, group, deadline) in [
        ("edge", &groups.edge, cache.edge.finish_within + EDGE_GRACE),
        ("flights", &groups.flights, STOP_DEADLINE),
        ("super-node", &groups.tier, TIER_DEADLINE),
        ("session", &groups.session, STOP_DEADLINE),
    ] {
        if !group.shutdown(deadline).await {
            tracing::warn!(group = name, "some tasks did not end in time");
        }
    }
    node.counted.store.close().await;
    if died { Err(NodeError::Died) } else { Ok(()) }
}

/// Waits until a task fails, which stops its group.
async fn one_stopped(groups: &Groups) {
    tokio::select! {
        () = groups.edge.stopped() => {}
        () = groups.flights.stopped() => {}
        () = groups.tier.stopped() => {}
        () = groups.session.stopped() => {}
    }
}

impl Node {
    /// Builds all parts. The service for peers is still to be served.
    async fn build(
        running: &Running,
        cache: &CacheConfig,
        groups: &Groups,
    ) -> Result<(Self, PeerService), NodeError> {
        let (config, m) = (&running.config, &running.metrics);
        let channels = Channels::new(config.cluster.security.clone());
        let auto = Auto::prepare(running, &channels).await?;
        let by_site = SiteMetrics::new(m)?;
        let sites =
            SiteKeeper::open(&config.node.data_dir, cache.sites.clone(), by_site.clone()).await;
        let returns = sites.here().revision > 0;
        let counted = Counted {
            store: open_store(running, cache).await?,
            edge: EdgeMetrics::new(m)?.by_site(by_site.clone()),
            origin: OriginMetrics::new(m)?.by_site(by_site),
            transfer: TransferMetrics::new(m)?,
        };
        let (store, transfer) = (&counted.store, &counted.transfer);
        let of_tier =
            follow_tier(running, cache, &channels, &sites, &counted, auto.clone(), groups);
        let directory = of_tier.await?;
        let (fills, sealer) = (Arc::<Fills>::default(), Sealer::new(cache.secret.as_bytes()));
        let (queue, copies) = mpsc::channel(COPY_QUEUE_MAX);
        let (prefetches, wishes) = mpsc::channel(PREFETCH_QUEUE_MAX);
        let service = PeerService::new(
            directory.node_id(),
            store.clone(),
            fills.clone(),
            CopyWishes { queue, prefetches, sealer: sealer.clone() },
            transfer.clone(),
        );
        let lanes = Lanes::new(channels.security(), groups.flights.clone());
        let peers = Peers::new(channels, sealer, transfer.clone())
            .in_zone(config.node.zone.clone())
            .with_lanes(lanes);
        let origin = OriginClient::new(counted.origin.clone(), groups.flights.clone())?
            .with_egress(cache.egress.clone())
            .with_identities(cache.identities.clone())
            .with_secrets(config.node.secrets_dir.clone())
            .with_budgets(directory.clone(), groups.flights.clone());
        let health = origin.clone().check_health(sites.current());
        groups.session.spawn_until_stopped("origin-health", health);
        let parts = FetchParts {
            store: store.clone(),
            directory: directory.clone(),
            origin,
            peers: peers.clone(),
            fills,
            sites: sites.current(),
            metrics: counted.origin.clone(),
            copies: usize::from(config.cluster.copies),
            secret: *cache.secret.as_bytes(),
        };
        let fetcher = Fetcher::new(parts, groups.flights.clone());
        groups.flights.spawn_until_stopped("prefetches", fetcher.clone().take_prefetches(wishes));
        groups.flights.spawn_until_stopped("fences", fetcher.clone().hold_fences());
        groups.flights.spawn_until_stopped("copies", fetcher.clone().take_copies(copies));
        let session = &groups.session;
        let edge = open_edge(running, cache, &sites, &fetcher, &counted, session).await?;
        let parts = drain::Parts {
            giver: Giver::new(store.clone(), directory.clone(), fetcher.clone()),
            leaving: edge.leaving.clone(),
            metrics: DrainMetrics::new(m)?,
        };
        let drain = Drain::new(parts, auto.clone(), session);
        let edge = Arc::new(edge);
        let node = Self { auto, sites, returns, counted, directory, peers, fetcher, edge, drain };
        Ok((node, service))
    }

    /// Shows the status, and answers control calls.
    fn answer_calls(&self, running: &Running, cache: &CacheConfig, groups: &Groups) {
        let directory = self.directory.clone();
        let sight = move || Sight {
            tier: directory.session_holds(),
            voters: directory.view().voters().count(),
        };
        let mode = mode::follow(running, sight, &groups.session);
        let (directory, counted) = (self.directory.clone(), self.counted.clone());
        let (drain, auto) = (self.drain.shown(), self.auto.clone());
        running.set_status(move |base| {
            let view = directory.view();
            let mut document = base.with_view(&view, directory.session_holds());
            document.applied_position = directory.fence_position();
            document.figures = Some(counted.figures());
            document.drain = Some(drain.borrow().clone());
            document.mode = mode.borrow().clone();
            auto.iter().for_each(|auto| auto.show(&mut document, &view));
            document
        });
        let store = &self.counted.store;
        let content = Content {
            directory: self.directory.clone(),
            sites: self.sites.current(),
            secret: cache.secret.clone(),
            store: store.clone(),
            fetcher: self.fetcher.clone(),
            peers: self.peers.clone(),
            tasks: groups.flights.clone(),
            jobs: Arc::default(),
        };
        let members = self.auto.as_ref().map(|auto| Members {
            cluster_id: running.config.cluster.id.clone(),
            node: auto.super_node(),
            view: self.directory.watch_view(),
        });
        let may_stop = MayStop {
            node: self.auto.as_ref().map(|auto| auto.super_node()),
            copies: Some((self.drain.shown(), store.clone())),
        };
        let tier = TierCalls::Node(self.directory.clone());
        let node = (self.drain.clone(), content);
        running.set_control(calls::all(&may_stop, Some(&node), members.as_ref(), &tier));
    }

    /// Accepts other members, also for the super-node of this node.
    fn serve_members(
        &self,
        running: &Running,
        service: PeerService,
        listener: TcpListener,
        groups: &Groups,
    ) {
        let (peers, lanes) = service.into_servers();
        let mut server = rpc::server(running.refusals.clone());
        let router = server.add_service(peers).add_service(self.directory.home_service());
        let router = match &self.auto {
            None => router,
            Some(auto) => auto.add_to(router, self.directory.watch_view(), &groups.tier),
        };
        let directory = self.directory.clone();
        let is_alone = move || !directory.session_holds();
        running.serve_members(router, listener, Some(Arc::new(lanes)), is_alone, &groups.session);
    }

    /// Reports to others what is stored here, and re-creates lost copies.
    fn keep_copies(&self, running: &Running, session: &Tasks) -> Result<(), NodeError> {
        let (store, directory) = (&self.counted.store, &self.directory);
        holdings::report(store, directory, session);
        let giver = Giver::new(store.clone(), directory.clone(), self.fetcher.clone());
        let metrics = RepairMetrics::new(&running.metrics)?;
        let cluster = &running.config.cluster;
        if cluster.copies >= 2 && !cluster.repair_after.is_zero() {
            let repairing = repair(giver, directory.clone(), cluster.repair_after, metrics);
            session.spawn_until_stopped("repair", repairing);
        }
        Ok(())
    }
}

/// Opens the store, whose limits depend on the machine unless configured.
async fn open_store(running: &Running, cache: &CacheConfig) -> Result<Arc<Store>, NodeError> {
    let config = &cache.store;
    let sizing = Sizing {
        nodes_on_disk: config.budget_bytes.is_none().then_some(config.disk_nodes),
        objects_within_memory: match config.objects_max {
            Some(_) => None,
            None => Some(machine::memory_bytes().unwrap_or_default()),
        },
    };
    let config = StoreConfig {
        dir: running.config.node.data_dir.clone(),
        budget_bytes: config.budget_bytes.unwrap_or_default(),
        memory_bytes: config.memory_bytes,
        objects_max: config.objects_max.unwrap_or_default(),
        cut_from_bytes: CUT_FROM_BYTES,
    };
    Ok(Store::open_sized(config, sizing, StoreMetrics::new(&running.metrics)?).await?)
}

/// Follows the tier: its view, fences and sites.
async fn follow_tier(
    running: &Running,
    cache: &CacheConfig,
    channels: &Channels,
    sites: &Arc<SiteKeeper>,
    counted: &Counted,
    auto: Option<Arc<Auto>>,
    groups: &Groups,
) -> Result<Arc<Directory>, NodeError> {
    let (config, here) = (&running.config, sites.here());
    let mut seeds = config.cluster.super_nodes.clone();
    if auto.is_some() {
        // The first node of a new cluster has no other members.
        seeds.push(running.info.cluster_address.clone());
    }
    // Sites come from a tier: a node that has sites has followed one.
    let followed = Followed::open(&config.node.data_dir, sites.stored_us().await);
    let following = DirectoryConfig {
        cluster: config.cluster.id.clone(),
        me: running.info.clone(),
        instance: running.instance,
        seeds,
        fence_position: counted.store.mark().await?,
        role: auto.as_ref().map_or_else(|| watch::channel(Role::Node).1, |auto| auto.role()),
        followed: followed.map_err(IdentityError::File)?,
        secret: Secret::new(cache.secret.as_bytes(), config.cluster.secret_file.clone()),
    };
    let (counted, store) = (counted.clone(), counted.store.clone());
    let stats = move || -> v1::NodeStats {
        let capability = auto.as_ref().map(|auto| auto.capability(counted.moved_bytes()));
        counted.stats(capability)
    };
    let held = move |key: &_| match store.holding(key) {
        Some((object, None)) => Some(object),
        Some((_, Some(_))) | None => None,
    };
    let local = Local { stats: Arc::new(stats), held: Arc::new(held), sites: here };
    let metrics = DirectoryMetrics::new(&running.metrics)?;
    let directory = Directory::start(following, channels, &groups.session, metrics, local);
    groups.session.spawn_until_stopped("sites", sites.clone().keep(directory.clone()));
    Ok(directory)
}

/// Creates the edge as configured: with its health path, the tokens that may purge, and its access log,
/// which a task of `session` writes.
async fn open_edge(
    running: &Running,
    cache: &CacheConfig,
    sites: &SiteKeeper,
    fetcher: &Fetcher,
    counted: &Counted,
    session: &Tasks,
) -> Result<Edge<Fetcher>, NodeError> {
    let config = edge::EdgeConfig {
        unknown_host: cache.edge.unknown_host,
        connections_max: cache.edge.connections_max,
        buffer_bytes: cache.edge.buffer_bytes,
        drain_ms: u64::try_from(cache.edge.finish_within.as_millis()).unwrap_or(u64::MAX),
        ..edge::EdgeConfig::default()
    };
    let (secret, metrics) = (*cache.secret.as_bytes(), counted.edge.clone());
    // Health checks on the port for clients get the same answer as `/readyz`.
    let ready = running.ready.subscribe();
    let health = cache.edge.health_path.clone();
    let health = health.map(|path| Health::new(path, move || ready.borrow().ready));
    let mut edge = Edge::new(config, sites.current(), secret, fetcher.clone(), metrics);
    edge.token_purges = Some(purges::by_token(running.tokens.clone()));
    edge.health = health;
    let Some(AccessLogConfig { path, format, addresses }) = cache.edge.access_log.clone() else {
        return Ok(edge);
    };
    let lost = counted.edge.access_lines_lost.clone();
    let opened = AccessLog::open(&path, (format, addresses), lost).await;
    let (log, lines) = opened.map_err(|source| NodeError::AccessLog { path, source })?;
    // The task ends when the edge was dropped, since nothing logs any more.
    session.spawn("access-log", lines.write(running.signals.reloads()));
    edge.access = Some(Arc::new(log));
    Ok(edge)
}
