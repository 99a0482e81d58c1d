//! The table and the sentences of a bill (PURE).
//!
//! Invariant: only a complete bill is said to save anything.

use super::bill::{BillItem, BillLine, MonthlyBill};
use super::document::EstimateReport;
use crate::report::sheet::ReportSection;
use crate::scenario::prices::CdnPosition;
use crate::units::{show_bytes, show_number, show_period};

/// Another size is suggested if it lowers the bill by more than this share.
const NOTABLE_SHARE: f64 = 0.01;

impl EstimateReport {
    /// The heading of the savings by size.
    pub(super) fn name_saving(&self) -> &'static str {
        if self.recommended.missing_prices == 0 { "saved per month" } else { "priced items only" }
    }

    pub(super) fn build_bill_tile(&self) -> Option<(&'static str, String)> {
        let saving = self.recommended.saving_per_month?;
        Some(match self.recommended.missing_prices {
            0 if saving < 0.0 => ("extra cost per month", show_money(-saving)),
            0 => ("saved per month", show_money(saving)),
            count => ("prices missing from the bill", count.to_string()),
        })
    }

    pub(super) fn tabulate_bill(&self) -> ReportSection {
        let Some(bill) = &self.bill else { return ReportSection::default() };
        let show_cost = |cost: Option<f64>| cost.map_or("-".to_owned(), show_money);
        let lines = bill.lines.iter().map(|line| {
            let (name, unit) = bill.name_item(line.item);
            vec![
                format!("{name}{unit}"),
                show_amount(line.amount_before),
                show_amount(line.amount_after),
                line.price.map_or("missing".to_owned(), |price| price.to_string()),
                show_cost(line.cost_before),
                show_cost(line.cost_after),
            ]
        });
        let total = bill.cost_after.map(|_| {
            let name = if bill.missing_prices.is_empty() { "total" } else { "priced items only" };
            let costs = [bill.cost_before, bill.cost_after].map(show_cost);
            [name, "", "", ""].map(str::to_owned).into_iter().chain(costs).collect()
        });
        let heading = ["", "today", "with Shoal", "price", "cost today", "cost with Shoal"];
        let scale = format!(
            "The amounts are those of {}, scaled to 30 days. Taxes and working time are not included.",
            show_period(self.log.period_s.unwrap_or_default())
        );
        let notes = [Some(bill.describe_position().to_owned()), bill.describe_zones(), Some(scale)];
        ReportSection {
            title: "The bill per month".to_owned(),
            heading: heading.map(str::to_owned).to_vec(),
            rows: lines.chain(total).collect(),
            ..ReportSection::default()
        }
        .with_notes(notes.into_iter().flatten())
    }

    pub(super) fn list_bill_findings(&self) -> Vec<String> {
        let Some(bill) = &self.bill else { return Vec::new() };
        if !bill.missing_prices.is_empty() {
            return bill.describe_incomplete();
        }
        let [before, after] = [bill.cost_before, bill.cost_after].map(Option::unwrap_or_default);
        let change = format!("from {} to {}", show_money(before), show_money(after));
        let difference = show_money((before - after).abs());
        let mut findings = vec![if after > before {
            format!("Shoal would cost {difference} per month more: the bill rises {change}.")
        } else {
            format!("It would save {difference} per month: the bill falls {change}.")
        }];
        // For a CDN's log, the right position can turn the verdict round.
        findings.extend(bill.position.is_none().then(|| bill.describe_position().to_owned()));
        let least = after - bill.compute_zone_margin();
        findings.extend((after > before && least < before).then(|| {
            let saving = show_money(before - least);
            format!("With the lower traffic between zones, it would save {saving} instead.")
        }));
        findings.extend(self.suggest_cheaper_size(after));
        findings
    }

    fn suggest_cheaper_size(&self, cost: f64) -> Option<String> {
        let sizes = self.clusters.iter().filter(|it| it.lifetime_s == self.recommended.lifetime_s);
        let costs = sizes.filter_map(|it| Some((it.disk_bytes, it.cost_per_month?)));
        let (disk_bytes, least) = costs.min_by(|one, other| one.1.total_cmp(&other.1))?;
        (least < cost * (1.0 - NOTABLE_SHARE)).then(|| {
            format!(
                "The bill is lowest with {} of disk: {}.",
                show_bytes(disk_bytes),
                show_money(least)
            )
        })
    }
}

impl MonthlyBill {
    /// An item's name, and the suffix with its unit.
    fn name_item(&self, item: BillItem) -> (&'static str, &'static str) {
        match item {
            BillItem::CdnTraffic => ("traffic from the CDN", ", GB"),
            BillItem::CdnRequests => ("requests to the CDN", ", millions"),
            BillItem::OriginTraffic => ("traffic from the origin", ", GB"),
            BillItem::OriginRequests => ("requests to the origin", ", millions"),
            BillItem::ClientTraffic if self.position == Some(CdnPosition::Behind) => {
                ("traffic from the nodes to the CDN", ", GB")
            }
            BillItem::ClientTraffic => ("traffic from the nodes to clients", ", GB"),
            BillItem::ZoneTraffic => ("traffic between zones", ", GB"),
            BillItem::Disks => ("disks", ", GB"),
            BillItem::Nodes => ("nodes", ""),
            BillItem::SuperNodes => ("super-nodes", ""),
        }
    }

    fn describe_position(&self) -> &'static str {
        match self.position {
            None => {
                "Without --position, the server that wrote the log becomes Shoal's origin. To replace \
                 a CDN, add --position instead."
            }
            Some(CdnPosition::Behind) => {
                "Behind a CDN: the log is taken as the origin's. The CDN's own bill stays the same, \
                 and is left out."
            }
            Some(CdnPosition::Instead) => {
                "Instead of a CDN: the log is taken as the CDN's. The CDN is assumed to miss as \
                 rarely as an unlimited disk."
            }
            Some(CdnPosition::InFront) => {
                "In front of a CDN: the log is taken as your machines' downloads from the CDN."
            }
        }
    }

    fn describe_zones(&self) -> Option<String> {
        let line = self.find_line(BillItem::ZoneTraffic)?;
        let lower = (self.zone_traffic_low_gb < line.amount_after).then(|| {
            let gb = show_amount(self.zone_traffic_low_gb);
            format!(" It falls to {gb} GB if every zone can keep what it reads.")
        });
        Some(format!(
            "The traffic between {} zones (--zones) is a cautious figure.{}",
            self.zones,
            lower.unwrap_or_default()
        ))
    }

    /// How much less the low figure for the traffic between zones costs.
    fn compute_zone_margin(&self) -> f64 {
        self.find_line(BillItem::ZoneTraffic).map_or(0.0, |line| {
            (line.amount_after - self.zone_traffic_low_gb) * line.price.unwrap_or_default()
        })
    }

    fn describe_incomplete(&self) -> Vec<String> {
        let missing: Vec<&BillLine> = self.lines.iter().filter(|it| it.price.is_none()).collect();
        let names =
            missing.iter().map(|it| format!("{} (--{})", self.name_item(it.item).0, it.flag));
        let mut findings = vec![format!(
            "The bill per month is incomplete. Add the prices, or 0 for what is free, of: {}.",
            names.collect::<Vec<_>>().join(", ")
        )];
        let Some(saving) = self.compute_saving() else { return findings };
        let can_only_rise = missing.iter().all(|it| it.amount_after >= it.amount_before);
        let least_loss = -saving - self.compute_zone_margin();
        findings.push(if can_only_rise && least_loss > 0.0 {
            format!("Shoal would cost at least {} per month more.", show_money(least_loss))
        } else {
            let direction = if saving < 0.0 { "more" } else { "less" };
            format!(
                "The priced items alone cost {} per month {direction}.",
                show_money(saving.abs())
            )
        });
        let clients = missing.iter().find(|it| it.item == BillItem::ClientTraffic && saving > 0.0);
        findings.extend(clients.map(|line| {
            format!(
                "A price of {} per GB for the {} would cancel that.",
                show_amount(saving / line.amount_after),
                self.name_item(line.item).0
            )
        }));
        findings
    }
}

pub(super) fn show_money(amount: f64) -> String {
    format!("{}{}", if amount < 0.0 { "-" } else { "" }, show_number(amount.abs()))
}

/// Like [`show_number`], but a small amount keeps two significant digits.
fn show_amount(amount: f64) -> String {
    if amount <= 0.0 || amount >= 0.1 {
        return show_number(amount);
    }
    let decimals = (1.0 - amount.log10().floor()) as usize;
    format!("{amount:.decimals$}").trim_end_matches('0').to_owned()
}
