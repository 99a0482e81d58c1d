//! Measures the CPU time of an idle second, a fill, a peer read and a hit, one after the other.
//!
//! The disks are full, so each fill also evicts. All objects have the mean size of a web object. What
//! the idle cluster would have used in the same time is subtracted from the cost of requests.
//!
//! A client cannot choose where a response comes from. So the benchmark reads more objects than fit
//! in memory, and repeats the requests that a peer has served. The report shows how many of those came
//! from a peer again. Sharded nginx passes every request from a front to a cache.

use std::ops::Range;
use std::time::Duration;

use anyhow::Result;
use futures::future::try_join_all;
use schemars::JsonSchema;
use serde::Serialize;
use shoal_load::clock::Clock;
use shoal_load::report::sheet::ReportSection;
use tokio::time::sleep;

use super::client::send_requests;
use super::cluster::sum_usage;
use super::flags::OffloadSystem;
use super::patterns::{OffloadRequest, WEB_MEAN_BYTES};
use super::{OffloadTestbed, fetch_origin_totals};
use crate::http::SETTLE_TIME;
use crate::runner::log_progress;

/// How long the idle cluster is measured. The kernel reports CPU time in steps of 10 ms.
const IDLE_TIME: Duration = Duration::from_secs(15);
/// Measured requests of each kind.
const FILLS: usize = 3_000;
const PEER_READS: usize = 6_000;
const HITS: usize = 15_000;
/// The objects of the hits, which fit in the smallest memory cache.
const HOT_OBJECTS: usize = 12;

/// What a cluster spends CPU time on.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum CacheEvent {
    /// A second without requests.
    IdleSecond,
    /// A request for a new object.
    Fill,
    /// A request for an object on another server's disk.
    PeerRead,
    /// A request for a popular object.
    Hit,
}

/// The cost of one kind of event in one cluster.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, JsonSchema)]
pub struct EventCost {
    /// What was measured.
    pub event: CacheEvent,
    /// Nodes of Shoal, or instances of nginx.
    pub servers: u16,
    /// The kind of cluster.
    pub system: OffloadSystem,
    /// CPU time of all server processes per event, in microseconds.
    pub cpu_us_per_event: f64,
    /// The super-nodes' part of that time; null for nginx.
    pub super_node_cpu_us_per_event: Option<f64>,
    /// Requests to the origin, as a percentage of the requests; null for an idle second.
    pub origin_pct: Option<f64>,
    /// The percentage of responses that came from a peer; null for nginx and for an idle second.
    pub peer_pct: Option<f64>,
}

/// One list of requests per server.
type RequestLists = Vec<Vec<OffloadRequest>>;

impl OffloadTestbed<'_> {
    /// Measures all events. `shrink` divides the numbers of requests and the idle time.
    pub(super) async fn measure_events(&self, shrink: usize) -> Result<Vec<EventCost>> {
        let capacity = (self.plan.disk_bytes / WEB_MEAN_BYTES) as usize;
        let filled = capacity * 5 / 4;
        log_progress("  filling the disks");
        self.send_lists(&self.distribute(0..filled, 0)).await?;
        let idle = self.measure_idle(IDLE_TIME / shrink as u32).await?;

        let end = filled + FILLS / shrink;
        let fills = self.distribute(filled..end, 0);
        let fill = self.measure_requests(CacheEvent::Fill, &fills, &idle).await?;

        // The first pass fetches again what the disks have not kept.
        let cold = end - capacity / 2..end;
        self.send_lists(&self.distribute(cold.clone(), 1)).await?;
        let mut reads = self.distribute(cold, 2);
        let from_peers = self.send_lists(&reads).await?;
        if self.system == OffloadSystem::Shoal {
            reads = from_peers;
        }
        let reads = repeat_lists(&reads, PEER_READS / shrink);
        let peer_read = self.measure_requests(CacheEvent::PeerRead, &reads, &idle).await?;

        let servers = self.cluster.edges.len();
        let hot = vec![self.distribute(end..end + HOT_OBJECTS, 0).concat(); servers];
        self.send_lists(&repeat_lists(&hot, 5 * HOT_OBJECTS * servers)).await?;
        let hits = repeat_lists(&hot, HITS / shrink);
        let hit = self.measure_requests(CacheEvent::Hit, &hits, &idle).await?;
        Ok([Some(idle), fill, peer_read, hit].into_iter().flatten().collect())
    }

    /// Assigns each object to one server. The next `turn` assigns it to the next server.
    fn distribute(&self, objects: Range<usize>, turn: usize) -> RequestLists {
        let servers = self.cluster.edges.len();
        let mut lists = vec![Vec::new(); servers];
        for object in objects {
            let request = OffloadRequest::for_whole(object, WEB_MEAN_BYTES);
            lists[(object + turn) % servers].push(request);
        }
        lists
    }

    /// Sends the requests, and waits for the work that follows them. Returns those that peers served.
    async fn send_lists(&self, lists: &[Vec<OffloadRequest>]) -> Result<RequestLists> {
        let clients = self.cluster.edges.chunks(1).zip(lists);
        let sent = clients.map(|(edge, list)| send_requests(self.plan, edge, list, None));
        let from_peers = try_join_all(sent).await?;
        sleep(SETTLE_TIME).await;
        Ok(from_peers)
    }

    /// The CPU time so far of all processes, and of the super-nodes alone, in microseconds.
    fn read_cpu_us(&self) -> Result<(f64, f64)> {
        let servers = sum_usage(&self.cluster.server_pids)?.cpu;
        let tier = sum_usage(&self.cluster.super_node_pids)?.cpu;
        Ok(((servers + tier).as_micros() as f64, tier.as_micros() as f64))
    }

    async fn measure_idle(&self, time: Duration) -> Result<EventCost> {
        log_progress("  measuring the idle cluster");
        // Compactions and copies outlast the fills.
        sleep(time / 2).await;
        let (all_before, tier_before) = self.read_cpu_us()?;
        let clock = Clock::start();
        sleep(time).await;
        let (all, tier) = self.read_cpu_us()?;
        let elapsed_s = clock.now().as_secs_f64();
        let is_shoal = self.system == OffloadSystem::Shoal;
        Ok(EventCost {
            event: CacheEvent::IdleSecond,
            servers: self.plan.servers,
            system: self.system,
            cpu_us_per_event: (all - all_before) / elapsed_s,
            super_node_cpu_us_per_event: is_shoal.then_some((tier - tier_before) / elapsed_s),
            origin_pct: None,
            peer_pct: None,
        })
    }

    /// Returns `None` if there are no requests: a single node has no peer reads.
    async fn measure_requests(
        &self,
        event: CacheEvent,
        lists: &[Vec<OffloadRequest>],
        idle: &EventCost,
    ) -> Result<Option<EventCost>> {
        let count = lists.iter().map(Vec::len).sum::<usize>();
        if count == 0 {
            return Ok(None);
        }
        log_progress(&format!("  measuring {count} requests"));
        let fetched_before = fetch_origin_totals(self.origin).await?.requests;
        let (all_before, tier_before) = self.read_cpu_us()?;
        let clock = Clock::start();
        let from_peers = self.send_lists(lists).await?.concat().len();
        let (all, tier) = self.read_cpu_us()?;
        let elapsed_s = clock.now().as_secs_f64();
        let fetched = fetch_origin_totals(self.origin).await?.requests - fetched_before;
        let per_event =
            |used_us: f64, idle_us: f64| (used_us - idle_us * elapsed_s).max(0.0) / count as f64;
        let is_shoal = self.system == OffloadSystem::Shoal;
        Ok(Some(EventCost {
            event,
            cpu_us_per_event: per_event(all - all_before, idle.cpu_us_per_event),
            super_node_cpu_us_per_event: idle
                .super_node_cpu_us_per_event
                .map(|idle_us| per_event(tier - tier_before, idle_us)),
            origin_pct: Some(100.0 * fetched as f64 / count as f64),
            peer_pct: is_shoal.then_some(100.0 * from_peers as f64 / count as f64),
            ..*idle
        }))
    }
}

/// Repeats or shortens each list, so that together they have about `total` requests.
fn repeat_lists(lists: &[Vec<OffloadRequest>], total: usize) -> RequestLists {
    let length = total.div_ceil(lists.len());
    lists.iter().map(|list| list.iter().copied().cycle().take(length).collect()).collect()
}

pub(in crate::http) fn build_section(costs: &[EventCost]) -> ReportSection {
    let columns = "event | servers | system | CPU µs: cpu_us_per_event | \
        super-nodes: super_node_cpu_us_per_event | from the origin: origin_pct | \
        from peers: peer_pct";
    let mut rows = costs.to_vec();
    rows.sort_by_key(|cost| (cost.servers, cost.event as u8));
    ReportSection::from_rows("CPU time per event", columns, &rows)
}
