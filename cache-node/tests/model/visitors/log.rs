//! The timed log of a story, and the facts that all rules derive from it.

use std::fmt;
use std::io::Write;
use std::net::Ipv4Addr;
use std::time::Duration;

use flate2::Compression;
use flate2::write::GzEncoder;

use super::plan::{CAMPAIGN, Click, VisitorPlan};
use super::terms::{OriginGzip, PageTerms, ReuseTerms, SiteTerms};
use crate::oracle::RuleViolation;
use crate::wire::{WireRequest, WireResponse};

/// How much a node's measurement of a period may differ from the test's.
const CLOCK_TOLERANCE: Duration = Duration::from_millis(50);
/// How long a busy node may take to store and publish a response. If it is not fresh, other requests
/// meanwhile validate it only for themselves.
pub(super) const PUBLICATION_DELAY: Duration = Duration::from_secs(1);

pub(super) fn write_serial(request: &mut WireRequest, serial: usize) {
    request.headers.set("user-agent", format!("visitor/{serial}"));
}

/// The serial number of the client's request that this request is made from; 0 if there is none.
pub(super) fn read_serial(request: &WireRequest) -> usize {
    let agent = request.headers.get("user-agent");
    agent.and_then(|agent| agent.strip_prefix("visitor/")?.parse().ok()).unwrap_or(0)
}

pub(super) fn has_login(request: &WireRequest) -> bool {
    request.headers.0.iter().any(|(_, value)| value.contains("login-"))
}

pub(super) fn has_session(request: &WireRequest) -> bool {
    request.headers.get("cookie").is_some_and(|cookies| cookies.contains("session="))
}

/// Whether the request has a header or cookie that a cache cannot tell from a login.
pub(super) fn may_have_login(request: &WireRequest) -> bool {
    let cookies = request.headers.get("cookie").unwrap_or_default();
    has_login(request)
        || ["banner=", "lang="].iter().any(|name| cookies.contains(name))
        || ["x-shop-gateway", "x-tenant", "x-team"].iter().any(|name| request.headers.has(name))
}

pub(super) fn accepts_gzip(request: &WireRequest) -> bool {
    request.headers.get("accept-encoding").is_some_and(|it| it.split(", ").any(|it| it == "gzip"))
}

pub(super) fn compress(body: &[u8]) -> Vec<u8> {
    let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
    encoder.write_all(body).unwrap();
    encoder.finish().unwrap()
}

/// A client's request, and its response. Times are relative to the start of the story.
pub(super) struct VisitorCall {
    pub(super) click: Click,
    pub(super) from: Ipv4Addr,
    pub(super) request: WireRequest,
    pub(super) response: WireResponse,
    pub(super) sent: Duration,
    pub(super) done: Duration,
}

/// A request that the origin received.
#[derive(Clone)]
pub(super) struct OriginFetch {
    pub(super) request: WireRequest,
    /// The terms of this response.
    pub(super) page: PageTerms,
    /// The response before conditions and ranges are applied.
    pub(super) whole: WireResponse,
    pub(super) at: Duration,
}

impl OriginFetch {
    /// This response under the conditions and the range of a request. Like nginx, the origin ignores
    /// a range if it compresses while it sends.
    pub(super) fn answer(&self, request: &WireRequest) -> WireResponse {
        let response = self.whole.clone().apply_conditions(&request.headers);
        let mut response =
            if self.has_ranges() { response.apply_range(&request.headers) } else { response };
        let compresses_range = self.page.gzip == OriginGzip::EachRange && accepts_gzip(request);
        if compresses_range && response.status == 206 {
            response.body = compress(&response.body).into();
            response.headers.set("content-encoding", "gzip");
        }
        response
    }

    pub(super) fn has_ranges(&self) -> bool {
        let headers = &self.whole.headers;
        !headers.has("content-encoding") || headers.has("accept-ranges")
    }

    pub(super) fn is_caused_by(&self, call: &VisitorCall) -> bool {
        read_serial(&self.request) == read_serial(&call.request)
    }

    pub(super) fn is_source_of(&self, call: &VisitorCall) -> bool {
        self.whole.headers.get("date") == call.response.headers.get("date")
    }
}

/// A purge of the story's URL. No request runs at the same time.
pub(super) struct StoryPurge {
    pub(super) sent: Duration,
    pub(super) is_soft: bool,
}

/// Whether one request ended while the origin held back the response to another, by serial numbers.
#[derive(Debug)]
pub(super) struct Overtaking {
    pub(super) slow: usize,
    pub(super) quick: usize,
    pub(super) has_overtaken: bool,
}

/// The least and the greatest age that a response can have had during a client's request.
#[derive(Clone, Copy, Debug)]
pub(super) struct AgeBounds {
    pub(super) least: Duration,
    pub(super) most: Duration,
}

#[derive(Default)]
pub(super) struct StoryLog {
    pub(super) site: SiteTerms,
    /// In the order in which they ended.
    pub(super) calls: Vec<VisitorCall>,
    pub(super) fetches: Vec<OriginFetch>,
    /// When the page's terms changed.
    pub(super) changes: Vec<Duration>,
    pub(super) purges: Vec<StoryPurge>,
    pub(super) overtakings: Vec<Overtaking>,
}

impl StoryLog {
    pub(super) fn find_call(&self, serial: usize) -> Option<&VisitorCall> {
        self.calls.iter().find(|call| read_serial(&call.request) == serial)
    }

    /// The client's request that made a node send this one.
    pub(super) fn find_cause(&self, fetch: &OriginFetch) -> Option<&VisitorCall> {
        self.find_call(read_serial(&fetch.request))
    }

    /// The origin's response that a client got.
    pub(super) fn find_source(&self, call: &VisitorCall) -> Option<&OriginFetch> {
        self.fetches.iter().find(|fetch| fetch.is_source_of(call))
    }

    /// The client's request without the cookies that the site removes.
    pub(super) fn apply_site(&self, call: &VisitorCall) -> WireRequest {
        let mut request = call.request.clone();
        if self.site.removes_cookies {
            request.headers.remove(&["cookie"]);
            let cookies = call.request.headers.get("cookie").unwrap_or_default().split("; ");
            for kept in cookies.filter(|pair| pair.starts_with("lang=")) {
                request.headers.append("cookie", kept);
            }
        }
        request
    }

    /// Whether the origin got this client's own URL, cookies, login and further headers.
    pub(super) fn is_as_sent(&self, fetch: &OriginFetch, call: &VisitorCall) -> bool {
        let sent = self.apply_site(call);
        let is_equal = |name: &&str| fetch.request.headers.get(name) == sent.headers.get(name);
        fetch.is_caused_by(call)
            && fetch.request.target == sent.target
            && ["authorization", "cookie", "x-api-key", "x-shop-gateway"].iter().all(is_equal)
    }

    pub(super) fn is_same_variant(&self, fetch: &OriginFetch, call: &VisitorCall) -> bool {
        let sent = self.apply_site(call);
        fetch.page.select_variant(&fetch.request) == fetch.page.select_variant(&sent)
    }

    /// The terms on which other clients may get a response; `None` if they must not.
    pub(super) fn find_shared_terms(&self, fetch: &OriginFetch) -> Option<ReuseTerms> {
        let OriginFetch { request, page, .. } = fetch;
        // Users must see their own changes, unless the page or the site's owner states a lifetime for it.
        let may_lag = page.lifetime_s.or(self.site.forced_s).is_some() || !has_session(request);
        let is_login_in_variant = may_lag
            && !request.headers.has("authorization")
            && page.select_variant(request).contains("login-");
        let is_shared = request.parameter(CAMPAIGN).is_none()
            && (!has_login(request) || is_login_in_variant || page.addresses_everybody(request));
        // A 304 confirms a page that all have shared. Its cookie is checked separately.
        let starts_session = page.starts_session && fetch.answer(request).status != 304;
        let page = PageTerms { starts_session, ..*page };
        if is_shared { page.find_reuse_terms(self.site) } else { None }
    }

    /// Whether a page with these terms is only for guests, and the client has a session.
    pub(super) fn needs_own_page(&self, call: &VisitorCall, terms: ReuseTerms) -> bool {
        terms.is_by_site && self.site.forced_s.is_none() && has_session(&self.apply_site(call))
    }

    /// When a node had certainly received a response, because a client had.
    pub(super) fn find_receipt(&self, fetch: &OriginFetch) -> Duration {
        let first = self.calls.iter().find(|call| fetch.is_source_of(call));
        first.map_or(Duration::MAX, |call| call.done)
    }

    /// Whether the request may have met a response that was neither fresh nor published yet.
    pub(super) fn may_meet_stale_fill(&self, call: &VisitorCall) -> bool {
        let mut earlier =
            self.fetches.iter().filter(|it| it.at < call.done && !it.is_caused_by(call));
        earlier.any(|fetch| {
            let is_stale = |terms: ReuseTerms| self.bound_age(fetch, call).most >= terms.lifetime;
            !fetch.page.is_failure()
                && self.find_shared_terms(fetch).is_some_and(is_stale)
                && call.sent < self.find_receipt(fetch).saturating_add(PUBLICATION_DELAY)
        })
    }

    /// Whether the origin has failed since the page's last change, by the end of this request.
    pub(super) fn is_in_outage(&self, call: &VisitorCall) -> bool {
        let change = self.changes.iter().rfind(|at| **at < call.sent);
        let period = change.copied().unwrap_or_default()..call.done;
        self.fetches.iter().any(|it| it.page.is_failure() && period.contains(&it.at))
    }

    /// An age counts from the node's request (RFC 9111, 4.2.3). With a site's lifetime, it counts
    /// from the node's receipt of the response.
    pub(super) fn bound_age(&self, fetch: &OriginFetch, call: &VisitorCall) -> AgeBounds {
        let page = PageTerms { starts_session: false, ..fetch.page };
        let is_by_site = page.find_reuse_terms(self.site).is_some_and(|it| it.is_by_site);
        let (initial_s, earliest, latest) = if is_by_site {
            (0, fetch.at, self.find_receipt(fetch))
        } else {
            let cause = self.find_cause(fetch);
            (fetch.page.age_s.unwrap_or(0), cause.map_or(Duration::ZERO, |it| it.sent), fetch.at)
        };
        let initial = Duration::from_secs(initial_s);
        AgeBounds {
            least: initial + call.sent.saturating_sub(latest).saturating_sub(CLOCK_TOLERANCE),
            most: initial + call.done.saturating_sub(earliest) + CLOCK_TOLERANCE,
        }
    }
}

/// A rule, and the cases that it applies to. A long run fails if a rule never applies.
#[derive(Clone, Copy)]
pub(super) struct StoryRule {
    cases: &'static str,
    violation: &'static str,
    needs_repeat: bool,
}

impl StoryRule {
    pub(super) const fn certain(cases: &'static str, violation: &'static str) -> Self {
        Self { cases, violation, needs_repeat: false }
    }

    /// A rule that a timeout between the members of an overloaded machine can break.
    pub(super) const fn unless_overloaded(cases: &'static str, violation: &'static str) -> Self {
        Self { cases, violation, needs_repeat: true }
    }
}

#[derive(Default)]
pub(super) struct RuleChecks {
    pub(super) violations: Vec<RuleViolation>,
    pub(super) cases: Vec<(&'static str, usize)>,
}

impl RuleChecks {
    /// Records whether a rule holds for a request; `None` if it does not apply.
    pub(super) fn require(&mut self, rule: StoryRule, call: &VisitorCall, holds: Option<bool>) {
        let StoryRule { cases, violation, needs_repeat } = rule;
        self.cases.push((cases, usize::from(holds.is_some())));
        if holds == Some(false) {
            let detail = call.to_string();
            self.violations.push(RuleViolation { rule: violation, detail, needs_repeat });
        }
    }
}

pub(crate) struct VisitorHistory {
    pub(super) plan: VisitorPlan,
    /// One per story.
    pub(super) logs: Vec<StoryLog>,
}

fn describe_exchange(request: &WireRequest, response: &WireResponse) -> String {
    const HIDDEN: [&str; 7] = [
        "cdn-loop",
        "content-length",
        "content-type",
        "host",
        "surrogate-capability",
        "user-agent",
        "x-request-id",
    ];
    let [sent, received] = [&request.headers, &response.headers].map(|headers| {
        let shown = headers.0.iter().filter(|(name, _)| !HIDDEN.contains(&name.as_str()));
        shown.map(|(name, value)| format!(" [{name}: {value}]")).collect::<String>()
    });
    let WireRequest { method, target, .. } = request;
    format!("#{} {method} {target}{sent} -> {}{received}", read_serial(request), response.status)
}

impl fmt::Display for VisitorCall {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let protocol = if self.click.http2 { " by HTTP/2" } else { "" };
        let exchange = describe_exchange(&self.request, &self.response);
        let took_ms = (self.done - self.sent).as_millis();
        write!(out, "node-{}{protocol}: {exchange} in {took_ms} ms", self.click.node)
    }
}

impl fmt::Display for StoryLog {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut lines: Vec<_> = self.calls.iter().map(|it| (it.sent, it.to_string())).collect();
        for fetch in &self.fetches {
            let exchange = describe_exchange(&fetch.request, &fetch.answer(&fetch.request));
            lines.push((fetch.at, format!("    origin: {exchange}")));
        }
        lines.extend(self.changes.iter().map(|at| (*at, "the page changes".to_owned())));
        for purge in &self.purges {
            lines.push((purge.sent, if purge.is_soft { "soft purge" } else { "purge" }.to_owned()));
        }
        lines.sort();
        lines.iter().try_for_each(|(at, line)| writeln!(out, "  {:5} ms  {line}", at.as_millis()))
    }
}

impl fmt::Display for VisitorHistory {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(out, "  site: {}", self.plan.site.to_site())?;
        self.logs.iter().try_for_each(|log| writeln!(out, "{log}"))
    }
}
