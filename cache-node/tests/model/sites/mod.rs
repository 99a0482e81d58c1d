//! Scenarios with generated sites: no spelling, rule or preset shares what is private.
//!
//! A seed draws a site from the keys of the site model (`values.rs`, `settings.rs`), an origin that
//! reads requests like a real server (`dialect.rs`, `application.rs`), and episodes of visits with
//! odd spellings (`episodes.rs`, `spelling.rs`). `markers.rs` checks that nothing private reaches
//! another user, and `needs.rs` that the site still works. `pairs.rs` tests the generator.
//!
//! Never remove a value from the generator, or exempt a case, to make a seed pass.

mod application;
mod denials;
mod dialect;
mod episodes;
mod manual;
mod markers;
mod needs;
mod pairs;
mod plan;
mod request;
mod runner;
mod settings;
mod smaller;
mod spelling;
mod stage;
mod tally;
mod tests;
mod themes;
mod values;
mod writer;

use std::sync::Arc;

use crate::cluster::ModelCluster;
use crate::coverage::CoverageCounts;
use crate::family::ScenarioFamily;
use crate::oracle::RuleViolation;
use plan::SitePlan;
use stage::{REGION_TOKEN, SITE_SECRET, SiteStage, WEBHOOK_SECRET};

pub(crate) struct GeneratedSites;

impl GeneratedSites {
    pub(crate) fn write_secrets(cluster: &ModelCluster) {
        cluster.write_secret("site-secret", SITE_SECRET);
        cluster.write_secret("region-token", REGION_TOKEN);
        cluster.write_secret("webhook-secret", WEBHOOK_SECRET);
    }
}

impl ScenarioFamily for GeneratedSites {
    type Scenario = SitePlan;
    type History = Arc<SiteStage>;

    const NAME: &str = "sites";
    const BATCH_MAX: usize = runner::BATCH_PLANS_MAX;

    fn generate(seed: u64) -> SitePlan {
        writer::generate_plan(seed)
    }

    async fn run_batch(cluster: &ModelCluster, plans: Vec<SitePlan>) -> Vec<Arc<SiteStage>> {
        runner::run_plans(cluster, plans).await
    }

    fn judge(stage: &Arc<SiteStage>) -> Vec<RuleViolation> {
        let checks = [markers::check_markers, markers::check_protections, needs::check_needs];
        let mut violations: Vec<_> = checks.iter().flat_map(|check| check(stage)).collect();
        violations.sort_by_key(|violation| violation.needs_repeat);
        violations
    }

    fn count_events(stage: &Arc<SiteStage>, counts: &mut CoverageCounts) {
        tally::count_events(stage, counts);
    }

    fn find_scenario(stage: &Arc<SiteStage>) -> &SitePlan {
        &stage.plan
    }

    fn list_smaller(plan: &SitePlan) -> Vec<SitePlan> {
        smaller::list_smaller_plans(plan)
    }
}
