//! The store as a source: finds a response of the right variant, and decides whether it may be served:
//! fresh or, where the origin or the client allows it, stale.
//!
//! Invariants: a request is answered only by a response that it selects (RFC 9111 section 4.1); a purge
//! overrides every permission to serve a stale response.

use http::HeaderMap;
use shoal_proto::{Header, Labels, ObjectHead, ObjectKey};

use super::found::Found;
use super::job::Job;
use super::types::{FetchRequest, Lookup, Question, StaleReason};
use super::{FetchParts, Fetcher, Hit, Inner};
use crate::clock;
use crate::directory::Verdict;
use crate::policy::choices::SetCookie;
use crate::policy::key::keys_of_all_versions;
use crate::policy::serve::{OnHit, is_accepted, is_ever_fresh, on_hit, wants_origin};
use crate::policy::{hop, label, parts, rights, vary};
use crate::store::StoredObject;

/// Keys that are tried for one request in memory: the URL's, its variant's, and more where the headers
/// that a response varies by have changed.
const VARIANTS_MAX: u32 = 4;

/// What the store has for a request.
pub(super) enum Local {
    /// A response that may be served, or another variant.
    Found(Found),
    /// A stale response that may be served while it is validated in the background (RFC 5861 section
    /// 3).
    Stale(Found),
    /// A response that has to be validated for every use.
    Unconfirmed(Found),
    /// No response that could be served now.
    Nothing,
}

impl Fetcher {
    /// The response to a request if it is whole in memory and fresh, found without waiting. For `None`,
    /// call [`Fetcher::get`].
    pub fn hit(&self, asked: &Question<'_>) -> Option<Hit> {
        if wants_origin(asked.client) {
            return None;
        }
        let FetchParts { store, secret, .. } = &self.inner.parts;
        let mut filled = None;
        let mut key = asked.key;
        for _ in 0..VARIANTS_MAX {
            let mut variant = None;
            let hit = store.hit(&key, |head| {
                let answers = self.inner.answers(head, asked);
                if !answers || head.header("vary").is_none() {
                    return answers;
                }
                let headers = filled.get_or_insert_with(|| hop::fill_headers(asked.headers));
                let selected = vary::selects(head, secret, headers);
                if !selected {
                    variant = vary::key(secret, &asked.key, head, headers);
                }
                selected
            });
            match (hit, variant) {
                (None, Some(variant)) if variant != key => key = variant,
                (hit, _) => return hit,
            }
        }
        None
    }

    /// Finds what is stored under the request's key.
    pub(super) async fn find_stored(&self, request: &FetchRequest) -> Local {
        let Some(stored) = self.inner.store.get(&request.key).await else { return Local::Nothing };
        if request.avoid == Some(stored.manifest_id()) {
            return Local::Nothing;
        }
        let head = stored.manifest().head();
        let verdict = self.inner.directory.verdict(head);
        if verdict != Verdict::Gone && !self.inner.selects(head, request) {
            return Local::Found(Found::stored(stored, Lookup::Hit));
        }
        if verdict != Verdict::Gone && !is_ever_fresh(&head.freshness) {
            let error = self.inner.find_error(request).await;
            return error.map_or_else(
                || Local::Unconfirmed(Found::stored(stored, Lookup::Hit)),
                Local::Found,
            );
        }
        if verdict != Verdict::Clear || !self.inner.directory.session_holds() {
            return Local::Nothing;
        }
        match on_hit(&head.freshness, &request.client, clock::unix_ms()) {
            OnHit::Serve => Local::Found(Found::stored(stored, Lookup::Hit)),
            OnHit::ServeStale => {
                Local::Found(Found::stored(stored, Lookup::Stale(StaleReason::Client)))
            }
            OnHit::ServeAndRefresh => {
                Local::Stale(Found::stored(stored, Lookup::Stale(StaleReason::Revalidating)))
            }
            OnHit::Validate => {
                self.inner.find_error(request).await.map_or(Local::Nothing, Local::Found)
            }
        }
    }
}

impl Inner {
    /// Whether a stored object may be served without a request to another node or the origin.
    pub(super) fn may_serve(&self, object: &StoredObject) -> bool {
        let head = object.manifest().head();
        head.freshness.is_fresh(clock::unix_ms())
            && self.directory.session_holds()
            && self.directory.verdict(head) == Verdict::Clear
    }

    /// Whether a stored response may be served at once, provided that the request selects it.
    fn answers(&self, head: &ObjectHead, asked: &Question<'_>) -> bool {
        let Question { client, headers, now_ms, .. } = *asked;
        on_hit(&head.freshness, client, now_ms) == OnHit::Serve
            && is_accepted(head, (client, headers), now_ms)
            && parts::total(head).is_none()
            && self.directory.verdict(head) == Verdict::Clear
            && self.directory.session_holds()
    }

    /// Whether the request selects a response, by `Vary`.
    pub(super) fn selects(&self, head: &ObjectHead, request: &FetchRequest) -> bool {
        vary::selects(head, &self.secret, &request.headers)
    }

    /// Whether the origin may confirm a response to the request: no purge covers it.
    pub(super) fn is_usable(&self, head: &ObjectHead, request: &FetchRequest) -> bool {
        self.selects(head, request) && !self.directory.fenced(head)
    }

    /// The key of the variant for a request that `other` does not answer.
    pub(super) fn variant(
        &self,
        url: &ObjectKey,
        other: &ObjectHead,
        request: &FetchRequest,
    ) -> Option<ObjectKey> {
        vary::key(&self.secret, url, other, &request.headers)
            .filter(|variant| *variant != request.key)
    }
}

impl Job {
    /// The headers of a response to this flight's request, as they are stored.
    pub(super) fn stored(&self, headers: Vec<Header>) -> Vec<Header> {
        let rules = &self.request.site.rules;
        let mut headers = parts::marked(label::without_tags(headers, &rules.tags), None);
        if rules.set_cookie != SetCookie::Store {
            headers.retain(|header| header.name != "set-cookie");
        }
        let FetchRequest { site, policy, .. } = &self.request;
        if site.asks_origin() {
            // A digest leaves no choice between variants.
            let is_variant = |name: &str| name == "vary" && policy.digest.is_some();
            headers
                .retain(|it| rights::headers::is_stored(site, &it.name) && !is_variant(&it.name));
        }
        vary::marked(headers, &self.inner.secret, &self.request.headers)
    }

    /// The labels by which purges match an object of this flight.
    pub(super) fn labels(&self, headers: &HeaderMap) -> Labels {
        let (secret, site) = (&self.inner.secret, &self.request.site);
        let target = &self.request.target;
        let labels = label::labels(secret, site.name(), target, (headers, &site.rules.tags));
        let mut urls = keys_of_all_versions(secret, site, &self.request.client_authority, target);
        urls.retain(|url| *url != self.key());
        label::add_aliases(labels, secret, site.name(), (target, &urls))
    }

    /// Whether the flight's request selects the object: only then may the rest of it be requested from
    /// the origin.
    pub(super) fn selects(&self, head: &ObjectHead) -> bool {
        self.inner.selects(head, &self.request)
    }
}
