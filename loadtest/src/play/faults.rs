//! What breaks while the load runs, and what comes back.
//!
//! Invariant: what was begun and is to be over is undone, at its moment or when the load is over. Nobody stays
//! paused after that.

use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result, anyhow, ensure};
use http::{Method, StatusCode};
use rustix::process::Signal;
use serde_json::Value;
use shoal_node::admin::Trust;
use shoal_node::admin::client::{self, Order};
use tokio::process::Command;
use tokio_util::sync::CancellationToken;

use super::{Mark, ORIGIN, Stage, send};
use crate::clock::Clock;
use crate::scenario::play::faults::{Fault, FaultKind};
use crate::units::ms;

/// For the load to see that an edge has left its list; it reads that every 200 ms.
const EDGES_SEEN: Duration = Duration::from_millis(500);
/// For a node to give away what nobody else has.
const DRAIN_DEADLINE: &str = "60s";
/// For a member to find its way back by itself once its disk has room.
const HEALS_WITHIN: Duration = Duration::from_secs(5);
/// Between two members that are restarted one after the other.
const BETWEEN_RESTARTS: Duration = Duration::from_secs(2);
/// For the origin to take a control call.
const ORIGIN_DEADLINE: Duration = Duration::from_secs(2);

/// Something that was done.
struct Begun {
    kind: FaultKind,
    /// To whom.
    names: Vec<String>,
    /// The place of its mark.
    mark: usize,
    /// When it is to be undone; none for what lasts.
    ends: Option<Duration>,
}

struct Breaking<'a> {
    stage: &'a mut Stage,
    clock: Clock,
    over: CancellationToken,
    marks: Vec<Mark>,
    begun: Vec<Begun>,
}

impl Stage {
    /// Does what breaks the cluster, each at its moment, until the load is `over`; what became of it.
    pub async fn break_it(
        &mut self,
        faults: &[Fault],
        clock: Clock,
        over: CancellationToken,
    ) -> Vec<Mark> {
        let (marks, begun) = (Vec::new(), Vec::new());
        let mut breaking = Breaking { stage: self, clock, over, marks, begun };
        let mut left = faults.iter().peekable();
        loop {
            let begins = left.peek().map(|fault| fault.at);
            let ends = breaking.begun.iter().filter_map(|begun| begun.ends).min();
            let Some(at) = begins.into_iter().chain(ends).min() else { break };
            tokio::select! {
                () = tokio::time::sleep_until(clock.at(at)) => {}
                () = breaking.over.cancelled() => break,
            }
            match left.next_if(|_| begins == Some(at)) {
                Some(fault) => breaking.begin(fault).await,
                None => breaking.finish(at).await,
            }
        }
        breaking.over.cancelled().await;
        breaking.finish(Duration::MAX).await;
        for begun in std::mem::take(&mut breaking.begun) {
            // One that has ended meanwhile cannot be resumed, and need not be.
            drop(breaking.stage.undo(begun.kind, &begun.names).await);
        }
        breaking.marks
    }

    /// Takes a member out of what is asked, or back in; a node's clients have noticed then.
    async fn set_lost(&mut self, name: &str, lost: bool) -> Result<()> {
        // The origin is no member.
        let Ok(seat) = self.seat(name) else { return Ok(()) };
        seat.lost = lost;
        let is_node = !seat.is_super();
        self.list_edges()?;
        if lost && is_node {
            tokio::time::sleep(EDGES_SEEN).await;
        }
        Ok(())
    }

    /// Kills or pauses members, which leave the list first, or resumes them.
    async fn signal(&mut self, names: &[String], signal: Signal) -> Result<()> {
        for name in names {
            if signal != Signal::CONT {
                self.set_lost(name, true).await?;
            }
            let pid = if name == ORIGIN { self.origin_pid } else { self.seat(name)?.pid };
            send(pid, signal).with_context(|| format!("{name} takes no signal"))?;
            if signal == Signal::CONT {
                self.set_lost(name, false).await?;
            }
        }
        Ok(())
    }

    /// Cuts the lines between these members and all others, or joins them again.
    async fn separate(&self, group: &[String], cut: bool) -> Result<()> {
        let lab = self.lab.as_ref().context("members have no hosts of their own")?;
        let others = self.seats.iter().map(|seat| &seat.name).filter(|it| !group.contains(it));
        let pairs = others.flat_map(|other| group.iter().map(move |one| (one, other)));
        for (from, to) in pairs.flat_map(|(one, other)| [(one, other), (other, one)]) {
            if let Some(args) = lab.line(from, to, cut) {
                run(Command::new("ip").args(&args)).await?;
            }
        }
        Ok(())
    }

    /// Has something ail the origin, or nothing any more.
    async fn tell_origin(&self, method: Method, query: &str) -> Result<()> {
        self.control_origin(method, &format!("trouble{query}")).await
    }

    /// Makes the control call `/_origin/{query}`.
    pub(super) async fn control_origin(&self, method: Method, query: &str) -> Result<()> {
        let path = format!("/_origin/{query}");
        let order = Order { method, path, body: Value::Null, token: None };
        let answer = client::call((&self.origin, &Trust::System), order, ORIGIN_DEADLINE).await;
        let (status, _) = answer.context("the origin does not answer")?;
        ensure!(status == StatusCode::NO_CONTENT, "the origin refuses {query}: {status}");
        Ok(())
    }

    /// Makes something well again; what there is to add to its mark.
    async fn undo(&mut self, kind: FaultKind, names: &[String]) -> Result<&'static str> {
        match kind {
            FaultKind::Pause => self.signal(names, Signal::CONT).await?,
            FaultKind::Partition => self.separate(names, false).await?,
            FaultKind::SlowOrigin | FaultKind::OriginErrors | FaultKind::OriginDown => {
                self.tell_origin(Method::DELETE, "").await?;
            }
            FaultKind::FullDisk => return self.heal_disk(&names[0]).await,
            FaultKind::Kill | FaultKind::Resume | FaultKind::Restart => {}
        }
        Ok("")
    }

    /// With room again, a member goes on or is started again, as an operator would.
    async fn heal_disk(&mut self, name: &str) -> Result<&'static str> {
        let seat = self.seat(name)?;
        seat.disk.as_ref().context("it has no disk of its own")?.empty()?;
        let clock = Clock::start();
        while clock.now() < HEALS_WITHIN && !seat.has_ended() {
            if seat.is_ready().await {
                return Ok("");
            }
            tokio::time::sleep(EDGES_SEEN).await;
        }
        let program = self.program.clone();
        self.restart(name, &program).await?;
        Ok(", and started it again once there was room")
    }

    /// Out of the list, stopped, started, ready, and in the list again.
    async fn restart(&mut self, name: &str, program: &Path) -> Result<()> {
        self.set_lost(name, true).await?;
        self.seat(name)?.restart(program).await?;
        self.set_lost(name, false).await
    }

    /// Drains a node, and restarts it or a super-node with the next program.
    async fn upgrade(&mut self, name: &str) -> Result<()> {
        let seat = self.seat(name)?;
        if let Some(admin) = (!seat.is_super()).then(|| seat.admin.clone()) {
            let mut drain = Command::new(&self.program);
            drain.args(["drain", "--admin", &admin, "--timeout", DRAIN_DEADLINE, "--token-file"]);
            run(drain.arg(&self.token_file)).await.context("drain")?;
        }
        let program = self.next.as_ref().map_or(&self.program, |(next, _)| next).clone();
        self.restart(name, &program).await
    }
}

impl Breaking<'_> {
    fn mark(&mut self, at: Duration, until: Option<Duration>, what: Result<String>) {
        let (done, until_ms) = (what.is_ok(), until.map(ms));
        let what = what.unwrap_or_else(|why| format!("{why:#}"));
        self.marks.push(Mark { at_ms: ms(at), until_ms, what, done });
    }

    async fn begin(&mut self, fault: &Fault) {
        let done = self.strike(fault).await;
        let (kind, mark, now) = (fault.kind, self.marks.len(), self.clock.now());
        match done {
            Ok(Some((what, names))) => {
                // One that began late, since another took its time, lasts as long all the same.
                let ends = fault.lasting.map(|lasting| now + lasting);
                self.begun.push(Begun { kind, names, mark, ends });
                self.mark(now, None, Ok(what));
            }
            Ok(None) => {}
            Err(why) => self.mark(now, None, Err(why)),
        }
    }

    /// Does it; what was done, and to whom. None for restarts, each of which has its own mark.
    async fn strike(&mut self, fault: &Fault) -> Result<Option<(String, Vec<String>)>> {
        let Fault { latency_ms, status, share_pct, .. } = fault;
        let names = self.names_of(&fault.members).await?;
        let (all, led) = (names.join(", "), led(fault.members.iter().any(|it| it == "leader")));
        let what = match fault.kind {
            FaultKind::Kill => {
                self.stage.signal(&names, Signal::KILL).await?;
                self.end_pause(&names);
                format!("killed {all}{led}")
            }
            FaultKind::Pause => {
                self.stage.signal(&names, Signal::STOP).await?;
                format!("paused {all}{led}")
            }
            FaultKind::Resume => {
                self.stage.signal(&names, Signal::CONT).await?;
                self.end_pause(&names);
                format!("resumed {all}")
            }
            FaultKind::Partition => {
                self.stage.separate(&names, true).await?;
                format!("cut {all}{led} off from all others")
            }
            FaultKind::SlowOrigin => {
                self.stage.tell_origin(Method::POST, &format!("?delay-ms={latency_ms}")).await?;
                format!("made the origin slower by {latency_ms} ms")
            }
            FaultKind::OriginErrors => {
                let query = format!("?status={status}&share={share_pct}");
                self.stage.tell_origin(Method::POST, &query).await?;
                format!("had the origin answer {share_pct} % with {status}")
            }
            FaultKind::OriginDown => {
                self.stage.tell_origin(Method::POST, "?close=1").await?;
                "took the origin down".to_owned()
            }
            FaultKind::FullDisk => {
                let disk = self.stage.seat(&all)?.disk.as_ref();
                disk.context("it has no disk of its own")?.fill().await?;
                format!("filled the disk of {all}")
            }
            FaultKind::Restart => {
                self.restart(names).await;
                return Ok(None);
            }
        };
        Ok(Some((what, names)))
    }

    /// The members' names as of now, nodes before super-nodes.
    async fn names_of(&self, members: &[String]) -> Result<Vec<String>> {
        let mut names = Vec::new();
        for member in members {
            match member.as_str() {
                "leader" => names.push(self.stage.leader().await?),
                "paused" => {
                    let last = self.begun.iter().rfind(|begun| begun.kind == FaultKind::Pause);
                    names.extend(last.context("there is no member that is paused")?.names.clone());
                }
                "all" => names.extend(self.stage.seats.iter().map(|seat| seat.name.clone())),
                name => names.push(name.to_owned()),
            }
        }
        names.sort();
        names.dedup();
        Ok(names)
    }

    /// Marks that these members are no longer paused.
    fn end_pause(&mut self, names: &[String]) {
        let until_ms = Some(ms(self.clock.now()));
        let was_paused = |begun: &mut Begun| begun.kind == FaultKind::Pause && begun.names == names;
        for begun in self.begun.extract_if(.., was_paused) {
            self.marks[begun.mark].until_ms = until_ms;
        }
    }

    /// Undoes what is to be over by then.
    async fn finish(&mut self, by: Duration) {
        let is_over = |begun: &mut Begun| begun.ends.is_some_and(|ends| ends <= by);
        let over: Vec<_> = self.begun.extract_if(.., is_over).collect();
        for Begun { kind, names, mark, .. } in over {
            let until_ms = ms(self.clock.now());
            let undone = self.stage.undo(kind, &names).await;
            let mark = &mut self.marks[mark];
            mark.until_ms = Some(until_ms);
            match undone {
                Ok(more) => mark.what.push_str(more),
                Err(why) => {
                    mark.done = false;
                    mark.what = format!("{}, and it is not over: {why:#}", mark.what);
                }
            }
        }
    }

    /// Restarts members one after the other: nodes first, then super-nodes, and of these whoever leads by
    /// then last.
    async fn restart(&mut self, mut left: Vec<String>) {
        while !left.is_empty() {
            let leader = self.stage.leader().await.ok();
            let follower = left.iter().position(|name| Some(name) != leader.as_ref());
            let name = left.remove(follower.unwrap_or(0));
            let (at, led) = (self.clock.now(), led(leader.as_ref() == Some(&name)));
            let what = match &self.stage.next {
                Some((_, version)) => format!("upgraded {name}{led} to {version}"),
                None => format!("restarted {name}{led}"),
            };
            let done = match self.over.is_cancelled() {
                true => Err(anyhow!("the load was over")),
                false => self.stage.upgrade(&name).await,
            };
            let done = done.with_context(|| format!("{name} was not restarted"));
            self.mark(at, Some(self.clock.now()), done.map(|()| what));
            if !left.is_empty() {
                tokio::time::sleep(BETWEEN_RESTARTS).await;
            }
        }
    }
}

fn led(leader: bool) -> &'static str {
    if leader { " (it led)" } else { "" }
}

/// Runs a program to its end.
async fn run(command: &mut Command) -> Result<()> {
    let said = command.kill_on_drop(true).output().await?;
    ensure!(said.status.success(), "{}", String::from_utf8_lossy(&said.stderr).trim());
    Ok(())
}
