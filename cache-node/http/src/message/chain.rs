//! PURE. Identifies a cluster in a chain of caches: in `CDN-Loop` (RFC 8586) and in `Cache-Status`.
//!
//! A request is in a loop if this cluster has already sent it on the same route, that is, from the
//! same site to the same origin. One site can therefore be the origin of another.
//!
//! Invariants: the id reveals neither the cluster's name nor its secret. Outside a chain of Shoal
//! clusters, the name in `Cache-Status` is `shoal`.

use std::fmt;

use http::{HeaderMap, HeaderName};

use super::hop;
use crate::hash::add_field;
use crate::uri::target::normalize_path;

const CDN_LOOP: HeaderName = HeaderName::from_static("cdn-loop");
/// The header of RFC 9211.
pub const CACHE_STATUS: HeaderName = HeaderName::from_static("cache-status");

/// The parameter of `Cache-Status` by which a child learns that a response is stale.
const STALE_MARK: &[u8] = b"; shoal-stale";
/// The parameter of `CDN-Loop` by which a region asks for labels. Caches that do not know it still count the
/// request as an anonymous client's, which a header of its own would prevent.
const REGION_PARAMETER: &[u8] = b"; region=";
/// The parameter before it, with the host in the region's key. A proxy in between may change `Host`.
const HOST_PARAMETER: &str = "; host=\"";
/// The parameter before that, with the scheme in the region's key. TLS may begin or end at a proxy in between.
const SCHEME_PARAMETER: &str = "; proto=";
/// The parameter before that, with a hash of the path that the region has sent.
const PATH_PARAMETER: &str = "; path=";

/// A site's name, and the host and port of its first origin.
pub type ChainRoute<'a> = (&'a str, &'a str);

/// A cluster's id in headers, such as `shoal-1f3a9c07`. All nodes of a cluster have the same.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ChainId(u32);

impl fmt::Display for ChainId {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "shoal-{:08x}", self.0)
    }
}

impl ChainId {
    /// Derives the id from both values, since clusters often have the same name.
    pub fn new(secret: &[u8; 32], cluster_id: &str) -> Self {
        let mut hasher = blake3::Hasher::new_keyed(secret);
        Self(short_hash(hasher.update(b"shoal chain v1").update(cluster_id.as_bytes())))
    }

    /// Appends this cluster to the `CDN-Loop` of a request to an origin.
    pub fn mark_request(self, route: ChainRoute<'_>, headers: &mut HeaderMap) {
        let own = format!("{self}; {}", self.format_route(route));
        let earlier = headers.get_all(CDN_LOOP).iter().map(|it| split_proof(it.as_bytes()).0);
        let list = earlier.chain([own.as_bytes()]).collect::<Vec<_>>().join(&b", "[..]);
        hop::set(headers, CDN_LOOP, list);
    }

    /// Whether a client's request has passed through this cluster before, on the same route.
    pub fn is_loop(self, route: ChainRoute<'_>, headers: &HeaderMap) -> bool {
        shoal_members(headers).any(|member| {
            let mut fields = member.split(|byte| *byte == b';').map(<[u8]>::trim_ascii);
            let is_own_route = |found: &[u8]| found == self.format_route(route).as_bytes();
            fields.next() == Some(self.to_string().as_bytes())
                && fields.find(|field| field.starts_with(b"route=")).is_none_or(is_own_route)
        })
    }

    /// Replaces the name `shoal` in the last member of `Cache-Status` by this id, if the response
    /// goes to another Shoal cluster or came from one.
    pub fn name_in_response(self, is_for_child: bool, headers: &mut HeaderMap) {
        const NEXT: &[u8] = b", shoal;";
        let Some(status) = headers.get(CACHE_STATUS).map(http::HeaderValue::as_bytes) else {
            return;
        };
        let start = status.windows(NEXT.len()).rposition(|it| it == NEXT).map_or(0, |at| at + 2);
        let (earlier, own) = status.split_at(start);
        let Some(parameters) = own.strip_prefix(b"shoal;") else { return };
        let is_shoal = |member: &[u8]| member.trim_ascii_start().starts_with(b"shoal");
        if is_for_child || earlier.split(|byte| *byte == b',').any(is_shoal) {
            let named = [earlier, format!("{self};").as_bytes(), parameters].concat();
            hop::set(headers, CACHE_STATUS, named);
        }
    }

    fn format_route(self, (site, origin): ChainRoute<'_>) -> String {
        let mut hasher = blake3::Hasher::new();
        for field in [&self.0.to_le_bytes()[..], site.as_bytes(), origin.as_bytes()] {
            add_field(&mut hasher, field);
        }
        format!("route={:08x}", short_hash(&hasher))
    }
}

/// Whether a request has passed through a Shoal cluster.
pub fn is_from_child(headers: &HeaderMap) -> bool {
    shoal_members(headers).next().is_some()
}

/// What a region sends to get labels. It compares in constant time.
pub type RegionProof = blake3::Hash;

/// The value by which a region shows that it has the token with this SHA-256. It allows nothing but
/// receiving labels, so a parent that passes it on to the origin does not reveal the token.
pub fn derive_region_proof(token_sha256: &[u8]) -> RegionProof {
    blake3::derive_key("shoal.dev 2027-01 proof of a region", token_sha256).into()
}

/// What a region states about its client's URL. It states only what its own keys contain.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RegionClient<'a> {
    /// The host with its port. It is not validated.
    pub host: Option<&'a str>,
    /// Whether the client used `https`.
    pub secure: Option<bool>,
    /// The result of [`hash_path`] for the client's path.
    pub path_hash: Option<u32>,
}

impl RegionClient<'_> {
    /// Whether a proxy has changed the client's path into that of `target`. A purge of the client's URL would
    /// then miss whatever is stored under that target.
    pub fn has_other_path(&self, target: &str) -> bool {
        self.path_hash.is_some_and(|hash| hash != hash_path(target))
    }
}

/// A hash of a target's path. It is the same for all spellings that one purge covers.
pub fn hash_path(target: &str) -> u32 {
    short_hash(blake3::Hasher::new().update(normalize_path(target).as_bytes()))
}

/// Adds a proof and the client to the member that [`ChainId::mark_request`] has appended.
pub fn add_region_proof(proof: &RegionProof, client: RegionClient<'_>, headers: &mut HeaderMap) {
    let Some(list) = headers.get(CDN_LOOP) else { return };
    let scheme = client.secure.map(|secure| if secure { "https" } else { "http" });
    let scheme = scheme.map(|scheme| format!("{SCHEME_PARAMETER}{scheme}"));
    let host = client.host.map(|host| format!("{HOST_PARAMETER}{host}\""));
    let path = client.path_hash.map(|hash| format!("{PATH_PARAMETER}{hash:08x}"));
    let client: String = [path, scheme, host].into_iter().flatten().collect();
    let proof = proof.to_hex();
    let list = [list.as_bytes(), client.as_bytes(), REGION_PARAMETER, proof.as_bytes()].concat();
    hop::set(headers, CDN_LOOP, list);
}

/// The proof of the last cluster that a request has passed through.
pub fn find_region_proof(headers: &HeaderMap) -> Option<RegionProof> {
    RegionProof::from_hex(split_proof(shoal_members(headers).last()?).1?).ok()
}

/// The client that was sent with that proof.
pub fn find_region_client(headers: &HeaderMap) -> RegionClient<'_> {
    let member = shoal_members(headers).last().unwrap_or_default();
    let member = str::from_utf8(split_proof(member).0).unwrap_or_default();
    let (start, host) = member.split_once(HOST_PARAMETER).unwrap_or((member, ""));
    let (start, scheme) = start.split_once(SCHEME_PARAMETER).unwrap_or((start, ""));
    let (_, path) = start.split_once(PATH_PARAMETER).unwrap_or_default();
    RegionClient {
        host: host.strip_suffix('"'),
        secure: (!scheme.is_empty()).then(|| scheme == "https"),
        path_hash: u32::from_str_radix(path, 16).ok(),
    }
}

/// Splits a line of `CDN-Loop` into what precedes a proof at its end, and that proof.
fn split_proof(line: &[u8]) -> (&[u8], Option<&[u8]>) {
    let (start, proof) = line.split_at(line.len().saturating_sub(2 * blake3::OUT_LEN));
    start.strip_suffix(REGION_PARAMETER).map_or((line, None), |start| (start, Some(proof)))
}

/// Tells a child that a response is stale. A lifetime of 0 is not enough, since a site may override it.
pub fn mark_stale_for_child(headers: &mut HeaderMap) {
    let Some(status) = headers.get(CACHE_STATUS) else { return };
    let status = [status.as_bytes(), STALE_MARK].concat();
    hop::set(headers, CACHE_STATUS, status);
}

/// Whether a cluster nearer to the origin has answered with a stale copy.
pub fn is_stale_from_parent(headers: &HeaderMap) -> bool {
    hop::members(headers, &CACHE_STATUS).any(is_stale_member)
}

/// Whether a stored header has the mark of [`mark_stale_for_child`].
pub(crate) fn has_stale_mark(header: &shoal_proto::Header) -> bool {
    *header.name == CACHE_STATUS
        && header.value.split(|byte| *byte == b',').any(|it| is_stale_member(it.trim_ascii()))
}

fn is_stale_member(member: &[u8]) -> bool {
    member.starts_with(b"shoal") && member.ends_with(STALE_MARK)
}

/// How often a request has passed through Shoal.
pub fn count_passes(headers: &HeaderMap) -> usize {
    shoal_members(headers).count()
}

fn shoal_members(headers: &HeaderMap) -> impl Iterator<Item = &[u8]> {
    hop::members(headers, &CDN_LOOP).filter(|member| member.starts_with(b"shoal-"))
}

fn short_hash(hasher: &blake3::Hasher) -> u32 {
    let mut first = [0; 4];
    hasher.finalize_xof().fill(&mut first);
    u32::from_le_bytes(first)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::headers_tests::headers;

    const ROUTE: ChainRoute<'static> = ("docs", "parent.test");

    fn id() -> ChainId {
        ChainId::new(&[7; 32], "cdn")
    }

    #[test]
    fn a_request_loops_only_in_its_own_cluster_and_on_its_own_route() {
        let mut request = headers("cdn-loop: other.example; a=\"b\"");
        assert!(!id().is_loop(ROUTE, &request) && !is_from_child(&request));
        id().mark_request(ROUTE, &mut request);
        let sent = request[CDN_LOOP].to_str().unwrap();
        assert!(sent.starts_with(&format!("other.example; a=\"b\", {}; route=", id())), "{sent}");
        assert!(!sent.contains("docs") && !sent.contains("cdn"), "{sent}");
        for other in [ChainId::new(&[8; 32], "cdn"), ChainId::new(&[7; 32], "edge")] {
            assert!(!other.is_loop(ROUTE, &request));
            other.mark_request(ROUTE, &mut request);
        }
        assert!(id().is_loop(ROUTE, &request) && is_from_child(&request));
        assert!(!id().is_loop(("shop", "parent.test"), &request));
        assert!(!id().is_loop(("docs", "origin.test"), &request));
        assert!(id().is_loop(ROUTE, &headers(&format!("cdn-loop: a | cdn-loop: {}", id()))));
    }

    #[test]
    fn only_the_next_cluster_gets_a_regions_proof() {
        let proof = derive_region_proof(&[1; 32]);
        let mut request = headers("cdn-loop: other.example");
        id().mark_request(ROUTE, &mut request);
        let path_hash = Some(hash_path("/a//%7eb?c"));
        let client = RegionClient { host: Some("[::1]:8080"), secure: Some(true), path_hash };
        assert!(client.has_other_path("/a/~b") && !client.has_other_path("/a//~b?d"));
        add_region_proof(&proof, client, &mut request);
        assert_eq!(find_region_client(&request), client);
        assert!(find_region_proof(&request) == Some(proof) && id().is_loop(ROUTE, &request));
        ChainId::new(&[8; 32], "parent").mark_request(ROUTE, &mut request);
        assert!(!request[CDN_LOOP].to_str().unwrap().contains("region"), "{request:?}");
        assert_eq!(find_region_client(&request), RegionClient::default());
        assert!(find_region_proof(&request).is_none() && id().is_loop(ROUTE, &request));
    }

    #[test]
    fn cache_status_has_the_id_only_in_a_chain() {
        for (is_for_child, before, after) in [
            (false, "shoal; hit", "shoal; hit"),
            (false, "varnish; hit, shoal; hit", "varnish; hit, shoal; hit"),
            (true, "shoal; hit", "ID; hit"),
            (false, "shoal-0; hit, shoal; stored", "shoal-0; hit, ID; stored"),
            (false, "a, shoal; hit, b, shoal; stored", "a, shoal; hit, b, ID; stored"),
            (true, "other; hit", "other; hit"),
        ] {
            let mut response = headers(&format!("cache-status: {before}"));
            id().name_in_response(is_for_child, &mut response);
            assert_eq!(response[CACHE_STATUS], after.replace("ID", &id().to_string()));
        }
    }
}
