//! Applies the Service, Ingress and HTTPRoute of a pool, and deletes those that its spec no longer
//! asks for.

use std::collections::BTreeSet;

use kube::ResourceExt;

use super::applied_routes::list_route_hosts;
use super::publication;
use super::tasks::ReconcileTasks;
use crate::context::{Error, KubeResultExt};
use crate::crd::{CacheCluster, CachePool};
use crate::resources::foreign::HTTPRoute;
use crate::resources::front::{self, PublishedHosts};
use crate::resources::names;

/// The task of a pool's reconciliation that applies its Ingress and routes.
pub(super) const ROUTES_TASK: &str = "routes";
/// Names the operation in error messages.
const OPERATION: &str = "apply the pool's Service, Ingress or route";
const NO_GATEWAY_API: &str = "spec.gateways is set, but this Kubernetes cluster has no kind \
    HTTPRoute; install the CRDs of the Gateway API, or remove spec.gateways";

/// An HTTPRoute that is about to be applied, or deleted if `route` is `None`.
struct RouteChange {
    name: String,
    old_hosts: BTreeSet<String>,
    route: Option<HTTPRoute>,
}

/// Applies a pool's service, Ingress and route.
pub(super) async fn ensure(tasks: &mut ReconcileTasks<'_, CachePool>, cluster: &CacheCluster) {
    let context = tasks.context;
    let pool = tasks.object;
    let name = names::front(&pool.name_any());
    let service = front::service(cluster, pool);
    let service = async { context.ensure_or_delete(pool, &name, service).await.during(OPERATION) };
    tasks.run("service", service).await;
    let routes = async {
        let mut hosts = PublishedHosts::new();
        if pool.spec.has_routes() {
            hosts = publication::list_hosts(context, cluster).await?;
        }
        let ingress = front::ingress(pool, &hosts);
        context.ensure_or_delete(pool, &name, ingress).await.during(OPERATION)?;
        let mut changes = Vec::new();
        loop {
            let (name, route) = front::route(pool, &hosts, changes.len());
            let existing = context.api::<HTTPRoute>(pool).get(&name).await.ok();
            if route.is_none() && existing.is_none() {
                break;
            }
            changes.push(RouteChange {
                name,
                old_hosts: list_route_hosts(existing.as_ref()),
                route,
            });
        }
        while let Some(RouteChange { name, route, .. }) = take_next_change(&mut changes) {
            let is_wanted = route.is_some();
            match context.ensure_or_delete(pool, &name, route).await {
                Err(kube::Error::Api(status)) if is_wanted && status.code == 404 => {
                    return Err(Error::Report(("GatewayApiMissing", NO_GATEWAY_API.to_owned())));
                }
                applied => applied.during(OPERATION)?,
            }
        }
        Ok(())
    };
    tasks.run(ROUTES_TASK, routes).await;
    context.with_pool_memory(pool, |memory| memory.routes = None);
}

/// Takes a change that leaves all hosts routed: a host that moves must reach its new route before it
/// leaves the old one. PURE.
fn take_next_change(changes: &mut Vec<RouteChange>) -> Option<RouteChange> {
    let new_hosts: Vec<_> = changes.iter().map(|it| list_route_hosts(it.route.as_ref())).collect();
    let is_safe = |index: &usize| {
        let mut others = new_hosts.iter().enumerate().filter(|(other, _)| other != index);
        others.all(|(_, hosts)| hosts.is_disjoint(&changes[*index].old_hosts))
    };
    // Only edited routes can wait for each other in a circle.
    let index = (0..changes.len()).find(is_safe).unwrap_or(0);
    (!changes.is_empty()).then(|| changes.remove(index))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// Tries all pairs of sets of six hosts, with two hosts per route.
    #[test]
    fn a_host_that_stays_is_routed_after_every_change() {
        let split = |set: u8| {
            let hosts = (0..6).filter(|bit| set >> bit & 1 == 1).map(|bit| bit.to_string());
            let hosts: Vec<_> = hosts.collect();
            [0, 2, 4].map(|at| hosts.iter().skip(at).take(2).cloned().collect::<BTreeSet<_>>())
        };
        for (before, after) in (0..64).flat_map(|before| (0..64).map(move |after| (before, after)))
        {
            let mut routed = split(before);
            let wanted = split(after);
            let staying = split(before & after);
            let change = |index: usize| {
                let spec = serde_json::from_value(json!({ "hostnames": wanted[index] })).unwrap();
                let route = (!wanted[index].is_empty()).then(|| HTTPRoute::new("route", spec));
                RouteChange { name: index.to_string(), old_hosts: routed[index].clone(), route }
            };
            let mut changes = (0..3).map(change).collect();
            while let Some(RouteChange { name, route, .. }) = take_next_change(&mut changes) {
                routed[name.parse::<usize>().unwrap()] = list_route_hosts(route.as_ref());
                let is_routed = |host| routed.iter().any(|hosts| hosts.contains(host));
                assert!(staying.iter().flatten().all(is_routed), "{before:b} to {after:b}");
            }
            assert_eq!(routed, wanted);
        }
    }
}
