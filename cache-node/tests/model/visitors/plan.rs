//! A scenario with ordinary visitors, as data.

use super::terms::{PageTerms, SiteTerms};

/// The header lines with which a user logs in. `{user}` is the user's number.
pub(super) const LOGINS: [&str; 3] =
    [SESSION_COOKIE, "authorization: Bearer login-{user}", "x-api-key: login-{user}"];
pub(super) const SESSION_COOKIE: &str = "cookie: session=login-{user}";
/// The cookie that belongs to the token of an earlier form.
pub(super) const FORM_COOKIE: &str = "cookie: csrftoken=old";
/// What a browser adds to the requests of scripts.
pub(super) const SCRIPT_HEADER: &str = "sec-fetch-dest: empty";
/// The parameter that every site leaves out of its cache key.
pub(super) const CAMPAIGN: &str = "utm_source";

/// What CDNs, ingresses, tracers and analytics scripts add. `{serial}` differs in each request.
pub(super) const COMMON_ADDITIONS: [&[&str]; 8] = [
    &["cf-connecting-ip: 203.0.113.{serial}", "cf-ray: {serial}-FRA", "cdn-loop: cloudflare"],
    &["fastly-client-ip: 203.0.113.{serial}", "fastly-ff: a{serial}", "x-timer: S{serial}"],
    &["cloudfront-forwarded-proto: https", "x-amz-cf-id: id{serial}"],
    &["x-envoy-external-address: 203.0.113.{serial}", "x-envoy-attempt-count: 1"],
    &["x-original-forwarded-for: 203.0.113.{serial}"],
    &["baggage: sentry-trace_id={serial}", "sentry-trace: {serial}"],
    &["cookie: _ga=GA1.1.{serial}", "cookie: _fbp=fb.1.{serial}"],
    &["cookie: OptanonConsent=groups{serial}"],
];
/// Additions that change no page either, but that no list can know.
pub(super) const UNLISTED_ADDITIONS: [&str; 3] =
    ["x-shop-gateway: hop{serial}", "x-shop-gateway: east", "cookie: banner=seen{serial}"];

/// One request of a visitor.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Click {
    pub(super) node: usize,
    pub(super) method: &'static str,
    pub(super) http2: bool,
    /// Selects the client's address, and the value of a login.
    pub(super) user: u8,
    pub(super) has_campaign: bool,
    /// `{etag}` is the last entity-tag that a client has received.
    pub(super) lines: Vec<&'static str>,
}

impl Click {
    pub(super) fn with(mut self, line: &'static str) -> Self {
        self.lines.push(line);
        self
    }
}

#[derive(Clone, Debug)]
pub(super) enum StoryStep {
    Click(Click),
    /// Concurrent requests, which the origin answers with a delay.
    Crowd(Vec<Click>),
    /// The origin holds back its response to `slow` until `quick` has ended.
    Overtake {
        slow: Click,
        quick: Click,
    },
    Change(PageTerms),
    Purge {
        is_soft: bool,
    },
    /// A little more than a second passes.
    Wait,
}

/// What happens at one URL.
#[derive(Clone, Debug)]
pub(super) struct PageStory {
    /// The URL's last segment and query.
    pub(super) name: &'static str,
    pub(super) page: PageTerms,
    pub(super) steps: Vec<StoryStep>,
}

#[derive(Clone, Debug)]
pub(crate) struct VisitorPlan {
    pub(super) site: SiteTerms,
    pub(super) stories: Vec<PageStory>,
}

impl VisitorPlan {
    /// Each story alone, or the only story without one of its steps.
    pub(super) fn list_smaller(&self) -> Vec<Self> {
        let keep_only = |story| Self { site: self.site, stories: vec![story] };
        let [story] = &self.stories[..] else {
            return self.stories.iter().cloned().map(keep_only).collect();
        };
        let remove_step = |at| {
            let mut shorter = story.clone();
            shorter.steps.remove(at);
            keep_only(shorter)
        };
        (0..story.steps.len()).rev().map(remove_step).collect()
    }
}
