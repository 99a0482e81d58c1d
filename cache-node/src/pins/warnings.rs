//! Warns of pins that have their copies, but that no client may pull.
//!
//! A node learns from its clients that an upstream refuses guests. But podman gives up at the token
//! server, and a pin may have no client for weeks. So a node that is asked for the state of pins also
//! probes a few of them as a guest, and all of them once a result has changed.
//!
//! Invariant: these probes only warn. If they stopped pins from serving guests, an upstream that
//! sends 401s for an hour would disable all its pins for the outage that follows.

use std::collections::HashSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures::{StreamExt, stream};
use parking_lot::Mutex;
use shoal_http::config::access::OutagePolicy;
use shoal_http::site::Site;
use shoal_proto::wire::v1::{PinPhase, PinRow};

use super::{PinCalls, decrypt_description};

/// The pause between two rounds of probes, and the longest time for probing all pins.
const ROUND_PAUSE: Duration = Duration::from_secs(60);
/// The number of pins that a round probes while nothing changes, which is also the most at a time.
const SAMPLE_PINS: usize = 4;
/// Longest wait for one probe.
const PROBE_WAIT: Duration = Duration::from_secs(2);

const REFUSED: &str = "the upstream refuses clients without credentials, so they cannot pull the \
                       pin; to serve them, pin with the outage readers `anyone`";
const PRIVATE: &str = "the content is private, so nobody can pull it in an outage; set the site's \
                       rights.unreachable to `allow`, or pin with the outage readers `anyone`";
const NO_OUTAGES: &str = "nobody can pull it in an outage, because the site's rights.unreachable is \
                          `refuse`; set it to `public`";

/// What this node's probes have found.
#[derive(Default)]
pub(super) struct GuestRefusals {
    /// The serials of the pins whose upstream refuses guests.
    serials: Mutex<HashSet<u64>>,
    /// Somebody has read the state of a pin since the last round.
    is_watched: AtomicBool,
}

impl GuestRefusals {
    /// Why clients cannot pull a pin, now or in an outage.
    pub(super) fn find_warning(&self, site: &Site, pin_row: &PinRow) -> Option<&'static str> {
        self.is_watched.store(true, Ordering::Relaxed);
        choose_warning(site, pin_row, self.serials.lock().contains(&pin_row.serial))
    }

    /// Records the result of a probe, and returns whether it is new.
    fn record(&self, serial: u64, is_refused: bool) -> bool {
        let mut serials = self.serials.lock();
        if is_refused { serials.insert(serial) } else { serials.remove(&serial) }
    }
}

/// PURE. Why clients cannot pull a pin. `is_refused` is the result of the last probe.
fn choose_warning(site: &Site, pin_row: &PinRow, is_refused: bool) -> Option<&'static str> {
    if pin_row.is_open || pin_row.phase() != PinPhase::Complete || !site.origin_authorizes() {
        return None;
    }
    match site.rights.unreachable {
        _ if is_refused => Some(REFUSED),
        OutagePolicy::Refuse | OutagePolicy::Public if !pin_row.is_public => Some(PRIVATE),
        OutagePolicy::Refuse => Some(NO_OUTAGES),
        OutagePolicy::Public | OutagePolicy::Allow => None,
    }
}

impl PinCalls {
    /// Probes the upstreams of public pins for as long as somebody reads their state from this node.
    pub(crate) async fn keep_probing_upstreams(self) {
        let refusals = &self.keeper.refusals;
        for round in 0..usize::MAX {
            tokio::time::sleep(ROUND_PAUSE).await;
            let mut rows = self.list_public_rows();
            let serials: HashSet<_> = rows.iter().map(|pin_row| pin_row.serial).collect();
            refusals.serials.lock().retain(|serial| serials.contains(serial));
            if !refusals.is_watched.swap(false, Ordering::Relaxed) || rows.is_empty() {
                continue;
            }
            let first = round * SAMPLE_PINS % rows.len();
            rows.rotate_left(first);
            let others = rows.split_off(SAMPLE_PINS.min(rows.len()));
            if self.probe_all(rows).await {
                let _ = tokio::time::timeout(ROUND_PAUSE, self.probe_all(others)).await;
            }
        }
    }

    /// Probes the pins with these ids, and those that have a warning from an earlier probe.
    pub(super) async fn probe_now(&self, ids: &HashSet<String>) {
        let refused = self.keeper.refusals.serials.lock().clone();
        let mut rows = self.list_public_rows();
        rows.retain(|pin_row| {
            refused.contains(&pin_row.serial)
                || ids.contains(&decrypt_description(&self.keeper.setup.sealer, pin_row).id)
        });
        let _ = tokio::time::timeout(PROBE_WAIT, self.probe_all(rows)).await;
    }

    fn list_public_rows(&self) -> Vec<Arc<PinRow>> {
        self.content.directory.read_pins(|pins| {
            pins.rows().iter().filter(|it| it.is_public && !it.is_open).cloned().collect()
        })
    }

    /// Returns whether any result has changed.
    async fn probe_all(&self, rows: Vec<Arc<PinRow>>) -> bool {
        let probes: Vec<_> = rows.into_iter().map(|pin_row| self.probe(pin_row)).collect();
        let changes: Vec<_> = stream::iter(probes).buffer_unordered(SAMPLE_PINS).collect().await;
        changes.contains(&Some(true))
    }

    /// Returns whether the result has changed; `None` if there is none.
    async fn probe(&self, pin_row: Arc<PinRow>) -> Option<bool> {
        let pin = decrypt_description(&self.keeper.setup.sealer, &pin_row);
        // Only images and models have a first URL that every client requests.
        if pin.resolved.is_empty() {
            return None;
        }
        let url = self.prepare_expander(&pin_row, &pin)?.first_url()?.clone();
        url.check_allowed().ok()?;
        let probe = Box::pin(self.content.client.refuses_guests(&url));
        let is_refused = tokio::time::timeout(PROBE_WAIT, probe).await.ok()??;
        Some(self.keeper.refusals.record(pin_row.serial, is_refused))
    }
}
