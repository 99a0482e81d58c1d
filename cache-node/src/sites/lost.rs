//! PURE. Finds the changes of sites that a node has applied and a recovered index lacks.
//!
//! A recovered log continues beyond all lost positions, so a lower position is always an older one.

use std::collections::HashMap;

use shoal_proto::wire::v1::{self, SiteSource};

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
    // The index forgets old removals, so an unknown site must be newer than the whole table.
    let is_lost =
        |name: &str, position: u64| position > indexed.get(name).copied().unwrap_or(index.revision);
    let newer = applied.sites.iter().filter(|site| is_lost(&site.name, site.position));
    // The index lets no file replace a site.
    let source: i32 = SiteSource::Call.into();
    let put: Vec<_> =
        newer.map(|site| v1::SiteDefinition { source, position: 0, ..site.clone() }).collect();
    let removals = applied.removed.iter().filter(|it| is_lost(&it.name, it.position));
    let drop: Vec<_> = removals
        .map(|removal| removal.name.clone())
        .filter(|name| index.sites.iter().any(|site| site.name == *name))
        .collect();
    let differs = !put.is_empty() || !drop.is_empty();
    differs.then_some(v1::ChangeSites { base: index.revision, put, drop })
}

/// The position of each name's last change.
fn list_positions(table: &v1::SiteTable) -> HashMap<&str, u64> {
    let removed = table.removed.iter().map(|it| (it.name.as_str(), it.position));
    removed.chain(table.sites.iter().map(|it| (it.name.as_str(), it.position))).collect()
}
