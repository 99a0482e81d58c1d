//! PURE. How earlier releases treated upstreams, so that purges cover what they stored.

use super::kind::Upstream;
use super::registry::Registry;
use crate::message::digest::UrlDigest;
use crate::site::Site;
use crate::uri::target;

/// The digest that replaced the URL in the cache keys of release 0.1.
pub(crate) fn former_key_digest(site: &Site, target: &str) -> Option<UrlDigest> {
    let path = site.digests.then(|| target::normalize_path(target))?;
    Registry.digest(&path)
}
