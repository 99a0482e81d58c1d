//! Collects the requests of a scan into a trace that can be replayed (PURE).

use std::collections::{HashMap, HashSet};
use std::time::Duration;

use anyhow::{Result, ensure};

use super::extent::{LoggedKind, LoggedResponse, place_responses};
use super::line::LoggedRequest;
use super::scan::{ScanSummary, TABLE};
use super::{ParsedTrace, TraceRequest};
use crate::units::show_counted;
use crate::workload::SiteUrl;

/// Maximum requests in a trace.
const REQUESTS_MAX: usize = 256 * 1024 * 1024;

struct CollectedRequest {
    object: u32,
    position: u32,
    at_s: f64,
    response: LoggedResponse,
}

/// The requests so far.
#[derive(Default)]
pub(super) struct TraceCollector {
    /// Whether the logged URLs will be requested. The demo origin can stand in only for content.
    keeps_urls: bool,
    numbers: HashMap<SiteUrl, u32>,
    requests: Vec<CollectedRequest>,
    lacks_times: bool,
    ignored: u64,
}

impl TraceCollector {
    pub(super) fn new(keeps_urls: bool) -> Self {
        Self { keeps_urls, ..Self::default() }
    }

    pub(super) fn add(&mut self, request: &LoggedRequest) -> Result<()> {
        let url = SiteUrl {
            host: request.host.clone(),
            target: request.target.clone(),
            is_head: request.response.kind == LoggedKind::Head,
            logged_status: (!request.is_content()).then_some(request.status),
            has_guessed_offsets: false,
            logged_bytes: 0,
        };
        let is_wanted =
            if self.keeps_urls { url.is_sendable() } else { request.is_content() && !url.is_head };
        if !request.is_read() || !is_wanted {
            self.ignored += 1;
            return Ok(());
        }
        ensure!(
            self.requests.len() < REQUESTS_MAX,
            "the trace has more than {REQUESTS_MAX} requests; split it"
        );
        let next = self.numbers.len() as u32;
        self.lacks_times |= request.at_s.is_none();
        self.requests.push(CollectedRequest {
            object: *self.numbers.entry(url).or_insert(next),
            position: self.requests.len() as u32,
            at_s: request.at_s.unwrap_or_default(),
            response: request.response,
        });
        Ok(())
    }

    /// Sorts the requests by time, since logs are ordered by when responses ended.
    pub(super) fn finish(mut self, summary: ScanSummary) -> Result<ParsedTrace> {
        let wanted = if self.keeps_urls { "GET or HEAD of a valid path" } else { "successful GET" };
        ensure!(!self.requests.is_empty(), "the trace has no request that is a {wanted}");
        let is_timed = !self.lacks_times;
        // Times are not negative, so their bits have their order.
        let order = |it: &CollectedRequest| (is_timed.then_some(it.at_s.to_bits()), it.position);
        let unplaced = self.requests.iter().filter(|it| it.response.lacks_offset());
        let guessed: HashSet<_> = unplaced.map(|it| it.object).collect();
        let is_log = summary.formats.iter().any(|format| *format != TABLE);
        // A table states the size of the object in each request.
        if is_log {
            self.requests.sort_unstable_by_key(|it| (it.object, order(it)));
            for requests in self.requests.chunk_by_mut(|one, next| one.object == next.object) {
                place_responses(requests, |it| &mut it.response);
            }
        } else {
            self.requests.iter_mut().for_each(|it| it.response.size_bytes = it.response.bytes);
        }
        self.requests.sort_unstable_by_key(order);
        if is_log && is_timed {
            spread_whole_seconds(&mut self.requests);
        }
        let mut trace = ParsedTrace { notes: summary.notes.texts, ..ParsedTrace::default() };
        let mut renumbered = HashMap::new();
        for &CollectedRequest { object, at_s, response, .. } in &self.requests {
            let next = renumbered.len() as u32;
            let object = *renumbered.entry(object).or_insert(next);
            trace.requests.push(TraceRequest { object, bytes: response.size_bytes });
            trace.responses.push(response.cut_as_range());
            if is_timed {
                let since = Duration::try_from_secs_f64(at_s - self.requests[0].at_s);
                trace.timestamps.push(since.unwrap_or_default());
            }
        }
        if self.keeps_urls {
            let mut longest = vec![0_u64; self.numbers.len()];
            for CollectedRequest { object, response, .. } in &self.requests {
                if matches!(response.kind, LoggedKind::Whole | LoggedKind::Range { .. }) {
                    longest[*object as usize] = response.bytes.max(longest[*object as usize]);
                }
            }
            let mut urls: Vec<_> = self.numbers.into_iter().collect();
            urls.sort_by_cached_key(|(_, number)| renumbered.get(number));
            trace.urls = urls
                .into_iter()
                .map(|(url, number)| SiteUrl {
                    has_guessed_offsets: guessed.contains(&number),
                    logged_bytes: longest[number as usize],
                    ..url
                })
                .collect();
        }
        if self.ignored > 0 {
            let requests = show_counted(self.ignored, "request");
            trace.notes.push(format!("left out {requests}: only a {wanted} is replayed"));
        }
        Ok(trace)
    }
}

/// If the sorted `requests` have only whole seconds, spaces those of each second evenly. A replay
/// would otherwise measure bursts that the site never had.
fn spread_whole_seconds(requests: &mut [CollectedRequest]) {
    if requests.iter().any(|it| it.at_s.fract() > 0.0) {
        return;
    }
    for second in requests.chunk_by_mut(|one, next| one.at_s == next.at_s) {
        let count = second.len() as f64;
        for (index, request) in second.iter_mut().enumerate() {
            request.at_s += index as f64 / count;
        }
    }
}
