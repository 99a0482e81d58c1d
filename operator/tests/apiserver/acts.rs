//! The operator's own binary against the API server, with stand-ins for members: what it makes, in
//! which order, and that it rests when all is as wanted.

use std::time::Duration;

use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Pod, Secret};
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use kube::Api;
use kube::api::{DeleteParams, EvictParams, ListParams, Patch, PatchParams};
use serde_json::{Value, json};
use shoal_base::tasks::Tasks;
use shoal_operator::crd::{CacheCluster, CacheMember, CachePool};
use shoal_operator::resources::names;

use crate::members::locked;
use crate::operator::{Operator, Place};
use crate::plane::{Plane, eventually};
use crate::stage::{self, Stage, of_demo};
use crate::{plugin, pools, runs};

const SPACE: &str = "acts";

fn object(kind: &str, name: &str, spec: Value) -> Value {
    stage::object(SPACE, kind, name, spec)
}

fn cluster() -> Value {
    object(
        "CacheCluster",
        "demo",
        json!({
            "image": { "repository": "registry.example.com/shoal", "tag": "1" },
            // The API server writes 1Gi for it, and that is no difference.
            "superNodes": { "replicas": 3, "storage": { "size": "1024Mi" } },
            "upgrade": { "minReadySeconds": 0 },
        }),
    )
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cluster_lives() {
    let plane = Plane::shared();
    let tasks = Tasks::new();
    let (stage, own) = Stage::set(&plane, &tasks, (SPACE, "first")).await;
    let mut operator = Operator::start(&plane, "first", &own);

    stage.make::<CachePool>(object("CachePool", "edge", of_demo(json!({ "replicas": 2 })))).await;
    let missing = stage.comes::<CachePool>("edge", "Degraded", "True").await;
    assert_eq!(missing["reason"], "ClusterMissing", "{missing}");

    stage.make::<CacheCluster>(cluster()).await;
    stage.comes::<CacheCluster>("demo", "Ready", "True").await;
    assert_eq!(stage.pods("super").await.len(), 3);
    stage.comes::<CachePool>("edge", "Ready", "True").await;
    rests(&stage, &operator).await;
    writes_status_alone(&stage).await;
    only_plans(&stage).await;
    renews_a_certificate(&stage).await;
    budgets(&stage).await;
    budget_of_a_pool(&stage).await;
    asks_before_a_stop(&stage).await;
    restarts_one_by_one(&stage).await;
    grows_and_shrinks(&stage).await;
    operator = killed_all_the_time(&plane, &stage, operator, &own).await;
    loses_a_volume(&stage).await;
    pools::volumes_outlive_a_change(&stage).await;
    pools::learns_its_zone(&stage).await;
    pools::leads_clients_to_it(&stage).await;
    pools::scale(&stage).await;
    pools::scale_in_is_taken_back(&stage).await;
    pools::scale_by_load(&stage).await;
    pools::scale_by_ghost_hits(&stage).await;
    pools::scaled_by_kubernetes(&stage).await;
    runs::sites_and_runs(&stage).await;
    plugin::helps_people(&plane, &stage).await;
    ends(&stage).await;
    stage.sound();
    drop(operator);
    tasks.shutdown(Duration::from_secs(5)).await;
}

/// Looked at again and again, a cluster that is as wanted causes no write.
async fn rests(stage: &Stage, operator: &Operator) {
    let writes = "shoal_operator_writes_total";
    eventually("the nodes in the tier", || async {
        stage.touch().await;
        let status = stage.api::<CacheCluster>().get("demo").await.unwrap().status?;
        (status.nodes == 2).then_some(())
    })
    .await;
    eventually("no more writes", || async {
        let before = operator.figure(writes);
        tokio::time::sleep(Duration::from_secs(3)).await;
        (operator.figure(writes) <= before).then_some(())
    })
    .await;
    let (before, looks) = (operator.figure(writes), operator.figure("shoal_operator_reconciles"));
    for _ in 0..3 {
        stage.touch().await;
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
    eventually("four reconciliations", || async {
        (operator.figure("shoal_operator_reconciles") - looks >= 4.0).then_some(())
    })
    .await;
    let wrote = operator.figure(writes) - before;
    let log = std::fs::read_to_string(&stage.log).unwrap();
    let last: Vec<_> = log.lines().rev().filter(|line| line.contains("writes")).take(3).collect();
    assert!(wrote.abs() < 0.5, "{wrote} writes in {looks} looks at what is as wanted: {last:#?}");
}

/// What people or GitOps tools have applied stays as they wrote it.
async fn writes_status_alone(stage: &Stage) {
    let cluster = stage.api::<CacheCluster>().get("demo").await.unwrap().metadata;
    let pool = stage.api::<CachePool>().get("edge").await.unwrap().metadata;
    for meta in [cluster, pool] {
        let fields = meta.managed_fields.unwrap();
        let own: Vec<_> =
            fields.iter().filter(|it| it.manager.as_deref() == Some(names::MANAGER)).collect();
        assert!(!own.is_empty());
        assert!(own.iter().all(|it| it.subresource.as_deref() == Some("status")), "{own:?}");
    }
}

/// In mode Plan the next step is told, with what it waits for, and nothing is done.
async fn only_plans(stage: &Stage) {
    let before = (stage.pods("super").await, locked(&stage.tier).story.len());
    stage.change(json!({ "mode": "Plan", "superNodes": { "replicas": 5 } })).await;
    let told = stage.comes::<CacheCluster>("demo", "Progressing", "True").await;
    assert_eq!(told["reason"], "Waiting", "{told}");
    let plan = stage.api::<CacheCluster>().get("demo").await.unwrap().status.unwrap().plan;
    assert_eq!((plan[0].op.as_str(), plan[0].blocked_by.as_str()), ("CreateMember", "PlanMode"));
    tokio::time::sleep(Duration::from_secs(1)).await;
    assert_eq!((stage.pods("super").await, locked(&stage.tier).story.len()), before);
    stage.change(json!({ "mode": "Apply", "superNodes": { "replicas": 3 } })).await;
    stage.comes::<CacheCluster>("demo", "Progressing", "False").await;
}

/// A certificate whose time has come is another one, and nobody is restarted for it.
async fn renews_a_certificate(stage: &Stage) {
    let pods = stage.pods("super").await;
    let secrets = stage.api::<Secret>();
    let name = format!("{}-tls", pods[0]);
    let of = |secret: &Secret| secret.data.clone().unwrap()["tls.crt"].clone();
    let before = of(&secrets.get(&name).await.unwrap());
    let due = json!({ "metadata": { "annotations": { "shoal.dev/renew-at": "1" } } });
    secrets.patch(&name, &PatchParams::default(), &Patch::Merge(due)).await.unwrap();
    stage.touch().await;
    eventually("another certificate", || async {
        (of(&secrets.get(&name).await.unwrap()) != before).then_some(())
    })
    .await;
    assert_eq!(stage.pods("super").await, pods);
    assert!(locked(&stage.tier).story.iter().all(|line| !line.starts_with("end demo-super")));
}

/// Two of three voters stay, whoever drains machines.
async fn budgets(stage: &Stage) {
    let budgets = stage.api::<PodDisruptionBudget>();
    three_healthy(&budgets).await;
    let pods = stage.api::<Pod>();
    let names = stage.pods("super").await;
    let how = EvictParams::default();
    pods.evict(&names[0], &how).await.unwrap();
    let second = pods.evict(&names[1], &how).await.unwrap_err().to_string();
    assert!(second.contains("disruption budget"), "{second}");
    eventually("the pod that was evicted", || async {
        let pod = pods.get_opt(&names[0]).await.unwrap()?;
        pod.status?.pod_ip.map(|_| ())
    })
    .await;
    three_healthy(&budgets).await;
}

async fn three_healthy(budgets: &Api<PodDisruptionBudget>) {
    eventually("the tier's budget", || async {
        let status = budgets.get("demo-super").await.unwrap().status?;
        (status.current_healthy == 3 && status.disruptions_allowed == 1).then_some(())
    })
    .await;
}

/// One node of a pool goes at a time, and the budget's number is in step with the pool's size.
async fn budget_of_a_pool(stage: &Stage) {
    let budgets = stage.api::<PodDisruptionBudget>();
    // As the operator wrote it once: what it no longer says goes.
    let before = json!({
        "apiVersion": "policy/v1", "kind": "PodDisruptionBudget", "metadata": { "name": "edge" },
        "spec": { "maxUnavailable": 1 },
    });
    let by = PatchParams::apply(names::MANAGER).force();
    budgets.patch("edge", &by, &Patch::Apply(&before)).await.unwrap();
    stage.touch().await;
    pool_allows_one(&budgets, 2).await;
    let spec = budgets.get("edge").await.unwrap().spec.unwrap();
    assert_eq!(spec.max_unavailable, None);

    let (pods, how) = (stage.api::<Pod>(), EvictParams::default());
    let nodes = stage.pods("node").await;
    {
        let mut tier = locked(&stage.tier);
        // It hands off while it stops, and its successor takes its time.
        tier.draining.insert(nodes[0].clone(), 0);
        tier.idle = Some("edge-".to_owned());
    }
    pods.evict(&nodes[0], &how).await.unwrap();
    eventually("the successor's pod", || async {
        let there = stage.pods("node").await;
        (there.len() == 2 && !there.contains(&nodes[0])).then_some(())
    })
    .await;
    stage.touch().await;
    let second = pods.evict(&nodes[1], &how).await.unwrap_err().to_string();
    assert!(second.contains("disruption budget"), "{second}");
    locked(&stage.tier).idle = None;
    pool_allows_one(&budgets, 2).await;

    stage.scale(4).await;
    pool_allows_one(&budgets, 4).await;
    // Fewer are wanted, and all are there yet.
    stage.change(json!({ "mode": "Plan" })).await;
    stage.scale(2).await;
    stage.touch().await;
    stage.comes::<CachePool>("edge", "Progressing", "True").await;
    pool_allows_one(&budgets, 4).await;
    stage.change(json!({ "mode": "Apply" })).await;
    pool_allows_one(&budgets, 2).await;
    stage.comes::<CachePool>("edge", "Progressing", "False").await;
    stage.sound();
}

/// The budget is for a pool of that many nodes, all of them ready.
async fn pool_allows_one(budgets: &Api<PodDisruptionBudget>, size: i32) {
    eventually(&format!("the budget of {size} nodes"), || async {
        let budget = budgets.get("edge").await.unwrap();
        let (spec, status) = (budget.spec?, budget.status?);
        let least = Some(IntOrString::Int(size - 1));
        let seen = status.observed_generation == budget.metadata.generation;
        let healthy = (status.current_healthy, status.disruptions_allowed) == (size, 1);
        (spec.min_available == least && seen && healthy).then_some(())
    })
    .await;
}

/// A member that says no is not stopped: what it says is told, in mode Plan too.
async fn asks_before_a_stop(stage: &Stage) {
    stage.comes::<CacheCluster>("demo", "Progressing", "False").await;
    locked(&stage.tier).story.clear();
    locked(&stage.tier).refuses = Some("some objects are here alone".to_owned());
    for mode in ["Apply", "Plan"] {
        stage.change(json!({ "mode": mode, "image": { "tag": "1a" } })).await;
        let told = stage.comes::<CacheCluster>("demo", "Progressing", "True").await;
        assert_eq!(told["reason"], "Waiting", "{told}");
        let plan = stage.api::<CacheCluster>().get("demo").await.unwrap().status.unwrap().plan;
        let (op, gate) = (plan[0].op.as_str(), plan[0].blocked_by.as_str());
        assert_eq!((op, gate), ("DeletePod", "MemberAgrees"), "{mode}: {plan:?}");
        assert!(plan[0].detail.ends_with("last-copies: some objects are here alone"), "{plan:?}");
    }
    let ended = |line: &String| line.starts_with("end demo-super");
    assert!(!locked(&stage.tier).story.iter().any(ended), "nobody was stopped");
    locked(&stage.tier).refuses = None;
    stage.change(json!({ "mode": "Apply" })).await;
}

async fn restarts_one_by_one(stage: &Stage) {
    stage.comes::<CacheCluster>("demo", "Progressing", "False").await;
    locked(&stage.tier).story.clear();
    stage.change(json!({ "image": { "tag": "2" } })).await;
    stage.comes::<CacheCluster>("demo", "Progressing", "False").await;
    stage.comes::<CacheCluster>("demo", "Ready", "True").await;
    eventually("the image everywhere", || async {
        let of = ListParams::default().labels("shoal.dev/cluster=demo");
        let pods = stage.api::<Pod>().list(&of).await.unwrap().items;
        let image = |pod: &Pod| pod.spec.as_ref().unwrap().containers[0].image.clone();
        let new = |pod: &Pod| image(pod).as_deref() == Some("registry.example.com/shoal:2");
        (pods.len() == 5 && pods.iter().all(new)).then_some(())
    })
    .await;
    let story = locked(&stage.tier).story.clone();
    let supers: Vec<_> = story.iter().filter(|line| line.contains("super")).collect();
    let ends = supers.iter().filter(|line| line.starts_with("end ")).count();
    assert_eq!(ends, 3, "each once: {story:#?}");
    assert!(story.iter().any(|line| line.contains("transfer")), "the leader last: {story:#?}");
    let told = stage.events("demo", "DeletePod").await;
    for pod in stage.pods("super").await {
        let own =
            |note: &&String| note.starts_with(&format!("{pod}: its pod is not what is wanted"));
        assert_eq!(told.iter().filter(own).count(), 1, "{pod}: {told:#?}");
    }
    stage.sound();
}

async fn grows_and_shrinks(stage: &Stage) {
    for size in [5, 3] {
        stage.change(json!({ "superNodes": { "replicas": size } })).await;
        stage.comes::<CacheCluster>("demo", "Ready", "True").await;
        stage.comes::<CacheCluster>("demo", "Progressing", "False").await;
        assert_eq!(stage.pods("super").await.len(), size);
        stage.sound();
    }
    let volumes = stage.api::<PersistentVolumeClaim>();
    eventually("the volumes of those who left", || async {
        (volumes.list(&ListParams::default()).await.unwrap().items.len() == 3).then_some(())
    })
    .await;
}

/// An operator that is killed every second comes to the same end.
async fn killed_all_the_time(
    plane: &Plane,
    stage: &Stage,
    operator: Operator,
    own: &Place,
) -> Operator {
    drop(operator);
    stage.change(json!({ "superNodes": { "replicas": 5 }, "image": { "tag": "3" } })).await;
    for _ in 0..6 {
        let short = Operator::start(plane, "first", own);
        tokio::time::sleep(Duration::from_millis(1_500)).await;
        drop(short);
        stage.sound();
    }
    let operator = Operator::start(plane, "first", own);
    stage.comes::<CacheCluster>("demo", "Progressing", "False").await;
    stage.comes::<CacheCluster>("demo", "Ready", "True").await;
    assert_eq!(stage.pods("super").await.len(), 5);
    stage.change(json!({ "superNodes": { "replicas": 3 } })).await;
    stage.comes::<CacheCluster>("demo", "Progressing", "False").await;
    stage.sound();
    operator
}

/// A volume is gone: another super-node takes the vote by one joint change.
async fn loses_a_volume(stage: &Stage) {
    locked(&stage.tier).story.clear();
    let lost = stage.pods("super").await.remove(0);
    let volumes = stage.api::<PersistentVolumeClaim>();
    let free = Patch::Merge(json!({ "metadata": { "finalizers": null } }));
    let claim = format!("data-{lost}");
    volumes.delete(&claim, &DeleteParams::default()).await.unwrap();
    volumes.patch(&claim, &PatchParams::default(), &free).await.unwrap();
    stage.api::<Pod>().delete(&lost, &DeleteParams::default()).await.unwrap();
    eventually("the replacement", || async {
        let story = locked(&stage.tier).story.clone();
        story.iter().any(|line| line.contains("replace")).then_some(())
    })
    .await;
    stage.comes::<CacheCluster>("demo", "Progressing", "False").await;
    assert!(!stage.pods("super").await.contains(&lost));
    stage.sound();
}

/// With its cluster everything goes, and nothing is stuck.
async fn ends(stage: &Stage) {
    stage.sound();
    stage.api::<CachePool>().delete("edge", &DeleteParams::default()).await.unwrap();
    stage.api::<CacheCluster>().delete("demo", &DeleteParams::default()).await.unwrap();
    eventually("the end of everything", || async {
        let members = stage.api::<CacheMember>().list(&ListParams::default()).await.unwrap();
        let pods = stage.api::<Pod>().list(&ListParams::default()).await.unwrap();
        (members.items.is_empty() && pods.items.is_empty()).then_some(())
    })
    .await;
    // Who goes with the cluster does not hand off any more.
    locked(&stage.tier).faults.clear();
}
