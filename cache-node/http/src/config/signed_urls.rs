//! PURE. The settings of a site that serves only signed URLs. The edge verifies the signatures.
//!
//! Decided: a site lists the paths that need no signature, not those that need one. An origin may
//! accept many spellings of a path, and an unforeseen spelling must not be served unsigned.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::credentials::is_plain_name;
use super::errors::SiteErrors;

/// The query parameters of a signature, in their order. They are never part of a cache key.
pub const SIGNATURE_PARAMETERS: [&str; 4] = ["URLPrefix", "Expires", "KeyName", "Signature"];
/// Most keys of a site.
const KEYS_MAX: usize = 8;
/// Most prefixes that need no signature.
const PREFIXES_MAX: usize = 64;

/// The table `signed_urls` of a site.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, JsonSchema, Serialize)]
#[serde(default, deny_unknown_fields)]
pub struct SignedUrlsConfig {
    /// Up to 8 files in `node.secrets_dir`, each with a key in base64url. A signature's `KeyName`
    /// selects the file.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub keys: Vec<String>,
    /// Path prefixes that are served without a signature.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub unsigned_prefixes: Vec<String>,
}

impl SignedUrlsConfig {
    /// Whether requests need a signature.
    pub fn is_enabled(&self) -> bool {
        !self.keys.is_empty()
    }

    /// The query parameters that the site's cache keys ignore, so that a purge or a prefetch of a
    /// signed URL applies to the object.
    pub(crate) fn ignored_parameters(&self) -> impl Iterator<Item = String> {
        let names: &[&str] = if self.is_enabled() { &SIGNATURE_PARAMETERS } else { &[] };
        names.iter().copied().map(str::to_owned)
    }
}

/// Whether `name` may be the name of a signing key.
pub fn is_key_name(name: &str) -> bool {
    is_plain_name(name) && !name.starts_with('.')
}

/// Reports invalid values, and a conflict with the site's `registries`.
pub(crate) fn check_signed_urls(
    config: &SignedUrlsConfig,
    registries: &[String],
    faults: &mut SiteErrors,
) {
    const KEYS: &str = "signed_urls.keys";
    const PREFIXES: &str = "signed_urls.unsigned_prefixes";
    let SignedUrlsConfig { keys, unsigned_prefixes } = config;
    if keys.len() > KEYS_MAX || !keys.iter().all(|name| is_key_name(name)) {
        // The value is not shown: it may be the key itself.
        let remedy = "write at most 8 names of files in node.secrets_dir, not paths and not keys";
        faults.add(KEYS, "(not shown)", remedy);
    }
    if unsigned_prefixes.len() > PREFIXES_MAX {
        faults.add(PREFIXES, format!("{} prefixes", unsigned_prefixes.len()), "write at most 64");
    }
    let is_path = |prefix: &str| {
        let is_plain = |c: char| c.is_ascii_graphic() && !"?#*".contains(c);
        prefix.len() > 1 && prefix.starts_with('/') && prefix.chars().all(is_plain)
    };
    for prefix in unsigned_prefixes.iter().filter(|prefix| !is_path(prefix)) {
        let remedy = "write unsigned_prefixes as percent-encoded paths below \"/\", such as \
                      \"/player/\", without '*' or a query";
        faults.add(PREFIXES, prefix, remedy);
    }
    if keys.is_empty() && !unsigned_prefixes.is_empty() {
        faults.add(KEYS, "missing", "name a key, or nothing needs a signature");
    }
    if !keys.is_empty() && !registries.is_empty() {
        let remedy = "remove signed_urls or registries: their clients cannot sign";
        faults.add(KEYS, "(not shown)", remedy);
    }
}

#[cfg(test)]
mod tests {
    use crate::site::{SiteConfig, Sites};

    fn site(more: &str) -> SiteConfig {
        toml::from_str(&format!("name = \"a\"\nhosts = [\"a\"]\norigin = \"http://o\"\n{more}"))
            .unwrap()
    }

    #[test]
    fn settings_that_would_not_protect_the_site_are_refused() {
        for table in [
            r#"{ keys = ["../hunter2"] }"#,
            r#"{ keys = ["hunter2hunter2hunter2w=="] }"#,
            r#"{ unsigned_prefixes = ["/player/"] }"#,
            r#"{ keys = ["k"], unsigned_prefixes = ["/"] }"#,
            r#"{ keys = ["k"], unsigned_prefixes = [""] }"#,
            r#"{ keys = ["k"], unsigned_prefixes = ["/player/*"] }"#,
            "{ keys = [\"k\"] }\nregistries = [\"r.test\"]",
        ] {
            let errors = Sites::new(vec![site(&format!("signed_urls = {table}"))]).unwrap_err();
            assert!(errors[0].field.starts_with("signed_urls."), "{table}");
            assert!(!errors[0].to_string().contains("hunter2"), "{}", errors[0]);
        }
    }

    #[test]
    fn cache_keys_ignore_signatures_only_at_sites_that_verify_them() {
        let target = "/a?v=1&Expires=1&KeyName=k&Signature=x";
        for (more, expected) in [("signed_urls.keys = [\"k\"]", "/a?v=1"), ("", target)] {
            let site = Sites::new(vec![site(more)]).unwrap().get("a").unwrap();
            assert_eq!(site.key.target(target), expected);
        }
        assert!(serde_json::to_value(site("")).unwrap().get("signed_urls").is_none());
    }
}
