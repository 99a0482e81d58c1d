//! A simulated member that keeps a session with one super-node and acknowledges fences. When the
//! session breaks, it tries the next super-node.
//!
//! It caches nothing, so it acknowledges a fence immediately. Only the tier's part of a purge is
//! measured.

use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use anyhow::{Result, anyhow};
use shoal_load::{clock::retry, tasks::TaskGroup};
use shoal_node::rpc::Channel;
use shoal_proto::wire::v1::{
    self, index_client::IndexClient, session_down::Event as Down, session_up::Event as Up,
};
use tokio::sync::{mpsc, watch};
use tokio_stream::wrappers::ReceiverStream;
use tonic::Status;

use super::LocalTier;
use super::wire::{self, BenchObject};

/// Capacity of a session's outgoing queue.
const UP_QUEUE_MAX: usize = 16;
/// Pause before trying the next super-node.
const RETRY_PAUSE: Duration = Duration::from_millis(100);
/// How long all sessions may take to open.
const OPEN_DEADLINE: Duration = Duration::from_secs(60);
/// Poll interval for the number of open sessions.
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// Heartbeat interval.
const HEARTBEAT: Duration = Duration::from_millis(shoal_proto::limits::HEARTBEAT_MS as u64);
/// A placeholder address that is never contacted, because these members hold nothing to fetch.
const UNUSED_ADDRESS: &str = "127.0.0.1:9";

/// One simulated member.
#[derive(Debug)]
pub struct BenchMember {
    /// The member's node ID.
    pub id: u64,
    /// Connections to all super-nodes, in their order.
    channels: Vec<Channel>,
    name: String,
    cluster_id: String,
    /// The super-node that the member has, or is opening, a session with.
    at: AtomicUsize,
    /// Why the last session ended; `None` while a session is open.
    broken: watch::Sender<Option<String>>,
}

impl BenchMember {
    /// The connection to the super-node that the session is with.
    pub fn channel(&self) -> &Channel {
        self.channel_to(self.at.load(Relaxed))
    }

    /// The connection to super-node number `at`, modulo their count.
    pub fn channel_to(&self, at: usize) -> &Channel {
        &self.channels[at % self.channels.len()]
    }

    /// Announces that the member holds `objects`, and returns their number once that is durable.
    ///
    /// # Errors
    /// When durability is not confirmed.
    pub async fn announce(&self, objects: &[BenchObject]) -> Result<u64, String> {
        let announced = wire::announce(self.channel(), self.id, objects).await;
        announced.map(|()| objects.len() as u64).map_err(|error| error.to_string())
    }

    /// Keeps a session open, reconnecting as needed, until the future is dropped.
    async fn run(self: Arc<Self>) {
        loop {
            let ended = match self.session().await {
                Ok(()) => "the super-node ended it".to_owned(),
                Err(status) => status.message().to_owned(),
            };
            self.broken.send_replace(Some(ended));
            self.at.fetch_add(1, Relaxed);
            tokio::time::sleep(RETRY_PAUSE).await;
        }
    }

    async fn session(&self) -> Result<(), Status> {
        let (up, events) = mpsc::channel(UP_QUEUE_MAX);
        let wrap = |event| v1::SessionUp { event: Some(event) };
        let node = v1::NodeInfo {
            node_id: self.id,
            name: self.name.clone(),
            role: v1::Role::Node.into(),
            cluster_address: UNUSED_ADDRESS.to_owned(),
            version: env!("CARGO_PKG_VERSION").to_owned(),
            ..Default::default()
        };
        let cluster_id = self.cluster_id.clone();
        let hello = v1::Hello { cluster_id, node: Some(node), ..Default::default() };
        // The queue has room: nothing was sent yet.
        let _ = up.try_send(wrap(Up::Hello(hello)));
        let mut client = IndexClient::new(self.channel().clone());
        let mut down = client.session(ReceiverStream::new(events)).await?.into_inner();
        let mut beat = tokio::time::interval(HEARTBEAT);
        // The first tick completes immediately.
        beat.tick().await;
        for sequence in 1.. {
            let heartbeat = Up::Heartbeat(v1::Heartbeat { sequence, stats: None });
            let event = tokio::select! {
                message = down.message() => match message? {
                    Some(message) => message.event,
                    None => return Ok(()),
                },
                _ = beat.tick() => {
                    // Skipping a heartbeat is harmless while the queue is full.
                    let _ = up.try_send(wrap(heartbeat));
                    continue;
                }
            };
            let answer = match event {
                // A heartbeat confirms that the welcome was applied.
                Some(Down::Welcome(_)) => {
                    self.broken.send_replace(None);
                    heartbeat
                }
                Some(Down::Fences(batch)) => {
                    Up::FenceAck(v1::FenceAck { position: batch.position })
                }
                _ => continue,
            };
            let closed = |_| Status::unavailable("the session's outgoing stream is closed");
            up.send(wrap(answer)).await.map_err(closed)?;
        }
        Ok(())
    }
}

/// All members of a benchmark.
#[derive(Clone, Debug)]
pub struct BenchMembers {
    all: Arc<[Arc<BenchMember>]>,
}

impl BenchMembers {
    /// Creates members with these IDs and opens a session for each, spread over the super-nodes.
    /// Their tasks run in `group`.
    ///
    /// # Errors
    /// When a certificate cannot be issued or a session does not open.
    pub async fn open(tier: &LocalTier, ids: &[u64], group: &TaskGroup) -> Result<Self> {
        let member = |(at, &id): (usize, &u64)| {
            let name = format!("bench-{at}");
            let member = Arc::new(BenchMember {
                id,
                channels: tier.channels(&name)?,
                name,
                cluster_id: tier.cluster_id.clone(),
                at: AtomicUsize::new(at),
                broken: watch::Sender::new(Some("not opened yet".to_owned())),
            });
            group.spawn(Arc::clone(&member).run());
            Ok(member)
        };
        let members = Self { all: ids.iter().enumerate().map(member).collect::<Result<_>>()? };
        members.wait_open(OPEN_DEADLINE).await?;
        // Open every connection now, so that no measured call pays for connecting.
        for channel in members.all.iter().flat_map(|member| &member.channels) {
            wire::whois(channel).await?;
        }
        Ok(members)
    }

    /// Waits until every member has a session.
    ///
    /// # Errors
    /// When one still has none after `within`.
    pub async fn wait_open(&self, within: Duration) -> Result<()> {
        let all_open = async || {
            let broken = self.all.iter().filter_map(|member| member.broken.borrow().clone());
            let broken: Vec<String> = broken.collect();
            let Some(error) = broken.last() else { return Ok(()) };
            let (missing, members) = (broken.len(), self.all.len());
            Err(anyhow!(
                "{missing} of {members} sessions were not open after {within:?}; the last \
                 error: {error}"
            ))
        };
        retry(POLL_INTERVAL, within, all_open).await
    }

    /// The number of members.
    pub fn count(&self) -> usize {
        self.all.len()
    }

    /// Member number `at`, modulo their count.
    pub fn get(&self, at: usize) -> &Arc<BenchMember> {
        &self.all[at % self.all.len()]
    }
}
