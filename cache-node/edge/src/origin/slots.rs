//! The limit of one node for its requests to one site's origin: `budget.node_requests`.
//!
//! Invariants: a request needs a place only until its response head has arrived, so event streams and
//! slow downloads never block other requests. [`OPEN_MAX`] bounds all requests, including those bodies.
//! This module must not know what is requested.

use std::collections::HashMap;
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use super::{OriginClient, OriginError, OriginLimit, Result};
use crate::policy::site::Site;

/// Most open requests of a site: the default number of an edge's connections.
const OPEN_MAX: usize = 16_384;

/// The places of all sites, by their labels.
pub(super) type Slots = Mutex<HashMap<String, SiteSlots>>;

/// The places of one site.
#[derive(Clone)]
pub(super) struct SiteSlots {
    /// The setting for which `awaiting_head` was created.
    limit: u64,
    awaiting_head: Arc<Semaphore>,
    open: Arc<Semaphore>,
}

/// A request's place, until it is dropped.
pub(super) struct Slot {
    awaiting_head: Option<OwnedSemaphorePermit>,
    _open: OwnedSemaphorePermit,
}

impl Slot {
    /// Frees the place for the next request, because the response head has arrived.
    pub(super) fn release_place(&mut self) {
        self.awaiting_head = None;
    }
}

impl OriginClient {
    /// Waits for a place, for at most the site's `first_byte_timeout`.
    pub(super) async fn slot(&self, site: &Site) -> Result<Slot> {
        let SiteSlots { awaiting_head, open, .. } = self.site_slots(site);
        let acquire = async {
            let _open = open.acquire_owned().await.ok()?;
            Some(Slot { awaiting_head: Some(awaiting_head.acquire_owned().await.ok()?), _open })
        };
        let slot = tokio::time::timeout(site.first_byte_timeout, acquire).await;
        slot.ok().flatten().ok_or_else(|| self.refuse(OriginLimit::Node, 0))
    }

    fn site_slots(&self, site: &Site) -> SiteSlots {
        let limit = site.budget.node_limit();
        let semaphore = |places| Arc::new(Semaphore::new(places));
        let mut all = self.slots.lock();
        let slots = all.entry(site.label().to_owned()).or_insert_with(|| SiteSlots {
            limit,
            awaiting_head: semaphore(limit as usize),
            open: semaphore(OPEN_MAX),
        });
        if slots.limit != limit {
            // Running requests finish under the old limit.
            (slots.limit, slots.awaiting_head) = (limit, semaphore(limit as usize));
        }
        slots.clone()
    }

    /// Counts a request that `limit` keeps from being sent, and returns its error.
    pub(super) fn refuse(&self, limit: OriginLimit, retry_ms: u64) -> OriginError {
        match limit {
            OriginLimit::Node => self.metrics.limited_by_node.inc(),
            OriginLimit::Budget => self.metrics.limited_by_budget.inc(),
            OriginLimit::Pause => self.metrics.limited_by_pause.inc(),
            OriginLimit::Abandoned => {}
        }
        OriginError::Limited { limit, retry_after_s: retry_ms.div_ceil(1_000).max(1) }
    }
}
