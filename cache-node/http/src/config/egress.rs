//! PURE. Decides which proxy a request to an origin goes through.
//!
//! Proxy variables apply only with `egress.proxy = "environment"`: they are often set for other
//! programs, and an upgrade must not reroute a node. TLS to the proxy itself is not supported.
//!
//! Invariants: loopback is always reached directly. No message or `Debug` output contains a proxy's user
//! or password.

use std::fmt;
use std::net::IpAddr;

use http::Uri;
use http::uri::Scheme;
use percent_encoding::percent_decode_str;

use super::client_features::IpRange;
use crate::uri::address::{OriginUrl, host_is_valid, parse_origin};

/// A forward proxy.
#[derive(Clone, PartialEq, Eq)]
pub struct Proxy {
    /// Its address.
    pub url: OriginUrl,
    /// `USER:PASSWORD`, if the proxy requires authentication.
    pub login: Option<Vec<u8>>,
}

impl Proxy {
    /// Parses `http://[USER:PASSWORD@]HOST[:PORT]`. The scheme may be left out.
    pub fn parse(text: &str) -> Option<Self> {
        let (scheme, rest) = text.split_once("://").unwrap_or(("http", text));
        let (login, host) =
            rest.rsplit_once('@').map_or((None, rest), |(login, host)| (Some(login), host));
        let url = parse_origin(&format!("{scheme}://{host}")).ok()?;
        let login = login.map(|login| {
            let end = if login.contains(':') { "" } else { ":" };
            percent_decode_str(login).chain(end.bytes()).collect()
        });
        (url.scheme == Scheme::HTTP).then_some(Self { url, login })
    }
}

impl fmt::Debug for Proxy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Proxy({})", self.url)
    }
}

/// An entry of `NO_PROXY`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ProxyExemption {
    hosts: ExemptHosts,
    /// `None` matches all ports.
    port: Option<u16>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum ExemptHosts {
    All,
    /// A domain and all its subdomains.
    Domain(String),
    Addresses(IpRange),
}

impl ProxyExemption {
    /// Parses `*`, a domain with or without a leading `.` or `*.`, an address or an address range. A port
    /// may follow.
    pub fn parse(entry: &str) -> Option<Self> {
        if let Some(hosts) = ExemptHosts::parse(entry) {
            return Some(Self { hosts, port: None });
        }
        let (hosts, port) = entry.rsplit_once(':')?;
        Some(Self { hosts: ExemptHosts::parse(hosts)?, port: Some(port.parse().ok()?) })
    }

    fn matches(&self, host: &str, port: u16) -> bool {
        let is_named = match &self.hosts {
            ExemptHosts::All => true,
            ExemptHosts::Domain(domain) => is_in_domain(host, domain),
            ExemptHosts::Addresses(range) => {
                host.parse().is_ok_and(|address| range.contains(address))
            }
        };
        is_named && self.port.is_none_or(|own| own == port)
    }
}

impl ExemptHosts {
    fn parse(text: &str) -> Option<Self> {
        if text == "*" {
            return Some(Self::All);
        }
        let bare = text.strip_prefix('[').and_then(|rest| rest.strip_suffix(']'));
        if let Some(range) = IpRange::parse(bare.unwrap_or(text)) {
            return Some(Self::Addresses(range));
        }
        let domain = text.strip_prefix("*.").unwrap_or(text).trim_matches('.');
        host_is_valid(domain).then(|| Self::Domain(domain.to_ascii_lowercase()))
    }
}

fn is_in_domain(host: &str, domain: &str) -> bool {
    host.strip_suffix(domain).is_some_and(|below| below.is_empty() || below.ends_with('.'))
}

/// How a node reaches origins; directly by default.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Egress {
    /// The proxy for `http://` URLs.
    pub http: Option<Proxy>,
    /// The proxy for `https://` URLs.
    pub https: Option<Proxy>,
    /// Hosts that are reached directly.
    pub exemptions: Vec<ProxyExemption>,
}

impl Egress {
    /// The proxy for a URL; `None` if its host is reached directly.
    pub fn find_proxy(&self, uri: &Uri) -> Option<&Proxy> {
        let is_https = uri.scheme() == Some(&Scheme::HTTPS);
        let proxy = if is_https { self.https.as_ref() } else { self.http.as_ref() }?;
        let host = uri.host()?.trim_matches(['[', ']', '.']).to_ascii_lowercase();
        let port = uri.port_u16().unwrap_or(if is_https { 443 } else { 80 });
        let is_loopback = is_in_domain(&host, "localhost")
            || host.parse().is_ok_and(|address: IpAddr| address.to_canonical().is_loopback());
        let is_exempt = self.exemptions.iter().any(|exemption| exemption.matches(&host, port));
        (!is_loopback && !is_exempt).then_some(proxy)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn proxies_are_parsed_and_their_logins_hidden() {
        for (text, url, login) in [
            ("http://p.test:3128/", "http://p.test:3128", None),
            ("p.test:3128", "http://p.test:3128", None),
            ("http://me:a%40b@c@p.test", "http://p.test", Some("me:a@b@c")),
            ("http://me@[fd00::1]:8", "http://[fd00::1]:8", Some("me:")),
        ] {
            let proxy = Proxy::parse(text).unwrap();
            assert_eq!(format!("{proxy:?}"), format!("Proxy({url})"));
            assert_eq!(proxy.login.as_deref(), login.map(str::as_bytes));
        }
        for wrong in ["", "https://p.test", "socks5://p.test", "http://p.test/a", "p.test:x"] {
            assert_eq!(Proxy::parse(wrong), None, "{wrong}");
        }
    }

    #[test]
    fn loopback_and_exempt_hosts_are_reached_directly() {
        let entries = [".svc", "In.test", "*.lab.test", "10.0.0.0/8", "fd00::1", "one.test:8443"];
        let mut egress = Egress {
            http: Proxy::parse("plain.test"),
            https: Proxy::parse("secure.test"),
            exemptions: entries.map(|entry| ProxyExemption::parse(entry).unwrap()).into(),
        };
        let find = |egress: &Egress, url: &str| {
            egress.find_proxy(&url.parse().unwrap()).map(|proxy| proxy.url.authority.to_string())
        };
        let loopback = ["localhost", "a.localhost.", "127.0.0.9", "[::1]", "[::ffff:127.0.0.1]"];
        let exempt = ["a.b.svc", "in.test", "A.in.test", "lab.test", "10.1.2.3", "[fd00::1]:1"];
        for host in loopback.into_iter().chain(exempt).chain(["one.test:8443"]) {
            assert_eq!(find(&egress, &format!("https://{host}/")), None, "{host}");
        }
        for host in ["login.test", "in.test.other", "11.0.0.1", "one.test", "notlocalhost"] {
            assert_eq!(find(&egress, &format!("https://{host}/")).unwrap(), "secure.test");
            assert_eq!(find(&egress, &format!("http://{host}/")).unwrap(), "plain.test");
        }
        egress.exemptions.extend(ProxyExemption::parse("*"));
        assert_eq!(find(&egress, "https://login.test/"), None);
        for wrong in ["http://a.test", "10.0.0.1/8", "a b", "a.test:x"] {
            assert_eq!(ProxyExemption::parse(wrong), None, "{wrong}");
        }
    }
}
