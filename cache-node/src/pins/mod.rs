//! A *pin* keeps one version of an image, a model or a list of URLs in the cluster, so that clients get
//! it even if its origin fails or deletes it.
//!
//! # The life of a pin
//!
//! 1. **Build.** The node that receives the call expands the name into URLs ([`shoal_http::names`]), and
//!    fetches each ([`PinCapturer`]). It stores a *pinned response* per URL, under a key of
//!    its own, so that newer versions cannot replace it. Some URLs also get *metadata*, from which
//!    further responses are derived, such as the 404 of a file that a model lacks
//!    ([`shoal_http::pins`]).
//! 2. **Record.** The index stores the pin and the hashes of its objects ([`shoal_tier::pins`]). Every
//!    node keeps a *mirror* of all pins on its disk, because any node must know what is pinned when the
//!    origin fails, also without super-nodes.
//! 3. **Keep.** An object's *keepers* are the nodes that protect it from eviction. A keeper sends copies
//!    to the nodes that should have them, and releases its own only after they have confirmed theirs.
//! 4. **Serve.** If the origin fails, is late or has deleted the content, the read path finds the request
//!    in the mirror, checks that the client may read it, and gets the pinned response from a keeper
//!    (`read/src/capture.rs`).
//! 5. **Repair.** One node per pin, its *auditor*, counts the copies. It makes the keepers send
//!    missing copies, and fetches lost objects from the origin. If the index is lost, the newest
//!    mirror restores the pins.
//! 6. **End.** After an unpin, the keepers release the objects, which stay cached. A purge deletes them,
//!    and marks the pin as purged, so that a keeper that was absent does not serve it again.
//!
//! # Terms
//!
//! | term | meaning |
//! |---|---|
//! | row, page | the index has one row per pin, and lists the pin's objects in pages |
//! | serial | the random number of a row. A replacement has the id of the old pin, and a new serial |
//! | lookup key | the key by which a request finds its pinned response in the mirror |
//! | guest | a client without credentials |
//! | public, refused | guests could read all content at the build; the origin has refused a guest since |
//! | open | every client may read the pin, because it was created with the outage readers `anyone` |
//! | unserved | the pin has its objects, but its site was changed and no longer serves them |
//!
//! # Where the code is
//!
//! | folder under `cache-node/` | part |
//! |---|---|
//! | `http/src/pins/` | what is stored for a URL, and who may read it |
//! | `tier/src/pins/` | the rows in the index, the mirror, and the choice of keepers |
//! | `read/src/capture.rs`, `access/src/pins/` | capture and serve pinned responses |
//! | `src/pins/` | the calls and background tasks of a node; see [Files](#files) |
//!
//! # Decisions
//!
//! - Keepers confirm copies to each other, because the index lists holders late and does not know which
//!   copies are protected. That costs one query per page of objects and peer after the nodes change.
//! - Derived responses are equivalent to the origin's, but not identical.
//! - The super-node that commits a purge marks the pins, because an absent keeper cannot tell which
//!   purges it has missed. Super-nodes therefore keep the labels of pinned objects in memory.
//!
//! # Files
//!
//! | file | purpose |
//! |---|---|
//! | `mod` | the shared state; follows the index, and releases objects that have lost their pins |
//! | `calls` | the control calls |
//! | `history` | records those calls in the history |
//! | `versions` | compares pins with their upstreams |
//! | `build` | fetches the objects of a new pin |
//! | `place` | sends copies of the objects that this node keeps, and releases surplus ones |
//! | `service` | answers other keepers |
//! | `audit` | counts the copies of pins |
//! | `verify` | verifies and repairs this node's copies on disk |
//! | `replace` | replaces a pin by one of the same version |
//! | `refetch` | fetches what a pin has lost from its upstream |
//! | `site_changes` | finds the pins that a changed site no longer serves |
//! | `warnings` | warns of pins that no client may pull |
//! | `restore` | adds the pins of a lost index to its successor |
//! | `missed_purges` | learns of purges from other nodes while no super-node answers |
//! | `failure` | PURE: why a pin was not built |
//! | `quota` | PURE: whether a pin fits the nodes' shares of the quota |
//! | `candidates` | PURE: the nodes that may keep objects |
//! | `states` | PURE: the state of a pin |
//!
//! Invariants: the store's protection flags are the only evidence of what a node keeps. A node
//! releases an object only if the index has no pin of it, or other nodes have confirmed all copies.
//! No name is written to the log.

mod audit;
mod build;
mod calls;
mod candidates;
mod failure;
mod history;
mod missed_purges;
mod place;
mod quota;
mod refetch;
mod replace;
mod restore;
mod service;
mod site_changes;
mod states;
mod verify;
mod versions;
mod warnings;

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use shoal_http::names::{redact_message, redact_name};
use shoal_http::site::Sites;
use shoal_objects::Upkeep;
use shoal_proto::wire::v1::change_pin::Change;
use shoal_proto::wire::v1::{self, PinPhase, PinRow};
use shoal_proto::{ObjectId, ObjectKey, RpcError};
use shoal_swarm::Sealer;
use shoal_tier::pins::copies::{KeeperCandidate, ReleaseLedger};
use shoal_tier::pins::mirror::PinMirror;
use tokio::sync::Semaphore;

use self::build::BuildRegistration;
pub(crate) use self::calls::PinCalls;
use shoal_base::clock;
use shoal_base::metrics::PinMetrics;
use shoal_base::rpc::Channels;
use shoal_base::tasks::{Tasks, next_tick};
use shoal_read::PinCapturer;
use shoal_store::Store;
use shoal_tier::directory::Directory;

use self::candidates::KeeperCandidates;
use self::failure::PinBuildFailure;
use crate::admin::ControlError;
use crate::admin::pins::PinCounts;

/// Interval at which the keeper's tasks check for work.
const TICK: Duration = Duration::from_millis(250);
/// Most pins that one node builds at the same time; others wait.
const CONCURRENT_BUILDS_MAX: usize = 4;
/// Most pins that one node builds or has queued.
const BUILDS_MAX: usize = 32;
/// After saving the mirror, the keeper pauses for this multiple of the time that saving took.
const SAVE_PAUSE_FACTOR: u32 = 10;
/// Most characters of an error that the index keeps.
const FAILURE_CHARS_MAX: usize = 900;

/// An object in the store.
type StoredVersion = (ObjectKey, ObjectId);

/// The components of the node that the keeper uses.
pub(crate) struct PinKeeperSetup {
    pub(crate) directory: Arc<Directory>,
    pub(crate) store: Arc<Store>,
    pub(crate) capturer: PinCapturer,
    pub(crate) upkeep: Upkeep,
    pub(crate) channels: Channels,
    pub(crate) sealer: Sealer,
    /// The share of the store that pins may take.
    pub(crate) quota_percent: u8,
    /// `cluster.repair_after`.
    pub(crate) repair_after: Duration,
    pub(crate) metrics: PinMetrics,
}

/// The state that must change under one lock with the store's protection flags.
#[derive(Default)]
struct ProtectionState {
    ledger: ReleaseLedger,
    /// Per running build, the sizes of the objects that are protected but not yet in the index.
    captured: HashMap<u64, HashMap<ObjectKey, u64>>,
}

impl ProtectionState {
    fn is_captured(&self, key: &ObjectKey) -> bool {
        self.captured.values().any(|objects| objects.contains_key(key))
    }
}

/// A node's part in keeping pins.
pub(crate) struct PinKeeper {
    setup: PinKeeperSetup,
    capturer: PinCapturer,
    begun: Instant,
    candidates: Mutex<KeeperCandidates>,
    protection: tokio::sync::Mutex<ProtectionState>,
    /// Kept objects that must be placed again soon: they lack copies, or could not be released
    /// because this node confirmed its copy to a peer meanwhile.
    unplaced: Mutex<HashSet<StoredVersion>>,
    /// The serials of the pins that this process builds, including waiting ones.
    builds: Mutex<HashSet<u64>>,
    build_turns: Semaphore,
    /// A build has ended, and may have left protected objects without a pin.
    needs_release: AtomicBool,
    /// Copies have changed, so the next audit does not wait.
    needs_audit: AtomicBool,
    /// This node drains, and the last pass found every kept object on other nodes.
    is_handed_off: AtomicBool,
    /// Per pin that this node audits and has checked: whether its site no longer serves it.
    unserved: Mutex<HashMap<u64, bool>>,
    refusals: warnings::GuestRefusals,
    counts: Mutex<PinCounts>,
}

impl PinKeeper {
    /// Starts the keeper in `tasks`.
    pub(crate) fn start(setup: PinKeeperSetup, tasks: &Tasks) -> Arc<Self> {
        let keeper = Arc::new(Self {
            candidates: Mutex::new(KeeperCandidates::new(setup.repair_after)),
            capturer: setup.capturer.clone(),
            setup,
            begun: clock::monotonic(),
            protection: tokio::sync::Mutex::default(),
            unplaced: Mutex::default(),
            builds: Mutex::default(),
            build_turns: Semaphore::new(CONCURRENT_BUILDS_MAX),
            needs_release: AtomicBool::new(false),
            needs_audit: AtomicBool::new(false),
            is_handed_off: AtomicBool::new(false),
            unserved: Mutex::default(),
            refusals: warnings::GuestRefusals::default(),
            counts: Mutex::default(),
        });
        tasks.spawn_until_stopped("pins-follow", keeper.clone().follow_index());
        tasks.spawn_until_stopped("pins-place", keeper.clone().keep_placing());
        tasks.spawn_until_stopped("pins-audit", keeper.clone().keep_auditing());
        tasks.spawn_until_stopped("pins-verify", keeper.clone().keep_verifying());
        tasks.spawn_until_stopped("pins-mend", keeper.clone().keep_repairing());
        tasks.spawn_until_stopped("pins-save", keeper.clone().keep_saving());
        tasks.spawn_until_stopped("pins-restore", keeper.clone().keep_restoring());
        tasks.spawn_until_stopped("pins-purges", keeper.clone().keep_learning_purges());
        keeper
    }

    /// The number of the cluster's pins in each state; `None` without pins.
    pub(crate) fn counts(&self) -> Option<PinCounts> {
        Some(*self.counts.lock()).filter(|counts| *counts != PinCounts::default())
    }

    /// Whether a draining node can stop without reducing the copies of a pin, as far as the other
    /// nodes can take them, and without abandoning a build.
    pub(crate) fn is_handed_off(&self) -> bool {
        self.builds.lock().is_empty()
            && (!self.keeps_objects() || self.is_handed_off.load(Ordering::Relaxed))
    }

    fn keeps_objects(&self) -> bool {
        self.setup.store.protected_usage().1 > 0
    }

    fn is_draining(&self) -> bool {
        let directory = &self.setup.directory;
        directory.view().member(directory.node_id()).is_some_and(|me| me.draining)
    }

    fn list_candidates(&self) -> Vec<KeeperCandidate> {
        self.candidates.lock().update(clock::since(self.begun), &self.setup.directory.view())
    }

    /// Keeps the mirror, the metrics and the set of protected objects in line with the index.
    async fn follow_index(self: Arc<Self>) {
        let mut released_removals = None;
        let mut counted_fingerprint = 0;
        loop {
            next_tick(TICK).await;
            let directory = &self.setup.directory;
            if directory.has_session_lease()
                && let Err(error) = self.catch_up(&mut released_removals).await
            {
                tracing::debug!(%error, "the pins were not updated");
            }
            let fingerprint = directory.pins_fingerprint();
            if std::mem::replace(&mut counted_fingerprint, fingerprint) != fingerprint {
                *self.counts.lock() = directory.read_pins(|pins| states::count(pins.rows()));
                let is_uncounted = |it: &Arc<PinRow>| it.health == Some(states::UNCOUNTED);
                if directory.read_pins(|pins| pins.rows().iter().any(is_uncounted)) {
                    self.needs_audit.store(true, Ordering::Relaxed);
                }
            }
            self.export_metrics();
        }
    }

    /// Keeps the mirror on disk up to date, including refusals of guests that no super-node has
    /// received.
    async fn keep_saving(self: Arc<Self>) {
        let mut pause = TICK;
        let mut was_saved = true;
        loop {
            tokio::time::sleep(pause).await;
            let begun = clock::monotonic();
            let saved = self.setup.directory.save_pins().await;
            if let Some(error) = saved.as_ref().err()
                && was_saved
            {
                tracing::warn!(%error, "the list of pins was not saved");
            }
            pause = TICK.max(clock::since(begun) * SAVE_PAUSE_FACTOR);
            was_saved = saved.is_ok();
        }
    }

    async fn catch_up(&self, released_removals: &mut Option<u64>) -> Result<(), RpcError> {
        let directory = &self.setup.directory;
        if !(directory.has_pins() || directory.are_pins_outdated() || self.keeps_objects()) {
            return Ok(());
        }
        directory.report_guest_refusals().await?;
        if directory.are_pins_outdated() || !directory.read_pins(PinMirror::is_consistent) {
            directory.update_pins().await?;
        }
        directory.report_purged_pins().await?;
        let removals = Some(directory.read_pins(PinMirror::removals));
        if self.needs_release.swap(false, Ordering::Relaxed) || removals != *released_removals {
            *released_removals = if self.release_unpinned().await { removals } else { None };
        }
        for serial in self.find_own_abandoned_builds() {
            self.fail_build(serial, "the node that built the pin was interrupted".into()).await?;
        }
        Ok(())
    }

    /// Releases the objects that belong to no pin. Returns false if a retry is needed.
    async fn release_unpinned(&self) -> bool {
        let protection = self.protection.lock().await;
        let mut objects = self.setup.store.list_protected();
        let is_consistent = self.setup.directory.read_pins(|pins| {
            objects.retain(|(key, it)| pins.is_unpinned(key, *it) && !protection.is_captured(key));
            pins.is_consistent()
        });
        self.release(objects).await;
        is_consistent
    }

    /// The caller must hold the lock of `protection`.
    async fn release(&self, objects: Vec<StoredVersion>) {
        if !objects.is_empty()
            && let Err(error) = self.setup.store.unprotect(objects).await
        {
            tracing::warn!(%error, "the release of pinned objects was not stored");
        }
        self.export_metrics();
    }

    fn find_own_abandoned_builds(&self) -> Vec<u64> {
        let me = self.setup.directory.node_id();
        let mut serials: Vec<_> = self.setup.directory.read_pins(|pins| {
            let building = pins.rows().iter().filter(|it| it.phase() == PinPhase::Building);
            building.filter(|it| it.builder_node_id == me.0).map(|it| it.serial).collect()
        });
        // Read second, since a build is registered before it has a row.
        let builds = self.builds.lock();
        serials.retain(|serial| !builds.contains(serial));
        serials
    }

    /// Generates the serial of a new row, which this node is going to build.
    fn register_build(self: &Arc<Self>) -> Result<BuildRegistration, ControlError> {
        let serial = clock::random_u64()
            .map_err(|error| ControlError::unavailable(error.to_string(), "try again"))?;
        let mut builds = self.builds.lock();
        if builds.len() >= BUILDS_MAX {
            let message = format!("this node is building {BUILDS_MAX} pins");
            return Err(ControlError::unavailable(message, "wait, or call another node"));
        }
        builds.insert(serial);
        Ok(BuildRegistration { keeper: self.clone(), serial })
    }

    /// Returns the mirror's row with this serial.
    fn find_row(&self, serial: u64) -> Option<Arc<PinRow>> {
        self.setup.directory.read_pins(|pins| pins.rows().get(serial).cloned())
    }

    /// Ends a build with an error. Does nothing if the build has ended already.
    async fn fail_build(&self, serial: u64, failure: PinBuildFailure) -> Result<(), RpcError> {
        let message = redact_message(&failure.message).chars().take(FAILURE_CHARS_MAX).collect();
        let failure = v1::PinFailure { message, lacks_room: failure.lacks_room };
        let sealed = self.setup.sealer.seal_message(&sealing_key(serial), &failure)?;
        self.change(serial, 0, Change::Fail(sealed)).await.map(drop)
    }

    /// Changes a pin in the index; returns the reason if the index refuses.
    async fn change(
        &self,
        serial: u64,
        quota_bytes: u64,
        change: Change,
    ) -> Result<Option<String>, RpcError> {
        let change = v1::ChangePin { quota_bytes, serial, change: Some(change) };
        self.setup.directory.change_pin(change).await
    }

    fn export_metrics(&self) {
        let metrics = &self.setup.metrics;
        let counts = *self.counts.lock();
        for (gauge, value) in [
            (&metrics.building, counts.building),
            (&metrics.ready, counts.ready),
            (&metrics.degraded, counts.degraded),
            (&metrics.lost, counts.lost),
            (&metrics.purged, counts.purged),
            (&metrics.failed, counts.failed),
            (&metrics.bytes, self.setup.store.protected_usage().0),
            (&metrics.quota_bytes, self.quota_bytes()),
        ] {
            gauge.set(i64::try_from(value).unwrap_or(i64::MAX));
        }
    }
}

/// Decrypts a pin's id and name; they are empty if they were encrypted with another secret.
pub(crate) fn decrypt_description(sealer: &Sealer, pin_row: &PinRow) -> v1::PinDescription {
    sealer
        .open_message(&sealing_key(pin_row.serial), &pin_row.sealed_description)
        .unwrap_or_default()
}

/// Hides the tokens in the name of a pin.
pub(crate) fn redact_pin_name(sites: &Sites, pin_row: &PinRow, name: &str) -> String {
    match sites.get(&pin_row.site) {
        Some(site) => redact_name(name, &site.rights.credential_parameters),
        None => redact_name(name, &["*".to_owned()]),
    }
}

/// Binds a sealed description or error to its row.
fn sealing_key(serial: u64) -> ObjectKey {
    ObjectKey::new(blake3::derive_key("shoal.dev 2026-12 pin record v1", &serial.to_le_bytes()))
}
