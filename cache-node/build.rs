//! Embeds the Git commit in the binary, and sets the search path for RocksDB's shared library.

use std::env;
use std::process::Command;

mod library;

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
    embed_build_info();
    library::link();
}

/// Embeds `SHOAL_COMMIT`, or the commit of the checkout. Only release builds query Git, so that a
/// new commit does not trigger a rebuild during development.
fn embed_build_info() {
    println!("cargo::rerun-if-env-changed=SHOAL_COMMIT");
    let profile = variable("PROFILE").unwrap_or_default();
    let commit = variable("SHOAL_COMMIT").or_else(|| {
        let head = git(&["rev-parse", "--git-path", "logs/HEAD"])?;
        if profile != "release" {
            return None;
        }
        println!("cargo::rerun-if-changed={head}");
        git(&["rev-parse", "--short=12", "HEAD"])
    });
    println!("cargo::rustc-env=SHOAL_BUILT_FROM={}", commit.unwrap_or_default());
    println!("cargo::rustc-env=SHOAL_PROFILE={profile}");
    println!("cargo::rustc-env=SHOAL_TARGET={}", variable("TARGET").unwrap_or_default());
}

fn variable(name: &str) -> Option<String> {
    env::var(name).ok().filter(|value| !value.is_empty())
}

fn git(arguments: &[&str]) -> Option<String> {
    let done = Command::new("git").args(arguments).output().ok()?;
    let text = String::from_utf8(done.stdout).ok()?;
    if !done.status.success() {
        return None;
    }
    Some(text.trim().to_owned()).filter(|text| !text.is_empty())
}
