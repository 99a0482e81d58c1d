//! When a stored copy must spare the origin a request or a body, or a client a wait or an error.
//!
//! A copy counts as stored once a client has received it. Its age counts as the greatest possible one.

use super::log::{
    OriginFetch, PUBLICATION_DELAY, RuleChecks, StoryLog, StoryRule, VisitorCall, has_login,
    may_have_login,
};
use super::terms::{OriginGzip, ReuseTerms};

const FRESH: StoryRule =
    StoryRule::unless_overloaded("requests for a fresh copy", "a fresh copy is not used");
const TOLERATED: StoryRule = StoryRule::unless_overloaded(
    "requests that may get a stale copy",
    "a client waits although a stale copy is allowed",
);
const REFRESHED: StoryRule =
    StoryRule::unless_overloaded("refreshes in the background", "a stale copy is never refreshed");
const BRIDGED: StoryRule = StoryRule::unless_overloaded(
    "failures within stale-if-error",
    "a client gets an error although a stale copy is allowed",
);
const VALIDATED: StoryRule =
    StoryRule::unless_overloaded("validations", "an expired copy is fetched without its validator");
const BODY_FROM_PEER: StoryRule = StoryRule::unless_overloaded(
    "validations of a peer's copy without a lifetime",
    "a body without a lifetime leaves the origin once per node",
);
const OWN_PAGE: StoryRule = StoryRule::certain(
    "private pages with a guest's date",
    "a date confirms a guest's page for a user",
);
const GUEST_PAGE: StoryRule = StoryRule::certain(
    "requests after a user's dated page",
    "a date confirms a user's page for others",
);
const ONLY_CACHED: StoryRule =
    StoryRule::certain("requests with only-if-cached", "only-if-cached waits for the origin");

pub(super) fn check_savings(log: &StoryLog, checks: &mut RuleChecks) {
    for call in &log.calls {
        let has_waited = log.find_source(call).is_some_and(|it| it.is_caused_by(call));
        let only_cached = log.site.read_directive(&call.request, "only-if-cached");
        checks.require(ONLY_CACHED, call, only_cached.map(|_| !has_waited));
        if let Some(copy) = find_copy(log, call) {
            copy.check(log, call, checks);
        }
    }
}

struct KnownCopy<'a> {
    fetch: &'a OriginFetch,
    terms: ReuseTerms,
    /// The client's node has served it before.
    is_local: bool,
}

/// The origin's last response for the client's variant, if the cluster must have stored it.
fn find_copy<'a>(log: &'a StoryLog, call: &VisitorCall) -> Option<KnownCopy<'a>> {
    // Neither a failure nor one user's private response removes a copy.
    let replaces_copy = |fetch: &&OriginFetch| {
        let is_personal = may_have_login(&fetch.request) && log.find_shared_terms(fetch).is_none();
        let is_own = fetch.is_caused_by(call);
        fetch.at < call.done && !is_own && !fetch.page.is_failure() && !is_personal
    };
    let mut candidates = log.fetches.iter().filter(replaces_copy);
    let fetch = candidates.rfind(|fetch| log.is_same_variant(fetch, call))?;
    let terms = log.find_shared_terms(fetch).filter(|it| !log.needs_own_page(call, *it))?;
    let cause = log.find_cause(fetch)?;
    let [fetched, wanted] = [cause, call].map(|it| it.request.headers.get("accept-encoding"));
    let is_stored = cause.request.method == "GET"
        && cause.request.is_plain()
        && !log.site.is_demanding(&cause.request)
        && (!may_have_login(&fetch.request) || fetch.page.addresses_everybody(&fetch.request))
        && (fetch.page.gzip == OriginGzip::Never || fetched == wanted)
        && (fetch.has_ranges() || !call.request.headers.has("range"))
        && !log.may_meet_stale_fill(cause)
        && log.find_receipt(fetch) < call.sent
        && !log.purges.iter().any(|purge| (cause.sent..call.done).contains(&purge.sent));
    // `only-if-cached` does not wait for a copy that the node is still writing.
    let only_cached = log.site.read_directive(&call.request, "only-if-cached");
    let delay = only_cached.map(|_| PUBLICATION_DELAY).unwrap_or_default();
    let mut earlier = log.calls.iter().filter(|it| it.done + delay < call.sent);
    let is_local = earlier.any(|it| it.click.node == call.click.node && fetch.is_source_of(it));
    is_stored.then_some(KnownCopy { fetch, terms, is_local })
}

impl KnownCopy<'_> {
    fn check(&self, log: &StoryLog, call: &VisitorCall, checks: &mut RuleChecks) {
        let Self { fetch, terms, is_local } = *self;
        let age = log.bound_age(fetch, call);
        if !log.site.meets_demands(&call.request, age.most, terms.lifetime) {
            return;
        }
        let own = log.fetches.iter().find(|it| it.is_caused_by(call));
        let is_reused = log.find_source(call).is_some_and(|it| !it.is_caused_by(call));
        let is_fresh = age.most < terms.lifetime && (is_local || asks_peers(log, call));
        checks.require(FRESH, call, is_fresh.then_some(is_reused && own.is_none()));

        let is_at_peer = if terms.lifetime.is_zero() {
            is_only_published_copy(log, fetch, call)
        } else {
            asks_peers(log, call)
        };
        let is_at_hand = is_local || is_at_peer;
        let is_expired =
            is_at_hand && age.least >= terms.lifetime && !log.may_meet_stale_fill(call);
        let may_be_stale = is_expired && terms.may_be_stale && !terms.lifetime.is_zero();
        let is_within = |window| may_be_stale && age.most < terms.lifetime + window;
        let is_refreshing = is_within(terms.while_revalidating);
        let is_tolerated =
            log.site.read_directive(&call.request, "max-stale").is_some_and(is_within);
        checks.require(TOLERATED, call, (is_refreshing || is_tolerated).then_some(is_reused));
        let has_successor = log.fetches.iter().any(|it| it.at > fetch.at);
        checks.require(REFRESHED, call, is_refreshing.then_some(has_successor));

        let must_bridge = is_within(terms.if_error) && own.is_some_and(|it| it.page.is_failure());
        checks.require(BRIDGED, call, must_bridge.then_some(is_reused));
        // Unlike an entity-tag, a date may be the same for the pages of all users.
        let is_dated = fetch.page.validator == "last-modified";
        let is_ambiguous =
            is_dated && own.into_iter().chain([fetch]).any(|it| may_have_login(&it.request));
        let mut earlier =
            log.fetches.iter().filter(|it| it.at < call.done && !it.is_caused_by(call));
        let is_user_page = is_dated
            && call.request.is_plain()
            && earlier.all(|it| has_login(&it.request) && it.page.vary.is_empty());
        let is_plain = own.map(|it| it.request.is_plain());
        checks.require(GUEST_PAGE, call, if is_user_page { is_plain } else { None });
        let may_be_own_page =
            is_ambiguous && call.request.is_plain() && !may_have_login(&fetch.request);
        let private = own.filter(|it| it.page.is_private_for_logins && has_login(&it.request));
        let is_fetched = private.map(|it| it.request.is_plain());
        checks.require(OWN_PAGE, call, if may_be_own_page { is_fetched } else { None });
        let can_validate = is_expired
            && !is_ambiguous
            && fetch.page.status == 200
            && !fetch.page.validator.is_empty()
            && !call.click.has_campaign
            && !log.site.is_demanding(&call.request);
        let is_conditional = own.map(|it| !it.request.is_plain());
        let rule = if terms.lifetime.is_zero() && !is_local { BODY_FROM_PEER } else { VALIDATED };
        checks.require(rule, call, if can_validate { is_conditional } else { None });
    }
}

/// Whether `fetch` is the origin's only earlier response, and other nodes can know about it.
fn is_only_published_copy(log: &StoryLog, fetch: &OriginFetch, call: &VisitorCall) -> bool {
    log.site.read_directive(&call.request, "only-if-cached").is_none()
        && call.request.method == "GET"
        && log.fetches.iter().filter(|it| it.at < call.sent).count() == 1
        && log.find_receipt(fetch) + PUBLICATION_DELAY < call.sent
}

/// A node does not join a peer's fill for `HEAD` or `only-if-cached`, or after responses that were not
/// shared.
fn asks_peers(log: &StoryLog, call: &VisitorCall) -> bool {
    let is_shared = |it| log.find_shared_terms(it).is_some_and(|terms| !terms.lifetime.is_zero());
    log.site.read_directive(&call.request, "only-if-cached").is_none()
        && call.request.method == "GET"
        && log.fetches.iter().filter(|it| it.at < call.sent && !it.page.is_failure()).all(is_shared)
}
