//! What becomes of tiers as a whole: one that is lost for good and replaced, and a founder that
//! lost its disk while the others are only late. Whether it may found is the product's own
//! decision.

use super::super::may_found::{Answer, Step, decide};
use super::super::raft::simulated::{LogDisk, StateDisk, now_us, sleep_ms, spawn_outside};
use super::check::Disks;
use super::faults::Faults;
use super::node::Host;
use super::planted::Planted;
use crate::membership::tier::TierId;

/// Who is configured to found the cluster.
const FOUNDER: u64 = 1;
/// Between two questions whether there is a tier, in milliseconds.
const ASK_EVERY_MS: u64 = 250;

impl Faults {
    /// All super-nodes are lost; `by` founds a tier that replaces theirs.
    pub(super) async fn lose_tier(&self, by: u64, for_ms: u64) -> bool {
        for id in self.super_ids() {
            self.stop(id, true);
            self.state.lock().gone.insert(id);
        }
        sleep_ms(for_ms).await;
        let from_zero = self.world.is(Planted::NewLogFromZero);
        let tier = match from_zero {
            // Nobody can tell it from the lost one.
            true => TierId::default(),
            false => TierId { founded_us: now_us(), replaces_lost: true, ..TierId::default() },
        };
        self.state.lock().tier = tier;
        self.world.check.refounded(by);
        let mut host = Host { replaces_lost: true, ..self.host(by) };
        if from_zero {
            self.add_with(host).await;
            self.begin_from_zero(by).await;
            return true;
        }
        // Terms begin beyond the lost ones too.
        let (index, term) = (tier.begins_at(), tier.begins_at());
        let state = StateDisk::founded(self.world.rng.fork("state disk", by), by, (term, index));
        match state {
            Ok(state) => {
                let log = LogDisk::founded(self.world.rng.fork("log disk", by), by, (term, index));
                host.disks = Disks { log, state };
                self.add_with(host).await;
            }
            Err(error) => self.world.check.violated("a tier begins", error.to_string()),
        }
        true
    }

    fn super_ids(&self) -> Vec<u64> {
        self.world.super_nodes().iter().map(|node| node.id).collect()
    }

    async fn begin_from_zero(&self, id: u64) {
        if let Some(node) = self.world.super_node(id)
            && let Err(error) = node.raft.initialize(&[id]).await
        {
            self.world.check.violated("a tier begins", error);
        }
    }

    /// Everybody loses power and the founder its disk: `by` is what it comes back as.
    pub(super) async fn empty_founder(&self, by: u64, late_ms: u64) -> bool {
        if !self.may_lose(FOUNDER) {
            return false;
        }
        let others: Vec<u64> = self.super_ids().into_iter().filter(|id| *id != FOUNDER).collect();
        self.stop(FOUNDER, true);
        for id in others.clone() {
            self.stop(id, true);
            let me = self.clone();
            spawn_outside(async move {
                sleep_ms(late_ms).await;
                me.restart(id).await;
            });
        }
        if self.founds(&others).await {
            let what = format!("{by} founds a second one, {others:?} still have the first");
            self.world.check.violated("a cluster has one tier", what);
            return true;
        }
        self.replace(FOUNDER, by).await
    }

    async fn founds(&self, others: &[u64]) -> bool {
        if self.world.is(Planted::FounderAsksNobody) {
            return true;
        }
        let begun_us = now_us();
        loop {
            let answer = |id: &u64| match self.world.super_node(*id) {
                Some(_) => Answer::Tier,
                None => Answer::Silent,
            };
            let answers: Vec<_> = others.iter().map(answer).collect();
            match decide(&answers, (now_us() - begun_us) / 1_000, false) {
                Step::Found => return true,
                Step::Join => return false,
                Step::AskAgain => sleep_ms(ASK_EVERY_MS).await,
            }
        }
    }
}
