//! PURE. A site's TLS settings for connections to its origins.
//!
//! Invariant: the server name and the client certificate apply only to the site's own origins.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::credentials::is_plain_name;
use super::errors::SiteErrors;
use crate::uri::address::host_is_valid;

/// TLS towards a site's origins. Files are named like secrets: they are in `node.secrets_dir`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Deserialize, JsonSchema, Serialize)]
#[serde(deny_unknown_fields, default)]
pub struct OriginTls {
    /// PEM file with more CAs, trusted for all hosts of this site: origins, registries, redirects,
    /// links and token servers.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ca: Option<String>,
    /// The name that is sent in the handshake and expected in the certificate, instead of the
    /// origin's host. `Host` does not change.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub server_name: Option<String>,
    /// PEM file with the certificate chain that nodes present.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub client_cert: Option<String>,
    /// PEM file with the private key; `client_cert` by default.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub client_key: Option<String>,
}

impl OriginTls {
    /// The settings for hosts other than the site's own origins.
    #[must_use]
    pub fn for_other_hosts(&self) -> Self {
        Self { ca: self.ca.clone(), ..Self::default() }
    }

    /// Reports invalid values.
    pub(crate) fn check(&self, faults: &mut SiteErrors) {
        const FIELD: &str = "origin_tls";
        let files = [
            ("ca", &self.ca),
            ("client_cert", &self.client_cert),
            ("client_key", &self.client_key),
        ];
        for (key, name) in files {
            if name.as_deref().is_some_and(|name| !is_plain_name(name)) {
                // The value is not shown: it may be the private key itself.
                let remedy =
                    "write the name of a file in node.secrets_dir, not a path and not its content";
                faults.add(FIELD, key, remedy);
            }
        }
        let is_invalid = |name: &&String| !host_is_valid(name) || name.contains(['*', '[']);
        if let Some(name) = self.server_name.as_ref().filter(is_invalid) {
            faults.add(FIELD, name, "write server_name as a host name without a port");
        }
        if self.client_key.is_some() && self.client_cert.is_none() {
            faults.add(FIELD, "client_key", "write client_cert too");
        }
    }
}

#[cfg(test)]
mod tests {
    use crate::site::Sites;

    fn read(keys: &str) -> Result<Sites, String> {
        let text = format!(
            "name = \"a\"\nhosts = [\"a\"]\norigin = \"https://o.test\"\n\
             registries = [\"o.test\", \"other.test\"]\norigin_tls = {{ {keys} }}"
        );
        Sites::new(vec![toml::from_str(&text).unwrap()]).map_err(|errors| errors[0].to_string())
    }

    #[test]
    fn invalid_settings_are_refused_without_their_content() {
        for (keys, phrase) in [
            ("ca = \"../hunter2\"", "not a path"),
            ("client_cert = \"a\", client_key = \"BEGIN hunter2\"", "client_key"),
            ("client_key = \"a\"", "client_cert too"),
            ("server_name = \"a.test:443\"", "without a port"),
        ] {
            let error = read(keys).unwrap_err();
            assert!(error.contains(phrase) && !error.contains("hunter2"), "{error}");
        }
    }

    #[test]
    fn other_hosts_get_only_the_ca() {
        let sites = read("ca = \"a\", server_name = \"b\", client_cert = \"c\"").unwrap();
        let site = sites.get("a").unwrap();
        assert_eq!(site.clone().for_target("/v2/?ns=o.test").tls, site.origin_tls);
        let other = site.clone().for_target("/v2/?ns=other.test");
        assert_eq!((other.tls.ca.as_deref(), &other.tls.client_cert), (Some("a"), &None));
        let first = site.origins().next().unwrap();
        assert_eq!(site.for_other_host(first.clone()).tls, other.tls);
    }
}
