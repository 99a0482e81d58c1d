//! Assembles a member from all modules: binds listeners, builds the components, serves, and drains. It
//! is the only module that knows every other.
//!
//! | file | purpose |
//! |---|---|
//! | `mod` | [`run`]: what both roles share |
//! | `cache` | a caching node, with its edge |
//! | `read_path` | assembles its engine and read path |
//! | `groups` | its groups of tasks |
//! | `upkeep` | starts the tasks that look after a node's copies |
//! | `tier` | a super-node |
//! | `auto` | the super-node inside a node whose role the tier chooses |
//! | `routes` | the table of all control calls |
//! | `certificates` | reloads certificates |
//! | `disk`, `open_files` | free space; the limit of open files |
//! | `miss_curve` | exports the misses that other sizes of the store would have |
//! | `capability`, `selection` | the measurements for choosing super-nodes; the choice, for the status |
//! | `figures`, `ready`, `mode` | counters, the readiness of a caching node, and the member's mode |
//!
//! A member stops in this order: it becomes unready, drains for `edge.stop_wait`, finishes client
//! connections, ends streams to peers, closes the session, flushes the store, and closes the admin
//! listener last.

mod auto;
mod cache;
mod capability;
mod certificates;
mod disk;
mod edge_tokens;
mod figures;
mod groups;
mod memory_budget;
mod miss_curve;
mod mode;
mod open_files;
mod read_path;
mod ready;
mod routes;
mod selection;
mod tier;
mod upkeep;

use std::net::SocketAddr;
use std::sync::{Arc, Weak};
use std::time::Duration;

use shoal_base::current::Current;
use shoal_base::membership::ConfiguredRole;
use shoal_base::metrics::{
    AdminMetrics, CertificateMetrics, DiskMetrics, MemberMetrics, Metrics, ModeMetrics,
    RefusalMetrics, TelemetryMetrics,
};
use shoal_base::rpc::{self, MemberRouter, RefusalRecorder, ServesLanes};
use shoal_base::signals::Signals;
use shoal_base::tasks::Tasks;
use shoal_base::telemetry::{OtlpError, Telemetry};
use shoal_base::{clock, events};
use shoal_http::site::Sites;
use shoal_proto::NodeId;
use shoal_proto::wire::v1;
use shoal_server::ClientListener;
use shoal_server::history::HistoryWriter;
use shoal_store::StoreError;
use shoal_swarm::Sealer;
use shoal_tier::facts;
use shoal_tier::supernode::{self, SuperConfig, SuperError, SuperNode, Timing};
use shoal_upstream::OriginSetupError;
use tokio::net::TcpListener;
use tokio::sync::watch;

use crate::admin::tokens::Tokens;
use crate::admin::{self, AdminHandle, AdminState, ControlRouter, Readiness, StatusDocument};
use crate::config::zone::wait_for_zone;
use crate::config::{CacheConfig, Config};
use crate::identity::{ConfiguredIdentity, Identity, IdentityError};
use crate::sites;

/// The version that is reported to other members: `SHOAL_VERSION` if the build sets it, otherwise
/// the crate's version.
pub const VERSION: &str = match option_env!("SHOAL_VERSION") {
    Some(version) => version,
    None => env!("CARGO_PKG_VERSION"),
};

/// The commit from which the program was built; empty if the build did not set it.
const COMMIT: &str = env!("SHOAL_BUILT_FROM");

/// What other members see of this build: the version and, unless the build sets the version itself,
/// the commit, as in `0.1.0+1a2b3c4d5e6f`.
fn build_version() -> String {
    match option_env!("SHOAL_VERSION") {
        None if !COMMIT.is_empty() => format!("{VERSION}+{COMMIT}"),
        _ => VERSION.to_owned(),
    }
}

/// Version, commit and kind of this build, as text.
pub fn version_text() -> String {
    let commit = if COMMIT.is_empty() { "unknown" } else { COMMIT };
    let profile = env!("SHOAL_PROFILE");
    let target = env!("SHOAL_TARGET");
    format!("{VERSION} (commit {commit}, {profile} build for {target})")
}

/// How long the disk and certificate watchers may take to end at shutdown.
const WATCHERS_DEADLINE: Duration = Duration::from_secs(2);
/// How long running calls from other members may take to end.
const CALLS_GRACE: Duration = Duration::from_secs(2);

/// Why a member could not start or continue.
#[derive(Debug, thiserror::Error)]
pub enum NodeError {
    /// Its data directory cannot be used.
    #[error(transparent)]
    Identity(#[from] IdentityError),
    /// A listener cannot be bound.
    #[error("{key} {address}: {source}; expected a free port of this machine")]
    Listen {
        /// The configuration's key.
        key: &'static str,
        /// The address.
        address: SocketAddr,
        /// The system's message.
        source: std::io::Error,
    },
    /// The access log cannot be opened.
    #[error("edge.access_log {}: {source}; expected a file that can be appended to", path.display())]
    AccessLog {
        /// Its path.
        path: std::path::PathBuf,
        /// The system's message.
        source: std::io::Error,
    },
    /// The store cannot be opened.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// The super-node cannot start.
    #[error(transparent)]
    SuperNode(#[from] SuperError),
    /// TLS towards origins cannot be set up.
    #[error("origins: {0}; check the system's root certificates")]
    Origin(#[from] OriginSetupError),
    /// Traces cannot be exported.
    #[error(transparent)]
    Otlp(#[from] OtlpError),
    /// The threads for sessions and votes cannot be started.
    #[error("cannot start a thread: {0}; raise the limit of processes")]
    Threads(std::io::Error),
    /// A metric's name is already used.
    #[error(transparent)]
    Metrics(#[from] prometheus::Error),
    /// A super-node's disk failed.
    #[error("the disk of this super-node failed: {reason}")]
    Disk {
        /// The refused write.
        reason: String,
    },
    /// A task of the member has failed.
    #[error(
        "a background task died, see the log; the member stopped instead of running without it"
    )]
    Died,
}

impl NodeError {
    /// Whether the configuration is at fault, not the machine.
    pub fn is_configuration(&self) -> bool {
        matches!(self, Self::Identity(error) if error.is_configuration())
    }
}

/// A running member, in either role.
struct RunningMember {
    config: Config,
    /// The description of this member that other members receive.
    info: v1::NodeInfo,
    /// Distinguishes this member from its clones.
    instance: u64,
    /// The part of the status that does not change.
    base: StatusDocument,
    metrics: Metrics,
    certificates: CertificateMetrics,
    certificate_problems: certificates::CertificateProblems,
    mode: ModeMetrics,
    /// Refused calls of other members, counted and logged.
    refusals: RefusalRecorder,
    history: Arc<HistoryWriter>,
    ready: watch::Sender<Readiness>,
    /// Set once the role has started.
    status: watch::Sender<Arc<dyn Fn() -> StatusDocument + Send + Sync>>,
    /// The super-node of this process, while it runs.
    super_node: watch::Sender<Weak<SuperNode>>,
    /// Set once the role can answer control calls.
    control: watch::Sender<Option<Arc<ControlRouter>>>,
    /// Set once a node has loaded its sites.
    sites: watch::Sender<Option<Arc<Current<Sites>>>>,
    tokens: Arc<Current<Tokens>>,
    signals: Signals,
}

/// Runs a member until `signals` stop it. `tokens` are those of control calls, and can be replaced.
///
/// # Errors
/// When it cannot start, or one of its tasks fails.
pub async fn run(
    mut config: Config,
    tokens: Arc<Current<Tokens>>,
    signals: Signals,
) -> Result<(), NodeError> {
    open_files::raise_limit(&config);
    if let Some(file) = config.node.zone_file.as_ref()
        && config.node.zone.is_empty()
    {
        config.node.zone = wait_for_zone(file).await;
    }
    // Listeners are bound before anything on disk is touched.
    let admin = listen("admin.listen", config.admin.listen)?;
    let cluster = listen("cluster.listen", config.cluster.listen)?;
    let edge_listeners = bind_edge_listeners(&config)?;
    let claim = ConfiguredIdentity {
        cluster_id: &config.cluster.id,
        name: &config.node.name,
        role: config.node.role,
    };
    let identity = Identity::open(&config.node.data_dir, claim)?;
    let running = RunningMember::new(config, identity.node_id, tokens, signals)?;
    let RunningMember { config, metrics, signals, .. } = &running;
    running.check_not_cloned().await?;
    let admin = running.serve_admin(admin)?;
    let telemetry = running.export_spans()?;
    let watchers = Tasks::new();
    let watching = disk::watch(config.node.data_dir.clone(), DiskMetrics::new(metrics)?);
    watchers.spawn_until_stopped("disk", watching);
    if let Some(tls) = &config.admin.tls {
        let following = certificates::follow_served("admin", tls, &running);
        watchers.spawn_until_stopped("admin-certificate", following);
    }
    tracing::info!(name = config.node.name, role = config.node.role.name(), "starting");
    let stop = signals.stop.clone().cancelled_owned();
    let ended = match &config.cache {
        Some(cache) => cache::run(&running, cache, cluster, edge_listeners, stop).await,
        None => tier::run(&running, cluster, stop).await,
    };
    if let Some(telemetry) = telemetry {
        telemetry.stop().await;
    }
    watchers.shutdown(WATCHERS_DEADLINE).await;
    admin.stop();
    tracing::info!("stopped");
    ended
}

/// Binds a listener; `key` is the configuration key of its address, for errors.
fn listen(key: &'static str, address: SocketAddr) -> Result<TcpListener, NodeError> {
    let bound = shoal_base::listeners::bind(address);
    bound.map_err(|source| NodeError::Listen { key, address, source })
}

/// The listeners for clients, which only caching members have.
fn bind_edge_listeners(config: &Config) -> Result<Vec<ClientListener>, NodeError> {
    let Some(CacheConfig { edge, .. }) = &config.cache else { return Ok(Vec::new()) };
    let mut listeners = vec![ClientListener::from(listen("edge.listen", edge.listen)?)];
    if let Some(tls) = &edge.tls {
        let listener = listen("edge.tls.listen", tls.listen)?;
        listeners.push(ClientListener { listener, tls: Some(tls.certificate.clone()) });
    }
    Ok(listeners)
}

impl RunningMember {
    fn new(
        config: Config,
        id: NodeId,
        tokens: Arc<Current<Tokens>>,
        signals: Signals,
    ) -> Result<Self, NodeError> {
        let metrics = Metrics::new()?;
        let labels = [config.node.role.name(), VERSION, &config.node.zone];
        MemberMetrics::new(&metrics)?.info.with_label_values(&labels).set(1);
        let info = build_node_info(&config, id);
        let instance = facts::compute_instance(&config.node.data_dir);
        let instance = instance.map_err(IdentityError::Random)?;
        let base = StatusDocument {
            cluster_id: config.cluster.id.to_string(),
            name: info.name.clone(),
            node_id: id.to_string(),
            role: config.node.role.initial_role().name().to_owned(),
            version: info.version.clone(),
            ..StatusDocument::default()
        };
        let starting = Readiness { ready: false, reason: "starting".to_owned() };
        let first = base.clone();
        let sealer = config.cache.as_ref().map(|cache| Sealer::new(cache.secret.as_bytes()));
        Ok(Self {
            history: HistoryWriter::new(info.name.clone(), sealer, &config.node.data_dir),
            config,
            info,
            instance,
            base,
            certificates: CertificateMetrics::new(&metrics)?,
            certificate_problems: certificates::CertificateProblems::default(),
            mode: ModeMetrics::new(&metrics)?,
            refusals: RefusalRecorder::new(RefusalMetrics::new(&metrics)?),
            metrics,
            ready: watch::Sender::new(starting),
            status: watch::Sender::new(Arc::new(move || first.clone())),
            control: watch::Sender::new(None),
            sites: watch::Sender::new(None),
            super_node: watch::Sender::default(),
            tokens,
            signals,
        })
    }

    fn serve_admin(&self, listener: TcpListener) -> Result<AdminHandle, NodeError> {
        let status = self.status.subscribe();
        let super_node = self.super_node.subscribe();
        let log_disk = move || Some(super_node.borrow().upgrade()?.disk_health().into());
        let super_node = self.super_node.subscribe();
        let list_forgotten =
            move || Some(super_node.borrow().upgrade()?.list_forgotten_witnesses());
        let super_node = self.super_node.subscribe();
        let list_blockers = move || super_node.borrow().upgrade()?.list_purge_blockers();
        let certificate_problems = self.certificate_problems.clone();
        let security = self.config.cluster.security.clone();
        let state = AdminState {
            log_disk: Arc::new(log_disk.clone()),
            metrics: self.metrics.clone(),
            ready: self.ready.subscribe(),
            status: Arc::new(move || {
                let role_status = status.borrow().clone();
                StatusDocument {
                    events: events::recent(),
                    log_disk: log_disk(),
                    forgotten_nodes: list_forgotten().unwrap_or_default(),
                    purge_blockers: list_blockers(),
                    certificate_problems: certificate_problems.list(),
                    certificate_warning: security.expiry_warning(certificates::now()),
                    time_ms: Some(clock::wall_ms()),
                    ..role_status()
                }
            }),
            control: self.control.subscribe(),
            sites: self.sites.subscribe(),
            tokens: self.tokens.clone(),
            calls: AdminMetrics::new(&self.metrics)?,
            tls: self.config.admin.tls.clone(),
            trust: self.config.admin.trust.clone(),
        };
        let address = self.config.admin.listen;
        let failed = |source| NodeError::Listen { key: "admin.listen", address, source };
        let listener = listener.into_std().map_err(failed)?;
        admin::start(listener, state).map_err(failed)
    }

    /// Exports spans to the collector, if one is configured.
    fn export_spans(&self) -> Result<Option<Telemetry>, NodeError> {
        let metrics = TelemetryMetrics::new(&self.metrics)?;
        let Some(otlp) = &self.config.otlp else { return Ok(None) };
        let Config { node, cluster, .. } = &self.config;
        Ok(Some(Telemetry::start(
            otlp,
            node.name.clone(),
            cluster.id.to_string(),
            VERSION,
            metrics,
        )?))
    }

    /// Serves other members, by gRPC and by lanes, and reloads this member's certificate until
    /// `tasks` stop. Refused certificates are reported while `is_alone` is true.
    fn serve_members(
        &self,
        router: MemberRouter,
        listener: TcpListener,
        lanes: Option<Arc<dyn ServesLanes>>,
        is_alone: impl Fn() -> bool + Send + Sync + 'static,
        tasks: &Tasks,
    ) {
        let security = &self.config.cluster.security;
        let refusals = self.refusals.clone();
        let acceptor =
            rpc::ClusterListener::new(listener, security, lanes, refusals).with_control(tasks);
        let facts = facts::service(self.info.name.clone(), self.instance, sites::find_unreadable);
        let router = router.add_service(facts);
        let stopped = tasks.token();
        tasks.spawn("cluster-listener", async move {
            if let Err(error) = rpc::serve_at(router, acceptor, stopped, CALLS_GRACE).await {
                tracing::error!(%error, "the cluster listener failed");
            }
        });
        tasks.spawn_until_stopped("certificates", certificates::follow_member(self));
        tasks.spawn_until_stopped("refusals", certificates::report_refusals(self, is_alone));
    }

    /// Checks that the data of a super-node is not a copy of a running one's.
    async fn check_not_cloned(&self) -> Result<(), NodeError> {
        let config = self.super_config();
        if !supernode::raft::has_history(&config.dir.join("raft")) {
            return Ok(());
        }
        let channels = rpc::Channels::new(self.config.cluster.security.clone());
        let checked = supernode::check_not_cloned(&config, &channels, self.instance).await;
        Ok(checked.map_err(|refusal| IdentityError::Mismatch(refusal.message))?)
    }

    /// The configuration of the super-node in this process.
    fn super_config(&self) -> SuperConfig {
        let cluster = &self.config.cluster;
        SuperConfig {
            cluster_id: cluster.id.clone(),
            me: v1::NodeInfo { role: v1::Role::Super.into(), ..self.info.clone() },
            dir: self.config.node.data_dir.clone(),
            bootstrap: cluster.bootstrap,
            replaces_lost: cluster.replace_lost_tier,
            lost_us: cluster.lost_tier,
            seeds: cluster.super_nodes.clone(),
            timing: Timing::default(),
            wanted: cluster.selection,
        }
    }

    fn set_ready(&self, ready: bool, reason: &str) {
        let now = Readiness { ready, reason: reason.to_owned() };
        self.ready.send_if_modified(|before| std::mem::replace(before, now.clone()) != now);
    }

    /// Enables these control calls.
    fn set_control(&self, control: ControlRouter) {
        self.control.send_replace(Some(Arc::new(control.with_list())));
    }

    /// Sets the function that adds the changing fields to the status.
    fn set_status(
        &self,
        complete: impl Fn(StatusDocument) -> StatusDocument + Send + Sync + 'static,
    ) {
        let base = self.base.clone();
        self.status.send_replace(Arc::new(move || complete(base.clone())));
    }
}

fn build_node_info(config: &Config, id: NodeId) -> v1::NodeInfo {
    let edge = config.cache.as_ref().map(|cache| config.address(cache.edge.listen));
    // Plain HTTP addresses have no scheme, so that members without HTTPS support can use them.
    let scheme = if config.admin.tls.is_some() { "https://" } else { "" };
    v1::NodeInfo {
        node_id: id.0,
        name: config.node.name.clone(),
        role: v1::Role::from(config.node.role.initial_role()).into(),
        cluster_address: config.address(config.cluster.listen),
        edge_address: edge.unwrap_or_default(),
        admin_address: format!("{scheme}{}", config.address(config.admin.listen)),
        zone: config.node.zone.clone(),
        version: build_version(),
        auto: config.node.role == ConfiguredRole::Auto,
        draining: false,
    }
}
