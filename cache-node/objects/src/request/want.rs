//! What a caller wants from the engine.

use std::ops::Deref;
use std::sync::{Arc, OnceLock};

use http::header::{IF_RANGE, RANGE};
use http::{HeaderMap, HeaderValue, Method};
use shoal_base::metrics::StaleReason;
use shoal_http::caching::audience::ClientCredentials;
use shoal_http::caching::directives::RequestDirectives;
use shoal_http::rights::ContentLocator;
use shoal_http::site::Site;
use shoal_http::upstream::{AllowedConditions, RequestPolicy};
use shoal_message::{Interims, PrioritySource, RequestPriority};
use shoal_proto::{ManifestId, ObjectHead, ObjectKey};

use super::error::{FetchError, Result};
use super::miss_gate::MissGate;
use super::own_url::OwnUrl;

/// Maximum store lookups and flight waits per request, across all variants and versions, before it
/// is passed to the origin.
pub(crate) const ATTEMPTS_MAX: u32 = 12;

/// What a client requests, and with which credentials. All attempts, flights and parts on its behalf
/// share this value.
#[derive(Clone, Debug)]
pub struct BaseRequest {
    /// The site that the host selected.
    pub site: Arc<Site>,
    /// How the request is treated.
    pub policy: Arc<RequestPolicy>,
    /// `GET` or `HEAD`.
    pub method: Method,
    /// Path and query as the client spelled them, without the parameters that the key ignores.
    pub target: String,
    /// The authority in the client's request, for `Host` where the site passes it on.
    pub client_authority: String,
    /// End-to-end request headers for the origin, without conditionals and `Range`.
    pub headers: HeaderMap,
    /// Path and query as the client sent them, if the origin must get them instead of `target`:
    /// they are signed, or the response is not shared.
    pub client_target: Option<String>,
    /// This node sends the request for a prefetch or a pin, not for a client.
    pub is_from_node: bool,
    /// This node has removed the client's credentials, to get what a guest gets.
    pub is_as_guest: bool,
    /// Computed from the other fields at its first use. [`Want::edit_base`] resets it.
    pub(super) found_credentials: OnceLock<ClientCredentials>,
}

/// A request for a cacheable response, which is always answered from a `GET`. What depends on the
/// client's permission or signature is in its [`Source`](crate::Source).
#[derive(Clone, Debug)]
pub struct Want {
    /// What all requests on behalf of the client share.
    pub base: Arc<BaseRequest>,
    /// The key.
    pub key: ObjectKey,
    /// The key of the URL, if `key` is that of one of its variants.
    pub variant_of: Option<ObjectKey>,
    /// The client's conditional headers and `Range`, unchanged: they go to the origin with a request
    /// whose response may be for this client alone.
    pub conditions: HeaderMap,
    /// The client's `Cache-Control` directives that the site honours.
    pub client: RequestDirectives,
    /// The client's `Range`, if the request has exactly one.
    pub range: Option<HeaderValue>,
    /// The whole object is fetched in one piece, whatever range the client has requested.
    pub is_whole: bool,
    /// Skip the object with this manifest, because the origin has another version.
    pub avoid: Option<ManifestId>,
    /// Where the origin's informational responses go, if the client can receive them.
    pub interims: Option<Interims>,
    /// The client's connection, which links the steps of a login.
    pub sender: Option<shoal_message::ClientConnectionId>,
    /// The client's URL for responses that are not shared, if the site's `key` changes it.
    pub own_url: Option<Arc<OwnUrl>>,

    /// The content locator that the key was derived from. Only content with this locator is stored
    /// under the key.
    pub locator: Option<ContentLocator>,

    /// Its response will count as newer than purges that this node has not received yet. Open connections
    /// may predate those.
    pub needs_new_connection: bool,

    /// Its priority while it waits for the site's budget.
    pub priority: PrioritySource,
    /// Applies the client's limit for misses, if it has one.
    pub miss_gate: Option<Arc<MissGate>>,
}

impl Deref for Want {
    type Target = BaseRequest;

    fn deref(&self) -> &BaseRequest {
        &self.base
    }
}

impl Want {
    /// Creates an internal `GET` without headers.
    pub fn new(
        site: Arc<Site>,
        policy: Arc<RequestPolicy>,
        key: ObjectKey,
        target: String,
        client_authority: String,
    ) -> Self {
        let base = BaseRequest {
            site,
            policy,
            method: Method::GET,
            target,
            client_authority,
            headers: HeaderMap::new(),
            client_target: None,
            is_from_node: false,
            is_as_guest: false,
            found_credentials: OnceLock::new(),
        };
        Self {
            base: Arc::new(base),
            key,
            variant_of: None,
            conditions: HeaderMap::new(),
            client: RequestDirectives::default(),
            range: None,
            is_whole: false,
            avoid: None,
            interims: None,
            sender: None,
            own_url: None,

            locator: None,

            needs_new_connection: false,

            priority: PrioritySource::default(),
            miss_gate: None,
        }
    }

    /// Turns this request into one for a different request. Its clones keep the original.
    pub fn edit_base(&mut self) -> &mut BaseRequest {
        let base = Arc::make_mut(&mut self.base);
        base.found_credentials = OnceLock::new();
        base
    }

    /// The same request for a request that `edit` has changed.
    pub fn with_base(mut self, edit: impl FnOnce(&mut BaseRequest)) -> Self {
        edit(self.edit_base());
        self
    }

    /// The same request, for a prefetch, a copy or a refresh.
    pub fn in_background(self) -> Self {
        Self { priority: PrioritySource::new(|| RequestPriority::Background), ..self }
    }

    /// The same request with this method.
    pub fn with_method(self, method: Method) -> Self {
        if self.method == method { self } else { self.with_base(|base| base.method = method) }
    }

    /// The same request without its range, to repeat it after its informational responses were sent.
    pub fn without_range(mut self) -> Self {
        self.conditions.remove(RANGE);
        self.conditions.remove(IF_RANGE);
        Self { range: None, interims: None, ..self }
    }

    /// The same request without the client's conditions, connection, own URL and informational responses.
    pub fn without_client(self) -> Self {
        Self { conditions: HeaderMap::new(), interims: None, sender: None, own_url: None, ..self }
    }

    /// Call this before the request causes work for peers or the origin.
    ///
    /// # Errors
    /// [`FetchError::MissLimit`] if the client has exceeded its limit for misses.
    pub fn charge_miss(&self) -> Result<()> {
        let Some(gate) = &self.miss_gate else { return Ok(()) };
        if gate.try_pass() { Ok(()) } else { Err(FetchError::MissLimit) }
    }

    /// The target of requests with the client's own credentials.
    pub fn own_target(&self) -> &str {
        self.client_target.as_deref().unwrap_or(&self.target)
    }

    /// Whether fills use the site's credentials instead of the client's.
    pub fn fills_as_site(&self) -> bool {
        let credentials = &self.site.credentials;
        credentials.replaces_client_credentials()
            && credentials.may_read(&self.target, self.policy.resource)
    }

    /// Whether a fill would break the client's signature, which covers the range or the conditions.
    pub fn has_signed_conditions(&self) -> bool {
        let is_covered = match self.policy.conditions {
            AllowedConditions::Free => false,
            // Requests for parts have none of the client's conditions.
            AllowedConditions::Signed | AllowedConditions::Slice => !self.conditions.is_empty(),
            AllowedConditions::Fixed => true,
        };
        is_covered && !self.fills_as_site()
    }
}

/// A request for an object that needs no waiting, in its final form.
#[derive(Clone, Copy)]
pub struct HitQuery<'a> {
    /// The site's settings for the request.
    pub site: &'a Site,
    /// The key.
    pub key: ObjectKey,
    /// The client's headers.
    pub headers: &'a HeaderMap,
    /// Builds the headers that a fill would have.
    pub build_fill_headers: &'a dyn Fn() -> HeaderMap,
    /// The client's `Cache-Control` directives that the site honours.
    pub client: &'a RequestDirectives,
    /// Unix time in milliseconds.
    pub now_ms: u64,
    /// Whether the caller would send the whole body of this object, or for `None` of most objects.
    /// Only then is a file read.
    pub sends_body: &'a dyn Fn(Option<&ObjectHead>) -> bool,
}

/// How the object was found, in the terms of RFC 9211.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Lookup {
    /// Fresh here: `hit`.
    Hit,
    /// Stale, served under `stale-if-error` or a similar rule: `hit` with a negative `ttl`.
    Stale(StaleReason),
    /// Not here, found elsewhere in the cluster or at the origin: `fwd=uri-miss`.
    Miss,
    /// As [`Lookup::Miss`], waiting with others for one fill: `fwd=uri-miss; collapsed`.
    Collapsed,
    /// Stale here, validated: `fwd=stale; fwd-status=304`.
    Revalidated,
    /// Stale here, replaced: `fwd=stale`.
    Replaced,
    /// Fetched without being stored, because the disk rejects writes: `fwd=miss`.
    NotStored,
    /// Another node streams the object, which is too bulky to be stored here.
    Lent,
}
