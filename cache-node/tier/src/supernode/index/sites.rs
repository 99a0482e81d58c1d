//! PURE. The sites of the cluster: their definitions, which are opaque to the index, and the names
//! of removed sites.
//!
//! Invariants: a change is based on one revision of the table, and is applied completely or not at
//! all; a name belongs to a site or a removed one, never to both; a configuration file cannot
//! create a site whose name was ever known; everything is bounded. The newest change is always
//! visible in the table, so its revision needs no row.

use std::collections::{BTreeMap, BTreeSet};

use shoal_proto::limits::{
    NAME_BYTES_MAX, SITE_BYTES_MAX, SITES_BYTES_MAX, SITES_MAX, SITES_REMOVED_MAX,
};
use shoal_proto::wire::v1::{self, SiteSource};

/// All sites.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct IndexedSites {
    sites: BTreeMap<String, v1::SiteDefinition>,
    /// The names of removed sites, with the positions of their removal.
    removed: BTreeMap<String, u64>,
}

impl IndexedSites {
    /// Makes a change. Returns the names whose rows must be written; `None` if the change is
    /// refused.
    pub(super) fn change(
        &mut self,
        position: u64,
        change: &v1::ChangeSites,
    ) -> Option<BTreeSet<String>> {
        if change.base != self.revision() || !self.allows(change) {
            return None;
        }
        let mut next = self.clone();
        let mut touched = BTreeSet::new();
        for name in &change.drop {
            next.sites.remove(name)?;
            next.removed.insert(name.clone(), position);
            touched.insert(name.clone());
        }
        for put in &change.put {
            next.removed.remove(&put.name);
            let site = v1::SiteDefinition { position, ..put.clone() };
            next.sites.insert(put.name.clone(), site);
            touched.insert(put.name.clone());
        }
        while next.removed.len() > SITES_REMOVED_MAX {
            let oldest = next.removed.iter().min_by_key(|(name, at)| (**at, *name));
            let oldest = oldest.map(|(name, _)| name.clone())?;
            next.removed.remove(&oldest);
            touched.insert(oldest);
        }
        if !next.is_within_limits() {
            return None;
        }
        *self = next;
        Some(touched)
    }

    fn allows(&self, change: &v1::ChangeSites) -> bool {
        let puts = change.put.iter().map(|put| &put.name);
        let names: BTreeSet<_> = puts.chain(&change.drop).collect();
        let each_once = names.len() == change.put.len() + change.drop.len();
        each_once && !names.is_empty() && change.put.iter().all(|put| self.allows_put(put))
    }

    fn allows_put(&self, put: &v1::SiteDefinition) -> bool {
        let known = self.sites.contains_key(&put.name) || self.removed.contains_key(&put.name);
        let source = match put.source() {
            SiteSource::Unspecified => false,
            SiteSource::File => !known,
            SiteSource::Call => true,
        };
        let name = (1..=NAME_BYTES_MAX).contains(&put.name.len());
        source && name && (1..=SITE_BYTES_MAX).contains(&put.definition.len())
    }

    fn is_within_limits(&self) -> bool {
        let bytes: usize = self.sites.values().map(|site| site.definition.len()).sum();
        self.sites.len() <= SITES_MAX && bytes <= SITES_BYTES_MAX
    }

    /// The position of the last change; 0 before the first.
    pub(super) fn revision(&self) -> u64 {
        let sites = self.sites.values().map(|site| site.position);
        sites.chain(self.removed.values().copied()).max().unwrap_or_default()
    }

    /// Returns a site's row.
    pub(super) fn site(&self, name: &str) -> Option<&v1::SiteDefinition> {
        self.sites.get(name)
    }

    /// The position at which the site with this name was removed.
    pub(super) fn removed_at(&self, name: &str) -> Option<u64> {
        self.removed.get(name).copied()
    }

    /// Restores a written site.
    pub(super) fn restore(&mut self, site: v1::SiteDefinition) {
        self.sites.insert(site.name.clone(), site);
    }

    /// Restores a removed name.
    pub(super) fn restore_removed(&mut self, name: String, position: u64) {
        self.removed.insert(name, position);
    }

    /// Returns the whole table as a message, by name.
    pub(super) fn table(&self) -> v1::SiteTable {
        let removed = self.removed.iter();
        let removed =
            removed.map(|(name, at)| v1::RemovedSite { name: name.clone(), position: *at });
        v1::SiteTable {
            revision: self.revision(),
            sites: self.sites.values().cloned().collect(),
            removed: removed.collect(),
            recovery: None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn put(name: &str, source: SiteSource) -> v1::SiteDefinition {
        let definition = b"{}".to_vec().into();
        v1::SiteDefinition { name: name.into(), definition, source: source.into(), position: 0 }
    }

    fn change(base: u64, put: Vec<v1::SiteDefinition>, drop: &[&str]) -> v1::ChangeSites {
        let drop = drop.iter().map(|name| (*name).to_owned()).collect();
        v1::ChangeSites { base, put, drop, ..Default::default() }
    }

    fn names(touched: Option<BTreeSet<String>>) -> Vec<String> {
        touched.unwrap().into_iter().collect()
    }

    #[test]
    fn change_applies_only_to_its_base_revision() {
        let mut sites = IndexedSites::default();
        let docs = || vec![put("docs", SiteSource::Call)];
        assert_eq!(names(sites.change(5, &change(0, docs(), &[]))), ["docs"]);
        assert_eq!(sites.change(6, &change(0, docs(), &[])), None);
        assert_eq!(sites.revision(), 5);
        let both = change(5, vec![put("apt", SiteSource::Call)], &["docs"]);
        assert_eq!(names(sites.change(7, &both)), ["apt", "docs"]);
        assert_eq!((sites.site("docs"), sites.removed_at("docs")), (None, Some(7)));
        assert_eq!(sites.site("apt").unwrap().position, 7);
        assert_eq!(names(sites.change(8, &change(7, docs(), &[]))), ["docs"]);
        assert_eq!((sites.removed_at("docs"), sites.revision()), (None, 8));
    }

    #[test]
    fn config_file_creates_only_sites_that_were_never_known() {
        let mut sites = IndexedSites::default();
        let file = || vec![put("docs", SiteSource::File)];
        assert!(sites.change(1, &change(0, file(), &[])).is_some());
        assert_eq!(sites.change(2, &change(1, file(), &[])), None, "the site already exists");
        assert!(sites.change(3, &change(1, vec![], &["docs"])).is_some());
        assert_eq!(sites.change(4, &change(3, file(), &[])), None, "it was removed");
        let call = vec![put("docs", SiteSource::Call)];
        assert!(sites.change(5, &change(3, call, &[])).is_some());
    }

    #[test]
    fn invalid_change_is_refused_entirely() {
        let mut sites = IndexedSites::default();
        let call = |name: &str| put(name, SiteSource::Call);
        let large = v1::SiteDefinition {
            definition: vec![b' '; SITE_BYTES_MAX + 1].into(),
            ..call("large")
        };
        let empty = v1::SiteDefinition { definition: Default::default(), ..call("empty") };
        for wrong in [
            change(0, vec![], &[]),
            change(0, vec![], &["docs"]),
            change(0, vec![call("docs"), call("docs")], &[]),
            change(0, vec![call("docs")], &["docs"]),
            change(0, vec![call("docs"), large], &[]),
            change(0, vec![call("docs"), empty], &[]),
            change(0, vec![call("")], &[]),
            change(0, vec![call(&"x".repeat(NAME_BYTES_MAX + 1))], &[]),
            change(0, vec![put("docs", SiteSource::Unspecified)], &[]),
            change(0, (0..=SITES_MAX).map(|n| call(&format!("s{n}"))).collect(), &[]),
        ] {
            assert_eq!(sites.change(1, &wrong), None, "{:?}", wrong.drop);
        }
        assert_eq!(sites, IndexedSites::default());
        let full = SITES_BYTES_MAX / SITE_BYTES_MAX;
        let largest_site = |n: usize| v1::SiteDefinition {
            definition: vec![b' '; SITE_BYTES_MAX].into(),
            ..call(&format!("s{n}"))
        };
        assert_eq!(sites.change(1, &change(0, (0..=full).map(largest_site).collect(), &[])), None);
        assert!(sites.change(1, &change(0, (0..full).map(largest_site).collect(), &[])).is_some());
    }

    #[test]
    fn removed_names_are_bounded_and_the_revision_stays() {
        let mut sites = IndexedSites::default();
        for n in 0..=SITES_REMOVED_MAX as u64 {
            let name = format!("s{n}");
            let base = sites.revision();
            sites.change(base + 1, &change(base, vec![put(&name, SiteSource::Call)], &[])).unwrap();
            sites.change(base + 2, &change(base + 1, vec![], &[&name])).unwrap();
        }
        assert_eq!(sites.removed_at("s0"), None);
        assert_eq!(sites.removed_at("s1"), Some(4));
        assert_eq!(sites.table().removed.len(), SITES_REMOVED_MAX);
        assert_eq!(sites.revision(), 2 * (SITES_REMOVED_MAX as u64 + 1));
    }
}
