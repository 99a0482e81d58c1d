//! Makes a deployment purge of a CacheSite after each rollout of the Deployment that it names.
//!
//! Invariant: the site's status records a rollout only after its purge has succeeded. So the operator
//! may be down during a rollout, and at worst repeats a purge. A rollback is a new revision too.

use std::time::Duration;

use http::Method;
use k8s_openapi::api::apps::v1::Deployment;
use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt;
use kube::api::ListParams;
use kube::core::Selector;
use kube::runtime::events::EventType;
use serde_json::json;
use shoal_base::health::format_names;

use super::{call_nodes, listed};
use crate::clock::unix_s;
use crate::context::{Context, Error, KubeResultExt, Result};
use crate::control::documents::PurgeResponseBody;
use crate::crd::{CacheCluster, CacheSite};
use crate::plan::rollout::{DeploymentFacts, OriginPod, list_old_pods};
use crate::status::{ConditionUpdate, condition_update};

const CONDITION: &str = "Deployed";
const REVISION: &str = "deployment.kubernetes.io/revision";
const TEMPLATE: &str = "pod-template-hash";
/// The poll interval while old pods stop, and during a switch. Neither changes the Deployment, which is
/// watched.
const POLL_WAIT: Duration = Duration::from_secs(1);
/// The delay after a failure.
const RETRY_WAIT: Duration = Duration::from_secs(5);

/// The reason of the condition while a new Deployment's Service may still lead to the previous one.
const SWITCHING: &str = "Switching";
/// How long that lasts, in seconds. kube-proxy applies a changed selector late, and nothing reports when.
/// The previous Deployment's pods still run, so an earlier purge would store their pages again.
const SWITCH_S: i64 = 10;

/// The condition Deployed, and when to look again although the Deployment has not changed.
type RolloutState = (ConditionUpdate, Option<Duration>);

/// Purges `site` if a rollout of the Deployment `name` has ended that is not `purged` yet.
pub(super) async fn follow(
    context: &Context,
    cluster: &CacheCluster,
    site: &CacheSite,
    name: &str,
    purged: &mut Option<String>,
) -> RolloutState {
    purge_if_ended(context, cluster, site, name, purged).await.unwrap_or_else(|error| {
        (condition_update(CONDITION, false, "Retrying", error.to_string()), Some(RETRY_WAIT))
    })
}

async fn purge_if_ended(
    context: &Context,
    cluster: &CacheCluster,
    site: &CacheSite,
    name: &str,
    purged: &mut Option<String>,
) -> Result<RolloutState> {
    let waiting = |reason, message: String| condition_update(CONDITION, false, reason, message);
    let found =
        context.api::<Deployment>(site).get_opt(name).await.during("read the Deployment")?;
    let Some(deployment) = found else {
        let remedy =
            format!("the site's namespace has no Deployment {name}: correct spec.deployment");
        return Ok((waiting("DeploymentMissing", remedy), None));
    };
    let revision = deployment.annotations().get(REVISION).map_or("0", String::as_str);
    let rollout = format!("{}/{revision}", deployment.uid().unwrap_or_default());
    let done = format!("{name} revision {revision}: the site was purged after its rollout");
    if purged.as_ref() != Some(&rollout) {
        *purged = read_purged_rollout(context, site).await?;
    }
    if purged.as_ref() != Some(&rollout) {
        if !read_facts(&deployment).has_replaced_pods() {
            let why = format!("{name} revision {revision} has old pods, or no available one");
            return Ok((waiting("RollingOut", why), None));
        }
        let pods = list_pods(context, &deployment).await?;
        let old = list_old_pods(&pods, unix_s());
        if !old.is_empty() {
            let why =
                format!("{name} revision {revision} waits for the end of {}", format_names(&old));
            return Ok((waiting("OldPodsStopping", why), Some(POLL_WAIT)));
        }
        let uid = deployment.uid().unwrap_or_default();
        let is_switch = !purged.as_ref().is_some_and(|earlier| earlier.starts_with(&uid));
        if is_switch && !has_waited_for_switch(site, unix_s()) {
            let why =
                format!("{name} is new to the site: the purge waits {SWITCH_S} s for its Service");
            return Ok((
                condition_update(CONDITION, None::<bool>, SWITCHING, why),
                Some(POLL_WAIT),
            ));
        }
        let item = json!({ "site": listed::name_in_cluster(site), "deployment": true });
        let call =
            call_nodes(context, cluster, Method::POST, "/v1/purge", json!({ "purges": [item] }));
        let (_, answer): (_, PurgeResponseBody) = call.await?;
        if answer.failed > 0 {
            return Err(Error::Report((
                "Retrying",
                "the purge failed: see `shoal status`".to_owned(),
            )));
        }
        *purged = Some(rollout);
        context.event(site, EventType::Normal, "Purged", &done).await;
    }
    Ok((condition_update(CONDITION, true, "Purged", done), None))
}

/// Asks the API server, because the watch may not have delivered the status of the last purge yet.
async fn read_purged_rollout(context: &Context, site: &CacheSite) -> Result<Option<String>> {
    let current = context.api::<CacheSite>(site).get_opt(&site.name_any()).await;
    Ok(current.during("read the CacheSite")?.and_then(|it| it.status?.purged_rollout))
}

/// PURE. Only [`SWITCHING`] has the status Unknown, so the condition's time is when the wait began.
/// Every other reason starts the wait anew, also a failed purge.
fn has_waited_for_switch(site: &CacheSite, now_s: i64) -> bool {
    let mut conditions = site.status.iter().flat_map(|status| &status.conditions);
    conditions.any(|it| {
        let waited_s = now_s - it.last_transition_time.0.as_second();
        it.type_ == CONDITION && it.reason == SWITCHING && waited_s >= SWITCH_S
    })
}

fn read_facts(deployment: &Deployment) -> DeploymentFacts {
    let Some(status) = &deployment.status else { return DeploymentFacts::default() };
    DeploymentFacts {
        is_observed: status.observed_generation >= deployment.metadata.generation,
        replicas: status.replicas.unwrap_or_default(),
        updated: status.updated_replicas.unwrap_or_default(),
        available: status.available_replicas.unwrap_or_default(),
    }
}

/// The Deployment's pods that have not ended. Its selector may also match those of others.
async fn list_pods(context: &Context, deployment: &Deployment) -> Result<Vec<OriginPod>> {
    let selector =
        deployment.spec.as_ref().and_then(|it| Selector::try_from(it.selector.clone()).ok());
    let running = ListParams::default()
        .labels_from(&selector.unwrap_or_default())
        .fields("status.phase!=Succeeded,status.phase!=Failed");
    let pods = context.api::<Pod>(deployment).list_metadata(&running).await;
    let own = pods.during("list the Deployment's pods")?.into_iter().filter_map(|pod| {
        let template = pod.labels().get(TEMPLATE)?.clone();
        let replica_set = format!("{}-{template}", deployment.name_any());
        let deadline_s = pod.metadata.deletion_timestamp.as_ref().map(|at| at.0.as_second());
        let is_own = pod.owner_references().iter().any(|owner| owner.name == replica_set);
        is_own.then(|| OriginPod { name: pod.name_any(), template, deadline_s })
    });
    Ok(own.collect())
}
