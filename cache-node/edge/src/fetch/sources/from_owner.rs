//! Reads a small object from its key's owner, before the index is queried. The object is *borrowed*:
//! it costs this node neither a disk write nor an entry in the index.
//!
//! Invariants: the index decides whenever the owner has no usable object. The object passes this node's
//! own check of purges, like one that is pulled.

use std::sync::Arc;

use shoal_http::caching::parts;
use shoal_http::caching::serve::is_ever_fresh;
use shoal_proto::ObjectHead;
use shoal_proto::limits::SMALL_OBJECT_BYTES_MAX;
use shoal_proto::wire::v1::ExchangeKind;
use shoal_swarm::SmallObject;

use super::from_peers::PullState;
use crate::fetch::FetcherState;
use crate::fetch::flights::job::{FlightJob, FlightPurpose};
use crate::fetch::gate::commit::NewObject;
use crate::fetch::gate::verdict::CopyVerdict;
use crate::fetch::heap::on_heap;
use crate::fetch::request::types::Lookup;
use crate::fetch::response::found::FoundObject;
use crate::membership::owners::{find_owner, find_source};
use crate::metrics::ResponseSource;
use crate::store::StoredObject;

/// Whether an object is sent between nodes in a single message. Objects that are never fresh are
/// excluded, because each node validates its own copy.
pub(super) fn is_sent_inline(head: &ObjectHead) -> bool {
    head.length.is_some_and(|length| length <= SMALL_OBJECT_BYTES_MAX)
        && is_ever_fresh(&head.freshness)
        && parts::total(head).is_none()
}

impl FetcherState {
    /// Reads an object for another node, if it is small and this node can vouch for it.
    pub(crate) async fn pack(&self, stored: &StoredObject) -> Option<SmallObject> {
        let object = self.pack_manifest(stored)?;
        Some(SmallObject { chunks: stored.read_all_chunks().await.ok()?, ..object })
    }

    /// Like [`FetcherState::pack`], without the body.
    pub(super) fn pack_manifest(&self, stored: &StoredObject) -> Option<SmallObject> {
        let (manifest, directory) = (Arc::clone(stored.manifest()), &self.directory);
        let checked_position =
            directory.fences(|fences| fences.vouch_for(&manifest.head().into()))?;
        (is_sent_inline(manifest.head()) && directory.knows_all_purges()).then_some(SmallObject {
            manifest,
            chunks: Vec::new(),
            checked_position,
        })
    }
}

impl FlightJob {
    /// Whether the flight only reads for clients. Copies, prefetches and parts belong on this node's disk.
    pub(super) fn reads_through(&self) -> bool {
        self.reads_response
            && !matches!(self.purpose, FlightPurpose::Copy(_))
            && !self.request.is_from_node
            && self.request.part().is_none()
            && !self.must_confirm
            && self.inner.directory.knows_all_purges()
    }

    /// Whether an object that this flight receives stays off the disk.
    pub(super) fn should_borrow(&self, head: &ObjectHead) -> bool {
        self.reads_through()
            && is_sent_inline(head)
            && self.inner.store.should_borrow(head)
            && self.inner.find_other_owner(&head.key).is_some()
    }

    /// Returns the owner's object if it may be served. A stale one becomes the flight's stale copy.
    pub(crate) async fn read_from_owner(&mut self, pulls: &mut PullState) -> Option<FoundObject> {
        let (inner, key) = (Arc::clone(&self.inner), self.key());
        // Only the index knows the successor of a version that this node has seen.
        if !self.reads_through() || self.known.stale.is_some() || self.request.avoid.is_some() {
            return None;
        }
        let view = inner.directory.view();
        let source = find_source(&view, &key, inner.directory.node_id())?;
        let is_owner = find_owner(&view, &key).is_some_and(|owner| owner.id == source.id);
        let kind = if is_owner { ExchangeKind::Read } else { ExchangeKind::Relay };
        self.flight.mark_decided();
        let object = inner.exchange.read(source, key, kind).await.ok()?;
        pulls.note_missing_at_owner();
        let object = object?;
        let (head, stored) = (object.manifest.head(), self.keep_small(&object).await?);
        if self.judge(head) == CopyVerdict::Serve {
            return Some(FoundObject::fetched_from(ResponseSource::Peer, stored, Lookup::Miss));
        }
        self.adopt_as_stale(stored);
        None
    }

    /// Borrows or stores another node's object, unless it is outdated or purged.
    pub(super) async fn keep_small(&self, object: &SmallObject) -> Option<Arc<StoredObject>> {
        let (inner, head) = (&self.inner, object.manifest.head());
        if self.is_outdated(head) || inner.has_successor(&object.manifest).await {
            return None;
        }
        if inner.store.should_borrow(head) {
            return inner.commit_sent(object, NewObject::InMemory).await;
        }
        let stored = inner.commit_sent(object, NewObject::OnDisk).await?;
        on_heap(|| inner.announce(head.key, stored.object_id())).await;
        Some(stored)
    }
}
