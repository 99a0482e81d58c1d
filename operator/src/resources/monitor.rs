//! The PodMonitor of a cluster whose spec asks for one.

use kube::ResourceExt;
use serde_json::json;
use shoal_base::tls::MEMBER_NAME;

use super::foreign::PodMonitor;
use super::manifest::object;
use super::names;
use crate::crd::CacheCluster;

/// Tells Prometheus' operator to scrape all members, by HTTPS if they speak it.
pub fn monitor(cluster: &CacheCluster) -> Option<PodMonitor> {
    let options = cluster.spec.pod_monitor.as_ref()?;
    let name = cluster.name_any();
    let label = |of: &str, target: &str| {
        let source = format!("__meta_kubernetes_pod_label_shoal_dev_{of}");
        json!({ "action": "replace", "sourceLabels": [source], "targetLabel": target })
    };
    let mut labels = vec![label("cluster", &options.cluster_label), label("pool", "pool")];
    let mut endpoint = json!({ "port": "admin", "interval": options.interval });
    if cluster.spec.tls.admin_https {
        // Pods that were not replaced yet speak plain HTTP.
        let scheme = json!({
            "action": "replace", "regex": "(https)", "targetLabel": "__scheme__",
            "sourceLabels": ["__meta_kubernetes_pod_annotation_shoal_dev_admin_scheme"],
        });
        labels.insert(0, scheme);
        let ca = json!({ "name": names::authority_secret(&name), "key": "ca.crt" });
        endpoint["tlsConfig"] = json!({ "ca": { "secret": ca }, "serverName": MEMBER_NAME });
    }
    endpoint["relabelings"] = labels.into();
    let mut metadata = names::meta(cluster, &name, None, names::monitor(&name));
    metadata.labels.get_or_insert_default().extend(options.labels.clone());
    let selector = json!({ "matchLabels": { (names::CLUSTER): name } });
    let spec = json!({ "selector": selector, "podMetricsEndpoints": [endpoint] });
    Some(object(json!({ "metadata": metadata, "spec": spec })))
}
