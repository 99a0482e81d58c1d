//! Switches admin listeners from plain HTTP to HTTPS and back while the operator keeps working.

use std::sync::Arc;
use std::time::Duration;

use k8s_openapi::api::core::v1::{Pod, Secret};
use kube::api::ListParams;
use kube::{Api, Client, ResourceExt};
use rustls::ServerConfig;
use rustls_pki_types::pem::PemObject;
use rustls_pki_types::{CertificateDer, PrivateKeyDer};
use serde_json::json;
use shoal_base::tasks::Tasks;
use shoal_operator::crd::{CacheCluster, CachePool, CacheSite};
use shoal_operator::resources::pods::speaks_https;
use tokio_rustls::TlsAcceptor;

use crate::fixture::{OperatorFixture, object, with_cluster_ref};
use crate::members::locked;
use crate::operator::Operator;
use crate::plane::{ControlPlane, eventually};

const SPACE: &str = "https";

/// The TLS acceptor for a fake member's admin listener; `Some(None)` for plain HTTP. `None` while
/// the pod's certificate is missing, which a kubelet would wait for.
pub(crate) async fn acceptor(client: Client, pod: &Pod) -> Option<Option<TlsAcceptor>> {
    let spec = serde_json::to_string(&pod.spec).unwrap();
    if !spec.contains("SHOAL_ADMIN_TLS_CERT") {
        return Some(None);
    }
    let secrets: Api<Secret> = Api::namespaced(client, &pod.namespace().unwrap());
    let secret = secrets.get_opt(&format!("{}-tls", pod.name_any())).await.ok()??;
    let data = secret.data.filter(|data| data.contains_key("ca.crt"))?;
    let chain = CertificateDer::pem_slice_iter(&data.get("tls.crt")?.0);
    let key = PrivateKeyDer::from_pem_slice(&data.get("tls.key")?.0).unwrap();
    let config = ServerConfig::builder_with_provider(shoal_base::tls::provider())
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_no_client_auth()
        .with_single_cert(chain.collect::<Result<_, _>>().unwrap(), key)
        .unwrap();
    Some(Some(TlsAcceptor::from(Arc::new(config))))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn members_change_to_https_and_back_one_by_one() {
    let plane = ControlPlane::shared();
    let tasks = Tasks::new();
    let (fixture, operator_env) = OperatorFixture::new(&plane, &tasks, SPACE, "https").await;
    let operator = Operator::start(&plane, "https", &operator_env);
    let cluster = json!({
        "image": { "repository": "registry.example.com/shoal", "tag": "1" },
        "superNodes": { "replicas": 3 }, "upgrade": { "minReadySeconds": 0 },
    });
    fixture.create::<CacheCluster>(object(SPACE, "CacheCluster", "demo", cluster)).await;
    let pool = with_cluster_ref(json!({ "replicas": 2 }));
    fixture.create::<CachePool>(object(SPACE, "CachePool", "edge", pool)).await;
    fixture.wait_for_condition::<CacheCluster>("demo", "Ready", "True").await;
    fixture.wait_for_condition::<CachePool>("edge", "Ready", "True").await;
    for (https, site) in [(true, "by-https"), (false, "by-http")] {
        locked(&fixture.tier).history.clear();
        fixture.patch_cluster(json!({ "tls": { "adminHttps": https } })).await;
        eventually("all members' new pods", || async {
            let pods = fixture.api::<Pod>().list(&ListParams::default()).await.unwrap().items;
            (pods.len() == 5 && pods.iter().all(|pod| speaks_https(pod) == https)).then_some(())
        })
        .await;
        fixture.wait_for_condition::<CacheCluster>("demo", "Progressing", "False").await;
        fixture.wait_for_condition::<CacheCluster>("demo", "Ready", "True").await;
        fixture.wait_for_condition::<CachePool>("edge", "Ready", "True").await;
        let history = locked(&fixture.tier).history.clone();
        let ends = history.iter().filter(|line| line.starts_with("end demo-super")).count();
        assert_eq!(ends, 3, "each super-node restarts once: {history:#?}");
        let hosts = [format!("{site}.example.com")];
        let spec = with_cluster_ref(json!({ "hosts": hosts, "origin": "http://127.0.0.1:81" }));
        fixture.create::<CacheSite>(object(SPACE, "CacheSite", site, spec)).await;
        fixture.wait_for_condition::<CacheSite>(site, "Ready", "True").await;
        fixture.assert_no_faults();
    }
    drop(operator);
    tasks.shutdown(Duration::from_secs(5)).await;
}
