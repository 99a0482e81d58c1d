//! Scenarios in which a web site is deployed. Its origin is a load balancer, which gives each connection to a
//! server of some version. A server has the page and the script of its own version, and sends a *stand-in* for
//! the scripts of other versions. Steps run one after the other, so each origin request belongs to one step.

mod plan;
mod rules;
mod runner;

use crate::cluster::ModelCluster;
use crate::coverage::CoverageCounts;
use crate::family::ScenarioFamily;
use crate::oracle::RuleViolation;
use plan::DeploymentPlan;
use runner::DeploymentHistory;

pub(crate) struct GeneratedDeployments;

impl ScenarioFamily for GeneratedDeployments {
    type Scenario = DeploymentPlan;
    type History = DeploymentHistory;

    const NAME: &str = "deployments";
    const BATCH_MAX: usize = 125;

    fn generate(seed: u64) -> DeploymentPlan {
        DeploymentPlan::generate(seed)
    }

    async fn run_batch(cluster: &ModelCluster, plans: Vec<DeploymentPlan>) -> Vec<Self::History> {
        runner::run_plans(cluster, plans).await
    }

    fn judge(history: &DeploymentHistory) -> Vec<RuleViolation> {
        let verdicts = rules::judge_steps(history).into_iter();
        let mut violations: Vec<_> = verdicts.filter_map(|(_, violation)| violation).collect();
        violations.sort_by_key(|violation| violation.needs_repeat);
        violations
    }

    fn count_events(history: &DeploymentHistory, counts: &mut CoverageCounts) {
        let verdicts = rules::judge_steps(history);
        for rule in rules::RULES {
            counts.add_count(rule.cases, verdicts.iter().filter(|it| it.0 == rule.cases).count());
        }
    }

    fn find_scenario(history: &DeploymentHistory) -> &DeploymentPlan {
        &history.plan
    }

    fn list_smaller(plan: &DeploymentPlan) -> Vec<DeploymentPlan> {
        let remove_step = |at| {
            let mut shorter = plan.clone();
            shorter.steps.remove(at);
            shorter
        };
        (0..plan.steps.len()).rev().map(remove_step).collect()
    }
}
