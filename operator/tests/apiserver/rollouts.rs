//! Purges after the rollouts of a site's Deployment, which Kubernetes' own controllers carry out.
//!
//! The pods run on a Kubernetes node. A deleted pod without one gets no grace period, and the garbage
//! collector marks it as failed.

use k8s_openapi::api::apps::v1::Deployment;
use serde_json::json;
use shoal_operator::crd::CacheSite;

use crate::fixture::OperatorFixture;
use crate::kubelet::SLOW_TO_STOP;
use crate::members::locked;
use crate::operator::Operator;
use crate::plane::{ControlPlane, eventually, now};
use crate::web_sites::wait_for_reason;

async fn create_deployment(fixture: &OperatorFixture, name: &str) {
    let labels = json!({ "app": name });
    let pod = json!({
        "nodeName": format!("{}-a", fixture.space),
        "terminationGracePeriodSeconds": 600, "containers": [{ "name": "web", "image": "web:1" }],
    });
    let spec = json!({
        "selector": { "matchLabels": labels },
        "template": { "metadata": { "labels": labels }, "spec": pod },
    });
    fixture.create::<Deployment>(json!({ "metadata": { "name": name }, "spec": spec })).await;
}

/// Waits until the site was purged after this revision, and returns the number of all purges.
async fn wait_for_purge(fixture: &OperatorFixture, revision: &str) -> usize {
    eventually(revision, || async {
        wait_for_reason(fixture, "shop", "Deployed", "Purged")
            .await
            .contains(revision)
            .then_some(())
    })
    .await;
    locked(&fixture.tier).purged.len()
}

pub(crate) async fn sites_are_purged_after_rollouts(
    plane: &ControlPlane,
    fixture: &OperatorFixture,
    operator: Operator,
    restart: impl Fn() -> Operator,
) -> Operator {
    let kubectl = |line: &str| fixture.kubectl(plane, line).unwrap();
    fixture.patch_site("shop", json!({ "deployment": "blue" })).await;
    wait_for_reason(fixture, "shop", "Deployed", "DeploymentMissing").await;
    fixture.add_machine("a", 10).await;
    create_deployment(fixture, "blue").await;
    let first = wait_for_purge(fixture, "blue revision 1").await;
    let sent = locked(&fixture.tier).purged[first - 1].clone();
    assert_eq!(sent, json!({ "purges": [{ "site": "shop", "deployment": true }] }));

    let old = kubectl("get pods -l app=blue -o name");
    kubectl(&format!("label {} {SLOW_TO_STOP}=yes", old.trim()));
    kubectl("set image deployment/blue web=web:2");
    kubectl("rollout status deployment/blue");
    wait_for_reason(fixture, "shop", "Deployed", "OldPodsStopping").await;
    assert_eq!(locked(&fixture.tier).purged.len(), first, "an old pod may still answer");
    locked(&fixture.tier).purges_fail = true;
    kubectl(&format!("label {} {SLOW_TO_STOP}-", old.trim()));
    wait_for_reason(fixture, "shop", "Deployed", "Retrying").await;
    locked(&fixture.tier).purges_fail = false;
    assert_eq!(wait_for_purge(fixture, "blue revision 2").await, first + 1);

    kubectl("scale deployment/blue --replicas=3");
    kubectl("rollout status deployment/blue");
    fixture.patch_site("shop", json!({ "digests": true })).await;
    fixture.wait_for_condition::<CacheSite>("shop", "Deployed", "True").await;
    assert_eq!(locked(&fixture.tier).purged.len(), first + 1, "scaling is no rollout");

    assert!(operator.terminate());
    kubectl("rollout undo deployment/blue");
    kubectl("rollout status deployment/blue");
    let operator = restart();
    assert_eq!(wait_for_purge(fixture, "blue revision 3").await, first + 2);

    create_deployment(fixture, "green").await;
    kubectl("rollout status deployment/green");
    let switched = now();
    fixture.patch_site("shop", json!({ "deployment": "green" })).await;
    assert_eq!(wait_for_purge(fixture, "green revision 1").await, first + 3);
    assert!(switched.elapsed().as_secs() >= 9, "kube-proxy may still have routed to blue");
    operator
}
