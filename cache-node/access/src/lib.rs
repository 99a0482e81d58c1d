//! Decides what a client may get if its origin authorises each client, or if the content is pinned. It
//! also gives the engine its [`Source`](shoal_objects::Source) for every request.
//!
//! | module | purpose |
//! |---|---|
//! | `public` | finds out and records what guests may read |
//! | `pins` | finds pinned responses, and decides who may get them |
//! | `private` | obtains a client's permission, and releases only what it covers |
//! | `origin` | the way from the engine to the origin |
//! | `permissions` | the permissions that origins have given |
//! | `request` | a client's request with its authorisation state |
//! | `audience` | PURE: whether a permission or a pin lets a client get a response |
//!
//! Decided: pins are here and not with the other fallbacks, because one check of guests changes both
//! records and pins.

// The futures of a read are nested deeply.
#![recursion_limit = "256"]

mod audience;
mod origin;
mod permissions;
mod pins;
mod private;
mod public;
mod request;

use std::sync::Arc;

use shoal_base::current::Current;
use shoal_base::tasks::Tasks;
use shoal_http::site::Sites;
use shoal_objects::EngineHandles;
use shoal_tier::directory::Directory;
use shoal_upstream::OriginClient;

pub use origin::client::ObjectClient;
pub use origin::guest::GuestResult;
pub use origin::sender::OriginSender;
pub use permissions::PermissionLedger;
pub use permissions::grant::{Authorization, HeldPermission};
pub use pins::PinReader;
pub use pins::guests::{GuestProof, repository_key};
pub use pins::responses::{PinnedRoute, lookup_key};
pub use private::PrivateReads;
pub use private::earlier::{build_response, retarget};
pub use public::GuestChecks;
pub use public::doubts::HeldDoubt;
pub use public::records::{PublicRecords, RequestArrival};
pub use request::ReadRequest;

/// The dependencies of this crate, and of the read path above it.
pub struct AccessSetup {
    /// The object engine.
    pub engine: EngineHandles,
    /// This node's client for the super-node tier.
    pub directory: Arc<Directory>,
    /// The client for origins.
    pub origin: OriginClient,
    /// The current sites.
    pub sites: Arc<Current<Sites>>,
    /// The cluster's secret.
    pub secret: [u8; 32],
    /// The group for work that outlives its request.
    pub tasks: Tasks,
}

/// The components of this crate. Each keeps its own state, and knows only those before it.
#[derive(Clone)]
pub struct Access {
    /// Sends requests to origins.
    pub sender: Arc<OriginSender>,
    /// The permissions of clients.
    pub ledger: Arc<PermissionLedger>,
    /// Reads objects without a check.
    pub client: Arc<ObjectClient>,
    /// Reads objects under a permission.
    pub private: Arc<PrivateReads>,
    /// Reads pinned responses.
    pub pins: Arc<PinReader>,
    /// What guests may read.
    pub records: Arc<PublicRecords>,
    /// Updates records and pins from the origin's responses.
    pub guests: Arc<GuestChecks>,
}

impl Access {
    /// Assembles the components.
    pub fn new(setup: &AccessSetup) -> Self {
        let sender = OriginSender::new(setup);
        let ledger = PermissionLedger::new(setup);
        let client = ObjectClient::new(setup, &sender, &ledger);
        let private = PrivateReads::new(setup, &client, &ledger);
        let pins = PinReader::new(setup, &client, &sender, &ledger);
        let records = PublicRecords::new(setup, &private);
        let guests = GuestChecks::new(setup, &sender, &ledger, &private, &pins, &records);
        Self { sender, ledger, client, private, pins, records, guests }
    }
}
