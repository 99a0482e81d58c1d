//! PURE. The messages by which a region follows the purges of its parent, over the port for clients.
//!
//! The region requests [`FEED_PATH`] again and again. Each request confirms purges, and its response has the
//! next ones. Both sides may run different releases, so fields are only added.

use std::collections::BTreeSet;

use http::HeaderName;
use serde::{Deserialize, Serialize};
use serde_json::json;
use shoal_proto::limits::{FEED_TEXT_BYTES_MAX, REGIONS_MAX};

use crate::config::query::QueryConfig;
use crate::config::site_config::PathConfig;
use crate::site::{Site, SiteConfig};

/// The path of every site's feed.
pub const FEED_PATH: &str = "/.well-known/shoal/purges";
/// Every response of a feed has this header. A region sends its token only after it has seen the header,
/// since an earlier release would pass the token on to the origin.
pub const FEED_HEADER: HeaderName = HeaderName::from_static("shoal-feed");

/// Whether a request's path and query are for the feed.
#[inline]
pub fn is_feed(target: &str) -> bool {
    target.strip_prefix(FEED_PATH).is_some_and(|rest| rest.is_empty() || rest.starts_with('?'))
}

/// A region's request. Only the parent interprets cursors; they are empty at first.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FeedQuery {
    /// Identifies the region's cluster and site.
    pub follower: String,
    /// The cursor up to which the region has applied the purges.
    pub after: String,
    /// The cursor up to which its own regions have too.
    pub confirmed: String,
    /// Its own regions that lack purges.
    pub waiting_for: Vec<String>,
}

/// Whether a value of the query is short, and needs no encoding.
pub fn is_plain_value(value: &str) -> bool {
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "-_./".contains(c);
    value.len() <= FEED_TEXT_BYTES_MAX && value.chars().all(is_plain)
}

impl FeedQuery {
    /// Formats path and query.
    pub fn to_target(&self) -> String {
        let Self { follower, after, confirmed, waiting_for } = self;
        let mut target =
            format!("{FEED_PATH}?follower={follower}&after={after}&confirmed={confirmed}");
        let names = waiting_for.iter().filter(|it| is_plain_value(it)).take(REGIONS_MAX);
        target.extend(names.flat_map(|name| ["&waiting_for=", name]));
        target
    }

    /// Reads path and query; `None` if they are invalid.
    pub fn from_target(target: &str) -> Option<Self> {
        let mut query = Self::default();
        for (name, value) in
            target.split_once('?')?.1.split('&').filter_map(|it| it.split_once('='))
        {
            let value = is_plain_value(value).then(|| value.to_owned());
            match name {
                "follower" => query.follower = value?,
                "after" => query.after = value?,
                "confirmed" => query.confirmed = value?,
                "waiting_for" => query.waiting_for.push(value?),
                _ => {}
            }
        }
        (!query.follower.is_empty() && query.waiting_for.len() <= REGIONS_MAX).then_some(query)
    }
}

/// The parent's response, as JSON.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct FeedPage {
    /// The cursor after these purges.
    pub cursor: String,
    /// Purges are missing, so the region must purge its whole site.
    pub has_gap: bool,
    /// The purges since the request's `after`.
    pub purges: Vec<FeedPurge>,
    /// Which URLs the parent tells apart.
    pub urls: UrlRules,
}

/// Which URLs a site tells apart. If a region stores two under one key and its parent does not, the purge of one
/// cannot keep the region from serving the other's old content.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct UrlRules {
    /// A hash of the rules for query parameters.
    queries: String,
    /// The keys contain the client's host.
    has_hosts: bool,
}

impl UrlRules {
    /// The rules of a whole site.
    pub fn from_site(site: &Site) -> Self {
        // The validated key also ignores the parameters of signatures, which never reach a parent.
        let SiteConfig { key, path: rules, .. } = &**site;
        let describe =
            |query: Option<&QueryConfig>, ignore: Option<&Vec<String>>, sort: Option<bool>| {
                json!([query, ignore.map(|it| it.iter().collect::<BTreeSet<_>>()), sort])
            };
        let own = describe(Some(&key.query), Some(&key.ignore), Some(key.sort));
        let inherited = describe(None, None, None);
        let describe_rule = |rule: &PathConfig| match &rule.key {
            Some(key) => describe(key.query.as_ref(), key.ignore.as_ref(), key.sort),
            None => inherited.clone(),
        };
        // The first matching rule applies, so earlier ones count too.
        let count =
            rules.iter().rposition(|it| describe_rule(it) != inherited).map_or(0, |at| at + 1);
        let of_paths: Vec<_> = rules[..count]
            .iter()
            .map(|it| json!([it.prefix, it.glob, it.extensions, describe_rule(it)]))
            .collect();
        let queries = blake3::hash(json!([own, of_paths]).to_string().as_bytes());
        Self {
            queries: format!("{:.16}", queries.to_hex()),
            has_hosts: site.has_client_host_in_keys(),
        }
    }

    /// Why a region's site cannot confirm the purges of a parent with these rules, and the remedy.
    pub fn find_conflict(&self, region: &Site) -> Option<&'static str> {
        let own = Self::from_site(region);
        if self.queries != own.queries {
            Some(
                "the parent's keys have other query parameters, so no purge is confirmed; give both sites the \
                 same key.query, key.ignore and key.sort, and the same path rules up to the last that sets these",
            )
        } else if self.has_hosts && !own.has_hosts && region.routing.host.is_none() {
            Some(
                "the parent's keys have the client's host, so no purge is confirmed; set host_header = \"client\" \
                 in this site",
            )
        } else {
            None
        }
    }
}

/// One purge.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FeedPurge {
    /// What it matches.
    pub by: FeedMatcher,
    /// The parent's label, or the Unix time of a deployment in seconds.
    pub value: u64,
    /// Objects become stale, and are not removed.
    pub soft: bool,
}

/// The kind of a purge.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum FeedMatcher {
    /// The few objects of a URL.
    Url,
    /// The objects under a path.
    Prefix,
    /// The objects with a tag.
    Tag,
    /// The whole site, which was deployed.
    Deployment,
    /// The whole site. It also stands for the kinds of later releases.
    #[serde(other)]
    Site,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_query_is_read_as_it_was_written_or_refused() {
        let query = FeedQuery {
            follower: "shoal-1.shop".into(),
            after: "7.a".into(),
            confirmed: String::new(),
            waiting_for: vec!["eu/paris".into(), "us".into()],
        };
        assert!(is_feed(&query.to_target()) && !is_feed(&format!("{FEED_PATH}/a")));
        assert_eq!(
            FeedQuery::from_target(&format!("{}&later=%20", query.to_target())),
            Some(query)
        );
        let many = format!("?follower=a{}", "&waiting_for=b".repeat(REGIONS_MAX + 1));
        for invalid in ["", "?after=1", "?follower=%0a", &many] {
            assert_eq!(FeedQuery::from_target(&format!("{FEED_PATH}{invalid}")), None, "{invalid}");
        }
    }

    #[test]
    fn a_region_must_not_join_urls_that_its_parent_tells_apart() {
        let build = |keys: &str| {
            let text = format!("name = 'a'\nhosts = ['a']\norigin = 'http://o'\n{keys}");
            crate::site::Sites::new(vec![toml::from_str(&text).unwrap()]).unwrap().get("a").unwrap()
        };
        for (parent, region, field) in [
            ("key.ignore = ['a', 'b']", "key.ignore = ['b', 'a']\nkey.headers = ['x-a']", None),
            ("", "host_header = 'client'\npath = [{ prefix = '/a/', bypass = true }]", None),
            ("", "signed_urls.keys = ['a']", None),
            (
                "path = [{ prefix = '/a/b', ttl.max_s = 9 }, { prefix = '/a/', key.query = 'none' }]",
                "path = [{ prefix = '/a/', key.query = 'none' }]",
                Some("path rules"),
            ),
            ("", "key.ignore = ['ref']", Some("key.ignore")),
            ("", "path = [{ prefix = '/a/', key.ignore = ['ref'] }]", Some("key.ignore")),
            ("host_header = 'client'", "", Some("host_header")),
        ] {
            let conflict = UrlRules::from_site(&build(parent)).find_conflict(&build(region));
            assert_eq!(conflict.is_some(), field.is_some(), "{region}");
            assert!(conflict.zip(field).is_none_or(|(text, field)| text.contains(field)));
        }
    }

    #[test]
    fn an_unknown_kind_purges_the_site() {
        let purge: FeedPurge =
            serde_json::from_str(r#"{"by":"new","value":1,"soft":false}"#).unwrap();
        assert_eq!(purge.by, FeedMatcher::Site);
    }
}
