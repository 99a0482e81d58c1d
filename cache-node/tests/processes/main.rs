//! Tests with real processes on free loopback ports: clusters started by `shoal up`, nginx and the
//! deterministic origin behind them, bad input, crashes and restarts.
//!
//! `faults` tests the loss of members, links and disk space under load.
//!
//! Tests that start a cluster take turns, so that a machine with two cores is enough. Some need the
//! binaries of the whole workspace: run `make build` first.

#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]
#![expect(clippy::print_stdout, reason = "a failing test shows the output of the processes")]

mod accidents;
mod admin_tls;
mod administration;
mod admission;
mod applications;
mod audiences;
mod bad_origins;
mod buckets;
mod budget;
mod bulky_objects;
mod busy_nodes;
mod caller_secrets;
mod certificates;
mod changed_sites;
mod client_features;
mod client_tls;
mod clocks;
mod common;
mod compression;
mod continued_copies;
mod crowds;
mod cut_off;
mod damage;
mod demo;
mod downloads;
mod drains;
mod encodings;
mod examples;
mod failed_purges;
mod failures;
mod faults;
mod full_cluster;
mod growing_responses;
mod guide;
mod hardware;
mod history;
mod hub_revisions;
mod ignored_parameters;
mod incidents;
mod indexes;
mod limits;
mod listing;
mod logins;
mod many_purges;
mod membership;
mod memory_budget;
mod mirrors;
mod mixed_versions;
mod model_hub;
mod names;
mod nginx;
mod nginx_over_tls;
mod ollama;
mod origin_tls;
mod origins;
mod outages;
mod page;
mod personal_pages;
mod pin_survival;
mod pinned_content;
mod pins;
mod pins_at_scale;
mod prefetch_jobs;
mod privacy;
mod private_content;
mod proxying;
mod public_records;
mod publication;
mod purges;
mod quorum;
mod ranges;
mod received_purges;
mod recipes;
mod redirects;
mod refusals;
mod regions;
mod registries;
mod registry_clients;
mod restarts;
mod restores;
mod revalidations;
mod rights;
mod rules;
mod scrapes;
mod secrets;
mod servers;
mod service;
mod sharing;
mod signed_ranges;
mod silent_super_node;
mod site_findings;
mod site_owners;
mod sitemaps;
mod sites;
#[path = "../../../ci/skip.rs"]
mod skip;
mod slow_clients;
mod slow_peers;
mod spellings;
mod split_fills;
mod stale_copies;
mod tag_purges;
mod tiers;
mod traces;
mod uncached;
mod upload_limit;
mod variants;
mod visitors;
mod void_protections;
mod writes;
