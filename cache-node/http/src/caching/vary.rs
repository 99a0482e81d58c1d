//! PURE. Selects the stored response for a request by `Vary` (RFC 9111 section 4.1).
//!
//! A response that varies is stored with the *mark* of its request: a keyed hash of the headers
//! named by `Vary`, so that no client data is stored. It answers all requests with the same mark.
//! Other variants have their own keys, derived from the URL's key and their mark. The request that counts
//! is the one that the origin gets: see [`as_sent`].
//!
//! `Accept-Encoding` is treated differently, since its values differ between clients: there is one
//! copy per encoding that the origin produces, and it answers all clients that accept this
//! encoding.
//!
//! If the first client accepts only gzip, no br copy is fetched until the gzip copy is stale. A
//! node needs the first variant to find the others. It follows at most four different `Vary`
//! headers, each with at most sixteen names.
//!
//! Invariants: an invalid header name in `Vary` is treated as `*`. An absent header differs from an
//! empty one. Normalisation never changes the meaning of a value.

use std::borrow::Cow;

use http::header::{
    ACCEPT, ACCEPT_CHARSET, ACCEPT_ENCODING, ACCEPT_LANGUAGE, AUTHORIZATION, COOKIE,
};
use http::{HeaderMap, HeaderName, HeaderValue};
use shoal_proto::{Header, ObjectHead, ObjectKey};

use super::syntax::split_unquoted;
use crate::hash::{add_field, to_key};
use crate::message::codings;
use crate::message::hop::{VARIANT_HEADER, is_alias, members};
use crate::site::Site;

/// In a mark: the request accepted gzip.
const ACCEPTED_GZIP: &str = "gzip";
/// The `Vary` that keeps a guest's response from clients who have logged in.
pub(super) const LOGIN_HEADERS: &str = "Authorization, Cookie";
/// Most request headers by which a stored response may vary.
const NAMES_MAX: usize = 16;

/// The request headers by which a response varies, sorted and without duplicates. `None` if it
/// varies by more than request headers (`*`), or by too many.
fn parse_vary<'a>(lines: impl Iterator<Item = &'a [u8]>) -> Option<Vec<HeaderName>> {
    let members = lines.flat_map(|line| line.split(|byte| *byte == b',')).map(<[u8]>::trim_ascii);
    let names = members.filter(|member| !member.is_empty()).map(|member| match member {
        b"*" => None,
        name => HeaderName::from_bytes(name).ok(),
    });
    let mut names: Vec<HeaderName> = names.collect::<Option<_>>()?;
    names.sort_unstable_by(|a, b| a.as_str().cmp(b.as_str()));
    names.dedup();
    (names.len() <= NAMES_MAX).then_some(names)
}

fn stored_vary(stored: &[Header]) -> Option<Vec<HeaderName>> {
    let lines = stored.iter().filter(|header| header.name == "vary");
    parse_vary(lines.map(|header| header.value.as_ref()))
}

/// A fill's headers after the site's `request_headers`. Clients that differ only in a header that the site sets
/// or removes get the same response, and so share one variant.
pub fn as_sent<'a>(site: &Site, fill: &'a HeaderMap) -> Cow<'a, HeaderMap> {
    let mut sent = Cow::Borrowed(fill);
    if site.request_headers.names().next().is_some() {
        site.request_headers.apply(sent.to_mut());
    }
    sent
}

/// Whether a stored response varies by this request header.
pub fn varies_by(stored: &ObjectHead, name: &HeaderName) -> bool {
    stored_vary(&stored.headers).is_none_or(|names| names.contains(name))
}

/// Whether the `Vary` of a response names this request header.
pub(super) fn names(response: &HeaderMap, name: &HeaderName) -> bool {
    members(response, &http::header::VARY).any(|it| it.eq_ignore_ascii_case(name.as_ref()))
}

/// The `Vary` of a stored response after a `304`: the union of both lists. The response was
/// selected by all of its own names, so it must not match more requests than before.
pub(crate) fn merge_vary(stored: &[Header], not_modified: &[u8]) -> Vec<u8> {
    let lines =
        stored.iter().filter(|header| header.name == "vary").map(|header| &header.value[..]);
    let mut names: Vec<&[u8]> = Vec::new();
    for name in lines.chain([not_modified]).flat_map(|line| line.split(|byte| *byte == b',')) {
        let name = name.trim_ascii();
        if !name.is_empty() && !names.iter().any(|known| known.eq_ignore_ascii_case(name)) {
            names.push(name);
        }
    }
    names.join(&b", "[..])
}

/// Whether a response varies by more than request headers, or by too many.
pub fn is_unbounded(response: &HeaderMap) -> bool {
    parse_vary(response.get_all(http::header::VARY).iter().map(HeaderValue::as_bytes)).is_none()
}

/// The mark of a request under the `Vary` of a `response`; `None` if that does not vary.
pub(crate) fn find_mark(
    response: &[Header],
    secret: &[u8; 32],
    request: &HeaderMap,
) -> Option<blake3::Hash> {
    let names = stored_vary(response).filter(|names| !names.is_empty())?;
    Some(mark(secret, &names, request))
}

/// Adds the marks of the request to the headers of its response.
pub fn marked(mut stored: Vec<Header>, secret: &[u8; 32], request: &HeaderMap) -> Vec<Header> {
    let before = EncodingMark::from_stored(&stored);
    stored.retain(|header| header.name != VARIANT_HEADER);
    let names = stored_vary(&stored).filter(|names| !names.is_empty());
    let Some(names) = names else { return stored };
    let mut push = |value: String| {
        stored.push(Header { name: VARIANT_HEADER.to_owned(), value: value.into() });
    };
    push(mark(secret, &names, request).to_hex().to_string());
    if let Some(others) = without_encoding(&names) {
        let others = mark(secret, &others, request).to_hex().to_string();
        // The mark keeps recording that gzip was requested, even after a validation without gzip.
        let known = before.is_some_and(|before| before.asked_gzip && before.others == others);
        push(EncodingMark { asked_gzip: known || codings::names_gzip(request), others }.to_mark());
    }
    stored
}

/// Whether a stored response may answer a request with these headers: the headers named by `Vary`
/// are the same, except that another `Accept-Encoding` only needs to accept the stored encoding.
pub fn selects(stored: &ObjectHead, secret: &[u8; 32], request: &HeaderMap) -> bool {
    let Some(names) = stored_vary(&stored.headers) else { return false };
    if names.is_empty() {
        return true;
    }
    let expected = mark(secret, &names, request).to_hex();
    if stored.header(VARIANT_HEADER).is_some_and(|mark| mark.as_ref() == expected.as_bytes()) {
        return true;
    }
    let Some(others) = without_encoding(&names) else { return false };
    let agrees = match EncodingMark::from_stored(&stored.headers) {
        Some(choice) => choice.others == *mark(secret, &others, request).to_hex(),
        // Release 0.1 stored a single mark for all headers.
        None => others.is_empty(),
    };
    agrees && codings::accepts(request, encoding(stored)) && !may_be_compressed(stored, request)
}

/// The key of the variant for a request that `other` does not answer. `other` is stored under the
/// URL's key or is another variant.
///
/// If the response varies by encoding, requests are grouped: first by whether they accept gzip, then by
/// whether they accept the encoding that the group's first request received. Requests that
/// [`LOGIN_HEADERS`] exclude from a response form a group too, since their own response may have no
/// `Vary`.
pub fn key(
    secret: &[u8; 32],
    url: &ObjectKey,
    other: &ObjectHead,
    request: &HeaderMap,
) -> Option<ObjectKey> {
    let names = stored_vary(&other.headers)?;
    let is_login = |name: &HeaderName| [AUTHORIZATION, COOKIE].contains(name);
    let is_for_guests = |line: &Header| {
        line.name == "vary" && line.value.ends_with(LOGIN_HEADERS.as_bytes()) && other.key == *url
    };
    if other.headers.iter().any(is_for_guests) && request.keys().any(is_login) {
        return Some(variant(secret, url, b"shoal logins v1", b"", mark(secret, &[], request)));
    }
    let exact = || variant(secret, url, b"shoal variant v1", b"", mark(secret, &names, request));
    let others = if EncodingMark::from_stored(&other.headers).is_some() {
        without_encoding(&names)
    } else {
        None
    };
    let Some(others) = others else { return Some(exact()) };
    let wanting = |what: &[u8]| {
        variant(secret, url, b"shoal encoded v1", what, mark(secret, &others, request))
    };
    let class: &[u8] = if codings::names_gzip(request) { b"compressed" } else { b"plain" };
    if other.key == *url {
        return Some(wanting(class));
    }
    let next = wanting(&[class, b" but not ", encoding(other)].concat());
    Some(if is_compressed(other) && next != other.key { next } else { exact() })
}

fn variant(
    secret: &[u8; 32],
    url: &ObjectKey,
    kind: &[u8],
    what: &[u8],
    mark: blake3::Hash,
) -> ObjectKey {
    let mut hasher = blake3::Hasher::new_keyed(secret);
    hasher.update(kind).update(url.as_bytes()).update(mark.as_bytes()).update(what);
    to_key(&hasher)
}

/// The second mark of a response that varies by `Accept-Encoding`: the mark of the other headers, and
/// whether the request to the origin accepted gzip.
#[derive(Clone, Debug, PartialEq, Eq)]
struct EncodingMark {
    others: String,
    asked_gzip: bool,
}

impl EncodingMark {
    fn from_stored(stored: &[Header]) -> Option<Self> {
        let mark = stored.iter().filter(|header| header.name == VARIANT_HEADER).nth(1)?;
        let (others, asked) = std::str::from_utf8(&mark.value).ok()?.split_once(' ')?;
        Some(Self { others: others.to_owned(), asked_gzip: asked == ACCEPTED_GZIP })
    }

    fn to_mark(&self) -> String {
        format!("{} {}", self.others, if self.asked_gzip { ACCEPTED_GZIP } else { "plain" })
    }
}

/// Removes `Accept-Encoding`; `None` if it is not in the list.
fn without_encoding(names: &[HeaderName]) -> Option<Vec<HeaderName>> {
    let others = names.iter().filter(|name| *name != ACCEPT_ENCODING).cloned();
    names.contains(&ACCEPT_ENCODING).then(|| others.collect())
}

fn encoding(stored: &ObjectHead) -> &[u8] {
    stored.header("content-encoding").map_or(b"", |value| value.as_ref())
}

pub(super) fn is_compressed(stored: &ObjectHead) -> bool {
    codings::codings(encoding(stored)).next().is_some()
}

/// Whether the origin may have a compressed response for the request, while the stored one is
/// plain.
fn may_be_compressed(stored: &ObjectHead, request: &HeaderMap) -> bool {
    let was_gzip_requested =
        || EncodingMark::from_stored(&stored.headers).is_some_and(|choice| choice.asked_gzip);
    codings::names_gzip(request) && !is_compressed(stored) && !was_gzip_requested()
}

fn mark(secret: &[u8; 32], names: &[HeaderName], request: &HeaderMap) -> blake3::Hash {
    let mut hasher = blake3::Hasher::new_keyed(secret);
    hasher.update(b"shoal selected v1");
    for name in names {
        add_field(&mut hasher, name.as_str().as_bytes());
        if request.contains_key(name) {
            add_field(&mut hasher, &normalised(name, request))
        } else {
            add_field(&mut hasher, b"\0absent")
        }
        for alias in request.keys().filter(|other| is_alias(other.as_str(), name.as_str())) {
            add_field(&mut hasher, alias.as_ref());
            add_field(&mut hasher, &normalised(alias, request));
        }
    }
    hasher.finalize()
}

/// Normalises a request's values of a header: joins lines with commas, removes optional white
/// space, and ignores letter case and order where they have no meaning.
fn normalised(name: &HeaderName, request: &HeaderMap) -> Vec<u8> {
    let lines: Vec<&[u8]> = request.get_all(name).iter().map(HeaderValue::as_bytes).collect();
    if [AUTHORIZATION, COOKIE].contains(name) {
        return lines.join(&b"; "[..]);
    }
    let joined = lines.join(&b","[..]);
    let members = split_unquoted(&joined, b',').map(|(piece, _)| piece.trim_ascii().to_vec());
    let mut members: Vec<Vec<u8>> = members.filter(|member| !member.is_empty()).collect();
    if [ACCEPT, ACCEPT_CHARSET, ACCEPT_ENCODING, ACCEPT_LANGUAGE].contains(name) {
        for member in &mut members {
            member.retain(|byte| !matches!(byte, b' ' | b'\t'));
            member.make_ascii_lowercase();
        }
    }
    // In other lists, some origins prefer the first entry (RFC 9110 section 12.5.4).
    if name == ACCEPT_ENCODING {
        members.sort_unstable();
        members.dedup();
    }
    members.join(&b","[..])
}

#[cfg(test)]
#[path = "vary_tests.rs"]
mod tests;
