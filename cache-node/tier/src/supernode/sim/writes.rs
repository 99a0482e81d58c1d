//! A client that writes to new URLs while they are cached for the first time, and checks that either
//! the write finds the object or the fill learns of the write.

use std::sync::Arc;

use futures::future::{join, join_all};
use shoal_proto::ObjectKey;
use shoal_proto::limits::{RPC_DEADLINE_MS, WRITE_DEADLINE_MS};
use shoal_proto::wire::v1::{self, command::Command};

use super::super::purge::{find_cached, record_fill};
use super::super::raft::simulated::{now_us, sleep_ms};
use super::clients::random_route;
use super::node::SimSuperNode;
use super::planted::PlantedBug;
use super::world::{FIRST_NODE_ID, SimWorld};

/// The invariant that is checked here.
pub(super) const WRITE_FINDS: &str = "a write finds exactly the cached URLs";
/// The client's id.
const ME: u64 = 299;
/// Longest pause between two URLs, in milliseconds.
const WRITE_EVERY_MS: u64 = 3_000;

/// Writes to one URL after the other.
pub(super) async fn write_urls(world: Arc<SimWorld>) {
    let mut rng = world.rng.fork("writes", 0);
    while !world.histories.is_over() {
        sleep_ms(rng.below(WRITE_EVERY_MS) + 1).await;
        let [key, variant] = [(); 2].map(|()| {
            ObjectKey::new(*blake3::hash(&rng.next().to_le_bytes()).as_bytes()).to_wire()
        });
        let url = v1::WrittenUrl { key, variants: rng.next(), site: "written".to_owned() };
        let fill = v1::ReportFillRequest { node_id: ME, key: variant, labels: vec![url.variants] };
        let Some(route) = random_route(&world, ME, &mut rng) else { continue };
        let (is_wrong, what) = match rng.below(3) {
            0 => (
                query(&world, &url).await.iter().any(|(_, is_found)| *is_found),
                "an uncached URL is found",
            ),
            1 => (race(&world, &url, fill).await, "a write and a fill miss each other"),
            _ => (
                publish(&world, route, fill).await
                    && query(&world, &url).await.iter().any(|(_, is_found)| !is_found),
                "a published variant is not found",
            ),
        };
        if is_wrong {
            world.check.report_violation(WRITE_FINDS, what.to_owned());
        }
    }
}

/// Returns the answer of each super-node.
async fn query(world: &Arc<SimWorld>, url: &v1::WrittenUrl) -> Vec<(u64, bool)> {
    let urls = [url.clone()];
    let find = move |node: Arc<SimSuperNode>| {
        let mut urls = urls.clone();
        if node.world.is_planted(PlantedBug::WriteIgnoresVariants) {
            urls[0].variants = 0;
        }
        async move {
            let needs_scan = || node.index.url_filter(|filter| filter.needs_scan());
            while needs_scan() {
                node.index.scan_urls().ok()?;
            }
            let is_found = find_cached(&*node, &urls).await.ok()?.found[0];
            // After a snapshot, everything is found until the next scan.
            (!is_found || !needs_scan()).then_some((node.id, is_found))
        }
    };
    let calls = world
        .super_nodes()
        .into_iter()
        .map(|node| world.call_super_node((ME, node.id), RPC_DEADLINE_MS, find.clone()));
    join_all(calls).await.into_iter().flatten().collect()
}

/// Returns whether a super-node has answered both a write and a fill without either seeing the other.
/// A super-node that has restarted in between must report that it may have forgotten writes.
async fn race(world: &Arc<SimWorld>, url: &v1::WrittenUrl, fill: v1::ReportFillRequest) -> bool {
    let delay_ms = url.variants % 20;
    let began_us = now_us();
    let origin_ms = if url.variants.is_multiple_of(3) { WRITE_EVERY_MS } else { 0 };
    let report = move |node: Arc<SimSuperNode>| {
        let fill = fill.clone();
        async move {
            sleep_ms(delay_ms).await;
            let reply = record_fill(&*node, &fill).ok()?;
            let has_forgotten =
                reply.remembered_ms.is_some_and(|ms| ms * 1_000 <= now_us() - began_us);
            Some((node.id, reply.written_ago_ms.is_some() || has_forgotten))
        }
    };
    let calls = world
        .super_nodes()
        .into_iter()
        .map(|node| world.call_super_node((ME, node.id), RPC_DEADLINE_MS, report.clone()));
    let fills = async {
        sleep_ms(origin_ms).await;
        join_all(calls).await
    };
    let (writes, fills) = join(query(world, url), fills).await;
    writes.iter().any(|(id, is_found)| !is_found && fills.contains(&Some((*id, false))))
}

/// Returns whether the head is known to be in the index.
async fn publish(world: &Arc<SimWorld>, route: (u64, u64), fill: v1::ReportFillRequest) -> bool {
    let head = v1::IndexHead {
        object_id: fill.key.clone(),
        manifest_id: fill.key.clone(),
        key: fill.key,
        site: "written".to_owned(),
        publisher_node_id: FIRST_NODE_ID,
        labels: Some(v1::Labels { hashes: fill.labels, every_tag: false }),
        ..Default::default()
    };
    let submit = move |node: Arc<SimSuperNode>| {
        let command = Command::PutHead(head.clone());
        async move { node.submit(command).await }
    };
    world
        .call_super_node(route, WRITE_DEADLINE_MS, submit)
        .await
        .is_some_and(|(_, reply)| !reply.refused)
}
