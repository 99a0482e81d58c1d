//! PURE. The settings of a site. Each module has the types that are deserialised, their
//! validation, and the parsed form. [`crate::site`] combines them.
//!
//! | module | purpose |
//! |---|---|
//! | `site_config` | all settings of a site |
//! | `schema` | their JSON Schema |
//! | `presets` | settings for the usual kinds of upstreams |
//! | `errors` | collects invalid settings |
//! | `lint` | finds valid settings that have no effect |
//! | `amounts` | times and sizes, with or without a unit |
//! | `options` | lifetimes, header edits, path rules and health checks |
//! | `rules` | choices where the caching RFCs allow several behaviours |
//! | `key_rules`, `query` | the parts of a request that belong to its cache key |
//! | `access` | who decides which clients may read stored content |
//! | `client_credentials` | the headers and parameters that identify a client |
//! | `credentials` | a site's own credentials for its origin |
//! | `client_features` | the method `PURGE`, and protocol upgrades |
//! | `forwarded` | tells origins how clients reached a site |
//! | `origins`, `tls` | load balancing, buffers and TLS for a site's origins |
//! | `budget` | limits for requests to origins, and pauses after `Retry-After` |
//! | `egress` | the proxy that a request to an origin goes through |
//! | `registry_routes` | the registries of a mirror, and how clients select one |
//! | `hosts` | lists of host names and wildcards |
//! | `ownership` | finds the site that loses clients to a new host pattern |

pub mod access;
pub(crate) mod amounts;
pub mod budget;
pub mod client_credentials;
pub mod client_features;
pub mod credentials;
pub mod egress;
pub mod errors;
pub mod forwarded;
pub mod hosts;
pub mod key_rules;
pub(crate) mod lint;
pub mod options;
pub(crate) mod origins;
pub mod ownership;
pub mod presets;
pub(crate) mod query;
pub(crate) mod registry_routes;
pub mod rules;
pub mod schema;
pub(crate) mod site_config;
pub(crate) mod tls;
