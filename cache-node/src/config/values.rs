//! PURE. Parsers for configuration values. Each returns `None` for invalid text.

use std::net::{IpAddr, Ipv6Addr, SocketAddr};
use std::ops::RangeInclusive;
use std::str::FromStr;

use http::uri::PathAndQuery;
use shoal_proto::levels::parse_levels;
use shoal_proto::limits::{ADDRESS_BYTES_MAX, NAME_BYTES_MAX};

use super::ClusterSecret;

/// Longest member name: one label of a DNS name (RFC 1035 section 2.3.4).
const LABEL_BYTES_MAX: usize = 63;
/// Longest health check path, in bytes.
const PATH_BYTES_MAX: usize = 256;

/// What a member's name looks like.
pub(crate) const NAME_EXPECTED: &str =
    "1 to 63 lower-case letters, digits or '-', such as \"node-0\" (it is used in certificates)";

/// Whether a member can have this name.
pub(crate) fn is_member_name(text: &str) -> bool {
    let plain = |c: u8| c.is_ascii_lowercase() || c.is_ascii_digit() || c == b'-';
    (1..=LABEL_BYTES_MAX).contains(&text.len())
        && text.bytes().all(plain)
        && !text.starts_with('-')
        && !text.ends_with('-')
}

pub(super) fn parse_name(text: &str) -> Option<String> {
    is_member_name(text).then(|| text.to_owned())
}

/// Reads one of a few words.
pub(super) fn choice<T: Copy>(choices: &[(&str, T)]) -> impl Fn(&str) -> Option<T> {
    move |text| choices.iter().find(|(word, _)| *word == text).map(|(_, value)| *value)
}

/// Reads a number within `range`.
pub(super) fn count<T: FromStr + PartialOrd>(
    range: RangeInclusive<T>,
) -> impl Fn(&str) -> Option<T> {
    move |text| text.parse().ok().filter(|count| range.contains(count))
}

pub(super) fn parse_boolean(text: &str) -> Option<bool> {
    choice(&[("true", true), ("1", true), ("false", false), ("0", false)])(text)
}

pub(super) fn parse_zone(text: &str) -> Option<String> {
    let is_valid = text.len() <= NAME_BYTES_MAX && text.chars().all(|c| !c.is_control());
    is_valid.then(|| text.to_owned())
}

/// A host without port; IPv6 addresses without brackets.
pub(super) fn parse_host(text: &str) -> Option<String> {
    if text.contains(':') {
        let bare = text.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')).unwrap_or(text);
        return bare.parse::<Ipv6Addr>().ok().map(|address| address.to_string());
    }
    let plain = |c: u8| c.is_ascii_alphanumeric() || b"-._".contains(&c);
    let is_valid =
        !text.is_empty() && text.len() <= ADDRESS_BYTES_MAX - 8 && text.bytes().all(plain);
    let reachable = text.parse::<IpAddr>().map_or(true, |address| !address.is_unspecified());
    (is_valid && reachable).then(|| text.to_owned())
}

/// `host:port` of another member.
pub(super) fn parse_host_port(text: &str) -> Option<String> {
    let (before, port) = text.rsplit_once(':')?;
    let port = port.parse::<u16>().ok().filter(|port| *port != 0)?;
    // An IPv6 address needs its brackets here, or its port could be part of it.
    if before.contains(':') && !before.starts_with('[') {
        return None;
    }
    let host = parse_host(before)?;
    Some(if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") })
}

/// A path without query; the inner `None` for `off`.
pub(super) fn parse_health_path(text: &str) -> Option<Option<String>> {
    if text == "off" {
        return Some(None);
    }
    let path: PathAndQuery = text.parse().ok()?;
    let is_valid = text.starts_with('/') && text.len() <= PATH_BYTES_MAX
        && path.path() == text
        // Other characters arrive percent-encoded, and would never match.
        && text.is_ascii();
    is_valid.then(|| Some(text.to_owned()))
}

pub(super) fn parse_log_level(text: &str) -> Option<String> {
    parse_levels(text).filter(|text| tracing_subscriber::EnvFilter::try_new(text).is_ok())
}

/// The base URL of a gRPC server.
pub(super) fn parse_grpc_url(text: &str) -> Option<String> {
    let uri: http::Uri = text.parse().ok()?;
    let scheme = text.starts_with("http://") || text.starts_with("https://");
    let host = uri.authority().is_some_and(|to| {
        let whole = to.as_str();
        let port = whole == to.host() || to.port_u16().is_some_and(|port| port > 0);
        port && !to.host().is_empty() && !whole.contains('@')
    });
    let bare = uri.path_and_query().is_none_or(|path| path.as_str() == "/");
    (scheme && host && bare && !text.contains('#')).then(|| text.to_owned())
}

/// A fraction from 0 to 1.
pub(super) fn parse_ratio(text: &str) -> Option<f64> {
    text.parse().ok().filter(|ratio| (0.0..=1.0).contains(ratio))
}

pub(super) fn parse_secret(text: &str) -> Option<ClusterSecret> {
    let hash = blake3::Hash::from_hex(text.trim()).ok()?;
    Some(ClusterSecret::new(*hash.as_bytes()))
}

/// Whether two listeners cannot both be bound.
pub(super) fn collide(left: SocketAddr, right: SocketAddr) -> bool {
    left.port() == right.port()
        && left.port() != 0
        && (left.ip() == right.ip() || left.ip().is_unspecified() || right.ip().is_unspecified())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_dns_labels() {
        assert!(parse_name("node-0").is_some());
        for wrong in ["", "Node", "a.b", "-a", "a-", "a b", &"a".repeat(64)] {
            assert_eq!(parse_name(wrong), None, "{wrong}");
        }
    }

    #[test]
    fn health_path_is_a_plain_ascii_path() {
        assert_eq!(parse_health_path("/up"), Some(Some("/up".to_owned())));
        assert_eq!(parse_health_path("off"), Some(None));
        for wrong in ["", "up", "/up?a", "/a b", "/a#b", "/für", "*", &"/a".repeat(200)] {
            assert_eq!(parse_health_path(wrong), None, "{wrong}");
        }
    }

    #[test]
    fn hosts_and_ports_are_validated() {
        assert_eq!(parse_host_port("super-0.shoal:7400").as_deref(), Some("super-0.shoal:7400"));
        assert_eq!(parse_host_port("[::1]:7400").as_deref(), Some("[::1]:7400"));
        for wrong in ["", "host", "host:", ":7400", "host:0", "host:65536", "::1:7400", "a b:1"] {
            assert_eq!(parse_host_port(wrong), None, "{wrong}");
        }
        assert_eq!(parse_host("[fe80::1]").as_deref(), Some("fe80::1"));
        assert_eq!(parse_host("0.0.0.0"), None);
        assert_eq!(parse_host("http://a"), None);
    }

    /// An operator test checks CacheCluster's validation against the same values.
    #[test]
    fn otlp_endpoints_and_ratios_are_validated() {
        let values = include_str!("../../tests/otlp-values.json");
        let values: serde_json::Value = serde_json::from_str(values).unwrap();
        for (key, is_valid) in [("right", true), ("wrong", false)] {
            for url in values["endpoint"][key].as_array().unwrap() {
                let url = url.as_str().unwrap();
                assert_eq!(parse_grpc_url(url).as_deref(), is_valid.then_some(url), "{url}");
            }
            for number in values["ratio"][key].as_array().unwrap() {
                let wanted = if is_valid { number.as_f64() } else { None };
                assert_eq!(parse_ratio(&number.to_string()), wanted, "{number}");
            }
        }
        for wrong in ["", "NaN", "inf", "a"] {
            assert_eq!(parse_ratio(wrong), None, "{wrong}");
        }
    }

    #[test]
    fn log_levels_are_filters() {
        assert!(
            parse_log_level("info").is_some() && parse_log_level("info,shoal_node=debug").is_some()
        );
        assert_eq!(parse_log_level("warning").as_deref(), Some("warn"));
        for wrong in ["", "loud=noise", "shoal_node=lots", "warnin", "info,[a=b"] {
            assert_eq!(parse_log_level(wrong), None, "{wrong}");
        }
    }

    #[test]
    fn listeners_collide_by_port_and_address() {
        let at = |text: &str| text.parse().unwrap();
        assert!(collide(at("0.0.0.0:80"), at("127.0.0.1:80")));
        assert!(collide(at("127.0.0.1:80"), at("127.0.0.1:80")));
        assert!(!collide(at("127.0.0.1:80"), at("127.0.0.2:80")));
        assert!(!collide(at("127.0.0.1:0"), at("127.0.0.1:0")));
    }
}
