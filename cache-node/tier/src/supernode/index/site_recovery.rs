//! PURE. Tracks how old the sites of a recovered index really are.
//!
//! A site that a node restores gets a new position, but another node may have a later version from the
//! lost log. Nodes read this row with the table, and decide by it what to restore.

use std::collections::BTreeMap;

use shoal_proto::wire::v1::{ChangeSites, SiteRecovery};

use super::sites::IndexedSites;

/// The fewest positions that a recovery skips: no tier writes this many entries in a second.
pub(in crate::supernode) const POSITION_GAP_MIN: u64 = 1_000_000;
/// Most restoring changes that are remembered. Older ones count as changes by callers.
const RESTORED_MAX: usize = 256;

/// Returns a new row if `position` begins a recovered log. Only a recovery skips positions.
pub(super) fn detect_recovery(
    previous_end: u64,
    position: u64,
    sites: &IndexedSites,
) -> Option<SiteRecovery> {
    (position.saturating_sub(previous_end) >= POSITION_GAP_MIN).then(|| SiteRecovery {
        position,
        complete_through: sites.revision(),
        restored: BTreeMap::new(),
    })
}

/// Records an accepted change of the sites `before`.
pub(super) fn record_change(
    recovery: &mut SiteRecovery,
    position: u64,
    change: &ChangeSites,
    before: &IndexedSites,
) {
    let mut puts = change.put.iter();
    let only_confirms = change.drop.is_empty()
        && puts.all(|put| before.site(&put.name).is_some_and(|it| it.definition == put.definition));
    if change.restored_revision > 0 {
        recovery.complete_through = recovery.complete_through.max(change.restored_revision);
        recovery.restored.insert(position, change.restored_revision);
        if recovery.restored.len() > RESTORED_MAX {
            recovery.restored.pop_first();
        }
    } else if !only_confirms {
        recovery.complete_through = position;
    }
}

#[cfg(test)]
mod tests {
    use shoal_proto::wire::v1::{SiteDefinition, SiteSource};

    use super::*;

    #[test]
    fn only_a_new_definition_from_a_caller_outranks_unknown_sites() {
        let change = |definition: &'static str, restored_revision| {
            let definition = definition.into();
            let source = SiteSource::Call.into();
            let put = vec![SiteDefinition { name: "a".into(), definition, source, position: 0 }];
            ChangeSites { put, restored_revision, ..Default::default() }
        };
        let mut sites = IndexedSites::default();
        sites.change(4, &change("old", 0)).unwrap();
        assert_eq!(detect_recovery(5, 9, &sites), None);
        let mut recovery = detect_recovery(5, 2_000_000, &sites).unwrap();
        for (position, change, expected) in [
            (2_000_001, change("old", 0), 4),
            (2_000_002, change("lost", 7), 7),
            (2_000_003, change("new", 0), 2_000_003),
        ] {
            record_change(&mut recovery, position, &change, &sites);
            assert_eq!(recovery.complete_through, expected);
        }
        assert_eq!(recovery.restored, BTreeMap::from([(2_000_002, 7)]));
    }
}
