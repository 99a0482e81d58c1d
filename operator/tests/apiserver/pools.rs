//! Tests pools: scaling by hand, by load, by origin savings and by a HorizontalPodAutoscaler, and a
//! scale-in that is cancelled half-way.

use k8s_openapi::api::autoscaling::v2::HorizontalPodAutoscaler;
use k8s_openapi::api::core::v1::{ConfigMap, Node, PersistentVolumeClaim, Pod, Service};
use k8s_openapi::api::networking::v1::Ingress;
use kube::api::{DeleteParams, ListParams, Patch, PatchParams, PostParams};
use kube::{Api, ResourceExt};
use serde_json::{Value, json};
use shoal_operator::crd::CachePool;

use crate::fixture::{OperatorFixture, object, with_cluster_ref};
use crate::members::locked;
use crate::plane::{eventually, grant};

pub(crate) async fn scale(fixture: &OperatorFixture) {
    for size in [5, 2] {
        fixture.scale(size).await;
        fixture.wait_for_condition::<CachePool>("edge", "Progressing", "False").await;
        let count = fixture.pods("node").await.len();
        assert_eq!(count, usize::try_from(size).unwrap());
        fixture.assert_no_faults();
    }
}

/// A HorizontalPodAutoscaler reads and writes the pool through its `scale` subresource. There are
/// no load metrics here, so it only brings the pool within its bounds.
pub(crate) async fn scaled_by_kubernetes(fixture: &OperatorFixture) {
    let scaler = json!({
        "apiVersion": "autoscaling/v2", "kind": "HorizontalPodAutoscaler",
        "metadata": { "name": "edge", "namespace": fixture.space },
        "spec": {
            "scaleTargetRef": {
                "apiVersion": "shoal.dev/v1alpha1", "kind": "CachePool", "name": "edge",
            },
            "minReplicas": 3, "maxReplicas": 5,
            "metrics": [{ "type": "Resource", "resource": {
                "name": "cpu", "target": { "type": "Utilization", "averageUtilization": 60 },
            } }],
        },
    });
    fixture.create::<HorizontalPodAutoscaler>(scaler).await;
    let pools = fixture.api::<CachePool>();
    eventually("a pool within its bounds", || async {
        let scale = pools.get_scale("edge").await.unwrap();
        (scale.spec?.replicas? == 3 && scale.status?.replicas == 3).then_some(())
    })
    .await;
    fixture.wait_for_condition::<CachePool>("edge", "Ready", "True").await;
    let selector = pools.get_scale("edge").await.unwrap().status.and_then(|it| it.selector);
    let by_selector = ListParams::default().labels(&selector.unwrap());
    assert_eq!(fixture.api::<Pod>().list(&by_selector).await.unwrap().items.len(), 3);
    let scalers = fixture.api::<HorizontalPodAutoscaler>();
    let reported = scalers.get("edge").await.unwrap().status.unwrap();
    assert_eq!(reported.desired_replicas, 3, "{reported:?}");
    scalers.delete("edge", &DeleteParams::default()).await.unwrap();
    fixture.scale(2).await;
    fixture.wait_for_condition::<CachePool>("edge", "Progressing", "False").await;
    fixture.assert_no_faults();
}

/// More requests than two nodes should serve add nodes, and the reason is reported.
pub(crate) async fn scale_by_load(fixture: &OperatorFixture) {
    // Autoscaling begins at the two nodes that the pool has, whatever happens to `replicas`.
    let target = json!({ "replicas": 1, "autoscaling": {
        "minReplicas": 1, "maxReplicas": 4, "requestsPerSecond": 20, "scaleUpAfterSeconds": 0,
    }});
    let pools = fixture.api::<CachePool>();
    let by = PatchParams::default();
    let on = Patch::Merge(json!({ "spec": target }));
    pools.patch("edge", &by, &on).await.unwrap();
    eventually("more nodes", || async {
        let reported = pools.get("edge").await.unwrap().status?.autoscaling?;
        (reported.desired_replicas == 4 && reported.reason.contains("requests per second"))
            .then_some(())
    })
    .await;
    let limited = fixture.wait_for_condition::<CachePool>("edge", "ScalingLimited", "True").await;
    assert!(limited["message"].as_str().unwrap().contains("maxReplicas, 4"), "{limited}");
    fixture.wait_for_condition::<CachePool>("edge", "ScalingActive", "True").await;
    let events = fixture.events("edge", "Scaled").await;
    assert!(events.iter().any(|note| note.starts_with("from 2 to 4 nodes: ")), "{events:#?}");
    assert!(!events.iter().any(|note| note.starts_with("from 1 ")), "{events:#?}");
    fixture.scale(7).await;
    eventually("a warning about the ignored count", || async {
        let events = fixture.events("edge", "ReplicasIgnored").await;
        events.into_iter().find(|note| note.starts_with("spec.replicas (7) is ignored"))
    })
    .await;
    fixture.wait_for_condition::<CachePool>("edge", "ScalingActive", "True").await;
    let reported = pools.get("edge").await.unwrap().status.unwrap().autoscaling.unwrap();
    assert_eq!((reported.desired_replicas, reported.ignored_replicas), (4, Some(7)));
    fixture.scale(2).await;
    no_autoscaling(fixture).await;
}

/// Origin traffic that a larger store would avoid adds a node.
pub(crate) async fn scale_by_miss_curve(fixture: &OperatorFixture) {
    locked(&fixture.tier).thrashes = true;
    let target = json!({ "autoscaling": {
        "minReplicas": 2, "maxReplicas": 3, "originSavedPercent": 20, "scaleUpAfterSeconds": 0,
    }});
    let on = Patch::Merge(json!({ "spec": target }));
    let pools = fixture.api::<CachePool>();
    pools.patch("edge", &PatchParams::default(), &on).await.unwrap();
    eventually("a need in the status", || async {
        pools.get("edge").await.unwrap().status?.autoscaling?.disk_needs.pop()
    })
    .await;
    eventually("one more node", || async {
        let reported = pools.get("edge").await.unwrap().status?.autoscaling?;
        (reported.desired_replicas == 3 && reported.reason.contains("would save")).then_some(())
    })
    .await;
    locked(&fixture.tier).thrashes = false;
    no_autoscaling(fixture).await;
}

async fn no_autoscaling(fixture: &OperatorFixture) {
    let off = Patch::Merge(json!({ "spec": { "autoscaling": null } }));
    fixture.api::<CachePool>().patch("edge", &PatchParams::default(), &off).await.unwrap();
    fixture.wait_for_condition::<CachePool>("edge", "Progressing", "False").await;
    assert_eq!(fixture.pods("node").await.len(), 2);
    fixture.assert_no_faults();
}

/// A draining node is kept when more nodes are wanted again, and no replacement is created.
pub(crate) async fn scale_in_is_cancelled(fixture: &OperatorFixture) {
    fixture.scale(3).await;
    fixture.wait_for_condition::<CachePool>("edge", "Progressing", "False").await;
    let nodes = fixture.pods("node").await;
    locked(&fixture.tier).drains_hang = true;
    fixture.scale(2).await;
    eventually("a node that hands off", || async {
        let status = fixture.api::<CachePool>().get("edge").await.unwrap().status?;
        let drain_requested = !locked(&fixture.tier).draining.is_empty();
        (status.draining_replicas == 1 && drain_requested).then_some(())
    })
    .await;
    fixture.scale(3).await;
    fixture.wait_for_condition::<CachePool>("edge", "Progressing", "False").await;
    assert_eq!(fixture.pods("node").await, nodes, "no node is replaced");
    assert!(locked(&fixture.tier).draining.is_empty(), "the drain is cancelled");
    locked(&fixture.tier).drains_hang = false;
    fixture.scale(2).await;
    fixture.wait_for_condition::<CachePool>("edge", "Progressing", "False").await;
    fixture.assert_no_faults();
}

/// A changed pod template restarts nodes on their volumes: the claims stay, and none is added for a surge.
pub(crate) async fn volumes_outlive_a_change(fixture: &OperatorFixture) {
    let storage = json!({ "type": "Volume", "size": "1Gi" });
    let pool = with_cluster_ref(json!({ "replicas": 2, "storage": storage }));
    fixture.create::<CachePool>(object(fixture.space, "CachePool", "disks", pool)).await;
    fixture.wait_for_condition::<CachePool>("disks", "Ready", "True").await;
    let selector = ListParams::default().labels("shoal.dev/pool=disks");
    let uids = || async {
        let claims = fixture.api::<PersistentVolumeClaim>().list(&selector).await.unwrap();
        let pods = fixture.api::<Pod>().list(&selector).await.unwrap();
        let claims: Vec<_> = claims.iter().map(|it| it.uid().unwrap()).collect();
        let pods: Vec<_> = pods.iter().map(|it| it.uid().unwrap()).collect();
        (claims, pods)
    };
    let (claims, pods) = uids().await;
    assert_eq!(claims.len(), 2);
    let change = Patch::Merge(json!({ "spec": { "pod": { "annotations": { "a": "b" } } } }));
    let pools = fixture.api::<CachePool>();
    pools.patch("disks", &PatchParams::default(), &change).await.unwrap();
    eventually("two other pods", || async {
        let now = uids().await;
        assert_eq!(now.0, claims, "the same volumes, at any time");
        let other = now.1.iter().all(|pod| !pods.contains(pod));
        (now.1.len() == 2 && other).then_some(())
    })
    .await;
    fixture.wait_for_condition::<CachePool>("disks", "Progressing", "False").await;
    pools.delete("disks", &DeleteParams::default()).await.unwrap();
    eventually("deletion of the pool", || async {
        fixture.api::<Pod>().list(&selector).await.unwrap().items.is_empty().then_some(())
    })
    .await;
    fixture.assert_no_faults();
}

/// A node learns the zone of the Kubernetes node that its pod was scheduled on, with any Kubernetes
/// version.
pub(crate) async fn learns_its_zone(fixture: &OperatorFixture) {
    let read_nodes = json!({ "apiGroups": [""], "resources": ["nodes"], "verbs": ["get", "list"] });
    grant(&fixture.client, fixture.space, read_nodes).await;
    let machines: Api<Node> = Api::all(fixture.client.clone());
    // The taint keeps the pods of other tests away.
    let machine = json!({
        "metadata": { "name": "zoned", "labels": { "topology.kubernetes.io/zone": "north" } },
        "spec": { "taints": [{ "key": "test", "effect": "NoSchedule" }] },
    });
    let machine = serde_json::from_value(machine).unwrap();
    machines.create(&PostParams::default(), &machine).await.unwrap();
    let pod = fixture.pods("node").await[0].clone();
    let binding = json!({
        "apiVersion": "v1", "kind": "Binding", "metadata": { "name": pod },
        "target": { "apiVersion": "v1", "kind": "Node", "name": "zoned" },
    });
    let by = PostParams::default();
    let pods = fixture.api::<Pod>();
    let _: Value = pods.create_subresource("binding", &pod, &by, &binding).await.unwrap();
    let zone = eventually("the node's zone", || async {
        fixture.api::<ConfigMap>().get_opt("edge-zones").await.unwrap()?.data?.get(&pod).cloned()
    })
    .await;
    assert_eq!(zone, "north");
    let spec = serde_json::to_value(pods.get(&pod).await.unwrap().spec).unwrap();
    let env = spec["containers"][0]["env"].as_array().unwrap().clone();
    let own = env.iter().find(|variable| variable["name"] == "SHOAL_ZONE").unwrap();
    assert_eq!(own["valueFrom"]["configMapKeyRef"], json!({ "name": "edge-zones", "key": pod }));
    // No kubelet would ever confirm that the pod has stopped.
    locked(&fixture.tier).handoff_exempt.insert(pod.clone());
    pods.delete(&pod, &DeleteParams::default().grace_period(0)).await.unwrap();
    eventually("another node", || async {
        let now = fixture.pods("node").await;
        (now.len() == 2 && !now.contains(&pod)).then_some(())
    })
    .await;
    fixture.wait_for_condition::<CachePool>("edge", "Ready", "True").await;
}

/// The Service and the Ingress exist while the pool's spec asks for them.
pub(crate) async fn service_and_ingress_follow_the_spec(fixture: &OperatorFixture) {
    let pools = fixture.api::<CachePool>();
    let change = |spec: Value| {
        let pools = pools.clone();
        let patch = Patch::Merge(json!({ "spec": spec }));
        async move { pools.patch("edge", &PatchParams::default(), &patch).await.unwrap() }
    };
    let service = json!({ "type": "NodePort", "externalTrafficPolicy": "Local" });
    change(json!({ "service": service, "ingress": { "className": "nginx" } })).await;
    let services = fixture.api::<Service>();
    let ingresses = fixture.api::<Ingress>();
    let read_both = || async {
        let service = services.get_opt("edge-edge").await.unwrap();
        (service, ingresses.get_opt("edge-edge").await.unwrap())
    };
    let (service, ingress) = eventually("service and Ingress", || async {
        let (service, ingress) = read_both().await;
        service.zip(ingress)
    })
    .await;
    let spec = service.spec.unwrap();
    assert_eq!(spec.type_.as_deref(), Some("NodePort"));
    assert_eq!(spec.selector.unwrap()["shoal.dev/pool"], "edge");
    let without_routes = json!({ "ingressClassName": "nginx", "rules": [{}] });
    assert_eq!(json!(ingress.spec), without_routes, "there is no site yet");
    change(json!({ "service": null, "ingress": null })).await;
    eventually("deletion of both", || async {
        let (service, ingress) = read_both().await;
        (service.is_none() && ingress.is_none()).then_some(())
    })
    .await;
}
