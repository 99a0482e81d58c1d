//! When a client may get a response that the origin gave to another request (RFC 9111, RFC 5861).
//!
//! Every rule gives the cache the benefit of the doubt about an age, so no delay can break one.

use std::time::Duration;

use super::log::{OriginFetch, RuleChecks, StoryLog, StoryRule, VisitorCall, has_session};
use super::origin::OVER_A_SECOND;
use super::terms::{ReuseTerms, find_seconds};
use crate::wire::HeaderLines;

const ANSWERED: StoryRule =
    StoryRule::unless_overloaded("requests that need a page", "a visitor gets no page");
const INTACT: StoryRule = StoryRule::certain("pages", "a response differs from the origin's");
const VARIANT: StoryRule = StoryRule::certain("variants", "a client gets another variant");
const SHAREABLE: StoryRule =
    StoryRule::certain("reused responses", "a response for one request answers another");
const OWN_PAGE: StoryRule = StoryRule::certain(
    "shared responses for clients with a session",
    "a default lifetime gives a user the guests' page",
);
const STALE: StoryRule = StoryRule::certain("stale responses", "a response outlasts its lifetime");
const MARKED: StoryRule =
    StoryRule::certain("stale responses for other caches", "a stale copy looks fresh downstream");
const AGE: StoryRule = StoryRule::certain("ages", "a response has a wrong Age");
const DEMANDED: StoryRule =
    StoryRule::certain("hits for clients with directives", "a client's directive is ignored");
const PURGED: StoryRule = StoryRule::certain("hits after a purge", "a purged response is served");

pub(super) fn check_reuse(log: &StoryLog, checks: &mut RuleChecks) {
    for call in &log.calls {
        let source = if call.response.truncated { None } else { log.find_source(call) };
        let is_declined = call.response.status == 504
            && log.site.read_directive(&call.request, "only-if-cached").is_some();
        let is_failure = call.response.status == 502 && log.is_in_outage(call);
        checks.require(ANSWERED, call, (!is_declined && !is_failure).then_some(source.is_some()));
        let Some(fetch) = source else { continue };
        checks.require(INTACT, call, Some(is_intact(fetch, call)));
        let varies = !fetch.page.vary.is_empty();
        checks.require(VARIANT, call, varies.then(|| log.is_same_variant(fetch, call)));
        if log.is_as_sent(fetch, call) {
            continue;
        }
        let terms = log.find_shared_terms(fetch);
        checks.require(SHAREABLE, call, Some(terms.is_some()));
        let is_user = has_session(&call.request) && !log.is_in_outage(call);
        let is_allowed = terms.filter(|_| is_user).map(|it| !log.needs_own_page(call, it));
        checks.require(OWN_PAGE, call, is_allowed);
        if let Some(terms) = terms
            && !fetch.is_caused_by(call)
            && !is_confirmed_peer_copy(log, fetch, call)
        {
            ReusedResponse { log, call, fetch, terms }.check(checks);
        }
    }
}

/// Whether the client got another node's response, after the origin had named the same version in
/// its response to this client. The client then sees the headers of the first response.
fn is_confirmed_peer_copy(log: &StoryLog, fetch: &OriginFetch, call: &VisitorCall) -> bool {
    let confirms = |own: &OriginFetch| {
        own.is_caused_by(call)
            && own.at < call.done
            && (own.whole.status, &own.whole.body) == (fetch.whole.status, &fetch.whole.body)
    };
    log.find_cause(fetch).is_some_and(|cause| cause.click.node != call.click.node)
        && log.fetches.iter().any(confirms)
}

fn is_intact(fetch: &OriginFetch, call: &VisitorCall) -> bool {
    let expected = fetch.answer(&call.request);
    let response = &call.response;
    // A server may ignore a range.
    let is_range_ignored = expected.status == 206 && response.status == 200;
    let expected = if is_range_ignored { &fetch.whole } else { &expected };
    let is_kept = |name: &&str| response.headers.get(name) == expected.headers.get(name);
    let described = ["content-type", "content-encoding", "last-modified", "location"];
    let vary = response.headers.join("vary").unwrap_or_default().to_lowercase();
    response.status == expected.status
        && (call.request.method == "HEAD" || response.body == expected.body)
        && is_kept(&"etag")
        && (response.status == 304 || described.iter().all(is_kept))
        && fetch.page.list_varying().all(|name| vary.contains(&name))
}

struct ReusedResponse<'a> {
    log: &'a StoryLog,
    call: &'a VisitorCall,
    fetch: &'a OriginFetch,
    terms: ReuseTerms,
}

impl ReusedResponse<'_> {
    fn check(&self, checks: &mut RuleChecks) {
        let Self { log, call, fetch, terms } = *self;
        let age = log.bound_age(fetch, call);
        // The origin would not have given a newer response to a request that was already waiting.
        let has_waited = call.sent < log.find_receipt(fetch) && !terms.lifetime.is_zero();
        let is_stale = age.least >= terms.lifetime && !has_waited;
        checks.require(STALE, call, is_stale.then(|| self.allows(age.least - terms.lifetime)));
        checks.require(MARKED, call, is_stale.then(|| looks_stale(&call.response.headers)));

        let possible = age.least.as_secs()..=age.most.as_secs();
        let stated = read_age(&call.response.headers);
        // A response that has only just arrived needs no `Age` of the cache's own.
        let is_new =
            fetch.page.age_s.is_none() && call.sent < log.find_receipt(fetch) + OVER_A_SECOND;
        checks.require(AGE, call, Some(stated.map_or(is_new, |it| possible.contains(&it))));
        let is_demanding = log.site.is_demanding(&call.request);
        let is_accepted = log.site.meets_demands(&call.request, age.least, terms.lifetime);
        checks.require(DEMANDED, call, is_demanding.then_some(is_accepted));
        let purge = log.purges.iter().rfind(|purge| purge.sent < call.sent);
        let is_allowed =
            purge.map(|it| it.sent < fetch.at || (it.is_soft && log.is_in_outage(call)));
        checks.require(PURGED, call, is_allowed);
    }

    fn allows(&self, staleness: Duration) -> bool {
        let was_fresh = !self.terms.lifetime.is_zero();
        let max_stale = self.log.site.read_directive(&self.call.request, "max-stale");
        let is_tolerated = staleness < self.terms.while_revalidating
            || max_stale.is_some_and(|most| staleness <= most);
        let is_bridging = self.log.is_in_outage(self.call) && staleness < self.terms.if_error;
        self.terms.may_be_stale
            && ((is_tolerated && was_fresh)
                || (is_bridging && (was_fresh || self.fetch.page.is_marked_public())))
    }
}

fn read_age(headers: &HeaderLines) -> Option<u64> {
    headers.join("age")?.parse().ok()
}

/// Whether the next cache sees that a response has expired. Without a stated lifetime, that cache
/// would apply its own. `Age` is not enough, because nginx ignores it.
fn looks_stale(headers: &HeaderLines) -> bool {
    let fields = ["shoal-cache-control", "cdn-cache-control", "cache-control"];
    let field = fields.into_iter().find(|name| headers.has(name)).unwrap_or_default();
    let names = ["no-store", "no-cache", "private", "s-maxage", "max-age"];
    let by_directive = names.iter().find_map(|name| find_seconds(headers, field, name));
    let read_date = |name| httpdate::parse_http_date(headers.get(name)?).ok();
    let until_expiry = || read_date("expires")?.duration_since(read_date("date")?).ok();
    let by_date = headers.has("expires").then(|| until_expiry().unwrap_or_default().as_secs());
    by_directive.or(by_date) == Some(0)
}
