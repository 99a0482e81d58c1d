//! PURE. Rewrites references to a site's own origin, and to the hosts in its `links`, in `Location`,
//! `Content-Location` and `Refresh`, so that clients that follow them stay behind the cache, like
//! nginx's `proxy_redirect default`.
//!
//! A server that gets the client's `Host` may add its own port to it. Such a reference names the origin too.
//!
//! Invariants: only references to such a host, with the same scheme and port, are changed; query and
//! fragment are kept, as is the path unless the site maps it. A redirect from an `http` origin to its
//! `https` address is not changed, since that would cause a redirect loop. A reference to the cache
//! leads to the upstream that sent it, since clients follow it with their credentials for that
//! upstream.

use http::header::{CONTENT_LOCATION, LINK, LOCATION, REFRESH};
use http::uri::Authority;
use http::{HeaderMap, HeaderName, HeaderValue};

use super::links;
use crate::config::forwarded::ClientEndpoint;
use crate::message::hop::link_members;
use crate::site::{OriginUrl, Site};
use crate::upstream::{self, link_routes};
use crate::uri::reference::split_reference;

/// Whether [`rewrite`] may change this header.
pub fn may_rewrite(site: &Site, name: &str) -> bool {
    let is_reference = matches!(name, "location" | "content-location" | "refresh")
        || (name == "link" && upstream::pages_by_link(site));
    is_reference && (site.rewrite_redirects || upstream::routes_by_query(site))
}

/// Rewrites references to the site's origins in a response.
pub fn rewrite(site: &Site, front: ClientEndpoint<'_>, headers: &mut HeaderMap) {
    for name in [LOCATION, CONTENT_LOCATION] {
        change(headers, &name, |value| rewrite_url(site, front, value));
    }
    change(headers, &REFRESH, |value| {
        let at = find_url(value)?;
        let quote = value.last().filter(|last| b"\"'".contains(last) && value[at - 1] == **last);
        let end = (value.len() - usize::from(quote.is_some())).max(at);
        Some(
            [&value[..at], &rewrite_url(site, front, &value[at..end])?[..], &value[end..]].concat(),
        )
    });
    if headers.contains_key(LINK) && may_rewrite(site, LINK.as_str()) {
        change(headers, &LINK, |value| Some(rewrite_links(site, front, value)));
    }
}

fn rewrite_links(site: &Site, front: ClientEndpoint<'_>, links: &[u8]) -> Vec<u8> {
    let rewrite_link = |link: &[u8]| {
        let link = link.strip_prefix(b"<")?;
        let (url, rest) = link.split_at(link.iter().position(|byte| *byte == b'>')?);
        Some([&b"<"[..], &rewrite_url(site, front, url)?, rest].concat())
    };
    let links = link_members(links).into_iter();
    let links = links.map(|link| rewrite_link(link).unwrap_or_else(|| link.to_vec()));
    links.collect::<Vec<_>>().join(&b", "[..])
}

fn change(
    headers: &mut HeaderMap,
    name: &HeaderName,
    change: impl FnOnce(&[u8]) -> Option<Vec<u8>>,
) {
    let Some(value) = headers.get(name) else { return };
    let changed = change(value.as_bytes()).and_then(|new| HeaderValue::from_bytes(&new).ok());
    if let Some(changed) = changed {
        headers.insert(name, changed);
    }
}

/// Finds the start of the URL in `5; url=http://a.test/`, whether or not it is quoted.
fn find_url(refresh: &[u8]) -> Option<usize> {
    let at = refresh.windows(4).position(|text| text.eq_ignore_ascii_case(b"url="))? + 4;
    let quoted = matches!(refresh.get(at), Some(b'"' | b'\''));
    Some(at + usize::from(quoted))
}

/// Rewrites a reference with [`links::rewrite_reference`], and makes it select the same upstream at
/// the cache; `None` if it is unchanged.
fn rewrite_url(site: &Site, front: ClientEndpoint<'_>, reference: &[u8]) -> Option<Vec<u8>> {
    let led = site.rewrite_redirects.then(|| rewrite_to_cache(site, front, reference)).flatten();
    if !upstream::routes_by_query(site) {
        return led;
    }
    let text = String::from_utf8_lossy(led.as_deref().unwrap_or(reference)).into_owned();
    let (_, authority, path) = split_reference(&text);
    let is_cache = authority.is_none_or(|named| named.eq_ignore_ascii_case(front.authority));
    if is_cache && link_routes::route(site, path).is_none() {
        Some(upstream::keep_route(site, &text).into_bytes())
    } else {
        led
    }
}

/// Gives a reference to the origin the client's path, scheme and host; `None` if it is unchanged.
fn rewrite_to_cache(site: &Site, front: ClientEndpoint<'_>, reference: &[u8]) -> Option<Vec<u8>> {
    let mapped = match str::from_utf8(reference) {
        Ok(text) => {
            let public = replace_private_port(site, front, text);
            Some(
                site.map_reference(front.authority, public.as_deref().unwrap_or(text))?
                    .into_owned(),
            )
        }
        Err(_) => None,
    };
    let mapped = mapped.as_deref().map_or(reference, str::as_bytes);
    match links::rewrite_reference(site, front, mapped) {
        Some((start, rest)) => Some([start.as_bytes(), rest].concat()),
        None => (mapped != reference).then(|| mapped.to_vec()),
    }
}

/// Gives a reference to the client's host at an origin's port the client's scheme and port. Ports 80 and 443
/// are public, and so may be the one to which the origin sends a client without TLS.
fn replace_private_port(site: &Site, front: ClientEndpoint<'_>, reference: &str) -> Option<String> {
    let (scheme, authority, _) = split_reference(reference);
    let authority = authority?;
    let (host, port) = authority.rsplit_once(':')?;
    let port = port.parse::<u16>().ok().filter(|port| ![80, 443].contains(port))?;
    let has_port = |origin: &OriginUrl| origin.authority.port_u16() == Some(port);
    let is_scheme = |name: &str| scheme.is_none_or(|it| it.eq_ignore_ascii_case(name));
    let is_private = site.origins().any(has_port)
        && front.authority.parse::<Authority>().ok()?.host().eq_ignore_ascii_case(host)
        && (is_scheme("http") || is_scheme(front.scheme()));
    let rest = reference.split_once("//")?.1.get(authority.len()..)?;
    is_private.then(|| format!("{}://{}{rest}", front.scheme(), front.authority))
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::site::Sites;

    fn site(more: &str) -> Arc<Site> {
        let text = format!(
            "name = \"a\"\nhosts = [\"*\"]\norigin = \"http://o.test:81\"\n\
             more_origins = [\"https://p.test\"]\n{more}"
        );
        Sites::new(vec![toml::from_str(&text).unwrap()]).unwrap().get("a").unwrap()
    }

    fn rewritten(name: HeaderName, value: &str, front: ClientEndpoint<'_>, more: &str) -> String {
        let mut headers = HeaderMap::new();
        headers.insert(&name, value.parse().unwrap());
        rewrite(&site(more), front, &mut headers);
        headers[&name].to_str().unwrap().to_owned()
    }

    const CLIENT: ClientEndpoint<'_> =
        ClientEndpoint { address: None, secure: true, authority: "edge.test:8443" };

    #[test]
    fn references_to_an_origin_are_rewritten_to_the_cache() {
        for (reference, path) in [
            ("http://o.test:81/a/?b#c", "/a/?b#c"),
            ("HTTP://O.Test:81/a//b", "/a//b"),
            ("http://o.test:81", ""),
            ("http://o.test:81?b", "?b"),
            ("//o.test:81/a", "/a"),
            ("https://p.test/a", "/a"),
            ("https://p.test:443/a", "/a"),
            ("http://edge.test:81/a/?b#c", "/a/?b#c"),
            ("https://Edge.test:81/a", "/a"),
            ("//edge.test:81", ""),
        ] {
            let expected = format!("https://edge.test:8443{path}");
            assert_eq!(rewritten(LOCATION, reference, CLIENT, ""), expected, "{reference}");
            assert_eq!(rewritten(CONTENT_LOCATION, reference, CLIENT, ""), expected, "{reference}");
            let refresh = rewritten(REFRESH, &format!("5; URL=\"{reference}\""), CLIENT, "");
            assert_eq!(refresh, format!("5; URL=\"{expected}\""));
        }
    }

    #[test]
    fn other_references_are_unchanged() {
        for reference in [
            "/a",
            "a//o.test:81/b",
            "/a?next=http://o.test:81/b",
            "?next=http://o.test:81/b",
            "https://o.test:81/a",
            "http://o.test/a",
            "http://p.test/a",
            "http://o.test:81@other.test/a",
            "http://u@o.test:81/a",
            "http://o.test:810/a",
            "http://edge.test/a",
            "http://edge.test:82/a",
            "http://other.test:81/a",
            "http://u@edge.test:81/a",
            "ftp://edge.test:81/a",
            "http://other.test/http://o.test:81/",
            "ftp://o.test:81/a",
            "",
        ] {
            assert_eq!(rewritten(LOCATION, reference, CLIENT, ""), reference);
        }
        assert_eq!(rewritten(REFRESH, "5", CLIENT, ""), "5");
        let plain = ClientEndpoint { secure: false, ..CLIENT };
        assert_eq!(
            rewritten(LOCATION, "https://edge.test:81/", plain, ""),
            "https://edge.test:81/"
        );
        let own = "http://o.test:81/a";
        assert_eq!(rewritten(LOCATION, own, CLIENT, "rewrite_redirects = false"), own);
    }

    #[test]
    fn pagination_links_of_a_model_hub_are_rewritten() {
        let links =
            "<http://o.test:81/api/x?cursor=a,b>; rel=\"next\", <http://other.test/>; rel=up";
        let back = links.replace("http://o.test:81", "https://edge.test:8443");
        assert_eq!(rewritten(LINK, links, CLIENT, "model_hub = true"), back);
        assert_eq!(rewritten(LINK, links, CLIENT, ""), links);
    }

    #[test]
    fn references_of_a_registry_keep_selecting_it() {
        let site = site("registries = [\"own.test\", \"other.test\"]");
        for (target, name, reference, expected) in [
            ("/v2/?ns=own.test", LOCATION, "/signed", "/signed?ns=own.test"),
            ("/v2/?ns=own.test", LOCATION, "a?b=1#c", "a?b=1&ns=own.test#c"),
            ("/v2/?ns=own.test", LOCATION, "/é?n%73=other.test", "/é?ns=own.test"),
            ("/v2/?ns=own.test", LOCATION, "https://own.test/a", "CACHE/a?ns=own.test"),
            ("/v2/?ns=own.test", LOCATION, "CACHE/a", "CACHE/a?ns=own.test"),
            ("/v2/?ns=own.test", LOCATION, "https://cdn.test/a", "https://cdn.test/a"),
            ("/v2/?ns=own.test", REFRESH, "0; url='/a'", "0; url='/a?ns=own.test'"),
            ("/v2/?ns=own.test", LINK, "</a?n=2>; rel=next", "</a?n=2&ns=own.test>; rel=next"),
            ("/v2/", LOCATION, "/a?ns=other.test", "/a"),
        ] {
            let full = |text: &str| text.replace("CACHE", "https://edge.test:8443");
            let mut headers = HeaderMap::new();
            headers.insert(&name, HeaderValue::from_bytes(full(reference).as_bytes()).unwrap());
            rewrite(&site.clone().for_target(target), CLIENT, &mut headers);
            assert_eq!(headers[&name].as_bytes(), full(expected).as_bytes(), "{reference}");
        }
    }

    #[test]
    fn a_client_that_named_no_host_gets_a_path() {
        let unnamed = ClientEndpoint { authority: "", ..CLIENT };
        assert_eq!(rewritten(LOCATION, "http://o.test:81/a", unnamed, ""), "/a");
        assert_eq!(rewritten(LOCATION, "http://o.test:81?b", unnamed, ""), "/?b");
    }
}
