//! Rules for origin failures: a temporary failure never removes or hides a stored copy. Failures, a
//! slow origin and one user's private response must not change which responses are shared.

use super::RuleViolation;
use super::lifetime::find_reuse_limits;
use super::reference::{find_requested_resource, list_outcomes};
use super::sharing::{LONG_LIFETIME, must_be_shared};
use super::site::{SiteRules, read_seconds};
use crate::history::{ClientExchange, HostExchange, RunHistory};
use crate::hosts::STALL;
use crate::scenario::{Delivery, Quirk, UpstreamChange, User, Visit};

fn is_temporary_failure(status: u16) -> bool {
    matches!(status, 408 | 425 | 429 | 500..)
}

/// A client repeats a request at a node that has stored the answer. It gets that copy if the copy
/// is fresh or within `stale-if-error`, and the origin never has to send the bytes again.
pub(super) fn check_copies_outlast_failures(history: &RunHistory) -> Vec<RuleViolation> {
    let world = &history.world;
    let site = SiteRules(&history.site);
    let events = &history.events;
    let judge = |client: &ClientExchange| {
        let request = &client.request;
        let index = find_requested_resource(world, request)?;
        let causes =
            || events.periods.iter().filter(|it| it.since <= client.done).filter_map(|it| it.cause);
        let only_failed =
            causes().all(|it| matches!(it, UpstreamChange::Begin(_) | UpstreamChange::Recover));
        let applies = only_failed
            && (causes().next().is_some() || site.has_short_wait())
            && request.is_plain()
            // A hub gives no lifetime to the files of a client with credentials.
            && !(site.is_hub() && client.visit.user != User::Anonymous)
            && world.scenario.resources[index].delivery == Delivery::Direct
            && must_be_shared(history, index, client.done);
        let has_stored = |earlier: &ClientExchange| {
            (&earlier.request, earlier.visit.node) == (request, client.visit.node)
                && earlier.done < client.sent
                && earlier.response.status == 200
                && earlier.response.reports("stored")
        };
        if site.origin_authorises() || !applies || !events.clients.iter().any(has_stored) {
            return None;
        }
        let endings = list_outcomes(history, &events.periods[0].state, request);
        let ending = endings.iter().rfind(|ending| ending.whole.edition.is_some())?;
        let limits = find_reuse_limits(site, request, ending)?;
        // A response without any lifetime may be one user's, unless the origin calls it public.
        let control = ending.whole.response.headers.get("cache-control").unwrap_or_default();
        let is_shared =
            !limits.fresh.is_zero() || limits.answers_waiting || control.contains("public");
        // `ttl.min_s` does not lift the `must-revalidate` of a copy that a user's request has fetched.
        let is_users_fill = |earlier: &ClientExchange| {
            earlier.request.target == request.target
                && earlier.done < client.sent
                && earlier.visit.user != User::Anonymous
                && earlier.response.reports("stored")
                && earlier.response.reports("detail=origin")
        };
        let is_strict =
            control.contains("must-revalidate") && events.clients.iter().any(is_users_fill);
        let usable_for = if is_strict { limits.fresh } else { limits.fresh.max(limits.if_error) };
        if is_temporary_failure(client.response.status) && is_shared && usable_for >= LONG_LIFETIME
        {
            return Some(RuleViolation::unless_overloaded(
                "a failure hides a stored copy",
                client.to_string(),
            ));
        }
        let mut own = events.hosts.iter().filter(|seen| {
            (client.sent..=client.done).contains(&seen.at) && seen.request.target == request.target
        });
        let fetched = client.response.reports("detail=origin") && client.response.reports("stored");
        (fetched && own.any(|seen| seen.transferred == ending.whole.edition)).then(|| {
            RuleViolation::unless_overloaded("a failure removes a stored copy", client.to_string())
        })
    };
    events.clients.iter().filter_map(judge).collect()
}

/// Whether the site may share its response to this request with every anonymous client.
fn is_anonymous_read(client: &ClientExchange) -> bool {
    let Visit { resource, node, .. } = client.visit;
    client.visit == Visit::plain(User::Anonymous, resource, node)
}

/// For each group of concurrent clients that waited for a stalled response with a lifetime, lists
/// the transfers of that content while they waited. All clients of a group had arrived long before
/// the first transfer began.
fn list_stalled_crowds(history: &RunHistory) -> Vec<Vec<&HostExchange>> {
    let world = &history.world;
    let site = SiteRules(&history.site);
    let events = &history.events;
    let find_transfers = |first: &HostExchange| {
        let index = first.transferred?.resource;
        world.scenario.resources[index].has(Quirk::Stalls).then_some(())?;
        let overlaps = |it: &&ClientExchange| it.sent <= first.at + STALL && first.at <= it.done;
        let crowd: Vec<_> = events.clients.iter().filter(overlaps).collect();
        let during = first.at..=crowd.iter().map(|client| client.done).max()?;
        let waits = |it: &&ClientExchange| {
            is_anonymous_read(it) && it.visit.resource == index && it.sent < first.at + STALL / 2
        };
        let state = &events.periods.iter().rfind(|period| period.since <= first.at)?.state;
        let ending = list_outcomes(history, state, &crowd[0].request).pop()?;
        let applies = crowd.len() > 1
            && crowd.iter().all(waits)
            && find_reuse_limits(site, &crowd[0].request, &ending)?.answers_waiting
            && !events.periods.iter().any(|period| during.contains(&period.since));
        let is_same = |seen: &&HostExchange| {
            seen.transferred == first.transferred && during.contains(&seen.at)
        };
        applies.then(|| events.hosts.iter().filter(is_same).collect())
    };
    events.hosts.iter().filter_map(find_transfers).collect()
}

/// How many crowds of a history [`check_crowds_share_a_late_response`] applies to.
pub(crate) fn count_stalled_crowds(history: &RunHistory) -> usize {
    list_stalled_crowds(history).len()
}

/// A response with a lifetime is served to all clients that waited for it, even if the origin took
/// longer than that lifetime, and even if the URL's last response was an error or private.
pub(super) fn check_crowds_share_a_late_response(history: &RunHistory) -> Vec<RuleViolation> {
    let report = |transfers: Vec<&HostExchange>| {
        let detail = format!("{} transfers of {}", transfers.len(), transfers[0].request.target);
        RuleViolation::unless_overloaded("a crowd does not share a late response", detail)
    };
    list_stalled_crowds(history).into_iter().filter(|it| it.len() > 1).map(report).collect()
}

/// `ttl.default_s` counts from the receipt of a response, whatever its `Age`.
pub(super) fn check_site_lifetimes_ignore_age(history: &RunHistory) -> Vec<RuleViolation> {
    let world = &history.world;
    let site = SiteRules(&history.site);
    let events = &history.events;
    let expires_early = |client: &&ClientExchange| {
        let resource = &world.scenario.resources[client.visit.resource];
        let lifetime = read_seconds(&site.ttl(client.request.path())["default_s"]);
        let has_stored = |earlier: &ClientExchange| {
            earlier.visit == client.visit
                && earlier.done < client.sent
                && earlier.response.status == 200
                && earlier.response.reports("stored")
        };
        resource.quirks == [Quirk::Aged]
            && resource.cache_control.is_empty()
            && lifetime >= Some(LONG_LIFETIME)
            // A preset may have lifetimes of its own.
            && history.site["preset"].is_null()
            && events.purges.is_empty()
            && is_anonymous_read(client)
            && events.clients.iter().any(has_stored)
            && !client.response.reports("hit")
    };
    let report = |client: &ClientExchange| {
        RuleViolation::unless_overloaded(
            "the origin's Age ends the site's lifetime",
            client.to_string(),
        )
    };
    events.clients.iter().filter(expires_early).map(report).collect()
}

/// The background refresh of a public response carries no client cookies, since no site of the
/// model has cookies in its key. The origin therefore never sees a cookie if all requests with that
/// cookie were hits.
pub(super) fn check_refreshes_have_no_cookies(history: &RunHistory) -> Vec<RuleViolation> {
    let events = &history.events;
    // With `access = "origin"`, a hit may follow a probe.
    if SiteRules(&history.site).origin_authorises() {
        return Vec::new();
    }
    let judge = |seen: &HostExchange| {
        let cookie = seen.request.headers.get("cookie")?;
        let mut senders =
            events.clients.iter().filter(|it| it.request.headers.get("cookie") == Some(cookie));
        let state = &events.periods.iter().rfind(|period| period.since <= seen.at)?.state;
        // After a failure, the client's own request may end as a stale hit.
        (state.trouble.is_none() && senders.all(|it| it.response.reports("hit"))).then(|| {
            let detail = format!("{} with {cookie}", seen.request.target);
            RuleViolation::unless_overloaded("a refresh has a visitor's cookie", detail)
        })
    };
    events.hosts.iter().filter_map(judge).collect()
}
