//! PURE. The targets that name one resource in an upstream's protocol, although HTTP keeps them apart.
//!
//! The cache key has the *usual* spelling, which most clients send, so that what earlier releases stored
//! for them stays valid. The origin gets the client's spelling, which a signature may cover.
//!
//! `y=1` and `y%3D1` keep separate keys: an origin may tell them apart, and earlier releases have pinned
//! both. Most origins do not, so purges cover both at every site. At an object store, a pin of either
//! answers both in an outage.
//!
//! Invariant: spellings share no key if a path rule may send them to different places.

use std::borrow::Cow;

use percent_encoding::percent_encode_byte;

use super::kind::Upstream;
use super::package_names::list_aliases;
use super::packages::ScopedPackage;
use super::registry::complete_official_prefix;
use super::s3::{self, ObjectStore};
use super::select;
use crate::site::{MatchedRule, Site};
use crate::uri::target;

/// The characters of a path that SDKs encode, and other clients do not.
const OPTIONALLY_ENCODED: &str = "!$&'(),:=@[]";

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
        None if select(site).has_one_spelling(site, &normal) => Vec::new(),
        None => {
            let keys = respell_path(&normal, list_possible_encodings);
            let all = keys.iter().map(String::as_str).chain([&*normal]);
            let toggled: Vec<_> =
                all.filter_map(|it| s3::toggle_operation_name(site, it)).collect();
            [keys, toggled].concat()
        }
    };
    let mut all = vec![normal.to_string()];
    let (path, query) = normal.split_at(normal.find('?').unwrap_or(normal.len()));
    let aliases = list_aliases(site, path).into_iter().chain(complete_official_prefix(site, path));
    for other in others.into_iter().chain(aliases.map(|path| path + query)) {
        if !all.contains(&other) {
            all.push(other);
        }
    }
    all
}

/// The targets that name the same resource, but have a cache key of their own.
pub fn list_separate(site: &Site, target: &str) -> Vec<String> {
    if site.rule == MatchedRule::Uncertain || !ObjectStore.serves(site) {
        return Vec::new();
    }
    respell_path(&target::normalize(target), |path| list_encodings(path).into())
}

/// The other targets that result from the spellings of a target's path.
fn respell_path(target: &str, list: impl Fn(&str) -> Vec<String>) -> Vec<String> {
    let (path, query) = target.split_at(target.find('?').unwrap_or(target.len()));
    if !path.contains(|it| matches!(it, '%' | '+') || OPTIONALLY_ENCODED.contains(it)) {
        return Vec::new();
    }
    let mut paths = list(path);
    paths.sort_unstable();
    paths.dedup();
    paths.into_iter().filter(|it| it != path).map(|it| it + query).collect()
}

/// A path as SDKs encode it, and as people write it.
fn list_encodings(path: &str) -> [String; 2] {
    let mut encoded = path.to_owned();
    let mut plain = path.to_owned();
    for byte in OPTIONALLY_ENCODED.bytes() {
        let character = char::from(byte).to_string();
        encoded = encoded.replace(&character, percent_encode_byte(byte));
        plain = plain.replace(percent_encode_byte(byte), &character);
    }
    [encoded, plain]
}

/// Like [`list_encodings`], with both meanings of `+`. Amazon's store reads it as a space.
fn list_possible_encodings(path: &str) -> Vec<String> {
    let [encoded, plain] = list_encodings(path);
    vec![
        encoded.replace('+', "%2B"),
        encoded.replace('+', "%20"),
        plain.replace('+', "%2B"),
        plain.replace("%2B", "+"),
        encoded,
        plain,
    ]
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
