//! PURE. Determines which sites of the index's table and of the node's file are served, and which
//! messages to log.

use std::collections::{BTreeSet, HashSet};

use shoal_proto::wire::v1;

use crate::config::definition;
use crate::policy::site::{SiteConfig, Sites};

/// The served sites.
#[derive(Debug)]
pub(super) struct Served {
    pub(super) sites: Sites,
    /// The same sites as configured.
    pub(super) configs: Vec<SiteConfig>,
    /// Sites of the file that the index has never known: they are to be added to it.
    pub(super) pending: Vec<SiteConfig>,
    /// Whether every site of the table is served as defined there.
    pub(super) is_whole: bool,
    pub(super) notices: BTreeSet<Notice>,
}

/// Something that the node's operator should know.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Notice {
    /// The file has another definition of a site, which does not apply.
    Differs { site: String, position: u64 },
    /// The file has a site that was deleted from the index.
    Deleted { site: String, position: u64 },
    /// A host of a site in the file belongs to another site in the index.
    Clashes { site: String, host: String },
    /// This version cannot read a site of the index.
    Unreadable { site: String, why: String },
    /// The index does not accept the file's sites.
    Refused { sites: String, why: String },
}

impl Notice {
    /// Logs the message.
    pub(super) fn tell(&self) {
        match self {
            Self::Differs { site, position } => tracing::warn!(
                site,
                position,
                "the file's site differs from the index's, which counts: change it with \
                 `shoal site set`"
            ),
            Self::Deleted { site, position } => tracing::warn!(
                site,
                position,
                "the file's site was deleted from the index, and the file does not bring it back: \
                 `shoal site set` does"
            ),
            Self::Clashes { site, host } => tracing::error!(
                site,
                host,
                "a host of the file's site is another site's in the index: the file's is not served"
            ),
            Self::Refused { sites, why } => tracing::error!(
                sites,
                why,
                "the index does not accept the file's sites yet: only this node serves them"
            ),
            Self::Unreadable { site, why } => tracing::error!(
                site,
                why,
                "a site of the index cannot be read by this version: its last definition stands"
            ),
        }
    }
}

/// The sites to serve for `table` and `file`; `before` was served until now.
pub(super) fn of(table: &v1::SiteTable, file: &[SiteConfig], before: &[SiteConfig]) -> Served {
    let mut notices = BTreeSet::new();
    let mut is_whole = true;
    let mut configs = Vec::with_capacity(table.sites.len() + file.len());
    for site in &table.sites {
        match definition::read_kept(&site.name, &site.definition) {
            Ok(config) => configs.push(config),
            Err(faults) => {
                is_whole = false;
                let why: Vec<_> =
                    faults.iter().map(|f| format!("{}: {}", f.field, f.remedy)).collect();
                let why = why.join("; ");
                notices.insert(Notice::Unreadable { site: site.name.clone(), why });
                configs.extend(before.iter().find(|old| old.name == site.name).cloned());
            }
        }
    }
    let mut pending = Vec::new();
    let hosts: HashSet<String> = configs.iter().flat_map(hosts_of).collect();
    for site in file {
        let name = || site.name.clone();
        let known = table.sites.iter().find(|known| known.name == site.name);
        let removed = table.removed.iter().find(|removed| removed.name == site.name);
        let clash = hosts_of(site).find(|host| hosts.contains(host));
        let notice = match (known, removed, clash) {
            (Some(_), ..) if configs.contains(site) => continue,
            (Some(known), ..) => Notice::Differs { site: name(), position: known.position },
            (None, Some(removed), _) => {
                Notice::Deleted { site: name(), position: removed.position }
            }
            (None, None, Some(host)) => Notice::Clashes { site: name(), host },
            (None, None, None) => {
                pending.push(site.clone());
                continue;
            }
        };
        notices.insert(notice);
    }
    configs.extend(pending.iter().cloned());
    let sites = match Sites::new(configs.clone()) {
        Ok(sites) => sites,
        Err(_) => {
            is_whole = false;
            configs = fitting(configs, &mut notices);
            Sites::new(configs.clone()).unwrap_or_default()
        }
    };
    Served { sites, configs, pending, is_whole, notices }
}

fn hosts_of(site: &SiteConfig) -> impl Iterator<Item = String> {
    site.hosts.iter().map(|host| host.to_ascii_lowercase())
}

/// Drops sites that conflict with earlier ones, which only a faulty writer can cause.
fn fitting(configs: Vec<SiteConfig>, notices: &mut BTreeSet<Notice>) -> Vec<SiteConfig> {
    let mut fitting: Vec<SiteConfig> = Vec::with_capacity(configs.len());
    for config in configs {
        fitting.push(config);
        if let Err(errors) = Sites::new(fitting.clone()) {
            let why = errors.first().map(ToString::to_string).unwrap_or_default();
            let site = fitting.pop().map(|site| site.name).unwrap_or_default();
            notices.insert(Notice::Unreadable { site, why });
        }
    }
    fitting
}
