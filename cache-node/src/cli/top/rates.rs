//! PURE. Computes per-second rates from consecutive reports.

use std::collections::HashMap;

use crate::admin::waits::Waits;
use crate::admin::{ClusterReport, Hits, MemberReport};

/// Points of history that are kept.
const HISTORY_MAX: usize = 240;

/// Per-second rates of one member, or of all.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct TrafficRates {
    pub(super) requests: f64,
    pub(super) response_bytes: f64,
    pub(super) origin_bytes: f64,
    pub(super) peer_bytes_in: f64,
    pub(super) peer_bytes_out: f64,
    /// Times to first byte of the requests in the interval.
    pub(super) waits: Waits,
}

impl TrafficRates {
    fn plus(self, other: &Self) -> Self {
        Self {
            requests: self.requests + other.requests,
            response_bytes: self.response_bytes + other.response_bytes,
            origin_bytes: self.origin_bytes + other.origin_bytes,
            peer_bytes_in: self.peer_bytes_in + other.peer_bytes_in,
            peer_bytes_out: self.peer_bytes_out + other.peer_bytes_out,
            waits: self.waits.plus(&other.waits),
        }
    }
}

/// The newest report, and the rates derived from the reports so far.
#[derive(Debug, Default)]
pub(super) struct RateTracker {
    /// The newest report.
    pub(super) last: Option<ClusterReport>,
    members: HashMap<String, TrafficRates>,
    /// All members' rates together, the newest last.
    pub(super) history: Vec<TrafficRates>,
}

impl RateTracker {
    /// Records the newest report and updates the rates.
    pub(super) fn record(&mut self, report: ClusterReport) {
        let before = self.last.take();
        if let Some(before) = before.filter(|before| before.at_ms < report.at_ms) {
            let seconds = (report.at_ms - before.at_ms) as f64 / 1000.0;
            let former: HashMap<_, _> = before
                .members
                .iter()
                .map(|member| (member.seen.node_id.as_str(), member))
                .collect();
            let rates = report.members.iter().filter_map(|member| {
                let then = former.get(member.seen.node_id.as_str())?;
                Some((member.seen.node_id.clone(), rates_between(then, member, seconds)?))
            });
            self.members = rates.collect();
            let all = self.members.values().fold(TrafficRates::default(), |sum, one| sum.plus(one));
            if self.history.len() >= HISTORY_MAX {
                self.history.remove(0);
            }
            self.history.push(all);
        }
        self.last = Some(report);
    }

    /// A member's rates; `None` while it has none.
    pub(super) fn member_rates(&self, member: &MemberReport) -> Option<&TrafficRates> {
        self.members.get(&member.seen.node_id)
    }
}

/// A member's rates between two reports; `None` if it has no cache, did not answer, or has
/// restarted.
fn rates_between(then: &MemberReport, now: &MemberReport, seconds: f64) -> Option<TrafficRates> {
    let rate = |of: fn(&MemberReport) -> Option<u64>| {
        of(now)?.checked_sub(of(then)?).map(|grown| grown as f64 / seconds)
    };
    // Earlier versions lack this count, and it falls when a site is removed.
    let own_responses = rate(|of| of.figures.own_responses).unwrap_or_default();
    Some(TrafficRates {
        requests: rate(|of| of.figures.hits.map(Hits::sum))? + own_responses,
        response_bytes: rate(|of| of.figures.response_bytes)?,
        origin_bytes: rate(|of| of.figures.origin_bytes)?,
        peer_bytes_in: rate(|of| of.figures.peer_bytes_in)?,
        peer_bytes_out: rate(|of| of.figures.peer_bytes_out)?,
        waits: now
            .figures
            .first_byte
            .as_ref()?
            .since(then.figures.first_byte.as_ref()?)
            .unwrap_or_default(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::admin::report::tests::sample;

    #[test]
    fn rates_are_counter_differences_per_second() {
        let mut tracker = RateTracker::default();
        let mut report = sample();
        tracker.record(report.clone());
        assert!(tracker.history.is_empty(), "one report has no rate");
        let node = |report: &ClusterReport| {
            report.members.iter().position(|member| member.seen.name == "node-2").unwrap()
        };
        let at = node(&report);
        report.at_ms += 2_000;
        report.members[at].figures.hits.as_mut().unwrap().memory += 100;
        *report.members[at].figures.response_bytes.as_mut().unwrap() += 4_000;
        *report.members[at].figures.origin_bytes.as_mut().unwrap() += 1_000;
        tracker.record(report.clone());
        let now = tracker.member_rates(&report.members[at]).unwrap().clone();
        assert_eq!((now.requests, now.response_bytes), (50.0, 2_000.0));
        assert_eq!(now.origin_bytes, 500.0);
        assert_eq!(tracker.history, [now]);

        // The member restarted: its counters were reset.
        report.at_ms += 2_000;
        *report.members[at].figures.response_bytes.as_mut().unwrap() = 3;
        tracker.record(report.clone());
        assert_eq!(tracker.member_rates(&report.members[at]), None);
        assert_eq!(tracker.history.len(), 2);
    }

    #[test]
    fn the_request_rate_includes_shoals_own_responses() {
        let node = |own_responses| {
            let mut member = sample().members.remove(2);
            member.figures.own_responses = Some(own_responses);
            member
        };
        let rate = |from, to| rates_between(&node(from), &node(to), 2.0).map(|it| it.requests);
        assert_eq!(rate(10, 30), Some(10.0));
        assert_eq!(rate(30, 10), Some(0.0), "a site was removed");
    }
}
