//! A fake kubelet, which starts a fake member for each pod.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use k8s_openapi::api::core::v1::Pod;
use kube::api::{DeleteParams, Patch, PatchParams, Preconditions};
use kube::runtime::{WatchStreamExt, reflector, watcher};
use kube::{Api, Client, ResourceExt};
use serde_json::json;
use shoal_base::tasks::Tasks;
use tokio::net::TcpListener;
use tokio_util::either::Either;

use crate::https;
use crate::members::{SharedFakeTier, locked, serve};

/// A pod with this label starts only once the scheduler has placed it.
pub(crate) const MUST_BE_SCHEDULED: &str = "must-be-scheduled";
/// A deleted pod keeps running while it has this label.
pub(crate) const SLOW_TO_STOP: &str = "slow-to-stop";

/// A fake kubelet that runs the pods of a namespace.
pub(crate) struct FakeKubelet {
    api: Api<Pod>,
    tier: SharedFakeTier,
    port: u16,
    running: BTreeMap<String, (String, Tasks)>,
    addresses_used: u8,
}

impl FakeKubelet {
    /// Watches the pods, and syncs them every 100 ms until the tasks stop.
    pub(crate) fn start(
        tasks: &Tasks,
        client: Client,
        namespace: &str,
        port: u16,
    ) -> SharedFakeTier {
        let tier = SharedFakeTier::default();
        locked(&tier).cluster_id = format!("{namespace}.demo");
        let api = Api::namespaced(client, namespace);
        let (pods, writer) = reflector::store();
        let events = watcher(api.clone(), watcher::Config::default()).default_backoff();
        tasks.spawn_until_stopped("pods", events.reflect(writer).for_each(|_| async {}));
        let mut machine =
            Self { api, tier: tier.clone(), port, running: BTreeMap::new(), addresses_used: 0 };
        tasks.spawn_until_stopped("machine", async move {
            loop {
                machine.sync_pods(pods.state()).await;
                tokio::time::sleep(Duration::from_millis(100)).await;
            }
        });
        tier
    }

    async fn sync_pods(&mut self, mut pods: Vec<Arc<Pod>>) {
        pods.sort_by_key(|pod| pod.name_any());
        let current: BTreeMap<String, String> =
            pods.iter().map(|pod| (pod.name_any(), pod.uid().unwrap())).collect();
        let gone = |(name, (uid, _)): &(&String, &(String, Tasks))| current.get(*name) != Some(uid);
        let gone: Vec<String> =
            self.running.iter().filter(gone).map(|(name, _)| name.clone()).collect();
        for name in gone {
            self.stop_member(&name);
        }
        for pod in &pods {
            if pod.metadata.deletion_timestamp.is_some() {
                self.finish_deletion(pod).await;
            } else if !self.running.contains_key(&pod.name_any()) && self.can_run(pod).await {
                self.start_member(pod).await;
            }
        }
    }

    /// A pod on a Kubernetes node stays until its kubelet confirms that it has stopped.
    async fn finish_deletion(&self, pod: &Pod) {
        if pod.labels().contains_key(SLOW_TO_STOP) {
            return;
        }
        let this = Preconditions { uid: pod.uid(), resource_version: None };
        let now = DeleteParams::default().grace_period(0).preconditions(this);
        let _ = self.api.delete(&pod.name_any(), &now).await;
    }

    /// Whether the pod can start. An image with the tag `never` cannot be pulled. Only the pods of
    /// a pool with `perMachine`, or with the label [`MUST_BE_SCHEDULED`], must be scheduled.
    async fn can_run(&self, pod: &Pod) -> bool {
        let name = pod.name_any();
        let idle = locked(&self.tier).never_run_prefix.clone();
        let labels = ["shoal.dev/per-machine", "shoal.dev/placeholder-for", MUST_BE_SCHEDULED];
        let waits = labels.iter().any(|key| pod.labels().contains_key(*key))
            && pod.spec.as_ref().is_some_and(|spec| spec.node_name.is_none());
        if waits || idle.is_some_and(|prefix| name.starts_with(&prefix)) {
            return false;
        }
        let image = pod.spec.as_ref().and_then(|spec| spec.containers[0].image.clone());
        let image = image.unwrap_or_default();
        if image.ends_with(":never") {
            let status = json!({ "status": { "phase": "Pending", "containerStatuses": [{
                "name": "shoal", "ready": false, "restartCount": 0, "image": "", "imageID": "",
                "state": { "waiting": {
                    "reason": "ImagePullBackOff", "message": format!("{image}: not found"),
                }},
            }]}});
            let by = PatchParams::default();
            let _ = self.api.patch_status(&name, &by, &Patch::Merge(&status)).await;
            return false;
        }
        true
    }

    fn stop_member(&mut self, name: &str) {
        let Some((_, tasks)) = self.running.remove(name) else { return };
        tasks.stop();
        let mut tier = locked(&self.tier);
        let had = tier.has_quorum();
        let drained = tier.draining.remove(name) == Some(0);
        let serving = tier.nodes.remove(name);
        tier.up.remove(name);
        tier.history.push(format!("end {name}"));
        if had && tier.voters.len() > 1 && !tier.has_quorum() {
            tier.faults.push(format!("the end of {name} left no majority"));
        }
        if serving && !drained && !tier.handoff_exempt.contains(name) {
            tier.faults.push(format!("{name} stopped while it held last copies"));
        }
        tier.elect();
    }

    async fn start_member(&mut self, pod: &Pod) {
        let name = pod.name_any();
        let client = self.api.clone().into_client();
        let Some(tls) = https::acceptor(client, pod).await else { return };
        self.addresses_used += 1;
        let host = IpAddr::V4(Ipv4Addr::new(127, 77, 0, self.addresses_used));
        let Ok(listener) = TcpListener::bind(SocketAddr::new(host, self.port)).await else {
            return;
        };
        let tasks = Tasks::new();
        let own = tasks.clone();
        let tier = self.tier.clone();
        let answers = name.clone();
        tasks.spawn_until_stopped("member", async move {
            while let Ok((stream, _)) = listener.accept().await {
                let tier = tier.clone();
                let name = answers.clone();
                let tls = tls.clone();
                own.spawn("connection", async move {
                    let service =
                        service_fn(move |request| serve(tier.clone(), name.clone(), request));
                    let stream = match tls {
                        Some(tls) => match tls.accept(stream).await {
                            Ok(stream) => Either::Left(stream),
                            Err(_) => return,
                        },
                        None => Either::Right(stream),
                    };
                    let io = TokioIo::new(stream);
                    let _ = http1::Builder::new().serve_connection(io, service).await;
                });
            }
        });
        let text = serde_json::to_string(pod).unwrap();
        {
            let mut tier = locked(&self.tier);
            tier.up.insert(name.clone(), host);
            if text.contains("\"name\":\"SHOAL_ROLE\",\"value\":\"super\"") {
                tier.joins(&name, text.contains("SHOAL_BOOTSTRAP"));
            } else {
                tier.nodes.insert(name.clone());
                if text.contains("persistentVolumeClaim") {
                    // Its data outlives its pod.
                    tier.handoff_exempt.insert(name.clone());
                }
            }
            tier.elect();
        }
        self.running.insert(name.clone(), (pod.uid().unwrap(), tasks));
        let status = json!({ "status": {
            "phase": "Running", "podIP": host, "podIPs": [{ "ip": host }],
            "conditions": [{
                "type": "Ready", "status": "True", "lastTransitionTime": "2026-01-01T00:00:00Z",
            }],
            "containerStatuses": [{
                "name": "shoal", "ready": true, "restartCount": 0, "image": "a", "imageID": "a",
                "state": { "running": { "startedAt": "2026-01-01T00:00:00Z" } },
            }],
        }});
        let by = PatchParams::default();
        let _ = self.api.patch_status(&name, &by, &Patch::Merge(&status)).await;
    }
}
