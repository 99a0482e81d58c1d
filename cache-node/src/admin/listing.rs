//! The request and the document of `POST /v1/content`, which `shoal ls` and the status page show.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::sites::{OriginCondition, SiteFigures, TrafficSummary};

/// The figure by which names are ranked.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, clap::ValueEnum)]
#[serde(rename_all = "lowercase")]
pub enum ListingOrder {
    /// Bytes saved
    #[default]
    Saved,
    /// Number of hits
    Hits,
}

/// The body of the call.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct ListingRequest {
    /// The site whose names are listed. Without one, all sites are listed without names.
    pub site: Option<String>,
    /// Most names.
    pub limit: Option<usize>,
    /// Which names come first.
    pub sort: ListingOrder,
    /// Only names that contain this text.
    #[serde(rename = "match")]
    pub contains: String,
}

/// What `shoal ls --json` prints, and `POST /v1/content` returns. Each node counts from its start.
#[derive(Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct ContentListing {
    /// The requested site, or all sites.
    pub sites: Vec<ListedSite>,
    /// The first names of the requested site; empty unless it has `record_names`.
    pub names: Vec<ListedName>,
    /// How many recorded names match, including those beyond the limit.
    pub total_names: usize,
    /// The nodes whose figures are missing: they are down, slow, or run an earlier release.
    pub unanswered: Vec<String>,
}

/// The traffic of one site.
#[derive(Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct ListedSite {
    /// The site's name.
    pub name: String,
    /// Whether the site records names.
    pub record_names: bool,
    /// Requests from clients.
    pub requests: u64,
    /// Requests that were served from memory, disk or a peer.
    pub hits: u64,
    /// Body bytes of those hits.
    pub saved_bytes: u64,
    /// Body bytes sent to clients.
    pub response_bytes: u64,
    /// Body bytes received from origins, prefetches included.
    pub origin_bytes: u64,
    /// The share of `response_bytes` that origins did not have to send; null without traffic.
    pub offload_percent: Option<f64>,
    /// The share of the requests that were served without a request to an origin; null without
    /// traffic.
    pub request_offload_percent: Option<f64>,
    /// Responses with a status of 500 or more; null if no node reports them.
    pub server_errors: Option<u64>,
    /// Stale responses; null if no node reports them.
    pub stale_responses: Option<u64>,
    /// The state of the site's origins; null if no node reports it.
    pub origin_state: Option<OriginCondition>,
    /// The sum from which the last four fields are derived.
    #[serde(skip)]
    pub figures: SiteFigures,
    /// `response_bytes` without Shoal's own error pages, where nodes report the difference.
    #[serde(skip)]
    pub content_bytes: u64,
}

impl ListedSite {
    /// Adds the figures of one node.
    pub(crate) fn add_figures(&mut self, figures: &SiteFigures) {
        self.figures.absorb(figures);
        let total = self.figures.total;
        self.request_offload_percent = TrafficSummary::from(total).request_offload_percent;
        self.server_errors = Some(total.server_errors);
        self.stale_responses = Some(total.stale_responses);
        self.origin_state = Some(self.figures.origin_state);
    }
}

/// An image repository, model, dataset, prefix or URL.
#[derive(Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct ListedName {
    /// A name such as `image:docker.io/library/nginx`, or a redacted path and query.
    pub name: String,
    /// Some recently requested tags or revisions.
    pub versions: Vec<String>,
    /// The size of its objects and parts that are cached now, each counted once.
    pub bytes: u64,
    /// It has more objects than are recorded or examined, so `bytes` is a lower bound.
    pub incomplete: bool,
    /// The fewest complete copies of any of those objects; 0 if none is cached.
    pub copies: u32,
    /// Successful requests from clients.
    pub requests: u64,
    /// Requests that caused no download from the origin.
    pub hits: u64,
    /// Body bytes of those hits.
    pub saved_bytes: u64,
}
