//! PURE. Derives credentials from a site, and checks them against the site's other settings.

use super::credentials::Credentials;
use super::errors::InvalidSetting;
use super::site_config::{HostHeader, SiteConfig};

impl Credentials {
    /// Credentials for anonymous registry tokens, from the token servers that the site lists.
    pub fn for_guest(site: &SiteConfig) -> Self {
        Self::without_secret(&site.credentials, false)
    }

    /// Credentials for tokens that are requested with a caller's password. The password may go to
    /// the same token servers as a secret.
    pub fn for_caller(site: &SiteConfig) -> Self {
        Self::without_secret(&site.credentials, true)
    }
}

/// Checks that requests with an identity name only the origin. Clouds route by `Host` and by the
/// TLS server name, so either could lead from a listed address to another tenant's service.
pub(crate) fn check_identity_routing(site: &SiteConfig) -> Result<(), InvalidSetting> {
    let has_identity = site.credentials.identity.is_some();
    if has_identity && site.host_header == HostHeader::Client {
        let remedy = "with credentials.identity, set host_header = \"origin\"";
        return Err(("host_header = \"client\"".to_owned(), remedy));
    }
    let has_any = has_identity || !site.credentials.registry_identities.is_empty();
    match &site.origin_tls.server_name {
        Some(name) if has_any => {
            Err((name.clone(), "with an identity, remove origin_tls.server_name"))
        }
        _ => Ok(()),
    }
}
