//! PURE. Derives the state of a pin from its rows.

use std::collections::BTreeMap;

use shoal_proto::wire::v1::{PinHealth, PinPhase, PinRow};
use shoal_tier::pins::rows::PinRows;

use crate::admin::pins::{PinCounts, PinState};

/// The health of a restored pin until its first audit. An audit never yields this value.
pub(super) const UNCOUNTED: PinHealth = PinHealth { copies_present: 0, missing_objects: 0 };

/// Whether a pin has its objects, but its site has changed so that they match no request. This state has
/// no field of its own, because earlier releases must apply the same log.
pub(super) fn is_unserved(pin_row: &PinRow) -> bool {
    pin_row.health.is_some_and(|health| health.copies_present > 0 && health.missing_objects > 0)
}

/// The rows of one id.
#[derive(Clone, Copy, Debug)]
pub(super) struct PinGroup<'a> {
    /// The row that the status describes: the complete one if there is one, otherwise `attempt`.
    pub(super) shown: &'a PinRow,
    /// The row that is being built, or has failed.
    pub(super) attempt: Option<&'a PinRow>,
}

/// Groups rows by the hash of their id.
pub(super) fn group_by_id<'a>(
    rows: impl Iterator<Item = &'a PinRow>,
) -> impl Iterator<Item = PinGroup<'a>> {
    let mut groups = BTreeMap::new();
    for pin_row in rows {
        let group = groups
            .entry(&pin_row.id_hash[..])
            .or_insert(PinGroup { shown: pin_row, attempt: None });
        match pin_row.phase() {
            PinPhase::Complete => group.shown = pin_row,
            PinPhase::Building | PinPhase::Failed => group.attempt = Some(pin_row),
        }
    }
    groups.into_values()
}

pub(super) fn derive_state(pin_row: &PinRow) -> PinState {
    let health = pin_row.health.unwrap_or_default();
    match pin_row.phase() {
        PinPhase::Building => PinState::Building,
        PinPhase::Failed => PinState::Failed,
        PinPhase::Complete if pin_row.is_purged => PinState::Purged,
        PinPhase::Complete if health.missing_objects > 0 => PinState::Lost,
        PinPhase::Complete if health.copies_present < pin_row.copies => PinState::Degraded,
        PinPhase::Complete => PinState::Ready,
    }
}

pub(super) fn count(rows: &PinRows) -> PinCounts {
    let mut counts = PinCounts::default();
    for group in group_by_id(rows.iter().map(|pin_row| &**pin_row)) {
        counts.add(derive_state(group.shown));
    }
    counts
}
