//! The documents that commands print with `--json`, as JSON Schema: `docs/reports.schema.json` is
//! written from these types.

use schemars::{JsonSchema, Schema, SchemaGenerator};

use super::up::LocalClusterSummary;
use super::{get, members, prefetch, purge, recover, site, verify};
use crate::admin::changes::{HistoryList, HistoryVerdict};
use crate::admin::listing::ContentListing;
use crate::admin::pins::{PinList, PinStatus};
use crate::admin::prefetches::{PrefetchList, PrefetchStatus};
use crate::admin::report::ClusterReport;
use crate::admin::{DrainStatus, MembersDocument};
use crate::sites::preview::SitePreviews;

/// Each command with its document's schema.
pub fn schemas(generator: &mut SchemaGenerator) -> Vec<(&'static str, Schema)> {
    fn schema<T: JsonSchema>(generator: &mut SchemaGenerator) -> Schema {
        generator.subschema_for::<T>()
    }
    vec![
        ("shoal up", schema::<LocalClusterSummary>(generator)),
        ("shoal status", schema::<ClusterReport>(generator)),
        ("shoal get", schema::<get::GetReport>(generator)),
        ("shoal ls", schema::<ContentListing>(generator)),
        ("shoal purge", schema::<purge::PurgeResults>(generator)),
        ("shoal prefetch", schema::<prefetch::PrefetchReport>(generator)),
        ("shoal pin", schema::<PinStatus>(generator)),
        ("shoal unpin", schema::<PinStatus>(generator)),
        ("shoal pins", schema::<PinList>(generator)),
        ("shoal prefetch --dry-run", schema::<super::names::ExpansionReport>(generator)),
        ("shoal prefetch --list", schema::<PrefetchList>(generator)),
        ("shoal prefetch --cancel", schema::<PrefetchStatus>(generator)),
        ("shoal site set", schema::<site::SiteReport>(generator)),
        ("shoal site set --dry-run", schema::<SitePreviews>(generator)),
        ("shoal members", schema::<MembersDocument>(generator)),
        ("shoal members promote", schema::<members::TierChangeReport>(generator)),
        ("shoal node lost", schema::<members::lost::LostNodesReport>(generator)),
        ("shoal drain", schema::<DrainStatus>(generator)),
        ("shoal history", schema::<HistoryList>(generator)),
        ("shoal history --verify", schema::<HistoryVerdict>(generator)),
        ("shoal verify", schema::<verify::VerifyReport>(generator)),
        ("shoal recover", schema::<recover::PreviewDocument<'static>>(generator)),
        ("shoal recover --confirm", schema::<recover::RecoveredDocument>(generator)),
    ]
}
