//! Tests that the oracle accepts correct histories and rejects wrong ones. The histories are
//! written out in the tests, so no cluster runs.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use super::judge_history;
use crate::client::compose_request;
use crate::history::{ClientExchange, HostExchange, PurgeCall, RunEvents, RunHistory};
use crate::run::define_site;
use crate::scenario::User::{Alice, Anonymous, Bob};
use crate::scenario::{
    MockHost, PurgeScope, Quirk, Resource, Scenario, Trouble, UpstreamChange, UpstreamKind, User,
    Visit,
};
use crate::wire::WireResponse;
use crate::world::World;

const BY_ORIGIN: &str = "access = \"origin\"";
pub(super) const FOREIGN: &str = "an answer that the origin never gives this client";
pub(super) const TOO_OLD: &str = "an answer that is too old";
pub(super) const NO_VIOLATIONS: [&str; 0] = [];

/// A history about one file that only Alice may read. Each event takes 10 ms.
pub(super) struct HistoryBuilder {
    pub(super) history: RunHistory,
    now: Duration,
}

impl HistoryBuilder {
    pub(super) fn new(settings: &[&str], cache_control: &'static str, quirks: &[Quirk]) -> Self {
        let mut scenario = Scenario::empty(0, UpstreamKind::Web);
        scenario.settings = settings.iter().map(|line| (*line).to_owned()).collect();
        scenario.readers = vec![vec![Alice]];
        let file = Resource::new("/file", "file", 0);
        scenario.resources = vec![Resource { cache_control, quirks: quirks.to_vec(), ..file }];
        Self::from_scenario(scenario)
    }

    pub(super) fn from_scenario(scenario: Scenario) -> Self {
        let addresses = std::array::from_fn(|host| SocketAddr::from(([127, 0, 0, host as u8], 1)));
        let world = Arc::new(World::new(scenario, 1, addresses));
        let site = define_site(&world, "test");
        let events = RunEvents::begin(&world);
        Self { history: RunHistory { world, site, events }, now: Duration::ZERO }
    }

    pub(super) fn advance(&mut self, milliseconds: u64) -> Duration {
        self.now += Duration::from_millis(milliseconds);
        self.now
    }

    /// The cache forwards the user's request to that host.
    fn fetch_from(&mut self, user: User, host: MockHost) -> WireResponse {
        let at = self.now + Duration::from_millis(7);
        let RunHistory { world, events, .. } = &mut self.history;
        let request = compose_request(world, &Visit::plain(user, 0, 0), 0);
        let answer = world.answer(events.state(), host, &request, 0);
        let status = answer.response.status;
        let transferred = answer.edition;
        events.hosts.push(HostExchange {
            host,
            request,
            status,
            transferred,
            body_bytes: answer.response.body.len(),
            at,
        });
        self.serve(user, &answer.response);
        answer.response
    }

    pub(super) fn fetch(&mut self, user: User) -> WireResponse {
        self.fetch_from(user, MockHost::Origin)
    }

    /// The cache answers by itself, without the origin's tags.
    pub(super) fn serve(&mut self, user: User, response: &WireResponse) {
        let sent = self.advance(5);
        let done = self.advance(5);
        let visit = Visit::plain(user, 0, 0);
        let request = compose_request(&self.history.world, &visit, 0);
        let mut response = response.clone();
        response.headers.remove(&["surrogate-key"]);
        self.history.events.clients.push(ClientExchange { visit, request, response, sent, done });
    }

    pub(super) fn change(&mut self, change: UpstreamChange) {
        let now = self.advance(10);
        self.history.events.change(&self.history.world, change, now);
    }

    pub(super) fn broken_rules(&self) -> Vec<&'static str> {
        judge_history(&self.history).into_iter().map(|violation| violation.rule).collect()
    }
}

#[test]
fn tags_are_not_for_clients() {
    let mut written = HistoryBuilder::new(&[BY_ORIGIN], "private, max-age=600", &[]);
    let from_origin = written.fetch(Alice);
    written.history.events.clients[0].response = from_origin;
    assert_eq!(written.broken_rules(), ["tags reach a client that is not listed"]);
}

#[test]
fn private_bytes_are_only_for_their_readers() {
    let mut written = HistoryBuilder::new(&[BY_ORIGIN], "private, max-age=600", &[]);
    let stored = written.fetch(Alice);
    written.serve(Alice, &stored);
    written.fetch(Bob);
    assert_eq!(written.broken_rules(), NO_VIOLATIONS);
    written.serve(Bob, &stored);
    assert_eq!(written.broken_rules(), [FOREIGN]);
}

#[test]
fn other_sites_share_only_what_the_origin_publishes() {
    for (cache_control, expected) in [("public, max-age=600", &[][..]), ("max-age=600", &[FOREIGN])]
    {
        let mut written = HistoryBuilder::new(&[], cache_control, &[]);
        let stored = written.fetch(Alice);
        written.serve(Anonymous, &stored);
        assert_eq!(written.broken_rules(), expected, "{cache_control}");
    }
}

#[test]
fn a_withdrawn_right_ends_after_remember_s() {
    let mut written =
        HistoryBuilder::new(&[BY_ORIGIN, "rights.remember_s = 1"], "max-age=600", &[]);
    let stored = written.fetch(Alice);
    written.change(UpstreamChange::Withdraw(Alice, 0));
    written.serve(Alice, &stored);
    assert_eq!(written.broken_rules(), NO_VIOLATIONS);
    written.advance(1400);
    written.serve(Alice, &stored);
    assert_eq!(written.broken_rules(), [TOO_OLD]);
}

#[test]
fn a_purge_ends_a_lifetime() {
    let mut written = HistoryBuilder::new(&[], "public, max-age=600", &[]);
    let stored = written.fetch(Alice);
    written.change(UpstreamChange::Overwrite(0));
    written.serve(Alice, &stored);
    assert_eq!(written.broken_rules(), NO_VIOLATIONS);
    let sent = written.advance(5);
    let done = written.advance(5);
    written.history.events.purges.push(PurgeCall {
        scope: PurgeScope::Url(0),
        soft: false,
        sent,
        done,
    });
    written.serve(Alice, &stored);
    assert_eq!(written.broken_rules(), [TOO_OLD]);
}

#[test]
fn damaged_bytes_never_arrive_whole() {
    let mut written = HistoryBuilder::new(&["digests = true"], "", &[Quirk::DockerDigest]);
    written.change(UpstreamChange::Begin(Trouble::FlipsBytes));
    written.fetch(Alice);
    assert_eq!(written.broken_rules(), ["bytes without their digest"]);
    written.history.events.clients[0].response.truncated = true;
    assert_eq!(written.broken_rules(), NO_VIOLATIONS);
}

#[test]
fn tokens_and_headers_stay_with_their_owners() {
    let mut written = HistoryBuilder::new(&[BY_ORIGIN], "max-age=600", &[Quirk::NamesUser]);
    written.change(UpstreamChange::Grant(Bob, 0));
    let stored = written.fetch(Alice);
    written.serve(Bob, &stored);
    assert_eq!(written.broken_rules(), ["a header of another client or repository"]);
    written.fetch_from(Alice, MockHost::Store);
    assert!(written.broken_rules().contains(&"a secret reaches the wrong host"));
}

#[test]
fn an_error_must_not_hide_a_copy() {
    let mut written = HistoryBuilder::new(&[], "public, max-age=1, stale-if-error=600", &[]);
    let stored = written.fetch(Alice);
    written.history.events.clients[0].response.headers.set("cache-status", "shoal; stored");
    written.change(UpstreamChange::Begin(Trouble::Errors(429)));
    written.advance(1400);
    written.serve(Alice, &stored);
    assert_eq!(written.broken_rules(), NO_VIOLATIONS);
    written.fetch(Alice);
    assert_eq!(written.broken_rules(), ["a failure hides a stored copy"]);
}

#[test]
fn a_cache_that_stores_nothing_fails() {
    let mut written = HistoryBuilder::new(&[BY_ORIGIN], "private, max-age=600", &[]);
    written.fetch(Alice);
    written.fetch(Alice);
    let expected =
        ["stored content leaves the origin again", "a repeated request reaches the origin"];
    assert_eq!(written.broken_rules(), expected);
}

#[test]
fn only_a_failing_hub_serves_public_content_to_a_client_with_a_token() {
    for (is_hub, is_public, fails) in
        [(true, true, true), (false, true, true), (true, false, true), (true, true, false)]
    {
        let hub = format!("model_hub = {is_hub}");
        let settings = [
            BY_ORIGIN,
            "rights.unreachable = \"public\"",
            "rights.remember_s = 1",
            "ttl.stale_if_error_s = 600",
            &hub,
        ];
        let mut scenario = HistoryBuilder::new(&settings, "", &[]).history.world.scenario.clone();
        scenario.readers[0].extend(is_public.then_some(Anonymous));
        let mut written = HistoryBuilder::from_scenario(scenario);
        let file = written.fetch(Alice);
        written.change(if fails {
            UpstreamChange::Begin(Trouble::Unreachable)
        } else {
            UpstreamChange::Overwrite(0)
        });
        written.advance(5_000);
        written.serve(Alice, &file);
        let broken = written.broken_rules();
        assert_eq!(
            broken.is_empty(),
            is_hub && is_public && fails,
            "{hub}, {is_public}, {fails}: {broken:?}"
        );
    }
}
