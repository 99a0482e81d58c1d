//! PURE. Reads and edits the headers of HTTP messages, independently of any site.
//!
//! | module | purpose |
//! |---|---|
//! | `hop` | selects the headers that are forwarded and stored |
//! | `chain` | a cluster's id in `CDN-Loop` and `Cache-Status` |
//! | `feed` | the messages by which a region follows the purges of its parent |
//! | `cookies` | the pairs of `Cookie`, and the names that origins read in them |
//! | `date` | HTTP dates |
//! | `range` | byte ranges |
//! | `resume` | continues an interrupted transfer from an origin |
//! | `digest` | SHA-256 digests in URLs and headers |
//! | `codings` | the content codings that a client accepts |
//! | `preflight` | CORS preflights |
//! | `store_headers` | the headers by which object stores select bytes or versions |

pub mod chain;
pub(crate) mod codings;
pub mod cookies;
pub mod date;
pub mod digest;
pub mod feed;
pub mod hop;
pub mod preflight;
pub mod range;
pub mod resume;
pub mod store_headers;
