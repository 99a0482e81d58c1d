//! Writes reports to the destinations given by the output flags, and checks before a run that they
//! are writable.

use std::fs::{File, OpenOptions};
use std::io::{self, Read, Write, stderr, stdout};
use std::path::Path;
use std::process::ExitCode;

use anyhow::{Context, Result, ensure};
use clap::error::ErrorKind;
use serde::Serialize;

use crate::estimate::estimate;
use crate::scenario::UsageError;
use crate::scenario::estimate::{EstimateArgs, is_estimate};
use crate::units::error_chain;
use crate::{report::sheet::Sheet, scenario::outputs::OutputArgs};

/// The exit code when a command could not run.
pub const EXIT_FAILED: u8 = 1;
/// The exit code when a test ran and did not pass.
pub const EXIT_MISSED: u8 = 2;
/// The exit code for an invalid command line (EX_USAGE of sysexits.h).
pub const EXIT_USAGE: u8 = 64;
/// The bytes that are read to recognise an estimate.
const START_BYTES: u64 = 64;

/// Runs the command `estimate`, and writes its report.
pub fn write_estimate(args: &EstimateArgs) -> Result<()> {
    args.check()?;
    check_replaces_only_estimates(&args.outputs)?;
    check_writable(&args.outputs)?;
    let report = estimate(args)?;
    write(&args.outputs, &report, &report.sheet(), || report.csv())
}

/// Checks that the report replaces only earlier estimates. In `estimate --html *.log`, the first log
/// becomes the value of the flag.
fn check_replaces_only_estimates(outputs: &OutputArgs) -> Result<()> {
    for (flag, path) in outputs.files().filter(|(_, it)| *it != Path::new("-") && it.is_file()) {
        let mut start = Vec::new();
        File::open(path)
            .and_then(|file| file.take(START_BYTES).read_to_end(&mut start))
            .with_context(|| cannot_write(flag, path))?;
        ensure!(
            start.is_empty() || is_estimate(&start),
            "--{flag} {}: the file exists and is not a report; name a new file, as in \
             --{flag}=estimate.{flag}",
            path.display()
        );
    }
    Ok(())
}

/// Checks that all report files are writable, so that a bad path fails before the run instead of
/// after it.
pub fn check_writable(outputs: &OutputArgs) -> Result<()> {
    outputs.files().try_for_each(|(flag, path)| check_file(flag, path))
}

/// Checks that the file given with `flag` is writable.
pub fn check_file(flag: &str, path: &Path) -> Result<()> {
    if path == Path::new("-") {
        return Ok(());
    }
    let existed = path.exists();
    let opened = OpenOptions::new().append(true).create(true).open(path);
    // Remove the probe file: if the run fails, an empty file would look like a report.
    let closed = opened.and_then(|_| if existed { Ok(()) } else { std::fs::remove_file(path) });
    closed.with_context(|| cannot_write(flag, path))
}

/// Writes a file that `flag` names.
pub fn save(flag: &str, path: &Path, content: &[u8]) -> Result<()> {
    std::fs::write(path, content).with_context(|| cannot_write(flag, path))
}

fn cannot_write(flag: &str, path: &Path) -> String {
    let path = path.display();
    format!("--{flag} {path}: give a file in a folder that exists and can be written to")
}

/// Writes a report in all requested formats. Formats sent to standard output with `-` are printed
/// last.
pub fn write(
    outputs: &OutputArgs,
    report: &impl Serialize,
    sheet: &Sheet<'_>,
    csv: impl Fn() -> String,
) -> Result<()> {
    let json = || serde_json::to_string_pretty(report).map(|text| text + "\n");
    let form = |flag: &str| match flag {
        "json" => json(),
        "html" => Ok(sheet.page()),
        _ => Ok(csv()),
    };
    let (last, files): (Vec<_>, Vec<_>) =
        outputs.files().partition(|(_, path)| *path == Path::new("-"));
    for (flag, path) in files {
        save(flag, path, form(flag)?.as_bytes())?;
    }
    print(&if outputs.prints_json() { json()? } else { sheet.text() })?;
    last.into_iter().try_for_each(|(flag, _)| print(&form(flag)?))
}

/// Prints on standard output.
pub fn print(text: &str) -> Result<()> {
    let mut out = stdout().lock();
    match out.write_all(text.as_bytes()).and_then(|()| out.flush()) {
        // A reader that closes the pipe early, such as `head`, is not an error.
        Err(error) if error.kind() == io::ErrorKind::BrokenPipe => Ok(()),
        other => other.context("standard output"),
    }
}

/// Prints why a command could not run, and returns its exit code.
pub fn print_error(error: &anyhow::Error) -> ExitCode {
    let is_usage = error.is::<UsageError>();
    let help = if is_usage { "\n\nFor more information, try '--help'." } else { "" };
    // A failure to write to stderr cannot be reported.
    drop(writeln!(stderr(), "error: {}{help}", error_chain(error.as_ref())));
    ExitCode::from(if is_usage { EXIT_USAGE } else { EXIT_FAILED })
}

/// Prints help, the version, or what is wrong with the command line.
pub fn print_clap_message(error: &clap::Error) -> ExitCode {
    drop(error.print());
    match error.kind() {
        ErrorKind::DisplayHelp | ErrorKind::DisplayVersion => ExitCode::SUCCESS,
        _ => ExitCode::from(EXIT_USAGE),
    }
}
