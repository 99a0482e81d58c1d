//! PURE. The targets that name one resource in an upstream's protocol, although HTTP keeps them apart.
//!
//! The cache key has the *usual* spelling, which most clients send, so that what earlier releases stored
//! for them stays valid. The origin gets the client's spelling, which a signature may cover.
//!
//! A store's key keeps a cache key for `y=1` and one for `y%3D1`, because earlier releases have pinned
//! both. Purges cover both, and a pin of either answers both in an outage.
//!
//! Invariant: spellings share no key if a path rule may send them to different places.

use std::borrow::Cow;

use super::packages::ScopedPackage;
use super::s3;
use crate::site::{MatchedRule, Site};
use crate::uri::target;

/// The normalised target under which a resource is cached.
pub(crate) fn find_usual<'a>(site: &Site, target: &'a str) -> Cow<'a, str> {
    let normal = target::normalize(target);
    let usual = match ScopedPackage::parse(site, &normal) {
        Some(_) if site.rule == MatchedRule::Uncertain || site.routing.is_route() => None,
        Some(package) => Some(package.spell_as_npm()),
        None => s3::remove_operation_name(site, &normal),
    };
    usual.map_or(normal, Cow::Owned)
}

/// The normalised target, followed by the other spellings that common clients send. Releases up to 0.3
/// stored each of them under a key of its own.
pub(crate) fn list_all(site: &Site, target: &str) -> Vec<String> {
    let normal = target::normalize(target);
    let others = match ScopedPackage::parse(site, &normal) {
        Some(package) => vec![package.spell("/"), package.spell("%2F")],
        None => {
            let keys = s3::respell_key(site, &normal);
            let all = keys.iter().map(String::as_str).chain([&*normal]);
            let toggled: Vec<_> =
                all.filter_map(|it| s3::toggle_operation_name(site, it)).collect();
            [keys, toggled].concat()
        }
    };
    let mut all = vec![normal.to_string()];
    all.extend(others.into_iter().filter(|other| *other != normal));
    all
}

/// The targets that name the same resource, but have a cache key of their own.
pub fn list_separate(site: &Site, target: &str) -> Vec<String> {
    if site.rule == MatchedRule::Uncertain {
        return Vec::new();
    }
    s3::respell_key(site, &target::normalize(target))
}

/// Whether an upstream may not know this spelling, so that its error says nothing about the resource.
pub fn may_be_unknown(site: &Site, target: &str) -> bool {
    let normal = target::normalize(target);
    ScopedPackage::parse(site, &normal).is_some_and(|package| package.spell_as_npm() != normal)
}

/// Whether the target belongs to an npm package with a scope.
pub(crate) fn has_scope(site: &Site, target: &str) -> bool {
    ScopedPackage::parse(site, &target::normalize(target)).is_some()
}
