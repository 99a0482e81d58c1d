//! Tests of routing: what path rules inherit, and how paths and references are mapped.

use std::sync::Arc;

use http::header::LOCATION;
use http::{HeaderMap, Method, StatusCode};

use super::{Site, SiteConfig, Sites};
use crate::config::credentials::Scheme;
use crate::config::forwarded::ClientEndpoint;
use crate::keys::invalidate::{self, ClientWrite};
use crate::keys::key::object_key;
use crate::rewrite::follow::{RedirectOutcome, resolve_redirect};
use crate::rewrite::redirect;
use crate::upstream;
use crate::uri::reference::RequestDestination;
use crate::uri::resource::ResourceKind;

const API: &str = "path = [{ prefix = \"/api/\", strip_prefix = true, origin_path = \"/v2\" }]";

fn parse(keys: &str) -> SiteConfig {
    let text = format!("name = \"a\"\nhosts = [\"*\"]\norigin = \"http://o.test\"\n{keys}");
    toml::from_str(&text).unwrap()
}

fn route(keys: &str, target: &str) -> Arc<Site> {
    Sites::new(vec![parse(keys)]).unwrap().get("a").unwrap().for_target(target)
}

fn redirect_to(location: &str) -> HeaderMap {
    [(LOCATION, location.parse().unwrap())].into_iter().collect()
}

#[test]
fn paths_are_mapped_in_the_spelling_of_the_client() {
    let strips = "path = [{ prefix = \"/a/b/\", strip_prefix = true }]";
    for (keys, target, sent) in [
        ("", "/a?b", "/a?b"),
        ("origin_path = \"/\"", "/a", "/a"),
        ("origin_path = \"/bucket/www/\"", "/?x=/y", "/bucket/www/?x=/y"),
        (API, "/api/%61/?x", "/v2/%61/?x"),
        (API, "/%61pi/", "/v2/"),
        (API, "/api", "/api"),
        (strips, "/a/b/?q", "/?q"),
        (strips, "/a/b/a/b/c", "/a/b/c"),
    ] {
        assert_eq!(route(keys, target).sent_target(target), sent, "{keys} {target}");
    }
}

#[test]
fn paths_that_may_leave_their_route_are_refused() {
    let own_origin = "path = [{ prefix = \"/api/\", origin = \"http://api.test\" }]";
    for keys in [API, own_origin, "origin_path = \"/www\""] {
        let escapes = |rest: &str| {
            // The site's own `origin_path` confines the whole path.
            let target = format!("{}/{rest}", if keys.contains("/api/") { "/api" } else { "" });
            route(keys, &target).routing.may_escape(&target)
        };
        for rest in ["..", "../x", "%2e%2E/x", "..%2fx", "..;/x", "%252e%252e/x", "a\\..\\..\\x"] {
            assert!(escapes(rest), "{keys} {rest}");
        }
        for rest in ["", "a..b", "caf%C3%A9", "a%2Fb", "a;b", "C%23.pdf", "a//b", "x?next=/../y"] {
            assert!(!escapes(rest), "{keys} {rest}");
        }
        for rest in ["Qu%C3%A9%20pasa%3F.html", "main...feature%2Fx", "a/../b"] {
            assert!(!escapes(rest), "{keys} {rest}");
        }
    }
    assert!(!route(API, "/x/../y").routing.may_escape("/x/../y"));
}

#[test]
fn a_rule_opens_only_with_all_readings_and_closes_with_any() {
    let keys = "ttl.default_s = 5\npath = [{ prefix = \"/static/\", ttl.forced_s = 9 }, \
                { glob = \"*.jpg\", ttl.forced_s = 9 }, { prefix = \"/api/\", bypass = true }]";
    let decide = |target| {
        let site = route(keys, target);
        (site.rules.forced_ttl_s.or(site.rules.default_ttl_s), site.bypass)
    };
    for target in ["/static/a.css", "/static/a%2Fb;c%3F", "/static//x/../y", "/a%20b.jpg"] {
        assert_eq!(decide(target), (Some(9), false), "{target}");
    }
    for target in ["/other", "/A.JPG", "/x/../y", "/apis"] {
        assert_eq!(decide(target), (Some(5), false), "{target}");
    }
    for target in ["/static/..%2Fme", "/static/..;/me", "/me;.jpg", "//static/a"] {
        assert_eq!(decide(target), (None, false), "{target}");
    }
    for target in ["//api/a", "/api%2Fa", "/static/../api/a", "/API/a", "/api", "/api;v=1/a"] {
        assert_eq!(decide(target), (None, true), "{target}");
    }
}

#[test]
fn an_uncertain_path_gets_no_route_and_keeps_its_protection() {
    let keys = "path = [{ prefix = \"/api/\", origin = \"http://api.test\", \
                request_headers = { set.x-key = \"k\", remove = [\"x-admin\"] } }]";
    let site = route(keys, "//api/a");
    let mut sent = crate::headers_tests::headers("x-admin: 1");
    site.request_headers.apply(&mut sent);
    assert_eq!((site.origin().as_str(), site.bypass, sent.len()), ("http://o.test", true, 0));
}

#[test]
fn no_spelling_gets_a_header_that_a_rule_withholds_or_replaces() {
    for edit in ["remove = [\"x-key\"]", "set.x-key = \"other\"", "set.x-key = \"k\""] {
        let keys = format!(
            "request_headers.set.x-key = \"k\"\n[[path]]\nprefix = \"/staff/\"\nrequest_headers.{edit}"
        );
        for target in ["//staff/a", "/staff%2Fa", "/x/../staff/a"] {
            let site = route(&keys, target);
            let mut sent = HeaderMap::new();
            site.request_headers.apply(&mut sent);
            let differs = !edit.ends_with("\"k\"");
            let found = [sent.is_empty(), site.bypass, site.refuses_path(target)];
            assert_eq!(found, [differs; 3], "{edit} {target}");
        }
    }
}

#[test]
fn no_spelling_frees_a_request_from_a_header_or_from_the_key_of_a_secret() {
    let header = "request_headers.set.x-external = \"1\"";
    let rule = format!("[[path]]\nprefix = \"/staff/\"\n{header}");
    let suffix = format!("[[path]]\nglob = \"*.jpg\"\n{header}");
    let both = format!("request_headers.set.x-external = \"2\"\n{suffix}");
    let withheld = both.replace("set.x-external = \"1\"", "remove = [\"x-external\"]");
    let unrelated = format!("request_headers.set.x-site = \"2\"\n{suffix}");
    for target in ["/Photo%20%231.jpg", "/a.php/b.JPG", "/a.php/b.jpg", "/a.jpg/", "/a;.jpg"] {
        assert!(route(&both, target).refuses_path(target), "{target}");
        assert!(route(&withheld, target).refuses_path(target), "{target}");
        let site = route(&unrelated, target);
        let mut sent = HeaderMap::new();
        site.request_headers.apply(&mut sent);
        assert!(!site.refuses_path(target), "{target}");
        assert_eq!(sent, crate::headers_tests::headers("x-site: 2"), "{target}");
    }
    let secret = "key.query = \"none\"\npath = [{ prefix = \"/img/\", key.query = [\"w\"] }]\n\
        credentials = { scheme = \"bearer\", secret = \"s\", everyone_may_read = true }";
    let secret = format!("cookies = {{ drop = [\"_ga\"], bypass = [\"id\"] }}\n{secret}");
    for (target, cookie, is_keyed) in
        [("/IMG/a", "a=1", true), ("/a", "_GA=1", true), ("/a", "id=1", false)]
    {
        let sent = crate::headers_tests::headers(&format!("cookie: {cookie}"));
        assert_eq!(route(&secret, target).bypasses_only_by_spelling(&sent), is_keyed, "{cookie}");
    }
    for (keys, target, is_refused) in [
        (&*rule, "//staff/a", true),
        (&rule, "/staff/a%2F..%2F..%2F", true),
        (&rule, "/staff/a%23;b", false),
        (&rule, "/staff", false),
        (&suffix, "/Photo%20%231.jpg", false),
        (&suffix, "/a;b/c.jpg", true),
        (&suffix.replace("jpg", "php"), "/a.php/b%23.php", true),
        (&format!("{suffix}\n{rule}"), "/staff/a.php/b.jpg", true),
        (&format!("{suffix}\n{rule}"), "/staff/Photo%20%231.jpg", false),
    ] {
        assert_eq!(route(keys, target).refuses_path(target), is_refused, "{keys} {target}");
    }
}

#[test]
fn a_name_that_may_lose_its_suffix_gets_the_headers_of_its_folder() {
    let folder = "[[path]]\nprefix = '/api/'\nrequest_headers.set.x-a = '1'";
    let keys = |edit: &str| format!("[[path]]\nglob = '*.css'\n{edit}\n{folder}");
    for target in ["/api/caf%C3%A9%20%231.css", "/api/why%3F.css", "/api/a;b.css"] {
        let site = route(&keys(""), target);
        let mut sent = HeaderMap::new();
        site.request_headers.apply(&mut sent);
        assert!(!site.refuses_path(target), "{target}");
        assert_eq!(sent, crate::headers_tests::headers("x-a: 1"), "{target}");
        for edit in ["request_headers.remove = ['x-a']", "request_headers.set.x-a = '2'"] {
            assert!(route(&keys(edit), target).refuses_path(target), "{edit} {target}");
        }
    }
    // An origin may read these as `/api/a.css`, which does not get the header.
    for target in ["/api/a.css%3Fb%23.css", "/api/a.css.;b;.css"] {
        assert!(route(&keys(""), target).refuses_path(target), "{target}");
    }
}

#[test]
fn a_near_match_is_served_unless_it_loses_a_header_that_it_must_have() {
    let rule = |glob: &str| format!("[[path]]\nglob = '{glob}'\nrequest_headers.set.x-a = '1'\n");
    let replaced = format!("request_headers.set.x-a = '2'\n{}", rule("/api/*"));
    for (keys, target, is_refused) in [
        (rule("/api/*"), "/api;jsessionid=1", false),
        (rule("/api/*"), "/api;jsessionid=1/a", true),
        (replaced.clone(), "/api", true),
        (replaced, "/API/a", true),
        (rule("*.php"), "/a.php/x", true),
        ([rule("*.php/*"), rule("*.php")].concat(), "/a.php/x", false),
    ] {
        assert_eq!(route(&keys, target).refuses_path(target), is_refused, "{keys} {target}");
    }
}

#[test]
fn a_rule_for_scripts_protects_their_path_info() {
    let keys = "path = [{ glob = \"*.css\" }, { glob = \"*.php\", bypass = true }, \
                { glob = \"*.js\", bypass = true }]";
    assert!(route(keys, "/v1.2/account.php/a.css").bypass && !route(keys, "/next.js/a").bypass);
}

#[test]
fn a_suffix_opens_no_script_unless_the_rule_names_it() {
    let keys = "bypass = true\npath = [{ glob = \"*.css\", bypass = false }, \
                { glob = \"/file.php/*.jpg\", bypass = false }]";
    let targets =
        ["/account.php/a.css", "/account.php%2Fa.css", "/v1.2/a.css", "/file.php/1/a.jpg"];
    assert_eq!(targets.map(|target| route(keys, target).bypass), [true, true, false, false]);
}

#[test]
fn a_rule_applies_to_a_folder_with_several_readings() {
    let keys = "path = [{ prefix = \"/C%23/\", origin = \"http://b.test\", ttl.default_s = 9 }]";
    let site = route(keys, "/C%23/a.ts");
    assert_eq!((&*site.origin(), site.rules.default_ttl_s), ("http://b.test", Some(9)));
    assert!(!site.refuses_path("/C%23/a.ts"));
}

#[test]
fn an_uncertain_path_loses_no_restriction() {
    let own = "x-frame-options: DENY | content-security-policy: sandbox | content-type: a/b";
    for (edit, target, expected) in [
        ("remove = [\"x-frame-options\"]", "/me/..%2Fup%2F", own.to_owned()),
        ("set.content-type = \"text/html\"", "//up/a", own.to_owned()),
        ("set.content-type = \"text/plain\"", "//up/a", own.replace("a/b", "text/plain")),
        ("set.content-disposition = \"attachment\"", "/up", own.to_owned()),
        (
            "set.content-security-policy = \"a\"",
            "//up/a",
            format!("{own} | content-security-policy: a"),
        ),
    ] {
        let keys = format!("[[path]]\nprefix = \"/up/\"\nresponse_headers.{edit}");
        let mut headers = crate::headers_tests::headers(own);
        route(&keys, target).response_headers.apply(&mut headers);
        assert_eq!(headers, crate::headers_tests::headers(&expected), "{edit}");
    }
}

#[test]
fn an_uncertain_path_keeps_the_restrictions_of_a_rule_and_gets_no_permissions() {
    let keys = "[[path]]\nprefix = \"/up/\"\nresponse_headers = { remove = [\"x-owner\"], set = \
                { content-security-policy = \"sandbox\", access-control-allow-origin = \"*\" } }";
    for target in ["/up%2Fa.html", "/UP/a.html", "/up/..%2Fa.html"] {
        let site = route(keys, target);
        let mut headers = crate::headers_tests::headers("x-owner: a");
        site.response_headers.apply(&mut headers);
        assert_eq!(headers, crate::headers_tests::headers("content-security-policy: sandbox"));
        assert!(!site.bypass);
    }
}

#[test]
fn rule_with_an_origin_inherits_no_secret() {
    let keys = "more_origins = [\"http://p.test\"]\norigin_path = \"/www\"\n\
        origin_host = \"www.test\"\norigin_tls = { ca = \"ca\", client_cert = \"me\" }\n\
        credentials = { scheme = \"bearer\", secret = \"s\", everyone_may_read = true }\n\
        request_headers = { set = { x-secret = \"1\" }, remove = [\"x-internal\"] }\n\
        path = [{ prefix = \"/api/\", origin = \"https://api.test\" }, { prefix = \"/own/\" }]";
    let api = route(keys, "/api/");
    let own = route(keys, "/own/");
    assert_eq!(api.origins().map(ToString::to_string).collect::<Vec<_>>(), ["https://api.test"]);
    assert_eq!((&*api.sent_target("/api/"), &*api.host_for("c")), ("/api/", "api.test"));
    assert_eq!((api.credentials.scheme, own.credentials.scheme), (Scheme::None, Scheme::Bearer));
    assert_eq!((api.tls.ca.as_deref(), api.tls.client_cert.as_deref()), (Some("ca"), None));
    let mut headers = HeaderMap::new();
    headers.insert("x-internal", "1".parse().unwrap());
    api.request_headers.apply(&mut headers);
    assert!(headers.is_empty(), "{headers:?}");
    assert_eq!((&*own.sent_target("/own/"), &*own.host_for("c")), ("/www/own/", "www.test"));
    let other = own.for_other_host(api.origins().next().unwrap().clone());
    assert_eq!((&*other.sent_target("/x"), &*other.host_for("c")), ("/x", "api.test"));
}

#[test]
fn headers_of_a_rule_are_added_to_those_of_the_site() {
    let keys = "response_headers.set = { X-A = \"site\", X-B = \"site\", X-C = \"site\" }\n\
        [[path]]\nprefix = \"/\"\n\
        response_headers = { set = { x-b = \"rule\" }, remove = [\"x-c\"] }";
    let mut headers = HeaderMap::new();
    route(keys, "/").response_headers.apply(&mut headers);
    assert!(headers["x-a"] == "site" && headers["x-b"] == "rule" && headers.len() == 2);
}

#[test]
fn references_to_the_origin_get_the_paths_of_clients() {
    let front = ClientEndpoint { address: None, secure: true, authority: "edge.test" };
    let named = format!("origin_host = \"in.test\"\n{API}");
    let client = "host_header = \"client\"";
    let client = format!("{client}\n{API}");
    for (keys, location, expected) in [
        (API, "/v2/a?b#c", "/api/a?b#c"),
        (API, "/v2", "/api/"),
        (API, "http://o.test/v2/a", "https://edge.test/api/a"),
        (API, "http://o.test/v20", "http://o.test/v20"),
        (API, "http://other.test/v2/a", "http://other.test/v2/a"),
        (API, "v2/a", "v2/a"),
        (&named, "http://in.test/v2/a", "https://edge.test/api/a"),
        (&client, "https://edge.test/v2/a", "https://edge.test/api/a"),
        ("origin_host = \"in.test\"", "http://IN.test:80/a", "https://edge.test/a"),
        ("origin_host = \"in.test\"", "https://in.test/a", "https://in.test/a"),
        ("origin_path = \"/www\"", "/www//other.test/", "/www//other.test/"),
    ] {
        let mut headers = redirect_to(location);
        redirect::rewrite(&route(keys, "/api/x"), front, &mut headers);
        assert_eq!(headers[LOCATION], expected, "{keys} {location}");
    }
}

#[test]
fn writes_invalidate_the_paths_of_clients() {
    let site = route(API, "/api/x");
    let invalidated = |location| {
        let write = ClientWrite { method: &Method::PUT, client_authority: "e", target: "/api/x" };
        invalidate::targets(&site, write, StatusCode::CREATED, &redirect_to(location))
    };
    assert_eq!(invalidated("http://o.test/v2/new"), ["/api/x", "/api/new"]);
    assert_eq!(invalidated("/elsewhere"), ["/api/x"]);
}

#[test]
fn followed_redirects_are_mapped_once_and_leave_the_route_without_credentials() {
    let site = route(&format!("follow = [\"o.test\"]\n{API}"), "/api/x");
    let from = RequestDestination { other_host: None, target: "/api/x".to_owned() };
    for (location, is_own, target) in [
        ("/v2/y", true, "/api/y"),
        ("y", true, "/api/y"),
        ("http://o.test/v2/y", true, "/api/y"),
        ("../y", false, "/y"),
        ("http://o.test/api/y", false, "/api/y"),
    ] {
        let outcome = resolve_redirect(&site, &from, StatusCode::FOUND, &redirect_to(location));
        let RedirectOutcome::Follow(next) = outcome else { panic!("{location}: {outcome:?}") };
        assert_eq!((next.other_host.is_none(), &*next.target), (is_own, target), "{location}");
    }
}

#[test]
fn another_route_has_other_keys() {
    let key = |keys: &str| object_key(&[7; 32], &route(keys, "/api/x"), "edge", "/api/x");
    let keys = ["", "origin_path = \"/v2\"", "origin_path = \"/v3\"", API, "origin_host = \"b\""];
    let distinct: std::collections::HashSet<_> = keys.into_iter().map(key).collect();
    assert_eq!(distinct.len(), keys.len());
    assert_eq!(key("origin_path = \"/\""), key(""));
}

#[test]
fn listings_are_recognised_by_the_path_at_the_origin() {
    let keys = "credentials = { scheme = \"s3\", secret = \"s\", everyone_may_read = true }\n\
        path = [{ prefix = \"/a/b/\", strip_prefix = true, origin_path = \"/bucket\" }]";
    let resource = |target| upstream::resource(&route(keys, target), target);
    assert_eq!(resource("/a/b/"), ResourceKind::Listing);
    assert_eq!(resource("/a/b/index"), ResourceKind::Content);
}

#[test]
fn invalid_routing_is_reported_once() {
    for (keys, field, remedy) in [
        ("origin_path = \"www\"\npath = [{ prefix = \"/a\" }]", "origin_path", "/bucket/www"),
        ("origin_path = \"/a/../b\"", "origin_path", "/bucket/www"),
        ("origin_path = \"/a?b\"", "origin_path", "/bucket/www"),
        ("origin_path = \"/a\"\nlinks = [\"b.test\"]", "origin_path", "links"),
        ("origin_host = \"http://a\"", "origin_host", "host name"),
        ("origin_host = \"a\"\nhost_header = \"client\"", "origin_host", "either"),
        ("path = [{ prefix = \"/a\", strip_prefix = true }]", "path", "ends in '/'"),
        ("path = [{ glob = \"/a/*\", strip_prefix = true }]", "path", "ends in '/'"),
        ("path = [{ prefix = \"/\", origin = \"http://169.254.169.254\" }]", "path", "metadata"),
        ("path = [{ prefix = \"/\", cookies.drop = [\"a=b\"] }]", "path", "cookies"),
        ("path = [{ prefix = \"/\", request_headers.remove = [\"range\"] }]", "path", "range"),
    ] {
        let errors = Sites::new(vec![parse(keys)]).unwrap_err();
        let is_expected = errors[0].field == field && errors[0].remedy.contains(remedy);
        assert!(errors.len() == 1 && is_expected, "{keys}: {errors:?}");
    }
}

#[test]
fn unset_keys_are_not_serialised() {
    let written = serde_json::to_value(parse("path = [{ prefix = \"/\" }]")).unwrap();
    assert_eq!(written["path"], serde_json::json!([{ "prefix": "/" }]));
    assert!(["cookies", "origin_path", "origin_host"].iter().all(|key| written.get(key).is_none()));
    let set = parse(&format!("cookies.keep = []\n{API}"));
    assert_eq!(toml::from_str::<SiteConfig>(&toml::to_string(&set).unwrap()).unwrap(), set);
}
