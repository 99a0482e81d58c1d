//! Applies the Service, Ingress and HTTPRoute of a pool, and deletes those that its spec no longer
//! asks for.

use std::collections::BTreeSet;
use std::net::IpAddr;

use kube::ResourceExt;
use kube::api::ListParams;

use super::listed::{self, SiteList};
use super::parts::ReconcileParts;
use crate::context::{Context, KubeResultExt, Result};
use crate::crd::{CacheCluster, CachePool, CacheSite};
use crate::resources::foreign::HTTPRoute;
use crate::resources::{front, names};

/// Names the operation in error messages.
const OPERATION: &str = "apply the pool's Service, Ingress or route";

/// Applies a pool's service, Ingress and route.
pub(super) async fn ensure(parts: &mut ReconcileParts<'_, CachePool>, cluster: &CacheCluster) {
    let (context, pool) = (parts.context, parts.object);
    let name = names::front(&pool.name_any());
    let service = front::service(cluster, pool);
    let service = async { context.ensure_or_delete(pool, &name, service).await.during(OPERATION) };
    parts.run("service", service).await;
    let routes = async {
        let routed = pool.spec.ingress.is_some() || !pool.spec.gateways.is_empty();
        let hosts = if routed { hosts(context, cluster).await? } else { BTreeSet::new() };
        let ingress = front::ingress(pool, &hosts);
        context.ensure_or_delete(pool, &name, ingress).await.during(OPERATION)?;
        let mut routes = Vec::new();
        loop {
            let (name, route) = front::route(pool, &hosts, routes.len());
            if route.is_none() && context.api::<HTTPRoute>(pool).get(&name).await.is_err() {
                break;
            }
            routes.push((name, route));
        }
        // Apply the routes in reverse order, so that a host that moves to a later route is always
        // routed.
        for (name, route) in routes.into_iter().rev() {
            context.ensure_or_delete(pool, &name, route).await.during(OPERATION)?;
        }
        Ok(())
    };
    parts.run("routes", routes).await;
}

/// The hosts of all sites that an Ingress or a route can have. Hosts of CacheSites in the cluster's
/// namespace are included before members have accepted them, so that certificates exist in time.
async fn hosts(context: &Context, cluster: &CacheCluster) -> Result<BTreeSet<String>> {
    let namespace = names::namespace(cluster);
    let params =
        ListParams::default().fields(&format!("spec.clusterRef.name={}", cluster.name_any()));
    let sites = context.api::<CacheSite>(cluster).list(&params).await.during("list sites")?;
    let own = sites.into_iter().filter(|site| listed::cluster_ref(site).0 == namespace);
    let own = own.filter_map(|site| site.spec.hosts).flatten();
    let listed =
        SiteList::read(context, cluster).await?.list.into_values().flat_map(|site| site.hosts);
    Ok(own.chain(listed).map(|host| host.to_ascii_lowercase()).filter(|it| is_name(it)).collect())
}

/// Whether a host is a DNS name, perhaps with a wildcard, and not an address: PURE.
fn is_name(host: &str) -> bool {
    let name = host.strip_prefix("*.").unwrap_or(host);
    let plain = |c: char| c.is_ascii_alphanumeric() || c == '-' || c == '.';
    host == "*" || (name.chars().all(plain) && name.parse::<IpAddr>().is_err())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The API server refuses the whole Ingress if one host is not a DNS name.
    #[test]
    fn only_names_are_routed() {
        for host in ["a.test", "images", "*.a.test", "*"] {
            assert!(is_name(host), "{host}");
        }
        for host in ["127.0.0.1", "[::1]", "team_images"] {
            assert!(!is_name(host), "{host}");
        }
    }
}
