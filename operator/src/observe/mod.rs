//! Reads the state of a cluster: objects directly from the API server, never from a cache that may
//! be outdated, and the tier's own report through the control API. Only the pods of pools, which
//! may be thousands, come from `cache`, Kubernetes nodes from `machines`, and the images
//! of users' pods from `workloads`.

pub mod cache;
pub mod machines;
pub mod pods;
pub mod workloads;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Pod};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use k8s_openapi::jiff::Timestamp;
use kube::{Resource, ResourceExt};
use shoal_base::health::{
    ClusterHealth, HealthFinding, ObservedMember, PurgeObstacle, describe_failing_purges,
};

use crate::clock::unix_s;
use crate::context::{Context, KubeResultExt, Result};
use crate::control::documents::{MayStop, MembersResponse, StatusResponse, TierMember};
use crate::control::{AdminListener, CallError, ControlClient};
use crate::crd::cluster::{Mode, Strategy};
use crate::crd::common::LocalRef;
use crate::crd::member::CacheMemberSpec;
use crate::crd::{CacheCluster, CacheMember};
use crate::plan::facts::{
    DesiredTier, ObservedTier, StopConsent, SuperNodeFacts, TierMemberState, TierReport,
};
use crate::resources::config::{CA_KEY, FORMER_TOKEN_KEY, TOKEN_KEY};
use crate::resources::{names, shared, template, volumes};

/// Pods by name.
pub type Pods = BTreeMap<String, Arc<Pod>>;
/// Volumes by name.
pub type Volumes = BTreeMap<String, PersistentVolumeClaim>;

/// The state of a cluster at one moment.
pub struct ClusterSnapshot {
    /// When it was read, in Unix seconds.
    pub now_s: i64,
    /// The super-nodes. Those without a uid are [`orphans`].
    pub members: Vec<CacheMember>,
    /// Their pods.
    pub pods: Pods,
    /// Their volumes.
    pub volumes: Volumes,
    /// The tier's report, and the super-node that sent it.
    pub tier: Option<(AdminListener, TierReport)>,
    /// The number of nodes in that report.
    pub nodes: usize,
    /// The nodes because of which purges fail.
    pub purge_blockers: Vec<String>,
    /// The nodes that went down without a drain.
    pub down_nodes: Vec<String>,
    /// The versions of members, by name.
    pub versions: BTreeMap<String, String>,
    /// For each super-node that may be stopped next, by name: whether it consents.
    pub stop_consents: BTreeMap<String, StopConsent>,
    /// Calls members.
    pub caller: ControlClient,
}

/// Reads the state of a cluster.
///
/// # Errors
/// When the API server does not answer.
pub async fn cluster(context: &Context, cluster: &CacheCluster) -> Result<ClusterSnapshot> {
    let name = cluster.name_any();
    let supers = [(names::CLUSTER, name.as_str()), (names::ROLE, names::SUPER)];
    let members = context.list::<CacheMember>(cluster, &supers[..1]).await;
    let mut members = members.during("list CacheMembers")?;
    let mut pods = context.list::<Pod>(cluster, &supers).await.during("list pods")?;
    let volumes = context.list(cluster, &supers).await.during("list volumes")?;
    // Pods of a deleted cluster with the same name would report that the tier is founded.
    members.retain(|member| is_owned(cluster, member));
    pods.retain(|pod| is_owned(cluster, pod));
    let pods: Pods = pods.into_iter().map(|pod| (pod.name_any(), Arc::new(pod))).collect();
    let volumes = by_name(volumes);
    let now_s = unix_s();
    members.extend(orphans(cluster, now_s, &members, &pods, &volumes));
    let caller = caller(context, cluster).await?;
    let hosts = pods.values().filter_map(|pod| pods::address(pod)).map(|host| (host, host));
    let reports = caller.get_all::<_, MembersResponse>(hosts, "/v1/members").await;
    let report = reports.into_iter().find_map(|(host, report)| Some((host, report.ok()?)));
    let all = report.iter().flat_map(|(_, report)| &report.members);
    let nodes = all.filter(|member| member.role == "node").count();
    let tier = report.map(|(host, report)| (host, tier(report)));
    let versions = match &tier {
        Some((host, _)) => caller.get::<StatusResponse>(*host, "/status").await.unwrap_or_default(),
        None => StatusResponse::default(),
    };
    let down = versions
        .members
        .iter()
        .filter(|it| it.role == "node" && it.state == "down" && !it.draining);
    let down_nodes = down.map(|node| node.name.clone()).chain(versions.forgotten_nodes).collect();
    let purge_blockers = versions.purge_blockers.unwrap_or_default();
    let versions = versions.members.into_iter();
    let versions = versions.filter(|member| member.state == "up" && !member.version.is_empty());
    let template = template::super_template(cluster);
    let candidates = members.iter().filter_map(|member| {
        let name = member.name_any();
        let pod = pods.get(&name)?;
        let leaves = member.spec.leaving || member.metadata.deletion_timestamp.is_some();
        let next = leaves || !pods::facts(pod, &template).current;
        // Query only members that the tier reports as up. A member must consult the tier to answer,
        // so any other would respond late.
        tier.as_ref()?.1.member(&name).filter(|it| it.up && next)?;
        Some((name, pods::address(pod)?))
    });
    let stop_consents = caller.get_all(candidates, "/v1/may-stop").await.into_iter();
    let stop_consents = stop_consents.map(|(name, answer)| (name, parse_consent(answer))).collect();
    let versions = versions.map(|member| (member.name, member.version)).collect();
    Ok(ClusterSnapshot {
        now_s,
        members,
        pods,
        volumes,
        tier,
        nodes,
        purge_blockers,
        down_nodes,
        versions,
        stop_consents,
        caller,
    })
}

/// Interprets a response to `GET /v1/may-stop`: PURE.
fn parse_consent(answer: Result<MayStop, CallError>) -> StopConsent {
    match answer {
        Ok(answer) => {
            let shut = answer.gates.into_iter().filter(|gate| !gate.open);
            let mut shut: BTreeMap<_, _> = shut.map(|gate| (gate.name, gate.why)).collect();
            if !answer.safe && shut.is_empty() {
                shut.insert("safe".to_owned(), "it gives no reason".to_owned());
            }
            StopConsent::Said(shut)
        }
        Err(error) if error.is_not_found() => StopConsent::Unknown,
        Err(_) => StopConsent::Silent,
    }
}

/// Super-nodes whose CacheMember was deleted while their pod or volume still exists. The tier may
/// need them, so they count as being deleted and leave gracefully. PURE.
fn orphans(
    cluster: &CacheCluster,
    now_s: i64,
    members: &[CacheMember],
    pods: &Pods,
    volumes: &Volumes,
) -> Vec<CacheMember> {
    let owned = volumes.iter().filter(|(_, volume)| {
        volume.metadata.deletion_timestamp.is_none() && is_owned(cluster, *volume)
    });
    let of_volumes = owned.filter_map(|(name, _)| names::volume_member(name));
    let all: BTreeSet<&str> = pods.keys().map(String::as_str).chain(of_volumes).collect();
    let orphans = all.into_iter().filter(|name| members.iter().all(|it| it.name_any() != *name));
    let orphans = orphans.map(|name| {
        let cluster_ref = LocalRef { name: cluster.name_any() };
        let spec = CacheMemberSpec { cluster_ref, founder: false, leaving: false };
        let mut member = CacheMember::new(name, spec);
        let deleted_at = Timestamp::from_second(now_s).unwrap_or_default();
        member.metadata.deletion_timestamp = Some(Time(deleted_at));
        member.metadata.namespace = cluster.namespace();
        member
    });
    orphans.collect()
}

/// Whether `object` belongs to `owner` itself, rather than to an earlier owner with the same name.
pub fn is_owned<O: Resource, K: Resource>(owner: &O, object: &K) -> bool {
    let uid = owner.meta().uid.as_ref();
    object.owner_references().iter().any(|owner| Some(&owner.uid) == uid)
}

/// Creates a client that calls the cluster's members with the operator's token.
///
/// # Errors
/// When the API server does not answer.
pub async fn caller(context: &Context, cluster: &CacheCluster) -> Result<ControlClient> {
    let name = cluster.name_any();
    let shared = context.secret(cluster, &names::shared_secret(&name)).await;
    let shared = shared.during("read the shared secret")?.unwrap_or_default();
    let token = |key: &str| {
        let token = String::from_utf8(shared.get(key)?.0.clone()).ok()?;
        Some(token.trim().to_owned())
    };
    let caller = ControlClient::new(token(TOKEN_KEY), context.admin_port).with_former_tokens(
        token(FORMER_TOKEN_KEY).iter().flat_map(|all| all.lines()).map(str::to_owned),
    );
    // Some pods may still speak HTTPS, whatever the spec says now.
    let ca = context.secret(cluster, &names::authority_secret(&name)).await;
    let ca = ca.during("read the cluster's CA")?.and_then(|mut data| data.remove(CA_KEY));
    Ok(match ca {
        Some(ca) => caller.with_ca(&ca.0),
        None => caller,
    })
}

/// Objects by their names.
pub fn by_name<K: Resource>(items: Vec<K>) -> BTreeMap<String, K> {
    items.into_iter().map(|item| (item.name_any(), item)).collect()
}

/// Whether the spec allows the operator to change anything: PURE.
pub fn may_act(cluster: &CacheCluster) -> bool {
    !cluster.spec.paused && cluster.spec.mode == Mode::Apply
}

/// The desired state of the super-nodes: PURE.
pub fn wanted(cluster: &CacheCluster) -> DesiredTier {
    let spec = &cluster.spec;
    DesiredTier {
        size: usize::try_from(spec.super_nodes.replicas).unwrap_or_default(),
        cluster_id: names::cluster_id(cluster),
        paused: spec.paused,
        plan_only: spec.mode == Mode::Plan,
        on_delete: spec.upgrade.strategy == Strategy::OnDelete,
        min_ready_s: i64::from(spec.upgrade.min_ready_seconds),
        replace_after_s: i64::from(spec.super_nodes.replace_after_seconds),
        pause_before_leader: spec.upgrade.pause_before_leader,
    }
}

impl ClusterSnapshot {
    /// The observed state of the super-nodes: PURE. Durations count from the first observation,
    /// which is recorded in the status.
    pub fn facts(&self, cluster: &CacheCluster) -> ObservedTier {
        let tier = self.tier.as_ref().map(|(_, tier)| tier);
        let status = cluster.status.clone().unwrap_or_default();
        let leader = tier.and_then(TierReport::leader).map(|leader| &leader.name);
        let since_s = if status.leader.as_ref() == leader { status.leader_since } else { None };
        let away = status.conditions.iter().find(|c| c.type_ == "Available" && c.status == "False");
        let away_since_s = away.map(|condition| condition.last_transition_time.0.as_second());
        ObservedTier {
            now_s: self.now_s,
            founded: status.founded || tier.is_some(),
            members: self.members.iter().map(|member| self.member(cluster, member)).collect(),
            tier: tier.cloned(),
            leader_since_s: leader.map(|_| since_s.unwrap_or(self.now_s)),
            tier_away_since_s: if tier.is_none() { away_since_s } else { None },
            refusal: None,
        }
    }

    /// The verdict on the quorum, by the rules of `shoal status`: PURE.
    pub fn judge_health(&self, facts: &ObservedTier) -> ClusterHealth {
        let voter = ObservedMember { is_voter: true, ..ObservedMember::default() };
        let members: Vec<_> = match &facts.tier {
            Some(tier) => tier
                .voters()
                .map(|it| ObservedMember { name: &it.name, is_up: it.up, answers: it.up, ..voter })
                .collect(),
            None => facts
                .members
                .iter()
                .map(|it| ObservedMember { name: &it.name, answers: it.is_running(), ..voter })
                .collect(),
        };
        // Only a leader confirms the tier's report.
        ClusterHealth::judge(facts.tier.is_some(), &members, Vec::new())
    }

    /// Why purges fail, in the words of `shoal status`: PURE. `nodes` are the cluster's pods.
    pub fn judge_purges(&self, nodes: &Pods) -> Option<HealthFinding> {
        let find_obstacle = |name: &String| {
            if !self.down_nodes.contains(name) {
                PurgeObstacle::Stalled
            } else if nodes.get(name).is_some_and(|pod| pods::is_known_to_run(pod)) {
                PurgeObstacle::Disconnected
            } else {
                PurgeObstacle::Gone
            }
        };
        let blockers = self.purge_blockers.iter().map(|name| (&**name, find_obstacle(name)));
        describe_failing_purges(&blockers.collect::<Vec<_>>())
    }

    fn member(&self, cluster: &CacheCluster, member: &CacheMember) -> SuperNodeFacts {
        let name = member.name_any();
        let status = member.status.clone().unwrap_or_default();
        let tier = self.tier.as_ref().map(|(_, tier)| tier);
        let it = tier.and_then(|tier| tier.member(&name));
        let claim = self.volumes.get(&names::volume(&name));
        let volume = claim.and_then(ResourceExt::uid);
        let missing = status.volume_uid.is_some() && status.volume_uid != volume;
        let silent_since_s = match tier {
            None => status.silent_since,
            Some(_) if it.is_some_and(|it| it.up) => None,
            Some(_) => status.silent_since.or(Some(self.now_s)),
        };
        let template = template::super_template(cluster);
        SuperNodeFacts {
            leaving: member.spec.leaving,
            deleting: member.metadata.deletion_timestamp.is_some(),
            id: it.map(|it| it.id.clone()).or(status.member_id),
            pod: self.pods.get(&name).map(|pod| pods::facts(pod, &template)),
            volume_missing_since_s: missing
                .then(|| status.volume_missing_since.unwrap_or(self.now_s)),
            outdated_claim: self.pods.get(&name).zip(claim).is_some_and(|(pod, claim)| {
                volumes::awaits_outdated_claim(pod, claim, &shared::super_volume(cluster, member))
            }),
            silent_since_s,
            address: names::address(&cluster.name_any(), &names::namespace(cluster), &name),
            word: self.stop_consents.get(&name).cloned().unwrap_or_default(),
            name,
        }
    }
}

fn tier(report: MembersResponse) -> TierReport {
    let supers = report.members.into_iter().filter(|member| member.role != "node");
    let entry = |member: TierMember| TierMemberState {
        name: member.name,
        id: member.node_id,
        voter: member.role == "voter",
        leader: member.leader,
        up: member.state == "up",
        lag: member.lag,
    };
    TierReport {
        cluster_id: report.cluster_id,
        mark: report.membership,
        joint: report.joint,
        members: supers.map(entry).collect(),
        removed: report.removed.into_iter().collect(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::control::documents::StopGate;

    #[test]
    fn member_consents_only_with_an_explicit_safe() {
        let gate = |name: &str, open| StopGate { name: name.to_owned(), open, why: "w".to_owned() };
        let consent = |safe, gates: Vec<StopGate>| parse_consent(Ok(MayStop { safe, gates }));
        let against = |name: &str, why: &str| StopConsent::Said([(name.into(), why.into())].into());
        assert_eq!(consent(true, vec![gate("quorum", true)]), StopConsent::Said(BTreeMap::new()));
        assert_eq!(consent(false, vec![gate("quorum", false)]), against("quorum", "w"));
        assert_eq!(consent(false, vec![]), against("safe", "it gives no reason"));
        let refused = |status| CallError::Refused {
            address: "a".to_owned(),
            status,
            code: String::new(),
            message: String::new(),
            remedy: String::new(),
            lacks_room: false,
            report: None,
        };
        assert_eq!(
            parse_consent(Err(refused(404))),
            StopConsent::Unknown,
            "a version that has no such call"
        );
        assert_eq!(parse_consent(Err(refused(503))), StopConsent::Silent);
    }
}
