//! `shoal purge`: sends purges to one node, waits until no node serves the objects any more, and
//! reports which nodes confirmed and how long that took.
//!
//! Invariants: all targets are checked before anything is purged, however long the list is; if a
//! list is interrupted, the error shows where to resume. `--site` never selects the site of a name:
//! a script whose list of names is empty would purge that whole site.

mod report;

use clap::Args;
use http::Method;
use serde_json::{Value, json};
use shoal_http::keys::purge_target;
use shoal_http::names::{is_name, redact_message};

use super::control::{ControlArgs, refusal_error};
use super::exit::CliError;
use super::list::{UrlList, find_url_fault, split};
use super::listen_for_signals;
use super::names::{NameArgs, check_list, has_names};
use super::output::{confirm, print_as, progress_bar, show_progress};
pub(super) use report::PurgeResults;

/// Path of the control call.
const PATH: &str = "/v1/purge";
/// Path of the call that only checks.
const CHECK_PATH: &str = "/v1/purge/check";
/// Most purges per call: few enough to finish within the timeout.
const CALL_PURGES_MAX: usize = 250;

/// `shoal purge`'s flags.
#[derive(Debug, Args)]
pub(super) struct PurgeArgs {
    /// URLs as clients request them, or names as for `shoal prefetch`
    #[arg(value_name = "URL")]
    urls: Vec<String>,
    /// A file with one URL or name per line, or - for standard input, which is also read if no target is given
    #[arg(long, value_name = "FILE")]
    file: Option<String>,
    /// Purge everything under a URL, with any query; can be repeated
    #[arg(long, value_name = "URL")]
    prefix: Vec<String>,
    /// Purge the objects of --site with this tag (Surrogate-Key, Cache-Tag); can be repeated
    #[arg(long, value_name = "TAG", requires = "site")]
    tag: Vec<String>,
    /// The site that --tag applies to; without --tag, purge the whole site
    #[arg(long, value_name = "NAME")]
    site: Option<String>,
    /// The site that serves the names, or the URL at which clients reach it [default: the only one]
    #[arg(long, value_name = "SITE", conflicts_with = "site")]
    from: Option<String>,
    /// Mark objects as stale instead of removing them: they are revalidated before they are served
    /// again
    #[arg(long)]
    soft: bool,
    /// Purge --site after a deployment: everything is fetched anew, but scripts, styles and fonts that the
    /// origin no longer has are served for another day
    #[arg(long, requires = "site", conflicts_with_all = ["soft", "tag"])]
    deployment: bool,
    /// Purge a whole site without asking for confirmation
    #[arg(long, short)]
    yes: bool,
    #[command(flatten)]
    selection: NameArgs,
    #[command(flatten)]
    control: ControlArgs,
}

/// One purge.
#[derive(Clone, Debug)]
struct PendingPurge {
    /// Its name in reports.
    target: String,
    /// Its line in the list.
    line: Option<usize>,
    body: Value,
}

/// Purges and reports.
pub(super) fn run(args: &PurgeArgs) -> Result<(), CliError> {
    let list = args.list()?;
    check_list(&list, purge_url_fault)?;
    check_prefixes(&args.prefix)?;
    for tag in &args.tag {
        purge_target::read_tag(tag).map_err(CliError::usage)?;
    }
    if let Some(site) = args.whole_site()
        && !args.yes
    {
        confirm(&format!("Purge all objects of site {site:?}?"), "nothing was purged")?;
    }
    args.control.run(args.purge(&list, &args.purge_items(&list)))
}

impl PurgeArgs {
    /// The site that is purged as a whole.
    fn whole_site(&self) -> Option<&String> {
        if self.tag.is_empty() { self.site.as_ref() } else { None }
    }

    /// Reads the URLs from the arguments, the file or standard input.
    fn list(&self) -> Result<UrlList, CliError> {
        // Standard input is not read if any target is given, so scripts need not close it.
        let has_other_targets = !self.prefix.is_empty() || self.site.is_some();
        let has_targets = has_other_targets || !self.urls.is_empty();
        let list = UrlList::read(&self.urls, self.file.as_deref(), !has_targets)?;
        if list.entries.is_empty() && !has_other_targets {
            return Err(CliError::usage(
                "nothing to purge; name URLs as arguments, with --file or on standard input, or give \
                 --prefix, --tag or --site",
            ));
        }
        self.find_flag_fault(&list).map_or(Ok(list), |fault| Err(CliError::usage(fault)))
    }

    /// Why the flags do not fit the list, if they do not.
    fn find_flag_fault(&self, list: &UrlList) -> Option<String> {
        if has_names(list) {
            let site = self.site.as_ref()?;
            return Some(format!(
                "--site purges a whole site or its tags; for a name, write --from {site}"
            ));
        }
        if self.selection.selects() || self.from.is_some() {
            return Some("--from, --platform, --include and --exclude need a name".to_owned());
        }
        let is_empty = self.file.is_some() && list.entries.is_empty();
        let unconfirmed = if is_empty && !self.yes { self.whole_site() } else { None };
        unconfirmed.map(|site| {
            format!(
                "the list is empty, and --site would purge all objects of site {site:?}; add \
                 --yes if you mean that"
            )
        })
    }

    fn purge_items(&self, list: &UrlList) -> Vec<PendingPurge> {
        let item =
            |target: &String, body| PendingPurge { target: target.clone(), line: None, body };
        let body = |text: &str| {
            if is_name(text) {
                self.selection.spec(text, self.from.as_deref())
            } else {
                json!({ "url": text })
            }
        };
        let urls = list
            .entries
            .iter()
            .map(|entry| PendingPurge { line: entry.line, ..item(&entry.url, body(&entry.url)) });
        let prefixes = self.prefix.iter().map(|url| item(url, json!({ "prefix": url })));
        let tag_body = |tag: &str| json!({ "tag": tag, "site": self.site });
        let tags = self.tag.iter().map(|tag| item(tag, tag_body(tag)));
        // Nodes of earlier releases refuse a key that they do not know.
        let site_body = |site: &str| {
            if self.deployment {
                json!({ "site": site, "deployment": true })
            } else {
                json!({ "site": site })
            }
        };
        let site = self.whole_site().map(|site| item(site, site_body(site)));
        urls.chain(prefixes).chain(tags).chain(site).collect()
    }

    async fn purge(&self, list: &UrlList, items: &[PendingPurge]) -> Result<(), CliError> {
        let calls = split_into_calls(items);
        let login = if has_names(list) { self.selection.login()? } else { None };
        let body = |call: &[PendingPurge]| {
            let mut body = self.body(call);
            if let Some(login) = &login {
                body["login"] = login.clone();
            }
            body
        };
        let lines = |call: &[PendingPurge]| call.iter().map(|item| item.line).collect();
        let bodies = calls.iter().map(|call| (body(call), lines(call)));
        list.check_calls(&self.control, CHECK_PATH, bodies).await?;
        let print = |report: &PurgeResults| {
            show_progress("");
            print_as(self.control.json, report, || report.text())
        };
        let mut report = PurgeResults::default();
        let signals = listen_for_signals(false)?;
        for call in calls {
            let done = report.purges.len();
            show_progress(&progress_bar(
                done as u64,
                items.len() as u64,
                &format!("{} failed", report.failed),
            ));
            let answer = tokio::select! {
                answer = self.send(body(call)) => answer,
                () = signals.stop.cancelled() => Err(CliError::run("interrupted")),
            };
            let failure = match answer {
                Ok(answer) => {
                    // The failures of the last call are in the report.
                    if report.add(answer, call) || report.purges.len() == items.len() {
                        continue;
                    }
                    CliError::run("no purge of the last call succeeded")
                }
                Err(failure) if done == 0 => return Err(failure),
                Err(failure) => failure,
            };
            print(&report)?;
            return Err(interrupted_error(&failure, list, done, items));
        }
        print(&report)?;
        if report.failed == 0 { Ok(()) } else { Err(CliError::run(report.failures())) }
    }

    /// Sends one call, and returns its report, also if purges have failed.
    async fn send(&self, body: Value) -> Result<PurgeResults, CliError> {
        self.control.try_call(Method::POST, PATH, body).await?.or_else(|mut error| {
            let report = error.report.take().and_then(|it| serde_json::from_value(*it).ok());
            report.ok_or_else(|| refusal_error(&error))
        })
    }

    fn body(&self, call: &[PendingPurge]) -> Value {
        let purges: Vec<&Value> = call.iter().map(|item| &item.body).collect();
        json!({ "purges": purges, "soft": self.soft })
    }
}

/// Splits the purges into batches that fit into one call.
fn split_into_calls(items: &[PendingPurge]) -> Vec<&[PendingPurge]> {
    // Escaping may double the length, and JSON adds keys and braces.
    split(items, CALL_PURGES_MAX, |item| 2 * item.target.len() + 32)
}

/// The error for an interrupted list, with instructions for resuming.
fn interrupted_error(
    failure: &CliError,
    list: &UrlList,
    done: usize,
    items: &[PendingPurge],
) -> CliError {
    let resume = match items.get(done) {
        Some(PendingPurge { line: Some(line), .. }) if list.source_name.starts_with("standard") => {
            format!("Resume from line {line} of standard input.")
        }
        Some(PendingPurge { line: Some(line), .. }) => {
            format!("Resume with: tail -n +{line} {:?} | shoal purge --file -", list.source_name)
        }
        Some(next) => format!("Resume from {:?}.", next.target),
        None => String::new(),
    };
    let text = failure.text();
    CliError::run(format!("{text}Stopped after {done} of {} purges. {resume}", items.len()))
}

/// What is wrong with a URL or a prefix to purge, if anything.
fn purge_url_fault(url: &str) -> Option<String> {
    find_url_fault(url).or_else(|| Some(purge_target::check_url(url).err()?.to_string()))
}

fn check_prefixes(prefixes: &[String]) -> Result<(), CliError> {
    let faults = prefixes.iter().filter_map(|url| purge_url_fault(url));
    UrlList::default().fail_on_faults(faults.map(|fault| (None, redact_message(&fault))))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli::list::CALL_BYTES_MAX;

    #[derive(Debug, clap::Parser)]
    struct TestCli {
        #[command(flatten)]
        purge: PurgeArgs,
    }

    fn args(line: &str) -> Result<PurgeArgs, clap::Error> {
        let words = std::iter::once("purge").chain(line.split_whitespace());
        <TestCli as clap::Parser>::try_parse_from(words).map(|line| line.purge)
    }

    fn targets_and_body(line: &str) -> (Vec<String>, Value) {
        let args = args(line).unwrap();
        let items = args.purge_items(&args.list().unwrap());
        (items.iter().map(|item| item.target.clone()).collect(), args.body(&items))
    }

    #[test]
    fn each_url_prefix_tag_and_site_becomes_one_purge() {
        let line = "http://d/a http://d/b --prefix http://d/c/ --tag t --tag u --site docs --soft";
        let (targets, body) = targets_and_body(line);
        assert_eq!(targets, ["http://d/a", "http://d/b", "http://d/c/", "t", "u"]);
        let expected = json!({ "soft": true, "purges": [
            { "url": "http://d/a" },
            { "url": "http://d/b" },
            { "prefix": "http://d/c/" },
            { "tag": "t", "site": "docs" },
            { "tag": "u", "site": "docs" },
        ]});
        assert_eq!(body, expected);
        let (targets, body) = targets_and_body("--site docs --yes");
        assert_eq!((targets, &body["purges"]), (vec!["docs".into()], &json!([{ "site": "docs" }])));
        let (_, body) = targets_and_body("--site docs --deployment");
        assert_eq!(body["purges"], json!([{ "site": "docs", "deployment": true }]));
        for wrong in ["", "--site docs --soft", "--site docs --tag t"] {
            assert!(args(&format!("--deployment {wrong}")).is_err(), "{wrong}");
        }
        assert!(args("--tag t").is_err(), "a tag belongs to a site");
        for nothing in ["--file /dev/null", "--soft --file /dev/null"] {
            let refused = args(nothing).unwrap().list().unwrap_err();
            assert_eq!(refused.code(), crate::cli::exit::USAGE, "{nothing}");
        }
    }

    #[test]
    fn neither_a_name_nor_an_empty_list_purges_a_whole_site() {
        let (_, body) = targets_and_body("model:a/b --from hub");
        assert_eq!(body["purges"], json!([{ "name": "model:a/b", "site": "hub" }]));
        for (line, expected) in [
            ("model:a/b --site hub --yes", "write --from hub"),
            ("--from hub --file /dev/null --yes", "nothing to purge"),
            ("--site hub --file /dev/null", "the list is empty"),
            ("--site hub --include *.bin --yes", "need a name"),
        ] {
            let refused = args(line).unwrap().list().unwrap_err().text();
            assert!(refused.contains(expected), "{line}: {refused}");
        }
        for released in ["--site hub", "--site hub --file /dev/null --yes", "--site hub http://d/a"]
        {
            assert_eq!(targets_and_body(released).0.last().unwrap(), "hub", "{released}");
        }
    }

    #[test]
    fn wildcards_are_refused_with_a_hint_to_use_prefix() {
        let message = purge_url_fault("http://d/a/*").unwrap();
        assert!(message.contains("purge the prefix http://d/a/ "), "{message}");
        assert!(purge_url_fault("d/a").unwrap().contains("has no scheme"));
        let told = check_prefixes(&["http://d/a/*".into()]).unwrap_err().text();
        assert!(told.contains("purge the prefix http://d/a/ "), "{told}");
        assert!(check_prefixes(&["http://d/a/".into()]).is_ok());
    }

    #[test]
    fn long_lists_are_batched_and_report_where_to_resume() {
        let item = |line| PendingPurge {
            target: format!("http://d/{line}"),
            line: Some(line),
            body: json!(1),
        };
        let items: Vec<_> = (1..=2 * CALL_PURGES_MAX + 1).map(item).collect();
        let lengths: Vec<_> = split_into_calls(&items).iter().map(|call| call.len()).collect();
        assert_eq!(lengths, [CALL_PURGES_MAX, CALL_PURGES_MAX, 1]);
        let long = vec![PendingPurge { target: "x".repeat(CALL_BYTES_MAX), ..item(1) }, item(2)];
        assert_eq!(split_into_calls(&long).len(), 2);
        let list = UrlList { source_name: "urls.txt".into(), entries: Vec::new() };
        let message = interrupted_error(&CliError::run("no leader"), &list, 250, &items).text();
        let expected = "no leader\nStopped after 250 of 501 purges. Resume with: \
                        tail -n +251 \"urls.txt\" | shoal purge --file -\n";
        assert_eq!(message, expected);
    }
}
