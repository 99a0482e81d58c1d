//! A small model of a cluster: pods, volumes, and a tier that follows the rules of `/v1/members`.
//! It carries out steps as the reconciler would, and reports whether they were allowed.

use std::collections::{BTreeMap, BTreeSet};

use shoal_operator::plan::facts::{
    CAUGHT_UP_POSITIONS, ObservedTier, Pod, StopConsent, SuperNodeFacts, TierMemberState,
    TierReport,
};
use shoal_operator::plan::{Op, Step};

pub(crate) const ROUND_S: i64 = 15;

#[derive(Clone, Debug, Default)]
struct ModelSuperNode {
    leaving: bool,
    deleting: bool,
    recorded_id: Option<String>,
    /// The id stored on its volume; `None` without a volume.
    volume: Option<String>,
    missing_since: Option<i64>,
    pod: Option<ModelSuperPod>,
    silent_since: Option<i64>,
    /// It objects to being stopped for this many rounds.
    objecting_rounds: u8,
    /// It does not respond for this many rounds.
    silent_rounds: u8,
}

#[derive(Clone, Debug)]
struct ModelSuperPod {
    version: u32,
    since: i64,
    broken: bool,
    /// It ended by itself, and will not run again.
    ended: bool,
    /// It is terminating, and is gone after this many rounds.
    stops: Option<u8>,
}

impl ModelSuperPod {
    fn runs(&self) -> bool {
        !self.broken && !self.ended && self.stops.is_none()
    }
}

/// The cluster.
#[derive(Clone, Debug, Default)]
pub(crate) struct ClusterModel {
    pub(crate) now: i64,
    pub(crate) wanted_version: u32,
    pub(crate) broken_version: Option<u32>,
    members: BTreeMap<String, ModelSuperNode>,
    created: u32,
    founded: bool,
    position: u64,
    voters: BTreeSet<String>,
    learners: BTreeMap<String, u64>,
    removed: BTreeSet<String>,
    leader: Option<String>,
    leader_since: i64,
    /// Rounds that a pod takes to stop.
    pub(crate) grace: u8,
    /// Super-nodes request promotion to voter on their own, as real ones do.
    pub(crate) eager: bool,
}

impl ClusterModel {
    /// An empty cluster. With `eager`, super-nodes join and become voters on their own, as real
    /// ones do.
    pub(crate) fn new(eager: bool) -> Self {
        Self { now: 1_000_000, wanted_version: 1, eager, ..Self::default() }
    }

    fn up(&self, id: &str) -> bool {
        let runs = |m: &ModelSuperNode| {
            m.volume.as_deref() == Some(id) && m.pod.as_ref().is_some_and(ModelSuperPod::runs)
        };
        self.members.values().any(runs)
    }

    pub(crate) fn has_quorum(&self) -> bool {
        self.majority_up(&self.voters)
    }

    fn majority_up(&self, voters: &BTreeSet<String>) -> bool {
        voters.iter().filter(|id| self.up(id)).count() > voters.len() / 2
    }

    pub(crate) fn voters(&self) -> usize {
        self.voters.len()
    }

    fn name_of(&self, id: &str) -> String {
        let has_id = |m: &ModelSuperNode| {
            m.recorded_id.as_deref() == Some(id) || m.volume.as_deref() == Some(id)
        };
        let found = self.members.iter().find(|(_, m)| has_id(m));
        found.map_or_else(|| format!("gone-{id}"), |(name, _)| name.clone())
    }

    /// What the operator sees.
    pub(crate) fn observe(&self, cluster_id: &str) -> ObservedTier {
        let members = self.members.iter().map(|(name, m)| SuperNodeFacts {
            name: name.clone(),
            leaving: m.leaving,
            deleting: m.deleting,
            id: m.recorded_id.clone(),
            pod: m.pod.as_ref().map(|pod| Pod {
                running: !pod.broken && !pod.ended,
                ready_since_s: (pod.runs() && m.volume.is_some()).then_some(pod.since),
                created_s: pod.since,
                terminating: pod.stops.is_some(),
                ended: pod.ended,
                current: pod.version == self.wanted_version,
                machine: None,
            }),
            volume_missing_since_s: m.missing_since,
            outdated_claim: false,
            silent_since_s: m.silent_since,
            address: format!("{name}:7400"),
            word: self.stop_consent(m),
        });
        ObservedTier {
            refusal: None,
            now_s: self.now,
            founded: self.founded,
            members: members.collect(),
            tier: (self.founded && self.has_quorum()).then(|| self.tier(cluster_id)),
            leader_since_s: self.leader.is_some().then_some(self.leader_since),
            tier_away_since_s: None,
        }
    }

    fn stop_consent(&self, member: &ModelSuperNode) -> StopConsent {
        let runs = member.pod.as_ref().is_some_and(ModelSuperPod::runs);
        if !runs || member.silent_rounds > 0 {
            return StopConsent::Silent;
        }
        let mut objections = BTreeMap::new();
        let own = member.volume.clone().unwrap_or_default();
        let others = self.voters.iter().filter(|id| **id != own && self.up(id)).count();
        if self.voters.contains(&own) && others <= self.voters.len() / 2 {
            objections.insert("quorum".to_owned(), "the others would be no majority".to_owned());
        }
        if self.leader.as_ref() == Some(&own) {
            objections.insert("lead".to_owned(), "it leads".to_owned());
        }
        if member.objecting_rounds > 0 {
            objections.insert("last-copies".to_owned(), "it has some".to_owned());
        }
        StopConsent::Said(objections)
    }

    /// Whether a step stops or removes a super-node that is up and has not consented.
    pub(crate) fn lacks_consent(&self, step: &Step) -> bool {
        if !matches!(step.op, Op::DeletePod { .. } | Op::Remove { .. }) {
            return false;
        }
        let Some(member) = self.members.get(step.op.target()) else { return false };
        let votes =
            member.volume.as_ref().is_some_and(|id| self.voters.contains(id) && self.up(id));
        let alone = self.voters.len() == 1;
        votes && !alone && (member.objecting_rounds > 0 || member.silent_rounds > 0)
    }

    fn tier(&self, cluster_id: &str) -> TierReport {
        let entry = |id: &String, voter: bool, lag: u64| TierMemberState {
            name: self.name_of(id),
            id: id.clone(),
            voter,
            leader: self.leader.as_ref() == Some(id),
            up: self.up(id),
            lag: Some(if self.up(id) { lag } else { CAUGHT_UP_POSITIONS * 9 }),
        };
        let voters = self.voters.iter().map(|id| entry(id, true, 0));
        let learners = self.learners.iter().map(|(id, lag)| entry(id, false, *lag));
        TierReport {
            cluster_id: cluster_id.to_owned(),
            mark: self.mark(),
            joint: false,
            members: voters.chain(learners).collect(),
            removed: self.removed.clone(),
        }
    }

    fn mark(&self) -> String {
        format!("{}/{:08x}", self.position, self.voters.len())
    }

    /// Advances time: pods found the tier or join it, learners catch up, and a leader is elected.
    pub(crate) fn tick(&mut self) {
        self.now += ROUND_S;
        for lag in self.learners.values_mut() {
            *lag /= 16;
        }
        for m in self.members.values_mut() {
            let left = m.pod.as_mut().and_then(|pod| pod.stops.as_mut());
            let gone = left.is_some_and(|left| {
                *left = left.saturating_sub(1);
                *left == 0
            });
            m.pod.take_if(|_| gone);
        }
        let names: Vec<String> = self.members.keys().cloned().collect();
        for name in names {
            self.run(&name);
        }
        self.learners.retain(|id, _| !self.removed.contains(id));
        if self.leader.as_ref().is_none_or(|id| !self.voters.contains(id) || !self.up(id)) {
            let next = self.voters.iter().find(|id| self.up(id)).cloned();
            self.leader = if self.has_quorum() { next } else { None };
            self.leader_since = self.now;
        }
        if self.eager && self.has_quorum() {
            let ready = self.learners.iter().find(|(id, lag)| **lag == 0 && self.up(id));
            if let Some(id) = ready.map(|(id, _)| id.clone()) {
                self.promote(&id);
            }
        }
        let heard: BTreeSet<String> = self
            .voters
            .iter()
            .chain(self.learners.keys())
            .filter(|id| self.up(id))
            .cloned()
            .collect();
        for m in self.members.values_mut() {
            m.objecting_rounds = m.objecting_rounds.saturating_sub(1);
            m.silent_rounds = m.silent_rounds.saturating_sub(1);
            let up = m.volume.as_ref().is_some_and(|id| heard.contains(id));
            if up {
                m.recorded_id.clone_from(&m.volume);
                m.silent_since = None;
            } else {
                m.silent_since = m.silent_since.or(Some(self.now));
            }
            if m.volume.is_none() && m.recorded_id.is_some() {
                m.missing_since = m.missing_since.or(Some(self.now));
            }
        }
    }

    fn run(&mut self, name: &str) {
        let quorum = self.has_quorum();
        let Some(member) = self.members.get(name) else { return };
        let Some(id) = member.volume.clone() else { return };
        let runs = member.pod.as_ref().is_some_and(ModelSuperPod::runs);
        if !runs || self.removed.contains(&id) || self.voters.contains(&id) {
            return;
        }
        if !self.founded {
            self.founded = true;
            self.voters.insert(id);
            self.position += 1;
        } else if quorum && !self.learners.contains_key(&id) && self.eager {
            self.learners.insert(id, CAUGHT_UP_POSITIONS * 20);
            self.position += 1;
        }
    }

    fn promote(&mut self, id: &str) {
        self.learners.remove(id);
        self.voters.insert(id.to_owned());
        self.position += 1;
    }

    /// Carries out a step. An error names the rule that the step broke.
    pub(crate) fn apply(&mut self, step: &Step) -> Result<(), String> {
        match &step.op {
            Op::CreateMember { founder } => self.create(*founder),
            Op::CreatePod { member } => self.start(member),
            Op::MarkLeaving { member } => {
                self.member(member)?.leaving = true;
                Ok(())
            }
            Op::DeletePod { member } => {
                let grace = self.grace;
                let own = &mut self.member(member)?.pod;
                match own {
                    Some(pod) if pod.stops.is_some() => {
                        Err(format!("{member} is already stopping"))
                    }
                    Some(pod) if grace > 0 => {
                        pod.stops = Some(grace);
                        Ok(())
                    }
                    _ => {
                        *own = None;
                        Ok(())
                    }
                }
            }
            Op::DeleteMember { member } => self.delete(member),
            op => self.change(op),
        }
    }

    fn member(&mut self, name: &str) -> Result<&mut ModelSuperNode, String> {
        self.members.get_mut(name).ok_or_else(|| format!("no super-node {name:?}"))
    }

    fn create(&mut self, founder: bool) -> Result<(), String> {
        if founder && self.founded {
            return Err("a second tier would be founded".to_owned());
        }
        self.created += 1;
        let id = format!("{:016x}", self.created);
        let pod = self.new_pod();
        let member =
            ModelSuperNode { volume: Some(id), pod: Some(pod), ..ModelSuperNode::default() };
        self.members.insert(format!("super-{:03}", self.created), member);
        Ok(())
    }

    fn new_pod(&self) -> ModelSuperPod {
        let version = self.wanted_version;
        let broken = self.broken_version == Some(version);
        ModelSuperPod { version, since: self.now, broken, ended: false, stops: None }
    }

    fn start(&mut self, name: &str) -> Result<(), String> {
        let pod = self.new_pod();
        let member = self.member(name)?;
        if member.pod.is_some() || member.volume.is_none() {
            return Err(format!("{name} has a pod, or no volume"));
        }
        member.pod = Some(pod);
        Ok(())
    }

    fn delete(&mut self, name: &str) -> Result<(), String> {
        let member = self.member(name)?.clone();
        let id = member.volume.or(member.recorded_id).unwrap_or_default();
        if self.voters.contains(&id) || self.learners.contains_key(&id) {
            return Err(format!("{name} is in the tier, and its data would be deleted"));
        }
        if member.pod.is_some() {
            return Err(format!("{name} still runs"));
        }
        self.members.remove(name);
        Ok(())
    }

    /// Models `/v1/members`: a change with an outdated membership, or without a quorum, has no
    /// effect.
    fn change(&mut self, op: &Op) -> Result<(), String> {
        let expect = match op {
            Op::Add { expect, .. }
            | Op::Promote { expect, .. }
            | Op::Replace { expect, .. }
            | Op::Remove { expect, .. }
            | Op::Transfer { expect, .. } => expect,
            other => return Err(format!("{other:?} is not a step for super-nodes")),
        };
        if *expect != self.mark() || !self.has_quorum() {
            return Ok(());
        }
        let mut next = self.voters.clone();
        match op {
            Op::Add { member, .. } => {
                let id = self.member(member)?.volume.clone().unwrap_or_default();
                if self.up(&id) && !self.removed.contains(&id) && !next.contains(&id) {
                    self.learners.entry(id).or_insert(CAUGHT_UP_POSITIONS * 20);
                    self.position += 1;
                }
                return Ok(());
            }
            Op::Transfer { id, .. } => {
                if self.voters.contains(id) && self.up(id) {
                    self.leader = Some(id.clone());
                    self.leader_since = self.now;
                }
                return Ok(());
            }
            Op::Promote { id, .. } => {
                next.insert(id.clone());
            }
            Op::Replace { old, new, .. } => {
                next.remove(old);
                next.insert(new.clone());
            }
            Op::Remove { id, .. } => {
                next.remove(id);
            }
            _ => {}
        }
        self.commit(next, op)
    }

    fn commit(&mut self, next: BTreeSet<String>, op: &Op) -> Result<(), String> {
        for id in next.difference(&self.voters) {
            let lag = self.learners.get(id).copied().unwrap_or(u64::MAX);
            if lag > CAUGHT_UP_POSITIONS || !self.up(id) {
                return Err(format!("{op:?} promotes a learner that has not caught up"));
            }
        }
        if next.is_empty() || !self.majority_up(&next) {
            return Err(format!("{op:?} would leave no majority"));
        }
        if let Op::Replace { old: id, .. } | Op::Remove { id, .. } = op {
            self.removed.insert(id.clone());
            self.learners.remove(id);
        }
        self.learners.retain(|id, _| !next.contains(id));
        self.voters = next;
        self.position += 1;
        Ok(())
    }

    /// Injects the fault `event` into the member that `which` selects.
    pub(crate) fn inject_fault(&mut self, event: u8, which: u8) {
        let count = self.members.len().max(1);
        let nth = self.members.keys().nth(usize::from(which) % count).cloned();
        let Some(name) = nth else { return };
        match event {
            0 => {
                // A pod is killed, or its machine is lost and its volume is not.
                if let Some(member) = self.members.get_mut(&name) {
                    member.pod = None;
                }
            }
            1 => self.lose_volume(&name),
            2 => {
                if let Some(member) = self.members.get_mut(&name) {
                    member.deleting = true;
                }
            }
            3 => self.leader = None,
            9 => {
                // The kubelet evicted it.
                if let Some(pod) = self.members.get_mut(&name).and_then(|m| m.pod.as_mut()) {
                    pod.ended = true;
                }
            }
            7 => {
                if let Some(member) = self.members.get_mut(&name) {
                    member.objecting_rounds = which / 16;
                }
            }
            8 => {
                if let Some(member) = self.members.get_mut(&name) {
                    member.silent_rounds = which / 16;
                }
            }
            _ => {}
        }
    }

    /// Loses a volume, unless that would cost the majority.
    fn lose_volume(&mut self, name: &str) {
        let Some(lost) = self.members.get(name).and_then(|m| m.volume.clone()) else { return };
        let has = |id: &&String| {
            **id != lost && self.members.values().any(|m| m.volume.as_ref() == Some(*id))
        };
        if self.founded && self.voters.iter().filter(has).count() <= self.voters.len() / 2 {
            return;
        }
        if let Some(member) = self.members.get_mut(name) {
            member.volume = None;
            member.pod = None;
            member.missing_since = Some(self.now);
        }
    }

    /// Whether the cluster is in the desired state.
    pub(crate) fn is_as_wanted(&self, size: usize) -> bool {
        let is_converged = |m: &ModelSuperNode| {
            let current = m.pod.as_ref().is_some_and(|pod| pod.version == self.wanted_version);
            let votes = m.volume.as_ref().is_some_and(|id| self.voters.contains(id));
            current && votes && !m.leaving && !m.deleting
        };
        self.members.len() == size
            && self.voters.len() == size
            && self.learners.is_empty()
            && self.members.values().all(is_converged)
    }
}
