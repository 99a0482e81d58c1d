//! PURE. Secrets in the format of Kubernetes' `.dockerconfigjson`: a user and a password per registry.
//!
//! Invariants: a registry gets only its own entry. No message contains any part of the file.

use std::collections::HashMap;

use data_encoding::BASE64;
use http::HeaderValue;
use serde_json::Value;
use shoal_http::site::Site;

/// The names that clients use for Docker Hub; the first is its host.
const DOCKER_HUB: [&str; 3] = ["registry-1.docker.io", "index.docker.io", "docker.io"];

/// Values of `Authorization`, by the registry's host and port.
pub(super) struct PullSecret(HashMap<String, HeaderValue>);

impl PullSecret {
    /// Parses a file. Entries without a password, or for only some repositories, are left out.
    pub(super) fn parse(bytes: &[u8]) -> Result<Self, String> {
        let document: Value = serde_json::from_slice(bytes)
            .map_err(|error| format!("line {} is not valid JSON", error.line()))?;
        let entries = document["auths"].as_object().ok_or("its JSON has no object \"auths\"")?;
        let entries =
            entries.iter().filter_map(|(key, entry)| Some((parse_host(key)?, parse_user(entry)?)));
        Ok(Self(entries.collect()))
    }

    /// The entry for the site's origin, or else for the name by which the client selected it.
    pub(super) fn find(&self, site: &Site) -> Option<HeaderValue> {
        let names = [Some(site.authority().as_str()), site.registry_name()];
        names.into_iter().flatten().find_map(|name| self.0.get(&parse_host(name)?)).cloned()
    }
}

/// The host and port in a key, which may be a URL.
fn parse_host(key: &str) -> Option<String> {
    let key = key.to_ascii_lowercase();
    let rest = key.split_once("://").map_or(key.as_str(), |(_, rest)| rest);
    let (host, path) = rest.split_once('/').unwrap_or((rest, ""));
    let host = host.strip_suffix(":443").unwrap_or(host);
    let host = if DOCKER_HUB.contains(&host) { DOCKER_HUB[0] } else { host };
    matches!(path.trim_end_matches('/'), "" | "v1" | "v2").then(|| host.to_owned())
}

fn parse_user(entry: &Value) -> Option<HeaderValue> {
    let text = |name: &str| entry[name].as_str().filter(|text| !text.is_empty());
    let pair = match text("auth") {
        Some(encoded) => BASE64.decode(encoded.as_bytes()).ok()?,
        None => format!("{}:{}", text("username")?, text("password")?).into_bytes(),
    };
    let mut value = HeaderValue::from_str(&format!("Basic {}", BASE64.encode(&pair))).ok()?;
    value.set_sensitive(true);
    pair.contains(&b':').then_some(value)
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use shoal_http::site::Sites;

    use super::*;

    #[test]
    fn each_registry_gets_its_own_entry() {
        let file = json!({ "auths": {
            "https://index.docker.io/v1/": { "auth": BASE64.encode(b"hub:1") },
            "One.test:5000": { "username": "one", "password": "2" },
            "lab": { "username": "lab", "password": "3" },
            "two.test/team": { "username": "team", "password": "4" },
            "three.test": {},
        }});
        let secret = PullSecret::parse(file.to_string().as_bytes()).unwrap();
        let text = "name = \"a\"\nhosts = [\"*\"]\norigin = \"https://registry-1.docker.io\"\n\
                    registries = [\"one.test:5000\", \"lab=http://l.test\", \"*.test\"]";
        let site = Sites::new(vec![toml::from_str(text).unwrap()]).unwrap().get("a").unwrap();
        for (query, expected) in [
            ("", Some("hub:1")),
            ("ns=one.test:5000", Some("one:2")),
            ("ns=lab", Some("lab:3")),
            ("ns=one.test", None),
            ("ns=two.test", None),
            ("ns=three.test", None),
        ] {
            let found = secret.find(&site.clone().for_target(&format!("/v2/?{query}")));
            let expected = expected.map(|pair| format!("Basic {}", BASE64.encode(pair.as_bytes())));
            assert_eq!(found.map(|it| it.to_str().unwrap().to_owned()), expected, "{query}");
        }
    }

    #[test]
    fn errors_do_not_quote_the_file() {
        for (text, phrase) in [("{\n hunter2", "line 2"), ("{\"hunter2\": 1}", "auths")] {
            let error = PullSecret::parse(text.as_bytes()).err().unwrap();
            assert!(error.contains(phrase) && !error.contains("hunter2"), "{error}");
        }
    }
}
