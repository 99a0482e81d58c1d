//! The read path: finds a response in the store, on peers or at the origin. Start with [`read`],
//! then continue with the source you need.
//!
//! | file | purpose |
//! |---|---|
//! | `read` | the states of a request, and the steps of the flight that it waits for |
//! | `flight` | one flight per key and node, and its waiters |
//! | `job` | a flight's state, and operations shared by all sources |
//! | `priority` | a flight's priority while it waits for its site's budget |
//! | **private content** | for sites whose origin authorises each client |
//! | `private` | serves only the content that a permission covers |
//! | `authorization` | obtains a client's permission from the origin |
//! | `permissions` | this node's cache of permissions |
//! | `outage` | keeps public content available while the origin cannot authorise |
//! | `records` | cluster-wide records of content that the origin served publicly |
//! | **sources** | each advances a flight by one step |
//! | `from_store` | the local store, including variants and stale responses |
//! | `from_peers` | complete objects and running fills on other nodes |
//! | `stale_copies` | stale objects on other nodes, for revalidation and outages |
//! | `slow_peers` | abandons slow or unresponsive holders |
//! | `from_origin` | the origin |
//! | `copies` | requests, accepts and hands off copies |
//! | **origin responses** | |
//! | `judgement` | sends one origin request and classifies the response |
//! | `validate` | revalidation |
//! | `failure` | what clients get while the origin fails or is slow |
//! | `individual` | requests that cannot share another request's response |
//! | `recent` | PURE: keys whose responses were recently unshareable |
//! | `verify` | compares bodies with the digests in their URLs |
//! | `pour` | streams an origin body into a growing object that clients can read |
//! | `rest` | resumes interrupted bodies, and fills whose node was lost |
//! | **ranges and parts** | |
//! | `outline` | the metadata kept from a range response |
//! | `stretch` | fills many parts from one origin response |
//! | `signed_range` | ranges that only their clients can request |
//! | `cuts` | the ends of such ranges, which cover no whole part |
//! | `parts` | assembles responses from parts |
//! | **responses** | |
//! | `found` | the result of a lookup |
//! | `body` | body streams of stored and growing objects |
//! | `missing` | fetches missing or damaged chunks while a response is sent |
//! | **background work** | |
//! | `prefetch` | fetches objects before they are requested |
//! | `purges` | applies purges to serving, storing and stored objects |
//!
//! This module must not depend on HTTP's wire format, on RPCs, or on which super-node is a key's
//! home.

mod authorization;
mod body;
mod copies;
mod failure;
mod fill_body;
mod flight;
mod found;
mod from_origin;
mod from_peers;
mod from_store;
mod individual;
mod job;
mod missing_chunks;
mod origin_response;
mod outage;
mod outline;
mod partial_parts;
mod parts;
mod permissions;
mod prefetch;
mod priority;
mod private;
mod purges;
mod range_fill;
mod read;
mod records;
mod rest;
mod sharing_history;
mod signed_range;
mod slow_peers;
mod stale_copies;
mod types;
mod validate;
mod verify;

use std::ops::Deref;
use std::sync::Arc;

use parking_lot::Mutex;
use shoal_proto::ObjectId;

pub use copies::HandoffResult;
pub use prefetch::PREFETCH_QUEUE_MAX;
pub use purges::PurgeResult;
pub use types::{
    BodyError, BodyPiece, BodyStream, Duplex, Extent, FetchError, FetchRequest, Fetched,
    FetchedObject, HitQuery, Interim, Interims, Lookup, OriginRequest, OriginResponse,
    ReadProgress, RequestBody, Result, StaleReason, Trailers, UpgradeOutcome,
};

pub use crate::store::Hit;

use crate::current::Current;
use crate::directory::Directory;
use crate::locks::Locks;
use crate::metrics::OriginMetrics;
use crate::origin::OriginClient;
use crate::policy::rights::PermissionKey;
use crate::policy::site::Sites;
use crate::store::Store;
use crate::tasks::Tasks;
use crate::transfer::{Fills, Gatherer, Peers};
use authorization::SharedProbe;
use failure::SlowOrigins;
use flight::Flights;
use permissions::Permissions;
use purges::AdmissionLock;
use records::FindingRecorder;
use sharing_history::SharingHistory;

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

struct FetcherState {
    parts: FetchParts,
    gatherer: Gatherer,
    flights: Arc<Flights>,
    recent: Mutex<SharingHistory>,
    /// Ensure that only one reader at a time fetches an object's missing chunks.
    chunk_locks: Locks<ObjectId>,
    permissions: Permissions,
    /// Ensure that only one request at a time asks the origin for a given permission.
    probes: Locks<PermissionKey, SharedProbe>,
    recorder: FindingRecorder,
    slow_origins: SlowOrigins,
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
    /// A read path whose flights belong to `tasks`.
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
            slow_origins: SlowOrigins::default(),
            tasks,
            admission_lock: AdmissionLock::default(),
        };
        Self { inner: Arc::new(inner) }
    }

    /// Sends requests straight to origins.
    pub fn origin(&self) -> &OriginClient {
        &self.inner.origin
    }
}
