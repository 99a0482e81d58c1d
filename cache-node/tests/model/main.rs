//! The model test of the edge: whatever Shoal answers, the origin would have given that client
//! within the time that the rules allow.
//!
//! Each seed generates one scenario of each of five families. Their steps run against real nodes and
//! mock hosts on loopback, an oracle judges the recorded history, and a failing scenario is shrunk
//! (`family.rs`). A seed fixes the scenario, but not the order of concurrent requests.
//!
//! | family | varies | starts at |
//! |---|---|---|
//! | upstreams | registries, hubs, buckets and their quirks; ranges, conditions, time and failures | `generate.rs`, `catalogue/`, `oracle/` |
//! | sites | every key of a site; spellings of paths, hosts, headers and cookies; proxies and chains | `sites/` |
//! | visitors | lifetimes, ages, variants, crowds, and what CDNs and browsers add; it also judges the cost | `visitors/` |
//! | deployments | servers that change behind one address, what they send for files that they lack, and purges | `deployments/` |
//! | web sites | the web presets; public and protected files, placeholders and pages | `web_sites/` |
//!
//! `survival/` is a further test, with a cluster per seed: pins under outages, restarts and damage.
//!
//! To add a behaviour of upstreams, add a `Quirk`, implement it in `world.rs`, and use it in
//! `catalogue/`. The oracle calls the same world, so it needs a change only for a new rule. A new
//! site option needs values in `sites/values.rs`, unless it is a boolean or an enumeration.
//!
//! | variable | meaning |
//! |---|---|
//! | `SHOAL_MODEL_SEEDS`, `SHOAL_MODEL_FROM` | the number of seeds, and the first |
//! | `SHOAL_MODEL_PIN_SEEDS` | the number of upstreams that also run with pins; default: 3 % |
//! | `SHOAL_MODEL_SURVIVAL_SEEDS`, `SHOAL_MODEL_CLUSTERS` | the seeds of `survival/`, by default three quick ones, and how many run at a time, by default 4 |
//! | `SHOAL_MODEL_REQUESTS` | if set, the histories of `survival/` include the upstreams' requests |
//! | `SHOAL_MODEL_SEED` | runs only this seed, and prints its history |
//! | `SHOAL_MODEL_REPORTS` | the number of failures to shrink before the test stops; default 1 |
//! | `SHOAL_MODEL_SHRINK_S` | the time for shrinking one failure; default 45 |
//! | `SHOAL_MODEL_BINARY` | another build of `shoal` to test |
//! | `SHOAL_MODEL_UNKNOWN_KEYS` | site keys that this other build lacks, separated by commas |

#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]
#![expect(clippy::disallowed_methods, reason = "real nodes run in real time")]
#![expect(clippy::print_stdout, reason = "a long run shows its progress")]

mod ballast;
mod campaigns;
mod catalogue;
mod changing_tags;
mod client;
mod closings;
mod cluster;
#[path = "../processes/common/codings.rs"]
mod codings;
mod compression;
mod content;
mod coverage;
mod credentials;
mod deployments;
mod downloads;
mod family;
mod generate;
mod guards;
mod history;
mod hosts;
mod loans;
mod oracle;
mod overload;
mod pins;
mod plugin_purges;
mod prefixes;
mod run;
mod scenario;
mod shrink;
mod sites;
mod survival;
mod visitors;
mod web_sites;
mod wire;
mod world;

use std::ops::Range;

use cluster::ModelCluster;
use deployments::GeneratedDeployments;
use family::run_seeds;
use run::GeneratedUpstreams;
use sites::GeneratedSites;
use visitors::GeneratedVisitors;
use web_sites::GeneratedWebSites;

const SEEDS_DEFAULT: u64 = 1000;
/// By default, one in this many seeds also runs with pins.
const SEEDS_PER_PIN_SEED: usize = 33;
/// The maximum number of seeds with pins. Their pins are never removed, and must fit the quota.
const PIN_SEEDS_MAX: usize = 150;
/// These pin a response that sets a cookie, the page of the site's account, and a layer that has another
/// entity-tag in each repository.
const RARE_PIN_SEEDS: [u64; 3] = [320_026, 320_069, 370_008];

fn read_variable(name: &str) -> Option<String> {
    std::env::var(format!("SHOAL_MODEL_{name}")).ok().filter(|value| !value.is_empty())
}

fn read_number(name: &str) -> Option<u64> {
    let parse =
        |text: String| text.parse().unwrap_or_else(|_| panic!("{name}={text} is not a number"));
    read_variable(name).map(parse)
}

fn select_seeds() -> Range<u64> {
    let from = read_number("FROM").unwrap_or(1);
    let all = from..from + read_number("SEEDS").unwrap_or(SEEDS_DEFAULT);
    read_number("SEED").map_or(all, |seed| seed..seed + 1)
}

#[tokio::test]
async fn every_response_is_one_that_the_origin_would_give() {
    let cluster = ModelCluster::start(100).await;
    run_seeds::<GeneratedUpstreams>(&cluster).await;
    let share = select_seeds().count().div_ceil(SEEDS_PER_PIN_SEED);
    let count = read_number("PIN_SEEDS").map_or(share, |count| count as usize);
    let mut seeds: Vec<_> = select_seeds().take(count.min(PIN_SEEDS_MAX)).collect();
    if read_variable("SEED").is_none() {
        seeds.extend(RARE_PIN_SEEDS);
    }
    pins::run_with_pins(&cluster, &seeds).await;
    loans::run_with_loans(&cluster).await;
    cluster.assert_clean_logs();
}

#[tokio::test]
async fn every_response_of_a_generated_site_is_for_its_client() {
    let cluster = ModelCluster::start(101).await;
    GeneratedSites::write_secrets(&cluster);
    run_seeds::<GeneratedSites>(&cluster).await;
    cluster.assert_clean_logs();
}

#[tokio::test]
async fn every_response_to_a_visitor_costs_no_more_than_it_must() {
    let cluster = ModelCluster::start_empty(102).await;
    run_seeds::<GeneratedVisitors>(&cluster).await;
    cluster.assert_clean_logs();
}

#[tokio::test]
async fn every_response_after_a_deployment_keeps_pages_working() {
    let cluster = ModelCluster::start(103).await;
    run_seeds::<GeneratedDeployments>(&cluster).await;
    cluster.assert_clean_logs();
}

#[tokio::test]
async fn every_response_of_a_web_preset_is_its_visitors_own() {
    let cluster = ModelCluster::start_empty(109).await;
    run_seeds::<GeneratedWebSites>(&cluster).await;
    cluster.assert_clean_logs();
}

#[tokio::test]
async fn a_ready_pin_survives_what_a_cluster_meets() {
    survival::run_survival_seeds().await;
}
