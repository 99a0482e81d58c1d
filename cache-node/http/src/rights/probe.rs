//! PURE. Plans the probe that checks a client's permission at the origin: a cheap version of the
//! client's own request.
//!
//! Invariants: a probe has the client's URL and credentials. It has the client's method, unless the
//! upstream is known to authorise `HEAD` like `GET`. It keeps everything that a signature covers.

use std::ops::Range;

use http::header::{HeaderValue, IF_NONE_MATCH, RANGE};
use http::{HeaderMap, Method, StatusCode};
use shoal_proto::ObjectHead;

use super::PermissionBasis;
use super::headers::needs_own_headers;
use crate::message::hop;
use crate::message::resume::{is_transient, strong_tag};
use crate::rewrite::follow::LINKED_ETAG;
use crate::upstream::{AllowedConditions, ProbeMethod, RequestPolicy};

/// A request that checks a client's permission.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AuthProbe {
    /// Its method.
    pub method: Method,
    /// Its conditions and range.
    pub conditions: HeaderMap,
    /// It is the client's request, unchanged.
    pub is_unchanged: bool,
    /// The client's request has the same method, and no conditions.
    is_for_whole: bool,
    /// The probe has the client's method, and no signature that its changes could invalidate.
    is_refused_alike: bool,
}

/// What the status of the final response means for a client's permission.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ProbeResult {
    /// The client may read the version that the response identifies.
    Allowed,
    /// The client may not read the content, or it does not exist. Every redirect counts as a
    /// refusal.
    Refused,
    /// The origin cannot decide now.
    Unavailable,
}

impl ProbeResult {
    /// Interprets a status.
    pub fn from_status(status: StatusCode) -> Self {
        match status.as_u16() {
            // An empty body has no first byte. Its 416 identifies no version, and so grants no
            // access.
            200 | 206 | 304 | 416 => Self::Allowed,
            _ if is_transient(status) => Self::Unavailable,
            _ => Self::Refused,
        }
    }
}

/// Whether a request may reuse another request's probe for the same identity, and on which basis;
/// `None` if it needs its own probe. `probe` spans the time from the probe's request to its
/// response. `may_precede` allows a probe that was already running when the request `arrived`.
pub fn shared_basis<T: Ord>(
    probe: &Range<T>,
    arrived: &T,
    may_precede: bool,
) -> Option<PermissionBasis> {
    if probe.start >= *arrived {
        return Some(PermissionBasis::Current);
    }
    (may_precede && probe.end >= *arrived).then_some(PermissionBasis::Remembered)
}

impl AuthProbe {
    /// The probes for a client's request, to be sent in this order until one is not refused. `stored` is
    /// what this node has under the request's key.
    pub fn plan(
        policy: &RequestPolicy,
        method: &Method,
        target: &str,
        conditions: &HeaderMap,
        stored: Option<&ObjectHead>,
    ) -> Vec<Self> {
        let probe = |own: Method, headers: HeaderMap| Self {
            is_unchanged: own == *method && headers == *conditions,
            is_for_whole: own == *method && conditions.is_empty(),
            is_refused_alike: own == *method && !policy.is_signed,
            method: own,
            conditions: headers,
        };
        if *method == Method::HEAD
            || matches!(policy.conditions, AllowedConditions::Fixed | AllowedConditions::Slice)
        {
            return vec![probe(method.clone(), conditions.clone())];
        }
        // This keeps `Content-Length: 0`, which some signatures cover.
        let mut cheap = conditions.clone();
        if policy.conditions == AllowedConditions::Free {
            hop::conditional().for_each(|name| drop(cheap.remove(name)));
        }
        cheap.entry(RANGE).or_insert(HeaderValue::from_static("bytes=0-0"));
        if let Some(tag) = stored.and_then(|stored| validator(policy, target, stored)) {
            cheap.entry(IF_NONE_MATCH).or_insert(tag);
        }
        let head = probe(Method::HEAD, HeaderMap::new());
        let range = probe(Method::GET, cheap);
        match policy.probe {
            ProbeMethod::Range => vec![range],
            ProbeMethod::Head => vec![head],
            ProbeMethod::HeadThenRange => vec![head, range],
        }
    }

    /// Whether a response with this status is also what the origin would answer to the client's request.
    pub fn answers_client(&self, status: StatusCode, headers: &HeaderMap) -> bool {
        match status.as_u16() {
            _ if self.is_unchanged => true,
            // After a redirect that identifies the content, a probe continues as `HEAD`.
            _ if headers.contains_key(LINKED_ETAG) => false,
            // The origin ignores ranges.
            200 => self.is_for_whole,
            301..=303 | 307 | 308 | 401 | 403 | 404 | 410 | 429 | 502..=504 => {
                self.is_refused_alike
            }
            _ => false,
        }
    }
}

/// The entity-tag by which a `304` can confirm a stored response to another client.
pub fn validator(policy: &RequestPolicy, target: &str, stored: &ObjectHead) -> Option<HeaderValue> {
    let tag = strong_tag(stored)?;
    // A registry confirms the digest in a URL without checking that the repository has it.
    let opaque = tag.to_str().ok()?.trim_matches('"');
    let digits = opaque.strip_prefix("sha256:");
    let is_in_url = digits.is_some_and(|digits| target.contains(digits));
    // A redirect that names the entity-tag would satisfy the condition, but it is not a final
    // response.
    let is_linked = stored.header(LINKED_ETAG.as_str()).is_some();
    let proves = !is_in_url && !is_linked && policy.shared_digest.is_none();
    (proves && !needs_own_headers(policy, stored)).then_some(tag)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::headers_tests::{headers, stored};

    fn plan(
        policy: &RequestPolicy,
        method: &str,
        client: &str,
        tag: &[(&str, &str)],
    ) -> Vec<AuthProbe> {
        AuthProbe::plan(
            policy,
            &method.parse().unwrap(),
            "/v2/a/manifests/sha256:abc",
            &headers(client),
            Some(&stored(tag)),
        )
    }

    #[test]
    fn probes_are_cheap_and_keep_method_and_signature() {
        let free = RequestPolicy::default();
        let signed = RequestPolicy {
            conditions: AllowedConditions::Signed,
            is_signed: true,
            ..free.clone()
        };
        let fixed = RequestPolicy { conditions: AllowedConditions::Fixed, ..signed.clone() };
        let head = RequestPolicy { probe: ProbeMethod::Head, ..free.clone() };
        let one = &[("etag", "\"1\"")][..];
        let first_byte = "range: bytes=0-0";
        let named = &[("etag", "\"1\""), ("content-disposition", "inline")][..];
        let own = "range: bytes=5-9 | if-match: \"1\" | if-none-match: \"2\"";
        for (policy, method, client, stored, expected, lines) in [
            (&free, "GET", "range: bytes=5-9", &[][..], "GET", first_byte),
            (&free, "GET", "", one, "GET", "range: bytes=0-0 | if-none-match: \"1\""),
            (&free, "GET", "", &[("etag", "W/\"1\"")], "GET", first_byte),
            (&free, "GET", "", &[("etag", "\"sha256:abc\"")], "GET", first_byte),
            (&free, "GET", "", named, "GET", first_byte),
            (&free, "HEAD", "", one, "HEAD", ""),
            (&head, "GET", "range: bytes=5-9", one, "HEAD", ""),
            (&signed, "GET", "range: bytes=5-9", &[], "GET", "range: bytes=5-9"),
            (&signed, "GET", own, one, "GET", own),
            (&fixed, "GET", "", one, "GET", ""),
        ] {
            let [probe] = &plan(policy, method, client, stored)[..] else { panic!("{client}") };
            let found = (probe.method.as_str(), &probe.conditions);
            assert_eq!(found, (expected, &headers(lines)), "{method} {client} {stored:?}");
        }
    }

    #[test]
    fn probe_response_is_forwarded_only_if_it_fits_the_clients_request() {
        let statuses = |policy: &RequestPolicy, client: &str| {
            let probe = plan(policy, "GET", client, &[]).remove(0);
            let all = [200, 206, 302, 304, 400, 401, 412, 416].into_iter();
            all.filter(|code| {
                probe.answers_client(StatusCode::from_u16(*code).unwrap(), &HeaderMap::new())
            })
            .collect::<Vec<_>>()
        };
        let free = RequestPolicy::default();
        assert_eq!(statuses(&free, ""), [200, 302, 401]);
        assert_eq!(statuses(&free, "if-match: \"1\""), [302, 401]);
        assert!(statuses(&RequestPolicy { probe: ProbeMethod::Head, ..free }, "").is_empty());
    }

    #[test]
    fn only_a_final_success_allows() {
        for (statuses, expected) in [
            (&[200, 206, 304, 416][..], ProbeResult::Allowed),
            (&[204, 301, 302, 307, 400, 401, 403, 404, 405, 410, 451], ProbeResult::Refused),
            (&[408, 429, 500, 502, 503, 504], ProbeResult::Unavailable),
        ] {
            for status in statuses {
                let found = ProbeResult::from_status(StatusCode::from_u16(*status).unwrap());
                assert_eq!(found, expected, "{status}");
            }
        }
    }
}
