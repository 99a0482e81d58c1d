//! Tests of redirect resolution, and of the headers that the next host and the client receive.

use std::sync::Arc;

use super::*;
use crate::site::Sites;

fn site(more: &str) -> Arc<Site> {
    let text = format!("name = \"a\"\nhosts = [\"*\"]\n{more}");
    Sites::new(vec![toml::from_str(&text).unwrap()]).unwrap().get("a").unwrap()
}

fn headers(lines: &[(&str, &str)]) -> HeaderMap {
    let mut headers = HeaderMap::new();
    for (name, value) in lines {
        let name: HeaderName = name.parse().unwrap();
        headers.append(name, HeaderValue::from_bytes(value.as_bytes()).unwrap());
    }
    headers
}

/// Where a response leads, as text.
fn describe_redirect(
    site: &Site,
    from: &RequestDestination,
    status: u16,
    location: &str,
) -> String {
    let status = StatusCode::from_u16(status).unwrap();
    match resolve_redirect(site, from, status, &headers(&[("location", location)])) {
        RedirectOutcome::NotRedirect => "here".to_owned(),
        RedirectOutcome::Follow(RequestDestination { other_host: None, target }) => target,
        RedirectOutcome::Follow(RequestDestination { other_host: Some(origin), target }) => {
            format!("{origin} {target}")
        }
        RedirectOutcome::Unlisted(host) => format!("not {host}"),
    }
}

#[test]
fn only_listed_hosts_are_followed() {
    let site = site("origin = \"https://o.test\"\nfollow = [\"*.cdn.test\", \"127.0.0.1\"]");
    let from = RequestDestination { other_host: None, target: "/a/b?c".to_owned() };
    for status in [301, 302, 303, 307, 308] {
        assert_eq!(
            describe_redirect(&site, &from, status, "https://x.cdn.test/y"),
            "https://x.cdn.test /y"
        );
    }
    for status in [200, 201, 300, 304, 305, 404] {
        assert_eq!(
            describe_redirect(&site, &from, status, "https://x.cdn.test/y"),
            "here",
            "{status}"
        );
    }
    for (location, expected) in [
        ("//x.cdn.test:443?sig=1#part", "https://x.cdn.test /?sig=1"),
        (
            "HTTPS://X.CDN.test:8443/y?next=http://o.test",
            "https://x.cdn.test:8443 /y?next=http://o.test",
        ),
        ("https://127.0.0.1/y", "https://127.0.0.1 /y"),
        ("https://127.0.0.1/é", "https://127.0.0.1 /%C3%A9"),
        ("https://cdn.test/y", "not https://cdn.test"),
        ("https://evil.test/x.cdn.test", "not https://evil.test"),
        // Refused: a downgrade from TLS, user information, and addresses that are forbidden for
        // origins.
        ("http://x.cdn.test/y", "not http://x.cdn.test"),
        ("https://u:p@x.cdn.test/y", "not an address that no origin may have"),
        ("https://169.254.169.254/y", "not an address that no origin may have"),
        ("ftp://x.cdn.test/y", "not an address that no origin may have"),
        // The client can go there through the cache.
        ("/elsewhere", "not o.test"),
        ("https://o.test/elsewhere", "not https://o.test"),
        ("next?u=https://x.cdn.test/", "not o.test"),
    ] {
        assert_eq!(describe_redirect(&site, &from, 302, location), expected, "{location}");
    }
    let there = OriginUrl { scheme: Scheme::HTTPS, authority: "x.cdn.test".parse().unwrap() };
    let there = RequestDestination { other_host: Some(there), target: "/p/q?sig".to_owned() };
    assert_eq!(describe_redirect(&site, &there, 302, "r?s"), "https://x.cdn.test /p/r?s");
    assert_eq!(describe_redirect(&site, &there, 302, "//y.cdn.test/r"), "https://y.cdn.test /r");
    assert_eq!(
        describe_redirect(&site, &there, 302, "http://x.cdn.test/r"),
        "not http://x.cdn.test"
    );
    assert!(!format!("{there:?}").contains("sig"), "a target may be signed");
}

#[test]
fn model_hub_redirects_to_its_own_origin_are_followed() {
    let site = site("origin = \"http://o.test:81\"\nmodel_hub = true");
    let from = RequestDestination { other_host: None, target: "/a/resolve/main/b".to_owned() };
    assert_eq!(
        describe_redirect(&site, &from, 307, "/api/resolve-cache/b?x"),
        "/api/resolve-cache/b?x"
    );
    assert_eq!(describe_redirect(&site, &from, 307, "http://O.test:81/c"), "/c");
    assert_eq!(describe_redirect(&site, &from, 307, "http://o.test/c"), "not http://o.test");
}

#[test]
fn other_hosts_get_no_credentials() {
    let request = headers(&[
        ("authorization", "Bearer secret"),
        ("cookie", "a=b"),
        ("x-api-key", "secret"),
        ("private-token", "secret"),
        ("accept", "*/*"),
        ("range", "bytes=5-"),
        ("if-range", "\"1\""),
    ]);
    let nothing = HeaderMap::new();
    let forwarded = next_headers(&request, &nothing, true);
    assert_eq!(
        forwarded,
        headers(&[("accept", "*/*"), ("range", "bytes=5-"), ("if-range", "\"1\"")])
    );
    assert_eq!(next_headers(&request, &nothing, false), request);
}

#[test]
fn conditions_are_evaluated_where_their_tag_is_known() {
    let redirect = headers(&[("x-linked-etag", "\"1\""), ("x-linked-size", "70")]);
    let next = |lines: &[(&str, &str)]| next_headers(&headers(lines), &redirect, true);
    let range = [("range", "bytes=5-"), ("if-range", "\"1\"")];
    assert_eq!(next(&range), headers(&range[..1]));
    assert_eq!(next(&[range[0], ("if-range", "\"2\"")]), HeaderMap::new(), "another version");
    let dated = [("if-modified-since", "Sun, 06 Nov 1994 08:49:37 GMT")];
    assert_eq!(next(&[dated[0], ("if-none-match", "\"2\"")]), HeaderMap::new());
    assert_eq!(next(&dated), headers(&dated));

    let answer = |method: Method, lines: &[(&str, &str)], redirect: &HeaderMap| {
        response_from_redirect(&method, &headers(lines), redirect)
            .map(|(status, length)| (status.as_u16(), length))
    };
    let same = [("if-none-match", "\"0\", W/\"1\"")];
    assert_eq!(answer(Method::GET, &same, &redirect), Some((304, None)));
    assert_eq!(answer(Method::GET, &[("if-none-match", "\"2\"")], &redirect), None);
    assert_eq!(answer(Method::GET, &[("if-match", "\"2\"")], &redirect), Some((412, Some(0))));
    assert_eq!(answer(Method::GET, &[("if-match", "\"1\"")], &redirect), None);
    assert_eq!(answer(Method::HEAD, &[], &redirect), Some((200, Some(70))));
    assert_eq!(answer(Method::GET, &[], &redirect), None);
    // An `ETag` may be that of the redirect's own text.
    let plain = headers(&[("etag", "\"1\"")]);
    assert_eq!(answer(Method::GET, &[("if-none-match", "\"1\"")], &plain), None);
    assert_eq!(answer(Method::HEAD, &[], &plain), None);
}

#[test]
fn identity_headers_come_from_the_redirect_and_others_from_the_final_response() {
    let redirect = headers(&[
        ("location", "https://cdn.test/x?sig=secret"),
        ("etag", "W/\"text\""),
        ("content-type", "text/plain"),
        ("x-linked-etag", "abc"),
        ("x-repo-commit", "123"),
        ("x-xet-hash", "9"),
        ("link", "<https://hub.test/token>; rel=\"xet-auth\""),
        ("docker-content-digest", "sha256:1"),
        ("vary", "origin"),
        ("x-other", "1"),
    ]);
    let answer = headers(&[
        ("etag", "\"cdn\""),
        ("content-type", "application/octet-stream"),
        ("content-range", "bytes 0-1/2"),
        ("content-location", "/x?sig=secret"),
        ("link", "</x?sig=secret>"),
        ("set-cookie", "cdn=1"),
        ("vary", "accept"),
        ("last-modified", "Sun, 06 Nov 1994 08:49:37 GMT"),
    ]);
    let expected = headers(&[
        ("etag", "\"abc\""),
        ("content-type", "application/octet-stream"),
        ("content-range", "bytes 0-1/2"),
        ("last-modified", "Sun, 06 Nov 1994 08:49:37 GMT"),
        ("x-linked-etag", "abc"),
        ("x-repo-commit", "123"),
        ("x-xet-hash", "9"),
        ("link", "<https://hub.test/token>; rel=\"xet-auth\""),
        ("docker-content-digest", "sha256:1"),
        ("vary", "origin, accept"),
    ]);
    let rules = CachingRules::default();
    assert_eq!(merge_headers(0, &redirect, &answer, &rules), expected);
    // If the redirect states no entity-tag for the file, the final response's tag is used.
    let plain = merge_headers(0, &headers(&[("etag", "\"text\"")]), &answer, &rules);
    assert_eq!(plain["etag"], "\"cdn\"");
    let cookie = headers(&[("set-cookie", "user=1")]);
    let personal = merge_headers(0, &cookie, &answer, &rules);
    assert_eq!(personal.get_all(SET_COOKIE).iter().collect::<Vec<_>>(), ["user=1"]);
}

#[test]
fn stricter_cache_limit_of_redirect_and_response_applies() {
    for (status, redirect, answer, expected) in [
        (302, "", "public, max-age=90", ""),
        (302, "", "private, max-age=90", "no-store"),
        (302, "", "no-cache", "no-cache"),
        (302, "", "max-age=0", "max-age=0"),
        // `public` is ignored from a host that never saw the client's credentials.
        (301, "", "public, max-age=90", "max-age=90"),
        (308, "", "s-maxage=90", "max-age=90, proxy-revalidate"),
        (301, "", "max-age=90, must-revalidate", "max-age=90, proxy-revalidate"),
        (302, "max-age=60", "max-age=90, must-revalidate", "max-age=60, proxy-revalidate"),
        (301, "", "", ""),
        (302, "public, max-age=60", "max-age=90", "public, max-age=60"),
        (302, "public, max-age=60", "", "public, max-age=60"),
        (302, "public, max-age=60", "public, max-age=30", "max-age=30"),
        (301, "no-cache", "public, max-age=30", "no-cache"),
        (301, "private", "public, max-age=30", "private"),
        (302, "max-age=60", "no-store", "no-store"),
    ] {
        let cache_control = |text: &str| match text {
            "" => HeaderMap::new(),
            _ => headers(&[("cache-control", text)]),
        };
        let status = StatusCode::from_u16(status).unwrap();
        let joined = merge_headers(
            find_implied_lifetime_ms(&site("origin = 'http://o.test'"), &HeaderMap::new(), status),
            &cache_control(redirect),
            &cache_control(answer),
            &CachingRules::default(),
        );
        assert_eq!(joined, cache_control(expected), "{status} {redirect:?} {answer:?}");
    }
}

#[test]
fn content_that_must_be_revalidated_is_never_stale_behind_a_redirect() {
    let site = site("origin = 'http://o.test'\nttl.default_s = 2");
    let times = ExchangeTimes { request_ms: 0, response_ms: 0 };
    for redirect in
        [("server", "a"), ("cache-control", "public"), ("cdn-cache-control", "max-age=1")]
    {
        for content in ["max-age=4, must-revalidate", "must-revalidate", "s-maxage=2", "max-age=4"]
        {
            let merged = merge_headers(
                2_000,
                &headers(&[redirect]),
                &headers(&[("cache-control", content)]),
                &site.rules,
            );
            let merged = freshness(&merged, times, &site.rules);
            assert!(merged.lifetime_ms > 0, "{redirect:?} {content}");
            assert_eq!(merged.never_stale, content != "max-age=4", "{redirect:?} {content}");
        }
    }
}

#[test]
fn links_to_other_pages_survive_redirects_within_the_origin() {
    let links = "<https://hub.test/t?c=2,3>; rel=\"next\", <?c=0>; rel=\"first prev\", \
                 </x?sig=secret>; rel=self, <4>; REL=last, nonsense";
    let answer = headers(&[("link", links)]);
    let place = RequestDestination { other_host: None, target: "/new/t?c=1".to_owned() };
    let mut joined = headers(&[("link", "</a>; rel=a")]);
    add_links(&mut joined, &page_links(&place, &answer));
    let expected = "<https://hub.test/t?c=2,3>; rel=\"next\", </new/t?c=0>; rel=\"first prev\", \
                    </new/4>; REL=last, </a>; rel=a";
    assert_eq!(joined, headers(&[("link", expected)]));
    let other_host = Some(parse_origin("https://cdn.test").unwrap());
    assert!(page_links(&RequestDestination { other_host, ..place }, &answer).is_empty());
}

#[test]
fn a_default_lifetime_does_not_outlast_the_content_behind_a_redirect() {
    let site = site("origin = 'http://o.test'\nttl.default_s = 600");
    for (request, control, is_kept) in [
        ("accept", "max-age=1", true),
        ("accept", "max-age=900", false),
        ("cookie", "max-age=1", false),
    ] {
        let content = headers(&[("cache-control", control)]);
        let implied_ms =
            find_implied_lifetime_ms(&site, &headers(&[(request, "a")]), StatusCode::FOUND);
        let merged = merge_headers(implied_ms, &HeaderMap::new(), &content, &site.rules);
        assert_eq!(merged, if is_kept { content } else { HeaderMap::new() }, "{request} {control}");
    }
}
