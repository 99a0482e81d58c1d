//! Entry point of `shoal-loadtest`: parses the command line, runs the command and returns its exit
//! code.

use std::io::{Write, stderr};
use std::process::ExitCode;

use clap::FromArgMatches;
use shoal_load::output::{EXIT_FAILED, print_clap_message};
use shoal_loadtest::cli::{self, LoadtestCli};
use shoal_loadtest::commands;

#[cfg(feature = "jemalloc")]
#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

fn main() -> ExitCode {
    let read = cli::command().try_get_matches();
    let cli = match read.and_then(|matches| LoadtestCli::from_arg_matches(&matches)) {
        Ok(cli) => cli,
        Err(error) => return print_clap_message(&error),
    };
    match tokio::runtime::Builder::new_multi_thread().enable_all().build() {
        Ok(runtime) => runtime.block_on(commands::execute(cli.command)),
        Err(error) => {
            // A failure to write to stderr cannot be reported.
            drop(writeln!(
                stderr(),
                "error: cannot start the runtime: {error}; raise the limit on threads"
            ));
            ExitCode::from(EXIT_FAILED)
        }
    }
}
