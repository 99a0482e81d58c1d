//! Turns the credentials of a control call's caller into the headers that the caller's own client
//! would send. The read path then treats the request like that of any client.
//!
//! Invariants: nothing here is cached. A login goes only to the upstream that it is bound to, and to
//! the token servers in the site's `credentials.token_hosts`.

use data_encoding::BASE64;
use http::header::{AUTHORIZATION, HOST};
use http::{HeaderMap, HeaderValue, Method, Request, StatusCode};
use shoal_http::config::credentials::Credentials;
use shoal_http::names::{CallerLogin, LoginForm};
use shoal_http::site::Site;
use shoal_message::CallerError;

use super::challenge::Challenge;
use super::s3::{self, AccessKey};
use crate::{Destination, OriginClient, OriginRequest};

impl OriginClient {
    /// The headers that authorise `request` as the caller; none if it goes to another upstream.
    ///
    /// # Errors
    /// When the site takes no login, or a registry refuses it.
    pub async fn authorize_caller(
        &self,
        site: &Site,
        request: OriginRequest,
        login: &CallerLogin,
    ) -> Result<HeaderMap, CallerError> {
        let value = match login.select_form(site).map_err(|error| error.to_string())? {
            _ if !login.is_for(site, &request.client_authority, &request.target) => None,
            LoginForm::Token(token) => Some(secret_value(&format!("Bearer {token}"))?),
            LoginForm::Password(user, password) => Some(basic_value(user, password)?),
            LoginForm::Registry(user, password) => {
                self.answer_challenge(site, request, basic_value(user, password)?).await?
            }
            LoginForm::AccessKey { id, secret, session, region } => {
                let session = session.map(str::to_owned);
                let key = AccessKey { id: id.to_owned(), secret: secret.to_owned(), session };
                return Ok(sign_request(site, request, &key, region).await?);
            }
        };
        Ok(value.into_iter().map(|value| (AUTHORIZATION, value)).collect())
    }

    /// The `Authorization` that a registry wants for a request; `None` if it wants none.
    async fn answer_challenge(
        &self,
        site: &Site,
        request: OriginRequest,
        user: HeaderValue,
    ) -> Result<Option<HeaderValue>, CallerError> {
        let mut guest = site.clone();
        let target = request.target.clone();
        guest.credentials = Credentials::default();
        let probe = OriginRequest { method: Method::HEAD, is_probe: true, ..request };
        let response = self.send(&guest, probe).await?;
        let is_refused = response.status == StatusCode::UNAUTHORIZED;
        let challenge = if is_refused { Challenge::from_headers(&response.headers) } else { None };
        // Release its budget permit before sending another request.
        drop(response);
        let (Some(Challenge::Bearer(realm)), Some(origin)) = (&challenge, site.origins().next())
        else {
            return Ok(challenge.map(|_| user));
        };
        guest.credentials = Credentials::for_caller(site);
        let to = Destination { site: &guest, origin };
        Ok(Some(self.request_uncached_token(to, realm, &target, &user).await?))
    }
}

async fn sign_request(
    site: &Site,
    request: OriginRequest,
    key: &AccessKey,
    region: &str,
) -> Result<HeaderMap, String> {
    let host = site.host_for(&request.client_authority);
    let url = format!("{}://{host}{}", site.scheme(), site.sent_target(&request.target));
    let head = Request::builder().method(request.method.clone()).uri(url).header(HOST, &*host);
    let mut head = head.body(()).map_err(|_| "the URL cannot be signed".to_owned())?;
    s3::sign(&mut head, key, region, "s3", &[]).await?;
    head.headers_mut().remove(HOST);
    Ok(head.into_parts().0.headers)
}

fn basic_value(user: &str, password: &str) -> Result<HeaderValue, String> {
    secret_value(&format!("Basic {}", BASE64.encode(format!("{user}:{password}").as_bytes())))
}

fn secret_value(text: &str) -> Result<HeaderValue, String> {
    let mut value =
        HeaderValue::from_bytes(text.as_bytes()).map_err(|_| "the login is not text".to_owned())?;
    value.set_sensitive(true);
    Ok(value)
}
