//! Requests whose redirects are followed here, so that the content is stored under the URL that the client
//! requested. [`crate::policy::follow`] decides where to go and what to send there.
//!
//! Invariants: each request begins at the site's origin, so that no signed target is kept and none expires
//! between two requests; what another host says when it refuses stays here, since it may quote the signed
//! request. Requests to other hosts have the site's time-outs, places and metrics.

use std::sync::Arc;

use futures::stream;
use http::header::{CONTENT_RANGE, CONTENT_TYPE, RANGE};
use http::{HeaderMap, HeaderValue, Method, Request, StatusCode};

use super::{Answered, OriginClient, OriginError, OriginRequest, OriginResponse, Result, Trailers};
use crate::policy::bounds::LifetimeBounds;
use crate::policy::follow::{self, ContentSource, Leads, Place};
use crate::policy::site::Site;
use crate::policy::upstream::describe_error;

/// [`crate::policy::upstream::RequestPolicy::redirected_from`], as an extension of a request's head.
#[derive(Clone)]
pub(super) struct RedirectedFrom(pub(super) String);

/// The target that names the repository whose token a request needs.
pub(super) fn find_token_target(head: &Request<()>) -> String {
    let redirected = head.extensions().get::<RedirectedFrom>();
    redirected.map_or(head.uri().path(), |from| from.0.as_str()).to_owned()
}

impl OriginRequest {
    /// The same request without a body, to be sent to one of several places.
    pub(super) fn copy(&self) -> Self {
        Self {
            method: self.method.clone(),
            target: self.target.clone(),
            client_authority: self.client_authority.clone(),
            headers: self.headers.clone(),
            body: None,
            interims: self.interims.clone(),
            confirmed: self.confirmed,
            is_probe: self.is_probe,
            policy: Arc::clone(&self.policy),
            priority: self.priority.clone(),
        }
    }
}

impl OriginClient {
    /// Follows redirects, and once more from the start if the host that they lead to refuses the request,
    /// as it does when a signature has expired.
    pub(super) async fn send_following(&self, site: &Site, request: OriginRequest) -> Answered {
        let mut answered = self.follow(site, request.copy()).await?;
        if let Err(error) = &answered {
            tracing::debug!(site = site.name(), %error, "resolving a redirect again");
            answered = self.follow(site, request).await?;
        }
        answered.inspect_err(|_| self.metrics.of(site.label()).failed())
    }

    /// Follows redirects to their end. The inner error says that the last host does not accept what a
    /// redirect promised: then the next attempt may succeed.
    async fn follow(&self, site: &Site, mut request: OriginRequest) -> Result<Answered> {
        let misled = |reason| OriginError::Malformed { origin: site.origin(), reason };
        let mut place = Place { elsewhere: None, target: request.target.clone() };
        let mut headers = request.headers.clone();
        let mut redirects: Vec<(StatusCode, HeaderMap)> = Vec::new();
        let (mut seen, mut linked) = (Vec::new(), None);
        let mut response = loop {
            let (target, headers_here) = (place.target.clone(), headers.clone());
            let mut sent = OriginRequest { target, headers: headers_here, ..request.copy() };
            if sent.is_probe && linked.is_some() {
                // The origin has allowed the `GET` and named the content. Only the length is missing.
                sent.method = Method::HEAD;
                sent.headers.remove(RANGE);
            }
            let response = match &place.elsewhere {
                None => self.send(site, sent).await?,
                Some(origin) => self.send_elsewhere(&site.elsewhere(origin.clone()), sent).await?,
            };
            let next = match follow::leads(site, &place, response.status, &response.headers) {
                Leads::Here => break response,
                Leads::Unlisted(host) if redirects.is_empty() => {
                    tracing::debug!(site = site.name(), host, "a client follows a redirect itself");
                    return Ok(Ok(response));
                }
                Leads::Unlisted(host) => {
                    return Err(misled(format!(
                        "a redirect that was followed leads on to {host}, which the site does not \
                         follow: add its host to follow"
                    )));
                }
                Leads::To(next) => next,
            };
            if next == place || seen.contains(&next) || seen.len() == follow::REDIRECTS_MAX {
                let reason = "redirects that were followed lead in a circle or too far";
                return Err(misled(reason.to_owned()));
            }
            let leaves = next.elsewhere != place.elsewhere;
            if place.elsewhere.is_none() {
                linked = linked.or_else(|| follow::linked_tag(&response.headers));
                Arc::make_mut(&mut request.policy).follow_redirect(
                    site,
                    &place.target,
                    &next.target,
                );
            }
            seen.push(std::mem::replace(&mut place, next));
            let OriginResponse { status, headers: redirect, .. } = response;
            let answer = follow::answer_of_redirect(&request.method, &headers, &redirect);
            headers = follow::next_headers(&headers, &redirect, leaves);
            redirects.push((status, redirect));
            if let Some((status, length)) = answer {
                break without_body(status, HeaderMap::new(), length);
            }
        };
        if let Some(origin) = &place.elsewhere
            && follow::is_refusal(response.status)
        {
            let reason = format!("its redirect to {origin} is answered with {}", response.status);
            return Ok(Err(misled(reason)));
        }
        let mut pages = Vec::new();
        if !redirects.is_empty() {
            pages = follow::page_links(&place, &response.headers);
            response.source = ContentSource::new(site, &place, linked.as_ref(), &response.headers);
            let bounds = LifetimeBounds::new(site, &request.target, &request.headers);
            bounds.apply_behind_redirect(site, &place, &mut response.headers);
        }
        for (status, redirect) in redirects.iter().rev() {
            response.headers = follow::joined((*status, redirect), &response.headers, &site.rules);
        }
        follow::add_links(&mut response.headers, &pages);
        Ok(Ok(response))
    }

    /// Sends a request to another host, to which a redirect leads.
    async fn send_elsewhere(&self, there: &Site, request: OriginRequest) -> Answered {
        let request = OriginRequest { interims: None, confirmed: false, ..request };
        let response = self.send(there, request.copy()).await?;
        let status = response.status;
        let refuses = follow::is_refusal(status) || status == StatusCode::METHOD_NOT_ALLOWED;
        if request.method == Method::HEAD && refuses {
            // Many signatures are for `GET` alone.
            let mut first_byte = OriginRequest { method: Method::GET, ..request };
            first_byte.headers.insert(RANGE, HeaderValue::from_static("bytes=0-0"));
            return Ok(head_of(self.send(there, first_byte).await?));
        }
        Ok(match is_error(status) {
            true => replace_error(there, &request.method, &response),
            false => response,
        })
    }
}

/// Another host's error without its text, which may quote the signed request.
fn replace_error(site: &Site, method: &Method, error: &OriginResponse) -> OriginResponse {
    const DETAIL: &str = "the host that the origin redirects to answered with an error";
    let headers = follow::headers_of_error(&error.headers);
    let mut response = without_body(error.status, headers, Some(0));
    if let Some(document) =
        describe_error(site, error.status, DETAIL).filter(|_| method == Method::GET)
    {
        response.headers.insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
        response.length = Some(document.len() as u64);
        response.body = Box::pin(stream::iter([Ok(document.into())]));
    }
    response
}

/// The response to `HEAD`, by the response to a `GET` for the first byte.
fn head_of(response: OriginResponse) -> OriginResponse {
    let OriginResponse { status, mut headers, length, .. } = response;
    let range = headers.remove(CONTENT_RANGE);
    let total = range.and_then(|range| range.to_str().ok()?.rsplit('/').next()?.parse().ok());
    let of_error = follow::headers_of_error(&headers);
    match (status, total) {
        (StatusCode::PARTIAL_CONTENT, _) => without_body(StatusCode::OK, headers, total),
        // There is no first byte.
        (StatusCode::RANGE_NOT_SATISFIABLE, Some(0)) => {
            without_body(StatusCode::OK, of_error, total)
        }
        _ if is_error(status) => without_body(status, of_error, Some(0)),
        _ => without_body(status, headers, length),
    }
}

fn is_error(status: StatusCode) -> bool {
    status.is_client_error() || status.is_server_error()
}

fn without_body(status: StatusCode, headers: HeaderMap, length: Option<u64>) -> OriginResponse {
    let (body, trailers) = (Box::pin(stream::empty()), Trailers::default());
    OriginResponse { status, headers, length, body, trailers, source: ContentSource::Requested }
}
