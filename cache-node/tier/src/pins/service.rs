//! Serves the calls about pins. Nodes learn of changes from the fingerprint in each heartbeat's
//! reply, and then read the changed rows and their new pages. Also marks the pins that a purge
//! covers.

use std::sync::Arc;

use futures::future::try_join_all;
use shoal_proto::limits::{
    PIN_PAGES_PER_READ_MAX, PIN_ROWS_PER_READ_MAX, RPC_DEADLINE_MS, WRITE_DEADLINE_MS,
};
use shoal_proto::wire::v1::command::Command;
use shoal_proto::wire::{WireError, v1};
use shoal_proto::{ObjectKey, RpcError};
use tokio::sync::OwnedMutexGuard;

use crate::fences::{FenceRule, Matcher};
use crate::ms;
use crate::pins::decode_page;
use crate::pins::purge_table::PinPurgeTable;
use crate::pins::rows::PinRefusal;
use crate::supernode::SuperNode;
use crate::supernode::index::Index;

/// Most heads that were missing earlier, and are searched again in one update of the purge table.
const HEAD_RETRIES_MAX: usize = 1_024;

impl SuperNode {
    /// Changes a pin, and returns the reason if the index refuses.
    pub(crate) async fn change_pin(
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

    /// Lists changed rows, linearizably.
    pub(crate) async fn list_pins(
        &self,
        request: v1::ListPinsRequest,
    ) -> Result<v1::ListPinsReply, RpcError> {
        self.raft.read_barrier(ms(RPC_DEADLINE_MS)).await?;
        let pins = self.index.pins();
        let after = (request.after_position, request.after_serial);
        let (rows, has_more) = pins.list_after(after, PIN_ROWS_PER_READ_MAX);
        let serials = if request.wants_serials && !has_more {
            pins.iter().map(|pin_row| pin_row.serial).collect()
        } else {
            Vec::new()
        };
        let fingerprint = pins.fingerprint();
        let history = self.raft.tier().map(crate::pins::identify_index);
        Ok(v1::ListPinsReply { rows, has_more, fingerprint, serials, history })
    }

    /// Marks the pins that the applied fence at `position` covers, and returns their serials.
    pub(crate) async fn mark_pins(
        &self,
        fenced: &FenceRule,
        position: u64,
    ) -> Result<Vec<u64>, RpcError> {
        if fenced.soft || !self.index.has_used_pins() {
            return Ok(Vec::new());
        }
        let table = self.lock_purge_table().await?;
        let rows = self.index.pins();
        let mut covered = table.find(&rows, &fenced.matcher);
        drop(table);
        covered.retain(|pin_row| pin_row.began_position < position);
        let marks = covered.iter().filter(|pin_row| !pin_row.is_purged).map(|pin_row| {
            let change = Some(v1::change_pin::Change::Purged(v1::PinMark {}));
            let change = v1::ChangePin { quota_bytes: 0, serial: pin_row.serial, change };
            self.submit(Command::ChangePin(change))
        });
        try_join_all(marks).await?;
        Ok(covered.iter().map(|pin_row| pin_row.serial).collect())
    }

    /// Removes the keys of unpurged pins from `keys`. Their heads stay in the index, also without
    /// holders, because they have the labels that purges match.
    pub(crate) async fn exclude_pinned(&self, keys: &mut Vec<ObjectKey>) -> Result<(), RpcError> {
        if !keys.is_empty() && self.index.has_used_pins() {
            let table = self.lock_purge_table().await?;
            let rows = self.index.pins();
            keys.retain(|key| {
                table.find(&rows, &Matcher::Key(*key)).iter().all(|pin| pin.is_purged)
            });
        }
        Ok(())
    }

    /// Updates the purge table ahead of the next purge, and searches again for missing heads.
    pub(crate) async fn prepare_pin_purge_table(&self) -> Result<(), RpcError> {
        let table = self.lock_purge_table().await?;
        if table.has_unlabelled() {
            self.read(move |index| update_purge_table(index, table)).await?;
        }
        Ok(())
    }

    /// Locks the purge table, and adds the pins that it lacks.
    async fn lock_purge_table(&self) -> Result<OwnedMutexGuard<PinPurgeTable>, RpcError> {
        let table = Arc::clone(&self.pin_purge_table).lock_owned().await;
        if table.fingerprint == self.index.pins().fingerprint() {
            return Ok(table);
        }
        self.read(move |index| update_purge_table(index, table)).await
    }

    /// Reads pages, linearizably.
    pub(crate) async fn read_pin_pages(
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

/// Adds the pages and heads that the table lacks. Blocks.
fn update_purge_table(
    index: &Index,
    mut table: OwnedMutexGuard<PinPurgeTable>,
) -> Result<OwnedMutexGuard<PinPurgeTable>, RpcError> {
    let rows = index.pins();
    table.retain(&rows);
    let mut objects = table.take_unlabelled(HEAD_RETRIES_MAX);
    let mut add_labels = |table: &mut PinPurgeTable, new| {
        objects.extend(new);
        for object in objects.drain(..) {
            // An unreadable head is searched again, like a missing one.
            table.add_labels(object, index.read_pinned_head(&object.key).ok().flatten());
        }
    };
    add_labels(&mut table, Vec::new());
    for pin_row in rows.iter() {
        for number in table.count_pages(pin_row.serial)..pin_row.pages {
            let page = index.read_pin_page(pin_row.serial, number).map_err(RpcError::bug)?;
            let keys: Vec<_> = decode_page(&page)?.iter().map(|pinned| pinned.key).collect();
            let new = table.add_page(pin_row.serial, &keys);
            add_labels(&mut table, new);
        }
    }
    table.fingerprint = rows.fingerprint();
    Ok(table)
}
