//! The address of an edge or of the origin (PURE): `http://host:port` or `https://host:port`,
//! without a path.

use std::{fmt, str::FromStr};

use http::Uri;
use serde::{Deserialize, Serialize};

/// A server's address, normalised so that different spellings compare equal.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct EdgeUrl(String);

impl FromStr for EdgeUrl {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let text = text.trim();
        let malformed =
            || format!("`{text}` is not a URL; write for example http://127.0.0.1:8080");
        let port = match text.split_once("://") {
            Some(("http", _)) => 80,
            Some(("https", _)) => 443,
            _ => {
                let remedy =
                    "does not start with http:// or https://; no other scheme is supported";
                return Err(format!("`{text}` {remedy}"));
            }
        };
        let uri: Uri = text.parse().map_err(|_| malformed())?;
        if !matches!(uri.path(), "" | "/") || uri.query().is_some() {
            let remedy = "give the address alone, for example http://127.0.0.1:8080";
            return Err(format!("`{text}` has a path; {remedy}"));
        }
        let authority =
            uri.authority().filter(|it| !it.host().is_empty() && !it.as_str().contains('@'));
        let authority = authority.ok_or_else(malformed)?;
        let scheme = uri.scheme_str().unwrap_or_default();
        let host = authority.host().to_ascii_lowercase();
        Ok(Self(format!("{scheme}://{host}:{}", authority.port_u16().unwrap_or(port))))
    }
}

impl EdgeUrl {
    /// `http` or `https`.
    pub fn scheme(&self) -> &str {
        self.0.split("://").next().unwrap_or_default()
    }

    /// Host and port.
    pub fn authority(&self) -> &str {
        self.0.split("://").nth(1).unwrap_or_default()
    }
}

impl fmt::Display for EdgeUrl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(text: &str) -> Result<String, String> {
        text.parse::<EdgeUrl>().map(|url| url.to_string())
    }

    #[test]
    fn addresses_are_normalised() {
        assert_eq!(parse("http://127.0.0.1:8080").unwrap(), "http://127.0.0.1:8080");
        assert_eq!(parse(" http://Edge.example/ ").unwrap(), "http://edge.example:80");
        assert_eq!(parse("https://Edge.example/").unwrap(), "https://edge.example:443");
        assert_ne!("https://a:1".parse::<EdgeUrl>(), "http://a:1".parse());
        assert_eq!(parse("http://[::1]:81").unwrap(), "http://[::1]:81");
    }

    #[test]
    fn invalid_addresses_are_rejected_with_a_remedy() {
        assert!(parse("127.0.0.1:8080").unwrap_err().contains("does not start with"));
        assert!(parse("ftp://a:1").unwrap_err().contains("does not start with"));
        assert!(parse("http://a:1/x").unwrap_err().contains("has a path"));
        assert!(parse("http://a:1/?x").unwrap_err().contains("has a path"));
        assert!(parse("http://").unwrap_err().contains("is not a URL"));
        assert!(parse("http://a b").unwrap_err().contains("is not a URL"));
        assert!(parse("http://me@a:1").unwrap_err().contains("is not a URL"));
    }
}
