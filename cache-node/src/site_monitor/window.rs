//! PURE. The last minute of one site's counters on one node, and whether its origins are failing.
//!
//! The state follows the newest results, so a busy origin is judged within seconds and a quiet one
//! over the whole minute. Failure and recovery have different thresholds, so the state does not flap.

use std::collections::VecDeque;
use std::time::Duration;

use crate::admin::sites::{OriginCondition, SiteFigures, TrafficCounts};

/// Interval between two samples.
pub(super) const STEP: Duration = Duration::from_secs(2);
/// Number of samples: one minute. A lasting problem is logged again after as many steps.
const SAMPLES_MAX: usize = 30;
/// An origin's state is derived from the shortest period with this many steps and results.
const JUDGED_STEPS_MIN: usize = 3;
const JUDGED_RESULTS_MIN: u64 = 20;
/// Above this share of errors an origin starts failing, as in the alert `ShoalOriginFailing`.
const FAILING_PERCENT: u64 = 5;
/// Fewer errors are ignored, unless no request has succeeded.
const FAILING_ERRORS_MIN: u64 = 3;
/// Up to this share of errors a failing origin has recovered.
const RECOVERED_PERCENT: u64 = 1;

/// What to log about a site.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum SiteHealthEvent {
    Problem(String),
    OriginRecovered,
}

#[derive(Debug)]
pub(super) struct SiteWindow {
    /// The totals at each step, oldest first.
    samples: VecDeque<TrafficCounts>,
    is_failing: bool,
    /// Steps until a lasting problem is logged again.
    quiet_steps: usize,
}

impl Default for SiteWindow {
    fn default() -> Self {
        let samples = VecDeque::from([TrafficCounts::default()]);
        Self { samples, is_failing: false, quiet_steps: 0 }
    }
}

impl SiteWindow {
    /// The site's figures, without uncached responses, if its counters are now at `total`.
    pub(super) fn build_figures(&self, total: TrafficCounts) -> SiteFigures {
        let last_minute = total.since(self.samples.front().copied().unwrap_or_default());
        let starts = self.samples.iter().rev().skip(JUDGED_STEPS_MIN - 1);
        let mut periods = starts.map(|start| total.since(*start));
        let judged = periods.find(|period| period.origin_results() >= JUDGED_RESULTS_MIN);
        let has_new_errors =
            self.samples.back().is_some_and(|last| total.origin_errors > last.origin_errors);
        let origin_state = self.judge_origin(judged.unwrap_or(last_minute), has_new_errors);
        SiteFigures { origin_state, total, last_minute, ..SiteFigures::default() }
    }

    fn judge_origin(&self, period: TrafficCounts, has_new_errors: bool) -> OriginCondition {
        let errors = period.origin_errors;
        let results = period.origin_results();
        let exceeds = |percent: u64| errors * 100 > results * percent;
        let is_failing = if self.is_failing {
            exceeds(RECOVERED_PERCENT)
        } else {
            has_new_errors && exceeds(FAILING_PERCENT) && errors >= FAILING_ERRORS_MIN.min(results)
        };
        match (results, is_failing) {
            (0, _) if period.origin_requests > 0 => OriginCondition::Waiting,
            (0, _) => OriginCondition::Idle,
            (_, true) => OriginCondition::Failing,
            (_, false) => OriginCondition::Ok,
        }
    }

    /// Adds the sample of one step for the site `name`.
    pub(super) fn record(&mut self, name: &str, total: TrafficCounts) -> Option<SiteHealthEvent> {
        // The site was deleted and created again within a step.
        if self.samples.back().is_some_and(|last| total.requests < last.requests) {
            *self = Self::default();
        }
        let figures = self.build_figures(total);
        if self.samples.len() >= SAMPLES_MAX {
            self.samples.pop_front();
        }
        self.samples.push_back(total);
        self.quiet_steps = self.quiet_steps.saturating_sub(1);
        match (self.is_failing, figures.origin_state) {
            (true, OriginCondition::Ok) => {
                self.is_failing = false;
                self.quiet_steps = SAMPLES_MAX;
                return Some(SiteHealthEvent::OriginRecovered);
            }
            (false, OriginCondition::Failing) => self.is_failing = true,
            _ if self.quiet_steps > 0 => return None,
            _ => {}
        }
        let problem = figures.describe_problem(name)?;
        self.quiet_steps = SAMPLES_MAX;
        Some(SiteHealthEvent::Problem(problem))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Plays phases of (steps, successes per step, errors per step). Returns the steps with an
    /// event, and the final figures.
    fn play(phases: &[(usize, u64, u64)]) -> (Vec<(usize, &'static str)>, SiteFigures) {
        let mut window = SiteWindow::default();
        let mut total = TrafficCounts::default();
        let mut events = Vec::new();
        let steps = phases.iter().flat_map(|phase| std::iter::repeat_n(*phase, phase.0));
        for (step, (_, successes, errors)) in steps.enumerate() {
            total.origin_successes += successes;
            total.origin_errors += errors;
            match window.record("shop", total) {
                Some(SiteHealthEvent::Problem(_)) => events.push((step, "failing")),
                Some(SiteHealthEvent::OriginRecovered) => events.push((step, "recovered")),
                None => {}
            }
        }
        (events, window.build_figures(total))
    }

    #[test]
    fn an_outage_is_logged_at_its_start_each_minute_and_at_its_end() {
        let (events, figures) = play(&[(40, 100, 0), (35, 0, 100), (40, 100, 0)]);
        assert_eq!(events, [(40, "failing"), (70, "failing"), (77, "recovered")]);
        assert_eq!(figures.origin_state, OriginCondition::Ok);
        assert_eq!((figures.total.origin_errors, figures.last_minute.origin_errors), (3_500, 0));
    }

    #[test]
    fn occasional_errors_change_no_state() {
        assert!(play(&[(50, 100, 3)]).0.is_empty());
        assert!(play(&[(3, 1, 0), (1, 0, 1), (3, 1, 0)]).0.is_empty());
        assert_eq!(play(&[(1, 0, 100), (20, 100, 3)]).0, [(0, "failing")]);
    }

    #[test]
    fn only_a_response_proves_a_recovery() {
        let (events, figures) = play(&[(1, 0, 1), (40, 0, 0)]);
        assert_eq!(events, [(0, "failing")]);
        assert_eq!(figures.origin_state, OriginCondition::Idle);
        let (events, _) = play(&[(1, 0, 1), (40, 0, 0), (1, 1, 0)]);
        assert_eq!(events, [(0, "failing"), (41, "recovered")]);
    }

    #[test]
    fn an_error_that_outlasts_earlier_successes_starts_no_outage() {
        assert!(play(&[(3, 1, 0), (1, 0, 1), (40, 0, 0)]).0.is_empty());
    }

    #[test]
    fn a_hanging_origin_is_reported_although_its_clients_have_left() {
        let window = SiteWindow::default();
        let sent = TrafficCounts { origin_requests: 15, ..TrafficCounts::default() };
        assert_eq!(window.build_figures(sent).origin_state, OriginCondition::Waiting);
        let figures = window.build_figures(TrafficCounts { origin_errors: 4, ..sent });
        let text = figures.describe_problem("shop").unwrap();
        assert!(
            text.ends_with("4 of 4 origin requests failed; no client got a response"),
            "{text}"
        );
    }
}
