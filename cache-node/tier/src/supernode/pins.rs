//! Serves the calls about pins. Nodes learn of changes from the fingerprint in each heartbeat's
//! reply, and then read the changed records and their new pages.

use shoal_proto::RpcError;
use shoal_proto::limits::{
    PIN_PAGES_PER_READ_MAX, PIN_RECORDS_PER_READ_MAX, RPC_DEADLINE_MS, WRITE_DEADLINE_MS,
};
use shoal_proto::wire::v1::command::Command;
use shoal_proto::wire::{WireError, v1};

use super::SuperNode;
use super::index::Index;
use crate::pins::records::PinRefusal;
use crate::{ms, support};

impl SuperNode {
    /// Changes a pin, and returns the reason if the index refuses.
    pub(super) async fn change_pin(
        &self,
        change: v1::ChangePin,
    ) -> Result<v1::ChangePinReply, RpcError> {
        self.raft.read_barrier(ms(RPC_DEADLINE_MS)).await?;
        // Once pins are in use, members that do not know them cannot join.
        if !self.index.has_used_pins() {
            self.check_pin_support().await?;
        }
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

    async fn check_pin_support(&self) -> Result<(), RpcError> {
        let state = self.raft.state();
        let mut tier = state.voters.union(&state.learners);
        if let Some(id) = tier.find(|id| self.index.member(**id).is_none()) {
            return Err(RpcError::retry(format!("super-node {id} has not reported its version")));
        }
        let members = self.index.members().0;
        support::check_pin_support(&self.channels, &members, &self.info.version).await
    }

    /// Lists changed records, linearizably.
    pub(super) async fn list_pins(
        &self,
        request: v1::ListPinsRequest,
    ) -> Result<v1::ListPinsReply, RpcError> {
        self.raft.read_barrier(ms(RPC_DEADLINE_MS)).await?;
        let (pins, after) = (self.index.pins(), (request.after_position, request.after_serial));
        let (records, has_more) = pins.list_after(after, PIN_RECORDS_PER_READ_MAX);
        let serials = match request.wants_serials && !has_more {
            true => pins.iter().map(|record| record.serial).collect(),
            false => Vec::new(),
        };
        Ok(v1::ListPinsReply { records, has_more, fingerprint: pins.fingerprint(), serials })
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
