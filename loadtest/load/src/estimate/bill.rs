//! A month's bill, today and with a cluster (PURE).
//!
//! Invariant: an item without a price has no cost, not a cost of 0, and is listed as missing.
//!
//! Decided: where the log cannot tell, the amount disfavours Shoal. A replaced CDN misses as rarely as
//! an unlimited disk, and a node never finds a second copy in its own zone.

use schemars::JsonSchema;
use serde::Serialize;
use shoal_http::caching::parts::PART_BYTES;

use super::key_sample::KeySample;
use super::volume::TrafficVolume;
use crate::scenario::prices::{CdnPosition, Placement, Prices};
use crate::workload::trace::{LoggedKind, LoggedResponse};

const GB: f64 = 1e9;
const MILLION: f64 = 1e6;
const SUPER_NODES: f64 = 3.0;
/// A store leaves a tenth of its disk free.
const DISK_USED_SHARE: f64 = 0.9;
/// A node keeps the parts that it has read, so many short ranges do not each cost a part.
const READ_FACTOR_MAX: f64 = 2.0;

/// A cluster and its traffic in 30 days.
#[derive(Clone, Copy, Debug)]
pub(super) struct MonthlyUsage {
    pub(super) logged: TrafficVolume,
    /// The part that does not reach the cluster's origin.
    pub(super) offloaded: TrafficVolume,
    /// The same with an unlimited disk.
    pub(super) offloaded_max: TrafficVolume,
    /// The bytes that nodes fetch to store them.
    pub(super) filled_bytes: f64,
    /// The result of [`compute_read_factor`].
    pub(super) read_factor: f64,
    pub(super) disk_bytes: u64,
    pub(super) nodes: u64,
}

/// What is paid for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub(super) enum BillItem {
    /// GB that the CDN sends.
    CdnTraffic,
    /// Millions of requests to the CDN.
    CdnRequests,
    /// GB that the origin sends.
    OriginTraffic,
    /// Millions of requests to the origin.
    OriginRequests,
    /// GB that nodes send to their clients.
    ClientTraffic,
    /// GB that nodes send to nodes in other zones.
    ZoneTraffic,
    /// GB of the nodes' disks.
    Disks,
    /// The number of nodes.
    Nodes,
    /// The number of super-nodes.
    SuperNodes,
}

/// One item of a bill.
#[derive(Clone, Copy, Debug, Serialize, JsonSchema)]
pub(super) struct BillLine {
    /// What is paid for, and the unit of its amounts.
    pub(super) item: BillItem,
    /// The flag of its price, without the dashes.
    pub(super) flag: &'static str,
    /// The price per unit; null if it was not given.
    pub(super) price: Option<f64>,
    /// The amount today.
    pub(super) amount_before: f64,
    /// The amount with the cluster.
    pub(super) amount_after: f64,
    /// The cost today; null without a price.
    pub(super) cost_before: Option<f64>,
    /// The cost with the cluster; null without a price.
    pub(super) cost_after: Option<f64>,
}

/// The bill for 30 days, today and with a cluster.
#[derive(Clone, Debug, Serialize, JsonSchema)]
pub(super) struct MonthlyBill {
    /// The given position; null if the cluster stands in front of the server that wrote the log.
    pub(super) position: Option<CdnPosition>,
    /// The zones that have nodes.
    pub(super) zones: u64,
    /// The items that have an amount.
    pub(super) lines: Vec<BillLine>,
    /// The flags of the prices that are missing. The bill is complete only if this is empty.
    pub(super) missing_prices: Vec<&'static str>,
    /// The sum of the items that have a price, today; null if none has one.
    pub(super) cost_before: Option<f64>,
    /// The same with the cluster.
    pub(super) cost_after: Option<f64>,
    /// The traffic between zones if each fetched byte enters each zone only once, in GB.
    pub(super) zone_traffic_low_gb: f64,
}

impl MonthlyBill {
    pub(super) fn new(usage: MonthlyUsage, placement: Placement, prices: Prices) -> Self {
        use BillItem::{CdnRequests, CdnTraffic, OriginRequests, OriginTraffic};

        let missed = usage.logged.subtract(usage.offloaded);
        let today = [("price-gb", prices.per_gb), ("price-requests", prices.per_million_requests)];
        let [cdn, origin] = [[CdnTraffic, CdnRequests], [OriginTraffic, OriginRequests]];
        let mut lines = match placement.position {
            None | Some(CdnPosition::Behind) => bill_server(origin, today, usage.logged, missed),
            Some(CdnPosition::InFront) => bill_server(cdn, today, usage.logged, missed),
            Some(CdnPosition::Instead) => {
                let origin_prices = [
                    ("price-origin-gb", prices.per_origin_gb),
                    ("price-origin-requests", prices.per_million_origin_requests),
                ];
                let cdn_missed = usage.logged.subtract(usage.offloaded_max);
                let mut lines = bill_server(cdn, today, usage.logged, TrafficVolume::default());
                lines.extend(bill_server(origin, origin_prices, cdn_missed, missed));
                lines
            }
        };
        let zones = placement.zones.min(usage.nodes);
        let (zone_traffic_low_gb, zone_gb) = estimate_zone_traffic_gb(usage, zones);
        let disk_gb = usage.disk_bytes as f64 / DISK_USED_SHARE / GB;
        let client_gb = usage.logged.bytes / GB;
        let cluster = [
            (BillItem::ClientTraffic, ("price-client-gb", prices.per_client_gb), client_gb),
            (BillItem::ZoneTraffic, ("price-zone-gb", prices.per_zone_gb), zone_gb),
            (BillItem::Disks, ("price-disk-gb", prices.per_disk_gb_month), disk_gb),
            (BillItem::Nodes, ("price-node", prices.per_node_month), usage.nodes as f64),
            (BillItem::SuperNodes, ("price-super-node", prices.per_super_node_month), SUPER_NODES),
        ];
        lines.extend(cluster.map(|(item, price, amount)| BillLine::new(item, price, 0.0, amount)));
        lines.retain(|it| it.amount_before > 0.0 || it.amount_after > 0.0);
        let sum = |cost: fn(&BillLine) -> Option<f64>| {
            lines.iter().filter_map(cost).reduce(|sum, cost| round_money(sum + cost))
        };
        Self {
            position: placement.position,
            zones,
            missing_prices: lines
                .iter()
                .filter(|it| it.price.is_none())
                .map(|it| it.flag)
                .collect(),
            cost_before: sum(|it| it.cost_before),
            cost_after: sum(|it| it.cost_after),
            zone_traffic_low_gb,
            lines,
        }
    }

    /// By how much the items that have a price fall; `None` if none has one.
    pub(super) fn compute_saving(&self) -> Option<f64> {
        Some(round_money(self.cost_before? - self.cost_after?))
    }

    pub(super) fn find_line(&self, item: BillItem) -> Option<&BillLine> {
        self.lines.iter().find(|it| it.item == item)
    }
}

/// A flag, and its price if it was given.
type FlaggedPrice = (&'static str, Option<f64>);

impl BillLine {
    fn new(item: BillItem, (flag, price): FlaggedPrice, before: f64, after: f64) -> Self {
        Self {
            item,
            flag,
            price,
            amount_before: before,
            amount_after: after,
            cost_before: price.map(|price| round_money(price * before)),
            cost_after: price.map(|price| round_money(price * after)),
        }
    }
}

/// The lines for the bytes and the requests of an origin or a CDN.
fn bill_server(
    items: [BillItem; 2],
    prices: [FlaggedPrice; 2],
    before: TrafficVolume,
    after: TrafficVolume,
) -> Vec<BillLine> {
    vec![
        BillLine::new(items[0], prices[0], before.bytes / GB, after.bytes / GB),
        BillLine::new(items[1], prices[1], before.requests / MILLION, after.requests / MILLION),
    ]
}

/// The bytes that a node reads per byte that it sends. For a range, it reads whole parts.
pub(super) fn compute_read_factor(sample: &KeySample) -> f64 {
    let (mut read_bytes, mut sent_bytes) = (0.0, 0.0);
    for run in &sample.runs {
        let LoggedResponse { kind, bytes, size_bytes } = run.response;
        let read = match kind {
            LoggedKind::Range { first } => {
                let end = (first + bytes).next_multiple_of(PART_BYTES).min(size_bytes);
                end.saturating_sub(first - first % PART_BYTES).max(bytes)
            }
            _ => bytes,
        };
        read_bytes += read as f64 * f64::from(run.count);
        sent_bytes += bytes as f64 * f64::from(run.count);
    }
    (read_bytes / f64::max(sent_bytes, 1.0)).clamp(1.0, READ_FACTOR_MAX)
}

/// A low and a cautious figure. In the latter, every fill is copied to another zone, and every hit is read
/// from the object's owner.
fn estimate_zone_traffic_gb(usage: MonthlyUsage, zones: u64) -> (f64, f64) {
    let others = (zones - 1) as f64;
    let cacheable_bytes = usage.offloaded.bytes + usage.filled_bytes;
    let hit_bytes = (cacheable_bytes * usage.read_factor - usage.filled_bytes).max(0.0);
    let read_bytes = hit_bytes * others / zones as f64;
    let cautious_bytes = read_bytes + usage.filled_bytes * others.min(1.0);
    ((usage.filled_bytes * others).min(cautious_bytes) / GB, cautious_bytes / GB)
}

/// Removes the noise of binary fractions.
fn round_money(amount: f64) -> f64 {
    (amount * MILLION).round() / MILLION
}
