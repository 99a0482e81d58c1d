//! PURE. Fetches one object from a swarm: holders with all chunks, a filling node that receives
//! them in order, and mates that fetch the object at the same time and have chunks of it.
//!
//! `on(now, event) -> actions`: no clock, no socket, no task.
//!
//! | file | purpose |
//! |---|---|
//! | `mod` | processes events |
//! | `choose` | selects the next chunks to request, and the peer |
//! | `peers` | the state of a peer: chunks, rate, pauses |
//! | `chunks` | sets of chunks |
//!
//! Each chunk enters a circle (this node and the mates in its zone) only once. Chunks are assigned
//! to the members of the circle in rounds. A member fetches its chunks from outside, and the others
//! fetch them from each other, rarest first and a few at a time. If a member does not deliver,
//! others replace it one after the other. So the filling node sends each chunk once per zone,
//! however many nodes follow it.
//!
//! Invariants: a chunk is requested from one peer at a time, or from two if the first is slow. The
//! data in flight is bounded. A peer that sent a wrong chunk is never used again. The session ends
//! when every chunk is here, or with [`SwarmAction::Stuck`] after [`STUCK_AFTER_MS`] without
//! progress.

mod choose;
mod chunks;
mod peers;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use shoal_proto::NodeId;
use shoal_proto::limits::CHUNKS_MAX;

use self::chunks::Chunks;
use self::peers::PeerState;

pub(crate) use self::choose::choose_mates;

/// Time without a chunk after which the session ends, and its caller uses the origin, in
/// milliseconds.
pub(crate) const STUCK_AFTER_MS: u64 = 10_000;
/// Interval at which a session needs ticks, in milliseconds.
pub(crate) const TICK_MS: u64 = 50;
/// A request is slow if it takes longer than all of these: `SLOW_MS_MIN`, the time of `SLOW_CHUNKS`
/// average chunks, and `SLOW_TIMES` times the duration that its peer's rate suggests.
const SLOW_MS_MIN: u64 = 750;
const SLOW_CHUNKS: u64 = 60;
const SLOW_TIMES: u64 = 3;
/// Time between two chunks: the initial estimate, and the cap on a single sample after a pause.
const GAP_FIRST_US: u64 = 50_000;
const GAP_MS_MAX: u64 = 500;
/// Number of consecutive failures after which a peer is no longer used.
const STRIKES_MAX: u32 = 3;

/// The initial facts about a peer.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct PeerInfo {
    /// The peer's id.
    pub(crate) id: NodeId,
    /// The number of its zone; equal for all peers if zones are not configured.
    pub(crate) zone: u32,
    /// Whether the peer fetches the object as well; otherwise it has all chunks, or receives them
    /// from the origin.
    pub(crate) mate: bool,
}

/// A node's position among the nodes of its zone that fetch the object.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ZonePosition {
    /// Counted from 0, in the order of their ids.
    pub(crate) number: u32,
    /// The number of these nodes, including this one.
    pub(crate) total: u32,
}

/// The result of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RequestOutcome {
    /// Completed. The peer does not have chunks that it left out.
    Served,
    /// Refused, because the peer has no free slot.
    Busy,
    /// Failed, or the peer was lost.
    Failed,
}

/// An event for the session.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum SwarmEvent {
    /// A peer is available.
    Met(PeerInfo),
    /// A node fetches the object as well. It takes part in the assignment of chunks even if it is
    /// not available as a peer.
    Pulls { id: NodeId, zone: u32 },
    /// A node was lost, or no longer fetches the object.
    Lost(NodeId),
    /// A node is no longer a peer, but still fetches the object.
    Parted(NodeId),
    /// A peer has received `count` chunks from `first` on.
    Has { peer: NodeId, first: u32, count: u32 },
    /// The hashes of the first `count` chunks are known, so they can be verified. `all`: this is the
    /// total number of chunks.
    Known { count: u32, all: bool },
    /// A requested chunk has arrived and matches its hash.
    Good { request: u64, chunk: u32 },
    /// A chunk of this request has arrived and does not match its hash.
    Bad { request: u64 },
    /// A request has ended, after all its chunks.
    Ended { request: u64, ending: RequestOutcome },
    /// A client waits for this chunk, and will read the following ones.
    Reads { chunk: u32 },
    /// Time has passed.
    Tick,
}

/// An action for the caller.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum SwarmAction {
    /// Request chunks from a peer, in this order. `again`: how many of them were also requested from
    /// a slow peer.
    Request { request: u64, peer: NodeId, chunks: Vec<u32>, again: u64 },
    /// Cancel a request, because its chunks are here or its peer is not trustworthy.
    Cancel { request: u64 },
    /// All chunks are here.
    Done,
    /// No chunk has arrived for too long, or no peer is left.
    Stuck,
}

#[derive(Clone, Debug)]
struct ChunkRequest {
    peer: NodeId,
    left: Vec<u32>,
    since_ms: u64,
    slow: bool,
    /// Whether its first chunk has arrived.
    answered: bool,
}

/// How far a chunk has spread, and this node's turn to fetch it.
#[derive(Clone, Copy, Debug, Default)]
struct ChunkSpread {
    /// The number of peers with the chunk.
    copies: u16,
    /// The number of mates in this zone with the chunk.
    inside: u16,
    /// This node's rank for the chunk among the members of its zone.
    rank: u32,
}

/// The state of a session.
#[derive(Debug, Default)]
pub(crate) struct Swarm {
    me: NodeId,
    zone: u32,
    /// Varies the assignment of chunks between objects.
    salt: u64,
    chunk_bytes: u32,
    here: Chunks,
    /// Requested chunks that have not arrived.
    asked: Chunks,
    /// Requested chunks that are slow.
    slow: BTreeSet<u32>,
    /// The number of requested chunks that have not arrived, counted once per request.
    in_flight: u32,
    /// Whether the node has memory for only one chunk in flight.
    pub(crate) is_narrow: bool,
    /// Chunks whose hashes are known.
    known: Chunks,
    /// One entry per known chunk.
    spread: Vec<ChunkSpread>,
    all_known: bool,
    first_missing: u32,
    reader: u32,
    peers: BTreeMap<NodeId, PeerState>,
    /// Nodes that fetch the object, with their zones, whether or not they are available as peers.
    members: BTreeMap<NodeId, u32>,
    /// The number of these nodes per zone.
    zones: BTreeMap<u32, u32>,
    /// This node's position in its zone, if `members` is only a subset.
    place: Option<ZonePosition>,
    /// The number of chunks whose ranks are up to date.
    ranked: u32,
    /// Chunks that this node may request from mates, by its rank.
    eligible: Chunks,
    /// The time since which no chunk is in flight although some are missing.
    idle_since_ms: Option<u64>,
    requests: BTreeMap<u64, ChunkRequest>,
    next_request: u64,
    progress_ms: u64,
    /// When the last chunk arrived.
    arrived_ms: u64,
    /// Average time between two chunks from any peer, in microseconds; 0 if unknown.
    gap_us: u64,
    stuck_after_ms: u64,
    ended: bool,
}

impl Swarm {
    /// Starts a session of the node `me` in `zone`. `salt` must be the same on all nodes that fetch
    /// the object.
    pub(crate) fn new(now_ms: u64, me: NodeId, zone: u32, salt: u64, chunk_bytes: u32) -> Self {
        Self {
            me,
            zone,
            salt,
            chunk_bytes,
            progress_ms: now_ms,
            arrived_ms: now_ms,
            stuck_after_ms: STUCK_AFTER_MS,
            ..Self::default()
        }
    }

    /// Replaces [`STUCK_AFTER_MS`].
    pub(crate) fn give_up_after(&mut self, milliseconds: u64) {
        self.stuck_after_ms = milliseconds;
    }

    /// Sets this node's position if there are more members than [`SwarmEvent::Pulls`] reports.
    pub(crate) fn set_position(&mut self, place: Option<ZonePosition>) {
        if std::mem::replace(&mut self.place, place) != place {
            self.ranked = 0;
        }
    }

    /// Records a chunk that is already here.
    pub(crate) fn mark_present(&mut self, chunk: u32) {
        self.here.insert(chunk);
        while self.here.contains(self.first_missing) {
            self.first_missing += 1;
        }
    }

    /// The peer of a running request.
    pub(crate) fn peer_of(&self, request: u64) -> Option<NodeId> {
        self.requests.get(&request).map(|request| request.peer)
    }

    /// Processes an event and returns the resulting actions.
    pub(crate) fn on(&mut self, now_ms: u64, event: SwarmEvent) -> Vec<SwarmAction> {
        if self.ended {
            return Vec::new();
        }
        let mut actions = Vec::new();
        match event {
            SwarmEvent::Met(facts) => self.add_peer(facts),
            SwarmEvent::Pulls { id, zone } => self.add_member(id, zone),
            SwarmEvent::Lost(peer) => {
                self.remove_member(peer);
                self.drop_peer(peer, &mut actions);
            }
            SwarmEvent::Parted(peer) => self.drop_peer(peer, &mut actions),
            SwarmEvent::Has { peer, first, count } => self.peer_has(peer, first, count),
            SwarmEvent::Known { count, all } => self.on_hashes_known(now_ms, count, all),
            SwarmEvent::Good { request, chunk } => {
                self.on_chunk(now_ms, request, chunk, &mut actions)
            }
            SwarmEvent::Bad { request } => {
                if let Some(peer) = self.peer_of(request) {
                    self.drop_peer(peer, &mut actions);
                }
            }
            SwarmEvent::Ended { request, ending } => {
                self.on_end(now_ms, request, ending, &mut actions)
            }
            SwarmEvent::Reads { chunk } => self.reader = self.reader.max(chunk),
            SwarmEvent::Tick => self.mark_slow(now_ms),
        }
        self.next_actions(now_ms, &mut actions);
        actions
    }

    fn add_peer(&mut self, facts: PeerInfo) {
        if facts.id != self.me {
            if facts.mate {
                self.add_member(facts.id, facts.zone);
            }
            self.peers.entry(facts.id).or_insert_with(|| PeerState::new(facts));
        }
    }

    fn add_member(&mut self, id: NodeId, zone: u32) {
        if id != self.me && self.members.insert(id, zone).is_none() {
            *self.zones.entry(zone).or_default() += 1;
            self.ranked = 0;
        }
    }

    fn remove_member(&mut self, id: NodeId) {
        let Some(zone) = self.members.remove(&id) else { return };
        if let Some(count) = self.zones.get_mut(&zone) {
            *count -= 1;
        }
        self.ranked = 0;
    }

    /// Records chunks that a peer has received. [`SwarmEvent::Has`] also requests some of them.
    pub(crate) fn peer_has(&mut self, peer: NodeId, first: u32, count: u32) {
        let Some(peer) = self.peers.get_mut(&peer) else { return };
        let inside = peer.is_inside(self.zone);
        // The numbers come from the peer, which may lie.
        let chunks = first..first.saturating_add(count).min(CHUNKS_MAX);
        for chunk in chunks.clone() {
            if peer.has.insert(chunk)
                && let Some(spread) = self.spread.get_mut(chunk as usize)
            {
                spread.copies += 1;
                spread.inside += u16::from(inside);
            }
        }
        chunks.for_each(|chunk| self.update_eligibility(chunk));
    }

    fn on_hashes_known(&mut self, now_ms: u64, count: u32, all: bool) {
        for chunk in self.spread.len() as u32..count {
            let mut spread = ChunkSpread::default();
            for peer in self.peers.values().filter(|peer| peer.has.contains(chunk)) {
                spread.copies += 1;
                spread.inside += u16::from(peer.is_inside(self.zone));
            }
            self.known.insert(chunk);
            self.spread.push(spread);
        }
        // Chunks with unknown hashes could not be requested before.
        self.progress_ms = now_ms;
        self.all_known |= all;
    }

    fn on_chunk(&mut self, now_ms: u64, request: u64, chunk: u32, actions: &mut Vec<SwarmAction>) {
        self.record_arrival(now_ms);
        let asked = self.requests.get_mut(&request);
        if let Some((asked, peer)) =
            asked.and_then(|asked| self.peers.get_mut(&asked.peer).map(|peer| (asked, peer)))
        {
            peer.record_delivery(now_ms);
            if !std::mem::replace(&mut asked.answered, true) {
                peer.record_latency(now_ms.saturating_sub(asked.since_ms));
            }
        }
        self.mark_present(chunk);
        self.asked.remove(chunk);
        self.slow.remove(&chunk);
        // Other requests for this chunk need not deliver it any more.
        let mut obsolete = Vec::new();
        for (number, other) in &mut self.requests {
            let before = other.left.len();
            other.left.retain(|left| *left != chunk);
            if other.left.len() < before
                && let Some(peer) = self.peers.get_mut(&other.peer)
            {
                peer.in_flight -= 1;
                self.in_flight -= 1;
            }
            if other.left.is_empty() && *number != request {
                obsolete.push(*number);
            }
        }
        for number in obsolete {
            self.requests.remove(&number);
            actions.push(SwarmAction::Cancel { request: number });
        }
    }

    /// Updates the average rate of arrivals, which limits the number of chunks in flight.
    fn record_arrival(&mut self, now_ms: u64) {
        let gap_us = now_ms.saturating_sub(self.arrived_ms).min(GAP_MS_MAX) * 1_000;
        let first = self.gap_us == 0;
        self.gap_us = if first { GAP_FIRST_US } else { (self.gap_us * 15 + gap_us) / 16 }.max(1);
        self.progress_ms = now_ms;
        self.arrived_ms = now_ms;
    }

    fn on_end(
        &mut self,
        now_ms: u64,
        number: u64,
        ending: RequestOutcome,
        actions: &mut Vec<SwarmAction>,
    ) {
        let Some(request) = self.requests.remove(&number) else { return };
        self.release_chunks(&request);
        let Some(peer) = self.peers.get_mut(&request.peer) else { return };
        match ending {
            RequestOutcome::Served => {
                peer.strikes = 0;
                let inside = peer.is_inside(self.zone);
                for chunk in &request.left {
                    if peer.has.remove(*chunk)
                        && let Some(spread) = self.spread.get_mut(*chunk as usize)
                    {
                        spread.copies -= 1;
                        spread.inside -= u16::from(inside);
                    }
                }
                request.left.iter().for_each(|chunk| self.update_eligibility(*chunk));
            }
            RequestOutcome::Busy => peer.back_off(now_ms),
            RequestOutcome::Failed => {
                peer.strikes += 1;
                peer.back_off(now_ms);
                if peer.strikes >= STRIKES_MAX {
                    self.drop_peer(request.peer, actions);
                }
            }
        }
    }

    /// Allows requesting the missing chunks of an ended request elsewhere.
    fn release_chunks(&mut self, request: &ChunkRequest) {
        for chunk in &request.left {
            // The chunk may have been requested twice.
            if !self.requests.values().any(|other| other.left.contains(chunk)) {
                self.asked.remove(*chunk);
                self.slow.remove(chunk);
            }
        }
        if let Some(peer) = self.peers.get_mut(&request.peer) {
            peer.in_flight -= request.left.len() as u32;
            self.in_flight -= request.left.len() as u32;
        }
    }

    fn drop_peer(&mut self, id: NodeId, actions: &mut Vec<SwarmAction>) {
        let numbers = self.requests.iter().filter(|(_, request)| request.peer == id);
        let numbers: Vec<u64> = numbers.map(|(number, _)| *number).collect();
        for number in numbers {
            if let Some(request) = self.requests.remove(&number) {
                self.release_chunks(&request);
            }
            actions.push(SwarmAction::Cancel { request: number });
        }
        let Some(peer) = self.peers.remove(&id) else { return };
        let inside = peer.is_inside(self.zone);
        for (chunk, spread) in self.spread.iter_mut().enumerate() {
            if peer.has.contains(chunk as u32) {
                spread.copies -= 1;
                spread.inside -= u16::from(inside);
            }
        }
        self.ranked = 0;
    }

    /// Marks requests that take too long, so that their chunks may be requested from a second peer.
    fn mark_slow(&mut self, now_ms: u64) {
        let slow_ms = SLOW_MS_MIN.max(self.chunks_ms(SLOW_CHUNKS));
        for request in self.requests.values_mut().filter(|request| !request.slow) {
            let Some(peer) = self.peers.get_mut(&request.peer) else { continue };
            let expected_ms = peer.expected_ms();
            let since_ms = request.since_ms.max(peer.delivered_ms);
            if now_ms >= since_ms + slow_ms.max(expected_ms.saturating_mul(SLOW_TIMES)) {
                request.slow = true;
                peer.was_slow = true;
                self.slow.extend(&request.left);
            }
        }
    }

    /// Ends the session, or adds requests for missing chunks.
    fn next_actions(&mut self, now_ms: u64, actions: &mut Vec<SwarmAction>) {
        let known = self.spread.len() as u32;
        if self.all_known && self.first_missing >= known {
            self.ended = true;
            let numbers: BTreeSet<u64> = self.requests.keys().copied().collect();
            actions.extend(numbers.into_iter().map(|request| SwarmAction::Cancel { request }));
            actions.push(SwarmAction::Done);
            return;
        }
        let alone = self.peers.is_empty() && self.first_missing < known;
        if alone || now_ms >= self.progress_ms + self.stuck_after_ms {
            self.ended = true;
            actions.push(SwarmAction::Stuck);
            return;
        }
        self.rank_chunks();
        while let Some((peer, chunks)) = self.next_request(now_ms) {
            let number = self.next_request;
            self.next_request += 1;
            let mut again = 0;
            for chunk in &chunks {
                again += u64::from(!self.asked.insert(*chunk));
            }
            if let Some(peer) = self.peers.get_mut(&peer) {
                peer.in_flight += chunks.len() as u32;
                self.in_flight += chunks.len() as u32;
            }
            let left = chunks.clone();
            let request =
                ChunkRequest { peer, left, since_ms: now_ms, slow: false, answered: false };
            self.requests.insert(number, request);
            actions.push(SwarmAction::Request { request: number, peer, chunks, again });
        }
        let idle = self.first_missing < known && self.in_flight == 0;
        self.idle_since_ms = idle.then(|| self.idle_since_ms.unwrap_or(now_ms));
    }
}
