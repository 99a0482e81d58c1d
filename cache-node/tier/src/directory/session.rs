//! The session with the tier: this node sends heartbeats, and receives the view, fences, sites and
//! its lease. It has one session at a time, with any super-node. When the session breaks, it tries
//! the next one at once.
//!
//! Invariant: the lease begins when the heartbeat was *sent*. So this node never trusts it longer
//! than the super-node does.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use bytes::Bytes;
use prost::Message;
use shoal_base::backoff::Backoff;
use shoal_base::clock;
use shoal_base::membership::tier::TierId;
use shoal_base::membership::{ClusterView, Role};
use shoal_base::rpc::{MESSAGE_BYTES_MAX, with_deadline};
use shoal_proto::limits::{FENCE_PAGES_MAX, HEARTBEAT_MS, RPC_DEADLINE_MS, WELCOME_DEADLINE_MS};
use shoal_proto::wire::v1;
use shoal_proto::wire::v1::index_client::IndexClient;
use shoal_proto::wire::v1::session_down::Event as Down;
use shoal_proto::wire::v1::session_up::Event as Up;
use shoal_proto::{ErrorKind, RpcError};
use tokio::sync::mpsc;
use tonic::Streaming;

use super::Directory;
use crate::home::KnownVoters;
use crate::ms;
use crate::reminder::Reminder;

/// Most messages that wait to be sent.
const UP_QUEUE_MAX: usize = 16;
/// How long a heartbeat may be unanswered before another super-node is tried, in milliseconds.
const UNANSWERED_MS_MAX: u64 = 4 * HEARTBEAT_MS as u64;
/// Pause after every known super-node has failed, in milliseconds. It doubles up to
/// [`ROUND_PAUSE_MS_MAX`] while they keep failing.
const ROUND_PAUSE_MS: u64 = 200;
/// The longest such pause.
const ROUND_PAUSE_MS_MAX: u64 = 1_600;
/// A node that was disconnected for longer than this announces everything that it holds. The index
/// drops its holdings after ten minutes, and the request to announce them may have been lost with
/// an earlier welcome.
const FORGOTTEN_AFTER: Duration = Duration::from_secs(300);
/// The pause if a super-node has refused this node, which rarely changes soon.
const REFUSED_PAUSE_MS: u64 = 1_000;

impl Directory {
    /// Keeps a session until the task ends.
    pub(super) async fn keep_session(self: Arc<Self>) {
        let mut backoff = Backoff::from_millis(ROUND_PAUSE_MS, ROUND_PAUSE_MS_MAX);
        let mut reminder = Reminder::default();
        loop {
            let mut is_refused = false;
            let mut causes = Vec::new();
            let last_session_id = self.last_session_id.load(Ordering::Relaxed);
            for (address, name) in self.super_nodes() {
                // The previous session may have lasted for days.
                if self.is_known_down(&address) {
                    continue;
                }
                let ended = self.run_session(&address, &name, &mut backoff).await;
                self.contact.record_overdue();
                match ended {
                    Err(error) if error.kind == ErrorKind::Denied => {
                        is_refused = true;
                        self.log_refusal(&address, &error);
                    }
                    Err(error) => {
                        tracing::debug!(address, %error, "no session with this super-node");
                        causes.push(format!("{address}: {}", error.message));
                    }
                    Ok(()) => {}
                }
            }
            self.witness.has_tried_tier.send_replace(true);
            if is_refused || last_session_id != self.last_session_id.load(Ordering::Relaxed) {
                reminder.reset();
            } else if reminder.note_failure(clock::monotonic()) {
                tracing::warn!(
                    causes = causes.join("; "),
                    "no super-node is reachable; check that they run, cluster.super_nodes, and \
                     firewalls"
                );
            }
            let pause = backoff.next_pause();
            tokio::time::sleep(if is_refused { ms(REFUSED_PAUSE_MS) } else { pause }).await;
        }
    }

    /// Logs a refusal, once per reason.
    fn log_refusal(&self, address: &str, error: &RpcError) {
        let why = &error.message;
        let is_new = self.refusal_reason.send_if_modified(|now| {
            let is_new = now != why;
            now.clone_from(why);
            is_new
        });
        if is_new {
            let secret_file = &self.config.secret.file;
            tracing::error!(address, error = why, secret_file, "a super-node refuses this node");
        }
    }

    /// Returns addresses and names of the super-nodes to try, in order: live ones of the view, then
    /// the configured addresses, in this node's own order.
    fn super_nodes(&self) -> Vec<(String, String)> {
        let view = self.view();
        let known = view.members.iter().filter(|m| m.role == Role::Super && m.up);
        let mut all: Vec<_> = known.map(|m| (m.cluster_address.clone(), m.name.clone())).collect();
        let live = all.len();
        for seed in &self.config.seeds {
            if !all.iter().any(|(address, _)| address == seed) {
                all.push((seed.clone(), String::new()));
            }
        }
        spread_order(&mut all[..live], self.config.me.node_id);
        spread_order(&mut all[live..], self.config.me.node_id);
        all
    }

    /// Whether the voter at `address` is down. Without a session lease, the view may be outdated.
    fn is_known_down(&self, address: &str) -> bool {
        self.has_session_lease()
            && self.voters.borrow().skipped().iter().any(|it| it.cluster_address == address)
    }

    /// This node with its current role.
    pub(super) fn describe_self(&self) -> v1::NodeInfo {
        v1::NodeInfo {
            role: v1::Role::from(*self.config.role.borrow()).into(),
            draining: *self.draining.borrow(),
            ..self.config.me.clone()
        }
    }

    fn build_hello(&self) -> v1::Hello {
        v1::Hello {
            cluster_id: self.config.cluster.to_string(),
            node: Some(self.describe_self()),
            fence_position: self.fence_position(),
            sites_revision: self.sites_revision.load(Ordering::Relaxed),
            tier: self.config.followed.get().map(Into::into),
            secret_fingerprint: self.config.secret.fingerprint.clone(),
            members_position: Some(self.changes_known.lock().position()),
            instance: self.config.instance,
            mark: self.find_mark(),
            last_session_id: self.last_session_id.load(Ordering::Relaxed),
            unnamed_since_us: self.config.followed.sites_stored_at_us(),
            reads_fence_pages: true,
        }
    }

    /// Runs one session until it ends. Resets `backoff` once the session is established.
    async fn run_session(
        &self,
        address: &str,
        name: &str,
        backoff: &mut Backoff,
    ) -> Result<(), RpcError> {
        let channel = self.control_channels.channel_to(address, name)?;
        let (up, queue) = mpsc::channel(UP_QUEUE_MAX);
        let mut role = self.config.role.clone();
        role.mark_unchanged();
        let needs_whole_view = self.is_view_edited() || self.changes_known.lock().position() == 0;
        if needs_whole_view {
            self.changes_known.lock().reset();
        }
        let hello = self.build_hello();
        let sites_revision = hello.sites_revision;
        let sent_at = clock::monotonic();
        send(&up, Up::Hello(hello)).await?;
        let outgoing = tokio_stream::wrappers::ReceiverStream::new(queue);
        let mut client = IndexClient::new(channel).max_decoding_message_size(MESSAGE_BYTES_MAX);
        let deadline = ms(RPC_DEADLINE_MS);
        let mut down = with_deadline(deadline, client.session(outgoing)).await?;
        let timed_out = |_| RpcError::retry("no welcome in time");
        let deadline = ms(WELCOME_DEADLINE_MS);
        let welcome = receive_welcome(&mut down).await?;
        if let Some(tier) = welcome.tier {
            self.follow(tier.into()).await?;
        }
        self.refusal_reason.send_if_modified(|why| !std::mem::take(why).is_empty());
        if needs_whole_view {
            self.forget_returned();
        }
        match welcome.view {
            Some(view) => self.apply_full_view(view)?,
            None => {
                let changes = self.catch_up(&mut down, welcome.members_position);
                tokio::time::timeout(deadline, changes).await.map_err(timed_out)??;
            }
        }
        let mut fences = welcome.fences.unwrap_or_default();
        // A welcome without a list means that this tier has no witnesses.
        fences.witnesses.get_or_insert_default();
        self.receive_fences(&fences);
        let lease = ms(welcome.lease_ms.into());
        let is_forgotten = clock::since(self.lease_end()) >= FORGOTTEN_AFTER;
        self.extend_lease(sent_at + lease);
        self.metrics.sessions.inc();
        self.last_session_id.store(welcome.session_id, Ordering::Relaxed);
        self.witness.has_tried_tier.send_replace(true);
        backoff.reset();
        // If this node has other sites, it is ready once it has received the new ones.
        if welcome.sites_revision == sites_revision {
            self.is_accepted.send_replace(true);
        }
        if welcome.announce_all || is_forgotten {
            self.inventories.send_modify(|count| *count += 1);
        }
        tracing::info!(address, "session begun with the super-node at {address:?}");
        tokio::select! {
            ended = self.exchange_messages(&up, &mut down, lease, welcome.heartbeat_ms) => ended,
            Ok(()) = role.changed() => Err(RpcError::retry("this node's role has changed")),
        }
    }

    async fn exchange_messages(
        &self,
        up: &mpsc::Sender<v1::SessionUp>,
        down: &mut Streaming<v1::SessionDown>,
        lease: Duration,
        heartbeat_ms: u32,
    ) -> Result<(), RpcError> {
        // A node with the role `auto` sends heartbeats at the highest rate, because the tier needs
        // its current capability.
        let every = if self.config.me.auto { 1 } else { (heartbeat_ms / HEARTBEAT_MS).max(1) };
        let mut ticks = 0_u32;
        let mut beat = tokio::time::interval(ms(HEARTBEAT_MS.into()));
        let mut unanswered: VecDeque<(u64, Instant)> = VecDeque::new();
        let mut sequence = 0u64;
        let mut confirmations = self.witness.confirmed.subscribe();
        confirmations.mark_changed();
        loop {
            tokio::select! {
                _ = beat.tick() => {
                    let oldest = unanswered.front().map(|(_, sent_at)| clock::since(*sent_at));
                    if oldest.is_some() {
                        self.contact.record_overdue();
                    }
                    if oldest.is_some_and(|age| age >= ms(UNANSWERED_MS_MAX)) {
                        return Err(RpcError::retry("heartbeats are not answered"));
                    }
                    if self.is_view_edited() {
                        return Err(RpcError::retry("this node needs the tier's whole view"));
                    }
                    ticks = ticks.wrapping_add(1);
                    if !ticks.wrapping_sub(1).is_multiple_of(every) {
                        continue;
                    }
                    sequence += 1;
                    unanswered.push_back((sequence, clock::monotonic()));
                    let draining = *self.draining.borrow();
                    let stats = Some(v1::NodeStats { draining, ..(self.local.stats)() });
                    send(up, Up::Heartbeat(v1::Heartbeat { sequence, stats })).await?;
                }
                Ok(()) = confirmations.changed() => {
                    let confirmed = *confirmations.borrow_and_update();
                    send(up, Up::FenceAck(v1::FenceAck { position: 0, confirmed })).await?;
                }
                event = next_event(down) => match event? {
                    Down::HeartbeatAck(ack) => {
                        self.record_mark(ack.mark);
                        self.pins.set_index_fingerprint(ack.pins_fingerprint);
                        let answered = |beat: &mut (u64, Instant)| beat.0 <= ack.sequence;
                        while let Some((_, sent_at)) = unanswered.pop_front_if(answered) {
                            self.extend_lease(sent_at + lease);
                            self.compare_clocks(sent_at, ack.time_ms);
                        }
                    }
                    Down::View(view) => self.apply_full_view(view)?,
                    Down::ViewChange(piece) => drop(self.apply_view_change(piece)?),
                    Down::Fences(batch) => {
                        let position = self.receive_fences(&batch);
                        send(up, Up::FenceAck(v1::FenceAck { position, confirmed: None })).await?;
                    }
                    Down::Sites(table) => {
                        let revision = table.revision;
                        if (self.local.sites.apply)(table) {
                            self.sites_revision.store(revision, Ordering::Relaxed);
                            send(up, Up::SitesAck(v1::SitesAck { revision })).await?;
                        }
                        self.is_accepted.send_replace(true);
                    }
                    Down::Welcome(_) => return Err(RpcError::bug("a second welcome")),
                }
            }
        }
    }

    /// Exports the skew between this node's clock and the time in a reply. `theirs_ms` is 0 if the
    /// reply has no time.
    fn compare_clocks(&self, sent_at: Instant, theirs_ms: u64) {
        let skew_ms = if theirs_ms > 0 { clock::measure_skew_ms(sent_at, theirs_ms) } else { 0 };
        self.metrics.clock_skew_seconds.set(skew_ms as f64 / 1e3);
    }

    fn extend_lease(&self, until: Instant) {
        self.contact.record_answer();
        self.lease_until.write(|lease| *lease = until.max(*lease));
    }

    /// Accepts the tier of the super-node that answered: from now on, positions belong to this
    /// tier's log.
    async fn follow(&self, tier: TierId) -> Result<(), RpcError> {
        let known = self.config.followed.get();
        // If the data names no tier, only the super-node can check it, and it has already done so.
        if self.config.followed.sites_stored_at_us() == 0 {
            if known == Some(tier) {
                return Ok(());
            }
            tier.admits(known.as_ref(), self.fence_position()).map_err(RpcError::denied)?;
        }
        self.config.followed.set(tier).await?;
        if tier.replaces_lost && known.is_some_and(|known| !known.is_same(&tier)) {
            tracing::warn!(%tier, "this node follows the tier that replaces the lost one");
            self.fences_mut(|fences| fences.begin_tier(tier.first_position()));
        }
        // Positions of changes belong to the tier's log.
        self.changes_known.lock().reset();
        Ok(())
    }

    /// Receives changes of the view up to `position`, at least one.
    async fn catch_up(
        &self,
        down: &mut Streaming<v1::SessionDown>,
        position: u64,
    ) -> Result<(), RpcError> {
        loop {
            let Down::ViewChange(piece) = next_event(down).await? else {
                return Err(RpcError::bug("a session began without a view"));
            };
            if self.apply_view_change(piece)? && self.changes_known.lock().position() >= position {
                return Ok(());
            }
        }
    }

    /// Applies a change of the view; returns false while pieces of it are missing.
    fn apply_view_change(&self, piece: Bytes) -> Result<bool, RpcError> {
        let piece = v1::ViewChange::decode(piece).map_err(RpcError::bug)?;
        let view = self.changes_known.lock().add_piece(&self.view(), piece)?;
        let is_complete = view.is_some();
        view.into_iter().for_each(|view| self.publish_view(view));
        Ok(is_complete)
    }

    /// Applies a complete view, as sent by super-nodes of earlier versions.
    fn apply_full_view(&self, wire: v1::View) -> Result<(), RpcError> {
        let view = ClusterView::try_from(wire)?;
        if view.epoch >= self.view.borrow().epoch {
            self.changes_known.lock().reset();
            self.publish_view(view);
        }
        Ok(())
    }

    pub(super) fn publish_view(&self, view: ClusterView) {
        let voters = KnownVoters::new(view.voters().cloned());
        self.voters.send_if_modified(|known| std::mem::replace(known, voters) != *known);
        self.view.send_if_modified(|current| {
            let differs = *current != view;
            *current = view;
            differs
        });
    }
}

/// PURE. Orders super-nodes by a node's id. First choices are spread over the tier, and so are the
/// second choices of the nodes that lose the same super-node.
fn spread_order<T>(all: &mut [T], node_id: u64) {
    let count = all.len() as u64;
    if count > 1 {
        all.rotate_left((node_id % count) as usize);
        all[1..].rotate_left((node_id / count % (count - 1)) as usize);
    }
}

async fn send(up: &mpsc::Sender<v1::SessionUp>, event: Up) -> Result<(), RpcError> {
    let sent = up.send(v1::SessionUp { event: Some(event) }).await;
    sent.map_err(|_| RpcError::retry("the session's stream has ended"))
}

/// Receives the welcome, and adds the pages of fences that precede it.
async fn receive_welcome(down: &mut Streaming<v1::SessionDown>) -> Result<v1::Welcome, RpcError> {
    let mut missed = Vec::new();
    for _ in 0..=FENCE_PAGES_MAX {
        let event = tokio::time::timeout(ms(WELCOME_DEADLINE_MS), next_event(down)).await;
        match event.map_err(|_| RpcError::retry("no welcome in time"))?? {
            Down::Fences(page) => missed.extend(page.fences),
            Down::Welcome(mut welcome) => {
                let batch = welcome.fences.get_or_insert_default();
                missed.append(&mut batch.fences);
                batch.fences = missed;
                return Ok(welcome);
            }
            _ => break,
        }
    }
    Err(RpcError::bug("a session began without a welcome"))
}

async fn next_event(down: &mut Streaming<v1::SessionDown>) -> Result<Down, RpcError> {
    match down.message().await? {
        Some(message) => {
            message.event.ok_or_else(|| RpcError::bug("an empty message on the session"))
        }
        None => Err(RpcError::retry("the super-node ended the session")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_nodes_of_one_super_node_move_to_all_others() {
        let orders = [0, 3, 1, 4].map(|node_id| {
            let mut all = ['a', 'b', 'c'];
            spread_order(&mut all, node_id);
            String::from_iter(all)
        });
        assert_eq!(orders, ["abc", "acb", "bca", "bac"]);
    }
}
