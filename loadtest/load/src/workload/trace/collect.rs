//! Collects the requests of a scan into a trace that can be replayed (PURE).

use std::collections::HashMap;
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
        // A table states the size of the object in each request.
        if summary.formats.iter().any(|format| *format != TABLE) {
            self.requests.sort_unstable_by_key(|it| (it.object, order(it)));
            for requests in self.requests.chunk_by_mut(|one, next| one.object == next.object) {
                place_responses(requests, |it| &mut it.response);
            }
        } else {
            self.requests.iter_mut().for_each(|it| it.response.size_bytes = it.response.bytes);
        }
        self.requests.sort_unstable_by_key(order);
        let mut trace = ParsedTrace { notes: summary.notes, ..ParsedTrace::default() };
        let mut renumbered = HashMap::new();
        for &CollectedRequest { object, at_s, response, .. } in &self.requests {
            let next = renumbered.len() as u32;
            let object = *renumbered.entry(object).or_insert(next);
            trace.requests.push(TraceRequest { object, bytes: response.size_bytes });
            trace.responses.push(response);
            if is_timed {
                let since = Duration::try_from_secs_f64(at_s - self.requests[0].at_s);
                trace.timestamps.push(since.unwrap_or_default());
            }
        }
        if self.keeps_urls {
            let mut urls: Vec<_> = self.numbers.into_iter().collect();
            urls.sort_by_cached_key(|(_, number)| renumbered.get(number));
            trace.urls = urls.into_iter().map(|(url, _)| url).collect();
        }
        if self.ignored > 0 {
            let requests = show_counted(self.ignored, "request");
            trace.notes.push(format!("left out {requests}: only a {wanted} is replayed"));
        }
        Ok(trace)
    }
}
