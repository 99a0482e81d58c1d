//! PURE. Validates host names and base URLs of origins, and the addresses that an origin may have.

use std::borrow::Cow;
use std::fmt;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use http::uri::{Authority, Scheme};

/// Longest host name, in bytes (RFC 1035 section 2.3.4).
const HOST_BYTES_MAX: usize = 253;

/// Cloud metadata services, which reveal a machine's credentials, besides 169.254.169.254.
const METADATA: [IpAddr; 4] = [
    IpAddr::V4(Ipv4Addr::new(100, 100, 100, 200)),
    IpAddr::V6(Ipv6Addr::new(0xfd00, 0xec2, 0, 0, 0, 0, 0, 0x254)),
    // EKS Pod Identity, and Google's metadata server.
    IpAddr::V6(Ipv6Addr::new(0xfd00, 0xec2, 0, 0, 0, 0, 0, 0x23)),
    IpAddr::V6(Ipv6Addr::new(0xfd20, 0xce, 0, 0, 0, 0, 0, 0x254)),
];

/// The address of an origin.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OriginUrl {
    /// `http` or `https`.
    pub scheme: Scheme,
    /// Host in lower case, with the port unless it is the scheme's default.
    pub authority: Authority,
}

impl fmt::Display for OriginUrl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}://{}", self.scheme, self.authority)
    }
}

/// Whether an origin may have this address. Link-local, unspecified, broadcast, multicast and
/// metadata addresses are refused: anybody who may change a site could otherwise read from them.
pub fn may_be_origin(address: IpAddr) -> bool {
    let address = address.to_canonical();
    let special = match address {
        IpAddr::V4(address) => {
            address.is_link_local() || address.is_broadcast() || address.octets()[0] == 0
        }
        IpAddr::V6(address) => address.is_unicast_link_local() || address.is_unspecified(),
    };
    !special && !address.is_multicast() && !METADATA.contains(&address)
}

/// The canonical spelling of an authority or a host: lower case, and IPv6 addresses in their short
/// form with brackets (RFC 5952).
pub(crate) fn canonical(authority: &str) -> Cow<'_, str> {
    let (address, port) = match authority.strip_prefix('[').and_then(|rest| rest.split_once(']')) {
        Some((address, port)) => (address, port),
        None => (authority, ""),
    };
    // Names never contain two colons.
    if address.bytes().filter(|byte| *byte == b':').count() > 1
        && let Ok(address) = address.parse::<Ipv6Addr>()
    {
        return Cow::Owned(format!("[{address}]{port}"));
    }
    if authority.bytes().any(|byte| byte.is_ascii_uppercase()) {
        Cow::Owned(authority.to_ascii_lowercase())
    } else {
        Cow::Borrowed(authority)
    }
}

/// The one spelling of all equivalent authorities of a request (RFC 9110 section 4.2.3): canonical,
/// without a final dot, and without the scheme's default port.
pub fn normalize_authority(authority: &str, is_https: bool) -> Cow<'_, str> {
    let host = host_of(authority);
    let after_host = &authority[host.len()..];
    let default_port = if is_https { "443" } else { "80" };
    let port = after_host.trim_start_matches(['.', ':']);
    let port = Some(port.trim_start_matches('0')).filter(|it| !it.is_empty()).unwrap_or(port);
    if port.is_empty() || port == default_port {
        canonical(host)
    } else if after_host.strip_prefix(':') == Some(port) {
        canonical(authority)
    } else {
        Cow::Owned(format!("{}:{port}", canonical(host)))
    }
}

/// Whether a `Host` header may have this value. Origins split other values at commas or semicolons,
/// and so find a host that is not the site's.
pub fn is_host(authority: &str) -> bool {
    let host = host_of(authority);
    let after_host = &authority[host.len()..];
    let after_dot = if host.ends_with(']') { None } else { after_host.strip_prefix('.') };
    let is_port = |it: &str| !it.starts_with('+') && it.parse::<u16>().is_ok();
    let rest = after_dot.unwrap_or(after_host);
    !host.starts_with('*')
        && host_is_valid(host)
        && (rest.is_empty() || rest.strip_prefix(':').is_some_and(is_port))
}

/// Whether a host pattern can match. IPv6 addresses may lack their brackets.
pub(crate) fn host_is_valid(pattern: &str) -> bool {
    if pattern == "*" {
        return true;
    }
    let bare = pattern.strip_prefix('[').and_then(|rest| rest.strip_suffix(']'));
    if bare.is_some() || pattern.contains(':') {
        return bare.unwrap_or(pattern).parse::<Ipv6Addr>().is_ok();
    }
    let host = pattern.strip_prefix("*.").unwrap_or(pattern);
    let plain = |c: char| c.is_ascii_alphanumeric() || "-_".contains(c);
    host.len() <= HOST_BYTES_MAX
        && host.split('.').all(|label| !label.is_empty() && label.chars().all(plain))
}

/// Parses the base URL of an origin.
///
/// # Errors
/// If the URL is invalid. The error says what to write instead.
pub(crate) fn parse_origin(text: &str) -> Result<OriginUrl, &'static str> {
    const WRITE: &str = "write http:// or https://, a host and, where needed, a port";
    let (scheme, rest) = text.split_once("://").ok_or(WRITE)?;
    let (scheme, default_port) = match scheme.to_ascii_lowercase().as_str() {
        "http" => (Scheme::HTTP, 80),
        "https" => (Scheme::HTTPS, 443),
        _ => return Err(WRITE),
    };
    let rest = rest.strip_suffix('/').unwrap_or(rest);
    if rest.contains(['/', '?', '#']) {
        return Err("leave path and query out: each request brings its own");
    }
    if rest.contains('@') {
        return Err("leave user and password out: they would be sent in clear");
    }
    let parsed: Authority = rest.to_ascii_lowercase().parse().map_err(|_| WRITE)?;
    if parsed.host().is_empty() || parsed.as_str().ends_with(':') {
        return Err(WRITE);
    }
    let literal = parsed.host().trim_start_matches('[').trim_end_matches(']').parse();
    if literal.is_ok_and(|address| !may_be_origin(address)) {
        return Err("name no link-local, multicast, unspecified or metadata address");
    }
    let authority = match parsed.port_u16() {
        Some(0) => return Err("write a port from 1 to 65535"),
        None if parsed.as_str() != parsed.host() => return Err("write a port from 1 to 65535"),
        Some(port) if port == default_port => parsed.host().parse().map_err(|_| WRITE)?,
        _ => parsed,
    };
    Ok(OriginUrl { scheme, authority })
}

/// The host in an authority, without the port and a trailing dot.
pub fn host_of(authority: &str) -> &str {
    let find = |wanted| authority.bytes().position(|byte| byte == wanted);
    let bracket = authority.starts_with('[').then(|| find(b']')).flatten();
    let end = bracket.map(|at| at + 1).or_else(|| find(b':'));
    let host = &authority[..end.unwrap_or(authority.len())];
    host.strip_suffix('.').unwrap_or(host)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hosts_are_canonicalised() {
        for (written, one) in [
            ("Docs.Test", "docs.test"),
            ("Docs.Test:8080", "docs.test:8080"),
            ("docs.test", "docs.test"),
            ("[2001:DB8:0:0::1]", "[2001:db8::1]"),
            ("[2001:0db8::0001]:8080", "[2001:db8::1]:8080"),
            ("2001:db8::1", "[2001:db8::1]"),
            ("[::ffff:10.0.0.1]", "[::ffff:10.0.0.1]"),
            ("[nonsense]:1", "[nonsense]:1"),
            ("", ""),
        ] {
            assert_eq!(canonical(written), one, "{written}");
        }
        for valid in ["::1", "[::1]", "2001:DB8:0:0::1", "*", "*.a.test", "10.0.0.1"] {
            assert!(host_is_valid(valid), "{valid}");
        }
        for wrong in ["[::1", "[a]", "a:80", "10.0.0.1:80", "[::1]:80", "", "a..b", "http://a"] {
            assert!(!host_is_valid(wrong), "{wrong}");
        }
    }

    #[test]
    fn a_host_header_names_exactly_one_host() {
        for valid in ["a.test", "A_b.test.:80", "[::1]", "[::1]:8080", "10.0.0.1:080"] {
            assert!(is_host(valid), "{valid}");
        }
        let wrong = "b.test,a.test b;a.test .a.test a..test a.test.. a:+80 a: a:65536 a:1:2 u@a \
                     *.a.test * ::1 [::1]. [::1]x [a] a/b a%2eb";
        for wrong in wrong.split(' ').chain([""]) {
            assert!(!is_host(wrong), "{wrong}");
        }
    }

    #[test]
    fn special_addresses_are_refused_as_origins() {
        for refused in [
            "169.254.169.254",
            "169.254.0.1",
            "::ffff:169.254.169.254",
            "fe80::1",
            "0.0.0.0",
            "0.1.2.3",
            "::",
            "224.0.0.1",
            "ff02::1",
            "255.255.255.255",
            "100.100.100.200",
            "fd00:ec2::254",
            "fd00:ec2::23",
            "fd20:ce::254",
        ] {
            assert!(!may_be_origin(refused.parse().unwrap()), "{refused}");
            let host = if refused.contains(':') { format!("[{refused}]") } else { refused.into() };
            assert!(parse_origin(&format!("http://{host}:8080")).is_err(), "{host}");
        }
        for good in ["127.0.0.1", "10.0.0.1", "192.0.2.1", "::1", "fd00::1", "2001:db8::1"] {
            assert!(may_be_origin(good.parse().unwrap()), "{good}");
        }
    }
}
