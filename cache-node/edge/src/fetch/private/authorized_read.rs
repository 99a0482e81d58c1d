//! The read path for sites whose origin authorises each client.
//!
//! A request obtains a permission and reads as usual, but gets the object only if the permission
//! covers it. Otherwise the permission is renewed or the outdated object is replaced. As a last
//! resort, the request is passed to the origin.
//!
//! Invariant: every object, whether stored, growing or from a peer, is returned through
//! [`FetchRequest::release`].

use std::sync::Arc;

use http::Method;
use http::header::SET_COOKIE;
use shoal_http::caching::serve;
use shoal_http::config::options::SetCookie;
use shoal_http::keys::key::{object_key, redirected_key};
use shoal_http::rights::public::outage_period_ms;
use shoal_http::rights::{AccessDecision, ContentLocator, Permission, PermissionBasis};
use shoal_proto::{ManifestId, ObjectHead};

use crate::fetch::Fetcher;
use crate::fetch::gate::audience::{AccessEvidence, decide_access};
use crate::fetch::heap::on_heap;
use crate::fetch::request::grant::{Authorization, HeldPermission};
use crate::fetch::request::types::{FetchError, FetchRequest, Result};
use crate::fetch::response::fetched::{Fetched, FetchedObject};
use crate::fetch::response::found::LookupResult;
use crate::origin::OriginError;

/// Maximum reads per request: with a remembered permission, with a new one, skipping an outdated
/// local object, and skipping an outdated object on peers.
const READS_MAX: u32 = 4;

/// The next step after a read that did not produce a response.
enum Retry {
    /// Ask the origin for a new permission.
    Probe,
    /// Read again, skipping the object with this manifest.
    Avoid(ManifestId),
    /// Send the client's own request.
    Origin,
}

impl FetchRequest {
    /// Releases an object to the client, with the client's own headers, if the client's permission
    /// covers it.
    fn release(&self, mut object: FetchedObject) -> Result<FetchedObject, AccessDecision> {
        let HeldPermission { permission, basis, mut once, .. } =
            self.grant().ok_or(AccessDecision::Probe)?;
        let evidence = AccessEvidence::Permission {
            policy: &self.policy,
            permission: &permission,
            basis,
            locator: self.locator,
        };
        match decide_access(&self.site, &object.head, evidence) {
            AccessDecision::Serve => {}
            refused => return Err(refused),
        }
        if self.site.rules.set_cookie == SetCookie::Strip {
            once.retain(|header| header.name != SET_COOKIE.as_str());
        }
        object.head = Arc::new(permission.head(&self.policy, &object.head, once));
        Ok(object)
    }

    /// The same request, with a key derived from the content's locator.
    pub(crate) fn with_locator(&self, secret: &[u8; 32], locator: Option<ContentLocator>) -> Self {
        let key = match (locator, &self.policy.digest_group) {
            (Some(ContentLocator::Redirect(target)), _) => {
                redirected_key(secret, &self.key, &target)
            }
            (Some(ContentLocator::Digest(digest)), Some(group)) => {
                let group = object_key(secret, &self.site, &self.client_authority, &group.prefix);
                redirected_key(secret, &group, &digest)
            }
            _ => self.key,
        };
        Self { key, locator, ..self.clone() }
    }
}

impl Fetcher {
    /// The response to a request for private content.
    ///
    /// # Errors
    /// As [`Fetcher::get`].
    pub(crate) async fn get_private(
        &self,
        request: FetchRequest,
        authorization: Arc<Authorization>,
    ) -> Result<Fetched> {
        let fetched = if serve::wants_origin(&request.client) {
            Ok(None)
        } else if request.is_signed_range() {
            let fetched = on_heap(|| self.get_signed_range(request.clone())).await;
            fetched.map(|fetched| release_if_permitted(&request, fetched))
        } else {
            on_heap(|| self.read_private(&request, &authorization)).await
        };
        let fetched = match fetched {
            Ok(Some(fetched)) => Ok(fetched),
            Ok(None) => on_heap(|| self.pass_request(&request)).await.map(Fetched::Pass),
            Err(error) => Err(error),
        };
        // Bodies hold on to the request, so drop the unused probe response to free its origin
        // connection.
        drop(request.take_probe_response());
        fetched
    }

    /// Reads until the permission covers the object found; `None` if the request has to pass
    /// through.
    async fn read_private(
        &self,
        request: &FetchRequest,
        authorization: &Authorization,
    ) -> Result<Option<Fetched>> {
        // A prefetch must leave a record for outages, which only a current permission gives.
        let needs_record = request.is_from_node && outage_period_ms(&request.site).is_some();
        let mut needs_probe = needs_record || authorization.grant().is_none();
        let mut avoid = None;
        for _ in 0..READS_MAX {
            if std::mem::take(&mut needs_probe)
                && let Some(response) =
                    on_heap(|| self.inner.authorize(request, authorization)).await?
            {
                return Ok(Some(Fetched::Pass(response)));
            }
            let Some(grant) = authorization.grant() else { return Ok(None) };
            if !grant.permission.covers_any(&request.policy) {
                break;
            }
            match self.read_permitted(request, &grant, avoid).await? {
                Ok(fetched) => return Ok(Some(fetched)),
                Err(Retry::Probe) => needs_probe = true,
                Err(Retry::Avoid(outdated)) => avoid = Some(outdated),
                // No other response can replace content that was verified against its URL.
                Err(Retry::Origin) if request.policy.digest.is_some() => return Ok(None),
                Err(Retry::Origin) => break,
            }
        }
        if request.has_signed_conditions() {
            return Ok(None);
        }
        let locator =
            authorization.grant().and_then(|grant| grant.permission.locator(&request.policy));
        let request = request.with_locator(&self.inner.secret, locator);
        Ok(match on_heap(|| self.fetch_individually(&request, None)).await? {
            LookupResult::Origin(response) => Some(Fetched::Pass(response)),
            LookupResult::Object(found) if found.is_outline() => None,
            LookupResult::Object(found) => release_if_permitted(
                &request,
                Fetched::Object(found.with_body(&self.inner, request.clone(), true)),
            ),
        })
    }

    /// Reads under a permission that the origin gave to an earlier request. If this node has
    /// another version, a peer may have the permitted one.
    pub(crate) async fn read_with_earlier_permission(
        &self,
        request: &FetchRequest,
        permission: Arc<Permission>,
    ) -> Option<Fetched> {
        let authorization = Arc::new(Authorization::new(&self.inner, request));
        authorization.set_permission(Some(permission), PermissionBasis::Outage);
        let grant = authorization.grant()?;
        let request = FetchRequest { authorization: Some(authorization), ..request.clone() };
        match self.read_permitted(&request, &grant, None).await.ok()? {
            Err(Retry::Avoid(other)) => {
                self.read_permitted(&request, &grant, Some(other)).await.ok()?.ok()
            }
            read => read.ok(),
        }
    }

    /// Reads under the permission that the request holds already.
    pub(crate) async fn read_with_held_permission(
        &self,
        request: &FetchRequest,
    ) -> Option<Fetched> {
        let mut request = request.clone();
        // On a node that is cut off, a `HEAD` has given up its remembered permission for a probe.
        if request.grant().is_none() && !self.inner.directory.knows_all_purges() {
            request.authorization = Some(Arc::new(Authorization::new(&self.inner, &request)));
        }
        self.read_permitted(&request, &request.grant()?, None).await.ok()?.ok()
    }

    /// Reads once under a permission.
    async fn read_permitted(
        &self,
        request: &FetchRequest,
        grant: &HeldPermission,
        avoid: Option<ManifestId>,
    ) -> Result<Result<Fetched, Retry>> {
        let mut read =
            request.with_locator(&self.inner.secret, grant.permission.locator(&request.policy));
        read.avoid = avoid;
        // A fill is a `GET`, for which the credentials of a `HEAD` may not be valid.
        read.client.only_if_cached |= request.method == Method::HEAD;
        let unserved =
            if grant.basis == PermissionBasis::Remembered { Retry::Probe } else { Retry::Origin };
        let object = match self.read(read.clone()).await {
            Ok(Fetched::Object(object)) => object,
            Ok(passed) => return Ok(Ok(passed)),
            Err(FetchError::NotCached) if !request.client.only_if_cached => {
                return Ok(Err(unserved));
            }
            // These errors may be specific to the client whose fill this request waited for.
            Err(
                FetchError::OtherVersion { .. } | FetchError::Origin(OriginError::Malformed { .. }),
            ) => {
                return Ok(Err(unserved));
            }
            Err(error) => return Err(error),
        };
        let head = Arc::clone(&object.head);
        if self.inner.is_permission_purged(&read, &head) {
            return Ok(Err(Retry::Probe));
        }
        Ok(match read.release(object) {
            Ok(object) => Ok(Fetched::Object(object)),
            Err(AccessDecision::Probe) => Err(Retry::Probe),
            Err(_) if request.policy.digest.is_some() => Err(Retry::Origin),
            Err(_) => Err(self.find_manifest(&head).await.map_or(Retry::Origin, Retry::Avoid)),
        })
    }

    /// The manifest of the object with this head, if it is stored here.
    async fn find_manifest(&self, head: &ObjectHead) -> Option<ManifestId> {
        let stored = self.inner.store.get_uncounted(&head.key).await?;
        (stored.manifest().head().freshness == head.freshness).then(|| stored.manifest_id())
    }
}

/// The response, unless it is an object that the client may not get.
fn release_if_permitted(request: &FetchRequest, fetched: Fetched) -> Option<Fetched> {
    match fetched {
        Fetched::Object(object) => request.release(object).ok().map(Fetched::Object),
        passed @ Fetched::Pass(_) => Some(passed),
    }
}
