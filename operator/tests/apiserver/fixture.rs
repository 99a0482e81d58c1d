//! The fixture for tests against the API server: a namespace with fake members, and helpers that
//! read its conditions and events.

use std::path::PathBuf;
use std::time::Duration;

use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::api::events::v1::Event;
use kube::api::{ListParams, Patch, PatchParams, PostParams};
use kube::{Api, Client, ResourceExt};
use serde_json::{Value, json};
use shoal_base::tasks::Tasks;
use shoal_operator::crd::{CacheCluster, CachePool, CacheSite};

use crate::kubelet::FakeKubelet;
use crate::members::{SharedFakeTier, locked};
use crate::operator::OperatorEnv;
use crate::plane::{ControlPlane, eventually, free_port, namespace, operators_token};

/// The namespace and the fake members of one test.
pub(crate) struct OperatorFixture {
    pub(crate) client: Client,
    pub(crate) space: &'static str,
    pub(crate) tier: SharedFakeTier,
    pub(crate) log: PathBuf,
}

impl OperatorFixture {
    /// Creates a namespace with fake members, and the environment for an operator with exactly the
    /// permissions of the manifests.
    pub(crate) async fn new(
        plane: &ControlPlane,
        tasks: &Tasks,
        space: &'static str,
        operator: &str,
    ) -> (Self, OperatorEnv) {
        let client = plane.client().await;
        plane.install_crds().await;
        namespace(&client, space).await;
        let admin_port = free_port();
        let tier = FakeKubelet::start(tasks, client.clone(), space, admin_port);
        let token = operators_token(&client, space, "").await;
        let kubeconfig = plane.kubeconfig_file(&format!("{operator}-rights"), &token);
        let log = plane.file(&format!("{operator}.log"));
        (
            Self { client, space, tier, log },
            OperatorEnv { kubeconfig, namespace: space, admin_port },
        )
    }

    pub(crate) fn api<K>(&self) -> Api<K>
    where
        K: kube::Resource<DynamicType = (), Scope = k8s_openapi::NamespaceResourceScope>,
    {
        Api::namespaced(self.client.clone(), self.space)
    }

    pub(crate) async fn create<K>(&self, object: Value)
    where
        K: kube::Resource<DynamicType = (), Scope = k8s_openapi::NamespaceResourceScope>
            + Clone
            + std::fmt::Debug
            + serde::Serialize
            + serde::de::DeserializeOwned,
    {
        let object: K = serde_json::from_value(object).unwrap();
        self.api::<K>().create(&PostParams::default(), &object).await.unwrap();
    }

    /// Creates the cluster `demo` and, once it is ready, the pool `edge`.
    pub(crate) async fn create_cluster_and_pool(&self, super_nodes: u32, pool: Value) {
        let cluster = json!({
            "image": { "repository": "registry.example.com/shoal", "tag": "1" },
            "superNodes": { "replicas": super_nodes }, "upgrade": { "minReadySeconds": 0 },
        });
        self.create::<CacheCluster>(object(self.space, "CacheCluster", "demo", cluster)).await;
        self.wait_for_condition::<CacheCluster>("demo", "Ready", "True").await;
        self.create::<CachePool>(object(self.space, "CachePool", "edge", with_cluster_ref(pool)))
            .await;
    }

    /// Reconciles the cluster until its condition `kind` has this reason, and returns the message.
    pub(crate) async fn wait_for_reason(&self, kind: &str, reason: &str) -> String {
        eventually(&format!("{kind}: {reason} (log: {})", self.log.display()), || async {
            self.touch().await;
            tokio::time::sleep(Duration::from_millis(400)).await;
            let cluster = self.api::<CacheCluster>().get("demo").await.unwrap();
            let found = cluster.status?.conditions.into_iter().find(|it| it.type_ == kind)?;
            (found.reason == reason && found.observed_generation == cluster.metadata.generation)
                .then_some(found.message)
        })
        .await
    }

    /// Runs `kubectl` in the namespace. The arguments contain no spaces.
    pub(crate) fn kubectl(&self, plane: &ControlPlane, line: &str) -> Result<String, String> {
        crate::examples::kubectl(
            plane,
            &["-n", self.space].into_iter().chain(line.split(' ')).collect::<Vec<_>>(),
        )
    }

    pub(crate) async fn patch_cluster(&self, spec: Value) {
        let patch = Patch::Merge(json!({ "spec": spec }));
        let api = self.api::<CacheCluster>();
        api.patch("demo", &PatchParams::default(), &patch).await.unwrap();
    }

    pub(crate) async fn patch_site(&self, name: &str, spec: Value) {
        let patch = Patch::Merge(json!({ "spec": spec }));
        self.api::<CacheSite>().patch(name, &PatchParams::default(), &patch).await.unwrap();
    }

    /// Changes an annotation to trigger a reconciliation of the cluster and the pool.
    pub(crate) async fn touch(&self) {
        let round = json!({ "round": format!("{:?}", crate::plane::now()) });
        let touch = Patch::Merge(json!({ "metadata": { "annotations": round } }));
        let by = PatchParams::default();
        self.api::<CacheCluster>().patch("demo", &by, &touch).await.unwrap();
        self.api::<CachePool>().patch("edge", &by, &touch).await.unwrap();
    }

    pub(crate) async fn scale(&self, replicas: i32) {
        let patch = Patch::Merge(json!({ "spec": { "replicas": replicas } }));
        let api = self.api::<CachePool>();
        api.patch_scale("edge", &PatchParams::default(), &patch).await.unwrap();
    }

    /// Waits until the object's condition `kind` has `status` for the current generation, and
    /// returns it.
    pub(crate) async fn wait_for_condition<K>(&self, name: &str, kind: &str, status: &str) -> Value
    where
        K: kube::Resource<DynamicType = (), Scope = k8s_openapi::NamespaceResourceScope>
            + Clone
            + std::fmt::Debug
            + serde::Serialize
            + serde::de::DeserializeOwned,
    {
        let api = self.api::<K>();
        let what = format!("{name} {kind}={status} (log: {})", self.log.display());
        eventually(&what, || async {
            let object = serde_json::to_value(api.get(name).await.unwrap()).unwrap();
            let all = object["status"]["conditions"].as_array()?.clone();
            let generation = &object["metadata"]["generation"];
            let now = |c: &&Value| c["type"] == kind && c["observedGeneration"] == *generation;
            all.iter().find(now).filter(|c| c["status"] == status).cloned()
        })
        .await
    }

    pub(crate) async fn pods(&self, role: &str) -> Vec<String> {
        let selector = ListParams::default().labels(&format!("shoal.dev/role={role}"));
        let pods = self.api::<Pod>().list(&selector).await.unwrap();
        pods.iter().map(ResourceExt::name_any).collect()
    }

    /// The notes of an object's events with this reason.
    pub(crate) async fn events(&self, about: &str, reason: &str) -> Vec<String> {
        let all = self.api::<Event>().list(&ListParams::default()).await.unwrap();
        let own = all.into_iter().filter(|event| {
            let name = event.regarding.as_ref().and_then(|it| it.name.as_deref());
            name == Some(about) && event.reason.as_deref() == Some(reason)
        });
        own.filter_map(|event| event.note).collect()
    }

    pub(crate) fn assert_no_faults(&self) {
        let tier = locked(&self.tier);
        assert!(tier.faults.is_empty(), "{:?}\n{:#?}", tier.faults, tier.history);
        assert_eq!(tier.unauthorised, 0, "calls without a token");
    }
}

/// The manifest of a Shoal resource in a namespace.
pub(crate) fn object(space: &str, kind: &str, name: &str, spec: Value) -> Value {
    json!({
        "apiVersion": "shoal.dev/v1alpha1", "kind": kind,
        "metadata": { "name": name, "namespace": space }, "spec": spec,
    })
}

/// A spec that refers to the cluster `demo`.
pub(crate) fn with_cluster_ref(mut spec: Value) -> Value {
    spec["clusterRef"] = json!({ "name": "demo" });
    spec
}
