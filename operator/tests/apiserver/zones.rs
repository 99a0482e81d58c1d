//! Tests with the real scheduler that a pool keeps a node in each zone.

use std::time::Duration;

use serde_json::json;
use shoal_base::tasks::Tasks;

use crate::fixture::OperatorFixture;
use crate::kubelet::MUST_BE_SCHEDULED;
use crate::operator::Operator;
use crate::plane::{ControlPlane, grant};

const SPACE: &str = "zones";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn rollouts_and_scale_in_keep_a_node_in_each_zone() {
    let plane = ControlPlane::shared();
    let tasks = Tasks::new();
    let (fixture, operator_env) = OperatorFixture::new(&plane, &tasks, SPACE, SPACE).await;
    let read_nodes = json!({ "apiGroups": [""], "resources": ["nodes"], "verbs": ["get"] });
    grant(&fixture.client, SPACE, read_nodes).await;
    for zone in ["a", "b", "c"] {
        fixture.add_machine(zone, 9).await;
        // The scheduler spreads only over Kubernetes nodes that have all of a pod's topology keys.
        let label = format!("label node {SPACE}-{zone} kubernetes.io/hostname={SPACE}-{zone}");
        fixture.kubectl(&plane, &label).unwrap();
    }
    let operator = Operator::start(&plane, SPACE, &operator_env);
    let mut pod = fixture.on_own_machines();
    pod["labels"] = json!({ MUST_BE_SCHEDULED: "true" });
    fixture.create_cluster_and_pool(1, json!({ "replicas": 6, "pod": pod })).await;
    wait_for_machines(&fixture).await;

    for change in
        [json!({ "replicas": 3 }), json!({ "memory": "64Mi" }), json!({ "memory": "32Mi" })]
    {
        fixture.patch_pool("edge", change.clone()).await;
        assert_eq!(
            wait_for_machines(&fixture).await,
            ["zones-a", "zones-b", "zones-c"],
            "{change}"
        );
    }
    fixture.assert_no_faults();
    drop(operator);
    tasks.shutdown(Duration::from_secs(5)).await;
}

/// Waits until the pool is ready, and returns the Kubernetes node of each of its nodes.
async fn wait_for_machines(fixture: &OperatorFixture) -> Vec<String> {
    fixture.wait_for_status("a ready pool", crate::machines::is_ready).await;
    let pods = fixture.list_pods("shoal.dev/pool=edge").await.into_iter();
    let staying = pods.filter(|pod| pod.metadata.deletion_timestamp.is_none());
    let mut machines: Vec<_> = staying.filter_map(|pod| pod.spec?.node_name).collect();
    machines.sort();
    machines
}
