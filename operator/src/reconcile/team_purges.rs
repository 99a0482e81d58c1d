//! Confines a CachePurge in another namespace than its cluster's to the sites of that namespace.
//!
//! Invariant: the operator's token allows every purge, so nothing is sent unless all of it is allowed.
//! Content by name is refused, because a sitemap or playlist can list the URLs of any site.

use http::Method;
use http::uri::Authority;
use serde_json::Value;
use shoal_http::config::ownership::find_owner;

use super::call_nodes;
use super::listed::{SiteList, SitesByName};
use crate::context::{Context, Error, Result};
use crate::control::documents::{StoredSite, StoredSites};
use crate::crd::run::PurgeItem;
use crate::crd::{CacheCluster, CachePurge};
use crate::resources::names;

/// The items to send for `purge`, with the names that their sites have in the cluster.
///
/// # Errors
/// `Refused` with the remedy, or when the cluster's sites cannot be read.
pub(super) async fn confine(
    context: &Context,
    cluster: &CacheCluster,
    purge: &CachePurge,
) -> Result<Vec<PurgeItem>> {
    let namespace = names::namespace(purge);
    if namespace == names::namespace(cluster) {
        return Ok(purge.spec.purges.clone());
    }
    let list = SiteList::read(context, cluster).await?.list;
    // Sites that were made by hand are not listed, and may have a host under the team's wildcard.
    let called = call_nodes(context, cluster, Method::GET, "/v1/sites", Value::Null);
    let (_, StoredSites { sites }) = called.await?;
    let items = purge.spec.purges.iter().map(|item| confine_item(item, &namespace, &list, &sites));
    items.collect::<Result<_, _>>().map_err(|why| Error::Report(("Refused", why)))
}

/// PURE.
fn confine_item(
    item: &PurgeItem,
    namespace: &str,
    list: &SitesByName,
    stored: &[StoredSite],
) -> Result<PurgeItem, String> {
    let refuse = |what: &str| {
        format!(
            "no CacheSite of the namespace {namespace} {what} in this cluster: correct it, or purge \
             from the cluster's namespace"
        )
    };
    if item.name.is_some() {
        return Err("only a CachePurge in the cluster's namespace can purge by name".to_owned());
    }
    let mut item = item.clone();
    if let Some(site) = &mut item.site {
        let found = list.iter().find(|(_, it)| it.namespace == namespace && it.name == *site);
        *site = found.ok_or_else(|| refuse(&format!("is called {site}")))?.0.clone();
    }
    for url in item.url.iter().chain(&item.prefix) {
        let host = parse_host(url).ok_or("a URL has a login, or an invalid host: correct it")?;
        let patterns =
            stored.iter().flat_map(|site| site.hosts.iter().map(move |it| (site, it.as_str())));
        let owner = find_owner(&host, patterns).and_then(|(site, _)| list.get(&site.name));
        if owner.is_none_or(|owner| owner.namespace != namespace) {
            return Err(refuse(&format!("serves {host}")));
        }
    }
    Ok(item)
}

/// Accepts only plain names, which nodes cannot read as another host.
fn parse_host(url: &str) -> Option<String> {
    let authority = url.split_once("://")?.1.split(['/', '?', '#']).next()?;
    let is_plain = authority.bytes().all(|it| it.is_ascii_alphanumeric() || b"-._:".contains(&it));
    let parsed: Authority = authority.parse().ok().filter(|_| is_plain)?;
    Some(parsed.host().trim_end_matches('.').to_ascii_lowercase())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_team_purges_only_what_its_sites_serve() {
        let list = json!({
            "team_docs": { "namespace": "team", "name": "docs" },
            "other_blog": { "namespace": "other", "name": "blog" },
            "docs": {},
        });
        let list: SitesByName = serde_json::from_value(list).unwrap();
        let stored = json!([
            { "name": "team_docs", "hosts": ["*.a.test"] }, { "name": "other_blog", "hosts": ["b.test"] },
            { "name": "by-hand", "hosts": ["pay.a.test"] }, { "name": "docs", "hosts": ["*"] },
        ]);
        let stored: Vec<StoredSite> = serde_json::from_value(stored).unwrap();
        let confine = |item: &Value| {
            confine_item(&serde_json::from_value(item.clone()).unwrap(), "team", &list, &stored)
        };
        let tagged = confine(&json!({ "site": "docs", "tag": "t" })).unwrap();
        assert_eq!(json!(tagged), json!({ "site": "team_docs", "tag": "t" }));
        for item in
            [json!({ "url": "https://X.a.test:8443?q" }), json!({ "prefix": "http://x.a.test/b/" })]
        {
            assert_eq!(json!(confine(&item).unwrap()), item);
        }
        for item in [
            json!({ "site": "blog" }),
            json!({ "site": "other_blog" }),
            json!({ "name": "sitemap:http://x.a.test/s.xml", "site": "docs" }),
            json!({ "url": "http://b.test/x.a.test" }),
            json!({ "url": "http://b.test#.a.test" }),
            json!({ "url": "http://x.a.test@b.test/" }),
            json!({ "prefix": "http://PAY.a.test.:80/" }),
            json!({ "prefix": "http://p%61y.a.test/" }),
            json!({ "prefix": "http://c.test/" }),
        ] {
            assert!(confine(&item).is_err(), "{item}");
        }
    }
}
