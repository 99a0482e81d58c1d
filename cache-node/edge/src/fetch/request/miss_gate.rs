//! Lets the edge refuse a client's request at the moment that it stops being a local hit.
//!
//! Invariants: a request pays at most once, however many parts, probes and variants it needs. Only
//! the client's own request is refused, never a flight that others wait for. A body that has begun is
//! never refused.

use std::fmt;

use parking_lot::Mutex;

use super::types::{FetchError, FetchRequest, Result};

/// What has happened at a [`MissGate`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum MissCharge {
    /// The request has needed only this node's store.
    Unused,
    Paid,
    Refused,
    /// The request may proceed without paying.
    Free,
}

/// Decides once whether a request may go beyond this node's store.
pub(crate) struct MissGate {
    charge: Mutex<MissCharge>,
    pay: Box<dyn Fn() -> MissCharge + Send + Sync>,
}

impl fmt::Debug for MissGate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("MissGate(..)")
    }
}

impl MissGate {
    /// `pay` is called at the request's first miss.
    pub(crate) fn new(pay: impl Fn() -> MissCharge + Send + Sync + 'static) -> Self {
        Self { charge: Mutex::new(MissCharge::Unused), pay: Box::new(pay) }
    }

    /// Opens the gate for the response's body, and returns what has happened so far.
    pub(crate) fn open(&self) -> MissCharge {
        std::mem::replace(&mut *self.charge.lock(), MissCharge::Free)
    }
}

impl FetchRequest {
    /// Call this before the request causes work for peers or the origin.
    ///
    /// # Errors
    /// [`FetchError::NotCached`] if the client has exceeded its limit for misses.
    pub(crate) fn charge_miss(&self) -> Result<()> {
        let Some(gate) = &self.miss_gate else { return Ok(()) };
        let mut charge = gate.charge.lock();
        if *charge == MissCharge::Unused {
            *charge = (gate.pay)();
        }
        if *charge == MissCharge::Refused { Err(FetchError::NotCached) } else { Ok(()) }
    }
}
