//! PURE. The messages by which a region follows the purges of its parent, over the port for clients.
//!
//! The region requests [`FEED_PATH`] again and again. Each request confirms purges, and its response has the
//! next ones. Both sides may run different releases, so fields are only added.

use http::HeaderName;
use serde::{Deserialize, Serialize};
use shoal_proto::limits::{FEED_TEXT_BYTES_MAX, REGIONS_MAX};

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
    fn an_unknown_kind_purges_the_site() {
        let purge: FeedPurge =
            serde_json::from_str(r#"{"by":"new","value":1,"soft":false}"#).unwrap();
        assert_eq!(purge.by, FeedMatcher::Site);
    }
}
