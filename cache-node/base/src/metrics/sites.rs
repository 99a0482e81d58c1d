//! Traffic per site. A site's series exist from the moment that the node knows the site, since
//! Prometheus cannot compute a rate from the first sample, until the site is removed.
//!
//! Invariant: the number of series depends on the configured sites, never on requests. Only the
//! series of uncached responses and of findings appear on first use, since most never occur for a site.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::Arc;
use std::sync::atomic::AtomicU64;

use parking_lot::Mutex;
use prometheus::{IntCounter, IntCounterVec, IntGaugeVec};

use super::{
    CauseCounter, ClientLimit, FrequentNames, Metrics, PerSource, ResponseSource, StaleReason,
    StatusClass, StripedCounter, StripedVec,
};
use crate::read_mostly::ReadMostly;

/// The site, code, level, cause and remedy of a finding.
pub type FindingLabels = [String; 5];

/// The counters of one site.
#[derive(Debug)]
pub struct SiteCounters {
    /// Requests answered, by source.
    pub requests: PerSource,
    /// Body bytes sent to clients, by source.
    pub response_bytes: PerSource,
    /// Responses to clients, indexed by [`StatusClass`].
    pub responses: [StripedCounter; StatusClass::ALL.len()],
    /// Stale responses to clients, indexed by [`StaleReason`].
    pub stale_responses: [IntCounter; StaleReason::ALL.len()],
    /// Responses from the site's origins, indexed by [`StatusClass`].
    pub origin_responses: [IntCounter; StatusClass::ALL.len()],
    /// Requests sent to the site's origins.
    pub origin_requests: IntCounter,
    /// Body bytes received from the site's origins.
    pub origin_bytes: IntCounter,
    /// Failed requests to the site's origins.
    pub origin_failures: IntCounter,
    /// The failures that were first counted as responses. Not exported.
    pub origin_broken_bodies: Arc<AtomicU64>,
    /// Redirects that made a client bypass the cache.
    pub unfollowed_redirects: IntCounter,
    /// Responses 429 from the site's origins.
    pub origin_throttled: IntCounter,
    /// Requests over a limit for clients, indexed by [`ClientLimit`].
    pub limited: [IntCounter; ClientLimit::ALL.len()],
    /// Requests without a valid signature.
    pub signature_refusals: IntCounter,
    /// 4xx responses that the node generated itself.
    pub refusals: IntCounter,
    /// Redirects that the node generated itself, and stored ones that loop.
    pub own_redirects: IntCounter,
    /// Responses that contribute to a problem of the site. Not exported.
    pub causes: CauseCounter,
    /// The headers, cookies and parameters that cost hits. Not exported.
    pub costly_names: FrequentNames,
    uncached: UncachedCounters,
}

/// One site's series of uncached responses.
#[derive(Debug)]
struct UncachedCounters {
    all_sites: IntCounterVec,
    site: String,
    /// `None` once the site is removed, so that a running request cannot re-create a series.
    by_reason: Mutex<Option<BTreeMap<&'static str, IntCounter>>>,
}

impl UncachedCounters {
    fn remove_series(&self) {
        for reason in self.by_reason.lock().take().unwrap_or_default().into_keys() {
            let _ = self.all_sites.remove_label_values(&[self.site.as_str(), reason]);
        }
    }
}

impl SiteCounters {
    /// Counts a response that was not cached. `reason` is the snake_case name of a closed enum's
    /// value.
    pub fn count_uncached(&self, reason: &'static str) {
        let UncachedCounters { all_sites, site, by_reason } = &self.uncached;
        if let Some(counters) = by_reason.lock().as_mut() {
            let add_series = || all_sites.with_label_values(&[site.as_str(), reason]);
            counters.entry(reason).or_insert_with(add_series).inc();
        }
    }

    /// The number of uncached responses for each reason that has occurred.
    pub fn list_uncached(&self) -> BTreeMap<String, u64> {
        let by_reason = self.uncached.by_reason.lock();
        let counters = by_reason.iter().flatten();
        counters.map(|(reason, counter)| ((*reason).to_owned(), counter.get())).collect()
    }
}

metrics! {
    /// The counters of all sites.
    pub struct SiteMetrics {
        /// Requests answered, by site and by the source of the response.
        requests: StripedVec = striped_counters("shoal_site_requests_total", "site tier");
        /// Body bytes sent to clients, by site and by source.
        response_bytes: StripedVec = striped_counters("shoal_site_response_bytes_total", "site tier");
        /// Responses to clients, by site and status class.
        responses: StripedVec = striped_counters("shoal_site_responses_total", "site class");
        /// Stale responses to clients, by site and reason.
        stale: IntCounterVec = counters("shoal_site_stale_responses_total", "site reason");
        /// Responses from the site's origins, by status class.
        origin_responses: IntCounterVec =
            counters("shoal_site_origin_responses_total", "site class");
        /// Requests sent to the site's origins.
        origin_requests: IntCounterVec = counters("shoal_site_origin_requests_total", "site");
        /// Body bytes received from the site's origins, cached or passed through.
        origin_bytes: IntCounterVec = counters("shoal_site_origin_bytes_total", "site");
        /// Failed requests to the site's origins: no connection, time-out, or interrupted response.
        origin_failures: IntCounterVec = counters("shoal_site_origin_failures_total", "site");
        /// Redirects that sent a client past the cache, to a host that is not in the site's `follow`.
        unfollowed_redirects: IntCounterVec =
            counters("shoal_site_unfollowed_redirects_total", "site");
        /// Responses 429 Too Many Requests from the site's origins.
        origin_throttled: IntCounterVec = counters("shoal_site_origin_throttled_total", "site");
        /// Requests over one of the site's `client_limits`: `requests` or `misses`. With `count_only` they were served.
        limited: IntCounterVec = counters("shoal_site_limited_total", "site limit");
        /// Requests that got 403 because their signature was missing, invalid or expired.
        signature_refusals: IntCounterVec = counters("shoal_site_signature_refusals_total", "site");
        /// 4xx responses that the node generated itself.
        refusals: IntCounterVec = counters("shoal_site_refusals_total", "site");
        /// Redirects that are no hits: those that the node generated itself, and stored ones that loop.
        own_redirects: IntCounterVec = counters("shoal_site_own_redirects_total", "site");
        /// 1 while the node reports this finding about a site in `shoal status`; otherwise absent.
        findings: IntGaugeVec = gauges("shoal_site_findings", "site code level cause remedy");
        /// Responses that were not cached, by site and reason. A series appears with its first response.
        uncached: IntCounterVec = counters("shoal_uncached_responses_total", "site reason");
    } and {
        known: Arc<ReadMostly<HashMap<String, Arc<SiteCounters>>>>,
        exported_findings: Arc<Mutex<HashSet<FindingLabels>>>,
    }
}

impl SiteMetrics {
    /// Sets the known sites: adds series for new ones and removes those of all others.
    pub fn set_sites<'a>(&self, names: impl IntoIterator<Item = &'a str>) {
        let names: HashSet<_> = names.into_iter().collect();
        self.known.write(|known| {
            known.retain(|name, counters| {
                let stays = names.contains(name.as_str());
                if !stays {
                    self.remove_series(name);
                    counters.uncached.remove_series();
                }
                stays
            });
            for name in names {
                known.entry(name.to_owned()).or_insert_with(|| Arc::new(self.add_series(name)));
            }
        });
    }

    /// Exports these findings, and removes the series of all others.
    pub fn set_findings(&self, current: HashSet<FindingLabels>) {
        let mut exported = self.exported_findings.lock();
        for labels in &current {
            self.findings.with_label_values(&labels.each_ref().map(String::as_str)).set(1);
        }
        for labels in exported.difference(&current) {
            let _ = self.findings.remove_label_values(&labels.each_ref().map(String::as_str));
        }
        *exported = current;
    }

    /// The counters of a known site.
    pub fn get(&self, site: &str) -> Option<Arc<SiteCounters>> {
        self.known.read(|known| known.get(site).map(Arc::clone))
    }

    /// The names and counters of all known sites, in no order.
    pub fn list(&self) -> Vec<(String, Arc<SiteCounters>)> {
        self.known.read(|known| known.clone().into_iter().collect())
    }

    /// Calls `count` with the counters of a known site. Unlike [`SiteMetrics::get`] it changes no
    /// reference count, which saves every hit two atomic operations.
    pub(super) fn with<T>(&self, site: &str, count: impl FnOnce(&SiteCounters) -> T) -> Option<T> {
        self.known.read(|known| known.get(site).map(|counters| count(counters)))
    }

    fn add_series(&self, site: &str) -> SiteCounters {
        let by_tier =
            |all: &StripedVec| PerSource::new(|tier| all.with_label_values(&[site, tier]));
        let classes = StatusClass::ALL.map(|class| [site, class.name()]);
        SiteCounters {
            responses: classes.map(|labels| self.responses.with_label_values(&labels)),
            stale_responses: StaleReason::ALL
                .map(|reason| self.stale.with_label_values(&[site, reason.name()])),
            origin_responses: classes
                .map(|labels| self.origin_responses.with_label_values(&labels)),
            requests: by_tier(&self.requests),
            response_bytes: by_tier(&self.response_bytes),
            origin_requests: self.origin_requests.with_label_values(&[site]),
            origin_bytes: self.origin_bytes.with_label_values(&[site]),
            origin_broken_bodies: Arc::default(),
            origin_failures: self.origin_failures.with_label_values(&[site]),
            unfollowed_redirects: self.unfollowed_redirects.with_label_values(&[site]),
            origin_throttled: self.origin_throttled.with_label_values(&[site]),
            limited: ClientLimit::ALL
                .map(|limit| self.limited.with_label_values(&[site, limit.name()])),
            signature_refusals: self.signature_refusals.with_label_values(&[site]),
            refusals: self.refusals.with_label_values(&[site]),
            own_redirects: self.own_redirects.with_label_values(&[site]),
            causes: CauseCounter::default(),
            costly_names: FrequentNames::default(),
            uncached: UncachedCounters {
                all_sites: self.uncached.clone(),
                site: site.to_owned(),
                by_reason: Mutex::new(Some(BTreeMap::new())),
            },
        }
    }

    /// Removes a site's series. Running requests keep counting, but their counts are no longer
    /// exported.
    fn remove_series(&self, site: &str) {
        // Each series has existed since the site became known, so removal cannot fail.
        for class in StatusClass::ALL {
            let _ = self.responses.remove_label_values(&[site, class.name()]);
            let _ = self.origin_responses.remove_label_values(&[site, class.name()]);
        }
        for reason in StaleReason::ALL {
            let _ = self.stale.remove_label_values(&[site, reason.name()]);
        }
        for limit in ClientLimit::ALL {
            let _ = self.limited.remove_label_values(&[site, limit.name()]);
        }
        for tier in ResponseSource::ALL {
            let _ = self.requests.remove_label_values(&[site, tier.name()]);
            let _ = self.response_bytes.remove_label_values(&[site, tier.name()]);
        }
        let _ = self.unfollowed_redirects.remove_label_values(&[site]);
        for counters in [
            &self.origin_requests,
            &self.origin_bytes,
            &self.origin_failures,
            &self.origin_throttled,
            &self.signature_refusals,
            &self.refusals,
            &self.own_redirects,
        ] {
            let _ = counters.remove_label_values(&[site]);
        }
    }
}
