//! The sites of a simulated cluster: clients that change them, each time based on the table that
//! they just read, and checks of what nodes receive.
//!
//! Checked: the table is linearizable; a revision has the same content everywhere; a node never
//! returns to older sites; after healing, every node has the newest.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;
use shoal_proto::limits::WRITE_DEADLINE_MS;
use shoal_proto::wire::v1::{self, SiteSource, command::Command};

use super::super::raft::simulated::{now_us, sleep_ms};
use super::clients;
use super::history::SitesOp;
use super::linear::TimedOp;
use super::node::SimSuperNode;
use super::world::SimWorld;

/// The first id of a client that changes sites.
const EDITORS: u64 = 290;
pub(super) const EDITORS_COUNT: u64 = 2;
/// Longest pause between two changes of one client, in milliseconds.
const CHANGE_EVERY_MS: u64 = 800;
/// Longer than any super-node retries a command.
const CALL_TIMEOUT_MS: u64 = WRITE_DEADLINE_MS + 500;

/// The site tables that nodes have received, by revision.
#[derive(Default)]
pub(super) struct ReceivedSites(Mutex<BTreeMap<u64, v1::SiteTable>>);

impl ReceivedSites {
    /// Checks a table that `node` receives; `before` is the node's previous revision.
    pub(super) fn check_received(
        &self,
        world: &SimWorld,
        node: u64,
        before: u64,
        table: &v1::SiteTable,
    ) {
        if table.revision < before {
            let what = format!("{node} had {before} and receives {}", table.revision);
            world.check.report_violation("sites never go back", what);
        }
        let mut tables = self.0.lock();
        let known = tables.entry(table.revision).or_insert_with(|| table.clone());
        if known != table {
            let what = format!("{}: {known:?}, and to {node} {table:?}", table.revision);
            world.check.report_violation("a revision is one table", what);
        }
    }
}

/// The number that an editor wrote last. Every change writes a different number.
fn value(table: &v1::SiteTable) -> u64 {
    let newest = table.sites.iter().max_by_key(|site| site.position);
    let newest = newest.filter(|site| site.position == table.revision);
    let number = newest.and_then(|site| std::str::from_utf8(&site.definition).ok()?.parse().ok());
    number.unwrap_or_default()
}

/// Changes sites, one operation after the other.
pub(super) async fn edit(world: Arc<SimWorld>, number: u64) {
    let me = EDITORS + number;
    let mut rng = world.rng.fork("editor", number);
    for count in 1.. {
        sleep_ms(rng.below(CHANGE_EVERY_MS) + 1).await;
        if world.histories.is_over() {
            return;
        }
        let Some(route) = clients::random_route(&world, me, &mut rng) else { continue };
        let called = now_us();
        let read = |node: Arc<SimSuperNode>| node.read_sites();
        let Some(table) = world.call_super_node(route, CALL_TIMEOUT_MS, read).await else {
            continue;
        };
        let from = value(&table);
        world.histories.record_sites_op(TimedOp {
            op: SitesOp::Read(from),
            called,
            returned: Some(now_us()),
        });
        let to = count * EDITORS_COUNT + number;
        let change = change(&table, rng.below(3), to);
        let op = SitesOp::Change { from, to };
        // Record the operation before the call, because the world may end during it.
        let at = world.histories.record_sites_op(TimedOp { op, called: now_us(), returned: None });
        let Some(way) = clients::random_route(&world, me, &mut rng) else { continue };
        let ask = move |node: Arc<SimSuperNode>| {
            let command = Command::ChangeSites(change.clone());
            async move { node.submit(command).await }
        };
        let done = world.call_super_node(way, CALL_TIMEOUT_MS, ask).await;
        world.trace_event(format_args!("{me} changes sites from {from} to {to}: {done:?}"));
        // A refusal may be the retry of a change that succeeded, so its outcome is unknown.
        if done.is_some_and(|(_, reply)| !reply.refused) {
            world.histories.sites_returned(at, now_us());
        }
    }
}

/// Builds a change that puts one of three sites, and sometimes removes another.
fn change(table: &v1::SiteTable, site: u64, to: u64) -> v1::ChangeSites {
    let name = |number: u64| format!("site-{number}");
    let put = v1::SiteDefinition {
        name: name(site),
        definition: to.to_string().into_bytes().into(),
        source: SiteSource::Call.into(),
        position: 0,
    };
    let other = name((site + 1) % 3);
    let removes_other = to.is_multiple_of(3) && table.sites.iter().any(|it| it.name == other);
    let drop = if removes_other { vec![other] } else { Vec::new() };
    v1::ChangeSites { base: table.revision, put: vec![put], drop, ..Default::default() }
}
