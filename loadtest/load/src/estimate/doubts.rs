//! The warnings about how a log was read (PURE): what was skipped, which fields are missing, and which
//! symptoms suggest a mistake.

use super::coverage::check_coverage;
use super::document::EstimateReport;
use super::rules::OriginCause;
use super::survey::LogSurvey;
use super::volume::{MINUTE_MS, TrafficVolume};
use super::warnings::{EstimateWarning, WarningKind};
use crate::units::show_count;
use crate::workload::trace::{LogReading, NoteGroup, NoteKind, ScanSummary, TABLE};

/// Every log has a few strange requests. A symptom is reported from this share of the traffic on.
const NOTABLE_PCT: f64 = 5.0;
/// Symptoms that are normal in moderation are reported from this share on.
const DOMINANT_PCT: f64 = 50.0;
/// In a shorter log, one URL or pairs of requests may dominate by chance.
const PATTERN_REQUESTS_MIN: f64 = 100.0;
/// The usual names of nginx's path after a rewrite.
const REWRITTEN: [&str; 3] = ["uri", "$uri", "$document_uri"];

struct LogDoubts<'a> {
    report: &'a EstimateReport,
    survey: &'a LogSurvey,
    scan: &'a ScanSummary,
    /// If different objects count as one, all of this offload may be wrong.
    offload_pct: f64,
    found: Vec<EstimateWarning>,
}

pub(super) fn list_doubts(
    report: &EstimateReport,
    survey: &LogSurvey,
    scan: &ScanSummary,
) -> Vec<EstimateWarning> {
    let offload_pct = report.recommended.offload.max_pct();
    let mut doubts = LogDoubts { report, survey, scan, offload_pct, found: Vec::new() };
    scan.notes.groups.iter().for_each(|(kind, group)| doubts.add_note(*kind, group));
    scan.readings.iter().for_each(|reading| doubts.check_fields(reading));
    doubts.check_hosts();
    doubts.check_values();
    doubts.check_objects();
    doubts.found.extend(check_coverage(survey));
    doubts.found
}

impl LogDoubts<'_> {
    fn warn(&mut self, kind: WarningKind, effect_pct: f64, text: impl Into<String>) {
        self.found.push(EstimateWarning::new(kind, Some(effect_pct), text));
    }

    fn measure_pct(&self, volume: TrafficVolume) -> f64 {
        volume.to_share(self.survey.total).max_pct()
    }

    fn measure_sampled_pct(&self, volume: TrafficVolume) -> f64 {
        self.measure_pct(volume.scale(1.0 / self.survey.sample.share())).min(100.0)
    }

    fn add_note(&mut self, kind: NoteKind, group: &NoteGroup) {
        let (lines, requests) = (group.lines as f64, self.scan.requests as f64);
        let (kind, share) = match kind {
            NoteKind::SkippedFile => {
                (WarningKind::Skipped, Some(group.notes as f64 / self.scan.files as f64))
            }
            NoteKind::ErrorLog => (WarningKind::Skipped, Some(0.0)),
            NoteKind::StrayLines | NoteKind::IgnoredLine => {
                (WarningKind::Skipped, Some(lines / (lines + requests)))
            }
            NoteKind::CopiedFile | NoteKind::OwnRequests => {
                (WarningKind::Duplicates, Some(lines / (lines + requests)))
            }
            NoteKind::GuessedColumns => (WarningKind::Format, None),
            NoteKind::GuessedFormat => (WarningKind::Format, Some(lines / requests)),
            NoteKind::GuessedHost => (WarningKind::Host, Some(lines / requests)),
            NoteKind::NoStatus => {
                (WarningKind::Status, Some(lines / requests * self.offload_pct / 100.0))
            }
            NoteKind::UnreadableTime => (WarningKind::Time, Some(lines / requests)),
            // The caveat about ranges has their measured effect.
            NoteKind::GuessedOffsets => return,
        };
        let more = match group.notes {
            1 => String::new(),
            notes => format!(" ({} more like it)", show_count(notes - 1)),
        };
        let text = format!("Log: {}{more}.", group.first);
        self.found.push(EstimateWarning::new(kind, share.map(|it| 100.0 * it), text));
    }

    fn check_fields(&mut self, reading: &LogReading) {
        if reading.format == TABLE {
            return;
        }
        let limit_pct = |requests: u64| {
            (100.0 * requests as f64 / self.scan.requests as f64).min(self.offload_pct)
        };
        let (all_pct, cut_pct) = (limit_pct(reading.requests), limit_pct(reading.cut_queries));
        let path = reading.fields.path.as_deref().unwrap_or_default();
        if reading.may_lack_query && reading.queries == 0 {
            let text = format!(
                "No URL in `{path}` has a query, so URLs that differ only in their query count as \
                 one object. If the log has it elsewhere, add --field query=NAME."
            );
            self.warn(WarningKind::Query, all_pct, text);
        }
        if reading.cut_queries > reading.queries {
            let text = "URLs end at their question mark, so those that differ only in their query \
                 count as one object. Log the query (in Squid, strip_query_terms off).";
            self.warn(WarningKind::Query, cut_pct, text);
        }
        // A value that has a query is the client's own URL, whatever its name.
        let is_bare_path = reading.fields.query != reading.fields.path || reading.queries == 0;
        if (REWRITTEN.contains(&path) && is_bare_path) || path.starts_with("$uri$") {
            let text = format!(
                "The path is `{path}`, which nginx logs after rewrites, so different URLs may count \
                 as one object. Log $request_uri."
            );
            self.warn(WarningKind::Path, all_pct, text);
        }
        if reading.fields.method.is_none() {
            let text = "The log has no method, so every request counts as a GET.";
            self.found.push(EstimateWarning::new(WarningKind::Method, None, text));
        }
    }

    fn check_hosts(&mut self) {
        let (lines, keys) = (&self.survey.symptoms, &self.survey.sample.symptoms);
        let clients_pct = self.measure_pct(lines.sum_client_hosts());
        if clients_pct >= NOTABLE_PCT {
            let text = "The hosts look like the addresses of clients, so each client has its own \
                 objects. Name the right field with --field host=NAME, or one host with --host.";
            self.warn(WarningKind::Host, clients_pct, text);
        }
        let servers_pct = self.measure_pct(lines.with_address);
        if clients_pct < NOTABLE_PCT && servers_pct > DOMINANT_PCT {
            let text = "The hosts are IP addresses. If they are those of your servers, sites are mixed \
                 and each server has its own objects. Add --field host=NAME, or --host.";
            self.warn(WarningKind::Host, servers_pct, text);
        }
        if keys.separated_series.requests > 0.0 {
            let text = "Files without hosts have the same paths with different lengths, so they \
                 count as different sites. If they are one site's, add --host NAME.";
            self.warn(WarningKind::Host, self.measure_sampled_pct(keys.separated_series), text);
        }
        if keys.joined_series.requests > 0.0 {
            let text = "Files without hosts have the same paths with the same lengths, so they \
                 count as servers of one site. If they are different sites, estimate each alone.";
            self.warn(WarningKind::Host, self.measure_sampled_pct(keys.joined_series), text);
        }
        if lines.without_host.requests > 0.0 && self.has_logs() {
            let text = "The log has no host. If a file has several sites, their equal paths count \
                 as one object. Log the host, or confirm that there is only one with --host NAME.";
            self.found.push(EstimateWarning::new(WarningKind::Host, None, text));
        }
    }

    /// Whether any file is more than a table of IDs.
    fn has_logs(&self) -> bool {
        self.scan.formats.iter().any(|it| *it != TABLE)
    }

    fn check_values(&mut self) {
        let LogSurvey { total, uncached, symptoms, .. } = self.survey;
        let without_path_pct = self.measure_pct(symptoms.without_path);
        if without_path_pct >= DOMINANT_PCT && !self.scan.formats.contains(TABLE) {
            let text = "Most URLs do not begin with a slash. If their field is the wrong one, add \
                 --field url=NAME or --log-format.";
            self.warn(WarningKind::Path, without_path_pct, text);
        }
        for (cause, kind, what) in [
            (OriginCause::Status, WarningKind::Status, "responses are errors or redirects"),
            (OriginCause::Method, WarningKind::Method, "requests are neither GET nor HEAD"),
        ] {
            let pct = uncached.get(&cause).map_or(0.0, |it| it.to_share(*total).requests_pct);
            if pct > DOMINANT_PCT {
                self.warn(kind, pct, format!("Most {what}. Check how the log was read."));
            }
        }
        if total.bytes < total.requests {
            let text = "Nearly all responses have 0 bytes. Name the field of the bytes sent with \
                 --field bytes=NAME or --log-format.";
            self.warn(WarningKind::Size, 100.0, text);
        }
    }

    fn check_objects(&mut self) {
        let keys = &self.survey.sample.symptoms;
        let unusual_pct = self.measure_sampled_pct(keys.unusual_lengths);
        if unusual_pct >= NOTABLE_PCT {
            let text = "Responses for one URL have many different lengths, but may count as one \
                 object. Clients may have cancelled, the content may change or be personal, or the \
                 log may lack a part of the URL.";
            self.warn(WarningKind::Size, unusual_pct.min(self.offload_pct), text);
        }
        let requests = self.survey.total.requests;
        if requests < PATTERN_REQUESTS_MIN {
            return;
        }
        let top_pct = 100.0 * keys.top_requests / requests;
        if top_pct > DOMINANT_PCT {
            let text = "One URL gets most requests. It may be a health check, or the path after a \
                 rewrite. Remove health checks from the log, or add --field url=NAME.";
            self.warn(WarningKind::Path, top_pct.min(self.offload_pct), text);
        }
        let echoed = TrafficVolume { bytes: 0.0, ..keys.echoed };
        let echoed_pct = self.measure_sampled_pct(echoed);
        // In a very short log, all requests are close to each other.
        let is_long = self.report.log.period_s.is_some_and(|it| it * 1e3 >= MINUTE_MS as f64);
        if echoed_pct > DOMINANT_PCT && is_long {
            let text = "Most requests come in pairs within a second, and the second counts as a hit. \
                 If two proxies have logged each request, give only the log of the outer one.";
            self.warn(WarningKind::Duplicates, echoed_pct / 2.0, text);
        }
    }
}
