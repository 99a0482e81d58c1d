//! PURE. Finds out whether the pulls of a pool with `registryMirror` go through its nodes.
//!
//! A runtime does not report which configuration it reads, so the check detects a bypass by its effect:
//! a Kubernetes node lists a new image of a mirrored registry, although the local Shoal node has never
//! received a request for the site. Only [`WATCHED_MAX`] nodes are watched at a time, in rotation, so
//! that the cost does not grow with the pool.

use std::collections::{BTreeMap, BTreeSet};

use k8s_openapi::api::core::v1::Node;
use serde_json::json;
use shoal_base::text::scraped::find_series;
use shoal_http::config::ownership::find_owner;
use shoal_http::site::Sites;
use shoal_http::upstream;

use crate::control::documents::StoredSite;
use crate::crd::mirror::{MirrorRuntime, RegistryMirror};

/// The maximum number of nodes that are watched at a time.
pub const WATCHED_MAX: usize = 8;
/// Seconds after which the watch moves on from a node that has seen no pull.
const TURN_S: i64 = 600;
/// For this many seconds after its start, a Kubernetes node may still be finishing a pull that began
/// before the local Shoal node was ready.
const STARTING_S: i64 = 900;

/// The site that gets the requests for `host`.
///
/// # Errors
/// When there is none, or it does not serve all registries of `mirror`; with the remedy.
pub fn find_site<'a>(
    mirror: &RegistryMirror,
    host: &str,
    sites: &'a [StoredSite],
) -> Result<&'a StoredSite, String> {
    let hosts = sites.iter().flat_map(|site| site.hosts.iter().map(move |it| (site, it.as_str())));
    let Some((site, _)) = find_owner(host, hosts) else {
        return Err(format!(
            "no site has the host {host}, so images are pulled directly: create a CacheSite with \
             that host and the preset registry"
        ));
    };
    match find_unlisted(mirror, site).join(", ") {
        unlisted if unlisted.is_empty() => Ok(site),
        unlisted => Err(format!(
            "the site {} does not list {unlisted}, so the mirror does not serve those images: add \
             them to the site's registries, or remove them from registryMirror.registries",
            site.name
        )),
    }
}

fn find_unlisted<'a>(mirror: &'a RegistryMirror, site: &StoredSite) -> Vec<&'a str> {
    let wanted = mirror.registries.iter().map(String::as_str);
    if site.registries.is_empty() {
        // Such a site sends everything to its origin, which suits containerd with one registry.
        let suits = matches!(&mirror.registries[..], [only] if !only.contains('*'))
            && mirror.runtime() != MirrorRuntime::CriO
            && mirror.falls_back_on_error();
        return if suits { Vec::new() } else { wanted.collect() };
    }
    let Some(is_listed) = build_matcher(&site.registries) else { return Vec::new() };
    // No exact entry has such a name, so only a pattern of the site covers a pattern of the pool.
    wanted.filter(|name| !is_listed(&name.replace('*', "0-any-0"))).collect()
}

/// Whether one of `entries` names a registry, by the nodes' own code. `None` if that code does not know
/// the entries of a newer version.
fn build_matcher(entries: &[String]) -> Option<impl Fn(&str) -> bool> {
    let entries: BTreeSet<_> = entries.iter().collect();
    let config = json!({
        "name": "mirror", "hosts": ["*"], "origin": "http://origin.invalid", "registries": entries,
    });
    let site = Sites::new(vec![serde_json::from_value(config).ok()?]).ok()?.get("mirror")?;
    Some(move |name: &str| upstream::refusal(&site, &format!("/v2/?ns={name}")).is_none())
}

/// Explains why the deny rules of `site` stop no pull, unless the pool has made its choice.
pub fn find_void_denials(mirror: &RegistryMirror, site: &StoredSite) -> Option<String> {
    let denies = site.path.iter().any(|rule| rule["deny"] == true);
    (denies && mirror.fallback.is_none()).then(|| {
        format!(
            "the site {} has deny rules, but the runtime pulls a denied image from the registry \
             itself: set registryMirror.fallback to WhenUnready, or to OnError to accept that",
            site.name
        )
    })
}

/// Whether a node has had a request for `site`, by its metrics; `None` if it lacks the site.
pub fn has_requests(metrics: &str, site: &str) -> Option<bool> {
    // Each of a site's registries is counted as `SITE/REGISTRY`.
    let is_own = |label: &str| label.split('/').next() == Some(site);
    find_series(metrics, "shoal_site_requests_total")
        .filter(|series| series.label("site").is_some_and(is_own))
        .map(|series| series.value > 0.0)
        .reduce(|any, one| any || one)
}

/// The images of a Kubernetes node at one moment.
#[derive(Clone, Debug)]
pub struct MachineImages {
    /// Each image's names, and its size in bytes.
    images: Vec<(BTreeSet<String>, i64)>,
    is_starting: bool,
}

impl MachineImages {
    /// Reads the status of a Kubernetes node.
    pub fn new(machine: Node, now_s: i64) -> Self {
        let status = machine.status.unwrap_or_default();
        let ready = status.conditions.iter().flatten().find(|it| it.type_ == "Ready");
        let since_s = ready.and_then(|it| Some(it.last_transition_time.as_ref()?.0.as_second()));
        let images = status.images.into_iter().flatten().map(|image| {
            (image.names.into_iter().flatten().collect(), image.size_bytes.unwrap_or_default())
        });
        let is_starting = since_s.is_some_and(|since_s| now_s - since_s < STARTING_S);
        Self { images: images.collect(), is_starting }
    }

    /// An image of one of `registries` that was pulled between `self` and `later`.
    fn find_pulled<'a>(&self, later: &'a Self, registries: &[String]) -> Option<&'a str> {
        // A kubelet lists only its largest images, so a small one may appear because another was
        // deleted.
        let all_remain = self.images.iter().all(|(names, _)| later.has_image(names));
        let smallest = self.images.iter().map(|(_, bytes)| *bytes).min().unwrap_or_default();
        let new = later.images.iter();
        let new = new
            .filter(|(names, bytes)| !self.has_image(names) && (all_remain || *bytes > smallest));
        let is_listed = build_matcher(registries);
        let is_mirrored = |name: &&String| {
            let registry = name.split('/').next().unwrap_or_default();
            let is_exact = registries.iter().any(|it| it == registry);
            name.contains('@') && (is_exact || is_listed.as_ref().is_some_and(|it| it(registry)))
        };
        let mut pulled = new.filter_map(|(names, _)| names.iter().find(is_mirrored));
        pulled.nth(usize::from(self.is_starting)).map(String::as_str)
    }

    /// Compares only digests, because a tag moves to a newer image.
    fn has_image(&self, names: &BTreeSet<String>) -> bool {
        let is_same = |own: &BTreeSet<String>| {
            own == names || own.intersection(names).any(|name| name.contains('@'))
        };
        self.images.iter().any(|(own, _)| is_same(own))
    }
}

/// What a check found on a watched node.
#[derive(Debug)]
pub enum MirrorObservation {
    /// The node has received requests for the site.
    Used,
    /// The node has received no requests for the site, and its Kubernetes node has these images.
    Unused(MachineImages),
    /// The node or the API server did not respond.
    Unknown,
}

/// A node's name, and since when it is ready, in Unix seconds. The runtime pulls directly while a
/// node is not ready, so each period of readiness is watched separately.
pub type ReadyNode = (String, i64);

#[derive(Clone, Debug, Default)]
struct WatchedNode {
    since_s: i64,
    first_images: Option<MachineImages>,
    pulled_directly: Option<String>,
}

/// The nodes of a pool that are being watched.
#[derive(Clone, Debug, Default)]
pub struct MirrorWatch {
    watched: BTreeMap<ReadyNode, WatchedNode>,
    /// The node that was most recently added to the watch.
    last: ReadyNode,
}

impl MirrorWatch {
    /// Drops nodes that are no longer ready, adds the next nodes in rotation, and returns all watched
    /// nodes.
    pub fn select<T>(&mut self, ready: &BTreeMap<ReadyNode, T>, now_s: i64) -> Vec<ReadyNode> {
        let others_wait = ready.len() > WATCHED_MAX;
        self.watched.retain(|node, seen| {
            let is_idle = seen.pulled_directly.is_none() && now_s - seen.since_s >= TURN_S;
            ready.contains_key(node) && !(is_idle && others_wait)
        });
        let (before, after): (Vec<_>, Vec<_>) = ready.keys().partition(|node| **node <= self.last);
        for node in after.into_iter().chain(before) {
            if self.watched.len() < WATCHED_MAX && !self.watched.contains_key(node) {
                let seen = WatchedNode { since_s: now_s, ..WatchedNode::default() };
                self.watched.insert(node.clone(), seen);
                self.last = node.clone();
            }
        }
        self.watched.keys().cloned().collect()
    }

    /// Records what a check found on a node.
    pub fn record(&mut self, node: &ReadyNode, sighting: MirrorObservation, registries: &[String]) {
        match (sighting, self.watched.get_mut(node)) {
            (MirrorObservation::Used, _) => drop(self.watched.remove(node)),
            (MirrorObservation::Unused(images), Some(seen)) if seen.pulled_directly.is_none() => {
                let first = seen.first_images.get_or_insert_with(|| images.clone());
                seen.pulled_directly = first.find_pulled(&images, registries).map(str::to_owned);
            }
            _ => {}
        }
    }

    /// The first node whose Kubernetes node has pulled an image directly, and that image.
    pub fn find_ignored(&self) -> Option<(&ReadyNode, &str)> {
        self.watched.iter().find_map(|(node, seen)| Some((node, seen.pulled_directly.as_deref()?)))
    }
}

/// Explains that `machine` has pulled `image` directly, with the remedy.
pub fn describe_ignored(mirror: &RegistryMirror, machine: &str, image: &str) -> String {
    let folder = mirror.folder();
    let port = mirror.port;
    let remedy = match mirror.runtime() {
        MirrorRuntime::Containerd => format!(
            "containerd's config_path must be exactly registryMirror.hostsDir ({folder}), and \
             not a list"
        ),
        MirrorRuntime::CriO => format!("CRI-O must read {folder}, with auto_reload_registries"),
        MirrorRuntime::Manual => "configure the container runtime to use the mirror".to_owned(),
    };
    format!(
        "{machine} pulled {image} without a request to its node: {remedy}, and the network plugin \
         must support the host port {port}"
    )
}
