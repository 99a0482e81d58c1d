//! What a real cluster says at `/metrics`, held to Prometheus' own rules for names and units, and to
//! what dashboards and alerts ask for. Whether panels show data is for `make live`.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::common::{Client, Cluster, Origin, Setup, run, turn};

/// Saves what every member says.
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
fn prometheus_dashboards_and_rules_find_what_they_expect() {
    if Command::new("promtool").arg("--version").output().is_err() {
        return crate::skip::skip("promtool is missing: ci/deps.sh charts");
    }
    let _turn = turn();
    let folder = tempfile::tempdir().unwrap();
    let origin = Origin::start(&[]);
    let cluster = Setup::new(folder.path(), origin.url()).members(1, 2).start();
    for target in ["/o/5000/small", "/o/3000000/large"] {
        for node in [0, 1, 0] {
            assert_eq!(cluster.edge(node).get(target).unwrap().head.status, 200);
        }
    }
    let scrapes = scrape(&cluster, folder.path());
    for file in &scrapes {
        let mut linter = Command::new("promtool");
        linter.args(["check", "metrics"]);
        let done = linter.stdin(File::open(file).unwrap()).output().unwrap();
        let told = String::from_utf8_lossy(&done.stderr);
        assert!(done.status.success() && told.is_empty(), "{}: {told}", file.display());
    }
    let mut names = Command::new("python3");
    let done = run(names.args(["../deploy/checks/dashboards.py", "../deploy"]).args(&scrapes));
    assert_eq!(done.code, Some(0), "{}{}", done.output, done.errors);
}
