//! PURE. Selects the variant of a site for a request target: by path rule, by registry, and by
//! whether the target names a digest.

use std::sync::Arc;

use super::named_digest;
use crate::site::Site;
use crate::uri::target;

impl Site {
    /// The site with the settings for this path and query: the first matching path rule applies, and the
    /// selected registry is the origin.
    pub fn for_target(self: Arc<Self>, target: &str) -> Arc<Self> {
        let mut site = self;
        if !site.paths.is_empty() {
            let path = target::normalize_path(target);
            let found = site.paths.iter().find(|(paths, _)| paths.matches(&path));
            site = found.map(|(_, site)| Arc::clone(site)).unwrap_or(site);
        }
        site.registry_for(target).unwrap_or(site).for_digest(target)
    }

    fn for_digest(self: Arc<Self>, target: &str) -> Arc<Self> {
        match &self.immutable {
            Some(immutable) if named_digest(&self, target).is_some() => Arc::clone(immutable),
            _ => self,
        }
    }
}
