//! Tests of the generator: the seeds that CI runs set every key of the site model, and every pair of
//! features occurs together in some seed. No cluster runs.
//!
//! The features of a plan are the keys of its site, its episodes, its origin's dialect, its kind of
//! login, a chain, an outage, and a change of the site.

use std::collections::BTreeMap;

use serde_json::Value;

use super::dialect::Dialect;
use super::episodes::Episode;
use super::plan::SitePlan;
use super::settings::MODEL_KEYS;
use super::values::{NOT_GENERATED, RULE, is_within};
use super::writer::generate_plan;
use crate::SEEDS_DEFAULT;

/// Features that cannot be combined, and the reason. A name stands for all features that begin with it.
struct ExcludedPair {
    one: &'static [&'static str],
    other: &'static [&'static str],
    reason: &'static str,
}

const MIRROR_KEYS: &[&str] = &["registries", "credentials.registries"];
const PATH_MAPPINGS: &[&str] = &["origin_path", "path[].origin_path", "path[].strip_prefix"];
/// The episodes that occur only as the first of a plan.
const FIRST_EPISODES: &[&str] = &[
    "episode Signatures",
    "episode Proxies",
    "episode Network",
    "episode Loosening",
    "episode Sitemap",
    "episode Pin",
    "episode SiteFile",
];

const EXCLUDED_PAIRS: &[ExcludedPair] = &[
    ExcludedPair { one: &["dialect"], other: &["dialect"], reason: "an origin has one dialect" },
    ExcludedPair { one: &["login"], other: &["login"], reason: "an origin has one kind of login" },
    ExcludedPair {
        one: FIRST_EPISODES,
        other: FIRST_EPISODES,
        reason: "each chooses the site's theme; the keys of these themes meet",
    },
    ExcludedPair {
        one: &["episode SiteFile"],
        other: &["login Bearer", "login Header", "login Parameter", "login Connection"],
        reason: "the protections in these files name a cookie",
    },
    ExcludedPair {
        one: &["access"],
        other: &["compress", "path[].compress", "credentials.everyone_may_read"],
        reason: "Shoal refuses these keys with access = \"origin\"",
    },
    ExcludedPair {
        one: &["episode Network", "episode Sitemap"],
        other: &["compress", "path[].compress", "credentials.everyone_may_read"],
        reason: "these episodes need access = \"origin\", with which Shoal refuses these keys",
    },
    ExcludedPair {
        one: MIRROR_KEYS,
        other: &["signed_urls", "episode Signatures"],
        reason: "Shoal refuses them: the clients of registries cannot sign",
    },
    ExcludedPair {
        one: MIRROR_KEYS,
        other: &["path[].origin", "episode Sitemap"],
        reason: "Shoal refuses a rule's own origin on a site with registries",
    },
    ExcludedPair {
        one: &["client_limits.requests_per_s"],
        other: &["client_limits.requests_per_min"],
        reason: "Shoal refuses two rates for the same requests",
    },
    ExcludedPair {
        one: &["host_header"],
        other: &["origin_host"],
        reason: "Shoal refuses two choices of the origin's Host",
    },
    ExcludedPair {
        one: &["links", "registries", "credentials.registries"],
        other: PATH_MAPPINGS,
        reason: "Shoal refuses to change the paths of a site with links or registries",
    },
    ExcludedPair {
        one: &["parent_token"],
        other: &["origin_path"],
        reason: "Shoal refuses to change the paths in a region, where purges would miss them",
    },
];

impl ExcludedPair {
    fn covers(&self, first: &str, second: &str) -> bool {
        let lists = |names: &[&str], feature: &str| {
            names
                .iter()
                .any(|name| is_within(feature, name) || feature.starts_with(&format!("{name} ")))
        };
        (lists(self.one, first) && lists(self.other, second))
            || (lists(self.one, second) && lists(self.other, first))
    }
}

/// The values that a site gives to a key, in its own tables or in those of its rules.
fn list_set_values<'a>(site: &'a Value, key: &str) -> Vec<&'a Value> {
    let tables = match site["path"].as_array() {
        _ if !key.starts_with(RULE) => std::slice::from_ref(site),
        rules => rules.map_or(&[][..], Vec::as_slice),
    };
    let descend =
        |table| key.trim_start_matches(RULE).split('.').fold(table, |it: &Value, name| &it[name]);
    tables.iter().map(descend).filter(|value| !value.is_null()).collect()
}

fn list_features(plan: &SitePlan) -> Vec<String> {
    let site = plan.rounds[0].site.to_site();
    let is_set = |key: &&super::values::ModelKey| {
        list_set_values(&site, &key.name).iter().any(|value| key.values.contains(value))
    };
    let mut features: Vec<_> = MODEL_KEYS.iter().filter(is_set).map(|it| it.name.clone()).collect();
    features.extend(plan.episodes.iter().map(|episode| format!("episode {episode:?}")));
    features.push(format!("dialect {:?}", plan.dialect));
    features.extend(format!("login {:?}", plan.login).split('(').next().map(str::to_owned));
    let conditions = [
        ("chain", plan.child.is_some()),
        ("outage", plan.rounds[1].outage.is_some()),
        ("change", plan.rounds[0].site != plan.rounds[1].site),
    ];
    features.extend(conditions.iter().filter(|it| it.1).map(|it| it.0.to_owned()));
    features
}

fn check_every_value_is_generated(plans: &[SitePlan]) {
    let sites: Vec<_> = plans.iter().map(|plan| plan.rounds[0].site.to_site()).collect();
    let mut missing = Vec::new();
    for key in MODEL_KEYS.iter() {
        let has_reason = NOT_GENERATED.iter().any(|(table, _)| is_within(&key.name, table));
        if key.values.is_empty() && !has_reason {
            missing.push(key.name.clone());
        }
        let is_set = |value| sites.iter().any(|it| list_set_values(it, &key.name).contains(&value));
        let unset = key.values.iter().filter(|value| !is_set(value));
        missing.extend(unset.map(|value| format!("{} = {value}", key.name)));
    }
    assert!(missing.is_empty(), "no site has {missing:#?}: add values or a reason to values.rs");
    for (table, reason) in NOT_GENERATED {
        let exists = MODEL_KEYS.iter().any(|key| is_within(&key.name, table));
        assert!(exists, "the site model has no {table}, which is left out because {reason}");
    }
}

fn check_features_meet(plans: &[SitePlan]) {
    // For each feature, whether each plan has it.
    let mut presence: BTreeMap<String, Vec<bool>> = BTreeMap::new();
    for (index, plan) in plans.iter().enumerate() {
        for feature in list_features(plan) {
            presence.entry(feature).or_insert_with(|| vec![false; plans.len()])[index] = true;
        }
    }
    let episodes = Episode::ALL.map(|episode| format!("episode {episode:?}"));
    let dialects = Dialect::ALL.map(|dialect| format!("dialect {dialect:?}"));
    for feature in episodes.iter().chain(&dialects) {
        assert!(presence.contains_key(feature), "no plan has the {feature}");
    }
    let mut apart = Vec::new();
    for (at, (first, in_first)) in presence.iter().enumerate() {
        for (second, in_second) in presence.iter().skip(at + 1) {
            if !in_first.iter().zip(in_second).any(|(one, other)| *one && *other) {
                apart.push([first, second]);
            }
        }
    }
    for pair in EXCLUDED_PAIRS {
        let is_needed = apart.iter().any(|[first, second]| pair.covers(first, second));
        assert!(is_needed, "these features meet, so remove the reason: {}", pair.reason);
    }
    apart.retain(|[first, second]| !EXCLUDED_PAIRS.iter().any(|it| it.covers(first, second)));
    assert!(apart.is_empty(), "these features never meet, and have no stated reason: {apart:?}");
}

#[test]
fn the_default_seeds_set_every_key_and_combine_all_features() {
    let plans: Vec<_> = (1..=SEEDS_DEFAULT).map(generate_plan).collect();
    check_every_value_is_generated(&plans);
    check_features_meet(&plans);
}
