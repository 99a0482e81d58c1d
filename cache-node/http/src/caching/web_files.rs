//! PURE. *Web files* are the scripts, styles and fonts that pages load. A page breaks if one is missing, and
//! each deployment replaces them: open pages then request files that the new servers lack, and new pages
//! request files that the old servers lack.
//!
//! A server that lacks a file answers with a *stand-in*: an HTML page, a redirect, 404 or 410. A bucket that
//! may not be listed answers 403 in XML.
//!
//! Invariant: no setting of a site gives a stand-in a lifetime.
//!
//! Decided: only the path's extension marks a web file. A request header would let any client store a stand-in
//! for the others, and nothing depends on whether a name contains a hash.

use http::header::ACCEPT;
use http::{HeaderMap, StatusCode};
use shoal_proto::ObjectHead;

use super::audience::has_site_lifetime;
use super::file_types::is_code;
use super::freshness::freshness;
use super::parts;
use super::response_facts::ResponseFacts;
use super::serve::is_ever_fresh;
use crate::message::hop::{self, HeaderLookup};
use crate::site::Site;
use crate::upstream::packages;

/// How long a web file outlasts the deployment that has replaced it, in seconds.
const KEPT_S: u64 = 86_400;
/// Largest file that outlasts a deployment, in bytes.
const KEPT_BYTES_MAX: u64 = 32 << 20;
const EXTENSIONS: [&str; 10] =
    ["cjs", "css", "eot", "js", "mjs", "otf", "ttf", "wasm", "woff", "woff2"];
/// The values of `Sec-Fetch-Dest` for web files.
const DESTINATIONS: [&[u8]; 6] =
    [b"font", b"script", b"serviceworker", b"sharedworker", b"style", b"worker"];
/// What servers send for a font whose type they do not know.
const UNKNOWN_TYPES: [&str; 2] = ["application/octet-stream", "binary/octet-stream"];

/// Whether a target names a web file. Private content and the packages of an index, such as `chart.js`, do not.
pub fn is_web_file(site: &Site, target: &str) -> bool {
    let path = target.split_once('?').map_or(target, |(path, _)| path);
    let extension = path.rsplit_once('.').map_or("", |(_, extension)| extension);
    EXTENSIONS.iter().any(|known| known.eq_ignore_ascii_case(extension))
        && !site.origin_authorizes()
        && packages::find_index_types(site, target).is_none()
}

/// Whether a request is a visitor's click or a script's call. Either may be an action, such as
/// `/repo/star/vue.js`, which must reach the origin only once.
pub fn is_click_or_call(headers: &HeaderMap) -> bool {
    hop::members(headers, &ACCEPT).any(|kind| kind.starts_with(b"text/html"))
        || headers.value("sec-fetch-dest") == Some(b"empty")
        || headers.contains_key("x-requested-with")
}

/// Whether the request for a web file may be sent again. Over plain HTTP, browsers do not tell a page's
/// script from a call, so only a guest's request is repeated there.
pub fn may_repeat(headers: &HeaderMap, has_credentials: bool) -> bool {
    let destination = headers.value("sec-fetch-dest");
    !is_click_or_call(headers)
        && destination.map_or(!has_credentials, |it| DESTINATIONS.contains(&it))
}

/// Whether a response to the request for a web file would be a stand-in.
pub fn replaces_file(status: u16, headers: &impl HeaderLookup) -> bool {
    match status {
        200..=299 => headers.is_html(),
        301..=303 | 307 | 308 | 404 | 410 => true,
        403 => headers.has_type_prefix("application/xml"),
        _ => false,
    }
}

/// Whether a response is a stand-in for the web file that `target` names.
pub fn is_stand_in(site: &Site, target: &str, status: u16, headers: &impl HeaderLookup) -> bool {
    is_web_file(site, target) && replaces_file(status, headers)
}

/// Whether a stand-in may be stored: it has a lifetime, and has it from the origin.
pub fn may_store_stand_in(site: &Site, response: ResponseFacts<'_>) -> bool {
    let rules = site.rules.for_status(response.status);
    !has_site_lifetime(&rules, response.headers)
        && is_ever_fresh(&freshness(response.headers, response.times, &rules))
}

/// Whether the site would tell browsers to keep a stand-in.
pub fn has_browser_lifetime(site: &Site) -> bool {
    site.response_headers.set_lifetime() || site.browser_ttl.pages_s > Some(0)
}

/// Whether the files that a deployment at this Unix time has replaced are still kept.
pub fn is_recent(deployed_at_s: u64, now_ms: u64) -> bool {
    now_ms / 1_000 < deployed_at_s.saturating_add(KEPT_S)
}

/// Whether a stored response outlasts a deployment at this Unix time. It has no URL, so its type decides.
pub fn is_kept(head: &ObjectHead, deployed_at_s: u64, now_ms: u64) -> bool {
    head.status == StatusCode::OK
        && is_recent(deployed_at_s, now_ms)
        && (is_code(head) || UNKNOWN_TYPES.iter().any(|kind| head.has_type_prefix(kind)))
        && head.length.is_none_or(|length| length <= KEPT_BYTES_MAX)
        && parts::total(head).is_none()
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use shoal_proto::{Freshness, Labels, ObjectKey};

    use super::*;
    use crate::caching::freshness::ExchangeTimes;
    use crate::headers_tests::headers;
    use crate::site::Sites;

    fn build_site(keys: &str) -> Arc<Site> {
        let text = format!("name = 'a'\nhosts = ['*']\norigin = 'http://o.test'\n{keys}");
        Sites::new(vec![toml::from_str(&text).unwrap()]).unwrap().get("a").unwrap()
    }

    #[test]
    fn pages_redirects_and_missing_files_are_stand_ins() {
        let site = build_site("");
        let page = headers("content-type: text/html; charset=utf-8");
        let script = headers("content-type: text/javascript");
        for target in ["/a.js", "/a/b.CSS?v=1.2", "/a.woff2"] {
            for status in [200, 206, 301, 302, 308, 404, 410] {
                assert!(is_stand_in(&site, target, status, &page), "{target} {status}");
            }
            for (status, headers) in [(200, &script), (304, &page), (403, &page), (503, &page)] {
                assert!(!is_stand_in(&site, target, status, headers), "{target} {status}");
            }
        }
        assert!(is_stand_in(&site, "/a.js", 403, &headers("content-type: application/xml")));
        for target in ["/", "/js", "/a.js/", "/a.js/b", "/a?b.js", "/a.json"] {
            assert!(!is_web_file(&site, target), "{target}");
        }
        assert!(!is_web_file(&build_site("preset = 'npm'"), "/chart.js"));
        assert!(!is_web_file(&build_site("access = 'origin'"), "/a.js"));
    }

    #[test]
    fn only_requests_that_are_no_action_are_repeated() {
        for (lines, has_credentials, expected) in [
            ("accept: text/html,*/*;q=0.8", false, false),
            ("sec-fetch-dest: empty", false, false),
            ("x-requested-with: XMLHttpRequest", false, false),
            ("sec-fetch-dest: image", true, false),
            ("sec-fetch-dest: script", true, true),
            ("accept: */*", true, false),
            ("accept: */*", false, true),
        ] {
            assert_eq!(may_repeat(&headers(lines), has_credentials), expected, "{lines}");
        }
    }

    #[test]
    fn only_the_origin_gives_a_stand_in_a_lifetime() {
        for (keys, status, lines, expected) in [
            ("ttl.default_s = 9", 200, "etag: \"1\"", false),
            ("ttl.default_s = 9", 301, "location: /", false),
            ("ttl.default_s = 9", 200, "cache-control: max-age=5", true),
            ("ttl.forced_s = 9", 200, "cache-control: max-age=5", false),
            ("ttl.negative_s.404 = 9", 404, "etag: \"1\"", false),
            ("", 404, "cache-control: max-age=5", true),
            ("", 200, "etag: \"1\"", false),
        ] {
            let response = ResponseFacts {
                status: StatusCode::from_u16(status).unwrap(),
                headers: &headers(lines),
                length: None,
                times: ExchangeTimes { request_ms: 0, response_ms: 0 },
            };
            assert_eq!(may_store_stand_in(&build_site(keys), response), expected, "{keys} {lines}");
        }
    }

    #[test]
    fn a_file_outlasts_its_deployment_by_a_day() {
        let head = |status, kind: &str| ObjectHead {
            key: ObjectKey::new([1; 32]),
            site: "a".into(),
            status,
            headers: hop::to_stored(&headers(&format!("content-type: {kind}"))),
            length: Some(5),
            chunk_size: shoal_proto::limits::CHUNK_BYTES_MIN,
            freshness: Freshness::default(),
            fence_position: 0,
            labels: Labels::default(),
        };
        let end_ms = (7 + KEPT_S) * 1_000;
        for kind in ["application/javascript", "Text/CSS; charset=utf-8", "font/woff2"] {
            assert!(is_kept(&head(200, kind), 7, end_ms - 1), "{kind}");
            assert!(!is_kept(&head(200, kind), 7, end_ms), "{kind}");
            assert!(!is_kept(&head(404, kind), 7, 0), "{kind}");
        }
        assert!(!is_kept(&head(200, "text/html"), 7, 0) && !is_kept(&head(200, "image/png"), 7, 0));
    }
}
