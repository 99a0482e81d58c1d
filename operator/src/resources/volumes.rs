//! Compares existing claims with the spec. Size and class may change freely in the spec, so that a
//! mistake or a release can be taken back, but Kubernetes only lets a bound claim grow.
//!
//! Invariant: a claim that may have data keeps its class and at least its size. Only a claim that
//! never got a volume is replaced.

use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Pod};
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use kube::ResourceExt;

use super::names;
use super::sizes::parse_bytes;

/// The size in a claim's spec. Its volume may be larger, or may not have grown yet.
pub fn requested_size(claim: &PersistentVolumeClaim) -> Option<&Quantity> {
    claim.spec.as_ref()?.resources.as_ref()?.requests.as_ref()?.get("storage")
}

/// The size in a claim's spec, in bytes.
pub fn requested_bytes(claim: &PersistentVolumeClaim) -> u64 {
    requested_size(claim).map_or(0, |size| parse_bytes(&size.0))
}

/// Whether the claim has no volume, and nothing to restore one from.
fn is_blank(claim: &PersistentVolumeClaim) -> bool {
    claim.spec.as_ref().is_some_and(|spec| {
        spec.volume_name.is_none()
            && spec.selector.is_none()
            && spec.data_source.is_none()
            && spec.data_source_ref.is_none()
    })
}

/// Whether `pod` waits for a claim that has no volume, and whose size or class the spec has
/// changed since.
pub fn awaits_outdated_claim(
    pod: &Pod,
    existing: &PersistentVolumeClaim,
    wanted: &PersistentVolumeClaim,
) -> bool {
    let [then, now] = [existing, wanted].map(|it| it.annotations().get(names::REQUESTED));
    let is_waiting = pod.spec.as_ref().is_some_and(|spec| spec.node_name.is_none())
        && pod.status.as_ref().is_some_and(|status| status.phase.as_deref() == Some("Pending"));
    is_waiting && is_blank(existing) && then.is_some() && then != now
}

/// Removes from `wanted` the changes that Kubernetes never accepts: another class, or a smaller size.
pub fn fit_to_existing(wanted: &mut PersistentVolumeClaim, existing: &PersistentVolumeClaim) {
    // A bound claim loses the annotation, so that it is not replaced while a backup is restored.
    wanted.annotations_mut().remove(names::REQUESTED);
    if is_blank(existing)
        && let Some(requested) = existing.annotations().get(names::REQUESTED)
    {
        wanted.annotations_mut().insert(names::REQUESTED.to_owned(), requested.clone());
    }
    let grows = requested_bytes(wanted) > requested_bytes(existing);
    let (Some(spec), Some(there)) = (&mut wanted.spec, &existing.spec) else { return };
    spec.storage_class_name.clone_from(&there.storage_class_name);
    if !grows {
        spec.resources.clone_from(&there.resources);
    }
}

/// Whether the claim has grown since the pod's store was limited to it.
pub fn has_outgrown(claim: &PersistentVolumeClaim, pod: &Pod) -> bool {
    let limit = pod.annotations().get(names::VOLUME_SIZE);
    limit.is_some_and(|size| parse_bytes(size) < requested_bytes(claim))
}

/// The reason and the message if a bound claim differs from the spec's `size` and `class`.
pub fn find_difference(
    claim: &PersistentVolumeClaim,
    size: &Quantity,
    class: Option<&str>,
) -> Option<(&'static str, String)> {
    let name = claim.name_any();
    let capacity = &claim.status.as_ref()?.capacity.as_ref()?.get("storage")?.0;
    let own_class = claim.spec.as_ref()?.storage_class_name.as_deref().unwrap_or_default();
    let sizes = format!("{name} has {capacity}, and storage.size is {}", size.0);
    if parse_bytes(capacity) < parse_bytes(&size.0) {
        let remedy = format!("see `kubectl describe pvc {name}`, or set the size back");
        return Some(("Smaller", format!("{sizes}: if it does not grow, {remedy}")));
    }
    if let Some(class) = class.filter(|class| *class != own_class) {
        let remedy = format!("only new volumes get storage.storageClassName {class:?}");
        return Some(("OtherClass", format!("{name} has the class {own_class:?}: {remedy}")));
    }
    // Provisioners round up, so only a larger request is a difference.
    let request = &requested_size(claim)?.0;
    (parse_bytes(request) > parse_bytes(&size.0)).then(|| {
        (
            "Larger",
            format!("{sizes}: its request for {request} stays, because volumes do not shrink"),
        )
    })
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn claim(size: &str, class: &str, mut spec: Value) -> PersistentVolumeClaim {
        spec["storageClassName"] = json!(class);
        spec["resources"] = json!({ "requests": { "storage": size } });
        let metadata = json!({ "annotations": { names::REQUESTED: format!("{size}/{class}") } });
        let status = json!({ "capacity": { "storage": "2Gi" } });
        serde_json::from_value(json!({ "metadata": metadata, "spec": spec, "status": status }))
            .unwrap()
    }

    #[test]
    fn only_a_claim_that_never_had_data_is_replaced() {
        let pod = json!({ "spec": { "containers": [] }, "status": { "phase": "Pending" } });
        let pod: Pod = serde_json::from_value(pod).unwrap();
        let wanted = claim("1Gi", "a", json!({}));
        let bound = claim("1Gi", "b", json!({ "volumeName": "v" }));
        let mut restored = claim("2Gi", "b", json!({}));
        fit_to_existing(&mut restored, &bound);
        let snapshot = json!({ "dataSource": { "kind": "VolumeSnapshot", "name": "s" } });
        for (existing, expected) in [
            (claim("1Gi", "b", json!({})), true),
            (claim("9Ti", "a", json!({})), true),
            (claim("1Gi", "a", json!({})), false),
            (claim("1Gi", "b", snapshot), false),
            (bound, false),
            (restored, false),
        ] {
            assert_eq!(awaits_outdated_claim(&pod, &existing, &wanted), expected, "{existing:?}");
        }
    }

    #[test]
    fn an_existing_claim_only_grows() {
        for (size, expected) in [("1Gi", "2Gi"), ("3Gi", "3Gi")] {
            let mut wanted = claim(size, "b", json!({}));
            fit_to_existing(&mut wanted, &claim("2Gi", "a", json!({ "volumeName": "v" })));
            assert_eq!(wanted.spec, claim(expected, "a", json!({})).spec);
        }
    }

    #[test]
    fn differences_are_judged_by_the_true_size() {
        for (request, size, class, expected) in [
            ("1Gi", "1Gi", None, None),
            ("2Gi", "2048Mi", Some("a"), None),
            ("9Gi", "9Gi", None, Some("Smaller")),
            ("2Gi", "1Gi", None, Some("Larger")),
            ("2Gi", "2Gi", Some("b"), Some("OtherClass")),
        ] {
            let found =
                find_difference(&claim(request, "a", json!({})), &Quantity(size.to_owned()), class);
            assert_eq!(found.map(|(reason, _)| reason), expected, "{request} for {size}");
        }
    }
}
