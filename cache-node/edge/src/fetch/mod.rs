//! The read path: finds a response in the store, on peers or at the origin. Start with [`read`],
//! then continue with the source you need.
//!
//! A module imports only from those below it in this table, and the shared state from this file.
//! Several modules add methods to [`Fetcher`] and to the state of a flight.
//!
//! | module | purpose |
//! |---|---|
//! | `prefetch` | fetches objects that nobody has requested yet |
//! | `pinned` | captures responses for pins, and serves them when the origin fails |
//! | `named` | sends the requests of a name as its clients would |
//! | `purges` | decides what may be served, what may enter the store, and what must leave it |
//! | `compressed` | compressed copies of stored responses |
//! | `private` | sites whose origin authorises each client |
//! | `ranges` | large objects that are fetched and stored in parts |
//! | `read` | the states of a request |
//! | `flight_steps` | moves a flight from source to source |
//! | `sources` | the store, peers and the origin; each takes a flight one step further |
//! | `flights` | one flight per key and node, and its state |
//! | `response` | the result of a read, and its body |
//! | `request` | a request to the read path, and its exchange with the origin |
//!
//! This module must not depend on HTTP's wire format, on RPCs, or on which super-node is a key's
//! home.

mod compressed;
mod flight_steps;
mod flights;
mod named;
mod pinned;
mod prefetch;
mod private;
mod purges;
mod ranges;
mod read;
mod request;
mod response;
mod sources;

use std::ops::Deref;
use std::sync::Arc;

use parking_lot::Mutex;
use shoal_http::rights::PermissionKey;
use shoal_http::site::Sites;
use shoal_proto::ObjectId;
use shoal_swarm::{Fills, Gatherer, Peers};

pub use crate::store::Hit;
pub use named::NamedDocument;
pub use pinned::CapturedRequest;
pub use prefetch::{NamedObject, PREFETCH_QUEUE_MAX};
pub use purges::PurgeResult;
pub(crate) use request::miss_gate::{MissCharge, MissGate};
pub use request::types::{
    BodyError, BodyPiece, BodyStream, Duplex, Extent, FetchError, FetchRequest, HitQuery, Interim,
    Interims, Lookup, OriginRequest, OriginResponse, ReadProgress, RequestBody, Result,
    StaleReason, Trailers, UpgradeOutcome,
};
pub use response::fetched::{Fetched, FetchedObject};
pub use sources::copies::HandoffResult;

use crate::current::Current;
use crate::directory::Directory;
use crate::locks::Locks;
use crate::metrics::OriginMetrics;
use crate::origin::OriginClient;
use crate::store::Store;
use crate::tasks::Tasks;
use crate::usage::NameRecords;
use compressed::obtain::PendingCopies;
use flights::flight::Flights;
use private::authorization::SharedProbe;
use private::permissions::Permissions;
use private::records::FindingRecorder;
use purges::AdmissionLock;
use request::sharing_history::SharingHistory;
use sources::failure::SlowOrigins;

/// Maximum number of queued copy requests.
pub const COPY_QUEUE_MAX: usize = 256;

/// The dependencies of the read path.
pub struct FetchParts {
    /// The local store.
    pub store: Arc<Store>,
    /// This node's client for the super-node tier.
    pub directory: Arc<Directory>,
    /// The client for origins.
    pub origin: OriginClient,
    /// The client for other nodes.
    pub peers: Peers,
    /// This node's fills, for followers.
    pub fills: Arc<Fills>,
    /// The current sites.
    pub sites: Arc<Current<Sites>>,
    /// Metrics of fills.
    pub metrics: OriginMetrics,
    /// Copies of a filled object in the cluster, this node's included.
    pub copies: usize,
    /// The cluster's secret, for labels.
    pub secret: [u8; 32],
}

/// The read path. Cheap to clone.
#[derive(Clone)]
pub struct Fetcher {
    inner: Arc<FetcherState>,
}

pub(crate) struct FetcherState {
    parts: FetchParts,
    gatherer: Gatherer,
    flights: Arc<Flights>,
    recent: Mutex<SharingHistory>,
    /// Locks that let only one reader at a time fetch an object's missing chunks.
    chunk_locks: Locks<ObjectId>,
    permissions: Permissions,
    /// Locks that let only one request at a time ask the origin for a given permission.
    probes: Locks<PermissionKey, SharedProbe>,
    recorder: FindingRecorder,
    /// Locks that allow one background check of a guest per pinned URL or repository.
    guest_checks: Locks<shoal_proto::ObjectKey>,
    slow_origins: SlowOrigins,
    pending_copies: PendingCopies,
    names: Arc<NameRecords>,
    tasks: Tasks,
    admission_lock: AdmissionLock,
}

impl Deref for FetcherState {
    type Target = FetchParts;

    fn deref(&self) -> &FetchParts {
        &self.parts
    }
}

impl Fetcher {
    /// Creates a read path whose flights run in `tasks`.
    pub fn new(parts: FetchParts, tasks: Tasks) -> Self {
        let (me, view) = (parts.directory.node_id(), parts.directory.watch_view());
        let inner = FetcherState {
            gatherer: Gatherer { peers: parts.peers.clone(), me, view },
            parts,
            flights: Arc::default(),
            recent: Mutex::default(),
            chunk_locks: Locks::default(),
            permissions: Permissions::default(),
            probes: Locks::default(),
            recorder: FindingRecorder::default(),
            guest_checks: Locks::default(),
            slow_origins: SlowOrigins::default(),
            pending_copies: PendingCopies::default(),
            names: Arc::default(),
            tasks,
            admission_lock: AdmissionLock::default(),
        };
        Self { inner: Arc::new(inner) }
    }

    /// The names that sites with `record_names` have served or prefetched on this node.
    pub fn name_records(&self) -> &Arc<NameRecords> {
        &self.inner.names
    }

    /// Sends requests straight to origins.
    pub fn origin(&self) -> &OriginClient {
        &self.inner.origin
    }
}
