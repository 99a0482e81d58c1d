//! Estimates from access logs what a cluster would keep from the origin.
//!
//! | file | purpose |
//! |---|---|
//! | `site_file`, `rules` | the cache key and the lifetime of a request, by the nodes' own rules |
//! | `survey` | PURE: one pass over the log, with exact totals |
//! | `key_sample`, `queries`, `volume` | PURE: what that pass keeps, in bounded memory |
//! | `series`, `lengths` | PURE: which requests for a path are for the same object |
//! | `model`, `disk` | PURE: a cluster with the nodes' eviction policy |
//! | `offsets` | PURE: the error that guessed offsets of ranges may cause |
//! | `bill`, `bill_sheet` | PURE: what a month costs, today and with the cluster |
//! | `forecast` | runs the model for each size |
//! | `symptoms`, `coverage`, `doubts`, `caveats`, `warnings` | PURE: what was assumed or looks implausible |
//! | `document`, `sheet`, `log_sheet` | PURE: the report |
//!
//! Invariant: a report has no URL, host or value of a query parameter.
//! `loadtest/tests/integration/calibration.rs` compares the estimate with real clusters.

mod bill;
mod bill_sheet;
mod caveats;
mod coverage;
mod disk;
mod document;
mod doubts;
mod forecast;
mod key_sample;
mod lengths;
mod log_sheet;
mod model;
mod offsets;
mod queries;
mod rules;
mod series;
mod sheet;
mod site_file;
mod survey;
mod symptoms;
mod volume;
mod warnings;

use anyhow::{Result, ensure};

pub use self::document::EstimateReport;
use self::rules::{EstimateRules, OriginCause};
use self::survey::LogSurvey;
use crate::scenario::estimate::EstimateArgs;
use crate::workload::trace::{LogScanner, TableTimes};

/// Reads the logs, and simulates clusters of several sizes.
///
/// # Errors
/// When a log or the site file cannot be read, or they do not belong together.
pub fn estimate(args: &EstimateArgs) -> Result<EstimateReport> {
    let mut survey = LogSurvey::new(EstimateRules::new(args)?);
    let formats = args.log_format.as_ref();
    let scan =
        LogScanner::new(&args.fields, formats, TableTimes::Unordered, &mut |it| survey.add(it))
            .scan_paths(&args.logs)?;
    ensure!(
        survey
            .uncached
            .get(&OriginCause::NoSite)
            .is_none_or(|it| it.requests < survey.total.requests),
        "--site: no site serves a host of the log; add the host to a site, or name one with --host"
    );
    forecast::build_report(args, survey, scan)
}

#[cfg(test)]
mod tests;
