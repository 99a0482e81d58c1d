//! The program of `make estimate`: `shoal-loadtest` with only the command `estimate`. It takes the same
//! arguments, so the command that a report quotes also works with the packaged program.

use std::process::ExitCode;

use clap::Parser;
use shoal_load::output::{print_clap_message, print_error, write_estimate};
use shoal_load::scenario::estimate::EstimateArgs;

/// The estimate of shoal-loadtest.
#[derive(Parser)]
#[command(name = "shoal-estimate", version)]
enum EstimateCommand {
    /// Estimate from access logs what Shoal would save; needs no cluster.
    Estimate(EstimateArgs),
}

fn main() -> ExitCode {
    match EstimateCommand::try_parse() {
        Ok(EstimateCommand::Estimate(args)) => {
            write_estimate(&args).map_or_else(|error| print_error(&error), |()| ExitCode::SUCCESS)
        }
        Err(error) => print_clap_message(&error),
    }
}
