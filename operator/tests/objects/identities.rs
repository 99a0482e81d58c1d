//! Tests the settings that give nodes a cloud identity: annotations, labels and the list of hosts.

use kube::ResourceExt;
use serde_json::json;
use shoal_operator::resources::{pods, shared, template};

use crate::{cluster, pool, variable};

const CLIENT_ID: &str = "azure.workload.identity/client-id";
const USES_IDENTITY: &str = "azure.workload.identity/use";

#[test]
fn the_account_and_the_pods_carry_the_identity_settings() {
    let cluster = cluster(json!({
        "serviceAccount": { "annotations": { CLIENT_ID: "one" } },
        "config": { "identity.azure_hosts": "a.test,b.test" },
    }));
    let account = shared::account(&cluster);
    assert_eq!(account.annotations()[CLIENT_ID], "one");
    let labels = json!({ "labels": { USES_IDENTITY: "true" } });
    let pool = pool(json!({ "clusterRef": { "name": "demo" }, "pod": labels }));
    let pod = pods::node(&cluster, &pool, "edge-x");
    assert_eq!(pod.labels()[USES_IDENTITY], "true");
    assert_eq!(variable(&pod, "SHOAL_AZURE_HOSTS").as_deref(), Some("a.test,b.test"));
    assert_eq!(pod.spec.unwrap().service_account_name, account.metadata.name);
}

#[test]
fn another_identity_restarts_only_the_nodes() {
    let pool = pool(json!({ "clusterRef": { "name": "demo" } }));
    let [(node, super_node), (other_node, other_super_node)] = ["one", "two"].map(|id| {
        let cluster = cluster(json!({ "serviceAccount": { "annotations": { CLIENT_ID: id } } }));
        (template::node_template(&cluster, &pool), template::super_template(&cluster))
    });
    assert_ne!(node, other_node);
    assert_eq!(super_node, other_super_node);
}
