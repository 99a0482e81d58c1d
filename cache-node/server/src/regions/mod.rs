//! Makes a site's purges reach its regions, which are clusters that have this one as their origin.
//!
//! | step | where | what happens |
//! |---|---|---|
//! | label | `handlers/regions` | each response to a region has the labels by which purges match it |
//! | store | `shoal_http::keys::parent_labels` | the region adds them to its object |
//! | follow | `regions/follower` of `shoal-node` | one node of the region requests the site's feed, again and again |
//! | release | `feed`, and `supernode/regions` of `shoal-tier` | it gets a fence when no node here serves what that covers |
//! | apply | `regions/follower` | it commits a fence for the same label, and waits for its nodes and its own regions |
//! | confirm | `completion` | its next request confirms that. The purge succeeds when all regions have |
//!
//! Why no old copy returns: a region's fill that began before its fence is covered, by the parent's labels or
//! because it has none. One that began later gets new content from the parent, which purged first. A stale
//! response of the parent has a mark, and the region then asks the parent for every request.

mod completion;
mod feed;

use std::sync::Arc;

use shoal_base::current::Current;
use shoal_base::metrics::RegionMetrics;
use shoal_http::message::chain::RegionProof;
use shoal_http::site::{Site, Sites};
use shoal_tier::directory::Directory;
use shoal_upstream::OriginClient;

pub use completion::{PurgeNotice, PurgeReach, WebhookResult, list_lagging};

/// What a region shows to its parent.
#[derive(Clone, Copy)]
pub enum RegionCredential<'a> {
    /// The secret of its token, for the feed.
    Token(&'a [u8]),
    /// The proof of that secret, for labels.
    Proof(RegionProof),
}

/// Returns the name of the credential's token, if that may follow the named site.
pub type RegionAuthorizer = dyn Fn(RegionCredential<'_>, &str) -> Option<String> + Send + Sync;

/// The components of a node that pass purges between clusters.
pub struct Regions {
    /// The node's client of the tier.
    pub directory: Arc<Directory>,
    /// Calls parents and webhooks.
    pub origin: OriginClient,
    /// The current sites.
    pub sites: Arc<Current<Sites>>,
    /// The cluster's secret.
    pub secret: [u8; 32],
    /// Checks the tokens of regions.
    pub authorize: Box<RegionAuthorizer>,
    /// The node's metrics.
    pub metrics: RegionMetrics,
}

impl Regions {
    /// The name of the site's region that has this credential.
    pub(crate) fn identify(&self, site: &Site, credential: RegionCredential<'_>) -> Option<String> {
        (self.authorize)(credential, site.name()).filter(|name| site.regions.contains(name))
    }
}
