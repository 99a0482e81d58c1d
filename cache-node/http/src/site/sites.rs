//! PURE. Finds sites by a client's host or by name.
//!
//! Invariant: the host names of two sites never overlap.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use super::validation::validate;
use super::{FirstSettings, Site, SiteConfig};
use crate::config::errors::{SiteError, SiteErrors};
use crate::uri::address::{canonical, host_of};

/// All sites, indexed by host and by name.
#[derive(Clone, Debug, Default)]
pub struct Sites {
    by_name: HashMap<String, Arc<Site>>,
    exact: HashMap<String, Arc<Site>>,
    /// Wildcard hosts without their `*.`.
    below: HashMap<String, Arc<Site>>,
    any: Option<Arc<Site>>,
}

impl Sites {
    /// Validates the configured sites.
    ///
    /// # Errors
    /// If any site is invalid. All errors are returned.
    pub fn new(configs: Vec<SiteConfig>) -> Result<Self, Vec<SiteError>> {
        Self::with_first_settings(configs, &FirstSettings::default())
    }

    /// Like [`Sites::new`], for a node that may have responses of earlier releases.
    ///
    /// # Errors
    /// If any site is invalid. All errors are returned.
    pub fn with_first_settings(
        configs: Vec<SiteConfig>,
        first: &FirstSettings,
    ) -> Result<Self, Vec<SiteError>> {
        let mut sites = Self::default();
        let mut faults = SiteErrors::default();
        let mut names = HashSet::new();
        for config in configs {
            faults.site.clone_from(&config.name);
            if !names.insert(config.name.clone()) {
                faults.add("name", &config.name, "give every site a name of its own");
            }
            let hosts = config.hosts.clone();
            if let Some(site) = validate(config, first, &mut faults) {
                sites.add(Arc::new(site), &hosts, &mut faults);
            }
        }
        if faults.errors.is_empty() { Ok(sites) } else { Err(faults.errors) }
    }

    /// The site for a host: by exact name, else by the longest matching wildcard, else `*`. The
    /// port, letter case and the spelling of IPv6 addresses are ignored.
    pub fn find(&self, authority: &str) -> Option<Arc<Site>> {
        let host = canonical(host_of(authority));
        if let Some(site) = self.exact.get(host.as_ref()) {
            return Some(Arc::clone(site));
        }
        let mut rest = host.as_ref();
        while let Some((_, above)) = rest.split_once('.') {
            if let Some(site) = self.below.get(above) {
                return Some(Arc::clone(site));
            }
            rest = above;
        }
        self.any.clone()
    }

    /// Finds a site by name.
    pub fn get(&self, name: &str) -> Option<Arc<Site>> {
        self.by_name.get(name).cloned()
    }

    /// All sites, in arbitrary order.
    pub fn iter(&self) -> impl Iterator<Item = &Arc<Site>> {
        self.by_name.values()
    }

    fn add(&mut self, site: Arc<Site>, hosts: &[String], faults: &mut SiteErrors) {
        for pattern in hosts {
            let host = canonical(pattern).into_owned();
            let taken = if host == "*" {
                self.any.replace(Arc::clone(&site))
            } else if let Some(above) = host.strip_prefix("*.") {
                self.below.insert(above.to_owned(), Arc::clone(&site))
            } else {
                self.exact.insert(host, Arc::clone(&site))
            };
            if taken.is_some() {
                faults.add("hosts", pattern, "name a host in one site, and there once");
            }
        }
        self.by_name.insert(site.name.clone(), site);
    }
}
