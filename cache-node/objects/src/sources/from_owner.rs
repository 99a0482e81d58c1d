//! Reads a small object from its key's owner, before the index is queried. The object is *borrowed*:
//! it costs this node neither a disk write nor an entry in the index.
//!
//! The request that starts a flight does this in its own task, and only any other result gets a job and a
//! task. If that request is cancelled meanwhile, the waiting ones start another flight.
//!
//! Invariants: the index decides whenever the owner has no usable object. The object passes this node's
//! own check of purges, like one that is pulled.

use std::sync::Arc;

use shoal_base::heap::on_heap;
use shoal_base::metrics::ResponseSource;
use shoal_http::caching::parts::PART_BYTES;
use shoal_proto::ObjectHead;
use shoal_store::StoredObject;
use shoal_swarm::SmallObject;

use super::from_peers::PullState;
use crate::copies::is_sent_inline;
use crate::flights::end::FlightEnd;
use crate::flights::job::{FlightJob, FlightPurpose, FlightStep, OwnerReply};
use crate::gate::commit::NewObject;
use crate::gate::verdict::CopyVerdict;
use crate::request::want::Lookup;
use crate::response::found::FoundObject;

impl FlightJob {
    /// Whether the flight only reads for clients. Copies and prefetches belong on this node's disk. So do
    /// parts while it has room, since a large file would displace everything else from memory.
    pub(super) fn reads_through(&self) -> bool {
        self.reads_response
            && !matches!(self.purpose, FlightPurpose::Copy(_))
            && !self.request.is_from_node
            && (self.request.part().is_none() || !self.engine.store.has_spare_room(PART_BYTES))
            && !self.must_confirm
            && self.engine.directory.knows_all_purges()
    }

    /// Whether an object that this flight receives stays off the disk.
    pub(super) fn should_borrow(&self, head: &ObjectHead) -> bool {
        self.reads_through()
            && is_sent_inline(head)
            && self.engine.store.should_borrow(head)
            && self.engine.search.find_other_owner(&head.key).is_some()
    }

    /// Returns the flight's end if the owner's object suffices. Otherwise a stale one becomes the flight's
    /// stale copy.
    pub(crate) async fn read_from_owner(&mut self, pulls: &mut PullState) -> Option<FlightStep> {
        let mut reply = std::mem::take(&mut self.owner_reply);
        // Only the index knows the successor of a version that this node has seen.
        if !self.reads_through() || self.known.stale.is_some() || self.request.avoid.is_some() {
            return None;
        }
        if matches!(reply, OwnerReply::Unknown) {
            reply = on_heap(|| self.engine.owners.ask_owner(self.key(), &self.flight)).await;
        }
        if !matches!(reply, OwnerReply::Unknown) {
            pulls.note_missing_at_owner();
        }
        let OwnerReply::Object(object) = reply else { return None };
        let head = object.manifest.head();
        let stored = on_heap(|| self.keep_small(&object)).await?;
        if self.judge(head) == CopyVerdict::Serve {
            let found = FoundObject::fetched_from(ResponseSource::Peer, stored, Lookup::Miss);
            return Some(FlightEnd::found(found).into_step());
        }
        let usage = self.judge_stale(head, true);
        self.use_adopted(stored, usage)
    }

    /// Borrows or stores another node's object, unless it is outdated or purged.
    async fn keep_small(&self, object: &SmallObject) -> Option<Arc<StoredObject>> {
        let engine = &self.engine;
        let head = object.manifest.head();
        if self.is_outdated(head) || engine.search.has_successor(&object.manifest).await {
            return None;
        }
        if engine.store.should_borrow(head) {
            return engine.gate.commit_sent(object, NewObject::InMemory).await;
        }
        let stored = engine.gate.commit_sent(object, NewObject::OnDisk).await?;
        on_heap(|| engine.gate.announce(head.key, stored.object_id())).await;
        Some(stored)
    }
}
