//! Who may get a response, and what counts as credentials.

use std::sync::Arc;

use http::StatusCode;

use super::*;
use crate::caching::freshness::ExchangeTimes;
use crate::headers_tests::headers;
use crate::site::Sites;

const LOGINS: [&str; 4] =
    ["authorization: Bearer t", "private-token: t", "x-jfrog-art-api: t", "cookie: member=t"];

fn site(keys: &str) -> Arc<Site> {
    let text = format!("name = \"a\"\nhosts = [\"*\"]\norigin = \"http://o\"\n{keys}");
    Sites::new(vec![toml::from_str(&text).unwrap()]).unwrap().get("a").unwrap()
}

fn decide(keys: &str, request: &str, status: u16, response: &str) -> Audience {
    let site = site(keys);
    let headers_of_response = headers(response);
    let response = ResponseFacts {
        status: StatusCode::from_u16(status).unwrap(),
        headers: &headers_of_response,
        length: None,
        times: ExchangeTimes { request_ms: 0, response_ms: 0 },
    };
    decide_audience(&site, &ClientCredentials::find(&site, &headers(request)), response)
}

#[test]
fn a_sites_lifetime_shares_only_the_response_to_a_guest() {
    for (keys, status, response) in [
        ("ttl.default_s = 9", 200, ""),
        ("ttl.default_s = 9", 200, "cache-control: public"),
        ("ttl.default_s = 9", 301, "cache-control: must-revalidate"),
        ("ttl.forced_s = 9", 200, "cache-control: max-age=0, private, must-revalidate"),
        ("ttl.forced_s = 9", 200, "cache-control: no-store, public, max-age=60"),
        ("ttl.negative_s = { 404 = 9 }", 404, ""),
    ] {
        assert_eq!(decide(keys, "accept: a/b", status, response), Audience::Everybody, "{keys}");
        for login in LOGINS {
            let audience = decide(keys, login, status, response);
            assert_eq!(audience, Audience::Client(NotStorable::GuestsOnly), "{keys} {login}");
        }
    }
}

#[test]
fn strip_shares_only_the_response_to_a_guest() {
    let keys = "set_cookie = \"strip\"";
    let cookie = "set-cookie: a=1 | cache-control: max-age=9";
    for login in &LOGINS[1..] {
        assert_eq!(decide(keys, login, 200, cookie), Audience::Client(NotStorable::GuestsOnly));
        assert_eq!(decide(keys, login, 200, &format!("{cookie}, public")), Audience::Everybody);
    }
}

#[test]
fn the_origin_can_address_everybody() {
    for keys in ["", "ttl.default_s = 9", "ttl.forced_s = 9"] {
        for login in LOGINS {
            let public = decide(keys, login, 200, "cache-control: public, max-age=60");
            assert_eq!(public, Audience::Everybody, "{keys} {login}");
            let plain = decide(keys, login, 200, "cache-control: max-age=60");
            assert_eq!(plain == Audience::Everybody, login != LOGINS[0], "{keys} {login}");
        }
    }
}

#[test]
fn keyed_harmless_and_unsent_headers_are_not_credentials() {
    let keys = "ttl.default_s = 9\nkey = { headers = [\"x-tenant\"], cookies = [\"lang\"] }\n\
                cookies.harmless = [\"_ga*\"]\nrights.harmless_headers = [\"x-build\"]\n\
                request_headers.remove = [\"x-user\"]";
    let guest = "x-tenant: a | cookie: lang=de; _ga_1=2 | x-build: 7 | x-user: u | referer: /";
    assert_eq!(decide(keys, guest, 200, ""), Audience::Everybody);
    for cookie in ["_ga=1; session=t", "_ga=1, session=t", "_ga=1 session=t"] {
        assert_ne!(decide(keys, &format!("cookie: {cookie}"), 200, ""), Audience::Everybody);
    }
    assert_eq!(decide(keys, "x-lang: de", 200, "vary: X-Lang"), Audience::Everybody);

    let site = site(keys);
    let mut sent = headers("cookie: a=1; lang=de | x-key: k | x-tenant: a");
    ClientCredentials::find(&site, &sent).remove(&site, &mut sent);
    assert_eq!(sent, headers("cookie: lang=de | x-tenant: a"));
}

#[test]
fn a_default_lifetime_does_not_freeze_the_pages_of_a_session() {
    let decide_for = |keys, response| decide(keys, "cookie: session=t", 200, response);
    let personal = Audience::Client(NotStorable::Session);
    assert_eq!(decide_for("ttl.default_s = 9", "vary: Cookie"), personal);
    assert_eq!(decide_for("ttl.forced_s = 9", "vary: Cookie"), Audience::Everybody);
    let stated = "vary: Cookie | cache-control: max-age=9";
    assert_eq!(decide_for("ttl.default_s = 9", stated), Audience::Everybody);
    assert_eq!(
        decide("ttl.default_s = 9", "cookie: _ga=1", 200, "vary: Cookie"),
        Audience::Everybody
    );
}

#[test]
fn a_language_cookie_selects_a_shared_variant_only_by_vary() {
    let decide_for = |request, response| decide("ttl.default_s = 9", request, 200, response);
    assert_eq!(decide_for("cookie: lang=de; _ga=1", "vary: Cookie"), Audience::Everybody);
    assert_eq!(decide_for("cookie: lang=de", ""), Audience::Client(NotStorable::GuestsOnly));
    for request in ["cookie: lang=de; sid=1", "cookie: lang=de, sid=1"] {
        assert_eq!(decide_for(request, "vary: Cookie"), Audience::Client(NotStorable::Session));
    }
}

#[test]
fn a_response_that_sets_a_cookie_is_one_clients() {
    let response = "cache-control: public, max-age=60 | set-cookie: guest=1";
    for keys in ["", "ttl.forced_s = 9", "access = \"origin\""] {
        assert_eq!(decide(keys, "", 200, response), Audience::Client(NotStorable::SetCookie));
    }
    assert_eq!(decide("set_cookie = \"strip\"", "", 200, response), Audience::Everybody);
    let manifest = format!("{response} | docker-content-digest: sha256:{}", "ab".repeat(32));
    let registry = "access = \"origin\"\ndigests = true";
    assert_eq!(decide(registry, "", 200, &manifest), Audience::Permitted);
}

#[test]
fn only_the_origin_shares_the_page_of_a_known_session() {
    let personal = Audience::Client(NotStorable::Session);
    for (keys, response, expected) in [
        ("", "cache-control: max-age=9", personal),
        ("ttl.default_s = 9", "content-type: application/json", personal),
        ("ttl.forced_s = 9", "cache-control: max-age=9", Audience::Client(NotStorable::GuestsOnly)),
        ("", "cache-control: max-age=9, public", Audience::Everybody),
        ("", "cdn-cache-control: max-age=9", Audience::Everybody),
        ("", "cache-control: max-age=9 | content-type: text/css", Audience::Everybody),
        ("cookies.harmless = ['PHP*']", "cache-control: max-age=9", Audience::Everybody),
    ] {
        assert_eq!(
            decide(keys, "cookie: PHPSESSID=t", 200, response),
            expected,
            "{keys} {response}"
        );
    }
}

#[test]
fn a_site_with_files_stores_only_those_of_guests() {
    let keys = "files.extensions = ['png']\ncookies.bypass = ['session']";
    let image = "cache-control: public, max-age=9 | content-type: image/png";
    for login in LOGINS.into_iter().chain(["cookie: session=t"]) {
        for response in [image, &format!("{image} | vary: Cookie")] {
            assert_eq!(
                decide(keys, login, 200, response),
                Audience::Client(NotStorable::GuestsOnly)
            );
        }
    }
    let page = decide(keys, "cookie: session=t", 200, "cache-control: public, max-age=9");
    assert_eq!(page, Audience::Client(NotStorable::Session));
}

#[test]
fn the_workloads_of_a_mesh_are_not_users() {
    let gateway = "x-forwarded-client-cert: By=spiffe://a/cdn;Subject=\"\";URI=spiffe://a/gateway";
    let is_shared = |keys, request: &str| {
        decide(&format!("ttl.default_s = 9\n{keys}"), request, 200, "") == Audience::Everybody
    };
    assert!(
        is_shared("", gateway) && is_shared("", "l5d-client-id: a | x-envoy-original-path: /a")
    );
    assert!(!is_shared("", &format!("{gateway},Hash=1;Subject=\"CN=ann\";URI=")));
    assert!(!is_shared("rights.credential_headers = ['x-forwarded-client-cert']", gateway));
}
