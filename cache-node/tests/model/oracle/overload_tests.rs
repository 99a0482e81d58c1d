//! Tests that the rules for a failing or overloaded origin accept correct histories and reject
//! wrong ones.

use std::time::Duration;

use super::tests::{FOREIGN, HistoryBuilder, NO_VIOLATIONS, TOO_OLD};
use crate::history::{ClientExchange, HostExchange, OpenStream};
use crate::hosts::STALL;
use crate::scenario::User::{Anonymous, Bob};
use crate::scenario::{
    CredentialLocation, MockHost, OriginFault, Quirk, StreamKind, Trouble, UpstreamChange, User,
};
use crate::wire::WireResponse;

const NO_CAUSE: &str = "an error without a cause";

/// A history about a page that everybody may read. Users log in by cookies.
fn begin(settings: &[&str], caching: &'static str, quirks: &[Quirk]) -> HistoryBuilder {
    let mut scenario =
        HistoryBuilder::new(settings, caching, quirks).history.world.scenario.clone();
    (scenario.credential_location, scenario.readers) =
        (CredentialLocation::Cookie, vec![User::ALL.to_vec()]);
    HistoryBuilder::from_scenario(scenario)
}

fn begin_with_fault(fault: OriginFault) -> HistoryBuilder {
    let mut scenario = begin(&[], "no-store", &[]).history.world.scenario.clone();
    scenario.origin_fault = Some(fault);
    HistoryBuilder::from_scenario(scenario)
}

fn last_client(written: &mut HistoryBuilder) -> &mut ClientExchange {
    written.history.events.clients.last_mut().unwrap()
}

/// The first request stores the page.
fn store_page(written: &mut HistoryBuilder) -> WireResponse {
    let page = written.fetch(Anonymous);
    last_client(written).response.headers.set("cache-status", "shoal; stored");
    page.with("cache-status", "shoal; hit")
}

/// The broken origin receives the last client's request.
fn add_broken_origin_request(written: &mut HistoryBuilder) {
    let ClientExchange { request, sent: at, .. } = last_client(written).clone();
    let host = MockHost::Broken;
    let status = 503;
    let seen = HostExchange { host, request, status, transferred: None, body_bytes: 0, at };
    written.history.events.broken_origin_requests.push(seen);
}

fn open_stream(written: &mut HistoryBuilder, kind: StreamKind) {
    let stream = OpenStream { kind, since: written.advance(5), until: Duration::MAX };
    written.history.events.streams.push(stream);
}

fn refusal(limit: &str) -> WireResponse {
    let status = format!("shoal; detail=\"{limit}\"");
    WireResponse::new(503, "").with("cache-status", status).with("retry-after", "1")
}

#[test]
fn a_late_response_answers_the_whole_crowd() {
    let mut written = begin(&[], "max-age=1", &[Quirk::Stalls]);
    let wait = |written: &mut HistoryBuilder| last_client(written).done += STALL;
    let page = written.fetch(Anonymous);
    wait(&mut written);
    written.serve(Anonymous, &page);
    wait(&mut written);
    assert_eq!(written.broken_rules(), NO_VIOLATIONS);
    written.fetch(Anonymous);
    wait(&mut written);
    assert_eq!(written.broken_rules(), ["a crowd does not share a late response"]);
}

#[test]
fn a_sites_lifetime_ignores_age() {
    let mut written = begin(&["ttl.default_s = 600"], "", &[Quirk::Aged]);
    let page = store_page(&mut written);
    written.serve(Anonymous, &page);
    assert_eq!(written.broken_rules(), NO_VIOLATIONS);
    written.fetch(Anonymous);
    assert_eq!(written.broken_rules(), ["the origin's Age ends the site's lifetime"]);
}

#[test]
fn a_refresh_has_no_cookie() {
    let mut written = begin(&[], "max-age=1, stale-while-revalidate=600", &[]);
    store_page(&mut written);
    written.advance(1400);
    written.fetch(Bob);
    assert_eq!(written.broken_rules(), NO_VIOLATIONS, "Bob's own request has his cookie");
    last_client(&mut written).response.headers.set("cache-status", "shoal; hit; ttl=-1");
    assert_eq!(written.broken_rules(), ["a refresh has a visitor's cookie"]);
}

#[test]
fn a_304_needs_a_condition() {
    let mut written = begin(&[], "no-cache", &[]);
    let page = store_page(&mut written);
    written.serve(Anonymous, &WireResponse { status: 304, body: "".into(), ..page });
    assert_eq!(written.broken_rules(), [FOREIGN]);
}

#[test]
fn a_304_with_another_validator_does_not_revalidate() {
    let mut written = begin(&[], "no-cache", &[Quirk::DateBeatsEtag]);
    let old = store_page(&mut written);
    written.change(UpstreamChange::Overwrite(0));
    written.serve(Anonymous, &old);
    assert_eq!(written.broken_rules(), [TOO_OLD]);
}

#[test]
fn a_304_with_a_shorter_vary_does_not_merge_variants() {
    let mut written = begin(&[], "max-age=1", &[Quirk::VariesByLanguage, Quirk::ShortVaryIn304]);
    let english = store_page(&mut written);
    written.serve(Anonymous, &english);
    assert_eq!(written.broken_rules(), NO_VIOLATIONS);
    last_client(&mut written).request.headers.set("accept-language", "de");
    assert_eq!(written.broken_rules(), [FOREIGN]);
}

#[test]
fn a_get_fails_only_if_all_origins_fail() {
    for (trouble, expected) in [(None, &[NO_CAUSE][..]), (Some(504), &[]), (Some(429), &[NO_CAUSE])]
    {
        let mut written = begin_with_fault(OriginFault::Answers(503));
        if let Some(status) = trouble {
            written.change(UpstreamChange::Begin(Trouble::Errors(status)));
        }
        written.serve(Anonymous, &WireResponse::new(503, ""));
        add_broken_origin_request(&mut written);
        assert_eq!(written.broken_rules(), expected, "{trouble:?}");
    }
}

#[test]
fn a_post_goes_to_the_next_origin_only_if_it_was_not_sent() {
    let fail_post = |fault| {
        let mut written = begin_with_fault(fault);
        written.serve(Anonymous, &WireResponse::new(502, ""));
        last_client(&mut written).request.method = "POST".to_owned();
        written
    };
    assert_eq!(fail_post(OriginFault::RefusesConnections).broken_rules(), [NO_CAUSE]);
    let mut written = fail_post(OriginFault::Closes);
    add_broken_origin_request(&mut written);
    assert_eq!(written.broken_rules(), NO_VIOLATIONS);
    let events = &mut written.history.events;
    events
        .hosts
        .push(HostExchange { host: MockHost::Origin, ..events.broken_origin_requests[0].clone() });
    assert_eq!(written.broken_rules(), ["a POST is repeated"]);
}

#[test]
fn open_streams_do_not_justify_a_refusal() {
    const FREE: &str = "a request is refused although slots are free";
    let per_node = "budget.node_requests = 1";
    let budget = "budget.concurrent_requests = 1";
    let exhausted = refusal("origin budget exhausted");
    for (limit, kind, response, expected) in [
        (per_node, StreamKind::Download, refusal("node request limit reached"), &[FREE][..]),
        (per_node, StreamKind::Events, WireResponse::new(504, ""), &[NO_CAUSE]),
        (budget, StreamKind::Events, exhausted.clone(), &[FREE]),
        (budget, StreamKind::Download, exhausted, &[]),
    ] {
        let mut written = begin(&[limit], "max-age=600", &[]);
        open_stream(&mut written, kind);
        written.serve(Anonymous, &response);
        assert_eq!(written.broken_rules(), expected, "{limit} {kind:?}");
    }
}

#[test]
fn a_full_budget_gives_a_stale_copy_or_a_refusal_that_names_it() {
    let exhausted = refusal("origin budget exhausted");
    let begin_full = |caching| {
        let budget = "budget = { concurrent_requests = 1, wait_ms = 300 }";
        let mut written = begin(&[budget], caching, &[]);
        let page = store_page(&mut written);
        open_stream(&mut written, StreamKind::Download);
        written.advance(1400);
        (written, page)
    };
    for (response, expected) in [
        (exhausted.clone(), &[][..]),
        (WireResponse::new(503, ""), &[NO_CAUSE]),
        (exhausted.clone().with("retry-after", "0"), &["a refusal is not a 503 with Retry-After"]),
    ] {
        let (mut written, _) = begin_full("max-age=1");
        written.serve(Anonymous, &response);
        assert_eq!(written.broken_rules(), expected);
    }
    let (mut written, page) = begin_full("max-age=1, stale-if-error=600");
    written.serve(Anonymous, &page);
    assert_eq!(written.broken_rules(), NO_VIOLATIONS);
    written.serve(Anonymous, &exhausted);
    assert_eq!(written.broken_rules(), ["a failure hides a stored copy"]);
    written.fetch(Anonymous);
    assert!(written.broken_rules().contains(&"the budget is exceeded"));
}
