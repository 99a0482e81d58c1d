//! The flags of `estimate` that decide its bill.

use clap::{Args, ValueEnum};
use schemars::JsonSchema;
use serde::Serialize;

use super::UsageError;
use super::values::{real, whole};

const PRICE_MAX: f64 = 1e9;
const ZONES_MAX: u64 = 100;

/// Where Shoal stands relative to a CDN.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum, Serialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum CdnPosition {
    /// Between the CDN and the origin; give the origin's log.
    Behind,
    /// Between visitors and the origin, without the CDN; give the CDN's log.
    Instead,
    /// Between your machines and the CDN; give a log of their downloads.
    InFront,
}

/// Where the cluster stands.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Args)]
#[command(next_help_heading = "Bill")]
pub struct Placement {
    /// Where Shoal stands relative to a CDN [default: in front of the server that wrote the log].
    #[arg(long)]
    pub position: Option<CdnPosition>,
    /// The zones over which the nodes are spread.
    #[arg(long, value_name = "N", default_value = "3", value_parser = whole(1..=ZONES_MAX))]
    pub zones: u64,
}

/// Prices in any one currency.
#[derive(Clone, Copy, Debug, Default, PartialEq, Args, Serialize, JsonSchema)]
#[command(next_help_heading = "Prices, in any one currency; 0 for what is free")]
pub struct Prices {
    /// What the origin or CDN charges today per GB (10^9 bytes) of the logged traffic.
    #[arg(long = "price-gb", value_name = "PRICE", value_parser = real(0.0..=PRICE_MAX))]
    pub per_gb: Option<f64>,
    /// What it charges per million requests.
    #[arg(long = "price-requests", value_name = "PRICE", value_parser = real(0.0..=PRICE_MAX))]
    pub per_million_requests: Option<f64>,
    /// Instead of a CDN: the price per GB that the origin sends.
    #[arg(long = "price-origin-gb", value_name = "PRICE", value_parser = real(0.0..=PRICE_MAX))]
    pub per_origin_gb: Option<f64>,
    /// Instead of a CDN: the price per million requests to the origin.
    #[arg(long = "price-origin-requests", value_name = "PRICE")]
    #[arg(value_parser = real(0.0..=PRICE_MAX))]
    pub per_million_origin_requests: Option<f64>,
    /// The price per GB that nodes send to their clients, including the load balancer's.
    #[arg(long = "price-client-gb", value_name = "PRICE", value_parser = real(0.0..=PRICE_MAX))]
    pub per_client_gb: Option<f64>,
    /// The price per GB between zones, as the sum of both ends.
    #[arg(long = "price-zone-gb", value_name = "PRICE", value_parser = real(0.0..=PRICE_MAX))]
    pub per_zone_gb: Option<f64>,
    /// The price of a GB of disk per month.
    #[arg(long = "price-disk-gb", value_name = "PRICE", value_parser = real(0.0..=PRICE_MAX))]
    pub per_disk_gb_month: Option<f64>,
    /// The price of a node per month.
    #[arg(long = "price-node", value_name = "PRICE", value_parser = real(0.0..=PRICE_MAX))]
    pub per_node_month: Option<f64>,
    /// The price of a super-node per month; 0 if the nodes also keep the index.
    #[arg(long = "price-super-node", value_name = "PRICE", value_parser = real(0.0..=PRICE_MAX))]
    pub per_super_node_month: Option<f64>,
}

impl Prices {
    /// Rejects prices that the bill of this position would ignore.
    pub(super) fn check(&self, placement: Placement) -> Result<(), UsageError> {
        let refuse = |price: Option<f64>, unit: &str| {
            (
                price.is_some() && placement.position != Some(CdnPosition::Instead),
                format!(
                    "--price-origin-{unit} needs --position instead; in other positions, give the \
                     price of the logged traffic with --price-{unit}"
                ),
            )
        };
        UsageError::check([
            refuse(self.per_origin_gb, "gb"),
            refuse(self.per_million_origin_requests, "requests"),
        ])
    }
}
