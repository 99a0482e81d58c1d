//! Which origins of a site are away: if there are several, requests go to the first that is not, or to
//! all of those in turn.
//!
//! Invariants: an origin that failed often enough in a row is tried last for a while, and never left
//! out; one that answers is back at once. Sites with one origin are not recorded.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use parking_lot::Mutex;
use shoal_proto::limits::SITES_MAX;

use super::body::SendBody;
use super::http1::Reuse;
use super::{Destination, OriginClient, OriginRequest, head};
use crate::clock;
use crate::current::Current;
use crate::policy::choices::HealthConfig;
use crate::policy::site::{Balance, OriginUrl, Site, Sites};

/// Interval between two looks for origins to check, in milliseconds.
const LOOK_EVERY_MS: u64 = 500;
/// Most origins that are remembered; beyond that, all are forgotten.
const ORIGINS_MAX: usize = 16 * SITES_MAX;

/// What is known of origins.
#[derive(Default)]
pub(super) struct Health(Mutex<HashMap<(String, String), State>>);

#[derive(Clone, Copy, Default)]
struct State {
    /// In a row.
    failures: u32,
    away_until: Option<Instant>,
    checked: Option<Instant>,
    /// A check is under way.
    is_checked: bool,
    /// Requests that were balanced over the site's origins; only its first origin counts them.
    turns: usize,
}

impl Health {
    fn with<T>(&self, to: Destination<'_>, note: impl FnOnce(&mut State) -> T) -> T {
        let mut known = self.0.lock();
        if known.len() >= ORIGINS_MAX {
            known.clear();
        }
        note(known.entry((to.site.name().to_owned(), to.origin.to_string())).or_default())
    }

    /// A site's origins in the order in which they are tried.
    pub(super) fn order(&self, now: Instant, site: &Site) -> Vec<OriginUrl> {
        let mut all: Vec<OriginUrl> = site.origins().cloned().collect();
        if all.len() > 1 {
            let is_away = |state: &mut State| state.away_until > Some(now);
            let (down, mut up): (Vec<_>, Vec<_>) = all
                .into_iter()
                .partition(|origin| self.with(Destination { site, origin }, is_away));
            if let Some(turn) = self.take_turn(site).and_then(|turn| turn.checked_rem(up.len())) {
                up.rotate_left(turn);
            }
            all = [up, down].concat();
        }
        all
    }

    /// Numbers the requests of a site whose origins take turns.
    fn take_turn(&self, site: &Site) -> Option<usize> {
        let origin = site.origins().next().filter(|_| site.balance == Balance::RoundRobin)?;
        Some(self.with(Destination { site, origin }, |state| {
            let next = state.turns.wrapping_add(1);
            std::mem::replace(&mut state.turns, next)
        }))
    }

    /// Notes that an origin answered; returns whether it was away.
    pub(super) fn answered(&self, now: Instant, to: Destination<'_>) -> bool {
        let note = |state: &mut State| {
            state.failures = 0;
            state.away_until.take() > Some(now)
        };
        let is_back = to.site.origins().count() > 1 && self.with(to, note);
        if is_back {
            tracing::info!(site = to.site.name(), origin = %to.origin, "an origin is back");
        }
        is_back
    }

    /// Notes so many failures of an origin; returns whether it counts as away from now on.
    pub(super) fn failed(&self, now: Instant, to: Destination<'_>, times: u32) -> bool {
        let HealthConfig { failures, retry_ms, .. } = to.site.health;
        let note = |state: &mut State| {
            state.failures = state.failures.saturating_add(times);
            let was_away = state.away_until > Some(now);
            let is_away = state.failures >= failures;
            if is_away {
                state.away_until = Some(now + Duration::from_millis(retry_ms));
            }
            is_away && !was_away
        };
        let is_gone = to.site.origins().count() > 1 && self.with(to, note);
        if is_gone {
            let (site, origin) = (to.site.name(), to.origin);
            tracing::warn!(site, %origin, "an origin is away: others go first");
        }
        is_gone
    }

    /// Whether an origin is to be checked now.
    fn is_due(&self, now: Instant, to: Destination<'_>) -> bool {
        let every = Duration::from_millis(to.site.health.every_ms);
        self.with(to, |state| {
            let is_due = !state.is_checked && state.checked.is_none_or(|at| now >= at + every);
            if is_due {
                (state.checked, state.is_checked) = (Some(now), true);
            }
            is_due
        })
    }
}

impl OriginClient {
    /// Checks the health of the origins of sites that want it, for as long as it is polled.
    pub async fn check_health(self, sites: Arc<Current<Sites>>) {
        let mut looks = tokio::time::interval(Duration::from_millis(LOOK_EVERY_MS));
        // A silent origin must not delay the checks of the others.
        let mut checks = FuturesUnordered::new();
        loop {
            tokio::select! {
                _ = looks.tick() => {}
                Some(()) = checks.next() => continue,
            }
            let (sites, now) = (sites.get(), clock::monotonic());
            for site in sites.iter().filter(|site| site.origins().count() > 1) {
                let Some(path) = &site.health.path else { continue };
                let all = site.origins();
                let due =
                    all.filter(|origin| self.health.is_due(now, Destination { site, origin }));
                checks.extend(
                    due.map(|origin| self.check(Arc::clone(site), origin.clone(), path.clone())),
                );
            }
        }
    }

    async fn check(&self, site: Arc<Site>, origin: OriginUrl, path: String) {
        let to = Destination { site: &site, origin: &origin };
        self.ask_for_health(to, path).await;
        self.health.with(to, |state| state.is_checked = false);
    }

    async fn ask_for_health(&self, to: Destination<'_>, target: String) {
        let client_authority = to.origin.authority.to_string();
        let request = OriginRequest { target, client_authority, ..OriginRequest::default() };
        let Ok(head) = head::head(&self.mark, to, &request, None) else { return };
        let answer = self.attempt(Reuse::Fresh, to.site, head, SendBody::new(None)).await;
        let now = clock::monotonic();
        match answer {
            Ok(response) if !response.status().is_server_error() => self.health.answered(now, to),
            _ => self.health.failed(now, to, to.site.health.failures),
        };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn site() -> Arc<Site> {
        let text = "name = \"a\"\nhosts = [\"a\"]\norigin = \"http://one\"\n\
                    more_origins = [\"http://two\", \"http://three\"]\n\
                    health = { failures = 2, retry_ms = 1000 }\n";
        Sites::new(vec![toml::from_str(text).unwrap()]).unwrap().get("a").unwrap()
    }

    #[test]
    fn who_failed_in_a_row_is_tried_last_for_a_while() {
        let (site, health, start) = (site(), Health::default(), clock::monotonic());
        let at = |ms| start + Duration::from_millis(ms);
        let one = Destination { site: &site, origin: site.origins().next().unwrap() };
        let order = |ms| {
            let order = health.order(at(ms), &site);
            order.iter().map(|of| of.authority.to_string()).collect::<Vec<_>>()
        };
        assert_eq!(order(0), ["one", "two", "three"]);
        assert!(!health.failed(at(0), one, 1));
        assert!(!health.answered(at(5), one), "it was never away");
        assert!(!health.failed(at(10), one, 1));
        assert!(health.failed(at(20), one, 1));
        assert!(!health.failed(at(30), one, 1), "told once");
        assert_eq!(order(40), ["two", "three", "one"]);
        assert_eq!(order(1_030), ["one", "two", "three"], "it is tried again");
        assert!(health.failed(at(1_031), one, 1), "and away again at its first failure");
        assert!(health.answered(at(1_050), one));
        assert_eq!(order(1_051), ["one", "two", "three"]);
    }

    #[test]
    fn checks_are_due_now_and_then() {
        let (site, health, start) = (site(), Health::default(), clock::monotonic());
        let one = Destination { site: &site, origin: site.origins().next().unwrap() };
        let is_due = |ms| health.is_due(start + Duration::from_millis(ms), one);
        assert!(is_due(7));
        assert!(!is_due(5_007), "the last one is still under way");
        health.with(one, |state| state.is_checked = false);
        assert!(!is_due(5_006));
        assert!(is_due(5_007));
    }
}
