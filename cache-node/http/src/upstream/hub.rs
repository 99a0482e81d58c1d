//! PURE. Adapts the requests and responses of a model hub with the Hugging Face API for caching.
//!
//! Files are identified by a revision. A commit never changes, so its files may be kept forever; a
//! branch or tag may change at any time. The hub also offers large files by Xet, its own protocol,
//! which bypasses caches; clients use plain HTTP if no response mentions Xet.
//!
//! JSON members that mention Xet are overwritten with spaces, so documents stream and keep their
//! length. Their entity-tags become weak.
//!
//! A large file is stored under its repository and digest, and never expires. Revisions thus share
//! weights, and a digest from another repository grants no access. The cost: a fork is fetched
//! again, and each request by branch needs a probe.
//!
//! Invariants: a permission covers one file, since the README of a gated model is public. Unless
//! the hub authorises each client, only responses to anonymous clients get a lifetime here, and
//! only if the hub states nothing about caching.

use http::header::{
    ACCEPT, ACCEPT_ENCODING, AGE, CACHE_CONTROL, CONTENT_ENCODING, CONTENT_TYPE, EXPIRES, LINK,
    PRAGMA, VARY,
};
use http::{HeaderMap, HeaderName, HeaderValue, StatusCode};

use super::hub_api::COMMIT_HEADER;
use super::kind::{Upstream, UpstreamKind};
use super::policy::{AdaptedRequest, Adapter, DigestGroup, RequestPolicy};
use super::targets::{plain_segments, split_query};
use crate::caching::directives::ResponseDirectives;
use crate::message::digest::UrlDigest;
use crate::message::hop::{self, link_members};
use crate::site::Site;
use crate::uri::resource::ResourceKind;
use crate::uri::target;

/// The members of JSON documents that mention Xet.
const XET_MEMBERS: &[&str] = &["xetHash", "xetEnabled"];

/// Longest file that clients accept by plain HTTP, in bytes. Longer ones need Xet.
const PLAIN_BYTES_MAX: u64 = 50_000_000_000;
/// Lifetime of a file of a commit, in seconds.
const COMMIT_S: u32 = 31_536_000;
/// Lifetime of a file of a branch or tag, in seconds. It equals `ttl.max_s` of the other presets.
const BRANCH_S: u32 = 9;
/// Number of hexadecimal digits in a commit hash.
const COMMIT_DIGITS: usize = 40;

const REPO_COMMIT: HeaderName = HeaderName::from_static(COMMIT_HEADER);
const LINKED_SIZE: HeaderName = HeaderName::from_static("x-linked-size");
const XET_HEADERS: [HeaderName; 2] =
    [HeaderName::from_static("x-xet-hash"), HeaderName::from_static("x-xet-refresh-route")];

/// A model hub.
#[derive(Debug)]
pub(super) struct ModelHub;

impl Upstream for ModelHub {
    fn serves(&self, site: &Site) -> bool {
        site.model_hub
    }

    fn kind(&self) -> UpstreamKind {
        UpstreamKind::Hub
    }

    fn resource(&self, _: &Site, target: &str) -> ResourceKind {
        let path = split_query(target).0;
        let Some(segments) = plain_segments(path) else { return ResourceKind::Other };
        match segments[..] {
            ["api", "resolve-cache", ..] => ResourceKind::Content,
            ["api", "models" | "datasets" | "spaces", ref rest @ ..] => match rest {
                [] => ResourceKind::Listing,
                // The metadata that a client needs to download one repository, whose name may lack
                // an owner.
                [_] | [_, _] | [_, "revision" | "tree", ..] | [_, _, "revision" | "tree", ..] => {
                    ResourceKind::Content
                }
                [_, _, "refs"] => ResourceKind::Content,
                _ => ResourceKind::Other,
            },
            ["api" | "settings" | "organizations", ..] => ResourceKind::Other,
            _ if lifetime_s(path).is_some() => ResourceKind::Content,
            _ => ResourceKind::Other,
        }
    }

    /// Users choose the paths of files, so a digest in a path means nothing.
    fn digest(&self, _: &str) -> Option<UrlDigest> {
        None
    }

    /// The hub names the SHA-256 of a large file, which many revisions of a repository have in common.
    fn refine(&self, site: &Site, target: &str, policy: &mut RequestPolicy) {
        let path = split_query(target).0;
        policy.has_optional_token = policy.resource == ResourceKind::Content;
        let shares = site.digests && site.origin_authorizes() && plain_segments(path).is_some();
        let shared_file = if shares { split_file(path) } else { None };
        policy.digest_group = shared_file.map(|(repository, revision)| DigestGroup {
            prefix: format!("/{repository}/"),
            is_immutable: is_commit(revision),
        });
    }

    fn describes_content(&self, name: &str) -> bool {
        name == REPO_COMMIT
            || name.starts_with("x-linked-")
            || name.starts_with("x-error-")
            || XET_HEADERS.iter().any(|xet| xet == name)
    }

    fn pages_by_link(&self) -> bool {
        true
    }

    fn follows_own_redirects(&self, _site: &Site) -> bool {
        true
    }

    fn adapter(&self) -> Option<&'static dyn Adapter> {
        Some(&Self)
    }
}

impl Adapter for ModelHub {
    fn prepare(&self, target: &str, headers: &mut HeaderMap) {
        // Clients depend on lengths, which compression would change.
        headers.insert(ACCEPT_ENCODING, HeaderValue::from_static("identity"));
        if lifetime_s(&target::normalize_path(target)).is_some() {
            // With some `Accept` values, the hub returns Xet metadata instead of the file.
            headers.remove(ACCEPT);
        }
    }

    fn adapt(
        &self,
        request: AdaptedRequest<'_>,
        status: StatusCode,
        headers: &mut HeaderMap,
    ) -> &'static [&'static str] {
        let path = target::normalize_path(request.target);
        hide_xet(&path, headers);
        set_lifetime(request, &path, status, headers);
        if is_document(&path, headers) { XET_MEMBERS } else { &[] }
    }
}

fn hide_xet(path: &str, headers: &mut HeaderMap) {
    let size = headers.get(LINKED_SIZE).and_then(|size| size.to_str().ok()?.parse::<u64>().ok());
    if size.is_none_or(|size| size <= PLAIN_BYTES_MAX) {
        XET_HEADERS.iter().for_each(|name| drop(headers.remove(name)));
        keep_members(headers, &LINK, |link| !is_about_xet(link));
    }
    let is_file = lifetime_s(path).is_some();
    // See `prepare`.
    keep_members(headers, &VARY, |name| {
        let is = |other: &[u8]| name.eq_ignore_ascii_case(other);
        !(is(b"accept-encoding") || is_file && is(b"accept"))
    });
}

/// Replaces the caching headers of files and tokens.
fn set_lifetime(
    request: AdaptedRequest<'_>,
    path: &str,
    status: StatusCode,
    headers: &mut HeaderMap,
) {
    let site = request.site;
    let stated = ResponseDirectives::from_headers(headers, &site.rules);
    let has_no_directives = !(stated.private || stated.no_store || stated.no_cache)
        && stated.max_age.or(stated.s_maxage).is_none()
        && !headers.contains_key(EXPIRES);
    let is_public =
        request.is_anonymous && (has_no_directives || site.credentials.is_open_to_all());
    let lifetime = match lifetime_s(path) {
        _ if is_token_request(path) => Some("no-store".to_owned()),
        _ if !site.origin_authorizes() && !is_public => None,
        Some(COMMIT_S) => Some(format!("max-age={COMMIT_S}, immutable")),
        lifetime => lifetime.map(|seconds| format!("max-age={seconds}")),
    };
    let is_missing = status == StatusCode::NOT_FOUND && headers.contains_key(REPO_COMMIT);
    let is_cacheable = status.is_success() || status == StatusCode::NOT_MODIFIED || is_missing;
    let Some(lifetime) = lifetime else { return };
    if !is_cacheable {
        return;
    }
    for name in [AGE, CACHE_CONTROL, EXPIRES, PRAGMA].iter().chain(&site.rules.targeted) {
        headers.remove(name);
    }
    hop::set(headers, CACHE_CONTROL, lifetime);
}

/// Whether a response is a JSON document of the hub's API, from which [`XET_MEMBERS`] are removed.
fn is_document(path: &str, headers: &HeaderMap) -> bool {
    let kind = headers.get(CONTENT_TYPE).map_or(&b""[..], HeaderValue::as_bytes);
    path.starts_with("/api/")
        && kind.to_ascii_lowercase().starts_with(b"application/json")
        && !headers.contains_key(CONTENT_ENCODING)
}

/// For how many seconds the file at a path stays the same; `None` if the path names no file.
fn lifetime_s(path: &str) -> Option<u32> {
    split_file(path).map(|(_, revision)| if is_commit(revision) { COMMIT_S } else { BRANCH_S })
}

/// The repository and the revision in the path of a file.
fn split_file(path: &str) -> Option<(&str, &str)> {
    // The first segment belongs to the name of the repository, whatever it is.
    let (repository, rest) = path.get(1..)?.split_once("/resolve/")?;
    Some((repository, rest.split_once('/')?.0))
}

/// The path below its repository for a path of the API, as `/org/name/refs` for
/// `/api/models/org/name/refs`.
pub(super) fn remove_api_prefix(path: &str) -> Option<String> {
    let rest = path.strip_prefix("/api")?;
    let Some(file) = rest.strip_prefix("/resolve-cache") else {
        let is_repository =
            ["/models/", "/datasets/", "/spaces/"].iter().any(|it| rest.starts_with(it));
        return is_repository.then(|| rest.strip_prefix("/models").unwrap_or(rest).to_owned());
    };
    let mut segments: Vec<_> = file.strip_prefix("/models").unwrap_or(file).split('/').collect();
    let commit = segments.iter().position(|segment| is_commit(segment));
    segments.insert(commit.unwrap_or(segments.len()), "resolve");
    Some(segments.join("/"))
}

pub(crate) fn is_commit(revision: &str) -> bool {
    revision.len() == COMMIT_DIGITS && revision.bytes().all(|byte| byte.is_ascii_hexdigit())
}

/// Whether a target requests a token for Xet.
pub(super) fn is_token_request(target: &str) -> bool {
    let path = split_query(target).0;
    let mut segments = path.split('/');
    path.contains("/api/")
        && segments.any(|segment| matches!(segment, "xet-read-token" | "xet-write-token"))
}

fn is_about_xet(link: &[u8]) -> bool {
    let link = String::from_utf8_lossy(link).to_ascii_lowercase();
    let relation =
        link.split(';').skip(1).find_map(|parameter| parameter.trim().strip_prefix("rel="));
    relation.is_some_and(|relation| relation.trim_matches('"').starts_with("xet-"))
}

/// Keeps some members of a list header.
fn keep_members(headers: &mut HeaderMap, name: &HeaderName, keep: impl Fn(&[u8]) -> bool) {
    let lines: Vec<HeaderValue> = headers.get_all(name).iter().cloned().collect();
    headers.remove(name);
    for line in lines {
        let kept: Vec<&[u8]> =
            link_members(line.as_bytes()).into_iter().filter(|member| keep(member)).collect();
        let line = HeaderValue::from_bytes(&kept.join(&b", "[..])).ok();
        headers.extend(line.filter(|it| !it.is_empty()).map(|it| (name.clone(), it)));
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::headers_tests::headers;
    use crate::site::Sites;

    const COMMIT: &str = "0123456789abcdef0123456789ABCDEF01234567";

    fn site(access: &str) -> Arc<Site> {
        let text = format!(
            "name = \"a\"\nhosts = [\"*\"]\norigin = \"http://o.test\"\nmodel_hub = true\n\
             access = {access:?}"
        );
        Sites::new(vec![toml::from_str(&text).unwrap()]).unwrap().get("a").unwrap()
    }

    fn adapted(target: &str, status: u16, lines: &[(&str, &str)]) -> HeaderMap {
        let mut headers = HeaderMap::new();
        for (name, value) in lines {
            let name: HeaderName = name.parse().unwrap();
            headers.insert(name, HeaderValue::from_str(value).unwrap());
        }
        let request = AdaptedRequest { site: &site("origin"), target, is_anonymous: false };
        ModelHub.adapt(request, StatusCode::from_u16(status).unwrap(), &mut headers);
        headers
    }

    #[test]
    fn commit_files_are_immutable_and_branch_files_expire() {
        let commit = "max-age=31536000, immutable";
        let branch = "max-age=9";
        for (target, status, expected) in [
            (format!("/gpt2/resolve/{COMMIT}/a.json"), 200, commit),
            (format!("/org/gpt2/resolve/{COMMIT}/a/b.json?download=true"), 206, commit),
            (format!("/datasets/org/x/resolve/{COMMIT}/a"), 304, commit),
            ("/org/gpt2/resolve/main/a.json".into(), 200, branch),
            ("/org/gpt2/resolve/refs%2Fpr%2F1/a.json".into(), 200, branch),
            (format!("/resolve/resolve/{COMMIT}/a"), 200, commit),
            // The repository's name looks like a commit.
            (format!("/resolve/{COMMIT}/resolve/main/a"), 200, branch),
            (format!("/org/gpt2/resolve/{COMMIT}/a"), 404, "public"),
            (format!("/org/gpt2/resolve/{COMMIT}/a"), 401, "public"),
            ("/api/models/gpt2".into(), 200, "public"),
            ("/api/models/gpt2/xet-read-token/main".into(), 200, "no-store"),
        ] {
            let lines = [("cache-control", "public"), ("cdn-cache-control", "max-age=5")];
            assert_eq!(adapted(&target, status, &lines)["cache-control"], expected, "{target}");
        }
        let missing = [("x-repo-commit", COMMIT), ("x-error-code", "EntryNotFound")];
        let missing = adapted(&format!("/gpt2/resolve/{COMMIT}/a"), 404, &missing);
        assert_eq!(
            (&missing["cache-control"], &missing["x-error-code"]),
            (&commit.parse().unwrap(), &"EntryNotFound".parse().unwrap())
        );
    }

    #[test]
    fn shared_hub_adds_a_lifetime_only_to_anonymous_responses_without_directives() {
        for (is_anonymous, lines, expected) in [
            (true, "", "cache-control: max-age=9"),
            (false, "", ""),
            (true, "cache-control: private", "cache-control: private"),
            (true, "cache-control: no-store", "cache-control: no-store"),
            (true, "cache-control: max-age=0", "cache-control: max-age=0"),
        ] {
            let site = site("shared");
            let mut found = headers(lines);
            let request = AdaptedRequest { site: &site, target: "/a/resolve/main/b", is_anonymous };
            ModelHub.adapt(request, StatusCode::OK, &mut found);
            assert_eq!(found, headers(expected), "{is_anonymous} {lines}");
        }
    }

    #[test]
    fn xet_is_hidden_where_plain_http_suffices() {
        let link = "<https://h.test/a,b>; rel=\"xet-auth\", <https://h.test/n>; rel=\"next\", \
                    <https://c.test/r>; rel=xet-reconstruction-info";
        let lines = |size| {
            [
                ("x-linked-size", size),
                ("x-xet-hash", "1"),
                ("x-xet-refresh-route", "/r"),
                ("link", link),
            ]
        };
        let small = adapted("/gpt2/resolve/main/a", 200, &lines("50000000000"));
        assert_eq!(small["link"], "<https://h.test/n>; rel=\"next\"");
        assert!(!small.contains_key("x-xet-hash") && !small.contains_key("x-xet-refresh-route"));
        let large = adapted("/gpt2/resolve/main/a", 200, &lines("50000000001"));
        assert_eq!(
            (&large["link"], &large["x-xet-hash"]),
            (&link.parse().unwrap(), &"1".parse().unwrap())
        );
        assert!(!adapted("/x", 200, &[("vary", "Accept-Encoding")]).contains_key("vary"));
        let vary = [("vary", "Origin,accept-encoding, Accept")];
        assert_eq!(adapted("/x", 200, &vary)["vary"], "Origin, Accept");
        assert_eq!(adapted("/x/resolve/main/y", 200, &vary)["vary"], "Origin");
        let prepare = |target| {
            let mut headers = HeaderMap::new();
            headers.insert(ACCEPT, HeaderValue::from_static("application/vnd.xet-fileinfo+json"));
            ModelHub.prepare(target, &mut headers);
            (headers.contains_key(ACCEPT), headers[ACCEPT_ENCODING].clone())
        };
        assert_eq!(prepare("/x/resolve/main/y"), (false, "identity".parse().unwrap()));
        assert_eq!(prepare("/api/models/x"), (true, "identity".parse().unwrap()));
    }

    #[test]
    fn only_plain_json_of_the_api_is_a_document() {
        let is = |target: &str, lines: &[(&str, &str)]| {
            is_document(target, &adapted(target, 200, lines))
        };
        let json = ("content-type", "application/json; charset=utf-8");
        assert!(is("/api/models/gpt2", &[json]));
        assert!(!is("/api/models/gpt2", &[json, ("content-encoding", "gzip")]));
        assert!(!is("/gpt2/resolve/main/config.json", &[json]));
        assert!(!is("/api/models/gpt2", &[("content-type", "text/html")]));
    }
}
