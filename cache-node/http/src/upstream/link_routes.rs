//! PURE. Routes requests for rewritten links to the hosts that the links named.

use std::borrow::Cow;

use crate::site::{OriginUrl, Site};
use crate::uri::address::parse_origin;
use crate::uri::target;

/// The path prefix of rewritten links; scheme, host and the original path follow it.
pub(crate) const PREFIX: &str = "/.shoal/";

/// Number of slashes up to and including the first slash of the linked host's path.
const SLASHES: usize = 4;

/// The host that a request to `target` goes to, with the path and query there; `None` for the
/// site's own.
pub fn route<'a>(site: &Site, target: &'a str) -> Option<(OriginUrl, Cow<'a, str>)> {
    if site.links.is_empty() || site.is_other_host() {
        return None;
    }
    if let Some((name, rest)) = checksum_database(site, target) {
        let origin = parse_origin(&format!("{}://{name}", site.scheme())).ok()?;
        let is_listed = site.links.contains(&origin.scheme, &origin.authority);
        return is_listed.then_some((origin, rest.into()));
    }
    let path = target.split('?').next()?;
    let end = path.match_indices('/').nth(SLASHES - 1).map_or(path.len(), |(at, _)| at);
    let (start, rest) = target.split_at(end);
    let start = target::normalize(start);
    let (scheme, host) = start.strip_prefix(PREFIX)?.split_once('/')?;
    let origin = parse_origin(&format!("{scheme}://{}", host.replacen('~', ":", 1))).ok()?;
    let is_listed = site.links.contains(&origin.scheme, &origin.authority);
    is_listed.then(|| (origin, target::with_slash(rest)))
}

/// The name of the checksum database that a request to a Go proxy is for, and the target there.
fn checksum_database<'a>(site: &Site, target: &'a str) -> Option<(&'a str, &'a str)> {
    let named = target.strip_prefix("/sumdb/")?;
    if site.preset.as_deref() != Some("go") {
        return None;
    }
    let (name, rest) = named.split_at(named.find('/')?);
    // `go` needs only a successful status, and a checksum database has no `/supported` page.
    Some((name, if rest == "/supported" { "/latest" } else { rest }))
}
