//! The timed log of one run. It is the oracle's only input.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use serde_json::Value;

use crate::content::Edition;
use crate::scenario::{MockHost, PurgeScope, StreamKind, UpstreamChange, User, Visit};
use crate::wire::{CONDITIONS, WireRequest, WireResponse};
use crate::world::{UpstreamState, World};

/// A request to a node, and its response. Times are relative to the start of the run.
#[derive(Clone, Debug)]
pub(crate) struct ClientExchange {
    pub(crate) visit: Visit,
    pub(crate) request: WireRequest,
    pub(crate) response: WireResponse,
    pub(crate) sent: Duration,
    pub(crate) done: Duration,
}

/// A request that a mock host received.
#[derive(Clone, Debug)]
pub(crate) struct HostExchange {
    pub(crate) host: MockHost,
    pub(crate) request: WireRequest,
    pub(crate) status: u16,
    /// The content that the host sent, unless the body had at most one byte.
    pub(crate) transferred: Option<Edition>,
    pub(crate) body_bytes: usize,
    pub(crate) at: Duration,
}

#[derive(Clone, Debug)]
pub(crate) struct PurgeCall {
    pub(crate) scope: PurgeScope,
    pub(crate) soft: bool,
    pub(crate) sent: Duration,
    pub(crate) done: Duration,
}

/// A stream that was open at least from `since` to `until`.
#[derive(Clone, Debug)]
pub(crate) struct OpenStream {
    pub(crate) kind: StreamKind,
    pub(crate) since: Duration,
    pub(crate) until: Duration,
}

/// A period in which the upstream did not change. It lasts until the next period begins.
#[derive(Clone, Debug)]
pub(crate) struct Period {
    pub(crate) since: Duration,
    pub(crate) cause: Option<UpstreamChange>,
    pub(crate) state: UpstreamState,
}

/// A pin that has become ready.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ReadyPin {
    pub(crate) resource: usize,
    pub(crate) at: Duration,
    /// Its status tells the administrator that it will not serve guests.
    pub(crate) is_reported_private: bool,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct RunEvents {
    pub(crate) periods: Vec<Period>,
    pub(crate) clients: Vec<ClientExchange>,
    pub(crate) hosts: Vec<HostExchange>,
    pub(crate) purges: Vec<PurgeCall>,
    pub(crate) streams: Vec<OpenStream>,
    /// The pins that `Step::Pin` has made.
    pub(crate) pinned: Vec<ReadyPin>,
    /// The requests that the broken origin received.
    pub(crate) broken_origin_requests: Vec<HostExchange>,
    /// Requests that a site with `signed_urls` must refuse.
    pub(crate) forged: Vec<ClientExchange>,
    /// Requests that `client_limits` refused.
    pub(crate) limited: Vec<ClientExchange>,
}

impl RunEvents {
    pub(crate) fn begin(world: &World) -> Self {
        let state = UpstreamState::initial(&world.scenario);
        let first = Period { since: Duration::ZERO, cause: None, state };
        Self { periods: vec![first], ..Self::default() }
    }

    pub(crate) fn state(&self) -> &UpstreamState {
        &self.periods.last().unwrap().state
    }

    pub(crate) fn change(&mut self, world: &World, change: UpstreamChange, since: Duration) {
        let state = self.state().changed(&world.scenario, change);
        self.periods.push(Period { since, cause: Some(change), state });
    }
}

pub(crate) struct RunHistory {
    pub(crate) world: Arc<World>,
    /// The site's keys as the cluster reports them, with the preset filled in.
    pub(crate) site: Value,
    pub(crate) events: RunEvents,
}

fn describe_request(request: &WireRequest) -> String {
    let target = request.target_without(|name| name.starts_with("X-Amz-"));
    let mut text = format!("{} {target}", request.method);
    for name in CONDITIONS.iter().chain(&["range"]) {
        if let Some(value) = request.headers.get(name) {
            text.push_str(&format!(" [{name}: {value}]"));
        }
    }
    text
}

impl fmt::Display for ClientExchange {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let visit = &self.visit;
        let response = &self.response;
        let protocol = if visit.http2 { " by HTTP/2" } else { "" };
        write!(out, "{} at node-{}{protocol}: ", visit.user.name(), visit.node)?;
        write!(out, "{}", describe_request(&self.request))?;
        if !visit.extras.is_empty() {
            write!(out, " {:?}", visit.extras)?;
        }
        let start = response.body.iter().take(60).take_while(|byte| (b' '..=b'~').contains(byte));
        let start: String = start.map(|byte| char::from(*byte)).collect();
        let truncated = if response.truncated { ", cut" } else { "" };
        write!(
            out,
            " -> {} {start:?} ({} bytes{truncated})",
            response.status,
            response.body.len()
        )?;
        let shown = ["location", "content-range", "cache-status"];
        let mut values = shown.iter().filter_map(|name| response.headers.get(name));
        values.try_for_each(|value| write!(out, " {value}"))
    }
}

impl fmt::Display for RunHistory {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut lines = Vec::new();
        for period in &self.events.periods {
            lines.extend(period.cause.map(|cause| (period.since, format!("upstream: {cause:?}"))));
        }
        for purge in &self.events.purges {
            let soft = if purge.soft { "soft " } else { "" };
            lines.push((purge.sent, format!("{soft}purge: {:?}", purge.scope)));
        }
        lines.extend(self.events.clients.iter().map(|client| (client.sent, client.to_string())));
        let refused = self.events.forged.iter().chain(&self.events.limited);
        lines.extend(refused.map(|client| (client.sent, client.to_string())));
        for stream in &self.events.streams {
            lines.push((stream.since, format!("stream begins: {:?}", stream.kind)));
            lines.push((stream.until, format!("stream ends: {:?}", stream.kind)));
        }
        for seen in self.events.hosts.iter().chain(&self.events.broken_origin_requests) {
            let user = Some(self.world.identify(seen.host, &seen.request));
            let user = user.filter(|user| *user != User::Anonymous);
            let user = user.map(|user| format!(" as {}", user.name())).unwrap_or_default();
            let host = seen.host.name();
            let request = describe_request(&seen.request);
            lines.push((seen.at, format!("    {host}{user}: {request} -> {}", seen.status)));
        }
        lines.sort_by_key(|(at, _)| *at);
        write!(out, "{}", self.world.scenario)?;
        let first = lines.first().map_or(Duration::ZERO, |(at, _)| *at);
        lines.iter().try_for_each(|(at, line)| {
            writeln!(out, "  {:5} ms  {}", (*at - first).as_millis(), shorten_digests(line))
        })
    }
}

/// Keeps the first eight digits of long hexadecimal numbers.
pub(crate) fn shorten_digests(line: &str) -> String {
    let words = line.split_inclusive(|c: char| !c.is_ascii_hexdigit());
    let shorten = |word: &str| match word.bytes().take_while(u8::is_ascii_hexdigit).count() {
        digits @ 40.. => format!("{}..{}", &word[..8], &word[digits..]),
        _ => word.to_owned(),
    };
    words.map(shorten).collect()
}
