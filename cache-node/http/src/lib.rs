//! HTTP caching rules (RFC 9110, 9111, 5861, 9213) as pure functions over message heads, which the
//! read path and the edge apply.
//!
//! Invariants: nothing here reads a clock (`now_ms` is an argument), performs I/O or keeps state.
//! Arithmetic saturates. Malformed input never makes a response fresher, more shareable or longer
//! lived. This crate does not know super-nodes, peers, leases or connections.
//!
//! A module imports only from those below it in this table. Tests are exempt.
//!
//! | module | purpose |
//! |---|---|
//! | `diagnosis` | the problems of a site, with their causes and remedies |
//! | `names` | expands names of images, models and prefixes into requests |
//! | `request_headers` | normalises a client's headers |
//! | `pins` | what a pin stores for a URL, and who may read it |
//! | `rights` | decides which clients may read stored content |
//! | `rewrite` | follows redirects, and rewrites links and documents |
//! | `keys` | cache keys, purge labels, and the keys that a request invalidates |
//! | `upstream` | what is specific to registries, model hubs and object stores |
//! | `caching` | what may be stored, how long it is fresh, and how it is validated |
//! | `site` | validated sites, and finding them by host |
//! | `config` | the settings of a site, and their validation |
//! | `message` | headers, dates, ranges and digests |
//! | `uri` | origin addresses, request targets and references |
//! | `hash` | keyed hashes of several fields |
//! | `byte_set` | sets of bytes as tables |
//!
//! Where the RFCs leave a choice, Shoal uses no heuristic freshness, does not store `Set-Cookie`
//! unless the site allows it, and honours only the client directives that cost the origin nothing,
//! unless the site allows more.

pub mod byte_set;
pub mod caching;
pub mod config;
pub mod diagnosis;
mod hash;
#[cfg(test)]
mod headers_tests;
pub mod keys;
pub mod message;
pub mod names;
pub mod pins;
pub mod request_headers;
pub mod rewrite;
pub mod rights;
pub mod site;
pub mod upstream;
pub mod uri;
