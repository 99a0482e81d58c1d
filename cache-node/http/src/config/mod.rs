//! PURE. The settings of a site. Each module has the types that are deserialised, their
//! validation, and the parsed form. [`crate::site`] combines them.
//!
//! Invariant: a module that defines a table of `site_config` imports neither `site_config` nor
//! `options`, so that imports form no cycle.
//!
//! | module | purpose |
//! |---|---|
//! | `site_config` | all settings of a site and of a path rule |
//! | `schema` | their JSON Schema |
//! | `presets` | settings for the usual kinds of upstreams |
//! | `earlier_releases` | earlier versions of the presets |
//! | `errors` | collects invalid settings |
//! | `lint` | finds valid settings that have no effect |
//! | `void_patterns` | finds patterns and names that cannot match as intended |
//! | `amounts` | times and sizes, with or without a unit |
//! | `lists`, `path_patterns` | parse lists of names, and prefixes and globs |
//! | `cache_options` | what is cached, under which key, and for how long |
//! | `web_options` | the files and pages of web sites, and what browsers are told |
//! | `header_edits` | headers to set and to remove |
//! | `health` | health checks of origins |
//! | `options` | exports the types of optional settings |
//! | `path_rules` | combines a path rule with its site's settings |
//! | `rule_tables` | the tables of a path rule that keep its site's protections |
//! | `deny_rules` | the path rules that refuse requests |
//! | `routing` | maps the paths of clients to those of the origin |
//! | `cookies` | cookies that bypass the cache, or are removed |
//! | `bypass_conditions` | query parameters and headers that bypass the cache |
//! | `rules` | choices where the caching RFCs allow several behaviours |
//! | `key_rules`, `query` | the parts of a request that belong to its cache key |
//! | `access` | who decides which clients may read stored content |
//! | `client_credentials` | the headers and parameters that identify a client |
//! | `known_names` | the headers and cookies that software adds to ordinary requests |
//! | `credentials`, `site_credentials` | a site's own credentials for its origin |
//! | `client_features` | the method `PURGE`, and protocol upgrades |
//! | `regions` | the clusters and the webhook that a site's purges reach |
//! | `signed_urls`, `client_limits` | the signatures that requests need, and the rates of each client |
//! | `forwarded` | tells origins how clients reached a site |
//! | `forwarded_address` | finds the client's address behind trusted proxies |
//! | `https` | redirects clients to HTTPS |
//! | `origins`, `tls` | load balancing, buffers and TLS for a site's origins |
//! | `compress` | which responses are compressed |
//! | `budget` | limits for requests to origins, and pauses after `Retry-After` |
//! | `egress` | the proxy that a request to an origin goes through |
//! | `registry_routes` | the registries of a mirror, and how clients select one |
//! | `error_pages` | a site's pages for the errors that Shoal generates |
//! | `hosts` | lists of host names and wildcards |
//! | `ownership` | finds the site that loses clients to a new host pattern |

pub mod access;
pub(crate) mod amounts;
pub mod budget;
pub mod bypass_conditions;
pub(crate) mod cache_options;
pub mod client_credentials;
pub mod client_features;
pub mod client_limits;
pub mod compress;
pub mod cookies;
pub mod credentials;
pub(crate) mod deny_rules;
mod earlier_releases;
pub mod egress;
pub(crate) mod error_pages;
pub mod errors;
pub mod forwarded;
mod forwarded_address;
pub(crate) mod header_edits;
pub(crate) mod health;
pub mod hosts;
pub mod https;
pub mod key_rules;
pub(crate) mod known_names;
pub(crate) mod lint;
pub(crate) mod lists;
pub mod options;
pub(crate) mod origins;
pub mod ownership;
mod path_patterns;
pub(crate) mod path_rules;
pub mod presets;
pub(crate) mod query;
pub mod regions;
pub(crate) mod registry_routes;
pub mod routing;
pub mod rule_tables;
pub mod rules;
pub mod schema;
pub mod signed_urls;
pub(crate) mod site_config;
pub(crate) mod site_credentials;
pub(crate) mod tls;
pub mod void_patterns;
pub(crate) mod web_options;
