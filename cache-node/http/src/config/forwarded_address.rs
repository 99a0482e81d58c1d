//! PURE. Finds the client's address in the header that trusted proxies write.
//!
//! Invariant: the list is read from its end, and only as far as trusted proxies wrote it. Whatever a
//! client put before that has no effect, even if it is malformed.

use std::net::{IpAddr, Ipv4Addr};

use http::header::FORWARDED;
use http::{HeaderMap, HeaderName};

use crate::message::hop;

/// Returns the last address in the header `name` that is not a trusted proxy's, or the first address
/// if all are. `proxy` is the connection's address, which applies without the header. Returns `None`
/// if a trusted proxy wrote something other than an address, such as `unknown`.
pub(super) fn find_client_address(
    headers: &HeaderMap,
    name: &HeaderName,
    proxy: IpAddr,
    is_trusted: impl Fn(IpAddr) -> bool,
) -> Option<IpAddr> {
    let lines = headers.get_all(name).iter().rev();
    // Quotes are not considered: a client's open quote must not hide what proxies appended.
    let members = lines.flat_map(|line| line.as_bytes().rsplit(|byte| *byte == b','));
    let mut client = proxy;
    for member in members {
        if !is_trusted(client) {
            break;
        }
        let member = std::str::from_utf8(member).ok()?.trim_ascii();
        let node = if *name == FORWARDED { find_for_parameter(member)? } else { member };
        client = parse_node(node)?;
    }
    Some(client)
}

/// The elements of `Forwarded`, each with nothing but its `for`.
pub(super) fn list_for_parameters(headers: &HeaderMap) -> impl Iterator<Item = String> {
    let is_token = |c: char| c.is_ascii_alphanumeric() || "._-".contains(c);
    hop::members(headers, &FORWARDED).filter_map(move |element| {
        let node = find_for_parameter(str::from_utf8(element).ok()?)?;
        let quote = if node.chars().all(is_token) { "" } else { "\"" };
        let is_node = !node.is_empty() && node.chars().all(|c| is_token(c) || "[]:".contains(c));
        is_node.then(|| format!("for={quote}{node}{quote}"))
    })
}

/// The value of the only `for` in an element of `Forwarded` (RFC 7239 section 4).
fn find_for_parameter(element: &str) -> Option<&str> {
    let pairs = element.split(';').filter_map(|pair| pair.trim_ascii().split_once('='));
    let mut found = pairs.filter(|(name, _)| name.eq_ignore_ascii_case("for"));
    let (_, value) = found.next()?;
    if found.next().is_some() {
        return None;
    }
    Some(value.trim_matches('"'))
}

/// Parses an address, which may have brackets or a port.
fn parse_node(node: &str) -> Option<IpAddr> {
    if let Some(bracketed) = node.strip_prefix('[') {
        return bracketed.split_once(']')?.0.parse().ok();
    }
    let with_port = || node.split_once(':')?.0.parse::<Ipv4Addr>().ok().map(IpAddr::V4);
    node.parse().ok().or_else(with_port)
}

#[cfg(test)]
mod tests {
    use crate::config::forwarded::{ForwardedRules, read_forwarded};
    use crate::headers_tests::headers;

    fn rules(header: &str) -> ForwardedRules {
        let text = format!("trust = [\"10.0.0.0/8\"]\naddress_header = \"{header}\"");
        read_forwarded(&toml::from_str(&text).unwrap()).unwrap()
    }

    fn find(rules: &ForwardedRules, lines: &str, connection: &str) -> String {
        let found = rules.client_address(&headers(lines), connection.parse().ok());
        found.map_or_else(|| "none".to_owned(), |address| address.to_string())
    }

    #[test]
    fn client_is_the_last_address_that_is_not_trusted() {
        let rules = rules("X-Forwarded-For");
        for (lines, client) in [
            ("", "10.0.0.1"),
            ("x-real-ip: 192.0.2.7", "10.0.0.1"),
            ("x-forwarded-for: 192.0.2.7", "192.0.2.7"),
            ("x-forwarded-for: 10.9.9.9, 192.0.2.7, 10.0.0.2", "192.0.2.7"),
            ("x-forwarded-for: 10.9.9.9 | x-forwarded-for: 192.0.2.7", "192.0.2.7"),
            ("x-forwarded-for: \"nonsense, 192.0.2.7:4711", "192.0.2.7"),
            ("x-forwarded-for: 10.0.0.3, 10.0.0.2", "10.0.0.3"),
            ("x-forwarded-for: ::ffff:192.0.2.7", "192.0.2.7"),
            ("x-forwarded-for: 2001:db8::7", "2001:db8::7"),
            ("x-forwarded-for: [2001:db8::7]:4711", "2001:db8::7"),
            ("x-forwarded-for: 10.9.9.9, unknown", "none"),
            ("x-forwarded-for: 10.9.9.9,", "none"),
        ] {
            assert_eq!(find(&rules, lines, "10.0.0.1"), client, "{lines}");
            assert_eq!(find(&rules, lines, "::ffff:203.0.113.9"), "203.0.113.9", "{lines}");
        }
    }

    #[test]
    fn forwarded_elements_are_read_from_the_end() {
        let rules = rules("forwarded");
        for (value, client) in [
            ("for=10.9.9.9, proto=https;For=192.0.2.7", "192.0.2.7"),
            ("for=10.9.9.9;x=\", for=\"[2001:db8::7]:1\"", "2001:db8::7"),
            ("for=10.9.9.9, for=_hidden", "none"),
            ("for=10.9.9.9, proto=https", "none"),
            ("host=\"a;for=10.9.9.9\";for=192.0.2.7", "none"),
        ] {
            assert_eq!(find(&rules, &format!("forwarded: {value}"), "10.0.0.1"), client, "{value}");
        }
    }

    #[test]
    fn address_header_and_trust_are_both_needed() {
        let read = |text| read_forwarded(&toml::from_str(text).unwrap());
        let only_trust = read("trust = [\"10.0.0.0/8\"]").unwrap();
        assert_eq!(find(&only_trust, "x-forwarded-for: 192.0.2.7", "10.0.0.1"), "10.0.0.1");
        assert!(read("address_header = \"x-real-ip\"").unwrap_err().1.contains("trust"));
        let (value, _) = read("trust = [\"::1\"]\naddress_header = \"a b\"").unwrap_err();
        assert_eq!(value, "address_header = a b");
    }
}
