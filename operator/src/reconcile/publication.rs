//! Decides which hosts the pools' Ingresses and routes list, and reports that in each CacheSite.
//!
//! Invariants: only a CacheSite that exists publishes a host, so deleting one never publishes it. No
//! name of the Kubernetes cluster's own DNS is listed: a proxy would accept it as anybody's `Host`.
//! A site reports what the API server has stored, even if the specs ask for something else.
//!
//! Decided: a wildcard stays published even if it covers a withheld host, and that host's site reports
//! it. Otherwise any new site could take the wildcard's site off the internet.

use std::collections::BTreeSet;
use std::net::IpAddr;

use k8s_openapi::api::core::v1::Secret;
use kube::ResourceExt;
use kube::api::ListParams;
use kube::runtime::events::EventType;
use serde_json::{Value, json};
use shoal_base::health::format_names;
use shoal_http::config::client_credentials::is_known_login;
use shoal_http::config::ownership::find_owner;

use super::applied_routes;
use super::front::ROUTES_TASK;
use super::listed::{self, SiteList, SitesByName};
use crate::context::{ConditionReason, Context, KubeResultExt, Result};
use crate::crd::front::ServiceType;
use crate::crd::{CacheCluster, CachePool, CacheSite};
use crate::resources::front::{ANY_HOST, PublishedHosts};
use crate::resources::names;
use crate::status::{ConditionUpdate, condition_update};

const CONDITION: &str = "Published";
/// The names under these domains belong to the Kubernetes cluster, whatever its own domain is.
const INTERNAL_DOMAINS: [&str; 3] = ["svc", "cluster.local", "localhost"];
/// The longest DNS name.
const NAME_BYTES_MAX: usize = 253;
/// The reasons of the condition that need attention. `kubectl shoal status` shows them.
const WARNING_REASONS: [&str; 6] =
    ["Credentials", "InvalidHosts", "NoCertificate", "RedirectLoop", ROUTE_REFUSED, "Unfiltered"];
/// The reasons while an Ingress or route differs from the specs, without and with a known cause.
const PENDING: &str = "Pending";
const ROUTE_REFUSED: &str = "RouteRefused";

/// The domain of the Kubernetes cluster, from the search list of the operator's pod.
pub fn read_dns_domain() -> Option<String> {
    parse_dns_domain(&std::fs::read_to_string("/etc/resolv.conf").ok()?)
}

fn parse_dns_domain(resolver_file: &str) -> Option<String> {
    let search = resolver_file.lines().find_map(|line| line.strip_prefix("search "))?;
    let domain = search.split_whitespace().find_map(|it| it.strip_prefix("svc."))?;
    Some(domain.trim_end_matches('.').to_ascii_lowercase())
}

/// What decides whether a host is a name of the Kubernetes cluster's DNS.
struct InternalNames {
    cluster: String,
    namespace: String,
    domain: Option<String>,
}

impl InternalNames {
    fn new(context: &Context, cluster: &CacheCluster) -> Self {
        let domain = context.dns_domain.clone();
        Self { cluster: cluster.name_any(), namespace: names::namespace(cluster), domain }
    }

    /// PURE. Whether Ingresses and routes list this `host`, in lower case, of `site`.
    fn is_published(&self, site: &CacheSite, host: &str) -> bool {
        is_name(host) && self.is_public(site, host)
    }

    /// PURE. Whether `host` is left out only because it is neither a DNS name nor an address.
    fn is_misspelt(&self, site: &CacheSite, host: &str) -> bool {
        let is_address = host.trim_matches(['[', ']']).parse::<IpAddr>().is_ok();
        !is_name(host) && !is_address && self.is_public(site, host)
    }

    fn is_public(&self, site: &CacheSite, host: &str) -> bool {
        let is_under = |domain: &str| format!(".{host}").ends_with(&format!(".{domain}"));
        let is_in_domain =
            |it: &String| is_under(&format!("svc.{it}")) || is_under(&format!("pod.{it}"));
        let is_internal =
            INTERNAL_DOMAINS.into_iter().any(is_under) || self.domain.iter().any(is_in_domain);
        !is_internal && site.spec.publish.unwrap_or(!self.is_short(host))
    }

    /// Whether pods can reach the nodes by this name through their search list. An intranet may use
    /// the same name.
    fn is_short(&self, host: &str) -> bool {
        let Some((service, rest)) = host.split_once('.') else { return host != "*" };
        let is_ours =
            service.trim_end_matches("-local") == self.cluster || service.ends_with("-edge");
        is_ours && rest == self.namespace
    }
}

/// PURE. Whether a host is a DNS name, perhaps with a wildcard. The API server refuses the whole
/// Ingress for one address or invalid name.
fn is_name(host: &str) -> bool {
    let name = host.strip_prefix("*.").unwrap_or(host);
    let is_label = |label: &str| {
        label.chars().all(|c| c.is_ascii_alphanumeric() || c == '-')
            && !label.is_empty()
            && label.trim_matches('-') == label
    };
    let is_valid = host.len() <= NAME_BYTES_MAX && name.split('.').all(is_label);
    host == "*" || (is_valid && name.parse::<IpAddr>().is_err())
}

/// The hosts for the Ingresses and routes of a cluster's pools.
pub(super) async fn list_hosts(
    context: &Context,
    cluster: &CacheCluster,
) -> Result<PublishedHosts> {
    let sites = SiteList::read(context, cluster).await?;
    let objects = sites.list_objects().await?;
    Ok(select_hosts(&InternalNames::new(context, cluster), &sites.list, &objects))
}

/// PURE. The hosts of CacheSites in the cluster's namespace are included before nodes have accepted
/// them, so that certificates exist in time, unless a withheld site would answer for them meanwhile.
fn select_hosts(
    internal: &InternalNames,
    list: &SitesByName,
    sites: &[CacheSite],
) -> PublishedHosts {
    let is_local = |site: &CacheSite| names::namespace(site) == internal.namespace;
    let find_certificate =
        |site: &CacheSite| site.spec.certificate.clone().filter(|_| is_local(site));
    let mut hosts = PublishedHosts::new();
    for site in sites {
        let served = list.get(&listed::name_in_cluster(site)).into_iter().flat_map(|it| &it.hosts);
        let published = served.filter(|host| internal.is_published(site, host));
        hosts.extend(published.map(|host| (host.clone(), find_certificate(site))));
    }
    let served = list.values().flat_map(|entry| &entry.hosts);
    let served: Vec<_> = served.map(|host| (hosts.contains_key(host), host.as_str())).collect();
    for site in sites.iter().filter(|site| is_local(site)) {
        for host in site.spec.hosts.iter().flatten().map(|host| host.to_ascii_lowercase()) {
            let is_withheld =
                || matches!(find_owner(&host, served.iter().copied()), Some((false, _)));
            if !hosts.contains_key(&host) && internal.is_published(site, &host) && !is_withheld() {
                hosts.insert(host, find_certificate(site));
            }
        }
    }
    hosts
}

/// How clients outside the Kubernetes cluster can reach a site.
#[derive(Default)]
struct Exposure<'a> {
    /// The pools with an Ingress or routes.
    routed_pools: Vec<&'a str>,
    /// The hosts of the site that any pool's Ingress or routes list.
    published: Vec<&'a str>,
    /// The hosts of the site that no Ingress or route can list.
    invalid: Vec<&'a str>,
    /// The reason and message if a pool lists other hosts of the site than it should.
    difference: Option<ConditionReason>,
    /// What leads to the site although it lists none of its hosts.
    bypass: Option<String>,
    /// None of the site's hosts is meant for outside clients.
    is_internal: bool,
    /// The site's `certificate`, if an Ingress needs that Secret and it does not exist.
    missing_secret: Option<&'a str>,
    /// The site redirects to HTTPS, but would not believe any proxy that a client has used it.
    loops: bool,
}

impl<'a> Exposure<'a> {
    /// PURE. Compares the site's `hosts` that a pool has `applied` with those that it should list.
    /// `wanted` is `None` for a pool without routes, and `failure` is why it could not apply them.
    fn add_pool(
        &mut self,
        pool: &'a str,
        hosts: &'a BTreeSet<String>,
        wanted: Option<&[&str]>,
        applied: &BTreeSet<String>,
        failure: Option<String>,
    ) {
        self.routed_pools.extend(wanted.map(|_| pool));
        let (mut missing, mut lingering) = (Vec::new(), Vec::new());
        for host in hosts.iter().map(String::as_str) {
            let is_wanted = wanted.is_some_and(|wanted| wanted.contains(&host));
            // A route for all hosts lists no single one.
            let is_listed = applied.contains(host) || (is_wanted && applied.contains(ANY_HOST));
            if is_listed && !self.published.contains(&host) {
                self.published.push(host);
            }
            match (is_wanted, is_listed) {
                (true, false) => missing.push(host),
                (false, true) => lingering.push(host),
                _ => {}
            }
        }
        let what = match (&*lingering, &*missing) {
            ([], []) => return,
            ([], _) => format!("the pool {pool} does not publish {} yet", format_names(&missing)),
            _ => format!("the pool {pool} still publishes {}", format_names(&lingering)),
        };
        if let Some(why) = failure {
            self.difference = Some((ROUTE_REFUSED, format!("{what}: {why}")));
        } else if self.difference.is_none() {
            let remedy = "if that lasts, read the pool's conditions and events";
            self.difference = Some((PENDING, format!("{what}; {remedy}")));
        }
    }
}

/// The condition Published of a site that serves `hosts`. A new warning is also an event.
pub(super) async fn report(
    sites: &SiteList<'_>,
    site: &CacheSite,
    hosts: &BTreeSet<String>,
) -> ConditionUpdate {
    let update = inspect(sites, site, hosts).await.unwrap_or_else(|error| {
        condition_update(CONDITION, None::<bool>, "Failed", error.to_string())
    });
    let mut before = site.status.iter().flat_map(|status| &status.conditions);
    if WARNING_REASONS.contains(&update.reason) && !before.any(|it| it.reason == update.reason) {
        sites.context.event(site, EventType::Warning, update.reason, &update.message).await;
    }
    update
}

/// PURE. Whether the condition waits for a pool, whose changes do not reconcile the site.
pub(super) fn is_unsettled(update: &ConditionUpdate) -> bool {
    [PENDING, ROUTE_REFUSED].contains(&update.reason)
}

async fn inspect(
    sites: &SiteList<'_>,
    site: &CacheSite,
    hosts: &BTreeSet<String>,
) -> Result<ConditionUpdate> {
    let SiteList { context, cluster, list } = sites;
    let internal = InternalNames::new(context, cluster);
    let ours = ListParams::default().fields(&format!("spec.clusterRef.name={}", internal.cluster));
    let pools = context.api::<CachePool>(*cluster).list(&ours).await.during("list pools")?.items;
    let select = |is_selected: fn(&InternalNames, &CacheSite, &str) -> bool| -> Vec<&str> {
        hosts.iter().map(String::as_str).filter(|it| is_selected(&internal, site, it)).collect()
    };
    let wanted = select(InternalNames::is_published);
    let keys = super::site::document(site, &cluster.spec.trusted_proxies);
    let loops = keys["https"]["redirect"] == true && keys["forwarded"]["trust"][0].is_null();
    let invalid = select(InternalNames::is_misspelt);
    let is_internal = select(InternalNames::is_public).is_empty();
    let mut exposure = Exposure { invalid, is_internal, loops, ..Exposure::default() };
    if let Some(name) = &site.spec.certificate
        && pools.iter().any(|pool| pool.spec.ingress.is_some())
    {
        let found = context.api::<Secret>(*cluster).get_metadata_opt(name).await;
        let found = found.during("read the site's certificate")?;
        exposure.missing_secret = found.is_none().then_some(name.as_str());
    }

    let is_open = |pool: &&CachePool| {
        pool.spec.service.as_ref().is_some_and(|it| it.r#type != ServiceType::ClusterIP)
    };
    let open = pools.iter().find(is_open);
    exposure.bypass = open.map(|pool| format!("the Service of the pool {}", pool.name_any()));
    for pool in &pools {
        let applied = applied_routes::read_hosts(context, pool).await?;
        let name = pool.metadata.name.as_deref().unwrap_or_default();
        let failure = context.last_failure(pool, ROUTES_TASK).map(|(_, message)| message);
        let wanted = pool.spec.has_routes().then_some(&*wanted);
        exposure.add_pool(name, hosts, wanted, &applied, failure);
        let mut foreign = applied.iter().filter(|it| it.starts_with('*') && !hosts.contains(*it));
        let covers =
            |it: &&String| hosts.iter().any(|host| find_owner(host, [((), it.as_str())]).is_some());
        if let Some(wildcard) = foreign.find(covers) {
            let owner = list.iter().find(|(_, entry)| entry.hosts.contains(wildcard));
            let (kind, owner) = owner.map_or(("pool", name), |(site, _)| ("site", site.as_str()));
            exposure.bypass = Some(format!("the host {wildcard} of the {kind} {owner}"));
        }
    }
    Ok(judge_exposure(site, &exposure))
}

/// PURE. The settings with which a site logs in to its origin.
fn list_logins(site: &CacheSite) -> Vec<&'static str> {
    let keys = json!(site.spec.site_keys());
    let sets_login = |table: &Value| {
        let names =
            table["request_headers"]["set"].as_object().into_iter().flat_map(|it| it.keys());
        names.into_iter().any(|name| is_known_login(name))
    };
    let mut tables = keys["path"].as_array().into_iter().flatten().chain([&keys]);
    let logins = [
        ("credentials", keys["credentials"].is_object()),
        ("origin_tls.client_cert", keys["origin_tls"]["client_cert"].is_string()),
        ("request_headers", tables.any(sets_login)),
    ];
    logins.into_iter().filter(|(_, is_set)| *is_set).map(|(key, _)| key).collect()
}

/// PURE.
fn judge_exposure(site: &CacheSite, exposure: &Exposure<'_>) -> ConditionUpdate {
    let Exposure { routed_pools, published, invalid, difference, bypass, loops, .. } = exposure;
    if let Some((reason, message)) = difference {
        return condition_update(CONDITION, !published.is_empty(), reason, message);
    }
    let misspelt =
        format!("invalid DNS names are not published: correct {} in hosts", format_names(invalid));
    let logins = list_logins(site).join(" and ");
    let is_private = exposure.is_internal || site.spec.publish == Some(false) || !logins.is_empty();
    let route =
        format!("the pool {} publishes {}", format_names(routed_pools), format_names(published));
    let (status, reason, message) = match bypass {
        _ if !published.is_empty() && !logins.is_empty() && site.spec.publish.is_none() => {
            let remedy = "set publish: false, or publish: true if that is intended";
            let risk = format!("the site logs in to its origin with {logins}");
            (true, "Credentials", format!("{route}, and {risk}: {remedy}"))
        }
        _ if !published.is_empty() && *loops => {
            let why = "https.redirect loops behind a proxy that is not trusted: list the proxy's \
                       range in the CacheCluster's trustedProxies";
            (true, "RedirectLoop", format!("{route}, but {why}"))
        }
        _ if !published.is_empty() && !invalid.is_empty() => {
            (true, "InvalidHosts", format!("{route}, but {misspelt}"))
        }
        _ if !published.is_empty() => match exposure.missing_secret {
            Some(name) => {
                let remedy = "create it, or correct certificate";
                (
                    true,
                    "NoCertificate",
                    format!("{route}, but the Secret {name} is missing: {remedy}"),
                )
            }
            None => (true, "Routed", route),
        },
        Some(bypass) if is_private && site.spec.publish != Some(true) => {
            let remedy = "remove that, move the site to a cluster of its own, or set publish: true";
            (
                true,
                "Unfiltered",
                format!("outside clients reach the site through {bypass}: {remedy}"),
            )
        }
        _ if routed_pools.is_empty() => {
            (false, "NoRoute", "no pool has an Ingress or a Gateway".to_owned())
        }
        _ if !invalid.is_empty() => (false, "InvalidHosts", misspelt),
        _ if site.spec.publish == Some(false) => (false, "OptedOut", "publish is false".to_owned()),
        _ => {
            let why = "its hosts are addresses or names of the Kubernetes cluster: add a public \
                       host, or set publish: true for a short name";
            (false, "InternalHosts", why.to_owned())
        }
    };
    condition_update(CONDITION, status, reason, message)
}

#[cfg(test)]
mod tests;
