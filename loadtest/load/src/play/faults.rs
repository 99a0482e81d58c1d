//! Injects faults while the load runs, and undoes them.
//!
//! Invariant: every temporary fault is undone, at its end time or when the load ends. No member
//! stays paused after that.

use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result, anyhow, ensure};
use http::{Method, StatusCode};
use rustix::process::Signal;
use serde_json::Value;
use shoal_node::admin::Trust;
use shoal_node::admin::client::{self, ControlRequest};
use tokio::process::Command;
use tokio_util::sync::CancellationToken;

use super::{ORIGIN, PlayCluster, send_signal};
use crate::clock::Clock;
use crate::scenario::play::faults::{FaultKind, FaultMark, ScenarioFault};
use crate::units::ms;

/// Time for the load driver, which reads the edge list every 200 ms, to notice that an edge was
/// removed.
const EDGE_LIST_DELAY: Duration = Duration::from_millis(500);
/// Timeout for a node to hand off its last copies.
const DRAIN_DEADLINE: &str = "60s";
/// How long a member may take to recover by itself once its disk has space again.
const RECOVERY_DEADLINE: Duration = Duration::from_secs(5);
/// Pause between two members in a rolling restart.
const RESTART_PAUSE: Duration = Duration::from_secs(2);
/// Timeout of a control call to the origin.
const ORIGIN_DEADLINE: Duration = Duration::from_secs(2);

/// A fault that has been injected and not yet undone.
struct ActiveFault {
    kind: FaultKind,
    /// The affected members.
    names: Vec<String>,
    /// The index of the fault's mark.
    mark: usize,
    /// When the fault is undone; `None` if it is permanent.
    ends: Option<Duration>,
}

struct FaultInjector<'a> {
    cluster: &'a mut PlayCluster,
    clock: Clock,
    load_finished: CancellationToken,
    marks: Vec<FaultMark>,
    active: Vec<ActiveFault>,
}

impl PlayCluster {
    /// Injects each fault at its scheduled time, until `load_finished` is cancelled. Returns the
    /// marks for the report.
    pub async fn inject_faults(
        &mut self,
        faults: &[ScenarioFault],
        clock: Clock,
        load_finished: CancellationToken,
    ) -> Vec<FaultMark> {
        let marks = Vec::new();
        let active = Vec::new();
        let mut injector = FaultInjector { cluster: self, clock, load_finished, marks, active };
        let mut remaining = faults.iter().peekable();
        loop {
            let begins = remaining.peek().map(|fault| fault.at);
            let ends = injector.active.iter().filter_map(|fault| fault.ends).min();
            let Some(at) = begins.into_iter().chain(ends).min() else { break };
            tokio::select! {
                () = tokio::time::sleep_until(clock.at(at)) => {}
                () = injector.load_finished.cancelled() => break,
            }
            match remaining.next_if(|_| begins == Some(at)) {
                Some(fault) => injector.start_fault(fault).await,
                None => injector.undo_expired(at).await,
            }
        }
        for fault in remaining {
            injector.mark(clock.now(), None, Err(anyhow!("the load ended before {fault}")));
        }
        injector.load_finished.cancelled().await;
        injector.undo_expired(Duration::MAX).await;
        for fault in std::mem::take(&mut injector.active) {
            // A member that has exited in the meantime cannot be resumed, and need not be.
            drop(injector.cluster.undo(fault.kind, &fault.names).await);
        }
        injector.marks
    }

    /// Removes a member from the edge list and from leader queries, or adds it back. After removing
    /// a node, waits until the load driver has noticed.
    async fn set_lost(&mut self, name: &str, lost: bool) -> Result<()> {
        // The origin is not a member.
        let Ok(member) = self.member(name) else { return Ok(()) };
        member.lost = lost;
        let is_node = !member.is_super();
        self.write_edges_file()?;
        if lost && is_node {
            tokio::time::sleep(EDGE_LIST_DELAY).await;
        }
        Ok(())
    }

    /// Sends `signal` to members to kill, pause or resume them. They are removed from the edge list
    /// before a kill or pause.
    async fn signal(&mut self, names: &[String], signal: Signal) -> Result<()> {
        for name in names {
            if signal != Signal::CONT {
                self.set_lost(name, true).await?;
            }
            let pid = if name == ORIGIN { self.origin_pid } else { self.member(name)?.pid };
            send_signal(pid, signal).with_context(|| format!("{name} cannot be signalled"))?;
            if signal == Signal::CONT {
                self.set_lost(name, false).await?;
            }
        }
        Ok(())
    }

    /// Cuts or restores the links between `group` and all other members.
    async fn set_partition(&self, group: &[String], cut: bool) -> Result<()> {
        let lab = self.lab.as_ref().context("members have no hosts of their own")?;
        let others =
            self.members.iter().map(|member| &member.name).filter(|it| !group.contains(it));
        let pairs = others.flat_map(|other| group.iter().map(move |one| (one, other)));
        for (from, to) in pairs.flat_map(|(one, other)| [(one, other), (other, one)]) {
            if let Some(args) = lab.link_args(from, to, cut) {
                run(Command::new("ip").args(&args)).await?;
            }
        }
        Ok(())
    }

    /// Sets or clears a fault at the origin.
    async fn set_origin_fault(&self, method: Method, query: &str) -> Result<()> {
        self.control_origin(method, &format!("trouble{query}")).await
    }

    /// Makes the control call `/_origin/{query}`.
    pub(super) async fn control_origin(&self, method: Method, query: &str) -> Result<()> {
        let path = format!("/_origin/{query}");
        let request = ControlRequest { method, path, body: Value::Null, token: None };
        let answer = client::call((&self.origin, &Trust::System), request, ORIGIN_DEADLINE).await;
        let (status, _) = answer.context("the origin does not answer")?;
        ensure!(status == StatusCode::NO_CONTENT, "the origin refuses {query}: {status}");
        Ok(())
    }

    /// Undoes a fault. Returns text to append to its mark.
    async fn undo(&mut self, kind: FaultKind, names: &[String]) -> Result<&'static str> {
        match kind {
            FaultKind::Pause => self.signal(names, Signal::CONT).await?,
            FaultKind::Partition => self.set_partition(names, false).await?,
            FaultKind::SeverRegion => self.sever_region(&names[0], false)?,
            FaultKind::SlowOrigin | FaultKind::OriginErrors | FaultKind::OriginDown => {
                self.set_origin_fault(Method::DELETE, "").await?;
            }
            FaultKind::FullDisk => return self.recover_disk(&names[0]).await,
            FaultKind::Kill | FaultKind::Resume | FaultKind::Restart => {}
        }
        Ok("")
    }

    /// Frees the disk, and restarts the member if it does not recover by itself, as an operator
    /// would.
    async fn recover_disk(&mut self, name: &str) -> Result<&'static str> {
        let member = self.member(name)?;
        member.disk.as_ref().context("it has no disk of its own")?.empty()?;
        let clock = Clock::start();
        while clock.now() < RECOVERY_DEADLINE && !member.has_ended() {
            if member.is_ready().await {
                return Ok("");
            }
            tokio::time::sleep(EDGE_LIST_DELAY).await;
        }
        let program = self.program.clone();
        self.restart(name, &program).await?;
        Ok(", and started it again once there was room")
    }

    /// Removes a member from the edge list, restarts it, waits until it is ready and lists it
    /// again.
    async fn restart(&mut self, name: &str, program: &Path) -> Result<()> {
        self.set_lost(name, true).await?;
        self.member(name)?.restart(program).await?;
        self.set_lost(name, false).await
    }

    /// Restarts a member with the upgrade binary, if one is given. A node is drained first.
    async fn upgrade(&mut self, name: &str) -> Result<()> {
        let member = self.member(name)?;
        if let Some(admin) = (!member.is_super()).then(|| member.admin.clone()) {
            let mut drain = Command::new(&self.program);
            drain.args(["drain", "--admin", &admin, "--timeout", DRAIN_DEADLINE, "--token-file"]);
            run(drain.arg(&self.token_file)).await.context("drain")?;
        }
        let program = self.next.as_ref().map_or(&self.program, |(next, _)| next).clone();
        self.restart(name, &program).await
    }
}

impl FaultInjector<'_> {
    fn mark(&mut self, at: Duration, until: Option<Duration>, what: Result<String>) {
        let done = what.is_ok();
        let until_ms = until.map(ms);
        let what = what.unwrap_or_else(|why| format!("{why:#}"));
        self.marks.push(FaultMark { at_ms: ms(at), until_ms, what, done });
    }

    async fn start_fault(&mut self, fault: &ScenarioFault) {
        let done = self.inject(fault).await;
        let kind = fault.kind;
        let mark = self.marks.len();
        let now = self.clock.now();
        match done {
            Ok(Some((what, names))) => {
                // A fault that started late, because an earlier one was slow, still lasts its full
                // duration.
                let ends = fault.lasting.map(|lasting| now + lasting);
                self.active.push(ActiveFault { kind, names, mark, ends });
                self.mark(now, None, Ok(what));
            }
            Ok(None) => {}
            Err(why) => self.mark(now, None, Err(why)),
        }
    }

    /// Injects one fault, and returns its description and the affected members. Returns `None` for
    /// restarts, which add one mark per member.
    async fn inject(&mut self, fault: &ScenarioFault) -> Result<Option<(String, Vec<String>)>> {
        let ScenarioFault { latency_ms, status, share_pct, .. } = fault;
        let names = self.resolve_members(&fault.members).await?;
        let all = names.join(", ");
        let led = leader_note(fault.members.iter().any(|it| it == "leader"));
        let what = match fault.kind {
            FaultKind::Kill => {
                self.cluster.signal(&names, Signal::KILL).await?;
                self.end_pause(&names);
                format!("killed {all}{led}")
            }
            FaultKind::Pause => {
                self.cluster.signal(&names, Signal::STOP).await?;
                format!("paused {all}{led}")
            }
            FaultKind::Resume => {
                self.cluster.signal(&names, Signal::CONT).await?;
                self.end_pause(&names);
                format!("resumed {all}")
            }
            FaultKind::Partition => {
                self.cluster.set_partition(&names, true).await?;
                format!("cut {all}{led} off from all others")
            }
            FaultKind::SeverRegion => {
                self.cluster.sever_region(&all, true)?;
                format!("cut the region {all} off from its parent")
            }
            FaultKind::SlowOrigin => {
                self.cluster
                    .set_origin_fault(Method::POST, &format!("?delay-ms={latency_ms}"))
                    .await?;
                format!("made the origin slower by {latency_ms} ms")
            }
            FaultKind::OriginErrors => {
                let query = format!("?status={status}&share={share_pct}");
                self.cluster.set_origin_fault(Method::POST, &query).await?;
                format!("made the origin answer {share_pct} % with {status}")
            }
            FaultKind::OriginDown => {
                self.cluster.set_origin_fault(Method::POST, "?close=1").await?;
                "took the origin down".to_owned()
            }
            FaultKind::FullDisk => {
                let disk = self.cluster.member(&all)?.disk.as_ref();
                disk.context("it has no disk of its own")?.fill().await?;
                format!("filled the disk of {all}")
            }
            FaultKind::Restart => {
                self.rolling_restart(names).await;
                return Ok(None);
            }
        };
        Ok(Some((what, names)))
    }

    /// Resolves `leader`, `paused` and `all` to current member names, nodes before super-nodes.
    async fn resolve_members(&self, members: &[String]) -> Result<Vec<String>> {
        let mut names = Vec::new();
        for member in members {
            match member.as_str() {
                "leader" => names.push(self.cluster.leader().await?),
                "paused" => {
                    let last = self.active.iter().rfind(|fault| fault.kind == FaultKind::Pause);
                    names.extend(last.context("there is no member that is paused")?.names.clone());
                }
                "all" => names.extend(self.cluster.members.iter().map(|known| known.name.clone())),
                name => names.push(name.to_owned()),
            }
        }
        names.sort();
        names.dedup();
        Ok(names)
    }

    /// Records in the report's marks that these members are no longer paused.
    fn end_pause(&mut self, names: &[String]) {
        let until_ms = Some(ms(self.clock.now()));
        let was_paused =
            |fault: &mut ActiveFault| fault.kind == FaultKind::Pause && fault.names == names;
        for fault in self.active.extract_if(.., was_paused) {
            self.marks[fault.mark].until_ms = until_ms;
        }
    }

    /// Undoes the faults that end at or before `by`.
    async fn undo_expired(&mut self, by: Duration) {
        let is_over = |fault: &mut ActiveFault| fault.ends.is_some_and(|ends| ends <= by);
        let over: Vec<_> = self.active.extract_if(.., is_over).collect();
        for ActiveFault { kind, names, mark, .. } in over {
            let until_ms = ms(self.clock.now());
            let undone = self.cluster.undo(kind, &names).await;
            let mark = &mut self.marks[mark];
            mark.until_ms = Some(until_ms);
            match undone {
                Ok(more) => mark.what.push_str(more),
                Err(why) => {
                    mark.done = false;
                    mark.what = format!("{}, and could not undo it: {why:#}", mark.what);
                }
            }
        }
    }

    /// Restarts members one at a time: nodes first, then super-nodes, with the current leader last.
    async fn rolling_restart(&mut self, mut remaining: Vec<String>) {
        while !remaining.is_empty() {
            let leader = self.cluster.leader().await.ok();
            let follower = remaining.iter().position(|name| Some(name) != leader.as_ref());
            let name = remaining.remove(follower.unwrap_or(0));
            let at = self.clock.now();
            let led = leader_note(leader.as_ref() == Some(&name));
            let what = match &self.cluster.next {
                Some((_, version)) => format!("upgraded {name}{led} to {version}"),
                None => format!("restarted {name}{led}"),
            };
            let done = if self.load_finished.is_cancelled() {
                Err(anyhow!("the load had finished"))
            } else {
                self.cluster.upgrade(&name).await
            };
            let done = done.with_context(|| format!("{name} was not restarted"));
            self.mark(at, Some(self.clock.now()), done.map(|()| what));
            if !remaining.is_empty() {
                tokio::time::sleep(RESTART_PAUSE).await;
            }
        }
    }
}

fn leader_note(leader: bool) -> &'static str {
    if leader { " (it led)" } else { "" }
}

/// Runs a command to completion, and returns its stderr as the error if it fails.
async fn run(command: &mut Command) -> Result<()> {
    let output = command.kill_on_drop(true).output().await?;
    ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr).trim());
    Ok(())
}
