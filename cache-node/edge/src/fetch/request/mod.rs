//! A request to the read path, and its exchange with the origin.
//!
//! | module | purpose |
//! |---|---|
//! | `types` | the request, the result of its lookup, and errors |
//! | `classified` | an origin response, and whether it may be stored and shared |
//! | `client_ranges` | the ranges that the client requests |
//! | `credentials` | the client's credentials, and the request without them |
//! | `digests` | the digests that a response must have |
//! | `grant` | the permission that the request holds |
//! | `guest` | the one probe that shows what a guest gets |
//! | `miss_gate` | applies the client's limit for misses |
//! | `origin_response` | sends the request to the origin, and decides how the response may be used |
//! | `own_url` | the client's URL, with the parameters that the key ignores |
//! | `parallel_versions` | PURE: the URLs that have several versions at a time |
//! | `permissions` | the permissions that this node remembers |
//! | `remaining_range` | requests the rest of an interrupted body |
//! | `sharing_history` | the keys whose responses could not be shared recently |
//! | `stand_ins` | pages, redirects and 404s that answer the request for a script, style or font |

pub(super) mod classified;
pub(super) mod client_ranges;
pub(super) mod credentials;
pub(super) mod digests;
pub(super) mod grant;
pub(super) mod guest;
pub(super) mod miss_gate;
pub(super) mod origin_response;
pub(super) mod own_url;
pub(super) mod parallel_versions;
pub(super) mod permissions;
pub(super) mod remaining_range;
pub(super) mod sharing_history;
pub(super) mod stand_ins;
pub(super) mod types;
