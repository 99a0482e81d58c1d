//! Turns a seed into a plan: settings, content and steps. A plan has rounds. Each round disturbs the
//! cluster, usually lets the upstreams fail, and sends clients. The generator knows what is possible,
//! such as that a purge needs the super-node, but not what Shoal promises.

use super::content::{Content, ContentKind, LARGE_CHUNKS, PullClient, generate_content};
use crate::generate::ScenarioRng;

pub(super) const NODES: usize = 3;
/// The super-node's number among the members.
pub(super) const TIER: usize = NODES;
const ROUNDS: usize = 4;
/// The pulls of a round, except the last, in which every node serves all content. A pull leaves
/// copies that can hide a fault from later pulls.
const ROUND_PULLS: usize = 10;
/// More writes than the index has room for purges.
const WRITE_BURST: usize = 4200;
const RNG_STREAM: u64 = 45;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Reader {
    Guest,
    /// Has a valid login, but no right to private content.
    Stranger,
    Owner,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum RegistryLogin {
    Basic,
    /// Even guests need a token, as on Docker Hub.
    Bearer,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct PlanSettings {
    /// `rights.unreachable`.
    pub(super) unreachable: &'static str,
    pub(super) remember_s: u64,
    pub(super) stale_after_ms: u64,
    /// If false, sites keep no stale copies, so only pins can serve in an outage.
    pub(super) keeps_stale: bool,
    pub(super) repair_after: &'static str,
    pub(super) login: RegistryLogin,
    pub(super) redirects_blobs: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum HostFailure {
    Status(u16),
    Hang,
    ClosedPort,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum OutageScope {
    All,
    TokenServer,
    AllButTokenServer,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Outage {
    pub(super) failure: HostFailure,
    pub(super) scope: OutageScope,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum StopKind {
    Kill,
    Terminate,
    /// The process keeps its connections and its memory, but does not run.
    Freeze,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct PinOrder {
    pub(super) content: usize,
    pub(super) node: usize,
    pub(super) copies: usize,
    pub(super) has_all_platforms: bool,
    /// `--outage-readers anyone`.
    pub(super) is_for_anyone: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Pull {
    pub(super) content: usize,
    pub(super) node: usize,
    pub(super) reader: Reader,
    pub(super) client: PullClient,
}

/// The first request that the upstream refuses after content has turned private.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum RefusedRequest {
    Get,
    Head,
    WithReferer,
    OfStranger,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct ChunkDamage {
    pub(super) node: usize,
    pub(super) content: usize,
    /// Selects one of the content's large bodies.
    pub(super) body: usize,
    pub(super) chunk: usize,
}

#[derive(Clone, Debug)]
pub(super) enum PlanStep {
    Pin(PinOrder),
    /// Concurrent pulls.
    Pulls(Vec<Pull>),
    Fail(Outage),
    Recover,
    Move {
        content: usize,
    },
    Delete {
        content: usize,
    },
    Close {
        content: usize,
        node: usize,
        by: RefusedRequest,
    },
    Stop {
        member: usize,
        by: StopKind,
    },
    Start {
        member: usize,
    },
    /// Waits long enough for the cluster to detect the missing members.
    Wait,
    /// The node restarts with an empty disk.
    Wipe {
        node: usize,
    },
    /// The node starts once without its disk, so that the index forgets it, and then with it.
    Forget {
        node: usize,
    },
    Purge {
        content: usize,
        node: usize,
    },
    /// Purges a prefix without content on each site.
    PurgeOther {
        node: usize,
    },
    /// Sends forms to URLs without content.
    Write {
        node: usize,
        count: usize,
    },
    Damage(ChunkDamage),
    /// Reads more than the node's store holds.
    Flood {
        node: usize,
    },
    /// Waits for the pins that can be repaired. All members run.
    Repair,
    /// Reads one object with a long lifetime at all running nodes.
    ReadFresh {
        origin_requests_max: usize,
    },
}

pub(super) struct Plan {
    pub(super) settings: PlanSettings,
    pub(super) contents: Vec<Content>,
    pub(super) steps: Vec<PlanStep>,
}

pub(super) fn generate_plan(seed: u64) -> Plan {
    use ContentKind::{File, Image, Model, Page};
    let mut rng = ScenarioRng::new(seed, RNG_STREAM);
    let settings = PlanSettings {
        unreachable: rng.pick(&["public", "public", "allow", "allow", "allow", "refuse"]),
        remember_s: rng.pick(&[0, 1, 300]),
        stale_after_ms: rng.pick(&[300, 2000]),
        keeps_stale: rng.chance(60),
        repair_after: rng.pick(&["2s", "2m"]),
        login: rng.pick(&[RegistryLogin::Basic, RegistryLogin::Bearer]),
        redirects_blobs: rng.chance(50),
    };
    let kinds = [Image, Image, Image, Model, File, Page, rng.pick(&[Model, File, Page])];
    let generate = |(index, kind)| generate_content(&mut rng, kind, index);
    let contents: Vec<_> = kinds.into_iter().enumerate().map(generate).collect();
    let mut writer = PlanWriter {
        rng,
        unpinned: (0..contents.len()).collect(),
        unchanged: (0..contents.len()).collect(),
        plan: Plan { settings, contents, steps: Vec::new() },
        running: [true; NODES + 1],
        is_failing: false,
    };
    for _ in 0..kinds.len() - 2 {
        writer.add_pin();
    }
    writer.add_pulls();
    for round in 1..=ROUNDS {
        writer.add_round(round == ROUNDS);
    }
    writer.add_loss_of_tier();
    writer.plan
}

struct PlanWriter {
    rng: ScenarioRng,
    plan: Plan,
    running: [bool; NODES + 1],
    is_failing: bool,
    /// Content that can still be pinned.
    unpinned: Vec<usize>,
    /// Content that the upstream has not moved, deleted or closed.
    unchanged: Vec<usize>,
}

impl PlanWriter {
    fn add(&mut self, step: PlanStep) {
        self.plan.steps.push(step);
    }

    fn list_running_nodes(&self) -> Vec<usize> {
        (0..NODES).filter(|node| self.running[*node]).collect()
    }

    fn pick_running_node(&mut self) -> usize {
        self.rng.pick(&self.list_running_nodes())
    }

    fn start(&mut self, member: usize) {
        if !std::mem::replace(&mut self.running[member], true) {
            self.add(PlanStep::Start { member });
        }
    }

    fn stop(&mut self, member: usize, kinds: &[StopKind]) {
        if std::mem::replace(&mut self.running[member], false) {
            let by = self.rng.pick(kinds);
            self.add(PlanStep::Stop { member, by });
        }
    }

    fn recover(&mut self) {
        if std::mem::take(&mut self.is_failing) {
            self.add(PlanStep::Recover);
        }
    }

    fn add_round(&mut self, is_last: bool) {
        for _ in 0..2 + self.rng.below(2) {
            self.add_disturbance();
        }
        if self.rng.chance(35) {
            self.start(TIER);
            (0..NODES).for_each(|node| self.start(node));
            self.add(PlanStep::Repair);
        }
        if !self.is_failing && self.rng.chance(90) {
            self.add_outage();
        }
        for _ in 0..self.rng.below(3) {
            self.add_member_change();
        }
        if is_last {
            return self.add_all_pulls();
        }
        self.add_pulls();
        if self.rng.chance(70) {
            self.recover();
        }
    }

    /// Whatever has happened before, the nodes outlive the super-node, and one outlives the others.
    fn add_loss_of_tier(&mut self) {
        use HostFailure::{ClosedPort, Hang, Status};
        let kinds = [StopKind::Kill, StopKind::Freeze];
        self.recover();
        self.start(TIER);
        (0..NODES).for_each(|node| self.start(node));
        self.add(PlanStep::Wait);
        self.add(PlanStep::ReadFresh { origin_requests_max: 1 });
        self.stop(TIER, &kinds);
        self.add(PlanStep::Wait);
        self.add(PlanStep::ReadFresh { origin_requests_max: 0 });
        let last = self.pick_running_node();
        (0..NODES).filter(|node| *node != last).for_each(|node| self.stop(node, &kinds));
        let failure = self.rng.pick(&[Status(429), Status(503), Hang, ClosedPort]);
        self.add(PlanStep::Fail(Outage { failure, scope: OutageScope::All }));
        self.add(PlanStep::Wait);
        self.add(PlanStep::ReadFresh { origin_requests_max: 2 });
    }

    fn add_outage(&mut self) {
        use HostFailure::{ClosedPort, Hang, Status};
        use OutageScope::{All, AllButTokenServer, TokenServer};
        let status = Status(self.rng.pick(&[429, 500, 502, 503]));
        let failure = self.rng.pick(&[status, status, Hang, ClosedPort]);
        let scope = match self.plan.settings.login {
            RegistryLogin::Basic => All,
            RegistryLogin::Bearer => self.rng.pick(&[All, All, TokenServer, AllButTokenServer]),
        };
        self.is_failing = true;
        self.add(PlanStep::Fail(Outage { failure, scope }));
    }

    fn add_disturbance(&mut self) {
        let node = self.pick_running_node();
        let content = self.rng.below(self.plan.contents.len());
        match self.rng.below(20) {
            0..=4 => self.add_member_change(),
            5..=7 => self.add_damage(content),
            8..=10 => self.add_upstream_change(node),
            11..=12 => {
                self.start(TIER);
                self.add(PlanStep::Purge { content, node });
            }
            13 => {
                self.start(TIER);
                // A purge succeeds only if half of the nodes confirm it.
                if self.list_running_nodes().len() * 2 < NODES {
                    self.start((node + 1) % NODES);
                }
                self.add(PlanStep::PurgeOther { node });
            }
            14 => {
                self.recover();
                let count = self.rng.pick(&[20, 20, WRITE_BURST]);
                self.add(PlanStep::Write { node, count });
            }
            15 => {
                self.recover();
                self.add(PlanStep::Flood { node });
            }
            16..=17 => {
                self.start(TIER);
                let is_lost = self.rng.chance(50);
                self.add(if is_lost { PlanStep::Wipe { node } } else { PlanStep::Forget { node } });
            }
            18 => self.add_pin(),
            _ => self.add_pulls(),
        }
    }

    fn add_member_change(&mut self) {
        use StopKind::{Freeze, Kill, Terminate};
        let member = self.rng.below(NODES + 1);
        let is_needed = self.list_running_nodes() == [member];
        if !self.running[member] {
            self.start(member);
        } else if is_needed || (member != TIER && self.rng.chance(50)) {
            self.stop(member, &[Kill, Terminate]);
            self.start(member);
        } else {
            self.stop(member, &[Kill, Kill, Terminate, Freeze]);
            if self.rng.chance(40) {
                self.add(PlanStep::Wait);
            }
        }
    }

    /// Damages one body on every node, mostly in different chunks. A power loss may follow.
    fn add_damage(&mut self, content: usize) {
        let body = self.rng.below(self.plan.contents[content].versions[0].large.len());
        let first = self.rng.below(LARGE_CHUNKS);
        let restarts = self.rng.chance(40);
        let restarted = if restarts { self.list_running_nodes() } else { Vec::new() };
        restarted.iter().for_each(|node| self.stop(*node, &[StopKind::Kill]));
        for node in 0..NODES {
            let chunk = (first + if self.rng.chance(90) { node } else { 0 }) % LARGE_CHUNKS;
            self.add(PlanStep::Damage(ChunkDamage { node, content, body, chunk }));
        }
        restarted.iter().for_each(|node| self.start(*node));
    }

    fn add_upstream_change(&mut self, node: usize) {
        use RefusedRequest::{Get, Head, OfStranger, WithReferer};
        if self.unchanged.is_empty() {
            return;
        }
        let content = self.unchanged.swap_remove(self.rng.below(self.unchanged.len()));
        self.unpinned.retain(|other| *other != content);
        self.recover();
        let Content { kind, is_private, .. } = self.plan.contents[content];
        let closes = !is_private && kind != ContentKind::Page && self.rng.chance(60);
        // Nodes see the content before it closes, or after it has moved.
        let reader = if closes { Reader::Guest } else { Reader::Owner };
        let client = kind.clients()[0];
        let pull = Pull { content, node: self.pick_running_node(), reader, client };
        if closes {
            let by = self.rng.pick(&[Get, Head, WithReferer, OfStranger]);
            self.add(PlanStep::Pulls(vec![pull]));
            self.add(PlanStep::Close { content, node, by });
        } else if self.rng.chance(60) {
            self.add(PlanStep::Move { content });
            self.add(PlanStep::Pulls(vec![pull]));
        } else {
            self.add(PlanStep::Delete { content });
        }
    }

    fn add_pin(&mut self) {
        if self.unpinned.is_empty() {
            return;
        }
        let content = self.unpinned.swap_remove(self.rng.below(self.unpinned.len()));
        self.recover();
        self.start(TIER);
        let Content { kind, is_private, .. } = self.plan.contents[content];
        let order = PinOrder {
            content,
            node: self.pick_running_node(),
            copies: self.rng.pick(&[1, 2, 2, 2, 3]).min(self.list_running_nodes().len()),
            has_all_platforms: self.rng.chance(60),
            is_for_anyone: self.rng.chance(if is_private { 30 } else { 5 }),
        };
        self.add(PlanStep::Pin(order));
        if is_private {
            let node = self.pick_running_node();
            let client = kind.clients()[0];
            self.add(PlanStep::Pulls(vec![Pull { content, node, reader: Reader::Owner, client }]));
        }
    }

    fn generate_pull(&mut self, content: usize, node: usize) -> Pull {
        let reader =
            self.rng.pick(&[Reader::Guest, Reader::Guest, Reader::Stranger, Reader::Owner]);
        let client = self.rng.pick(self.plan.contents[content].kind.clients());
        Pull { content, node, reader, client }
    }

    /// Random pulls, and the owner's earlier pulls again.
    fn add_pulls(&mut self) {
        let mut pulls = self.list_owner_pulls();
        for _ in 0..ROUND_PULLS {
            let content = self.rng.below(self.plan.contents.len());
            let node = self.pick_running_node();
            pulls.push(self.generate_pull(content, node));
        }
        self.add(PlanStep::Pulls(pulls));
    }

    fn add_all_pulls(&mut self) {
        let mut pulls = self.list_owner_pulls();
        for node in self.list_running_nodes() {
            for content in (0..self.plan.contents.len()).flat_map(|content| [content; 2]) {
                pulls.push(self.generate_pull(content, node));
            }
        }
        self.add(PlanStep::Pulls(pulls));
    }

    fn list_owner_pulls(&self) -> Vec<Pull> {
        let earlier = self.plan.steps.iter().flat_map(|step| match step {
            PlanStep::Pulls(pulls) => &pulls[..],
            _ => &[],
        });
        let is_repeated = |pull: &Pull| {
            pull.reader == Reader::Owner
                && self.plan.contents[pull.content].is_private
                && self.running[pull.node]
        };
        let mut pulls: Vec<_> = earlier.copied().filter(is_repeated).collect();
        pulls.sort();
        pulls.dedup();
        pulls
    }
}
