//! PURE. How the clients of a mirror select a registry, and which registries a site lists.
//!
//! containerd adds the query parameter `ns`. Other clients put the registry before the repository,
//! as in `/v2/ghcr.io/team/app/manifests/1`. The edge turns that prefix into `ns`, so both share
//! cache keys.
//!
//! `ns` stays in the target until the request goes to the registry, so copies, prefetches and
//! purges need no field for the registry. A site's `key` does not apply to its registries.
//!
//! A client that uses a prefix follows the login challenge of `/v2/`, which comes from another
//! registry. Anonymous tokens therefore replace its credentials, and private images need the site's
//! secret or a separate site.
//!
//! Invariant: a name that matches a wildcard consists of host name characters, so it cannot lead to
//! another host.

use std::borrow::Cow;

use percent_encoding::percent_decode_str;

use super::errors::InvalidSetting;
use crate::uri::address::{OriginUrl, host_is_valid, parse_origin};
use crate::uri::glob::glob_matches;
use crate::uri::reference::split_reference;
use crate::uri::target;

/// Most registries of a site.
const REGISTRIES_MAX: usize = 32;
/// Docker Hub's name and URL. It is the only registry whose name differs from its host.
pub(crate) const DOCKER_HUB: (&str, &str) = ("docker.io", "https://registry-1.docker.io");
/// Replaces the colon before a port in a prefix, since repository names cannot contain one.
pub(crate) const PORT_MARK: &str = "__";
/// Follows a prefix and precedes a path outside of `/v2/`. It is not a valid repository name.
const ROOT_MARK: &str = "_";

/// An entry of a site's `registries`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ListedRegistry {
    /// A name in lower case, which may contain wildcards.
    pub(crate) pattern: String,
    /// `None` if each matching name is its own host.
    origin: Option<OriginUrl>,
}

impl ListedRegistry {
    fn parse(entry: &str) -> Option<Self> {
        let (pattern, url) = match entry.split_once('=') {
            Some((name, url)) => (name, Some(url)),
            None if entry.eq_ignore_ascii_case(DOCKER_HUB.0) => (entry, Some(DOCKER_HUB.1)),
            None => (entry, None),
        };
        let origin = url.map(parse_origin).transpose().ok()?;
        let listed = Self { pattern: pattern.to_ascii_lowercase(), origin };
        let example = listed.pattern.replace('*', "a");
        let is_host =
            parse_origin(&format!("https://{example}")).is_ok() && !example.ends_with('/');
        // The last label limits a wildcard to one domain.
        let domain = listed.pattern.rsplit('.').next()?;
        let is_limited = !domain.contains('*') && domain.starts_with(char::is_alphabetic);
        let is_valid = !listed.is_wildcard() || (is_limited && listed.matches(&example));
        (is_host && is_valid).then_some(listed)
    }

    pub(crate) fn is_wildcard(&self) -> bool {
        self.pattern.contains('*')
    }

    /// `*` matches any text within a label. As the whole first label, it matches one or more labels.
    fn matches(&self, name: &str) -> bool {
        if !self.is_wildcard() {
            return self.pattern == name;
        }
        let host = name.rsplit_once(':').map_or(name, |(host, _)| host);
        let globs = self.pattern.rsplit('.');
        let labels = name.rsplit('.');
        let wanted = globs.clone().count();
        let found = labels.clone().count();
        host_is_valid(host)
            && !host.contains(['*', ':'])
            && (found == wanted || (found > wanted && self.pattern.starts_with("*.")))
            && globs.zip(labels).all(|(glob, label)| glob_matches(glob, label))
    }

    /// The address of the registry `name`, if this entry lists it.
    pub(crate) fn locate(&self, name: &str) -> Option<OriginUrl> {
        let by_name = || parse_origin(&format!("https://{name}")).ok();
        self.matches(name).then(|| self.origin.clone().or_else(by_name)).flatten()
    }
}

/// Reads registries: `ghcr.io` is at `https://ghcr.io`, and `NAME=URL` at that URL. Exact names come
/// before wildcards in the result.
pub(crate) fn read_registries(entries: &[String]) -> Result<Vec<ListedRegistry>, InvalidSetting> {
    const WRITE: &str =
        "write each registry once, as \"ghcr.io\", \"*.azurecr.io\" or \"NAME=URL\"";
    if entries.len() > REGISTRIES_MAX {
        return Err((format!("{} registries", entries.len()), "name at most 32 registries"));
    }
    let mut all: Vec<ListedRegistry> = Vec::with_capacity(entries.len());
    for entry in entries {
        let is_new = |new: &ListedRegistry| all.iter().all(|known| known.pattern != new.pattern);
        let listed = ListedRegistry::parse(entry).filter(is_new);
        all.push(listed.ok_or_else(|| (entry.clone(), WRITE))?);
    }
    all.sort_by_key(ListedRegistry::is_wildcard);
    Ok(all)
}

/// The value of a query parameter if its name is `ns`, in any spelling: all have one cache key.
fn selection(pair: &str) -> Option<&str> {
    let (name, value) = pair.split_once('=')?;
    (target::normalize(name) == "ns").then_some(value)
}

/// The registry that a target selects by `ns`, in lower case.
pub(crate) fn selected(target: &str) -> Option<String> {
    let name = target.split_once('?')?.1.split('&').find_map(selection)?;
    Some(percent_decode_str(name).decode_utf8_lossy().to_ascii_lowercase())
}

/// Removes `ns` from a target before it is sent to the registry.
pub(crate) fn without_selection(target: &str) -> Cow<'_, str> {
    let Some((path, query)) = target.split_once('?') else { return Cow::Borrowed(target) };
    let others: Vec<&str> = query.split('&').filter(|pair| selection(pair).is_none()).collect();
    target::with_parameters(path, &others)
}

/// Makes a reference select `registry`, or none. Clients follow it with their token for that registry.
pub(crate) fn with_selection(reference: &str, registry: Option<&str>) -> String {
    let (target, fragment) = reference.split_at(reference.find('#').unwrap_or(reference.len()));
    let target = without_selection(target);
    let separator = if target.contains('?') { '&' } else { '?' };
    match registry {
        Some(name) => format!("{target}{separator}ns={name}{fragment}"),
        None => format!("{target}{fragment}"),
    }
}

/// The same target with `ns` instead of its first repository component, if that looks like a host. As
/// in image references, a host has a dot or a port.
pub(crate) fn replace_prefix(target: &str) -> Option<String> {
    let (prefix, rest) = target.strip_prefix("/v2/")?.split_once('/')?;
    let name = match prefix.rsplit_once(PORT_MARK) {
        Some((host, port)) if port.parse::<u16>().is_ok() => format!("{host}:{port}"),
        _ => prefix.to_owned(),
    };
    let is_plain = name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b".-_:".contains(&byte));
    if !is_plain || !name.contains(['.', ':']) || selected(target).is_some() {
        return None;
    }
    let target = match rest.split_once('/') {
        Some((ROOT_MARK, path)) => format!("/{path}"),
        _ => format!("/v2/{rest}"),
    };
    Some(with_selection(&target, Some(&name)))
}

/// Makes a reference select `registry` by a prefix. A relative path needs no change, since it
/// resolves below the prefix.
pub(crate) fn with_prefix(reference: &str, registry: &str) -> String {
    let reference = with_selection(reference, None);
    let end = reference.find('#').unwrap_or(reference.len());
    let (_, authority, path) = split_reference(&reference);
    if authority.is_none() && !path.starts_with('/') {
        return reference;
    }
    let (start, rest) = reference.split_at(end - path.len());
    let prefix = registry.replace(':', PORT_MARK);
    match rest.strip_prefix("/v2/") {
        Some(rest) => format!("{start}/v2/{prefix}/{rest}"),
        None => format!("{start}/v2/{prefix}/{ROOT_MARK}{}", target::with_slash(rest)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(entries: &[&str]) -> Result<Vec<ListedRegistry>, InvalidSetting> {
        read_registries(&entries.iter().map(|entry| (*entry).to_owned()).collect::<Vec<_>>())
    }

    fn locate(entries: &[&str], name: &str) -> String {
        let found = read(entries).unwrap().iter().find_map(|listed| listed.locate(name));
        found.map(|origin| origin.to_string()).unwrap_or_default()
    }

    #[test]
    fn registries_have_names_and_addresses() {
        let entries = ["docker.io", "GHCR.io", "own.test:5000", "test=http://127.0.0.1:5001"];
        for (name, origin) in [
            ("docker.io", "https://registry-1.docker.io"),
            ("ghcr.io", "https://ghcr.io"),
            ("own.test:5000", "https://own.test:5000"),
            ("test", "http://127.0.0.1:5001"),
            ("own.test", ""),
        ] {
            assert_eq!(locate(&entries, name), origin);
        }
        let names = ["", "https://ghcr.io", "a=b", "a b", "x=ftp://y", "=http://y", "a/b", "a/"];
        let wildcards = ["*", "*.*", "a.*", "*.test:*", "10.0.*.1", "*..test", "*.a.test/b"];
        for wrong in names.into_iter().chain(wildcards).chain(["169.254.169.254"]) {
            assert_eq!(read(&[wrong]).unwrap_err().0, wrong);
        }
        assert!(read(&["ghcr.io", "ghcr.io=http://other.test"]).is_err(), "twice");
        assert!(read(&["a.test"; REGISTRIES_MAX + 1]).is_err());
    }

    #[test]
    fn wildcards_match_only_hosts_of_their_domain() {
        let entries =
            ["*.acr.test", "*.ecr.*.aws.test", "*-docker.test:5000", "one.acr.test=http://o.test"];
        for name in ["a.acr.test", "a.b.acr.test", "1.ecr.eu.aws.test", "eu-docker.test:5000"] {
            assert_eq!(locate(&entries, name), format!("https://{name}"));
        }
        assert_eq!(locate(&entries, "one.acr.test"), "http://o.test", "exact names come first");
        for other in [
            "acr.test",
            ".acr.test",
            "*.acr.test",
            "a.acr.test:22",
            "a.acr.test.other.test",
            "other.test/.acr.test",
            "other.test#.acr.test",
            "other.test:1.acr.test",
            "me@a.acr.test",
            "1.ecr.s3.eu.aws.test",
            "a.eu-docker.test:5000",
            "eu-docker.test",
        ] {
            assert_eq!(locate(&entries, other), "", "{other}");
        }
    }

    #[test]
    fn a_prefix_becomes_a_parameter_and_returns_in_references() {
        for (prefixed, name, plain) in [
            ("/v2/a.test/b/c/manifests/1", "a.test", "/v2/b/c/manifests/1"),
            ("/v2/a.test/b/tags/list?n=2", "a.test", "/v2/b/tags/list?n=2"),
            ("/v2/lab__5000/b/blobs/1", "lab:5000", "/v2/b/blobs/1"),
            ("/v2/a.test/", "a.test", "/v2/"),
            ("/v2/a.test/_/downloads/x?y", "a.test", "/downloads/x?y"),
        ] {
            assert_eq!(replace_prefix(prefixed), Some(with_selection(plain, Some(name))));
            assert_eq!(with_prefix(plain, name), prefixed);
        }
        for other in ["/v2/", "/v2/library/a/blobs/1", "/v2/a.test/b?ns=c.test", "/v2/a.test&b/c"] {
            assert_eq!(replace_prefix(other), None, "{other}");
        }
        for (reference, expected) in [
            ("http://cache/v2/b?ns=c.test#d", "http://cache/v2/a.test/b#d"),
            ("http://cache", "http://cache/v2/a.test/_/"),
            ("list?last=b", "list?last=b"),
        ] {
            assert_eq!(with_prefix(reference, "a.test"), expected);
        }
    }
}
