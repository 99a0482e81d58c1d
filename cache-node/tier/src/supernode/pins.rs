//! Serves the calls about pins. Nodes learn of changes from the fingerprint in each heartbeat's
//! reply, and then read the changed records and their new pages. Also marks the pins that a purge
//! covers.

use std::sync::Arc;

use futures::future::try_join_all;
use shoal_proto::limits::{
    PIN_PAGES_PER_READ_MAX, PIN_RECORDS_PER_READ_MAX, RPC_DEADLINE_MS, WRITE_DEADLINE_MS,
};
use shoal_proto::wire::v1::command::Command;
use shoal_proto::wire::{WireError, v1};
use shoal_proto::{ObjectKey, RpcError};
use tokio::sync::OwnedMutexGuard;

use super::SuperNode;
use super::environment::SuperNodeEnv;
use super::index::Index;
use crate::fences::{FenceRule, Matcher};
use crate::ms;
use crate::pins::decode_page;
use crate::pins::records::PinRefusal;
use crate::pins::targets::PinTargets;

/// Most heads that were missing earlier, and are searched again in one update of the targets.
const HEAD_RETRIES_MAX: usize = 1_024;

impl SuperNode {
    /// Changes a pin, and returns the reason if the index refuses.
    pub(super) async fn change_pin(
        &self,
        change: v1::ChangePin,
    ) -> Result<v1::ChangePinReply, RpcError> {
        self.raft.read_barrier(ms(RPC_DEADLINE_MS)).await?;
        // A change that is bound to be refused does not enter the log.
        if let Err(refusal) = self.index.pins().decide(&change) {
            return Ok(v1::ChangePinReply { refusal: refusal.to_string() });
        }
        let outcome = self.submit(Command::ChangePin(change.clone())).await?;
        if !outcome.reply.refused {
            return Ok(v1::ChangePinReply::default());
        }
        self.raft.wait_applied(outcome.position, ms(WRITE_DEADLINE_MS)).await?;
        let refusal = self.index.pins().decide(&change).err().unwrap_or(PinRefusal::Obsolete);
        Ok(v1::ChangePinReply { refusal: refusal.to_string() })
    }

    /// Lists changed records, linearizably.
    pub(super) async fn list_pins(
        &self,
        request: v1::ListPinsRequest,
    ) -> Result<v1::ListPinsReply, RpcError> {
        self.raft.read_barrier(ms(RPC_DEADLINE_MS)).await?;
        let pins = self.index.pins();
        let after = (request.after_position, request.after_serial);
        let (records, has_more) = pins.list_after(after, PIN_RECORDS_PER_READ_MAX);
        let serials = if request.wants_serials && !has_more {
            pins.iter().map(|record| record.serial).collect()
        } else {
            Vec::new()
        };
        let fingerprint = pins.fingerprint();
        let history = self.tier_id().map(crate::pins::history);
        Ok(v1::ListPinsReply { records, has_more, fingerprint, serials, history })
    }

    /// Marks the pins that the applied fence at `position` covers, and returns their serials.
    pub(super) async fn mark_pins(
        &self,
        fenced: &FenceRule,
        position: u64,
    ) -> Result<Vec<u64>, RpcError> {
        if fenced.soft || !self.index.has_used_pins() {
            return Ok(Vec::new());
        }
        let targets = self.lock_pin_targets().await?;
        let records = self.index.pins();
        let mut covered = targets.find(&records, &fenced.matcher);
        drop(targets);
        covered.retain(|record| record.began_position < position);
        let marks = covered.iter().filter(|record| !record.is_purged).map(|record| {
            let change = Some(v1::change_pin::Change::Purged(v1::PinMark {}));
            let change = v1::ChangePin { quota_bytes: 0, serial: record.serial, change };
            self.submit(Command::ChangePin(change))
        });
        try_join_all(marks).await?;
        Ok(covered.iter().map(|record| record.serial).collect())
    }

    /// Removes from `keys` those of unpurged pins. Their heads stay in the index, also without
    /// holders, because they have the labels that purges match.
    pub(super) async fn exclude_pinned(&self, keys: &mut Vec<ObjectKey>) -> Result<(), RpcError> {
        if !keys.is_empty() && self.index.has_used_pins() {
            let targets = self.lock_pin_targets().await?;
            let records = self.index.pins();
            keys.retain(|key| {
                targets.find(&records, &Matcher::Key(*key)).iter().all(|pin| pin.is_purged)
            });
        }
        Ok(())
    }

    /// Updates the targets ahead of the next purge, and searches again for missing heads.
    pub(super) async fn prepare_pin_targets(&self) -> Result<(), RpcError> {
        let targets = self.lock_pin_targets().await?;
        if targets.has_unlabelled() {
            self.read(move |index| update_targets(index, targets)).await?;
        }
        Ok(())
    }

    /// Returns the targets of all pins that the index has now.
    async fn lock_pin_targets(&self) -> Result<OwnedMutexGuard<PinTargets>, RpcError> {
        let targets = Arc::clone(&self.pin_targets).lock_owned().await;
        if targets.fingerprint == self.index.pins().fingerprint() {
            return Ok(targets);
        }
        self.read(move |index| update_targets(index, targets)).await
    }

    /// Reads pages, linearizably.
    pub(super) async fn read_pin_pages(
        &self,
        mut pages: Vec<v1::PinPage>,
    ) -> Result<v1::ReadPinPagesReply, RpcError> {
        if pages.len() > PIN_PAGES_PER_READ_MAX {
            let expected = format!("at most {PIN_PAGES_PER_READ_MAX}");
            return Err(WireError::field("pages", pages.len(), expected).into());
        }
        self.raft.read_barrier(ms(RPC_DEADLINE_MS)).await?;
        let read = move |index: &Index| {
            for page in &mut pages {
                let objects = index.read_pin_page(page.serial, page.number);
                page.objects = objects.map_err(RpcError::bug)?.into();
            }
            Ok(v1::ReadPinPagesReply { pages })
        };
        self.read(read).await
    }
}

/// Adds the pages and heads that the targets lack. Blocks.
fn update_targets(
    index: &Index,
    mut targets: OwnedMutexGuard<PinTargets>,
) -> Result<OwnedMutexGuard<PinTargets>, RpcError> {
    let records = index.pins();
    targets.retain(&records);
    let mut objects = targets.take_unlabelled(HEAD_RETRIES_MAX);
    let mut add_labels = |targets: &mut PinTargets, new| {
        objects.extend(new);
        for object in objects.drain(..) {
            // An unreadable head is searched again, like a missing one.
            targets.add_labels(object, index.read_pinned_head(&object.key).ok().flatten());
        }
    };
    add_labels(&mut targets, Vec::new());
    for record in records.iter() {
        for number in targets.count_pages(record.serial)..record.pages {
            let page = index.read_pin_page(record.serial, number).map_err(RpcError::bug)?;
            let keys: Vec<_> = decode_page(&page)?.iter().map(|pinned| pinned.key).collect();
            let new = targets.add_page(record.serial, &keys);
            add_labels(&mut targets, new);
        }
    }
    targets.fingerprint = records.fingerprint();
    Ok(targets)
}
