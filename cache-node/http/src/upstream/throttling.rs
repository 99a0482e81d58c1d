//! PURE. Decides whether an upstream's throttling of one request applies to the whole cluster.

use http::{HeaderMap, HeaderName, Method};

use crate::site::Site;

/// Headers that browsers send with every request, and that origins do not use to assign quotas.
const BROWSER_HEADERS: [&str; 5] =
    ["referer", "origin", "dnt", "priority", "upgrade-insecure-requests"];

/// Whether the request is a read in which nothing identifies a client, so that a rate limit on it
/// applies to the whole cluster. Unknown headers count as credentials, since they may be API keys.
pub fn is_anonymous_read(site: &Site, method: &Method, target: &str, headers: &HeaderMap) -> bool {
    let is_from_browser = |name: &HeaderName| {
        name.as_str().starts_with("sec-") || BROWSER_HEADERS.contains(&name.as_str())
    };
    let others = headers.iter().filter(|(name, _)| !is_from_browser(name));
    let others = others.map(|(name, value)| (name.clone(), value.clone())).collect();
    matches!(*method, Method::GET | Method::HEAD) && site.identity.is_anonymous(target, &others)
}
