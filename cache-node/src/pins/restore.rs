//! Restores the pins in this node's mirror after the index was replaced, or recovered without them.
//! [`shoal_tier::pins::saved`] decides which node restores them.
//!
//! A pin keeps its serial, so several nodes may restore it at the same time.
//!
//! A purged pin is restored without its objects. The flag `is_purged` does not say which of them
//! the lost fences covered, so they become ordinary objects, which the origin must validate.

use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use futures::{StreamExt, stream};
use shoal_base::clock;
use shoal_proto::RpcError;
use shoal_proto::wire::v1::change_pin::Change;
use shoal_proto::wire::v1::{self, PinPhase, PinRow, PinsVersion};
use shoal_tier::pins::encode_page;
use shoal_tier::pins::mirror::PinMirror;
use shoal_tier::pins::saved::{MirroredPin, PinRestoreStep, decide_restore_step};

use super::build::BuildRegistration;
use super::states::UNCOUNTED;
use super::{PinKeeper, TICK, decrypt_description};

/// Pause before each attempt, in which the other nodes join the new super-nodes.
const ATTEMPT_PAUSE: Duration = Duration::from_secs(3);
/// Longest wait for a node with a newer mirror.
const WAIT_MAX: Duration = Duration::from_secs(600);
/// Most attempts to restore pins that the index refuses.
const REFUSED_ATTEMPTS_MAX: usize = 5;
/// Most nodes whose mirrors are compared with this node's.
const COMPARED_NODES_MAX: usize = 16;
/// Most heads that are published at the same time.
const CONCURRENT_HEADS_MAX: usize = 16;

impl PinKeeper {
    /// Restores the pins whenever this node has joined a replaced or recovered index.
    pub(super) async fn keep_restoring(self: Arc<Self>) {
        loop {
            tokio::time::sleep(TICK).await;
            let inheritance = self.setup.directory.find_restore_state().filter(|it| !it.is_settled);
            if let Some(version) = inheritance.and_then(|it| it.version) {
                self.restore_until_current(version).await;
                self.setup.directory.finish_restore().await;
                if let Err(error) = self.setup.directory.update_pins().await {
                    tracing::debug!(%error, "the pins were not updated");
                }
                self.publish_heads().await;
            }
        }
    }

    /// Returns once the index has this node's pins, or newer ones.
    async fn restore_until_current(self: &Arc<Self>, own: PinsVersion) {
        let begun = clock::monotonic();
        let mut refused_attempts = 0;
        while refused_attempts < REFUSED_ATTEMPTS_MAX {
            tokio::time::sleep(ATTEMPT_PAUSE).await;
            if !self.setup.directory.has_session_lease() {
                continue;
            }
            let step = self.compare_mirrors(own).await;
            if step == PinRestoreStep::Wait && clock::since(begun) < WAIT_MAX {
                continue;
            }
            match self.restore_all(step).await {
                Ok(true) => return,
                Ok(false) => refused_attempts += 1,
                Err(error) => tracing::warn!(%error, "the pins were not restored; trying again"),
            }
        }
        tracing::error!("the new index refuses some pins; check `shoal pins`, and pin them again");
    }

    async fn compare_mirrors(&self, own: PinsVersion) -> PinRestoreStep {
        let view = self.setup.directory.view();
        let me = self.setup.directory.node_id();
        let others = view.nodes_up().map(|node| node.id).filter(|id| *id != me);
        let queries: Vec<_> = others
            .take(COMPARED_NODES_MAX)
            .map(|id| async move { Some((id, self.call_quota(id).await.ok()?.inheritance?)) })
            .collect();
        let reports: Vec<_> = join_all(queries).await.into_iter().flatten().collect();
        decide_restore_step(me, own, &reports)
    }

    /// Returns false if the index has refused a pin.
    async fn restore_all(self: &Arc<Self>, step: PinRestoreStep) -> Result<bool, RpcError> {
        let indexed = self.setup.directory.read_indexed_pins().await?;
        let mut pins = self.setup.directory.read_pins(PinMirror::list_complete);
        let mut is_done = true;
        // Skip pins that were sealed with another cluster secret: they match no objects here.
        pins.retain(|pin| !decrypt_description(&self.setup.sealer, &pin.pin_row).id.is_empty());
        if step == PinRestoreStep::Adopt {
            // The newest mirror may be that of a node that has missed a purge.
            pins.retain(|pin| is_purge_missing(&indexed, &pin.pin_row));
            if pins.is_empty() {
                return Ok(true);
            }
        }
        for pin in &pins {
            let serial = pin.pin_row.serial;
            self.builds.lock().insert(serial);
            let _registration = BuildRegistration { keeper: self.clone(), serial };
            for change in plan_changes(pin, &indexed, self.setup.directory.node_id().0) {
                // The quota was granted by the earlier index.
                if self.change(serial, u64::MAX, change).await?.is_some() {
                    self.fail_build(serial, "the pin could not be restored".into()).await?;
                    is_done = false;
                    break;
                }
            }
        }
        tracing::info!(pins = pins.len(), is_done, "restored the pins to the new index");
        Ok(is_done)
    }

    /// Gives the new index the labels of the kept objects, by which purges find their pins.
    async fn publish_heads(&self) {
        let publish = |(key, _)| async move {
            // This node may have missed a purge of the lost index.
            self.setup.upkeep.sweeper().remove_purged(vec![key]).await;
            let Some(stored) = self.setup.store.get_uncounted(&key).await else { return };
            if let Err(error) = self.setup.directory.publish(None, None, stored.manifest()).await {
                tracing::debug!(%error, "a pinned object was not published");
            }
        };
        let kept = stream::iter(self.setup.store.list_protected());
        kept.for_each_concurrent(CONCURRENT_HEADS_MAX, publish).await;
    }
}

/// PURE. Whether this node knows that a pin was purged, while the index lists it as not purged.
fn is_purge_missing(indexed: &[PinRow], pin_row: &PinRow) -> bool {
    pin_row.is_purged && indexed.iter().any(|it| it.serial == pin_row.serial && !it.is_purged)
}

/// PURE. The changes that add a pin and its flags to an index with these rows.
fn plan_changes(pin: &MirroredPin, indexed: &[PinRow], builder_node_id: u64) -> Vec<Change> {
    let pin_row = &pin.pin_row;
    let mut changes = Vec::new();
    let known = indexed.iter().find(|it| it.serial == pin_row.serial);
    let is_replaced = indexed.iter().any(|it| {
        (it.id_hash == pin_row.id_hash && it.serial != pin_row.serial)
            && (it.phase() == PinPhase::Complete && it.began_position > pin_row.began_position)
    });
    if is_replaced {
        return changes;
    }
    // If a recovered index has marked this very row as purged, it has the purge's fence too.
    let has_fence = |it: &PinRow| it.is_purged && it.began_position == pin_row.began_position;
    let is_obsolete = known.is_some_and(|it| {
        it.phase() == PinPhase::Failed || (pin_row.is_purged && it.pages > 0 && !has_fence(it))
    });
    if is_obsolete {
        changes.push(Change::Remove(v1::PinMark {}));
    }
    if is_obsolete || known.is_none_or(|it| it.phase() != PinPhase::Complete) {
        changes.push(Change::Begin(PinRow { builder_node_id, ..pin_row.clone() }));
        if !pin_row.is_purged {
            for (number, page) in (0..).zip(pin.pages.iter()) {
                changes.push(Change::AddPage(v1::PinPage {
                    serial: 0,
                    number,
                    objects: encode_page(page),
                }));
            }
        }
        let is_public = pin_row.is_public && !pin_row.is_refused;
        changes.push(Change::Complete(v1::PinCompletion { is_public }));
        changes.push(Change::Health(UNCOUNTED));
    }
    changes.extend(pin_row.is_refused.then_some(Change::GuestsRefused(true)));
    changes.extend(pin_row.is_purged.then_some(Change::Purged(v1::PinMark {})));
    changes
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_older_mirror_adds_its_marks_but_no_removed_pin() {
        let purged = PinRow { is_purged: true, ..Default::default() };
        assert!(is_purge_missing(&[PinRow::default()], &purged));
        assert!(!is_purge_missing(std::slice::from_ref(&purged), &purged));
        assert!(!is_purge_missing(&[], &purged));
    }

    #[test]
    fn a_purged_pin_has_objects_only_in_an_index_that_has_its_fence() {
        let phase = PinPhase::Complete.into();
        let pin_row = PinRow { phase, pages: 1, is_purged: true, ..Default::default() };
        let pin = MirroredPin { pin_row: pin_row.clone(), pages: vec![Vec::new()] };
        let restored = plan_changes(&pin, &[], 0);
        assert!(!restored.iter().any(|change| matches!(change, Change::AddPage(_))));
        let unmarked = PinRow { is_purged: false, ..pin_row.clone() };
        let replaced = [vec![Change::Remove(v1::PinMark {})], restored].concat();
        assert_eq!(plan_changes(&pin, &[unmarked], 0), replaced);
        assert_eq!(plan_changes(&pin, &[pin_row], 0), [Change::Purged(v1::PinMark {})]);
    }

    #[test]
    fn a_restored_pin_keeps_its_marks_and_replaces_only_older_pins() {
        let phase = PinPhase::Complete.into();
        let plain =
            PinRow { serial: 1, phase, began_position: 5, is_public: true, ..Default::default() };
        let pin_row = PinRow { is_refused: true, is_purged: true, ..plain.clone() };
        let plan = |indexed: PinRow| {
            plan_changes(
                &MirroredPin { pin_row: pin_row.clone(), pages: Vec::new() },
                &[indexed],
                0,
            )
        };
        let purged = Change::Purged(v1::PinMark {});
        assert_eq!(plan(plain.clone()), [Change::GuestsRefused(true), purged.clone()]);
        assert_eq!(plan(PinRow { serial: 2, began_position: 6, ..plain.clone() }), []);
        let closed = Change::Complete(v1::PinCompletion { is_public: false });
        let older = PinRow { serial: 2, began_position: 4, ..plain };
        let uncounted = Change::Health(UNCOUNTED);
        let refused = Change::GuestsRefused(true);
        assert_eq!(
            plan(older),
            [Change::Begin(pin_row.clone()), closed, uncounted, refused, purged]
        );
    }
}
