//! Watches, queues and retries: decides when an object is reconciled. `reconcile` decides how.
//!
//! Invariants: an object that cannot be parsed is skipped and blocks no other; an object that fails is
//! retried with backoff; nothing runs before the required CRDs exist, or without the lease. A missing
//! CRD or permission for CachePins blocks only the CachePin controller.

use std::fmt::Debug;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::sync::Arc;
use std::time::Duration;

use futures::{Stream, StreamExt, TryStreamExt, stream};
use k8s_openapi::NamespaceResourceScope;
use k8s_openapi::api::apps::v1::{DaemonSet, Deployment};
use k8s_openapi::api::core::v1::Pod;
use kube::core::DeserializeGuard;
use kube::runtime::controller::{self as queue, Action, Config, Controller};
use kube::runtime::events::EventType;
use kube::runtime::reflector::{self, ObjectRef, Store};
use kube::runtime::{WatchStreamExt, applier, watcher};
use kube::{Api, Client, Resource, ResourceExt};
use shoal_base::tasks::Tasks;

use crate::apply::Writable;
use crate::clock::unix_s;
use crate::context::{Context, Error, Result};
use crate::crd::{CacheCluster, CacheMember, CachePin, CachePool, CacheSite};
use crate::reconcile::{cluster, failures, findings, listed, pin, pool, run, site};
use crate::resources::names;

/// Changes within this time are handled together.
const DEBOUNCE: Duration = Duration::from_millis(200);
/// Objects of a kind that are reconciled at a time.
const CONCURRENCY: u16 = 4;
/// After a success that follows a failure, the object is reconciled again after this delay, to
/// clear the reported failure.
const RECOVERED_WAIT: Duration = Duration::from_secs(1);
/// A cluster counts as new up to this age, in seconds.
const NEW_CLUSTER_AGE_S_MAX: i64 = 600;
/// Deployments are not cached, but each page of their list is held in memory.
const DEPLOYMENTS_PER_PAGE: u32 = 100;
/// Wait before an object that cannot be parsed is read again.
const UNREADABLE_WAIT: Duration = Duration::from_secs(300);

type Guarded<K> = Api<DeserializeGuard<K>>;

fn scope<K>(client: &Client, namespace: Option<&String>) -> Api<K>
where
    K: Resource<DynamicType = (), Scope = NamespaceResourceScope>,
{
    match namespace {
        Some(namespace) => Api::namespaced(client.clone(), namespace),
        None => Api::all(client.clone()),
    }
}

fn controller<K>(client: &Client, namespace: Option<&String>) -> Controller<DeserializeGuard<K>>
where
    K: Writable + Send + Sync + 'static,
{
    Controller::new(scope(client, namespace), watcher::Config::default()).with_config(config())
}

fn config() -> Config {
    Config::default().debounce(DEBOUNCE).concurrency(CONCURRENCY)
}

/// Starts the controllers of all kinds for these namespaces, or for all if there are none.
pub fn start(tasks: &Tasks, context: &Arc<Context>, namespaces: &[String]) {
    tasks.spawn_until_stopped("machines", context.machines.clone().run(context.client.clone()));
    if namespaces.is_empty() {
        start_in(tasks, context, None);
    }
    namespaces.iter().for_each(|namespace| start_in(tasks, context, Some(namespace)));
}

fn start_in(tasks: &Tasks, context: &Arc<Context>, namespace: Option<&String>) {
    // This comes first, because all controllers read the pods that it watches.
    start_pools(tasks, context, namespace);
    let client = &context.client;
    let all = watcher::Config::default;
    let supers = all().labels(&format!("{}={}", names::ROLE, names::SUPER));

    let sites: Guarded<CacheSite> = scope(client, namespace);
    let pools: Guarded<CachePool> = scope(client, namespace);
    let clusters = controller::<CacheCluster>(client, namespace)
        .owns(scope::<CacheMember>(client, namespace), all())
        .watches(scope::<Pod>(client, namespace), supers, |pod| {
            Some(ObjectRef::new(pod.labels().get(names::CLUSTER)?).within(&pod.namespace()?))
        })
        // A pool without a ready node may end the cluster's Ready. The cluster then polls for nodes.
        .watches(pools, all(), |pool| {
            let pool = pool.0.ok()?;
            let cluster = ObjectRef::new(&pool.spec.cluster_ref.name).within(&pool.namespace()?);
            (pool.status?.ready_replicas == 0).then_some(cluster)
        })
        // The cluster removes the site of a deleted CacheSite.
        .watches(sites, all(), |site| {
            let (namespace, cluster) = listed::cluster_ref(site.0.as_ref().ok()?);
            Some(ObjectRef::new(cluster).within(&namespace))
        });
    drive(tasks, context, "CacheCluster", clusters, cluster::reconcile);

    let sites = controller::<CacheSite>(client, namespace);
    let known = sites.store();
    let clusters: Guarded<CacheCluster> = scope(client, namespace);
    let sites = sites.watches(clusters, all(), move |cluster| {
        // A new cluster gets its sites at once, even if they were applied to an earlier cluster of
        // the same name.
        let created_s = cluster.creation_timestamp().map_or(0, |at| at.0.as_second());
        let is_new = unix_s().saturating_sub(created_s) < NEW_CLUSTER_AGE_S_MAX;
        let own = (names::namespace(&cluster), cluster.name_any());
        let Ok(cluster) = cluster.0 else { return Vec::new() };
        // Sites depend on `trustedProxies`.
        let observed = cluster.status.as_ref().and_then(|status| status.observed_generation);
        let is_edited = observed != cluster.metadata.generation;
        matching(&known, |site| {
            listed::cluster_ref(site) == (own.0.clone(), &*own.1)
                && (is_new || is_edited || findings::is_outdated(&cluster, site))
        })
    });
    let known = sites.store();
    let deployments = scope::<Deployment>(client, namespace);
    let sites = sites.watches(deployments, all().page_size(DEPLOYMENTS_PER_PAGE), move |it| {
        matching(&known, |site| {
            site.metadata.namespace == it.metadata.namespace
                && site.spec.deployment == it.metadata.name
        })
    });
    drive(tasks, context, "CacheSite", sites, site::reconcile);
    drive(tasks, context, "CachePurge", controller(client, namespace), run::purge);
    drive(tasks, context, "CachePrefetch", controller(client, namespace), run::prefetch);
    let pins = controller::<CachePin>(client, namespace);
    context.pins.add_watch(pins.store());
    drive(tasks, context, "CachePin", pins, pin::reconcile);
}

/// Starts the controller of pools. It is assembled here, because a `Controller` would watch the
/// pods a second time, and would not run while thousands of them keep changing.
fn start_pools(tasks: &Tasks, context: &Arc<Context>, namespace: Option<&String>) {
    const KIND: &str = "CachePool";
    let client = &context.client;
    let all = watcher::Config::default;
    let pods = context.pods.add_watch(namespace);
    tasks.spawn_until_stopped("pods", Arc::clone(&pods).run(scope(client, namespace)));
    let by_pods =
        pods.changed_pools().map(|(space, name)| Ok(ObjectRef::new(&name).within(&space)));

    let (store, writer) = reflector::store();
    let pools: Guarded<CachePool> = scope(client, namespace);
    let pools = watcher(pools, all()).default_backoff().reflect(writer).applied_objects();
    let by_spec = pools.map_ok(|pool| ObjectRef::from_obj(&pool));

    let known = store.clone();
    let clusters: Guarded<CacheCluster> = scope(client, namespace);
    let clusters = watcher(clusters, all()).default_backoff().touched_objects();
    let by_cluster = clusters.map_ok(move |cluster| {
        let own = matching(&known, |pool: &CachePool| {
            pool.namespace() == cluster.namespace()
                && pool.spec.cluster_ref.name == cluster.name_any()
        });
        stream::iter(own.into_iter().map(Ok::<_, watcher::Error>))
    });
    let sets = watcher(scope::<DaemonSet>(client, namespace), all().labels(names::POOL));
    let by_set = sets
        .default_backoff()
        .touched_objects()
        .predicate_filter(hash_plan_inputs, Default::default());
    let by_set = by_set.map_ok(|set| {
        ObjectRef::new(set.labels().get(names::POOL).map_or("", String::as_str))
            .within(&names::namespace(&set))
    });
    let known = store.clone();
    let by_machines = context
        .machines
        .changes()
        .flat_map(move |()| stream::iter(matching(&known, |_| true)).map(Ok));
    let triggers = stream::select_all([
        by_pods.boxed(),
        by_set.boxed(),
        by_machines.boxed(),
        by_spec.boxed(),
        by_cluster.try_flatten().boxed(),
    ]);
    let outcomes = applier(
        |pool, context| Box::pin(reconcile_with_backoff(KIND, pool, context, pool::reconcile)),
        |pool, error, context| retry(KIND, &pool, error, &context),
        Arc::clone(context),
        store,
        triggers,
        config(),
    );
    spawn(tasks, context, KIND, outcomes);
}

/// Hashes a DaemonSet's generations and desired pod count. Changes of single pods do not affect the
/// hash.
fn hash_plan_inputs(set: &DaemonSet) -> Option<u64> {
    let counted =
        set.status.as_ref().map(|it| (it.observed_generation, it.desired_number_scheduled));
    Some(BuildHasherDefault::<DefaultHasher>::new().hash_one((set.metadata.generation, counted)))
}

/// Returns the cached objects that match `predicate`.
fn matching<K: Writable>(
    known: &Store<DeserializeGuard<K>>,
    predicate: impl Fn(&K) -> bool,
) -> Vec<ObjectRef<DeserializeGuard<K>>> {
    let all = known.state().into_iter().filter(|object| object.0.as_ref().is_ok_and(&predicate));
    all.map(|object| ObjectRef::from_obj(&*object)).collect()
}

/// Runs a kind's controller until the tasks are stopped.
fn drive<K, F, Fut>(
    tasks: &Tasks,
    context: &Arc<Context>,
    kind: &'static str,
    controller: Controller<DeserializeGuard<K>>,
    reconcile: F,
) where
    K: Writable + Debug + Send + Sync + 'static,
    F: Fn(Arc<K>, Arc<Context>) -> Fut + Clone + Send + Sync + 'static,
    Fut: Future<Output = Result<Action>> + Send + 'static,
{
    let outcomes = controller.run(
        move |object, context| reconcile_with_backoff(kind, object, context, reconcile.clone()),
        move |object, error, context| retry(kind, &object, error, &context),
        Arc::clone(context),
    );
    spawn(tasks, context, kind, outcomes);
}

/// Logs a failed reconciliation, and returns when to try again.
fn retry<K: Writable>(
    kind: &'static str,
    object: &DeserializeGuard<K>,
    error: &Error,
    context: &Context,
) -> Action {
    context.metrics.failures.with_label_values(&[kind]).inc();
    let wait = object.0.as_ref().ok().and_then(|object| context.remaining_backoff(object, ""));
    tracing::warn!(kind, name = object.name_any(), %error, ?wait, "reconciliation failed; will retry");
    Action::requeue(wait.unwrap_or_default())
}

/// Polls a controller in a task, and forgets the objects that it no longer finds.
fn spawn<T>(
    tasks: &Tasks,
    context: &Arc<Context>,
    kind: &'static str,
    outcomes: impl Stream<Item = Result<T, queue::Error<Error, watcher::Error>>> + Send + 'static,
) {
    let context = Arc::clone(context);
    let finished = outcomes.for_each(move |done| {
        if let Err(queue::Error::ObjectNotFound(gone)) = &done {
            context.forget(kind, gone.namespace.as_deref().unwrap_or_default(), &gone.name);
        }
        if let Err(error) = done {
            tracing::debug!(kind, %error, "controller queue error");
        }
        std::future::ready(())
    });
    tasks.spawn_until_stopped(kind, finished);
}

async fn reconcile_with_backoff<K, F, Fut>(
    kind: &'static str,
    object: Arc<DeserializeGuard<K>>,
    context: Arc<Context>,
    reconcile: F,
) -> Result<Action>
where
    K: Writable,
    F: Fn(Arc<K>, Arc<Context>) -> Fut,
    Fut: Future<Output = Result<Action>>,
{
    let object = match &object.0 {
        Ok(object) => object,
        Err(invalid) => {
            context.metrics.unreadable.with_label_values(&[kind]).inc();
            let name = invalid.metadata.name.as_deref().unwrap_or_default();
            tracing::warn!(kind, name, error = invalid.error, "an object cannot be read");
            return Ok(Action::requeue(UNREADABLE_WAIT));
        }
    };
    if let Some(left) = context.remaining_backoff(object, "") {
        return Ok(Action::requeue(left));
    }
    let namespace = names::namespace(object);
    let name = object.name_any();
    context.metrics.set_started(kind, &namespace, &name, Some(unix_s()));
    let done = Box::pin(reconcile(Arc::new(object.clone()), Arc::clone(&context))).await;
    context.metrics.set_started(kind, &namespace, &name, None);
    match &done {
        Ok(_) => {
            context.metrics.reconciles.with_label_values(&[kind]).inc();
            if context.record_success(object, "") {
                return Ok(Action::requeue(RECOVERED_WAIT));
            }
        }
        Err(error) => {
            let why = failures::condition_reason(error);
            context.record_failure(object, "", why.clone());
            context.event(object, EventType::Warning, "Failed", &error.to_string()).await;
            if let Some(why) = why {
                failures::report(&context, object, why).await;
            }
        }
    }
    done
}
