//! The read path for sites whose origin authorises each client.
//!
//! A request obtains a permission, reads like any other, and gets what was found only if the permission
//! names it. If it does not, the permission is renewed, or the outdated object is replaced. In the end
//! the origin answers the client itself.
//!
//! Invariant: every object, stored, growing or from a peer, leaves this file through
//! [`FetchRequest::release`].

use std::sync::Arc;

use http::Method;
use http::header::SET_COOKIE;
use shoal_proto::{ManifestId, ObjectHead};

use super::Fetcher;
use super::authorization::{Authorization, Grant};
use super::found::Answer;
use super::types::{FetchError, FetchRequest, Fetched, FetchedObject, Result};
use crate::origin::OriginError;
use crate::policy::choices::SetCookie;
use crate::policy::key::{object_key, redirected_key};
use crate::policy::rights::{Basis, ContentPlace, Decision, Permission, may_serve};
use crate::policy::serve;

/// How often one request reads: with a remembered permission, with a new one, and past an outdated
/// object on this node and another one on its peers.
const READS_MAX: u32 = 4;

/// What a request does after a read that did not answer it.
enum Retry {
    /// Ask the origin for a new permission.
    Probe,
    /// Read again, past the object with this manifest.
    Avoid(ManifestId),
    /// Send the client's own request.
    Origin,
}

impl FetchRequest {
    /// Releases an object to the client, with the client's own headers, if its permission names it.
    fn release(&self, mut object: FetchedObject) -> Result<FetchedObject, Decision> {
        let Grant { permission, basis, mut once } = self.grant().ok_or(Decision::Probe)?;
        match may_serve(&self.policy, (&permission, basis), (&object.head, self.place)) {
            Decision::Serve => {}
            refused => return Err(refused),
        }
        if self.site.rules.set_cookie == SetCookie::Strip {
            once.retain(|header| header.name != SET_COOKIE.as_str());
        }
        object.head = Arc::new(permission.head(&self.policy, &object.head, once));
        Ok(object)
    }

    /// Whether the origin has just shown this client other bytes than those of `head`.
    pub(super) fn was_shown_other_bytes(&self, head: &ObjectHead) -> bool {
        // A part has no version of its own, and content with a digest has only one.
        let has_versions = self.part().is_none() && self.policy.digest.is_none();
        self.grant().is_some_and(|Grant { permission, basis, .. }| {
            let decision = may_serve(&self.policy, (&permission, basis), (head, self.place));
            has_versions && basis == Basis::Current && decision == Decision::OtherBytes
        })
    }

    /// The same request for the content at a place.
    pub(super) fn at_place(&self, secret: &[u8; 32], place: Option<ContentPlace>) -> Self {
        let key = match (place, &self.policy.digest_group) {
            (Some(ContentPlace::Redirect(target)), _) => redirected_key(secret, &self.key, &target),
            (Some(ContentPlace::Digest(digest)), Some(group)) => {
                let group = object_key(secret, &self.site, &self.client_authority, &group.prefix);
                redirected_key(secret, &group, &digest)
            }
            _ => self.key,
        };
        Self { key, place, ..self.clone() }
    }
}

impl Fetcher {
    /// The response to a request for private content.
    ///
    /// # Errors
    /// As [`Fetcher::get`].
    pub(super) async fn get_private(
        &self,
        mut request: FetchRequest,
        authorization: Arc<Authorization>,
    ) -> Result<Fetched> {
        request.authorization = Some(Arc::clone(&authorization));
        let fetched = if serve::wants_origin(&request.client) {
            Ok(None)
        } else if request.is_signed_range() {
            let fetched = Box::pin(self.get_signed_range(request.clone())).await;
            fetched.map(|fetched| released(&request, fetched))
        } else {
            Box::pin(self.read_private(&request, &authorization)).await
        };
        let fetched = match fetched {
            Ok(Some(fetched)) => Ok(fetched),
            Ok(None) => self.pass_request(&request).await.map(Fetched::Pass),
            Err(error) => Err(error),
        };
        // Bodies keep the request, and must not keep an unused connection to the origin with it.
        drop(request.take_answer());
        fetched
    }

    /// Reads until the permission names what was found; `None` if the request has to pass through.
    async fn read_private(
        &self,
        request: &FetchRequest,
        authorization: &Authorization,
    ) -> Result<Option<Fetched>> {
        let (mut probes, mut avoid) = (authorization.grant().is_none(), None);
        for _ in 0..READS_MAX {
            if std::mem::take(&mut probes)
                && let Some(response) = self.inner.authorize(request, authorization).await?
            {
                return Ok(Some(Fetched::Pass(response)));
            }
            let Some(grant) = authorization.grant() else { return Ok(None) };
            if !grant.permission.names_any(&request.policy) {
                break;
            }
            match self.read_permitted(request, &grant, avoid).await? {
                Ok(fetched) => return Ok(Some(fetched)),
                Err(Retry::Probe) => probes = true,
                Err(Retry::Avoid(outdated)) => avoid = Some(outdated),
                // No other answer can replace content that was verified against its URL.
                Err(Retry::Origin) if request.policy.digest.is_some() => return Ok(None),
                Err(Retry::Origin) => break,
            }
        }
        if request.has_signed_conditions() {
            return Ok(None);
        }
        let place = authorization.grant().and_then(|grant| grant.permission.place(&request.policy));
        let request = request.at_place(&self.inner.secret, place);
        Ok(match self.fetch_individually(&request, None).await? {
            Answer::Origin(response) => Some(Fetched::Pass(response)),
            Answer::Object(found) if found.is_outline() => None,
            Answer::Object(found) => released(
                &request,
                Fetched::Object(found.with_body(&self.inner, request.clone(), true)),
            ),
        })
    }

    /// Reads once under a permission that the origin gave to an earlier request.
    pub(super) async fn read_with_earlier_permission(
        &self,
        request: &FetchRequest,
        permission: Arc<Permission>,
    ) -> Option<Fetched> {
        let authorization = Arc::new(Authorization::new(&self.inner, request));
        authorization.hold(Some(permission), Basis::Outage);
        let grant = authorization.grant()?;
        let request = FetchRequest { authorization: Some(authorization), ..request.clone() };
        self.read_permitted(&request, &grant, None).await.ok()?.ok()
    }

    /// Reads once under a permission.
    async fn read_permitted(
        &self,
        request: &FetchRequest,
        grant: &Grant,
        avoid: Option<ManifestId>,
    ) -> Result<Result<Fetched, Retry>> {
        let mut read =
            request.at_place(&self.inner.secret, grant.permission.place(&request.policy));
        read.avoid = avoid;
        // A fill is a `GET`, for which the credentials of a `HEAD` may not be valid.
        read.client.only_if_cached |= request.method == Method::HEAD;
        let unserved = if grant.basis == Basis::Remembered { Retry::Probe } else { Retry::Origin };
        let object = match self.read(read.clone()).await {
            Ok(Fetched::Object(object)) => object,
            Ok(passed) => return Ok(Ok(passed)),
            Err(FetchError::NotCached) if !request.client.only_if_cached => {
                return Ok(Err(unserved));
            }
            // These may be about the client whose fill this request has waited for.
            Err(
                FetchError::OtherVersion { .. } | FetchError::Origin(OriginError::Malformed { .. }),
            ) => {
                return Ok(Err(unserved));
            }
            Err(error) => return Err(error),
        };
        let head = Arc::clone(&object.head);
        Ok(match read.release(object) {
            Ok(object) => Ok(Fetched::Object(object)),
            Err(Decision::Probe) => Err(Retry::Probe),
            Err(_) if grant.basis == Basis::Outage || request.policy.digest.is_some() => {
                Err(Retry::Origin)
            }
            Err(_) => Err(self.find_manifest(&head).await.map_or(Retry::Origin, Retry::Avoid)),
        })
    }

    /// The manifest of the object with this head, if it is stored here.
    async fn find_manifest(&self, head: &ObjectHead) -> Option<ManifestId> {
        let stored = self.inner.store.get(&head.key).await?;
        (stored.manifest().head().freshness == head.freshness).then(|| stored.manifest_id())
    }
}

/// The response, unless it is an object that the client may not get.
fn released(request: &FetchRequest, fetched: Fetched) -> Option<Fetched> {
    match fetched {
        Fetched::Object(object) => request.release(object).ok().map(Fetched::Object),
        passed @ Fetched::Pass(_) => Some(passed),
    }
}
