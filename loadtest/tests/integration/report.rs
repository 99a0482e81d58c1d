//! Tests for the HTML report: it is well-formed, self-contained and accessible, and can compare
//! with a baseline.

use std::{collections::BTreeSet, path::Path, process::Stdio};

use tokio::process::Command;

use crate::support::{EdgeBehaviour, FaultyEdge, RunningTestOrigin, SEED, loadtest};

/// HTML tags without an end tag.
const VOID_TAGS: [&str; 3] = ["meta", "br", "!doctype"];

/// One HTML tag: its name and the rest of the text between its brackets.
struct HtmlTag<'a> {
    name: &'a str,
    rest: &'a str,
}

fn tags(page: &str) -> Vec<HtmlTag<'_>> {
    let starts = page.match_indices('<').map(|(at, _)| &page[at + 1..]);
    let inside = starts.map(|text| text.split_once('>').unwrap().0);
    inside
        .map(|text| {
            let (name, rest) = text.split_once(' ').unwrap_or((text, ""));
            HtmlTag { name: name.trim_end_matches('/'), rest }
        })
        .collect()
}

fn attributes<'a>(tags: &[HtmlTag<'a>], name: &str) -> Vec<&'a str> {
    let wanted = format!("{name}=\"");
    let found = tags.iter().filter_map(|tag| tag.rest.split_once(&wanted));
    found.map(|(_, rest)| rest.split('"').next().unwrap()).collect()
}

/// Asserts that tags are balanced, IDs are unique, references resolve, and nothing external is
/// loaded.
pub(crate) fn assert_valid_page(page: &str) {
    let tags = tags(page);
    let mut open = Vec::new();
    for tag in &tags {
        match tag.name.strip_prefix('/') {
            Some(name) => assert_eq!(open.pop(), Some(name), "ends after {:?}", tag.rest),
            None if tag.rest.ends_with('/') || VOID_TAGS.contains(&tag.name) => {}
            None => open.push(tag.name),
        }
    }
    assert!(open.is_empty(), "not ended: {open:?}");
    let ids = attributes(&tags, "id");
    let unique: BTreeSet<_> = ids.iter().collect();
    assert_eq!(unique.len(), ids.len(), "{ids:?}");
    for link in attributes(&tags, "href") {
        let target = link.strip_prefix('#').unwrap_or_else(|| panic!("{link} leaves the page"));
        assert!(ids.contains(&target), "{target} has no matching ID");
    }
    for names in attributes(&tags, "aria-labelledby") {
        assert!(names.split(' ').all(|name| ids.contains(&name)), "{names}");
    }
    let pictures = tags.iter().filter(|tag| tag.name == "svg");
    let named = |rest: &str| rest.contains("aria-labelledby") || rest.contains("aria-hidden");
    assert!(pictures.clone().all(|tag| named(tag.rest)));
    for foreign in ["src=", "url(", "@import", "<script", "<link", "xlink"] {
        assert!(!page.contains(foreign), "{foreign}");
    }
}

/// The page's DOM as a browser parses it; `None` if no browser is installed.
async fn browser_dom(page: &Path) -> Option<String> {
    let mut command = Command::new("chromium");
    let profile = page.with_file_name("profile");
    command
        .args(["--headless=new", "--no-sandbox", "--disable-gpu", "--disable-dev-shm-usage"])
        // Block all network access.
        .arg("--host-resolver-rules=MAP * ~NOTFOUND")
        .arg(format!("--user-data-dir={}", profile.display()))
        .args(["--dump-dom", &format!("file://{}", page.display())])
        .stderr(Stdio::null());
    let output = command.output().await.ok()?;
    assert!(output.status.success(), "{output:?}");
    Some(String::from_utf8(output.stdout).unwrap())
}

#[tokio::test]
async fn page_is_complete_and_self_contained() {
    let origin = RunningTestOrigin::plain().await;
    let edge = FaultyEdge::start(EdgeBehaviour::Correct).await;
    let folder = tempfile::tempdir().unwrap();
    let before = folder.path().join("before.json");
    let page = folder.path().join("report.html");
    let flags = format!("--seed {SEED} --rate 100 --sizes 1000:1 --max-origin-ratio 1000");
    let line = format!("run --edges {},{} --origin {0} {flags}", origin.url(), edge.url());
    let short = format!("{line} --objects 10 --duration 1s --json {}", before.display());
    assert_eq!(loadtest(&short).await.code, 0);
    let long = format!(
        "{line} --objects 20 --duration 2500ms --baseline {} --html {} --json",
        before.display(),
        page.display()
    );
    let report = loadtest(&long).await.json();
    let text = std::fs::read_to_string(&page).unwrap();
    assert_valid_page(&text);
    assert!(text.matches("role=\"img\"").count() > 6, "charts are missing");
    for part in [
        "Passed: all thresholds are met",
        "verified byte for byte, 0 failed, 0 with a wrong byte",
        "Verified requests per second, by where their bytes came from",
        "Latency, from when a request was due to its last byte",
        "Offload: share of requests and bytes that the origin did not serve",
        "Bytes sent by the origin per second",
        "Latency by percentile",
        "Where the time went",
        "Compared with the baseline before.json",
        "objects: 10 before, 20 now",
        "about the same",
        "How to repeat it",
        "shoal-loadtest run --edges http://127.0.0.1:",
    ] {
        assert!(text.contains(part), "{part}");
    }
    assert_eq!(report["comparison"]["differences"].as_array().unwrap().len(), 2);
    let [memory, unstated] = &report["sources"].as_array().unwrap()[..] else {
        panic!("{}", report["sources"])
    };
    assert_eq!((&memory["source"], &unstated["source"]), (&"memory".into(), &"unstated".into()));
    let stretch = &report["stretches"][1];
    assert!(stretch["origin_bytes"].as_f64().unwrap() > 0.0, "{stretch}");
    assert!(stretch["memory"]["requests"].as_u64().unwrap() > 10, "{stretch}");
    let Some(dom) = browser_dom(&page).await else {
        return crate::skip::skip("chromium is missing, so the page is not opened");
    };
    // A browser repairs broken HTML, so equal tag counts show that nothing needed repair.
    let count = |text: &str, what: &str| text.matches(what).count();
    for what in ["<svg", "<polyline", "<path", "<table", "<tr", "<h2", "<h3", "<title", "<desc"] {
        assert_eq!(count(&dom, what), count(&text, what), "{what}");
    }
}

/// The HTML and CSV files that a benchmark writes in a test.
pub(crate) struct ReportFiles {
    folder: tempfile::TempDir,
}

impl ReportFiles {
    pub(crate) fn new() -> Self {
        Self { folder: tempfile::tempdir().unwrap() }
    }

    /// The flags that make a benchmark write these files.
    pub(crate) fn flags(&self) -> String {
        let file = |name: &str| self.folder.path().join(name).display().to_string();
        format!("--html {} --csv {}", file("page.html"), file("lines.csv"))
    }

    pub(crate) fn page(&self) -> String {
        std::fs::read_to_string(self.folder.path().join("page.html")).unwrap()
    }

    /// Asserts that the page is valid and that each CSV column is a report key under one of
    /// `prefixes`. Returns the number of CSV rows.
    pub(crate) fn check(&self, keys: &BTreeSet<String>, prefixes: &[&str]) -> usize {
        let lines = std::fs::read_to_string(self.folder.path().join("lines.csv")).unwrap();
        let page = self.page();
        assert_valid_page(&page);
        for part in ["How to repeat it", "shoal-loadtest ", "class=\"bar own\"", "</html>"] {
            assert!(page.contains(part), "{part}: {page}");
        }
        let mut rows = lines.lines();
        for column in rows.next().unwrap().split(',') {
            let known = |above: &&str| keys.contains(&format!("{above}.{column}"));
            assert!(prefixes.iter().any(known), "{column} is not a key of the report");
        }
        rows.count()
    }
}

#[tokio::test]
async fn run_without_verified_replies_still_writes_a_page() {
    let edge = FaultyEdge::start(EdgeBehaviour::Unavailable).await;
    let folder = tempfile::tempdir().unwrap();
    let page = folder.path().join("report.html");
    let line =
        format!("run --edge {} --duration 300ms --objects 5 --html {}", edge.url(), page.display());
    assert_eq!(loadtest(&line).await.code, 2);
    let text = std::fs::read_to_string(&page).unwrap();
    assert!(text.contains("Failed: a threshold is missed"), "{text}");
    assert!(text.contains("missed  --max-failures: "), "the missed threshold is named: {text}");
    assert!(text.contains("No request was verified") && text.contains("503"), "{text}");
}

#[tokio::test]
async fn invalid_baseline_is_rejected_before_the_run() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("none.json");
    std::fs::write(&file, "{}").unwrap();
    for (path, expected) in
        [(file.as_path(), "not a run report"), (Path::new("/no/such"), "No such")]
    {
        let line = format!("run --edge http://127.0.0.1:9 --baseline {}", path.display());
        let output = loadtest(&line).await;
        assert_eq!(output.code, 64, "{output:?}");
        assert!(
            output.err.contains("--baseline") && output.err.contains(expected),
            "{}",
            output.err
        );
    }
}

#[tokio::test]
async fn run_that_fails_to_start_leaves_no_empty_report() {
    let folder = tempfile::tempdir().unwrap();
    let new = folder.path().join("new.html");
    let old = folder.path().join("old.csv");
    std::fs::write(&old, "an older one").unwrap();
    let line = format!("--html {} --csv {}", new.display(), old.display());
    assert_eq!(loadtest(&format!("run --edge http://127.0.0.1:9 {line}")).await.code, 1);
    assert!(!new.exists(), "there is nothing to report");
    assert_eq!(std::fs::read_to_string(&old).unwrap(), "an older one");
}
