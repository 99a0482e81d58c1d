//! The CachePins that the operator creates for a cluster's `pinImages`.

use kube::ResourceExt;
use shoal_http::names::ContentName;

use super::{earlier_releases, names};
use crate::crd::common::LocalRef;
use crate::crd::content::{ContentFilters, NamedContent};
use crate::crd::pin::{CachePinSpec, PinImages};
use crate::crd::{CacheCluster, CachePin};
use crate::plan::images::{ImagePinFacts, ImagePinMarks};

/// The maximum number of characters of an image's name in the name of its CachePin.
const LABEL_CHARS_MAX: usize = 40;

/// The registry in the name of an image; `None` for other names.
pub fn find_registry(name: &str) -> Option<String> {
    match ContentName::parse(name) {
        Ok(ContentName::Image(image)) => Some(image.registry),
        _ => None,
    }
}

/// The CachePin of an image, named as in `demo-nginx-1-27-HASH`.
pub fn image_pin(
    cluster: &CacheCluster,
    settings: &PinImages,
    image: &str,
    marks: &ImagePinMarks,
) -> CachePin {
    let last = image.rsplit('/').next().unwrap_or_default().chars().take(LABEL_CHARS_MAX);
    let plain = |c: char| if c.is_ascii_alphanumeric() { c.to_ascii_lowercase() } else { '-' };
    let own = cluster.name_any();
    let label = last.map(plain).collect::<String>();
    let name = format!("{own}-{label}-{}", names::hash(format!("{own} {image}")));
    let mut metadata = names::meta(cluster, &own, None, name);
    metadata.annotations =
        marks.unused_since_s.map(|at_s| names::map([(names::UNUSED_SINCE, &at_s.to_string())]));
    let filters = ContentFilters { platforms: settings.platforms.clone(), ..Default::default() };
    let spec = CachePinSpec {
        cluster_ref: LocalRef { name: own },
        content: NamedContent { name: image.to_owned(), site: settings.site.clone(), filters },
        options: settings.options.clone(),
        refresh: marks.refresh.clone(),
    };
    CachePin { metadata, spec, status: None }
}

/// What the plan needs to know about a CachePin that [`image_pin`] made.
pub fn read_facts(cluster: &CacheCluster, settings: &PinImages, pin: &CachePin) -> ImagePinFacts {
    let marks = ImagePinMarks {
        refresh: pin.spec.refresh.clone(),
        unused_since_s: pin.annotations().get(names::UNUSED_SINCE).and_then(|it| it.parse().ok()),
    };
    let status = pin.status.as_ref().filter(|it| it.observed_generation == pin.metadata.generation);
    let ready = status.and_then(|it| it.conditions.iter().find(|it| it.type_ == "Ready"));
    let reason = ready.map_or("Fetching", |ready| &ready.reason);
    let last = status.and_then(|it| it.last_request.as_ref());
    let lacks_room = (matches!(reason, "Refused" | "Failed")
        && last.is_some_and(|it| it.lacks_room))
        || ready.is_some_and(|it| earlier_releases::reports_lack_of_room(&it.message));
    ImagePinFacts {
        has_failed: !matches!(reason, "Fetching" | "Pinned" | "Repairing"),
        lacks_room: lacks_room && last.is_some_and(|it| it.retries > 0),
        is_outdated: image_pin(cluster, settings, &pin.spec.content.name, &marks).spec != pin.spec,
        resolved: pin.status.as_ref().and_then(|status| status.resolved.clone()),
        marks,
    }
}
