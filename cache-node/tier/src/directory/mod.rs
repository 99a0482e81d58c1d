//! A node's client of the tier: members, fences, sites, the holders and fillers of keys, and what
//! this node holds. It knows the tier only through its RPCs.
//!
//! | file | purpose |
//! |---|---|
//! | `mod` | who has a key, and who fills it |
//! | `session` | heartbeats up; view, fences, sites and the session lease down |
//! | `sites` | reads and changes the cluster's sites |
//! | `purge` | requests purges, and applies them here |
//! | `budget` | requests shares of origin budgets |
//! | `homes` | calls to a key's home and past it |
//! | `leases` | keeps held fill leases alive at two homes |
//! | `followed` | which tier this node follows, on disk |
//! | `announce`, `others` | reports what this node holds; finds out what others hold |
//! | `tierless` | home nodes, while no super-node answers |
//! | `types` | requests and answers |
//! | `owed` | PURE: changes that the tier must receive once it answers again |

mod announce;
mod budget;
mod followed;
mod homes;
mod leases;
mod others;
mod owed;
mod purge;
mod session;
mod sites;
#[cfg(test)]
mod tests;
mod tierless;
mod types;

use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::{Duration, Instant};

use parking_lot::{Mutex, RwLock};
use shoal_proto::limits::{RPC_DEADLINE_MS, VERIFY_DEADLINE_MS, WRITE_DEADLINE_MS};
use shoal_proto::wire::v1;
use shoal_proto::wire::v1::home_client::HomeClient;
use shoal_proto::{Manifest, ManifestId, NodeId, ObjectKey, RpcError};
use tokio::sync::{mpsc, watch};

pub use announce::{Change, Held};
pub use followed::Followed;
pub use others::{OTHERS_OBJECTS_MAX, Others, PartHolder};
pub use owed::{Debt, Part, Url};
pub use tierless::HomeService;
pub use types::{
    Acquired, DirectoryConfig, Giver, HeldHere, Known, Lease, Local, Secret, SitesHere,
};

use homes::{Avoided, Deadline, Index};
use types::index_head;
pub(crate) use types::read_answer;

pub use crate::fences::table::{FenceTable, Pass};
pub use crate::fences::{Fenced, Matcher, Verdict};
use crate::membership::changes::ViewChanges;
use crate::membership::{ClusterView, Member};
use crate::metrics::DirectoryMetrics;
use crate::rpc::Channels;
use crate::tasks::Tasks;
use crate::{clock, ms};

/// How long a node without a session lease waits for a super-node before it continues without the
/// tier, in milliseconds.
const ALONE_AFTER_MS: u64 = 500;
/// Between two checks of the lease meanwhile, in milliseconds.
const LOOK_EVERY_MS: u64 = 25;

/// A node's client of the tier.
pub struct Directory {
    config: DirectoryConfig,
    local: Local,
    channels: Channels,
    metrics: DirectoryMetrics,
    view: watch::Sender<ClusterView>,
    changes_known: Mutex<ViewChanges>,
    /// The voters of the view. Each request needs them, and there may be thousands of members.
    voters: RwLock<Arc<[Member]>>,
    fences: RwLock<FenceTable>,
    /// The position up to which every fence is known.
    fenced: watch::Sender<u64>,
    /// When the session lease expires, or expired.
    lease_until: RwLock<Instant>,
    /// A super-node has accepted a session of this node.
    welcomed: watch::Sender<bool>,
    /// Why a super-node refuses this node; empty while none does.
    refused: watch::Sender<String>,
    /// How often this node was asked to announce everything that it holds.
    inventories: watch::Sender<u64>,
    /// The revision of the sites that were last applied completely; 0 before the first.
    sites_revision: AtomicU64,
    /// The id of the last session; 0 before the first.
    last_session_id: AtomicU64,
    /// This node is about to leave.
    draining: watch::Sender<bool>,
    changes: mpsc::Sender<Change>,
    owed: Mutex<owed::Owed>,
    held: leases::HeldLeases,
    /// Super-nodes that failed a moment ago.
    avoided: Avoided,
    home: tierless::HomeNode,
}

impl Directory {
    /// Starts the client, which finds the tier in the background.
    pub fn start(
        config: DirectoryConfig,
        channels: &Channels,
        tasks: &Tasks,
        metrics: DirectoryMetrics,
        local: Local,
    ) -> Arc<Self> {
        let (directory, changes) = Self::new(config, channels.clone(), metrics, local);
        let directory = Arc::new(directory);
        tasks.spawn_until_stopped("directory-session", directory.clone().keep_session());
        tasks.spawn_until_stopped("directory-leases", directory.clone().renew_leases());
        tasks.spawn_until_stopped("directory-announce", directory.clone().send_changes(changes));
        tasks.spawn_until_stopped("home-nodes", directory.clone().renew_at_home_nodes());
        directory
    }

    fn new(
        config: DirectoryConfig,
        channels: Channels,
        metrics: DirectoryMetrics,
        local: Local,
    ) -> (Self, mpsc::Receiver<Change>) {
        let position = config.fence_position;
        let mut fences = FenceTable::after_pass(position);
        fences.begin_tier(config.followed.get().map_or(0, |tier| tier.begins_at()));
        let (changes, queue) = mpsc::channel(announce::QUEUE_MAX);
        let directory = Self {
            channels,
            metrics,
            view: watch::Sender::default(),
            changes_known: Mutex::default(),
            voters: RwLock::default(),
            fences: RwLock::new(fences),
            fenced: watch::Sender::new(position),
            lease_until: RwLock::new(clock::monotonic()),
            welcomed: watch::Sender::default(),
            refused: watch::Sender::default(),
            inventories: watch::Sender::new(1),
            sites_revision: local.sites.revision.into(),
            last_session_id: AtomicU64::new(0),
            draining: watch::Sender::default(),
            changes,
            owed: Mutex::default(),
            held: Default::default(),
            avoided: Avoided::default(),
            home: tierless::HomeNode::new(),
            config,
            local,
        };
        (directory, queue)
    }

    /// Reports with the next heartbeat whether this node is about to leave.
    pub fn set_draining(&self, draining: bool) {
        self.draining.send_replace(draining);
    }

    /// This node's id.
    pub fn node_id(&self) -> NodeId {
        NodeId(self.config.me.node_id)
    }

    /// The last known view.
    pub fn view(&self) -> ClusterView {
        self.view.borrow().clone()
    }

    /// The view, as it changes.
    pub fn watch_view(&self) -> watch::Receiver<ClusterView> {
        self.view.subscribe()
    }

    /// Waits until a super-node has accepted a session of this node.
    pub async fn welcomed(&self) {
        // The sender exists as long as this directory.
        let _ = self.welcomed.subscribe().wait_for(|welcomed| *welcomed).await;
    }

    /// The reason why a super-node refuses this node; empty if none does.
    pub fn refusals(&self) -> watch::Receiver<String> {
        self.refused.subscribe()
    }

    /// Changes whenever this node must announce everything that it holds. This includes the start,
    /// since a restart may have lost the newest objects.
    pub fn inventories(&self) -> watch::Receiver<u64> {
        self.inventories.subscribe()
    }

    /// Whether this node has a session lease. Without it, nothing is fresh.
    pub fn session_holds(&self) -> bool {
        let holds = !self.lease_left().is_zero();
        self.metrics.session.set(i64::from(holds));
        holds
    }

    fn lease_left(&self) -> Duration {
        self.lease_until.read().saturating_duration_since(clock::monotonic())
    }

    /// Whether this node must work without the tier: its session lease has expired and was not
    /// renewed within a moment. It must then validate everything that it serves.
    pub async fn is_tierless(&self) -> bool {
        while !self.session_holds() {
            let alone_at = *self.lease_until.read() + ms(ALONE_AFTER_MS);
            let left = alone_at.saturating_duration_since(clock::monotonic());
            if left.is_zero() {
                return true;
            }
            tokio::time::sleep(left.min(ms(LOOK_EVERY_MS))).await;
        }
        false
    }

    /// Asks the key's home who holds the key, who fills it, or for the lease to fill it.
    ///
    /// # Errors
    /// When no super-node answers.
    pub async fn acquire(
        &self,
        key: ObjectKey,
        site: &str,
        known: &Known,
    ) -> Result<Acquired, RpcError> {
        let request = self.acquire_request(key, site, known);
        let start = clock::monotonic();
        let reply = loop {
            // While this node has a session lease, the tier exists, but may be slow or electing a
            // leader. Waiting delays this request. Continuing without the tier could fetch the same
            // bytes from the origin twice.
            let patience = self.lease_left() + ms(ALONE_AFTER_MS);
            let deadline = Deadline { all: patience, each: ms(RPC_DEADLINE_MS) };
            let called = self.call(&key, deadline, &request, Index::acquire).await;
            let waited = || clock::since(start) >= ms(WRITE_DEADLINE_MS);
            match called {
                Err(error) if !homes::worth_another(&error) => return Err(error),
                Err(_) if self.session_holds() && !waited() => {}
                answered => break answered?,
            }
        };
        let acquired = read_answer(reply, (Giver::Tier, request.fence_position))?;
        if let Acquired::Fill(lease) = acquired {
            self.hold_lease(key, lease).await;
        }
        Ok(acquired)
    }

    /// Asks the key's home node for the same, while no super-node answers.
    ///
    /// # Errors
    /// When nobody answers, this node included.
    pub async fn acquire_tierless(
        &self,
        key: ObjectKey,
        site: &str,
        known: &Known,
    ) -> Result<Acquired, RpcError> {
        let request = self.acquire_request(key, site, known);
        let acquired = read_answer(self.ask_home_nodes(&request).await?, (Giver::Node, 0))?;
        if let Acquired::Fill(lease) = acquired {
            self.held.insert(key, lease);
            self.shadow_at_home_nodes(key, lease).await;
        }
        Ok(acquired)
    }

    /// Whether another node holds or fills the object, as the key's home knows. Takes no lease.
    pub async fn is_known(&self, key: ObjectKey, site: &str) -> bool {
        self.look(key, site).await.is_some()
    }

    /// The other nodes that hold the object, fresh or not, or the one that fills it. Takes no lease.
    pub async fn look(&self, key: ObjectKey, site: &str) -> Option<Acquired> {
        let known = Known::default();
        let request =
            v1::AcquireRequest { only_look: true, ..self.acquire_request(key, site, &known) };
        let giver = (Giver::Tier, request.fence_position);
        let asked = self.call(&key, RPC_DEADLINE_MS, &request, Index::acquire).await;
        match asked.and_then(|reply| read_answer(reply, giver)) {
            Ok(known @ (Acquired::Have { .. } | Acquired::Follow { .. })) => Some(known),
            // An older super-node gives a lease all the same.
            Ok(Acquired::Fill(lease)) => {
                self.release(key, Some(lease), 0).await;
                None
            }
            Ok(Acquired::Pass) | Err(_) => None,
        }
    }

    fn acquire_request(&self, key: ObjectKey, site: &str, known: &Known) -> v1::AcquireRequest {
        let (suspect_node_id, suspect_lease_id) =
            known.suspect.map_or((0, 0), |(node, lease)| (node.0, lease.0));
        v1::AcquireRequest {
            key: key.to_wire(),
            site: site.to_owned(),
            node_id: self.config.me.node_id,
            stale_manifest_id: known.stale.map(ManifestId::to_wire).unwrap_or_default(),
            suspect_node_id,
            suspect_lease_id,
            failed_holders: known.failed.iter().map(|id| id.0).collect(),
            fence_position: self.fence_position(),
            since_position: known.since,
            only_look: false,
        }
    }

    /// Ends a fill with an object. Returns false if a later fence covers the object. After an error
    /// the lease still exists. Without the tier, the object is published as soon as the tier
    /// answers again, and the result is true.
    ///
    /// # Errors
    /// When the tier could not commit it in time.
    pub async fn publish(
        &self,
        lease: Option<Lease>,
        manifest: &Manifest,
    ) -> Result<bool, RpcError> {
        let key = manifest.head().key;
        let mut request = v1::PublishRequest {
            node_id: self.config.me.node_id,
            lease_id: lease.map_or(0, |lease| lease.id.0),
            head: Some(index_head(manifest, self.node_id())),
        };
        let (of_node, of_tier) = match lease {
            Some(lease) if lease.giver == Giver::Node => (Some(lease), None),
            lease => (None, lease),
        };
        if let Some(lease) = of_node {
            self.held.remove(key, lease);
            self.tell_homes(&key, &request, Self::publish_here, HomeClient::publish).await;
            request.lease_id = 0;
        }
        if !self.session_holds() {
            self.owed.lock().record(key, Debt::Publish(manifest.object_id()));
            return Ok(true);
        }
        let reply = self.call(&key, WRITE_DEADLINE_MS, &request, Index::publish).await?;
        if let Some(lease) = of_tier {
            self.end_lease(key, lease).await;
        }
        Ok(reply.current)
    }

    /// Ends a fill without an object. For `pass_ms`, nobody waits for another node's fill of the
    /// key.
    pub async fn release(&self, key: ObjectKey, lease: Option<Lease>, pass_ms: u32) {
        let Some(lease) = lease else { return };
        let request = v1::ReleaseRequest {
            key: key.to_wire(),
            node_id: self.config.me.node_id,
            lease_id: lease.id.0,
            pass_ms,
        };
        if lease.giver == Giver::Node {
            self.held.remove(key, lease);
            let remote = HomeClient::release;
            return self.tell_homes(&key, &request, Self::release_here, remote).await;
        }
        if let Err(error) = self.call(&key, RPC_DEADLINE_MS, &request, Index::release).await {
            tracing::debug!(%error, "a lease was not released, it will expire");
        }
        self.end_lease(key, lease).await;
    }

    /// Has all super-nodes hash their whole index as of one position, and compares.
    ///
    /// # Errors
    /// When no super-node could have it done in time.
    pub async fn verify(&self) -> Result<v1::VerifyReply, RpcError> {
        let request = v1::VerifyRequest { node_id: self.config.me.node_id };
        let deadline = VERIFY_DEADLINE_MS + WRITE_DEADLINE_MS;
        self.call(&self.any_key(), deadline, &request, Index::verify).await
    }

    /// Announces a change in what this node holds; waits while the queue is full. Without the tier,
    /// it is announced to the key's home node, and to the tier once that answers again.
    pub async fn announce(&self, change: Change) {
        if self.session_holds() {
            // The queue closes only when the node stops.
            let _ = self.changes.send(change).await;
            return;
        }
        let Change { key, object, held } = &change;
        let is_dropped = *held == Held::Nothing;
        let debt = if is_dropped { Debt::Dropped(*object) } else { Debt::Held(*object) };
        self.owed.lock().record(*key, debt);
        self.tell_home_nodes(&[change]).await;
    }

    /// Takes at most `max` entries that the tier has yet to receive. The caller sends them, or puts
    /// them back.
    pub fn take_owed(&self, max: usize) -> Part {
        self.owed.lock().take(max)
    }

    /// Puts back what could not be sent.
    pub fn put_back(&self, part: Part) {
        self.owed.lock().put_back(part);
    }
}
