//! Checks a real cluster's `/metrics` against Prometheus' rules for names and units, and against
//! the metrics that dashboards and alerts use. `make live` checks that panels show data.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use crate::common::{Client, Cluster, ClusterSetup, Origin, run, turn, until};

/// Saves every member's metrics to a file.
fn scrape(cluster: &Cluster, folder: &Path) -> Vec<PathBuf> {
    let save = |member: &str| {
        let reply = Client::new(cluster.admin_url(member)).get("/metrics").unwrap();
        assert_eq!(reply.head.status, 200, "{member}");
        let file = folder.join(format!("{member}.prom"));
        fs::write(&file, reply.body).unwrap();
        file
    };
    ["super-0", "node-0", "node-1"].map(save).into()
}

#[test]
fn metrics_pass_promtool_and_cover_dashboards_and_alerts() {
    if Command::new("promtool").arg("--version").output().is_err() {
        return crate::skip::skip("promtool is missing: ci/deps.sh charts");
    }
    let _turn = turn();
    let folder = tempfile::tempdir().unwrap();
    let origin = Origin::start(&[]);
    let cluster = ClusterSetup::new(folder.path(), origin.url()).members(1, 2).start();
    // The series of uncached responses appear with the first one.
    for target in ["/o/5000/small", "/o/3000000/large", "/o/100/uncached?cc=no-store"] {
        for node in [0, 1, 0] {
            assert_eq!(cluster.edge(node).get(target).unwrap().head.status, 200);
        }
    }
    until("a finding has a series", Duration::from_secs(30), || {
        cluster.edge(0).get("/o/100/busy?status=500&cc=no-store").unwrap();
        (cluster.metric("node-0", "shoal_site_findings") > 0.0).then_some(())
    });
    // Those of regions need a site that has a region and a parent.
    let origin_key = format!("origin={}", origin.url());
    let keys = ["hosts=far.test", &origin_key, "regions=[\"eu\"]", "parent_token=eu"];
    let set = cluster.control("node-0", &[&["site", "set", "far"], &keys[..]].concat());
    assert_eq!(set.code, Some(0), "{}", set.errors);
    until("the site has its series", Duration::from_secs(30), || {
        let read = |file| fs::read_to_string(file).unwrap();
        let text: String = scrape(&cluster, folder.path()).into_iter().map(read).collect();
        let names = ["shoal_region_behind_seconds{", "shoal_parent_behind_seconds{"];
        names.iter().all(|name| text.contains(name)).then_some(())
    });
    let scrapes = scrape(&cluster, folder.path());
    for file in &scrapes {
        let mut linter = Command::new("promtool");
        linter.args(["check", "metrics"]);
        let done = linter.stdin(File::open(file).unwrap()).output().unwrap();
        let errors = String::from_utf8_lossy(&done.stderr);
        assert!(done.status.success() && errors.is_empty(), "{}: {errors}", file.display());
    }
    let mut names = Command::new("python3");
    let done = run(names.args(["../deploy/checks/dashboards.py", "../deploy"]).args(&scrapes));
    assert_eq!(done.code, Some(0), "{}{}", done.output, done.errors);
}
