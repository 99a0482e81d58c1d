//! PURE. Derives the verdict on a cluster's health from its report. `shoal_base::health` judges the
//! quorum and the members' states; this module adds what members report about themselves.

use std::collections::BTreeMap;

use shoal_base::health::HealthLevel::{self, Critical, Info, Warning};
use shoal_base::health::{ClusterHealth, HealthFinding, ObservedMember, format_names};
use shoal_base::health::{PurgeObstacle, describe_failing_purges};

use super::pins::PinCounts;
use super::regions::judge_regions;
use super::{ClusterReport, MemberReport, MemberStatus};

/// Smallest clock skew that is reported, in milliseconds.
const SKEW_MS_MIN: u64 = 5_000;
/// From these shares on, a store has reached a limit. The alert `ShoalStoreObjectLimit` uses the same.
const FULL_OBJECTS_PERCENT: u64 = 99;
const FULL_BUDGET_PERCENT: u64 = 90;
/// Most findings about sites, and about each kind of certificate problem.
const FINDINGS_PER_KIND_MAX: usize = 20;

/// Judges everything in `report` except its own `health`.
pub(crate) fn judge_report(report: &ClusterReport) -> ClusterHealth {
    let members = &report.members;
    let mut further = judge_nodes(report);
    further.extend(judge_purges(report));
    further.extend(judge_overload(members));
    further.extend(members.iter().filter_map(judge_disk));
    further.extend(judge_certificates(members, Critical, "certificate_refused", |it| {
        it.certificate_problems.as_slice()
    }));
    further.extend(judge_certificates(members, Warning, "certificate_expiring", |it| {
        it.certificate_warning.as_slice()
    }));
    further.extend(judge_clocks(members));
    further.extend(judge_pins(report.pins.unwrap_or_default()));
    further.extend(judge_regions(&report.regions, &report.parents));
    let of_sites = report.sites.iter().flat_map(|site| &site.findings);
    further.extend(of_sites.take(FINDINGS_PER_KIND_MAX).map(|it| it.finding.clone()));
    let observed: Vec<_> = members.iter().map(observe_member).collect();
    ClusterHealth::judge(report.leader.is_some(), &observed, further)
}

fn observe_member(member: &MemberReport) -> ObservedMember<'_> {
    let seen = &member.seen;
    ObservedMember {
        name: &seen.name,
        is_voter: seen.voter,
        is_up: seen.state == "up",
        is_draining: seen.draining,
        answers: member.reachable,
        is_disconnected: member.disconnected,
    }
}

/// Only super-nodes know whether purges succeed. This adds what the members' answers show.
fn judge_purges(report: &ClusterReport) -> Option<HealthFinding> {
    report.leader.as_ref()?;
    let Some(blockers) = &report.purge_blockers else {
        let is_missing =
            |it: &MemberStatus| !it.edge_address.is_empty() && it.state != "up" && !it.draining;
        return report.members.iter().any(|member| is_missing(&member.seen)).then(|| {
            let message = "purges may fail: no super-node reports whether enough nodes confirm them";
            HealthFinding::new(Warning, "purges_unknown", message).with_remedy(
                "try a purge; super-nodes report this from release 0.5 on, at their admin listeners",
            )
        });
    };
    let find_obstacle = |name: &str| match report.members.iter().find(|it| it.seen.name == name) {
        Some(member) if member.disconnected => PurgeObstacle::Disconnected,
        Some(member) if member.seen.state == "up" => PurgeObstacle::Stalled,
        Some(member) if member.reachable => PurgeObstacle::Disconnected,
        _ => PurgeObstacle::Gone,
    };
    let blockers: Vec<_> = blockers.iter().map(|name| (&**name, find_obstacle(name))).collect();
    describe_failing_purges(&blockers)
}

fn judge_nodes(report: &ClusterReport) -> Vec<HealthFinding> {
    let find = |level, code, state: &str, is_affected: fn(&MemberReport) -> bool| {
        let affected = report.members.iter().filter(|member| is_affected(member));
        let names: Vec<_> = affected.map(|member| member.seen.name.as_str()).collect();
        HealthFinding::for_members(level, code, &names, state)
    };
    let cut_off = find(Warning, "cut_off", "cut off, and revalidating with origins", |it| {
        it.knows_all_purges == Some(false)
    });
    let stalled = find(Warning, "drain_stalled", "draining, and stalled", |it| {
        it.drain.as_ref().is_some_and(|drain| drain.stalled)
    });
    let state = "caching as usual, but purges, site changes, pins and joins need a quorum";
    let caching = find(Info, "caching_without_quorum", state, |it| {
        it.knows_all_purges == Some(true) && it.mode.as_deref() == Some("pure")
    });
    let cut_off = cut_off.map(|it| {
        it.with_remedy(
            "start the members that have stopped, or check the cluster port and the certificates",
        )
    });
    let state = "at the limit of store.objects, with part of store.budget unused";
    let limited = find(Info, "object_limit", state, is_limited_by_objects).map(|it| {
        it.with_remedy("raise store.objects, or the memory limit from which its default follows")
    });
    [cut_off, stalled, caching, limited].into_iter().flatten().collect()
}

/// One finding per cause, since each has its own remedy.
fn judge_overload(members: &[MemberReport]) -> Vec<HealthFinding> {
    let mut affected: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    for member in members {
        for cause in &member.overload_causes {
            affected.entry(cause.as_str()).or_default().push(&member.seen.name);
        }
    }
    let findings = affected.iter().filter_map(|(cause, names)| {
        let state = format!("overloaded, and refusing requests for lack of {cause}");
        let finding = HealthFinding::for_members(Warning, "overloaded", names, &state)?;
        Some(finding.with_remedy(format!("add nodes, or give them more {cause}")))
    });
    findings.take(FINDINGS_PER_KIND_MAX).collect()
}

fn is_limited_by_objects(member: &MemberReport) -> bool {
    let figures = &member.figures;
    let percent =
        |used: Option<u64>, limit: Option<u64>| used?.saturating_mul(100).checked_div(limit?);
    percent(figures.cached_objects, figures.objects_max)
        .is_some_and(|it| it >= FULL_OBJECTS_PERCENT)
        && percent(figures.cached_bytes, figures.budget_bytes)
            .is_some_and(|it| it < FULL_BUDGET_PERCENT)
}

fn judge_disk(member: &MemberReport) -> Option<HealthFinding> {
    let disk = member.log_disk.as_ref()?;
    let message = format!("{} has a {}", member.seen.name, disk.problem.as_ref()?);
    let finding = HealthFinding::new(if disk.hung { Critical } else { Warning }, "disk", message);
    Some(finding.with_remedy("check the disk of its node.data_dir"))
}

/// One finding per problem, since nodes usually share their sites' certificates.
fn judge_certificates(
    members: &[MemberReport],
    level: HealthLevel,
    code: &'static str,
    list_problems: fn(&MemberReport) -> &[String],
) -> Vec<HealthFinding> {
    let mut affected: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    for member in members {
        for problem in list_problems(member) {
            affected.entry(problem.as_str()).or_default().push(&member.seen.name);
        }
    }
    let findings = affected.iter().map(|(problem, names)| {
        HealthFinding::new(
            level,
            code,
            format!("certificate on {}: {problem}", format_names(names)),
        )
    });
    findings.take(FINDINGS_PER_KIND_MAX).collect()
}

fn judge_clocks(members: &[MemberReport]) -> Option<HealthFinding> {
    let wrong = members.iter().filter_map(|member| {
        let skew_ms = member.clock_skew_ms.filter(|ms| ms.unsigned_abs() >= SKEW_MS_MIN)?;
        let direction = if skew_ms > 0 { "ahead" } else { "behind" };
        let seconds = (skew_ms.unsigned_abs() + 500) / 1_000;
        Some(format!("{} is {seconds} s {direction}", member.seen.name))
    });
    let wrong = wrong.collect::<Vec<_>>().join(", ");
    (!wrong.is_empty()).then(|| {
        HealthFinding::new(Warning, "clock_skew", format!("clock skew: {wrong}"))
            .with_remedy("synchronise the clocks, as with NTP")
    })
}

fn judge_pins(pins: PinCounts) -> impl Iterator<Item = HealthFinding> {
    let states = [
        (pins.lost, Critical, "pins_lost", "objects without any copy"),
        (pins.degraded, Warning, "pins_degraded", "too few copies"),
    ];
    states.into_iter().filter(|(count, ..)| *count > 0).map(|(count, level, code, problem)| {
        let subject = if count == 1 { "pin has" } else { "pins have" };
        HealthFinding::new(level, code, format!("{count} {subject} {problem}"))
            .with_remedy("see `shoal pins`")
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::admin::report::tests::sample;

    /// Judges a voter, a learner and two nodes that were healthy before `change`.
    fn judge(change: impl FnOnce(&mut ClusterReport)) -> ClusterHealth {
        let mut report = sample();
        report.sites.clear();
        report.members[3].reachable = true;
        change(&mut report);
        judge_report(&report)
    }

    fn list_codes(health: &ClusterHealth) -> Vec<&str> {
        health.findings.iter().map(|finding| finding.code).collect()
    }

    #[test]
    fn members_that_all_answer_are_healthy_only_with_a_leader() {
        let health = judge(|_| {});
        assert_eq!((health.level, &*health.summary), (HealthLevel::Ok, "all 4 members are up"));
        let health = judge(|report| report.leader = None);
        assert_eq!(health.level, Critical);
        assert_eq!(health.summary, "no quorum: 1 of 1 voters answer, but have no leader");
    }

    #[test]
    fn the_object_limit_is_reported_only_while_it_leaves_the_budget_unused() {
        for (objects, bytes, is_reported) in
            [(4080, 1 << 29, true), (4000, 1 << 29, false), (4096, 1 << 30, false)]
        {
            let health = judge(|report| {
                let figures = &mut report.members[2].figures;
                figures.cached_objects = Some(objects);
                figures.cached_bytes = Some(bytes);
            });
            assert_eq!(list_codes(&health) == ["object_limit"], is_reported, "{objects} objects");
        }
    }

    #[test]
    fn a_node_that_refuses_requests_is_reported_with_what_it_lacks() {
        let health = judge(|report| report.members[2].overload_causes = vec!["cpu".into()]);
        assert_eq!((health.level, list_codes(&health)), (Warning, vec!["overloaded"]));
        assert_eq!(health.summary, "node-2 is overloaded, and refusing requests for lack of cpu");
    }

    #[test]
    fn a_closed_admin_port_is_no_lost_quorum() {
        assert_eq!(list_codes(&judge(|report| report.members[0].reachable = false)), ["silent"]);
    }

    #[test]
    fn nodes_without_a_quorum_are_caching_or_cut_off() {
        let health = judge(|report| {
            report.leader = None;
            report.members[2].mode = Some("pure".into());
            report.members[2].knows_all_purges = Some(true);
            report.members[3].knows_all_purges = Some(false);
        });
        assert_eq!(list_codes(&health), ["no_quorum", "cut_off", "caching_without_quorum"]);
        assert!(health.findings[1].message.starts_with("node-10 is cut off"));
    }

    /// Judges a cluster whose two nodes are listed as down. The first `running` of them answer.
    fn judge_without_nodes(running: usize, blockers: Option<&[&str]>) -> ClusterHealth {
        judge(|report| {
            report.purge_blockers = blockers.map(|all| all.iter().map(|it| (*it).into()).collect());
            for (at, node) in report.members[2..].iter_mut().enumerate() {
                node.seen.state = "down".into();
                node.reachable = at < running;
                node.disconnected = at < running;
            }
        })
    }

    #[test]
    fn only_a_super_node_decides_whether_purges_fail() {
        assert_eq!(list_codes(&judge_without_nodes(0, Some(&[]))), ["down"]);
        assert_eq!(list_codes(&judge_without_nodes(0, None)), ["down", "purges_unknown"]);
        let health = judge(|report| report.purge_blockers = Some(vec!["forgotten".into()]));
        assert_eq!((health.level, &*health.summary), (Critical, "purges fail: forgotten is down"));
    }

    #[test]
    fn only_nodes_that_do_not_answer_are_proposed_as_lost() {
        let health = judge_without_nodes(1, Some(&["node-10", "node-2"]));
        assert_eq!(list_codes(&health), ["most_nodes_down", "disconnected", "down"]);
        let summary = "purges fail: node-2 is running, but disconnected, and node-10 is down";
        assert_eq!(health.summary, summary);
        assert!(health.findings[0].remedy.contains("`shoal node lost node-10`"));
    }
}
