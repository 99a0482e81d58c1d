//! What answers a request: an object, stored or growing, or the origin's response to that request
//! alone.

use std::ops::Range;
use std::sync::Arc;

use shoal_proto::ObjectHead;

use super::Inner;
use super::body::{self, StoredBody};
use super::missing::Backup;
use super::types::{
    FetchError, FetchRequest, FetchedObject, Lookup, OriginResponse, Result, Source,
};
use crate::clock;
use crate::metrics::Tier;
use crate::policy::directives::RequestDirectives;
use crate::policy::{parts, serve};
use crate::store::StoredObject;
use crate::transfer::{End, Live};

/// What answers one request.
pub(super) enum Answer {
    /// An object of the cluster's.
    Object(Found),
    /// The origin's response, which passes through.
    Origin(OriginResponse),
}

/// An object that answers requests.
#[derive(Clone)]
pub(super) struct Found {
    object: Object,
    /// Where it comes from.
    pub(super) tier: Tier,
    /// How it was found.
    pub(super) lookup: Lookup,
    /// The head that the origin confirmed it with for one request, instead of its own.
    confirmed: Option<Arc<ObjectHead>>,
}

#[derive(Clone)]
enum Object {
    Stored(Arc<StoredObject>),
    Growing(Arc<Live>),
}

impl Found {
    /// An object of this node's store.
    pub(super) fn stored(object: Arc<StoredObject>, lookup: Lookup) -> Self {
        let tier = object.tier();
        Self { object: Object::Stored(object), tier, lookup, confirmed: None }
    }

    /// An object that has just been stored, and came from `tier`.
    pub(super) fn fetched_from(tier: Tier, object: Arc<StoredObject>, lookup: Lookup) -> Self {
        Self { tier, ..Self::stored(object, lookup) }
    }

    /// An object that grows, and comes from `tier`.
    pub(super) fn growing_from(tier: Tier, live: Arc<Live>, lookup: Lookup) -> Self {
        Self { object: Object::Growing(live), tier, lookup, confirmed: None }
    }

    /// The same object, which the origin has confirmed: for one request alone where `head` is given.
    pub(super) fn confirmed(self, head: Option<ObjectHead>) -> Self {
        Self { lookup: Lookup::Revalidated, confirmed: head.map(Arc::new), ..self }
    }

    /// The object's head.
    pub(super) fn head(&self) -> &ObjectHead {
        match (&self.confirmed, &self.object) {
            (Some(head), _) => head,
            (None, Object::Stored(object)) => object.manifest().head(),
            (None, Object::Growing(live)) => live.head(),
        }
    }

    /// The object if it grows.
    pub(super) fn growing(&self) -> Option<&Arc<Live>> {
        match &self.object {
            Object::Growing(live) => Some(live),
            Object::Stored(_) => None,
        }
    }

    /// Whether it stands for an object that is kept in parts.
    pub(super) fn is_outline(&self) -> bool {
        parts::total(self.head()).is_some()
    }

    /// Whether it is served although it is stale.
    pub(super) fn is_stale(&self) -> bool {
        matches!(self.lookup, Lookup::Stale(_))
    }

    /// Whether it answers requests beside the one that it was fetched for; `waited` as in
    /// [`serve::answers_others`]. What is served stale was allowed for everybody.
    pub(super) fn answers_others(&self, waited: bool) -> bool {
        self.is_stale() || serve::answers_others(self.head(), waited, clock::unix_ms())
    }

    /// The chunks of these ranges that a stored object lacks on this node.
    pub(super) fn missing_chunks(&self, ranges: &[Range<u64>]) -> Vec<u32> {
        let Object::Stored(object) = &self.object else { return Vec::new() };
        let size = u64::from(object.manifest().head().chunk_size);
        let chunks = ranges.iter().flat_map(|range| range.start / size..range.end.div_ceil(size));
        let chunks = chunks.filter_map(|chunk| u32::try_from(chunk).ok());
        chunks.filter(|chunk| !object.has_chunk(*chunk)).collect()
    }

    /// The object if it is stored.
    pub(super) fn into_stored(self) -> Option<Arc<StoredObject>> {
        match self.object {
            Object::Stored(object) => Some(object),
            Object::Growing(_) => None,
        }
    }

    /// The object once it is stored.
    pub(super) async fn wait_until_stored(&self) -> Result<Arc<StoredObject>> {
        let live = match &self.object {
            Object::Stored(object) => return Ok(Arc::clone(object)),
            Object::Growing(live) => live,
        };
        let mut watched = live.watch();
        let ended = watched.wait_for(|progress| progress.end.is_some()).await;
        match ended.ok().and_then(|progress| progress.end.clone()) {
            Some(End::Done(stored)) => Ok(stored),
            Some(End::Passed(_) | End::Failed(_)) | None => Err(FetchError::Closed),
        }
    }

    /// The object with its body. Chunks that are not here are fetched as `request` would be, and
    /// damaged ones too if `heals` says so.
    pub(super) fn with_body(
        self,
        inner: &Arc<Inner>,
        request: FetchRequest,
        heals: bool,
    ) -> FetchedObject {
        let Self { object, tier, lookup, confirmed } = self;
        match object {
            Object::Stored(object) => {
                let head = confirmed.unwrap_or_else(|| object.manifest().shared_head());
                // Whoever fetches chunks wants the object, whatever the client wanted beside it.
                let client = RequestDirectives::default();
                let request = FetchRequest { client, ..request.for_nobody() };
                let backup = Backup::new(inner.clone(), request, heals);
                let body = Source::Stored(Arc::new(StoredBody { object, backup }));
                FetchedObject { head, tier, lookup, body, parts: None }
            }
            Object::Growing(live) => {
                if request.can_continue_copy() {
                    inner.flights.lend_request(&request);
                }
                let head = confirmed.unwrap_or_else(|| live.head().clone());
                let lookup = if live.is_storing() { lookup } else { Lookup::NotStored };
                FetchedObject::new(head, tier, lookup, move |range| body::live(live.clone(), range))
            }
        }
    }
}
