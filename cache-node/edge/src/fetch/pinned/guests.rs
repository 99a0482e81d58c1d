//! Finds out whether an origin shows pinned content to *guests*: clients without credentials.
//!
//! A pin is public if a guest could read all of its content when it was built. Like a site's record
//! of public content, that ends when the origin refuses a guest; but the index keeps the fact, so
//! eviction cannot undo it. A registry grants access per repository, so its pins become public again
//! once a guest may read the repository.
//!
//! Invariant: a guest's request has none of a client's headers, which could provoke a refusal.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::StreamExt;
use http::{HeaderMap, Method, StatusCode};
use shoal_http::caching::version::ContentVersion;
use shoal_http::config::credentials::Credentials;
use shoal_http::message::hop::HeaderLookup;
use shoal_http::rights::pinned::{self, AnswerMark, OriginLapse};
use shoal_http::rights::{
    AccessDecision, AuthProbe, Permission, PermissionBasis, ProbeResult, may_serve,
};
use shoal_http::site::Site;
use shoal_http::{names, upstream};
use shoal_proto::{ObjectHead, ObjectKey};
use tokio::sync::oneshot;

use crate::directory::GuestAccess;
use crate::fetch::FetcherState;
use crate::fetch::request::types::{BodyStream, FetchRequest, OriginResponse};

/// How long a client waits for the check of a guest.
const GUEST_WAIT: Duration = Duration::from_secs(2);

/// What a guest must get from the origin for a captured response to be public.
pub(super) enum GuestProof {
    /// A response that identifies the same bytes.
    SameVersion,
    /// Any document: the captured one was requested without credentials too.
    AnyDocument,
    /// These bytes. A weak entity-tag may be the same although a document names its reader.
    SameDocument(Bytes),
}

impl FetcherState {
    /// The key by which pins list the registry's repository of a request, if it has one.
    pub(super) fn repository_key(&self, request: &FetchRequest) -> Option<ObjectKey> {
        let FetchRequest { site, policy, key, client_authority, target, .. } = request;
        let tags = pinned::tags_target(policy, target).filter(|_| site.origin_authorizes())?;
        Some(pinned::lookup_key(&self.secret, (site, policy), (key, client_authority, &tags)))
    }

    /// The keys of the pins that a refusal of this request concerns: its own comes first.
    fn list_lookup_keys(&self, request: &FetchRequest) -> Vec<ObjectKey> {
        std::iter::once(self.lookup_key(request)).chain(self.repository_key(request)).collect()
    }

    /// What is known about the pins of a request's URL and repository.
    pub(super) fn find_guest_access(&self, request: &FetchRequest) -> GuestAccess {
        let lookups = self.list_lookup_keys(request);
        self.directory.read_pins(|pins| pins.find_guest_access(&lookups))
    }

    /// Whether the origin authorises each client, and shows a captured response to a guest.
    pub(super) async fn is_public(
        &self,
        request: &FetchRequest,
        head: &ObjectHead,
        proof: GuestProof,
    ) -> Result<bool, String> {
        let FetchRequest { site, policy, .. } = request;
        // An origin that sees client addresses may trust the node's address more than a client's.
        if !site.origin_authorizes() || site.forwarded.is_enabled() {
            return Ok(false);
        }
        let shown = self.probe_for_pin(request).await?;
        if ProbeResult::from_status(shown.status) != ProbeResult::Allowed
            || request.is_only_audience(&shown)
        {
            return Ok(false);
        }
        match proof {
            GuestProof::SameVersion => {}
            GuestProof::AnyDocument => return Ok(true),
            GuestProof::SameDocument(document) => {
                drop(shown);
                return self.shows_document(request, &document).await;
            }
        }
        let permission = read_permission(&shown);
        let locator = permission.locator(policy);
        let decision = may_serve(policy, (&permission, PermissionBasis::Current), (head, locator));
        // A guest may be redirected to another file with the same entity-tag.
        let is_same_place =
            locator.is_none() || request.with_locator(&self.secret, locator).key == head.key;
        Ok(decision == AccessDecision::Serve && is_same_place)
    }

    /// Whether a guest gets exactly `document` for a request.
    async fn shows_document(
        &self,
        request: &FetchRequest,
        document: &[u8],
    ) -> Result<bool, String> {
        let guest = build_guest_request(request, request.target.clone());
        let response = self.send_as_client(Method::GET, &guest, HeaderMap::new()).await;
        let mut response = response.map_err(|error| error.to_string())?;
        if ProbeResult::from_status(response.status) == ProbeResult::Unavailable {
            return Err(format!("the origin answers {}", response.status));
        }
        let body = collect_body(&mut response.body, document.len()).await?;
        Ok(response.status == StatusCode::OK && body[..] == *document)
    }

    /// Repeats a request as a guest, and returns that guest's lapse. The check continues if it
    /// takes too long, or if the client leaves.
    pub(super) async fn wait_for_guest(
        self: &Arc<Self>,
        request: FetchRequest,
    ) -> Option<OriginLapse> {
        let (inner, (done, checked)) = (Arc::clone(self), oneshot::channel());
        self.tasks.spawn_until_stopped("pin-guest", async move {
            let _ = done.send(Box::pin(inner.check_guest(&request)).await);
        });
        let checked = tokio::time::timeout(GUEST_WAIT, checked).await;
        checked.ok().and_then(Result::ok).unwrap_or(Some(OriginLapse::Outage))
    }

    /// Repeats a request for a public pin as a guest, unless such a check is running.
    pub(super) fn start_guest_check(self: &Arc<Self>, request: &FetchRequest) {
        if self.find_guest_access(request) == GuestAccess::Never {
            return;
        }
        let key = self.repository_key(request).unwrap_or(request.key);
        let Ok(turn) = self.guest_checks.lock_for(key).try_lock_owned() else { return };
        let (inner, request) = (Arc::clone(self), request.clone().without_client());
        self.tasks.spawn_until_stopped("pin-guest", async move {
            Box::pin(inner.check_guest(&request)).await;
            drop(turn);
        });
    }

    /// The head with which a public pin answers a request.
    pub(super) async fn find_public_head(
        self: &Arc<Self>,
        request: &FetchRequest,
    ) -> Option<ObjectHead> {
        let answer = self.find_answer(request).filter(|it| it.guests == GuestAccess::Allowed)?;
        let read = FetchRequest { key: answer.pinned.key, range: None, ..request.clone() };
        let found = self.find_pinned_object(&read, answer.pinned.object).await?;
        AnswerMark::split(found.head()).map(|(_, head)| head)
    }

    /// Repeats a request as a guest, and updates the pins that the response concerns.
    async fn check_guest(self: &Arc<Self>, request: &FetchRequest) -> Option<OriginLapse> {
        let Ok(response) = self.probe_for_pin(request).await else {
            return Some(OriginLapse::Outage);
        };
        let (status, permission) = (response.status, read_permission(&response));
        drop(response);
        let pinned = if status.is_success() { self.find_public_head(request).await } else { None };
        let is_login_page = pinned.is_some_and(|head| {
            !permission.may_be_content(&request.policy, &ContentVersion::from_stored(&head))
        });
        let (lapse, lookups) = (OriginLapse::from_status(status), self.list_lookup_keys(request));
        let own = &lookups[..1];
        match lapse {
            Some(OriginLapse::Refused) => self.directory.note_guests(&lookups, true),
            Some(_) if self.find_answer(request).is_none() => {}
            Some(_) => match self.shows_repository(request).await {
                Some(true) => {
                    self.directory.note_guests(&lookups, false);
                    return Some(OriginLapse::Deleted);
                }
                Some(false) => self.directory.note_guests(own, true),
                None => {}
            },
            // Other refusals include a redirect to a login page.
            None if is_login_page || ProbeResult::from_status(status) == ProbeResult::Refused => {
                self.directory.note_guests(own, true);
            }
            None if permission.proves_scope() && request.policy.scope.is_some() => {
                self.directory.note_guests(&lookups, false);
            }
            None => {}
        }
        lapse
    }

    /// Whether the request is for a registry that lists the repository's tags for a guest; `None`
    /// if the registry cannot decide.
    async fn shows_repository(&self, request: &FetchRequest) -> Option<bool> {
        let Some(tags) = pinned::tags_target(&request.policy, &request.target) else {
            return Some(false);
        };
        let guest = build_guest_request(request, tags);
        let response = self.send_as_client(Method::GET, &guest, HeaderMap::new()).await.ok()?;
        // A login page is not a list.
        let is_list = response.headers.is_json();
        (ProbeResult::from_status(response.status) != ProbeResult::Unavailable)
            .then_some(response.status == StatusCode::OK && is_list)
    }

    /// Probes a request's URL as a guest, and returns the response that allows or refuses it.
    ///
    /// # Errors
    /// When the origin or its token server cannot decide.
    async fn probe_for_pin(&self, request: &FetchRequest) -> Result<OriginResponse, String> {
        let guest = build_guest_request(request, request.target.clone());
        let sent = (&Method::GET, guest.target.as_str(), &HeaderMap::new());
        let mut refusal = None;
        for probe in AuthProbe::plan(&guest.policy, sent, None) {
            let response = self.send_as_client(probe.method, &guest, probe.conditions).await;
            let mut response = response.map_err(|error| error.to_string())?;
            // An empty file has no first byte.
            if response.status == StatusCode::RANGE_NOT_SATISFIABLE {
                let whole = self.send_as_client(Method::GET, &guest, HeaderMap::new()).await;
                response = whole.map_err(|error| error.to_string())?;
            }
            match ProbeResult::from_status(response.status) {
                ProbeResult::Allowed => return Ok(response),
                ProbeResult::Refused => refusal = Some(response),
                ProbeResult::Unavailable => {
                    return Err(format!("the origin answers {}", response.status));
                }
            }
        }
        refusal.ok_or_else(|| "the origin was not probed".to_owned())
    }
}

/// A guest's request for `target`, which is the request's own or in its repository.
fn build_guest_request(request: &FetchRequest, target: String) -> FetchRequest {
    let FetchRequest { site, policy, key, client_authority, .. } = request;
    let mut guest = Site::clone(site);
    guest.credentials = match policy.scope {
        Some(_) => Credentials::for_guest(site),
        None => Credentials::default(),
    };
    let headers = names::client_headers(site, &target);
    let policy = Arc::new(upstream::classify(site, &target, &headers));
    let plain =
        FetchRequest::new((Arc::new(guest), policy), *key, target, client_authority.clone());
    FetchRequest { headers, is_probe: true, ..plain }.in_background()
}

fn read_permission(response: &OriginResponse) -> Permission {
    Permission::from_response(response.head(), response.source, &HeaderMap::new()).0
}

/// Reads a body until it ends, or is longer than `bytes_max`.
pub(super) async fn collect_body(body: &mut BodyStream, bytes_max: usize) -> Result<Bytes, String> {
    let mut collected = Vec::new();
    while collected.len() <= bytes_max
        && let Some(piece) = body.next().await
    {
        collected.extend_from_slice(&piece.map_err(|error| error.to_string())?);
    }
    Ok(collected.into())
}
