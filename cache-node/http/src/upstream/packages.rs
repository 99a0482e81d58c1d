//! PURE. What package indexes need besides the settings of their presets.
//!
//! Presets limit the lifetime of indexes to 10 s instead of honouring clients' `max-age=0`: most
//! package managers send no directive, and no client can cause more requests. This costs one
//! conditional request per index in use every 10 s.
//!
//! Invariant: the site's preset selects each rule, and only hosts in its `links` are named.

use http::HeaderMap;

use super::link_routes;
use crate::site::Site;
use crate::uri::target;

/// The type by which Helm's index is recognised.
const YAML: &str = "application/yaml";

/// The media type that overrides the origin's `Content-Type`. Static hosts send Helm's index and
/// cargo's `config.json` with any type, and links are rewritten only in documents of a known type.
pub fn document_type(site: &Site, target: &str) -> Option<&'static str> {
    let path = target::normalize_path(target);
    if path.ends_with("/config.json") {
        // A file of that name on a linked host is content, whose bytes must not change.
        let is_index = !site.links.is_empty() && link_routes::route(site, target).is_none();
        return is_index.then_some("application/json");
    }
    unquoted_type(site).filter(|_| path.ends_with("/index.yaml"))
}

/// The type of the site's documents whose links have no quotes, if it has such documents. Their links to
/// the origin itself are rewritten even without `links`.
pub(crate) fn unquoted_type(site: &Site) -> Option<&'static str> {
    (site.preset.as_deref() == Some("helm")).then_some(YAML)
}

/// Whether npm requests an audit as part of another command, which succeeds without it.
pub(super) fn is_implicit_audit(site: &Site, target: &str, headers: &HeaderMap) -> bool {
    site.preset.as_deref() == Some("npm")
        && target.starts_with("/-/npm/v1/security/")
        && headers.get("npm-command").is_some_and(|command| command != "audit")
}
