//! Reports when pulls bypass a `registryMirror`. Reads the sites, some nodes' metrics and their
//! Kubernetes nodes, and passes them to `mirror_check`. A failed call leaves the report unchanged.

use std::collections::BTreeMap;
use std::sync::Arc;

use futures::future::join_all;
use k8s_openapi::api::core::v1::{Node, Pod};
use kube::{Api, ResourceExt};

use crate::clock::unix_s;
use crate::context::{ConditionReason, Context};
use crate::control::documents::StoredSites;
use crate::control::{AdminListener, ControlClient};
use crate::crd::CachePool;
use crate::crd::mirror::RegistryMirror;
use crate::mirror_check::{self, MachineImages, MirrorObservation, MirrorWatch, ReadyNode};
use crate::observe::{Pods, pods};
use crate::resources::mirror;

/// Shortest interval between two checks of a pool whose spec is unchanged, in seconds.
const CHECK_EVERY_S: i64 = 25;
/// A node is checked once it has been ready for this many seconds. By then the kubelet lists the
/// images that it pulled earlier, and a new cluster has its sites.
const SETTLE_S: i64 = 60;

/// The last check of a pool.
#[derive(Clone, Debug, Default)]
pub struct MirrorCheck {
    at_s: i64,
    generation: Option<i64>,
    watch: MirrorWatch,
    problem: Option<ConditionReason>,
}

/// The admin listener and the Kubernetes node of each node that can be checked.
type SettledNodes<'a> = BTreeMap<ReadyNode, (AdminListener, &'a str)>;

/// Why pulls do not go through the pool's nodes, if that is known.
pub(super) async fn find_problem(
    context: &Context,
    pool: &CachePool,
    pods: &Pods,
    caller: &ControlClient,
) -> Option<ConditionReason> {
    let options = pool.spec.registry_mirror.as_ref()?;
    if let Some(report) = mirror::report(pods.values().map(Arc::as_ref)) {
        return Some(("RegistryMirror", report));
    }
    let now_s = unix_s();
    let generation = pool.metadata.generation;
    let mut check = context.with_pool_memory(pool, |memory| memory.mirror_check.clone());
    if check.generation == generation && now_s - check.at_s < CHECK_EVERY_S {
        return check.problem;
    }
    let nodes: SettledNodes<'_> =
        pods.values().filter_map(|pod| find_settled(pod, now_s)).collect();
    check.at_s = now_s;
    check.generation = generation;
    check.run(context, options, &nodes, caller).await;
    let problem = check.problem.clone();
    context.with_pool_memory(pool, |memory| memory.mirror_check = check);
    problem
}

fn find_settled(pod: &Pod, now_s: i64) -> Option<(ReadyNode, (AdminListener, &str))> {
    let ready = pods::condition(pod, "Ready").filter(|ready| ready.status == "True")?;
    let since_s = ready.last_transition_time.as_ref()?.0.as_second();
    let listener = pods::address(pod)?;
    let machine = pod.spec.as_ref()?.node_name.as_deref()?;
    (now_s - since_s >= SETTLE_S).then(|| ((pod.name_any(), since_s), (listener, machine)))
}

impl MirrorCheck {
    async fn run(
        &mut self,
        context: &Context,
        options: &RegistryMirror,
        nodes: &SettledNodes<'_>,
        caller: &ControlClient,
    ) {
        let watched = self.watch.select(nodes, self.at_s);
        // Query a different node each time, so that an unresponsive node cannot hide a problem.
        let turn = usize::try_from(self.at_s).unwrap_or_default().checked_rem(nodes.len());
        let Some((listener, _)) = turn.and_then(|turn| nodes.values().nth(turn)) else {
            self.problem = None;
            return;
        };
        let Ok(StoredSites { sites }) = caller.get(*listener, "/v1/sites").await else { return };
        let host = if context.platform.ipv6 { "*" } else { mirror::LOOPBACK };
        let site = match mirror_check::find_site(options, host, &sites) {
            Ok(site) => site,
            Err(message) => {
                // While no site serves the registry, direct pulls do not show that the runtime is
                // misconfigured.
                self.watch = MirrorWatch::default();
                self.problem = Some(("RegistryNotServed", message));
                return;
            }
        };
        let checks = watched.iter().map(|node| {
            let (listener, machine) = nodes[node];
            inspect(context, caller, listener, machine, &site.name)
        });
        for (node, sighting) in watched.iter().zip(join_all(checks).await) {
            self.watch.record(node, sighting, &options.registries);
        }
        let ignored = self.watch.find_ignored().and_then(|(node, image)| {
            let (_, machine) = nodes.get(node)?;
            Some(("MirrorIgnored", mirror_check::describe_ignored(options, machine, image)))
        });
        let void_denials = mirror_check::find_void_denials(options, site);
        self.problem = ignored.or(void_denials.map(|message| ("DenyRulesBypassed", message)));
    }
}

async fn inspect(
    context: &Context,
    caller: &ControlClient,
    listener: AdminListener,
    machine: &str,
    site: &str,
) -> MirrorObservation {
    let metrics = caller.text(listener, "/metrics").await.unwrap_or_default();
    match mirror_check::has_requests(&metrics, site) {
        None => MirrorObservation::Unknown,
        Some(true) => MirrorObservation::Used,
        Some(false) => match Api::<Node>::all(context.client.clone()).get(machine).await {
            Ok(machine) => MirrorObservation::Unused(MachineImages::new(machine, unix_s())),
            Err(error) => {
                tracing::debug!(%error, machine, "cannot read the images of a Kubernetes node");
                MirrorObservation::Unknown
            }
        },
    }
}
