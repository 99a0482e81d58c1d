//! `play`: a scenario from its file to its report.

use std::io::{Write, stderr};
use std::path::Path;
use std::process::ExitCode;

use anyhow::Result;
use shoal_node::{input, signals::Signals, tasks::Tasks};
use tokio::runtime::Runtime;
use tokio_util::sync::CancellationToken;

use super::run::{earlier, finish, load};
use crate::clock::Clock;
use crate::output::{self, EXIT_FAILED, print};
use crate::play::{self, Programs, Stage};
use crate::report::{Baseline, Played, Report};
use crate::scenario::play::{FILE_BYTES_MAX, PlayArgs, RunningArgs, SHIPPED};
use crate::scenario::run::EdgeArgs;
use crate::scenario::{PlayScenario, UsageError};
use crate::tasks::blocking;
use crate::tier::lab::{self, Lab};

/// Plays a scenario, or lists the built-in ones.
pub(super) async fn play(args: PlayArgs) -> Result<ExitCode> {
    let Some(wanted) = args.scenario.as_ref().filter(|_| !args.list) else {
        print(&list_scenarios())?;
        return Ok(ExitCode::SUCCESS);
    };
    let text = read_scenario_text(wanted)?;
    let is_running = !args.running.edge.is_empty();
    let mut scenario = match is_running {
        false => PlayScenario::read(wanted, &text, &args.set)?,
        true => PlayScenario::read_for_load(wanted, &text, &args.set)?,
    };
    let mut before = earlier(args.baseline.as_deref())?;
    output::check(&args.outputs)?;
    let (name, about) = (scenario.name.clone(), scenario.about.clone());
    let mut played = Played { name, about, toml: text, ..Played::default() };
    let report = if is_running {
        use_running(&mut scenario, args.running)?;
        played.left_out = scenario.faults.iter().map(ToString::to_string).collect();
        Some(load_running(&scenario, &played).await?)
    } else {
        drop(writeln!(stderr(), "{}: {}; starting the cluster", played.name, played.about));
        let lab = play::hosts(&scenario)?;
        let hub = lab.as_ref().map(Lab::join_hub).transpose()?;
        played.super_nodes = Some(scenario.cluster.super_nodes);
        played.nodes = Some(scenario.cluster.nodes);
        let compares = scenario.cluster.budget.is_some() && before.is_none() && lab.is_none();
        if compares {
            let programs = Programs { shoal: args.shoal.as_deref(), next: args.next.as_deref() };
            before = perform_without_budget(&scenario, programs).await?;
        }
        let is_interrupted = compares && before.is_none();
        let perform = async move || {
            let programs = Programs { shoal: args.shoal.as_deref(), next: args.next.as_deref() };
            perform(&scenario, programs, lab).await
        };
        let done = match hub {
            None if is_interrupted => None,
            None => perform().await?,
            // All threads that reach the hosts must be in the hub's namespace from their start.
            Some(hub) => {
                let within_hub = move || {
                    lab::enter(&hub)?;
                    Runtime::new()?.block_on(perform())
                };
                blocking("stage", within_hub).await??
            }
        };
        done.map(|(report, version)| {
            played.product_version = version;
            report
        })
    };
    let Some(mut report) = report else {
        drop(writeln!(stderr(), "ended before the load began: there is no report"));
        return Ok(ExitCode::from(EXIT_FAILED));
    };
    report.played = Some(played);
    finish(report, before, &args.outputs)
}

fn list_scenarios() -> String {
    let lines = SHIPPED.iter().filter_map(|(name, text)| {
        let scenario = PlayScenario::read(name, text, &[]).ok()?;
        Some(format!("{name:<16}{}\n", scenario.about))
    });
    lines.collect()
}

/// The text of the built-in scenario or the file `wanted`.
fn read_scenario_text(wanted: &str) -> Result<String, UsageError> {
    match SHIPPED.iter().find(|(name, _)| *name == wanted) {
        Some((_, text)) => Ok((*text).to_owned()),
        None => input::read_text(Path::new(wanted), FILE_BYTES_MAX).map_err(|error| {
            let remedy = "give a file, or a name that `shoal-loadtest play --list` shows";
            UsageError::new(format!("{wanted}: {error}; {remedy}"))
        }),
    }
}

/// Plays the scenario on a cluster without its budget. Returns that run as a named baseline, or `None` if
/// a signal ended it.
async fn perform_without_budget(
    scenario: &PlayScenario,
    programs: Programs<'_>,
) -> Result<Option<(String, Baseline)>> {
    let mut scenario = scenario.clone();
    scenario.cluster.budget = None;
    drop(writeln!(stderr(), "two runs: first without the budget, then with it"));
    let done = perform(&scenario, programs, None).await?;
    let Some((report, _)) = done.filter(|(report, _)| !report.interrupted) else { return Ok(None) };
    let baseline = Baseline::read(&serde_json::to_string(&report)?).map_err(anyhow::Error::msg)?;
    Ok(Some(("without a budget".to_owned(), baseline)))
}

/// Has the scenario's load go to a running cluster, with purges if it has them.
fn use_running(scenario: &mut PlayScenario, running: RunningArgs) -> Result<(), UsageError> {
    let RunningArgs { edge, origin, admin, admin_ca, host, token_file } = running;
    let (name, load) = (&scenario.name, &mut scenario.load);
    let host = host.or(load.edges.host.take());
    load.edges = EdgeArgs { edge, origin, admins: admin, admin_ca, host, ..load.edges.clone() };
    load.edges.check()?;
    if scenario.cluster.budget.is_some() {
        // The budget of a running cluster is not changed, so its effect is not judged.
        load.limits.origin_concurrency_max = None;
    }
    let has_purges = load.purges.purge_every.is_some();
    let token = token_file.as_ref().map(|file| file.display().to_string()).unwrap_or_default();
    let admins = "add --admin URL, and --token-file FILE or SHOAL_TOKEN";
    UsageError::check([
        (
            token_file.is_some() && !has_purges,
            format!("--token-file {token}: {name} makes no purges; leave the flag out"),
        ),
        (
            has_purges && load.edges.admins.is_empty(),
            format!("{name}: its purge_every needs the nodes' admin listeners: {admins}"),
        ),
    ])?;
    load.purges.token_file = token_file.or(load.purges.token_file.take());
    load.check_purges()
}

/// The scenario's load alone: a running cluster is not broken.
async fn load_running(scenario: &PlayScenario, played: &Played) -> Result<Report> {
    let mut said = format!("{}: {}\n", played.name, played.about);
    if !played.left_out.is_empty() {
        said += "not done, for this can be done only to a cluster that play starts itself:\n";
        said.extend(played.left_out.iter().map(|fault| format!("  {fault}\n")));
    }
    drop(stderr().write_all(said.as_bytes()));
    load(&scenario.load, &Signals::listen(&Tasks::new())?).await
}

/// The scenario from the cluster's start to its end, and the members' version; none when it was told to stop
/// before the load.
async fn perform(
    scenario: &PlayScenario,
    programs: Programs<'_>,
    lab: Option<Lab>,
) -> Result<Option<(Report, Option<String>)>> {
    let signals = Signals::listen(&Tasks::new())?;
    let folder = tempfile::tempdir()?;
    let mut stage = tokio::select! {
        stage = Stage::set(scenario, programs, folder.path(), lab) => stage?,
        () = signals.stop.cancelled() => return Ok(None),
    };
    let report = on_stage(scenario, &mut stage, &signals).await;
    let version = stage.version.clone();
    stage.end().await?;
    Ok(Some((report?, version)))
}

/// The load and the faults, side by side.
async fn on_stage(scenario: &PlayScenario, stage: &mut Stage, signals: &Signals) -> Result<Report> {
    let mut wanted = scenario.load.clone();
    wanted.edges = EdgeArgs {
        edge: Vec::new(),
        edges_file: Some(stage.edges_file.clone()),
        origin: Some(stage.origin().parse().map_err(UsageError::new)?),
        admins: stage.admins().filter_map(|admin| admin.parse().ok()).collect(),
        host: stage.host().or(wanted.edges.host),
        ..wanted.edges
    };
    wanted.edges.check()?;
    wanted.purges.token_file = wanted.purges.purge_every.map(|_| stage.token_file.clone());
    let over = CancellationToken::new();
    let loading = async {
        let _over = over.clone().drop_guard();
        load(&wanted, signals).await
    };
    let breaking = stage.break_it(&scenario.faults, Clock::start(), over.clone());
    let (report, marks) = tokio::join!(loading, breaking);
    let mut report = report?;
    if !scenario.faults.is_empty() {
        // Restarted nodes count from zero again.
        report.uploads = None;
    }
    // A fault that could not be carried out leaves the scenario's question open.
    report.ok &= marks.iter().all(|mark| mark.done);
    report.marks = marks;
    Ok(report)
}
