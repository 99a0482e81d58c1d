//! PURE. The traffic and the origin's state per site: what each node reports, and the sums that
//! `shoal status`, `top`, `ls`, the log and the status page show. This is a public format.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::site_findings::{NodeFinding, SiteFinding, combine_findings};

/// The state of a site's origins. The cluster's state is the worst that a node reports.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema,
)]
#[serde(rename_all = "lowercase")]
pub enum OriginCondition {
    /// No request to them has begun or ended in the last minute.
    #[default]
    Idle,
    /// Requests were sent to them in the last minute, and none has a result.
    Waiting,
    /// They respond.
    Ok,
    /// Recent requests got no response, 429, or a status of 500 or more.
    Failing,
}

impl OriginCondition {
    /// The state as one word, as in JSON.
    pub fn name(self) -> &'static str {
        match self {
            Self::Idle => "idle",
            Self::Waiting => "waiting",
            Self::Ok => "ok",
            Self::Failing => "failing",
        }
    }
}

/// Traffic within some period. Health checks of load balancers are not counted.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct TrafficCounts {
    /// Answered requests of clients.
    pub requests: u64,
    /// Responses to clients with a status of 500 or more.
    pub server_errors: u64,
    /// 4xx responses that Shoal generated itself, such as 403 and 429.
    #[serde(default)]
    pub refusals: u64,
    /// Redirects that Shoal generated itself, and stored ones that loop.
    #[serde(default)]
    pub own_redirects: u64,
    /// Stale responses sent to clients.
    pub stale_responses: u64,
    /// Body bytes sent to clients, without Shoal's own error pages.
    pub content_bytes: u64,
    /// Requests sent to origins, revalidations included.
    pub origin_requests: u64,
    /// Requests to origins that failed, or got 429 or a status of 500 or more.
    pub origin_errors: u64,
    /// Responses from origins with any other status.
    pub origin_successes: u64,
    /// Body bytes received from origins.
    pub origin_bytes: u64,
}

impl TrafficCounts {
    /// The sum of both.
    #[must_use]
    pub fn plus(self, other: Self) -> Self {
        self.combine(other, u64::saturating_add)
    }

    /// What was counted after `earlier`.
    #[must_use]
    pub fn since(self, earlier: Self) -> Self {
        self.combine(earlier, u64::saturating_sub)
    }

    fn combine(self, other: Self, apply: fn(u64, u64) -> u64) -> Self {
        Self {
            requests: apply(self.requests, other.requests),
            server_errors: apply(self.server_errors, other.server_errors),
            refusals: apply(self.refusals, other.refusals),
            own_redirects: apply(self.own_redirects, other.own_redirects),
            stale_responses: apply(self.stale_responses, other.stale_responses),
            content_bytes: apply(self.content_bytes, other.content_bytes),
            origin_requests: apply(self.origin_requests, other.origin_requests),
            origin_errors: apply(self.origin_errors, other.origin_errors),
            origin_successes: apply(self.origin_successes, other.origin_successes),
            origin_bytes: apply(self.origin_bytes, other.origin_bytes),
        }
    }

    /// Requests that were not offloaded. 5xx responses count too: one failed origin request can fail
    /// many clients, and a limit rejects clients without any origin request.
    fn not_offloaded(self) -> u64 {
        let served_or_failed = self.origin_successes.saturating_add(self.server_errors);
        let turned_away = self.refusals.saturating_add(self.own_redirects);
        self.origin_requests.max(served_or_failed).saturating_add(turned_away).min(self.requests)
    }

    /// Requests to origins that have ended, with or without an error.
    pub fn origin_results(self) -> u64 {
        self.origin_errors + self.origin_successes
    }
}

/// Traffic within some period, with its offload.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, JsonSchema)]
pub struct TrafficSummary {
    /// The counts.
    #[serde(flatten)]
    pub counts: TrafficCounts,
    /// Percentage of the requests that were served without a request to an origin; null without
    /// requests. Validations, refusals, `own_redirects` and 5xx responses are no offload.
    pub request_offload_percent: Option<f64>,
    /// Percentage of `content_bytes` that origins did not have to send; null without such bytes.
    pub byte_offload_percent: Option<f64>,
}

impl TrafficSummary {
    /// Sums sites. One site's retries do not cancel the request offload of the others.
    pub(super) fn from_sites(sites: impl Iterator<Item = TrafficCounts>) -> Self {
        let mut all = TrafficCounts::default();
        let mut not_offloaded = 0_u64;
        for site in sites {
            all = all.plus(site);
            not_offloaded = not_offloaded.saturating_add(site.not_offloaded());
        }
        let request_offload_percent = offload_percent(all.requests, not_offloaded);
        Self { request_offload_percent, ..Self::from(all) }
    }
}

impl From<TrafficCounts> for TrafficSummary {
    fn from(counts: TrafficCounts) -> Self {
        Self {
            counts,
            request_offload_percent: offload_percent(counts.requests, counts.not_offloaded()),
            byte_offload_percent: offload_percent(counts.content_bytes, counts.origin_bytes),
        }
    }
}

/// The figures of one site, on one node or on several.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct SiteFigures {
    /// The state of its origins.
    pub origin_state: OriginCondition,
    /// Since the node started.
    pub total: TrafficCounts,
    /// In the last minute.
    pub last_minute: TrafficCounts,
    /// Responses that were not cached since the node started, by reason.
    pub uncached: BTreeMap<String, u64>,
    /// The headers, cookies and parameters that most often cost a hit, by reason and then by a
    /// name such as `cookie _ga`. The counts are lower bounds.
    pub costly_names: BTreeMap<String, BTreeMap<String, u64>>,
    /// One node's verdict; `None` in sums, and from earlier releases.
    pub findings: Option<Vec<NodeFinding>>,
}

impl SiteFigures {
    /// Adds the figures of another node, or of another of the site's `registries`.
    pub fn absorb(&mut self, other: &Self) {
        self.origin_state = self.origin_state.max(other.origin_state);
        self.total = self.total.plus(other.total);
        self.last_minute = self.last_minute.plus(other.last_minute);
        for (reason, names) in &other.costly_names {
            let sums = self.costly_names.entry(reason.clone()).or_default();
            for (name, count) in names {
                *sums.entry(name.clone()).or_default() += count;
            }
        }
        for (reason, count) in &other.uncached {
            *self.uncached.entry(reason.clone()).or_default() += count;
        }
    }
}

/// One site, summed over the nodes that answered and report their sites.
#[derive(Clone, Debug, PartialEq, Serialize, JsonSchema)]
pub struct SiteSummary {
    /// The site's name as in metrics, where each of its `registries` has its own.
    pub name: String,
    /// The state of its origins.
    pub origin_state: OriginCondition,
    /// The message of its first finding; null without one.
    pub problem: Option<String>,
    /// What is wrong, why, and what helps; the most urgent first.
    pub findings: Vec<SiteFinding>,
    /// Since each node started.
    pub total: TrafficSummary,
    /// In the last minute.
    pub last_minute: TrafficSummary,
    /// Responses that were not cached since each node started, by reason.
    pub uncached: BTreeMap<String, u64>,
    /// The headers, cookies and parameters that most often cost a hit, by reason and then by a
    /// name such as `cookie _ga`. The counts are lower bounds.
    pub costly_names: BTreeMap<String, BTreeMap<String, u64>>,
}

/// Sums the figures of the named nodes by site. Order: most urgent finding, waiting, most requested.
pub(super) fn summarize_sites<'a>(
    reported: impl Iterator<Item = (&'a str, &'a BTreeMap<String, SiteFigures>)>,
) -> Vec<SiteSummary> {
    let mut by_site: BTreeMap<&str, Vec<(&str, &SiteFigures)>> = BTreeMap::new();
    for (node, sites) in reported {
        for (name, figures) in sites {
            by_site.entry(name.as_str()).or_default().push((node, figures));
        }
    }
    let sites = by_site.into_iter().map(|(name, mut nodes)| {
        nodes.sort_by_key(|(node, _)| *node);
        let mut sum = SiteFigures::default();
        nodes.iter().for_each(|(_, figures)| sum.absorb(figures));
        let findings = combine_findings(name, &nodes);
        SiteSummary {
            name: name.to_owned(),
            origin_state: sum.origin_state,
            problem: findings.first().map(|it| it.finding.message.clone()),
            findings,
            total: sum.total.into(),
            last_minute: sum.last_minute.into(),
            uncached: sum.uncached,
            costly_names: sum.costly_names,
        }
    });
    let mut sites: Vec<_> = sites.collect();
    sites.sort_by_key(|it| {
        let is_waiting = it.origin_state == OriginCondition::Waiting;
        let level = it.findings.first().map(|first| first.finding.level);
        std::cmp::Reverse((level, is_waiting, it.total.counts.requests))
    });
    sites
}

/// From 0 to 100, with two decimals. After a prefetch or an aborted download, origins have sent more
/// than clients have received.
pub(crate) fn offload_percent(response_bytes: u64, origin_bytes: u64) -> Option<f64> {
    if response_bytes == 0 {
        return None;
    }
    let share = 1.0 - origin_bytes.min(response_bytes) as f64 / response_bytes as f64;
    Some((share * 10_000.0).round() / 100.0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn validations_and_errors_are_no_offload_of_requests() {
        let offload = |origin_requests, server_errors, content_bytes| {
            let summary = TrafficSummary::from(TrafficCounts {
                requests: 10,
                origin_requests,
                server_errors,
                content_bytes,
                origin_bytes: 100,
                ..TrafficCounts::default()
            });
            (summary.request_offload_percent, summary.byte_offload_percent)
        };
        assert_eq!(offload(1, 0, 1_000), (Some(90.0), Some(90.0)), "hits");
        assert_eq!(offload(10, 0, 1_000), (Some(0.0), Some(90.0)), "validations");
        assert_eq!(offload(1, 10, 0), (Some(0.0), None), "one failure for all clients");
        assert_eq!(offload(30, 0, 10), (Some(0.0), Some(0.0)), "a prefetch");
    }

    #[test]
    fn retries_of_one_site_leave_the_offload_of_others() {
        let sites = [0, 50].map(|origin_requests| TrafficCounts {
            requests: 10,
            origin_requests,
            ..TrafficCounts::default()
        });
        assert_eq!(
            TrafficSummary::from_sites(sites.into_iter()).request_offload_percent,
            Some(50.0)
        );
    }

    #[test]
    fn nodes_are_summed_and_sites_with_a_problem_come_first() {
        let reported = [
            ("busy", OriginCondition::Ok, 1_000, 10),
            ("hung", OriginCondition::Waiting, 0, 0),
            ("limited", OriginCondition::Idle, 5, 3),
            ("shop", OriginCondition::Failing, 10, 1),
            ("shop", OriginCondition::Ok, 10, 0),
        ];
        let reported = reported.map(|(name, origin_state, requests, server_errors)| {
            let total = TrafficCounts { requests, server_errors, ..TrafficCounts::default() };
            let uncached = BTreeMap::from([("no_store".to_owned(), 2)]);
            let names = BTreeMap::from([("cookie a".to_owned(), 3)]);
            let costly_names = BTreeMap::from([("variant".to_owned(), names)]);
            let figures = SiteFigures {
                origin_state,
                total,
                last_minute: total,
                uncached,
                costly_names,
                findings: None,
            };
            BTreeMap::from([(name.to_owned(), figures)])
        });
        let sites = summarize_sites(reported.iter().map(|sites| ("node", sites)));
        let order: Vec<_> =
            sites.iter().map(|it| (it.name.as_str(), it.problem.is_some())).collect();
        assert_eq!(order, [("shop", true), ("limited", true), ("hung", false), ("busy", false)]);
        assert_eq!((sites[0].total.counts.requests, sites[0].uncached["no_store"]), (20, 4));
        assert_eq!(sites[0].costly_names["variant"]["cookie a"], 6);
    }

    #[test]
    fn refusals_are_no_offload() {
        let offload = |refusals, server_errors| {
            let counts = TrafficCounts {
                requests: 10,
                origin_requests: 2,
                origin_successes: 2,
                refusals,
                server_errors,
                ..TrafficCounts::default()
            };
            TrafficSummary::from(counts).request_offload_percent
        };
        assert_eq!(offload(7, 0), Some(10.0), "429 from a limit for clients");
        assert_eq!(offload(0, 2), Some(60.0), "503 from the origin's budget");
        assert_eq!(offload(9, 1), Some(0.0));
    }
}
