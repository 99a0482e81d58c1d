//! PURE. The settings by which a site's purges reach other caches: its regions, its parent, and its webhook.

use http::uri::PathAndQuery;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use shoal_proto::limits::{NAME_BYTES_MAX, REGIONS_MAX};

use super::errors::SiteErrors;
use super::signed_urls::is_key_name;
use crate::uri::address::{OriginUrl, parse_origin};

/// Replaces a value that may be a secret itself.
const HIDDEN: &str = "(not shown)";
const FILE_REMEDY: &str =
    "write the name of a file in node.secrets_dir, not a path and not the token";

/// The table `purge_webhook` of a site.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, JsonSchema, Serialize)]
#[serde(default, deny_unknown_fields)]
pub struct WebhookConfig {
    /// The `http://` or `https://` URL that gets a `POST` with the purge as JSON.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub url: Option<String>,
    /// A file in `node.secrets_dir`, whose content is sent as a bearer token.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub secret: Option<String>,
}

impl WebhookConfig {
    /// The server and the target of a valid `url`.
    pub fn split_url(&self) -> Option<(OriginUrl, PathAndQuery)> {
        split_url(self.url.as_deref()?).ok()
    }
}

fn split_url(url: &str) -> Result<(OriginUrl, PathAndQuery), &'static str> {
    let path_at = url.match_indices('/').nth(2).map_or(url.len(), |(at, _)| at);
    let (server, target) = url.split_at(path_at);
    let target = if target.is_empty() { "/" } else { target };
    Ok((parse_origin(server)?, target.parse().map_err(|_| "percent-encode the path")?))
}

/// Whether a site may list a region of this name.
pub fn is_region_name(name: &str) -> bool {
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "-_.".contains(c);
    (1..=NAME_BYTES_MAX).contains(&name.len()) && name.chars().all(is_plain)
}

/// Reports the invalid values of these three settings.
pub(crate) fn check_regions(
    regions: &[String],
    parent_token: Option<&str>,
    webhook: &WebhookConfig,
    faults: &mut SiteErrors,
) {
    if regions.len() > REGIONS_MAX {
        faults.add("regions", format!("{} regions", regions.len()), "write at most 32");
    }
    for (at, name) in regions.iter().enumerate().take(REGIONS_MAX) {
        if !is_region_name(name) || regions[..at].contains(name) {
            let remedy =
                "write each token's name once, in 1 to 128 letters, digits, '-', '_' or '.'";
            faults.add("regions", name, remedy);
        }
    }
    let files =
        [("parent_token", parent_token), ("purge_webhook.secret", webhook.secret.as_deref())];
    for (field, _) in files.iter().filter(|(_, name)| name.is_some_and(|it| !is_key_name(it))) {
        faults.add(field, HIDDEN, FILE_REMEDY);
    }
    match webhook.url.as_deref().map(split_url) {
        Some(Err(remedy)) => faults.add("purge_webhook.url", HIDDEN, remedy),
        None if webhook.secret.is_some() => {
            faults.add("purge_webhook.url", "", "write the URL to call, or leave the secret out");
        }
        Some(Ok(_)) | None => {}
    }
}

#[cfg(test)]
mod tests {
    use crate::site::Sites;

    #[test]
    fn invalid_settings_name_their_field_and_no_secret() {
        for (keys, field) in [
            ("regions = ['eu', 'eu']", "regions"),
            ("regions = ['e u']", "regions"),
            ("parent_token = '../hunter2'", "parent_token"),
            ("purge_webhook.url = 'https://me:hunter2@cdn.test/purge'", "purge_webhook.url"),
            ("purge_webhook.url = 'cdn.test/hunter2'", "purge_webhook.url"),
            ("parent_token = 'eu'\norigin_path = '/www'", "origin_path"),
            ("parent_token = 'eu'\npath = [{ prefix = '/a/', strip_prefix = true }]", "path"),
            ("purge_webhook.secret = 'cdn'", "purge_webhook.url"),
            (
                "purge_webhook = { url = 'https://c.test', secret = '/hunter2' }",
                "purge_webhook.secret",
            ),
        ] {
            let text = format!("name = 'a'\nhosts = ['a']\norigin = 'http://o'\n{keys}");
            let errors = Sites::new(vec![toml::from_str(&text).unwrap()]).unwrap_err();
            assert_eq!(errors.iter().map(|it| it.field).collect::<Vec<_>>(), [field], "{keys}");
            assert!(!errors[0].to_string().contains("hunter2"), "{}", errors[0]);
        }
    }
}
