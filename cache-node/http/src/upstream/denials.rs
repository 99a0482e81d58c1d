//! PURE. Decides whether a site's deny rules refuse a target.
//!
//! Each reading of the path (see `uri::readings`) has one or more *names*: the paths by which the
//! upstream's protocol knows the same resource. The first rule that matches one of them decides about
//! that reading. Denials ignore letter case and a final slash, and exceptions do not.
//!
//! Invariants: a target is denied if any reading is. The decision needs no stored state, so it applies
//! to cached and pinned copies at once. The target of a redirect is judged when a node follows it.

use http::{HeaderMap, StatusCode};

use super::package_names::{list_aliases, list_equivalents};
use super::packages::ScopedPackage;
use super::registry::{self, is_docker_hub};
use super::targets::decode_leniently;
use super::{
    UpstreamKind, describe_error, find_kind, hub, link_routes, ping_headers, resource, s3,
};
use crate::config::deny_rules::DenyRule;
use crate::config::registry_routes::{DOCKER_HUB, PORT_MARK, replace_prefix};
use crate::message::digest::read_prefixed;
use crate::site::Site;
use crate::uri::readings::{PathReadings, find_script};
use crate::uri::reference::RequestDestination;
use crate::uri::resource::ResourceKind;

/// The names of one reading.
#[derive(Default)]
struct ResourceNames {
    certain: Vec<String>,
    /// Names that may also belong to another resource. No exception applies to them.
    possible: Vec<String>,
}

impl ResourceNames {
    fn new(site: &Site, path: &str) -> Self {
        let mut names = Self::default();
        // A repository of one registry may be called like another registry.
        if site.registry_name().is_some() && replace_prefix(path).is_some() {
            names.possible.push(path.to_owned());
        } else {
            names.certain.push(path.to_owned());
        }
        let linked = link_routes::route(site, path).map(|(_, path)| path.into_owned());
        let package = ScopedPackage::parse(site, linked.as_deref().unwrap_or(path));
        names.certain.extend(package.map(|package| package.spell("/")));
        names.certain.extend(linked);
        names.possible.extend(names.certain.iter().flat_map(|it| list_aliases(site, it)));
        let equivalents = names.certain.iter().flat_map(|it| list_equivalents(site, it));
        names.certain.extend(equivalents.collect::<Vec<_>>());
        if site.preset.as_deref() == Some("npm") && !path.contains("/-/") {
            // A package's document belongs to the folder of its files.
            let folders: Vec<_> = names.certain.iter().map(|it| format!("{it}/")).collect();
            names.certain.extend(folders);
        }
        if site.model_hub {
            // A hub also serves its repositories by git, and as a registry.
            names.possible.push(path.replacen(".git/", "/", 1));
            names.possible.extend(path.strip_prefix("/v2/").map(|rest| format!("/{rest}")));
        }
        if site.model_hub
            && let Some(path) = hub::remove_api_prefix(path)
        {
            // The document about a repository belongs to its folder.
            names.certain.extend([format!("{path}/"), path]);
        }
        if let Some(rest) = path.strip_prefix("/v2/") {
            names.add_registries(site, rest);
        }
        let script = find_script(path.as_bytes());
        names.possible.extend(script.map(|it| String::from_utf8_lossy(it).into_owned()));
        names
    }

    /// Adds the path with each name of its registry as a prefix. `rest` follows `/v2/`.
    fn add_registries(&mut self, site: &Site, rest: &str) {
        let listed = site.deny.registries.iter().filter(|(_, origin)| site.is_own_origin(origin));
        let own = if is_docker_hub(site) { DOCKER_HUB.0 } else { site.authority().as_str() };
        for name in listed.map(|(name, _)| name.as_str()).chain(site.registry_name()).chain([own]) {
            self.certain.push(format!("/v2/{name}/{rest}"));
            if name.contains(':') {
                self.certain.push(format!("/v2/{}/{rest}", name.replace(':', PORT_MARK)));
            }
            if name == DOCKER_HUB.0
                && let Some(short) = rest.strip_prefix("library/")
            {
                self.possible.extend([format!("/v2/{name}/{short}"), format!("/v2/{short}")]);
            }
        }
    }

    fn matches(&self, DenyRule { paths, normalized, message, .. }: &DenyRule) -> bool {
        normalized.iter().chain([paths]).any(|paths| {
            if message.is_none() {
                return self.certain.iter().any(|name| paths.matches_reading(name.as_bytes()));
            }
            let mut all = self.certain.iter().chain(&self.possible).map(String::as_bytes);
            all.any(|name| paths.matches_loosely(name) || paths.matches_without_slash(name))
        })
    }
}

/// The message of the rule that denies a routed target, if one does.
pub fn find_denial<'a>(site: &'a Site, target: &str) -> Option<&'a str> {
    // Clients must get past their connectivity check to reach the repositories that are allowed.
    if site.deny.rules.is_empty() || ping_headers(site, target).is_some() {
        return None;
    }
    apply_rules(site, target, |_| true)
}

/// The message of the rule that denies a redirect, which a node would follow for the target `requested`.
///
/// Upstreams keep content at hosts and paths that no list of exceptions can foresee. There, the rules
/// from which `requested` is exempt do not apply.
pub fn find_denied_redirect<'a>(
    site: &'a Site,
    requested: &str,
    next: &RequestDestination,
) -> Option<&'a str> {
    // Only a node requests a denied target, for example to list what a purge covers.
    if site.deny.rules.is_empty() || find_denial(site, requested).is_some() {
        return None;
    }
    if next.other_host.is_none() && resource(site, &next.target) != ResourceKind::Other {
        return find_denial(site, &next.target);
    }
    let exempt = ResourceNames::new(site, PathReadings::new(requested).literal());
    apply_rules(site, &next.target, |rule| rule.message.is_none() || !exempt.matches(rule))
}

/// Whether [`find_denied_digest`] may refuse the response for a target.
pub fn depends_on_response(site: &Site, target: &str) -> bool {
    site.deny.rules.iter().any(|rule| rule.has_digest)
        && decode_leniently(target).contains("/manifests/")
}

/// The message of the rule that denies the manifest to which a tag resolves. podman never requests that
/// manifest by its digest.
pub fn find_denied_digest<'a>(
    site: &'a Site,
    target: &str,
    response: &HeaderMap,
) -> Option<&'a str> {
    if !depends_on_response(site, target) {
        return None;
    }
    let digest = read_prefixed(response.get("docker-content-digest")?.to_str().ok()?)?;
    let by_digest = registry::replace_reference(target, &digest)?;
    apply_rules(site, &by_digest, |rule| rule.has_digest || rule.message.is_none())
}

fn apply_rules<'a>(
    site: &'a Site,
    target: &str,
    counts: impl Fn(&DenyRule) -> bool,
) -> Option<&'a str> {
    let readings = PathReadings::new(target);
    // An exception for `*.css` must not open `/a.php/b.css`.
    let applies = |rule: &&DenyRule| {
        counts(rule)
            && (rule.message.is_some() || readings.find_script_outside(&rule.paths).is_none())
    };
    let rules = || site.deny.rules.iter().filter(applies);
    if readings.others().is_none() {
        return rules().find_map(|rule| rule.message.as_deref());
    }
    readings.list_all().find_map(|path| {
        let names = ResourceNames::new(site, &String::from_utf8_lossy(path));
        rules().find(|rule| names.matches(rule))?.message.as_deref()
    })
}

/// The media type and the body of the `403`, in the form that the site's clients show to their users.
pub fn describe_denial(site: &Site, message: &str) -> (&'static str, String) {
    let has_error_member = site.model_hub || site.preset.as_deref() == Some("npm");
    match describe_error(site, StatusCode::FORBIDDEN, message) {
        Some(document) => ("application/json", document),
        None if matches!(find_kind(site), UpstreamKind::ObjectStore) => {
            ("application/xml", s3::describe_denial(message))
        }
        None if has_error_member => ("application/json", format!("{{\"error\":{message:?}}}\n")),
        // uv shows problem details (RFC 9457).
        None if site.preset.as_deref() == Some("pypi") => (
            "application/problem+json",
            format!("{{\"title\":\"Forbidden\",\"status\":403,\"detail\":{message:?}}}\n"),
        ),
        None => ("text/plain; charset=utf-8", format!("{}: {message}\n", StatusCode::FORBIDDEN)),
    }
}
