//! Carries out the steps of a super-nodes' plan. Only this file asks the tier for changes of its
//! membership. Each request contains the identifier of the membership that was observed.

use http::Method;
use kube::ResourceExt;
use kube::runtime::events::EventType;
use serde_json::{Value, json};

use super::{authority, certificates};
use crate::clock::random_suffix;
use crate::context::{Context, KubeResultExt, Result};
use crate::control::CallError;
use crate::crd::common::LocalRef;
use crate::crd::member::CacheMemberSpec;
use crate::crd::{CacheCluster, CacheMember};
use crate::observe::{ClusterSnapshot, is_owned};
use crate::plan::{Op, Step};
use crate::resources::{names, pods, shared};

/// Carries out a step; returns false if the tier refuses it. Nothing happens if it was done already.
pub(super) async fn execute(
    context: &Context,
    cluster: &CacheCluster,
    seen: &ClusterSnapshot,
    step: &Step,
) -> Result<bool> {
    let name = cluster.name_any();
    let target = step.op.target();
    tracing::info!(cluster = name, step = step.op.name(), target, why = step.why, "step");
    let member = seen.members.iter().find(|member| member.name_any() == target);
    let done = match (&step.op, member) {
        (Op::CreateMember { founder }, _) => {
            let member = object(cluster, &format!("{name}-super-{}", random_suffix()?), *founder);
            let member = context.create(&member).await.during("create a CacheMember")?;
            start(context, cluster, seen, &member).await
        }
        // Its CacheMember was deleted. Re-create it, so that the member leaves gracefully.
        (Op::CreatePod { .. } | Op::MarkLeaving { .. }, Some(member)) if member.uid().is_none() => {
            let mut again = object(cluster, target, false);
            again.spec.leaving = true;
            let again = context.create(&again).await.during("create a CacheMember")?;
            match step.op {
                Op::CreatePod { .. } => start(context, cluster, seen, &again).await,
                _ => Ok(()),
            }
        }
        (Op::CreatePod { .. }, Some(member)) => start(context, cluster, seen, member).await,
        (Op::MarkLeaving { .. }, Some(member)) => {
            let patch = json!({ "spec": { "leaving": true } });
            context.merge(member, patch).await.during("mark a super-node as leaving")
        }
        (Op::DeletePod { .. }, _) => match seen.pods.get(target) {
            Some(pod) => context.delete(&**pod).await.during("delete a pod"),
            None => Ok(()),
        },
        (Op::DeleteMember { .. }, Some(member)) => {
            // A retained volume has no owner.
            let volume = seen.volumes.get(&names::volume(target));
            if let Some(volume) = volume.filter(|volume| is_owned(cluster, *volume)) {
                context.delete(volume).await.during("delete a super-node's volume")?;
            }
            context.delete(member).await.during("delete a CacheMember")
        }
        (op @ (Op::TrustNewCa | Op::UseNewCa | Op::RemoveOldCa), _) => {
            authority::execute(context, cluster, op).await
        }
        (op, _) => match membership_change(op) {
            Some((expect, change)) => {
                return request_membership_change(context, cluster, seen, expect, change).await;
            }
            None => Ok(()),
        },
    };
    done.map(|()| true)
}

/// The membership to which a change applies, and the change.
fn membership_change(op: &Op) -> Option<(&str, Value)> {
    Some(match op {
        Op::Add { address, expect, .. } => (expect, json!({ "add": address })),
        Op::Promote { id, expect, .. } => (expect, json!({ "promote": id })),
        Op::Remove { id, expect, .. } => (expect, json!({ "remove": id })),
        Op::Transfer { id, expect, .. } => (expect, json!({ "transfer": id })),
        Op::Replace { old, new, expect, .. } => {
            (expect, json!({ "replace": { "old": old, "new": new } }))
        }
        _ => return None,
    })
}

fn object(cluster: &CacheCluster, name: &str, founder: bool) -> CacheMember {
    let cluster_ref = LocalRef { name: cluster.name_any() };
    let spec = CacheMemberSpec { cluster_ref, founder, leaving: false };
    let mut member = CacheMember::new(name, spec);
    let role = Some(names::SUPER);
    member.metadata = names::meta(cluster, &cluster.name_any(), role, name.to_owned());
    member
}

/// Creates a super-node's volume, certificate and pod, in the order in which the pod needs them.
async fn start(
    context: &Context,
    cluster: &CacheCluster,
    seen: &ClusterSnapshot,
    member: &CacheMember,
) -> Result {
    let name = member.name_any();
    // An existing volume that cannot grow can still be used.
    if !seen.volumes.contains_key(&names::volume(&name)) {
        let volume = shared::super_volume(cluster, member);
        context.ensure(&volume).await.during("create a volume")?;
    }
    certificates::ensure(context, cluster, member, &name, 0).await?;
    let founded = seen.tier.is_some() || cluster.status.as_ref().is_some_and(|it| it.founded);
    let mut pod = pods::super_node(cluster, member, member.spec.founder && !founded);
    context.platform.adapt(&mut pod);
    context.create(&pod).await.during("create a super-node's pod").map(drop)
}

/// Asks the tier to change the membership `expect`. If the tier refuses, the next plan decides
/// again.
async fn request_membership_change(
    context: &Context,
    cluster: &CacheCluster,
    seen: &ClusterSnapshot,
    expect: &str,
    change: Value,
) -> Result<bool> {
    let Some((host, _)) = &seen.tier else { return Ok(false) };
    let body = json!({ "expect": expect, "change": change });
    match seen.caller.send::<Value>(*host, &Method::POST, "/v1/members", &body).await {
        Err(refusal @ CallError::Refused { status: 404 | 409 | 503, .. }) => {
            tracing::info!(%refusal, "the tier refused a membership change");
            context.event(cluster, EventType::Warning, "Refused", &refusal.to_string()).await;
            Ok(false)
        }
        answer => Ok(answer.map(|_| true)?),
    }
}
