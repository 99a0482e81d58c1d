//! Carries out the plan for a cluster's `pinImages`. The CachePins are its only state.

use std::collections::{BTreeMap, BTreeSet};

use k8s_openapi::api::core::v1::Namespace;
use kube::api::ListParams;
use kube::core::{Selector, SelectorExt};
use kube::runtime::events::EventType;
use kube::{Api, ResourceExt};
use serde_json::{Value, json};

use super::node_listeners;
use crate::clock::unix_s;
use crate::context::{ConditionReason, Context, Error, KubeResultExt, Result};
use crate::crd::pin::PinImages;
use crate::crd::{CacheCluster, CachePin};
use crate::observe::is_owned;
use crate::observe::workloads::ALL_NAMESPACES;
use crate::plan::images::{IMAGE_PINS_MAX, ImagePinStep, UsedImages, plan_image_pins};
use crate::resources::image_pins::{find_registry, image_pin, read_facts};
use crate::resources::names;
use crate::status::count;

/// The maximum number of CachePins that one reconciliation of a cluster changes.
const CHANGES_MAX: usize = 100;

fn report(message: String) -> Error {
    Error::Report(("PinImages", message))
}

/// Creates, updates and deletes the cluster's own CachePins. Returns whether no work remains, and the
/// report about images without a pin.
pub(super) async fn reconcile_image_pins(
    context: &Context,
    cluster: &CacheCluster,
) -> Result<(bool, Option<ConditionReason>)> {
    let namespace = names::namespace(cluster);
    let name = cluster.name_any();
    let objects = context.pins.find_objects(cluster);
    let own = objects.iter().filter_map(|it| it.0.as_ref().ok());
    let own = own.filter(|pin| is_owned(cluster, *pin) || is_restored(pin));
    let own: BTreeMap<&String, &CachePin> = own.map(|pin| (&pin.spec.content.name, pin)).collect();
    let Some(settings) = &cluster.spec.pin_images else {
        for pin in own.values().take(CHANGES_MAX) {
            release(context, cluster, pin).await?;
        }
        context.metrics.set_unpinned(&namespace, &name, 0);
        return Ok((own.is_empty(), None));
    };
    let owners = names::owned_by(cluster).unwrap_or_default();
    let restored: Vec<&CachePin> = own.values().copied().filter(|pin| is_restored(pin)).collect();
    for pin in restored.into_iter().take(CHANGES_MAX) {
        context.adopt(pin.clone(), &owners).await.during("adopt the CachePin of an image")?;
    }
    // A restore creates CachePins before pools. A new CachePin would displace the restored one.
    let has_nodes = !node_listeners(context, cluster).await?.is_empty();
    let Some(used) = find_used_images(context, settings).await? else { return Ok((false, None)) };
    let facts =
        own.iter().map(|(image, pin)| ((*image).clone(), read_facts(cluster, settings, pin)));
    let release_after_s = settings.release_after_seconds.into();
    let plan = plan_image_pins(&used, &facts.collect(), release_after_s, unix_s());
    for (image, step) in plan.steps.iter().take(CHANGES_MAX) {
        match (step, own.get(image)) {
            (ImagePinStep::Write(marks), None) if has_nodes => {
                create(context, &image_pin(cluster, settings, image, marks)).await?;
            }
            (ImagePinStep::Write(marks), Some(pin)) => {
                update(context, pin, &image_pin(cluster, settings, image, marks)).await?;
            }
            (ImagePinStep::Release, Some(pin)) => release(context, cluster, pin).await?,
            (_, None) => {}
        }
    }
    let waiting = plan.steps.iter().filter(|(image, _)| !has_nodes && !own.contains_key(image));
    let unpinned = plan.left_out + plan.failed.len() + waiting.count();
    context.metrics.set_unpinned(&namespace, &name, count(unpinned));
    if plan.left_out > 0 {
        return Err(report(format!(
            "{} images are not pinned, because the limit is {IMAGE_PINS_MAX}; narrow \
             namespaceSelector or registries in spec.pinImages",
            plan.left_out
        )));
    }
    let message = format!(
        "`kubectl get cachepins` shows why these images in use are not pinned: {}",
        plan.failed.join(", ")
    );
    Ok((plan.steps.is_empty(), (!plan.failed.is_empty()).then_some(("ImagesNotPinned", message))))
}

/// Whether the operator created this CachePin, and a backup has dropped its owner.
fn is_restored(pin: &CachePin) -> bool {
    pin.owner_references().is_empty()
        && pin.labels().get(names::MANAGED_BY).is_some_and(|it| it == names::MANAGER)
}

async fn create(context: &Context, pin: &CachePin) -> Result {
    match context.create(pin).await {
        Err(kube::Error::Api(status)) if status.code == 404 => {
            Err(report("spec.pinImages needs the CRD of CachePin; apply deploy/crds".to_owned()))
        }
        created => created.map(drop).during("create the CachePin of an image"),
    }
}

/// Sets the spec and the annotation, and removes the fields that `wanted` lacks.
async fn update(context: &Context, pin: &CachePin, wanted: &CachePin) -> Result {
    let mut spec = json!(wanted.spec);
    let before = json!(pin.spec);
    for key in before.as_object().into_iter().flat_map(|fields| fields.keys()) {
        if spec.get(key).is_none() {
            spec[key] = Value::Null;
        }
    }
    let annotations = json!({ names::UNUSED_SINCE: wanted.annotations().get(names::UNUSED_SINCE) });
    let patch = json!({ "metadata": { "annotations": annotations }, "spec": spec });
    context.merge(pin, patch).await.during("update the CachePin of an image")
}

async fn release(context: &Context, cluster: &CacheCluster, pin: &CachePin) -> Result {
    context.delete(pin).await.during("delete the CachePin of an image")?;
    let note = format!("{} is no longer pinned", pin.name_any());
    context.event(cluster, EventType::Normal, "ImageReleased", &note).await;
    Ok(())
}

/// The images that `settings` selects; `None` while they are not known.
async fn find_used_images(context: &Context, settings: &PinImages) -> Result<Option<UsedImages>> {
    let namespaces = select_namespaces(context, settings).await?;
    let used = context.workloads.used_images(&namespaces).map_err(|why| {
        report(format!("{why}; set operator.pinNamespaces in the chart, which adds the roles"))
    })?;
    let is_selected = |(image, _): &(String, Option<String>)| {
        settings.registries.is_empty()
            || find_registry(image).is_some_and(|it| settings.registries.contains(&it))
    };
    Ok(used.map(|used| used.into_iter().filter(is_selected).collect()))
}

async fn select_namespaces(context: &Context, settings: &PinImages) -> Result<BTreeSet<String>> {
    let selector = Selector::try_from(settings.namespace_selector.clone()).map_err(|error| {
        report(format!("spec.pinImages.namespaceSelector is invalid ({error}); correct it"))
    })?;
    let api = Api::<Namespace>::all(context.client.clone());
    let mut found = Vec::new();
    match context.workloads.namespaces() {
        [] => {
            let why = "spec.pinImages is set, but the operator may not read workloads; set \
                       operator.pinNamespaces in the chart";
            return Err(report(why.to_owned()));
        }
        [all] if all == ALL_NAMESPACES => {
            let selected = ListParams::default().labels_from(&selector);
            found = api.list(&selected).await.during("list namespaces for pinImages")?.items;
        }
        listed => {
            for name in listed {
                found.extend(api.get_opt(name).await.during("read a namespace for pinImages")?);
            }
        }
    }
    Ok(found.iter().filter(|it| selector.matches(it.labels())).map(|it| it.name_any()).collect())
}
