//! PURE. Formats a cluster's status as text.

use std::collections::BTreeMap;
use std::time::{Duration, UNIX_EPOCH};

use shoal_base::health::{ClusterHealth, HealthLevel};
use shoal_proto::units::format_size;

use crate::admin::regions::RegionStatus;
use crate::admin::sites::SiteSummary;
use crate::admin::waits::{Percentiles, format_ms};
use crate::admin::{ClusterReport, Hits, MemberReport, SelectionChange, SelectionStatus};
use crate::cli::output::{Column, PLAIN, RED, format_percent, format_table, or_dash};

const BOLD: &str = "\x1b[1m";
/// Most sites that are shown.
const SITES_SHOWN_MAX: usize = 20;

/// The report; with colours only for terminals.
pub(super) fn format_report(report: &ClusterReport, colours: bool) -> String {
    let leader = report.leader.as_deref().unwrap_or("none known");
    let mode = report.mode.as_ref();
    let lines = [
        Some(format!(
            "cluster {}, leader {leader}, term {}, applied position {}",
            report.cluster_id, report.term, report.applied_position
        )),
        Some(format_health(&report.health)),
        mode.map(|mode| {
            format!("mode {} since {}: {}", mode.name, format_date(mode.since_ms), mode.why)
        }),
        report.selection.as_ref().map(format_selection),
        report.pins.and_then(|pins| pins.describe()),
        format_builds(report),
    ];
    let head = lines.into_iter().flatten().collect::<Vec<_>>().join("\n");
    let members = member_table(report);
    let nodes = node_table(report);
    let sites = site_table(report) + &region_table(report);
    let plain = format!("{head}\n\n{members}\n{nodes}\n{sites}{}", format_totals(report));
    if colours { colourise(&plain, report) } else { plain }
}

/// One line per finding, or the summary if there is none.
fn format_health(health: &ClusterHealth) -> String {
    let lines: Vec<_> = health.findings.iter().map(ToString::to_string).collect();
    if lines.is_empty() { health.summary.clone() } else { lines.join("\n") }
}

/// Lists the members per build if they run different builds, as during an upgrade.
fn format_builds(report: &ClusterReport) -> Option<String> {
    let mut builds: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    for member in report.members.iter().filter(|member| !member.seen.version.is_empty()) {
        builds.entry(&member.seen.version).or_default().push(&member.seen.name);
    }
    let groups = builds.iter().map(|(build, names)| format!("{build} on {}", names.join(", ")));
    (builds.len() > 1).then(|| format!("builds differ: {}", groups.collect::<Vec<_>>().join("; ")))
}

fn member_table(report: &ClusterReport) -> String {
    let columns: &[Column<'_, MemberReport>] = &[
        ("member", &|member| member.seen.name.clone()),
        ("role", &|member| if member.seen.auto { "auto" } else { &member.seen.role }.to_owned()),
        ("state", &|member| member.state_label().to_owned()),
        ("tier", &|member| member.tier_label(report).to_owned()),
        (">applied", &|member| or_dash(member.applied_position)),
        ("cluster", &|member| text_or_dash(&member.seen.cluster_address)),
        ("edge", &|member| text_or_dash(&member.seen.edge_address)),
        ("admin", &|member| text_or_dash(&member.seen.admin_address)),
        ("version", &|member| text_or_dash(&member.seen.version)),
    ];
    format_table(&report.members, columns)
}

/// Describes the selection of voters in one or two lines.
fn format_selection(selection: &SelectionStatus) -> String {
    let SelectionStatus { wanted, voters, state, last_change, candidates } = selection;
    let scores = candidates.iter().map(|rated| format!("{} {:.1}", rated.name, rated.score));
    let scores = scores.collect::<Vec<_>>().join(", ");
    let line = format!("selection {voters} of {wanted} voters: {state}; scores {scores}");
    let Some(SelectionChange { kind, promoted, demoted, reason, at_ms }) = last_change else {
        return line;
    };
    let who = match (promoted, demoted) {
        (Some(into), Some(out)) => format!("{out} by {into}"),
        (Some(one), None) | (None, Some(one)) => one.clone(),
        (None, None) => String::new(),
    };
    format!("{line}\nlast change {kind} {who}, {}: {reason}", format_date(*at_ms))
}

fn node_table(report: &ClusterReport) -> String {
    let size = |bytes: Option<u64>| or_dash(bytes.map(format_size));
    let hits =
        |member: &MemberReport, select: fn(Hits) -> u64| or_dash(member.figures.hits.map(select));
    let columns: &[Column<'_, MemberReport>] = &[
        ("node", &|member| member.seen.name.clone()),
        (">cached", &|member| size(member.figures.cached_bytes)),
        (">objects", &|member| or_dash(member.figures.cached_objects)),
        (">budget", &|member| size(member.figures.budget_bytes)),
        (">memory", &|member| hits(member, |hits| hits.memory)),
        (">disk", &|member| hits(member, |hits| hits.disk)),
        (">peer", &|member| hits(member, |hits| hits.peer)),
        (">origin", &|member| hits(member, |hits| hits.origin)),
        (">pass", &|member| hits(member, |hits| hits.pass)),
        (">origin in", &|member| size(member.figures.origin_bytes)),
        (">peers in", &|member| size(member.figures.peer_bytes_in)),
        (">peers out", &|member| size(member.figures.peer_bytes_out)),
    ];
    format_table(
        report.members.iter().filter(|member| member.seen.role == "node" || member.seen.auto),
        columns,
    )
}

/// The table of sites, followed by an empty line; nothing before the first request.
fn site_table(report: &ClusterReport) -> String {
    let columns: &[Column<'_, SiteSummary>] = &[
        ("site", &|site| site.name.clone()),
        ("origin", &|site| site.origin_state.name().to_owned()),
        (">requests", &|site| site.total.counts.requests.to_string()),
        (">5xx", &|site| site.total.counts.server_errors.to_string()),
        (">stale", &|site| site.total.counts.stale_responses.to_string()),
        (">origin errors", &|site| site.total.counts.origin_errors.to_string()),
        (">request offload", &|site| format_percent(site.total.request_offload_percent)),
        (">byte offload", &|site| format_percent(site.total.byte_offload_percent)),
    ];
    let table = format_table(report.sites.iter().take(SITES_SHOWN_MAX), columns);
    match report.sites.len() {
        0 => String::new(),
        1..=SITES_SHOWN_MAX => format!("{table}\n"),
        all => format!("{table}{SITES_SHOWN_MAX} of {all} sites; --json has all\n\n"),
    }
}

/// The table of regions and parents, followed by an empty line; nothing if there are none.
fn region_table(report: &ClusterReport) -> String {
    let parents = report.parents.iter().map(|parent| RegionStatus {
        site: parent.site.clone(),
        name: "(parent)".to_owned(),
        state: parent.problem.clone().unwrap_or_else(|| "followed".to_owned()),
        behind_s: parent.behind_s,
        ..RegionStatus::default()
    });
    let rows: Vec<_> = parents.chain(report.regions.iter().cloned()).collect();
    let columns: &[Column<'_, RegionStatus>] = &[
        ("region", &|region| region.name.clone()),
        ("site", &|region| region.site.clone()),
        (">behind", &|region| format!("{} s", region.behind_s)),
        (">pending", &|region| region.pending.to_string()),
        ("state", &|region| match &region.waiting_for[..] {
            [] => region.state.clone(),
            names => format!("{}: waits for {}", region.state, names.join(", ")),
        }),
    ];
    if rows.is_empty() { String::new() } else { format_table(&rows, columns) + "\n" }
}

fn format_totals(report: &ClusterReport) -> String {
    let totals = &report.totals;
    let Hits { memory, disk, peer, origin, pass } = totals.hits;
    // Only the sites count the responses that Shoal generates itself.
    let of_sites: u64 = report.sites.iter().map(|site| site.total.counts.requests).sum();
    let all = of_sites.max(totals.hits.sum());
    let own = match all - totals.hits.sum() {
        0 => String::new(),
        count => format!(", generated by Shoal {count}"),
    };
    let of_requests = format_percent(totals.request_offload_percent);
    let of_bytes = format_percent(totals.offload_percent);
    let first_byte = totals.first_byte_ms.map_or_else(String::new, |Percentiles { p50, p99 }| {
        format!("first byte p50 {}, p99 {}\n", format_ms(p50), format_ms(p99))
    });
    format!(
        "requests {all}: memory {memory}, disk {disk}, peer {peer}, origin {origin}, pass {pass}{own}\n\
         to clients {}, from origins {}; cached {}\n\
         offload {of_requests} of requests, {of_bytes} of bytes\n{first_byte}",
        format_size(totals.response_bytes),
        format_size(totals.origin_bytes),
        format_size(totals.cached_bytes),
    )
}

/// Headings bold, problems and the lines of members that are not up in red.
fn colourise(plain: &str, report: &ClusterReport) -> String {
    let not_up = |line: &str| {
        report.members.iter().any(|member| {
            member.state_label() != "up"
                && line.split(' ').next() == Some(member.seen.name.as_str())
        })
    };
    let problems = report.health.findings.iter().filter(|it| it.level >= HealthLevel::Warning);
    let problems: Vec<_> = problems.map(ToString::to_string).collect();
    let is_problem = |line: &str| problems.iter().any(|problem| problem == line);
    let lines = plain.lines().map(|line| match line {
        line if is_problem(line) => format!("{RED}{line}{PLAIN}\n"),
        heading
            if ["member ", "node ", "site ", "region "]
                .iter()
                .any(|it| heading.starts_with(*it)) =>
        {
            format!("{BOLD}{heading}{PLAIN}\n")
        }
        line if not_up(line) => format!("{RED}{line}{PLAIN}\n"),
        line => format!("{line}\n"),
    });
    lines.collect()
}

/// Formats a Unix time as an HTTP date.
pub(in crate::cli) fn format_date(unix_ms: u64) -> String {
    let moment = UNIX_EPOCH.checked_add(Duration::from_millis(unix_ms)).unwrap_or(UNIX_EPOCH);
    httpdate::fmt_http_date(moment)
}

fn text_or_dash(text: &str) -> String {
    or_dash(Some(text).filter(|text| !text.is_empty()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::admin::CandidateStatus;
    use crate::admin::report::tests::sample;

    const EXPECTED: &str = "\
cluster c, leader super-1, term 2, applied position 42
the origin of site \"shop\" is failing: in the last minute, 3 of 6 origin requests failed; 1 of 12 responses were 5xx and 2 were stale. Requests to the origin fail; read the logs of the node and the origin
node-10 is silent; check the process, and the route to the admin listener
mode super-node since Tue, 14 Nov 2023 22:13:20 GMT: 3 voters keep the index

member   role   state   tier    applied  cluster      edge         admin        version
super-0  super  up      voter        41  127.0.0.1:1  -            127.0.0.1:3  0.1.0
super-1  super  up      leader       42  127.0.0.1:1  -            127.0.0.1:3  0.1.0
node-2   node   up      -            41  127.0.0.1:1  127.0.0.1:2  127.0.0.1:3  0.1.0
node-10  node   silent  -             -  127.0.0.1:1  127.0.0.1:2  127.0.0.1:3  0.1.0

node     cached  objects  budget  memory  disk  peer  origin  pass  origin in  peers in  peers out
node-2    3 MiB        7   1 GiB       5     4     3       2     1      125 B      11 B       12 B
node-10       -        -       -       -     -     -       -     -          -         -          -

site  origin   requests  5xx  stale  origin errors  request offload  byte offload
shop  failing        15    1      2              3          60.00 %       87.50 %

requests 15: memory 5, disk 4, peer 3, origin 2, pass 1
to clients 1000 B, from origins 125 B; cached 3 MiB
offload 60.00 % of requests, 87.50 % of bytes
first byte p50 < 0.5 ms, p99 9.7 ms
";

    #[test]
    fn status_is_formatted_as_tables() {
        assert_eq!(format_report(&sample(), false), EXPECTED);
    }

    #[test]
    fn different_builds_are_named() {
        let mut report = sample();
        report.members[2].seen.version = "0.1.0+1a2b3c4d5e6f".into();
        let shown = format_report(&report, false);
        let line =
            "builds differ: 0.1.0 on super-0, super-1, node-10; 0.1.0+1a2b3c4d5e6f on node-2\n";
        assert!(shown.contains(line), "{shown}");
    }

    #[test]
    fn voter_selection_is_shown() {
        let mut report = sample();
        report.members[0].seen.auto = true;
        (report.members[1].seen.auto, report.members[1].seen.voter) = (true, true);
        (report.members[2].seen.auto, report.members[2].score) = (true, Some(41.25));
        let rated = |name: &str, standing: &str, score| CandidateStatus {
            name: name.into(),
            node_id: format!("id-of-{name}"),
            standing: standing.into(),
            score,
        };
        report.selection = Some(SelectionStatus {
            wanted: 3,
            voters: 3,
            state: "settled".into(),
            last_change: Some(SelectionChange {
                kind: "replace".into(),
                promoted: Some("super-1".into()),
                demoted: Some("node-2".into()),
                reason: "a voter was lost".into(),
                at_ms: 1_700_000_000_000,
            }),
            candidates: vec![rated("super-1", "voter", 52.0), rated("node-2", "standby", 41.25)],
        });
        let shown = format_report(&report, false);
        let selection = "selection 3 of 3 voters: settled; scores super-1 52.0, node-2 41.2\n\
             last change replace node-2 by super-1, Tue, 14 Nov 2023 22:13:20 GMT: a voter was lost";
        assert!(shown.contains(selection), "{shown}");
        assert!(shown.contains("super-1  auto  up      leader"), "{shown}");
        assert!(shown.contains("node-2   auto  up      standby"), "{shown}");
    }

    #[test]
    fn colours_do_not_change_the_text() {
        let shown = format_report(&sample(), true);
        assert!(shown.contains("\x1b[31mnode-10"), "{shown}");
        let mut stripped = shown;
        for code in [RED, BOLD, PLAIN] {
            stripped = stripped.replace(code, "");
        }
        assert_eq!(stripped, EXPECTED);
    }

    #[test]
    fn the_total_includes_shoals_own_errors() {
        let mut report = sample();
        report.sites[0].total.counts.requests += 10;
        let shown = format_totals(&report);
        assert!(shown.starts_with("requests 25:") && shown.contains("by Shoal 10"), "{shown}");
    }

    #[test]
    fn a_refused_certificate_is_named_once_with_its_members() {
        let mut report = sample();
        for member in &mut report.members[2..] {
            member.certificate_problems.push("a.crt has expired".into());
        }
        report.health = crate::admin::health::judge_report(&report);
        let shown = format_report(&report, false);
        assert!(shown.contains("\ncertificate on node-2, node-10: a.crt has expired\n"), "{shown}");
    }
}
