//! Maintains the ConfigMap `CLUSTER-sites`, which lists the sites that CacheSites created in a
//! cluster, with their CacheSites and hosts.
//!
//! Invariant: a site is listed before it is created in the cluster, and stays listed until it is
//! removed. A site that was created manually earlier is listed once nodes have accepted its
//! CacheSite. Therefore CacheSites need no finalizer: a listed site without a CacheSite is removed
//! as soon as a node answers.

use std::collections::{BTreeMap, BTreeSet};

use k8s_openapi::api::core::v1::{ConfigMap, Namespace};
use kube::api::{ApiResource, DynamicObject, ListParams};
use kube::core::{DeserializeGuard, Selector, SelectorExt};
use kube::{Api, ResourceExt};
use serde::{Deserialize, Serialize};
use serde_json::json;

use crate::context::{Context, KubeResultExt, Result};
use crate::crd::sites::NamespacesFrom;
use crate::crd::{CacheCluster, CacheSite};
use crate::resources::{names, shared};

/// A listed site. Version 0.1.0 wrote only names.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct ListedSite {
    /// Namespace and name of its CacheSite; empty for the cluster's namespace and the site's own
    /// name.
    pub(super) namespace: String,
    pub(super) name: String,
    /// When its CacheSite was created, in Unix seconds.
    pub(super) created_s: i64,
    /// The hosts that it serves; none before nodes accepted it.
    pub(super) hosts: BTreeSet<String>,
    /// What members name when the site is changed by hand. Their pods mount the list.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) owner: Option<String>,
}

/// Sites by their names in the cluster.
pub(super) type SitesByName = BTreeMap<String, ListedSite>;

/// The sites of a cluster.
pub(super) struct SiteList<'a> {
    pub(super) context: &'a Context,
    pub(super) cluster: &'a CacheCluster,
    /// The list, as it was read. It is empty before the first site.
    pub(super) list: SitesByName,
}

/// The namespace and name of a site's cluster.
pub fn cluster_ref(site: &CacheSite) -> (String, &str) {
    let reference = &site.spec.cluster_ref;
    let namespace = reference.namespace.clone().unwrap_or_else(|| names::namespace(site));
    (namespace, &reference.name)
}

/// A site's name in its cluster.
pub(super) fn name_in_cluster(site: &CacheSite) -> String {
    name_from(&names::namespace(site), &site.name_any(), &cluster_ref(site).0)
}

/// No name in Kubernetes contains a `_`, so names of different namespaces never collide.
fn name_from(namespace: &str, name: &str, cluster_namespace: &str) -> String {
    if namespace == cluster_namespace { name.to_owned() } else { format!("{namespace}_{name}") }
}

impl ListedSite {
    pub(super) fn new(site: &CacheSite, hosts: impl IntoIterator<Item = String>) -> Self {
        let own = names::namespace(site);
        let owner =
            format!("the Kubernetes operator, as the CacheSite {} in {own}", site.name_any());
        let (namespace, name) =
            if cluster_ref(site).0 == own { Default::default() } else { (own, site.name_any()) };
        Self {
            namespace,
            name,
            created_s: site.creation_timestamp().map_or(0, |at| at.0.as_second()),
            hosts: hosts.into_iter().map(|host| host.to_ascii_lowercase()).collect(),
            owner: Some(owner),
        }
    }

    /// The namespace of its CacheSite. `own` is that of the cluster.
    fn effective_namespace<'a>(&'a self, own: &'a str) -> &'a str {
        if self.namespace.is_empty() { own } else { &self.namespace }
    }
}

impl<'a> SiteList<'a> {
    pub(super) async fn read(context: &'a Context, cluster: &'a CacheCluster) -> Result<Self> {
        let map =
            context.get_owned(&shared::sites(cluster)).await.during("read the list of sites")?;
        Ok(Self { context, cluster, list: map.map(|map| parse(&map)).unwrap_or_default() })
    }

    /// Writes an entry if it differs from the list; `None` removes it.
    pub(super) async fn write(&self, name: &str, entry: Option<&ListedSite>) -> Result {
        if self.list.get(name) == entry {
            return Ok(());
        }
        let text = entry.map(|entry| json!(entry).to_string());
        let map = shared::sites(self.cluster);
        self.context.create(&map).await.during("create the list of sites")?;
        self.context.merge(&map, json!({ "data": { name: text } })).await.during("list sites")
    }

    /// The names of the listed sites that still have a CacheSite that the cluster accepts.
    pub(super) async fn existing(&self) -> Result<BTreeSet<String>> {
        let own = names::namespace(self.cluster);
        let spaces: BTreeSet<&str> =
            self.list.values().map(|listed| listed.effective_namespace(&own)).collect();
        let ours = format!("spec.clusterRef.name={}", self.cluster.name_any());
        let ours = ListParams::default().fields(&ours);
        // An object that cannot be parsed as a CacheSite still exists.
        let kind = ApiResource::erase::<CacheSite>(&());
        let mut found = BTreeSet::new();
        for space in spaces {
            if !self.accepts(space).await? {
                continue;
            }
            let client = self.context.client.clone();
            let api: Api<DynamicObject> = Api::namespaced_with(client, space, &kind);
            for site in api.list(&ours).await.during("list CacheSites")? {
                let ref_namespace = &site.data["spec"]["clusterRef"]["namespace"];
                if ref_namespace.as_str().unwrap_or(space) == own {
                    found.insert(name_from(space, &site.name_any(), &own));
                }
            }
        }
        Ok(found)
    }

    /// The readable CacheSites of the cluster's namespace, and of the namespaces of listed sites.
    pub(super) async fn list_objects(&self) -> Result<Vec<CacheSite>> {
        let own = names::namespace(self.cluster);
        let spaces = self.list.values().map(|listed| listed.effective_namespace(&own));
        let ours = format!("spec.clusterRef.name={}", self.cluster.name_any());
        let ours = ListParams::default().fields(&ours);
        let mut found = Vec::new();
        for space in spaces.chain([own.as_str()]).collect::<BTreeSet<_>>() {
            let api: Api<DeserializeGuard<CacheSite>> =
                Api::namespaced(self.context.client.clone(), space);
            let sites = api.list(&ours).await.during("list CacheSites")?;
            let readable = sites.into_iter().filter_map(|site| site.0.ok());
            found.extend(readable.filter(|site| cluster_ref(site).0 == own));
        }
        Ok(found)
    }

    /// The CacheSite of a listed site.
    pub(super) async fn object(
        &self,
        name: &str,
        listed: &ListedSite,
    ) -> Result<Option<CacheSite>> {
        let own = names::namespace(self.cluster);
        let space = listed.effective_namespace(&own);
        let name = if listed.name.is_empty() { name } else { &listed.name };
        let api: Api<CacheSite> = Api::namespaced(self.context.client.clone(), space);
        let site = api.get_opt(name).await.during("read a CacheSite")?;
        Ok(site.filter(|site| cluster_ref(site) == (own.clone(), &*self.cluster.name_any())))
    }

    /// Whether the cluster accepts sites from a namespace.
    async fn accepts(&self, namespace: &str) -> Result<bool> {
        let rule = self.cluster.spec.allowed_sites.clone().unwrap_or_default().namespaces;
        Ok(match rule.from {
            _ if names::namespace(self.cluster) == namespace => true,
            NamespacesFrom::Same => false,
            NamespacesFrom::All => true,
            NamespacesFrom::Selector => {
                let api = Api::<Namespace>::all(self.context.client.clone());
                let found = api.get_opt(namespace).await.during("read a site's namespace")?;
                let selector = rule.selector.and_then(|rule| Selector::try_from(rule).ok());
                let both = selector.zip(found);
                both.is_some_and(|(selector, found)| selector.matches(found.labels()))
            }
        })
    }

    /// Why the cluster does not accept a site; `None` if it does.
    pub(super) async fn refusal(&self, site: &CacheSite) -> Result<Option<String>> {
        let own = names::namespace(site);
        let name = self.cluster.name_any();
        let space = names::namespace(self.cluster);
        if !self.accepts(&own).await? {
            return Ok(Some(format!(
                "the CacheCluster {name} in {space} does not accept sites from the namespace \
                 {own}: allow it in the cluster's spec.allowedSites"
            )));
        }
        // The site could send the cluster's credentials and client certificates to any origin.
        // With cert-manager, an Ingress would overwrite whichever Secret it names.
        let mut fields = site.spec.fields_with_secrets();
        fields.extend(site.spec.certificate.as_ref().map(|_| "certificate".to_owned()));
        let fields = fields.join(" and ");
        Ok((own != space && !fields.is_empty()).then(|| {
            format!(
                "only sites in the cluster's namespace {space} may use its secrets: remove {fields}"
            )
        }))
    }
}

/// Parses the ConfigMap: PURE.
fn parse(map: &ConfigMap) -> SitesByName {
    let entry = |(name, text): (&String, &String)| {
        (name.clone(), serde_json::from_str(text).unwrap_or_default())
    };
    map.data.iter().flatten().map(entry).collect()
}

/// Whether a site may use its hosts. If several sites of one namespace claim the same host, the
/// oldest site gets it.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum HostClaim<'a> {
    /// No other site has one of them.
    Free,
    /// An older site, or a site of another namespace, has this host.
    Taken { by: &'a str, host: &'a str },
    /// These younger sites must give hosts up.
    Younger(Vec<&'a str>),
}

/// Checks the hosts of `own` against the other listed sites: PURE.
pub(super) fn claim<'a>(name: &str, own: &ListedSite, list: &'a SitesByName) -> HostClaim<'a> {
    let mut younger = Vec::new();
    for (other, listed) in list.iter().filter(|(other, _)| *other != name) {
        let Some(host) = listed.hosts.iter().find(|host| own.hosts.contains(*host)) else {
            continue;
        };
        let is_older = (listed.created_s, &**other) < (own.created_s, name);
        if is_older || listed.namespace != own.namespace {
            return HostClaim::Taken { by: other, host };
        }
        younger.push(&**other);
    }
    if younger.is_empty() { HostClaim::Free } else { HostClaim::Younger(younger) }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn listed(created_s: i64, hosts: &[&str]) -> ListedSite {
        let hosts = hosts.iter().map(|host| (*host).to_owned()).collect();
        ListedSite { created_s, hosts, ..ListedSite::default() }
    }

    #[test]
    fn the_older_site_has_the_host() {
        let list: SitesByName =
            [("a", 10, "a.test"), ("b", 30, "b.test"), ("c", 30, "*"), ("old", 0, "")]
                .map(|(name, at, host)| (name.to_owned(), listed(at, &[host])))
                .into();
        for (name, created_s, hosts, expected) in [
            ("x", 20, vec!["x.test"], HostClaim::Free),
            ("x", 20, vec!["x.test", "a.test"], HostClaim::Taken { by: "a", host: "a.test" }),
            ("x", 20, vec!["b.test", "*"], HostClaim::Younger(vec!["b", "c"])),
            ("x", 20, vec!["a.test", "b.test"], HostClaim::Taken { by: "a", host: "a.test" }),
            // If two sites were created in the same second, their names break the tie.
            ("x", 30, vec!["b.test"], HostClaim::Taken { by: "b", host: "b.test" }),
            ("b", 30, vec!["b.test"], HostClaim::Free),
        ] {
            assert_eq!(
                claim(name, &listed(created_s, &hosts), &list),
                expected,
                "{name} {hosts:?}"
            );
        }
    }

    #[test]
    fn age_displaces_no_site_of_another_namespace() {
        let list = SitesByName::from([("young".to_owned(), listed(30, &["a.test"]))]);
        let old = ListedSite { namespace: "team".to_owned(), ..listed(10, &["a.test"]) };
        assert_eq!(
            claim("team_old", &old, &list),
            HostClaim::Taken { by: "young", host: "a.test" }
        );
    }

    #[test]
    fn lists_of_version_0_1_0_are_read() {
        let map = ConfigMap {
            data: Some([("docs".to_owned(), String::new())].into()),
            ..ConfigMap::default()
        };
        assert_eq!(parse(&map), [("docs".to_owned(), ListedSite::default())].into());
    }

    #[test]
    fn a_site_of_another_namespace_has_its_name_in_the_cluster() {
        let site = |namespace: Option<&str>| -> CacheSite {
            serde_json::from_value(json!({
                "apiVersion": "shoal.dev/v1alpha1", "kind": "CacheSite",
                "metadata": { "name": "docs", "namespace": "team" },
                "spec": { "clusterRef": { "name": "demo", "namespace": namespace }, "preset": "s3" },
            }))
            .unwrap()
        };
        assert_eq!(
            [name_in_cluster(&site(None)), name_in_cluster(&site(Some("team")))],
            ["docs", "docs"]
        );
        let foreign = site(Some("cdn"));
        assert_eq!(name_in_cluster(&foreign), "team_docs");
        assert_eq!(cluster_ref(&foreign), ("cdn".to_owned(), "demo"));
        let listed = ListedSite::new(&foreign, ["A.test".to_owned()]);
        assert_eq!((&*listed.namespace, &*listed.name), ("team", "docs"));
        assert!(listed.hosts.contains("a.test"));
    }
}
