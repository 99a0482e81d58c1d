//! Lets a Rust test skip a check that this machine cannot run; `skip.sh` does the same for scripts.
//! There is no other way to skip. Test programs include this file by its path.

use std::io::Write;

/// Prints a line that `ci/tests.sh` repeats in its summary. Panics if `CI` is set.
#[track_caller]
pub(crate) fn skip(reason: &str) {
    let place = std::panic::Location::caller().file();
    let thread = std::thread::current();
    let test = thread.name().filter(|name| *name != "main").unwrap_or(place);
    assert!(std::env::var_os("CI").is_none_or(|ci| ci.is_empty()), "CI skips nothing: {reason}");
    // The test harness would hide what `eprintln!` prints in a test that passes.
    let _ = std::io::stderr().write_all(format!("\nSKIPPED {test}: {reason}\n").as_bytes());
}
