//! Tests the operator's command line: version, help, CRDs, completions and man pages.

#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

#[path = "../../cache-node/tests/cli/pages.rs"]
mod pages;
#[path = "../../ci/skip.rs"]
mod skip;

use std::process::{Command, Output};

fn operator(arguments: &[&str]) -> Output {
    Command::new(env!("CARGO_BIN_EXE_shoal-operator")).args(arguments).output().unwrap()
}

fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}

#[test]
fn version_and_help_are_printed() {
    let version = operator(&["--version"]);
    assert!(version.status.success());
    assert_eq!(text(&version.stdout), concat!("shoal-operator ", env!("CARGO_PKG_VERSION"), "\n"));
    let help = operator(&["--help"]);
    assert!(help.status.success());
    assert!(text(&help.stdout).contains("crds"), "{}", text(&help.stdout));
}

#[test]
fn definitions_are_printed_as_documents() {
    let crds = operator(&["crds"]);
    assert_eq!(crds.status.code(), Some(0), "{}", text(&crds.stderr));
    let printed = text(&crds.stdout);
    let documents: Vec<_> =
        printed.split("---\n").filter(|document| !document.is_empty()).collect();
    assert_eq!(documents.len(), 7, "{printed}");
    for document in documents {
        assert!(document.contains("kind: CustomResourceDefinition"), "{document}");
    }
}

#[test]
fn bad_usage_is_refused() {
    for arguments in [&[][..], &["crd"], &["--no-such-flag"]] {
        let bad = operator(arguments);
        assert_eq!(bad.status.code(), Some(64), "{arguments:?}: {}", text(&bad.stderr));
    }
}

#[test]
fn completions_and_man_pages_are_generated() {
    let operator = env!("CARGO_BIN_EXE_shoal-operator");
    let offered = |line: &[&str]| pages::bash_completions(operator, line);
    assert_eq!(offered(&["shoal-operator", "cr"]), ["crds"]);
    assert_eq!(offered(&["shoal-operator", "run", "--names"]), ["--namespaces"]);
    assert_eq!(offered(&["shoal-operator", "run", "--log-format", "j"]), ["json"]);
    let pages = pages::check_man_pages(operator);
    for page in ["shoal-operator", "shoal-operator-crds", "shoal-operator-run"] {
        assert!(pages.contains(page), "{page} is not among {pages:?}");
    }
}
