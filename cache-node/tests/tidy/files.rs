//! Rules for single files: length, header comment, no markers of unfinished work, and no
//! machine-specific paths.

use std::fs;
use std::os::unix::fs::PermissionsExt;

use crate::tree::{Tree, find_word, line_of};

/// The maximum number of lines in a source file or script.
const LINES_MAX: usize = 500;

/// The files that may override the bans in `clippy.toml`, to read the clock or spawn tasks.
const EXEMPT: [&str; 3] =
    ["cache-node/base/src/clock.rs", "cache-node/base/src/tasks.rs", "loadtest/load/src/tasks.rs"];

fn is_rust(path: &str) -> bool {
    path.ends_with(".rs")
}

fn in_tests(path: &str) -> bool {
    path.split('/').any(|part| part == "tests")
}

/// No file grows past [`LINES_MAX`].
pub(crate) fn check_length(path: &str, text: &str) -> Vec<String> {
    let count = text.lines().count();
    let measured = is_rust(path) || path.ends_with(".sh") || path.ends_with(".proto");
    if !measured || count <= LINES_MAX {
        return Vec::new();
    }
    vec![format!("{path}: {count} lines, at most {LINES_MAX}: split it by subject")]
}

/// Every source file begins with a comment that states its purpose.
pub(crate) fn check_header(path: &str, text: &str) -> Vec<String> {
    let has_text = text.lines().next().is_some_and(|line| line.len() > "//! ".len());
    if !is_rust(path) || (text.starts_with("//! ") && has_text) {
        return Vec::new();
    }
    vec![format!("{path}:1: open with `//!`: purpose, invariants, what it must not know")]
}

/// Unfinished work belongs in an issue, not in a comment.
pub(crate) fn check_unfinished(path: &str, text: &str) -> Vec<String> {
    if path == "Cargo.lock" || path == "LICENSE" {
        return Vec::new();
    }
    let marks =
        [concat!("TO", "DO"), concat!("FIX", "ME"), concat!("XX", "X"), concat!("HA", "CK")];
    let found = |mark: &'static str| {
        find_word(text, mark).map(move |at| {
            format!("{path}:{}: {mark}: finish it, or open an issue", line_of(text, at))
        })
    };
    marks.into_iter().flat_map(found).collect()
}

/// No file contains a path from one developer's machine.
pub(crate) fn check_machine_paths(path: &str, text: &str) -> Vec<String> {
    let homes = [concat!("/ro", "ot/"), concat!("/ho", "me/"), concat!("/wo", "rk/")];
    let found = |home: &'static str| {
        text.match_indices(home)
            .filter(|&(at, _)| !text[..at].ends_with(|c: char| c.is_alphanumeric() || c == '_'))
            .map(move |(at, _)| {
                format!("{path}:{}: {home} is a machine-specific path", line_of(text, at))
            })
    };
    homes.into_iter().flat_map(found).collect()
}

/// One file per crate reads the clock, and one spawns tasks.
pub(crate) fn check_exemptions(path: &str, text: &str) -> Vec<String> {
    if !is_rust(path) || in_tests(path) || EXEMPT.contains(&path) {
        return Vec::new();
    }
    let found = find_word(text, "disallowed_methods").map(|at| {
        let line = line_of(text, at);
        format!("{path}:{line}: only {} may override clippy.toml's bans", EXEMPT.join(", "))
    });
    found.collect()
}

/// Every file that starts with `#!` is executable.
pub(crate) fn check_executables(tree: &Tree) -> Vec<String> {
    let scripts = tree.files.iter().filter(|(_, text)| text.starts_with("#!/"));
    let not_executable = scripts.filter(|(path, _)| {
        let mode = fs::metadata(tree.root.join(path)).map_or(0, |meta| meta.permissions().mode());
        mode & 0o111 != 0o111
    });
    not_executable.map(|(path, _)| format!("{path}: is a script: chmod +x")).collect()
}

#[test]
fn long_files_are_caught() {
    let long = "//! x\n".repeat(LINES_MAX + 1);
    assert_eq!(check_length("a/src/b.rs", &long).len(), 1);
    assert_eq!(check_length("a/b.sh", &long).len(), 1);
    assert!(check_length("a/src/b.rs", &"//! x\n".repeat(LINES_MAX)).is_empty());
    assert!(check_length("Cargo.lock", &long).is_empty());
}

#[test]
fn missing_headers_are_caught() {
    for bad in ["", "use a;\n//! late", "// plain\n", "//!\n//! empty first line\n"] {
        assert_eq!(check_header("a.rs", bad).len(), 1, "{bad:?}");
    }
    assert!(check_header("a.rs", "//! A.\n").is_empty());
    assert!(check_header("a.toml", "a = 1").is_empty());
}

#[test]
fn unfinished_work_is_caught() {
    let mark = concat!("FIX", "ME");
    let found = check_unfinished("a.rs", &format!("//! A.\n// {mark}: later\n"));
    assert!(found[0].starts_with("a.rs:2: "), "{found:?}");
    assert!(check_unfinished("a.sh", "mktemp /tmp/a.XXXXXX").is_empty());
}

#[test]
fn machine_specific_paths_are_caught() {
    let path = concat!("/wo", "rk/tree");
    assert_eq!(check_machine_paths("a.md", &format!("see {path}")).len(), 1);
    assert_eq!(check_machine_paths("a.md", &format!("target=\"{path}\"")).len(), 1);
    assert!(check_machine_paths("a.md", &format!("https://host/net{path}")).is_empty());
}

#[test]
fn exemptions_are_caught() {
    let text = "//! A.\n#![expect(clippy::disallowed_methods, reason = \"in a hurry\")]\n";
    assert_eq!(check_exemptions("cache-node/store/src/lib.rs", text).len(), 1);
    assert!(check_exemptions("cache-node/base/src/clock.rs", text).is_empty());
    assert!(check_exemptions("cache-node/tests/a.rs", text).is_empty());
}

#[test]
fn non_executable_scripts_are_caught() {
    let folder = tempfile::tempdir().unwrap();
    fs::write(folder.path().join("run"), "#!/bin/sh\n").unwrap();
    let mut tree = Tree::from_files(&[("run", "#!/bin/sh\n"), ("notes", "text")]);
    tree.root = folder.path().to_owned();
    assert_eq!(check_executables(&tree).len(), 1);
}
