//! Runs a user's program on every node. `CONTRIBUTING.md` documents the contract: the
//! program's arguments, and the lines that it prints (`ready`, `done`) and reads (`fetch`).
//!
//! Invariant: a node's time runs from when all nodes are ready until it prints `done`. The files
//! are compared afterwards.

use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result, anyhow};
use futures::future::join_all;
use shoal_lab::LabHost;
use shoal_load::clock::Clock;
use shoal_load::cluster::hosts::{ORIGIN, ORIGIN_PORT};
use shoal_load::process::{ManagedProcess, find_program};
use shoal_load::units::ms;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader, Lines};
use tokio::process::{ChildStdin, ChildStdout};
use tokio::time::timeout;

use super::{CompetitorOutcome, CompetitorTestbed, hash, nodes_usage};
use crate::swarm::clients;
use crate::swarm::results::SwarmDownload;

/// The host on which the program runs the service that all nodes share.
const SERVICE_HOST: &str = "super-0";
/// How long the program may take to print `ready`, allowing for a machine with few processors.
const READY_DEADLINE: Duration = Duration::from_secs(180);

/// Fetches the object from the origin with `program` on all nodes at once.
pub(super) async fn run(
    testbed: &CompetitorTestbed<'_>,
    program: &Path,
) -> Result<CompetitorOutcome> {
    let (_origin, path) = testbed.start_origin("program").await?;
    let expected = testbed.folder.join("expected");
    clients::write_body(&path, std::fs::File::create(&expected)?)?;
    let url = format!("http://{}:{ORIGIN_PORT}{path}", testbed.lab.host(ORIGIN)?.address);
    let service_host = testbed.lab.host(SERVICE_HOST)?;
    let start = |role: &str, host: &LabHost| {
        let address = host.address.to_string();
        let service = service_host.address.to_string();
        CompetitorProcess::start(
            testbed,
            program,
            host,
            [role.to_owned(), address, service, url.clone()],
        )
    };
    let mut service = start("service", service_host)?;
    service.expect("ready", READY_DEADLINE).await.map_err(|error| anyhow!("service: {error}"))?;
    let mut nodes = testbed.nodes().map(|host| start("node", host)).collect::<Result<Vec<_>>>()?;
    for node in &mut nodes {
        let ready = node.expect("ready", READY_DEADLINE).await;
        ready.map_err(|error| anyhow!("{}: {error}", node.get.node))?;
    }
    let sent = testbed.count_origin_bytes();
    let used = nodes_usage(nodes.iter().map(|node| &node.process));
    let clock = Clock::start();
    let limit = testbed.scenario.limit();
    let mut gets = join_all(nodes.iter_mut().map(|node| node.fetch(clock, limit))).await;
    let sent_bytes = testbed.count_origin_bytes().saturating_sub(sent);
    let used = nodes_usage(nodes.iter().map(|node| &node.process)).since(used);
    drop((nodes, service));
    testbed.compare_files(&mut gets, hash(&expected)?);
    Ok(CompetitorOutcome { gets, sent_bytes, used: Some(used) })
}

/// The program on one host.
struct CompetitorProcess {
    process: ManagedProcess,
    input: ChildStdin,
    output: Lines<BufReader<ChildStdout>>,
    get: SwarmDownload,
}

impl CompetitorProcess {
    /// Starts the program with the role, its host's address, the service's address, the URL and its
    /// own empty folder as arguments.
    fn start(
        testbed: &CompetitorTestbed<'_>,
        program: &Path,
        host: &LabHost,
        args: [String; 4],
    ) -> Result<Self> {
        let folder = testbed.folder.join(&host.name);
        std::fs::create_dir_all(&folder)?;
        let [ip, wrap @ ..] = host.command_prefix();
        let ip = find_program(&ip, None).context("iproute2 is not installed")?;
        let program = program.display().to_string();
        let folder = folder.display().to_string();
        let args: Vec<_> = wrap.into_iter().chain([program]).chain(args).chain([folder]).collect();
        let log = testbed.folder.join(format!("{}.log", host.name));
        let mut process = ManagedProcess::start(&host.name, &ip, &args, &log, true)?;
        let input = process.take_stdin().context("no standard input")?;
        let output = BufReader::new(process.take_stdout().context("no standard output")?).lines();
        let node = host.name.clone();
        let zone = host.zone.unwrap_or_default();
        Ok(Self {
            process,
            input,
            output,
            get: SwarmDownload { node, zone, ..SwarmDownload::default() },
        })
    }

    /// Reads the next line, which must be `expected`.
    async fn expect(&mut self, expected: &str, within: Duration) -> Result<(), String> {
        let why = match timeout(within, self.output.next_line()).await {
            Ok(Ok(Some(line))) if line.trim_end() == expected => return Ok(()),
            Ok(Ok(Some(line))) => format!("the program printed {line:?} instead of {expected:?}"),
            Ok(Ok(None)) => format!("the program ended before it printed {expected:?}"),
            Ok(Err(error)) => format!("the program's output is unreadable: {error}"),
            Err(_) => {
                format!("the program did not print {expected:?} within {} s", within.as_secs())
            }
        };
        Err(format!("{why}; its log ends:\n{}", self.process.log_tail()))
    }

    /// Tells the program to fetch the object, and waits until it is done.
    async fn fetch(&mut self, clock: Clock, limit: Duration) -> SwarmDownload {
        let fetched = match self.input.write_all(b"fetch\n").await {
            Ok(()) => self.expect("done", limit).await,
            Err(error) => Err(format!("the program does not read its input: {error}")),
        };
        SwarmDownload { elapsed_ms: ms(clock.now()), failure: fetched.err(), ..self.get.clone() }
    }
}

#[cfg(test)]
mod tests {
    use crate::runner::tests::{assert_rejected, parse_flags};
    use crate::swarm::SwarmScenario;

    #[test]
    fn a_program_is_given_with_its_name() {
        let scenario = parse_flags::<SwarmScenario>("--against-program curl=/bin/sh").unwrap();
        assert_eq!(scenario.against_program[0].name, "curl");
        assert_eq!(scenario.against_program[0].file.to_str(), Some("/bin/sh"));
        assert_rejected::<SwarmScenario>(&[
            ("--against-program curl", "--against-program"),
            ("--against-program =/bin/sh", "--against-program"),
            ("--against-program a/b=/bin/sh", "--against-program"),
            ("--against-program shoal=/bin/sh", "--against-program"),
        ]);
    }
}
