//! Measures what would be strange in a log that is read correctly (PURE). These measures know no
//! format, so they also reveal mistakes that no rule for a format foresees.

use std::collections::BTreeSet;

use super::key_sample::RequestRun;
use super::lengths::sum_unusual_lengths;
use super::series::{SeriesSites, has_several_series};
use super::volume::TrafficVolume;
use crate::workload::trace::{LoggedKind, LoggedRequest, is_address};

/// A site may be reached under a few addresses. This many are those of clients.
const SITE_ADDRESSES_MAX: usize = 10;
/// Two proxies log one request at most this far apart, in milliseconds.
const ECHO_MS_MAX: u64 = 1000;

/// Symptoms in single lines. The figures are exact.
#[derive(Debug, Default)]
pub(super) struct LineSymptoms {
    pub(super) without_host: TrafficVolume,
    /// Reads whose target does not begin with a slash.
    pub(super) without_path: TrafficVolume,
    /// Requests whose logged host is an IP address.
    pub(super) with_address: TrafficVolume,
    addresses: BTreeSet<String>,
}

impl LineSymptoms {
    /// `host` is the one under which the request is cached.
    pub(super) fn add(&mut self, request: &LoggedRequest, host: &str, volume: TrafficVolume) {
        if host.is_empty() {
            self.without_host += volume;
        } else if host == request.host && is_address(host) {
            self.with_address += volume;
            if self.addresses.len() < SITE_ADDRESSES_MAX && !self.addresses.contains(host) {
                self.addresses.insert(host.to_owned());
            }
        }
        if request.is_read() && !request.target.starts_with('/') {
            self.without_path += volume;
        }
    }

    /// The requests whose hosts look like the addresses of clients.
    pub(super) fn sum_client_hosts(&self) -> TrafficVolume {
        let are_clients = self.addresses.len() == SITE_ADDRESSES_MAX;
        if are_clients { self.with_address } else { TrafficVolume::default() }
    }
}

/// Symptoms in all requests for one key. The figures cover only the sample.
#[derive(Debug, Default)]
pub(super) struct KeySymptoms {
    /// Requests for a path that another series of files had first, at the same site or at another.
    pub(super) joined_series: TrafficVolume,
    pub(super) separated_series: TrafficVolume,
    pub(super) unusual_lengths: TrafficVolume,
    /// The requests of the keys for which they come in pairs.
    pub(super) echoed: TrafficVolume,
    /// The requests for the most popular key.
    pub(super) top_requests: f64,
}

impl KeySymptoms {
    /// Measures the runs of a key before its sites are separated. They are sorted by time.
    pub(super) fn add_path(&mut self, runs: &[RequestRun], sites: &SeriesSites) {
        if runs.iter().all(|run| run.count == 1) && runs.chunks(2).all(is_echo) {
            runs.iter().for_each(|run| self.echoed += run.sum());
        }
        if !has_several_series(runs) {
            return;
        }
        let first = runs[0].terms.series;
        for run in runs.iter().filter(|run| run.terms.series != first) {
            if sites.find_site(run.terms.series) == sites.find_site(first) {
                self.joined_series += run.sum();
            } else {
                self.separated_series += run.sum();
            }
        }
    }

    /// Measures the runs of one object.
    pub(super) fn add_object(&mut self, runs: &[RequestRun]) {
        self.unusual_lengths += sum_unusual_lengths(runs);
        self.top_requests = self.top_requests.max(runs.iter().map(|it| f64::from(it.count)).sum());
    }
}

fn is_echo(pair: &[RequestRun]) -> bool {
    let [one, next] = pair else { return false };
    next.first_ms - one.first_ms <= ECHO_MS_MAX
        && [one, next].iter().all(|it| it.response.kind == LoggedKind::Whole)
}
