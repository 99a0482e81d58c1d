//! PURE. A site's limits for requests to its origin, and the responses that pause an upstream.
//!
//! Invariant: a response that may concern only one client never pauses an upstream. This module does not
//! know how a budget is divided among nodes.

use http::header::RETRY_AFTER;
use http::{HeaderMap, StatusCode};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::amounts;
use super::errors::InvalidSetting;
use crate::message::date;

/// Default of `node_requests`.
pub const NODE_REQUESTS_DEFAULT: u64 = 512;
/// Default of `wait_ms`.
const WAIT_MS_DEFAULT: u64 = 10_000;
/// Default of `max_pause_s`.
const PAUSE_S_DEFAULT: u64 = 30;

/// The table `budget` of a site. Unset keys are not serialised.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize, JsonSchema, Serialize)]
#[serde(default, deny_unknown_fields)]
pub struct BudgetConfig {
    /// Requests at a time. A request counts until its body has been read; an event stream
    /// (`text/event-stream`) counts only until its headers arrive.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub concurrent_requests: Option<u64>,
    /// Requests per second, without a unit. An idle node may send a burst of one request plus a
    /// tenth of its rate.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub requests_per_s: Option<u64>,
    /// Bytes of response bodies per second, at least 64 KiB.
    #[serde(skip_serializing_if = "Option::is_none", deserialize_with = "amounts::bytes")]
    pub bytes_per_s: Option<u64>,
    /// How long a client's request waits for the budget.
    #[serde(skip_serializing_if = "Option::is_none", deserialize_with = "amounts::millis")]
    #[schemars(extend("default" = WAIT_MS_DEFAULT))]
    pub wait_ms: Option<u64>,
    /// Longest pause after a `Retry-After`, up to 600; 0 turns pauses off. Set it alone to get
    /// pauses without other limits.
    #[serde(skip_serializing_if = "Option::is_none", deserialize_with = "amounts::seconds")]
    #[schemars(extend("default" = PAUSE_S_DEFAULT))]
    pub max_pause_s: Option<u64>,
    /// Requests of each node that wait for response headers. Streams and downloads do not count once
    /// they have begun. It applies to every site; further requests wait up to
    /// `first_byte_timeout_ms`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(extend("default" = NODE_REQUESTS_DEFAULT))]
    pub node_requests: Option<u64>,
}

impl BudgetConfig {
    /// Whether no key is set. Such a table is not serialised, so that older members can read the site.
    pub fn is_unset(&self) -> bool {
        *self == Self::default()
    }

    /// Whether the nodes have to coordinate their requests.
    pub fn is_cluster_wide(&self) -> bool {
        self.concurrent_requests.or(self.requests_per_s).or(self.bytes_per_s).is_some()
            || self.max_pause_s.is_some_and(|seconds| seconds > 0)
    }

    /// Whether some limit is lower than that of `other`.
    pub(crate) fn is_stricter_than(&self, other: &Self) -> bool {
        let list_limits = |it: &Self| {
            [it.concurrent_requests, it.requests_per_s, it.bytes_per_s, Some(it.node_limit())]
                .map(|limit| limit.unwrap_or(u64::MAX))
        };
        list_limits(self).into_iter().zip(list_limits(other)).any(|(own, other)| own < other)
    }

    /// A path rule's table, with the limits of its `site` that it does not set. An empty table lifts them all.
    pub(crate) fn keep_limits_of(self, site: &Self) -> Self {
        if self.is_unset() {
            return self;
        }
        Self {
            concurrent_requests: self.concurrent_requests.or(site.concurrent_requests),
            requests_per_s: self.requests_per_s.or(site.requests_per_s),
            bytes_per_s: self.bytes_per_s.or(site.bytes_per_s),
            wait_ms: self.wait_ms,
            max_pause_s: self.max_pause_s.or(site.max_pause_s.filter(|seconds| *seconds > 0)),
            node_requests: (self.node_requests)
                .or(site.node_requests.filter(|count| *count < NODE_REQUESTS_DEFAULT)),
        }
    }

    /// `wait_ms`, or its default.
    pub fn wait_limit_ms(&self) -> u64 {
        self.wait_ms.unwrap_or(WAIT_MS_DEFAULT)
    }

    /// `node_requests`, or its default.
    pub fn node_limit(&self) -> u64 {
        self.node_requests.unwrap_or(NODE_REQUESTS_DEFAULT)
    }

    /// Checks the ranges of all keys.
    pub(crate) fn check(&self) -> Result<(), InvalidSetting> {
        let keys = [
            (self.concurrent_requests, 1..=1_000_000, "write concurrent_requests as 1 to 1000000"),
            (self.requests_per_s, 1..=1_000_000, "write requests_per_s as 1 to 1000000"),
            (self.bytes_per_s, 1 << 16..=1 << 40, "write bytes_per_s as 64KiB to 1024GiB"),
            (self.wait_ms, 100..=600_000, "write wait_ms as 100 to 600000 milliseconds"),
            (self.max_pause_s, 0..=600, "write max_pause_s as 0 to 600 seconds"),
            (self.node_requests, 1..=16_384, "write node_requests as 1 to 16384"),
        ];
        for (value, range, remedy) in keys {
            if let Some(value) = value.filter(|value| !range.contains(value)) {
                return Err((value.to_string(), remedy));
            }
        }
        let local_wait_ms = if self.is_cluster_wide() { None } else { self.wait_ms };
        match local_wait_ms {
            Some(wait_ms) => Err((
                wait_ms.to_string(),
                "wait_ms needs concurrent_requests, requests_per_s, bytes_per_s or max_pause_s",
            )),
            None => Ok(()),
        }
    }

    /// How long a response pauses its upstream, in milliseconds. Only for requests that pass
    /// [`crate::upstream::throttling::is_anonymous_read`].
    pub fn pause_ms(&self, status: StatusCode, headers: &HeaderMap, now_ms: u64) -> Option<u64> {
        if !matches!(status, StatusCode::TOO_MANY_REQUESTS | StatusCode::SERVICE_UNAVAILABLE) {
            return None;
        }
        let value = headers.get(RETRY_AFTER)?.to_str().ok()?.trim();
        let requested_ms = if !value.is_empty() && value.bytes().all(|b| b.is_ascii_digit()) {
            value.parse().unwrap_or(u64::MAX).saturating_mul(1_000)
        } else {
            date::parse(value.as_bytes())?.saturating_sub(now_ms)
        };
        let longest_ms = self.max_pause_s.unwrap_or(PAUSE_S_DEFAULT).saturating_mul(1_000);
        Some(requested_ms.min(longest_ms)).filter(|pause_ms| *pause_ms > 0)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::config::site_config::SiteConfig;

    #[test]
    fn a_pause_needs_a_valid_retry_after_and_is_bounded() {
        let pause_ms = |status: u16, value: &str| {
            let headers = HeaderMap::from_iter([(RETRY_AFTER, value.parse().unwrap())]);
            BudgetConfig::default().pause_ms(status.try_into().unwrap(), &headers, 1_000)
        };
        assert_eq!(pause_ms(429, "2"), Some(2_000));
        assert_eq!(pause_ms(503, "99999999999999999999999"), Some(30_000));
        assert_eq!(pause_ms(503, &date::format(6_000)), Some(5_000));
        for (status, value) in [(500, "2"), (301, "2"), (429, "0"), (429, "-1"), (429, "")] {
            assert_eq!(pause_ms(status, value), None, "{status} {value:?}");
        }
    }

    #[test]
    fn a_site_without_a_budget_is_serialised_without_the_key() {
        let site = json!({ "name": "a", "hosts": ["a"], "origin": "http://a" });
        let mut site: SiteConfig = serde_json::from_value(site).unwrap();
        assert!(serde_json::to_value(&site).unwrap().get("budget").is_none());
        site.budget = serde_json::from_value(json!({ "bytes_per_s": "1MiB" })).unwrap();
        let written = serde_json::to_value(&site).unwrap();
        assert_eq!(written["budget"], json!({ "bytes_per_s": 1_048_576 }));
    }

    #[test]
    fn limits_that_cannot_work_are_refused() {
        for table in [json!({ "concurrent_requests": 0 }), json!({ "wait_ms": "1s" })] {
            assert!(serde_json::from_value::<BudgetConfig>(table).unwrap().check().is_err());
        }
    }
}
