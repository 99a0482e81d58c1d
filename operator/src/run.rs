//! Starts the operator's components (CRD check, lease, controllers and listener) and shuts them down.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use kube::api::{ApiResource, DynamicObject, ListParams};
use kube::{Api, Client};
use shoal_base::signals::Signals;
use shoal_base::tasks::Tasks;
use strum::VariantNames;
use tokio::sync::watch;

use crate::context::Context;
use crate::control::ADMIN_PORT;
use crate::crd::{
    CacheCluster, CacheMember, CachePin, CachePool, CachePrefetch, CachePurge, CacheSite,
};
use crate::health::{self, Readiness};
use crate::lease::{Election, RENEW_INTERVAL};
use crate::metrics::OperatorMetrics;
use crate::observe::workloads::WorkloadCache;
use crate::plan::Op;
use crate::reconcile::startup_taints::remove_startup_taints;
use crate::resources::platform::Platform;
use crate::{clock, controller};

/// The default name of the lease, which all operators of version 0.1.0 share.
const LEASE: &str = "shoal-operator";
/// Interval between two checks of the CRDs.
const CRD_CHECK_INTERVAL: Duration = Duration::from_secs(10);
/// Timeout for all tasks to end.
const STOP_GRACE: Duration = Duration::from_secs(10);

/// How the operator runs.
#[derive(clap::Args, Debug)]
pub struct OperatorOptions {
    /// Address for /livez, /readyz and /metrics
    #[arg(long, env = "SHOAL_OPERATOR_LISTEN", default_value = "0.0.0.0:8081")]
    listen: SocketAddr,
    /// Namespaces to manage, separated by commas; all by default
    #[arg(long, env = "SHOAL_OPERATOR_NAMESPACES", value_delimiter = ',')]
    namespaces: Vec<String>,
    /// Namespaces whose images a cluster's pinImages may pin, separated by commas, or *; none by
    /// default
    #[arg(long, env = "SHOAL_OPERATOR_PIN_NAMESPACES", value_delimiter = ',')]
    pin_namespaces: Vec<String>,
    /// Namespace of the operators' lease
    #[arg(long, env = "POD_NAMESPACE", default_value = "default")]
    lease_namespace: String,
    /// Name of the lease; operators for different namespaces need one each
    #[arg(long, env = "SHOAL_OPERATOR_LEASE", default_value = LEASE)]
    lease: String,
    /// Name that distinguishes this operator from others; random by default
    #[arg(long, env = "POD_NAME")]
    identity: Option<String>,
    /// Port of the members' admin listeners
    #[arg(long, env = "SHOAL_OPERATOR_ADMIN_PORT", default_value_t = ADMIN_PORT, hide = true)]
    admin_port: u16,
    /// The pod's own address; it determines whether members must listen on IPv6
    #[arg(long, env = "POD_IP", hide = true)]
    pod_ip: Option<IpAddr>,
    /// All addresses of the pod; with two, members listen on both families
    #[arg(long, env = "POD_IPS", value_delimiter = ',', hide = true)]
    pod_ips: Vec<IpAddr>,
    /// Remove the taint shoal.dev/starting from a Kubernetes node once its node is ready, or after this many seconds
    #[arg(long, env = "SHOAL_OPERATOR_STARTUP_TAINT_TIMEOUT", value_name = "SECONDS")]
    startup_taint_timeout: Option<u32>,
}

/// Why the operator ended.
#[derive(Debug, thiserror::Error)]
pub enum RunError {
    /// The API server cannot be reached.
    #[error("no API server: {0}; run it in a pod with a service account, or set KUBECONFIG")]
    Client(#[from] kube::Error),
    /// The operating system refused something.
    #[error("{what}: {source}")]
    System {
        /// What it refused.
        what: &'static str,
        /// Its error.
        source: std::io::Error,
    },
    /// The metrics cannot be registered.
    #[error("metrics: {0}")]
    Metrics(#[from] prometheus::Error),
    /// Another operator may have the lease now.
    #[error("the lease was lost; another operator may act now")]
    LostLease,
    /// A task ended unexpectedly.
    #[error("a task of the operator ended unexpectedly; see the log")]
    Ended,
}

/// Runs the operator until it receives a signal, loses the lease, or one of its tasks ends.
///
/// # Errors
/// When the operator cannot start, loses the lease, or one of its tasks ends.
pub async fn run(mut options: OperatorOptions) -> Result<(), RunError> {
    let system = |what: &'static str| move |source| RunError::System { what, source };
    let tasks = Tasks::new();
    let signals = Signals::listen(&tasks).map_err(system("signals"))?;
    let metrics = OperatorMetrics::new(crate::versions::VERSION)?;
    for step in Op::VARIANTS {
        metrics.steps.with_label_values(&[step]);
    }
    let ipv6 = options.pod_ip.is_some_and(|ip| ip.is_ipv6());
    if ipv6 && options.listen.ip() == Ipv4Addr::UNSPECIFIED {
        options.listen.set_ip(Ipv6Addr::UNSPECIFIED.into());
    }
    options.namespaces.retain(|name| !name.is_empty());
    // Process ids are the same in all containers, and two operators with one name would both act.
    let identity = options.identity.take().map_or_else(clock::random_suffix, Ok);
    let identity = identity.map_err(system("cannot draw a random identity"))?;
    let (readiness, mut ready) = watch::channel(Some("starting".to_owned()));
    let listening = health::serve(&tasks, options.listen, metrics.clone(), ready.clone()).await;
    let address = listening.map_err(system("the operator's listener"))?;
    tracing::info!(%address, identity, "listening");
    let client = Client::try_default().await?;
    let definitions =
        watch_crds(client.clone(), options.namespaces.clone(), metrics.clone(), readiness);
    tasks.spawn_until_stopped("definitions", definitions);
    let mut election =
        Election::new(client.clone(), &options.lease_namespace, &options.lease, &identity);
    let acting = async {
        let _ = ready.wait_for(Option::is_none).await;
        if !become_leader(&client, &options, &mut election).await {
            return RunError::LostLease;
        }
        metrics.leading.set(1);
        tracing::info!(identity, lease = options.lease, "leading");
        let platform = Platform {
            assigns_users: assigns_users(&client).await,
            ipv6,
            dual_stack: options.pod_ips.len() > 1,
        };
        let port = options.admin_port;
        let identity = identity.clone();
        let mut context = Context::new(client.clone(), metrics.clone(), port, platform, identity);
        context.workloads = WorkloadCache::start(&tasks, &client, options.pin_namespaces.clone());
        context.dns_domain = crate::reconcile::publication::read_dns_domain();
        let context = Arc::new(context);
        if let Some(timeout_s) = options.startup_taint_timeout {
            tasks.spawn_until_stopped(
                "taints",
                remove_startup_taints(Arc::clone(&context), options.namespaces.clone(), timeout_s),
            );
        }
        controller::start(&tasks, &context, &options.namespaces);
        while election.acquire_or_renew().await {
            tokio::time::sleep(RENEW_INTERVAL).await;
        }
        RunError::LostLease
    };
    let ended = tokio::select! {
        () = signals.stop.cancelled() => Ok(()),
        () = tasks.stopped() => Err(RunError::Ended),
        error = acting => Err(error),
    };
    metrics.leading.set(0);
    // All tasks must end before the lease is released to another operator.
    if !tasks.shutdown(STOP_GRACE).await {
        tracing::warn!("some tasks did not end in time");
    }
    if ended.is_ok() {
        election.release().await;
    }
    ended
}

/// Checks the CRDs periodically, and publishes whether the operator is ready.
async fn watch_crds(
    client: Client,
    namespaces: Vec<String>,
    metrics: OperatorMetrics,
    readiness: watch::Sender<Readiness>,
) {
    let mut logged = None;
    loop {
        let why = match find_missing_crds(&client, namespaces.first()).await {
            Ok(missing) if missing.is_empty() => None,
            Ok(missing) => Some(format!(
                "the API server has no {}; apply deploy/crds, or let the chart do it",
                missing.join(", ")
            )),
            Err(error) => Some(format!("cannot check the API server's CRDs: {error}")),
        };
        metrics.definitions.set(i64::from(why.is_none()));
        if let Some(why) = why.as_ref().filter(|why| readiness.borrow().as_ref() != Some(*why)) {
            tracing::warn!(why, "not ready");
        }
        let _ = readiness.send(why);
        let obstacle = find_pin_obstacle(&client, namespaces.first()).await;
        if let Some(why) = obstacle
            && obstacle != logged
        {
            tracing::warn!(why, "CachePins are ignored");
        }
        logged = obstacle;
        tokio::time::sleep(CRD_CHECK_INTERVAL).await;
    }
}

async fn probe_kind(
    client: &Client,
    namespace: Option<&String>,
    kind: &ApiResource,
) -> Result<(), kube::Error> {
    let api: Api<DynamicObject> = match namespace {
        Some(namespace) => Api::namespaced_with(client.clone(), namespace, kind),
        None => Api::all_with(client.clone(), kind),
    };
    api.list_metadata(&ListParams::default().limit(1)).await.map(drop)
}

/// What the operator lacks for CachePins. Earlier charts have neither their CRD nor the permission,
/// and everything else works without them.
async fn find_pin_obstacle(client: &Client, namespace: Option<&String>) -> Option<&'static str> {
    match probe_kind(client, namespace, &ApiResource::erase::<CachePin>(&())).await {
        Err(kube::Error::Api(status)) if status.code == 403 => Some(
            "the operator may not list cachepins; upgrade Shoal's chart, or give the operator the \
             roles of its chart",
        ),
        Err(kube::Error::Api(status)) if status.code == 404 => {
            Some("the API server has no CachePin; apply deploy/crds, or let the chart do it")
        }
        _ => None,
    }
}

/// The required kinds that the API server does not serve yet.
async fn find_missing_crds(
    client: &Client,
    namespace: Option<&String>,
) -> Result<Vec<String>, kube::Error> {
    let mut missing = Vec::new();
    for kind in [
        ApiResource::erase::<CacheCluster>(&()),
        ApiResource::erase::<CachePool>(&()),
        ApiResource::erase::<CacheMember>(&()),
        ApiResource::erase::<CacheSite>(&()),
        ApiResource::erase::<CachePurge>(&()),
        ApiResource::erase::<CachePrefetch>(&()),
    ] {
        match probe_kind(client, namespace, &kind).await {
            Err(kube::Error::Api(status)) if status.code == 404 => missing.push(kind.kind),
            served => served?,
        }
    }
    Ok(missing)
}

/// Waits for the lease; returns false if it was lost again. Also waits for the shared lease of
/// version 0.1.0, which an older operator may still hold.
async fn become_leader(
    client: &Client,
    options: &OperatorOptions,
    election: &mut Election,
) -> bool {
    while !election.acquire_or_renew().await {
        tokio::time::sleep(RENEW_INTERVAL).await;
    }
    let prefix = format!("{}-", options.lease);
    let mut former = Election::new(client.clone(), &options.lease_namespace, LEASE, "");
    while options.lease != LEASE && former.is_held_by(&prefix).await {
        tokio::time::sleep(RENEW_INTERVAL).await;
        if !election.acquire_or_renew().await {
            return false;
        }
    }
    true
}

/// Whether the API server is OpenShift's, which refuses pods that set their own user id.
async fn assigns_users(client: &Client) -> bool {
    match client.list_api_groups().await {
        Ok(all) => all.groups.iter().any(|group| group.name == "security.openshift.io"),
        Err(error) => {
            tracing::warn!(%error, "cannot list API groups; assuming this is not OpenShift");
            false
        }
    }
}
