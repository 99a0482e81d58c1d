//! The way out of the store. Only a [`Readable`] can get a body, and only this file creates one: from
//! a check of the copy, or from the origin's response to the same request.

use std::ops::Deref;
use std::sync::Arc;

use http::StatusCode;
use shoal_base::clock;
use shoal_base::metrics::{ResponseSource, StaleReason};
use shoal_http::caching::conditional::demands_version;
use shoal_http::caching::origin_compression::needs_range_from_origin;
use shoal_http::caching::{parts, serve};
use shoal_proto::ObjectHead;
use shoal_store::StoredObject;
use shoal_swarm::Live;
use shoal_tier::directory::Directory;

use super::Gate;
use super::audience::may_get_by_lifetime;
use crate::request::attempt::Attempt;
use crate::request::classified::ClassifiedResponse;
use crate::request::error::Result;
use crate::request::own_url::is_redirect;
use crate::request::want::Lookup;
use crate::response::found::{FoundObject, ObjectState};
use crate::source::ClientStanding;

/// An object that a request may get.
#[derive(Clone)]
pub(crate) struct Readable(FoundObject);

/// Shows that the origin has answered a request itself.
#[derive(Clone, Copy)]
pub struct OriginConsent(());

/// What a request does with an object that it selects.
pub(crate) enum Selection {
    Serve(Readable),
    /// The origin must answer.
    Pass,
    /// The origin must confirm the client again.
    Probe,
}

impl ClassifiedResponse {
    /// The origin's consent to send the client a stored copy, if this is a `304`.
    pub fn confirmation(&self) -> Option<OriginConsent> {
        (self.response.status == StatusCode::NOT_MODIFIED).then(|| self.consent())
    }

    pub(crate) fn consent(&self) -> OriginConsent {
        OriginConsent(())
    }
}

impl Deref for Readable {
    type Target = FoundObject;

    fn deref(&self) -> &FoundObject {
        &self.0
    }
}

impl Readable {
    /// An object that the origin has sent or confirmed for this very request.
    pub(crate) fn from_origin(found: FoundObject, _: OriginConsent) -> Self {
        Self(found)
    }

    /// A pinned object, whatever its age, unless a purge covers it.
    pub(crate) fn from_pin(directory: &Directory, found: FoundObject) -> Option<Self> {
        (!directory.is_purged_anywhere(found.head())).then_some(Self(found))
    }

    /// A whole file that stays for the pages that are still open after a deployment.
    pub(crate) fn from_kept_file(gate: &Gate, stored: Arc<StoredObject>) -> Option<Self> {
        (stored.is_whole() && gate.is_kept_file(stored.manifest().head()))
            .then(|| Self(FoundObject::stored(stored, Lookup::Hit)))
    }

    /// The same lookup result with the body of a compressed `copy`, which is served with `head`.
    pub(crate) fn replaced_by(&self, copy: Arc<StoredObject>, head: ObjectHead) -> Self {
        let is_local = matches!(self.tier, ResponseSource::Memory | ResponseSource::Disk);
        let tier = if is_local { copy.tier() } else { self.tier };
        Self(FoundObject {
            tier,
            confirmed: Some(Arc::new(head)),
            ..FoundObject::stored(copy, self.lookup)
        })
    }

    /// Waits until the object is stored, and returns it in that state.
    pub(crate) async fn wait_for_store(&self) -> Result<Self> {
        let object = ObjectState::Stored(self.wait_until_stored().await?);
        Ok(Self(FoundObject { object, ..self.0.clone() }))
    }

    /// Waits until the object is complete, and returns it from this node's disk. `None` if its source
    /// fails, or the disk refuses it.
    pub(crate) async fn keep_on_disk(&self, gate: &Gate) -> Option<Self> {
        // Another request may be filling the object, and would stop if nobody read it.
        let _reader = self.growing().map(Live::read);
        let stored = gate.keep_on_disk(self.wait_until_stored().await.ok()?).await?;
        Some(Self(FoundObject { object: ObjectState::Stored(stored), ..self.0.clone() }))
    }

    /// The same object with the head that it is stored with.
    pub(crate) fn with_stored_head(self) -> Self {
        Self(FoundObject { confirmed: None, ..self.0 })
    }

    pub(crate) fn into_found(self) -> FoundObject {
        self.0
    }
}

/// Decides whether an object that the request selects may answer it. A flight may have begun under
/// other settings of the site.
pub(crate) fn check_selected(found: FoundObject, request: &Attempt) -> Selection {
    let Some(freshness) = request.apply_site(found.head()).freshness() else {
        return Selection::Pass;
    };
    let found = found.with_freshness(freshness);
    let is_outage =
        matches!(found.lookup, Lookup::Stale(StaleReason::OriginError | StaleReason::OriginSlow));
    if request.fallback.is_none()
        && !is_outage
        && !may_get_by_lifetime(&request.headers, &request.site, found.head())
    {
        return Selection::Pass;
    }
    let may_ask_origin = may_ask_origin(request);
    let needs_own_url = is_redirect(found.head().status) && request.usable_own_url().is_some();
    if (may_ask_origin && needs_own_url) || leaves_range_to_origin(&found, request) {
        return Selection::Pass;
    }
    // Registries share content under its digest, but each has its own validators for it.
    let has_own_validators = request.policy.digest.is_some() && !request.conditions.is_empty();
    let own_head =
        if has_own_validators { request.source.present(request, found.head()) } else { None };
    let head = own_head.as_ref().unwrap_or_else(|| found.head());
    if serve::is_accepted(head, &request.client, &request.conditions, clock::unix_ms()) {
        Selection::Serve(Readable(found))
    } else if may_ask_origin && demands_version(&request.conditions) {
        look_for_demanded_version(found, request)
    } else {
        Selection::Pass
    }
}

fn may_ask_origin(request: &Attempt) -> bool {
    request.fallback.is_none() && !request.client.only_if_cached && !request.is_from_node
}

/// Whether the origin must answer a range that cannot be sliced from the object. If the object is the
/// origin's response to this very request, the origin has ignored the range already.
pub(crate) fn leaves_range_to_origin(found: &FoundObject, request: &Attempt) -> bool {
    request.range.is_some()
        && needs_range_from_origin(&request.conditions, found.head())
        && may_ask_origin(request)
        && !found.is_own_response()
}

/// The client demands another version than the stored one. If the origin shows it that version, the
/// check of its permission replaces the copy. A request that passes through would leave it in place.
fn look_for_demanded_version(found: FoundObject, request: &Attempt) -> Selection {
    if request.policy.digest.is_some() || request.has_signed_conditions() {
        Selection::Pass
    } else if request.standing() == ClientStanding::Renewable {
        Selection::Probe
    } else if request.origin_confirmed_other_version(&parts::whole(found.head())) {
        Selection::Serve(Readable(found))
    } else {
        Selection::Pass
    }
}
