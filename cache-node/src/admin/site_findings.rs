//! PURE. Combines the nodes' verdicts on a site into findings, with one per problem. It decides
//! nothing: see `site_monitor/verdict.rs`. This is a public format.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use shoal_base::health::{HealthFinding, HealthLevel, format_names};
use shoal_http::diagnosis::causes::{SiteCause, SiteProblem};

use super::sites::{OriginCondition, SiteFigures, TrafficCounts};
use crate::site_monitor::verdict::{NAMES_MAX, judge_traffic};

/// A problem that one node has found in the last minute.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct NodeFinding {
    /// The name of its most frequent cause.
    pub cause: String,
    /// The headers, cookies and parameters behind that cause.
    pub names: Vec<String>,
    /// The responses with this problem.
    pub responses: u64,
    /// All responses.
    pub requests: u64,
}

impl NodeFinding {
    pub(crate) fn has_problem(&self, problem: SiteProblem) -> bool {
        SiteCause::find(&self.cause).is_some_and(|cause| cause.problem == problem)
    }
}

/// A problem of a site. Its `code` is `site`, `site_loops`, `site_rejects`, `site_saves_nothing` or `site_bypassed`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, JsonSchema)]
pub struct SiteFinding {
    /// The finding as in the cluster's `health`.
    #[serde(flatten)]
    pub finding: HealthFinding,
    /// A fixed name of its most frequent cause, such as `untrusted_proxy` or `set_cookie`.
    pub cause: &'static str,
    /// The headers, cookies and parameters behind that cause, such as `cookie _ga`.
    pub names: Vec<String>,
    /// The nodes that have found it.
    pub nodes: Vec<String>,
}

/// The findings about `site`, the most urgent first. `nodes` has each node's name and figures.
pub(crate) fn combine_findings(site: &str, nodes: &[(&str, &SiteFigures)]) -> Vec<SiteFinding> {
    let mut sum = SiteFigures::default();
    let mut verdicts = Vec::new();
    for &(node, figures) in nodes {
        sum.absorb(figures);
        let found = figures.findings.clone();
        let found =
            found.unwrap_or_else(|| judge_traffic(figures.last_minute, figures.origin_state));
        verdicts.extend(found.into_iter().map(|finding| (node, finding)));
    }
    let combine = |problem: SiteProblem| {
        let found: Vec<_> = verdicts.iter().filter(|(_, it)| it.has_problem(problem)).collect();
        let (_, main) = found.iter().max_by_key(|(_, it)| it.responses)?;
        let cause = SiteCause::find(&main.cause)?;
        let finders: Vec<_> = found.iter().map(|(node, _)| *node).collect();
        let responses: u64 = found.iter().map(|(_, it)| it.responses).sum();
        let requests: u64 = found.iter().map(|(_, it)| it.requests).sum();
        let mut share = format!("in the last minute, {responses} of {requests} responses");
        if finders.len() < nodes.len() {
            share.push_str(&format!(" at {}", format_names(&finders)));
        }
        let (level, symptom) = describe_symptom(site, cause, &share, &sum);
        let names: Vec<_> = main.names.iter().take(NAMES_MAX).cloned().collect();
        let named =
            if names.is_empty() { String::new() } else { format!(" ({})", names.join(", ")) };
        let message = format!("{symptom}. {}{named}", cause.explanation);
        let finding = HealthFinding::new(level, problem.code(), message);
        Some(SiteFinding {
            finding: finding.with_remedy(format_as_clause(cause.remedy)),
            cause: cause.name,
            names,
            nodes: finders.into_iter().map(str::to_owned).collect(),
        })
    };
    let mut findings: Vec<_> = SiteProblem::ALL.into_iter().filter_map(combine).collect();
    findings.sort_by_key(|it| std::cmp::Reverse(it.finding.level));
    findings
}

fn describe_symptom(
    site: &str,
    cause: &SiteCause,
    share: &str,
    sum: &SiteFigures,
) -> (HealthLevel, String) {
    let (is_critical, text) = match cause.problem {
        SiteProblem::Loop if cause.is_suspicion() => {
            (false, format!("site {site:?} seems to loop: {share} repeated a redirect"))
        }
        SiteProblem::Loop => {
            (true, format!("site {site:?} loops: {share} were redirects in a loop"))
        }
        SiteProblem::Errors => (sum.last_minute.server_errors > 0, describe_errors(site, sum)),
        SiteProblem::Rejections => {
            (false, format!("site {site:?} rejects requests: {share} were 4xx"))
        }
        SiteProblem::NoSavings => {
            (false, format!("site {site:?} saves almost nothing: {share} could not be reused"))
        }
        SiteProblem::Bypass => {
            (false, format!("site {site:?} is bypassed: clients have downloaded layers elsewhere"))
        }
    };
    (if is_critical { HealthLevel::Critical } else { HealthLevel::Warning }, text)
}

fn describe_errors(site: &str, sum: &SiteFigures) -> String {
    let TrafficCounts { requests, server_errors, stale_responses, origin_errors, .. } =
        sum.last_minute;
    let subject = match sum.origin_state {
        OriginCondition::Failing => format!("the origin of site {site:?} is failing"),
        _ => format!("site {site:?} has errors"),
    };
    let responses = match requests {
        0 => "no client got a response".to_owned(),
        _ => format!(
            "{server_errors} of {requests} responses were 5xx and {stale_responses} were stale"
        ),
    };
    let results = sum.last_minute.origin_results();
    let origin = match origin_errors {
        0 => String::new(),
        _ => format!("{origin_errors} of {results} origin requests failed; "),
    };
    format!("{subject}: in the last minute, {origin}{responses}")
}

/// A finding's remedy continues the sentence of its message.
fn format_as_clause(sentences: &str) -> String {
    let mut rest = sentences.trim_end_matches('.').chars();
    rest.next().map(|first| first.to_ascii_lowercase()).into_iter().chain(rest).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn report(cause: &str, responses: u64) -> SiteFigures {
        let names = vec![format!("cookie c{responses}")];
        let finding = NodeFinding { cause: cause.to_owned(), names, responses, requests: 100 };
        SiteFigures { findings: Some(vec![finding]), ..SiteFigures::default() }
    }

    #[test]
    fn nodes_share_one_finding_with_the_most_frequent_cause() {
        let figures =
            [report("private", 60), report("set_cookie", 90), report("of_a_later_release", 9)];
        let nodes: Vec<_> = ["a", "b", "c"].into_iter().zip(&figures).collect();
        let findings = combine_findings("shop", &nodes);
        assert_eq!((findings.len(), findings[0].finding.code), (1, "site_saves_nothing"));
        assert_eq!(
            findings[0].finding.to_string(),
            "site \"shop\" saves almost nothing: in the last minute, 150 of 200 responses at a, b \
             could not be reused. The origin sets a cookie (cookie c90); if visitors do not need \
             the cookie, set set_cookie = \"strip\""
        );
    }
}
