//! PURE. The plan for `pinImages`: which images get a CachePin, and when it is deleted.
//!
//! Invariants: an image that is in use is never released. The release delay starts when the operator
//! first sees the image unused, so operator downtime only lengthens it. An image is released early only
//! if an image in use needs the room; the image that has been unused the longest is released first.

use std::collections::BTreeMap;

/// The maximum number of images that the operator pins for one cluster.
pub const IMAGE_PINS_MAX: usize = 2_000;

/// The images in use by their canonical names, each with the digest that its newest pod runs.
pub type UsedImages = BTreeMap<String, Option<String>>;

/// The parts of an image's CachePin that change over time.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ImagePinMarks {
    /// What last caused another attempt: the digest of a moved tag, or a release that made room.
    pub refresh: Option<String>,
    /// Since when no pod or workload has used the image, in Unix seconds.
    pub unused_since_s: Option<i64>,
}

/// An existing CachePin of an image.
#[derive(Clone, Debug, Default)]
pub struct ImagePinFacts {
    /// What the operator last wrote.
    pub marks: ImagePinMarks,
    /// The pinned digest.
    pub resolved: Option<String>,
    /// Its options differ from those in `pinImages`.
    pub is_outdated: bool,
    /// Its last attempt has failed, or its content is gone.
    pub has_failed: bool,
    /// The pin exceeds the quota, even after earlier releases have had time to free space.
    pub lacks_room: bool,
}

/// A change to the CachePin of an image.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ImagePinStep {
    /// Create or update it.
    Write(ImagePinMarks),
    /// Delete it.
    Release,
}

/// The changes to a cluster's CachePins.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct ImagePinPlan {
    /// Each image with its change.
    pub steps: Vec<(String, ImagePinStep)>,
    /// Images in use that get no CachePin because of [`IMAGE_PINS_MAX`].
    pub left_out: usize,
    /// Images in use whose CachePin has failed.
    pub failed: Vec<String>,
}

/// Compares the images in use with the existing CachePins.
pub fn plan_image_pins(
    used: &UsedImages,
    pins: &BTreeMap<String, ImagePinFacts>,
    release_after_s: i64,
    now_s: i64,
) -> ImagePinPlan {
    let new: Vec<_> = used.keys().filter(|image| !pins.contains_key(*image)).collect();
    let mut unused: Vec<_> = pins.iter().filter(|(image, _)| !used.contains_key(*image)).collect();
    unused.sort_by_key(|(_, pin)| pin.marks.unused_since_s.unwrap_or(now_s));
    let excess = (pins.len() + new.len()).saturating_sub(IMAGE_PINS_MAX);
    let left_out = excess.saturating_sub(unused.len()).min(new.len());
    let in_use = || pins.iter().filter(|(image, _)| used.contains_key(*image));
    let needy = in_use().find(|(_, pin)| pin.lacks_room).map(|(image, _)| image);
    unused.truncate(excess.max(usize::from(needy.is_some())));
    let mut steps = Vec::new();
    for (image, pin) in pins {
        let mut marks = wanted_marks(pin, used.get(image), now_s);
        if needy == Some(image) && !unused.is_empty() {
            marks.refresh = Some(format!("room-{now_s}"));
        }
        let is_due =
            marks.unused_since_s.is_some_and(|at_s| now_s.saturating_sub(at_s) >= release_after_s);
        if is_due || unused.iter().any(|(released, _)| *released == image) {
            steps.push((image.clone(), ImagePinStep::Release));
        } else if pin.is_outdated || marks != pin.marks {
            steps.push((image.clone(), ImagePinStep::Write(marks)));
        }
    }
    let created = new[..new.len() - left_out].iter();
    steps.extend(
        created.map(|image| ((*image).clone(), ImagePinStep::Write(ImagePinMarks::default()))),
    );
    let failed =
        in_use().filter(|(_, pin)| pin.has_failed).map(|(image, _)| image.clone()).collect();
    ImagePinPlan { steps, left_out, failed }
}

fn wanted_marks(pin: &ImagePinFacts, usage: Option<&Option<String>>, now_s: i64) -> ImagePinMarks {
    let Some(running) = usage else {
        let unused_since_s = pin.marks.unused_since_s.or(Some(now_s));
        return ImagePinMarks { unused_since_s, ..pin.marks.clone() };
    };
    // If the newest pod's digest differs from the pinned digest, the tag may have moved.
    let moved = running.clone().filter(|it| pin.resolved.as_ref().is_some_and(|own| own != it));
    ImagePinMarks { refresh: moved.or_else(|| pin.marks.refresh.clone()), unused_since_s: None }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn marks(refresh: Option<&str>, unused_since_s: Option<i64>) -> ImagePinMarks {
        ImagePinMarks { refresh: refresh.map(str::to_owned), unused_since_s }
    }

    /// The step at the time 1,000, with a delay of 100 s, for an image that is pinned as `old`.
    fn step(usage: Option<Option<&str>>, marks: ImagePinMarks) -> Option<ImagePinStep> {
        let used = usage.map(|digest| ("a".to_owned(), digest.map(str::to_owned)));
        let pin = ImagePinFacts { marks, resolved: Some("old".to_owned()), ..Default::default() };
        let pins = [("a".to_owned(), pin)].into();
        let mut plan = plan_image_pins(&used.into_iter().collect(), &pins, 100, 1_000);
        plan.steps.pop().map(|(_, step)| step)
    }

    #[test]
    fn image_is_released_only_after_the_delay() {
        let write = |since_s| Some(ImagePinStep::Write(marks(None, since_s)));
        assert_eq!(step(Some(None), marks(None, None)), None);
        assert_eq!(step(None, marks(None, None)), write(Some(1_000)));
        assert_eq!(step(None, marks(None, Some(901))), None);
        assert_eq!(step(None, marks(None, Some(900))), Some(ImagePinStep::Release));
        assert_eq!(step(Some(None), marks(None, Some(1))), write(None), "it is used again");
    }

    #[test]
    fn tag_is_resolved_again_once_per_new_digest() {
        let refreshed = || marks(Some("new"), None);
        assert_eq!(step(Some(Some("old")), marks(None, None)), None);
        let write = Some(ImagePinStep::Write(refreshed()));
        assert_eq!(step(Some(Some("new")), marks(None, None)), write);
        assert_eq!(step(Some(Some("new")), refreshed()), None);
        assert_eq!(step(Some(None), refreshed()), None, "scaled to zero");
    }

    #[test]
    fn the_longest_unused_pin_makes_room_at_the_limit() {
        let unused = |n: usize| ImagePinFacts {
            marks: marks(None, Some(i64::from(n != 7))),
            ..Default::default()
        };
        let pins = (0..IMAGE_PINS_MAX).map(|n| (n.to_string(), unused(n))).collect();
        let plan = plan_image_pins(&[("new".to_owned(), None)].into(), &pins, 100, 2);
        let create = ImagePinStep::Write(marks(None, None));
        assert_eq!(
            plan.steps,
            [("7".to_owned(), ImagePinStep::Release), ("new".to_owned(), create)]
        );
        assert_eq!(plan.left_out, 0);
    }

    #[test]
    fn existing_pins_stay_when_the_limit_is_reached() {
        let used: UsedImages = (0..IMAGE_PINS_MAX + 2).map(|n| (format!("{n:05}"), None)).collect();
        let last = used.keys().next_back().unwrap().clone();
        let plan = plan_image_pins(&used, &[(last, ImagePinFacts::default())].into(), 0, 0);
        assert_eq!((plan.steps.len(), plan.left_out), (IMAGE_PINS_MAX - 1, 2));
        assert!(plan.steps.iter().all(|(_, step)| *step != ImagePinStep::Release));
    }
}
