//! CacheCluster: ensures the objects that its members share, carries out the next steps, and writes
//! the status.

use std::sync::Arc;
use std::time::Duration;

use kube::ResourceExt;
use kube::api::ListParams;
use kube::runtime::controller::Action;
use shoal_base::health::{ClusterHealth, NO_QUORUM};

use super::findings::{self, Findings};
use super::tasks::ReconcileTasks;
use super::{
    admission, adoption, authority, certificates, client_tls, departures, image_pins, objects,
    pin_list, site, starting, steps,
};
use crate::context::{ConditionReason, Context, KubeResultExt, Result};
use crate::crd::cluster::{ClusterStatus, RecoveryStatus};
use crate::crd::member::{MemberRole, MemberStatus};
use crate::crd::{CacheCluster, CacheMember, CachePool};
use crate::observe::{self, ClusterSnapshot, pods};
use crate::plan::facts::{ObservedTier, SuperNodeFacts, TierReport};
use crate::plan::loss::{self, MajorityLoss};
use crate::plan::{Gate, Plan, supers};
use crate::resources::{self, monitor, names};
use crate::status::{self, ConditionUpdate, condition_update, count};
use crate::versions::{self, VERSION, skew};

/// Interval between two reconciliations while something changes, and otherwise.
const BUSY_WAIT: Duration = Duration::from_secs(5);
const IDLE_WAIT: Duration = Duration::from_secs(30);
/// A shorter lag is normal and not shown.
const LAG_SHOWN_MIN: u64 = 1_024;

/// Reconciles a cluster.
///
/// # Errors
/// When the reconciliation failed and must be retried.
pub async fn reconcile(cluster: Arc<CacheCluster>, context: Arc<Context>) -> Result<Action> {
    if cluster.metadata.deletion_timestamp.is_some() {
        return Ok(Action::await_change());
    }
    let context = &*context;
    let name = cluster.name_any();
    let cluster = &*cluster;
    if !cluster.status.as_ref().is_some_and(|status| status.founded) {
        adoption::adopt_super_nodes(context, cluster).await?;
    }
    let seen = observe::cluster(context, cluster).await?;
    let mut facts = seen.facts(cluster);
    let refusal = find_refusal(context, cluster, &seen, &facts).await;
    facts.refusal = refusal.clone().map(|(_, message)| message);
    let mut plan = supers::plan(&facts, &observe::wanted(cluster));
    let tidy = site::remove_obsolete(context, cluster).await;
    let refused = client_tls::check_default(context, cluster).await?.or(refusal);
    let mut tasks = ReconcileTasks::new(context, cluster);
    if observe::may_act(cluster) {
        objects::ensure(&mut tasks, &seen, &facts).await?;
        let monitor_name = names::monitor(&name);
        let monitored = async {
            let monitor = monitor::monitor(cluster);
            let done = context.ensure_or_delete(cluster, &monitor_name, monitor).await;
            done.during("apply the PodMonitor")
        };
        tasks.run(&monitor_name, monitored).await;
    }
    let ca = authority::read(context, cluster).await?;
    if let Some(ca) = &ca {
        let next = async {
            let next = authority::next_step(context, cluster, &seen.caller, ca).await?;
            plan.steps.extend(next.steps);
            Ok(())
        };
        tasks.run("ca", next).await;
    }
    // Certificates are renewed even if everything else is paused.
    let since_s = ca.map_or(0, |ca| ca.since_s);
    for member in seen.members.iter().filter(|member| member.uid().is_some()) {
        let member_name = member.name_any();
        let work = certificates::ensure(context, cluster, member, &member_name, since_s);
        let work = async { work.await.map(drop) };
        tasks.require(&names::certificate(&member_name), facts.founded, work).await?;
    }
    let copied = certificates::copy_ca(context, cluster, &seen.members);
    tasks.run(&names::authority_secret(&name), copied).await;
    let service = reconcile_service(&mut tasks, &seen).await?;
    let problem =
        refused.or(tasks.refused).or(service.problem).or_else(|| context.last_failure(cluster, ""));
    // Record the founding in the status first, so that a second tier can never be founded.
    for (member, fact) in seen.members.iter().zip(&facts.members) {
        if member.uid().is_some() {
            let status = member_status(member, fact, &seen, &facts);
            context.write_status(member, &status).await.during("write a super-node's status")?;
        }
    }
    let found = Findings::collect(&seen).await;
    let status = cluster_status(cluster, &seen, &facts, &plan, problem, service.lacks_nodes, found);
    findings::write_status(context, cluster, status).await?;
    for step in plan.ready() {
        if steps::execute(context, cluster, &seen, step).await? {
            context.record_step(cluster, step).await;
        }
    }
    // This comes last, because it may wait for nodes that are down.
    pin_list::update_pin_list(context, cluster).await;
    let gates = plan.blocked().map(|blocked| blocked.by.to_string()).collect();
    context.metrics.set_waiting("CacheCluster", &names::namespace(cluster), &name, gates);
    let is_idle = plan.is_done() && tidy && service.is_settled && !tasks.failed;
    Ok(Action::requeue(if is_idle { IDLE_WAIT } else { BUSY_WAIT }))
}

/// Why the next pod of an outdated super-node would be refused.
async fn find_refusal(
    context: &Context,
    cluster: &CacheCluster,
    seen: &ClusterSnapshot,
    facts: &ObservedTier,
) -> Option<ConditionReason> {
    let is_outdated =
        |it: &SuperNodeFacts| it.pod.as_ref().is_some_and(|pod| !pod.current && !pod.terminating);
    let member = seen.members.get(facts.members.iter().position(is_outdated)?)?;
    let mut pod = resources::pods::super_node(cluster, member, false);
    context.platform.adapt(&mut pod);
    admission::find_refusal(context, pod, Some(admission::Replacement::single(&member.name_any())))
        .await
}

fn wants_nodes(pool: &CachePool) -> bool {
    let status =
        pool.status.as_ref().filter(|it| it.observed_generation == pool.metadata.generation);
    status.is_none_or(|it| {
        it.desired_replicas > 0
            || it.conditions.iter().any(|it| it.type_ == "Ready" && it.status != "True")
    })
}

/// How a cluster serves its clients.
struct ServiceState {
    /// A pool wants nodes, and none is ready.
    lacks_nodes: bool,
    problem: Option<ConditionReason>,
    is_settled: bool,
}

/// Reconciles what clients depend on besides the tier: nodes, pins and certificates.
async fn reconcile_service(
    tasks: &mut ReconcileTasks<'_, CacheCluster>,
    seen: &ClusterSnapshot,
) -> Result<ServiceState> {
    let context = tasks.context;
    let cluster = tasks.object;
    let name = tasks.object.name_any();
    let nodes = context.pods.list(cluster, &[(names::CLUSTER, &name)]).await?;
    let is_down = |name: &String| seen.down_nodes.contains(name);
    let ready = nodes.iter().find(|(name, pod)| {
        pods::address(pod).is_some() && pods::unready_since(pod).is_none() && !is_down(name)
    });
    let mut lacks_nodes = false;
    let mut lost = None;
    if let Some((_, node)) = ready {
        lost = departures::find_lost_pins(seen, node).await;
    } else {
        let own = ListParams::default().fields(&format!("spec.clusterRef.name={name}"));
        let pools = context.api::<CachePool>(cluster).list(&own).await;
        lacks_nodes = pools.iter().flatten().any(wants_nodes);
    }
    tasks.run("lost nodes", departures::declare_lost(context, cluster, seen, &nodes)).await;
    let mut unusable = None;
    let mut pinned = (true, None);
    let copied = async {
        client_tls::copy_extra_certificates(context, cluster).await.map(|it| unusable = it)
    };
    tasks.run("client certificates", copied).await;
    if observe::may_act(cluster) {
        let pins = async {
            image_pins::reconcile_image_pins(context, cluster).await.map(|it| pinned = it)
        };
        tasks.run("pins", pins).await;
    }
    let (has_all_pins, unpinned) = pinned;
    let is_settled = has_all_pins && !lacks_nodes && !nodes.keys().any(is_down);
    let purges = seen.judge_purges(&nodes).map(|it| ("MostNodesDown", it.to_string()));
    Ok(ServiceState { lacks_nodes, problem: lost.or(purges).or(unusable).or(unpinned), is_settled })
}

/// The cluster's status: PURE.
fn cluster_status(
    cluster: &CacheCluster,
    seen: &ClusterSnapshot,
    facts: &ObservedTier,
    plan: &Plan,
    problem: Option<ConditionReason>,
    lacks_nodes: bool,
    findings: Findings,
) -> ClusterStatus {
    let before = cluster.status.clone().unwrap_or_default();
    let generation = cluster.metadata.generation;
    let tier = facts.tier.as_ref();
    let (voters, up) = tier.map_or((0, 0), |tier| (tier.voters().count(), tier.voters_up()));
    let loss = loss::loss(facts, &observe::wanted(cluster));
    let health = seen.judge_health(facts);
    let degraded = degraded(cluster, seen, plan, problem);
    let mut conditions =
        conditions(cluster, facts, &health, plan, loss.as_ref(), degraded, lacks_nodes);
    let storage = &cluster.spec.super_nodes.storage;
    let class = storage.storage_class_name.as_deref();
    // Retained volumes of earlier super-nodes do not follow the spec.
    let claims =
        seen.members.iter().filter_map(|it| seen.volumes.get(&names::volume(&it.name_any())));
    conditions.push(status::compare_volumes(claims, &storage.size, class));
    conditions.extend(findings.judge_cluster());
    let runs = |it: &SuperNodeFacts| it.pod.as_ref().is_some_and(|pod| pod.running);
    let unknown = if facts.members.iter().any(runs) { "?" } else { "0" };
    let last_voters = before.quorum.as_ref().and_then(|quorum| quorum.split('/').nth(1));
    let without_tier = last_voters.map(|voters| format!("{unknown}/{voters}"));
    ClusterStatus {
        observed_generation: generation,
        cluster_id: facts.founded.then(|| names::cluster_id(cluster)),
        founded: facts.founded,
        quorum: tier.map(|_| format!("{up}/{voters}")).or(without_tier),
        voters: count(voters),
        learners: count(tier.map_or(0, |tier| tier.members.len() - voters)),
        nodes: count(seen.nodes),
        leader: tier.and_then(TierReport::leader).map(|leader| leader.name.clone()),
        leader_since: facts.leader_since_s,
        membership: tier.map(|tier| tier.mark.clone()),
        version: versions::lowest(seen.versions.values()).cloned(),
        plan: status::planned(plan),
        findings: findings.list,
        recovery: loss
            .map(|loss| RecoveryStatus { survivors: loss.survivors, remedy: loss.remedy }),
        conditions: status::conditions(&before.conditions, facts.now_s, generation, conditions),
    }
}

/// Why the cluster is degraded; the most serious reason first.
fn degraded(
    cluster: &CacheCluster,
    seen: &ClusterSnapshot,
    plan: &Plan,
    problem: Option<ConditionReason>,
) -> Option<ConditionReason> {
    let serious = |by: Gate| matches!(by, Gate::ClusterId | Gate::UnknownVoter | Gate::Recovery);
    let serious = plan.blocked().find(|blocked| serious(blocked.by));
    serious
        .map(|blocked| ("SeeMessage", blocked.detail.clone()))
        .or_else(|| starting::first_problem(seen.now_s, cluster, &seen.pods, &seen.volumes))
        .or(problem)
        .or_else(|| Some(("VersionSkew", skew(VERSION, &seen.versions)?)))
}

fn conditions(
    cluster: &CacheCluster,
    facts: &ObservedTier,
    health: &ClusterHealth,
    plan: &Plan,
    loss: Option<&MajorityLoss>,
    degraded: Option<ConditionReason>,
    lacks_nodes: bool,
) -> Vec<ConditionUpdate> {
    let (voters, up) =
        facts.tier.as_ref().map_or((0, 0), |tier| (tier.voters().count(), tier.voters_up()));
    let wanted = usize::try_from(cluster.spec.super_nodes.replicas).unwrap_or_default();
    let no_quorum = health.find(NO_QUORUM);
    // The tier counts a super-node as up until some time after its pod has begun to stop.
    let runs = |it: &SuperNodeFacts| {
        it.pod.as_ref().is_some_and(|pod| pod.ready_since_s.is_some() && !pod.terminating)
    };
    let is_ready =
        plan.is_done() && no_quorum.is_none() && up == wanted && facts.members.iter().all(runs);
    let at_risk = facts.tier.is_some() && voters > 1 && up <= voters / 2 + 1 && up < voters;
    let summary = format!("{up} of {voters} voters are up, {wanted} are wanted");
    vec![
        if is_ready && lacks_nodes {
            condition_update(
                "Ready",
                false,
                "NoNodes",
                "no node is ready: see `kubectl get cachepools`",
            )
        } else {
            condition_update(
                "Ready",
                is_ready,
                if is_ready { "AsWanted" } else { "NotYet" },
                summary.clone(),
            )
        },
        match no_quorum {
            Some(finding) => condition_update("Available", false, "NoQuorum", &finding.message),
            None => condition_update("Available", true, "Quorum", summary.clone()),
        },
        if facts.tier.is_none() && plan.is_done() {
            condition_update(
                "Progressing",
                true,
                "Waiting",
                "no super-node reports the tier's members",
            )
        } else {
            status::progress(plan)
        },
        status::degraded(degraded),
        condition_update("QuorumAtRisk", at_risk, "Voters", summary),
        condition_update("Paused", cluster.spec.paused, "Spec", "mirrors spec.paused"),
        match loss {
            Some(loss) if loss.permanent => {
                condition_update("RecoveryRequired", true, "Volumes", loss.message())
            }
            // Only a human can know whether the super-nodes will return.
            Some(loss) => {
                condition_update("RecoveryRequired", None::<bool>, "NotRunning", loss.message())
            }
            None => condition_update(
                "RecoveryRequired",
                false,
                "NoLoss",
                "no majority is known to be lost",
            ),
        },
    ]
}

/// A super-node's status: PURE.
fn member_status(
    member: &CacheMember,
    fact: &SuperNodeFacts,
    seen: &ClusterSnapshot,
    facts: &ObservedTier,
) -> MemberStatus {
    let before = member.status.clone().unwrap_or_default();
    let name = &fact.name;
    let generation = member.metadata.generation;
    let tier = facts.tier.as_ref();
    let entry = tier.and_then(|tier| tier.member(name));
    let removed = tier.zip(fact.id.as_ref()).is_some_and(|(tier, id)| tier.removed.contains(id));
    let role = match entry {
        _ if tier.is_none() => before.role.unwrap_or(MemberRole::Joining),
        None if removed => MemberRole::Removed,
        None => MemberRole::Joining,
        Some(_) if member.spec.leaving => MemberRole::Leaving,
        Some(entry) if entry.voter => MemberRole::Voter,
        Some(_) => MemberRole::Learner,
    };
    let ready = fact.pod.as_ref().is_some_and(|pod| pod.ready_since_s.is_some());
    let current = fact.pod.as_ref().is_none_or(|pod| pod.current);
    let conditions = vec![
        condition_update(
            "Joined",
            tier.map(|_| entry.is_some()),
            "Tier",
            "whether it is a member of the tier",
        ),
        condition_update("Ready", ready, "Pod", "whether its pod is ready"),
        condition_update("VersionDrifted", !current, "Template", "whether its pod is outdated"),
    ];
    // The lag is rounded to a power of two, because it changes constantly and every change is a
    // write.
    let lag = entry.and_then(|it| it.lag).filter(|lag| *lag > LAG_SHOWN_MIN);
    let volume = seen.volumes.get(&names::volume(name)).and_then(ResourceExt::uid);
    MemberStatus {
        member_id: fact.id.clone(),
        role: Some(role),
        leader: entry.is_some_and(|it| it.leader),
        lag: lag.map(|lag| i64::try_from(lag.next_power_of_two()).unwrap_or(i64::MAX)),
        pod_uid: seen.pods.get(name).and_then(|pod| pod.uid()),
        volume_uid: before.volume_uid.or(volume),
        volume_missing_since: fact.volume_missing_since_s,
        silent_since: fact.silent_since_s,
        version: seen.versions.get(name).cloned().or(before.version),
        conditions: status::conditions(&before.conditions, facts.now_s, generation, conditions),
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use serde_json::json;

    use super::*;
    use crate::control::ControlClient;
    use crate::plan::facts::{Pod, SuperNodeFacts};

    /// Ten minutes after the tier last responded.
    const NOW_S: i64 = 1_767_226_200;

    /// The status of a cluster whose super-nodes no longer form a tier.
    fn status_without_tier(members: Vec<SuperNodeFacts>) -> ClusterStatus {
        let cluster: CacheCluster = serde_json::from_value(json!({
            "apiVersion": "shoal.dev/v1alpha1", "kind": "CacheCluster",
            "metadata": { "name": "demo", "namespace": "web" },
            "spec": {
                "image": { "repository": "shoal", "tag": "1" },
                "superNodes": { "replicas": members.len() },
            },
            "status": { "founded": true, "quorum": "3/3", "conditions": [{
                "type": "Available", "status": "False", "reason": "NoQuorum", "message": "",
                "lastTransitionTime": "2026-01-01T00:00:00Z",
            }]},
        }))
        .unwrap();
        let seen = ClusterSnapshot {
            now_s: NOW_S,
            members: Vec::new(),
            pods: BTreeMap::new(),
            volumes: BTreeMap::new(),
            tier: None,
            nodes: 0,
            purge_blockers: Vec::new(),
            down_nodes: Vec::new(),
            versions: BTreeMap::new(),
            stop_consents: BTreeMap::new(),
            caller: ControlClient::new(None, 0),
        };
        let facts = ObservedTier { members, ..seen.facts(&cluster) };
        let plan = supers::plan(&facts, &observe::wanted(&cluster));
        cluster_status(&cluster, &seen, &facts, &plan, None, false, Findings::default())
    }

    #[test]
    fn majority_loss_is_reported_with_a_remedy() {
        let member = |name: &str, terminating: bool| SuperNodeFacts {
            name: name.to_owned(),
            pod: Some(Pod { running: true, current: true, terminating, ..Pod::default() }),
            ..SuperNodeFacts::default()
        };
        let runs = |name: &str| member(name, false);
        let dead = |name: &str| member(name, true);
        let bare = |name: &str| SuperNodeFacts {
            name: name.to_owned(),
            volume_missing_since_s: Some(NOW_S),
            ..SuperNodeFacts::default()
        };
        for (members, status, expected_message, survivors) in [
            (vec![runs("a"), runs("b"), dead("c")], "False", "no majority is known", vec![]),
            (
                vec![runs("a"), dead("b"), dead("c")],
                "Unknown",
                "(b, c): bring them back",
                vec!["a"],
            ),
            (
                vec![runs("a"), bare("b"), dead("c")],
                "Unknown",
                "(b, c): bring them back",
                vec!["a"],
            ),
            (vec![runs("a"), bare("b"), bare("c")], "True", "gone: set spec.paused", vec!["a"]),
            (vec![bare("a")], "True", "gone: delete the CacheCluster", vec![]),
        ] {
            let quorum = if members.len() == 1 { "0/3" } else { "?/3" };
            let reported = status_without_tier(members);
            assert_eq!(reported.quorum.as_deref(), Some(quorum));
            let condition =
                |kind: &str| reported.conditions.iter().find(|c| c.type_ == kind).unwrap();
            let required = condition("RecoveryRequired");
            assert_eq!(required.status, status, "{required:?}");
            assert!(required.message.contains(expected_message), "{required:?}");
            let stalled = condition("Stalled");
            assert_eq!(stalled.status == "True", status != "False", "{stalled:?}");
            assert_eq!(stalled.message == required.message, status != "False", "{stalled:?}");
            let recovery = reported.recovery.clone().unwrap_or_default();
            assert_eq!(recovery.survivors, survivors, "{recovery:?}");
            let available = condition("Available");
            assert!(available.message.starts_with("no quorum: "), "{available:?}");
            let progressing = condition("Progressing");
            assert_eq!(progressing.status, "True", "nothing is as wanted: {progressing:?}");
        }
    }
}
