//! The benchmark of large clusters: real super-nodes, one real node, and thousands of simulated ones. The
//! sizes are reached one after the other on the same super-nodes, and every stage is measured at each.
//!
//! A stage that fails is told in the results, and the next one is tried.

mod report;
mod results;

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Result, anyhow, ensure};
use futures::future::join_all;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use tokio_util::sync::CancellationToken;

use super::{data_folder, say};
use crate::clock::{self, Clock};
use crate::process::usage::{self, Usage};
use crate::process::{Process, find_shoal};
use crate::rng::Rng;
use crate::sample::{Latency, Times};
use crate::tier::Tier;
use crate::tier::crowd::{Crowd, Node, Seen};
use crate::tier::setup::UpOptions;
use crate::tier::wire::{self, Answered, Object};
use crate::units::ms;
pub use report::{ClusterPhase, ClusterScenario};
pub use results::{ClusterResults, Rollout, Slope, Stage};
use results::{IDLE, RESTARTS};

/// For all sessions to open.
const OPEN_DEADLINE: Duration = Duration::from_secs(600);
/// Between a stage and the next one.
const CALM: Duration = Duration::from_secs(3);
/// Between two groups of restarts.
const RESTART_EVERY: Duration = Duration::from_millis(50);
/// For the tasks of simulated nodes to end.
const STOP_DEADLINE: Duration = Duration::from_secs(10);
/// Nodes that connect at the same time before a stage.
const CONNECTING_MAX: usize = 16;
/// Stream of the seed that objects come from.
const OBJECT_STREAM: u64 = 12;
/// The name that `shoal up` gives the first node.
const REAL_NODE: &str = "node-0";

/// Measures every size that `scenario` names.
///
/// # Errors
/// When the super-nodes do not start.
pub async fn bench(scenario: &ClusterScenario, stop: &CancellationToken) -> Result<ClusterResults> {
    raise_open_files();
    let (folder, _temporary) = data_folder(scenario.data_dir.as_deref(), "shoal-cluster-")?;
    let options = UpOptions {
        program: find_shoal(scenario.shoal.as_deref())?,
        folder,
        super_nodes: scenario.super_nodes,
        nodes: 1,
        origin: Some("http://127.0.0.1:9".to_owned()),
        insecure: scenario.insecure,
        more: Vec::new(),
    };
    say(&format!("starting {} super-nodes", scenario.super_nodes));
    let tier = Tier::start(options).await?;
    let seed = clock::wall_unix_ms();
    let mut bench = Bench {
        scenario,
        node: tier.start_node(REAL_NODE)?,
        crowd: Crowd::new(&tier, seed)?,
        objects: Rng::new(seed, OBJECT_STREAM),
        tier,
        found: ClusterResults::default(),
    };
    for &nodes in &scenario.nodes {
        if stop.run_until_cancelled(bench.measure(nodes)).await != Some(true) {
            break;
        }
    }
    let Bench { crowd, mut found, .. } = bench;
    crowd.stop(STOP_DEADLINE).await;
    found.slope = found.find_slope();
    Ok(found)
}

/// Every session needs an open file.
fn raise_open_files() {
    let Rlimit { maximum, .. } = getrlimit(Resource::Nofile);
    // If this is refused, sessions that cannot be opened will tell.
    let _ = setrlimit(Resource::Nofile, Rlimit { current: maximum, maximum });
}

struct Bench<'a> {
    scenario: &'a ClusterScenario,
    tier: Tier,
    node: Process,
    crowd: Crowd,
    objects: Rng,
    found: ClusterResults,
}

/// What everybody has used before a stage.
struct Meter {
    clock: Clock,
    servers: Vec<Usage>,
    node: Usage,
    client: Usage,
    loopback_bytes: u64,
}

impl Bench<'_> {
    /// Measures all stages at one size; false if the sessions do not open.
    async fn measure(&mut self, nodes: u32) -> bool {
        let meter = self.meter();
        let opened = self.crowd.grow(nodes as usize, self.scenario.join_rate, OPEN_DEADLINE).await;
        let is_open = opened.is_ok();
        self.end("sessions open", &meter, None, opened);
        for phase in self.scenario.phases.clone() {
            if !is_open {
                return false;
            }
            match phase {
                ClusterPhase::Rollout => self.connect(|_| Some(0)).await,
                ClusterPhase::SuperNode => {
                    let next =
                        |node: &Node| (node.super_node() == 0).then(|| node.next_super_node());
                    self.connect(next).await;
                }
                _ => {}
            }
            tokio::time::sleep(CALM).await;
            drop(self.crowd.take_seen());
            let meter = self.meter();
            match phase {
                ClusterPhase::Idle => {
                    tokio::time::sleep(self.scenario.duration).await;
                    self.end(IDLE, &meter, None, Ok(()));
                }
                ClusterPhase::Purges => {
                    let mut times = Latency::default();
                    let purged = self.purge(&mut times).await;
                    self.end("purges", &meter, Some(&times), purged);
                }
                ClusterPhase::Rollout => self.roll_out(&meter).await,
                ClusterPhase::SuperNode => {
                    let restarted = self.restart_super_node().await;
                    self.end("a super-node restarts", &meter, None, restarted);
                }
                ClusterPhase::Restarts => {
                    let restarted = self.restart_all().await;
                    self.end(RESTARTS, &meter, None, restarted);
                }
            }
        }
        true
    }

    fn meter(&self) -> Meter {
        Meter {
            clock: Clock::start(),
            servers: self.tier.usage(),
            node: usage::of(self.node.pid()),
            client: usage::of(std::process::id()),
            loopback_bytes: usage::loopback_bytes(),
        }
    }

    /// Adds a stage to the results. Without `times`, those of the sessions that began count.
    fn end(&mut self, stage: &str, meter: &Meter, times: Option<&Latency>, result: Result<()>) {
        let (elapsed, servers) = (meter.clock.now(), self.tier.usage());
        let (node, client) = (usage::of(self.node.pid()), usage::of(std::process::id()));
        let pct = |before: &Usage, after: &Usage| {
            // A process that was restarted began anew.
            let used = after.cpu.checked_sub(before.cpu).unwrap_or(after.cpu);
            100.0 * used.as_secs_f64() / elapsed.as_secs_f64()
        };
        let each: Vec<f64> =
            meter.servers.iter().zip(&servers).map(|(before, after)| pct(before, after)).collect();
        let count = each.len().max(1) as f64;
        let bytes = usage::loopback_bytes().saturating_sub(meter.loopback_bytes) as f64;
        let Seen { begun, broken, reason, lapses } = self.crowd.take_seen();
        let stage = Stage {
            nodes: u32::try_from(self.crowd.nodes.len()).unwrap_or(u32::MAX),
            stage: stage.to_owned(),
            elapsed_ms: ms(elapsed),
            cpu_pct: each.iter().sum::<f64>() / count,
            busiest_cpu_pct: each.iter().copied().fold(0.0, f64::max),
            rss_bytes: servers.iter().map(|used| used.rss_bytes).max().unwrap_or_default(),
            bytes_per_s: bytes / elapsed.as_secs_f64() / count,
            client_cpu_pct: pct(&meter.client, &client),
            node_cpu_pct: pct(&meter.node, &node),
            node_rss_bytes: node.rss_bytes,
            times: Times::from(times.unwrap_or(&begun)),
            broken,
            lapses,
            failure: result.err().map(|error| format!("{error:#}")),
        };
        say(&format!(
            "{} nodes, {}: {:.1} s, {:.1} % of a processor, {:.0} MiB, {:.0} KiB/s; {broken} broken{}",
            stage.nodes,
            stage.stage,
            elapsed.as_secs_f64(),
            stage.cpu_pct,
            stage.rss_bytes as f64 / f64::from(1 << 20),
            stage.bytes_per_s / 1024.0,
            reason.map_or(String::new(), |reason| format!(", last: {reason}")),
        ));
        self.found.stages.push(stage);
    }

    fn new_object(&mut self) -> Object {
        let mut hash = || {
            let words = [0; 4].map(|_| self.objects.next_u64().to_le_bytes());
            words.as_flattened().first_chunk().copied().unwrap_or_default()
        };
        Object { key: hash(), id: hash() }
    }

    /// Purges objects one after the other; every node must acknowledge each.
    async fn purge(&mut self, times: &mut Latency) -> Result<()> {
        let node = Arc::clone(&self.crowd.nodes[0]);
        let channel = node.connect(node.super_node())?;
        for _ in 0..self.scenario.purges {
            let (object, clock) = (self.new_object(), Clock::start());
            let acknowledged = wire::purge(&channel, node.id, &object).await? as usize;
            times.record(clock.now());
            let nodes = self.crowd.nodes.len();
            ensure!(acknowledged >= nodes, "{acknowledged} of {nodes} nodes acknowledged a purge");
        }
        Ok(())
    }

    /// All nodes request a new object from its home at the same moment. Once all have it, they look for
    /// holders, as nodes do that have lost it.
    async fn roll_out(&mut self, meter: &Meter) {
        let object = self.new_object();
        let mut rollout = Rollout { nodes: self.crowd.nodes.len() as u32, ..Rollout::default() };
        let (mut times, mut fill) = (Latency::default(), None);
        for (at, (time, answer)) in self.ask_all(object).await.into_iter().enumerate() {
            times.record(time);
            match answer {
                Ok(Answered::Fill(lease, position)) => {
                    rollout.fills += 1;
                    fill = Some((at, (lease, position)));
                }
                Ok(Answered::Follow) => rollout.follows += 1,
                _ => rollout.failures += 1,
            }
        }
        self.end("all want one object", meter, Some(&times), Ok(()));
        let meter = self.meter();
        let (mut times, announced) = (Latency::default(), self.spread(object, fill).await);
        let mut answered = Ok(());
        if announced.is_ok() {
            for (time, answer) in self.ask_all(object).await {
                times.record(time);
                match answer {
                    Ok(Answered::Have(holders)) if holders > 0 => rollout.haves += 1,
                    other => {
                        rollout.failures += 1;
                        answered = other.and_then(|it| Err(anyhow!("a node was told {it:?}")));
                    }
                }
            }
        }
        let recovered = self.crowd.wait_open(0, OPEN_DEADLINE).await;
        self.end("all have it", &meter, Some(&times), announced.and(answered).and(recovered));
        self.found.rollouts.push(rollout);
        self.crowd.nodes.iter().for_each(|node| node.disconnect_others());
    }

    /// Connects nodes to the super-node that a stage makes them call, as real nodes are that have served
    /// requests. A connection that fails shows in that stage.
    async fn connect(&self, callee: impl Fn(&Node) -> Option<usize>) {
        let connect = async |node: &Arc<Node>| {
            if let Some(super_node) = callee(node)
                && let Ok(channel) = node.connect(super_node)
            {
                let _ = wire::whois(&channel).await;
            }
        };
        for nodes in self.crowd.nodes.chunks(CONNECTING_MAX) {
            join_all(nodes.iter().map(connect)).await;
        }
    }

    /// Every node asks the object's home, which is the first super-node here.
    async fn ask_all(&self, object: Object) -> Vec<(Duration, Result<Answered>)> {
        let ask = async |node: &Arc<Node>| {
            let clock = Clock::start();
            let asked = async {
                let channel = node.connect(0)?;
                wire::acquire(&channel, node.id, &object).await.map_err(|error| anyhow!("{error}"))
            };
            let answer = asked.await;
            (clock.now(), answer)
        };
        join_all(self.crowd.nodes.iter().map(ask)).await
    }

    /// The node with the lease publishes the object, and all announce that they hold it.
    async fn spread(&self, object: Object, fill: Option<(usize, (u64, u64))>) -> Result<()> {
        let (filler, lease) = fill.ok_or_else(|| anyhow!("no node was to fetch the object"))?;
        let filler = &self.crowd.nodes[filler];
        wire::publish(&filler.connect(0)?, filler.id, &object, lease).await?;
        let announced = self.crowd.nodes.iter().map(async |node| {
            let channel = node.connect(node.super_node())?;
            wire::announce(&channel, node.id, &[object]).await.map_err(|error| anyhow!("{error}"))
        });
        join_all(announced).await.into_iter().collect()
    }

    /// Restarts a super-node: its nodes begin sessions elsewhere.
    async fn restart_super_node(&mut self) -> Result<()> {
        self.tier.restart(0).await?;
        self.crowd.wait_open(0, OPEN_DEADLINE).await
    }

    /// Restarts every node once, at the wanted rate.
    async fn restart_all(&self) -> Result<()> {
        let clock = Clock::start();
        let mut turns = tokio::time::interval(RESTART_EVERY);
        let (mut begun, nodes) = (0, &self.crowd.nodes);
        while begun < nodes.len() {
            turns.tick().await;
            let due = (clock.now().as_secs_f64() * f64::from(self.scenario.restart_rate)) as usize;
            let due = due.clamp(begun, nodes.len());
            nodes[begun..due].iter().for_each(|node| node.restart());
            begun = due;
        }
        self.crowd.wait_open(0, OPEN_DEADLINE).await
    }
}
