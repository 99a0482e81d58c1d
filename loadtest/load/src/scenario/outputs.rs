//! The report destination flags, shared by all commands that write a report.

use std::path::{Path, PathBuf};

use clap::Args;

/// Where the report goes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Args)]
#[command(next_help_heading = "Report")]
pub struct OutputArgs {
    /// Print the report as JSON instead of the table; with FILE, write it there and print the table.
    #[arg(long, value_name = "FILE", num_args = 0..=1)]
    pub json: Option<Option<PathBuf>>,
    /// Write a self-contained HTML report; `-` prints it after everything else.
    #[arg(long, value_name = "FILE")]
    pub html: Option<PathBuf>,
    /// Write CSV: one line per second of a run, or per measurement of a benchmark.
    #[arg(long, value_name = "FILE")]
    pub csv: Option<PathBuf>,
}

impl OutputArgs {
    /// Whether standard output gets JSON instead of the table.
    pub fn prints_json(&self) -> bool {
        let is_stdout =
            |file: &Option<PathBuf>| file.as_deref().is_none_or(|path| path == Path::new("-"));
        self.json.as_ref().is_some_and(is_stdout)
    }

    /// The files, each with the flag that names it.
    pub fn files(&self) -> impl Iterator<Item = (&'static str, &Path)> {
        let json = if self.prints_json() { None } else { self.json.as_ref() };
        let json = json.and_then(Option::as_ref);
        let all = [("json", json), ("html", self.html.as_ref()), ("csv", self.csv.as_ref())];
        all.into_iter().filter_map(|(flag, path)| Some((flag, path?.as_path())))
    }
}
