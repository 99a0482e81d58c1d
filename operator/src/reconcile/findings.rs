//! Turns the findings of `shoal status` into the condition Healthy of a cluster and its sites. The
//! cluster's status lists them, and each CacheSite takes its own from there.
//!
//! Invariants: the members judge, and the operator adds only what they cannot see. No message has a
//! figure that changes, because every change of a status causes a write and another reconciliation.

use std::collections::BTreeMap;

use shoal_base::health::format_names;
use shoal_http::diagnosis::causes::SiteCause;

use super::listed;
use crate::context::{Context, KubeResultExt, Result};
use crate::control::documents::{ClusterReportResponse, ReportedFinding};
use crate::crd::cluster::ClusterStatus;
use crate::crd::finding::ClusterFinding;
use crate::crd::{CacheCluster, CacheSite};
use crate::observe::{ClusterSnapshot, Pods};
use crate::status::{ConditionUpdate, condition_update};

const CONDITION: &str = "Healthy";
/// The cluster's condition that says whether its findings include those of the members.
const REPORTED: &str = "Reporting";
/// Where proxies are trusted on Kubernetes.
const TRUST_SETTINGS: &str =
    "the CacheCluster's trustedProxies (or the site's own forwarded.trust)";
/// The most findings in a cluster's status.
const FINDINGS_MAX: usize = 100;
/// In larger clusters, a report every 30 s would cost a super-node too many queries.
const REPORTING_NODES_MAX: usize = 256;

/// The findings about a cluster and its sites.
#[derive(Debug, Default)]
pub(super) struct Findings {
    /// The most urgent first.
    pub(super) list: Vec<ClusterFinding>,
    /// Why the members' findings are missing.
    gap: Option<String>,
}

impl Findings {
    /// Reads the members' findings, and adds the operator's.
    pub(super) async fn collect(seen: &ClusterSnapshot) -> Self {
        let report = match &seen.tier {
            None => Err("no super-node reports the tier's members".to_owned()),
            Some(_) if seen.nodes > REPORTING_NODES_MAX => {
                Err(format!("the cluster has over {REPORTING_NODES_MAX} nodes: run `shoal status`"))
            }
            Some((host, _)) => {
                seen.caller.get(*host, "/cluster").await.map_err(|it| it.to_string())
            }
        };
        let (mut list, gap) = match report.and_then(convert_report) {
            Ok(list) => (list, None),
            Err(why) => (Vec::new(), Some(why)),
        };
        list.extend(find_shared_machine(&seen.pods));
        // Members order sites by their traffic, which changes.
        list.sort_by_key(|it| (!it.critical, it.site.clone()));
        list.truncate(FINDINGS_MAX);
        Self { list, gap }
    }

    /// PURE. The cluster's conditions Healthy and Reporting.
    pub(super) fn judge_cluster(&self) -> [ConditionUpdate; 2] {
        let reporting = match &self.gap {
            Some(why) => condition_update(REPORTED, false, "NoReport", why),
            None => condition_update(REPORTED, true, "Report", "the members' findings are known"),
        };
        [judge(self.list.first(), self.gap.as_deref()), reporting]
    }
}

/// Writes a cluster's status. The CRD of an earlier release refuses findings, which must not stop the
/// cluster's plan.
pub(super) async fn write_status(
    context: &Context,
    cluster: &CacheCluster,
    mut status: ClusterStatus,
) -> Result {
    let mut written = context.write_status(cluster, &status).await;
    if matches!(&written, Err(kube::Error::Api(refusal)) if refusal.message.contains(".findings")) {
        status.findings.clear();
        status.conditions.retain(|it| it.type_ != REPORTED);
        written = context.write_status(cluster, &status).await;
    }
    written.during("write the cluster's status")
}

fn judge(worst: Option<&ClusterFinding>, gap: Option<&str>) -> ConditionUpdate {
    match (worst, gap) {
        (Some(it), _) => {
            let reason = if it.critical { "Critical" } else { "Warning" };
            condition_update(CONDITION, false, reason, &it.message)
        }
        (None, Some(why)) => condition_update(CONDITION, None::<bool>, "NoReport", why),
        (None, None) => condition_update(CONDITION, true, "NoFindings", "nodes report no problem"),
    }
}

/// PURE. The condition of a site that `cluster` serves.
pub(super) fn judge_site(cluster: &CacheCluster, site: &CacheSite) -> ConditionUpdate {
    let name = listed::name_in_cluster(site);
    let findings = cluster.status.as_ref().map_or(&[][..], |status| &status.findings);
    let mut conditions = cluster.status.iter().flat_map(|status| &status.conditions);
    let is_complete = findings.len() < FINDINGS_MAX
        && conditions.any(|it| it.type_ == REPORTED && it.status == "True");
    let gap = "the cluster's status lacks the nodes' findings: run `shoal status`";
    judge(findings.iter().find(|it| it.site.as_ref() == Some(&name)), (!is_complete).then_some(gap))
}

/// PURE. Whether the site's condition no longer matches its cluster's findings.
pub fn is_outdated(cluster: &CacheCluster, site: &CacheSite) -> bool {
    let mut conditions = site.status.iter().flat_map(|status| &status.conditions);
    conditions.any(|it| it.type_ == CONDITION && it.message != judge_site(cluster, site).message)
}

/// PURE. The warnings and critical findings of a report.
fn convert_report(report: ClusterReportResponse) -> Result<Vec<ClusterFinding>, String> {
    let health = report.health.ok_or("members report findings from release 0.5 on")?;
    let of_sites = report
        .sites
        .iter()
        .flat_map(|site| site.findings.iter().map(|finding| (Some(site.name.as_str()), finding)));
    let of_cluster = health.findings.iter().filter(|it| !it.code.starts_with("site"));
    let all = of_cluster.map(|finding| (None, finding)).chain(of_sites);
    let convert = |(label, finding): (Option<&str>, &ReportedFinding)| ClusterFinding {
        critical: finding.level == "critical",
        code: finding.code.clone(),
        site: label.and_then(|label| label.split('/').next()).map(str::to_owned),
        message: describe(label, finding),
    };
    Ok(all.filter(|(_, it)| matches!(&*it.level, "warning" | "critical")).map(convert).collect())
}

fn describe(site: Option<&str>, finding: &ReportedFinding) -> String {
    let Some((site, cause)) = site.zip(SiteCause::find(&finding.cause)) else {
        let is_figure = |word: &str| word.trim_start_matches('(').starts_with(char::is_numeric);
        let words = finding.message.split(' ').map(|word| if is_figure(word) { "…" } else { word });
        let separator = if finding.remedy.is_empty() { "" } else { "; " };
        return format!("{}{separator}{}", words.collect::<Vec<_>>().join(" "), finding.remedy);
    };
    let mut names = finding.names.clone();
    names.sort();
    let named = if names.is_empty() { String::new() } else { format!(" ({})", names.join(", ")) };
    let remedy = cause.remedy.replace("forwarded.trust", TRUST_SETTINGS);
    // The code of errors is `site`, which would only repeat the word.
    let code = match finding.code.as_str() {
        "site" => " is failing".to_owned(),
        code => format!(", {code}"),
    };
    format!("site {site}{code}: {}{named}. {remedy}", cause.explanation)
}

/// PURE. Finds a Kubernetes node without which the super-nodes would have no majority.
fn find_shared_machine(pods: &Pods) -> Option<ClusterFinding> {
    let mut by_machine: BTreeMap<&String, Vec<&str>> = BTreeMap::new();
    for (name, pod) in pods {
        if let Some(machine) = pod.spec.as_ref().and_then(|spec| spec.node_name.as_ref()) {
            by_machine.entry(machine).or_default().push(name);
        }
    }
    let is_vital = |names: &Vec<&str>| names.len() > 1 && names.len() * 2 >= pods.len();
    let (machine, names) = by_machine.into_iter().find(|(_, names)| is_vital(names))?;
    let message = format!(
        "{} run on the Kubernetes node {machine}, whose loss would end the quorum; add a Kubernetes \
         node, and delete the CacheMember of one of them",
        format_names(&names)
    );
    Some(ClusterFinding { critical: false, code: "shared_machine".to_owned(), site: None, message })
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use serde_json::json;

    use super::*;

    #[test]
    fn messages_do_not_change_with_the_figures() {
        let convert = |count: u32| {
            let message = format!("n-1 is {count} s ahead ({count} %)");
            let finding = |level: &str, code: &str, cause: &str| json!({ "level": level, "code": code, "cause": cause, "message": message });
            let errors = finding("critical", "site", "origin_error");
            let own = [
                finding("warning", "clock_skew", ""),
                finding("info", "joining", ""),
                errors.clone(),
            ];
            let sites = json!([
                { "name": "shop", "findings": [errors] },
                { "name": "images/a.test", "findings": [finding("warning", "site_new", "newer")] },
            ]);
            let report = json!({ "health": { "findings": own }, "sites": sites });
            convert_report(serde_json::from_value(report).unwrap()).unwrap()
        };
        let found = convert(7);
        assert_eq!(found, convert(120));
        let subjects: Vec<_> = found.iter().map(|it| (it.site.as_deref(), it.critical)).collect();
        assert_eq!(subjects, [(None, false), (Some("shop"), true), (Some("images"), false)]);
        assert!(
            found[1]
                .message
                .starts_with("site shop is failing: The origin itself sends the errors"),
            "{found:?}"
        );
        assert!(convert_report(ClusterReportResponse::default()).is_err());
    }

    #[test]
    fn a_machine_is_reported_if_its_loss_ends_the_quorum() {
        for (machines, is_reported) in
            [("a", false), ("abc", false), ("aba", true), ("aabbc", false), ("aaabc", true)]
        {
            let build_pod = |(index, machine): (usize, char)| {
                let pod = json!({ "spec": { "containers": [], "nodeName": machine } });
                (index.to_string(), Arc::new(serde_json::from_value(pod).unwrap()))
            };
            let pods: Pods = machines.char_indices().map(build_pod).collect();
            assert_eq!(find_shared_machine(&pods).is_some(), is_reported, "{machines}");
        }
    }
}
