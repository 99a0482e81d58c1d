//! PURE. The variants of a site for its path rules, and for paths that origins may read as those of
//! different rules.

use std::sync::Arc;

use http::{HeaderName, HeaderValue};

use super::{Site, SiteConfig, build};
use crate::config::errors::{SiteError, SiteErrors};
use crate::config::options::{self, TtlConfig};
use crate::config::rules::CachingRules;
use crate::uri::pattern::PathPattern;

/// Most path rules of a site.
const PATHS_MAX: usize = 64;
/// Response headers that limit what browsers do with a page.
const RESTRICTING_HEADERS: [&str; 9] = [
    "content-disposition",
    "content-security-policy",
    "cross-origin-opener-policy",
    "cross-origin-resource-policy",
    "permissions-policy",
    "referrer-policy",
    "x-content-type-options",
    "x-frame-options",
    "x-robots-tag",
];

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
            protects: site.is_some_and(|site| {
                variant.protects_more_than(site) || variant.list_restrictions(site).next().is_some()
            }),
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
            || self.request_headers.list_differences(&other.request_headers).next().is_some()
    }

    /// The response headers that restrict browsers, as far as `other` does not set them alike.
    fn list_restrictions(&self, other: &Self) -> impl Iterator<Item = &(HeaderName, HeaderValue)> {
        let restricts = |name: &HeaderName| RESTRICTING_HEADERS.contains(&name.as_str());
        let set = self.response_headers.set.iter();
        set.filter(move |it| restricts(&it.0) && !other.response_headers.set.contains(it))
    }

    /// The variant for a path that an origin may read as one of any of the `candidates`. It has no
    /// lifetimes of its own, and sends no header about which the candidates disagree. Its
    /// responses have the restrictions of all candidates.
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
        for candidate in candidates {
            // What a rule sends to its own origin says nothing about the headers for this one.
            let is_rival = candidate.origin == self.origin;
            let differences = candidate.request_headers.list_differences(&self.request_headers);
            for name in differences.filter(|it| is_rival || !self.request_headers.changes(it)) {
                site.request_headers.add_removal(name);
            }
            // Removals come first, so they do not affect what is set.
            site.response_headers.remove.extend(candidate.response_headers.remove.iter().cloned());
            site.response_headers.set.extend(candidate.list_restrictions(self).cloned());
        }
        site.with_stamp()
    }
}
