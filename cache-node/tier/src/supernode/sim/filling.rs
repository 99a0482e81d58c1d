//! How a simulated node fetches objects: from holders, from another node's fill, or from the
//! origin, with a lease or, if no super-node answers, without.

use std::sync::Arc;

use shoal_proto::id::OBJECT_REF_BYTES;
use shoal_proto::limits::{RPC_DEADLINE_MS, WRITE_DEADLINE_MS};
use shoal_proto::wire::v1;
use shoal_proto::{LeaseId, NodeId};
use tokio::sync::oneshot;

use super::super::raft::simulated::{now_us, sleep_ms, within_ms};
use super::cache::{Cache, Object};
use super::clocks::DatedObject;
use super::rng::Rng;
use super::world::{TIMING, labels, number_of, object_key, site};
use crate::directory::{Acquired, Giver, Lease, read_answer};
use crate::fences::Verdict;
use crate::home::{Ask, Claim};
use crate::membership::placement;

/// Attempts per request.
const ATTEMPTS_MAX: u64 = 12;
/// How long a node without a session waits for a super-node, in milliseconds.
const ALONE_AFTER_MS: u64 = 500;
/// How long a fill waits for its second home, in milliseconds.
const SHADOW_DEADLINE_MS: u64 = 250;
/// Longest wait for another node's fill, in milliseconds.
const FOLLOW_MS: u64 = 6_000;
/// Between two checks for a requested lease, in milliseconds.
const EXPECTED_LOOK_MS: u64 = 10;
/// Between two checks whether the tier answers again, in milliseconds.
const OWED_LOOK_MS: u64 = 500;
/// Attempts to publish an object.
const PUBLISH_TRIES: u32 = 3;
/// The duration of a fill. One in some takes long.
const FILL_MS: (u64, u64) = (20, 400);
const LONG_ONE_IN: u64 = 8;
const LONG_MS: (u64, u64) = (1_000, 5_000);

impl Cache {
    /// Sends requests while the process runs.
    pub(super) async fn users(self: Arc<Self>) {
        let mut rng = self.world.rng.fork("users", self.id * 1_000 + self.world.number());
        loop {
            self.clock.sleep(rng.below(self.world.plan.get_every_ms) + 1).await;
            if self.world.histories.is_over() {
                return;
            }
            let key = rng.below(u64::from(self.world.plan.keys)) as u8;
            // Requests overlap, also for one key on one node.
            for _ in 0..rng.pick(&[1, 1, 1, 3]) {
                let number = rng.next();
                let request = Arc::clone(&self).request(key, rng.fork("get", number));
                self.life().spawn(request);
            }
        }
    }

    async fn request(self: Arc<Self>, key: u8, mut rng: Rng) {
        let called = now_us();
        let Some(object) = self.get(key, &mut rng).await else { return };
        self.world.note(format_args!("{} serves {key} version {}", self.id, object.version));
        self.check_age(&object, called);
        self.world.histories.served(key, (called, now_us()), (self.id, object.version));
    }

    async fn get(self: &Arc<Self>, key: u8, rng: &mut Rng) -> Option<Object> {
        if let Some(found) = self.local(key) {
            return Some(found);
        }
        // The fills of a clone are not simulated.
        if self.member != self.id {
            return None;
        }
        // Without a lease, an older request's object may be purged.
        let (called, trusts) = (now_us(), self.lease_holds());
        for attempt in 0..ATTEMPTS_MAX {
            let pause_ms = if attempt == 0 { 0 } else { (20 << (attempt - 1).min(5)).min(1_000) };
            self.clock.sleep(pause_ms).await;
            let joined = self.soft(|soft| {
                let waiting = soft.flights.get_mut(&key)?;
                let (sender, receiver) = oneshot::channel();
                waiting.push(sender);
                Some(receiver)
            });
            let got = match joined {
                Some(flight) => flight.await.ok().flatten(),
                None => {
                    self.soft(|soft| soft.flights.insert(key, Vec::new()));
                    let got = self.fly(key, rng).await;
                    let waiting = self.soft(|soft| soft.flights.remove(&key)).unwrap_or_default();
                    waiting.into_iter().for_each(|one| drop(one.send(got.clone())));
                    got
                }
            };
            let new = |object: &Object| trusts || object.asked_us >= called;
            if let Some(object) = got.filter(|got| self.verdict(got) == Verdict::Clear && new(got))
            {
                return Some(object);
            }
        }
        None
    }

    /// Makes one attempt to fetch a key as the tier directs.
    async fn fly(self: &Arc<Self>, key: u8, rng: &mut Rng) -> Option<Object> {
        let stale = self.stored(key).filter(|found| self.verdict(found) != Verdict::Gone);
        let mut ask = Ask {
            key: object_key(key),
            node: self.me(),
            stale: stale.map(|object| object.manifest()),
            suspect: None,
            failed: Vec::new(),
            since: 0,
        };
        for _ in 0..4 {
            let (asked_us, known) = (now_us(), self.fence_position());
            // A follower may learn of the lease before its holder does.
            self.soft(|soft| soft.expected.insert(key));
            let given = self.acquire(&ask, known).await;
            if let Some(Acquired::Fill(lease)) = &given {
                let held = (lease.id, lease.fence_position);
                self.soft(|soft| soft.held.insert(object_key(key), held));
            }
            self.soft(|soft| soft.expected.remove(&key));
            match given {
                Some(Acquired::Fill(Lease { id, fence_position, .. })) => {
                    return self.fill(key, Some((id, fence_position)), rng).await;
                }
                // The super-node may be isolated, so its answer counts only with a session lease.
                None => return self.fill(key, None, rng).await,
                Some(_) if !self.lease_holds() => return self.fill(key, None, rng).await,
                Some(Acquired::Pass) => return None,
                Some(Acquired::Follow { lease, filler }) => {
                    let Some(object) = self.pull(key, filler.id, Some(lease)).await else {
                        ask.suspect = Some((filler.id, lease));
                        continue;
                    };
                    match self.covering(&object) {
                        // A purge covers this fill, so another one is needed.
                        Some(purged) => ask.since = ask.since.max(purged),
                        None => return self.keep_copy(object, 0),
                    }
                }
                Some(Acquired::Have { head, holders, .. }) => {
                    let holders: Vec<_> = holders.into_iter().map(|holder| holder.id).collect();
                    let got = self.pull_any(&head, (key, &holders), (asked_us, known)).await;
                    if let Some(object) = got {
                        return self.keep_copy(object, known);
                    }
                    ask.failed.extend(holders);
                }
            }
        }
        None
    }

    /// Fetches an object for which the index vouches.
    async fn pull_any(
        &self,
        head: &v1::IndexHead,
        (key, holders): (u8, &[NodeId]),
        (asked_us, known): (u64, u64),
    ) -> Option<Object> {
        for holder in holders {
            let got = self.pull(key, *holder, None).await;
            let of_use = |object: &Object| {
                object.id().to_wire() == head.object_id
                    && self.is_current(object)
                    && self.admits(object, known)
            };
            if let Some(object) = got.filter(of_use) {
                return Some(Object { asked_us, ..object });
            }
        }
        None
    }

    /// The newest known fence that covers an object.
    fn covering(&self, object: &Object) -> Option<u64> {
        object.held_against(|of| self.soft(|soft| soft.fences.covering(of)))
    }

    fn admits(&self, object: &Object, vouched: u64) -> bool {
        object.held_against(|of| self.soft(|soft| soft.fences.admits(of, vouched)))
    }

    /// Whether an object may enter the store. A covered one may, and is removed later.
    fn may_come_in(&self, object: &Object, vouched: u64) -> bool {
        if self.verdict(object) != Verdict::Gone {
            return self.admits(object, vouched);
        }
        let upto = object.held_against(|of| self.soft(|soft| soft.fences.let_in(of)));
        self.disk(|disk| disk.hold_mark(upto));
        true
    }

    fn homes(&self, key: u8) -> Vec<u64> {
        let view = self.soft(|soft| soft.view.clone());
        let ranked = placement::rank(&object_key(key), view.voters().map(|member| member.id));
        ranked.into_iter().map(|id| id.0).collect()
    }

    /// Asks the key's home, then the next.
    async fn acquire(&self, ask: &Ask, known: u64) -> Option<Acquired> {
        let patience_ms = if self.lease_holds() { WRITE_DEADLINE_MS } else { ALONE_AFTER_MS };
        let until_ms = self.clock.mono_ms() + patience_ms;
        let key = number_of(&ask.key);
        loop {
            for home in self.homes(key) {
                let left_ms = until_ms.saturating_sub(self.clock.mono_ms());
                if left_ms == 0 {
                    return None;
                }
                let ask = ask.clone();
                let acquire =
                    move |node: Arc<super::node::SuperNode>| node.acquire(ask.clone(), known);
                let way = (self.id, home);
                let given = self.world.ask(way, left_ms.min(RPC_DEADLINE_MS), acquire).await;
                if let Some(reply) = given {
                    return read_answer(reply, (Giver::Tier, known)).ok();
                }
                self.world.fills.unanswered(key, home);
            }
            if self.clock.mono_ms() >= until_ms {
                return None;
            }
            self.clock.sleep(50).await;
        }
    }

    /// Fetches an object that another node holds or is fetching.
    async fn pull(&self, key: u8, from: NodeId, lease: Option<LeaseId>) -> Option<Object> {
        let give = move |cache: Arc<Self>| async move {
            let (time_ms, from_us) = (cache.unix_ms(), now_us());
            let object = cache.give(key, lease).await?;
            Some(DatedObject { object, time_ms, held_us: (from_us, now_us()) })
        };
        let asked_ms = self.unix_ms();
        let reply = self.world.ask_cache((self.id, from.0), FOLLOW_MS, give).await?;
        Some(self.convert_times(reply, asked_ms))
    }

    async fn give(self: Arc<Self>, key: u8, lease: Option<LeaseId>) -> Option<Object> {
        let Some(lease) = lease else { return self.stored(key) };
        while self.soft(|soft| soft.expected.contains(&key)) {
            sleep_ms(EXPECTED_LOOK_MS).await;
        }
        if !self.holds(&object_key(key), lease) {
            return None;
        }
        let (sender, receiver) = oneshot::channel();
        self.soft(|soft| soft.flights.get_mut(&key).map(|waiting| waiting.push(sender)))?;
        within_ms(FOLLOW_MS, receiver).await?.ok().flatten()
    }

    /// Stores an object for which the index vouched at position `vouched`.
    fn keep_copy(self: &Arc<Self>, object: Object, vouched: u64) -> Option<Object> {
        if !self.may_come_in(&object, vouched) {
            return None;
        }
        self.disk(|disk| disk.objects.insert(object.key, object.clone()));
        let (cache, copy) = (Arc::clone(self), object.clone());
        self.life().spawn(async move { cache.announce(&copy).await });
        Some(object)
    }

    async fn announce(&self, object: &Object) {
        let named = object.id().as_bytes()[..OBJECT_REF_BYTES].to_vec();
        let complete = named.into();
        let holders = v1::NodeHolders { node_id: self.id, complete, ..Default::default() };
        for home in self.homes(object.key) {
            let command = v1::command::Command::Holders(holders.clone());
            let submit = move |node: Arc<super::node::SuperNode>| {
                let command = command.clone();
                async move { node.submit(command).await }
            };
            if self.world.ask((self.id, home), WRITE_DEADLINE_MS, submit).await.is_some() {
                return;
            }
        }
    }

    async fn fill(
        self: &Arc<Self>,
        key: u8,
        lease: Option<(LeaseId, u64)>,
        rng: &mut Rng,
    ) -> Option<Object> {
        if let Some((id, position)) = lease {
            self.world.fills.began(&self.world, (key, self.id), id, position);
            let homes = self.homes(key);
            self.tell(homes.get(1).copied(), (key, id), SHADOW_DEADLINE_MS).await;
            self.life().spawn(Arc::clone(self).renew(key, id));
        }
        let ms = if rng.one_in(LONG_ONE_IN) { rng.between(LONG_MS) } else { rng.between(FILL_MS) };
        // The origin's response is newer than everything that was known here and to the lease's
        // home.
        let known = self.fence_position();
        let fence_position = lease.map_or(known, |(_, position)| position.max(known));
        let asked_us = now_us();
        self.clock.sleep(ms / 2).await;
        // The origin reads its own version when it hears the request.
        let version = self.world.version(key);
        let (freshness, created_us) = (self.date_response(), now_us());
        self.clock.sleep(ms - ms / 2).await;
        let failed = rng.one_in(20);
        let object = Object { key, version, fence_position, freshness, created_us, asked_us };
        if !failed && self.may_come_in(&object, 0) {
            self.disk(|disk| disk.objects.insert(key, object.clone()));
            match self.lease_holds() {
                true => self.publish(&object, lease.map(|(id, _)| id)).await,
                false => drop(self.life().spawn(Arc::clone(self).owe(object.clone()))),
            }
        }
        if let Some((id, _)) = lease {
            self.world.fills.over((key, self.id), id);
            self.end_lease(key, id).await;
        }
        (!failed).then_some(object)
    }

    /// Publishes an object once the tier answers again, if it is still stored.
    async fn owe(self: Arc<Self>, object: Object) {
        while !self.lease_holds() {
            self.clock.sleep(OWED_LOOK_MS).await;
        }
        if self.stored(object.key).is_some_and(|stored| stored == object) {
            self.publish(&object, None).await;
        }
    }

    async fn publish(&self, object: &Object, lease: Option<LeaseId>) {
        let head = v1::IndexHead {
            key: object_key(object.key).to_wire(),
            object_id: object.id().to_wire(),
            manifest_id: object.manifest().to_wire(),
            site: site(object.key).to_owned(),
            length: 10,
            chunk_count: 1,
            fresh_until_ms: object.freshness.fresh_until_ms(),
            fence_position: object.fence_position,
            publisher_node_id: self.id,
            labels: Some(v1::Labels { hashes: labels(object.key).to_vec(), every_tag: false }),
        };
        let lease = self.claim(object.key, lease.unwrap_or(LeaseId(0)));
        for _ in 0..PUBLISH_TRIES {
            for home in self.homes(object.key) {
                let head = head.clone();
                let publish =
                    move |node: Arc<super::node::SuperNode>| node.publish(lease, head.clone());
                let done = self.world.ask((self.id, home), WRITE_DEADLINE_MS, publish).await;
                if done == Some(false) {
                    self.disk(|disk| disk.objects.retain(|_, stored| stored != object));
                }
                if done.is_some() {
                    return;
                }
            }
        }
    }

    async fn end_lease(&self, key: u8, id: LeaseId) {
        if !self.holds(&object_key(key), id) {
            return;
        }
        self.soft(|soft| soft.held.remove(&object_key(key)));
        let lease = self.claim(key, id);
        for home in self.homes(key).into_iter().take(2) {
            let release = move |node: Arc<super::node::SuperNode>| async move {
                node.release(lease);
                Some(())
            };
            self.world.ask((self.id, home), RPC_DEADLINE_MS, release).await;
        }
    }

    async fn renew(self: Arc<Self>, key: u8, id: LeaseId) {
        while self.holds(&object_key(key), id) {
            self.clock.sleep(u64::from(TIMING.fill_lease_ms) / 5).await;
            let homes = self.homes(key);
            if self.holds(&object_key(key), id) {
                let both = [homes.first().copied(), homes.get(1).copied()];
                let told = both.map(|home| self.tell(home, (key, id), RPC_DEADLINE_MS));
                futures::future::join_all(told).await;
            }
        }
    }

    async fn tell(&self, home: Option<u64>, (key, id): (u8, LeaseId), ms: u64) {
        let Some(home) = home else { return };
        let lease = self.claim(key, id);
        let began = self.soft(|soft| soft.held.get(&lease.key).map(|held| held.1));
        let shadow = move |node: Arc<super::node::SuperNode>| async move {
            node.shadow(lease, began);
            Some(())
        };
        self.world.ask((self.id, home), ms, shadow).await;
    }

    fn claim(&self, key: u8, id: LeaseId) -> Claim {
        Claim { key: object_key(key), id, node: self.me() }
    }
}
