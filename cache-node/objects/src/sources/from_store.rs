//! The store as a source: finds a response of the right variant, and acts on the gate's verdict.
//!
//! Invariants: a request is answered only by a response that it selects (RFC 9111 section 4.1); a purge
//! overrides every permission to serve a stale response.

use std::cell::Cell;
use std::sync::Arc;

use http::HeaderMap;
use shoal_base::clock;
use shoal_base::heap::on_heap;
use shoal_base::metrics::StaleReason;
use shoal_http::caching::serve::{
    OriginFailure, is_ever_fresh, is_within_error_window, may_serve_stale_on_error, wants_origin,
};
use shoal_http::caching::validation::{find_source_mark, mark_guest_document};
use shoal_http::caching::{parts, shared_files, vary};
use shoal_http::config::options::SetCookie;
use shoal_http::keys::key::keys_of_all_versions;
use shoal_http::keys::{label, tags};
use shoal_http::rewrite::follow::ContentSource;
use shoal_http::rights;
use shoal_http::site::may_be_anonymous;
use shoal_proto::{Freshness, Header, Labels, ObjectHead};
use shoal_store::{FileRead, Hit};

use super::failure::find_error;
use crate::copies::is_sent_inline;
use crate::engine::Engine;
use crate::gate::audience::may_get_in_outage;
use crate::gate::verdict::CopyVerdict;
use crate::request::attempt::Attempt;
use crate::request::want::{BaseRequest, HitQuery, Lookup, Want};
use crate::response::found::FoundObject;

/// Maximum keys tried for one memory lookup: the URL's key, its variant's key, and further ones if
/// the response's `Vary` has changed.
pub(crate) const VARIANTS_MAX: u32 = 4;

/// The result of looking a request up in the local store.
pub(crate) enum LocalLookup {
    /// A response that may be served, or another variant.
    Found(FoundObject),
    /// A stale response that may be served while it is validated in the background (RFC 5861 section
    /// 3).
    Stale(FoundObject),
    /// A response that has to be validated for every use.
    Unconfirmed(FoundObject),
    /// A response that has to be validated once.
    Expired(FoundObject),
    /// No response that could be served now.
    Nothing,
}

/// See [`crate::Objects::hit`].
pub(crate) fn find_hit(
    engine: &Arc<Engine>,
    query: &HitQuery<'_>,
    read: &mut Option<FileRead>,
) -> Option<Hit> {
    if wants_origin(query.client) {
        return None;
    }
    let (store, secret) = (&engine.store, &engine.secret);
    let mut filled = None;
    let mut key = query.key;
    for _ in 0..VARIANTS_MAX {
        let variant = Cell::new(None);
        let mut is_wanted = |head: &ObjectHead| {
            let answers = engine.gate.is_plain_hit(head, query);
            if !answers || !shared_files::depends_on_request(query.site, head) {
                return answers;
            }
            let headers = filled.get_or_insert_with(|| {
                let mut sent = (query.build_fill_headers)();
                query.site.request_headers.apply(&mut sent);
                sent
            });
            let selected = shared_files::selects(query.site, head, secret, headers);
            if !selected {
                variant.set(shared_files::find_variant_key(
                    query.site, secret, &query.key, head, headers,
                ));
            }
            selected
        };
        let mut hit = store.hit(&key, &mut is_wanted);
        if hit.is_none() && variant.get().is_none() {
            hit = store.hit_from_file(&key, read, |head| {
                head.is_none_or(&mut is_wanted) && (query.sends_body)(head)
            });
        }
        match (hit, variant.get()) {
            (None, Some(variant)) if variant != key => key = variant,
            (hit, _) => return hit,
        }
    }
    None
}

/// Finds what is stored under the request's key.
pub(crate) async fn find_stored(engine: &Arc<Engine>, request: &Attempt) -> LocalLookup {
    let Some(stored) = engine.store.get(&request.key).await else {
        return LocalLookup::Nothing;
    };
    if request.avoid == Some(stored.manifest_id()) {
        return LocalLookup::Nothing;
    }
    let head = stored.manifest().head();
    if !is_sent_inline(head) {
        engine.store.mark_needs_disk(&request.key);
    }
    let facts = engine.gate.collect_facts_for(request, head);
    let verdict = facts.judge(&request.client, clock::unix_ms());
    if verdict == CopyVerdict::Gone {
        if parts::total(head).is_some() {
            // The sweep may not have reached the file's parts yet.
            on_heap(|| engine.sweeper.remove_purged(vec![request.key])).await;
        }
        return LocalLookup::Nothing;
    }
    if !engine.gate.selects(head, request) {
        return LocalLookup::Found(FoundObject::stored(stored, Lookup::Hit));
    }
    if engine.chunk_locks.should_skip(request, &stored) {
        return LocalLookup::Nothing;
    }
    if let Some(reason) = request.fallback_reason()
            && (verdict == CopyVerdict::Confirm || facts.site.freshness().is_some_and(|it| request.may_fall_back_to(head, &it)))
            // A slow origin would otherwise hide a user's own page for good.
            && !(reason == StaleReason::OriginSlow && engine.recent.is_unshared(request))
    {
        return LocalLookup::Found(FoundObject::stored(stored, Lookup::Stale(reason)));
    }
    if matches!(verdict, CopyVerdict::Expired | CopyVerdict::NeverFresh)
        && let Some(error) = find_error(engine, request).await
    {
        return LocalLookup::Found(error);
    }
    let found = |lookup| FoundObject::stored(stored, lookup);
    match verdict {
        CopyVerdict::Serve => LocalLookup::Found(found(Lookup::Hit)),
        CopyVerdict::ServeStale => LocalLookup::Found(found(Lookup::Stale(StaleReason::Client))),
        CopyVerdict::ServeAndRefresh => {
            LocalLookup::Stale(found(Lookup::Stale(StaleReason::Revalidating)))
        }
        CopyVerdict::NeverFresh => LocalLookup::Unconfirmed(found(Lookup::Hit)),
        CopyVerdict::Expired => LocalLookup::Expired(found(Lookup::Hit)),
        CopyVerdict::Confirm | CopyVerdict::Outdated | CopyVerdict::Gone => LocalLookup::Nothing,
    }
}

impl Attempt {
    /// Whether a stored response with this `freshness` may replace the origin's.
    pub(crate) fn may_fall_back_to(&self, head: &ObjectHead, freshness: &Freshness) -> bool {
        is_within_error_window(freshness, clock::unix_ms())
            && (is_ever_fresh(freshness)
                || may_get_in_outage(&self.rules_of(head), &self.site, head))
    }

    /// Whether the stored response may be served although its validation failed.
    pub(crate) fn may_serve_on_error(&self, head: &ObjectHead, failure: OriginFailure) -> bool {
        let freshness = self.apply_site(head).freshness();
        freshness.is_some_and(|it| may_serve_stale_on_error(&it, failure, clock::unix_ms()))
    }
}

/// The headers of a response to `request`, as they are stored.
pub(crate) fn headers_to_store(
    secret: &[u8; 32],
    request: &Attempt,
    headers: Vec<Header>,
    source: ContentSource,
) -> Vec<Header> {
    let rules = &request.site.rules;
    let is_anonymous = may_be_anonymous(&headers)
        && request.credentials().is_empty()
        && request.own_target() == &*request.target;
    let is_compared = request.is_as_guest && !request.is_from_node;
    let users_mark = shared_files::find_users_mark(&request.site, &headers, is_compared);
    let mut headers = parts::marked(tags::store_tags(&request.site, headers), None);
    if rules.set_cookie != SetCookie::Store {
        headers.retain(|header| header.name != "set-cookie");
    }
    let BaseRequest { site, policy, .. } = &*request.base;
    if site.origin_authorizes() {
        // Content addressed by a digest has no variants.
        let is_variant = |name: &str| name == "vary" && policy.digest.is_some();
        headers.retain(|it| rights::headers::is_stored(site, &it.name) && !is_variant(&it.name));
    }
    // A `304` for another client may leave the lifetime as it is, so the mark stays.
    let is_for_login = site.origin_authorizes()
        && (rights::headers::has_login_mark(&headers)
            || request.credentials().has_authorization()
            || request.fills_as_site()
            || site.identity.is_signed(request.own_target()));
    let mut headers = vary::marked(headers, secret, &vary::as_sent(site, &request.headers));
    headers.extend(is_for_login.then(rights::headers::build_login_mark));
    headers.extend(users_mark);
    mark_guest_document(&mut headers, &request.credentials());
    headers.extend(find_source_mark(site, &headers, source));
    headers.extend(site.stamp.to_headers(is_anonymous));
    headers
}

/// The labels by which purges match the response to `request`.
pub fn build_labels(secret: &[u8; 32], request: &Want, headers: &HeaderMap) -> Labels {
    let site = &request.site;
    let target = &request.target;
    let labels = label::labels(secret, site.name(), target, (headers, &site.rules.tags));
    let mut urls = keys_of_all_versions(secret, site, &request.client_authority, target);
    urls.retain(|url| *url != request.key);
    label::add_site_aliases(labels, secret, site, target, &urls)
}
