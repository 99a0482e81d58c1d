//! Tests the kubectl plugin.

use std::path::Path;
use std::process::Command;

use serde_json::json;
use shoal_operator::crd::{CacheCluster, CachePool, CachePurge};

use crate::fixture::OperatorFixture;
use crate::members::locked;
use crate::plane::{ControlPlane, eventually, programs};

/// Runs `kubectl shoal`. Returns its output, as an error if it failed.
pub(crate) fn shoal(plane: &ControlPlane, space: &str, args: &[&str]) -> Result<String, String> {
    let path = std::env::var("PATH").unwrap_or_default();
    let plugin = Path::new(env!("CARGO_MANIFEST_DIR")).join("../deploy/kubectl-shoal");
    let output = Command::new(plugin)
        .args(args)
        .args(["--namespace", space])
        .env("PATH", format!("{}:{path}", programs().display()))
        .env("KUBECONFIG", plane.file("kubeconfig"))
        .output()
        .unwrap();
    let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    if output.status.success() { Ok(text) } else { Err(text) }
}

pub(crate) async fn commands_work(plane: &ControlPlane, fixture: &OperatorFixture) {
    let status = shoal(plane, fixture.space, &["status"]).unwrap();
    assert!(status.contains("cachecluster.shoal.dev/demo"), "{status}");
    assert!(shoal(plane, fixture.space, &["stauts"]).unwrap_err().contains("there is no command"));
    assert!(shoal(plane, fixture.space, &["mirror"]).unwrap_err().contains("no pool of this"));

    let purged = locked(&fixture.tier).purged.len();
    let url = "http://docs.example.com/a";
    shoal(plane, fixture.space, &["purge", "demo", url]).unwrap();
    assert_eq!(locked(&fixture.tier).purged[purged]["purges"], json!([{ "url": url }]));
    let made = fixture.api::<CachePurge>().list(&Default::default()).await.unwrap();
    assert!(made.iter().any(|it| it.metadata.name.as_ref().unwrap().starts_with("by-hand-")));

    fixture.patch_cluster(json!({ "mode": "Plan", "superNodes": { "replicas": 5 } })).await;
    eventually("a plan", || async {
        let plan = shoal(plane, fixture.space, &["plan"]).unwrap();
        plan.contains("CreateMember : 3 super-nodes, 5 are wanted; waits for PlanMode")
            .then_some(())
    })
    .await;
    fixture.patch_cluster(json!({ "mode": "Apply", "superNodes": { "replicas": 3 } })).await;

    let before = fixture.pods("node").await;
    shoal(plane, fixture.space, &["restart", "edge"]).unwrap();
    eventually("other nodes", || async {
        let now = fixture.pods("node").await;
        (now.len() == before.len() && now.iter().all(|pod| !before.contains(pod))).then_some(())
    })
    .await;
    fixture.wait_for_condition::<CachePool>("edge", "Progressing", "False").await;
    fixture.wait_for_condition::<CacheCluster>("demo", "Progressing", "False").await;
}
