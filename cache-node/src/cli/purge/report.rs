//! The output of `shoal purge`: a table, or one JSON document.

use std::collections::BTreeSet;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use shoal_http::names::redact_name;

use super::PendingPurge;
use crate::admin::ControlError;
use crate::cli::output::{Column, format_table, or_dash};

/// Most purges for which the table is printed.
const ROWS_MAX: usize = 1_000;
/// Most failures, or URLs without an object, that are listed; further ones are only counted.
const LISTED_MAX: usize = 20;

/// What `shoal purge --json` prints. `POST /v1/purge` returns the same without `target`.
#[derive(Debug, Default, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "PurgeReport")]
pub(in crate::cli) struct PurgeResults {
    /// One per target, in the order given.
    pub(super) purges: Vec<PurgeResult>,
    /// Number of failed purges; any failure makes the exit code 1.
    #[serde(default)]
    pub(super) failed: usize,
    /// Milliseconds for all of them.
    took_ms: f64,
}

/// One purge.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Purged")]
pub(super) struct PurgeResult {
    /// The target: a URL, name, prefix, tag or site.
    #[serde(default)]
    target: String,
    /// `url`, `name`, `prefix`, `tag`, or `site` for a whole site.
    matcher: String,
    /// The site that it belongs to.
    site: String,
    /// Whether any node had an object for the URL on disk, or was fetching it. Null when that is unknown: for
    /// prefixes, tags and sites, and where a site has regions, or its keys include headers, cookies or the scheme.
    #[serde(default)]
    found: Option<bool>,
    /// Entries of a sitemap that were left out, since they are invalid or are missing sitemaps.
    #[serde(default)]
    invalid: u64,
    /// The purge's position in the index; null when it failed.
    position: Option<u64>,
    /// Nodes that have applied the purge; null when it failed.
    nodes_acknowledged: Option<u64>,
    /// Nodes that did not acknowledge it before their session lease expired: they revalidate with the
    /// origin until they have applied it.
    nodes_expired: Option<u64>,
    /// The pins from which it has removed content.
    #[serde(default)]
    pins: Vec<PurgedPin>,
    /// The site's regions that serve none of the purged content.
    #[serde(default)]
    regions_confirmed: Vec<String>,
    /// The regions that may still serve it. `eu/paris` is a region of the region `eu`.
    #[serde(default)]
    regions_missing: Vec<String>,
    /// The site has a parent, which keeps its copies, as do the parent's other regions.
    #[serde(default)]
    only_this_region: bool,
    /// `ok` or `failed`; null if no webhook was called.
    #[serde(default)]
    webhook: Option<String>,
    /// Milliseconds until the node that was called had its result.
    took_ms: f64,
    /// Why it failed, else null.
    error: Option<ControlError>,
}

/// A pin from which a purge has removed content.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
struct PurgedPin {
    /// The pinned name; null if the token lacks the scope `read`.
    name: Option<String>,
    /// The pin's id.
    id: String,
}

impl PurgeResults {
    /// Adds the answer to `call`; false if none of its purges succeeded.
    pub(super) fn add(&mut self, answer: Self, call: &[PendingPurge]) -> bool {
        let failed = answer.purges.iter().filter(|purged| purged.error.is_some()).count();
        self.took_ms += answer.took_ms;
        self.failed += failed;
        self.purges.extend(
            answer
                .purges
                .into_iter()
                .zip(call)
                .map(|(purged, item)| PurgeResult { target: item.target.clone(), ..purged }),
        );
        failed < call.len()
    }

    /// Formats the report as text.
    pub(super) fn text(&self) -> String {
        let Self { purges, failed, took_ms } = self;
        let columns: &[Column<'_, PurgeResult>] = &[
            ("purged", &|purged| redact_name(&purged.target, &[])),
            ("by", &|purged| purged.matcher.clone()),
            ("site", &|purged| purged.site.clone()),
            (">position", &|purged| or_dash(purged.position)),
            (">nodes", &|purged| or_dash(purged.nodes_acknowledged)),
            (">expired", &|purged| or_dash(purged.nodes_expired)),
            (">took", &|purged| format!("{:.1} ms", purged.took_ms)),
        ];
        let table = if purges.len() <= ROWS_MAX {
            format_table(purges, columns) + "\n"
        } else {
            String::new()
        };
        let done = purges.len() - failed;
        let sum = format!("{done} purged, {failed} failed, {took_ms:.1} ms in total\n");
        // Purging a URL that has no object has no effect, which may surprise the user.
        let absent = purges.iter().filter(|purged| purged.found == Some(false));
        let absent = match list_first(
            absent.map(|purged| format!("\n  {}", redact_name(&purged.target, &[]))),
            "\n  ",
        ) {
            named if named.is_empty() => named,
            named => format!(
                "\nNo node had an object for:{named}\nGive the URL as clients request it, with its \
                 query; --prefix covers everything under a URL.\n"
            ),
        };
        let notes =
            [absent, self.describe_regions(), self.describe_invalid(), self.describe_pins()];
        table + &sum + &notes.concat()
    }

    /// The other clusters that the purges have reached, or have left out; empty if there are none.
    fn describe_regions(&self) -> String {
        let done = || self.purges.iter().filter(|purged| purged.error.is_none());
        let confirmed: BTreeSet<_> = done().flat_map(|it| it.regions_confirmed.clone()).collect();
        let mut text = String::new();
        if !confirmed.is_empty() {
            text = format!("confirmed by the regions {}\n", Vec::from_iter(confirmed).join(", "));
        }
        if done().any(|purged| purged.only_this_region) {
            text += "\nThis purge covers only this region, which may fetch the old content from its \
                     parent again.\nPurge at the parent to cover all regions.\n";
        }
        text
    }

    /// The sitemaps with entries that were left out; empty if there are none.
    fn describe_invalid(&self) -> String {
        let incomplete = self.purges.iter().filter(|purged| purged.invalid > 0);
        let lines =
            incomplete.map(|it| format!("\n  {} of {}", it.invalid, redact_name(&it.target, &[])));
        match list_first(lines, "\n  ") {
            named if named.is_empty() => named,
            named => format!(
                "\nInvalid entries were not purged:{named}\n`shoal prefetch` names their faults; \
                 --prefix covers everything under a URL.\n"
            ),
        }
    }

    /// The pins that have lost content; empty if there are none.
    fn describe_pins(&self) -> String {
        let pins: BTreeSet<_> = self.purges.iter().flat_map(|purged| &purged.pins).collect();
        if pins.is_empty() {
            return String::new();
        }
        let lines = pins.iter().map(|PurgedPin { name, id }| {
            format!("\n  {} (id {id})", name.as_deref().unwrap_or("a pin"))
        });
        format!("\nThese pins have lost content:{}\n", list_first(lines, "\n  "))
    }

    /// The purges that failed, with their remedies.
    pub(super) fn failures(&self) -> String {
        let failures = self.purges.iter().filter_map(|PurgeResult { target, error, .. }| {
            let ControlError { message, remedy, .. } = error.as_ref()?;
            Some(format!("\n{}: {message}\n{remedy}", redact_name(target, &[])))
        });
        format!(
            "{} of {} purges failed{}",
            self.failed,
            self.purges.len(),
            list_first(failures, "\n")
        )
    }
}

/// Joins the first [`LISTED_MAX`] lines, and adds the number of the others.
fn list_first(mut lines: impl Iterator<Item = String>, before: &str) -> String {
    let named: String = lines.by_ref().take(LISTED_MAX).collect();
    match lines.count() {
        0 => named,
        more => format!("{named}{before}and {more} more; --json lists all"),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn report() -> PurgeResults {
        let answer = json!({
            "purges": [
                {
                    "matcher": "url", "site": "docs", "found": true, "position": 12,
                    "nodes_acknowledged": 3, "nodes_expired": 0, "took_ms": 4.25,
                },
                {
                    "matcher": "url", "site": "docs", "took_ms": 9.5,
                    "error": { "code": "unavailable", "message": "no leader", "remedy": "wait" },
                },
            ],
            "failed": 1,
            "took_ms": 9.75,
        });
        let item =
            |target: &str| PendingPurge { target: target.into(), line: None, body: Value::Null };
        let mut report = PurgeResults::default();
        let call = ["http://d/a", "http://d/b"].map(item);
        assert!(report.add(serde_json::from_value(answer).unwrap(), &call));
        report
    }

    #[test]
    fn report_is_formatted_as_a_table() {
        let expected = "\
purged      by   site  position  nodes  expired    took
http://d/a  url  docs        12      3        0  4.2 ms
http://d/b  url  docs         -      -        -  9.5 ms

1 purged, 1 failed, 9.8 ms in total
";
        assert_eq!(report().text(), expected);
    }

    #[test]
    fn urls_without_an_object_are_listed() {
        let mut report = report();
        report.purges[0].found = Some(false);
        let text = report.text();
        assert!(text.contains("No node had an object for:\n  http://d/a\nGive the URL"), "{text}");
        report.purges = vec![report.purges[0].clone(); LISTED_MAX + 5];
        assert!(report.text().contains("  and 5 more;"));
    }

    #[test]
    fn failures_are_named_with_their_remedy() {
        let text = report().failures();
        assert_eq!(text, "1 of 2 purges failed\nhttp://d/b: no leader\nwait");
    }
}
