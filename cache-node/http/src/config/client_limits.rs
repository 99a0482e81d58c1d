//! PURE. A site's limits for each client, and the arithmetic of their token buckets.
//!
//! A bucket is one number: the time at which it is full again. This module does not store buckets.

use std::net::{IpAddr, Ipv6Addr};

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::amounts;
use super::client_features::{IpRange, read_ranges};
use super::errors::InvalidKey;

/// Default of `burst_s`.
const BURST_S_DEFAULT: u64 = 10;
const NANOS_PER_S: u64 = 1_000_000_000;
/// The bits of an IPv6 address that identify a client, which can choose the others freely.
const IPV6_CLIENT_MASK: u128 = u128::MAX << 64;

/// The table `client_limits` of a site. Unset keys are not serialised.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, JsonSchema, Serialize)]
#[serde(default, deny_unknown_fields)]
pub struct ClientLimitsConfig {
    /// Requests per second, without a unit.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub requests_per_s: Option<u64>,
    /// Requests per minute, instead of `requests_per_s`. A client may use them all at once, unless
    /// `burst_s` is set.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub requests_per_min: Option<u64>,
    /// Requests per second that need the origin, without a unit.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub misses_per_s: Option<u64>,
    /// How many seconds of each rate a client may use at once, up to 3600.
    #[serde(skip_serializing_if = "Option::is_none", deserialize_with = "amounts::seconds")]
    #[schemars(extend("default" = BURST_S_DEFAULT))]
    pub burst_s: Option<u64>,
    /// Count requests over a limit in `shoal_site_limited_total`, but serve them.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    #[schemars(extend("default" = false))]
    pub count_only: bool,
    /// Address ranges without limits.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub exempt: Vec<String>,
}

/// The validated form of [`ClientLimitsConfig`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ClientLimitRules {
    /// The limit for all requests.
    pub requests: Option<TokenRate>,
    /// The limit for requests that need the origin.
    pub misses: Option<TokenRate>,
    /// Requests over a limit are counted, but served.
    pub count_only: bool,
    /// A hash of the paths of the rule with these limits. Each such rule has its own buckets.
    pub rule: Option<blake3::Hash>,
    requests_exempt: Vec<IpRange>,
    misses_exempt: Vec<IpRange>,
}

impl ClientLimitRules {
    /// The longest time per request that these limits enforce, in nanoseconds.
    pub(crate) fn strictness(&self) -> u64 {
        if self.count_only {
            return 0;
        }
        let rates = self.requests.iter().chain(&self.misses);
        rates.map(|rate| rate.token_ns).max().unwrap_or(0)
    }

    /// Adds to a path rule's limits those of its `site` that it does not set. A rule without any rate
    /// lifts them all.
    pub(crate) fn keep_limits_of(&mut self, site: &Self) {
        match (self.requests, self.misses) {
            _ if site.count_only => {}
            (None, Some(_)) => {
                self.requests = site.requests;
                self.requests_exempt.extend(&site.requests_exempt);
            }
            (Some(_), None) => {
                self.misses = site.misses;
                self.misses_exempt.extend(&site.misses_exempt);
            }
            (None, None) | (Some(_), Some(_)) => {}
        }
    }

    /// The address under which a client's requests or misses are counted; `None` if it is exempt.
    pub fn counted_address(&self, client: IpAddr, is_miss: bool) -> Option<IpAddr> {
        let exempt = if is_miss { &self.misses_exempt } else { &self.requests_exempt };
        if exempt.iter().any(|range| range.contains(client)) {
            return None;
        }
        Some(match client.to_canonical() {
            IpAddr::V6(address) => Ipv6Addr::from_bits(address.to_bits() & IPV6_CLIENT_MASK).into(),
            address @ IpAddr::V4(_) => address,
        })
    }
}

/// The rate and size of a token bucket. Times are nanoseconds of a monotonic clock.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TokenRate {
    token_ns: u64,
    burst_ns: u64,
}

impl TokenRate {
    /// The time after which an empty bucket has a token again, in seconds.
    pub fn retry_after_s(self) -> u64 {
        self.token_ns.div_ceil(NANOS_PER_S)
    }

    /// Takes a token from a bucket that is full at `full_ns`. Returns the new time at which it is
    /// full, or `None` if it is empty.
    pub fn take_token(self, full_ns: u64, now_ns: u64) -> Option<u64> {
        let next_ns = full_ns.max(now_ns).saturating_add(self.token_ns);
        (next_ns - now_ns <= self.burst_ns).then_some(next_ns)
    }

    /// Returns a token to a bucket.
    pub fn return_token(self, full_ns: u64) -> u64 {
        full_ns.saturating_sub(self.token_ns)
    }

    /// Limits a bucket's debt to this rate's burst, which may have been longer when it was used.
    pub fn cap_debt(self, full_ns: u64, now_ns: u64) -> u64 {
        full_ns.min(now_ns.saturating_add(self.burst_ns))
    }
}

pub(crate) fn read_client_limits(
    config: &ClientLimitsConfig,
) -> Result<ClientLimitRules, InvalidKey> {
    for (field, value, range, remedy) in [
        (
            "client_limits.requests_per_s",
            config.requests_per_s,
            1..=1_000_000,
            "write 1 to 1000000",
        ),
        ("client_limits.misses_per_s", config.misses_per_s, 1..=1_000_000, "write 1 to 1000000"),
        (
            "client_limits.requests_per_min",
            config.requests_per_min,
            1..=1_000_000,
            "write 1 to 1000000",
        ),
        ("client_limits.burst_s", config.burst_s, 1..=3_600, "write 1 to 3600 seconds"),
    ] {
        if let Some(value) = value.filter(|value| !range.contains(value)) {
            return Err((field, (value.to_string(), remedy)));
        }
    }
    if let Some(per_min) = config.requests_per_min
        && config.requests_per_s.is_some()
    {
        let remedy = "remove either requests_per_min or requests_per_s";
        return Err(("client_limits.requests_per_min", (per_min.to_string(), remedy)));
    }
    let has_rate =
        config.requests_per_s.or(config.requests_per_min).or(config.misses_per_s).is_some();
    if !has_rate && *config != ClientLimitsConfig::default() {
        let remedy = "write it or misses_per_s, or nothing is limited";
        return Err(("client_limits.requests_per_s", ("missing".to_owned(), remedy)));
    }
    let to_rate = |count: Option<u64>, period_s: u64| {
        let token_ns = period_s * NANOS_PER_S / count?;
        let burst_s = config.burst_s.unwrap_or(BURST_S_DEFAULT.max(period_s));
        Some(TokenRate { token_ns, burst_ns: token_ns.max(burst_s * NANOS_PER_S) })
    };
    let exempt = read_ranges(&config.exempt).map_err(|error| ("client_limits.exempt", error))?;
    Ok(ClientLimitRules {
        requests: to_rate(config.requests_per_s, 1).or(to_rate(config.requests_per_min, 60)),
        misses: to_rate(config.misses_per_s, 1),
        count_only: config.count_only,
        rule: None,
        requests_exempt: exempt.clone(),
        misses_exempt: exempt,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(text: &str) -> Result<ClientLimitRules, InvalidKey> {
        read_client_limits(&toml::from_str(text).unwrap())
    }

    /// Takes all tokens, and returns their number.
    fn drain(rate: TokenRate, full_ns: &mut u64, now_ms: u64) -> usize {
        let take = || rate.take_token(*full_ns, now_ms * 1_000_000).map(|next| *full_ns = next);
        std::iter::from_fn(take).take(1_000).count()
    }

    #[test]
    fn a_bucket_allows_its_burst_and_then_its_rate() {
        let rate = read("requests_per_s = 3\nburst_s = \"4s\"").unwrap().requests.unwrap();
        let mut full_ns = 0;
        for (now_ms, tokens) in [(0, 12), (300, 0), (334, 1), (1_334, 3), (900_000, 12)] {
            assert_eq!(drain(rate, &mut full_ns, now_ms), tokens, "at {now_ms} ms");
        }
        full_ns = rate.return_token(full_ns);
        assert_eq!(drain(rate, &mut full_ns, 900_000), 1);
        full_ns = rate.cap_debt(u64::MAX, 0);
        assert_eq!(drain(rate, &mut full_ns, 1_000), 3, "after burst_s was shortened");
    }

    #[test]
    fn clients_are_counted_by_address_or_ipv6_network() {
        let rules = read("misses_per_s = 1\nexempt = [\"10.0.0.0/8\", \"2001:db8::9\"]").unwrap();
        for (client, counted) in [
            ("192.0.2.7", "192.0.2.7"),
            ("::ffff:192.0.2.7", "192.0.2.7"),
            ("2001:db8:0:1:a:b:c:d", "2001:db8:0:1::"),
            ("2001:db8::8", "2001:db8::"),
            ("2001:db8::9", "exempt"),
            ("::ffff:10.1.2.3", "exempt"),
        ] {
            assert_eq!(rules.counted_address(client.parse().unwrap(), false), counted.parse().ok());
        }
    }

    #[test]
    fn limits_that_cannot_work_are_refused() {
        for text in [
            "requests_per_s = 0",
            "misses_per_s = 1000001",
            "misses_per_s = 1\nburst_s = 0",
            "misses_per_s = 1\nexempt = [\"office\"]",
            "count_only = true",
        ] {
            assert!(read(text).is_err(), "{text}");
        }
    }
}
