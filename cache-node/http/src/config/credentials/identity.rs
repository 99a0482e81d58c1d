//! PURE. The cloud identities that a site can use instead of a secret.
//!
//! Invariant: a site only names the cloud. Each node's own configuration decides whether the node has
//! that identity, and which hosts may receive it.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The cloud whose workload identity a node uses.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Deserialize, JsonSchema, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum CloudIdentity {
    /// Web identity or EKS Pod Identity, for S3 and ECR.
    Aws,
    /// Google's workload identity, for Cloud Storage and Artifact Registry.
    Google,
    /// Microsoft Entra Workload ID, for Blob Storage and ACR.
    Azure,
}

impl CloudIdentity {
    /// The name in a site's and in a node's configuration.
    pub fn name(self) -> &'static str {
        match self {
            Self::Aws => "aws",
            Self::Google => "google",
            Self::Azure => "azure",
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::site::{Site, Sites};

    const OPEN: &str = "everyone_may_read = true";

    fn read_site(credentials: &str) -> Result<Arc<Site>, String> {
        let text = format!(
            "name = \"a\"\nhosts = [\"*\"]\norigin = \"http://o.test\"\n\
             registries = [\"*.acr.test\", \"other.test\"]\n[credentials]\n{credentials}"
        );
        let sites = Sites::new(vec![toml::from_str(&text).unwrap()]);
        sites.map(|sites| sites.get("a").unwrap()).map_err(|error| format!("{error:?}"))
    }

    #[test]
    fn an_identity_needs_its_scheme_and_a_rule_for_readers() {
        for (identity, scheme, more, phrase) in [
            ("aws", "s3", OPEN, ""),
            ("aws", "registry", OPEN, ""),
            ("google", "bearer", OPEN, ""),
            ("azure", "registry", OPEN, ""),
            ("aws", "bearer", OPEN, "for a bucket"),
            ("aws", "none", "", "for a bucket"),
            ("google", "s3", OPEN, "for a store"),
            ("azure", "basic", OPEN, "for a store"),
            ("aws", "s3", "secret = \"key\"", "choose one"),
            ("aws", "s3", "", "say who may read"),
            ("aws", "registry", "", "say who may read"),
        ] {
            let text = format!("identity = \"{identity}\"\nscheme = \"{scheme}\"\n{more}");
            match read_site(&text) {
                Ok(site) => {
                    assert!(phrase.is_empty() && site.credentials.is_open_to_all(), "{text}")
                }
                Err(error) => assert!(!phrase.is_empty() && error.contains(phrase), "{error}"),
            }
        }
    }

    #[test]
    fn a_request_with_an_identity_names_only_the_origin() {
        for (setting, phrase) in [
            ("host_header = \"client\"", "set host_header"),
            ("origin_tls.server_name = \"other.test\"", "remove origin_tls.server_name"),
        ] {
            let text = format!(
                "name = \"a\"\nhosts = [\"*\"]\norigin = \"https://o.test\"\n{setting}\n\
                 [credentials]\nscheme = \"bearer\"\nidentity = \"google\"\n{OPEN}"
            );
            let error = Sites::new(vec![toml::from_str(&text).unwrap()]).map(drop).unwrap_err();
            assert!(format!("{error:?}").contains(phrase), "{error:?}");
        }
    }

    #[test]
    fn a_registry_gets_only_the_identity_that_is_named_for_it() {
        let site = read_site(&format!(
            "{OPEN}\nscheme = \"registry\"\nidentity = \"google\"\n\
             registries = {{ \"b.acr.test\" = \"key\" }}\n\
             registry_identities = {{ \"*.ACR.test\" = \"azure\" }}"
        ))
        .unwrap();
        for (query, identity, secret) in [
            ("", Some(CloudIdentity::Google), ""),
            ("ns=a.acr.test", Some(CloudIdentity::Azure), ""),
            ("ns=b.acr.test", None, "key"),
            ("ns=other.test", None, ""),
        ] {
            let there = site.clone().for_target(&format!("/v2/?{query}"));
            assert_eq!(
                (there.credentials.identity, &*there.credentials.secret),
                (identity, secret)
            );
        }
        for (text, phrase) in [
            ("registry_identities = { \"other.test\" = \"aws\" }".to_owned(), "say who may read"),
            (format!("{OPEN}\nregistry_identities = {{ x = \"aws\" }}"), "site's registries list"),
            (
                format!("{OPEN}\nregistries.x = \"k\"\nregistry_identities.X = \"aws\""),
                "not in both",
            ),
        ] {
            assert!(read_site(&text).unwrap_err().contains(phrase), "{text}");
        }
    }
}
