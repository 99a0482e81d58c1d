//! Tests pools with `perMachine` against Kubernetes' own DaemonSet controller and scheduler, and a
//! pool that is scaled to zero.

use std::collections::BTreeMap;
use std::time::Duration;

use k8s_openapi::api::apps::v1::DaemonSet;
use k8s_openapi::api::core::v1::{Node, PersistentVolume, PersistentVolumeClaim, Pod, Secret};
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use kube::api::{DeleteParams, EvictParams, ListParams, Patch, PatchParams, PostParams};
use kube::{Api, ResourceExt};
use serde_json::{Value, json};
use shoal_base::tasks::Tasks;
use shoal_operator::crd::pool::PoolStatus;
use shoal_operator::crd::{CacheCluster, CachePool};
use shoal_operator::resources::{names, pods, shared};

use crate::fixture::{OperatorFixture, object, with_cluster_ref};
use crate::members::locked;
use crate::operator::Operator;
use crate::plane::{ControlPlane, eventually, grant, now};

const SPACE: &str = "machines";
/// The label and the taint that reserve a Kubernetes node for one test.
const RESERVED: &str = "reserved-for";
const FIRST: [&str; 4] = ["a", "b", "c", "d"];

impl OperatorFixture {
    /// Creates the Kubernetes node `NAMESPACE-name`, with room for this many pods.
    pub(crate) async fn add_machine(&self, name: &str, pods: u32) {
        let room = json!({
            "pods": pods.to_string(), "cpu": "8", "memory": "64Gi", "ephemeral-storage": "100Gi",
        });
        let labels = json!({ RESERVED: self.space, names::ZONE: name, "name": name, "kubernetes.io/os": "linux" });
        let machine = serde_json::from_value(json!({
            "metadata": { "name": format!("{}-{name}", self.space), "labels": labels },
            "spec": { "taints": [{ "key": RESERVED, "effect": "NoSchedule" }] },
            "status": { "capacity": room, "allocatable": room },
        }));
        self.machines().create(&PostParams::default(), &machine.unwrap()).await.unwrap();
    }

    /// The pod options that select exactly the Kubernetes nodes of [`Self::add_machine`].
    pub(crate) fn on_own_machines(&self) -> Value {
        let tolerations = json!([{ "operator": "Exists" }]);
        json!({ "nodeSelector": { RESERVED: self.space }, "tolerations": tolerations })
    }

    fn machines(&self) -> Api<Node> {
        Api::all(self.client.clone())
    }

    pub(crate) async fn patch_pool(&self, name: &str, spec: Value) {
        let patch = Patch::Merge(json!({ "spec": spec }));
        self.api::<CachePool>().patch(name, &PatchParams::default(), &patch).await.unwrap();
    }

    pub(crate) async fn list_pods(&self, labels: &str) -> Vec<Pod> {
        self.api::<Pod>().list(&ListParams::default().labels(labels)).await.unwrap().items
    }

    /// Waits for a status of the pool's current spec. Reconciliations are triggered meanwhile,
    /// because a fake drain advances with each.
    pub(crate) async fn wait_for_status(
        &self,
        what: &str,
        holds: impl Fn(&PoolStatus) -> bool,
    ) -> PoolStatus {
        eventually(&format!("{what} (log: {})", self.log.display()), || async {
            tokio::time::sleep(Duration::from_millis(400)).await;
            let round = json!({ "annotations": { "round": format!("{:?}", now()) } });
            let pools = self.api::<CachePool>();
            let touch = Patch::Merge(json!({ "metadata": round }));
            let pool = pools.patch("edge", &PatchParams::default(), &touch).await.unwrap();
            pool.status.filter(|it| it.observed_generation == pool.metadata.generation && holds(it))
        })
        .await
    }

    /// Waits until the DaemonSet controls one ready node on exactly these Kubernetes nodes, and
    /// returns the nodes' names.
    pub(crate) async fn wait_for_nodes(&self, machines: &[&str]) -> Vec<String> {
        eventually(&format!("nodes on {machines:?} (log: {})", self.log.display()), || async {
            let set = self.api::<DaemonSet>().get_opt("edge-machines").await.unwrap()?.uid()?;
            let mut found = BTreeMap::new();
            for pod in self.list_pods("shoal.dev/pool=edge").await {
                let Some(machine) = pod.spec.as_ref()?.node_name.clone() else { continue };
                pod.metadata.deletion_timestamp.is_none().then_some(())?;
                let mut owners = pod.owner_references().iter();
                owners.find(|owner| owner.controller == Some(true) && owner.uid == set)?;
                pod.status.as_ref()?.pod_ip.as_ref()?;
                assert_eq!(found.insert(machine, pod.name_any()), None, "two on one machine");
            }
            let wanted = machines.iter().map(|name| format!("{}-{name}", self.space));
            found.keys().cloned().eq(wanted).then(|| found.into_values().collect())
        })
        .await
    }
}

/// The reason of a condition that is true.
fn reason<'a>(status: &'a PoolStatus, kind: &str) -> Option<&'a str> {
    let mut all = status.conditions.iter();
    all.find(|it| it.type_ == kind && it.status == "True").map(|it| it.reason.as_str())
}

pub(crate) fn is_ready(status: &PoolStatus) -> bool {
    reason(status, "Ready").is_some()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_daemon_set_owns_one_node_per_machine() {
    let plane = ControlPlane::shared();
    let tasks = Tasks::new();
    let (fixture, operator_env) = OperatorFixture::new(&plane, &tasks, SPACE, SPACE).await;
    let read_nodes =
        json!({ "apiGroups": [""], "resources": ["nodes"], "verbs": ["get", "list", "watch"] });
    grant(&fixture.client, SPACE, read_nodes).await;
    let log_requests = ["--log-level", "info,shoal_operator=debug,kube_client=debug"];
    let operator = Operator::start_with(&plane, SPACE, &operator_env, &log_requests);
    let image = json!({ "repository": "registry.example.com/shoal", "tag": "1" });
    let cluster = json!({ "image": image, "superNodes": { "replicas": 1 } });
    fixture.create::<CacheCluster>(object(SPACE, "CacheCluster", "demo", cluster)).await;
    fixture.wait_for_condition::<CacheCluster>("demo", "Ready", "True").await;
    for name in FIRST {
        fixture.add_machine(name, 9).await;
    }
    fixture.add_machine("full", 0).await;

    adopts_the_pods_of_an_earlier_operator(&fixture).await;
    a_full_machine_blocks_no_eviction(&fixture).await;
    rolls_a_percentage_at_a_time(&fixture).await;
    a_wrong_image_stalls_the_roll(&fixture).await;
    nodes_outlive_the_daemon_set(&fixture).await;
    volumes_stay_on_their_machines(&fixture).await;
    follows_machines(&fixture).await;
    an_idle_pass_reads_no_object_per_node(&fixture).await;
    excluded_nodes_drain_first(&fixture).await;
    scales_to_zero(&fixture).await;
    fixture.assert_no_faults();
    drop(operator);
    tasks.shutdown(Duration::from_secs(5)).await;
}

/// Version 0.1 left the pods to the scheduler, and one stayed pending for each full machine.
async fn adopts_the_pods_of_an_earlier_operator(fixture: &OperatorFixture) {
    fixture.patch_cluster(json!({ "paused": true })).await;
    let spec = with_cluster_ref(json!({ "perMachine": true, "pod": fixture.on_own_machines() }));
    fixture.create::<CachePool>(object(SPACE, "CachePool", "edge", spec)).await;
    let cluster = fixture.api::<CacheCluster>().get("demo").await.unwrap();
    let pool = fixture.api::<CachePool>().get("edge").await.unwrap();
    for machine in FIRST.into_iter().chain(["pending"]) {
        let mut pod = json!(pods::node(&cluster, &pool, &format!("edge-{machine}")));
        match machine {
            "pending" => pod["spec"]["schedulerName"] = "none".into(),
            _ => pod["spec"]["nodeName"] = format!("{SPACE}-{machine}").into(),
        }
        fixture.create::<Pod>(pod).await;
    }
    fixture.create::<PodDisruptionBudget>(json!(shared::pool_budget(&pool, 5, 4))).await;
    fixture.patch_cluster(json!({ "paused": false })).await;
    assert_eq!(fixture.wait_for_nodes(&FIRST).await, ["edge-a", "edge-b", "edge-c", "edge-d"]);
    eventually("the end of the pending pod", || async {
        (!fixture.pods("node").await.contains(&"edge-pending".to_owned())).then_some(())
    })
    .await;
    let history = locked(&fixture.tier).history.clone();
    assert!(history.iter().all(|line| !line.contains("edge")), "no restart: {history:?}");
}

async fn a_full_machine_blocks_no_eviction(fixture: &OperatorFixture) {
    let status = fixture.wait_for_status("five pods", |status| status.replicas == 5).await;
    assert_eq!((status.desired_replicas, is_ready(&status)), (5, false), "{status:?}");
    let all = fixture.list_pods("shoal.dev/pool=edge").await;
    let pending = all.iter().map(|pod| json!(pod.spec)).find(|spec| spec["nodeName"].is_null());
    let affinity = &pending.unwrap()["affinity"]["nodeAffinity"];
    let only = json!({ "key": "metadata.name", "operator": "In", "values": ["machines-full"] });
    assert_eq!(
        affinity["requiredDuringSchedulingIgnoredDuringExecution"]["nodeSelectorTerms"],
        json!([{ "matchFields": [only] }]),
        "no new machine could take the pod"
    );
    let post_options = PostParams { dry_run: true, ..PostParams::default() };
    let dry_run = EvictParams { post_options, ..EvictParams::default() };
    fixture.api::<Pod>().evict("edge-a", &dry_run).await.unwrap();
    // The cluster autoscaler moves no other pod of a custom controller without this.
    for pod in fixture.list_pods("shoal.dev/role=super").await {
        assert_eq!(pod.annotations()["cluster-autoscaler.kubernetes.io/safe-to-evict"], "true");
    }
}

/// The full Kubernetes node uses neither of the two rollout slots. The fake members check that each
/// node drains.
async fn rolls_a_percentage_at_a_time(fixture: &OperatorFixture) {
    locked(&fixture.tier).drains_hang = true;
    let change = json!({ "memory": "128Mi", "updateStrategy": { "maxUnavailable": "50%" } });
    fixture.patch_pool("edge", change).await;
    fixture.wait_for_status("two drains", |status| status.draining_replicas >= 2).await;
    let status = fixture.wait_for_status("a new pending pod", |it| it.updated_replicas == 1).await;
    assert_eq!(status.draining_replicas, 2, "{status:?}");
    assert_eq!(status.replacing, ["machines-a", "machines-b"]);
    assert!(reason(&status, "Reconciling").is_some() && !is_ready(&status), "{status:?}");
    locked(&fixture.tier).drains_hang = false;
    fixture.wait_for_status("the roll", |it| (it.updated_replicas, it.replicas) == (5, 5)).await;
    fixture.machines().delete("machines-full", &DeleteParams::default()).await.unwrap();
    let status = fixture.wait_for_status("a ready pool", is_ready).await;
    assert_eq!((status.replicas, status.replacing.len()), (4, 0), "{status:?}");
    eventually("a DaemonSet that reports the end of the roll", || async {
        let status = fixture.api::<DaemonSet>().get("edge-machines").await.unwrap().status?;
        (status.updated_number_scheduled == Some(4) && status.number_ready == 4).then_some(())
    })
    .await;
    fixture.assert_no_faults();
}

async fn a_wrong_image_stalls_the_roll(fixture: &OperatorFixture) {
    let before = fixture.wait_for_nodes(&FIRST).await;
    let image = json!({ "repository": "registry.example.com/shoal", "tag": "never" });
    fixture.patch_pool("edge", json!({ "image": image })).await;
    let stalled = |it: &PoolStatus| reason(it, "Stalled").is_some() && it.updated_replicas == 2;
    fixture.wait_for_status("a stalled pool", stalled).await;
    let status = fixture.wait_for_status("another pass", stalled).await;
    assert_eq!((reason(&status, "Stalled"), is_ready(&status)), (Some("Image"), false));
    assert_eq!((status.ready_replicas, status.draining_replicas), (2, 0), "{status:?}");
    fixture.patch_pool("edge", json!({ "image": null })).await;
    fixture.wait_for_status("a ready pool", is_ready).await;
    let after = fixture.wait_for_nodes(&FIRST).await;
    assert_eq!(after.iter().filter(|name| before.contains(name)).count(), 2, "{after:?}");
}

/// An administrator deletes the DaemonSet after a rollback.
async fn nodes_outlive_the_daemon_set(fixture: &OperatorFixture) {
    let before = fixture.wait_for_nodes(&FIRST).await;
    fixture.patch_cluster(json!({ "paused": true })).await;
    fixture.wait_for_condition::<CacheCluster>("demo", "Paused", "True").await;
    fixture.api::<DaemonSet>().delete("edge-machines", &DeleteParams::default()).await.unwrap();
    eventually("pods that only the pool owns", || async {
        let all = fixture.list_pods("shoal.dev/pool=edge").await;
        all.iter().all(|pod| pod.owner_references().len() == 1).then_some(())
    })
    .await;
    fixture.patch_cluster(json!({ "paused": false })).await;
    assert_eq!(fixture.wait_for_nodes(&FIRST).await, before);
}

async fn volumes_stay_on_their_machines(fixture: &OperatorFixture) {
    let volume = serde_json::from_value(json!({
        "metadata": { "name": SPACE },
        "spec": {
            "storageClassName": SPACE, "capacity": { "storage": "1Gi" },
            "accessModes": ["ReadWriteOnce"], "hostPath": { "path": "/unused" },
        },
    }));
    let volumes: Api<PersistentVolume> = Api::all(fixture.client.clone());
    volumes.create(&PostParams::default(), &volume.unwrap()).await.unwrap();
    let mut options = fixture.on_own_machines();
    options["nodeSelector"]["name"] = "a".into();
    let storage = json!({ "type": "Volume", "size": "1Gi", "storageClassName": SPACE });
    let spec = with_cluster_ref(json!({ "perMachine": true, "pod": options, "storage": storage }));
    fixture.create::<CachePool>(object(SPACE, "CachePool", "disks", spec)).await;
    let wait_for_node = || async {
        fixture.wait_for_condition::<CachePool>("disks", "Ready", "True").await;
        let own = ListParams::default().labels("shoal.dev/pool=disks");
        let claims = fixture.api::<PersistentVolumeClaim>().list(&own).await.unwrap();
        let claims: Vec<_> = claims.iter().map(ResourceExt::uid).collect();
        (claims, fixture.list_pods("shoal.dev/pool=disks").await.remove(0))
    };
    let (claims, old) = wait_for_node().await;
    // The claims of earlier operators do not name their Kubernetes nodes.
    let earlier = Patch::Merge(json!({ "metadata": { "annotations": { names::MACHINE: null } } }));
    let claim = names::volume(&old.name_any());
    let by = PatchParams::default();
    fixture.api::<PersistentVolumeClaim>().patch(&claim, &by, &earlier).await.unwrap();
    fixture.patch_pool("disks", json!({ "memory": "128Mi" })).await;
    let (claims_now, new) = wait_for_node().await;
    assert_eq!((claims_now, new.name_any()), (claims, old.name_any()));
    assert_ne!(new.uid(), old.uid());
    eventually("a certificate of the new pod", || async {
        fixture.touch().await;
        tokio::time::sleep(Duration::from_millis(400)).await;
        let secret = fixture.api::<Secret>().get_opt(&names::certificate(&new.name_any())).await;
        (secret.unwrap()?.owner_references()[0].uid == new.uid()?).then_some(())
    })
    .await;
    fixture.api::<CachePool>().delete("disks", &DeleteParams::default()).await.unwrap();
    eventually("deletion of the pool's pod", || async {
        fixture.list_pods("shoal.dev/pool=disks").await.is_empty().then_some(())
    })
    .await;
}

/// A machine that stops matching loses its node, and new machines get one, with their zones.
async fn follows_machines(fixture: &OperatorFixture) {
    let last = fixture.wait_for_nodes(&FIRST).await.remove(3);
    locked(&fixture.tier).handoff_exempt.insert(last);
    let unlabel = Patch::Merge(json!({ "metadata": { "labels": { RESERVED: null } } }));
    fixture.machines().patch("machines-d", &PatchParams::default(), &unlabel).await.unwrap();
    let all = ["a", "b", "c", "e", "f", "g", "h", "i"];
    for name in &all[3..] {
        fixture.add_machine(name, 9).await;
    }
    let nodes = fixture.wait_for_nodes(&all).await;
    let zone = eventually("a zone", || async {
        fixture
            .api::<Pod>()
            .get(&nodes[3])
            .await
            .unwrap()
            .annotations()
            .get(names::ZONE_LINE)
            .cloned()
    });
    assert_eq!(zone.await, "e\n");
}

/// Counts the operator's requests in its log. A Secret that is deleted is still replaced.
async fn an_idle_pass_reads_no_object_per_node(fixture: &OperatorFixture) {
    fixture.wait_for_status("a ready pool", is_ready).await;
    let read_log = || std::fs::read_to_string(&fixture.log).unwrap();
    let secret = names::certificate("edge-machines");
    fixture.api::<Secret>().delete(&secret, &DeleteParams::default()).await.unwrap();
    eventually("another certificate", || async {
        fixture.wait_for_status("a pass", is_ready).await;
        fixture.api::<Secret>().get_opt(&secret).await.unwrap()
    })
    .await;
    let start = read_log().len();
    let count = |log: &str, path: &str| {
        log[start..].lines().filter(|it| it.contains("requesting") && it.contains(path)).count()
    };
    let log = eventually("five passes", || async {
        fixture.wait_for_status("a pass", is_ready).await;
        Some(read_log()).filter(|log| count(log, "/daemonsets/edge-machines") >= 5)
    })
    .await;
    let passes = count(&log, "/daemonsets/edge-machines");
    let secrets = count(&log, "/secrets/edge-");
    assert!(secrets > 0 && secrets <= passes + 1, "{secrets} reads in {passes} passes");
    assert_eq!(count(&log, "/nodes/"), 0);
    assert_eq!(count(&log, "shoal.dev%2Fpool%3D"), 0, "the pool's pods are not listed");
}

/// Kubernetes would delete the pods at once if they were still the DaemonSet's.
async fn excluded_nodes_drain_first(fixture: &OperatorFixture) {
    let term = json!([{ "key": "name", "operator": "In", "values": ["a", "b", "c"] }]);
    let required = json!({ "nodeSelectorTerms": [{ "matchExpressions": term }] });
    let affinity = json!({ "requiredDuringSchedulingIgnoredDuringExecution": required });
    fixture
        .patch_pool("edge", json!({ "pod": { "affinity": { "nodeAffinity": affinity } } }))
        .await;
    fixture.patch_pool("edge", json!({ "updateStrategy": { "maxUnavailable": 9 } })).await;
    fixture.wait_for_status("a ready pool", is_ready).await;
    fixture.wait_for_nodes(&["a", "b", "c"]).await;
    fixture.assert_no_faults();
}

/// The last nodes have no peer to hand over to, so their drains would never end.
async fn scales_to_zero(fixture: &OperatorFixture) {
    fixture.patch_pool("edge", json!({ "perMachine": false, "replicas": 2 })).await;
    fixture.wait_for_status("a ready pool", is_ready).await;
    assert!(fixture.api::<DaemonSet>().get_opt("edge-machines").await.unwrap().is_none());
    fixture.assert_no_faults();
    let nodes = fixture.pods("node").await;
    locked(&fixture.tier).handoff_exempt.extend(nodes);
    locked(&fixture.tier).drains_hang = true;
    fixture.scale(0).await;
    let status = fixture.wait_for_status("an empty pool", is_ready).await;
    assert_eq!(status.replicas, 0);
    fixture.scale(1).await;
    fixture.wait_for_status("a node", |status| is_ready(status) && status.replicas == 1).await;
}
