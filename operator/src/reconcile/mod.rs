//! Reconciles one object: observe, plan, apply, write the status. Each kind has its own function.
//! No reconciliation may block the others, and unfinished work is picked up by the next one.
//!
//! | file | purpose |
//! |---|---|
//! | `cluster` | CacheCluster: carries out the super-nodes' plan, and writes the status |
//! | `objects` | the objects that a cluster's members share, and the super-nodes' volumes |
//! | `tasks` | the tasks of a reconciliation that may fail alone |
//! | `steps` | carries out the steps of a cluster's plan |
//! | `authority` | creates and replaces the CA of a cluster |
//! | `certificates` | issues and renews members' certificates |
//! | `client_tls` | checks and copies the certificates for clients |
//! | `admission` | the dry run before a member stops |
//! | `adoption` | takes over restored objects, and the pods of DaemonSets |
//! | `departures` | cordoned and lost nodes, and lost pins |
//! | `startup_taints` | removes the startup taint of Kubernetes nodes |
//! | `pool` | CachePool |
//! | `front` | services, Ingresses and routes of pools |
//! | `applied_routes` | reads the hosts that the API server has for those |
//! | `publication` | which hosts those list, and what a CacheSite reports about that |
//! | `nodes` | carries out the steps of a pool's plan |
//! | `renewals` | which certificates of a pool's nodes are read |
//! | `machines` | the DaemonSet and the Kubernetes nodes of a pool with `perMachine` |
//! | `mirror` | reports a `registryMirror` that pulls do not go through |
//! | `scaling` | the number of nodes of a pool with autoscaling |
//! | `site` | CacheSite |
//! | `rollout` | purges a site after a rollout of its Deployment |
//! | `listed` | the list of a cluster's sites, and which sites it accepts |
//! | `takeover` | keeps a site from taking the clients of another namespace |
//! | `zones` | writes the zone of each node |
//! | `starting` | why a pod does not start |
//! | `run` | CachePurge and CachePrefetch |
//! | `team_purges` | confines the CachePurges of other namespaces to their own sites |
//! | `pin` | CachePin |
//! | `pin_list` | lists a cluster's pins, and removes those of deleted CachePins |
//! | `image_pins` | carries out the plan for a cluster's `pinImages` |
//! | `login` | reads the Secret of `loginSecretName` |
//! | `findings` | the condition Healthy of clusters and sites |
//! | `failures` | reports failures in conditions |
//! | `earlier_releases` | updates or deletes the objects of earlier releases |

mod admission;
mod adoption;
pub mod applied_routes;
mod authority;
mod certificates;
mod client_tls;
pub mod cluster;
mod departures;
mod earlier_releases;
pub mod failures;
pub mod findings;
mod front;
mod image_pins;
pub mod listed;
mod login;
mod machines;
pub mod mirror;
mod nodes;
mod objects;
pub mod pin;
pub mod pin_list;
pub mod pool;
pub mod publication;
pub mod renewals;
mod rollout;
pub mod run;
mod scaling;
pub mod site;
mod starting;
pub mod startup_taints;
mod steps;
mod takeover;
mod tasks;
mod team_purges;
mod zones;

use http::Method;
use kube::{Api, ResourceExt};
use serde::de::DeserializeOwned;
use serde_json::Value;

use crate::context::{Context, KubeResultExt, Result};
use crate::control::{AdminListener, CallError};
use crate::crd::CacheCluster;
use crate::observe::{self, pods};
use crate::resources::names;

/// The maximum number of nodes to try for a call about named content. An upstream failure would make
/// the call fail on every node.
const NODES_TRIED_MAX: usize = 3;

/// The cluster to which another object refers; `None` if it does not exist or is being deleted.
async fn get_cluster(
    context: &Context,
    namespace: &str,
    name: &str,
) -> Result<Option<CacheCluster>> {
    let api: Api<CacheCluster> = Api::namespaced(context.client.clone(), namespace);
    let found = api.get_opt(name).await.during("read the CacheCluster")?;
    Ok(found.filter(|cluster| cluster.metadata.deletion_timestamp.is_none()))
}

/// The admin listeners of a cluster's nodes, ready ones first. Nodes of a deleted cluster with the
/// same name are left out, because they would always refuse.
async fn node_listeners(context: &Context, cluster: &CacheCluster) -> Result<Vec<AdminListener>> {
    let labels = [(names::CLUSTER, &*cluster.name_any()), (names::ROLE, names::NODE)];
    let mut nodes: Vec<_> = context.pods.list(cluster, &labels).await?.into_values().collect();
    nodes.retain(|node| !pods::is_from_earlier_cluster(cluster, node));
    nodes.sort_by_key(|node| (pods::unready_since(node).is_some(), node.name_any()));
    Ok(nodes.iter().filter_map(|node| pods::address(node)).collect())
}

/// Calls one node after the other until one answers or refuses permanently. Returns that node and
/// its answer.
async fn call_nodes<T: DeserializeOwned>(
    context: &Context,
    cluster: &CacheCluster,
    method: Method,
    path: &str,
    body: Value,
) -> Result<(AdminListener, T)> {
    call_first_nodes(context, cluster, usize::MAX, method, path, body).await
}

/// Like [`call_nodes`], but calls at most `nodes_max` nodes.
async fn call_first_nodes<T: DeserializeOwned>(
    context: &Context,
    cluster: &CacheCluster,
    nodes_max: usize,
    method: Method,
    path: &str,
    body: Value,
) -> Result<(AdminListener, T)> {
    let caller = observe::caller(context, cluster).await?;
    let mut last = CallError::Unreachable {
        address: cluster.name_any(),
        reason: "the cluster has no running node; create a CachePool, or scale one up".to_owned(),
    };
    for host in node_listeners(context, cluster).await?.into_iter().take(nodes_max) {
        match caller.send(host, &method, path, &body).await {
            Ok(answer) => return Ok((host, answer)),
            Err(error) if error.is_final() => return Err(error.into()),
            // The call has run. Each further node would repeat its work and its wait.
            Err(error @ CallError::Refused { report: Some(_), .. }) => return Err(error.into()),
            Err(error) => last = error,
        }
    }
    Err(last.into())
}
