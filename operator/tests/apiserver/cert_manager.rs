//! Tests certificates from cert-manager. The test defines the parts of the Certificate kind that
//! the operator uses, with a server-side default, and issues the certificates itself, as valid
//! chains.

use std::collections::BTreeMap;
use std::time::Duration;

use k8s_openapi::api::core::v1::{Pod, Secret};
use k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions::v1::CustomResourceDefinition;
use kube::api::{ApiResource, DynamicObject, GroupVersionKind, ListParams};
use kube::api::{Patch, PatchParams, PostParams};
use kube::{Api, Client, ResourceExt};
use serde_json::{Value, json};
use shoal_base::tasks::Tasks;
use shoal_base::tls::issuing::member_names;
use shoal_operator::certs::{self, Authority, CertLifetime};
use shoal_operator::clock;
use shoal_operator::crd::{CacheCluster, CachePool};
use shoal_operator::resources::pods::speaks_https;

use crate::fixture::{OperatorFixture, object, with_cluster_ref};
use crate::members::locked;
use crate::operator::Operator;
use crate::plane::{ControlPlane, eventually, grant};

const SPACE: &str = "cert-manager";

fn certificates(client: &Client) -> Api<DynamicObject> {
    let kind = GroupVersionKind::gvk("cert-manager.io", "v1", "Certificate");
    Api::namespaced_with(client.clone(), SPACE, &ApiResource::from_gvk(&kind))
}

/// Installs the Certificate CRD, with the fields that the operator uses.
async fn install(client: &Client) {
    let spec = json!({
        "type": "object",
        "required": ["secretName", "issuerRef"],
        "properties": {
            "secretName": { "type": "string" },
            "dnsNames": { "type": "array", "items": { "type": "string" } },
            "duration": { "type": "string" }, "renewBefore": { "type": "string" },
            "usages": { "type": "array", "items": { "type": "string" } },
            "revisionHistoryLimit": { "type": "integer", "default": 1 },
            "privateKey": { "type": "object", "properties": {
                "algorithm": { "type": "string" }, "size": { "type": "integer" },
                "rotationPolicy": { "type": "string" }, "encoding": {
                    "type": "string", "default": "PKCS1",
                },
            }},
            "issuerRef": { "type": "object", "required": ["name"], "properties": {
                "name": { "type": "string" }, "kind": { "type": "string" },
                "group": { "type": "string" },
            }},
        },
    });
    let schema = json!({ "type": "object", "properties": { "spec": spec } });
    let definition: CustomResourceDefinition = serde_json::from_value(json!({
        "metadata": { "name": "certificates.cert-manager.io" },
        "spec": {
            "group": "cert-manager.io", "scope": "Namespaced",
            "names": { "kind": "Certificate", "plural": "certificates" },
            "versions": [{
                "name": "v1", "served": true, "storage": true,
                "schema": { "openAPIV3Schema": schema },
            }],
        },
    }))
    .unwrap();
    let api: Api<CustomResourceDefinition> = Api::all(client.clone());
    api.create(&PostParams::default(), &definition).await.unwrap();
    let wanted = || async { certificates(client).list(&ListParams::default()).await.ok() };
    eventually("the kind Certificate", wanted).await;
}

/// Issues the missing certificates, as cert-manager does. With `again`, reissues all.
async fn issue(client: &Client, authority: &Authority, again: bool) {
    let Ok(requested) = certificates(client).list(&ListParams::default()).await else { return };
    let secrets: Api<Secret> = Api::namespaced(client.clone(), SPACE);
    for certificate in requested {
        let spec = &certificate.data["spec"];
        let secret = spec["secretName"].as_str().unwrap().to_owned();
        let data = secrets.get_opt(&secret).await.unwrap().and_then(|it| it.data);
        if !again && data.is_some_and(|data| !data["tls.crt"].0.is_empty()) {
            continue;
        }
        let member = secret.strip_suffix("-tls").unwrap();
        let terms = CertLifetime { valid_s: 86_400, renew_before_s: 3_600 };
        let id = format!("{SPACE}.demo");
        let issued = certs::issue(clock::unix_s(), authority, &id, member, terms).unwrap();
        let data = json!({
            "ca.crt": authority.cert, "tls.crt": issued.cert, "tls.key": issued.key,
        });
        let manifest = json!({
            "apiVersion": "v1", "kind": "Secret", "type": "kubernetes.io/tls",
            "metadata": { "name": secret, "annotations": {
                "cert-manager.io/certificate-name": certificate.name_any(),
            }},
            "stringData": data,
        });
        let by = PatchParams::apply("cert-manager").force();
        secrets.patch(&secret, &by, &Patch::Apply(&manifest)).await.unwrap();
    }
}

async fn issued(client: &Client) -> BTreeMap<String, Vec<u8>> {
    let secrets: Api<Secret> = Api::namespaced(client.clone(), SPACE);
    let all = secrets.list(&ListParams::default()).await.unwrap();
    let own = all.into_iter().filter(|secret| secret.name_any().ends_with("-tls"));
    own.map(|secret| (secret.name_any(), secret.data.unwrap()["tls.crt"].0.clone())).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn certificates_come_from_cert_manager() {
    let plane = ControlPlane::shared();
    let tasks = Tasks::new();
    let (fixture, operator_env) = OperatorFixture::new(&plane, &tasks, SPACE, "cert-manager").await;
    let client = fixture.client.clone();
    // What the chart adds with operator.certManager.
    let more = json!({
        "apiGroups": ["cert-manager.io"], "resources": ["certificates"],
        "verbs": ["get", "create", "patch"],
    });
    grant(&client, SPACE, more).await;
    let operator = Operator::start(&plane, "cert-manager", &operator_env);
    let tls = json!({ "issuer": "CertManager", "issuerRef": {
        "name": "ca", "kind": "StepIssuer", "group": "certmanager.step.sm",
    }});
    let cluster = json!({
        "image": { "repository": "registry.example.com/shoal", "tag": "1" }, "tls": tls,
        "superNodes": { "replicas": 3 }, "upgrade": { "minReadySeconds": 0 },
    });
    fixture.create::<CacheCluster>(object(SPACE, "CacheCluster", "demo", cluster)).await;
    let pool = with_cluster_ref(json!({ "replicas": 2 }));
    fixture.create::<CachePool>(object(SPACE, "CachePool", "edge", pool)).await;
    let reported = fixture.wait_for_condition::<CacheCluster>("demo", "Degraded", "True").await;
    assert_eq!(reported["reason"], "CertManagerMissing", "{reported}");
    assert!(reported["message"].as_str().unwrap().contains("install cert-manager"), "{reported}");

    install(&client).await;
    let authority = certs::create_authority(clock::unix_s(), &format!("{SPACE}.demo")).unwrap();
    eventually("a cluster with these certificates", || async {
        issue(&client, &authority, false).await;
        fixture.touch().await;
        let cluster = fixture.api::<CacheCluster>().get("demo").await.unwrap().status?;
        let is = |kind: &str, status: &str| {
            cluster.conditions.iter().any(|c| c.type_ == kind && c.status == status)
        };
        (is("Ready", "True") && is("Degraded", "False")).then_some(())
    })
    .await;
    eventually("all nodes' certificates", || async {
        issue(&client, &authority, false).await;
        fixture.touch().await;
        (issued(&client).await.len() == 5).then_some(())
    })
    .await;
    every_member_has_a_certificate(&fixture).await;
    pods_mount_the_whole_secret(&fixture).await;
    rotates(&fixture, &operator, &authority).await;
    speaks_https_to_admin_listeners(&fixture, &authority).await;
    leaves_no_keys(&fixture, &authority).await;
    fixture.assert_no_faults();
    drop(operator);
    tasks.shutdown(Duration::from_secs(5)).await;
}

/// Every member has a Certificate with its own names, from the issuer that the spec names.
async fn every_member_has_a_certificate(fixture: &OperatorFixture) {
    let all = certificates(&fixture.client).list(&ListParams::default()).await.unwrap();
    let pods = [fixture.pods("super").await, fixture.pods("node").await].concat();
    assert_eq!(all.items.len(), pods.len());
    for certificate in all {
        let spec = &certificate.data["spec"];
        let member = certificate.name_any().strip_suffix("-tls").unwrap().to_owned();
        assert!(pods.contains(&member), "{member}");
        assert_eq!(spec["issuerRef"]["name"], "ca", "{spec}");
        assert_eq!(spec["issuerRef"]["kind"], "StepIssuer", "{spec}");
        assert_eq!(spec["issuerRef"]["group"], "certmanager.step.sm", "{spec}");
        assert_eq!(spec["dnsNames"], json!(member_names(&member)), "{spec}");
        assert_eq!(spec["revisionHistoryLimit"], 1, "the server's default is kept");
        assert!(
            !certificate.owner_references().is_empty(),
            "the Certificate is owned by its member"
        );
    }
    let secrets: Api<Secret> = fixture.api();
    let authority = secrets.get_opt("demo-ca").await.unwrap();
    assert!(authority.is_none(), "the operator creates no CA");
}

/// Pods mount the issuer's whole Secret, without `subPath`, so that the kubelet delivers later
/// updates.
async fn pods_mount_the_whole_secret(fixture: &OperatorFixture) {
    for pod in fixture.api::<Pod>().list(&ListParams::default()).await.unwrap() {
        let name = pod.name_any();
        let spec = serde_json::to_value(pod.spec.unwrap()).unwrap();
        let named = |key: &str, name: &str| {
            let list = &spec[key];
            let list = if key == "volumes" { list } else { &spec["containers"][0][key] };
            list.as_array().unwrap().iter().find(|it| it["name"] == name).cloned().unwrap()
        };
        assert_eq!(named("volumes", "tls")["secret"]["secretName"], format!("{name}-tls"));
        assert_eq!(named("volumeMounts", "tls")["subPath"], Value::Null, "{name}");
    }
}

/// When cert-manager reissues certificates, the operator neither overwrites them nor restarts pods.
/// Changes of the validity in the spec reach cert-manager.
async fn rotates(fixture: &OperatorFixture, operator: &Operator, authority: &Authority) {
    fixture.wait_for_condition::<CacheCluster>("demo", "Progressing", "False").await;
    fixture.wait_for_condition::<CachePool>("edge", "Progressing", "False").await;
    locked(&fixture.tier).history.clear();
    let before = issued(&fixture.client).await;
    issue(&fixture.client, authority, true).await;
    let new = issued(&fixture.client).await;
    assert!(before.iter().all(|(name, old)| new[name] != *old), "every certificate was reissued");
    eventually("no more writes", || async {
        let writes = operator.metric("shoal_operator_writes_total");
        fixture.touch().await;
        tokio::time::sleep(Duration::from_secs(3)).await;
        (operator.metric("shoal_operator_writes_total") <= writes).then_some(())
    })
    .await;
    assert_eq!(issued(&fixture.client).await, new, "the operator did not overwrite them");
    fixture.patch_cluster(json!({ "tls": { "validHours": 48, "renewBeforeHours": 12 } })).await;
    eventually("another duration", || async {
        fixture.touch().await;
        let all = certificates(&fixture.client).list(&ListParams::default()).await.unwrap();
        let spec = |it: &DynamicObject| it.data["spec"]["duration"] == "48h0m0s";
        all.iter().all(spec).then_some(())
    })
    .await;
    let history = locked(&fixture.tier).history.clone();
    assert!(history.iter().all(|line| !line.starts_with("end ")), "{history:?}");
}

/// cert-manager deletes no Secrets, but a member's Secret is still deleted with the member.
async fn leaves_no_keys(fixture: &OperatorFixture, authority: &Authority) {
    let nodes = fixture.pods("node").await;
    let secrets = fixture.api::<Secret>();
    let secret_name = |node: &String| format!("{node}-tls");
    eventually("owners of the secrets", || async {
        issue(&fixture.client, authority, false).await;
        fixture.touch().await;
        for node in &nodes {
            secrets.get_opt(&secret_name(node)).await.unwrap()?.owner_references().first()?;
        }
        Some(())
    })
    .await;
    fixture.scale(1).await;
    fixture.wait_for_condition::<CachePool>("edge", "Progressing", "False").await;
    let left = fixture.pods("node").await;
    let gone = nodes.iter().find(|node| !left.contains(node)).unwrap();
    eventually("deletion of the secret", || async {
        secrets.get_opt(&secret_name(gone)).await.unwrap().is_none().then_some(())
    })
    .await;
    assert!(secrets.get_opt(&secret_name(&left[0])).await.unwrap().is_some());
}

/// The operator verifies admin listeners with the CA that came with the certificates, and publishes
/// that CA in the usual Secret. Without it no member could be called, and the rollout would stop
/// after the first pod.
async fn speaks_https_to_admin_listeners(fixture: &OperatorFixture, authority: &Authority) {
    fixture.patch_cluster(json!({ "tls": { "adminHttps": true } })).await;
    eventually("all members' new pods", || async {
        issue(&fixture.client, authority, false).await;
        fixture.touch().await;
        let pods = fixture.api::<Pod>().list(&ListParams::default()).await.unwrap().items;
        (pods.len() == 5 && pods.iter().all(speaks_https)).then_some(())
    })
    .await;
    fixture.wait_for_condition::<CacheCluster>("demo", "Progressing", "False").await;
    fixture.wait_for_condition::<CacheCluster>("demo", "Ready", "True").await;
    fixture.wait_for_condition::<CachePool>("edge", "Ready", "True").await;
    let secret = fixture.api::<Secret>().get("demo-ca").await.unwrap();
    assert!(!secret.owner_references().is_empty(), "the Secret is owned by its cluster");
    let data = secret.data.unwrap();
    assert_eq!(data.keys().collect::<Vec<_>>(), ["ca.crt"]);
    assert_eq!(data["ca.crt"].0, authority.cert.as_bytes());
}
