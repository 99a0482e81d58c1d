//! PURE. Optional features for a site's clients: the method `PURGE`, and upgrades of a connection
//! to another protocol (RFC 9110 section 7.8).
//!
//! A `PURGE` that the site does not allow fails, since a purge that only seems to work is worse
//! than an error. `h2c` is never allowed, since its requests would bypass the edge.
//!
//! Invariants: both are disabled by default and have limits when enabled.

use std::net::{IpAddr, Ipv6Addr};

use http::header::{CONNECTION, TE, UPGRADE};
use http::{HeaderMap, HeaderName, Method};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::amounts;
use super::errors::InvalidSetting;
use super::lists::read_list;
use crate::message::hop::members;

/// Most address ranges that a site may list, and most protocols.
const RANGES_MAX: usize = 64;
const PROTOCOLS_MAX: usize = 8;
/// Longest name of a protocol, in bytes.
const PROTOCOL_BYTES_MAX: usize = 64;
/// Describes the valid values of `upgrade`, for error messages.
pub(crate) const UPGRADE_FORM: &str = "write at most 8 protocols such as \"websocket\" (never h2c), \
                                       a max of 1 to 16384 and an idle_ms of 1000 to 86400000";

/// Who may use the methods `PURGE` and `BAN`, and who receives tags; nobody by default.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, JsonSchema, Serialize)]
#[serde(deny_unknown_fields, default)]
pub struct PurgeConfig {
    /// Clients from these address ranges.
    pub from: Vec<String>,
    /// Allows clients with a control token that may purge the URL.
    pub token: bool,
    /// Address ranges of child caches, which receive the headers with tags.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub pass_tags_to: Vec<String>,
}

/// The protocols to which connections may be upgraded; none by default.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize, JsonSchema, Serialize)]
#[serde(deny_unknown_fields, default)]
pub struct UpgradeConfig {
    /// Names as in `Upgrade`, such as `websocket`.
    pub protocols: Vec<String>,
    /// Most concurrent upgraded connections of this site on each node.
    pub max: u32,
    /// Longest time without a byte in either direction, in milliseconds.
    #[serde(deserialize_with = "amounts::millis")]
    pub idle_ms: u64,
}

impl Default for UpgradeConfig {
    fn default() -> Self {
        Self { protocols: Vec::new(), max: 256, idle_ms: 300_000 }
    }
}

/// A range of addresses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct IpRange {
    /// The first address; IPv4 addresses are mapped to `::ffff:0:0/96`.
    first: u128,
    mask: u128,
}

impl IpRange {
    /// Parses `10.0.0.0/8`, `fd00::/8`, or a single address.
    pub fn parse(text: &str) -> Option<Self> {
        let (address, bits) = match text.split_once('/') {
            Some((address, bits)) => (address, Some(bits)),
            None => (text, None),
        };
        let address: IpAddr = address.parse().ok()?;
        let address_bits = if address.is_ipv4() { 32 } else { 128 };
        let bits = match bits {
            // Refuse "+8" and "08", which `parse` accepts.
            Some(bits) if bits.len() <= 3 && bits.bytes().all(|byte| byte.is_ascii_digit()) => {
                bits.parse::<u32>().ok().filter(|bits| *bits <= address_bits)?
            }
            Some(_) => return None,
            None => address_bits,
        };
        let mask = u128::MAX.checked_shl(address_bits - bits).unwrap_or(0);
        let first = number(address);
        // Bits beyond the prefix are most likely a mistake.
        (first & mask == first).then_some(Self { first, mask })
    }

    /// Whether it has fewer addresses than `other`.
    pub(super) fn is_smaller_than(&self, other: &Self) -> bool {
        self.mask > other.mask
    }

    /// Whether the range contains the address; IPv4 addresses also match in their mapped form.
    pub fn contains(&self, address: IpAddr) -> bool {
        number(address) & self.mask == self.first
    }
}

fn number(address: IpAddr) -> u128 {
    let address: Ipv6Addr = match address {
        IpAddr::V4(address) => address.to_ipv6_mapped(),
        IpAddr::V6(address) => address,
    };
    address.to_bits()
}

/// Whether the method requests a purge.
pub fn is_purge_method(method: &Method) -> bool {
    matches!(method.as_str(), "PURGE" | "BAN" | "PURGEKEYS" | "PURGETAGS")
}

/// The validated form of [`PurgeConfig`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PurgeRules {
    from: Vec<IpRange>,
    pass_tags_to: Vec<IpRange>,
    /// Allows clients with a control token that may purge the URL.
    pub token: bool,
}

impl PurgeRules {
    /// Whether the site supports the method at all.
    pub fn is_enabled(&self) -> bool {
        self.token || !self.from.is_empty()
    }

    /// Whether any client receives tags, which must then be stored.
    pub fn passes_tags(&self) -> bool {
        !self.pass_tags_to.is_empty()
    }

    /// Whether a connection from this address receives tags.
    pub fn passes_tags_to(&self, address: IpAddr) -> bool {
        self.pass_tags_to.iter().any(|range| range.contains(address))
    }

    /// Whether `from` names the sender. A smaller range of `proxies` names it more exactly, as a proxy,
    /// whose requests are its visitors' even without a header that says so.
    pub fn allows_sender(&self, sender: IpAddr, proxies: &[IpRange]) -> bool {
        let is_proxy = |listed: &IpRange| {
            proxies.iter().any(|proxy| proxy.contains(sender) && proxy.is_smaller_than(listed))
        };
        self.from.iter().any(|listed| listed.contains(sender) && !is_proxy(listed))
    }

    /// Whether `from` contains the address.
    pub fn allows(&self, client: IpAddr) -> bool {
        self.from.iter().any(|range| range.contains(client))
    }
}

pub(crate) fn read_purge(config: &PurgeConfig) -> Result<PurgeRules, InvalidSetting> {
    let from = read_ranges(&config.from)?;
    let pass_tags_to = read_ranges(&config.pass_tags_to)
        .map_err(|(value, remedy)| (format!("pass_tags_to = {value}"), remedy))?;
    Ok(PurgeRules { from, pass_tags_to, token: config.token })
}

pub(crate) fn read_ranges(texts: &[String]) -> Result<Vec<IpRange>, InvalidSetting> {
    const WRITE: &str = "write at most 64 address ranges such as \"10.0.0.0/8\", \"fd00::/8\" or \
                         \"127.0.0.1\", without bits beyond the range";
    read_list(texts, RANGES_MAX, "ranges", WRITE, IpRange::parse)
}

impl UpgradeConfig {
    /// The first protocol in an HTTP/1.1 request's `Upgrade` that the site allows. `Upgrade` is
    /// ignored without `Connection: upgrade` (RFC 9110 section 7.8).
    pub fn requested_protocol(&self, headers: &HeaderMap) -> Option<&str> {
        if self.protocols.is_empty() {
            return None;
        }
        let has_connection_upgrade = lists(headers, &CONNECTION, "upgrade");
        let is_named = |named: &[u8]| {
            let is_same = |own: &&String| own.as_bytes().eq_ignore_ascii_case(named);
            self.protocols.iter().find(is_same).map(String::as_str)
        };
        if has_connection_upgrade { members(headers, &UPGRADE).find_map(is_named) } else { None }
    }
}

/// Whether a list header has this member.
fn lists(headers: &HeaderMap, name: &HeaderName, word: &str) -> bool {
    members(headers, name).any(|member| member.eq_ignore_ascii_case(word.as_bytes()))
}

/// Whether the client accepts trailers (RFC 9110 section 10.1.4).
pub fn accepts_trailers(headers: &HeaderMap) -> bool {
    lists(headers, &TE, "trailers")
}

pub(crate) fn check_protocols(protocols: &[String]) -> Result<(), InvalidSetting> {
    // A tunnelled h2c connection would bypass all rules of the edge.
    let is_http = |name: &str| {
        let name = name.to_ascii_lowercase();
        name.starts_with("h2c") || name.starts_with("http") || name.starts_with("tls")
    };
    let plain = |c: char| c.is_ascii_alphanumeric() || "-_./+".contains(c);
    let read = read_list(protocols, PROTOCOLS_MAX, "protocols", UPGRADE_FORM, |name| {
        let fits = (1..=PROTOCOL_BYTES_MAX).contains(&name.len()) && name.chars().all(plain);
        (fits && !is_http(name)).then_some(())
    });
    read.map(drop)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::headers_tests::headers;

    fn allows(ranges: &[&str], client: &str) -> bool {
        let from = ranges.iter().map(|range| (*range).to_owned()).collect();
        let rules = read_purge(&PurgeConfig { from, ..Default::default() }).unwrap();
        assert!(rules.is_enabled());
        rules.allows(client.parse().unwrap())
    }

    #[test]
    fn ip_ranges_contain_only_their_addresses() {
        for (range, inside, outside) in [
            ("10.0.0.0/8", "10.255.0.1", "11.0.0.1"),
            ("127.0.0.1", "127.0.0.1", "127.0.0.2"),
            ("127.0.0.1", "::ffff:127.0.0.1", "::1"),
            ("192.0.2.128/25", "192.0.2.129", "192.0.2.127"),
            ("0.0.0.0/0", "203.0.113.9", "2001:db8::1"),
            ("fd00::/8", "fd12::1", "fe80::1"),
            ("::1", "::1", "127.0.0.1"),
            ("::ffff:10.0.0.0/104", "10.1.2.3", "11.1.2.3"),
        ] {
            assert!(allows(&[range], inside), "{range} {inside}");
            assert!(!allows(&[range], outside), "{range} {outside}");
        }
        assert!(allows(&["::/0"], "203.0.113.9"), "every address");
        assert!(allows(&["10.0.0.0/8", "::1"], "::1"));
    }

    #[test]
    fn invalid_ip_ranges_are_refused() {
        for wrong in [
            "",
            "10.0.0.0/33",
            "10.0.0.1/8",
            "10.0.0.0/",
            "10/8",
            "::1/129",
            "a.test",
            "10.0.0.0/+8",
        ] {
            let config = PurgeConfig { from: vec![wrong.to_owned()], ..Default::default() };
            assert_eq!(read_purge(&config).unwrap_err().0, wrong);
        }
        let many =
            PurgeConfig { from: vec!["::1".to_owned(); RANGES_MAX + 1], ..Default::default() };
        assert!(read_purge(&many).is_err());
        assert!(!read_purge(&PurgeConfig::default()).unwrap().is_enabled(), "nobody by default");
        assert!(
            read_purge(&PurgeConfig { token: true, ..Default::default() }).unwrap().is_enabled()
        );
    }

    fn upgrades(protocols: &[&str]) -> Result<UpgradeConfig, InvalidSetting> {
        let protocols: Vec<_> = protocols.iter().map(|name| (*name).to_owned()).collect();
        check_protocols(&protocols)?;
        Ok(UpgradeConfig { protocols, ..UpgradeConfig::default() })
    }

    #[test]
    fn upgrade_needs_an_allowed_protocol_and_the_connection_header() {
        let rules = upgrades(&["websocket"]).unwrap();
        let wanted = |text: &str| rules.requested_protocol(&headers(text)).is_some();
        assert!(wanted("connection: keep-alive, Upgrade | upgrade: h2c, WebSocket"));
        assert!(!wanted("upgrade: websocket"), "not meant for this connection");
        assert!(!wanted("connection: upgrade | upgrade: h2c"));
        assert!(!wanted("connection: upgrade"));
        let any = headers("connection: upgrade | upgrade: websocket");
        assert_eq!(UpgradeConfig::default().requested_protocol(&any), None);
    }

    #[test]
    fn upgrades_to_http_or_tls_are_refused() {
        for wrong in ["h2c", "HTTP/2.0", "TLS/1.0", "", "a b", "websocket,h2c"] {
            assert!(upgrades(&[wrong]).is_err(), "{wrong}");
        }
        assert!(upgrades(&["a"; PROTOCOLS_MAX + 1]).is_err());
    }

    #[test]
    fn trailers_are_accepted_only_with_te_trailers() {
        assert!(accepts_trailers(&headers("te: gzip;q=0.5, Trailers")));
        assert!(!accepts_trailers(&headers("te: gzip")) && !accepts_trailers(&headers("")));
    }
}
