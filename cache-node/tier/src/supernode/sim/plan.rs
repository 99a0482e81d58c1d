//! PURE. Derives the plan of a seed: the numbers of processes, the faults and their times. A fault
//! can be left out without changing the others, so that a failing history can be reduced.

use super::rng::SimRng;
use super::world::FIRST_NODE_ID;

/// The end of the faults, in virtual milliseconds.
pub(super) const FAULTS_UNTIL_MS: u64 = 22_000;
/// The beginning of the faults, after the tier was founded.
const FAULTS_FROM_MS: u64 = 3_000;
/// The first id of a later super-node.
pub(super) const FIRST_NEW_ID: u64 = 10;

/// One in this many seeds loses its whole tier. At the same rate, other seeds lose the founder's
/// disk, or clone a node.
const TIERS_EVERY: u64 = 12;
const LOST_TIER: u64 = 5;
const EMPTY_FOUNDER: u64 = 11;
const CLONE: u64 = 2;
/// One in this many seeds has an accident, unless it has one of those faults.
const ACCIDENTS_EVERY: u64 = 6;
const ACCIDENT: u64 = 1;
/// One in this many seeds has wrong clocks and short lifetimes, and no other faults.
const WRONG_CLOCKS_EVERY: u64 = 24;
const WRONG_CLOCKS: u64 = 8;
/// One in this many seeds has a silent super-node, and no other faults.
const SILENCE_EVERY: u64 = 24;
const SILENCE: u64 = 10;
/// One in this many seeds has only the faults of `witnesses`.
const WITNESS_FAULTS_EVERY: u64 = 6;
const WITNESS_FAULTS: u64 = 3;
/// The lifetime of responses in all other seeds, in milliseconds. It is longer than a run.
const LONG_LIFETIME_MS: u64 = 60_000;
/// In one in this many seeds, the nodes are busy. It is coprime to the other periods, so that these
/// seeds have all kinds of faults.
const BUSY_EVERY: u64 = 5;
/// When a tier is lost, a founder's disk is lost or a node is cloned, in virtual milliseconds.
const SPECIAL_FAULT_MS: (u64, u64) = (7_000, 12_000);

/// A fault to inject.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum SimFault {
    /// A super-node loses its power and all unsynced writes, and restarts later.
    PowerLoss { host: u64, for_ms: u64 },
    /// A process is killed. Its writes remain.
    Kill { host: u64, for_ms: u64 },
    /// All super-nodes lose their power at once.
    Blackout { for_ms: u64 },
    /// A process is paused.
    Pause { host: u64, for_ms: u64 },
    /// Messages in one direction between two processes are lost.
    OneWay { from: u64, to: u64, for_ms: u64 },
    /// A process is isolated.
    Isolate { host: u64, for_ms: u64 },
    /// The super-nodes are split into two groups. Nodes reach all of them.
    Split { group: Vec<u64>, for_ms: u64 },
    /// Messages from and to a process are lost.
    Lossy { host: u64, for_ms: u64 },
    /// Messages from and to a process are delayed.
    Slow { host: u64, by_us: u64, for_ms: u64 },
    /// The wall clock of a process jumps.
    Jump { host: u64, by_ms: i64 },
    /// Leadership is handed over.
    Transfer,
    /// The leader loses its power.
    LeaderPowerLoss { for_ms: u64 },
    /// The leader is paused.
    PauseLeader { for_ms: u64 },
    /// The leader is isolated from the other super-nodes, but not from the nodes.
    CutOffLeader { for_ms: u64 },
    /// The leader is lost. For some time, every super-node that grants a vote loses power at once,
    /// and restarts soon.
    VotersPowerLoss { for_ms: u64 },
    /// A super-node is lost permanently.
    Lose { host: u64 },
    /// A new super-node joins.
    Join { id: u64 },
    /// A voter leaves.
    Leave { id: u64 },
    /// A voter is lost permanently, and a new one replaces it in one change.
    Replace { lost: u64, by: u64 },
    /// All super-nodes are lost permanently. Later, a new one founds a tier that replaces theirs.
    LoseTier { by: u64, for_ms: u64 },
    /// All super-nodes lose their power, and the founder its disk. It returns at once as a new
    /// super-node, the others return later.
    EmptyFounder { by: u64, late_ms: u64 },
    /// A clone of a node runs for a while. The original is isolated for the first `isolated_ms`.
    Clone { host: u64, isolated_ms: u64, for_ms: u64 },
    /// A group of nodes is cut off from these processes.
    CutOffNodes { group: Vec<u64>, from: Vec<u64>, for_ms: u64 },
    /// A new node joins.
    AddNode { id: u64 },
    /// The only fault of its seed, since it checks that the tier copes.
    Accident(SimAccident),
}

/// A slow or hung disk, high network latency, or a restore from a snapshot.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum SimAccident {
    /// The leader dies while the disks of `hosts` are slow.
    SlowDisks { hosts: Vec<u64>, sync_ms: u64 },
    /// The whole tier is down for several leases, and nodes restart meanwhile.
    LongOutage,
    /// A super-node is isolated for many leases.
    SilentSuperNode { host: u64 },
    /// The leader's disk hangs.
    HungDisk,
    /// The leader dies while the links between super-nodes have high latency.
    LongLinks { round_trip_ms: u64 },
    /// A follower is restored from a snapshot of this age.
    RestoredFollower { age_ms: u64, other_lags: bool },
    /// All super-nodes are restored, and the nodes reach them after `away_ms`.
    RestoredTier { age_ms: u64, away_ms: u64 },
}

impl SimFault {
    /// Its name in summaries.
    pub(super) fn name(&self) -> &'static str {
        match self {
            Self::PowerLoss { .. } => "power cut",
            Self::Kill { .. } => "kill",
            Self::Blackout { .. } => "blackout",
            Self::Pause { .. } => "pause",
            Self::OneWay { .. } => "one-way cut",
            Self::Isolate { .. } => "isolation",
            Self::Split { .. } => "split",
            Self::Lossy { .. } => "loss",
            Self::Slow { .. } => "slow link",
            Self::Jump { .. } => "clock jump",
            Self::Transfer => "transfer",
            Self::LeaderPowerLoss { .. } => "leader's power cut",
            Self::PauseLeader { .. } => "leader's pause",
            Self::CutOffLeader { .. } => "leader cut off",
            Self::VotersPowerLoss { .. } => "voters' power cuts",
            Self::Lose { .. } => "permanent loss",
            Self::Join { .. } => "join",
            Self::Leave { .. } => "leave",
            Self::Replace { .. } => "replacement",
            Self::LoseTier { .. } => "lost tier",
            Self::EmptyFounder { .. } => "empty founder",
            Self::Clone { .. } => "clone",
            Self::CutOffNodes { .. } => "nodes cut off",
            Self::AddNode { .. } => "new node",
            Self::Accident(SimAccident::LongOutage) => "long outage",
            Self::Accident(SimAccident::SlowDisks { .. }) => "slow disks",
            Self::Accident(SimAccident::SilentSuperNode { .. }) => "silent super-node",
            Self::Accident(SimAccident::HungDisk) => "hung disk",
            Self::Accident(SimAccident::LongLinks { .. }) => "long links",
            Self::Accident(SimAccident::RestoredFollower { .. }) => "restored follower",
            Self::Accident(SimAccident::RestoredTier { .. }) => "restored tier",
        }
    }
}

/// The plan of a seed.
#[derive(Clone, Debug)]
pub(super) struct SimPlan {
    pub(super) seed: u64,
    pub(super) supers: u64,
    pub(super) caches: u64,
    pub(super) keys: u8,
    pub(super) snapshot_every: u64,
    /// The longest pause between two requests at a node, in milliseconds.
    pub(super) get_every_ms: u64,
    /// The longest pause between two purges of a client, in milliseconds.
    pub(super) purge_every_ms: u64,
    /// How long a response is fresh, in milliseconds.
    pub(super) lifetime_ms: u64,
    pub(super) faults: Vec<(u64, SimFault)>,
    /// The index's content is lost during the run, so only the served objects are judged.
    pub(super) loses_index: bool,
}

impl SimPlan {
    pub(super) fn from_seed(seed: u64) -> Self {
        let mut rng = SimRng::new(seed).fork("plan", 0);
        let supers = rng.pick(&[1, 3, 3, 3, 5, 5]);
        let caches = rng.between((2, 4));
        let mut plan = Self {
            seed,
            supers,
            caches,
            keys: rng.between((2, 5)) as u8,
            snapshot_every: rng.pick(&[20, 40, 100, 10_000]),
            get_every_ms: rng.pick(&[80, 200, 500]),
            purge_every_ms: rng.pick(&[600, 1_500, 4_000]),
            lifetime_ms: LONG_LIFETIME_MS,
            faults: Vec::new(),
            loses_index: false,
        };
        if seed % WRONG_CLOCKS_EVERY == WRONG_CLOCKS {
            plan.add_wrong_clocks();
            return plan;
        }
        if plan.has_witness_faults() {
            plan.add_witness_faults();
            return plan;
        }
        if let Some(fault) = plan.special_fault(seed) {
            plan.faults.push(fault);
            return plan;
        }
        // Some plans have no faults, which allows stricter checks.
        let count = if rng.one_in(10) { 0 } else { rng.between((3, 14)) };
        let mut fresh = FIRST_NEW_ID;
        for number in 0..count {
            let mut rng = SimRng::new(seed).fork("fault", number);
            let at_ms = rng.between((FAULTS_FROM_MS, FAULTS_UNTIL_MS));
            plan.faults.push((at_ms, plan.fault(&mut rng, &mut fresh)));
        }
        plan.faults.sort_by_key(|(at_ms, _)| *at_ms);
        plan
    }

    pub(super) fn has_witness_faults(&self) -> bool {
        self.seed % WITNESS_FAULTS_EVERY == WITNESS_FAULTS
    }

    /// Whether the nodes publish their fills in batches.
    pub(super) fn has_busy_nodes(&self) -> bool {
        self.seed.is_multiple_of(BUSY_EVERY)
    }

    /// Returns the only fault of some special seeds.
    fn special_fault(&mut self, seed: u64) -> Option<(u64, SimFault)> {
        let mut rng = SimRng::new(seed).fork("tiers", 0);
        let at_ms = rng.between(SPECIAL_FAULT_MS);
        match seed % TIERS_EVERY {
            LOST_TIER => {
                self.loses_index = true;
                Some((
                    at_ms,
                    SimFault::LoseTier { by: FIRST_NEW_ID, for_ms: rng.between((100, 6_000)) },
                ))
            }
            EMPTY_FOUNDER => {
                self.supers = 3;
                Some((
                    at_ms,
                    SimFault::EmptyFounder { by: FIRST_NEW_ID, late_ms: rng.between((300, 8_000)) },
                ))
            }
            CLONE => {
                let isolated_ms = if rng.one_in(3) { 0 } else { rng.between((500, 5_000)) };
                Some((at_ms, SimFault::Clone { host: FIRST_NODE_ID, isolated_ms, for_ms: 8_000 }))
            }
            _ if seed % SILENCE_EVERY == SILENCE => {
                self.supers = self.supers.max(3);
                let host = 1 + rng.below(self.supers);
                Some((at_ms, SimFault::Accident(SimAccident::SilentSuperNode { host })))
            }
            _ if seed % ACCIDENTS_EVERY == ACCIDENT => {
                Some((at_ms, SimFault::Accident(self.choose_accident(&mut rng))))
            }
            _ => None,
        }
    }

    fn choose_accident(&mut self, rng: &mut SimRng) -> SimAccident {
        let kind = self.seed / ACCIDENTS_EVERY % 7;
        let age_ms = rng.between((1_000, 6_000));
        if kind == 6 {
            self.loses_index = true;
            return SimAccident::RestoredTier {
                age_ms: age_ms / 4,
                away_ms: rng.pick(&[0, 25_000]),
            };
        }
        self.supers = self.supers.max(3);
        match kind {
            0 | 4 => {
                let are_all = rng.one_in(2);
                let hosts = (1..=self.supers).filter(|_| are_all || rng.one_in(2)).collect();
                SimAccident::SlowDisks { hosts, sync_ms: rng.pick(&[300, 1_000, 2_000]) }
            }
            1 => SimAccident::HungDisk,
            2 => SimAccident::LongLinks { round_trip_ms: rng.pick(&[155, 300]) },
            _ => {
                self.supers = 3;
                SimAccident::RestoredFollower { age_ms, other_lags: !rng.one_in(4) }
            }
        }
    }

    fn fault(&self, rng: &mut SimRng, fresh: &mut u64) -> SimFault {
        let supers: Vec<u64> = (1..=self.supers).collect();
        let caches: Vec<u64> = (FIRST_NODE_ID..FIRST_NODE_ID + self.caches).collect();
        let all: Vec<u64> = supers.iter().chain(&caches).copied().collect();
        let for_ms = match rng.below(3) {
            0 => rng.between((50, 800)),
            1 => rng.between((800, 3_500)),
            _ => rng.between((3_500, 9_000)),
        };
        let host = rng.pick(&supers);
        match rng.below(25) {
            0 | 1 => SimFault::PowerLoss { host, for_ms },
            2 => SimFault::Kill { host, for_ms },
            3 => SimFault::Blackout { for_ms: for_ms.min(3_000) },
            4 | 5 => SimFault::Pause { host: rng.pick(&all), for_ms },
            6 => SimFault::OneWay { from: rng.pick(&all), to: rng.pick(&supers), for_ms },
            7 => SimFault::Isolate { host: rng.pick(&all), for_ms },
            8 => {
                let group = supers.iter().copied().filter(|_| rng.one_in(2)).collect();
                SimFault::Split { group, for_ms }
            }
            9 => SimFault::Lossy { host: rng.pick(&all), for_ms },
            10 => SimFault::Slow {
                host: rng.pick(&all),
                by_us: rng.between((5_000, 400_000)),
                for_ms,
            },
            11 => SimFault::Jump {
                host: rng.pick(&all),
                by_ms: rng.between((0, 20 * 31_536_000_000)) as i64 - 10 * 31_536_000_000,
            },
            12 => SimFault::Transfer,
            13 | 14 => SimFault::LeaderPowerLoss { for_ms },
            15 => SimFault::PauseLeader { for_ms },
            16 => SimFault::CutOffLeader { for_ms },
            17 => SimFault::Kill { host: rng.pick(&caches), for_ms },
            18 => {
                *fresh += 1;
                SimFault::Join { id: *fresh }
            }
            19 => SimFault::Leave { id: host },
            20 => SimFault::Lose { host },
            21 | 22 => SimFault::VotersPowerLoss { for_ms: rng.between((1_500, 4_000)) },
            _ => {
                *fresh += 1;
                SimFault::Replace { lost: host, by: *fresh }
            }
        }
    }
}
