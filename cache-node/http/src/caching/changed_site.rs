//! PURE. Applies a site's current settings to a response that was stored under other settings, or by
//! an earlier release.
//!
//! Invariants: a response never lives longer than both the old and the current settings allow. A
//! longer lifetime applies after the next validation. No change of a site needs a purge.
//!
//! Decided: a response is validated where a `304` settles the doubt, and otherwise fetched again. A validator
//! of one origin says nothing about another, and an origin may give the pages of all users the same one.

use http::header::{CACHE_CONTROL, CONTENT_ENCODING};
use http::{HeaderMap, Method, StatusCode};
use shoal_proto::{Freshness, ObjectHead};

use super::audience::{ClientCredentials, sets_personal_cookie};
use super::directives::ResponseDirectives;
use super::freshness::{ExchangeTimes, freshness, is_confirmed_per_use, is_immutable};
use super::serve::is_ever_fresh;
use super::storable::{RequestFacts, ResponseFacts, storable};
use crate::config::rules::LifetimeMode;
use crate::message::hop;
use crate::rewrite::{follow, links};
use crate::site::{SettingGroup, Site, StampChanges, has_anonymous_mark};

/// How a stored response may be used under the site's current settings.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SiteVerdict {
    /// It may be used with this freshness.
    Usable(Freshness),
    /// The origin must confirm it first. While the origin fails, this freshness applies.
    Unconfirmed(Freshness),
    /// It was made for other clients, or may no longer be stored.
    Unusable,
}

impl SiteVerdict {
    /// The freshness that decides whether the response may be served while the origin fails.
    pub fn freshness(self) -> Option<Freshness> {
        match self {
            Self::Usable(freshness) | Self::Unconfirmed(freshness) => Some(freshness),
            Self::Unusable => None,
        }
    }

    /// Whether the response may be served without the origin.
    pub fn is_fresh(self, now_ms: u64) -> bool {
        matches!(self, Self::Usable(freshness) if freshness.is_fresh(now_ms))
    }
}

/// Whether the response was fetched with credentials or for a key that the site no longer has. If
/// the origin authorises each client, a permission decides instead.
fn has_other_requester(site: &Site, head: &ObjectHead) -> bool {
    !site.origin_authorizes() && site.stamp.has_changed(SettingGroup::Requester, head) == Some(true)
}

/// Whether a pinned response must not be served: it was fetched from another source or with other credentials
/// or key settings, purges would miss it, or it was shareable only under a setting that the site no longer has.
pub fn is_pin_closed(site: &Site, head: &ObjectHead) -> bool {
    let is_forbidden = || {
        let headers = hop::from_stored(&head.headers);
        ResponseDirectives::from_headers(&headers, &site.rules).forbids_sharing()
            || sets_personal_cookie(site, &headers)
            || site.stamp.may_hide_cookie(head)
    };
    let changes = site.find_stamp_changes(&head.headers);
    let is_outdated = is_unfit(site, head, changes) || has_unknown_tags(site, head, changes);
    site.stamp.has_changed(SettingGroup::Requester, head) == Some(true)
        || (is_outdated && site.rules.lifetimes != LifetimeMode::Immutable)
        || (!site.origin_authorizes() && is_forbidden())
}

/// Judges a stored response by the site's current settings.
#[inline]
pub fn judge_stored(site: &Site, head: &ObjectHead) -> SiteVerdict {
    let as_stored = SiteVerdict::Usable(head.freshness);
    if site.origin_authorizes() && is_immutable(&head.freshness) {
        return as_stored;
    }
    let verdict = if site.stamp.is_on(head) { as_stored } else { judge_changed(site, head) };
    let changes = site.find_stamp_changes(&head.headers);
    if changes == StampChanges::default() {
        verdict
    } else {
        restrict(site, head, changes, verdict)
    }
}

/// Restricts a verdict by the changes in the stamp's second line.
#[cold]
fn restrict(
    site: &Site,
    head: &ObjectHead,
    changes: StampChanges,
    verdict: SiteVerdict,
) -> SiteVerdict {
    let is_unfit = is_unfit(site, head, changes)
        || changes.passed_tags
        || (changes.handling && has_unreadable_links(site, head));
    let Some(freshness) = verdict.freshness().filter(|_| !is_unfit) else {
        return SiteVerdict::Unusable;
    };
    // A header or cookie that counted as harmless may now keep its request out of the cache.
    let may_be_personal = changes.exclusions
        && !site.origin_authorizes()
        && site.stamp.has_changed(SettingGroup::Credentials, head) == Some(true);
    if may_be_personal || has_unknown_tags(site, head, changes) {
        SiteVerdict::Unconfirmed(Freshness { never_stale: true, ..freshness })
    } else if changes.handling {
        SiteVerdict::Unconfirmed(freshness)
    } else {
        verdict
    }
}

/// Whether no validation can make a response fit the site: it has another source, it may be the page of a
/// user who now bypasses the cache, or its tags are lost. Private content is stored without unknown headers.
fn is_unfit(site: &Site, head: &ObjectHead, changes: StampChanges) -> bool {
    let is_excluded = changes.exclusions && !has_anonymous_mark(&head.headers);
    changes.source || if site.origin_authorizes() { changes.tags } else { is_excluded }
}

/// Whether a response has tags that got no labels, so that a purge may have missed it. The headers whose
/// tags did get labels were not stored.
fn has_unknown_tags(site: &Site, head: &ObjectHead, changes: StampChanges) -> bool {
    changes.tags && site.rules.tags.iter().any(|name| head.header(name.as_str()).is_some())
}

/// Whether a response is a compressed document, whose links the site would otherwise rewrite.
fn has_unreadable_links(site: &Site, head: &ObjectHead) -> bool {
    let mut headers = hop::from_stored(&head.headers);
    let is_rewritten = links::is_document(site, head.status, &headers);
    headers.remove(CONTENT_ENCODING);
    !is_rewritten && links::is_document(site, head.status, &headers)
}

#[cold]
fn judge_changed(site: &Site, head: &ObjectHead) -> SiteVerdict {
    let stored = head.freshness;
    let has_changed = |group| site.stamp.has_changed(group, head);
    let status = StatusCode::from_u16(head.status).unwrap_or_default();
    let headers = &hop::from_stored(&head.headers);
    let times =
        ExchangeTimes { request_ms: stored.response_time_ms, response_ms: stored.response_time_ms };
    let rules = site.rules.for_status(status);
    let directives = ResponseDirectives::from_headers(headers, &rules);
    let mut current = freshness(headers, times, &rules);
    if let Some(max_s) = site.ttl.max_s
        && !directives.is_site_ttl
        && !directives.immutable
        && !is_confirmed_per_use(&current)
    {
        let max_ms = stored.initial_age_ms.saturating_add(max_s.saturating_mul(1_000));
        current.lifetime_ms = current.lifetime_ms.min(max_ms);
    }
    let shortest = Freshness {
        initial_age_ms: stored.initial_age_ms.max(current.initial_age_ms),
        lifetime_ms: stored.lifetime_ms.min(current.lifetime_ms),
        validate_always: stored.validate_always || current.validate_always,
        ..current
    };
    if site.origin_authorizes() {
        return match has_changed(SettingGroup::Lifetimes) {
            Some(true) if is_confirmed_per_use(&stored) != is_confirmed_per_use(&current) => {
                SiteVerdict::Unconfirmed(stored)
            }
            Some(true) => SiteVerdict::Usable(shortest),
            Some(false) | None => SiteVerdict::Usable(stored),
        };
    }
    let guest = RequestFacts { method: &Method::GET, credentials: &ClientCredentials::default() };
    if has_other_requester(site, head)
        || has_changed(SettingGroup::Exchange) == Some(true)
        || storable(guest, ResponseFacts { status, headers, length: None, times }, site).is_err()
    {
        return SiteVerdict::Unusable;
    }
    let credentials_changed = has_changed(SettingGroup::Credentials);
    if credentials_changed == Some(true) && (directives.is_site_ttl || site.ttl.min_s.is_some()) {
        return SiteVerdict::Unconfirmed(Freshness { never_stale: true, ..shortest });
    }
    // Earlier releases did not record the requester. They shared anybody's response by a site's
    // lifetime, or by the lifetime behind a redirect, which a member's validation would renew.
    let is_unstamped = credentials_changed.is_none();
    if is_unstamped && !is_immutable(&stored) && may_have_redirect_lifetime(site, headers) {
        return SiteVerdict::Unusable;
    }
    let has_lost_lifetime = is_ever_fresh(&stored) && !is_ever_fresh(&current);
    let may_be_personal = is_unstamped && (directives.is_site_ttl || has_lost_lifetime);
    let shortest = Freshness { never_stale: shortest.never_stale || may_be_personal, ..shortest };
    let needs_validation = may_be_personal || (is_unstamped && !site.stamp.is_plain());
    if is_ever_fresh(&current) && (needs_validation || !is_ever_fresh(&stored)) {
        return SiteVerdict::Unconfirmed(shortest);
    }
    SiteVerdict::Usable(shortest)
}

/// Whether `Cache-Control` has the form that [`follow::merge_headers`] gives to the lifetime of a
/// redirect's target.
fn may_have_redirect_lifetime(site: &Site, headers: &HeaderMap) -> bool {
    let seconds = headers.get(CACHE_CONTROL).and_then(|it| it.as_bytes().strip_prefix(b"max-age="));
    follow::is_enabled(site) && seconds.is_some_and(|it| it.iter().all(u8::is_ascii_digit))
}

#[cfg(test)]
#[path = "changed_site_tests.rs"]
mod tests;
