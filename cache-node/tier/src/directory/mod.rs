//! A node's client of the tier. It receives members, fences and sites, looks up the holders and
//! fillers of keys, and announces what this node holds. It uses the tier only through its RPCs,
//! and through a [`LocalHome`] and a [`LocalReplica`]. Its methods for pins are in `crate::pins::client`.
//!
//! | file | purpose |
//! |---|---|
//! | `mod` | publishes and releases keys |
//! | `acquire` | looks up and acquires keys |
//! | `session` | sends heartbeats; receives the view, fences, sites and the session lease |
//! | `sites` | reads and changes the cluster's sites |
//! | `purge` | requests purges, and applies them on this node |
//! | `invalidations` | purges what clients have written to |
//! | `regions` | the calls for purges that travel between clusters |
//! | `budget` | requests shares of origin budgets |
//! | `homes` | calls a key's home, with failover |
//! | `contact` | notices a lost tier early |
//! | `local_replica` | finds fresh objects in the index of this process |
//! | `leases` | renews this node's fill leases at two homes |
//! | `lease_streams` | sends a busy node's requests for leases together |
//! | `batches` | publishes the fills of a busy node in batches |
//! | `busy` | PURE: whether this node is busy with misses |
//! | `followed`, `seen_mark` | store on disk which tier this node follows, and how far |
//! | `audits` | records and reads the history; compares the indexes |
//! | `announce`, `holders` | reports what this node holds; queries what other nodes hold |
//! | `witness` | confirms purges, and keeps a peer lease while no super-node answers |
//! | `tierless` | home nodes, while no super-node answers |
//! | `types` | requests and replies |
//! | `backlog` | PURE: changes that the tier must receive once it answers again |

mod acquire;
mod announce;
mod audits;
mod backlog;
mod batches;
mod budget;
mod busy;
mod contact;
mod followed;
mod holders;
mod homes;
mod invalidations;
mod lease_streams;
mod leases;
mod local_replica;
mod purge;
mod regions;
mod seen_mark;
mod session;
mod sites;
#[cfg(test)]
mod tests;
mod tierless;
mod types;
mod witness;

use std::collections::HashSet;
use std::sync::atomic::AtomicU64;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use shoal_base::heap::on_heap;
use shoal_base::read_mostly::ReadMostly;
use shoal_proto::limits::{RPC_DEADLINE_MS, WRITE_DEADLINE_MS};
use shoal_proto::wire::v1;
use shoal_proto::wire::v1::home_client::HomeClient;
use shoal_proto::{Manifest, NodeId, ObjectId, ObjectKey, RpcError};
use tokio::sync::{mpsc, watch};

pub use announce::{HeldChunks, HoldingChange};
pub use backlog::{BacklogBatch, PendingChange};
pub use followed::FollowedTier;
pub use holders::{ChunkHolder, OTHERS_OBJECTS_MAX, OtherHolders};
pub use invalidations::{Invalidation, ReportedFill, UrlPurge};
pub use local_replica::LocalReplica;
pub use tierless::HomeService;
pub use types::{
    AcquireHints, AcquireOutcome, DirectoryConfig, GrantedLease, Grantor, LocalHome, NodeHooks,
    SecretFingerprint, SitesHook, StaleHint, StoredObjectLookup,
};

use homes::RecentFailures;
pub(crate) use homes::{Deadline, SuperNodeClient};
use invalidations::PendingInvalidations;
use types::index_head;
pub(crate) use types::parse_acquire_reply;

pub use crate::fences::table::{FenceTable, PurgePass};
pub use crate::fences::{FenceRule, FenceVerdict, Matcher};
use shoal_base::membership::ClusterView;
use shoal_base::membership::changes::ViewChanges;
use shoal_base::membership::tier::TierId;
use shoal_base::metrics::DirectoryMetrics;

use crate::home::KnownVoters;
pub use crate::pins::PinnedObject;
use crate::pins::client::{self, KnownPins};
pub use crate::pins::mirror::{GuestAccess, PinnedMatch};
use shoal_base::clock;
use shoal_base::rpc::Channels;
use shoal_base::tasks::Tasks;

use crate::ms;

/// How long a node without a session lease waits for a super-node before it continues without the
/// tier, in milliseconds.
const TIERLESS_AFTER_MS: u64 = 500;
/// Interval at which the lease is polled during that wait, in milliseconds.
const LEASE_POLL_INTERVAL_MS: u64 = 25;

/// The receiving ends of the queues that the directory's tasks serve.
struct DirectoryQueues {
    changes: mpsc::Receiver<HoldingChange>,
    publications: mpsc::Receiver<batches::QueuedPublication>,
    streams: mpsc::Receiver<lease_streams::NewStream>,
}

/// A node's client of the tier.
pub struct Directory {
    config: DirectoryConfig,
    local: NodeHooks,
    pub(crate) channels: Channels,
    /// For the session and for votes, which must not wait behind requests.
    control_channels: Channels,
    metrics: DirectoryMetrics,
    view: watch::Sender<ClusterView>,
    changes_known: Mutex<ViewChanges>,
    /// The voters of the view. Each request needs them, and there may be thousands of members.
    voters: watch::Sender<KnownVoters>,
    fences: ReadMostly<FenceTable>,
    /// The position up to which every fence is known.
    fences_known_upto: watch::Sender<u64>,
    /// When the session lease expires, or expired.
    lease_until: ReadMostly<Instant>,
    /// A super-node has accepted a session of this node.
    is_accepted: watch::Sender<bool>,
    /// Why a super-node refuses this node; empty while none does.
    refusal_reason: watch::Sender<String>,
    /// How often this node was asked to announce everything that it holds.
    inventories: watch::Sender<u64>,
    /// The revision of the sites that were last applied completely; 0 before the first.
    sites_revision: AtomicU64,
    /// The id of the last session; 0 before the first.
    last_session_id: AtomicU64,
    /// This node is about to leave.
    draining: watch::Sender<bool>,
    changes: mpsc::Sender<HoldingChange>,
    /// The objects whose removal is on its way to the tier.
    removing: watch::Sender<HashSet<ObjectId>>,
    publications: mpsc::Sender<batches::QueuedPublication>,
    lease_streams: lease_streams::LeaseStreams,
    miss_rate: Mutex<busy::MissRate>,
    local_home: OnceLock<LocalHome>,
    local_replica: OnceLock<LocalReplica>,
    backlog: Mutex<backlog::Backlog>,
    held_leases: leases::HeldLeases,
    /// Super-nodes that failed a moment ago.
    avoided: RecentFailures,
    contact: contact::TierContact,
    home: tierless::HomeNode,
    pub(crate) pins: KnownPins,
    invalidations: PendingInvalidations,
    seen_mark: seen_mark::SeenMark,
    witness: witness::LocalWitness,
}

impl Directory {
    /// Starts the client, which finds the tier in the background.
    pub fn start(
        config: DirectoryConfig,
        channels: &Channels,
        tasks: &Tasks,
        metrics: DirectoryMetrics,
        local: NodeHooks,
    ) -> Arc<Self> {
        let (directory, queues) = Self::new(config, channels.clone(), metrics, local);
        let DirectoryQueues { changes, publications, streams } = queues;
        let directory =
            Arc::new(Self { control_channels: channels.for_control(tasks), ..directory });
        let control = tasks.for_control();
        let journal = directory.open_journal();
        control.spawn_until_stopped("fence-journal", directory.clone().save_and_confirm(journal));
        control.spawn_until_stopped("peer-lease", directory.clone().keep_peer_lease());
        tasks.spawn_until_stopped("saved-view", directory.clone().save_views());
        control.spawn_until_stopped("directory-session", directory.clone().keep_session());
        tasks.spawn_until_stopped("directory-leases", directory.clone().renew_leases());
        tasks.spawn_until_stopped("directory-announce", directory.clone().send_changes(changes));
        tasks
            .spawn_until_stopped("directory-acquire", directory.clone().run_lease_streams(streams));
        let publishing = directory.clone().send_publications(publications);
        tasks.spawn_until_stopped("directory-publish", publishing);
        tasks.spawn_until_stopped("home-nodes", directory.clone().renew_at_home_nodes());
        tasks.spawn("log-mark", directory.clone().save_marks(tasks.clone()));
        tasks.spawn_until_stopped("invalidations", directory.clone().send_invalidations());
        tasks.spawn("invalidations-file", directory.clone().save_invalidations(tasks.clone()));
        directory
    }

    fn new(
        config: DirectoryConfig,
        channels: Channels,
        metrics: DirectoryMetrics,
        local: NodeHooks,
    ) -> (Self, DirectoryQueues) {
        let position = config.fence_position;
        let mut fences = FenceTable::after_pass(position);
        fences.begin_tier(config.followed.get().map_or(0, |tier| tier.first_position()));
        let changes = mpsc::channel(announce::QUEUE_MAX);
        let publications = mpsc::channel(batches::QUEUE_MAX);
        let (lease_streams, streams) = lease_streams::LeaseStreams::new();
        let directory = Self {
            control_channels: channels.clone(),
            channels,
            metrics,
            view: watch::Sender::default(),
            changes_known: Mutex::default(),
            voters: watch::Sender::default(),
            fences: ReadMostly::new(fences),
            fences_known_upto: watch::Sender::new(position),
            lease_until: ReadMostly::new(clock::monotonic()),
            is_accepted: watch::Sender::default(),
            refusal_reason: watch::Sender::default(),
            inventories: watch::Sender::new(1),
            sites_revision: local.sites.revision.into(),
            last_session_id: AtomicU64::new(0),
            draining: watch::Sender::default(),
            changes: changes.0,
            removing: watch::Sender::default(),
            publications: publications.0,
            lease_streams,
            miss_rate: Mutex::default(),
            local_home: OnceLock::new(),
            local_replica: OnceLock::new(),
            backlog: Mutex::default(),
            held_leases: Default::default(),
            avoided: RecentFailures::default(),
            contact: contact::TierContact::default(),
            home: tierless::HomeNode::new(),
            invalidations: PendingInvalidations::open(config.followed.sibling(invalidations::FILE)),
            seen_mark: seen_mark::SeenMark::open(config.followed.sibling(seen_mark::FILE)),
            pins: KnownPins::open(config.followed.sibling(client::FILE), position),
            witness: witness::LocalWitness::new(&config),
            config,
            local,
        };
        (directory, DirectoryQueues { changes: changes.1, publications: publications.1, streams })
    }

    /// Sets how the super-node in this process is queried. Only the first call has an effect.
    pub fn set_local_home(&self, local_home: LocalHome, local_replica: LocalReplica) {
        self.local_home.get_or_init(|| local_home);
        self.local_replica.get_or_init(|| local_replica);
    }

    /// Whether this node has a sustained high rate of misses.
    pub fn is_busy(&self) -> bool {
        self.miss_rate.lock().is_busy(clock::monotonic())
    }

    /// Reports with the next heartbeat whether this node is about to leave.
    pub fn set_draining(&self, draining: bool) {
        self.draining.send_replace(draining);
    }

    /// This node's id.
    pub fn node_id(&self) -> NodeId {
        NodeId(self.config.me.node_id)
    }

    /// The tier that this node follows, once it has joined one.
    pub fn followed_tier(&self) -> Option<TierId> {
        self.config.followed.get()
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
    pub async fn wait_until_accepted(&self) {
        // The sender exists as long as this directory.
        let _ = self.is_accepted.subscribe().wait_for(|welcomed| *welcomed).await;
    }

    /// The reason why a super-node refuses this node; empty if none does.
    pub fn refusals(&self) -> watch::Receiver<String> {
        self.refusal_reason.subscribe()
    }

    /// Changes whenever this node must announce everything that it holds. This includes the start,
    /// since a restart may have lost the newest objects.
    pub fn inventories(&self) -> watch::Receiver<u64> {
        self.inventories.subscribe()
    }

    /// Whether this node has a session lease, so that it can call the tier.
    pub fn has_session_lease(&self) -> bool {
        let holds = !self.lease_left().is_zero();
        // Every hit comes here, and a write would move the gauge's cache line between the cores.
        if self.metrics.session.get() != i64::from(holds) {
            self.metrics.session.set(i64::from(holds));
        }
        holds
    }

    /// Whether the tier knows the holders of objects for this node. Otherwise home nodes do, which begins
    /// when the tier is silent, up to a session lease before this node stops trusting its copies.
    pub fn reaches_tier(&self) -> bool {
        self.has_session_lease() && !self.contact.is_silent()
    }

    fn lease_end(&self) -> Instant {
        self.lease_until.read(|until| *until)
    }

    fn lease_left(&self) -> Duration {
        self.lease_end().saturating_duration_since(clock::monotonic())
    }

    /// Whether this node must work without the tier: the tier is silent, or the session lease has
    /// expired and was not renewed within a moment.
    pub async fn is_tierless(&self) -> bool {
        while !self.has_session_lease() && !self.contact.is_silent() {
            let tierless_at = self.lease_end() + ms(TIERLESS_AFTER_MS);
            let left = tierless_at.saturating_duration_since(clock::monotonic());
            if left.is_zero() {
                return true;
            }
            tokio::time::sleep(left.min(ms(LEASE_POLL_INTERVAL_MS))).await;
        }
        self.contact.is_silent()
    }

    /// Ends a fill with an object. Returns false if a later fence covers the object. After an error
    /// the lease still exists. Without the tier, the object is published as soon as the tier
    /// answers again, and the result is true. `holder` is the node that has stored the object, if that is
    /// not this one.
    ///
    /// # Errors
    /// When the tier could not commit it in time.
    pub async fn publish(
        &self,
        holder: Option<NodeId>,
        lease: Option<GrantedLease>,
        manifest: &Manifest,
    ) -> Result<bool, RpcError> {
        self.publish_with(holder, lease, manifest, true).await
    }

    /// Like [`Self::publish`]. `may_batch` lets a busy node keep its lease until the next batch, which
    /// delays every request that needs another version.
    ///
    /// # Errors
    /// As [`Self::publish`].
    pub async fn publish_with(
        &self,
        holder: Option<NodeId>,
        lease: Option<GrantedLease>,
        manifest: &Manifest,
        may_batch: bool,
    ) -> Result<bool, RpcError> {
        let key = manifest.head().key;
        let head = index_head(manifest, self.node_id());
        let mut request = v1::PublishRequest {
            node_id: self.config.me.node_id,
            lease_id: lease.map_or(0, |lease| lease.id.0),
            head: Some(head),
            more: Vec::new(),
            holder_node_id: holder.map_or(0, |holder| holder.0),
        };
        let (node_lease, tier_lease) = match lease {
            Some(lease) if lease.grantor == Grantor::Node => (Some(lease), None),
            lease => (None, lease),
        };
        if let Some(lease) = node_lease {
            self.held_leases.remove(key, lease);
            on_heap(|| self.publish_at_home_nodes(&key, &request)).await;
            request.lease_id = 0;
            on_heap(|| self.report_tierless_fill(manifest.head())).await;
        } else if !self.reaches_tier() {
            on_heap(|| self.publish_at_home_nodes(&key, &request)).await;
        }
        if !self.has_session_lease() {
            self.backlog.lock().record(key, PendingChange::Publish(manifest.object_id()));
            return Ok(true);
        }
        self.wait_for_removal(manifest.object_id()).await;
        if let Some(lease) = tier_lease
            && may_batch
            && self.is_busy()
            && let Some(is_current) = self.publish_in_batch(key, lease, &request).await
        {
            return Ok(is_current);
        }
        on_heap(|| self.publish_alone(key, tier_lease, &request)).await
    }

    async fn publish_at_home_nodes(&self, key: &ObjectKey, request: &v1::PublishRequest) {
        self.notify_home_nodes(key, request, Self::handle_publish, HomeClient::publish).await;
    }

    async fn publish_alone(
        &self,
        key: ObjectKey,
        lease: Option<GrantedLease>,
        request: &v1::PublishRequest,
    ) -> Result<bool, RpcError> {
        let (home, reply) =
            self.call_any_home(&key, WRITE_DEADLINE_MS, request, SuperNodeClient::publish).await?;
        if let Some(lease) = lease {
            self.end_lease(key, lease, Some(home)).await;
        }
        Ok(reply.current)
    }

    /// Ends a fill without an object. For `pass_ms`, nobody waits for another node's fill of the
    /// key.
    pub async fn release(&self, key: ObjectKey, lease: Option<GrantedLease>, pass_ms: u32) {
        let Some(lease) = lease else { return };
        let request = v1::ReleaseRequest {
            key: key.to_wire(),
            node_id: self.config.me.node_id,
            lease_id: lease.id.0,
            pass_ms,
            note: lease.note,
        };
        if lease.grantor == Grantor::Node {
            self.held_leases.remove(key, lease);
            let remote = HomeClient::release;
            return self.notify_home_nodes(&key, &request, Self::handle_release, remote).await;
        }
        if let Err(error) =
            self.call(&key, RPC_DEADLINE_MS, &request, SuperNodeClient::release).await
        {
            tracing::debug!(%error, "a lease was not released, it will expire");
        }
        self.end_lease(key, lease, None).await;
    }

    /// Announces a change in what this node holds; waits while the queue is full. Without the tier,
    /// the change is announced to the key's home node, and later to the tier once it is reachable
    /// again.
    pub async fn announce(&self, change: HoldingChange) {
        if self.has_session_lease() {
            // The queue closes only when the node stops.
            let _ = self.changes.send(change.clone()).await;
        } else if change.held == HeldChunks::Nothing {
            self.backlog.lock().record(change.key, PendingChange::Dropped(change.object));
        } else {
            self.backlog.lock().record(change.key, PendingChange::Held(change.object));
        }
        if !self.reaches_tier() {
            self.announce_to_home_nodes(&[change]).await;
        }
    }

    /// Takes at most `max` entries from the backlog for the tier. The caller sends them, or puts
    /// them back.
    pub fn take_backlog(&self, max: usize) -> BacklogBatch {
        self.backlog.lock().take(max)
    }

    /// Returns unsent entries to the backlog.
    pub fn restore_backlog(&self, batch: BacklogBatch) {
        self.backlog.lock().put_back(batch);
    }
}
