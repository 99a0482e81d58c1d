//! Finds the targets that a successful unsafe request invalidates (RFC 9111 section 4.4): its own,
//! and those in `Location` and `Content-Location` if they have the same origin.
//!
//! Content that repositories share by its digest cannot change, so only a `DELETE` invalidates it.
//! A registry names the digest after each upload, and other repositories would lose their copy.

use http::header::{CONTENT_LOCATION, LOCATION};
use http::uri::Scheme;
use http::{HeaderMap, Method, StatusCode};

use crate::site::Site;
use crate::upstream;
use crate::uri::reference::{relative, split_reference, without_default_port};
use crate::uri::target;

/// Query parameters that show that a URL is one reader's link to an object, in lower case: signatures,
/// rare fields of Azure's, and the parameters that set response headers.
const LINK_PARAMETERS: &str = "sig signature x-amz-signature x-goog-signature scid ses suoid \
                               rscc rscd rsce rscl rsct response-cache-control \
                               response-content-disposition response-content-encoding \
                               response-content-language response-content-type response-expires";

/// Whether a request method may change a resource (RFC 9110 section 9.2.1); unknown methods may.
pub fn is_unsafe(method: &Method) -> bool {
    ![Method::GET, Method::HEAD, Method::OPTIONS, Method::TRACE].contains(method)
}

/// An unsafe request.
#[derive(Clone, Copy, Debug)]
pub struct ClientWrite<'a> {
    /// Its method.
    pub method: &'a Method,
    /// The host that the client requested.
    pub client_authority: &'a str,
    /// Its path and query.
    pub target: &'a str,
}

/// The targets (path and query) to invalidate after an unsafe request.
pub fn targets(
    site: &Site,
    write: ClientWrite<'_>,
    status: StatusCode,
    headers: &HeaderMap,
) -> Vec<String> {
    if !status.is_success() && !status.is_redirection() {
        return Vec::new();
    }
    let ClientWrite { method, client_authority, target } = write;
    let mut targets = vec![target.to_owned()];
    if upstream::shared_digest(site, target).is_none() {
        targets.extend(list_object_urls(target, headers));
    }
    for name in [LOCATION, CONTENT_LOCATION] {
        let Some(value) = headers.get(name).and_then(|value| value.to_str().ok()) else { continue };
        let Some(value) = site.map_reference(client_authority, value) else { continue };
        let found = resolve(&value, site, client_authority, target);
        targets.extend(found.filter(|found| found != target));
    }
    targets.dedup();
    targets.retain(|it| method == Method::DELETE || upstream::shared_digest(site, it).is_none());
    targets
}

/// The URLs by which readers name an object that S3 or Azure has written. A writer's query names
/// its operation, and may have its signature.
fn list_object_urls(target: &str, response: &HeaderMap) -> Vec<String> {
    let is_s3 = response.contains_key("x-amz-request-id");
    let (path, query) = target.split_once('?').unwrap_or((target, ""));
    let is_upload_piece = |it: &str| it == "comp=block" || it.starts_with("partNumber=");
    if !(is_s3 || response.contains_key("x-ms-request-id")) || query.split('&').any(is_upload_piece)
    {
        return Vec::new();
    }
    let is_kept = |it: &&str| {
        !matches!(it.split('=').next(), Some("" | "comp" | "timeout" | "uploadId" | "x-id"))
    };
    let kept: Vec<_> = query.split('&').filter(is_kept).collect();
    let mut urls = vec![target::with_parameters(path, &kept).into_owned(), path.to_owned()];
    urls.extend(is_s3.then(|| format!("{path}?x-id=GetObject")));
    urls
}

/// The URL of the object that a signed link reads; `None` if `target` is not such a link. A writer
/// cannot list the links of all readers, so their responses are purged together with this URL.
pub fn find_linked_object(site: &Site, target: &str) -> Option<String> {
    let is_of_link = |pair: &str| {
        let name = pair.split('=').next().unwrap_or(pair);
        LINK_PARAMETERS.split(' ').any(|listed| listed.eq_ignore_ascii_case(name))
    };
    let (path, _) = target.split_once('?').filter(|(_, query)| query.split('&').any(is_of_link))?;
    let resource = site.identity.resource(target);
    let query = resource.split_once('?').map_or("", |(_, query)| query);
    let kept: Vec<&str> = query.split('&').filter(|it| !it.is_empty() && !is_of_link(it)).collect();
    Some(target::with_parameters(path, &kept).into_owned())
}

/// Resolves a reference (RFC 3986 section 5.2) to path and query, if its authority is the client's
/// or the origin's.
fn resolve(reference: &str, site: &Site, client_authority: &str, base: &str) -> Option<String> {
    let (scheme, authority, path) = split_reference(reference);
    let Some(authority) = authority else { return Some(relative(path, base)) };
    let is_named = |known: &Scheme| scheme.is_none_or(|s| s.eq_ignore_ascii_case(known.as_str()));
    let scheme =
        [site.scheme(), &Scheme::HTTP, &Scheme::HTTPS].into_iter().find(|s| is_named(s))?;
    let named = without_default_port(authority, scheme).to_ascii_lowercase();
    // The client's host name is accepted with both schemes, since the origin may use another one.
    let clients = without_default_port(client_authority, scheme).to_ascii_lowercase();
    let origins = scheme == site.scheme() && named == site.authority().as_str();
    (named == clients || origins).then(|| target::with_slash(path).into_owned())
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use http::HeaderValue;

    use super::*;
    use crate::site::Sites;

    fn site(keys: &str) -> Arc<Site> {
        let text = format!("name = 'a'\nhosts = ['*']\norigin = 'http://origin.test:81'\n{keys}");
        Sites::new(vec![toml::from_str(&text).unwrap()]).unwrap().get("a").unwrap()
    }

    fn post(target: &str) -> ClientWrite<'_> {
        ClientWrite { method: &Method::POST, client_authority: "Edge.test:8080", target }
    }

    fn after(status: u16, location: &str) -> Vec<String> {
        let mut headers = HeaderMap::new();
        headers.insert(LOCATION, HeaderValue::from_str(location).unwrap());
        let status = StatusCode::from_u16(status).unwrap();
        targets(&site(""), post("/a/b?q=1"), status, &headers)
    }

    #[test]
    fn unknown_methods_are_unsafe() {
        for method in ["POST", "PUT", "DELETE", "PATCH", "PURGE", "get"] {
            assert!(is_unsafe(&Method::from_bytes(method.as_bytes()).unwrap()), "{method}");
        }
        for method in [Method::GET, Method::HEAD, Method::OPTIONS] {
            assert!(!is_unsafe(&method));
        }
    }

    #[test]
    fn a_failure_invalidates_nothing() {
        for status in [400, 403, 404, 412, 500, 503] {
            assert!(after(status, "/c").is_empty(), "{status}");
        }
        for status in [200, 201, 204, 299, 301, 303] {
            assert_eq!(after(status, "/c"), ["/a/b?q=1", "/c"], "{status}");
        }
    }

    #[test]
    fn only_same_origin_locations_are_invalidated() {
        for (location, found) in [
            ("/c?d#e", Some("/c?d")),
            ("//c/d", None),
            ("http://edge.test:8080/c", Some("/c")),
            ("https://EDGE.test:8080/c?d", Some("/c?d")),
            ("//edge.test:8080/c", Some("/c")),
            ("http://edge.test:8080", Some("/")),
            ("http://edge.test:8080?x", Some("/?x")),
            ("http://origin.test:81/c", Some("/c")),
            ("https://origin.test:81/c", None),
            ("http://origin.test/c", None),
            ("http://edge.test/c", None),
            ("http://other.test/c", None),
            ("http://edge.test:8080@other.test/c", None),
            ("ftp://edge.test:8080/c", None),
            ("c", Some("/a/c")),
            ("./c", Some("/a/c")),
            ("../c?x=/../y", Some("/c?x=/../y")),
            ("../../../c", Some("/c")),
            ("..", Some("/")),
            ("c/.", Some("/a/c/")),
            ("?x", Some("/a/b?x")),
            ("/a/b?q=1", None),
            ("", None),
        ] {
            let expected: Vec<&str> = [Some("/a/b?q=1"), found].into_iter().flatten().collect();
            assert_eq!(after(201, location), expected, "{location}");
        }
    }

    #[test]
    fn location_and_content_location_are_both_invalidated() {
        let mut headers = HeaderMap::new();
        headers.insert(LOCATION, HeaderValue::from_static("/c"));
        headers.insert(CONTENT_LOCATION, HeaderValue::from_static("/d"));
        let found = targets(&site(""), post("/a"), StatusCode::CREATED, &headers);
        assert_eq!(found, ["/a", "/c", "/d"]);
    }

    #[test]
    fn only_a_deletion_invalidates_content_that_repositories_share() {
        let upload = "/v2/a/blobs/uploads/1";
        let layer = format!("/v2/a/blobs/sha256:{:064}", 0);
        let headers = [(LOCATION, layer.parse().unwrap())].into_iter().collect();
        let list = |keys, write| targets(&site(keys), write, StatusCode::ACCEPTED, &headers);
        let shared = "digests = true\naccess = 'origin'";
        assert_eq!(list(shared, post(upload)), [upload]);
        assert_eq!(list("digests = true", post(upload)), [upload, &layer]);
        assert_eq!(
            list(shared, ClientWrite { method: &Method::DELETE, ..post(&layer) }),
            [&*layer]
        );
    }
}
