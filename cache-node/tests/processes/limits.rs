//! Tests how a member handles the operating system's resource limits.

use std::fs;
use std::process::Command;
use std::time::Duration;

use crate::common::{ClusterSetup, Origin, Process, turn, until};

const SOFT: u64 = 256;
const HARD: u64 = 2_000;
const DEADLINE: Duration = Duration::from_secs(60);

/// Soft and hard limit of open files of a process.
fn open_files(pid: u32) -> Option<(u64, u64)> {
    let text = fs::read_to_string(format!("/proc/{pid}/limits")).ok()?;
    let line = text.lines().find_map(|line| line.strip_prefix("Max open files"))?;
    let mut numbers = line.split_whitespace().map_while(|word| word.parse().ok());
    Some((numbers.next()?, numbers.next()?))
}

#[test]
fn a_member_raises_its_open_file_limit_to_the_hard_limit() {
    let _turn = turn();
    let folder = tempfile::tempdir().unwrap();
    let origin = Origin::start(&[]);
    let cluster = ClusterSetup::new(folder.path(), origin.url()).members(1, 1).start();
    cluster.stop_member("node-0");
    let limits = format!("ulimit -Sn {SOFT} && ulimit -Hn {HARD} && exec \"$@\"");
    let mut command = Command::new("sh");
    command.args(["-ec", &limits, "sh", env!("CARGO_BIN_EXE_shoal"), "node", "--config"]);
    command.arg(cluster.config_file("node-0"));
    let node = Process::start(&mut command, &folder.path().join("node.log"));
    until("the limit is raised", DEADLINE, || {
        open_files(node.pid()).filter(|limits| *limits == (HARD, HARD)).map(drop)
    });
    // The limit is too low for 8,192 connections.
    until("the low limit is reported", DEADLINE, || {
        node.log_tail().contains("the limit of open files is low").then_some(())
    });
}
