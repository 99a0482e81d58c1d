//! The node as a client of its own read path. Prefetches, pins and purges use it to send the requests
//! for a name, such as an image or a model, as the upstream's clients would.
//!
//! A request with a caller's login, or with none, is authorised by the origin, and public content
//! is recorded for outages. It gives clients no permission. A request with the site's own secret
//! needs no permission, since its bytes reach no client.
//!
//! Invariant: a login only becomes request headers, which never leave this node for a peer.

use std::io::Read;
use std::sync::Arc;
use std::time::Duration;

use flate2::read::MultiGzDecoder;
use futures::{FutureExt, StreamExt};
use http::header::LINK;
use http::{HeaderMap, Method, StatusCode};
use shoal_access::{Access, AccessSetup, Authorization, GuestResult, ReadRequest, lookup_key};
use shoal_base::clock;
use shoal_base::heap::on_heap;
use shoal_base::tasks::{self, Tasks};
use shoal_http::config::forwarded::ClientEndpoint;
use shoal_http::keys::resolved_url::ResolvedUrl;
use shoal_http::message::hop;
use shoal_http::names::{self, CallerLogin};
use shoal_http::site::Site;
use shoal_http::uri::resource::ResourceKind;
use shoal_http::{rights, upstream};
use shoal_message::CallerError;
use shoal_objects::{Fetched, Inventory, Result, Want};
use shoal_proto::ObjectKey;
use shoal_upstream::{OriginClient, OriginRequest};

use crate::read::Reader;

/// How gzip files begin.
const GZIP_MAGIC: [u8; 2] = [0x1f, 0x8b];
/// How long a request is repeated while the site's budget refuses it, and at what interval.
const BUDGET_WAIT: Duration = Duration::from_secs(30 * 60);
const BUDGET_PAUSE: Duration = Duration::from_secs(1);

/// The response to a request for a manifest, a listing, a playlist or a sitemap.
#[derive(Debug)]
pub struct NamedDocument {
    /// Its status.
    pub status: StatusCode,
    /// Its headers.
    pub headers: HeaderMap,
    /// Its decompressed body; empty unless the status is `200`.
    pub body: Vec<u8>,
}

/// Whether a request carries the site's credentials. A caller's login takes their place.
pub(crate) fn is_sent_as_site(request: &ReadRequest, login: Option<&CallerLogin>) -> bool {
    login.is_none() && request.fills_as_site()
}

/// Sends a node's own requests. Cheap to clone.
#[derive(Clone)]
pub struct NodeClient {
    reader: Arc<Reader>,
    access: Access,
    inventory: Arc<Inventory>,
    origin: OriginClient,
    secret: [u8; 32],
    tasks: Tasks,
}

impl NodeClient {
    pub(crate) fn new(setup: &AccessSetup, access: &Access, reader: &Arc<Reader>) -> Self {
        Self {
            reader: Arc::clone(reader),
            access: access.clone(),
            inventory: Arc::clone(&setup.engine.inventory),
            origin: setup.origin.clone(),
            secret: setup.secret,
            tasks: setup.tasks.clone(),
        }
    }

    /// Repeats an attempt while the site's budget refuses it: the other downloads of a name may
    /// hold the budget for longer than one request may wait. Each attempt must build its request,
    /// because tokens and signatures expire.
    pub(crate) async fn retry_while_limited<T, F>(
        &self,
        attempt: impl Fn() -> F,
    ) -> Result<T, String>
    where
        F: Future<Output = Result<T, CallerError>> + Send,
    {
        let begun = clock::monotonic();
        loop {
            // Erasing the type keeps callers' futures within the compiler's recursion limit.
            let CallerError { reason, is_limited } = match attempt().boxed().await {
                Ok(done) => return Ok(done),
                Err(error) => error,
            };
            if !is_limited || clock::since(begun) > BUDGET_WAIT || self.tasks.is_stopped() {
                return Err(reason);
            }
            tokio::time::sleep(BUDGET_PAUSE).await;
        }
    }

    /// Sends one request, and returns it with its response, whatever the status.
    ///
    /// # Errors
    /// When the login cannot be used, or the origin gives no response.
    pub(crate) async fn send_named(
        &self,
        url: &ResolvedUrl,
        login: Option<&CallerLogin>,
        method: Method,
    ) -> Result<(ReadRequest, Fetched), String> {
        self.retry_while_limited(|| self.send_named_once(url, login, method.clone())).await
    }

    async fn send_named_once(
        &self,
        url: &ResolvedUrl,
        login: Option<&CallerLogin>,
        method: Method,
    ) -> Result<(ReadRequest, Fetched), CallerError> {
        let request = self.build_named_request(url, login, method).await?;
        let as_site = is_sent_as_site(&request, login);
        let is_listing = request.policy.resource == ResourceKind::Listing
            || (as_site && names::is_hub_document(&request.site, &request.target));
        let fetched = if is_listing || request.site.bypass {
            on_heap(|| self.pass_named(&request, as_site)).await
        } else if as_site {
            on_heap(|| self.read_unchecked(&request)).await
        } else {
            on_heap(|| self.reader.get_for_request(request.clone())).await
        };
        Ok((request, fetched?))
    }

    /// Waits for an origin that authorises each client, even if it is late. A public record can answer
    /// in its place with a manifest, but leaves no object that a pin could keep.
    pub(crate) async fn send_without_fallback(
        &self,
        url: &ResolvedUrl,
        login: Option<&CallerLogin>,
    ) -> Result<(ReadRequest, Fetched), CallerError> {
        let mut request = self.build_named_request(url, login, Method::GET).await?;
        let authorization = Arc::new(Authorization::new(&self.access.ledger, &request));
        request.authorization = Some(Arc::clone(&authorization));
        let fetched =
            on_heap(|| self.access.private.get_private(request.clone(), authorization)).await?;
        Ok((request, fetched))
    }

    /// A client's request for a URL, without credentials.
    pub(crate) fn describe_named(&self, url: &ResolvedUrl) -> ReadRequest {
        let ResolvedUrl { site, authority, .. } = url;
        let target = site.key.target(&url.sent_target()).into_owned();
        let headers = names::client_headers(site, &target);
        let key = url.request_key(&self.secret, &headers);
        let policy = Arc::new(upstream::classify(site, &target, &headers));
        let plain = Want::new(Arc::clone(site), policy, key, target, authority.clone());
        plain
            .in_background()
            .with_base(|base| {
                base.headers = headers;
                base.is_from_node = true;
            })
            .into()
    }

    pub(crate) async fn build_named_request(
        &self,
        url: &ResolvedUrl,
        login: Option<&CallerLogin>,
        method: Method,
    ) -> Result<ReadRequest, CallerError> {
        let ResolvedUrl { site, authority, secure, .. } = url;
        let mut request = self.describe_named(url).with_method(method);
        let mut headers = std::mem::take(&mut request.edit_base().headers);
        if let Some(login) = login {
            let sent = OriginRequest { headers: headers.clone(), ..origin_request(&request) };
            let own = on_heap(|| self.origin.authorize_caller(site, sent, login)).await?;
            headers.extend(own);
            request.edit_base().policy =
                Arc::new(upstream::classify(site, &request.target, &headers));
            request.edit_base().client_target =
                request.policy.is_signed.then(|| request.target.clone());
        } else if !request.fills_as_site() {
            request.edit_base().site = names::with_anonymous_tokens(site, &request.target);
        }
        let front = ClientEndpoint { address: None, secure: *secure, authority };
        request.edit_base().headers =
            site.forwarded.headers(headers, &HeaderMap::new(), front, true);
        Ok(request)
    }

    /// Reads a response with the checks that apply to any client.
    pub(crate) async fn get(&self, request: ReadRequest) -> Result<Fetched> {
        on_heap(|| self.reader.get_for_request(request)).await
    }

    /// Reads a response without a permission, so its bytes must not reach a client.
    pub(crate) async fn read_unchecked(&self, request: &ReadRequest) -> Result<Fetched> {
        let locator = match request.policy.digest {
            Some(_) => None,
            None => self.access.sender.find_locator(request).await?,
        };
        self.access.client.read(request.with_locator(&self.secret, locator)).await
    }

    /// Requests a listing, which must be current and is never stored.
    async fn pass_named(&self, request: &ReadRequest, as_site: bool) -> Result<Fetched> {
        let sent = OriginRequest { confirmed: as_site, ..origin_request(request) };
        let mut response = self.origin.fetch(&request.site, sent, true).await?;
        if as_site {
            let links: Vec<_> = response.headers.get_all(LINK).iter().cloned().collect();
            rights::headers::keep_stored(&request.site, &mut response.headers);
            response.headers.extend(links.into_iter().map(|link| (LINK, link)));
        }
        Ok(Fetched::Pass(response))
    }

    /// Reads a document of at most `bytes_max`, also after decompression.
    ///
    /// # Errors
    /// When there is no complete response. A longer body is truncated after `bytes_max + 1`.
    pub async fn read_document(
        &self,
        url: &ResolvedUrl,
        login: Option<&CallerLogin>,
        bytes_max: usize,
    ) -> Result<NamedDocument, String> {
        collect_document(self.send_named(url, login, Method::GET).await?.1, bytes_max).await
    }

    /// Like [`Self::read_document`], but only the origin answers, and nothing is stored or
    /// recorded.
    ///
    /// # Errors
    /// When there is no complete response.
    pub async fn read_current(
        &self,
        url: &ResolvedUrl,
        login: Option<&CallerLogin>,
        method: &Method,
        bytes_max: usize,
    ) -> Result<NamedDocument, String> {
        let built = self.build_named_request(url, login, method.clone()).await;
        let request = built.map_err(|error| error.reason)?;
        let fetched = self.pass_named(&request, is_sent_as_site(&request, login)).await;
        collect_document(fetched.map_err(|error| error.to_string())?, bytes_max).await
    }

    /// Whether the origin answers a new guest with `401` or `403`; `None` if it fails. Nothing is recorded.
    pub async fn refuses_guests(&self, url: &ResolvedUrl) -> Option<bool> {
        let request = self.describe_named(url);
        let guest = request.for_guest(&request.target).with_base(|base| {
            base.is_as_guest = true;
            // A registry honours its tokens until they expire, also after its token server has begun
            // to refuse guests.
            Arc::make_mut(&mut base.site).credentials.needs_new_token = true;
        });
        match self.access.sender.probe_as_guest(&guest).boxed().await {
            GuestResult::Unavailable(_) => None,
            result => Some(result.is_denied()),
        }
    }

    /// Whether a site with these settings serves the pinned response under `key`; `None` if no node
    /// sends its head.
    pub async fn is_pinned_response_served(&self, site: &Site, key: ObjectKey) -> Option<bool> {
        self.access.pins.is_pinned_response_served(site, key).await
    }

    /// The key by which pins list the response to a URL.
    pub fn derive_pin_lookup(&self, url: &ResolvedUrl) -> ObjectKey {
        lookup_key(&self.secret, &self.describe_named(url))
    }

    /// The document that the newest pin of a URL has. No permission is checked, so it may only be
    /// used to find what a purge covers.
    pub async fn find_pinned_document(
        &self,
        url: &ResolvedUrl,
        bytes_max: usize,
    ) -> Option<NamedDocument> {
        let request = self.build_named_request(url, None, Method::GET).await.ok()?;
        let pinned = on_heap(|| self.access.pins.read_pinned_unchecked(&request)).await?;
        collect_document(Fetched::Object(pinned), bytes_max).await.ok()
    }

    /// The body of a small document that the cluster has, whatever its age. No permission is
    /// checked, so it may only be used to find what a purge covers.
    pub async fn find_stored_document(&self, url: &ResolvedUrl) -> Option<Vec<u8>> {
        // A hub's documents are incomplete without the links to their next pages.
        if !url.site.model_hub
            && let Some(period_ms) = rights::public::record_period_ms(&url.site)
            && let Some(record) =
                self.access.records.find_public(&self.describe_named(url), period_ms).await
            && let Some((_, body)) = record.document()
            && !record.is_missing
        {
            return Some(body.as_bytes().to_vec());
        }
        let key = url.request_key(&self.secret, &HeaderMap::new());
        self.inventory.find_body_to_purge(&url.site, key).await
    }
}

async fn collect_document(fetched: Fetched, bytes_max: usize) -> Result<NamedDocument, String> {
    let (status, headers, mut stream) = match fetched {
        Fetched::Pass(response) => (response.status, response.headers, response.body),
        Fetched::Object(object) => (
            StatusCode::from_u16(object.head.status).map_err(|error| error.to_string())?,
            hop::from_stored(&object.head.headers),
            object.body(None),
        ),
    };
    let mut body = Vec::new();
    while status == StatusCode::OK
        && body.len() <= bytes_max
        && let Some(piece) = stream.next().await
    {
        body.extend_from_slice(&piece.map_err(|error| error.to_string())?);
    }
    body.truncate(bytes_max + 1);
    if body.starts_with(&GZIP_MAGIC) && body.len() <= bytes_max {
        let plain = tasks::blocking("gunzip", move || {
            let mut plain = Vec::new();
            let mut decoder = MultiGzDecoder::new(&body[..]).take(bytes_max as u64 + 1);
            decoder.read_to_end(&mut plain).map(|_| plain)
        });
        let plain = plain.await.map_err(|error| error.to_string())?;
        body = plain.map_err(|error| format!("its gzip is damaged: {error}"))?;
    }
    Ok(NamedDocument { status, headers, body })
}

fn origin_request(request: &ReadRequest) -> OriginRequest {
    OriginRequest {
        method: request.method.clone(),
        target: request.target.clone(),
        client_authority: request.client_authority.clone(),
        headers: request.headers.clone(),
        policy: Arc::clone(&request.policy),
        priority: request.priority.clone(),
        ..OriginRequest::default()
    }
}
