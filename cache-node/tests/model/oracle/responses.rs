//! The main rule: each response is one that the origin would have given this client, at some moment
//! within the window that lifetimes, `remember_s`, stale settings and purges allow.
//!
//! Every way of serving is held to the same reference, so all of them must give the same answer.

use std::time::Duration;

use super::RuleViolation;
use super::downloads::is_refused_resumption;
use super::failover::{causes_failover, is_fault_of_broken_origin};
use super::lifetime::{FOREVER, ReuseLimits, ends_in_digest, find_reuse_limits, is_same_variant};
use super::limits::is_refused_by_limit;
use super::pins::serves_pins_to_guests;
use super::reference::{
    UpstreamOutcome, find_requested_resource, forward_request, list_outcomes, route_request,
    strip_credentials,
};
use super::site::{SiteRules, read_seconds};
use crate::client::{FAILURE_HEADER, HUNG, site_target};
use crate::history::{ClientExchange, HostExchange, PurgeCall, RunHistory};
use crate::run::purged_prefix;
use crate::scenario::{
    CredentialLocation, MockHost, PurgeScope, Quirk, Trouble, UpstreamKind, User,
};
use crate::wire::{NO_RESPONSE, WireRequest, path_in};
use crate::world::{UpstreamState, repository_in};

/// Added to every window, for the rounding of ages and the transfer of an age between nodes.
const TOLERANCE: Duration = Duration::from_millis(250);
/// How long after an upstream failure has ended it may still fail a fetch that was running.
const FAILURE_GRACE: Duration = Duration::from_secs(1);

pub(super) fn check_responses(history: &RunHistory) -> Vec<RuleViolation> {
    let judge = |client| {
        let request = forward_request(history, client);
        ResponseCase { history, site: SiteRules(&history.site), client, request, overloaded: false }
            .judge()
    };
    history.events.clients.iter().filter_map(judge).collect()
}

/// One response that the oracle is checking.
struct ResponseCase<'a> {
    history: &'a RunHistory,
    site: SiteRules<'a>,
    client: &'a ClientExchange,
    /// The client's request as the site forwards it.
    request: WireRequest,
    /// Assumes an overloaded machine: a background fetch may have ended at any later time, and the
    /// origin may have timed out.
    overloaded: bool,
}

/// A state of the upstream that began before the response ended.
struct PastState<'a> {
    state: &'a UpstreamState,
    ended: Duration,
    /// The end of the last request that may have received an answer from this state. A slow node
    /// may start counting a lifetime as late as this.
    settled: Duration,
}

impl ResponseCase<'_> {
    fn judge(&self) -> Option<RuleViolation> {
        let response = &self.client.response;
        let detail = self.client.to_string();
        if response.headers.get(FAILURE_HEADER) == Some(HUNG) {
            return Some(RuleViolation::unless_overloaded("a response never ends", detail));
        }
        // A request may end at the broken origin if it must not be repeated, or if both have failed.
        let may_end_there =
            self.request.method == "POST" || self.had_trouble(FAILURE_GRACE, causes_failover);
        if is_refused_by_limit(response)
            || is_refused_resumption(self.history, self.client)
            || (may_end_there && is_fault_of_broken_origin(self.history, self.client))
        {
            return None;
        }
        let failed = matches!(response.status, NO_RESPONSE | 502 | 504);
        if (failed || response.truncated) && self.may_fail() {
            // The bytes that arrived before the failure must still be correct for this client.
            if failed || response.body.is_empty() || self.is_explained(Some(FAILURE_GRACE)) {
                return None;
            }
        } else if response.truncated && (failed || self.is_explained(None)) {
            return Some(RuleViolation::unless_overloaded(
                "a response is cut without a cause",
                detail,
            ));
        }
        if self.is_explained(None) || self.is_refused_after_redirect() {
            return None;
        }
        if failed || (response.status == 503 && !response.reports("hit")) {
            return Some(RuleViolation::unless_overloaded("an error without a cause", detail));
        }
        let own = |past: &PastState<'_>| self.matching_outcomes(past.state, &self.request);
        let earlier: Vec<_> = self.past_states().iter().flat_map(own).collect();
        Some(match earlier.first() {
            Some(ending) if ending.whole.damaged => {
                RuleViolation::certain("bytes without their digest", detail)
            }
            Some(_) => RuleViolation {
                needs_repeat: Self { overloaded: true, request: self.request.clone(), ..*self }
                    .is_explained(None),
                ..RuleViolation::certain("an answer that is too old", detail)
            },
            None => {
                RuleViolation::certain("an answer that the origin never gives this client", detail)
            }
        })
    }

    /// Whether the client lost its right between a redirect and the request for its target, and
    /// received the target's refusal. No single state of the upstream explains that.
    fn is_refused_after_redirect(&self) -> bool {
        let events = &self.history.events;
        let client = self.client;
        let during = client.sent..=client.done;
        let is_refusal = |seen: &HostExchange| {
            during.contains(&seen.at)
                && seen.status == 403
                && seen.request.path().starts_with("/downloads/")
                && self.history.world.identify(seen.host, &seen.request) == client.visit.user
        };
        client.response.status == 403
            && client.response.is_passed()
            && self.past_states().iter().any(|past| during.contains(&past.ended))
            && events.hosts.iter().any(is_refusal)
    }

    fn past_states(&self) -> Vec<PastState<'_>> {
        let events = &self.history.events;
        let ends = events.periods.iter().skip(1).map(|next| next.since).chain([FOREVER]);
        let periods = events.periods.iter().zip(ends);
        let begun = periods.filter(|(period, _)| period.since <= self.client.done);
        let settle = |ended| {
            let running = events.clients.iter().filter(|client| client.sent <= ended);
            running.map(|client| client.done).fold(ended, Duration::max)
        };
        begun
            .map(|(period, ended)| PastState {
                state: &period.state,
                ended,
                settled: settle(ended),
            })
            .collect()
    }

    /// Whether the state lasted until at most `window` before the request.
    fn is_within(&self, past: &PastState<'_>, window: Duration) -> bool {
        past.ended >= self.client.sent
            || (!window.is_zero()
                && (self.overloaded || past.settled + window + TOLERANCE >= self.client.sent))
    }

    fn had_trouble(&self, window: Duration, counts: impl Fn(Trouble) -> bool) -> bool {
        let troubled = |past: &PastState<'_>| past.state.trouble.is_some_and(&counts);
        self.past_states().iter().any(|past| troubled(past) && self.is_within(past, window))
    }

    fn had_outage(&self) -> bool {
        use Trouble::{Errors, StoreErrors, Unreachable};
        // A request may have joined a fetch that began during the outage.
        self.overloaded
            || self.site.has_short_wait()
            || self.had_trouble(Duration::from_nanos(1), |it| {
                matches!(it, Errors(_) | Unreachable | StoreErrors)
            })
    }

    /// Whether the upstream gives Shoal a reason to fail the request.
    fn may_fail(&self) -> bool {
        let world = &self.history.world;
        let path = self.request.path();
        let resource = find_requested_resource(world, &self.request);
        let resource = resource.map(|index| &world.scenario.resources[index]);
        // A login page or an echoed body does not match the digest in its URL.
        let lacks_digest = |past: &PastState<'_>| {
            let mut endings = list_outcomes(self.history, past.state, &self.request);
            // As in `is_reusable`, the client may get what a guest can store, and so its failure too.
            if !self.site.origin_authorises() {
                let guest = strip_credentials(&self.request);
                let is_shared =
                    |it: &UpstreamOutcome| find_reuse_limits(self.site, &guest, it).is_some();
                endings.extend(
                    list_outcomes(self.history, past.state, &guest).into_iter().filter(is_shared),
                );
            }
            endings.iter().any(|ending| {
                let content = ending.whole.edition.map(|it| &world.scenario.resources[it.resource]);
                ending.whole.response.status == 200
                    && !content.is_some_and(|it| it.names_its_digest())
            })
        };
        let states = self.past_states();
        let window =
            if self.site.origin_authorises() { self.site.remembers_for() } else { FAILURE_GRACE };
        let mut recent = states.iter().filter(|past| self.is_within(past, window));
        // The rest of a download can fail if the upstream changes while it runs.
        let changed =
            states.iter().any(|past| (self.client.sent..=self.client.done).contains(&past.ended));

        self.had_trouble(FAILURE_GRACE, |_| true)
            || (changed && self.client.response.truncated)
            || (self.site.has_digests() && ends_in_digest(path) && recent.any(lacks_digest))
            || resource.is_some_and(|resource| resource.has(Quirk::QuotesSignature))
            || world.scenario.has_unusable_secret()
    }

    /// The outcomes of `request` that explain the response. A `GET` response contains everything
    /// that a `HEAD` response does, so it may answer a `HEAD`, unless a signature permits only one
    /// method.
    fn matching_outcomes(
        &self,
        state: &UpstreamState,
        request: &WireRequest,
    ) -> Vec<UpstreamOutcome> {
        let world = &self.history.world;
        let mut endings = list_outcomes(self.history, state, request);
        let per_method =
            self.site.origin_authorises() && world.scenario.kind == UpstreamKind::Bucket;
        if request.method == "HEAD" && !per_method {
            endings.extend(list_outcomes(self.history, state, &as_get(request)));
        }
        endings.retain(|ending| ending.explains(world, self.client));
        endings
    }

    /// `damage_window` also accepts damaged bytes that the upstream sent that long ago.
    fn is_explained(&self, damage_window: Option<Duration>) -> bool {
        let response = &self.client.response;
        let whole_body =
            response.status == 200 && self.request.method == "GET" && !response.truncated;
        let verified = whole_body && self.site.has_digests() && !response.is_passed();
        let direct = self.past_states().iter().any(|past| {
            self.matching_outcomes(past.state, &self.request).iter().any(|ending| {
                if ending.whole.damaged {
                    !verified && self.is_within(past, damage_window.unwrap_or_default())
                } else {
                    self.is_within(past, Duration::ZERO)
                }
            })
        });
        direct
            || self.was_public()
            || self.is_pinned()
            || if self.site.origin_authorises() {
                self.is_permitted() && (self.is_by_digest() || self.is_reusable())
            } else {
                self.is_reusable()
            }
    }

    /// Whether the origin has shown this response to a client without credentials: within
    /// `ttl.min_s`, or before an outage if `rights.unreachable` allows that.
    fn was_public(&self) -> bool {
        let path = self.request.path();
        let guest = strip_credentials(&self.request);
        let in_registry = self.site.is_registry() && repository_in(path).is_some();
        let is_guest = guest == self.request;
        let counts_as_guest = is_guest || in_registry || self.may_lose_hub_token();
        let recent = read_seconds(&self.site.ttl(path)["min_s"]).unwrap_or_default();
        let has_min_lifetime = self.site.origin_authorises() && is_guest && !recent.is_zero();
        let is_kept = self.site.keeps_public(path) && counts_as_guest;
        if !is_kept && !has_min_lifetime {
            return false;
        }
        let window = if is_kept && self.had_outage() {
            FOREVER
        } else {
            recent.min(self.site.remembers_for())
        };
        let is_shown = |past: &PastState<'_>| {
            let mut endings = self.matching_outcomes(past.state, &guest).into_iter();
            endings.any(|ending| {
                // Without a commit, a 404 may hide a repository that the token opens.
                let is_missing = ending.whole.response.status == 404
                    && !in_registry
                    && (is_guest || ending.whole.response.headers.has("x-repo-commit"));
                is_missing || (ending.whole.edition.is_some() && !ending.whole.damaged)
            })
        };
        self.past_states().iter().any(|past| self.is_within(past, window) && is_shown(past))
    }

    /// In an outage, a hub's client whose only credential is a token gets what guests get.
    fn may_lose_hub_token(&self) -> bool {
        let mut bare = self.request.clone();
        bare.headers.remove(&["authorization"]);
        self.site.is_hub() && self.had_outage() && bare == strip_credentials(&self.request)
    }

    /// Whether a pin may answer in an outage: with pinned content that the origin has shown to a
    /// guest. `pins.rs` checks that the origin still would.
    fn is_pinned(&self) -> bool {
        let pinned: Vec<_> = self.history.events.pinned.iter().map(|pin| pin.resource).collect();
        let guest = strip_credentials(&self.request);
        let is_shown = |past: &PastState<'_>| {
            let endings = self.matching_outcomes(past.state, &guest);
            endings.iter().any(|ending| match ending.whole.edition {
                Some(edition) => pinned.contains(&edition.resource),
                // A page that guests get instead, such as a login page, is what their pin holds.
                None => {
                    ending.whole.response.status == 200
                        && pinned.contains(&self.client.visit.resource)
                }
            })
        };
        !pinned.is_empty()
            && self.had_outage()
            && serves_pins_to_guests(self.history)
            && self.past_states().iter().any(is_shown)
    }

    fn is_by_digest(&self) -> bool {
        self.site.is_registry()
            && ends_in_digest(self.request.path())
            && self.client.response.status < 400
    }

    /// Whether some client's request could have stored an answer that is still usable.
    fn is_reusable(&self) -> bool {
        let world = &self.history.world;
        let same_key = |other: &&ClientExchange| {
            if self.site.origin_authorises() {
                other.request.path() == self.request.path()
            } else {
                self.site.keyed_target(&other.request) == self.site.keyed_target(&self.request)
            }
        };
        let earlier = self.history.events.clients.iter().filter(|it| it.sent <= self.client.done);
        let mut fillers = Vec::new();
        for filler in earlier.filter(same_key).map(|it| as_get(&forward_request(self.history, it)))
        {
            if !fillers.contains(&filler) {
                fillers.push(filler);
            }
        }
        // A node may fetch for everybody, without the credentials in any client's headers.
        let as_guest =
            |it: &WireRequest| WireRequest { target: it.target.clone(), ..strip_credentials(it) };
        let guests: Vec<_> = fillers.iter().map(as_guest).collect();
        fillers.extend(guests);
        fillers.dedup();
        // Under a remembered permission, the site's account may have fetched the bytes.
        if self.site.origin_authorises() && world.scenario.sets("credentials.secret") {
            let mut as_site = as_get(&self.request);
            as_site.headers.set("authorization", world.token(User::Site, MockHost::Origin));
            fillers.push(as_site);
        }
        let is_usable = |past: &PastState<'_>, filler: &WireRequest, ending: &UpstreamOutcome| {
            !ending.whole.damaged
                && ending.explains_as_stored(world, self.client)
                && (self.site.origin_authorises() || is_same_variant(ending, filler, &self.request))
                && find_reuse_limits(self.site, filler, ending)
                    .is_some_and(|it| self.is_within_limits(past, ending, it))
        };
        let reads = ["GET", "HEAD"].contains(&self.request.method.as_str());
        reads
            && self.past_states().iter().rev().any(|past| {
                fillers.iter().any(|filler| {
                    list_outcomes(self.history, past.state, filler)
                        .iter()
                        .any(|it| is_usable(past, filler, it))
                })
            })
    }

    fn is_within_limits(
        &self,
        past: &PastState<'_>,
        ending: &UpstreamOutcome,
        limits: ReuseLimits,
    ) -> bool {
        // With `unreachable = "allow"`, a permission also stands in for the probe that content
        // without a lifetime needs.
        let allowed = self.site.allows_during_outage() && limits.fresh.is_zero();
        let if_error = if allowed { FOREVER } else { limits.if_error };
        let if_error = if self.had_outage() { if_error } else { Duration::ZERO };
        let stale = limits.while_revalidating.max(if_error);
        let purged = self.history.events.purges.iter().any(|purge| {
            past.ended < purge.sent
                && purge.done < self.client.sent
                && (!purge.soft || stale.is_zero())
                && self.is_covered(purge, ending)
        });
        // The request missed while a fetch from that state was still running, on either node.
        let waited = limits.answers_waiting
            && self.client.response.reports("fwd=")
            && past.settled >= self.client.sent;
        !purged && (waited || self.is_within(past, limits.fresh + stale))
    }

    fn is_covered(&self, purge: &PurgeCall, ending: &UpstreamOutcome) -> bool {
        let world = &self.history.world;
        match purge.scope {
            PurgeScope::Site => true,
            PurgeScope::Prefix(index) => {
                let default_registry = self.request.parameter("ns").is_none();
                default_registry && self.request.target.starts_with(&purged_prefix(world, index))
            }
            PurgeScope::Tag(index) => ending.whole.edition.is_some_and(|it| it.resource == index),
            PurgeScope::Url(index) => {
                let purged = WireRequest::new("GET", &site_target(world, index));
                self.site.keyed_target(&purged) == self.site.keyed_target(&self.request)
            }
        }
    }

    /// With `access = "origin"`: whether the origin would have shown these bytes to this client
    /// within `remember_s`, under a strong validator or a digest.
    fn is_permitted(&self) -> bool {
        let world = &self.history.world;
        let outage = self.site.allows_during_outage() && self.had_outage();
        let window = if outage { FOREVER } else { self.site.remembers_for() };
        let names_digest = |ending: &UpstreamOutcome| {
            ending
                .whole
                .edition
                .is_some_and(|it| world.scenario.resources[it.resource].names_its_digest())
        };
        let names_bytes = |ending: &UpstreamOutcome| {
            let whole = &ending.whole.response;
            let strong = whole.headers.get("etag").is_some_and(|etag| !etag.starts_with("W/"));
            !ending.whole.damaged && (whole.status != 200 || strong || names_digest(ending))
        };
        // In a registry, content that an anonymous client may read is readable by every client.
        let in_registry = self.site.is_registry() && repository_in(self.request.path()).is_some();
        let mut requests = vec![self.request.clone()];
        requests.extend(in_registry.then(|| strip_credentials(&self.request)));
        let states = self.past_states();
        states.iter().filter(|past| self.is_within(past, window)).any(|past| {
            requests.iter().any(|request| {
                self.matching_outcomes(past.state, request).iter().any(names_bytes)
                    || self.is_opened_by_repository(past.state, request)
            })
        })
    }

    /// In a registry, a client that was shown any manifest or blob of a repository may read all
    /// content by digest that has been in that repository.
    fn is_opened_by_repository(&self, state: &UpstreamState, request: &WireRequest) -> bool {
        let world = &self.history.world;
        let signed = matches!(
            world.scenario.credential_location,
            CredentialLocation::Signature | CredentialLocation::Presigned
        ) && strip_credentials(request) != *request;
        let repository = repository_in(request.path());
        if signed || repository.is_none() || !self.is_by_digest() {
            return false;
        }
        let host = route_request(world, request).0;
        let shows = |(index, target): (usize, &String)| {
            let target = request.target.replacen(request.path(), path_in(target), 1);
            let neighbour = WireRequest { target, ..as_get(request) };
            world.scenario.resources[index].host == host
                && repository_in(neighbour.path()) == repository
                && !neighbour.path().ends_with("/tags/list")
                && list_outcomes(self.history, state, &neighbour)
                    .iter()
                    .any(|it| it.whole.edition.is_some())
        };
        let had_content = |past: &PastState<'_>| {
            let readers = vec![User::ALL.to_vec(); past.state.readers.len()];
            let open = UpstreamState { readers, ..past.state.clone() };
            let endings = self.matching_outcomes(&open, request);
            endings.iter().any(|ending| ending.whole.edition.is_some() && !ending.whole.damaged)
        };
        world.targets.iter().enumerate().any(shows) && self.past_states().iter().any(had_content)
    }
}

fn as_get(request: &WireRequest) -> WireRequest {
    let method = if request.method == "HEAD" { "GET" } else { &request.method };
    WireRequest { method: method.to_owned(), ..request.clone() }
}
