//! Tests the rotation of the CA, a user's own CA, and the rotation of the token. Members reload
//! their files one at a time, and no member ever refuses another.

use std::collections::BTreeMap;
use std::process::Command;
use std::time::Duration;

use k8s_openapi::api::core::v1::{Pod, Secret};
use kube::ResourceExt;
use kube::api::ListParams;
use rcgen::{BasicConstraints, CertificateParams, IsCa, KeyPair};
use serde_json::{Value, json};
use shoal_base::tasks::Tasks;
use shoal_operator::crd::{CacheCluster, CachePool};

use crate::fixture::{OperatorFixture, object, with_cluster_ref};
use crate::members::locked;
use crate::operator::Operator;
use crate::plane::{ControlPlane, eventually, now};

const SPACE: &str = "another-ca";
/// Timeout for all steps of a rotation.
const CHANGE_WAIT: Duration = Duration::from_secs(240);
const PEM: &str = "-----BEGIN CERTIFICATE-----";

async fn secret(fixture: &OperatorFixture, name: &str) -> BTreeMap<String, String> {
    let secret = fixture.api::<Secret>().get_opt(name).await.unwrap();
    let data = secret.and_then(|secret| secret.data).unwrap_or_default();
    let text = |value: Vec<u8>| String::from_utf8(value).unwrap();
    data.into_iter().map(|(key, value)| (key, text(value.0))).collect()
}

/// What a member has loaded: the CAs that it trusts, and the CA that signed its certificate.
struct LoadedCerts {
    trusted: String,
    signer: String,
}

/// Makes a pod's member load its files, as it does once the kubelet has updated them.
async fn load(fixture: &OperatorFixture, pod: &str) -> Option<LoadedCerts> {
    let name = format!("{pod}-tls");
    let issued = fixture.api::<Secret>().get_opt(&name).await.unwrap()?;
    let issued_s: i64 = issued.annotations().get("shoal.dev/issued-at")?.parse().unwrap();
    let files = secret(fixture, &name).await;
    locked(&fixture.tier).certificates.insert(pod.to_owned(), issued_s - 3_600);
    let signer = files["tls.crt"].rsplit(PEM).next()?.to_owned();
    Some(LoadedCerts { trusted: files["ca.crt"].clone(), signer })
}

/// Lets members reload one at a time until a single CA other than `old` remains.
async fn follow_rotation(fixture: &OperatorFixture, old: &str) -> String {
    let mut loaded: BTreeMap<String, LoadedCerts> = BTreeMap::new();
    let begun = now();
    for round in 0.. {
        let all = fixture.api::<Pod>().list(&ListParams::default()).await.unwrap();
        let pods: Vec<String> = all.iter().map(ResourceExt::name_any).collect();
        for (at, pod) in pods.iter().enumerate() {
            if (!loaded.contains_key(pod) || round % pods.len() == at)
                && let Some(identity) = load(fixture, pod).await
            {
                loaded.insert(pod.clone(), identity);
            }
        }
        for (caller, shown) in &loaded {
            let trusted = loaded.values().all(|it| it.trusted.contains(&shown.signer));
            assert!(trusted, "{caller} is refused");
        }
        let ca = secret(fixture, "demo-ca").await["ca.crt"].clone();
        let settled = ca != old && ca.matches(PEM).count() == 1;
        if settled && loaded.len() == pods.len() && loaded.values().all(|it| it.trusted == ca) {
            return ca;
        }
        assert!(begun.elapsed() < CHANGE_WAIT, "the rotation is stuck: {}", fixture.log.display());
        tokio::time::sleep(Duration::from_millis(300)).await;
    }
    unreachable!("the loop returns")
}

async fn patch_tls(fixture: &OperatorFixture, tls: Value) {
    fixture.patch_cluster(json!({ "tls": tls })).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn ca_is_rotated_without_restarting_members() {
    let plane = ControlPlane::shared();
    let tasks = Tasks::new();
    let (fixture, operator_env) = OperatorFixture::new(&plane, &tasks, SPACE, SPACE).await;
    let operator = Operator::start(&plane, SPACE, &operator_env);
    let image = json!({ "repository": "registry.example.com/shoal", "tag": "1" });
    let cluster = json!({ "image": image, "superNodes": { "replicas": 1 } });
    fixture.create::<CacheCluster>(object(SPACE, "CacheCluster", "demo", cluster)).await;
    let pool = with_cluster_ref(json!({ "replicas": 2 }));
    fixture.create::<CachePool>(object(SPACE, "CachePool", "edge", pool)).await;
    fixture.wait_for_condition::<CacheCluster>("demo", "Ready", "True").await;
    fixture.wait_for_condition::<CachePool>("edge", "Ready", "True").await;
    let pods = (fixture.pods("super").await, fixture.pods("node").await);
    let first = secret(&fixture, "demo-ca").await["ca.crt"].clone();

    patch_tls(&fixture, json!({ "caRevision": 1 })).await;
    let waits = eventually("a step that waits for members", || async {
        let plan = fixture.api::<CacheCluster>().get("demo").await.unwrap().status?.plan;
        plan.into_iter().find(|step| step.blocked_by == "CertificatesLoaded")
    })
    .await;
    assert_eq!(waits.op, "UseNewCa", "{waits:?}");
    let second = follow_rotation(&fixture, &first).await;
    fixture.wait_for_condition::<CacheCluster>("demo", "Ready", "True").await;

    patch_tls(&fixture, json!({ "caSecretName": "company" })).await;
    let reported = fixture.wait_for_condition::<CacheCluster>("demo", "Degraded", "True").await;
    assert_eq!(reported["reason"], "CaSecret", "{reported}");
    assert_eq!(
        secret(&fixture, "demo-ca").await["ca.crt"],
        second,
        "a missing secret leaves the CA unchanged"
    );
    let mut params = CertificateParams::default();
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    params.distinguished_name.push(rcgen::DnType::CommonName, "Company CA");
    let key = KeyPair::generate().unwrap();
    let company = params.self_signed(&key).unwrap().pem();
    let data = json!({ "tls.crt": company, "tls.key": key.serialize_pem() });
    let meta = json!({ "name": "company", "namespace": SPACE });
    fixture
        .create::<Secret>(json!({
            "apiVersion": "v1", "kind": "Secret", "metadata": meta, "type": "kubernetes.io/tls",
            "stringData": data,
        }))
        .await;
    follow_rotation(&fixture, &second).await;
    fixture.wait_for_condition::<CacheCluster>("demo", "Degraded", "False").await;
    verify(&plane, &fixture, &company, &pods.0[0]).await;
    assert_eq!(
        (fixture.pods("super").await, fixture.pods("node").await),
        pods,
        "no member was restarted"
    );

    rotates_the_token(&fixture).await;
    fixture.assert_no_faults();
    drop(operator);
    tasks.shutdown(Duration::from_secs(5)).await;
}

/// A client that trusts only the company's CA accepts a member's certificate.
async fn verify(plane: &ControlPlane, fixture: &OperatorFixture, company: &str, pod: &str) {
    let shown = secret(fixture, &format!("{pod}-tls")).await["tls.crt"].clone();
    let files = [("company.crt", company), ("member.crt", shown.as_str())];
    let [ca, member] = files.map(|(name, text)| {
        let path = plane.file(name);
        std::fs::write(&path, text).unwrap();
        path
    });
    let mut openssl = Command::new("openssl");
    let output =
        openssl.args(["verify", "-CAfile"]).arg(ca).arg("-untrusted").arg(&member).arg(member);
    let result = output.output().unwrap();
    assert!(result.status.success(), "{result:?}");
}

/// Members read the token at their start: each is restarted once.
async fn rotates_the_token(fixture: &OperatorFixture) {
    let before = secret(fixture, "demo-shared").await;
    let nodes = fixture.pods("node").await;
    fixture.patch_cluster(json!({ "tokenRevision": 1 })).await;
    eventually("other nodes", || async {
        let now = fixture.pods("node").await;
        (now.len() == 2 && now.iter().all(|node| !nodes.contains(node))).then_some(())
    })
    .await;
    fixture.wait_for_condition::<CacheCluster>("demo", "Ready", "True").await;
    let after = secret(fixture, "demo-shared").await;
    assert_ne!(after["operator-token"], before["operator-token"]);
    assert_eq!(after["former-operator-token"], before["operator-token"]);
    assert_eq!(
        after["cluster-secret"], before["cluster-secret"],
        "the cluster secret never changes"
    );
}
