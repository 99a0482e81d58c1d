//! Executes a plan's faults, and repairs them.

use std::collections::{BTreeMap, BTreeSet};
use std::future::Future;
use std::sync::Arc;

use parking_lot::Mutex;
use shoal_base::membership::tier::TierId;

use super::super::raft::simulated::{
    LogDisk, SimRaft, SimRaftError, StateDisk, now_us, sleep_ms, sleep_us, spawn_outside, within_ms,
};
use super::check::Disks;
use super::node::{SimHost, SimSuperNode};
use super::plan::{SimAccident, SimFault};
use super::planted::PlantedBug;
use super::world::{FIRST_NODE_ID, SimClock, SimWorld};

/// The largest deviation of a clock, in parts per million. A session lease's safety margin covers it.
const SKEW_PPM: u64 = 20_000;
/// How long a change of members is repeated, and how long one attempt takes, in milliseconds.
const CHANGE_MS: u64 = 15_000;
const CHANGE_TRY_MS: u64 = 4_000;
const CHANGE_PAUSE_MS: u64 = 200;
/// Interval between checks for new votes, in microseconds.
const VOTE_POLL_US: u64 = 300;

#[derive(Default)]
pub(super) struct FaultState {
    pub(super) hosts: BTreeMap<u64, SimHost>,
    /// The tier of new super-nodes.
    pub(super) tier: TierId,
    /// Super-nodes that are stopped and will restart.
    down: BTreeSet<u64>,
    /// Super-nodes that are lost permanently.
    pub(super) gone: BTreeSet<u64>,
    counts: BTreeMap<&'static str, u64>,
    /// A change of members is under way.
    pub(super) changing: bool,
    /// A [`SimAccident`] is under way. The final repair of all faults must wait for it.
    pub(super) has_accident: bool,
}

/// Executes faults.
#[derive(Clone)]
pub(super) struct SimFaultInjector {
    pub(super) world: Arc<SimWorld>,
    pub(super) state: Arc<Mutex<FaultState>>,
}

impl SimFaultInjector {
    pub(super) fn new(world: &Arc<SimWorld>) -> Self {
        Self { world: Arc::clone(world), state: Arc::default() }
    }

    /// The number of executed faults by kind.
    pub(super) fn counts(&self) -> BTreeMap<&'static str, u64> {
        self.state.lock().counts.clone()
    }

    /// Clocks for a process.
    pub(super) fn clock(&self, id: u64) -> SimClock {
        let mut rng = self.world.rng.fork("clock", id);
        SimClock::new(rng.below(2 * SKEW_PPM + 1) as i64 - SKEW_PPM as i64)
    }

    pub(super) fn host(&self, id: u64) -> SimHost {
        let disks = Disks {
            log: LogDisk::new(self.world.rng.fork("log disk", id)),
            state: StateDisk::new(self.world.rng.fork("state disk", id)),
        };
        let clock = Arc::new(self.clock(id));
        let tier = self.state.lock().tier;
        SimHost { id, disks, clock, tier, replaces_lost: false }
    }

    /// Starts a super-node with empty disks.
    pub(super) async fn add(&self, id: u64) {
        self.add_with(self.host(id)).await;
    }

    pub(super) async fn add_with(&self, host: SimHost) {
        let id = host.id;
        self.world.check.attach(id, host.disks.clone());
        self.state.lock().hosts.insert(id, host.clone());
        self.start(&host, false).await;
    }

    async fn start(&self, host: &SimHost, is_restart: bool) {
        if let Err(error) = SimSuperNode::start(&self.world, host, is_restart).await {
            let what = format!("{} does not start: {error}", host.id);
            self.world.check.report_violation("a super-node starts again", what);
        }
    }

    pub(super) async fn restart(&self, id: u64) {
        let host = {
            let mut state = self.state.lock();
            if state.gone.contains(&id) || !state.down.remove(&id) {
                return;
            }
            state.hosts.get(&id).cloned()
        };
        if let Some(host) = host {
            self.world.fills.record_disturbance();
            self.start(&host, true).await;
        }
    }

    /// Stops a super-node; returns whether it was running.
    pub(super) fn stop(&self, id: u64, loses_power: bool) -> bool {
        let Some(node) = self.world.super_node(id) else { return false };
        node.process.kill();
        self.world.set_super(id, None);
        self.world.fills.record_disturbance();
        let mut state = self.state.lock();
        state.down.insert(id);
        if loses_power && let Some(host) = state.hosts.get(&id) {
            let lost = host.disks.log.crash();
            host.disks.state.crash(self.world.is_planted(PlantedBug::ApplyTorn));
            self.world.check.lost_power(id);
            self.world.trace_event(format_args!("{id} loses its power, and {lost} writes"));
        } else {
            self.world.trace_event(format_args!("{id} is killed"));
        }
        true
    }

    pub(super) fn find_disks(&self, id: u64) -> Option<Disks> {
        self.state.lock().hosts.get(&id).map(|host| host.disks.clone())
    }

    pub(super) fn leader(&self) -> Option<u64> {
        let nodes = self.world.super_nodes();
        let leading = nodes.iter().filter(|node| node.raft.facts().leader == Some(node.id));
        leading.max_by_key(|node| node.raft.facts().term).map(|node| node.id)
    }

    /// Begins a fault, which ends by itself.
    pub(super) fn begin(&self, fault: SimFault) {
        self.world.trace_event(format_args!("fault: {fault:?}"));
        let me = self.clone();
        let name = fault.name();
        spawn_outside(async move {
            if me.execute(fault).await {
                *me.state.lock().counts.entry(name).or_default() += 1;
                me.world.fills.record_disturbance();
            }
        });
    }

    /// Executes a fault; returns whether it had an effect.
    async fn execute(&self, fault: SimFault) -> bool {
        let Some(fault) = self.resolve_leader(fault) else { return false };
        self.world.fills.record_disturbance();
        match fault {
            SimFault::PowerLoss { host, for_ms } => self.stop_for(host, true, for_ms).await,
            SimFault::Kill { host, for_ms } => self.stop_for(host, false, for_ms).await,
            SimFault::Blackout { for_ms } => {
                let all: Vec<u64> = self.world.super_nodes().iter().map(|node| node.id).collect();
                let stopped: Vec<_> = all.into_iter().filter(|id| self.stop(*id, true)).collect();
                sleep_ms(for_ms).await;
                for id in stopped {
                    self.restart(id).await;
                }
                true
            }
            SimFault::Pause { host, for_ms } => self.pause(host, for_ms).await,
            SimFault::OneWay { from, to, for_ms } => self.sever(vec![(from, to)], for_ms).await,
            SimFault::Isolate { host, for_ms } => {
                self.separate(&[host], &self.all_hosts(), for_ms).await
            }
            SimFault::Split { group, for_ms } => {
                let others: Vec<u64> = self.state.lock().hosts.keys().copied().collect();
                self.separate(&group, &others, for_ms).await
            }
            SimFault::CutOffNodes { group, from, for_ms } => {
                self.separate(&group, &from, for_ms).await
            }
            SimFault::AddNode { id } => {
                self.add_node(id);
                true
            }
            SimFault::Lossy { host, for_ms } => {
                self.world.net.set_lossy(host, true);
                sleep_ms(for_ms).await;
                self.world.net.set_lossy(host, false);
                true
            }
            SimFault::Slow { host, by_us, for_ms } => {
                self.world.net.slow(host, by_us);
                sleep_ms(for_ms).await;
                self.world.net.slow(host, 0);
                true
            }
            SimFault::Jump { host, by_ms } => {
                if let Some(cache) = self.world.cache(host) {
                    cache.clock.jump(by_ms);
                } else if let Some(host) = self.state.lock().hosts.get(&host) {
                    host.clock.jump(by_ms);
                }
                true
            }
            SimFault::Transfer => self.transfer().await,
            SimFault::Accident(accident) => self.cause_accident(accident).await,
            SimFault::Join { id } => self.join(id).await,
            SimFault::Leave { id } => self.leave(id).await,
            SimFault::Replace { lost, by } => self.replace(lost, by).await,
            SimFault::VotersPowerLoss { for_ms } => self.stop_voters(for_ms).await,
            SimFault::Lose { host } => self.lose(host),
            SimFault::LoseTier { by, for_ms } => self.lose_tier(by, for_ms).await,
            SimFault::EmptyFounder { by, late_ms } => self.empty_founder(by, late_ms).await,
            SimFault::Clone { host, isolated_ms, for_ms } => {
                self.clone_node(host, isolated_ms, for_ms).await
            }
            SimFault::LeaderPowerLoss { .. }
            | SimFault::PauseLeader { .. }
            | SimFault::CutOffLeader { .. } => false,
        }
    }

    async fn cause_accident(&self, accident: SimAccident) -> bool {
        self.state.lock().has_accident = true;
        let had_effect = match accident {
            SimAccident::SlowDisks { hosts, sync_ms } => self.slow_disks(&hosts, sync_ms).await,
            SimAccident::RestoredTier { age_ms, away_ms } => {
                self.restore_tier(age_ms, away_ms).await
            }
            SimAccident::LongOutage => self.stop_tier_for_long().await,
            SimAccident::SilentSuperNode { host } => self.silence_super_node(host).await,
            SimAccident::HungDisk => self.hang_leaders_disk().await,
            SimAccident::LongLinks { round_trip_ms } => self.lengthen_links(round_trip_ms).await,
            SimAccident::RestoredFollower { age_ms, other_lags } => {
                self.restore_follower(age_ms, other_lags).await
            }
        };
        self.state.lock().has_accident = false;
        had_effect
    }

    /// Resolves a fault that targets the leader to the current leader.
    fn resolve_leader(&self, fault: SimFault) -> Option<SimFault> {
        Some(match fault {
            SimFault::LeaderPowerLoss { for_ms } => {
                SimFault::PowerLoss { host: self.leader()?, for_ms }
            }
            SimFault::PauseLeader { for_ms } => SimFault::Pause { host: self.leader()?, for_ms },
            SimFault::CutOffLeader { for_ms } => {
                SimFault::Split { group: vec![self.leader()?], for_ms }
            }
            fault => fault,
        })
    }

    pub(super) fn all_hosts(&self) -> Vec<u64> {
        let caches = self.world.caches();
        self.state.lock().hosts.keys().copied().chain(caches.iter().map(|cache| cache.id)).collect()
    }

    async fn stop_for(&self, id: u64, loses_power: bool, for_ms: u64) -> bool {
        if id >= FIRST_NODE_ID {
            let Some(cache) = self.world.cache(id) else { return false };
            if cache.process().is_dead() {
                return false;
            }
            cache.process().kill();
            self.world.fills.record_node_loss(id);
            sleep_ms(for_ms).await;
            // The node is already running if all faults were repaired meanwhile.
            if cache.process().is_dead() {
                cache.start();
            }
            return true;
        }
        if !self.stop(id, loses_power) {
            return false;
        }
        sleep_ms(for_ms).await;
        self.restart(id).await;
        true
    }

    async fn pause(&self, id: u64, for_ms: u64) -> bool {
        let cache = self.world.cache(id).map(|cache| cache.process());
        let node = self.world.super_node(id).map(|node| node.process.clone());
        let Some(process) = cache.or(node).filter(|process| !process.is_paused()) else {
            return false;
        };
        process.pause(true);
        sleep_ms(for_ms).await;
        process.pause(false);
        true
    }

    /// Severs both directions between a group and the `hosts` outside it.
    async fn separate(&self, group: &[u64], hosts: &[u64], for_ms: u64) -> bool {
        let others = hosts.iter().filter(|id| !group.contains(id));
        let links = others.flat_map(|a| group.iter().flat_map(|b| [(*a, *b), (*b, *a)])).collect();
        self.sever(links, for_ms).await
    }

    pub(super) async fn sever(&self, links: Vec<(u64, u64)>, for_ms: u64) -> bool {
        links.iter().for_each(|(from, to)| self.world.net.sever(*from, *to, true));
        sleep_ms(for_ms).await;
        links.iter().for_each(|(from, to)| self.world.net.sever(*from, *to, false));
        !links.is_empty()
    }

    async fn transfer(&self) -> bool {
        let Some(node) = self.leader().and_then(|id| self.world.super_node(id)) else {
            return false;
        };
        let voters: BTreeSet<u64> = node.raft.facts().configs.iter().flatten().copied().collect();
        let Some(to) = voters.into_iter().find(|id| *id != node.id) else { return false };
        within_ms(CHANGE_TRY_MS, node.raft.transfer(to)).await.is_some()
    }

    /// Whether the remaining voters are a quorum after this loss.
    pub(super) fn may_lose(&self, lost: u64) -> bool {
        let state = self.state.lock();
        self.world.check.voters().iter().all(|voters| {
            let left = voters.iter().filter(|id| **id != lost && !state.gone.contains(id)).count();
            voters.contains(&lost) && left * 2 > voters.len()
        })
    }

    fn lose(&self, id: u64) -> bool {
        if !self.may_lose(id) || self.state.lock().changing {
            return false;
        }
        self.stop(id, true);
        self.state.lock().gone.insert(id);
        self.world.check.lost(id);
        true
    }

    async fn stop_voters(&self, for_ms: u64) -> bool {
        let Some(leader) = self.leader() else { return false };
        let mut rng = self.world.rng.fork("voters", now_us());
        let until_us = now_us() + for_ms * 1_000;
        let me = self.clone();
        spawn_outside(async move {
            me.stop_for(leader, true, for_ms).await;
        });
        let mut granted_count = self.world.check.granted_count();
        while now_us() < until_us {
            sleep_us(VOTE_POLL_US).await;
            let granted = self.world.check.granted_after(granted_count);
            granted_count += granted.len();
            for voter in granted {
                let me = self.clone();
                let down_ms = rng.between((5, 120));
                spawn_outside(async move {
                    me.stop_for(voter, true, down_ms).await;
                });
            }
        }
        true
    }

    fn try_begin_change(&self) -> bool {
        !std::mem::replace(&mut self.state.lock().changing, true)
    }

    async fn join(&self, id: u64) -> bool {
        if !self.try_begin_change() {
            return false;
        }
        self.add(id).await;
        self.at_leader(move |raft| async move { raft.add_learner(id).await }).await;
        let done = self.change(move |voters| voters.insert(id)).await;
        self.state.lock().changing = false;
        done
    }

    async fn leave(&self, id: u64) -> bool {
        if !(self.may_lose(id) || self.world.is_planted(PlantedBug::LeaveUnguarded))
            || !self.try_begin_change()
        {
            return false;
        }
        let done = self.change(move |voters| voters.remove(&id)).await;
        if done {
            self.state.lock().gone.insert(id);
            self.stop(id, false);
            self.world.check.left(id);
        }
        self.state.lock().changing = false;
        done
    }

    pub(super) async fn replace(&self, lost: u64, by: u64) -> bool {
        if !self.may_lose(lost) || !self.try_begin_change() {
            return false;
        }
        self.stop(lost, true);
        if self.world.is_planted(PlantedBug::ReusedNodeId) {
            self.add(lost).await;
            self.state.lock().changing = false;
            return true;
        }
        self.state.lock().gone.insert(lost);
        self.world.check.lost(lost);
        self.add(by).await;
        self.at_leader(move |raft| async move { raft.add_learner(by).await }).await;
        let done = self
            .change(move |voters| {
                voters.remove(&lost);
                voters.insert(by)
            })
            .await;
        self.state.lock().changing = false;
        done
    }

    async fn change(
        &self,
        change: impl Fn(&mut BTreeSet<u64>) -> bool + Clone + Send + 'static,
    ) -> bool {
        self.at_leader(move |raft| {
            let change = change.clone();
            async move {
                let facts = raft.facts();
                let mut voters = facts.configs.last().cloned().unwrap_or_default();
                change(&mut voters);
                let silence = |id: &u64| facts.silent_ms.get(id).copied().flatten();
                let successor =
                    voters.iter().copied().min_by_key(|id| silence(id).unwrap_or(u64::MAX));
                match successor {
                    None => Err(SimRaftError::Other("no voter would be left".to_owned())),
                    // As in production, a leader does not remove itself.
                    Some(successor)
                        if facts.leader.is_some_and(|leader| !voters.contains(&leader)) =>
                    {
                        raft.transfer(successor).await;
                        Err(SimRaftError::NotLeader(Some(successor)))
                    }
                    Some(_) => raft.change_voters(voters).await,
                }
            }
        })
        .await
    }

    async fn at_leader<F, Fut>(&self, work: F) -> bool
    where
        F: Fn(SimRaft) -> Fut,
        Fut: Future<Output = Result<(), SimRaftError>> + Send,
    {
        let until_us = now_us() + CHANGE_MS * 1_000;
        while now_us() < until_us {
            if let Some(node) = self.leader().and_then(|id| self.world.super_node(id)) {
                let done = within_ms(CHANGE_TRY_MS, work(node.raft.clone())).await;
                self.world.trace_event(format_args!("members, at {}: {done:?}", node.id));
                if done == Some(Ok(())) {
                    return true;
                }
            }
            sleep_ms(CHANGE_PAUSE_MS).await;
        }
        false
    }

    /// Ends all faults.
    pub(super) async fn repair_all(&self) {
        self.world.trace_event(format_args!("faults repaired"));
        self.world.net.heal();
        self.world.fills.record_disturbance();
        for cache in self.world.caches() {
            cache.process().pause(false);
            if cache.process().is_dead() {
                cache.start();
            }
        }
        for node in self.world.super_nodes() {
            node.process.pause(false);
        }
        let down: Vec<u64> = self.state.lock().down.iter().copied().collect();
        for id in down {
            self.restart(id).await;
        }
    }
}
