//! The state that a flight's sources keep between its steps.

use std::ops::Range;

use parking_lot::Mutex;
use shoal_proto::{LeaseId, ObjectId};
use tokio::sync::OwnedMutexGuard;

use super::holders::SlowHolders;
use crate::directory::GrantedLease;
use crate::fetch::request::classified::ClassifiedResponse;

/// The state of a flight's exchange with the origin.
#[derive(Default)]
pub(crate) struct OriginState {
    /// The right to fill, while this node fills.
    pub(crate) lease: Option<GrantedLease>,
    /// The origin's response, if the origin was contacted before it was clear which node fills.
    /// Never locked: the mutex only makes the job `Sync`, which a streaming body is not.
    pub(super) response: Mutex<Option<ClassifiedResponse>>,
    /// The key's validation lock, held from before the origin request until its result is visible.
    pub(crate) validation_lock: Option<OwnedMutexGuard<()>>,
    /// The range that this node chose to request, as opposed to the client's.
    pub(crate) requested: Option<Range<u64>>,
}

/// The state of a flight's transfers from other nodes.
#[derive(Default)]
pub(crate) struct PeerState {
    pub(crate) stale_copy: StaleCopy,
    /// The object that the flight last tried to pull. The excluded holders lack only this object.
    pub(crate) pulled_object: Option<ObjectId>,
    pub(crate) slow_holders: SlowHolders,
    /// The key's owner was asked, and has no usable object.
    pub(crate) is_missing_at_owner: bool,
    /// The flight followed a fill without a client, and a client has since begun to read the
    /// object.
    pub(crate) gained_reader: bool,
    /// When the flight began, in Unix milliseconds.
    pub(crate) started_ms: u64,
    /// The lease of the first followed fill whose response was not shared or was outdated, and how
    /// many such fills this flight has followed.
    pub(crate) unshared_fill: Option<(LeaseId, u32)>,
}

/// A flight's progress in fetching a stale copy from other nodes.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum StaleCopy {
    /// The flight wants only fresh objects.
    #[default]
    Unwanted,
    /// The flight looks for a stale copy before it tries any other source.
    Wanted,
    /// The flight pulls a stale copy, which is stored but not served to the waiting requests.
    Arriving,
}
