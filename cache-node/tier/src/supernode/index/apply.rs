//! Applies commands to the index. This is deterministic: it depends only on the state and the
//! command. A command that breaks a limit is refused by all replicas in the same way.

use std::sync::Arc;

use prost::Message;
use rocksdb::{DB, WriteBatch};
use shoal_proto::id::HASH_BYTES;
use shoal_proto::limits::{
    ANNOUNCE_CHANGES_MAX, BITMAP_BYTES_MAX, CHUNKS_MAX, NAME_BYTES_MAX, OBJECT_BYTES_MAX,
};
use shoal_proto::wire::v1::{self, command::Command};
use shoal_proto::wire::{WireError, check_labels, id_from};
use shoal_proto::{ManifestId, NodeId, ObjectId, ObjectKey, ObjectRef};

use super::fences::{FenceTable, subject};
use super::members::{ChangedMembers, MemberTable};
use super::slot_list::Slot;
use super::slots::SlotTable;
use super::staging::Staging;
use super::tables::{FENCES, FenceEntry, MEMBERS, MembersKey, SITES, removed_site_key, site_key};
use super::url_filter::list_head_hashes;
use super::{IndexError, IndexTables, history, pins};
use crate::fences::{FenceRule, Matcher};

/// Most heads that one command removes.
pub(in crate::supernode) const CLEAR_HEADS_MAX: usize = 1_024;

const REFUSED: v1::CommandReply = v1::CommandReply { refused: true, created: false };
const DONE: v1::CommandReply = v1::CommandReply { refused: false, created: false };

type ApplyResult = Result<v1::CommandReply, IndexError>;

/// A group of positions that is being applied, with its own tables and staged writes.
pub(super) struct GroupApplier<'a> {
    tables: IndexTables,
    staging: Staging<'a>,
    /// The keys and labels of the published heads.
    pub(super) hashes: Vec<u64>,
    /// Fault injection: this replica ignores announcements.
    #[cfg(test)]
    pub(super) faulty: bool,
}

impl<'a> GroupApplier<'a> {
    pub(super) fn new(tables: IndexTables, db: &'a DB, batch: &'a mut WriteBatch) -> Self {
        Self {
            tables,
            staging: Staging::new(db, batch),
            hashes: Vec::new(),
            #[cfg(test)]
            faulty: false,
        }
    }

    /// Returns the changed tables. All writes are in the batch.
    pub(super) fn finish(mut self) -> Result<IndexTables, IndexError> {
        if let Some(history) = &self.tables.history {
            history.write_extent(&mut self.staging, self.tables.digests.last().position)?;
        }
        self.staging.finish(&self.tables.digests.encode_row())?;
        Ok(self.tables)
    }

    /// Applies one position's commands.
    pub(super) fn apply_position(
        &mut self,
        position: u64,
        commands: &v1::CommandBatch,
    ) -> Result<Vec<v1::CommandReply>, IndexError> {
        self.staging.digest = self.tables.digests.begin(position);
        let commands = commands.commands.iter();
        let replies = commands.map(|command| self.apply_command(position, command)).collect();
        Arc::make_mut(&mut self.tables.digests).end(position, &self.staging.digest);
        replies
    }

    fn apply_command(&mut self, position: u64, command: &v1::Command) -> ApplyResult {
        history::apply(&mut self.tables, &mut self.staging, position, command.command.as_ref())?;
        if !is_addition(command) {
            self.tables.last_removal_position = position;
        }
        match &command.command {
            Some(Command::PutMember(put)) => self.put_member(position, put),
            Some(Command::MemberDown(down)) => {
                let Some(changed) = self.members().down(position, down) else { return Ok(REFUSED) };
                self.write_members(position, &changed)
            }
            Some(Command::PutHead(head)) => self.put_head(head),
            Some(Command::Holders(holders)) => self.apply_holders(holders),
            Some(Command::Fence(matcher)) => self.add_fence(position, matcher),
            Some(Command::HeadsChecked(upto)) => {
                let changed = self.fences().mark_heads_checked(upto.position.min(position));
                self.write_fences(changed)
            }
            Some(Command::Retire(gone)) => {
                let changed = self.members().retire(position, &gone.node_ids);
                self.write_members(position, &changed)
            }
            Some(Command::Clear(clear)) => self.clear(position, clear),
            Some(Command::ChangeSites(change)) => self.change_sites(position, change),
            Some(Command::ChangePin(change)) => {
                let tables = &mut self.tables;
                let staging = &mut self.staging;
                let is_done = pins::apply_change(tables, staging, position, change)?;
                Ok(if is_done { DONE } else { REFUSED })
            }
            // The audit begins when the position is written.
            Some(Command::Audit(_)) => Ok(DONE),
            Some(
                Command::BeginHistory(_) | Command::RecordHistory(_) | Command::ChangeWitnesses(_),
            ) => Ok(DONE),
            None => Ok(REFUSED),
        }
    }

    fn members(&mut self) -> &mut MemberTable {
        Arc::make_mut(&mut self.tables.members)
    }

    fn slots(&mut self) -> &mut SlotTable {
        Arc::make_mut(&mut self.tables.slots)
    }

    fn fences(&mut self) -> &mut FenceTable {
        let IndexTables { fences, spare_fences, .. } = &mut self.tables;
        if Arc::get_mut(fences).is_none() {
            let spare = spare_fences.lock().replace(Arc::clone(fences));
            if let Some(spare) = spare.and_then(Arc::into_inner) {
                *fences = Arc::new(spare.catch_up(fences));
            }
        }
        Arc::make_mut(fences)
    }

    /// The index knows nothing of a node without a slot, so the node must announce its holdings.
    fn put_member(&mut self, position: u64, put: &v1::PutMember) -> ApplyResult {
        let node = NodeId(put.node.as_ref().map_or(0, |info| info.node_id));
        if !self.tables.slots.has_room_for(node) {
            return Ok(REFUSED);
        }
        let Some(changed) = self.members().put(position, put) else { return Ok(REFUSED) };
        if changed.renamed {
            self.void_node_slot(node, position)?;
        }
        self.write_members(position, &changed)?;
        // Changing the slots copies all of them.
        if self.tables.slots.find(node).is_some() {
            return Ok(DONE);
        }
        let Some((slot, created)) = self.slots().assign(node) else { return Ok(REFUSED) };
        if created {
            self.write_slot(slot)?;
        }
        Ok(v1::CommandReply { refused: false, created })
    }

    fn write_members(&mut self, position: u64, changed: &ChangedMembers) -> ApplyResult {
        for node in &changed.nodes {
            let row = self.tables.members.get(*node).map(v1::MemberRow::from);
            let row = row.map(|row| row.encode_to_vec());
            self.staging.write(MEMBERS, &MembersKey::Member(*node).encode(), row.as_ref())?;
            let retired = self.tables.members.retired_at(*node).map(u64::to_be_bytes);
            self.staging.write(MEMBERS, &MembersKey::Retired(*node).encode(), retired)?;
            if row.is_none() {
                self.void_node_slot(*node, position)?;
            }
        }
        Ok(DONE)
    }

    fn void_node_slot(&mut self, node: NodeId, position: u64) -> Result<(), IndexError> {
        self.slots().void(node, position).map_or(Ok(()), |slot| self.write_slot(slot))
    }

    fn write_slot(&mut self, slot: Slot) -> Result<(), IndexError> {
        let row = self.tables.slots.row(slot).map(|row| row.encode_to_vec());
        self.staging.write(MEMBERS, &MembersKey::Slot(slot).encode(), row)
    }

    fn put_head(&mut self, head: &v1::IndexHead) -> ApplyResult {
        let Ok((key, object)) = check_head(head) else { return Ok(REFUSED) };
        // Also if the head is refused: its node may keep the object.
        self.hashes.extend(list_head_hashes(head));
        let fenced = self.tables.fences.refuses(&subject(&key, head));
        let publisher = self.tables.slots.find(NodeId(head.publisher_node_id));
        let Some(slot) = publisher else { return Ok(REFUSED) };
        if fenced {
            return Ok(REFUSED);
        }
        self.staging.put_head(key, head.clone())?;
        self.set_complete(slot, true, &object.0)?;
        Ok(DONE)
    }

    fn apply_holders(&mut self, holders: &v1::NodeHolders) -> ApplyResult {
        #[cfg(test)]
        if self.faulty {
            return Ok(DONE);
        }
        let v1::NodeHolders { node_id, complete, gone, partial } = holders;
        let (Some(slot), Ok(count)) =
            (self.tables.slots.find(NodeId(*node_id)), count_changes(complete, gone, partial))
        else {
            return Ok(REFUSED);
        };
        let objects: Result<Vec<_>, _> = partial.iter().map(check_partial).collect();
        let Some(objects) = objects.ok() else {
            return Ok(REFUSED);
        };
        if count > ANNOUNCE_CHANGES_MAX {
            return Ok(REFUSED);
        }
        self.set_complete(slot, true, complete)?;
        if !partial.is_empty() && self.slots().mark_has_partials(slot) {
            self.write_slot(slot)?;
        }
        for (object, partial) in objects.into_iter().zip(partial) {
            self.staging.set_complete(slot, false, &object.0);
            self.staging.set_partial(object, slot, Some(&partial.chunks))?;
        }
        self.set_complete(slot, false, gone)?;
        Ok(DONE)
    }

    /// Sets whether a slot holds the given objects completely or not at all, and removes its
    /// partial holdings of them.
    fn set_complete(&mut self, slot: Slot, holds: bool, packed: &[u8]) -> Result<(), IndexError> {
        self.staging.set_complete(slot, holds, packed);
        if self.tables.slots.has_partials(slot) {
            self.staging.drop_partials(slot, packed)
        } else {
            Ok(())
        }
    }

    fn add_fence(&mut self, position: u64, matcher: &v1::FenceMatcher) -> ApplyResult {
        let Ok(fenced) = FenceRule::try_from(matcher) else { return Ok(REFUSED) };
        if let FenceRule { matcher: Matcher::Key(key), soft: false } = &fenced {
            self.staging.drop_head(*key)?;
        }
        let changed = self.fences().add(position, fenced);
        self.write_fences(changed)
    }

    /// A new site with the name of a removed one begins empty.
    fn change_sites(&mut self, position: u64, change: &v1::ChangeSites) -> ApplyResult {
        let before = Arc::clone(&self.tables.sites);
        let touched = Arc::make_mut(&mut self.tables.sites).change(position, change);
        let Some(touched) = touched else { return Ok(REFUSED) };
        if let Some(history) = &mut self.tables.history {
            history.record_site_change(&mut self.staging, position, change, &before)?;
        }
        self.tables.site_receipts.insert(&mut self.staging, change.id, position)?;
        for name in &touched {
            let site = self.tables.sites.site(name).map(Message::encode_to_vec);
            self.staging.write(SITES, &site_key(name), site)?;
            let removed = self.tables.sites.removed_at(name).map(u64::to_be_bytes);
            self.staging.write(SITES, &removed_site_key(name), removed)?;
        }
        for name in &change.drop {
            let matcher = Matcher::Site(name.clone());
            let changed = self.fences().add(position, FenceRule { matcher, soft: false });
            self.write_fences(changed)?;
        }
        Ok(DONE)
    }

    fn write_fences(&mut self, changed: Vec<FenceEntry>) -> ApplyResult {
        for changed in changed {
            let position = self.tables.fences.entry(&changed).map(u64::to_be_bytes);
            self.staging.write(FENCES, &changed.encode(), position)?;
        }
        let fences = &self.tables.fences;
        fences.archive.write().save(&mut self.staging, fences.position())?;
        Ok(DONE)
    }

    /// Each row is checked again: another command may have changed it since the leader's
    /// proposal.
    fn clear(&mut self, position: u64, clear: &v1::Clear) -> ApplyResult {
        let v1::Clear { expired, holdings, slots, heads } = clear;
        let (heads, rest) = heads.as_chunks::<HASH_BYTES>();
        if !rest.is_empty() || heads.len() > CLEAR_HEADS_MAX || !are_within_limits(holdings) {
            return Ok(REFUSED);
        }
        for down in expired {
            let node = NodeId(down.node_id);
            if self.tables.members.is_down(node, down.session_id) {
                self.void_node_slot(node, position)?;
            }
        }
        for v1::VoidHoldings { slot, complete, partial } in holdings {
            if let Some(slot) = slot.and_then(|slot| self.find_void_slot(slot)) {
                self.staging.set_complete(slot, false, complete);
                self.staging.drop_partials(slot, partial)?;
            }
        }
        for void in slots {
            if let Some(slot) = self.find_void_slot(*void)
                && self.slots().free(slot, void.since)
            {
                self.write_slot(slot)?;
            }
        }
        self.clear_heads(heads)?;
        Ok(DONE)
    }

    fn find_void_slot(&self, void: v1::VoidSlot) -> Option<Slot> {
        let slot = Slot::try_from(void.slot).ok()?;
        self.tables.slots.is_void(slot, void.since).then_some(slot)
    }

    fn clear_heads(&mut self, keys: &[[u8; HASH_BYTES]]) -> Result<(), IndexError> {
        let mut candidates = Vec::new();
        for key in keys.iter().map(|key| ObjectKey::new(*key)) {
            let Some(head) = self.staging.head(&key)? else { continue };
            if self.tables.fences.may_drop(&subject(&key, &head)) {
                self.staging.drop_head(key)?;
            } else if let Ok((_, object)) = check_head(&head) {
                candidates.push((key, object));
            }
        }
        let objects: Vec<_> = candidates.iter().map(|(_, object)| *object).collect();
        let slots = Arc::clone(&self.tables.slots);
        let held = self.staging.are_held(&objects, |slot| slots.node(slot).is_some())?;
        for ((key, _), _) in candidates.iter().zip(held).filter(|(_, held)| !held) {
            self.staging.drop_head(*key)?;
        }
        Ok(())
    }
}

/// Whether a command only adds rows, so that it cannot make a head obsolete.
fn is_addition(command: &v1::Command) -> bool {
    match &command.command {
        Some(Command::PutHead(_) | Command::HeadsChecked(_) | Command::RecordHistory(_)) => true,
        Some(Command::Holders(holders)) => holders.gone.is_empty() && holders.partial.is_empty(),
        _ => false,
    }
}

/// Returns a head's key and object.
///
/// # Errors
/// When it breaks a limit.
pub(in crate::supernode) fn check_head(
    head: &v1::IndexHead,
) -> Result<(ObjectKey, ObjectRef), WireError> {
    let key = id_from("key", &head.key)?;
    let object = id_from::<ObjectId>("object_id", &head.object_id)?;
    id_from::<ManifestId>("manifest_id", &head.manifest_id)?;
    if head.site.len() > NAME_BYTES_MAX {
        return Err(WireError::field("site", head.site.len(), "at most 128 bytes"));
    }
    if head.chunk_count > CHUNKS_MAX || head.length > OBJECT_BYTES_MAX {
        return Err(WireError::field("length", head.length, "at most 65,536 chunks"));
    }
    check_labels(head.labels.as_ref())?;
    Ok((key, ObjectRef::from(&object)))
}

/// Returns the number of changes of holders, with packed references.
///
/// # Errors
/// When references are incomplete.
pub(in crate::supernode) fn count_changes(
    complete: &[u8],
    gone: &[u8],
    partial: &[v1::PartialHolding],
) -> Result<usize, WireError> {
    Ok(count_refs("complete", complete)? + count_refs("gone", gone)? + partial.len())
}

/// Returns the number of packed references in a field.
///
/// # Errors
/// When the last one is incomplete.
pub(in crate::supernode) fn count_refs(
    field: &'static str,
    packed: &[u8],
) -> Result<usize, WireError> {
    let expected = || WireError::field(field, packed.len(), "references of 12 bytes each");
    ObjectRef::list(packed).map(|refs| refs.len()).ok_or_else(expected)
}

/// Returns the object of a partial holding.
///
/// # Errors
/// When it breaks a limit.
pub(in crate::supernode) fn check_partial(
    partial: &v1::PartialHolding,
) -> Result<ObjectRef, WireError> {
    let v1::PartialHolding { object_ref, chunks } = partial;
    if !(1..=BITMAP_BYTES_MAX).contains(&chunks.len()) {
        let expected = format!("1 to {BITMAP_BYTES_MAX} bytes");
        return Err(WireError::field("chunks", chunks.len(), expected));
    }
    let expected = || WireError::field("object_ref", object_ref.len(), "12 bytes");
    ObjectRef::read(object_ref).ok_or_else(expected)
}

/// Whether the holdings to remove from void slots are well-formed and within the limit.
fn are_within_limits(holdings: &[v1::VoidHoldings]) -> bool {
    let count = |holdings: &v1::VoidHoldings| {
        holdings.slot?;
        count_changes(&holdings.complete, &holdings.partial, &[]).ok()
    };
    let counts: Option<Vec<_>> = holdings.iter().map(count).collect();
    counts.is_some_and(|counts| counts.iter().sum::<usize>() <= ANNOUNCE_CHANGES_MAX)
}
