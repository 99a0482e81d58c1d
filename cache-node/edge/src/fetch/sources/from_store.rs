//! The store as a source: finds a response of the right variant, and decides whether it may be served:
//! fresh or, where the origin or the client allows it, stale.
//!
//! Invariants: a request is answered only by a response that it selects (RFC 9111 section 4.1); a purge
//! overrides every permission to serve a stale response.

use std::cell::Cell;

use http::{HeaderMap, StatusCode};
use shoal_http::caching::audience::is_error_for_guests;
use shoal_http::caching::changed_site::{SiteVerdict, judge_stored};
use shoal_http::caching::serve::{
    OnHit, OriginFailure, is_accepted, is_ever_fresh, is_for_outages, is_within_error_window,
    may_serve_stale_on_error, on_hit, wants_origin,
};
use shoal_http::caching::{parts, vary};
use shoal_http::config::options::SetCookie;
use shoal_http::keys::key::keys_of_all_versions;
use shoal_http::keys::{label, tags};
use shoal_http::message::hop;
use shoal_http::rights;
use shoal_proto::{Freshness, Header, Labels, ObjectHead, ObjectKey};

use super::from_owner::is_sent_inline;
use crate::clock;
use crate::directory::FenceVerdict;
use crate::fetch::request::types::{FetchRequest, HitQuery, Lookup, StaleReason};
use crate::fetch::response::found::FoundObject;
use crate::fetch::{FetchParts, Fetcher, FetcherState, Hit};
use crate::store::StoredObject;

/// Maximum keys tried for one memory lookup: the URL's key, its variant's key, and further ones if
/// the response's `Vary` has changed.
const VARIANTS_MAX: u32 = 4;

/// The result of looking a request up in the local store.
pub(crate) enum LocalLookup {
    /// A response that may be served, or another variant.
    Found(FoundObject),
    /// A stale response that may be served while it is validated in the background (RFC 5861 section
    /// 3).
    Stale(FoundObject),
    /// A response that has to be validated for every use.
    Unconfirmed(FoundObject),
    /// No response that could be served now.
    Nothing,
}

impl Fetcher {
    /// The response to a request if it is fresh, and whole in memory or a small file in the page
    /// cache. Never waits. For `None`, call [`Fetcher::get`].
    pub fn hit(&self, query: &HitQuery<'_>) -> Option<Hit> {
        if wants_origin(query.client) {
            return None;
        }
        let FetchParts { store, secret, .. } = &self.inner.parts;
        let mut filled = None;
        let mut key = query.key;
        for _ in 0..VARIANTS_MAX {
            let variant = Cell::new(None);
            let mut is_wanted = |head: &ObjectHead| {
                let answers = self.inner.can_serve_now(head, query);
                if !answers || head.header("vary").is_none() {
                    return answers;
                }
                let headers = filled.get_or_insert_with(|| hop::fill_headers(query.headers));
                let selected = vary::selects(head, secret, headers);
                if !selected {
                    variant.set(vary::key(secret, &query.key, head, headers));
                }
                selected
            };
            let mut hit = store.hit(&key, &mut is_wanted);
            if hit.is_none() && variant.get().is_none() {
                hit = store.hit_from_file(&key, |head| is_wanted(head) && (query.sends_body)(head));
            }
            match (hit, variant.get()) {
                (None, Some(variant)) if variant != key => key = variant,
                (hit, _) => return hit,
            }
        }
        None
    }

    /// Finds what is stored under the request's key.
    pub(crate) async fn find_stored(&self, request: &FetchRequest) -> LocalLookup {
        let Some(stored) = self.inner.store.get(&request.key).await else {
            return LocalLookup::Nothing;
        };
        if request.avoid == Some(stored.manifest_id()) {
            return LocalLookup::Nothing;
        }
        let head = stored.manifest().head();
        if !is_sent_inline(head) {
            self.inner.store.mark_needs_disk(&request.key);
        }
        let (verdict, by_site) = (self.inner.directory.verdict(head), request.judge(head));
        let Some(freshness) = by_site.freshness().filter(|_| verdict != FenceVerdict::Gone) else {
            return LocalLookup::Nothing;
        };
        if !self.inner.selects(head, request) {
            return LocalLookup::Found(FoundObject::stored(stored, Lookup::Hit));
        }
        if let Some(reason) = request.fallback_reason()
            && request.may_fall_back_to(head, &freshness)
            // A slow origin would otherwise hide a user's own page for good.
            && !(reason == StaleReason::OriginSlow && self.inner.is_unshared(request))
        {
            return LocalLookup::Found(FoundObject::stored(stored, Lookup::Stale(reason)));
        }
        if matches!(by_site, SiteVerdict::Unconfirmed(_)) {
            return LocalLookup::Nothing;
        }
        if !is_ever_fresh(&freshness) {
            let error = self.inner.find_error(request).await;
            return error.map_or_else(
                || LocalLookup::Unconfirmed(FoundObject::stored(stored, Lookup::Hit)),
                LocalLookup::Found,
            );
        }
        if verdict != FenceVerdict::Clear || !self.inner.directory.has_session_lease() {
            return LocalLookup::Nothing;
        }
        match on_hit(&freshness, &request.client, clock::unix_ms()) {
            OnHit::Serve => LocalLookup::Found(FoundObject::stored(stored, Lookup::Hit)),
            OnHit::ServeStale => {
                LocalLookup::Found(FoundObject::stored(stored, Lookup::Stale(StaleReason::Client)))
            }
            OnHit::ServeAndRefresh => LocalLookup::Stale(FoundObject::stored(
                stored,
                Lookup::Stale(StaleReason::Revalidating),
            )),
            OnHit::Validate => self
                .inner
                .find_error(request)
                .await
                .map_or(LocalLookup::Nothing, LocalLookup::Found),
        }
    }
}

impl FetchRequest {
    /// Evaluates a stored response against the site's current settings. A part is reached only
    /// through its outline, which is evaluated instead.
    pub(crate) fn judge(&self, head: &ObjectHead) -> SiteVerdict {
        match self.part() {
            Some(_) => SiteVerdict::Usable(head.freshness),
            None => judge_stored(&self.site, head),
        }
    }

    /// Whether a stored response with this `freshness` may replace the origin's.
    pub(crate) fn may_fall_back_to(&self, head: &ObjectHead, freshness: &Freshness) -> bool {
        let is_public = || is_for_outages(&hop::from_stored(&head.headers), &self.rules_of(head));
        is_within_error_window(freshness, clock::unix_ms())
            && (is_ever_fresh(freshness) || (!self.site.origin_authorizes() && is_public()))
    }

    /// Whether the stored response may be served although its validation failed.
    pub(crate) fn may_serve_on_error(&self, head: &ObjectHead, failure: OriginFailure) -> bool {
        let freshness = self.judge(head).freshness();
        freshness.is_some_and(|it| may_serve_stale_on_error(&it, failure, clock::unix_ms()))
    }
}

impl FetcherState {
    /// Whether a stored object may be served without a request to another node or the origin.
    pub(crate) fn may_serve(&self, object: &StoredObject) -> bool {
        let head = object.manifest().head();
        head.freshness.is_fresh(clock::unix_ms())
            && self.directory.has_session_lease()
            && self.directory.verdict(head) == FenceVerdict::Clear
    }

    /// Whether a stored response may be served at once, provided that the request selects it.
    fn can_serve_now(&self, head: &ObjectHead, query: &HitQuery<'_>) -> bool {
        let HitQuery { client, headers, now_ms, .. } = *query;
        on_hit(&head.freshness, client, now_ms) == OnHit::Serve
            && is_accepted(head, client, headers, now_ms)
            && judge_stored(query.site, head) == SiteVerdict::Usable(head.freshness)
            && parts::total(head).is_none()
&& !is_error_for_guests(query.site, head, headers)
            // A pin may replace a cached error.
            && (head.status < StatusCode::BAD_REQUEST.as_u16() || !self.directory.has_pins())
            && self.directory.verdict(head) == FenceVerdict::Clear
            && self.directory.has_session_lease()
    }

    /// Whether the request selects a response, by `Vary`.
    pub(crate) fn selects(&self, head: &ObjectHead, request: &FetchRequest) -> bool {
        vary::selects(head, &self.secret, &request.headers)
    }

    /// Whether the origin may confirm a stored response for the request: the request selects it,
    /// and neither a purge nor a change of the site rules it out.
    pub(crate) fn is_usable(&self, head: &ObjectHead, request: &FetchRequest) -> bool {
        self.selects(head, request)
            && !self.directory.is_purged(head)
            && request.judge(head) != SiteVerdict::Unusable
    }

    /// Computes the key of the request's own variant, given that the stored variant `other` does
    /// not match the request.
    pub(crate) fn variant_key(
        &self,
        url: &ObjectKey,
        other: &ObjectHead,
        request: &FetchRequest,
    ) -> Option<ObjectKey> {
        vary::key(&self.secret, url, other, &request.headers)
            .filter(|variant| *variant != request.key)
    }

    /// The headers of a response to `request`, as they are stored.
    pub(crate) fn headers_to_store(
        &self,
        request: &FetchRequest,
        headers: Vec<Header>,
    ) -> Vec<Header> {
        let rules = &request.site.rules;
        let mut headers = parts::marked(tags::store_tags(&request.site, headers), None);
        if rules.set_cookie != SetCookie::Store {
            headers.retain(|header| header.name != "set-cookie");
        }
        let FetchRequest { site, policy, .. } = request;
        if site.origin_authorizes() {
            // Content addressed by a digest has no variants.
            let is_variant = |name: &str| name == "vary" && policy.digest.is_some();
            headers
                .retain(|it| rights::headers::is_stored(site, &it.name) && !is_variant(&it.name));
        }
        let mut headers = vary::marked(headers, &self.secret, &request.headers);
        headers.push(site.stamp.to_header());
        headers
    }

    /// The labels by which purges match the response to `request`.
    pub(crate) fn build_labels(&self, request: &FetchRequest, headers: &HeaderMap) -> Labels {
        let (secret, site) = (&self.secret, &request.site);
        let target = &request.target;
        let labels = label::labels(secret, site.name(), target, (headers, &site.rules.tags));
        let mut urls = keys_of_all_versions(secret, site, &request.client_authority, target);
        urls.retain(|url| *url != request.key);
        let labels = label::add_aliases(labels, secret, site.name(), target, &urls);
        self.directory.fit_labels(labels)
    }
}
