//! PURE. Finds the changes of sites that a node has applied and a recovered index lacks.
//!
//! A recovered log continues beyond all lost positions, so a lower revision is always an older one.

use shoal_proto::wire::v1::{self, SiteSource};

/// The change that gives `index` the sites of `applied`; `None` unless `index` is older and differs.
/// A tier that never had a site starts from the configuration files.
pub(super) fn find_lost_change(
    applied: &v1::SiteTable,
    index: &v1::SiteTable,
) -> Option<v1::ChangeSites> {
    if !(1..applied.revision).contains(&index.revision) {
        return None;
    }
    let newer = applied.sites.iter().filter(|site| site.position > index.revision);
    // The index lets no file replace a site.
    let source: i32 = SiteSource::Call.into();
    let put: Vec<_> =
        newer.map(|site| v1::SiteDefinition { source, position: 0, ..site.clone() }).collect();
    let names = index.sites.iter().map(|site| site.name.clone());
    let drop: Vec<_> =
        names.filter(|name| applied.removed.iter().any(|it| it.name == *name)).collect();
    let differs = !put.is_empty() || !drop.is_empty();
    differs.then_some(v1::ChangeSites { base: index.revision, put, drop })
}
