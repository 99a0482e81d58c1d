//! PURE. Optional headers that tell origins how clients reached a site: `X-Forwarded-For`, `-Proto`
//! and `-Host`, or `Forwarded` (RFC 7239). Also decides which of these facts proxies may state.
//!
//! Invariants: disabled by default. Scheme and host are those of the client's own connection,
//! whatever its headers claim, unless the site trusts its address as a proxy. Requests whose
//! response may be shared do not contain the client's address, unless the site enables that.
//!
//! Decided: trusting a proxy does not imply an `address_header`. Many proxies pass on a client's own
//! `X-Forwarded-For`, and that client could then purge.

use std::net::IpAddr;

use http::{HeaderMap, HeaderName, HeaderValue};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::client_features::{IpRange, read_ranges};
use super::errors::InvalidSetting;
use super::forwarded_address::{find_client_address, list_for_parameters};
use crate::message::hop;

const FOR: HeaderName = HeaderName::from_static("x-forwarded-for");
const PROTO: HeaderName = HeaderName::from_static("x-forwarded-proto");
const HOST: HeaderName = HeaderName::from_static("x-forwarded-host");
const FORWARDED: HeaderName = http::header::FORWARDED;
/// Headers that some origins prefer to the scheme and port in the forwarding headers above.
const SCHEME_AND_PORT_OVERRIDES: [&str; 4] =
    ["x-forwarded-port", "x-forwarded-scheme", "x-forwarded-ssl", "x-scheme"];
/// Headers with which proxies, load balancers and CDNs name their client or themselves.
const CLIENT_HEADERS: [&str; 11] = [
    "cdn-loop",
    "cf-connecting-ip",
    "fastly-client-ip",
    "forwarded",
    "true-client-ip",
    "via",
    "x-client-ip",
    "x-envoy-external-address",
    "x-forwarded-for",
    "x-original-forwarded-for",
    "x-real-ip",
];
/// Longest name in `address_header`, in bytes.
const NAME_BYTES_MAX: usize = 64;

/// The headers that tell an origin how clients reached the site.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize, JsonSchema, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum ForwardedHeaders {
    /// None.
    #[default]
    None,
    /// `X-Forwarded-For`, `X-Forwarded-Proto` and `X-Forwarded-Host`.
    XForwarded,
    /// `Forwarded`.
    Forwarded,
}

/// How a site tells its origins about clients.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, JsonSchema, Serialize)]
#[serde(deny_unknown_fields, default)]
pub struct ForwardedConfig {
    /// The headers to send: `none`, `x-forwarded` or `forwarded`.
    pub send: ForwardedHeaders,
    /// Address ranges of trusted proxies, whose `X-Forwarded-Proto` and `-Host` are honoured.
    pub trust: Vec<String>,
    /// The header in which trusted proxies state the client's address, such as `x-forwarded-for`,
    /// `forwarded` or `x-real-ip`; none by default.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 64))]
    pub address_header: Option<String>,
    /// Whether requests with a shareable response contain the client's address too.
    pub shared_address: bool,
}

impl ForwardedConfig {
    /// A warning if the origin expects the client's address, and gets none with cacheable requests.
    pub fn find_missing_address(&self) -> Option<&'static str> {
        (self.send != ForwardedHeaders::None && !self.shared_address).then_some(
            "forwarded.send leaves the client's address out of GET and HEAD requests, so the origin \
             takes visitors for the node in its access rules and rate limits: set \
             forwarded.shared_address = true, and give pages that depend on the address a rule with bypass",
        )
    }
}

/// The validated form of [`ForwardedConfig`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ForwardedRules {
    send: ForwardedHeaders,
    trust: Vec<IpRange>,
    address_header: Option<HeaderName>,
    shared_address: bool,
}

pub(crate) fn read_forwarded(config: &ForwardedConfig) -> Result<ForwardedRules, InvalidSetting> {
    let trust = read_ranges(&config.trust)?;
    let read_name = |name: &String| {
        let remedy = match HeaderName::from_bytes(name.as_bytes()) {
            Ok(_) if trust.is_empty() => "list the proxies that set address_header in trust",
            Ok(parsed) if name.len() <= NAME_BYTES_MAX => return Ok(parsed),
            _ => "write address_header as a header's name, such as \"x-forwarded-for\"",
        };
        Err((format!("address_header = {name}"), remedy))
    };
    let address_header = config.address_header.as_ref().map(read_name).transpose()?;
    let send = config.send;
    let shared_address = config.shared_address;
    Ok(ForwardedRules { send, trust, address_header, shared_address })
}

/// How a client reached a site.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ClientEndpoint<'a> {
    /// The address of the client's connection, or the source in its PROXY header. The client behind
    /// a trusted proxy is [`ForwardedRules::client_address`].
    pub address: Option<IpAddr>,
    /// The client used `https`.
    pub secure: bool,
    /// The requested host with its port; empty if the request has none.
    pub authority: &'a str,
}

impl ClientEndpoint<'_> {
    /// `http` or `https`.
    pub fn scheme(&self) -> &'static str {
        if self.secure { "https" } else { "http" }
    }
}

impl ForwardedRules {
    /// Whether the origin learns scheme and host from these headers, so that both belong to the
    /// cache key.
    pub fn is_enabled(&self) -> bool {
        self.send != ForwardedHeaders::None
    }

    /// The rules for hosts other than the site's own origins: they get no headers, and the same
    /// proxies are trusted.
    #[must_use]
    pub fn for_other_hosts(&self) -> Self {
        Self { send: ForwardedHeaders::None, ..self.clone() }
    }

    /// The client's address for logs and limits: that of its `connection`, or the one that
    /// trusted proxies state in the site's `address_header`. `None` if they state an invalid one.
    pub fn client_address(
        &self,
        headers: &HeaderMap,
        connection: Option<IpAddr>,
    ) -> Option<IpAddr> {
        let address = match &self.address_header {
            Some(name) => find_client_address(headers, name, connection?, |it| self.trusts(it)),
            None => connection,
        };
        address.map(|address| address.to_canonical())
    }

    /// The address whose rights a request has: that of its `connection`, unless a proxy has forwarded it.
    /// A forwarded request has those of its first sender, if trusted proxies vouch for that address and it
    /// is not one of theirs.
    pub fn find_sender(&self, headers: &HeaderMap, connection: Option<IpAddr>) -> Option<IpAddr> {
        let connection = connection?;
        let has = |name: &str| headers.contains_key(name);
        let is_forwarded = CLIENT_HEADERS.into_iter().any(has)
            || self.address_header.as_ref().is_some_and(|name| has(name.as_str()))
            || (self.trusts(connection) && (has(PROTO.as_str()) || has(HOST.as_str())));
        if !is_forwarded {
            return Some(connection);
        }
        let name = self.address_header.as_ref()?;
        let client = find_client_address(headers, name, connection, |it| self.trusts(it))?;
        let first = find_client_address(headers, name, connection, |_| true)?;
        (self.trusts(connection) && client == first && !self.trusts(client)).then_some(client)
    }

    /// The address ranges of trusted proxies.
    pub fn proxies(&self) -> &[IpRange] {
        &self.trust
    }

    fn trusts(&self, address: IpAddr) -> bool {
        self.trust.iter().any(|range| range.contains(address))
    }

    /// How the client reached the site: as observed on its connection, or as stated by a trusted
    /// proxy. Most proxies pass on a client's own `X-Forwarded-Host`, so that header can select only
    /// a host that `is_own_host` accepts.
    pub fn client_endpoint<'a>(
        &self,
        headers: &'a HeaderMap,
        observed: ClientEndpoint<'a>,
        is_own_host: impl Fn(&str) -> bool,
    ) -> ClientEndpoint<'a> {
        if self.trust.is_empty() || !observed.address.is_some_and(|it| self.trusts(it)) {
            return observed;
        }
        // Traefik states `ws` or `wss` for WebSockets.
        let scheme = find_stated_scheme(headers).unwrap_or_default();
        let is_one_of = |names: [&str; 2]| names.iter().any(|it| it.eq_ignore_ascii_case(scheme));
        let secure = is_one_of(["https", "wss"]) || (observed.secure && !is_one_of(["http", "ws"]));
        let named = find_last_member(headers, &HOST).filter(|host| is_own_host(host));
        ClientEndpoint { secure, authority: named.unwrap_or(observed.authority), ..observed }
    }

    /// Whether [`ForwardedRules::headers`] replaces this header of a client.
    pub(crate) fn replaces(&self, name: &HeaderName) -> bool {
        self.is_enabled() && [FOR, PROTO, HOST, FORWARDED].contains(name)
    }

    /// Adds the site's headers about the client to a request for an origin. `client` are the
    /// client's own headers; the response to a `shared` request may be served to other clients.
    #[must_use]
    pub fn headers(
        &self,
        mut headers: HeaderMap,
        client: &HeaderMap,
        front: ClientEndpoint<'_>,
        shared: bool,
    ) -> HeaderMap {
        if !self.is_enabled() {
            return headers;
        }
        for name in [FOR, PROTO, HOST, FORWARDED]
            .iter()
            .map(HeaderName::as_str)
            .chain(SCHEME_AND_PORT_OVERRIDES)
        {
            headers.remove(name);
        }
        let names_client = !shared || self.shared_address;
        let address = if names_client { front.address } else { None };
        let address = address.map(|address| address.to_canonical());
        match self.send {
            ForwardedHeaders::None => {}
            ForwardedHeaders::XForwarded => {
                if let Some(address) = address {
                    hop::set(&mut headers, FOR, appended(client, &FOR, &address.to_string()));
                }
                hop::set(&mut headers, PROTO, front.scheme());
                if !front.authority.is_empty() {
                    hop::set(&mut headers, HOST, front.authority);
                }
            }
            ForwardedHeaders::Forwarded => {
                // Origins read host and scheme in the first element that has them.
                let mut elements =
                    if names_client { list_for_parameters(client).collect() } else { Vec::new() };
                elements.push(element(address, front));
                hop::set(&mut headers, FORWARDED, elements.join(", "));
            }
        }
        headers
    }

    /// Restores the headers written by [`ForwardedRules::headers`], so that a client cannot
    /// override them.
    pub fn restore(&self, from: &HeaderMap, to: &mut HeaderMap) {
        let names: &[HeaderName] = match self.send {
            ForwardedHeaders::None => &[],
            ForwardedHeaders::XForwarded => &[FOR, PROTO, HOST],
            ForwardedHeaders::Forwarded => &[FORWARDED],
        };
        for (name, value) in names.iter().filter_map(|name| Some((name, from.get(name)?))) {
            to.insert(name, value.clone());
        }
    }
}

/// The last member of a list. The trusted proxy wrote it; earlier ones may be the client's.
fn find_last_member<'a>(headers: &'a HeaderMap, name: &HeaderName) -> Option<&'a str> {
    str::from_utf8(hop::members(headers, name).last()?).ok()
}

/// The scheme that the nearest proxy states, whether or not the site trusts that proxy.
pub fn find_stated_scheme(headers: &HeaderMap) -> Option<&str> {
    find_last_member(headers, &PROTO)
}

/// Appends a member to the client's list.
fn appended(client: &HeaderMap, name: &HeaderName, member: &str) -> Vec<u8> {
    let lines = client.get_all(name).iter().map(HeaderValue::as_bytes);
    let all: Vec<_> = lines.filter(|line| !line.is_empty()).chain([member.as_bytes()]).collect();
    all.join(&b", "[..])
}

/// Formats a `Forwarded` element; values that are not tokens are quoted (RFC 7239 section 4).
fn element(address: Option<IpAddr>, front: ClientEndpoint<'_>) -> String {
    let mut pairs = Vec::with_capacity(3);
    match address {
        Some(IpAddr::V4(address)) => pairs.push(format!("for={address}")),
        Some(IpAddr::V6(address)) => pairs.push(format!("for=\"[{address}]\"")),
        None => {}
    }
    pairs.push(format!("proto={}", front.scheme()));
    if !front.authority.is_empty() {
        pairs.push(format!("host=\"{}\"", front.authority));
    }
    pairs.join(";")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::headers_tests::headers;

    fn rules(text: &str) -> ForwardedRules {
        read_forwarded(&toml::from_str(text).unwrap()).unwrap()
    }

    fn front(address: &str) -> ClientEndpoint<'static> {
        ClientEndpoint { address: address.parse().ok(), secure: false, authority: "a.test:8080" }
    }

    /// The headers that the origin receives for a client's headers, as `name: value` lines.
    fn sent(rules: &ForwardedRules, client: &str, address: &str, shared: bool) -> Vec<String> {
        let client = headers(client);
        let front = rules.client_endpoint(&client, front(address), |_| true);
        let sent = rules.headers(client.clone(), &client, front, shared);
        let mut lines: Vec<_> = sent
            .iter()
            .map(|(name, value)| format!("{name}: {}", value.to_str().unwrap()))
            .collect();
        lines.sort_unstable();
        lines
    }

    #[test]
    fn headers_are_unchanged_by_default() {
        let client = "x-forwarded-for: 1.1.1.1 | accept: a/b";
        let lines = sent(&ForwardedRules::default(), client, "192.0.2.7", false);
        assert_eq!(lines, ["accept: a/b", "x-forwarded-for: 1.1.1.1"]);
    }

    #[test]
    fn x_forwarded_appends_the_address_and_replaces_scheme_and_host() {
        let rules = rules("send = \"x-forwarded\"");
        let client = "x-forwarded-for: 1.1.1.1 | x-forwarded-proto: https | \
                      x-forwarded-host: evil.test | forwarded: for=2.2.2.2";
        let known = ["x-forwarded-host: a.test:8080", "x-forwarded-proto: http"];
        let lines = sent(&rules, client, "::ffff:192.0.2.7", false);
        assert_eq!(lines, ["x-forwarded-for: 1.1.1.1, 192.0.2.7", known[0], known[1]]);
        assert_eq!(sent(&rules, client, "192.0.2.7", true), known, "others may get the response");
    }

    #[test]
    fn shared_address_adds_the_client_to_shared_requests() {
        let rules = rules("send = \"x-forwarded\"\nshared_address = true");
        let lines = sent(&rules, "x-forwarded-for: 1.1.1.1", "192.0.2.7", true);
        assert_eq!(lines[0], "x-forwarded-for: 1.1.1.1, 192.0.2.7");
    }

    #[test]
    fn forwarded_header_gets_one_more_element() {
        let rules = rules("send = \"forwarded\"");
        let client = "forwarded: for=1.1.1.1 | x-forwarded-for: 2.2.2.2";
        let own = "proto=http;host=\"a.test:8080\"";
        assert_eq!(
            sent(&rules, client, "2001:db8::7", false),
            [format!("forwarded: for=1.1.1.1, for=\"[2001:db8::7]\";{own}")]
        );
        assert_eq!(sent(&rules, client, "192.0.2.7", true), [format!("forwarded: {own}")]);
    }

    #[test]
    fn a_client_cannot_state_host_scheme_or_port_beside_the_node() {
        let client = "forwarded: host=b.test, For=\"[::1]:80\";proto=https, for=\"a\\\"host=b | \
                      x-forwarded-port: 6666 | x-forwarded-ssl: on | x-forwarded-scheme: https | x-scheme: a";
        let own = "for=192.0.2.7;proto=http;host=\"a.test:8080\"";
        assert_eq!(
            sent(&rules("send = \"forwarded\""), client, "192.0.2.7", false),
            [format!("forwarded: for=\"[::1]:80\", {own}")]
        );
    }

    #[test]
    fn a_proxy_may_state_the_scheme_of_a_websocket() {
        let rules = rules("trust = [\"10.0.0.0/8\"]");
        for (scheme, secure) in [("wss", true), ("ws", false)] {
            let stated = headers(&format!("x-forwarded-proto: {scheme}"));
            let observed = ClientEndpoint { secure: !secure, ..front("10.1.2.3") };
            assert_eq!(rules.client_endpoint(&stated, observed, |_| true).secure, secure);
        }
    }

    #[test]
    fn only_trusted_proxies_can_set_scheme_and_host() {
        let rules = rules("trust = [\"10.0.0.0/8\"]");
        let claimed = headers("x-forwarded-proto: http, HTTPS | x-forwarded-host: x, www.test");
        let scheme_and_host = |headers: &HeaderMap, address| {
            let found = rules.client_endpoint(headers, front(address), |host| host == "www.test");
            (found.scheme(), found.authority.to_owned())
        };
        assert_eq!(scheme_and_host(&claimed, "10.1.2.3"), ("https", "www.test".to_owned()));
        assert_eq!(scheme_and_host(&claimed, "192.0.2.7"), ("http", "a.test:8080".to_owned()));
        let nonsense = headers("x-forwarded-proto: gopher | x-forwarded-host: a/b");
        assert_eq!(scheme_and_host(&nonsense, "10.1.2.3"), ("http", "a.test:8080".to_owned()));
        let of_client = headers("x-forwarded-proto: https, http | x-forwarded-host: www.test, x");
        assert_eq!(scheme_and_host(&of_client, "10.1.2.3"), ("http", "a.test:8080".to_owned()));
    }

    #[test]
    fn connection_header_cannot_remove_forwarded_headers() {
        let rules = rules("send = \"x-forwarded\"");
        let client = headers("connection: x-forwarded-for, x-forwarded-proto");
        let with_forwarded = rules.headers(client.clone(), &client, front("192.0.2.7"), false);
        let mut sent = hop::pass_headers(&with_forwarded);
        rules.restore(&with_forwarded, &mut sent);
        assert_eq!(
            (&sent[&FOR], &sent[&PROTO]),
            (&"192.0.2.7".parse().unwrap(), &"http".parse().unwrap())
        );
    }
}
