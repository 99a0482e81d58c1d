//! HTTP caching rules (RFC 9110, 9111, 5861, 9213) as pure functions over message heads, which the
//! read path and the edge apply.
//!
//! Invariants: nothing here reads a clock (`now_ms` is an argument), performs I/O or keeps state.
//! Arithmetic saturates. Malformed input never makes a response fresher, more shareable or longer
//! lived. This crate does not know super-nodes, peers, leases or connections.
//!
//! | module | purpose |
//! |---|---|
//! | [`site`] | sites: origins, host names and settings, validated |
//! | [`json_filter`] | removes members of JSON documents while they stream |
//! | [`budget`] | limits for requests to origins, and pauses after `Retry-After` |
//! | [`address`] | the addresses that an origin may have |
//! | [`egress`] | which proxy a request to an origin goes through |
//! | `amounts` | times and sizes in settings, with or without a unit |
//! | [`key`] | cache keys |
//! | [`target`] | normalises paths and queries |
//! | `query` | the setting for query parameters in keys |
//! | [`vary`] | selects among variants of a response |
//! | `codings` | content codings that a client accepts |
//! | [`hop`] | headers that are forwarded and stored |
//! | [`rules`] | a site's choices where the RFCs allow several behaviours |
//! | [`options`] | a site's optional settings: keys, lifetimes, headers, paths |
//! | [`client_features`] | the method `PURGE`, and upgrades to other protocols |
//! | [`forwarded`] | tells origins how clients reached a site |
//! | [`follow`] | follows redirects inside the cache |
//! | [`upstream`] | what is specific to registries, model hubs and object stores |
//! | [`redirect`] | rewrites redirects to a site's own origin |
//! | [`directives`] | parses `Cache-Control` and targeted fields |
//! | [`surrogate`] | parses `Surrogate-Control` |
//! | [`freshness`] | lifetime and age |
//! | [`ttl_bounds`] | keeps lifetimes between a site's `ttl.min_s` and `ttl.max_s` |
//! | `hash` | keyed hashes of several parts |
//! | [`explain`] | explains where a lifetime comes from |
//! | [`storable`] | decides which responses may be stored |
//! | [`serve`] | decides how a stored response may be used |
//! | [`conditional`] | preconditions, validators, updates by `304` |
//! | [`validation`] | validates a stored response with a client's own request |
//! | [`range`] | byte ranges |
//! | [`resume`] | continues an interrupted transfer from an origin |
//! | [`parts`] | large objects that are stored in parts |
//! | [`label`] | labels for purges by prefix and by tag |
//! | [`hosts`] | lists of host names and wildcards |
//! | [`ownership`] | finds the site that loses clients to a new host pattern |
//! | [`links`] | leads links in documents through the cache |
//! | [`presets`] | settings for the usual kinds of upstreams |
//! | [`rights`] | who decides which clients may read stored content |
//! | [`digest`] | SHA-256 digests in URLs and headers |
//! | [`credentials`] | a site's own credentials for its origin |
//! | [`resolved_url`] | finds the site and key of a URL |
//! | [`invalidate`] | finds what an unsafe request invalidates |
//! | [`redact`] | removes secrets from URLs for logs and traces |
//! | [`raw_target`] | accepts request targets that the URI parser refuses |
//!
//! Where the RFCs leave a choice, Shoal uses no heuristic freshness, does not store `Set-Cookie`
//! unless the site allows it, and honours only the client directives that cost the origin nothing,
//! unless the site allows more.

pub mod address;
mod amounts;
pub mod budget;
pub mod client_features;
mod codings;
pub mod conditional;
pub mod credentials;
pub mod date;
pub mod digest;
pub mod directives;
pub mod egress;
pub mod explain;
pub mod follow;
pub mod forwarded;
pub mod freshness;
mod hash;
#[cfg(test)]
mod headers_tests;
pub mod hop;
pub mod hosts;
pub mod invalidate;
pub mod json_filter;
pub mod key;
pub mod label;
pub mod links;
pub mod options;
pub mod ownership;
pub mod parts;
pub mod presets;
mod query;
pub mod range;
pub mod raw_target;
pub mod redact;
pub mod redirect;
pub mod resolved_url;
pub mod resume;
pub mod rights;
pub mod rules;
pub mod serve;
pub mod site;
pub mod storable;
pub mod surrogate;
pub mod target;
pub mod ttl_bounds;
pub mod upstream;
pub mod validation;
pub mod vary;
