//! Rules of the tree that no compiler holds: file sizes, headers, links, metric names.
//! Each rule is a pure function from text to problems, applied here to the whole workspace and,
//! beside its code, to a bad sample that it must catch.
//!
//! Not here: what clippy holds (`clippy.toml`, `[workspace.lints]`), dependencies (`deny.toml`), and
//! the layers: each is a crate, and its `Cargo.toml` says what it may use.

#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

mod docs;
mod files;
mod hostile;
mod metrics;
mod page;
mod probes;
mod settings;
mod site_keys;
mod source;
mod tree;

use tree::Tree;

/// Fails with every problem at once, so that one run shows the whole work.
fn judge(problems: &[String]) {
    assert!(problems.is_empty(), "{} problem(s):\n{}", problems.len(), problems.join("\n"));
}

#[test]
fn files_keep_their_form() {
    let tree = Tree::read();
    judge(&tree.each(files::lines));
    judge(&tree.each(files::header));
    judge(&tree.each(files::unfinished));
    judge(&tree.each(files::own_paths));
    judge(&tree.each(files::exemptions));
    judge(&files::executables(&tree));
}

#[test]
fn documents_hold_together() {
    let tree = Tree::read();
    judge(&tree.each(docs::one_title));
    judge(&docs::links(&tree));
}

#[test]
fn metrics_are_documented() {
    let tree = Tree::read();
    judge(&metrics::page(&tree));
    judge(&metrics::mentions(&tree));
}

#[test]
fn the_configuration_is_documented() {
    let tree = Tree::read();
    judge(&settings::page(&tree));
}

#[test]
fn site_keys_are_documented() {
    let tree = Tree::read();
    judge(&site_keys::check_tables(&tree));
    judge(&site_keys::check_openapi(&tree));
    judge(&site_keys::find_unmentioned(&Tree::read()));
}

#[test]
fn hostile_input_is_tested() {
    judge(&hostile::tested(&Tree::read()));
}
