//! PURE. Finds the changes of sites that a node has applied and a recovered index lacks.
//!
//! A recovered log continues beyond all lost positions, so a lower position is always an older one.
//! A restored site is only as new as the table that it came from, whatever its position.

use std::collections::{HashMap, HashSet};

use shoal_proto::wire::v1::{self, SiteSource};

use super::read_hosts;

/// The change that updates each site of which `index` has an older state than `applied`, if any.
/// A tier that never had a site starts from the configuration files.
pub(super) fn find_lost_change(
    applied: &v1::SiteTable,
    index: &v1::SiteTable,
) -> Option<v1::ChangeSites> {
    if index.revision == 0 {
        return None;
    }
    let indexed = list_positions(index);
    let is_lost = |name: &str, position: u64| {
        let recovery = index.recovery.as_ref().filter(|it| position < it.position);
        let known = match indexed.get(name) {
            Some(at) => *recovery.and_then(|it| it.restored.get(at)).unwrap_or(at),
            // The index forgets old removals, so an unknown site must be newer than the whole table.
            None => recovery.map_or(index.revision, |it| it.complete_through),
        };
        position > known
    };
    let newer = applied.sites.iter().filter(|site| is_lost(&site.name, site.position));
    // The index lets no file replace a site.
    let source: i32 = SiteSource::Call.into();
    let mut put: Vec<_> =
        newer.map(|site| v1::SiteDefinition { source, position: 0, ..site.clone() }).collect();
    let removals = applied.removed.iter().filter(|it| is_lost(&it.name, it.position));
    let drop: Vec<_> = removals
        .map(|removal| removal.name.clone())
        .filter(|name| index.sites.iter().any(|site| site.name == *name))
        .collect();
    while let Some(at) = find_host_conflict(index, &put, &drop) {
        put.remove(at);
    }
    let differs = !put.is_empty() || !drop.is_empty();
    let base = index.revision;
    let restored_revision = applied.revision;
    differs.then_some(v1::ChangeSites { base, put, drop, restored_revision, id: 0 })
}

/// Whether a returning node may still replace `site`: no caller has set it since the last recovery.
pub(super) fn is_provisional(table: &v1::SiteTable, site: &v1::SiteDefinition) -> bool {
    let recovery = table.recovery.as_ref();
    recovery
        .is_some_and(|it| site.position < it.position || it.restored.contains_key(&site.position))
}

/// The offset in `put` of a site that needs a host of a site that stays in `index`.
fn find_host_conflict(
    index: &v1::SiteTable,
    put: &[v1::SiteDefinition],
    drop: &[String],
) -> Option<usize> {
    if put.is_empty() {
        return None;
    }
    let replaced: HashSet<_> = put.iter().map(|site| &site.name).chain(drop).collect();
    let kept = index.sites.iter().filter(|site| !replaced.contains(&site.name));
    let taken: HashSet<_> = kept.flat_map(read_hosts).map(|it| it.to_ascii_lowercase()).collect();
    let is_taken = |host: String| taken.contains(&host.to_ascii_lowercase());
    put.iter().position(|site| read_hosts(site).into_iter().any(is_taken))
}

/// The position of each name's last change.
fn list_positions(table: &v1::SiteTable) -> HashMap<&str, u64> {
    let removed = table.removed.iter().map(|it| (it.name.as_str(), it.position));
    removed.chain(table.sites.iter().map(|it| (it.name.as_str(), it.position))).collect()
}
