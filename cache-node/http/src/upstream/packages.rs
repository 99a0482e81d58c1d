//! PURE. What package indexes need besides the settings of their presets.
//!
//! Presets limit the lifetime of indexes to 10 s instead of honouring clients' `max-age=0`: most
//! package managers send no directive, and no client can cause more requests. This costs one
//! conditional request per index in use every 10 s.
//!
//! Indexes vary by `Accept`, and each package manager words that header differently. All that accept the
//! same document get the same header, so that one client's copy serves the others in an outage. For npm
//! that is the full document, since Yarn and npm need fields that the abbreviated one lacks.
//!
//! Invariant: the site's preset selects each rule, and only hosts in its `links` are named.

use std::borrow::Cow;

use http::header::ACCEPT;
use http::{HeaderMap, HeaderValue};

use super::link_routes;
use super::targets::split_query;
use crate::site::Site;
use crate::uri::readings::PathReadings;
use crate::uri::target;

/// The type by which Helm's index is recognised.
const YAML: &str = "application/yaml";
/// The presets of package indexes.
const PRESETS: [&str; 9] = ["apt", "cargo", "conda", "dnf", "go", "helm", "maven", "npm", "pypi"];
/// The JSON form of a Python index, and pip's `Accept`, which prefers it.
const PYTHON_JSON: &str = "application/vnd.pypi.simple.v1+json";
const PIP_TYPES: &str = "application/vnd.pypi.simple.v1+json, \
                         application/vnd.pypi.simple.v1+html; q=0.1, text/html; q=0.01";
/// The full and the abbreviated document of an npm package.
const NPM_FULL: &str = "application/json";
const NPM_ABBREVIATED: &str = "application/vnd.npm.install-v1+json";

/// A target of an npm package with a scope. Clients write `@scope/name` or `@scope%2Fname`.
pub(super) struct ScopedPackage<'a> {
    /// The path of the registry.
    before: &'a str,
    scope: &'a str,
    name: &'a str,
    /// The rest of the path, and the query.
    after: &'a str,
}

impl<'a> ScopedPackage<'a> {
    /// Parses a normalised target, if the site is an npm registry.
    pub(super) fn parse(site: &Site, target: &'a str) -> Option<Self> {
        if site.preset.as_deref() != Some("npm") {
            return None;
        }
        let (before, rest) = target.split_once("/%40").or_else(|| target.split_once("/@"))?;
        let (scope, rest) = split_name(rest)?;
        let (name, after) = split_name(rest.strip_prefix('/').or(rest.strip_prefix("%2F"))?)?;
        let is_whole = after.is_empty() || after.starts_with(['/', '?']);
        (is_whole && !before.contains('?')).then_some(Self { before, scope, name, after })
    }

    /// The target with `separator` between scope and name.
    pub(super) fn spell(&self, separator: &str) -> String {
        let Self { before, scope, name, after } = self;
        format!("{before}/@{scope}{separator}{name}{after}")
    }

    /// npm encodes the slash, except in the URL of a tarball.
    pub(super) fn spell_as_npm(&self) -> String {
        self.spell(if self.after.starts_with("/-/") { "/" } else { "%2F" })
    }
}

/// Splits a text after the scope or package name with which it begins.
fn split_name(text: &str) -> Option<(&str, &str)> {
    let end = text.find(|it: char| !it.is_ascii_alphanumeric() && !"-._~".contains(it));
    let (name, rest) = text.split_at(end.unwrap_or(text.len()));
    (!name.is_empty() && !name.starts_with('.')).then_some((name, rest))
}

/// The `Accept` with which an index is cached; `None` for other targets, and if the site keeps clients
/// apart by that header.
pub(crate) fn find_index_types(site: &Site, target: &str) -> Option<&'static str> {
    let types = match site.preset.as_deref()? {
        "pypi" if split_query(target).0.ends_with('/') => PIP_TYPES,
        "npm" if !target.contains("/-/") => NPM_FULL,
        _ => return None,
    };
    (!site.key.headers.contains(&ACCEPT)).then_some(types)
}

/// Replaces the `Accept` of a package manager by the one with which the index is cached.
pub(crate) fn unify_accept(site: &Site, target: &str, headers: &mut Cow<'_, HeaderMap>) {
    let Some(types) = find_index_types(site, target) else { return };
    let sent = headers.get(ACCEPT).and_then(|it| it.to_str().ok()).unwrap_or_default();
    let is_equivalent = match sent.split([',', ';']).next().unwrap_or_default().trim() {
        PYTHON_JSON => types == PIP_TYPES,
        NPM_FULL | NPM_ABBREVIATED => types == NPM_FULL && sent.contains(NPM_FULL),
        // Yarn sends no `Accept`.
        "" => types == NPM_FULL && !headers.contains_key(ACCEPT),
        _ => false,
    };
    if is_equivalent && sent != types {
        headers.to_mut().insert(ACCEPT, HeaderValue::from_static(types));
    }
}

/// Whether an npm registry may answer a target with its caller's account, tokens or teams.
pub(super) fn is_account_request(site: &Site, target: &str) -> bool {
    if site.preset.as_deref() != Some("npm") {
        return false;
    }
    let readings = PathReadings::new(target);
    readings.others().is_none() || readings.list_all().any(is_account_path)
}

fn is_account_path(path: &[u8]) -> bool {
    let path = String::from_utf8_lossy(path).to_ascii_lowercase();
    let segments: Vec<_> = path.split('/').filter(|it| !it.is_empty()).collect();
    // The registry may be below any path.
    (0..segments.len()).any(|at| match &segments[at..] {
        ["-", "npm", _, "attestations" | "keys" | "security", ..] | ["-", "v1", "search"] => false,
        ["-", "package", .., last] => *last != "dist-tags",
        ["-", "npm" | "org" | "team" | "user" | "v1" | "whoami", ..] => true,
        _ => false,
    })
}

/// Whether builds depend on the response to a `HEAD`: Gradle and conda test by it whether a file exists.
/// uv tests wheels that it then does not install, and those can have gigabytes. A link with a query may
/// work for only one `GET`.
pub(super) fn needs_head_in_outage(site: &Site, target: &str) -> bool {
    site.preset.as_deref().is_some_and(|preset| PRESETS.contains(&preset))
        && site.ttl.stale_if_error_s.is_some_and(|seconds| seconds > 0)
        && !target.ends_with(".whl")
        && !target.contains('?')
}

/// The media type that overrides the origin's `Content-Type`. Static hosts send Helm's index and
/// cargo's `config.json` with any type, and links are rewritten only in documents of a known type.
pub fn document_type(site: &Site, target: &str) -> Option<&'static str> {
    let path = target::normalize_path(target);
    if path.ends_with("/config.json") {
        // A file of that name on a linked host is content, whose bytes must not change.
        let is_index = !site.links.is_empty() && link_routes::route(site, target).is_none();
        return is_index.then_some("application/json");
    }
    if path.ends_with("/index.yaml") { unquoted_type(site) } else { None }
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
