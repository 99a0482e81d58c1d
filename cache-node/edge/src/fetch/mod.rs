//! The read path. Its steps are in [`read`]: begin there, and go on with the source in question.
//!
//! | file | purpose |
//! |---|---|
//! | `read` | the path: the states of a request, and the steps of the flight that it waits for |
//! | `flight` | one flight per key and node; who waits for it |
//! | `job` | the state of a flight, and what all sources do with it |
//! | `priority` | a flight's priority while it waits for its site's budget |
//! | **private content** | for sites whose origin authorises each client |
//! | `private` | reads under a permission, and releases only what that names |
//! | `authorization` | obtains a client's permission from the origin |
//! | `permissions` | the permissions that this node remembers |
//! | `outage` | keeps public content available while the origin cannot authorise |
//! | `records` | what the origin has shown to everybody, for all nodes |
//! | **sources** | each takes a flight one step further |
//! | `from_store` | what is stored here, variants and stale answers included |
//! | `from_peers` | whole objects on other nodes, and fills that run there |
//! | `stale_copies` | stale objects on other nodes, for validations and outages |
//! | `slow_peers` | leaves holders that are silent or slow |
//! | `from_origin` | the origin |
//! | `copies` | copies on other nodes: requested, taken, given away |
//! | **the origin's answers** | |
//! | `judgement` | one request to an origin, and what its response may be used for |
//! | `validate` | whether objects are still current |
//! | `failure` | what clients get while the origin fails or is slow |
//! | `individual` | requests that no other request's response answers |
//! | `recent` | PURE: which keys' responses could not be shared lately |
//! | `verify` | compares bodies with the digests in their URLs |
//! | `pour` | moves a body from the origin into a growing object, while it is read |
//! | `rest` | continues bodies that broke off, and objects whose filler was lost |
//! | **ranges and parts** | |
//! | `outline` | what is kept of the response to a range |
//! | `stretch` | one response of the origin that brings many parts |
//! | `signed_range` | ranges that only their clients can request |
//! | `cuts` | the ends of such ranges, which fill no whole part |
//! | `parts` | responses that are put together out of parts |
//! | **responses** | |
//! | `found` | what answers a request |
//! | `body` | body streams of stored and growing objects |
//! | `missing` | chunks that are not here, or damaged, while a response is sent |
//! | **beside requests** | |
//! | `prefetch` | fetches objects that nobody has requested yet |
//! | `purges` | purges: what may be served, what may come into the store, what has to leave it |
//!
//! Must not know HTTP's wire form, RPCs, or who is home to a key.

mod authorization;
mod body;
mod copies;
mod cuts;
mod failure;
mod flight;
mod found;
mod from_origin;
mod from_peers;
mod from_store;
mod individual;
mod job;
mod judgement;
mod missing;
mod outage;
mod outline;
mod parts;
mod permissions;
mod pour;
mod prefetch;
mod priority;
mod private;
mod purges;
mod read;
mod recent;
mod records;
mod rest;
mod signed_range;
mod slow_peers;
mod stale_copies;
mod stretch;
mod types;
mod validate;
mod verify;

use std::ops::Deref;
use std::sync::Arc;

use parking_lot::Mutex;
use shoal_proto::ObjectId;

pub use copies::Given;
pub use prefetch::PREFETCH_QUEUE_MAX;
pub use purges::Purged;
pub use types::{
    BodyError, BodyStream, Duplex, Extent, FetchError, FetchRequest, Fetched, FetchedObject,
    Interim, Interims, Lookup, OriginRequest, OriginResponse, Piece, Question, Reads, RequestBody,
    Result, StaleReason, Switched, Trailers,
};

pub use crate::store::Hit;

use crate::current::Current;
use crate::directory::Directory;
use crate::locks::Locks;
use crate::metrics::OriginMetrics;
use crate::origin::OriginClient;
use crate::policy::rights::Right;
use crate::policy::site::Sites;
use crate::store::Store;
use crate::tasks::Tasks;
use crate::transfer::{Fills, Gatherer, Peers};
use authorization::SharedProbe;
use failure::SlowOrigins;
use flight::Flights;
use permissions::Permissions;
use purges::Gate;
use recent::Recent;
use records::Recorder;

/// Requests for copies that wait.
pub const COPY_QUEUE_MAX: usize = 256;

/// What the read path consists of.
pub struct FetchParts {
    /// The local store.
    pub store: Arc<Store>,
    /// The tier, as this node sees it.
    pub directory: Arc<Directory>,
    /// Origins.
    pub origin: OriginClient,
    /// Other nodes.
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
    inner: Arc<Inner>,
}

struct Inner {
    parts: FetchParts,
    gatherer: Gatherer,
    flights: Arc<Flights>,
    recent: Mutex<Recent>,
    /// Let one reader at a time fetch missing chunks of an object.
    pages: Locks<ObjectId>,
    permissions: Permissions,
    /// Let one request at a time ask the origin for a permission.
    probes: Locks<Right, SharedProbe>,
    recorder: Recorder,
    slow_origins: SlowOrigins,
    tasks: Tasks,
    gate: Gate,
}

impl Deref for Inner {
    type Target = FetchParts;

    fn deref(&self) -> &FetchParts {
        &self.parts
    }
}

impl Fetcher {
    /// A read path whose flights belong to `tasks`.
    pub fn new(parts: FetchParts, tasks: Tasks) -> Self {
        let (me, view) = (parts.directory.node_id(), parts.directory.watch_view());
        let inner = Inner {
            gatherer: Gatherer { peers: parts.peers.clone(), me, view },
            parts,
            flights: Arc::default(),
            recent: Mutex::default(),
            pages: Locks::default(),
            permissions: Permissions::default(),
            probes: Locks::default(),
            recorder: Recorder::default(),
            slow_origins: SlowOrigins::default(),
            tasks,
            gate: Gate::default(),
        };
        Self { inner: Arc::new(inner) }
    }

    /// Sends requests straight to origins.
    pub fn origin(&self) -> &OriginClient {
        &self.inner.origin
    }
}
