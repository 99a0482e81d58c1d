//! `shoal prefetch`: makes nodes fetch objects before clients request them, shows the progress, and
//! lists failures.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::time::Duration;

use clap::Args;
use http::Method;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};
use shoal_base::clock;
use shoal_http::names::{NAMES_MAX, is_name};
use shoal_proto::units::format_size;

use super::control::ControlArgs;
use super::exit::CliError;
use super::list::{UrlEntry, UrlList, find_url_fault, split};
use super::names::{ExpansionReport, NameArgs, check_list, has_names};
use super::output::{draw_bar, print_as, progress_bar, show_progress};
use super::prefetch_jobs::{PATH, parse_id, run_cancel, run_list};
use crate::admin::prefetches::PrefetchFailure;

/// Path of the call that only checks.
const CHECK_PATH: &str = "/v1/prefetch/check";
/// Path of the call that lists the requests of names.
const EXPAND_PATH: &str = "/v1/names/expand";
/// Most URLs per call.
const CALL_URLS_MAX: usize = 2_000;
/// Poll interval.
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// The time left is estimated from the progress within this time.
const RATE_WINDOW: Duration = Duration::from_secs(20);
/// Progress before this time is not part of the rate: it includes what the nodes already had.
const RATE_DELAY: Duration = Duration::from_millis(1_500);
/// Minimum progress for estimating a rate: a few manifests do not show how fast the layers arrive.
const RATE_BYTES_MIN: u64 = 1024 * 1024;
/// Most failures that are printed.
const SHOWN_MAX: usize = 20;

/// `shoal prefetch`'s flags.
#[derive(Debug, Args)]
pub(super) struct PrefetchArgs {
    /// URLs as clients request them, or names: image:REFERENCE, model:NAME[@REVISION],
    /// dataset:NAME[@REVISION], ollama:MODEL[:TAG], s3://BUCKET/PREFIX, hls:URL or sitemap:URL
    #[arg(value_name = "URL")]
    urls: Vec<String>,
    /// A file with one URL or name per line, or - for standard input, which is also read if no URL is given
    #[arg(long, value_name = "FILE")]
    file: Option<String>,
    /// Target nodes: all, or a comma-separated list of names, zone=ZONE, pool=POOL and count=NUMBER
    #[arg(long, default_value = "all", value_name = "NODES", value_parser = parse_target_nodes)]
    to: Value,
    /// The site that serves the names, or the URL at which clients reach it [default: the only one]
    #[arg(long, value_name = "SITE")]
    site: Option<String>,
    /// List the objects and their size, and fetch none of them
    #[arg(long)]
    dry_run: bool,
    /// List the prefetches of all nodes, with their ids
    #[arg(long, conflicts_with_all = ["urls", "file", "to", "site", "dry_run", "cancel"])]
    list: bool,
    /// Cancel the prefetch with this id
    #[arg(long, value_name = "ID", value_parser = parse_id)]
    #[arg(conflicts_with_all = ["urls", "file", "to", "site", "dry_run"])]
    cancel: Option<String>,
    #[command(flatten)]
    selection: NameArgs,
    #[command(flatten)]
    control: ControlArgs,
}

/// What `shoal prefetch --json` prints.
#[derive(Debug, Default, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "PrefetchReport")]
pub(super) struct PrefetchReport {
    /// Objects to fetch: URLs times nodes.
    total: u64,
    /// Fetched, or already cached.
    done: u64,
    /// Not fetched; any failure makes the exit code 1.
    failed: u64,
    /// Body bytes that nodes received, from the origin and from one another.
    bytes: u64,
    /// The sizes of the objects of names, as far as they are known in advance, times the nodes.
    #[serde(default)]
    total_bytes: u64,
    /// How much of `total_bytes` the nodes have.
    #[serde(default)]
    ready_bytes: u64,
    /// The failures, at most 100 per call.
    failures: Vec<PrefetchFailure>,
    #[serde(default, skip_serializing)]
    finished: bool,
    /// The prefetch was cancelled, which makes the exit code 1.
    #[serde(default)]
    cancelled: bool,
    /// Milliseconds in total.
    #[serde(default)]
    took_ms: f64,
}

/// Parses `--to` into the form that the control call takes.
fn parse_target_nodes(text: &str) -> Result<Value, String> {
    let invalid = || {
        "expected \"all\", or a comma-separated list of node names, zone=ZONE, pool=POOL and \
         count=NUMBER"
    };
    let mut targets = Map::new();
    let mut nodes = Vec::new();
    if text != "all" {
        for term in text.split(',') {
            let (key, value) = match term.split_once('=') {
                None if !term.is_empty() => {
                    nodes.push(term);
                    continue;
                }
                Some((key @ ("zone" | "pool"), name)) if !name.is_empty() => (key, json!(name)),
                Some(("count", count)) => {
                    ("count", json!(count.parse::<u32>().map_err(|_| invalid())?))
                }
                _ => return Err(invalid().into()),
            };
            if targets.insert(key.to_owned(), value).is_some() {
                return Err(invalid().into());
            }
        }
    }
    targets.extend((!nodes.is_empty()).then(|| ("nodes".to_owned(), json!(nodes))));
    Ok(targets.into())
}

/// Prefetches and reports.
pub(super) fn run(args: &PrefetchArgs) -> Result<(), CliError> {
    if args.list {
        return run_list(&args.control);
    }
    if let Some(id) = &args.cancel {
        return run_cancel(&args.control, id);
    }
    let list = args.read_urls()?;
    if args.dry_run {
        let report = args.control.run(args.expand(&list))?;
        return print_as(args.control.json, &report, || report.text());
    }
    let begun = clock::monotonic();
    let running_id = RefCell::new(None);
    let done = args.control.run(async {
        tokio::select! {
            biased;
            Ok(()) = tokio::signal::ctrl_c() => {
                Err(CliError::run(format_interruption(running_id.take().as_deref())))
            }
            done = args.prefetch(&list, &running_id) => done,
        }
    });
    show_progress("");
    let mut sum = done?;
    sum.took_ms = (clock::since(begun).as_secs_f64() * 1e6).round() / 1e3;
    print_as(args.control.json, &sum, || format_summary(&sum))?;
    if sum.cancelled {
        return Err(CliError::run("the prefetch was cancelled"));
    }
    if sum.failed == 0 { Ok(()) } else { Err(CliError::run(format_failures(&sum, sum.failed))) }
}

impl PrefetchArgs {
    /// Reads and checks the URLs.
    fn read_urls(&self) -> Result<UrlList, CliError> {
        let list = UrlList::read(&self.urls, self.file.as_deref(), self.urls.is_empty())?;
        if list.entries.is_empty() {
            let what = "no URL; give some as arguments, with --file, or on standard input";
            return Err(CliError::usage(what));
        }
        check_list(&list, find_url_fault)?;
        if self.selection.selects() && !has_names(&list) {
            return Err(CliError::usage(
                "--platform, --include and --exclude need a name, not a URL",
            ));
        }
        Ok(list)
    }

    async fn expand(&self, list: &UrlList) -> Result<ExpansionReport, CliError> {
        let spec = |entry: &UrlEntry| {
            if is_name(&entry.url) {
                self.selection.spec(&entry.url, self.site.as_deref())
            } else {
                json!({ "name": entry.url })
            }
        };
        let login = self.selection.login()?;
        let mut report = ExpansionReport::default();
        for batch in list.entries.chunks(NAMES_MAX) {
            let names: Vec<_> = batch.iter().map(spec).collect();
            let body = json!({ "names": names, "login": login });
            report.add(self.control.call(Method::POST, EXPAND_PATH, body).await?);
        }
        Ok(report)
    }

    /// The body of a call. It has only the keys that it needs, so that older members accept URLs.
    fn body(&self, batch: &[UrlEntry], login: Option<&Value>) -> Value {
        let (names, urls): (Vec<_>, Vec<_>) =
            batch.iter().map(|entry| entry.url.as_str()).partition(|text| is_name(text));
        let mut body = json!({ "urls": urls, "to": self.to });
        if !names.is_empty() {
            let spec = |name: &&str| self.selection.spec(name, self.site.as_deref());
            body["names"] = names.iter().map(spec).collect();
        }
        if let Some(login) = login {
            body["login"] = login.clone();
        }
        body
    }

    /// Runs one prefetch per batch. `running_id` holds the id of the current prefetch.
    async fn prefetch(
        &self,
        list: &UrlList,
        running_id: &RefCell<Option<String>>,
    ) -> Result<PrefetchReport, CliError> {
        let login = self.selection.login()?;
        let body = |batch: &[UrlEntry]| self.body(batch, login.as_ref());
        let batches = split_into_calls(&list.entries);
        // Names need no separate check: the prefetch call validates them.
        if !has_names(list) {
            let lines = |batch: &[UrlEntry]| batch.iter().map(|entry| entry.line).collect();
            let bodies = batches.iter().map(|batch| (body(batch), lines(batch)));
            list.check_calls(&self.control, CHECK_PATH, bodies).await?;
        }
        let mut sum = PrefetchReport::default();
        for batch in batches {
            let begun: Value = self.control.call(Method::POST, PATH, body(batch)).await?;
            let id = begun["id"].as_str().unwrap_or_default();
            running_id.replace(Some(id.to_owned()));
            sum = self.follow(id, sum, list.entries.len() as u64).await?;
            running_id.take();
            if sum.cancelled {
                break;
            }
        }
        Ok(sum)
    }

    /// Waits until a prefetch has finished, and adds it to `before`. Fails if there is no progress for
    /// `--timeout`.
    async fn follow(
        &self,
        id: &str,
        before: PrefetchReport,
        urls: u64,
    ) -> Result<PrefetchReport, CliError> {
        let path = format!("{PATH}/{id}");
        let mut last = (0, 0, 0);
        let mut progressed_at = clock::monotonic();
        let begun = clock::monotonic();
        let mut rate = RecentProgress::default();
        loop {
            let report: PrefetchReport = self.control.poll(&path).await?;
            show_progress(&match report.total_bytes {
                0 => format_progress(&before, &report, urls),
                _ => format_byte_progress(&report, rate.estimate(clock::since(begun), &report)),
            });
            if report.finished {
                return Ok(before.plus(report));
            }
            let now = (report.done + report.failed, report.bytes, report.ready_bytes);
            if now != last {
                last = now;
                progressed_at = clock::monotonic();
            }
            if clock::since(progressed_at) >= self.control.timeout {
                return Err(CliError::run(format!(
                    "no progress for {:?}: {} of {} fetched so far; wait longer with --timeout\n{}",
                    self.control.timeout,
                    report.done,
                    report.total,
                    format_continuation(id)
                )));
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
}

fn format_continuation(id: &str) -> String {
    format!("The prefetch continues; stop it with `shoal prefetch --cancel {id}`.")
}

/// The message after Ctrl-C. Without an id, the member may still be resolving the names.
fn format_interruption(id: Option<&str>) -> String {
    let unknown = "The prefetch may still begin; find it with `shoal prefetch --list`, and stop it \
                   with `shoal prefetch --cancel ID`.";
    format!("interrupted\n{}", id.map_or_else(|| unknown.to_owned(), format_continuation))
}

/// Splits the entries into batches that fit into one call.
fn split_into_calls(entries: &[UrlEntry]) -> Vec<&[UrlEntry]> {
    split(entries, CALL_URLS_MAX, |entry| entry.url.len() + 3)
}

impl PrefetchReport {
    fn plus(mut self, batch: Self) -> Self {
        self.total += batch.total;
        self.done += batch.done;
        self.failed += batch.failed;
        self.bytes += batch.bytes;
        self.total_bytes += batch.total_bytes;
        self.ready_bytes += batch.ready_bytes;
        self.cancelled |= batch.cancelled;
        self.failures.extend(batch.failures);
        self
    }
}

fn format_progress(before: &PrefetchReport, now: &PrefetchReport, urls: u64) -> String {
    let failed = before.failed + now.failed;
    let total = (before.total + now.total).max(urls).max(1);
    let bytes = format_size(before.bytes + now.bytes);
    progress_bar(before.done + now.done + failed, total, &format!("{failed} failed, {bytes}"))
}

/// The ready bytes of a prefetch within the last [`RATE_WINDOW`], by the time since its start.
#[derive(Default)]
struct RecentProgress(VecDeque<(Duration, u64)>);

impl RecentProgress {
    /// Records a report, and returns the seconds left if the rate is known.
    fn estimate(&mut self, elapsed: Duration, report: &PrefetchReport) -> Option<u128> {
        self.0.push_back((elapsed, report.ready_bytes));
        self.0.retain(|(at, _)| *at >= RATE_DELAY && *at + RATE_WINDOW >= elapsed);
        // Nodes report their progress once per second.
        let (since, before) = self.0.front().filter(|(at, _)| (elapsed - *at).as_secs() > 0)?;
        let rest = u128::from(report.total_bytes.saturating_sub(report.ready_bytes));
        let gained = report.ready_bytes.checked_sub(*before).filter(|it| *it >= RATE_BYTES_MIN)?;
        Some((elapsed - *since).as_millis() * rest / 1_000 / u128::from(gained))
    }
}

/// The progress in bytes, and the time left.
fn format_byte_progress(report: &PrefetchReport, left_s: Option<u128>) -> String {
    let PrefetchReport { total_bytes, ready_bytes, failed, .. } = *report;
    let left = match left_s {
        None => String::new(),
        Some(seconds @ ..120) => format!(", {seconds} s left"),
        Some(seconds) => format!(", {} min left", seconds / 60),
    };
    let ready = format_size(ready_bytes);
    let total = format_size(total_bytes);
    format!("{} {ready} of {total}, {failed} failed{left}", draw_bar(ready_bytes, total_bytes))
}

fn format_summary(sum: &PrefetchReport) -> String {
    let PrefetchReport { total, done, failed, bytes, took_ms, .. } = sum;
    let size = format_size(*bytes);
    let took_s = took_ms / 1e3;
    format!("{done} of {total} fetched, {failed} failed, {size} in {took_s:.1} s\n")
}

fn format_failures(sum: &PrefetchReport, failed: u64) -> String {
    let shown = sum.failures.iter().take(SHOWN_MAX);
    let named =
        shown.map(|failure| format!("\n{} on {}: {}", failure.url, failure.node, failure.message));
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

    fn report() -> PrefetchReport {
        let failed = |n: u64| PrefetchFailure {
            url: format!("http://d/{n}"),
            node: "node-1".to_owned(),
            message: "the origin answers 404".to_owned(),
        };
        let failures = (0..2).map(failed).collect();
        let total = 6;
        let done = 4;
        let failed = 2;
        let bytes = 3 << 20;
        PrefetchReport {
            total,
            done,
            failed,
            bytes,
            failures,
            finished: true,
            cancelled: false,
            took_ms: 1_500.0,
            total_bytes: 8 << 20,
            ready_bytes: 2 << 20,
        }
    }

    #[test]
    fn target_is_all_nodes_names_or_a_zone() {
        assert_eq!(parse_target_nodes("all"), Ok(json!({})));
        assert_eq!(parse_target_nodes("a,b"), Ok(json!({ "nodes": ["a", "b"] })));
        assert_eq!(parse_target_nodes("zone=z1"), Ok(json!({ "zone": "z1" })));
        assert_eq!(parse_target_nodes("pool=p,count=2"), Ok(json!({ "pool": "p", "count": 2 })));
        for wrong in ["", "a,", "count=x", "zone=a,zone=b", "zone=", "rack=1"] {
            assert!(parse_target_nodes(wrong).is_err(), "{wrong:?}");
        }
    }

    #[test]
    fn long_lists_are_split_into_calls() {
        let entry = |url| UrlEntry { url, line: None };
        let urls: Vec<_> =
            (0..2 * CALL_URLS_MAX + 1).map(|n| entry(format!("http://d/{n}"))).collect();
        assert_eq!(
            split_into_calls(&urls).iter().map(|batch| batch.len()).collect::<Vec<_>>(),
            [2_000, 2_000, 1]
        );
        let long = ["x".repeat(CALL_BYTES_MAX), "y".repeat(10)].map(entry);
        assert_eq!(split_into_calls(&long).len(), 2, "an oversized URL gets a call of its own");
        assert!(split_into_calls(&[]).is_empty());
    }

    #[test]
    fn the_time_left_follows_the_recent_rate_and_ignores_what_nodes_had() {
        let mut recent = RecentProgress::default();
        let mut estimate = |seconds, ready_mib: u64| {
            let total_bytes = 1_000 << 20;
            let ready_bytes = ready_mib << 20;
            let report = PrefetchReport { total_bytes, ready_bytes, ..report() };
            recent.estimate(Duration::from_secs(seconds), &report)
        };
        assert_eq!([estimate(0, 0), estimate(1, 890), estimate(2, 900)], [None; 3]);
        assert_eq!(estimate(4, 920), Some(8));
        assert_eq!(estimate(24, 940), Some(60));
        assert_eq!(estimate(44, 940), None, "no progress");
    }

    #[test]
    fn progress_summary_and_failures_are_formatted() {
        let now = PrefetchReport { failures: Vec::new(), ..report() };
        let bar = format_progress(&PrefetchReport::default(), &now, 12);
        assert!(bar.ends_with("[###############---------------] 6/12, 2 failed, 3 MiB"), "{bar:?}");
        let bar = format_byte_progress(&now, Some(30));
        assert!(bar.ends_with("-] 2 MiB of 8 MiB, 2 failed, 30 s left"), "{bar:?}");
        assert_eq!(format_summary(&report()), "4 of 6 fetched, 2 failed, 3 MiB in 1.5 s\n");
        let message = format_failures(&report(), 5);
        assert!(
            message.contains("http://d/1 on node-1: the origin answers 404\nand 3 more"),
            "{message}"
        );
    }
}
