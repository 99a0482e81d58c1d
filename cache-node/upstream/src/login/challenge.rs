//! PURE. Parses a registry's challenge (`WWW-Authenticate`, RFC 9110 section 11.6.1), and
//! determines where to request tokens.

use http::header::WWW_AUTHENTICATE;
use http::uri::Scheme;
use http::{HeaderMap, Uri};
use percent_encoding::{AsciiSet, percent_decode_str, utf8_percent_encode};
use shoal_http::caching::syntax::split_unquoted;
use shoal_http::site::{OriginUrl, host_of};

use super::s3::RESERVED;
use crate::Destination;

/// Longest header with a challenge, in bytes.
const CHALLENGE_BYTES_MAX: usize = 4_096;
/// Characters that are encoded in the parameters of a token request.
const IN_PARAMETERS: &AsciiSet = &RESERVED.remove(b':').remove(b'/').remove(b',');

/// What a 401 asks for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Challenge {
    /// User and password.
    Basic,
    /// A token.
    Bearer(Realm),
}

/// The token server. The scope in a challenge is ignored, since it may ask for more than a pull.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Realm {
    url: String,
    service: Option<String>,
}

impl Challenge {
    /// The challenge in a response; a token is preferred to a password.
    pub(super) fn from_headers(headers: &HeaderMap) -> Option<Self> {
        let lines = headers.get_all(WWW_AUTHENTICATE).iter().filter_map(|line| line.to_str().ok());
        let lines = lines.filter(|line| line.len() <= CHALLENGE_BYTES_MAX);
        lines.flat_map(parse_challenges).min_by_key(|challenge| *challenge == Self::Basic)
    }
}

/// All challenges in one header line that are understood.
fn parse_challenges(text: &str) -> Vec<Challenge> {
    let mut found = Vec::new();
    for (member, _) in split_unquoted(text.as_bytes(), b',') {
        let member = std::str::from_utf8(member).unwrap_or_default().trim();
        // The scheme precedes its first parameter.
        let (scheme, parameter) = match member.split_once([' ', '\t']) {
            Some((scheme, parameter)) if !scheme.contains('=') => (scheme, parameter.trim_start()),
            _ if member.contains('=') => ("", member),
            _ => (member, ""),
        };
        match scheme.to_ascii_lowercase().as_str() {
            "basic" => found.push(Challenge::Basic),
            "bearer" => found.push(Challenge::Bearer(Realm::default())),
            _ => {}
        }
        let (name, value) = parameter.split_once('=').unwrap_or_default();
        if let Some(Challenge::Bearer(realm)) = found.last_mut() {
            match name.to_ascii_lowercase().as_str() {
                "realm" => realm.url = unquoted(value),
                "service" => realm.service = Some(unquoted(value)),
                _ => {}
            }
        }
    }
    found
}

/// The text of a token or of a quoted string.
fn unquoted(value: &str) -> String {
    let Some(quoted) = value.strip_prefix('"') else { return value.to_owned() };
    let mut escaped = false;
    let is_text = |c: &char| {
        escaped = *c == '\\' && !escaped;
        !escaped
    };
    quoted.strip_suffix('"').unwrap_or(quoted).chars().filter(is_text).collect()
}

impl Realm {
    /// Where to request a token that may pull `repository`, with path and query. Without a
    /// repository the token has no scope.
    ///
    /// # Errors
    /// When the site does not allow that host, with the remedy.
    pub(super) fn locate(
        &self,
        to: Destination<'_>,
        repository: &str,
    ) -> Result<(OriginUrl, String), String> {
        let url: Uri = self.url.parse().unwrap_or_default();
        let origin = url.scheme().cloned().zip(url.authority().cloned());
        let (scheme, authority) = origin
            .filter(|(scheme, _)| [Scheme::HTTP, Scheme::HTTPS].contains(scheme))
            .filter(|(_, authority)| !authority.as_str().contains('@'))
            .ok_or("the registry names no valid URL for tokens")?;
        let host = authority.host().to_ascii_lowercase();
        let server = OriginUrl { scheme, authority };
        // Another port may belong to somebody else, which matters if a password is sent.
        let is_same_service = server.scheme == to.origin.scheme && port(&server) == port(to.origin);
        let is_own = host_of(to.origin.authority.as_str()) == host
            && (is_same_service || to.site.credentials.is_anonymous());
        if !is_own && !to.site.credentials.allows_token_host(to.origin, &host) {
            return Err(format!(
                "the registry's tokens are issued by {server}; if that is right, add {host:?} to \
                 credentials.token_hosts"
            ));
        }
        if server.scheme == Scheme::HTTP && to.origin.scheme == Scheme::HTTPS {
            return Err("the registry wants the password in plain text, by http://".to_owned());
        }
        let is_kept = |pair: &&str| {
            let pair = percent_decode_str(pair).decode_utf8_lossy().to_ascii_lowercase();
            !pair.is_empty() && !pair.starts_with("scope")
        };
        let query = url.query().unwrap_or_default().split(['&', ';']);
        let mut query: Vec<String> = query.filter(is_kept).map(str::to_owned).collect();
        let scope = (!repository.is_empty()).then(|| format!("repository:{repository}:pull"));
        let service = self.service.iter().map(|service| ("service", service.as_str()));
        for (name, value) in service.chain(scope.as_deref().map(|scope| ("scope", scope))) {
            query.push(format!("{name}={}", utf8_percent_encode(value, IN_PARAMETERS)));
        }
        let mark = if query.is_empty() { "" } else { "?" };
        Ok((server, format!("{}{mark}{}", url.path(), query.join("&"))))
    }
}

/// The port of a URL, or the default of its scheme.
pub(super) fn port(url: &OriginUrl) -> u16 {
    url.authority.port_u16().unwrap_or(if url.scheme == Scheme::HTTPS { 443 } else { 80 })
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use shoal_http::site::{Site, Sites};

    use super::*;

    const DOCKER: &str = "Bearer realm=\"https://auth.docker.test/token\",service=\"registry.docker.test\",\
                          scope=\"repository:library/alpine:pull\"";

    fn challenge(lines: &[&str]) -> Option<Challenge> {
        let mut headers = HeaderMap::new();
        for line in lines {
            headers.append(WWW_AUTHENTICATE, line.parse().unwrap());
        }
        Challenge::from_headers(&headers)
    }

    fn site(hosts: &str) -> Arc<Site> {
        let text = format!(
            "name = \"a\"\nhosts = [\"*\"]\norigin = \"https://registry.docker.test\"\n\
             access = \"origin\"\n\
             credentials = {{ scheme = \"registry\", secret = \"a\", token_hosts = [{hosts}] }}"
        );
        Sites::new(vec![toml::from_str(&text).unwrap()]).unwrap().get("a").unwrap()
    }

    fn locate(line: &str, hosts: &str) -> Result<String, String> {
        let Some(Challenge::Bearer(realm)) = challenge(&[line]) else { panic!("{line}") };
        let site = site(hosts);
        let origin = site.origins().next().unwrap();
        realm
            .locate(Destination { site: &site, origin }, "library/alpine")
            .map(|(url, target)| format!("{url}{target}"))
    }

    #[test]
    fn challenges_are_found_among_others() {
        assert_eq!(challenge(&["Basic realm=\"x\""]), Some(Challenge::Basic));
        assert_eq!(challenge(&["Negotiate", "Digest realm=\"a, Basic\", nonce=b"]), None);
        assert_eq!(challenge(&[]), None);
        let bearer = challenge(&[DOCKER]).unwrap();
        for lines in [
            &["Basic realm=\"x\"", DOCKER][..],
            &[&format!("Basic realm=\"x, y\", {DOCKER}")],
            &[&DOCKER.replace("Bearer", "bearer").replace(',', " , ")],
        ] {
            assert_eq!(challenge(lines).as_ref(), Some(&bearer), "{lines:?}");
        }
        let odd = "Bearer realm=\"a\\\"b\", service=\"un";
        let expected = Realm { url: "a\"b".into(), service: Some("un".into()) };
        assert_eq!(challenge(&[odd]), Some(Challenge::Bearer(expected)));
    }

    #[test]
    fn tokens_may_only_pull_the_requested_repository() {
        let greedy = "Bearer realm=\"https://registry.docker.test/t?a=b&%73cope=registry:catalog:*\",\
                      service=\"x&scope=y\",scope=\"repository:library/alpine:pull,push other\"";
        let url = "https://registry.docker.test/t?a=b&service=x%26scope%3Dy&\
                   scope=repository:library/alpine:pull";
        assert_eq!(locate(greedy, ""), Ok(url.to_owned()));
    }

    #[test]
    fn anonymous_tokens_of_docker_hub_need_no_setting() {
        let line = "Bearer realm=\"https://auth.docker.io/token\"";
        let Some(Challenge::Bearer(realm)) = challenge(&[line]) else { panic!("{line}") };
        for (host, secret, expected) in [
            ("registry-1.docker.io", "", true),
            ("registry-1.docker.io", "account", false),
            ("other.test", "", false),
        ] {
            let text = format!(
                "name = \"a\"\nhosts = [\"*\"]\norigin = \"https://{host}\"\naccess = \"origin\"\n\
                 credentials = {{ scheme = \"registry\", secret = \"{secret}\" }}"
            );
            let site = Sites::new(vec![toml::from_str(&text).unwrap()]).unwrap().get("a").unwrap();
            let to = Destination { site: &site, origin: site.origins().next().unwrap() };
            assert_eq!(realm.locate(to, "app").is_ok(), expected, "{host} {secret}");
        }
    }

    #[test]
    fn tokens_are_requested_only_from_listed_hosts() {
        let url = "https://auth.docker.test/token?service=registry.docker.test&\
                   scope=repository:library/alpine:pull";
        assert_eq!(locate(DOCKER, "\"auth.docker.test\""), Ok(url.to_owned()));
        let refused = locate(DOCKER, "").unwrap_err();
        assert!(refused.contains("\"auth.docker.test\" to credentials.token_hosts"), "{refused}");
        assert!(locate("Bearer realm=\"https://registry.docker.test:443/t\"", "").is_ok());
        let other_port = "Bearer realm=\"https://registry.docker.test:5001/t\"";
        assert!(locate(other_port, "").unwrap_err().contains("credentials.token_hosts"));
        assert!(locate(other_port, "\"registry.docker.test\"").is_ok());
        for wrong in [
            "http://registry.docker.test/t",
            "file:///etc/passwd",
            "/token",
            "",
            "https://registry.docker.test@evil.test/",
            "https://evil.test/registry.docker.test",
        ] {
            assert!(locate(&format!("Bearer realm=\"{wrong}\""), "").is_err(), "{wrong}");
        }
    }
}
