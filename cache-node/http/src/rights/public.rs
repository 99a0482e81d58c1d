//! PURE. Records what an origin has served to clients without credentials. For `ttl.min_s`, and
//! during an outage, a record replaces the origin's permission.
//!
//! Invariants: a record has only headers that all readers may get, or that a guest has got. Its
//! key is a keyed hash that differs from every URL's key.

use std::sync::Arc;

use http::header::{
    ACCEPT, ACCEPT_LANGUAGE, CONTENT_ENCODING, LINK, ORIGIN, REFERER, USER_AGENT, VARY,
};
use http::{HeaderMap, Method, StatusCode};
use serde::{Deserialize, Serialize};
use shoal_proto::limits::INLINE_BODY_BYTES_MAX;
use shoal_proto::{Freshness, Header, Labels, ObjectHead, ObjectKey};

use super::{Permission, PermissionKey, headers};
use crate::caching::audience::sets_personal_cookie;
use crate::caching::directives::ResponseDirectives;
use crate::caching::freshness::is_confirmed_per_use;
use crate::caching::vary;
use crate::config::access::OutagePolicy;
use crate::hash::to_key;
use crate::message::chain::is_stale_from_parent;
use crate::message::hop::{self, HeaderLookup};
use crate::message::resume::ResponseHead;
use crate::rewrite::follow::{ContentSource, RedirectTarget};
use crate::site::Site;
use crate::upstream::RequestPolicy;
use crate::upstream::hub_api::{COMMIT_HEADER, convert_equivalent};

/// Longest record, in bytes: it is sent inline with its manifest.
pub const RECORD_BYTES_MAX: usize = INLINE_BODY_BYTES_MAX as usize;
/// With `rights.unreachable = "allow"`: how long a permission stays valid during an outage, in
/// seconds.
pub const EARLIER_PERMISSION_S: u64 = 24 * 3_600;
/// How often a confirmed record is written again while it is valid.
const RENEWALS_PER_PERIOD: u64 = 10;
/// Longest time after which a confirmed record is written again, in milliseconds.
const RENEWAL_MS_MAX: u64 = 3_600_000;

/// How long the site's records are valid during an outage, in milliseconds; `None` if they bridge
/// no outage.
pub fn outage_period_ms(site: &Site) -> Option<u64> {
    let stated_s = site.ttl.stale_if_error_s.unwrap_or(0);
    let period_s = match site.rights.unreachable {
        OutagePolicy::Refuse => 0,
        OutagePolicy::Public => stated_s,
        OutagePolicy::Allow => stated_s.max(EARLIER_PERMISSION_S),
    };
    (site.origin_authorizes() && period_s > 0).then_some(period_s * 1_000)
}

/// For how long a record answers requests while the origin is up, in milliseconds.
pub fn fresh_period_ms(site: &Site) -> u64 {
    site.ttl.min_s.unwrap_or(0).min(site.rights.remember_s) * 1_000
}

/// How long the site has a use for a record, in milliseconds; `None` if it keeps none. With
/// `ttl.min_s`, a record also counts as a remembered permission.
pub fn record_period_ms(site: &Site) -> Option<u64> {
    let saves_probes = site.origin_authorizes() && fresh_period_ms(site) > 0;
    outage_period_ms(site).max(saves_probes.then_some(site.rights.remember_s * 1_000))
}

/// For how long a permission or record bridges an outage, if that is less than usual. A redirect without a
/// lifetime leaves the `merged` response without one, but must not extend the use of its `target`.
pub fn find_outage_limit_ms(site: &Site, target: &Freshness, merged: &Freshness) -> Option<u64> {
    if !is_confirmed_per_use(merged) || is_confirmed_per_use(target) || target.lifetime_ms == 0 {
        return None;
    }
    let stale_ms = if target.never_stale { 0 } else { target.stale_if_error_ms };
    let limit_ms =
        target.lifetime_ms.saturating_sub(target.initial_age_ms).saturating_add(stale_ms);
    (limit_ms < outage_period_ms(site)?).then_some(limit_ms)
}

/// After how long a confirmed record is written again, in milliseconds.
pub fn renewal_period_ms(site: &Site) -> u64 {
    let period_ms = outage_period_ms(site).or(record_period_ms(site)).unwrap_or(0);
    (period_ms / RENEWALS_PER_PERIOD).min(RENEWAL_MS_MAX)
}

/// The key of the record for a permission of anonymous clients.
pub fn record_key(secret: &[u8; 32], permission: &PermissionKey) -> ObjectKey {
    to_key(blake3::Hasher::new_keyed(secret).update(b"shoal public v1").update(permission))
}

/// The headers for repeating a client's request anonymously.
pub fn guest_headers(site: &Site, client: &HeaderMap) -> HeaderMap {
    let mut headers = client.clone();
    hop::retain(&mut headers, |name| name == ACCEPT || name == USER_AGENT);
    site.identity.remove_headers(&mut headers);
    headers
}

/// Removes the headers by which origins refuse some guests, such as robots and links from other sites.
/// Those that select the `stored` response stay.
pub fn remove_client_traits(site: &Site, stored: &ObjectHead, headers: &mut HeaderMap) {
    for name in [ACCEPT, ACCEPT_LANGUAGE, ORIGIN, REFERER, USER_AGENT] {
        if !site.key.headers.contains(&name) && !vary::varies_by(stored, &name) {
            headers.remove(name);
        }
    }
}

/// Records that a URL's content, or a whole scope, is publicly readable.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(default)]
pub struct PublicRecord {
    /// Arrival time of the request that the origin answered, in Unix milliseconds.
    pub at_ms: u64,
    /// The record is valid only together with the record of its scope.
    pub needs_scope: bool,
    /// The labels of the content. The record's object gets them too, so that a purge by tag covers it.
    #[serde(skip)]
    pub labels: Labels,
    /// A parent cluster has answered from a stale copy. Storing the record would extend that.
    #[serde(skip)]
    pub is_stale: bool,
    headers: Vec<(String, String)>,
    length: Option<u64>,
    is_linked: bool,
    place: Option<[u8; 32]>,
    #[serde(skip_serializing_if = "Option::is_none")]
    outage_limit_ms: Option<u64>,
    /// The body of a document that cannot be stored, because it has no strong entity-tag.
    document: Option<String>,
    /// The origin answered `404`, with `document` as its body.
    pub is_missing: bool,
}

/// Whether a record may contain this response to an anonymous request: a JSON document, a
/// bucket's listing, or a `404`.
pub fn is_recordable_document(
    site: &Site,
    policy: &RequestPolicy,
    method: &Method,
    (status, answer, _): ResponseHead<'_>,
) -> bool {
    let directives = ResponseDirectives::from_headers(answer, &site.rules);
    // Anonymous requests have none of these headers, and the document is not encoded.
    let is_same_for_all = |name: &[u8]| {
        let known = ["accept-encoding", "authorization", "cookie", "origin"];
        known.iter().any(|known| name.eq_ignore_ascii_case(known.as_bytes()))
    };
    let is_document = answer.is_json() || policy.is_hidden_listing(status, answer);
    (status == StatusCode::NOT_FOUND
        || (status == StatusCode::OK && method == Method::GET && is_document))
        && !(directives.no_store || directives.private || answer.contains_key(CONTENT_ENCODING))
        && !sets_personal_cookie(site, answer)
        && hop::members(answer, &VARY).all(is_same_for_all)
}

impl PublicRecord {
    /// Describes a whole response.
    pub fn new(response: &HeaderMap, length: Option<u64>, source: ContentSource) -> Self {
        let shared = hop::to_stored(response).into_iter().filter(headers::is_for_readers);
        // `Expires` changes with every response.
        let shared = shared.filter(|header| header.name != "expires");
        let text = |value: &[u8]| String::from_utf8(value.to_vec()).ok();
        let mut headers: Vec<_> =
            shared.filter_map(|header| Some((header.name, text(&header.value)?))).collect();
        headers.sort_by(|one, other| one.0.cmp(&other.0));
        let place = source.target().map(|it| it.place);
        let outage_limit_ms = source.target().and_then(|it| it.outage_limit_ms);
        let is_linked = source == ContentSource::Linked;
        let is_stale = is_stale_from_parent(response);
        Self { headers, length, is_linked, place, outage_limit_ms, is_stale, ..Self::default() }
    }

    /// Describes a document together with its body; `None` if that is not text.
    pub fn with_document(status: StatusCode, answer: &HeaderMap, body: Vec<u8>) -> Option<Self> {
        let mut record = Self::new(answer, Some(body.len() as u64), ContentSource::Requested);
        // Without its links, clients would mistake the first page for the whole listing.
        for link in answer.get_all(LINK) {
            record.headers.push((LINK.to_string(), link.to_str().ok()?.to_owned()));
        }
        let is_missing = status == StatusCode::NOT_FOUND;
        Some(Self { document: Some(String::from_utf8(body).ok()?), is_missing, ..record })
    }

    /// Adds the headers of a guest's response that may differ for users, such as a file's name.
    pub fn add_guest_headers(&mut self, response: &HeaderMap) {
        self.headers.retain(|(name, _)| !headers::is_for_identity(name));
        for (name, value) in
            response.iter().filter(|(name, _)| headers::is_for_identity(name.as_str()))
        {
            let text = String::from_utf8(value.as_bytes().to_vec()).ok();
            self.headers.extend(text.map(|text| (name.to_string(), text)));
        }
        self.headers.sort_by(|one, other| one.0.cmp(&other.0));
    }

    /// The headers and the body of the document, if the record contains one.
    pub fn document(&self) -> Option<(Vec<Header>, &str)> {
        let body = self.document.as_deref()?;
        let header = |(name, value): &(String, String)| Header {
            name: name.clone(),
            value: value.clone().into(),
        };
        Some((self.headers.iter().map(header).collect(), body))
    }

    /// The record of a hub's document for `target`, derived from this record of its equivalent.
    pub fn convert_for(mut self, target: &str) -> Option<Self> {
        if self.is_missing {
            return None;
        }
        let body = convert_equivalent(target, self.document.as_ref()?.as_bytes())?;
        self.headers.retain(|(name, _)| name != "etag");
        let length = Some(body.len() as u64);
        Some(Self { document: Some(String::from_utf8(body).ok()?), length, ..self })
    }

    /// The record for a request that arrived at `at_ms`.
    #[must_use]
    pub fn dated(self, at_ms: u64, needs_scope: bool) -> Self {
        Self { at_ms, needs_scope, ..self }
    }

    /// The permission that the record stands for.
    pub fn permission(&self) -> Arc<Permission> {
        let parse = |(name, value): &(String, String)| {
            let value = http::HeaderValue::from_bytes(value.as_bytes()).ok()?;
            Some((name.parse::<http::HeaderName>().ok()?, value))
        };
        let headers: HeaderMap = self.headers.iter().filter_map(parse).collect();
        let source = match self.place {
            Some(place) => ContentSource::Redirected(RedirectTarget {
                place,
                outage_limit_ms: self.outage_limit_ms,
            }),
            None if self.is_linked => ContentSource::Linked,
            None => ContentSource::Requested,
        };
        let response = (StatusCode::OK, &headers, self.length);
        Arc::new(Permission::from_response(response, source, &HeaderMap::new()).0)
    }

    /// Whether this response is neither the content of the record `known` nor a newer version of it.
    pub fn may_be_login_page(&self, policy: &RequestPolicy, known: &Self) -> bool {
        // Servers weaken the entity-tag of content that they compress.
        let is_compressed_copy = self.find_weak_tag().is_some_and(|tag| known.has_tag(tag));
        !(known.is_missing
            || self.is_missing
            || is_compressed_copy
            || self.permission().may_be_content(policy, &known.permission().version))
    }

    /// Whether the response is an HTML page.
    pub fn is_html(&self) -> bool {
        self.permission().version.is_html
    }

    /// Whether both responses have the same entity-tag and commit; `None` if this one has neither.
    pub fn has_version_of(&self, other: &Self) -> Option<bool> {
        let names_version = |(name, _): &&(String, String)| name == "etag" || name == COMMIT_HEADER;
        let mut own = self.headers.iter().filter(names_version).peekable();
        own.peek()?;
        Some(own.all(|header| other.headers.contains(header)))
    }

    fn find_weak_tag(&self) -> Option<&str> {
        self.headers.iter().find(|(name, _)| name == "etag")?.1.strip_prefix("W/")
    }

    fn has_tag(&self, tag: &str) -> bool {
        self.headers.iter().any(|(name, value)| name == "etag" && value == tag)
    }

    /// Whether the record is younger than `period_ms`.
    pub fn is_within(&self, period_ms: u64, now_ms: u64) -> bool {
        now_ms.saturating_sub(self.at_ms) < period_ms
    }

    /// Whether the host behind a redirect still allows the use of its content in an outage.
    pub fn is_within_outage_limit(&self, now_ms: u64) -> bool {
        self.outage_limit_ms.is_none_or(|limit_ms| self.is_within(limit_ms, now_ms))
    }

    /// Whether this record must be written although the cluster already has the record `known`.
    pub fn replaces(&self, known: &Self, renewal_ms: u64) -> bool {
        // The body of an error may contain a request id.
        let is_same = (self.is_missing && known.is_missing)
            || *known == Self { at_ms: known.at_ms, labels: known.labels.clone(), ..self.clone() };
        let renewal_ms =
            self.outage_limit_ms.map_or(renewal_ms, |it| renewal_ms.min(it / RENEWALS_PER_PERIOD));
        self.at_ms > known.at_ms && !(is_same && known.is_within(renewal_ms, self.at_ms))
    }

    /// The record as it is stored; `None` if it is too long.
    pub fn encode(&self) -> Option<Vec<u8>> {
        serde_json::to_vec(self).ok().filter(|bytes| bytes.len() <= RECORD_BYTES_MAX)
    }

    /// Reads a stored record.
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        serde_json::from_slice(bytes).ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::headers_tests::headers;

    fn record(lines: &str, at_ms: u64) -> PublicRecord {
        let source =
            ContentSource::Redirected(RedirectTarget { place: [7; 32], outage_limit_ms: None });
        PublicRecord { at_ms, ..PublicRecord::new(&headers(lines), Some(3), source) }
    }

    #[test]
    fn a_record_keeps_only_what_describes_the_content() {
        let own = record("etag: \"1\" | set-cookie: a=1 | x-account: ann | link: </ann>", 5);
        assert_eq!(own, record("etag: \"1\"", 5));
        assert_eq!(PublicRecord::decode(&own.encode().unwrap()), Some(own));
        assert_eq!(record(&format!("etag: {}", "a".repeat(RECORD_BYTES_MAX)), 5).encode(), None);
    }

    #[test]
    fn record_is_rewritten_if_changed_or_due_for_renewal() {
        let known = record("etag: \"1\"", 100);
        assert!(!record("etag: \"1\"", 109).replaces(&known, 10));
        assert!(record("etag: \"1\"", 110).replaces(&known, 10));
        assert!(record("etag: \"2\"", 101).replaces(&known, 10));
        assert!(!record("etag: \"2\"", 99).replaces(&known, 10), "an older response");
        let brief =
            |at_ms| PublicRecord { outage_limit_ms: Some(50), ..record("etag: \"1\"", at_ms) };
        assert!(brief(105).replaces(&brief(100), 10));
    }

    #[test]
    fn a_redirect_to_a_response_without_a_type_may_lead_to_a_login_page() {
        let policy = RequestPolicy::default();
        let typed = record("etag: \"1\" | content-type: text/csv", 1);
        let untyped = record("etag: \"2\"", 2);
        assert!(untyped.may_be_login_page(&policy, &typed));
        assert!(!untyped.may_be_login_page(&policy, &record("etag: \"1\"", 1)));
        assert!(!typed.may_be_login_page(&policy, &untyped));
    }

    #[test]
    fn a_404_with_another_body_is_not_written_again() {
        let missing = |body: &str, at_ms| {
            let record =
                PublicRecord::with_document(StatusCode::NOT_FOUND, &HeaderMap::new(), body.into());
            record.unwrap().dated(at_ms, false)
        };
        assert!(!missing("request 2", 101).replaces(&missing("request 1", 100), 10));
        assert!(missing("request 2", 110).replaces(&missing("request 1", 100), 10));
        assert!(record("etag: \"1\"", 101).replaces(&missing("request 1", 100), 10));
    }
}
