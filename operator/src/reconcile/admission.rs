//! Checks with a dry run that the API server would accept a member's next pod, before the member is
//! stopped.

use k8s_openapi::api::core::v1::{Pod, ResourceQuota};
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use kube::ResourceExt;
use kube::api::PostParams;

use super::failures;
use crate::context::{ConditionReason, Context, KubeResultExt};
use crate::resources::sizes::parse_bytes;

/// Only this text identifies a quota error. The API server checks quotas after all other rules.
const OVER_QUOTA: &str = "exceeded quota";

/// The old pods whose deletion frees quota for the new pods.
#[derive(Clone, Copy)]
pub(super) struct Replacement<'a> {
    /// One of the old pods.
    pub(super) name: &'a str,
    pub(super) old_count: usize,
    pub(super) new_count: usize,
}

impl<'a> Replacement<'a> {
    pub(super) fn single(name: &'a str) -> Self {
        Self { name, old_count: 1, new_count: 1 }
    }
}

/// Why `pod` would be refused once the `replaced` pods are gone.
pub(super) async fn find_refusal(
    context: &Context,
    mut pod: Pod,
    replaced: Option<Replacement<'_>>,
) -> Option<ConditionReason> {
    pod.metadata.name = Some(format!("{}-next", pod.name_any()));
    let dry_run = PostParams { dry_run: true, ..PostParams::default() };
    let created = context.api::<Pod>(&pod).create(&dry_run, &pod).await;
    if let (Err(kube::Error::Api(status)), Some(replaced)) = (&created, replaced)
        && status.message.contains(OVER_QUOTA)
        && let Ok(old) = context.api::<Pod>(&pod).get(replaced.name).await
        && let Ok(quotas) = context.list::<ResourceQuota>(&pod, &[]).await
    {
        // A quota with scopes may not count this pod.
        let applies = |quota: &&ResourceQuota| {
            quota.spec.as_ref().is_some_and(|it| it.scopes.is_none() && it.scope_selector.is_none())
                || status.message.contains(&format!("{OVER_QUOTA}: {},", quota.name_any()))
        };
        let charge = |key: &str| sum_charge(&pod, key).max(find_requested(&status.message, key));
        if quotas
            .iter()
            .filter(applies)
            .all(|quota| fits_after_replacement(quota, charge, &old, replaced))
        {
            return None;
        }
    }
    let error = created.during("create the next pod (a dry run)").err()?;
    Some(failures::condition_reason(&error).unwrap_or_else(|| ("Failed", error.to_string())))
}

/// The amount of a resource that a quota error names as requested, in thousandths; 0 if it names
/// none. Unlike the pod that was sent, it includes default limits and injected containers.
fn find_requested(message: &str, key: &str) -> u128 {
    let list = message.split_once("requested: ").and_then(|(_, rest)| rest.split(", ").next());
    let mut amounts = list.unwrap_or_default().split(',').filter_map(|it| it.split_once('='));
    let found = amounts.find(|(name, _)| *name == key);
    found.map_or(0, |(_, amount)| parse_thousandths(&Quantity(amount.to_owned())))
}

/// PURE. Whether the quota has room for new pods with this `charge` once `old` is gone.
fn fits_after_replacement(
    quota: &ResourceQuota,
    charge: impl Fn(&str) -> u128,
    old: &Pod,
    replaced: Replacement<'_>,
) -> bool {
    let Some(status) = &quota.status else { return true };
    status.hard.iter().flatten().all(|(key, limit)| {
        let used = status.used.as_ref().and_then(|used| used.get(key)).map_or(0, parse_thousandths);
        let needed = charge(key) * replaced.new_count as u128;
        let freed = sum_charge(old, key) * replaced.old_count as u128;
        needed == 0 || used + needed <= parse_thousandths(limit) + freed
    })
}

/// A pod's usage of one quota resource, in thousandths.
fn sum_charge(pod: &Pod, key: &str) -> u128 {
    if matches!(key, "pods" | "count/pods") {
        return 1_000;
    }
    let containers = pod.spec.iter().flat_map(|spec| {
        let init = spec.init_containers.iter().flatten();
        let sidecars = init.filter(|it| it.restart_policy.as_deref() == Some("Always"));
        spec.containers.iter().chain(sidecars)
    });
    let amounts = containers.flat_map(|it| &it.resources).filter_map(|resources| {
        let limit = |name| resources.limits.as_ref()?.get(name);
        let name = key.trim_start_matches("requests.");
        let request = resources.requests.as_ref().and_then(|all| all.get(name));
        request.or_else(|| limit(name.trim_start_matches("limits.")))
    });
    amounts.map(parse_thousandths).sum()
}

fn parse_thousandths(Quantity(text): &Quantity) -> u128 {
    match text.strip_suffix('m') {
        Some(number) => parse_bytes(number).into(),
        None if text.ends_with(char::is_alphabetic) => u128::from(parse_bytes(text)) * 1_000,
        None => parse_bytes(&format!("{text}k")).into(),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn requested_amounts_are_read_from_a_quota_error() {
        let message = "pods \"a\" is forbidden: exceeded quota: all, requested: \
            limits.cpu=1500m,limits.memory=1Ki, used: limits.cpu=2,pods=7, limited: pods=7";
        let amounts = ["limits.cpu", "limits.memory", "pods"].map(|it| find_requested(message, it));
        assert_eq!(amounts, [1_500, 1_024_000, 0]);
    }

    #[test]
    fn sidecars_are_charged_and_other_init_containers_are_not() {
        let resources = json!({ "limits": { "cpu": "1" } });
        let plain = json!({ "name": "plain", "resources": resources });
        let sidecar = json!({ "name": "proxy", "resources": resources, "restartPolicy": "Always" });
        let spec = json!({ "containers": [plain], "initContainers": [plain, sidecar] });
        let pod = serde_json::from_value(json!({ "spec": spec })).unwrap();
        assert_eq!(sum_charge(&pod, "limits.cpu"), 2_000);
    }
}
