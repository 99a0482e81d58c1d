//! PURE. The path rules that have `deny`. `upstream::denials` applies them.
//!
//! They form a list of their own. Otherwise a preset's rule for `*.tgz` would hide a later denial, and an
//! exception would cost its paths the preset's lifetimes.

use serde_json::json;

use super::errors::{InvalidSetting, SiteErrors};
use super::path_rules::read_paths;
use super::registry_routes::read_registries;
use super::site_config::{PathConfig, SiteConfig};
use crate::upstream::package_names::normalize_pattern;
use crate::uri::address::OriginUrl;
use crate::uri::pattern::PathPattern;

/// Longest message, in bytes.
const MESSAGE_BYTES_MAX: usize = 256;
/// The message of a rule that has none.
const DEFAULT_MESSAGE: &str = "a rule of the cache denies this path";
/// The keys that a rule with `deny` may have.
const KEYS: [&str; 5] = ["deny", "extensions", "glob", "message", "prefix"];

/// A validated rule.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct DenyRule {
    pub(crate) paths: PathPattern,
    /// The same paths with the name of their package as clients send it, if that differs.
    pub(crate) normalized: Option<PathPattern>,
    /// Printable ASCII; `None` for an exception.
    pub(crate) message: Option<String>,
    /// The pattern names content by its digest.
    pub(crate) has_digest: bool,
}

/// The deny rules of a site, which all its variants share.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct DenyRules {
    pub(crate) rules: Vec<DenyRule>,
    /// The exact names in the site's `registries`, with their addresses.
    pub(crate) registries: Vec<(String, OriginUrl)>,
}

impl DenyRules {
    pub(crate) fn read(config: &SiteConfig, faults: &mut SiteErrors) -> Self {
        let read =
            |rule| faults.unwrap_or_record("path", read_rule(rule, config.preset.as_deref()));
        let rules = config.path.iter().filter_map(read).collect();
        let listed = read_registries(&config.registries).unwrap_or_default().into_iter();
        let registries =
            listed.filter_map(|it| Some((it.pattern.clone(), it.locate(&it.pattern)?)));
        Self { rules, registries: registries.collect() }
    }
}

/// Returns `None` for a rule without `deny`.
fn read_rule(rule: &PathConfig, preset: Option<&str>) -> Result<Option<DenyRule>, InvalidSetting> {
    const ALONE: &str = "a rule with deny has only its paths and a message: move this key to a rule \
                         of its own";
    if let Some(message) = &rule.message {
        let is_printable = message.bytes().all(|byte| matches!(byte, b' '..=b'~'));
        if !is_printable || !(1..=MESSAGE_BYTES_MAX).contains(&message.len()) {
            return Err((message.clone(), "write message as 1 to 256 printable ASCII characters"));
        }
        if rule.deny != Some(true) {
            return Err((message.clone(), "add deny = true to the rule, or remove its message"));
        }
    }
    let Some(denies) = rule.deny else { return Ok(None) };
    let written = json!(rule);
    let mut keys = written.as_object().into_iter().flat_map(|table| table.keys());
    if let Some(other) = keys.find(|key| !KEYS.contains(&key.as_str())) {
        return Err((other.clone(), ALONE));
    }
    let message = denies.then(|| rule.message.as_deref().unwrap_or(DEFAULT_MESSAGE).to_owned());
    let has_digest = rule.prefix.iter().chain(&rule.glob).any(|text| text.contains("sha256:"));
    let paths = read_paths(rule)?;
    let normalized = normalize_pattern(preset, &paths, !denies);
    Ok(Some(DenyRule { paths, normalized, message, has_digest }))
}

/// Splits path rules into the two lists in which the first match applies.
pub(super) fn split_lists(rules: &[PathConfig]) -> [Vec<PathConfig>; 2] {
    let (with_deny, others) = rules.iter().cloned().partition(|rule| rule.deny.is_some());
    [with_deny, others]
}
