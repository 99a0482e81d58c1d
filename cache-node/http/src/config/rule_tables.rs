//! PURE. The tables of a path rule that keep the protections of its site: `cookies`, `key` and `bypass_if`.
//!
//! Invariants: a rule drops a protection only by naming it, or by removing what it protects against. Its
//! lists add to the site's, and an empty list drops the site's. It inherits nothing that lets more
//! requests share a response, such as `cookies.harmless` or `key.ignore`.
//!
//! Decided: releases up to 0.4 stored and exported a rule's `key` with all of its six keys, whichever the
//! user had written. In that form, empty values name nothing. They stored no empty list of the other tables.

use schemars::JsonSchema;
use serde::{Deserialize, Deserializer, Serialize};

use super::bypass_conditions::BypassConditions;
use super::cache_options::KeyConfig;
use super::cookies::{CookiesConfig, may_overlap};
use super::origins::is_default;
use super::query::QueryConfig;
use super::site_config::SiteConfig;
use crate::uri::glob::glob_matches;

/// A path rule's `cookies`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, JsonSchema, Serialize)]
#[serde(deny_unknown_fields, default)]
pub struct RuleCookies {
    /// Further cookies whose requests bypass the cache; `[]` for none, not even the site's.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub bypass: Option<Vec<String>>,
    /// Further cookies to remove from all requests; `[]` for none, not even the site's.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub drop: Option<Vec<String>>,
    /// Further cookies to remove from requests that use the cache; `[]` for none, not even the site's.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub strip: Option<Vec<String>>,
    /// The only cookies that stay in requests that use the cache, instead of the site's; `[]` removes all.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub keep: Option<Vec<String>>,
    /// Cookies that are sent, but neither identify a user nor change the response.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub harmless: Vec<String>,
}

/// A path rule's `key`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, JsonSchema, Serialize)]
#[serde(deny_unknown_fields, default)]
pub struct RuleKey {
    /// Query parameters in the cache key: `"all"`, `"none"`, or a list of names.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub query: Option<QueryConfig>,
    /// Query parameters to leave out; `*` matches any text.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ignore: Option<Vec<String>>,
    /// Ignore the order of query parameters.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub sort: Option<bool>,
    /// Never send the parameters outside the cache key with a request that uses the cache.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub strip: bool,
    /// Further request headers in the cache key; `[]` for none, not even the site's.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub headers: Option<Vec<String>>,
    /// Further cookies in the cache key; `[]` for none, not even the site's.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cookies: Option<Vec<String>>,
    /// Cache `http` and `https` separately; by default as the site does.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub scheme: Option<bool>,
}

/// A path rule's `bypass_if`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, JsonSchema, Serialize)]
#[serde(deny_unknown_fields, default)]
pub struct RuleBypassConditions {
    /// Further query parameters; `[]` for none, not even the site's.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub query: Option<Vec<String>>,
    /// Further request headers; `[]` for none, not even the site's.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub headers: Option<Vec<String>>,
}

/// The rule's list, followed by the entries of the site's list that it does not drop.
fn add_lists(
    own: Option<&[String]>,
    site: &[String],
    still_applies: impl Fn(&String) -> bool,
) -> Vec<String> {
    if own.is_some_and(<[String]>::is_empty) {
        return Vec::new();
    }
    let own = own.unwrap_or_default();
    let inherited = site.iter().filter(|it| !own.contains(it) && still_applies(it));
    own.iter().chain(inherited).cloned().collect()
}

impl RuleCookies {
    /// The cookie rules for the rule's paths. `keyed` are the cookies of the rule's own `key`.
    pub(super) fn add_to(&self, site: &CookiesConfig, keyed: &[String]) -> CookiesConfig {
        let named = [&self.harmless[..], keyed].concat();
        let is_kept = |pattern: &String| {
            self.keep.as_ref().map(|keep| keep.iter().any(|it| may_overlap(it, pattern)))
        };
        let is_dropped =
            |pattern: &String| self.drop.iter().flatten().any(|it| glob_matches(it, pattern));
        CookiesConfig {
            bypass: add_lists(self.bypass.as_deref(), &site.bypass, |it| {
                !named.contains(it) && !is_dropped(it) && is_kept(it) != Some(false)
            }),
            drop: add_lists(self.drop.as_deref(), &site.drop, |it| {
                !named.contains(it) && is_kept(it) != Some(true)
            }),
            strip: add_lists(self.strip.as_deref(), &site.strip, |it| {
                !named.contains(it) && is_kept(it) != Some(true)
            }),
            keep: self.keep.clone().or_else(|| {
                let exact = named.iter().filter(|it| is_plain_name(it));
                Some(site.keep.as_ref()?.iter().chain(exact).cloned().collect())
            }),
            harmless: self.harmless.clone(),
        }
    }
}

/// Whether a name matches only itself, and is valid in `keep`.
fn is_plain_name(name: &str) -> bool {
    let alone = CookiesConfig { keep: Some(vec![name.to_owned()]), ..CookiesConfig::default() };
    !name.contains('*') && alone.check(1).is_ok()
}

impl RuleKey {
    /// The key as the rule writes it.
    pub(super) fn to_own(&self) -> KeyConfig {
        let own = self.clone();
        KeyConfig {
            query: own.query.unwrap_or_default(),
            ignore: own.ignore.unwrap_or_default(),
            sort: own.sort.unwrap_or_default(),
            strip: own.strip,
            headers: own.headers.unwrap_or_default(),
            cookies: own.cookies.unwrap_or_default(),
            scheme: own.scheme.unwrap_or_default(),
        }
    }

    /// The key for the rule's paths. `site` has the rule's other settings.
    pub(super) fn add_to(&self, site: &SiteConfig) -> KeyConfig {
        let removed = &site.request_headers.remove;
        KeyConfig {
            headers: add_lists(self.headers.as_deref(), &site.key.headers, |name| {
                !removed.iter().any(|it| it.eq_ignore_ascii_case(name))
            }),
            cookies: add_lists(self.cookies.as_deref(), &site.key.cookies, |name| {
                site.cookies.stays(name.as_bytes(), !site.bypass)
            }),
            scheme: self.scheme.unwrap_or(site.key.scheme),
            ..self.to_own()
        }
    }

    /// Unsets the values that name nothing.
    fn remove_defaults(mut self) -> Self {
        fn unset_default<T: Default + PartialEq>(value: &mut Option<T>) {
            value.take_if(|it| is_default(it));
        }
        let has_lists = self.ignore.is_some() && self.headers.is_some() && self.cookies.is_some();
        if has_lists && self.query.is_some() && self.sort.is_some() && self.scheme.is_some() {
            unset_default(&mut self.headers);
            unset_default(&mut self.cookies);
            unset_default(&mut self.scheme);
        }
        unset_default(&mut self.query);
        unset_default(&mut self.ignore);
        unset_default(&mut self.sort);
        self
    }
}

/// Reads a rule's `key` in the form of any release.
pub(super) fn read_rule_key<'de, D: Deserializer<'de>>(
    from: D,
) -> Result<Option<RuleKey>, D::Error> {
    Ok(Option::<RuleKey>::deserialize(from)?.map(RuleKey::remove_defaults))
}

impl RuleBypassConditions {
    /// The conditions for the rule's paths.
    pub(super) fn add_to(&self, site: &BypassConditions) -> BypassConditions {
        BypassConditions {
            query: add_lists(self.query.as_deref(), &site.query, |_| true),
            headers: add_lists(self.headers.as_deref(), &site.headers, |_| true),
        }
    }
}

#[cfg(test)]
#[path = "rule_tables_tests.rs"]
mod tests;
