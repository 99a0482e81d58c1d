//! Reports failed reconciliations in a condition of the object, such as missing permissions of the
//! operator, or an exhausted quota. The next successful reconciliation replaces the condition.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use kube::ResourceExt;
use kube::api::{Patch, PatchParams};
use serde_json::json;

use crate::apply::{NAME_TAKEN, Writable};
use crate::clock::unix_s;
use crate::context::{ConditionReason, Context, Error};
use crate::resources::names::MANAGER;
use crate::status::{self, condition_update};

/// The condition reason and message for an error: PURE. `None` for transient errors.
pub fn condition_reason(error: &Error) -> Option<ConditionReason> {
    let (doing, status) = match error {
        Error::Report(why) => return Some(why.clone()),
        Error::NoCertManager => return Some(("CertManagerMissing", error.to_string())),
        Error::OwnCa { .. } => return Some(("CaSecret", error.to_string())),
        Error::Volume { .. } => return Some(("VolumeRefused", error.to_string())),
        Error::Kube { doing, source } => match &**source {
            kube::Error::Api(status) => (doing, status),
            _ => return None,
        },
        _ => return Some(("Failed", error.to_string())),
    };
    let message = format!("{doing}: {}", status.message);
    // The API server's message for a missing permission contains these words. Any other 403 comes
    // from a rule of the namespace: a quota, a limit, or a security level.
    let forbidden = status.message.contains("User \"") && status.message.contains(" cannot ");
    let (reason, remedy) = match status.code {
        409 if status.reason == NAME_TAKEN => return Some((NAME_TAKEN, message)),
        403 if forbidden => {
            ("Forbidden", "upgrade Shoal's chart, or give the operator the roles of its chart")
        }
        403 => ("Refused", "change that rule of the namespace, or request less in the spec"),
        400 | 422 => ("Refused", "change the spec"),
        _ => return None,
    };
    Some((reason, format!("{message}; {remedy}")))
}

/// Reports an error in the conditions of an object, if they do not contain it already.
pub async fn report<K: Writable>(
    context: &Context,
    object: &K,
    (reason, message): ConditionReason,
) {
    // The condition in which this kind reports failures, and the status that it then has.
    let (kind, holds) = match &*K::kind(&()) {
        "CacheSite" | "CachePin" => ("Ready", false),
        "CachePurge" | "CachePrefetch" => ("Complete", false),
        _ => ("Degraded", true),
    };
    // The failed reconciliation may have written the status already.
    let api = context.api::<K>(object);
    let Ok(Some(current)) = api.get_opt(&object.name_any()).await else { return };
    if current.uid() != object.uid() {
        return;
    }
    let mut document = json!(current);
    let before = serde_json::from_value(document["status"]["conditions"].take());
    let before: Vec<Condition> = before.unwrap_or_default();
    let mut all = vec![condition_update(kind, holds, reason, message.clone())];
    if kind == "Degraded" && !before.iter().any(|condition| condition.type_ == "Ready") {
        // `kubectl get` and `kubectl wait` need these conditions, and no reconciliation has
        // succeeded yet.
        all.push(condition_update("Ready", false, reason, message.clone()));
        all.push(condition_update("Progressing", false, reason, message));
    }
    let new = status::conditions(&before, unix_s(), object.meta().generation, all);
    if new.iter().all(|new| before.contains(new)) {
        return;
    }
    let others = before.into_iter().filter(|old| new.iter().all(|new| new.type_ != old.type_));
    let mut all: Vec<Condition> = others.collect();
    all.extend(new);
    let patch = Patch::Merge(json!({ "status": { "conditions": all } }));
    let by = PatchParams { field_manager: Some(MANAGER.to_owned()), ..PatchParams::default() };
    context.metrics.writes.inc();
    if let Err(error) = api.patch_status(&object.name_any(), &by, &patch).await {
        tracing::debug!(%error, "a condition could not be written");
    }
}

#[cfg(test)]
mod tests {
    use kube::core::Status;

    use super::*;

    #[test]
    fn quota_refusal_is_not_reported_as_a_missing_permission() {
        let reason_for = |code: u16, message: &str| {
            let status = Status::failure(message, "Forbidden").with_code(code).boxed();
            let source = Box::new(kube::Error::Api(status));
            condition_reason(&Error::Kube { doing: "make a pod", source })
        };
        let right = "pods is forbidden: User \"a\" cannot create resource \"pods\" in API group";
        let (reason, explanation) = reason_for(403, right).unwrap();
        assert!(
            reason == "Forbidden" && explanation.contains("roles of its chart"),
            "{explanation}"
        );
        for rule in [
            "pods \"x\" is forbidden: exceeded quota: all, requested: pods=1",
            "pods \"x\" is forbidden: violates PodSecurity \"restricted:latest\": hostPath",
        ] {
            let (reason, said) = reason_for(403, rule).unwrap();
            assert!(reason == "Refused" && said.contains("rule of the namespace"), "{said}");
        }
        assert_eq!(reason_for(500, "etcd is away"), None, "a transient error");
    }
}
