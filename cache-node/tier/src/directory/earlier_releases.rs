//! Limits an object's labels to what all members can read.
//!
//! Release 0.1 refuses a head with more than [`PORTABLE_LABELS_MAX`] labels: its nodes could not
//! fetch the object, and its replicas of the index would differ from the others. A build may report
//! any version, so only this node's own version is known to read more.

use shoal_proto::Labels;
use shoal_proto::limits::PORTABLE_LABELS_MAX;

use super::Directory;
use crate::membership::Member;

impl Directory {
    /// While members run different versions, replaces the tags that some may not read by a match
    /// with every tag.
    pub fn fit_labels(&self, labels: Labels) -> Labels {
        if labels.hashes.len() <= PORTABLE_LABELS_MAX {
            return labels;
        }
        fit_to_members(labels, &self.view().members, self.config.me.build_version())
    }
}

/// PURE. A super-node that is down counts too, since it applies the log when it returns.
fn fit_to_members(mut labels: Labels, members: &[Member], version: &str) -> Labels {
    let may_read = |member: &&Member| member.up || member.voter || !member.caches();
    if members.is_empty() || members.iter().filter(may_read).any(|it| it.version != version) {
        labels.every_tag |= labels.hashes.len() > PORTABLE_LABELS_MAX;
        labels.hashes.truncate(PORTABLE_LABELS_MAX);
    }
    labels
}

#[cfg(test)]
mod tests {
    use shoal_proto::NodeId;

    use super::*;

    #[test]
    fn many_labels_are_kept_only_if_every_reader_has_this_version() {
        let many = Labels { hashes: (0..500).collect(), every_tag: false };
        let portable = Labels { hashes: (0..49).collect(), every_tag: true };
        let own = Member { version: "0.2.0".into(), ..Member::node(NodeId(1), "own") };
        let other = Member { version: "0.1.0".into(), ..Member::node(NodeId(2), "other") };
        let down = Member { up: false, ..other.clone() };
        for (members, expected) in [
            (vec![own.clone()], &many),
            (vec![own.clone(), down.clone()], &many),
            (vec![own.clone(), other], &portable),
            (vec![own, Member { voter: true, ..down }], &portable),
            (vec![], &portable),
        ] {
            assert_eq!(fit_to_members(many.clone(), &members, "0.2.0"), *expected, "{members:?}");
        }
    }
}
