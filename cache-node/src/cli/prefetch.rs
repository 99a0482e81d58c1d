//! `shoal prefetch`: has nodes get objects before anybody asks for them, shows the progress, and names
//! what failed.

use std::time::Duration;

use clap::Args;
use http::Method;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::control::ControlArgs;
use super::exit::Failure;
use super::list::{Entry, UrlList, split, url_fault};
use super::output::{bar, print_as, show_progress};
use crate::clock;
use crate::text::units::format_size;

/// Path of the control call.
const PATH: &str = "/v1/prefetch";
/// Path of the call that only checks.
const CHECK_PATH: &str = "/v1/prefetch/check";
/// URLs of one call.
const CALL_URLS_MAX: usize = 2_000;
/// Pause between two queries for the progress.
const LOOK_EVERY: Duration = Duration::from_millis(200);
/// Failures that are printed.
const SHOWN_MAX: usize = 20;

/// `shoal prefetch`'s flags.
#[derive(Debug, Args)]
pub(super) struct PrefetchArgs {
    /// URLs, as clients request them
    #[arg(value_name = "URL")]
    urls: Vec<String>,
    /// A file with one URL per line, or - for standard input, which is also read if no URL is given
    #[arg(long, value_name = "FILE")]
    file: Option<String>,
    /// Target nodes: all, a comma-separated list of names, or zone=ZONE
    #[arg(long, default_value = "all", value_name = "NODES", value_parser = whom)]
    to: Value,
    #[command(flatten)]
    control: ControlArgs,
}

/// What `shoal prefetch --json` prints. `GET /v1/prefetch/ID` returns the same with `finished` and
/// without `took_ms`.
#[derive(Debug, Default, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "PrefetchReport")]
pub(super) struct Report {
    /// Objects to fetch: URLs times nodes.
    total: u64,
    /// Fetched, or there already.
    done: u64,
    /// Not fetched; the exit code is 1 when there is one.
    failed: u64,
    /// Body bytes that nodes received, from the origin and from one another.
    bytes: u64,
    /// What failed, at most 100 of each call.
    failures: Vec<Failed>,
    #[serde(default, skip_serializing)]
    finished: bool,
    /// Milliseconds in total.
    #[serde(default)]
    took_ms: f64,
}

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "PrefetchFailure")]
struct Failed {
    /// The URL.
    url: String,
    /// The node that could not fetch it.
    node: String,
    /// Why.
    message: String,
}

/// Which nodes, as the control call takes them.
fn whom(text: &str) -> Result<Value, String> {
    match text.split_once('=') {
        None if text == "all" => Ok(json!({})),
        Some(("zone", zone)) if !zone.is_empty() => Ok(json!({ "zone": zone })),
        None if text.split(',').all(|name| !name.is_empty()) => {
            Ok(json!({ "nodes": text.split(',').collect::<Vec<_>>() }))
        }
        _ => Err("expected \"all\", comma-separated node names, or \"zone=ZONE\"".into()),
    }
}

/// Prefetches and reports.
pub(super) fn run(args: &PrefetchArgs) -> Result<(), Failure> {
    let list = args.list()?;
    let begun = clock::monotonic();
    let done = args.control.run(args.prefetch(&list));
    show_progress("");
    let mut sum = done?;
    sum.took_ms = (clock::since(begun).as_secs_f64() * 1e6).round() / 1e3;
    print_as(args.control.json, &sum, || text(&sum))?;
    if sum.failed == 0 { Ok(()) } else { Err(Failure::run(failures(&sum, sum.failed))) }
}

impl PrefetchArgs {
    /// All URLs that are named.
    fn list(&self) -> Result<UrlList, Failure> {
        let list = UrlList::read(&self.urls, self.file.as_deref(), self.urls.is_empty())?;
        if list.entries.is_empty() {
            let what = "no URL; give some as arguments, with --file, or on standard input";
            return Err(Failure::usage(what));
        }
        list.check(url_fault)?;
        Ok(list)
    }

    async fn prefetch(&self, list: &UrlList) -> Result<Report, Failure> {
        let parts = parts(&list.entries);
        let body = |part: &[Entry]| {
            let urls: Vec<&String> = part.iter().map(|entry| &entry.url).collect();
            json!({ "urls": urls, "to": self.to })
        };
        let lines = |part: &[Entry]| part.iter().map(|entry| entry.line).collect();
        let bodies = parts.iter().map(|part| (body(part), lines(part)));
        list.check_calls(&self.control, CHECK_PATH, bodies).await?;
        let mut sum = Report::default();
        for part in parts {
            let begun: Value = self.control.call(Method::POST, PATH, body(part)).await?;
            let path = format!("{PATH}/{}", begun["id"].as_str().unwrap_or_default());
            sum = self.follow(&path, sum, list.entries.len() as u64).await?;
        }
        Ok(sum)
    }

    /// Waits until a prefetch has finished, and adds it to `before`. Fails if there is no progress for
    /// `--timeout`.
    async fn follow(&self, path: &str, before: Report, urls: u64) -> Result<Report, Failure> {
        let (mut last, mut moved) = ((0, 0), clock::monotonic());
        loop {
            let report: Report = self.control.call(Method::GET, path, Value::Null).await?;
            show_progress(&progress(&before, &report, urls));
            if report.finished {
                return Ok(before.plus(report));
            }
            let now = (report.done + report.failed, report.bytes);
            if now != last {
                (last, moved) = (now, clock::monotonic());
            }
            if clock::since(moved) >= self.control.timeout {
                return Err(Failure::run(format!(
                    "no progress for {:?}: {} of {} fetched so far\nThe prefetch continues; \
                     check it with GET {path}, or wait longer with --timeout.",
                    self.control.timeout, report.done, report.total
                )));
            }
            tokio::time::sleep(LOOK_EVERY).await;
        }
    }
}

/// As many URLs at a time as a call may have.
fn parts(entries: &[Entry]) -> Vec<&[Entry]> {
    split(entries, CALL_URLS_MAX, |entry| entry.url.len() + 3)
}

impl Report {
    fn plus(mut self, part: Self) -> Self {
        self.total += part.total;
        self.done += part.done;
        self.failed += part.failed;
        self.bytes += part.bytes;
        self.failures.extend(part.failures);
        self
    }
}

fn progress(before: &Report, now: &Report, urls: u64) -> String {
    let failed = before.failed + now.failed;
    let total = (before.total + now.total).max(urls).max(1);
    let bytes = format_size(before.bytes + now.bytes);
    bar(before.done + now.done + failed, total, &format!("{failed} failed, {bytes}"))
}

fn text(sum: &Report) -> String {
    let Report { total, done, failed, bytes, took_ms, .. } = sum;
    let (size, took_s) = (format_size(*bytes), took_ms / 1e3);
    format!("{done} of {total} fetched, {failed} failed, {size} in {took_s:.1} s\n")
}

fn failures(sum: &Report, failed: u64) -> String {
    let shown = sum.failures.iter().take(SHOWN_MAX);
    let named = shown.map(|of| format!("\n{} on {}: {}", of.url, of.node, of.message));
    let more = match failed.saturating_sub(sum.failures.len().min(SHOWN_MAX) as u64) {
        0 => String::new(),
        more => format!("\nand {more} more; --json lists up to 100 per call"),
    };
    format!("{failed} of {} failed{}{more}", sum.total, named.collect::<String>())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli::list::CALL_BYTES_MAX;

    fn report() -> Report {
        let failed = |n: u64| Failed {
            url: format!("http://d/{n}"),
            node: "node-1".to_owned(),
            message: "the origin answers 404".to_owned(),
        };
        let failures = (0..2).map(failed).collect();
        let (total, done, failed, bytes) = (6, 4, 2, 3 << 20);
        Report { total, done, failed, bytes, failures, finished: true, took_ms: 1_500.0 }
    }

    #[test]
    fn nodes_are_named_three_ways() {
        assert_eq!(whom("all"), Ok(json!({})));
        assert_eq!(whom("a,b"), Ok(json!({ "nodes": ["a", "b"] })));
        assert_eq!(whom("zone=z1"), Ok(json!({ "zone": "z1" })));
        for wrong in ["", "a,", "zone=", "rack=1"] {
            assert!(whom(wrong).is_err(), "{wrong:?}");
        }
    }

    #[test]
    fn long_lists_go_in_parts() {
        let entry = |url| Entry { url, line: None };
        let urls: Vec<_> =
            (0..2 * CALL_URLS_MAX + 1).map(|n| entry(format!("http://d/{n}"))).collect();
        assert_eq!(
            parts(&urls).iter().map(|part| part.len()).collect::<Vec<_>>(),
            [2_000, 2_000, 1]
        );
        let long = ["x".repeat(CALL_BYTES_MAX), "y".repeat(10)].map(entry);
        assert_eq!(parts(&long).len(), 2, "one that is too long for any call is refused there");
        assert!(parts(&[]).is_empty());
    }

    #[test]
    fn people_see_how_far_it_is_and_what_failed() {
        let now = Report { failures: Vec::new(), ..report() };
        let bar = progress(&Report::default(), &now, 12);
        assert!(bar.ends_with("[###############---------------] 6/12, 2 failed, 3 MiB"), "{bar:?}");
        assert_eq!(text(&report()), "4 of 6 fetched, 2 failed, 3 MiB in 1.5 s\n");
        let told = failures(&report(), 5);
        assert!(
            told.contains("http://d/1 on node-1: the origin answers 404\nand 3 more"),
            "{told}"
        );
    }
}
