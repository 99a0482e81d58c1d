//! Adds a site's own credentials to requests for its origins.
//!
//! Invariants: credentials are added at the last moment, only to requests for an origin that the
//! site lists, and appear nowhere else; [`shoal_http::config::credentials`] decides which requests
//! get them. A secret that cannot be used is an error, never a request without credentials.
//!
//! | file | purpose |
//! |---|---|
//! | `caller` | the credentials of a control call's caller |
//! | `secret` | reads the secrets that sites name |
//! | `pull_secret` | PURE: secrets in the format of `.dockerconfigjson` |
//! | `identity` | the node's cloud identities, which replace a secret |
//! | `s3` | signatures for object stores |
//! | `challenge` | PURE: what a registry wants |
//! | `tokens` | a registry's tokens |
//! | `token_servers` | tests whether clients can get tokens |
//! | `echo` | keeps the secret out of responses |

mod caller;
mod challenge;
mod echo;
mod identity;
mod pull_secret;
mod s3;
mod secret;
mod token_servers;
mod tokens;

use std::path::{Path, PathBuf};
use std::sync::Arc;

use http::header::{AUTHORIZATION, DATE, HOST};
use http::{HeaderMap, HeaderValue, Request, StatusCode};
use parking_lot::Mutex;
use shoal_http::config::client_credentials::without_credentials;
use shoal_http::config::credentials::{CloudIdentity, LoginFacts, Scheme};
use shoal_http::message::date;
use shoal_http::rights::secret_headers::headers_with_secret;
use shoal_http::site::Site;

pub(crate) use identity::NodeIdentities;
pub use identity::{IdentityConfig, IdentityHost};
pub(crate) use secret::{Recipients, check_hosts_file, check_virtual_host};

use shoal_base::clock;
use shoal_base::generations::Generations;
use shoal_message::OriginError;

use super::message::body::SendBody;
use super::message::response::CheckedResponse;
use super::{Destination, OriginClient, OriginRequest, Result};
use challenge::Challenge;
use echo::SentSecret;
use secret::{Login, SecretFolder};
use token_servers::TokenServers;
use tokens::RegistryTokens;

/// Clock skew from which a 403 is blamed on the clocks. Object stores allow 15 minutes; the rest
/// covers response time.
const SKEW_MS_MAX: u64 = 14 * 60 * 1_000;
/// The same problem of a site is logged again after this time, in milliseconds.
const REPORT_EVERY_MS: u64 = 60_000;
/// Maximum number of reported problems per generation.
const REPORTS_MAX: usize = 1_024;
/// The header in which S3 reports a bucket's region.
const BUCKET_REGION: &str = "x-amz-bucket-region";

/// Where the credentials for a request come from.
pub(crate) enum LoginSource {
    /// The site's secret, or a registry's anonymous tokens.
    Secret(Login),
    /// An identity of this node.
    Identity(CloudIdentity),
}

/// Credential state shared by all requests.
#[derive(Default)]
pub(crate) struct Logins {
    secrets: SecretFolder,
    tokens: RegistryTokens,
    token_servers: TokenServers,
    /// When a problem of a site was last logged.
    reported: Mutex<Generations<(String, String), u64, REPORTS_MAX>>,
}

impl Logins {
    /// The directory with the node's secrets.
    pub(crate) fn folder(&self) -> Option<&Path> {
        self.secrets.folder.as_deref()
    }

    /// Logs why a site's credentials cannot be used, and returns the request's error.
    fn fail(&self, site: &Site, reason: String) -> OriginError {
        self.report(site, &reason);
        OriginError::Credentials { site: site.name().to_owned(), reason }
    }

    /// Logs why a site's credentials do not work, at most once per [`REPORT_EVERY_MS`] for each
    /// reason.
    pub(crate) fn report(&self, site: &Site, reason: &str) {
        if site.credentials.is_guest {
            return tracing::debug!(site = site.name(), reason, "a guest gets no token");
        }
        let now_ms = clock::unix_ms();
        let mut reported = self.reported.lock();
        let problem = (site.name().to_owned(), reason.to_owned());
        if reported.get(&problem).is_some_and(|at_ms| now_ms < at_ms + REPORT_EVERY_MS) {
            return;
        }
        reported.insert(problem, now_ms);
        tracing::warn!(site = site.name(), reason, "the site's credentials do not work");
    }
}

impl OriginRequest {
    /// Whether the request gets the secret of a site with `everyone_may_read`. Nothing of the client's
    /// identity is sent then.
    pub(crate) fn uses_open_secret(&self, site: &Site) -> bool {
        site.credentials.is_open_to_all() && site.credentials.applies_to(self.login_facts())
    }

    /// The facts that decide whether the request gets the site's credentials.
    pub(crate) fn login_facts(&self) -> LoginFacts<'_> {
        LoginFacts {
            method: &self.method,
            target: &self.target,
            headers: &self.headers,
            resource: self.policy.resource,
            has_body: self.body.is_some(),
            confirmed: self.confirmed,
        }
    }
}

impl OriginClient {
    /// The directory with the node's secrets.
    pub fn secrets_folder(&self) -> Option<&Path> {
        self.logins.folder()
    }

    /// Returns a secret as the value of `Authorization` for `head`, or the reason why it cannot be used.
    pub(crate) async fn read_bearer(
        &self,
        secret: &str,
        to: Destination<'_>,
        head: &HeaderMap,
    ) -> Result<HeaderValue, String> {
        let host = head.get(HOST).and_then(|host| host.to_str().ok()).unwrap_or_default();
        self.logins.secrets.read_bearer(secret, to, host).await
    }

    /// Reads the secrets of sites from `folder`; without one, sites can have none.
    #[must_use]
    pub fn with_secrets(self, folder: Option<PathBuf>) -> Self {
        let logins = Logins { secrets: SecretFolder::new(folder), ..Logins::default() };
        Self { logins: Arc::new(logins), ..self }
    }

    /// Prepares the request for the site's credentials and returns them; `None` if it gets none.
    pub(crate) async fn login(
        &self,
        site: &Site,
        request: &mut OriginRequest,
    ) -> Result<Option<LoginSource>> {
        if !site.credentials.applies_to(request.login_facts()) {
            return Ok(None);
        }
        let login = match site.credentials.identity {
            None => {
                let host = site.host_for(&request.client_authority);
                self.logins.secrets.login(site, &host).await.map(LoginSource::Secret)
            }
            Some(cloud) => site
                .origins()
                .try_for_each(|origin| self.identities.check_recipient(site, origin))
                .map(|()| LoginSource::Identity(cloud)),
        };
        let login = login.map_err(|reason| self.logins.fail(site, reason))?;
        if !site.credentials.is_anonymous() {
            request.headers = headers_with_secret(site, &request.headers);
            // Informational responses could quote the secret too.
            request.interims = None;
        }
        if site.credentials.scheme == Scheme::S3 {
            request.target = s3::canonical(&without_credentials(&request.target));
        }
        Ok(Some(login))
    }

    /// Sends a request with the site's credentials, if it gets any.
    pub(crate) async fn send_as(
        &self,
        login: Option<&LoginSource>,
        to: Destination<'_>,
        head: Request<()>,
        body: SendBody,
    ) -> Result<CheckedResponse> {
        // Boxed, to keep the future small for requests without credentials.
        match login {
            None => self.send_to(to, head, body).await,
            Some(LoginSource::Secret(login)) => {
                Box::pin(self.send_with_login(login, to, head, body)).await
            }
            Some(LoginSource::Identity(cloud)) => {
                Box::pin(self.send_with_identity(*cloud, to, head, body)).await
            }
        }
    }

    async fn send_with_login(
        &self,
        login: &Login,
        to: Destination<'_>,
        mut head: Request<()>,
        body: SendBody,
    ) -> Result<CheckedResponse> {
        let target = super::routing::follow::find_token_target(&head);
        match login {
            Login::Fixed(value) => drop(head.headers_mut().insert(AUTHORIZATION, value.clone())),
            Login::Signed(key) => {
                let credentials = &to.site.credentials;
                let signed =
                    s3::sign(&mut head, key, &credentials.region, &credentials.service, &[]).await;
                signed.map_err(|reason| self.logins.fail(to.site, reason))?;
            }
            Login::Registry(user) => {
                let token = self.token(to, &target, user.as_ref(), None).await;
                head.headers_mut().extend(token.map(|token| (AUTHORIZATION, token)));
            }
        }
        let mut retry = head.clone();
        let response = self.send_guarded(login, to, head, body).await?;
        let status = response.parts.status;
        if let Login::Registry(user) = login
            && status == StatusCode::UNAUTHORIZED
            && let Some(challenge) = Challenge::from_headers(&response.parts.headers)
        {
            let refused = (challenge, retry.headers().get(AUTHORIZATION).cloned());
            if let Some(token) = self.token(to, &target, user.as_ref(), Some(refused)).await {
                retry.headers_mut().insert(AUTHORIZATION, token);
                return self.send_guarded(login, to, retry, SendBody::new(None)).await;
            }
            // A token server outage must not be mistaken for a refusal of guests.
            if to.site.credentials.is_guest && self.is_token_unavailable(to, &target).await {
                return Err(to.unreachable("its token server has failed".to_owned()));
            }
        }
        if let Some(reason) = explain_refusal(login, to.site, status, &response.parts.headers) {
            self.logins.report(to.site, &reason);
        }
        Ok(response)
    }

    /// Sends a request, and removes the secret that it carries from the response.
    async fn send_guarded(
        &self,
        login: &Login,
        to: Destination<'_>,
        head: Request<()>,
        body: SendBody,
    ) -> Result<CheckedResponse> {
        let secret = login.has_secret().then(|| SentSecret::find(head.headers())).flatten();
        let method = head.method().clone();
        // Boxed, so that requests without credentials need no stack for these steps.
        let response = Box::pin(self.send_to(to, head, body)).await?;
        let Some(secret) = secret else { return Ok(response) };
        Box::pin(secret.remove_from(response, to.site, &method)).await.map_err(|reason| {
            self.logins.report(to.site, reason);
            to.malformed(reason.to_owned())
        })
    }
}

/// Why an origin refuses the site's credentials, as far as its response shows that.
fn explain_refusal(
    login: &Login,
    site: &Site,
    status: StatusCode,
    headers: &HeaderMap,
) -> Option<String> {
    let credentials = &site.credentials;
    match login {
        Login::Fixed(_) if status == StatusCode::UNAUTHORIZED && credentials.identity.is_none() => {
            let secret = &credentials.secret;
            return Some(format!("the origin answers 401; check the content of secret {secret:?}"));
        }
        Login::Signed(_) if status.is_client_error() || status.is_redirection() => {}
        // Token problems are reported by the code that requests tokens.
        _ => return None,
    }
    let region = headers.get(BUCKET_REGION).and_then(|region| region.to_str().ok());
    if let Some(region) = region.filter(|region| *region != credentials.region) {
        return Some(format!(
            "the bucket is in region {region:?}, credentials.region is {:?}; write the bucket's",
            credentials.region
        ));
    }
    let theirs_ms = headers.get(DATE).and_then(|date| date::parse(date.as_bytes()))?;
    let skew_ms = theirs_ms.abs_diff(clock::wall_ms());
    (status == StatusCode::FORBIDDEN && skew_ms > SKEW_MS_MAX).then(|| {
        format!(
            "the clocks of this node and of the origin differ by {} minutes, and signatures hold for \
             15; synchronise this node's clock, for example by NTP",
            skew_ms / 60_000
        )
    })
}

#[cfg(test)]
mod tests {
    use http::HeaderValue;
    use shoal_http::site::Sites;

    use super::*;

    #[test]
    fn a_refused_signature_is_explained_by_the_clocks_or_the_region() {
        let text = "name = \"a\"\nhosts = [\"*\"]\norigin = \"http://o.test\"\n[credentials]\n\
                    scheme = \"s3\"\nsecret = \"key\"\neveryone_may_read = true";
        let site = Sites::new(vec![toml::from_str(text).unwrap()]).unwrap().get("a").unwrap();
        let key = s3::AccessKey { id: "A".into(), secret: "b".into(), session: None };
        let now_ms = clock::unix_ms();
        let minute_ms = 60_000;
        for (status, their_ms, region, phrase) in [
            (403, now_ms - 20 * minute_ms, "", "differ by 20 minutes"),
            (403, now_ms + 21 * minute_ms, "", "synchronise this node's clock"),
            (403, now_ms - 5 * minute_ms, "", ""),
            (404, now_ms - 20 * minute_ms, "", ""),
            (200, now_ms - 20 * minute_ms, "eu-west-1", ""),
            (301, now_ms, "eu-west-1", "the bucket is in region \"eu-west-1\""),
        ] {
            let mut headers = HeaderMap::new();
            headers.insert(DATE, HeaderValue::from_str(&date::format(their_ms)).unwrap());
            if !region.is_empty() {
                headers.insert(BUCKET_REGION, HeaderValue::from_static(region));
            }
            let status = StatusCode::from_u16(status).unwrap();
            let found = explain_refusal(&Login::Signed(key.clone()), &site, status, &headers);
            let found = found.unwrap_or_default();
            assert!(
                found.contains(phrase) && found.is_empty() == phrase.is_empty(),
                "{status} {found}"
            );
        }
    }
}
