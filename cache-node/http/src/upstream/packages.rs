//! PURE. What package indexes need besides the settings of their presets.
//!
//! Invariant: the site's preset selects each rule, and only hosts in its `links` are named.

use crate::site::Site;
use crate::target;

/// The type by which Helm's index is recognised.
const YAML: &str = "application/yaml";

/// The type that a response gets whatever the origin says: static hosts send Helm's index with any type.
pub fn document_type(site: &Site, target: &str) -> Option<&'static str> {
    unquoted_type(site).filter(|_| target::normal_path(target).ends_with("/index.yaml"))
}

/// The type of the site's documents whose links have no quotes, if it has such documents. Their links to
/// the origin itself are rewritten even without `links`.
pub(crate) fn unquoted_type(site: &Site) -> Option<&'static str> {
    (site.preset.as_deref() == Some("helm")).then_some(YAML)
}

/// The name of the checksum database that a request to a Go proxy is for, and the target there.
pub(crate) fn checksum_database<'a>(site: &Site, target: &'a str) -> Option<(&'a str, &'a str)> {
    let named = target.strip_prefix("/sumdb/").filter(|_| site.preset.as_deref() == Some("go"))?;
    let (name, rest) = named.split_at(named.find('/')?);
    // `go` needs only a success, and a database has no such page.
    Some((name, if rest == "/supported" { "/latest" } else { rest }))
}
