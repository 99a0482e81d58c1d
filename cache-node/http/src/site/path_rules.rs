//! PURE. The variants of a site for its path rules, and for paths that match different rules depending
//! on how the origin interprets them.

use std::sync::Arc;

use http::header::{CONTENT_SECURITY_POLICY, X_FRAME_OPTIONS};
use http::{HeaderName, HeaderValue};

use super::{Site, SiteConfig};
use crate::config::options::{HeaderEdits, PathConfig, TtlConfig};
use crate::config::rules::CachingRules;
use crate::uri::pattern::PathPattern;

/// Restrictive headers for which browsers enforce every line.
const CUMULATIVE_HEADERS: [HeaderName; 2] = [CONTENT_SECURITY_POLICY, X_FRAME_OPTIONS];
/// Other response headers that limit what browsers and caches do with a page, each with the words
/// in its restricting values.
const RESTRICTING_HEADERS: [(&str, &[&str]); 9] = [
    ("cache-control", &["private", "no-store"]),
    ("content-disposition", &["attachment"]),
    ("content-type", &["text/plain", "application/octet-stream"]),
    ("cross-origin-opener-policy", &["same-"]),
    ("cross-origin-resource-policy", &["same-"]),
    ("permissions-policy", &["()"]),
    ("referrer-policy", &["no-referrer", "same-origin", "strict-origin"]),
    ("x-content-type-options", &["nosniff"]),
    ("x-robots-tag", &["no"]),
];

/// Why the site's own settings are not safe for the paths of a rule.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RuleProtection {
    None,
    /// The rule only restricts what clients do with responses.
    Responses,
    /// The rule has its own limits for clients or for the origin.
    Limits,
    /// The rule limits what is shared or sent to the origin.
    Requests,
}

/// Which path rule has selected a variant of a site.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum MatchedRule {
    None,
    /// The rule with this prefix, glob or list of extensions.
    Pattern(String),
    /// The possible interpretations of the path select different rules.
    Uncertain,
}

impl MatchedRule {
    pub(super) fn new(rule: Option<&PathConfig>) -> Self {
        let pattern = rule.and_then(|rule| rule.prefix.as_ref().or(rule.glob.as_ref()));
        if let Some(extensions) = rule.and_then(|rule| rule.extensions.as_ref()) {
            let prefix = pattern.map_or("", String::as_str);
            return Self::Pattern(format!("{prefix}*.{{{}}}", extensions.join(",")));
        }
        pattern.cloned().map_or(Self::None, Self::Pattern)
    }
}

/// A validated path rule.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct PathRule {
    pub(crate) paths: PathPattern,
    /// The same paths with the name of their package as clients send it, if that differs.
    pub(crate) normalized: Option<PathPattern>,
    /// The complete settings for these paths.
    pub(crate) site: Arc<Site>,
    pub(crate) protection: RuleProtection,
}

fn list_restricting_words(name: &HeaderName) -> &'static [&'static str] {
    RESTRICTING_HEADERS.iter().find(|(known, _)| name == known).map_or(&[], |(_, words)| words)
}

impl Site {
    /// Whether the settings of `other` may share or send something that these settings keep apart.
    pub(crate) fn protects_more_than(&self, other: &Self) -> bool {
        (self.bypass && !other.bypass)
            || self.bypass_if.bypasses_more_than(&other.bypass_if)
            || self.key != other.key
            || self.set_cookie < other.set_cookie
            || self.rules.targeted != other.rules.targeted
            || other.config.follow.iter().any(|host| !self.config.follow.contains(host))
            || (other.compress.is_enabled() && !self.compress.is_enabled())
            || self.cookies.removes_or_bypasses_more_than(&other.cookies)
            || self.request_headers.list_differences(&other.request_headers).next().is_some()
    }

    pub(super) fn has_other_limits_than(&self, other: &Self) -> bool {
        self.limits != other.limits
            || self.budget != other.budget
            || self.methods != other.methods
            || self.max_upload_bytes != other.max_upload_bytes
            || self.upgrade.protocols != other.upgrade.protocols
            || self.upgrade.max != other.upgrade.max
    }

    /// Adopts the limits of `other` where they are stricter, so that no spelling of a path evades its
    /// rule's limits.
    fn tighten_limits(&mut self, other: &Self) {
        let config = Arc::make_mut(&mut self.config);
        let sizes = [config.max_upload_bytes, other.max_upload_bytes];
        config.max_upload_bytes = sizes.into_iter().filter(|it| *it > 0).min().unwrap_or(0);
        config.upgrade.protocols.retain(|name| other.upgrade.protocols.contains(name));
        if other.upgrade.max < config.upgrade.max {
            config.upgrade.max = other.upgrade.max;
            self.own_tunnels.clone_from(&other.own_tunnels);
        }
        if other.first == self.first && other.budget.is_stricter_than(&config.budget) {
            config.budget = other.budget;
            self.own_budget.clone_from(&other.own_budget);
        }
        if other.limits.strictness() > self.limits.strictness() {
            self.limits.clone_from(&other.limits);
        }
        if self.methods.is_empty() {
            self.methods.clone_from(&other.methods);
        } else {
            self.methods.retain(|method| other.allows(method));
            // An empty list would allow all methods.
            self.is_ambiguous |= self.methods.is_empty();
        }
    }

    /// The name under which this variant's requests to the origin are counted against `budget`.
    pub fn budget_name(&self) -> String {
        match &self.own_budget {
            Some(own) => format!("{}#{own}", self.label()),
            None => self.label().to_owned(),
        }
    }

    /// The name under which this variant's tunnels are counted against `upgrade.max`.
    pub fn tunnels_name(&self) -> String {
        format!("{}#{}", self.name(), self.own_tunnels.as_deref().unwrap_or_default())
    }

    /// Whether this variant is that of a path rule with a forced lifetime, which declares its paths public.
    pub(crate) fn has_public_paths(&self) -> bool {
        self.rules.forced_ttl_s > Some(0) && matches!(self.rule, MatchedRule::Pattern(_))
    }

    /// Whether some path rule refuses requests, or changes where they go or which share a response.
    pub fn has_rules_for_requests(&self) -> bool {
        !self.deny.rules.is_empty()
            || self.paths.iter().any(|rule| {
                rule.protection == RuleProtection::Requests
                    || rule.site.origin != self.origin
                    || rule.site.routing != self.routing
            })
    }

    /// The response headers that restrict browsers, except those that `other` sets identically.
    pub(super) fn list_restrictions(
        &self,
        other: &Self,
    ) -> impl Iterator<Item = &(HeaderName, HeaderValue)> {
        let restricts = |(name, value): &(HeaderName, HeaderValue)| {
            let value = value.to_str().unwrap_or_default().to_ascii_lowercase();
            let words = list_restricting_words(name);
            CUMULATIVE_HEADERS.contains(name) || words.iter().any(|word| value.contains(word))
        };
        let set = self.response_headers.set.iter();
        set.filter(move |it| restricts(it) && !other.response_headers.set.contains(it))
    }

    /// This variant, with `bypass` if the target has a parameter of `bypass_if.query`. Prefetches
    /// and pins then treat the URL as they treat a bypassed path.
    pub(crate) fn for_query(self: Arc<Self>, target: &str) -> Arc<Self> {
        let bypass_parameter = self.bypass_if.find_parameter(target).map(str::to_owned);
        if self.bypass || bypass_parameter.is_none() {
            return self;
        }
        Arc::new(Self {
            config: Arc::new(SiteConfig { bypass: true, ..SiteConfig::clone(&self.config) }),
            paths: Vec::new(),
            immutable: None,
            bypass_parameter,
            ..Self::clone(&self)
        })
    }

    /// The variant for a path that an origin may interpret as belonging to any of the `candidates`. It
    /// has no lifetimes of its own, and sends no header about which the candidates disagree. It has the
    /// limits of all candidates, and its responses have their restrictions.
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
            rule: MatchedRule::Uncertain,
            is_bypass_implied: bypass && !self.bypass,
            rules,
            ..self.clone()
        };
        for candidate in candidates {
            site.tighten_limits(candidate);
            // The headers that a rule sends to its own origin are irrelevant to this origin.
            let is_rival = candidate.origin == self.origin;
            let differences = candidate.request_headers.list_differences(&self.request_headers);
            for name in differences.filter(|it| is_rival || !self.request_headers.changes(it)) {
                site.request_headers.add_removal(name);
            }
            // Removals come first, so they do not affect what is set.
            let may_restrict = |name: &&HeaderName| {
                CUMULATIVE_HEADERS.contains(name) || !list_restricting_words(name).is_empty()
            };
            let removed = candidate.response_headers.remove.iter().filter(|it| !may_restrict(it));
            site.response_headers.remove.extend(removed.cloned());
            for restriction in candidate.list_restrictions(self) {
                let HeaderEdits { set, append, .. } = &mut site.response_headers;
                let list = if CUMULATIVE_HEADERS.contains(&restriction.0) { append } else { set };
                if !list.contains(restriction) {
                    list.push(restriction.clone());
                }
            }
        }
        site.with_stamp()
    }
}

#[cfg(test)]
mod tests {
    use crate::site::Sites;

    #[test]
    fn a_moved_rule_keeps_the_buckets_of_its_clients() {
        let find_buckets = |prefixes: [&str; 2]| {
            let rules = prefixes
                .map(|it| format!("[[path]]\nprefix = '{it}'\nclient_limits.requests_per_s = 1\n"));
            let text =
                format!("name = 'a'\nhosts = ['a']\norigin = 'http://o'\n{}", rules.concat());
            let sites = Sites::new(vec![toml::from_str(&text).unwrap()]).unwrap();
            ["/a/1", "/b/1"].map(|it| sites.get("a").unwrap().for_target(it).limits.rule)
        };
        let buckets = find_buckets(["/a/", "/b/"]);
        assert_ne!(buckets[0], buckets[1]);
        assert_eq!(find_buckets(["/b/", "/a/"]), buckets);
    }
}
