//! Answers a region's request for the purges of a site.
//!
//! Invariant: a cursor is valid only for the tier, the site and the labels that it was issued for. Any other
//! confirms nothing, and makes the region purge its site.

use std::collections::HashSet;

use serde_json::json;
use shoal_http::keys::label::variants_label;
use shoal_http::message::feed::{FeedMatcher, FeedPage, FeedPurge, FeedQuery, UrlRules};
use shoal_http::site::{Site, SiteConfig};
use shoal_proto::RpcError;
use shoal_proto::wire::v1::{self, LogMark};
use shoal_tier::directory::{FenceRule, Matcher};

use super::Regions;

/// PURE. Issues and reads the cursors of one site.
struct CursorFormat {
    /// A keyed hash of everything that the cursors are valid for.
    suffix: String,
}

impl CursorFormat {
    fn new(secret: &[u8; 32], tier: &str, site: &SiteConfig) -> Self {
        // After a change of these settings, a purge has other labels than the region's objects.
        let rules = site.path.iter().filter(|it| {
            it.key.is_some()
                || it.origin.is_some()
                || it.origin_host.is_some()
                || it.host_header.is_some()
        });
        let facts = json!([
            [tier, site.name, site.origin, site.origin_host, site.host_header, site.origin_path],
            [site.key, site.tags, site.forwarded, site.access, site.digests, site.registries],
            [site.rights.credential_parameters, site.signed_urls.is_enabled(), site.model_hub],
            rules.collect::<Vec<_>>(),
        ]);
        let hash = blake3::keyed_hash(secret, facts.to_string().as_bytes());
        Self { suffix: format!(".{:.16}", hash.to_hex()) }
    }

    fn write(&self, mark: LogMark) -> String {
        format!("{}.{}{}", mark.position, mark.span_id, self.suffix)
    }

    fn read(&self, cursor: &str) -> Option<LogMark> {
        let (position, span_id) = cursor.strip_suffix(&self.suffix)?.split_once('.')?;
        Some(LogMark { position: position.parse().ok()?, span_id: span_id.parse().ok()? })
    }
}

/// PURE. Converts fences. A key's fence is left out: the label of its variants stands for it.
fn list_purges(secret: &[u8; 32], site: &str, rules: &[FenceRule]) -> Vec<FeedPurge> {
    let find_url = |rule: &FenceRule| match &rule.matcher {
        Matcher::Key(key) => Some(variants_label(secret, site, key)),
        _ => None,
    };
    let urls: HashSet<_> = rules.iter().filter_map(find_url).collect();
    let convert = |FenceRule { matcher, soft }: &FenceRule| {
        let (by, value) = match *matcher {
            Matcher::Key(_) => return None,
            Matcher::Prefix(_, label) if urls.contains(&label) => (FeedMatcher::Url, label),
            Matcher::Prefix(_, label) => (FeedMatcher::Prefix, label),
            Matcher::Tag(_, label) => (FeedMatcher::Tag, label),
            Matcher::Site(_) => (FeedMatcher::Site, 0),
            Matcher::Deployment(_, at_s) => (FeedMatcher::Deployment, at_s),
        };
        Some(FeedPurge { by, value, soft: *soft })
    };
    rules.iter().filter_map(convert).collect()
}

impl Regions {
    /// Records what `region` confirms, and returns its next purges. `site` is the whole site.
    pub(crate) async fn read_feed(
        &self,
        site: &Site,
        region: String,
        query: FeedQuery,
    ) -> Result<FeedPage, RpcError> {
        let tier = self.directory.followed_tier();
        let name = tier.ok_or_else(|| RpcError::retry("this node has not joined"))?.to_string();
        let format = CursorFormat::new(&self.secret, &name, site);
        let request = v1::ReadFeedRequest {
            node_id: 0,
            site: site.name().to_owned(),
            region,
            after: format.read(&query.after),
            confirmed: format.read(&query.confirmed),
            follower: query.follower,
            waiting_for: query.waiting_for,
        };
        let v1::ReadFeedReply { fences, has_gap, mark } = self.directory.read_feed(request).await?;
        let mark = mark.filter(|_| self.directory.followed_tier() == tier);
        let mark = mark.ok_or_else(|| RpcError::retry("the tier has changed"))?;
        let rules: Vec<_> = fences.iter().map(FenceRule::try_from).collect::<Result<_, _>>()?;
        let purges = list_purges(&self.secret, site.name(), &rules);
        Ok(FeedPage {
            cursor: format.write(mark),
            has_gap,
            purges,
            urls: UrlRules::from_site(site),
        })
    }
}

#[cfg(test)]
mod tests {
    use shoal_proto::ObjectKey;

    use super::*;

    fn build_format(secret: u8, tier: &str, keys: &str) -> CursorFormat {
        let text = format!("name = 'a'\nhosts = ['a']\norigin = 'http://o'\n{keys}");
        CursorFormat::new(&[secret; 32], tier, &toml::from_str(&text).unwrap())
    }

    #[test]
    fn a_cursor_ends_with_its_tier_and_its_labels() {
        let mark = LogMark { position: 7, span_id: u64::MAX };
        let cursor = build_format(1, "first", "").write(mark);
        assert_eq!(
            build_format(1, "first", "regions = ['eu']\nttl.min_s = 5").read(&cursor),
            Some(mark)
        );
        for other in [
            build_format(2, "first", ""),
            build_format(1, "recovered", ""),
            build_format(1, "first", "tags = ['xkey']"),
            build_format(1, "first", "host_header = 'client'"),
        ] {
            assert_eq!(other.read(&cursor), None);
        }
    }

    #[test]
    fn the_two_fences_of_a_url_become_one_purge() {
        let key = ObjectKey::new([1; 32]);
        let label = variants_label(&[7; 32], "a", &key);
        let matchers =
            [Matcher::Prefix("a".into(), label), Matcher::Key(key), Matcher::Prefix("a".into(), 5)];
        let purges =
            list_purges(&[7; 32], "a", &matchers.map(|matcher| FenceRule { matcher, soft: true }));
        let expected = [(FeedMatcher::Url, label), (FeedMatcher::Prefix, 5)];
        assert_eq!(purges, expected.map(|(by, value)| FeedPurge { by, value, soft: true }));
    }
}
