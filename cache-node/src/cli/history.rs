//! `shoal history`: lists who purged or changed what, and checks that list on all voters.

use clap::Args;
use http::Method;
use serde_json::Value;
use shoal_proto::limits::{HISTORY_ENTRIES_MAX, HISTORY_PAGE_MAX};

use super::control::ControlArgs;
use super::exit::CliError;
use super::output::{Column, format_table, print_as};
use super::status::format_date;
use crate::admin::changes::{HistoryList, HistoryVerdict, ListedChange, VoterVerdict};

/// `shoal history`'s flags.
#[derive(Debug, Args)]
pub(super) struct HistoryArgs {
    /// Only the entries of this site
    #[arg(long, value_name = "NAME", value_parser = parse_word)]
    site: Option<String>,
    /// Most entries to list, newest first
    #[arg(long, default_value = "50", value_name = "COUNT",
        value_parser = clap::value_parser!(u32).range(1..=HISTORY_ENTRIES_MAX as i64))]
    limit: u32,
    /// Only entries with a lower number
    #[arg(long, value_name = "NUMBER")]
    before: Option<u64>,
    /// Check the chain of hashes on every voter, and compare them
    #[arg(long, conflicts_with_all = ["site", "limit", "before"])]
    verify: bool,
    /// With --verify: fail unless the history still has the entry with this hash
    #[arg(long, value_name = "HASH", requires = "verify", value_parser = parse_word)]
    expect: Option<String>,
    #[command(flatten)]
    control: ControlArgs,
}

/// Accepts only text that needs no escaping in a query string.
fn parse_word(text: &str) -> Result<String, &'static str> {
    let is_plain =
        !text.is_empty() && text.chars().all(|c| c.is_ascii_alphanumeric() || "-_.".contains(c));
    is_plain.then(|| text.to_owned()).ok_or("expected letters, digits, '-', '_' or '.'")
}

/// Lists or verifies the history.
pub(super) fn run(args: &HistoryArgs) -> Result<(), CliError> {
    let control = &args.control;
    if !args.verify {
        let list = control.run(fetch_pages(args))?;
        return print_as(control.json, &list, || match &args.site {
            Some(site) if list.entries.is_empty() => {
                format!("no entries of site {site:?}; `shoal site list` shows the sites\n")
            }
            _ => format_list(&list),
        });
    }
    let query = args.expect.as_ref().map(|hash| format!("?expect={hash}")).unwrap_or_default();
    let path = format!("/v1/history/verify{query}");
    let verdict: HistoryVerdict = control.run(control.call(Method::GET, &path, Value::Null))?;
    print_as(control.json, &verdict, || format_verdict(&verdict))?;
    if verdict.intact { Ok(()) } else { Err(CliError::run(format_remedy(&verdict))) }
}

async fn fetch_pages(args: &HistoryArgs) -> Result<HistoryList, CliError> {
    let mut list = HistoryList::default();
    let limit = args.limit as usize;
    for listed in (0..limit).step_by(HISTORY_PAGE_MAX) {
        let mut path = format!("/v1/history?limit={}", HISTORY_PAGE_MAX.min(limit - listed));
        let before = list.entries.last().map(|entry| entry.number).or(args.before);
        path.extend(before.map(|number| format!("&before={number}")));
        path.extend(args.site.as_ref().map(|site| format!("&site={site}")));
        let page: HistoryList = args.control.call(Method::GET, &path, Value::Null).await?;
        list.entries.extend(page.entries);
        list.has_more = page.has_more;
        if !list.has_more {
            break;
        }
    }
    Ok(list)
}

fn format_list(list: &HistoryList) -> String {
    let Some(oldest) = list.entries.last() else { return "no entries\n".to_owned() };
    let columns: &[Column<'_, ListedChange>] = &[
        (">entry", &|entry| entry.number.to_string()),
        ("time", &|entry| format_date(entry.time_ms)),
        ("caller", &|entry| entry.caller.clone()),
        ("at", &|entry| entry.member.clone()),
        ("action", &|entry| entry.action.clone()),
        ("result", &|entry| entry.result.clone()),
        ("subject", &|entry| entry.subject.clone()),
        ("what", &|entry| format_target(entry) + &format_reach(entry)),
    ];
    let more = list.has_more.then(|| format!("\nolder entries: add --before {}\n", oldest.number));
    format_table(&list.entries, columns) + &more.unwrap_or_default()
}

fn format_target(entry: &ListedChange) -> String {
    match (&entry.previous_revision, &entry.revision, &entry.target) {
        (Some(before), Some(after), _) => format!("revision {after}, was {before}"),
        (Some(before), None, _) => format!("was revision {before}"),
        (None, Some(after), _) => format!("revision {after}"),
        // A tag may contain a line break, or a terminal's control sequence.
        (None, None, Some(target)) => target.replace(char::is_control, "\u{fffd}"),
        (None, None, None) => "(encrypted)".to_owned(),
    }
}

/// What became of a purge outside this cluster; empty if there is nothing.
fn format_reach(entry: &ListedChange) -> String {
    let list = |title: &str, names: &[String]| {
        (!names.is_empty()).then(|| format!("{title} {}", names.join(", ")))
    };
    let parts = [
        list("confirmed by", &entry.regions_confirmed),
        list("not by", &entry.regions_missing),
        entry.webhook_failed.then(|| "the webhook failed".to_owned()),
    ];
    let parts: Vec<_> = parts.into_iter().flatten().collect();
    if parts.is_empty() { String::new() } else { format!(" ({})", parts.join("; ")) }
}

fn format_verdict(verdict: &HistoryVerdict) -> String {
    let title = format!("hash of entry {}", verdict.number);
    let columns: &[Column<'_, VoterVerdict>] = &[
        ("voter", &|voter| voter.name.clone()),
        ("history", &|voter| voter.verdict.replace('-', " ")),
        (&title, &|voter| voter.hash.clone()),
    ];
    format_table(&verdict.voters, columns)
}

fn format_remedy(verdict: &HistoryVerdict) -> String {
    const REPLACE: &str = "keep a copy of its data directory, empty it (with role auto, only raft/), and start it again";
    let voters = verdict.voters.iter().filter_map(
        |VoterVerdict { name, verdict, failure, .. }| match verdict.as_str() {
            "same" => None,
            "no-answer" => Some(format!("no answer from {name}: {failure}; check its log")),
            "broken" => Some(format!("at {name}, {failure}; {REPLACE}")),
            _ => Some(format!("the history of {name} differs from the others; {REPLACE}")),
        },
    );
    let missing = "no entry has the hash in --expect: the history was restored, altered or begun \
                   anew, or has dropped that entry for newer ones";
    let missing = (verdict.has_expected == Some(false)).then(|| missing.to_owned());
    voters.chain(missing).collect::<Vec<_>>().join("\n")
}
