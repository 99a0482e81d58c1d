//! PURE. The directories that a name covers.

use super::expander::Expander;
use super::grammar::ContentName;
use super::{bucket, hub};
use crate::keys::resolved_url::{ResolveError, ResolvedUrl};

impl Expander {
    /// The path prefixes that cover the name, if it stands for whole directories. A purge then
    /// needs no document, and also covers files that the upstream has deleted.
    ///
    /// # Errors
    /// When the site refuses such a path.
    pub fn list_prefixes(&self) -> Result<Vec<ResolvedUrl>, ResolveError> {
        let paths = match &self.name {
            _ if !self.spec.include.is_empty() || !self.spec.exclude.is_empty() => Vec::new(),
            ContentName::Repository(repository) => hub::list_prefixes(repository),
            ContentName::Prefix(prefix) => bucket::list_prefixes(&self.base.site, prefix),
            _ => Vec::new(),
        };
        paths.into_iter().map(|path| self.base.url(path)).collect()
    }
}
