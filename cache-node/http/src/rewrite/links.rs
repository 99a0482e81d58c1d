//! PURE. Rewrites links so that clients fetch them through the cache. Package indexes name files on
//! other hosts by absolute URLs; a site lists these hosts, and clients get links of the form
//! `http://CACHE/.shoal/https/files.example.com/a/b`. Requests for such links are ordinary requests
//! of the site, with the named host as their origin; [`crate::upstream::link_routes`] routes them.
//!
//! Links are rewritten while a document is sent, so the store keeps what the origin sent, and
//! keys, rules and purges need no special case. Only links in quotes are found. Documents are
//! requested uncompressed, and are sent without `Content-Length` or ranges.
//!
//! Invariants: only listed hosts are ever named or requested. Paths, queries and fragments of links
//! are unchanged, as is every byte outside a link. All spellings of a target lead to the same host,
//! since they share one cache key. A port follows `~`, which no client encodes.

use std::sync::Arc;

use http::header::{
    ACCEPT_RANGES, CONTENT_ENCODING, CONTENT_LENGTH, CONTENT_TYPE, ETAG, LAST_MODIFIED, LOCATION,
    RANGE,
};
use http::uri::{Authority, Scheme};
use http::{HeaderMap, HeaderName, HeaderValue, Method};

use crate::config::credentials;
use crate::config::forwarded::ClientEndpoint;
use crate::hash::add_field;
use crate::message::digest::DIGEST_HEADERS;
use crate::message::hop::{self, HeaderLookup};
use crate::site::{OriginUrl, Site};
use crate::upstream::link_routes::{PREFIX, route};
use crate::upstream::packages;
use crate::uri::reference::without_default_port;
use crate::uri::target;
/// Longest start of a link, including the byte after the port: `https:\/\/`, a host name and a
/// port.
const START_BYTES_MAX: usize = 10 + 253 + 6 + 1;
/// The prefixes of absolute references, including their JSON forms with escaped slashes.
const STARTS: [&[u8]; 6] =
    [b"http://", b"https://", b"//", br"http:\/\/", br"https:\/\/", br"\/\/"];

/// Whether a request goes to a linked host. That host must not get the client's credentials, which
/// are meant for the site's own origin.
pub(crate) fn is_for_linked_host(site: &Site, target: &str) -> bool {
    route(site, target).is_some()
}

/// Makes a linked host's relative `Location` absolute; clients would otherwise resolve it against
/// the site's own origin.
pub fn make_location_absolute(origin: &OriginUrl, headers: &mut HeaderMap) {
    let Some(location) = headers.get(LOCATION).map(HeaderValue::as_bytes) else { return };
    let start = match location {
        [b'/', b'/', ..] => format!("{}:", origin.scheme),
        [b'/', ..] => origin.to_string(),
        _ => return,
    };
    let absolute = [start.as_bytes(), location].concat();
    hop::set(headers, LOCATION, absolute);
}

/// Rewrites a reference that names an origin of the site or a listed host. Returns the replacement
/// for its scheme and host, and the rest of the reference.
pub(crate) fn rewrite_reference<'a>(
    site: &Site,
    front: ClientEndpoint<'_>,
    reference: &'a [u8],
) -> Option<(String, &'a [u8])> {
    let slashes = reference.windows(2).position(|text| text == b"//")?;
    // A reference without a scheme uses that of the request to the origin.
    let scheme = match &reference[..slashes] {
        [] => site.scheme().clone(),
        scheme => [Scheme::HTTP, Scheme::HTTPS].into_iter().find(|known| {
            let named = scheme.strip_suffix(b":");
            named.is_some_and(|named| named.eq_ignore_ascii_case(known.as_str().as_bytes()))
        })?,
    };
    let rest = &reference[slashes + 2..];
    let ends = |byte: &u8| matches!(byte, b'/' | b'?' | b'#' | b'"' | b'\'');
    let (authority, path) = rest.split_at(rest.iter().position(ends).unwrap_or(rest.len()));
    let authority = std::str::from_utf8(authority).ok()?;
    let start = match front.authority {
        "" => String::new(),
        authority => format!("{}://{authority}", front.scheme()),
    };
    let is_own = |origin: &OriginUrl| {
        let named = without_default_port(authority, &origin.scheme);
        // A reference without a scheme matches an origin with either scheme.
        let same = slashes == 0 || origin.scheme == scheme;
        same && named.eq_ignore_ascii_case(origin.authority.as_str())
    };
    if site.origins().any(is_own) {
        let root = if start.is_empty() && path.first() != Some(&b'/') { "/" } else { "" };
        return Some((start + root, path));
    }
    if site.links.is_empty() || authority.contains('@') {
        return None;
    }
    let authority = without_default_port(authority, &scheme).to_ascii_lowercase();
    let authority: Authority = authority.parse().ok()?;
    let listed = site.links.contains(&scheme, &authority);
    let host = authority.as_str().replacen(':', "~", 1);
    listed.then(|| (format!("{start}{PREFIX}{scheme}/{host}"), path))
}

/// Whether the site rewrites links in documents.
pub fn rewrites_documents(site: &Site) -> bool {
    !site.links.is_empty() || packages::unquoted_type(site).is_some()
}

/// Whether a site that rewrites links requests gzip, which the node decodes on arrival. Otherwise it
/// requests no encoding.
pub fn requests_gzip(site: &Site, method: &Method, target: &str, headers: &HeaderMap) -> bool {
    // Some servers declare an archive's own compression as its encoding.
    let is_archive = || {
        [".gz", ".tgz", ".crate"].iter().any(|end| target::normalize_path(target).ends_with(end))
    };
    // Permissions and digests refer to the bytes as sent, and a secret that the response quotes
    // must stay detectable.
    let needs_own_bytes = site.origin_authorizes()
        || site.digests
        || site.credentials.scheme != credentials::Scheme::None;
    rewrites_documents(site)
        && method == Method::GET
        && !site.is_other_host()
        && !needs_own_bytes
        && !headers.contains_key(RANGE)
        && !is_archive()
}

/// Whether links in a response's body are rewritten: in whole HTML and JSON documents that are not
/// compressed, and in Helm's index.
pub fn is_document(site: &Site, status: u16, head: &dyn HeaderLookup) -> bool {
    let header = |name: &HeaderName| head.value(name.as_str());
    if !rewrites_documents(site) || !(200..300).contains(&status) || status == 206 {
        return false;
    }
    if header(&CONTENT_ENCODING).is_some_and(|coding| !coding.eq_ignore_ascii_case(b"identity")) {
        return false;
    }
    let named = header(&CONTENT_TYPE).unwrap_or_default().split(|byte| *byte == b';').next();
    let named = named.unwrap_or_default().trim_ascii().to_ascii_lowercase();
    let derived = named.ends_with(b"+json") || named.ends_with(b"+html");
    matches!(&*named, b"text/html" | b"application/json")
        || named.starts_with(b"application/") && derived
        || packages::unquoted_type(site).is_some_and(|kind| kind.as_bytes() == named)
}

/// Adapts a document's headers to its rewritten links: derives a new entity-tag that depends on the
/// link hosts, and removes the headers for ranges and digests of the original bytes.
pub fn adapt_headers(site: &Site, front: ClientEndpoint<'_>, headers: &mut HeaderMap) {
    for name in DIGEST_HEADERS.iter().chain([&ACCEPT_RANGES, &CONTENT_LENGTH]) {
        headers.remove(name);
    }
    let Some(tag) = headers.get(ETAG) else { return };
    let mut hasher = blake3::Hasher::new();
    for field in [front.scheme(), front.authority, &site.origin(), &site.links.version] {
        add_field(&mut hasher, field.as_bytes());
    }
    let version = hasher.finalize().to_hex();
    let tag = tag.as_bytes();
    let opaque = tag.strip_prefix(b"W/").unwrap_or(tag).strip_suffix(b"\"").unwrap_or_default();
    let tag = [b"W/", opaque, b"-", &version.as_bytes()[..8], b"\""].concat();
    let value = if opaque.starts_with(b"\"") { HeaderValue::from_bytes(&tag).ok() } else { None };
    match value {
        Some(tag) => headers.insert(ETAG, tag),
        None => headers.remove(ETAG),
    };
    // Otherwise a copy with other links could be validated by its date alone.
    headers.remove(LAST_MODIFIED);
}

/// Rewrites the links of one document, piece by piece. A link follows a quote, or in YAML a space.
#[derive(Debug)]
pub struct LinkRewriter {
    site: Arc<Site>,
    secure: bool,
    authority: String,
    /// The tail of the input, held back because a link may begin in it.
    held: Vec<u8>,
}

impl LinkRewriter {
    /// Creates the rewriter for a client that reached the site at `front`.
    pub fn new(site: Arc<Site>, front: ClientEndpoint<'_>) -> Self {
        let secure = front.secure;
        let authority = front.authority.to_owned();
        Self { site, secure, authority, held: Vec::new() }
    }

    /// Processes the next piece and returns the output that is ready.
    pub fn push(&mut self, piece: &[u8]) -> Vec<u8> {
        self.held.extend_from_slice(piece);
        let complete = self.held.len().saturating_sub(START_BYTES_MAX);
        self.write(complete)
    }

    /// Returns the rest of the document.
    pub fn finish(&mut self) -> Vec<u8> {
        self.write(self.held.len())
    }

    /// Rewrites the buffered input up to `complete`, including links that begin before it.
    fn write(&mut self, complete: usize) -> Vec<u8> {
        let front =
            ClientEndpoint { address: None, secure: self.secure, authority: &self.authority };
        let mut written = Vec::with_capacity(complete + START_BYTES_MAX);
        let mut from = 0;
        let is_unquoted = packages::unquoted_type(&self.site).is_some();
        while from < complete {
            let is_quote = |byte: &u8| matches!(byte, b'"' | b'\'') || is_unquoted && *byte == b' ';
            let Some(quote) = self.held[from..complete].iter().position(is_quote) else { break };
            let link = from + quote + 1;
            written.extend_from_slice(&self.held[from..link]);
            from = link;
            let start = &self.held[link..self.held.len().min(link + START_BYTES_MAX)];
            if let Some((replacement, length)) = rewrite_link_start(&self.site, front, start) {
                written.extend_from_slice(replacement.as_bytes());
                from += length;
            }
        }
        let end = from.max(complete);
        written.extend_from_slice(&self.held[from..end]);
        self.held.drain(..end);
        written
    }
}

/// If `text` begins with a link to rewrite, returns the replacement and the length that it
/// replaces. In JSON, slashes may be escaped.
fn rewrite_link_start(
    site: &Site,
    front: ClientEndpoint<'_>,
    text: &[u8],
) -> Option<(String, usize)> {
    let begins = |start: &&&[u8]| {
        text.get(..start.len()).is_some_and(|text| text.eq_ignore_ascii_case(start))
    };
    if !STARTS.iter().find(begins)?.contains(&b'\\') {
        let (replacement, rest) = rewrite_reference(site, front, text)?;
        return Some((replacement, text.len() - rest.len()));
    }
    let plain: Vec<u8> = text.iter().copied().filter(|byte| *byte != b'\\').collect();
    let (led, rest) = rewrite_reference(site, front, &plain)?;
    // Both slashes before the host were escaped.
    Some((led.replace('/', r"\/"), plain.len() - rest.len() + 2))
}

#[cfg(test)]
#[path = "links_tests.rs"]
mod tests;
