//! Decides how a stored response may be used now (RFC 9111 section 4, RFC 5861).
//!
//! By default, a client's directives are honoured only if they cost the origin nothing. Otherwise
//! any client could empty the cache. `client_directives = "all"` honours the others too.
//!
//! Invariants: `no-cache` is always validated. Responses with `must-revalidate`, `proxy-revalidate`
//! or, by default, `s-maxage` are never served stale, even if the origin is unreachable. Responses are
//! served stale only within `stale-while-revalidate` or `stale-if-error`, and must once have been
//! fresh, except as [`is_for_outages`] allows. Fences take precedence and are handled elsewhere.

use http::{HeaderMap, StatusCode};
use shoal_proto::{Freshness, ObjectHead};

use super::conditional::{Preconditions, preconditions};
use super::directives::{RequestDirectives, ResponseDirectives};
use crate::config::rules::CachingRules;
use crate::message::resume::is_transient;

/// How to use a stored response for a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OnHit {
    /// Serve the fresh response.
    Serve,
    /// Serve it stale, and validate it in the background (RFC 5861 section 3).
    ServeAndRefresh,
    /// Serve it stale, since the client accepts that (RFC 9111 section 5.2.1.2).
    ServeStale,
    /// Validate it before serving it.
    Validate,
}

/// How a request to the origin failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OriginFailure {
    /// No response, or an interrupted one.
    Unreachable,
    /// A response with this status code.
    Status(u16),
}

/// Decides how to use a stored response that [`accepts`] has approved. `client` contains only the
/// directives that the site honours.
pub fn on_hit(stored: &Freshness, client: &RequestDirectives, now_ms: u64) -> OnHit {
    if stored.is_fresh(now_ms) {
        return OnHit::Serve;
    }
    // RFC 9111 section 4.2.4.
    if stored.never_stale || !is_ever_fresh(stored) {
        return OnHit::Validate;
    }
    let staleness_ms = staleness_ms(stored, now_ms);
    if staleness_ms < stored.stale_while_revalidate_ms {
        return OnHit::ServeAndRefresh;
    }
    match client.max_stale {
        Some(seconds) if staleness_ms <= seconds.saturating_mul(1_000) => OnHit::ServeStale,
        _ => OnHit::Validate,
    }
}

/// Whether a response is fresh for any time at all. Otherwise it must be validated for each request
/// with that request's own headers, since the origin may respond differently to each user.
pub fn is_ever_fresh(stored: &Freshness) -> bool {
    !stored.validate_always && stored.lifetime_ms > 0
}

/// Whether a response that was fetched for one request may also answer another one. `waited` means
/// that the other request arrived before the response; then any lifetime is enough, since the
/// origin would not have given that request a newer response.
pub fn may_answer_other_request(head: &ObjectHead, waited: bool, now_ms: u64) -> bool {
    head.freshness.is_fresh(now_ms) || (waited && is_ever_fresh(&head.freshness))
}

/// Whether the client refuses all stored responses (RFC 9111 sections 5.2.1.4 and 5.2.1.5). Its
/// request goes to the origin, and the response is not stored.
pub fn wants_origin(client: &RequestDirectives) -> bool {
    client.no_cache || client.no_store
}

/// Whether a stored response may answer a client with these directives and conditions. If the
/// client wants a younger response or, by `If-Match`, another version, its request goes to the
/// origin (RFC 9111 section 4.3.2).
pub fn is_accepted(
    stored: &ObjectHead,
    client: &RequestDirectives,
    conditions: &HeaderMap,
    now_ms: u64,
) -> bool {
    accepts(&stored.freshness, client, now_ms)
        && preconditions(conditions, stored) != Preconditions::Failed
}

/// Whether the client accepts the age of a stored response (RFC 9111 sections 5.2.1.1 and 5.2.1.3).
pub fn accepts(stored: &Freshness, client: &RequestDirectives, now_ms: u64) -> bool {
    let age_ms = stored.age_ms(now_ms);
    let left_s = stored.lifetime_ms.saturating_sub(age_ms) / 1_000;
    let young = |max: u64| age_ms <= max.saturating_mul(1_000);
    client.max_age.is_none_or(young) && client.min_fresh.is_none_or(|min| left_s >= min)
}

/// How long ago a response became stale, in milliseconds.
fn staleness_ms(stored: &Freshness, now_ms: u64) -> u64 {
    stored.age_ms(now_ms).saturating_sub(stored.lifetime_ms)
}

/// Whether a stored response may be served although its validation failed: only within
/// `stale-if-error` (RFC 5861 section 4), if the origin is unreachable or reports a temporary
/// failure.
pub fn may_serve_stale_on_error(stored: &Freshness, failure: OriginFailure, now_ms: u64) -> bool {
    let is_temporary = match failure {
        OriginFailure::Unreachable => true,
        OriginFailure::Status(status) => StatusCode::from_u16(status).is_ok_and(is_transient),
    };
    is_temporary && is_ever_fresh(stored) && is_within_error_window(stored, now_ms)
}

/// Whether `stale-if-error` has not ended, and no directive forbids stale responses.
pub fn is_within_error_window(stored: &Freshness, now_ms: u64) -> bool {
    !stored.never_stale && staleness_ms(stored, now_ms) < stored.stale_if_error_ms
}

/// Whether `stale-if-error` applies to a response that is never fresh. Only a guest's request stores
/// such a response, and the origin must have marked it as `public`.
pub fn is_for_outages(headers: &HeaderMap, rules: &CachingRules) -> bool {
    ResponseDirectives::stated(headers, rules).allows_authorized
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use shoal_proto::{Header, Labels, ObjectKey};

    use super::*;

    const START_MS: u64 = 1_000_000;

    fn stored() -> Freshness {
        Freshness { response_time_ms: START_MS, lifetime_ms: 10_000, ..Freshness::default() }
    }

    fn after(stored: &Freshness, passed_ms: u64) -> OnHit {
        on_hit(stored, &RequestDirectives::default(), START_MS + passed_ms)
    }

    #[test]
    fn a_response_is_served_while_fresh_and_not_a_millisecond_longer() {
        assert_eq!(after(&stored(), 9_999), OnHit::Serve);
        assert_eq!(after(&stored(), 10_000), OnHit::Validate);
        let aged = Freshness { initial_age_ms: 4_000, ..stored() };
        assert_eq!(after(&aged, 5_999), OnHit::Serve);
        assert_eq!(after(&aged, 6_000), OnHit::Validate);
        assert_eq!(after(&Freshness { lifetime_ms: 0, ..stored() }, 0), OnHit::Validate);
        assert_eq!(after(&Freshness { validate_always: true, ..stored() }, 0), OnHit::Validate);
    }

    #[test]
    fn stale_while_revalidate_ends_with_its_window() {
        let windowed = Freshness { stale_while_revalidate_ms: 5_000, ..stored() };
        assert_eq!(after(&windowed, 9_999), OnHit::Serve);
        assert_eq!(after(&windowed, 10_000), OnHit::ServeAndRefresh);
        assert_eq!(after(&windowed, 14_999), OnHit::ServeAndRefresh);
        assert_eq!(after(&windowed, 15_000), OnHit::Validate);
        let strict = Freshness { never_stale: true, ..windowed };
        assert_eq!(after(&strict, 10_000), OnHit::Validate);
    }

    #[test]
    fn unreachable_origin_allows_stale_only_within_stale_if_error() {
        let allows = |stored: &Freshness, passed_ms| {
            may_serve_stale_on_error(stored, OriginFailure::Unreachable, START_MS + passed_ms)
        };
        assert!(!allows(&stored(), 10_000), "no window was stated");
        let windowed = Freshness { stale_if_error_ms: 5_000, ..stored() };
        assert!(allows(&windowed, 14_999));
        assert!(!allows(&windowed, 15_000));
        assert!(!allows(&Freshness { never_stale: true, ..windowed }, 10_000));
        assert!(!allows(&Freshness { validate_always: true, ..windowed }, 10_000));
        assert!(!allows(&Freshness { lifetime_ms: 0, ..windowed }, 0), "never fresh");
    }

    #[test]
    fn response_that_was_never_fresh_is_never_served_stale() {
        for never in [
            Freshness { lifetime_ms: 0, ..stored() },
            Freshness { validate_always: true, ..stored() },
        ] {
            let windowed = Freshness { stale_while_revalidate_ms: 5_000, ..never };
            assert_eq!(after(&windowed, 1), OnHit::Validate);
            let patient = RequestDirectives { max_stale: Some(60), ..Default::default() };
            assert_eq!(on_hit(&windowed, &patient, START_MS + 1), OnHit::Validate);
        }
    }

    #[test]
    fn only_a_fresh_response_answers_others() {
        let head = |freshness, age: Option<&'static str>| ObjectHead {
            key: ObjectKey::new([1; 32]),
            site: "a".into(),
            status: 200,
            headers: age
                .map(|age| Header { name: "age".into(), value: Bytes::from_static(age.as_bytes()) })
                .into_iter()
                .collect(),
            length: None,
            chunk_size: shoal_proto::limits::CHUNK_BYTES_MIN,
            freshness,
            fence_position: 0,
            labels: Labels::default(),
        };
        let fresh = head(stored(), None);
        assert!(may_answer_other_request(&fresh, false, START_MS + 9_999));
        assert!(!may_answer_other_request(&fresh, false, START_MS + 10_000), "it has become stale");
        for never in [
            Freshness { lifetime_ms: 0, ..stored() },
            Freshness { validate_always: true, ..stored() },
        ] {
            assert!(!may_answer_other_request(&head(never, None), true, START_MS));
        }
        // The origin needed 20 s for a response that is fresh for 10 s.
        let slow = Freshness { initial_age_ms: 20_000, ..stored() };
        assert!(may_answer_other_request(&head(slow, None), true, START_MS));
        assert!(!may_answer_other_request(&head(slow, None), false, START_MS));
        assert!(
            may_answer_other_request(&head(slow, Some("10")), true, START_MS),
            "old on arrival"
        );
    }

    #[test]
    fn a_server_error_needs_stale_if_error() {
        let windowed = Freshness { stale_if_error_ms: 5_000, ..stored() };
        let failures =
            [408, 425, 429, 500, 501, 502, 503, 504, 520, 530].map(|status| (status, true));
        for (status, expected) in failures.into_iter().chain([(403, false), (404, false)]) {
            let failure = OriginFailure::Status(status);
            assert_eq!(may_serve_stale_on_error(&windowed, failure, START_MS + 12_000), expected);
            assert!(!may_serve_stale_on_error(&windowed, failure, START_MS + 15_000));
            assert!(!may_serve_stale_on_error(&stored(), failure, START_MS + 10_000));
            let strict = Freshness { never_stale: true, ..windowed };
            assert!(!may_serve_stale_on_error(&strict, failure, START_MS + 12_000));
        }
    }

    #[test]
    fn clients_may_want_younger_responses() {
        let accepted = |client: RequestDirectives| accepts(&stored(), &client, START_MS + 4_000);
        let none = RequestDirectives::default();
        assert!(accepted(none));
        assert!(!accepted(RequestDirectives { max_age: Some(0), ..none }));
        assert!(!accepted(RequestDirectives { max_age: Some(3), ..none }));
        assert!(accepted(RequestDirectives { max_age: Some(4), ..none }));
        assert!(accepted(RequestDirectives { min_fresh: Some(6), ..none }));
        assert!(!accepted(RequestDirectives { min_fresh: Some(7), ..none }));
        assert!(wants_origin(&RequestDirectives { no_cache: true, ..none }));
        assert!(wants_origin(&RequestDirectives { no_store: true, ..none }));
        assert!(!wants_origin(&none));
    }

    #[test]
    fn max_stale_applies_unless_the_origin_forbids_it() {
        let decide = |stored: &Freshness, seconds, passed_ms| {
            let client = RequestDirectives { max_stale: Some(seconds), ..Default::default() };
            on_hit(stored, &client, START_MS + passed_ms)
        };
        assert_eq!(decide(&stored(), 5, 9_999), OnHit::Serve);
        assert_eq!(decide(&stored(), 5, 15_000), OnHit::ServeStale);
        assert_eq!(decide(&stored(), 5, 15_001), OnHit::Validate);
        assert_eq!(decide(&stored(), u64::MAX, u64::MAX / 2), OnHit::ServeStale);
        let strict = Freshness { never_stale: true, ..stored() };
        assert_eq!(decide(&strict, 5, 11_000), OnHit::Validate);
        let validated = Freshness { validate_always: true, ..stored() };
        assert_eq!(decide(&validated, 5, 0), OnHit::Validate);
    }

    #[test]
    fn extremes_saturate() {
        let forever = Freshness { lifetime_ms: u64::MAX, ..stored() };
        assert_eq!(on_hit(&forever, &RequestDirectives::default(), u64::MAX - 1), OnHit::Serve);
        let old = Freshness { initial_age_ms: u64::MAX, ..stored() };
        assert_eq!(after(&old, 1), OnHit::Validate);
        let windowed = Freshness { stale_if_error_ms: u64::MAX, ..old };
        assert!(!may_serve_stale_on_error(&old, OriginFailure::Unreachable, u64::MAX));
        assert!(may_serve_stale_on_error(&windowed, OriginFailure::Unreachable, u64::MAX - 1));
    }
}
