//! A node's one budget for the memory of its transfers, including the buffers of their sockets.
//!
//! A connection, a request and a fetch each take a *share* before they begin. A share suffices to
//! move a body in pieces of [`PIECE_BYTES_MIN`], while the rest of it waits on disk or at its sender.
//! Whatever only makes a transfer faster, such as a whole chunk or a long queue in a socket, is
//! *extra*: a transfer asks for it each time, never waits for it, and works without it.
//!
//! | module | purpose |
//! |---|---|
//! | `rules` | PURE: what is granted, by how full the budget is |
//! | [`sizes`] | PURE: the budget that follows from a memory limit, and the size of each share |
//! | `pace` | PURE: how fast a transfer moves |
//! | `handover` | counts and limits the pieces that wait in a connection |
//!
//! Invariants: memory is counted until its [`MemoryShare`] is dropped. Every wait is bounded in time, and
//! waiting requests are counted too.
//!
//! Decided: a release wakes nobody, so that it costs one atomic operation. The first waiter of each
//! queue checks the budget periodically instead. Threads that check at the same time may each get
//! the last share.

mod handover;
mod pace;
mod rules;
pub mod sizes;

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

pub use self::handover::Handover;
pub use self::pace::TransferPace;
pub use self::rules::MemoryLevel;
pub use self::sizes::PIECE_BYTES_MIN;
use crate::read_mostly::ReadMostly;

/// Longest wait of a request or a fetch for its share.
const ADMISSION_WAIT_MAX: Duration = Duration::from_secs(1);
/// Longest wait of a response that has begun, and would be aborted.
const CONTINUATION_WAIT_MAX: Duration = Duration::from_secs(30);
/// How often a waiter checks the budget.
const CHECK_INTERVAL: Duration = Duration::from_millis(10);
/// The capacity of a budget without a limit. The rules can multiply it without an overflow.
const UNLIMITED_BYTES: u64 = 1 << 56;

named! {
    /// What memory is held for.
    pub enum MemoryUse {
        /// The shares of client connections.
        Connections = "connections",
        /// The shares of requests, including those that wait.
        Requests = "requests",
        /// The shares of flights, and of transfers from origins and peers.
        Fetches = "fetches",
        /// Extras that their transfer has earned by its pace, or that have a limit of their own.
        Buffers = "buffers",
        /// Extras of transfers that may be slow, and so may keep them for long.
        Spare = "spare",
    }
}

/// The budget. Clones share it. It has no limit until [`MemoryBudget::set_capacity`] is called.
#[derive(Clone, Debug)]
pub struct MemoryBudget(Arc<BudgetCounters>);

#[derive(Debug, Default)]
struct BudgetCounters {
    capacity_bytes: AtomicU64,
    held_bytes: [AtomicU64; MemoryUse::ALL.len()],
    /// All chunks in memory. Those beyond `cached_bytes` count as [`MemoryUse::Spare`].
    chunk_bytes: AtomicU64,
    cached_bytes: AtomicU64,
    sites: ReadMostly<HashMap<String, Arc<SiteMemory>>>,
    /// The queue of [`MemoryBudget::admit_continuation`].
    continuations: tokio::sync::Mutex<()>,
}

/// The shares of one site, and a queue for each mark, so that nothing waits behind a lower one.
#[derive(Debug, Default)]
struct SiteMemory {
    held_bytes: AtomicU64,
    requests: tokio::sync::Mutex<()>,
    misses: tokio::sync::Mutex<()>,
    fetches: tokio::sync::Mutex<()>,
}

/// Bytes of the budget, which return to it on drop.
#[derive(Debug)]
#[must_use]
pub struct MemoryShare {
    budget: MemoryBudget,
    /// `None` for a chunk.
    purpose: Option<MemoryUse>,
    site: Option<Arc<SiteMemory>>,
    bytes: u64,
}

impl Default for MemoryBudget {
    fn default() -> Self {
        let capacity_bytes = AtomicU64::new(UNLIMITED_BYTES);
        Self(Arc::new(BudgetCounters { capacity_bytes, ..BudgetCounters::default() }))
    }
}

impl MemoryBudget {
    /// Changes the capacity. Running transfers keep what they hold.
    pub fn set_capacity(&self, bytes: u64) {
        self.0.capacity_bytes.store(bytes.min(UNLIMITED_BYTES), Ordering::Relaxed);
    }

    /// The size of the budget.
    pub fn capacity_bytes(&self) -> u64 {
        self.0.capacity_bytes.load(Ordering::Relaxed)
    }

    /// Records that the memory cache has grown or shrunk. Its chunks are not part of the budget.
    pub fn change_cached_bytes(&self, bytes: i64) {
        self.0.cached_bytes.fetch_add(bytes.cast_unsigned(), Ordering::Relaxed);
    }

    /// The bytes of all chunks in memory, whether cached or not.
    pub fn chunk_bytes(&self) -> u64 {
        self.0.chunk_bytes.load(Ordering::Relaxed)
    }

    /// The bytes that are held for one purpose.
    pub fn held_bytes(&self, purpose: MemoryUse) -> u64 {
        let load = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
        let held_bytes = load(&self.0.held_bytes[purpose as usize]);
        if purpose != MemoryUse::Spare {
            return held_bytes;
        }
        held_bytes + self.chunk_bytes().saturating_sub(load(&self.0.cached_bytes))
    }

    /// How full the budget is now.
    pub fn level(&self) -> MemoryLevel {
        MemoryLevel {
            capacity_bytes: self.capacity_bytes(),
            held_bytes: MemoryUse::ALL.into_iter().map(|purpose| self.held_bytes(purpose)).sum(),
            spare_bytes: self.held_bytes(MemoryUse::Spare),
        }
    }

    /// Counts memory that is in use already, or that the caller has found room for.
    pub fn charge(&self, purpose: MemoryUse, bytes: u64) -> MemoryShare {
        self.create_share(Some(purpose), None, bytes)
    }

    /// Like [`MemoryBudget::charge`], on the account of a site.
    pub fn charge_site(&self, purpose: MemoryUse, site: &str, bytes: u64) -> MemoryShare {
        self.create_share(Some(purpose), Some(self.find_site(site)), bytes)
    }

    /// Counts a chunk, which may be in the memory cache.
    pub fn charge_chunk(&self, bytes: u64) -> MemoryShare {
        self.create_share(None, None, bytes)
    }

    /// Counts an extra that is in use already. `paced_bytes` is from [`TransferPace::bytes`].
    pub fn charge_extra(&self, bytes: u64, paced_bytes: u64) -> MemoryShare {
        self.charge(if bytes <= paced_bytes { MemoryUse::Buffers } else { MemoryUse::Spare }, bytes)
    }

    /// Takes an extra, if a transfer with this pace may have it now.
    pub fn try_extra(&self, bytes: u64, paced_bytes: u64) -> Option<MemoryShare> {
        self.allows_extra(bytes, paced_bytes).then(|| self.charge_extra(bytes, paced_bytes))
    }

    /// Whether a transfer with this pace may hold a piece of this size now.
    pub fn allows_extra(&self, bytes: u64, paced_bytes: u64) -> bool {
        bytes <= PIECE_BYTES_MIN as u64 || bytes <= self.level().piece_bytes(paced_bytes) as u64
    }

    /// Takes the share of a site's request or fetch. Waits briefly for it; `None` is a refusal.
    pub async fn admit(&self, purpose: MemoryUse, site: &str, bytes: u64) -> Option<MemoryShare> {
        let site = self.find_site(site);
        let site_bytes = || site.held_bytes.load(Ordering::Relaxed);
        let fits = || self.level().admits(purpose, site_bytes(), bytes);
        if !fits() {
            // A fetch belongs to a request that has its share already.
            if purpose == MemoryUse::Requests && !self.level().may_wait(site_bytes()) {
                return None;
            }
            let _waiting = self.charge(MemoryUse::Requests, sizes::WAITING_BYTES);
            let queue = if purpose == MemoryUse::Fetches { &site.fetches } else { &site.requests };
            Box::pin(wait_in_queue(queue, ADMISSION_WAIT_MAX, fits)).await?;
        }
        Some(self.create_share(Some(purpose), Some(site), bytes))
    }

    /// Waits briefly until a request that has its share may start a flight; false is a refusal.
    pub async fn admit_miss(&self, site: &str) -> bool {
        if self.level().admits_miss(u64::MAX) {
            return true;
        }
        let site = self.find_site(site);
        let fits = || self.level().admits_miss(site.held_bytes.load(Ordering::Relaxed));
        fits() || Box::pin(wait_in_queue(&site.misses, ADMISSION_WAIT_MAX, fits)).await.is_some()
    }

    /// Takes a share without which a running response cannot continue. It has precedence over new
    /// requests, and waits longer.
    pub async fn admit_continuation(&self, bytes: u64) -> Option<MemoryShare> {
        let fits = || self.level().admits_continuation(bytes);
        if !fits() {
            Box::pin(wait_in_queue(&self.0.continuations, CONTINUATION_WAIT_MAX, fits)).await?;
        }
        Some(self.charge(MemoryUse::Fetches, bytes))
    }

    /// Waits until a further connection fits. Its client waits in the listener's bounded backlog.
    pub async fn wait_to_accept(&self) {
        while !self.level().accepts_connections() {
            tokio::time::sleep(CHECK_INTERVAL).await;
        }
    }

    fn find_site(&self, name: &str) -> Arc<SiteMemory> {
        if let Some(site) = self.0.sites.read(|sites| sites.get(name).cloned()) {
            return site;
        }
        self.0.sites.write(|sites| {
            if sites.len() >= shoal_proto::limits::SITES_MAX {
                sites.retain(|_, site| Arc::strong_count(site) > 1);
            }
            Arc::clone(sites.entry(name.to_owned()).or_default())
        })
    }

    fn create_share(
        &self,
        purpose: Option<MemoryUse>,
        site: Option<Arc<SiteMemory>>,
        bytes: u64,
    ) -> MemoryShare {
        let mut share = MemoryShare { budget: self.clone(), purpose, site, bytes: 0 };
        share.resize(bytes);
        share
    }
}

/// Waits for the first place in `queue`, and then until `fits`; `None` after `limit`.
async fn wait_in_queue(
    queue: &tokio::sync::Mutex<()>,
    limit: Duration,
    fits: impl Fn() -> bool,
) -> Option<()> {
    let wait = async {
        let _first = queue.lock().await;
        while !fits() {
            tokio::time::sleep(CHECK_INTERVAL).await;
        }
    };
    tokio::time::timeout(limit, wait).await.ok()
}

impl MemoryShare {
    /// The size of the share.
    pub fn bytes(&self) -> u64 {
        self.bytes
    }

    /// The budget that it is a part of.
    pub fn budget(&self) -> &MemoryBudget {
        &self.budget
    }

    /// Changes the size, whether or not the budget has room.
    pub fn resize(&mut self, bytes: u64) {
        // An addition that wraps around is a subtraction.
        let change = bytes.wrapping_sub(std::mem::replace(&mut self.bytes, bytes));
        if change == 0 {
            return;
        }
        let counters = &self.budget.0;
        let counter =
            self.purpose.map_or(&counters.chunk_bytes, |it| &counters.held_bytes[it as usize]);
        counter.fetch_add(change, Ordering::Relaxed);
        if let Some(site) = &self.site {
            site.held_bytes.fetch_add(change, Ordering::Relaxed);
        }
    }
}

impl Drop for MemoryShare {
    fn drop(&mut self) {
        self.resize(0);
    }
}

#[cfg(test)]
mod tests;
