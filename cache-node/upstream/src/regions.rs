//! The requests by which purges pass between caches: to a site's parent, and to its webhook.
//!
//! Invariants: only a site's parent can give a response labels, and only the parent gets the site's token. No
//! redirect is followed, and no message contains a secret, the webhook's path or its response.

use std::time::Duration;

use aws_lc_rs::digest::{SHA256, digest};
use bytes::Bytes;
use futures::stream;
use http::header::{AUTHORIZATION, CONTENT_TYPE, HOST};
use http::uri::PathAndQuery;
use http::{HeaderMap, HeaderValue, Method, Request, Response, StatusCode, Uri};
use http_body_util::{BodyExt, Limited};
use hyper::body::Incoming;
use shoal_http::config::forwarded::find_stated_scheme;
use shoal_http::keys::parent_labels::{LABELS_HEADER, mark_unlabelled};
use shoal_http::message::chain::{self, RegionClient, RegionProof};
use shoal_http::message::feed::{FEED_HEADER, FeedPage, FeedQuery, is_plain_value};
use shoal_http::site::{OriginUrl, Site};
use shoal_message::{RequestBody, Trailers};
use shoal_proto::limits::{FEED_FENCES_MAX, FEED_HOLD_MS};

use crate::message::body::SendBody;
use crate::message::head::{self, Reuse, Uncounted};
use crate::{Destination, OriginClient, OriginRequest};

/// How long the parent may take for the head of a feed's response, and then for its body.
const FEED_TIMEOUT: Duration = Duration::from_millis(2 * FEED_HOLD_MS);
/// Longest response of a feed, in bytes.
const FEED_BYTES_MAX: usize = 128 * FEED_FENCES_MAX;
/// Most characters of a feed's refusal that are reported.
const REFUSAL_CHARS_MAX: usize = 200;
/// How long one call of a webhook may take.
const WEBHOOK_TIMEOUT: Duration = Duration::from_secs(4);

/// Why a site's parent sent no purges.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum FeedFailure {
    /// The parent has a feed, so the request may be repeated with the token.
    #[error("the parent wants a token")]
    WantsToken,
    /// Something else than a feed has answered, with this status.
    #[error(
        "the origin has no feed of purges, and answers {0}; let origin name a Shoal cluster of release 0.5 or later"
    )]
    NoFeed(StatusCode),
    /// Any other reason.
    #[error("{0}")]
    Other(String),
}

/// Why one call of a webhook has failed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WebhookFailure {
    /// For the purge's caller.
    pub reason: String,
    /// Another attempt may succeed.
    pub is_transient: bool,
}

/// The extension of a head that asks for labels.
#[derive(Clone)]
struct LabelRequest {
    proof: RegionProof,
    /// The client's host, if the site's keys contain it.
    host: Option<String>,
    /// Whether the client used `https`, if the site tells its origin.
    secure: Option<bool>,
    has_changed_path: bool,
}

/// Writes the proof that [`OriginClient::ask_for_labels`] has attached.
pub(crate) fn write_proof(head: &mut Request<()>) {
    if let Some(request) = head.extensions().get().cloned() {
        let LabelRequest { proof, host, secure, has_changed_path } = request;
        let sent = chain::hash_path(head.uri().path());
        // The client's own path is unknown then, but it is not this one.
        let path_hash = Some(if has_changed_path { !sent } else { sent });
        let client = RegionClient { host: host.as_deref(), secure, path_hash };
        chain::add_region_proof(&proof, client, head.headers_mut());
    }
}

/// Removes the labels of a response, unless the site's parent has sent them.
pub(crate) fn check_labels(from: Destination<'_>, headers: &mut HeaderMap) {
    if from.site.parent() != Some(from.origin) {
        headers.remove(LABELS_HEADER);
    }
    complete_labels(from.site, false, headers);
}

/// Replaces the labels of a response that answers another URL than its own.
pub(crate) fn discard_labels(site: &Site, headers: &mut HeaderMap) {
    complete_labels(site, true, headers);
}

/// Marks a response as unlabelled if the site has a parent, and the labels are missing or for another URL.
pub(crate) fn complete_labels(site: &Site, is_other_url: bool, headers: &mut HeaderMap) {
    if site.parent_token.is_some() && (is_other_url || !headers.contains_key(LABELS_HEADER)) {
        mark_unlabelled(headers);
    }
}

/// Whether a target has parameters that the site's key ignores, but its parent's may not.
pub(crate) fn is_outside_key(site: &Site, target: &str) -> bool {
    site.parent_token.is_some()
        && !site.origin_authorizes()
        && site.key.target(target).len() < target.len()
}

/// A host of the site, by which the parent finds its own site if it gets the clients' hosts.
fn choose_host(site: &Site) -> String {
    let exact = site.hosts.iter().find(|host| !host.starts_with('*')).cloned();
    let below =
        || site.hosts.iter().find_map(|it| Some(format!("shoal.{}", it.strip_prefix("*.")?)));
    exact.or_else(below).unwrap_or_default()
}

fn build_uri(server: &OriginUrl, target: PathAndQuery) -> Result<Uri, String> {
    let uri = Uri::builder().scheme(server.scheme.clone()).authority(server.authority.clone());
    uri.path_and_query(target).build().map_err(|error| error.to_string())
}

impl OriginClient {
    /// Makes a request to the site's parent ask for labels. If the token cannot be used, the response has
    /// none, and the node that follows the parent reports why.
    pub(crate) async fn ask_for_labels(
        &self,
        to: Destination<'_>,
        client_authority: &str,
        has_changed_path: bool,
        head: &mut Request<()>,
    ) {
        let Some(secret) = &to.site.parent_token else { return };
        if let Ok(bearer) = self.read_bearer(secret, to, head.headers()).await {
            let token = bearer.as_bytes().strip_prefix(b"Bearer ").unwrap_or_default();
            let proof = chain::derive_region_proof(digest(&SHA256, token).as_ref());
            let host = to.site.has_client_host_in_keys().then(|| client_authority.to_owned());
            // Only such a site has replaced the client's own statement.
            let scheme =
                find_stated_scheme(head.headers()).filter(|_| to.site.forwarded.is_enabled());
            let secure = scheme.map(|scheme| scheme == "https");
            head.extensions_mut().insert(LabelRequest { proof, host, secure, has_changed_path });
        }
    }

    async fn send_uncounted(
        &self,
        to: Destination<'_>,
        reuse: Reuse,
        mut head: Request<()>,
        body: Option<RequestBody>,
    ) -> Result<Response<Incoming>, String> {
        head.extensions_mut().insert(Uncounted);
        let sent = self.attempt(reuse, to.site, head, SendBody::new(body)).await;
        sent.map_err(|failure| failure.into_error(to).to_string())
    }

    /// Confirms purges to the site's parent, and waits for the next ones.
    ///
    /// # Errors
    /// When the parent sends none. Without `sends_token`, it never does.
    pub async fn read_feed(
        &self,
        site: &Site,
        query: &FeedQuery,
        sends_token: bool,
    ) -> Result<FeedPage, FeedFailure> {
        let response =
            self.request_feed(site, query, sends_token).await.map_err(FeedFailure::Other)?;
        let status = response.status();
        if !response.headers().contains_key(FEED_HEADER) {
            return Err(FeedFailure::NoFeed(status));
        }
        let body = Limited::new(response.into_body(), FEED_BYTES_MAX).collect();
        let body = tokio::time::timeout(FEED_TIMEOUT, body).await.ok().and_then(Result::ok);
        let invalid =
            || FeedFailure::Other("the parent's response is incomplete or invalid".to_owned());
        let body = body.ok_or_else(invalid)?.to_bytes();
        match status {
            StatusCode::UNAUTHORIZED if !sends_token => Err(FeedFailure::WantsToken),
            StatusCode::OK if sends_token => {
                let page = serde_json::from_slice::<FeedPage>(&body).ok();
                page.filter(|it| is_plain_value(&it.cursor)).ok_or_else(invalid)
            }
            _ => {
                let text = String::from_utf8_lossy(&body);
                let text = text.chars().filter(|it| !it.is_control()).take(REFUSAL_CHARS_MAX);
                Err(FeedFailure::Other(format!("the parent answers {}", String::from_iter(text))))
            }
        }
    }

    async fn request_feed(
        &self,
        site: &Site,
        query: &FeedQuery,
        sends_token: bool,
    ) -> Result<Response<Incoming>, String> {
        let mut site = site.clone();
        site.first_byte_timeout = FEED_TIMEOUT;
        let parent = site.parent().zip(site.parent_token.as_deref());
        let (origin, secret) = parent.ok_or("the site has no parent")?;
        let to = Destination { site: &site, origin };
        let client_authority = choose_host(&site);
        let request = OriginRequest { target: "/".into(), client_authority, ..Default::default() };
        let mut head =
            head::build_head(&self.mark, to, &request, None).map_err(|it| it.to_string())?;
        let target = PathAndQuery::try_from(query.to_target()).map_err(|it| it.to_string())?;
        *head.uri_mut() = build_uri(origin, target)?;
        let bearer = self.read_bearer(secret, to, head.headers()).await?;
        head.headers_mut().remove(AUTHORIZATION);
        head.headers_mut().extend(sends_token.then_some((AUTHORIZATION, bearer)));
        self.send_uncounted(to, Reuse::Pooled, head, None).await
    }

    /// Sends `document` to the site's webhook, once.
    ///
    /// # Errors
    /// Unless it answers with a status of 2xx.
    pub async fn call_webhook(&self, site: &Site, document: Bytes) -> Result<(), WebhookFailure> {
        let permanent = |reason| WebhookFailure { reason, is_transient: false };
        let transient = |reason| WebhookFailure { reason, is_transient: true };
        let Some((server, target)) = site.purge_webhook.split_url() else { return Ok(()) };
        let site = site.for_other_host(server.clone());
        let to = Destination { site: &site, origin: &server };
        let mut head = Request::new(());
        *head.method_mut() = Method::POST;
        *head.uri_mut() = build_uri(&server, target).map_err(permanent)?;
        let headers = head.headers_mut();
        headers.extend(HeaderValue::from_str(server.authority.as_str()).map(|host| (HOST, host)));
        headers.insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
        if let Some(secret) = &site.purge_webhook.secret {
            let bearer = self.read_bearer(secret, to, headers).await.map_err(permanent)?;
            headers.insert(AUTHORIZATION, bearer);
        }
        let body = RequestBody {
            length: Some(document.len() as u64),
            stream: Box::pin(stream::iter([Ok(document)])),
            trailers: Trailers::default(),
        };
        let sent = self.send_uncounted(to, Reuse::Fresh, head, Some(body));
        let late = |_| transient(format!("{server} did not answer within {WEBHOOK_TIMEOUT:?}"));
        let sent = tokio::time::timeout(WEBHOOK_TIMEOUT, sent).await.map_err(late)?;
        let status = sent.map_err(transient)?.status();
        if status.is_success() {
            return Ok(());
        }
        let is_transient = status.is_server_error() || matches!(status.as_u16(), 408 | 429);
        Err(WebhookFailure { reason: format!("{server} answers {status}"), is_transient })
    }
}
