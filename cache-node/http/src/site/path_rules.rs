//! PURE. The variants of a site for its path rules, and for paths that origins may read as those of
//! different rules.

use std::sync::Arc;

use super::{Site, SiteConfig, build};
use crate::config::errors::{SiteError, SiteErrors};
use crate::config::options::{self, TtlConfig};
use crate::config::rules::CachingRules;
use crate::uri::pattern::PathPattern;

/// Most path rules of a site.
const PATHS_MAX: usize = 64;

/// A validated path rule.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct PathRule {
    pub(crate) paths: PathPattern,
    /// The complete settings for these paths.
    pub(crate) site: Arc<Site>,
    /// The site's own settings are not safe for these paths.
    pub(crate) protects: bool,
}

/// Validates the path rules: each results in a complete site of its own. `site` is `None` if the
/// site itself is invalid.
pub(super) fn read_path_rules(
    config: &SiteConfig,
    site: Option<&Site>,
    faults: &mut SiteErrors,
) -> Vec<PathRule> {
    if config.path.len() > PATHS_MAX {
        faults.add("path", config.path.len(), "write at most 64 path rules");
        return Vec::new();
    }
    let mut read = Vec::with_capacity(config.path.len());
    for rule in &config.path {
        let paths = match options::read_paths(rule) {
            Ok(paths) => paths,
            Err((value, remedy)) => {
                faults.add("path", value, remedy);
                continue;
            }
        };
        let mut rule_errors = SiteErrors { site: config.name.clone(), errors: Vec::new() };
        let variant = build(&rule.apply_to(config), Some(rule), &mut rule_errors);
        // Report errors in the site itself only once.
        rule_errors.errors.retain(|fault| !faults.errors.contains(fault));
        let own = rule_errors.errors.into_iter();
        faults.errors.extend(own.map(|fault| SiteError { field: "path", ..fault }));
        read.extend(variant.map(|variant| PathRule {
            paths,
            protects: site.is_some_and(|site| variant.protects_more_than(site)),
            site: Arc::new(variant),
        }));
    }
    read
}

impl Site {
    /// Whether the settings of `other` may share or send something that these settings keep apart.
    pub(crate) fn protects_more_than(&self, other: &Self) -> bool {
        (self.bypass && !other.bypass)
            || self.key != other.key
            || self.cookies.removes_or_bypasses_more_than(&other.cookies)
            || self.request_headers.names().any(|name| !other.request_headers.changes(name))
    }

    /// The variant for a path that an origin may read as one of any of the `candidates`. It has no
    /// lifetimes of its own, and sends no client's header that a candidate sets or removes.
    pub(crate) fn for_uncertain_path(&self, bypass: bool, candidates: &[&Self]) -> Self {
        let negative_s = Default::default();
        let ttl = TtlConfig {
            default_s: None,
            forced_s: None,
            min_s: None,
            negative_s,
            ..self.ttl.clone()
        };
        let rules = CachingRules {
            default_ttl_s: None,
            forced_ttl_s: None,
            negative_ttl_s: ttl.negative_s.clone(),
            ..self.rules.clone()
        };
        let mut site = Self {
            config: Arc::new(SiteConfig { bypass, ttl, ..SiteConfig::clone(&self.config) }),
            paths: Vec::new(),
            immutable: None,
            rules,
            ..self.clone()
        };
        for name in candidates.iter().flat_map(|it| it.request_headers.names()) {
            site.request_headers.add_removal(name);
        }
        site.with_stamp()
    }
}
