//! Keeps a CacheSite from taking the clients of a site in another namespace.
//!
//! Invariants: a site keeps the hosts that it serves, so only added hosts are checked. The caller
//! holds the cluster's host lock from this check until the site is written and listed. Sites
//! without a CacheSite belong to the cluster's namespace.
//!
//! The site that serves a host receives the tokens of that host's clients. A wildcard site must
//! therefore share hosts explicitly, with an annotation. A host that a site releases is free for
//! any namespace.

use http::Method;
use kube::ResourceExt;
use serde_json::Value;
use shoal_http::config::ownership::find_owner;
use shoal_http::config::presets::{SitePreset, default_hosts};

use super::call_nodes;
use super::listed::{self, ListedSite, SiteList, SitesByName};
use crate::context::{Error, Result};
use crate::control::documents::{StoredSite, StoredSites};
use crate::crd::CacheSite;
use crate::resources::names;

/// A host that a site wants, and that a site of another namespace covers.
#[derive(Debug, PartialEq, Eq)]
struct Overlap<'a> {
    host: &'a str,
    owner: &'a str,
    pattern: &'a str,
}

/// PURE. The hosts that a CacheSite will serve, in lower case, including its preset's defaults.
pub(super) fn wanted_hosts(site: &CacheSite) -> Vec<String> {
    if let Some(hosts) = &site.spec.hosts {
        return hosts.iter().map(|host| host.to_ascii_lowercase()).collect();
    }
    let preset = site.spec.preset.as_deref().and_then(|name| SitePreset::find(name).ok());
    let origin = site.spec.origin.clone().or(preset.and_then(SitePreset::origin));
    default_hosts(&listed::name_in_cluster(site), &origin.unwrap_or_default())
}

/// Checks the hosts that a site adds.
///
/// # Errors
/// `HostTaken` with the remedy, or when the cluster's sites cannot be read.
pub(super) async fn check_hosts(sites: &SiteList<'_>, site: &CacheSite) -> Result {
    let called = call_nodes(sites.context, sites.cluster, Method::GET, "/v1/sites", Value::Null);
    let (_, StoredSites { sites: stored }) = called.await?;
    let name = listed::name_in_cluster(site);
    let own = ListedSite::new(site, wanted_hosts(site));
    let waiting = find_older_waiting(sites, &name, &own, &stored).await?;
    let namespace = names::namespace(site);
    for Overlap { host, owner, pattern } in
        find_overlaps(&name, &own, &sites.list, &stored, &waiting)
    {
        let mut message = format!(
            "the host {host} would take clients from the site {owner} of another namespace, which \
             has {pattern}: remove the host from one of them"
        );
        if let Some(entry) = sites.list.get(owner)
            && !pattern.eq_ignore_ascii_case(host)
        {
            if sites.object(owner, entry).await?.is_some_and(|it| shares_hosts(&it, &namespace)) {
                continue;
            }
            let annotation = names::SHARE_HOSTS;
            message += &format!(", or add {namespace} to that CacheSite's annotation {annotation}");
        }
        return Err(Error::Report(("HostTaken", message)));
    }
    Ok(())
}

/// PURE. Whether sites of `namespace` may take hosts under the wildcards of `owner`.
fn shares_hosts(owner: &CacheSite, namespace: &str) -> bool {
    let list = owner.annotations().get(names::SHARE_HOSTS);
    list.is_some_and(|list| list.split(',').any(|it| ["*", namespace].contains(&it.trim())))
}

/// Older CacheSites of other namespaces that are not served yet, with the hosts that they want. In
/// a new cluster, a site must not get their hosts by being reconciled first.
async fn find_older_waiting(
    sites: &SiteList<'_>,
    name: &str,
    own: &ListedSite,
    stored: &[StoredSite],
) -> Result<Vec<StoredSite>> {
    let mut waiting = Vec::new();
    for (other, entry) in &sites.list {
        let is_older = (entry.created_s, other.as_str()) < (own.created_s, name);
        let is_served = !entry.hosts.is_empty() || stored.iter().any(|site| site.name == *other);
        if !is_older || is_served || entry.namespace == own.namespace {
            continue;
        }
        let found = match sites.object(other, entry).await {
            // An unreadable CacheSite is never served.
            Err(Error::Kube { source, .. }) if matches!(*source, kube::Error::SerdeError(_)) => {
                None
            }
            found => found?,
        };
        waiting.extend(found.map(|it| StoredSite {
            name: other.clone(),
            hosts: wanted_hosts(&it),
            ..StoredSite::default()
        }));
    }
    Ok(waiting)
}

/// PURE. The hosts of `own` that a site of another namespace already covers. Checks the list as
/// well as the nodes' sites, because a tier that replaces a lost one has no sites yet.
fn find_overlaps<'a>(
    name: &str,
    own: &'a ListedSite,
    list: &'a SitesByName,
    stored: &'a [StoredSite],
    waiting: &'a [StoredSite],
) -> Vec<Overlap<'a>> {
    let patterns = |sites: &'a [StoredSite]| {
        sites.iter().flat_map(|site| site.hosts.iter().map(|host| (&*site.name, host.as_str())))
    };
    let listed = list.iter().flat_map(|(name, entry)| {
        entry.hosts.iter().map(move |host| (name.as_str(), host.as_str()))
    });
    let served = listed.chain(patterns(stored));
    let overlaps = own.hosts.iter().filter_map(|host| {
        let found = find_owner(host, served.clone());
        let (owner, pattern) = found.or_else(|| find_owner(host, patterns(waiting)))?;
        let namespace = list.get(owner).map_or("", |entry| &entry.namespace);
        (owner != name && namespace != own.namespace).then_some(Overlap { host, owner, pattern })
    });
    overlaps.collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn listed(namespace: &str, hosts: &[&str]) -> ListedSite {
        let hosts = hosts.iter().map(|host| (*host).to_owned()).collect();
        ListedSite { namespace: namespace.to_owned(), hosts, ..ListedSite::default() }
    }

    fn stored(name: &str, host: &str) -> StoredSite {
        StoredSite { name: name.to_owned(), hosts: vec![host.to_owned()], ..StoredSite::default() }
    }

    #[test]
    fn a_namespace_takes_no_clients_of_another() {
        let list = SitesByName::from([
            ("shop_web".to_owned(), listed("shop", &["*.shop.test"])),
            ("team_old".to_owned(), listed("team", &["old.shop.test"])),
            ("late_web".to_owned(), listed("late", &[])),
        ]);
        let nodes = [stored("by-hand", "*.HAND.test"), stored("team_given", "given.hand.test")];
        let waiting = [stored("late_web", "*.late.test"), stored("late_web", "pay.shop.test")];
        for (name, namespace, host, owner) in [
            ("team_a", "team", "pay.shop.test", Some("shop_web")),
            ("team_a", "team", "*.eu.shop.test", Some("shop_web")),
            ("team_a", "team", "*.shop.test", Some("shop_web")),
            ("team_a", "team", "a.hand.test", Some("by-hand")),
            ("team_a", "team", "a.late.test", Some("late_web")),
            ("own", "", "pay.shop.test", Some("shop_web")),
            ("shop_pay", "shop", "old.shop.test", Some("team_old")),
            ("shop_pay", "shop", "pay.shop.test", None),
            ("own", "", "a.hand.test", None),
            ("team_old", "team", "old.shop.test", None),
            ("team_given", "team", "given.hand.test", None),
            ("team_a", "team", "*", None),
        ] {
            let own = listed(namespace, &[host]);
            let overlaps = find_overlaps(name, &own, &list, &nodes, &waiting);
            assert_eq!(overlaps.first().map(|it| it.owner), owner, "{name} {host}");
        }
    }

    #[test]
    fn presets_want_hosts_and_annotations_share_them() {
        let mut site: CacheSite = serde_json::from_value(json!({
            "apiVersion": "shoal.dev/v1alpha1", "kind": "CacheSite",
            "metadata": { "name": "python", "namespace": "web" },
            "spec": { "clusterRef": { "name": "demo" }, "preset": "pypi" },
        }))
        .unwrap();
        assert_eq!(wanted_hosts(&site), ["python", "pypi.org"]);
        site.spec.origin = Some("https://Pay.shop.test:8443".to_owned());
        assert_eq!(wanted_hosts(&site), ["python", "pay.shop.test"]);
        assert!(!shares_hosts(&site, "team"));
        for (list, shares) in [("a, team", true), ("*", true), ("team-b", false), ("", false)] {
            site.annotations_mut().insert(names::SHARE_HOSTS.to_owned(), list.to_owned());
            assert_eq!(shares_hosts(&site, "team"), shares, "{list}");
        }
    }
}
