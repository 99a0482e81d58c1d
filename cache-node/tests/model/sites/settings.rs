//! Draws a site's settings from the keys of the site model.
//!
//! By design, the generator has no list of combinations to avoid. It passes each setting to Shoal's own
//! validation, and omits only the rejected settings. `pairs.rs` requires a reason for every pair of
//! keys that never occurs together.

use std::fmt;
use std::sync::LazyLock;

use serde_json::{Value, json};
use shoal_http::config::presets::{MERGED_TABLES, SitePreset};
use shoal_http::config::void_patterns::find_void_patterns;
use shoal_http::site::{Sites, lint_site};

use super::values::{ModelKey, RULE, is_within, list_model_keys};
use crate::generate::ScenarioRng;

/// The probability of each key, in percent. Sparse sites leave the defaults in effect, and dense sites
/// combine rare keys.
const DENSITIES: [usize; 3] = [4, 14, 35];
const RULES_MAX: usize = 3;
/// The keys that select the paths of a rule.
const MATCHERS: [&str; 2] = ["path[].prefix", "path[].glob"];
/// Selects paths alone, or narrows a prefix.
const EXTENSIONS: &str = "path[].extensions";

pub(super) static MODEL_KEYS: LazyLock<Vec<ModelKey>> = LazyLock::new(list_model_keys);

#[derive(Clone, Debug, PartialEq)]
pub(super) struct SiteSetting {
    pub(super) key: String,
    /// The position of its rule, for a key of a path rule.
    rule: usize,
    value: Value,
}

/// The settings of a site that Shoal accepts. Their values contain placeholders.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct SiteSettings(pub(super) Vec<SiteSetting>);

impl SiteSettings {
    /// Adds the settings in lines such as `ttl.min_s = 1` or `path[0].bypass = true`. A line without
    /// a value gets a random one. Values are JSON.
    pub(super) fn add_lines(&mut self, rng: &mut ScenarioRng, lines: &[&str]) {
        let mut settings = Vec::new();
        for line in lines {
            let (key, value) = line.split_once(" = ").unwrap_or((line, ""));
            let rule = key.strip_prefix("path[").and_then(|rest| rest.split_once("]."));
            let key = rule.map_or(key.to_owned(), |(_, own)| format!("{RULE}{own}"));
            let rule = rule.map_or(0, |(position, _)| position.parse().unwrap());
            let Some(known) = MODEL_KEYS.iter().find(|it| it.name == key) else { continue };
            let mut setting = draw_setting(rng, known, rule);
            if !value.is_empty() {
                setting.value = serde_json::from_str(value).unwrap();
            }
            settings.push(setting);
        }
        self.add_accepted(&settings);
    }

    /// Adds random settings and path rules. It leaves the keys and tables in `spared` as they are.
    pub(super) fn add_random(&mut self, rng: &mut ScenarioRng, spared: &[&str]) {
        let density = rng.pick(&DENSITIES);
        let mut matchers = Vec::new();
        let mut others = Vec::new();
        let rules = if spared.contains(&"path") { 0 } else { rng.below(RULES_MAX + 1) };
        let is_drawn = |key: &&ModelKey| {
            let is_spared = |table: &&str| is_within(key.name.trim_start_matches(RULE), table);
            !key.values.is_empty() && !spared.iter().any(is_spared)
        };
        for rule in 0..rules {
            let matcher = if rng.chance(15) { EXTENSIONS } else { rng.pick(&MATCHERS) };
            let Some(key) = MODEL_KEYS.iter().find(|key| key.name == matcher) else { continue };
            let has_matcher = self.0.iter().any(|it| it.key.starts_with(RULE) && it.rule == rule);
            matchers.extend((!has_matcher).then(|| draw_setting(rng, key, rule)));
        }
        for key in MODEL_KEYS.iter().filter(is_drawn) {
            let in_rule = key.name.starts_with(RULE);
            let (tables, percent) = if in_rule { (rules, density.max(10)) } else { (1, density) };
            if !MATCHERS.contains(&key.name.as_str()) {
                for rule in 0..tables {
                    if rng.chance(percent) {
                        // Of two settings that exclude each other, either may come first.
                        let setting = draw_setting(rng, key, rule);
                        others.insert(rng.below(others.len() + 1), setting);
                    }
                }
            }
        }
        self.add_accepted(&[matchers, others.clone()].concat());
        self.add_webhook_secret(&others);
    }

    /// A drawn secret needs a URL. It would be too rare if that had to be drawn too, and first.
    fn add_webhook_secret(&mut self, drawn: &[SiteSetting]) {
        let secret = drawn.iter().find(|it| it.key == "purge_webhook.secret");
        let url = MODEL_KEYS.iter().find(|it| it.name == "purge_webhook.url");
        if let Some((secret, url)) = secret.zip(url) {
            let url = SiteSetting { key: url.name.clone(), rule: 0, value: url.values[0].clone() };
            self.add_accepted(&[url, secret.clone()]);
        }
    }

    /// Removes a key or table, and the settings that Shoal refuses without it.
    pub(super) fn remove(&mut self, table: &str) {
        let mut kept = std::mem::take(&mut self.0);
        kept.retain(|setting| !is_within(&setting.key, table));
        self.add_accepted(&kept);
    }

    /// Adds those of the settings that are not set yet, and that Shoal accepts beside the others.
    fn add_accepted(&mut self, settings: &[SiteSetting]) {
        let count = self.0.len();
        for setting in settings {
            if !self.0.iter().any(|own| own.key == setting.key && own.rule == setting.rule) {
                self.0.push(setting.clone());
            }
        }
        if self.0.len() == count || self.is_accepted() {
            return;
        }
        self.0.truncate(count);
        if settings.len() > 1 {
            let (first, second) = settings.split_at(settings.len() / 2);
            self.add_accepted(first);
            self.add_accepted(second);
        }
    }

    pub(super) fn is_accepted(&self) -> bool {
        let mut text =
            self.to_site().to_string().replace("{host}", "a.test").replace("{name}", "a");
        for (number, server) in ["main", "spare", "other"].into_iter().enumerate() {
            text = text.replace(&format!("{{{server}}}"), &format!("127.0.1.{number}:80"));
            text = text.replace(&format!("{{{server}:ip}}"), &format!("127.0.1.{number}"));
        }
        let is_valid = |site| {
            lint_site(&site).is_empty()
                && find_void_patterns(&site).is_empty()
                && Sites::new(vec![site]).is_ok()
        };
        serde_json::from_str(&text).is_ok_and(is_valid)
    }

    /// The site, with its preset and the keys that its settings need.
    pub(super) fn to_site(&self) -> Value {
        // The empty lists replace the public hosts of presets.
        let mut site = json!({
            "name": "{name}", "hosts": ["{host}", "www.{host}"], "origin": "http://{main}",
            "follow": [], "links": [], "registries": [],
        });
        let mut rules = vec![Value::Null; RULES_MAX];
        for SiteSetting { key, rule, value } in &self.0 {
            let table = if key.starts_with(RULE) { &mut rules[*rule] } else { &mut site };
            let names = key.trim_start_matches(RULE).split('.');
            *names.fold(table, |table, name| &mut table[name]) = value.clone();
        }
        rules.retain(|rule| !rule.is_null());
        if !rules.is_empty() {
            site["path"] = rules.into();
        }
        fill_in_preset(&mut site);
        add_needed_keys(&mut site);
        site
    }
}

impl fmt::Display for SiteSettings {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.iter().try_for_each(|SiteSetting { key, rule, value }| {
            write!(out, "{} = {value}; ", key.replace("[]", &format!("[{rule}]")))
        })
    }
}

fn draw_setting(rng: &mut ScenarioRng, key: &ModelKey, rule: usize) -> SiteSetting {
    let value = key.values[rng.below(key.values.len())].clone();
    SiteSetting { key: key.name.clone(), rule, value }
}

fn set_default(slot: &mut Value, value: Value) {
    if slot.is_null() {
        *slot = value;
    }
}

fn fill_in_preset(site: &mut Value) {
    let Some(name) = site["preset"].as_str() else { return };
    let keys: serde_json::Map<_, _> = toml::from_str(SitePreset::find(name).unwrap().keys).unwrap();
    for (key, value) in keys {
        match value {
            Value::Object(table) if MERGED_TABLES.contains(&key.as_str()) => {
                table.into_iter().for_each(|(own, value)| set_default(&mut site[&key][own], value));
            }
            value => set_default(&mut site[key], value),
        }
    }
}

/// Adds the keys without which another key is refused or has no effect.
fn add_needed_keys(site: &mut Value) {
    if site["credentials"].is_object() {
        let is_shared = site["access"] != "origin";
        if site["credentials"]["registries"].is_object() {
            site["registries"] = json!(["second.test=http://{spare}"]);
        }
        set_default(&mut site["credentials"]["scheme"], json!("basic"));
        set_default(&mut site["credentials"]["secret"], json!("site-secret"));
        set_default(&mut site["credentials"]["everyone_may_read"], json!(is_shared));
    }
    if site["https"]["redirect"] == true || site["forwarded"]["address_header"].is_string() {
        set_default(&mut site["forwarded"]["trust"], json!(["127.130.0.0/15"]));
    }
    if site["signed_urls"].is_object() {
        set_default(&mut site["signed_urls"]["keys"], json!(["signing-a"]));
    }
    add_needed_rule_keys(site);
    site.get_mut("path")
        .and_then(Value::as_array_mut)
        .into_iter()
        .flatten()
        .for_each(add_needed_rule_keys);
}

/// Like [`add_needed_keys`], for the tables that sites and rules have in common.
fn add_needed_rule_keys(table: &mut Value) {
    // All origins of a table must have the same content.
    if table["more_origins"].is_array() {
        let is_routed = table["origin"] == "http://{other}";
        table["more_origins"][0] =
            json!(if is_routed { "http://{other}" } else { "http://{spare}" });
    }
    if table["compress"].is_object() {
        set_default(&mut table["compress"]["codings"], json!(["gzip"]));
    }
    if table["files"].is_object() && table["files"]["paths"].is_null() {
        set_default(&mut table["files"]["extensions"], json!(["css", "jar"]));
    }
    let limits = &table["client_limits"];
    if limits.is_object()
        && limits["misses_per_s"].is_null()
        && limits["requests_per_min"].is_null()
    {
        set_default(&mut table["client_limits"]["requests_per_s"], json!(1000));
    }
    if table["budget"]["wait_ms"].is_number() {
        set_default(&mut table["budget"]["max_pause_s"], json!(5));
    }
}
