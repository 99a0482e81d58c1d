//! Checks that `docs/metrics.md` lists exactly the metrics of `cache-node/base/src/metrics.rs` and
//! `operator/src/metrics.rs`. Every metric that a dashboard, an alert or a page names, or that the
//! operator reads from nodes, must exist.

use std::fmt::Write;

use crate::page;
use crate::source::{blank_non_code, parse_literal};
use crate::tree::{Tree, find_word, line_of};

const SOURCE: &str = "cache-node/base/src/metrics.rs";
/// The file where the operator registers its metrics, and their section of the page.
const OPERATOR: (&str, &str) = ("operator/src/metrics.rs", "operator-metrics");
const PAGE: &str = "docs/metrics.md";
/// The files that name node metrics: the operator's pool scaling, and the fake nodes of its tests.
const READERS: [&str; 2] =
    ["operator/src/reconcile/scaling.rs", "operator/tests/apiserver/members.rs"];

/// The registration methods of `Metrics`, each with its Prometheus type and whether label names
/// follow the help text.
const METHODS: [(&str, &str, bool); 10] = [
    ("counter", "counter", false),
    ("counters", "counter", true),
    ("counters_of", "counter", true),
    ("gauge", "gauge", false),
    ("gauges", "gauge", true),
    ("histogram", "histogram", false),
    ("histograms", "histogram", true),
    ("seconds", "gauge", false),
    ("striped_counters", "counter", true),
    ("striped_histograms", "histogram", true),
];

/// One metric as it is registered.
#[derive(Debug, PartialEq, Eq)]
struct Metric {
    name: String,
    kind: &'static str,
    label: String,
    help: String,
}

/// Returns the metrics that `source` registers, in order, and the registrations that cannot be
/// parsed.
fn parse_registrations(source: &str) -> (Vec<Metric>, Vec<String>) {
    let source = without_tests(source);
    let code = blank_non_code(source);
    let mut found = Vec::new();
    for (method, kind, labelled) in METHODS {
        for (at, call) in code.match_indices(&format!(".{method}(")) {
            found.push((at, parse_arguments(&source[at + call.len()..], kind, labelled)));
        }
        for (at, call) in source.match_indices(&format!(" {method}(\"")) {
            let above = &source[..at];
            let text = &source[at + call.len() - 1..];
            found.push((at, parse_documented_metric(above, text, kind, labelled)));
        }
    }
    found.sort_by_key(|(at, _)| *at);
    let mut metrics = Vec::new();
    let mut problems = Vec::new();
    for (at, metric) in found {
        match metric {
            Some(metric) => metrics.push(metric),
            None => problems.push(format!(
                "{SOURCE}:{}: write name, help and label as literals",
                line_of(source, at)
            )),
        }
    }
    let named = source.matches("\"shoal_").count();
    if named != metrics.len() || metrics.is_empty() {
        let read = metrics.len();
        problems.push(format!("{SOURCE}: {named} names \"shoal_...\", {read} registrations read"));
    }
    (metrics, problems)
}

fn parse_arguments(text: &str, kind: &'static str, labelled: bool) -> Option<Metric> {
    let (name, rest) = parse_literal(text.trim_start())?;
    let (help, rest) = parse_literal(rest.trim_start().strip_prefix(',')?.trim_start())?;
    let label = if labelled {
        parse_literal(rest.trim_start().strip_prefix(',')?.trim_start())?.0
    } else {
        String::new()
    };
    Some(Metric { name, kind, label, help })
}

/// A metric whose help text is the comment above it, as in the macro `metrics!`.
fn parse_documented_metric(
    above: &str,
    text: &str,
    kind: &'static str,
    labelled: bool,
) -> Option<Metric> {
    let help = comment(above);
    let (name, rest) = parse_literal(text.trim_start())?;
    let label = if labelled {
        parse_literal(rest.trim_start().strip_prefix(',')?.trim_start())?.0
    } else {
        String::new()
    };
    (!help.is_empty()).then_some(Metric { name, kind, label, help })
}

/// The text of the last comment in `source`.
fn comment(source: &str) -> String {
    let text = |line: &'_ str| line.trim_start().strip_prefix("/// ").map(str::to_owned);
    let lines = source.lines().rev().map(text).skip_while(Option::is_none).map_while(|line| line);
    let mut lines: Vec<_> = lines.collect();
    lines.reverse();
    lines.join(" ")
}

fn table(metrics: &[Metric]) -> String {
    let mut text = "| name | type | labels | meaning |\n|---|---|---|---|\n".to_owned();
    for Metric { name, kind, label, help } in metrics {
        let labels: Vec<_> = label.split_whitespace().map(|label| format!("`{label}`")).collect();
        writeln!(text, "| `{name}` | {kind} | {} | {help} |", labels.join(" ")).unwrap();
    }
    text
}

/// Returns the part of a file before its tests.
fn without_tests(source: &str) -> &str {
    let end = source.find("#[cfg(test)]").unwrap_or(source.len());
    &source[..end]
}

/// Returns [`SOURCE`] and the files of its submodules, without their tests.
fn sources(tree: &Tree) -> String {
    let beside = SOURCE.trim_end_matches(".rs");
    let of_metrics = |path: &str| {
        let within = path.starts_with(&format!("{beside}/")) && !path.ends_with("/tests.rs");
        path == SOURCE || within
    };
    let found = tree.files.iter().filter(|(path, _)| of_metrics(path));
    found.map(|(_, text)| without_tests(text)).collect()
}

/// Checks that the metrics page agrees with the source.
pub(crate) fn check_page(tree: &Tree) -> Vec<String> {
    let (metrics, mut problems) = parse_registrations(&sources(tree));
    problems.extend(page::check(tree, PAGE, "metrics", &table(&metrics), SOURCE));
    let (source, part) = OPERATOR;
    if tree.has(source) {
        let (metrics, wrong) = parse_registrations(tree.text(source));
        problems.extend(wrong);
        problems.extend(page::check(tree, PAGE, part, &table(&metrics), source));
    }
    problems
}

/// Every metric that a page, dashboard or alert names, or the operator reads, exists.
pub(crate) fn check_mentions(tree: &Tree) -> Vec<String> {
    let (mut metrics, mut problems) = parse_registrations(&sources(tree));
    if tree.has(OPERATOR.0) {
        metrics.extend(parse_registrations(tree.text(OPERATOR.0)).0);
    }
    let pages = tree.files.iter().filter(|(path, _)| {
        path.starts_with("deploy/") || path.starts_with("docs/") || path.ends_with(".md")
    });
    let readers = tree.files.iter().filter(|(path, _)| READERS.contains(&path.as_str()));
    let readers = readers.map(|(path, text)| (path, without_tests(text)));
    for (path, text) in pages.map(|(path, text)| (path, text.as_str())).chain(readers) {
        for (at, name) in find_mentions(text) {
            if !metrics.iter().any(|metric| is_series(metric, name)) {
                let line = line_of(text, at);
                problems.push(format!("{path}:{line}: {name}: {SOURCE} has no such metric"));
            }
        }
    }
    problems
}

/// Finds the words that start with `shoal_`, except crate names and bare prefixes.
fn find_mentions(text: &str) -> Vec<(usize, &str)> {
    let starts = text.match_indices("shoal_").map(|(at, _)| at);
    let whole = starts.map(|at| {
        let rest = &text[at..];
        let end = rest.find(|c: char| !c.is_alphanumeric() && c != '_').unwrap_or(rest.len());
        (at, &rest[..end])
    });
    let whole = whole.filter(|&(at, name)| find_word(text, name).any(|word| word == at));
    let others = [
        "shoal_",
        "shoal_base",
        "shoal_access",
        "shoal_edge",
        "shoal_objects",
        "shoal_read",
        "shoal_server",
        "shoal_upstream",
        "shoal_http",
        "shoal_node",
        "shoal_proto",
        "shoal_store",
        "shoal_swarm",
        "shoal_tier",
        "shoal_cluster",
        "shoal_loadtest",
        "shoal_operator",
        "shoal_operator_",
    ];
    whole.filter(|(_, name)| !others.contains(name)).collect()
}

fn is_series(metric: &Metric, name: &str) -> bool {
    let suffix = name.strip_prefix(metric.name.as_str());
    match suffix {
        Some("") => true,
        Some("_bucket" | "_sum" | "_count") => metric.kind == "histogram",
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SAMPLE: &str = r#"
        fn counter(&self, name: &str) {}
        let a = m
            .counter("shoal_a_total", "Things, \
                     counted.")?;
        // m.gauge("ignored", "In a comment.")
        let b = m.counters("shoal_b_total", "By tier.", "site tier")?;
        let c = m.histogram(
            "shoal_c_seconds",
            "Waits.",
            &LATENCY_S,
        )?;
        /// In a comment
        /// of two lines.
        d = "in", e = "out": IntCounter =
            counters("shoal_d_total", "way");
        #[cfg(test)]
        mod tests { fn t() { text.contains("shoal_z") } }
    "#;

    fn tree(page: &str, dashboard: &str) -> Tree {
        Tree::from_files(&[(SOURCE, SAMPLE), (PAGE, page), ("deploy/a.json", dashboard)])
    }

    #[test]
    fn registrations_are_read() {
        let (metrics, problems) = parse_registrations(SAMPLE);
        assert_eq!(problems, Vec::<String>::new());
        assert_eq!(
            table(&metrics),
            "| name | type | labels | meaning |\n|---|---|---|---|\n\
             | `shoal_a_total` | counter |  | Things, counted. |\n\
             | `shoal_b_total` | counter | `site` `tier` | By tier. |\n\
             | `shoal_c_seconds` | histogram |  | Waits. |\n\
             | `shoal_d_total` | counter | `way` | In a comment of two lines. |\n"
        );
    }

    #[test]
    fn unreadable_registrations_are_caught() {
        for bad in [
            "m.counter(NAME, \"Help.\")",
            "m.counter(\"shoal_a\", HELP)",
            "m.counters(\"shoal_a\", \"Help.\", LABEL)",
            "m.summary(\"shoal_a\", \"Help.\")",
            "",
        ] {
            assert!(!parse_registrations(bad).1.is_empty(), "{bad}");
        }
    }

    #[test]
    fn a_page_that_differs_is_caught() {
        let marks = "# M\n<!-- metrics: begin -->\n<!-- metrics: end -->\n";
        let right = page::replace_section(marks, "metrics", &table(&parse_registrations(SAMPLE).0))
            .unwrap();
        assert_eq!(check_page(&tree(&right, "")), Vec::<String>::new());
        for bad in [right.replace("Waits.", "Waiting."), right.replace("end", ""), String::new()] {
            assert_eq!(check_page(&tree(&bad, "")).len(), 1, "{bad}");
        }
    }

    #[test]
    fn mentions_of_unknown_metrics_are_caught() {
        let good = "rate(shoal_a_total[1m]) shoal_c_seconds_bucket shoal_node my_shoal_x";
        assert_eq!(check_mentions(&tree("", good)), Vec::<String>::new());
        for bad in ["shoal_a_totals", "sum(shoal_gone)", "shoal_a_total_bucket"] {
            assert_eq!(check_mentions(&tree("", bad)).len(), 1, "{bad}");
        }
        let read = |source: &str| {
            check_mentions(&Tree::from_files(&[(SOURCE, SAMPLE), (READERS[0], source)]))
        };
        assert_eq!(read("[\"shoal_a_total\"] #[cfg(test)] \"shoal_gone\""), Vec::<String>::new());
        assert_eq!(read("[\"shoal_gone\"]").len(), 1);
    }
}
