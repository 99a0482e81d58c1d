//! Purges the objects of the pins that a parent's purges have ended. Only this cluster knows which version of
//! a name it has pinned, so the parent's fences may not cover them.

use std::collections::HashSet;

use shoal_proto::ObjectKey;
use shoal_proto::limits::FEED_FENCES_MAX;
use shoal_tier::directory::{Directory, FenceRule, Matcher};

/// The objects of ended pins, until they are purged.
#[derive(Debug, Default)]
pub(super) struct EndedPins {
    /// The serials of the pins that the next fences may end.
    intact: HashSet<u64>,
    keys: Vec<ObjectKey>,
}

impl EndedPins {
    /// Notes which pins are intact before fences that may stand for a name. Other fences add no objects.
    pub(super) fn prepare(&mut self, directory: &Directory, has_names: bool) {
        self.intact = directory.read_pins(|pins| {
            pins.rows().iter().filter(|it| has_names && !it.is_purged).map(|it| it.serial).collect()
        });
    }

    /// Adds the objects of the pins that a fence has matched.
    pub(super) fn add(&mut self, directory: &Directory, serials: &[u64]) {
        for serial in serials.iter().filter(|serial| self.intact.remove(serial)) {
            directory
                .read_pins(|pins| self.keys.extend(pins.objects(*serial).iter().map(|it| it.key)));
        }
    }

    /// The fences that cover the objects.
    pub(super) fn list_rules(&self, site: &str) -> Vec<FenceRule> {
        let matchers = match self.keys.len() {
            0..=FEED_FENCES_MAX => self.keys.iter().map(|key| Matcher::Key(*key)).collect(),
            _ => vec![Matcher::Site(site.to_owned())],
        };
        matchers.into_iter().map(|matcher| FenceRule { matcher, soft: false }).collect()
    }
}
