//! PURE. A site's own credentials for its origin, and which requests get them.
//!
//! Invariants: a site names a secret, never a path: the secret is the file of that name in the
//! directory that each node's own configuration allows. A user who may change sites can therefore
//! use these files as credentials, but cannot read any file. Only read requests get credentials.

mod identity;
pub(super) mod paths;
pub(crate) mod request;

use std::collections::BTreeMap;

use http::header::AUTHORIZATION;
use http::{HeaderMap, Method};
use percent_encoding::percent_decode_str;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

pub use identity::CloudIdentity;

use super::access::Access;
use super::client_credentials::without_credentials;
use super::errors::InvalidSetting;
use super::hosts::HostList;
use super::registry_routes::DOCKER_HUB;
use crate::uri::address::OriginUrl;
use crate::uri::resource::ResourceKind;
use paths::AllowedPaths;

/// Longest name of a secret, in bytes.
const SECRET_NAME_BYTES_MAX: usize = 63;
/// Longest region or service, in bytes.
const SCOPE_BYTES_MAX: usize = 64;

/// The token server of Docker Hub.
const DOCKER_HUB_TOKEN_HOST: &str = "auth.docker.io";
/// The only key of a Kubernetes secret for image pulls, and so the name of its file.
const PULL_SECRET: &str = ".dockerconfigjson";

/// How a site logs in at its origin.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Deserialize, JsonSchema, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Scheme {
    /// The site does not log in.
    #[default]
    None,
    /// User and password, as `user:password` in the secret.
    Basic,
    /// A fixed token in the secret.
    Bearer,
    /// A registry's tokens, requested with `user:password` from the secret, or anonymously.
    Registry,
    /// AWS signature version 4, with `KEY_ID:SECRET_KEY` in the secret.
    S3,
}

/// A site's credentials as configured.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize, JsonSchema, Serialize)]
#[serde(default, deny_unknown_fields)]
pub struct CredentialsConfig {
    /// How the site logs in: `none`, `basic`, `bearer`, `registry` or `s3`.
    pub scheme: Scheme,
    /// The name of the secret: a file in the directory `node.secrets_dir` of every node.
    pub secret: String,
    /// The node's cloud identity that is used instead of a secret: `aws`, `google` or `azure`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub identity: Option<CloudIdentity>,
    /// Whether every client of this site may read the content that the credentials give access to.
    pub everyone_may_read: bool,
    /// Whether the credentials also read listings of objects, tags and repositories.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub listings: bool,
    /// The region in signatures, for `s3`.
    pub region: String,
    /// The service in signatures, for `s3`.
    pub service: String,
    /// Hosts other than the origin's that may issue a registry's tokens.
    pub token_hosts: Vec<String>,
    /// Secrets with `user:password` for the site's `registries`, by the registry's name.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub registries: BTreeMap<String, String>,
    /// Cloud identities for the site's `registries`, by the registry's name.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub registry_identities: BTreeMap<String, CloudIdentity>,
    /// Globs of the paths for which the credentials are used; all paths if empty.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub paths: Vec<String>,
}

impl Default for CredentialsConfig {
    fn default() -> Self {
        Self {
            scheme: Scheme::None,
            secret: String::new(),
            identity: None,
            everyone_may_read: false,
            listings: false,
            region: "us-east-1".to_owned(),
            service: "s3".to_owned(),
            token_hosts: Vec::new(),
            registries: BTreeMap::new(),
            registry_identities: BTreeMap::new(),
            paths: Vec::new(),
        }
    }
}

/// A site's validated credentials.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Credentials {
    /// How the site logs in.
    pub scheme: Scheme,
    /// The name of the secret; empty with an identity, and for anonymous tokens of a registry.
    pub secret: String,
    /// The node's identity that is used instead of a secret.
    pub identity: Option<CloudIdentity>,
    /// The credentials also read listings.
    pub listings: bool,
    /// The region in signatures.
    pub region: String,
    /// The service in signatures.
    pub service: String,
    /// Hosts other than the origin's that may issue tokens.
    pub token_hosts: HostList,
    /// Clients choose the host, so the secret must name the hosts that it is for.
    pub is_for_wildcard: bool,
    /// The name of the secret, or the identity, for each registry that clients select.
    registries: BTreeMap<String, (String, Option<CloudIdentity>)>,
    paths: AllowedPaths,
    /// These credentials only test whether content is public, so a refusal is not an error.
    pub is_guest: bool,
    /// These credentials stand for a client that has no token yet, so earlier tokens are not used.
    pub needs_new_token: bool,
    /// The caller of a control call gives the password.
    has_caller_password: bool,
    /// Clients need no permission of their own.
    is_open: bool,
}

/// The relevant facts of a request to an origin.
#[derive(Clone, Copy, Debug)]
pub struct LoginFacts<'a> {
    /// Its method.
    pub method: &'a Method,
    /// Path and query.
    pub target: &'a str,
    /// Its headers.
    pub headers: &'a HeaderMap,
    /// What the target stands for.
    pub resource: ResourceKind,
    /// It has a body.
    pub has_body: bool,
    /// The origin has confirmed that the client may read the target.
    pub confirmed: bool,
}

impl Credentials {
    /// The credentials for the registry `name`, which the site lists as `pattern`. `is_own` means
    /// that the registry is the site's own origin.
    pub(crate) fn for_registry(&self, name: &str, pattern: &str, is_own: bool) -> Self {
        let registries = BTreeMap::new();
        let exact = self.registries.get(name);
        match exact.or_else(|| self.registries.get(pattern)) {
            Some((secret, identity)) => Self {
                scheme: Scheme::Registry,
                secret: secret.clone(),
                identity: *identity,
                registries,
                is_for_wildcard: exact.is_none(),
                ..self.clone()
            },
            // Anonymous tokens give access to nothing private, so they apply to all registries.
            None if is_own || self.is_anonymous() => Self { registries, ..self.clone() },
            None => Self { token_hosts: self.token_hosts.clone(), ..Self::default() },
        }
    }

    /// The credentials for clients that cannot send their own: anonymous tokens, unless all clients
    /// may use the secret.
    pub(crate) fn for_anonymous_clients(&self) -> Self {
        if self.is_open_to_all() || self.is_anonymous() {
            return self.clone();
        }
        Self { scheme: Scheme::Registry, token_hosts: self.token_hosts.clone(), ..Self::default() }
    }

    /// Whether `host` may issue tokens for the registry at `origin`, although it is another server.
    pub fn allows_token_host(&self, origin: &OriginUrl, host: &str) -> bool {
        let is_docker_hubs = origin.to_string() == DOCKER_HUB.1 && host == DOCKER_HUB_TOKEN_HOST;
        self.token_hosts.contains(host) || (is_docker_hubs && self.is_anonymous())
    }

    /// Credentials that request registry tokens without the site's secret: with a caller's
    /// password, or else as a guest.
    pub(super) fn without_secret(config: &CredentialsConfig, has_caller_password: bool) -> Self {
        Self {
            scheme: Scheme::Registry,
            token_hosts: HostList::read(&config.token_hosts).unwrap_or_default(),
            is_guest: !has_caller_password,
            has_caller_password,
            ..Self::default()
        }
    }

    /// Whether these credentials request anonymous registry tokens.
    pub fn is_anonymous(&self) -> bool {
        self.scheme == Scheme::Registry
            && self.secret.is_empty()
            && self.identity.is_none()
            && !self.has_caller_password
    }

    /// Whether every client may read the content that the secret gives access to.
    pub fn is_open_to_all(&self) -> bool {
        self.scheme != Scheme::None && self.is_open && !self.is_anonymous()
    }

    /// Whether these credentials may read a target, within `credentials.paths`. A secret is used
    /// only for content, because tokens, settings and listings are specific to the account that
    /// requests them.
    pub fn may_read(&self, target: &str, resource: ResourceKind) -> bool {
        let is_content = match resource {
            ResourceKind::Content => true,
            ResourceKind::Listing => self.listings,
            ResourceKind::Control | ResourceKind::Other => false,
        };
        // Registry clients begin with this request, and fetch a token of their own if it is
        // refused.
        let is_ping = self.scheme == Scheme::Registry && target.split('?').next() == Some("/v2/");
        // The keys of objects are UTF-8, and no other target can be signed.
        let is_signable =
            self.scheme != Scheme::S3 || percent_decode_str(target).decode_utf8().is_ok();
        (is_content || self.is_anonymous())
            && is_signable
            && (is_ping || self.paths.contains(target))
    }

    /// The registries that have credentials.
    pub(crate) fn registries(&self) -> impl Iterator<Item = &str> {
        self.registries.keys().map(String::as_str)
    }

    /// Whether these credentials replace a client's own after the origin has authorised the client.
    pub fn replaces_client_credentials(&self) -> bool {
        self.scheme != Scheme::None && !self.is_open && !self.is_anonymous()
    }

    /// Whether a request to the site's origin gets these credentials.
    ///
    /// With `everyone_may_read`, a client's own credentials are left alone. With `access =
    /// "origin"`, only requests of authorised clients get the site's credentials, instead of the
    /// client's. Anonymous tokens give access to nothing private, so clients without credentials
    /// get them.
    pub fn applies_to(&self, login: LoginFacts<'_>) -> bool {
        if self.scheme == Scheme::None || !self.may_read(login.target, login.resource) {
            return false;
        }
        let reads = [Method::GET, Method::HEAD].contains(login.method)
            && !login.has_body
            && !request::overrides_method(login.target, login.headers)
            && !request::impersonates(login.target);
        let presigned = without_credentials(login.target).len() < login.target.len();
        let has_own = login.headers.contains_key(AUTHORIZATION) || presigned;
        let allowed = if self.replaces_client_credentials() { login.confirmed } else { !has_own };
        reads && allowed
    }
}

pub(crate) fn read_credentials(
    config: &CredentialsConfig,
    access: Access,
) -> Result<Credentials, InvalidSetting> {
    let CredentialsConfig { scheme, secret, region, service, .. } = config;
    let refuse = |value: &str, remedy| Err((value.to_owned(), remedy));
    check_identities(config)?;
    let has_registries = !config.registries.is_empty() || !config.registry_identities.is_empty();
    match (*scheme == Scheme::None, secret.is_empty()) {
        (true, true) if !has_registries && !config.paths.is_empty() => {
            return refuse(
                "paths",
                "credentials.paths limits credentials: write scheme and secret too",
            );
        }
        (true, true) if !has_registries => {
            let token_hosts = HostList::read(&config.token_hosts)?;
            return Ok(Credentials { token_hosts, ..Credentials::default() });
        }
        (true, false) => {
            return refuse("scheme = \"none\"", "write the scheme: basic, bearer, registry or s3");
        }
        _ => {}
    }
    let has_no_account = secret.is_empty() && config.identity.is_none();
    let is_anonymous = has_no_account && matches!(scheme, Scheme::Registry | Scheme::None);
    if has_no_account && !is_anonymous {
        let remedy = "name the secret: a file in node.secrets_dir of every node; or set \
                      credentials.identity";
        return refuse("secret = \"\"", remedy);
    }
    let names = config.registries.values().chain((!secret.is_empty()).then_some(secret));
    if names.into_iter().any(|name| !is_plain_name(name)) {
        // Not shown: it may be the secret itself.
        return refuse(
            "secret",
            "write the name of a file in node.secrets_dir, not a path and not the secret itself: 1 \
             to 63 letters, digits, '-', '_' or '.', not beginning with '.'",
        );
    }
    let is_scope = |text: &str| {
        let plain = |c: char| c.is_ascii_alphanumeric() || "-_".contains(c);
        (1..=SCOPE_BYTES_MAX).contains(&text.len()) && text.chars().all(plain)
    };
    if let Some(wrong) = [region, service].into_iter().find(|text| !is_scope(text)) {
        return refuse(wrong, "write region and service as in \"us-east-1\" and \"s3\"");
    }
    check_readers(config, access, !is_anonymous || has_registries)?;
    let secrets = config.registries.iter().map(|(name, secret)| (name, (secret.clone(), None)));
    let identities = config.registry_identities.iter();
    let logins = secrets.chain(identities.map(|(name, it)| (name, (String::new(), Some(*it)))));
    Ok(Credentials {
        scheme: *scheme,
        secret: secret.clone(),
        identity: config.identity,
        listings: config.listings,
        region: region.clone(),
        service: service.clone(),
        token_hosts: HostList::read(&config.token_hosts)?,
        registries: logins.map(|(name, login)| (name.to_ascii_lowercase(), login)).collect(),
        paths: AllowedPaths::read(&config.paths)?,
        is_open: access == Access::Shared,
        ..Credentials::default()
    })
}

/// Checks that the site's identities agree with its scheme and its secrets.
fn check_identities(config: &CredentialsConfig) -> Result<(), InvalidSetting> {
    let has_secret =
        |name: &&String| config.registries.keys().any(|other| other.eq_ignore_ascii_case(name));
    if let Some(name) = config.registry_identities.keys().find(has_secret) {
        let remedy = "name a registry in credentials.registries or in \
                      credentials.registry_identities, not in both";
        return Err((name.clone(), remedy));
    }
    let remedy = match (config.identity, config.scheme) {
        (None, _) => return Ok(()),
        _ if !config.secret.is_empty() => "choose one: credentials.identity or credentials.secret",
        (_, Scheme::Registry)
        | (Some(CloudIdentity::Aws), Scheme::S3)
        | (Some(CloudIdentity::Google | CloudIdentity::Azure), Scheme::Bearer) => return Ok(()),
        (Some(CloudIdentity::Aws), _) => {
            "write credentials.scheme = \"s3\" for a bucket, or \"registry\" for ECR"
        }
        _ => "write credentials.scheme = \"bearer\" for a store, or \"registry\" for a registry",
    };
    Err((format!("identity = {:?}", config.identity.map_or("", CloudIdentity::name)), remedy))
}

/// Checks that a site with an account states who may read, in exactly one way.
fn check_readers(
    config: &CredentialsConfig,
    access: Access,
    has_account: bool,
) -> Result<(), InvalidSetting> {
    let remedy = match (access, config.everyone_may_read) {
        (Access::Shared, false) if has_account => {
            "say who may read what these credentials open: access = \"origin\" (clients whom the \
             origin allows it by credentials of their own), or credentials.everyone_may_read = true \
             (everybody who reaches this site)"
        }
        (Access::Origin, true) => {
            "choose one: access = \"origin\" lets the origin decide for each client, everyone_may_read \
             with access = \"shared\" lets everybody read"
        }
        _ => return Ok(()),
    };
    Err((format!("everyone_may_read = {}", config.everyone_may_read), remedy))
}

/// Whether a name is a plain file name: not a path, and not one of the hidden files that Kubernetes
/// keeps beside mounted secrets.
pub(crate) fn is_plain_name(name: &str) -> bool {
    let plain = |c: char| c.is_ascii_alphanumeric() || "-_.".contains(c);
    (1..=SECRET_NAME_BYTES_MAX).contains(&name.len())
        && (!name.starts_with('.') || name == PULL_SECRET)
        && name.chars().all(plain)
}

#[cfg(test)]
mod tests;
