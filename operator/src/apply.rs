//! Writes whole objects to the API server by server-side apply, and only if they differ. A cluster
//! in the desired state causes no writes.
//!
//! Invariant: the operator neither uses nor changes objects that belong to someone else, or to an
//! earlier owner of the same name. It adopts its own objects that have no owner, as after a restore.
//!
//! Methods whose futures hold whole objects return them boxed. An unoptimised build copies each
//! awaited future into the stack frame of its caller, and a worker's stack has only 2 MiB.

use std::fmt::Debug;

use k8s_openapi::NamespaceResourceScope;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::OwnerReference;
use kube::api::{DeleteParams, Patch, PatchParams, PostParams, Preconditions};
use kube::core::Status;
use kube::core::object::HasStatus;
use kube::{Resource, ResourceExt};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use crate::context::Context;
use crate::observe::is_owned;
use crate::resources::manifest::covers;
use crate::resources::names::{self, MANAGER};

/// The error reason for an object that has another owner.
pub const NAME_TAKEN: &str = "NameTaken";
/// The maximum number of attempts to write the status of an object that keeps changing.
const STATUS_ATTEMPTS_MAX: u32 = 8;

/// Objects in a namespace that the operator can write.
pub trait Writable:
    Resource<DynamicType = (), Scope = NamespaceResourceScope>
    + Clone
    + Debug
    + Serialize
    + DeserializeOwned
{
}

impl<K> Writable for K where
    K: Resource<DynamicType = (), Scope = NamespaceResourceScope>
        + Clone
        + Debug
        + Serialize
        + DeserializeOwned
{
}

impl Context {
    fn count_write<K: Writable>(&self, verb: &'static str, name: &str) {
        self.metrics.writes.inc();
        tracing::debug!(verb, kind = %K::kind(&()), name, "writes");
    }

    /// Applies all of `wanted`, if the existing object lacks any part of it, or if the previous
    /// apply had a different set of fields.
    ///
    /// # Errors
    /// When the API server refuses, or the existing object belongs to somebody else.
    pub fn ensure<K: Writable>(&self, wanted: &K) -> impl Future<Output = kube::Result<()>> {
        Box::pin(async move {
            let name = wanted.name_any();
            let mut body = to_json(wanted)?;
            body["metadata"]["annotations"][names::FIELDS] = field_names_hash(&body).into();
            if let Some(existing) = self.get_owned(wanted).await? {
                if existing.owner_references().is_empty() {
                    // The API server refused to let the operator adopt this object.
                    body["metadata"]["ownerReferences"] = json!([]);
                }
                if is_applied(&body, &to_json(&existing)?) {
                    return Ok(());
                }
            }
            self.count_write::<K>("apply", &name);
            let by = PatchParams::apply(MANAGER).force();
            let applied = self.api::<K>(wanted).patch(&name, &by, &Patch::Apply(&body)).await;
            if !has_list_conflict(&body["spec"], &applied)? {
                return applied.map(drop);
            }
            self.merge(wanted, json!({ "spec": body["spec"] })).await
        })
    }

    /// Applies `wanted`, or deletes the object `name` that belongs to `owner` if nothing is wanted.
    ///
    /// # Errors
    /// When the API server refuses, or the existing object belongs to somebody else.
    pub fn ensure_or_delete<O: Resource, K: Writable>(
        &self,
        owner: &O,
        name: &str,
        wanted: Option<K>,
    ) -> impl Future<Output = kube::Result<()>> {
        Box::pin(async move {
            if let Some(wanted) = wanted {
                return self.ensure(&wanted).await;
            }
            let there = match self.api::<K>(owner).get_opt(name).await {
                // If the kind does not exist or the operator may not read it, the operator cannot
                // have created such an object.
                Err(kube::Error::Api(status)) if status.code == 403 || status.code == 404 => None,
                read => read?,
            };
            match there.filter(|there| is_owned(owner, there)) {
                Some(there) => self.delete(&there).await,
                None => Ok(()),
            }
        })
    }

    /// Reads and adopts the existing object with the name of `wanted`.
    ///
    /// # Errors
    /// When the API server refuses, or the object belongs to somebody else.
    pub fn get_owned<K: Writable>(
        &self,
        wanted: &K,
    ) -> impl Future<Output = kube::Result<Option<K>>> {
        Box::pin(async move {
            match self.api::<K>(wanted).get_opt(&wanted.name_any()).await? {
                Some(existing) if !is_ours(&existing, wanted) => Err(name_taken_error(wanted)),
                Some(existing) => self.adopt(existing, wanted.owner_references()).await.map(Some),
                None => Ok(None),
            }
        })
    }

    /// Sets `owners` on an object without owners. Some API servers require the delete permission for
    /// that, which the operator lacks for Secrets; the object then stays unchanged.
    ///
    /// # Errors
    /// When the API server fails.
    pub fn adopt<K: Writable>(
        &self,
        mut object: K,
        owners: &[OwnerReference],
    ) -> impl Future<Output = kube::Result<K>> {
        Box::pin(async move {
            const TASK: &str = "adoption";
            let is_refused = self.last_failure(&object, TASK).is_some();
            if object.owner_references().is_empty() && !owners.is_empty() && !is_refused {
                match self
                    .merge(&object, json!({ "metadata": { "ownerReferences": owners } }))
                    .await
                {
                    Err(kube::Error::Api(status)) if status.code == 403 => {
                        self.record_failure(&object, TASK, Some(("Forbidden", status.message)));
                    }
                    merged => *object.owner_references_mut() = merged.map(|()| owners.to_vec())?,
                }
            }
            Ok(object)
        })
    }

    /// Creates `wanted`. An existing object is left as it is.
    ///
    /// # Errors
    /// When the API server refuses, or the existing object belongs to somebody else.
    pub fn create<K: Writable>(&self, wanted: &K) -> impl Future<Output = kube::Result<K>> {
        Box::pin(async move {
            self.count_write::<K>("create", &wanted.name_any());
            let by =
                PostParams { field_manager: Some(MANAGER.to_owned()), ..PostParams::default() };
            match self.api::<K>(wanted).create(&by, wanted).await {
                Err(kube::Error::Api(status)) if status.is_already_exists() => {
                    self.get_owned(wanted).await?.ok_or(kube::Error::Api(status))
                }
                created => created.inspect(|created| self.pods.record_write(created)),
            }
        })
    }

    /// Changes some fields of an object.
    ///
    /// # Errors
    /// When the API server refuses.
    pub async fn merge<K: Writable>(&self, object: &K, patch: Value) -> kube::Result<()> {
        self.patch(object, Patch::Merge(patch)).await.map(drop)
    }

    /// Changes the metadata of exactly this object. It is not an error if it no longer exists.
    ///
    /// # Errors
    /// When the API server refuses.
    pub async fn patch_metadata<K: Writable>(
        &self,
        object: &K,
        mut metadata: Value,
    ) -> kube::Result<()> {
        metadata["uid"] = json!(object.uid());
        match self.merge(object, json!({ "metadata": metadata })).await {
            Err(kube::Error::Api(status)) if status.code == 404 || status.code == 409 => Ok(()),
            other => other,
        }
    }

    /// Changes an object, and returns the result.
    ///
    /// # Errors
    /// When the API server refuses.
    pub fn patch<K: Writable>(
        &self,
        object: &K,
        patch: Patch<Value>,
    ) -> impl Future<Output = kube::Result<K>> {
        Box::pin(async move {
            let name = object.name_any();
            self.count_write::<K>("merge", &name);
            let by =
                PatchParams { field_manager: Some(MANAGER.to_owned()), ..PatchParams::default() };
            let patched = self.api::<K>(object).patch(&name, &by, &patch).await?;
            self.pods.record_write(&patched);
            Ok(patched)
        })
    }

    /// Deletes exactly this object, never a later one with the same name. It is not an error if the
    /// object no longer exists.
    ///
    /// # Errors
    /// When the API server refuses.
    pub fn delete<K: Writable>(&self, object: &K) -> impl Future<Output = kube::Result<()>> {
        Box::pin(async move {
            let name = object.name_any();
            let this = Preconditions { resource_version: None, uid: object.uid() };
            self.count_write::<K>("delete", &name);
            let params = DeleteParams::background().preconditions(this);
            match self.api::<K>(object).delete(&name, &params).await {
                Err(kube::Error::Api(status)) if status.code == 404 || status.code == 409 => Ok(()),
                other => other.map(|it| it.left().iter().for_each(|it| self.pods.record_write(it))),
            }
        })
    }

    /// Writes the status of an object, if it differs. Fields that are unknown are left out.
    ///
    /// A later object with the same name never gets this status: a cluster that inherited `founded`
    /// would never found its tier. The API server ignores the uid in a custom resource's status
    /// patch, so the write depends on the resource version.
    ///
    /// # Errors
    /// When the API server refuses.
    pub async fn write_status<K>(&self, object: &K, status: &K::Status) -> kube::Result<()>
    where
        K: Writable + HasStatus,
        K::Status: PartialEq + Serialize,
    {
        if object.status() == Some(status) {
            return Ok(());
        }
        let name = object.name_any();
        let mut status = to_json(status)?;
        status.as_object_mut().into_iter().for_each(|all| all.retain(|_, value| !value.is_null()));
        let mut body = json!({
            "apiVersion": K::api_version(&()), "kind": K::kind(&()),
            "metadata": { "name": name, "resourceVersion": object.resource_version() },
            "status": status,
        });
        self.count_write::<K>("status", &name);
        let by = PatchParams::apply(MANAGER).force();
        let api = self.api::<K>(object);
        let mut attempts_left = STATUS_ATTEMPTS_MAX;
        loop {
            attempts_left -= 1;
            match api.patch_status(&name, &by, &Patch::Apply(&body)).await {
                Err(kube::Error::Api(status)) if status.code == 404 => return Ok(()),
                Err(kube::Error::Api(status)) if status.code == 409 && attempts_left > 0 => {}
                other => return other.map(drop),
            }
            match api.get_metadata_opt(&name).await? {
                Some(current) if current.metadata.uid == object.uid() => {
                    body["metadata"]["resourceVersion"] = json!(current.metadata.resource_version);
                }
                _ => return Ok(()),
            }
        }
    }
}

/// Whether `existing` needs no apply. A further key in a selector excludes pods, so the selectors
/// must be equal. Selectors are atomic: a forced apply replaces all of their keys.
fn is_applied(wanted: &Value, existing: &Value) -> bool {
    let selector = wanted.pointer("/spec/selector");
    covers(wanted, existing) && selector.is_none_or(|it| *it == existing["spec"]["selector"])
}

/// Hashes the field names of an object, ignoring their values. Only this record of the previous
/// apply distinguishes a field that the operator has removed from one that someone else added.
fn field_names_hash(object: &Value) -> String {
    fn add(value: &Value, all: &mut String) {
        for (name, value) in value.as_object().into_iter().flatten() {
            if !value.is_null() {
                all.extend([name.as_str(), "{"]);
                add(value, all);
                all.push('}');
            }
        }
        for value in value.as_array().into_iter().flatten() {
            add(value, all);
            all.push(',');
        }
    }
    let mut all = String::new();
    add(object, &mut all);
    names::hash(all)
}

fn to_json(value: &impl Serialize) -> kube::Result<Value> {
    serde_json::to_value(value).map_err(kube::Error::SerdeError)
}

/// Whether an existing object may be used for `wanted`: it has the same controller, or none and was
/// written by the operator. A backup may keep only the labels.
fn is_ours<K: Resource>(existing: &K, wanted: &K) -> bool {
    let controller = |object: &K| {
        let mut owners = object.owner_references().iter();
        owners.find(|owner| owner.controller == Some(true)).map(|owner| owner.uid.clone())
    };
    let Some(existing_uid) = controller(existing) else {
        let fields = existing.meta().managed_fields.iter().flatten();
        let has_label =
            |key| existing.labels().get(key).is_some_and(|it| Some(it) == wanted.labels().get(key));
        return (has_label(names::MANAGED_BY) && has_label(names::CLUSTER))
            || fields.into_iter().any(|entry| entry.manager.as_deref() == Some(MANAGER));
    };
    // An object that should have no owner, such as a retained volume, may still have one.
    controller(wanted).is_none_or(|wanted| wanted == existing_uid)
}

fn name_taken_error<K: Writable>(wanted: &K) -> kube::Error {
    let kind = K::kind(&());
    let name = wanted.name_any();
    let message = format!(
        "the {kind} {name} already exists and belongs to somebody else; delete it or choose \
         another name, or wait if it is being deleted with an earlier owner of this name"
    );
    kube::Error::Api(Status::failure(&message, NAME_TAKEN).with_code(409).boxed())
}

/// Whether a list entry that someone else wrote conflicts with `spec`. Apply merges lists by key:
/// if someone changed the number of a service's port, that port stays beside ours, or ours is
/// refused because both have the same name. The only fix is to replace the whole list.
fn has_list_conflict<K: Writable>(spec: &Value, applied: &kube::Result<K>) -> kube::Result<bool> {
    Ok(match applied {
        _ if spec.is_null() => false,
        Ok(there) => !covers(spec, &to_json(there)?["spec"]),
        Err(kube::Error::Api(status)) => status.code == 422,
        Err(_) => false,
    })
}

#[cfg(test)]
mod tests {
    use k8s_openapi::api::core::v1::Secret;

    use super::*;

    #[test]
    fn a_further_selector_key_needs_an_apply() {
        let wanted = json!({ "kind": "Service", "spec": { "selector": { "a": "1" } } });
        let mut existing = wanted.clone();
        existing["spec"]["clusterIP"] = json!("None");
        assert!(is_applied(&wanted, &existing));
        existing["spec"]["selector"]["b"] = json!("2");
        assert!(!is_applied(&wanted, &existing));
        for kind in ["PodDisruptionBudget", "PodMonitor"] {
            let selector = json!({ "matchLabels": { "a": "1" } });
            let wanted = json!({ "kind": kind, "spec": { "selector": selector } });
            let mut existing = wanted.clone();
            assert!(is_applied(&wanted, &existing), "{kind}");
            existing["spec"]["selector"]["matchLabels"]["b"] = json!("2");
            assert!(!is_applied(&wanted, &existing), "{kind}");
        }
    }

    #[test]
    fn removing_a_field_changes_the_hash() {
        let all = field_names_hash(&json!({ "spec": { "a": 1, "b": [{ "c": 2 }] } }));
        assert_eq!(
            all,
            field_names_hash(&json!({ "spec": { "a": 7, "b": [{ "c": 8 }], "d": null } }))
        );
        for other in
            [json!({ "spec": { "a": 1 } }), json!({ "spec": { "a": { "b": [{ "c": 2 }] } } })]
        {
            assert_ne!(all, field_names_hash(&other), "{other}");
        }
    }

    #[test]
    fn objects_of_other_owners_are_not_used() {
        let secret = |owner: Option<&str>, manager: &str| {
            let owners = owner.map(|uid| {
                json!({ "apiVersion": "v1", "kind": "A", "name": "a", "uid": uid,
                    "controller": true })
            });
            let owners: Vec<Value> = owners.into_iter().collect();
            let fields = json!([{ "manager": manager }]);
            let meta = json!({ "name": "a", "ownerReferences": owners, "managedFields": fields });
            serde_json::from_value::<Secret>(json!({ "metadata": meta })).unwrap()
        };
        let wanted = secret(Some("1"), "");
        let kept = secret(None, "");
        assert!(is_ours(&secret(Some("1"), "x"), &wanted));
        assert!(!is_ours(&secret(Some("2"), MANAGER), &wanted), "an earlier cluster's");
        assert!(!is_ours(&secret(None, "kubectl"), &wanted), "a person's");
        assert!(is_ours(&secret(None, MANAGER), &wanted), "no longer retained");
        assert!(is_ours(&secret(Some("1"), MANAGER), &kept), "newly retained");
    }
}
