//! A small model of a pool: nodes, the objects that only they have, and drains that hand them off.

use std::collections::BTreeMap;

use crate::world::ROUND_S;
use shoal_operator::plan::pool::{DrainReport, DrainState, ObservedPool, PoolNodeFacts};
use shoal_operator::plan::{Op, Step};

/// A node. If it has no pod, only its volume remains.
#[derive(Clone, Debug, Default)]
struct ModelPoolNode {
    pod: Option<ModelNodePod>,
    /// Objects of which it has the only copy.
    last_copies: u64,
    /// Its cluster was deleted and re-created under the same name.
    earlier: bool,
    /// The machine with its volume is permanently lost.
    stranded: bool,
}

#[derive(Clone, Debug, Default)]
struct ModelNodePod {
    version: u32,
    /// When its readiness last changed.
    since: i64,
    leaving: bool,
    draining: bool,
    stuck: bool,
    /// Its version never starts.
    broken: bool,
    /// No machine has its volume.
    stranded: bool,
    /// It ended, and will not run again.
    ended: bool,
    /// Its process died, and restarts after this many rounds.
    down: u8,
}

impl ModelNodePod {
    fn runs(&self) -> bool {
        !self.broken && !self.stranded && !self.ended && self.down == 0
    }
}

/// The pool.
#[derive(Clone, Debug, Default)]
pub(crate) struct PoolModel {
    pub(crate) now: i64,
    pub(crate) version: u32,
    pub(crate) broken_version: Option<u32>,
    /// Nodes have volumes, which outlive their pods.
    pub(crate) volumes: bool,
    nodes: BTreeMap<String, ModelPoolNode>,
    created: u32,
}

impl PoolModel {
    pub(crate) fn new() -> Self {
        Self { now: 1_000_000, version: 1, ..Self::default() }
    }

    pub(crate) fn observe(&self) -> ObservedPool {
        ObservedPool {
            refusal: None,
            now_s: self.now,
            nodes: self.nodes.iter().map(|(name, real)| self.node_of(name, real)).collect(),
            // Another pool has a node, so a pool that shrinks to zero must hand over too.
            other_nodes: 1,
            is_cordoned: false,
        }
    }

    fn node_of(&self, name: &str, real: &ModelPoolNode) -> PoolNodeFacts {
        let seen = PoolNodeFacts {
            name: name.to_owned(),
            volume: self.volumes,
            ..PoolNodeFacts::default()
        };
        let Some(pod) = &real.pod else { return seen };
        let answers = pod.runs() && !real.earlier;
        let ready = pod.runs() && pod.since <= self.now;
        PoolNodeFacts {
            leaving: pod.leaving,
            pod: true,
            running: pod.runs(),
            ended: pod.ended,
            ready_since_s: ready.then_some(pod.since),
            unready_since_s: (!ready).then_some(pod.since),
            current: pod.version == self.version && !real.earlier,
            earlier: real.earlier,
            away_since_s: pod.stranded.then_some(pod.since),
            drain: answers.then_some(DrainReport {
                state: match (pod.draining, real.last_copies) {
                    (false, _) => DrainState::Serving,
                    (true, 0) => DrainState::Drained,
                    (true, _) => DrainState::Draining,
                },
                objects_left: real.last_copies,
                stalled: pod.stuck,
            }),
            ..seen
        }
    }

    pub(crate) fn tick(&mut self) {
        self.now += ROUND_S;
        let now = self.now;
        let pods = || self.nodes.values().filter_map(|node| node.pod.as_ref());
        let others = pods().filter(|pod| pod.runs() && !pod.draining).count();
        for real in self.nodes.values_mut() {
            let Some(pod) = &mut real.pod else { continue };
            if pod.down > 0 {
                pod.down -= 1;
                // The restarted process has forgotten the drain request.
                pod.since = now;
                pod.draining = false;
            } else if pod.runs() && pod.draining && !pod.stuck && others > 0 {
                real.last_copies /= 3;
            } else if pod.runs() && !pod.draining {
                real.last_copies += 2;
            }
        }
    }

    /// Nodes that clients can use.
    pub(crate) fn serving(&self, min_ready_s: i64) -> usize {
        let pods = self.nodes.values().filter_map(|node| node.pod.as_ref());
        let long = |pod: &&ModelNodePod| self.now.saturating_sub(pod.since) >= min_ready_s;
        pods.filter(|pod| pod.runs() && !pod.leaving).filter(long).count()
    }

    fn new_pod(&self) -> ModelNodePod {
        let broken = self.broken_version == Some(self.version);
        ModelNodePod {
            version: self.version,
            since: self.now + ROUND_S,
            broken,
            ..ModelNodePod::default()
        }
    }

    pub(crate) fn apply(&mut self, step: &Step, force: bool) -> Result<(), String> {
        match &step.op {
            Op::CreateNode => {
                self.created += 1;
                let real = ModelPoolNode { pod: Some(self.new_pod()), ..ModelPoolNode::default() };
                self.nodes.insert(format!("node-{:03}", self.created), real);
            }
            Op::RestoreNode { node } => {
                let pod = self.new_pod();
                let volumes = self.volumes;
                let real = self.node(node)?;
                if real.pod.is_some() || !volumes {
                    return Err(format!("{node} has a pod, or no volume"));
                }
                // The new pod has the secrets of the current cluster.
                let stranded = real.stranded;
                real.pod = Some(ModelNodePod { stranded, ..pod });
                real.earlier = false;
            }
            Op::DrainNode { node } => {
                let real = self.node(node)?;
                let earlier = real.earlier;
                if let Some(pod) = &mut real.pod {
                    pod.leaving = true;
                    pod.draining = pod.runs() && !earlier;
                }
            }
            Op::KeepNode { node } => {
                if let Some(pod) = &mut self.node(node)?.pod {
                    pod.leaving = false;
                    pod.draining = false;
                }
            }
            Op::DeletePod { member } if self.volumes => self.node(member)?.pod = None,
            Op::DeleteNode { node } => self.delete(node, force)?,
            other => return Err(format!("{other:?} is not a step for nodes")),
        }
        Ok(())
    }

    fn delete(&mut self, node: &str, force: bool) -> Result<(), String> {
        let volumes = self.volumes;
        let real = self.node(node)?;
        let lost = |pod: &ModelNodePod| {
            pod.broken || pod.stranded || (pod.ended && !volumes) || (force && pod.stuck)
        };
        let worthless = real.earlier || real.pod.as_ref().is_some_and(lost);
        if real.last_copies > 0 && !worthless {
            return Err(format!("{node} had {} last copies", real.last_copies));
        }
        self.nodes.remove(node);
        Ok(())
    }

    fn node(&mut self, name: &str) -> Result<&mut ModelPoolNode, String> {
        self.nodes.get_mut(name).ok_or_else(|| format!("no node {name:?}"))
    }

    pub(crate) fn inject_fault(&mut self, event: u8, which: u8) {
        let count = self.nodes.len().max(1);
        let Some(name) = self.nodes.keys().nth(usize::from(which) % count).cloned() else { return };
        let now = self.now;
        let Some(real) = self.nodes.get_mut(&name) else { return };
        match (event, &mut real.pod) {
            // Its machine is lost, with the data on it.
            (0, _) if !self.volumes => drop(self.nodes.remove(&name)),
            (0, pod) => *pod = None,
            (8, pod) if self.volumes => (*pod, real.stranded) = (None, true),
            (1, Some(pod)) => pod.stuck = !pod.stuck,
            (6, Some(pod)) => (pod.ended, pod.since) = (true, now),
            (7, Some(pod)) if pod.runs() => (pod.down, pod.since) = (1 + which % 3, now),
            _ => {}
        }
    }

    /// Re-creates the nodes' cluster under the same name.
    pub(crate) fn recreate_cluster(&mut self) {
        for node in self.nodes.values_mut() {
            node.earlier = true;
        }
    }

    pub(crate) fn names(&self) -> Vec<String> {
        self.nodes.keys().cloned().collect()
    }

    pub(crate) fn unstick(&mut self) {
        for pod in self.nodes.values_mut().filter_map(|node| node.pod.as_mut()) {
            pod.stuck = false;
        }
    }

    pub(crate) fn is_as_wanted(&self, size: usize) -> bool {
        let good = |pod: &ModelNodePod| pod.version == self.version && !pod.leaving && pod.runs();
        let all = |node: &ModelPoolNode| !node.earlier && node.pod.as_ref().is_some_and(good);
        self.nodes.len() == size && self.nodes.values().all(all)
    }
}
