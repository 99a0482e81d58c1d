//! PURE. The second line of a response's stamp, with the settings that releases up to 0.4 did not record.
//! Those releases ignore it, and still recognise the first line.
//!
//! A response without this line is assumed to have the [`FirstSettings`] of its node. So an upgrade
//! fetches nothing again, and a later change still applies to what earlier releases stored.
//!
//! Invariant: as for the first line, the same settings have the same text on every node and in every
//! release.

use std::collections::BTreeMap;
use std::ops::BitOr;

use bytes::Bytes;
use http::HeaderName;
use serde::{Deserialize, Serialize};
use shoal_proto::Header;

use super::stamp::{DIGITS, find_stamp, hash_fields, list};
use super::{HostHeader, MatchedRule, OriginUrl, Site, SiteConfig, Sites};
use crate::message::hop::VARIANT_HEADER;
use crate::rewrite::follow;

/// How the line begins. The hashes of [`StampChanges`] follow, each after a dot.
const START: &str = "with.";
/// How the line ends if the response was fetched for a request that identified nobody.
const ANONYMOUS: &str = ".a";
/// The position of the hash of the exclusions among the fields of the line.
const EXCLUSIONS_AT: usize = 4;

/// The groups of settings that have changed since a response was stored.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[expect(clippy::struct_excessive_bools, reason = "the groups are independent")]
pub(crate) struct StampChanges {
    /// Another server or virtual host now answers, or its content must be verified otherwise.
    pub(crate) source: bool,
    /// Redirects and documents are treated differently.
    pub(crate) handling: bool,
    /// Other headers carry tags.
    pub(crate) tags: bool,
    /// Other requests bypass the cache, or lose their cookies.
    pub(crate) exclusions: bool,
    /// Child caches now get tags, which were not stored for them.
    pub(crate) passed_tags: bool,
}

impl BitOr for StampChanges {
    type Output = Self;

    fn bitor(self, other: Self) -> Self {
        Self {
            source: self.source | other.source,
            handling: self.handling | other.handling,
            tags: self.tags | other.tags,
            exclusions: self.exclusions | other.exclusions,
            passed_tags: self.passed_tags | other.passed_tags,
        }
    }
}

/// The line for one variant of a site.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct StampExtension {
    /// The line with [`ANONYMOUS`].
    text: Bytes,
    /// The hash of the source for each of the site's origins, which all have the same content.
    sources: Vec<String>,
}

impl StampExtension {
    pub(super) fn new(site: &Site) -> Self {
        let hash = |fields: Vec<String>| hash_fields(&fields).to_hex()[..DIGITS].to_owned();
        let sources: Vec<_> = site.origins().map(|it| hash(describe_source(site, it))).collect();
        let hashes = [
            hash(describe_source(site, &site.first)),
            hash(describe_handling(site)),
            hash(list("tags", site.rules.tags.iter().map(HeaderName::as_str))),
            hash(describe_exclusions(site)),
            u8::from(site.purge.passes_tags()).to_string(),
        ];
        Self { text: format!("{START}{}{ANONYMOUS}", hashes.join(".")).into(), sources }
    }

    fn text_without_mark(&self) -> &[u8] {
        self.text.strip_suffix(ANONYMOUS.as_bytes()).unwrap_or_default()
    }

    pub(super) fn to_header(&self, is_anonymous: bool) -> Header {
        let length = if is_anonymous { self.text.len() } else { self.text_without_mark().len() };
        Header { name: VARIANT_HEADER.to_owned(), value: self.text.slice(..length) }
    }

    fn compare(&self, stored: &[u8]) -> StampChanges {
        fn find_field(text: &[u8], at: usize) -> Option<&[u8]> {
            text.split(|byte| *byte == b'.').nth(at)
        }
        if stored.starts_with(self.text_without_mark()) {
            return StampChanges::default();
        }
        let differs = |at| find_field(stored, at) != find_field(&self.text, at);
        StampChanges {
            source: !self.sources.iter().any(|it| find_field(stored, 1) == Some(it.as_bytes())),
            handling: differs(2),
            tags: differs(3),
            exclusions: differs(EXCLUSIONS_AT),
            passed_tags: differs(5) && find_field(stored, 5) == Some(b"0"),
        }
    }
}

pub(super) fn is_extension(header: &Header) -> bool {
    header.name == VARIANT_HEADER && header.value.starts_with(START.as_bytes())
}

/// Whether a stored response was fetched for a request that identified nobody.
pub(crate) fn has_anonymous_mark(stored: &[Header]) -> bool {
    stored.iter().any(|it| is_extension(it) && it.value.ends_with(ANONYMOUS.as_bytes()))
}

/// Whether headers are those of a new response, or of one with that mark. An anonymous client's `304`
/// does not make a body anonymous, since origins give the pages of all users one validator.
pub fn may_be_anonymous(headers: &[Header]) -> bool {
    find_stamp(headers).is_none() || has_anonymous_mark(headers)
}

/// The lines that the sites had when a node first ran a release that writes them, by site and by the
/// paths of each rule. It contains no setting in clear text.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
pub struct FirstSettings(BTreeMap<String, BTreeMap<String, String>>);

impl FirstSettings {
    /// Records the settings of these sites.
    pub fn new(sites: &Sites) -> Self {
        let describe = |site: &Site| {
            let text = String::from_utf8_lossy(site.stamp.extension.text_without_mark());
            let mut fields: Vec<_> = text.split('.').collect();
            if site.earlier_changes.exclusions {
                fields[EXCLUSIONS_AT] = "unknown";
            }
            (name_paths(&site.rule).to_owned(), fields.join("."))
        };
        let describe_all = |site: &Site| {
            site.paths.iter().map(|rule| &*rule.site).chain([site]).map(describe).collect()
        };
        Self(sites.iter().map(|site| (site.name().to_owned(), describe_all(site))).collect())
    }

    /// Whether no site is recorded.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// What has changed for the paths of a `variant` of the site `config`. They may have belonged to a rule
    /// that was removed. Those of a new rule may have belonged to any other.
    pub(super) fn find_changes(&self, config: &SiteConfig, variant: &Site) -> StampChanges {
        let Some(recorded) = self.0.get(&config.name) else { return StampChanges::default() };
        let own = name_paths(&variant.rule);
        let rules = config.path.iter().filter(|rule| rule.deny.is_none());
        let current: Vec<_> = rules.map(Some).chain([None]).map(MatchedRule::new).collect();
        let is_new = !recorded.contains_key(own);
        let is_removed = |paths: &str| !current.iter().any(|it| name_paths(it) == paths);
        let former =
            recorded.iter().filter(|(paths, _)| is_new || *paths == own || is_removed(paths));
        let changes = former.map(|(_, text)| variant.stamp.extension.compare(text.as_bytes()));
        changes.fold(StampChanges::default(), BitOr::bitor)
    }
}

/// Empty for the site itself.
fn name_paths(rule: &MatchedRule) -> &str {
    match rule {
        MatchedRule::Pattern(paths) => paths,
        MatchedRule::None | MatchedRule::Uncertain => "",
    }
}

impl Site {
    /// The groups of settings that have changed since a response with these headers was stored.
    pub(crate) fn find_stamp_changes(&self, stored: &[Header]) -> StampChanges {
        let line = stored.iter().rfind(|header| is_extension(header));
        line.map_or(self.earlier_changes, |line| self.stamp.extension.compare(&line.value))
    }
}

fn describe_source(site: &Site, origin: &OriginUrl) -> Vec<String> {
    [
        vec![origin.to_string()],
        list("origin_host", site.routing.host.as_deref()),
        list("flag", (site.host_header() == HostHeader::Client).then_some("client's host")),
        list("flag", site.digests.then_some("digests")),
        // Only responses that were stored since then have the labels that the parent's purges match.
        list("flag", site.parent_token.as_ref().map(|_| "follows a parent")),
    ]
    .concat()
}

fn describe_handling(site: &Site) -> Vec<String> {
    // A stored response does not record the redirects that led to it, which these rules may refuse.
    let denials = site.deny.rules.iter().filter(|_| follow::is_enabled(site)).map(|rule| {
        let suffixes = rule.paths.suffixes().join(" ");
        format!("deny {} {} {suffixes}", rule.message.is_some(), rule.paths.pattern())
    });
    [
        list("links", site.config.links.iter().map(String::as_str)),
        list("follow", site.config.follow.iter().map(String::as_str)),
        list("preset", site.preset.as_deref()),
        list("flag", site.model_hub.then_some("model_hub")),
        denials.collect(),
    ]
    .concat()
}

fn describe_exclusions(site: &Site) -> Vec<String> {
    let kept = site.cookies.keep.as_ref().map(|names| names.join(" "));
    [
        list("cookies.bypass", site.cookies.bypass.iter().map(String::as_str)),
        list("cookies.drop", site.cookies.drop.iter().map(String::as_str)),
        list("cookies.strip", site.cookies.strip.iter().map(String::as_str)),
        list("cookies.keep", kept.as_deref()),
        list("bypass_if.query", site.bypass_if.query.iter().map(String::as_str)),
        list("bypass_if.headers", site.bypass_if.headers.iter().map(String::as_str)),
    ]
    .concat()
}
