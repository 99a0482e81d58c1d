//! PURE. The credentials that the caller of a control call gives for private content.
//!
//! Invariants: they cannot be serialised, and neither `Debug` nor an error shows any part of them. They
//! are bound to the upstream that the caller has named, and [`CallerLogin::is_for`] decides for every
//! request whether it goes there. Unbound credentials are never sent.

use std::collections::BTreeMap;
use std::fmt;

use serde::de::Error;
use serde::{Deserialize, Deserializer};
use serde_json::Value;

use super::name_error;
use crate::keys::resolved_url::{ResolveError, ResolvedUrl};
use crate::site::{Site, SiteConfig, host_of};
use crate::upstream::{self, UpstreamKind, link_routes};

/// Longest user, password or token, in bytes.
const FIELD_BYTES_MAX: usize = 16 * 1024;

/// A user with a password, an access key, or a token.
#[derive(Clone, PartialEq, Eq)]
pub struct CallerLogin {
    /// `None` for a token.
    user: Option<String>,
    secret: String,
    session: Option<String>,
    region: Option<String>,
    recipient: Option<LoginRecipient>,
}

/// An upstream: the servers that may get a request, and the virtual host there.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LoginRecipient {
    origins: Vec<String>,
    /// `Host`, without a port.
    host: String,
    /// The host that the origin learns from forwarding headers, or else `host`.
    forwarded_host: String,
}

impl LoginRecipient {
    /// The upstream that serves a URL.
    pub fn for_url(url: &ResolvedUrl) -> Self {
        Self::new(&url.site, &url.authority)
    }

    fn new(site: &Site, client_authority: &str) -> Self {
        Self {
            origins: site.origins().map(ToString::to_string).collect(),
            host: host_of(&site.host_for(client_authority)).to_owned(),
            forwarded_host: host_of(&site.host_in_keys(client_authority)).to_owned(),
        }
    }
}

impl fmt::Display for LoginRecipient {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} (host {})", self.origins.join(", "), self.forwarded_host)
    }
}

/// How a site's upstream expects a [`CallerLogin`].
pub enum LoginForm<'a> {
    /// A token for `Authorization: Bearer`.
    Token(&'a str),
    /// A user and a password for `Authorization: Basic`.
    Password(&'a str, &'a str),
    /// A user and a password for the registry's challenge.
    Registry(&'a str, &'a str),
    /// An access key for AWS signature version 4.
    AccessKey {
        /// The key's id.
        id: &'a str,
        /// The secret key.
        secret: &'a str,
        /// The session token of a temporary key.
        session: Option<&'a str>,
        /// The region in signatures.
        region: &'a str,
    },
}

impl CallerLogin {
    /// Binds the credentials to an upstream that the caller has named.
    ///
    /// # Errors
    /// When they are bound to another upstream, since each upstream would get the other's password.
    pub fn bind(&mut self, recipient: LoginRecipient) -> Result<(), ResolveError> {
        let first = self.recipient.get_or_insert_with(|| recipient.clone());
        if *first == recipient {
            return Ok(());
        }
        let problem = format!("the login would go to both {first} and {recipient}");
        Err(name_error(problem, "make one call per upstream"))
    }

    /// Whether a request may carry the credentials. `site` has the settings for `target`.
    pub fn is_for(&self, site: &Site, client_authority: &str, target: &str) -> bool {
        self.recipient == Some(LoginRecipient::new(site, client_authority))
            && link_routes::route(site, target).is_none()
    }

    /// How these credentials are sent to the site's upstream.
    ///
    /// # Errors
    /// When the site would serve the content that they read to everybody.
    pub fn select_form<'a>(&'a self, site: &'a Site) -> Result<LoginForm<'a>, ResolveError> {
        if !site.origin_authorizes() {
            return Err(name_error(
                format!(
                    "site {:?} shares its content with all clients, so it takes no login",
                    site.name()
                ),
                "leave the login out, or set the site's access to \"origin\"",
            ));
        }
        let Self { user, secret, session, region, recipient: _ } = self;
        Ok(match (user.as_deref(), upstream::find_kind(site)) {
            (None, _) => LoginForm::Token(secret),
            (Some(user), UpstreamKind::Registry) => LoginForm::Registry(user, secret),
            (Some(id), UpstreamKind::ObjectStore) => {
                // The settings have a default region, even without credentials.
                let settings: &SiteConfig = site;
                let region = region.as_deref().unwrap_or(&settings.credentials.region);
                // As in a site's secret, a session token may follow the secret key.
                let own = (secret.as_str(), session.as_deref());
                let (secret, session) =
                    secret.split_once(':').map_or(own, |(key, it)| (key, Some(it)));
                LoginForm::AccessKey { id, secret, session, region }
            }
            (Some(user), UpstreamKind::Hub | UpstreamKind::Web) => {
                LoginForm::Password(user, secret)
            }
        })
    }

    fn read(value: Value) -> Option<Self> {
        let mut fields: BTreeMap<String, Option<String>> = serde_json::from_value(value).ok()?;
        fields.retain(|_, field| field.is_some());
        let is_valid = |field: &String| {
            (1..=FIELD_BYTES_MAX).contains(&field.len()) && !field.contains(char::is_control)
        };
        let are_valid = fields.values().flatten().all(is_valid);
        let mut take = |key: &str| fields.remove(key).flatten();
        let (user, secret) = match (take("user"), take("password"), take("token")) {
            (user @ Some(_), Some(password), None) => (user, password),
            (None, None, Some(token)) => (None, token),
            _ => return None,
        };
        let session = take("session");
        let region = take("region");
        let login = Self { user, secret, session, region, recipient: None };
        (are_valid && fields.is_empty()).then_some(login)
    }
}

impl<'de> Deserialize<'de> for CallerLogin {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Self::read(Value::deserialize(deserializer)?).ok_or_else(|| {
            D::Error::custom(
                "login must have a token, or a user and a password with an optional session and \
                 region, each as one line of text",
            )
        })
    }
}

impl fmt::Debug for CallerLogin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("CallerLogin").finish_non_exhaustive()
    }
}
