//! `shoal purge`: asks one node to purge, waits until no node serves it any more, and reports which nodes
//! confirmed and how long that took.
//!
//! Invariants: everything that is named is checked before anything is purged, however long the list
//! is; a list that breaks off says where to continue.

mod report;

use clap::Args;
use http::Method;
use serde_json::{Value, json};

use super::control::ControlArgs;
use super::exit::Failure;
use super::list::{UrlList, split, url_fault};
use super::listen_for_signals;
use super::output::{bar, confirm, print_as, show_progress};
pub(super) use report::Report;

/// Path of the control call.
const PATH: &str = "/v1/purge";
/// Path of the call that only checks.
const CHECK_PATH: &str = "/v1/purge/check";
/// Purges of one call: few enough to end in time.
const CALL_PURGES_MAX: usize = 250;

/// `shoal purge`'s flags.
#[derive(Debug, Args)]
pub(super) struct PurgeArgs {
    /// URLs, as clients request them
    #[arg(value_name = "URL")]
    urls: Vec<String>,
    /// A file with one URL per line, or - for standard input, which is also read if no target is given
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
    /// Mark objects as stale instead of removing them: they are revalidated before they are served
    /// again
    #[arg(long)]
    soft: bool,
    /// Purge a whole site without asking for confirmation
    #[arg(long, short)]
    yes: bool,
    #[command(flatten)]
    control: ControlArgs,
}

/// One purge.
#[derive(Clone, Debug)]
struct Wish {
    /// Its name in reports.
    target: String,
    /// Its line in the list.
    line: Option<usize>,
    body: Value,
}

/// Purges and reports.
pub(super) fn run(args: &PurgeArgs) -> Result<(), Failure> {
    if let Some(site) = args.whole_site().filter(|_| !args.yes) {
        confirm(&format!("Purge all objects of site {site:?}?"), "nothing was purged")?;
    }
    let list = args.list()?;
    list.check(fault)?;
    check_prefixes(&args.prefix)?;
    args.control.run(args.purge(&list, &args.wishes(&list)))
}

impl PurgeArgs {
    /// The site that is purged as a whole.
    fn whole_site(&self) -> Option<&String> {
        self.site.as_ref().filter(|_| self.tag.is_empty())
    }

    /// All URLs that are named.
    fn list(&self) -> Result<UrlList, Failure> {
        // Who names a site must not have to close standard input.
        let names_other = !self.prefix.is_empty() || self.site.is_some();
        let names = names_other || !self.urls.is_empty();
        let list = UrlList::read(&self.urls, self.file.as_deref(), !names)?;
        if list.entries.is_empty() && !names_other {
            return Err(Failure::usage(
                "nothing to purge; name URLs as arguments, with --file or on standard input, or give \
                 --prefix, --tag or --site",
            ));
        }
        Ok(list)
    }

    fn wishes(&self, list: &UrlList) -> Vec<Wish> {
        let wish = |target: &String, body| Wish { target: target.clone(), line: None, body };
        let urls = list.entries.iter().map(|entry| Wish {
            line: entry.line,
            ..wish(&entry.url, json!({ "url": entry.url }))
        });
        let prefixes = self.prefix.iter().map(|url| wish(url, json!({ "prefix": url })));
        let tags = self.tag.iter().map(|tag| wish(tag, json!({ "tag": tag, "site": self.site })));
        let site = self.whole_site().map(|site| wish(site, json!({ "site": site })));
        urls.chain(prefixes).chain(tags).chain(site).collect()
    }

    async fn purge(&self, list: &UrlList, wishes: &[Wish]) -> Result<(), Failure> {
        let calls = calls(wishes);
        let lines = |call: &[Wish]| call.iter().map(|wish| wish.line).collect();
        let bodies = calls.iter().map(|call| (self.body(call), lines(call)));
        list.check_calls(&self.control, CHECK_PATH, bodies).await?;
        let print = |report: &Report| {
            show_progress("");
            print_as(self.control.json, report, || report.text())
        };
        let (mut report, signals) = (Report::default(), listen_for_signals(false)?);
        for call in calls {
            let done = report.purges.len();
            show_progress(&bar(
                done as u64,
                wishes.len() as u64,
                &format!("{} failed", report.failed),
            ));
            let answer = tokio::select! {
                answer = self.control.call(Method::POST, PATH, self.body(call)) => answer,
                () = signals.stop.cancelled() => Err(Failure::run("interrupted")),
            };
            let failure = match answer {
                Ok(answer) => {
                    // The failures of the last call are in the report.
                    if report.add(answer, call) || report.purges.len() == wishes.len() {
                        continue;
                    }
                    Failure::run("no purge of the last call succeeded")
                }
                Err(failure) if done == 0 => return Err(failure),
                Err(failure) => failure,
            };
            print(&report)?;
            return Err(broken_off(&failure, list, (done, wishes)));
        }
        print(&report)?;
        if report.failed == 0 { Ok(()) } else { Err(Failure::run(report.failures())) }
    }

    fn body(&self, call: &[Wish]) -> Value {
        let purges: Vec<&Value> = call.iter().map(|wish| &wish.body).collect();
        json!({ "purges": purges, "soft": self.soft })
    }
}

/// As many purges at a time as a call may have.
fn calls(wishes: &[Wish]) -> Vec<&[Wish]> {
    // Quotes may double, and keys and braces are added.
    split(wishes, CALL_PURGES_MAX, |wish| 2 * wish.target.len() + 32)
}

/// Why a list broke off, and how to continue.
fn broken_off(failure: &Failure, list: &UrlList, (done, wishes): (usize, &[Wish])) -> Failure {
    let how = match wishes.get(done) {
        Some(Wish { line: Some(line), .. }) if list.place.starts_with("standard") => {
            format!("Resume from line {line} of standard input.")
        }
        Some(Wish { line: Some(line), .. }) => {
            format!("Resume with: tail -n +{line} {:?} | shoal purge --file -", list.place)
        }
        Some(next) => format!("Resume from {:?}.", next.target),
        None => String::new(),
    };
    let text = failure.text();
    Failure::run(format!("{text}Stopped after {done} of {} purges. {how}", wishes.len()))
}

/// The fault in a URL to purge.
fn fault(url: &str) -> Option<String> {
    url_fault(url).or_else(|| {
        let under = url.strip_suffix('*')?.trim_end_matches('*');
        let under = under.split(['?', '#']).next().unwrap_or(under);
        Some(format!(
            "{url:?} ends in an asterisk, which is not a wildcard in a URL; to purge everything under \
             it, use --prefix {under}; if the URL has an asterisk, write %2A"
        ))
    })
}

fn check_prefixes(prefixes: &[String]) -> Result<(), Failure> {
    let asterisk = |url: &str| {
        let under = url.strip_suffix('*')?.trim_end_matches('*');
        Some(format!(
            "--prefix {url:?} ends in an asterisk; a prefix covers everything under it without \
             one: --prefix {under}"
        ))
    };
    let faults = prefixes.iter().map(|url| Some((None, url_fault(url).or_else(|| asterisk(url))?)));
    UrlList::default().refuse(faults.flatten())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli::list::CALL_BYTES_MAX;

    #[derive(Debug, clap::Parser)]
    struct Line {
        #[command(flatten)]
        purge: PurgeArgs,
    }

    fn args(line: &str) -> Result<PurgeArgs, clap::Error> {
        let words = std::iter::once("purge").chain(line.split_whitespace());
        <Line as clap::Parser>::try_parse_from(words).map(|line| line.purge)
    }

    fn targets_and_body(line: &str) -> (Vec<String>, Value) {
        let args = args(line).unwrap();
        let wishes = args.wishes(&args.list().unwrap());
        (wishes.iter().map(|wish| wish.target.clone()).collect(), args.body(&wishes))
    }

    #[test]
    fn every_way_to_name_things_becomes_a_purge_of_its_own() {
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
        assert!(args("--tag t").is_err(), "a tag belongs to a site");
        for nothing in ["--file /dev/null", "--soft --file /dev/null"] {
            let refused = args(nothing).unwrap().list().unwrap_err();
            assert_eq!(refused.code(), crate::cli::exit::USAGE, "{nothing}");
        }
    }

    #[test]
    fn patterns_are_refused_with_what_would_do() {
        let told = fault("http://d/a/*").unwrap();
        assert!(told.contains("--prefix http://d/a/;"), "{told}");
        assert!(fault("http://d/a?b=*").unwrap().contains("--prefix http://d/a;"));
        assert!(fault("d/a").unwrap().contains("has no scheme"));
        for right in ["http://d/M*A*S*H", "http://d/a%2A", "http://d/a?", "http://d/a#b"] {
            assert_eq!(fault(right), None, "{right}");
        }
        let told = check_prefixes(&["http://d/a/*".into()]).unwrap_err().text();
        assert!(told.contains("without one: --prefix http://d/a/"), "{told}");
        assert!(check_prefixes(&["http://d/a/".into()]).is_ok());
    }

    #[test]
    fn long_lists_go_in_calls_and_say_where_they_broke_off() {
        let wish =
            |line| Wish { target: format!("http://d/{line}"), line: Some(line), body: json!(1) };
        let wishes: Vec<_> = (1..=2 * CALL_PURGES_MAX + 1).map(wish).collect();
        let lengths: Vec<_> = calls(&wishes).iter().map(|call| call.len()).collect();
        assert_eq!(lengths, [CALL_PURGES_MAX, CALL_PURGES_MAX, 1]);
        let long = vec![Wish { target: "x".repeat(CALL_BYTES_MAX), ..wish(1) }, wish(2)];
        assert_eq!(calls(&long).len(), 2);
        let list = UrlList { place: "urls.txt".into(), entries: Vec::new() };
        let told = broken_off(&Failure::run("no leader"), &list, (250, &wishes)).text();
        let expected = "no leader\nStopped after 250 of 501 purges. Resume with: \
                        tail -n +251 \"urls.txt\" | shoal purge --file -\n";
        assert_eq!(told, expected);
    }
}
