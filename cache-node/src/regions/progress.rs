//! PURE. The fences by which a site applies its parent's purges, and what it may confirm.
//!
//! Invariant: a cursor is confirmed only when the site's own regions have confirmed the fences for it. Later
//! purges are applied meanwhile, so a region that is cut off delays nobody else.

use std::collections::{BTreeSet, VecDeque};

use shoal_http::keys::parent_labels::{derive_key, translate};
use shoal_http::message::feed::{FeedMatcher, FeedPurge};
use shoal_tier::directory::{FenceRule, Matcher};

/// Most cursors that wait for the site's own regions. A further one replaces the newest.
const UNCONFIRMED_MAX: usize = 64;

/// How far a site has followed its parent.
#[derive(Debug, Default)]
pub(super) struct FeedProgress {
    /// This cluster has applied the purges up to this cursor.
    pub(super) applied: String,
    pub(super) confirmed: String,
    /// Applied cursors, each with the position of this cluster's last fence for it.
    unconfirmed: VecDeque<(String, u64)>,
}

impl FeedProgress {
    /// Records a cursor whose fences end at `position`; 0 if it has none.
    pub(super) fn record_applied(&mut self, cursor: String, position: u64) {
        let newest = self.unconfirmed.back().map(|(_, position)| *position);
        if newest >= Some(position) || self.unconfirmed.len() == UNCONFIRMED_MAX {
            self.unconfirmed.pop_back();
        }
        self.unconfirmed.push_back((cursor.clone(), position.max(newest.unwrap_or(0))));
        self.applied = cursor;
        self.confirm_upto(0);
    }

    /// The position that the site's own regions must confirm next.
    pub(super) fn find_awaited(&self) -> Option<u64> {
        self.unconfirmed.front().map(|(_, position)| *position)
    }

    /// Records that all of the site's own regions have confirmed `position`.
    pub(super) fn confirm_upto(&mut self, position: u64) {
        while self.find_awaited().is_some_and(|awaited| awaited <= position)
            && let Some((cursor, _)) = self.unconfirmed.pop_front()
        {
            self.confirmed = cursor;
        }
    }
}

/// The fences for a parent's purges.
pub(super) fn list_rules(secret: &[u8; 32], site: &str, purges: &[FeedPurge]) -> Vec<FenceRule> {
    let name = || site.to_owned();
    // With the key beside it, the sweeper knows that the label covers few objects.
    let like_url = |label| {
        let key = derive_key(secret, site, label);
        vec![Matcher::Key(key), Matcher::Prefix(name(), translate(secret, site, label))]
    };
    let mut rules = Vec::new();
    let mut unlabelled = BTreeSet::new();
    for &FeedPurge { by, value, soft } in purges {
        let matchers = match by {
            FeedMatcher::Url => like_url(Some(value)),
            FeedMatcher::Prefix => {
                vec![Matcher::Prefix(name(), translate(secret, site, Some(value)))]
            }
            FeedMatcher::Tag => vec![Matcher::Tag(name(), translate(secret, site, Some(value)))],
            FeedMatcher::Deployment => vec![Matcher::Deployment(name(), value)],
            FeedMatcher::Site => vec![Matcher::Site(name())],
        };
        rules.extend(matchers.into_iter().map(|matcher| FenceRule { matcher, soft }));
        if !matches!(by, FeedMatcher::Deployment | FeedMatcher::Site) {
            unlabelled.insert(soft);
        }
    }
    // A hard fence makes a soft one needless.
    if let Some(&soft) = unlabelled.first() {
        rules.extend(like_url(None).into_iter().map(|matcher| FenceRule { matcher, soft }));
    }
    rules
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cursor_waits_for_all_earlier_fences() {
        let mut progress = FeedProgress::default();
        for (cursor, position) in [("a", 0), ("b", 5), ("c", 0), ("d", 9)] {
            progress.record_applied(cursor.to_owned(), position);
        }
        assert_eq!((&*progress.applied, &*progress.confirmed), ("d", "a"));
        for (position, confirmed) in [(4, "a"), (8, "c"), (9, "d")] {
            progress.confirm_upto(position);
            assert_eq!(progress.confirmed, confirmed);
        }
        (10..1_000).for_each(|position| progress.record_applied(position.to_string(), position));
        progress.confirm_upto(998);
        assert_eq!((&*progress.confirmed, progress.find_awaited()), ("72", Some(999)));
    }

    #[test]
    fn every_purge_by_a_label_covers_unlabelled_objects_as_hard_as_itself() {
        let unlabelled = Matcher::Prefix("a".into(), translate(&[7; 32], "a", None));
        let find = |purges: &[(FeedMatcher, bool)]| {
            let purges = purges.iter().map(|&(by, soft)| FeedPurge { by, value: 1, soft });
            let rules = list_rules(&[7; 32], "a", &purges.collect::<Vec<_>>());
            rules.into_iter().find(|it| it.matcher == unlabelled).map(|it| it.soft)
        };
        assert_eq!(find(&[(FeedMatcher::Tag, true)]), Some(true));
        assert_eq!(find(&[(FeedMatcher::Url, true), (FeedMatcher::Prefix, false)]), Some(false));
        assert_eq!(find(&[(FeedMatcher::Deployment, false)]), None, "it would remove kept files");
    }
}
