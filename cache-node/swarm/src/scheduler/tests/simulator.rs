//! A swarm in virtual time: every simulated node runs a real session over connections with a given
//! rate.
//!
//! A node's uploads wait in a queue, and a few are sent at a time. They share the connections of
//! sender and receiver with all other transfers (`links`), so that busy receivers delay a sender,
//! as with TCP. The filling node receives the object in order at the rate of its own connection.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use shoal_proto::NodeId;

use super::links::{Flow, Links};
use crate::availability::{gather_time, ranges};
use crate::members::{Follower, others};
use crate::scheduler::{
    PeerInfo, RequestOutcome, Swarm, SwarmAction, SwarmEvent, TICK_MS, choose_mates,
};

/// The parameters of a simulation.
#[derive(Clone, Copy, Debug)]
pub(super) struct SimulationSetup {
    pub(super) nodes: usize,
    pub(super) zones: usize,
    pub(super) chunks: u32,
    pub(super) chunk_bytes: u32,
    /// Rate of every connection in each direction, in bytes per second.
    pub(super) rate: u64,
    /// Most mates of a node, without the filling node.
    pub(super) mates_max: usize,
    /// Number of nodes that are lost half-way.
    pub(super) killed: usize,
    /// Whether the filling node has the whole object at the start.
    pub(super) filled: bool,
    /// Latency between two nodes, one way, in microseconds.
    pub(super) latency_us: u64,
    /// Number of chunks that a node sends at the same time.
    pub(super) slots: usize,
    /// Whether the simulation prints its progress.
    pub(super) shows_progress: bool,
}

/// The result of a simulation.
#[derive(Debug)]
pub(super) struct SimulationResult {
    /// Times of the nodes that completed, relative to the ideal time, sorted.
    pub(super) times: Vec<f64>,
    /// Bytes sent by the filling node, relative to the size of the object.
    pub(super) filler_sent: f64,
    /// Most bytes that entered a zone other than the filling node's, relative to the size of the
    /// object.
    pub(super) zone_entered: f64,
    /// Number of nodes that gave up.
    pub(super) stuck: usize,
}

/// Time limit of a simulation, as a multiple of the ideal time.
const TIMES_IDEAL_MAX: u64 = 50;
/// Steps of the connections in the time that one chunk takes at the full rate.
const STEPS_PER_CHUNK: u64 = 16;
/// Steps between two lines of progress.
const STEPS_PER_LINE: u64 = 512 * STEPS_PER_CHUNK;

#[derive(Clone, Debug)]
enum SimulatorEvent {
    Fill(u32),
    /// The hashes of this many chunks reach all nodes.
    Known(u32),
    /// A node reports its newest chunks to those that chose it.
    SendReport(usize),
    /// That report arrives.
    Has(usize, Vec<(u32, u32)>),
    Requested(usize, usize, u64, Vec<u32>),
    /// A step of the connections has passed.
    Step,
    Arrived(usize, usize, u64, u32),
    Tick(usize),
    Kill(usize),
}

struct SimulatedHost {
    swarm: Swarm,
    has: Vec<bool>,
    /// The number of chunks that the host has, and the index of its first missing chunk.
    here: usize,
    read: usize,
    /// Chunks that are not reported yet.
    unreported: Vec<u32>,
    queue: VecDeque<(usize, u64, u32)>,
    alive: bool,
    done_us: Option<u64>,
    /// The hosts that have chosen this one as a mate.
    chosen_by: Vec<usize>,
    /// Requests and their chunks.
    expected: Vec<(u64, u32)>,
}

pub(super) struct Simulator {
    setup: SimulationSetup,
    hosts: Vec<SimulatedHost>,
    /// Pending events by time, in microseconds.
    events: BTreeMap<u64, Vec<SimulatorEvent>>,
    now_us: u64,
    links: Links,
    /// The nodes that still fetch the object.
    waiting: usize,
    sent: Vec<u64>,
    entered: Vec<u64>,
    stuck: usize,
}

impl Simulator {
    pub(super) fn new(setup: SimulationSetup) -> Self {
        let SimulationSetup { nodes, chunks, chunk_bytes, .. } = setup;
        let hosts = (0..nodes).map(|host| SimulatedHost {
            swarm: Swarm::new(0, NodeId(host as u64), (host % setup.zones) as u32, 7, chunk_bytes),
            has: vec![false; chunks as usize],
            here: 0,
            read: 0,
            unreported: Vec::new(),
            queue: VecDeque::new(),
            alive: true,
            done_us: None,
            chosen_by: Vec::new(),
            expected: Vec::new(),
        });
        let mut sim = Self {
            hosts: hosts.collect(),
            events: BTreeMap::new(),
            now_us: 0,
            links: Links::new(nodes, chunk_bytes as f32 / STEPS_PER_CHUNK as f32),
            waiting: nodes - 1,
            sent: vec![0; nodes],
            entered: vec![0; setup.zones],
            stuck: 0,
            setup,
        };
        for host in 1..nodes {
            sim.deliver(host, SwarmEvent::Met(PeerInfo { id: NodeId(0), zone: 0, mate: false }));
            let follower =
                |host| Follower { id: NodeId(host as u64), zone: (host % setup.zones) as u32 };
            let report = others(follower(host), (1..nodes).map(follower));
            for id in &report.nodes {
                let zone = sim.zone(id.0 as usize) as u32;
                sim.deliver(host, SwarmEvent::Pulls { id: *id, zone });
            }
            sim.hosts[host].swarm.set_position(report.place);
            let members = report.nodes.into_iter();
            for id in choose_mates(NodeId(host as u64), members, setup.mates_max) {
                let zone = sim.zone(id.0 as usize) as u32;
                sim.deliver(host, SwarmEvent::Met(PeerInfo { id, zone, mate: true }));
                sim.hosts[id.0 as usize].chosen_by.push(host);
            }
            sim.schedule((TICK_MS + host as u64 % TICK_MS) * 1_000, SimulatorEvent::Tick(host));
        }
        for chunk in 0..chunks {
            let at = if setup.filled { 0 } else { sim.chunk_us() * (u64::from(chunk) + 1) };
            sim.schedule(at, SimulatorEvent::Fill(chunk));
        }
        sim.schedule(sim.step_us(), SimulatorEvent::Step);
        for victim in 1..=setup.killed {
            sim.schedule(sim.ideal_us() / 2, SimulatorEvent::Kill(victim));
        }
        sim
    }

    fn zone(&self, host: usize) -> usize {
        host % self.setup.zones
    }

    fn near(&self, a: usize, b: usize) -> bool {
        self.zone(a) == self.zone(b)
    }

    fn chunk_us(&self) -> u64 {
        u64::from(self.setup.chunk_bytes) * 1_000_000 / self.setup.rate
    }

    fn step_us(&self) -> u64 {
        self.chunk_us().div_ceil(STEPS_PER_CHUNK)
    }

    fn ideal_us(&self) -> u64 {
        self.chunk_us() * u64::from(self.setup.chunks)
    }

    fn schedule(&mut self, at_us: u64, event: SimulatorEvent) {
        self.events.entry(at_us).or_default().push(event);
    }

    pub(super) fn run(mut self) -> SimulationResult {
        let end_us = self.ideal_us() * TIMES_IDEAL_MAX;
        while let Some((at_us, events)) = self.events.pop_first() {
            self.now_us = at_us;
            if at_us > end_us || self.waiting == 0 {
                break;
            }
            events.into_iter().for_each(|what| self.handle(what));
        }
        let ideal = self.ideal_us() as f64;
        let mut times: Vec<f64> =
            self.hosts.iter().filter_map(|h| h.done_us).map(|us| us as f64 / ideal).collect();
        times.sort_by(f64::total_cmp);
        let chunks = f64::from(self.setup.chunks);
        let entered = self.entered.iter().skip(1).max().copied().unwrap_or_default();
        SimulationResult {
            times,
            filler_sent: self.sent[0] as f64 / chunks,
            zone_entered: entered as f64 / chunks,
            stuck: self.stuck,
        }
    }

    fn handle(&mut self, event: SimulatorEvent) {
        match event {
            SimulatorEvent::Fill(chunk) => {
                self.hosts[0].has[chunk as usize] = true;
                self.schedule(
                    self.now_us + self.setup.latency_us,
                    SimulatorEvent::Known(chunk + 1),
                );
            }
            SimulatorEvent::Known(count) => {
                for host in 1..self.hosts.len() {
                    self.hosts[host].swarm.peer_has(NodeId(0), count - 1, 1);
                    self.deliver(
                        host,
                        SwarmEvent::Known { count, all: count == self.setup.chunks },
                    );
                }
            }
            SimulatorEvent::SendReport(host) => {
                let news = ranges(std::mem::take(&mut self.hosts[host].unreported));
                let news = news.into_iter().map(|run| (run.first, run.count)).collect();
                self.schedule(self.now_us + self.setup.latency_us, SimulatorEvent::Has(host, news));
            }
            SimulatorEvent::Has(host, news) => {
                let peer = NodeId(host as u64);
                let Some((&(first, count), others)) = news.split_last() else { return };
                for mate in self.hosts[host].chosen_by.clone() {
                    for (first, count) in others {
                        self.hosts[mate].swarm.peer_has(peer, *first, *count);
                    }
                    self.deliver(mate, SwarmEvent::Has { peer, first, count });
                }
            }
            SimulatorEvent::Requested(host, from, request, chunks) if self.hosts[host].alive => {
                let queue = &mut self.hosts[host].queue;
                queue.extend(chunks.into_iter().map(|chunk| (from, request, chunk)));
                self.upload(host);
            }
            SimulatorEvent::Requested(_, from, request, _) => {
                self.end(from, request, RequestOutcome::Failed);
            }
            SimulatorEvent::Step => self.step(),
            SimulatorEvent::Arrived(host, from, request, chunk) => {
                self.arrived(host, from, request, chunk)
            }
            SimulatorEvent::Tick(host) => {
                let SimulatedHost { has, read, .. } = &mut self.hosts[host];
                *read += has[*read..].iter().take_while(|has| **has).count();
                let chunk = *read as u32;
                self.deliver(host, SwarmEvent::Reads { chunk });
                self.deliver(host, SwarmEvent::Tick);
                if self.hosts[host].alive && self.hosts[host].done_us.is_none() {
                    self.schedule(self.now_us + TICK_MS * 1_000, SimulatorEvent::Tick(host));
                }
            }
            SimulatorEvent::Kill(victim) => {
                self.hosts[victim].alive = false;
                self.waiting -= usize::from(self.hosts[victim].done_us.is_none());
                self.hosts[victim].queue.clear();
                self.links.sever(victim);
                (0..self.hosts.len()).for_each(|host| self.upload(host));
                for host in 1..self.hosts.len() {
                    self.deliver(host, SwarmEvent::Lost(NodeId(victim as u64)));
                }
            }
        }
    }

    fn end(&mut self, host: usize, request: u64, ending: RequestOutcome) {
        self.deliver(host, SwarmEvent::Ended { request, ending });
    }

    /// Sends waiting chunks, as many as the slots allow.
    fn upload(&mut self, host: usize) {
        while self.links.uploads(host).len() < self.setup.slots
            && let Some((to, request, chunk)) = self.next_upload(host)
        {
            let wanted = self.hosts[to].expected.contains(&(request, chunk));
            if !self.hosts[host].alive || !wanted {
                continue;
            }
            assert!(
                self.hosts[host].has[chunk as usize],
                "{host} was asked for a chunk that it does not have"
            );
            self.sent[host] += 1;
            let bytes = self.setup.chunk_bytes as f32;
            self.links.add(Flow { from: host, to, request, chunk, bytes });
        }
    }

    /// Selects the oldest waiting chunk whose receiver gets no other chunk from this host at the
    /// moment.
    fn next_upload(&mut self, host: usize) -> Option<(usize, u64, u32)> {
        let uploads = self.links.uploads(host);
        let free = |(to, ..): &(usize, u64, u32)| uploads.iter().all(|flow| flow.to != *to);
        let at = self.hosts[host].queue.iter().position(free)?;
        self.hosts[host].queue.remove(at)
    }

    fn step(&mut self) {
        if self.setup.shows_progress && self.now_us.is_multiple_of(self.step_us() * STEPS_PER_LINE)
        {
            let here: usize = self.hosts.iter().map(|host| host.here).sum();
            println!(
                "{} % of all chunks have arrived",
                100 * here / (self.hosts.len() - 1) / self.setup.chunks as usize
            );
        }
        for Flow { from, to, request, chunk, .. } in self.links.step() {
            self.schedule(
                self.now_us + self.setup.latency_us,
                SimulatorEvent::Arrived(to, from, request, chunk),
            );
            self.upload(from);
        }
        self.schedule(self.now_us + self.step_us(), SimulatorEvent::Step);
    }

    fn arrived(&mut self, host: usize, from: usize, request: u64, chunk: u32) {
        if !self.near(host, from) {
            let zone = self.zone(host);
            self.entered[zone] += 1;
        }
        let receiver = &mut self.hosts[host];
        if !receiver.alive || !receiver.expected.contains(&(request, chunk)) {
            return;
        }
        receiver.expected.retain(|expected| *expected != (request, chunk));
        if !std::mem::replace(&mut receiver.has[chunk as usize], true) {
            receiver.here += 1;
            receiver.unreported.push(chunk);
            if let [_] = receiver.unreported[..] {
                let pause = gather_time(Duration::from_micros(self.now_us), receiver.here);
                // Timers of the runtime end on whole milliseconds.
                let at_us = (self.now_us + pause.as_micros() as u64).next_multiple_of(1_000);
                self.schedule(at_us, SimulatorEvent::SendReport(host));
            }
        }
        self.deliver(host, SwarmEvent::Good { request, chunk });
        if !self.hosts[host].expected.iter().any(|(number, _)| *number == request) {
            self.end(host, request, RequestOutcome::Served);
        }
    }

    fn deliver(&mut self, host: usize, event: SwarmEvent) {
        if host == 0 || !self.hosts[host].alive {
            return;
        }
        for action in self.hosts[host].swarm.on(self.now_us / 1_000, event) {
            match action {
                SwarmAction::Request { request, peer, chunks, .. } => {
                    self.hosts[host].expected.extend(chunks.iter().map(|chunk| (request, *chunk)));
                    let asked = SimulatorEvent::Requested(peer.0 as usize, host, request, chunks);
                    self.schedule(self.now_us + self.setup.latency_us, asked);
                }
                SwarmAction::Cancel { request } => {
                    self.hosts[host].expected.retain(|(number, _)| *number != request);
                }
                SwarmAction::Done => {
                    self.hosts[host].done_us = Some(self.now_us);
                    self.waiting -= 1;
                }
                SwarmAction::Stuck => {
                    self.stuck += 1;
                    self.waiting -= 1;
                    self.hosts[host].alive = false;
                }
            }
        }
    }
}
