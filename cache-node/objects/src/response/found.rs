//! The result of a lookup: a stored or growing object, or an origin response for a single request.

use std::ops::Range;
use std::sync::Arc;

use http::Method;
use shoal_base::clock;
use shoal_base::metrics::ResponseSource;
use shoal_http::caching::conditional::{Preconditions, preconditions, range_applies};
use shoal_http::caching::{parts, serve};
use shoal_message::OriginResponse;
use shoal_proto::{Freshness, Manifest, ObjectHead};
use shoal_store::StoredObject;
use shoal_swarm::{Live, LiveEnd, Loan};

use crate::gate::readable::Readable;
use crate::request::attempt::Attempt;
use crate::request::error::{FetchError, Result};
use crate::request::want::Lookup;

/// The result of a lookup for one request.
pub(crate) enum LookupResult {
    /// A cached object.
    Object(Readable),
    /// The origin's response, which passes through.
    Origin(OriginResponse),
}

/// An object that can serve requests.
#[derive(Clone)]
pub(crate) struct FoundObject {
    pub(crate) object: ObjectState,
    /// Where it comes from.
    pub(crate) tier: ResponseSource,
    /// How it was found.
    pub(crate) lookup: Lookup,
    /// A revalidated or composed head, which replaces the object's own for one request.
    pub(crate) confirmed: Option<Arc<ObjectHead>>,
}

/// Where an object's body is.
#[derive(Clone)]
pub(crate) enum ObjectState {
    Stored(Arc<StoredObject>),
    Growing(Arc<Live>),
    Lent(Arc<Loan>),
}

impl FoundObject {
    /// An object of this node's store.
    pub(crate) fn stored(object: Arc<StoredObject>, lookup: Lookup) -> Self {
        let tier = object.tier();
        Self { object: ObjectState::Stored(object), tier, lookup, confirmed: None }
    }

    /// An object that has just been stored, and came from `tier`.
    pub(crate) fn fetched_from(
        tier: ResponseSource,
        object: Arc<StoredObject>,
        lookup: Lookup,
    ) -> Self {
        Self { tier, ..Self::stored(object, lookup) }
    }

    /// An object that is still being fetched from `tier`.
    pub(crate) fn growing_from(tier: ResponseSource, live: Arc<Live>, lookup: Lookup) -> Self {
        Self { object: ObjectState::Growing(live), tier, lookup, confirmed: None }
    }

    /// An object that is read from its holder without being stored.
    pub(crate) fn lent(loan: Loan) -> Self {
        let object = ObjectState::Lent(Arc::new(loan));
        Self { object, tier: ResponseSource::Peer, lookup: Lookup::Lent, confirmed: None }
    }

    pub(crate) fn is_lent(&self) -> bool {
        matches!(self.object, ObjectState::Lent(_))
    }

    /// Marks the object as revalidated. `head`, if given, applies to this request only.
    pub(crate) fn confirmed(self, head: Option<ObjectHead>) -> Self {
        Self { lookup: Lookup::Revalidated, confirmed: head.map(Arc::new), ..self }
    }

    /// A stored body with a newer manifest, which the store could not write.
    pub(crate) fn renewed(object: Arc<StoredObject>, manifest: &Manifest) -> Self {
        Self {
            confirmed: Some(manifest.shared_head()),
            ..Self::stored(object, Lookup::Revalidated)
        }
    }

    /// The same object with the freshness that the site's current settings give it.
    pub(crate) fn with_freshness(self, freshness: Freshness) -> Self {
        if freshness == self.head().freshness {
            return self;
        }
        Self { confirmed: Some(Arc::new(ObjectHead { freshness, ..self.head().clone() })), ..self }
    }

    /// The object's head.
    pub(crate) fn head(&self) -> &ObjectHead {
        match (&self.confirmed, &self.object) {
            (Some(head), _) => head,
            (None, ObjectState::Stored(object)) => object.manifest().head(),
            (None, ObjectState::Growing(live)) => live.head(),
            (None, ObjectState::Lent(loan)) => loan.manifest.head(),
        }
    }

    /// Returns the object if it is still growing.
    pub(crate) fn growing(&self) -> Option<&Arc<Live>> {
        match &self.object {
            ObjectState::Growing(live) => Some(live),
            ObjectState::Stored(_) | ObjectState::Lent(_) => None,
        }
    }

    /// Whether this is the outline of an object that is stored in parts.
    pub(crate) fn is_outline(&self) -> bool {
        parts::total(self.head()).is_some()
    }

    /// Whether the origin has sent it for this very request. A fill that was already running may be from
    /// an earlier response.
    pub(crate) fn is_own_response(&self) -> bool {
        self.tier == ResponseSource::Origin && self.lookup == Lookup::Miss
    }

    /// Whether it is served although it is stale.
    pub(crate) fn is_stale(&self) -> bool {
        matches!(self.lookup, Lookup::Stale(_))
    }

    /// Whether the object may serve requests other than the one it was fetched for; see
    /// [`serve::may_answer_other_request`] for `waited`. An object that is served stale may serve
    /// all of them.
    pub(crate) fn may_serve_other_requests(&self, waited: bool) -> bool {
        self.is_stale() || serve::may_answer_other_request(self.head(), waited, clock::unix_ms())
    }

    /// The chunks of these ranges that a stored object lacks on this node.
    pub(crate) fn missing_chunks(&self, ranges: &[Range<u64>]) -> Vec<u32> {
        let ObjectState::Stored(object) = &self.object else { return Vec::new() };
        let size = u64::from(object.manifest().head().chunk_size);
        let chunks = ranges.iter().flat_map(|range| range.start / size..range.end.div_ceil(size));
        let chunks = chunks.filter_map(|chunk| u32::try_from(chunk).ok());
        chunks.filter(|chunk| !object.has_chunk(*chunk)).collect()
    }

    /// The chunks from the first one that the response needs and a stored object lacks, to the end of
    /// that range. `None` also if no other response could replace this one.
    pub(crate) fn find_gap(&self, request: &Attempt) -> Option<Range<u32>> {
        let ObjectState::Stored(object) = &self.object else { return None };
        let head = self.head();
        let length = object.manifest().length();
        if object.is_whole()
            || request.method != Method::GET
            || request.client.only_if_cached
            || request.has_signed_conditions()
            || request.origin_confirmed_other_version(head)
            || preconditions(&request.conditions, head) != Preconditions::Hold
        {
            return None;
        }
        let is_ranged = range_applies(&request.conditions, head);
        let ranges = if is_ranged { request.ranges(length) } else { vec![0..length; 1] };
        let size = u64::from(head.chunk_size);
        ranges.into_iter().find_map(|range| {
            let start = (range.start / size) as u32;
            let end = range.end.div_ceil(size) as u32;
            (start..end).find(|chunk| !object.has_chunk(*chunk)).map(|first| first..end)
        })
    }

    /// The object if it is stored.
    pub(crate) fn to_stored(&self) -> Option<Arc<StoredObject>> {
        match &self.object {
            ObjectState::Stored(object) => Some(Arc::clone(object)),
            ObjectState::Growing(_) | ObjectState::Lent(_) => None,
        }
    }

    /// Waits until the object is stored, and returns it.
    pub(crate) async fn wait_until_stored(&self) -> Result<Arc<StoredObject>> {
        let live = match &self.object {
            ObjectState::Stored(object) => return Ok(Arc::clone(object)),
            ObjectState::Growing(live) => live,
            ObjectState::Lent(_) => return Err(FetchError::NoCopy),
        };
        let mut watched = live.watch();
        let ended = watched.wait_for(|progress| progress.end.is_some()).await;
        match ended.ok().and_then(|progress| progress.end.clone()) {
            Some(LiveEnd::Done(stored)) => Ok(stored),
            Some(LiveEnd::Passed(_) | LiveEnd::Failed(_)) | None => Err(FetchError::Closed),
        }
    }
}
