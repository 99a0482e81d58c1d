//! Tests the CRDs' validation rules: the API server accepts the CRDs, and its refusals name the
//! remedy.

use kube::api::{DynamicObject, Patch, PatchParams, PostParams};
use kube::discovery::ApiResource;
use kube::{Api, Client, ResourceExt};
use serde_json::{Value, json};

use crate::plane::{ControlPlane, namespace};

fn api(client: &Client, kind: &str, namespace: &str) -> Api<DynamicObject> {
    let plural = match kind {
        "CachePrefetch" => "cacheprefetches".to_owned(),
        kind => format!("{}s", kind.to_lowercase()),
    };
    let resource = ApiResource {
        group: "shoal.dev".to_owned(),
        version: "v1alpha1".to_owned(),
        api_version: "shoal.dev/v1alpha1".to_owned(),
        kind: kind.to_owned(),
        plural,
    };
    Api::namespaced_with(client.clone(), namespace, &resource)
}

fn object(kind: &str, name: &str, spec: &Value) -> DynamicObject {
    serde_json::from_value(json!({
        "apiVersion": "shoal.dev/v1alpha1", "kind": kind,
        "metadata": { "name": name }, "spec": spec,
    }))
    .unwrap()
}

fn cluster(more: Value) -> Value {
    merged(json!({ "image": { "repository": "registry.example.com/shoal", "tag": "1" } }), more)
}

fn pool(more: Value) -> Value {
    merged(json!({ "clusterRef": { "name": "demo" } }), more)
}

fn site(more: Value) -> Value {
    let plain = json!({ "hosts": ["docs.example.com"], "origin": "https://origin.example.com" });
    merged(pool(plain), more)
}

fn otlp(otlp: Value) -> Value {
    cluster(json!({ "telemetry": { "otlp": otlp } }))
}

fn merged(mut base: Value, more: Value) -> Value {
    for (key, value) in more.as_object().cloned().unwrap_or_default() {
        base[key] = value;
    }
    base
}

async fn refusal(api: &Api<DynamicObject>, kind: &str, name: &str, spec: Value) -> String {
    match api.create(&PostParams::default(), &object(kind, name, &spec)).await {
        Ok(_) => panic!("{kind} {spec} was accepted"),
        Err(error) => error.to_string(),
    }
}

const SPACE: &str = "rules";

fn bad_additions() -> Vec<InvalidObject> {
    let one = |options: Value, part: &'static str| {
        ("CachePool", "a".to_owned(), pool(json!({ "pod": options })), part)
    };
    let key = json!({ "name": "a", "key": "b" });
    let both = json!({ "name": "A", "value": "1", "valueFrom": { "secretKeyRef": key } });
    let volume = |path: &str| json!({ "volumes": [{ "mountPath": path, "secret": "a" }] });
    let reserved_folder = "a folder that members use themselves";
    vec![
        one(json!({ "env": [both] }), "leave one of them out"),
        one(
            json!({ "env": [{ "name": "A", "valueFrom": {} }] }),
            "needs exactly one of secretKeyRef",
        ),
        one(json!({ "volumes": [{ "mountPath": "/a" }] }), "exactly one of secret, configMap"),
        one(volume("/etc/shoal/tls"), reserved_folder),
        one(volume("/etc"), reserved_folder),
        one(json!({ "caBundles": [{}] }), "exactly one of secret and configMap"),
        one(json!({ "affinity": { "nodeAffinity": [] } }), "must be of type object"),
    ]
}

/// Kind, name, spec, and a part of the refusal.
type InvalidObject = (&'static str, String, Value, &'static str);

fn bad_clusters() -> Vec<InvalidObject> {
    let image = |image: Value| cluster(json!({ "image": image }));
    let supers = |more: Value| cluster(json!({ "superNodes": more }));
    let digest = format!("sha256:{}", "0".repeat(64));
    let both = json!({ "repository": "a", "tag": "1", "digest": digest });
    let tls = |more: Value| cluster(json!({ "tls": more }));
    let hours = json!({ "validHours": 10, "renewBeforeHours": 10 });
    let one = |spec: Value, part: &'static str| ("CacheCluster", "a".to_owned(), spec, part);
    let named = |name: String| ("CacheCluster", name, cluster(json!({})), "choose another name");
    vec![
        one(supers(json!({ "replicas": 2 })), "must be 1, 3, 5 or 7"),
        one(supers(json!({ "replicas": 9 })), "must be 1, 3, 5 or 7"),
        one(supers(json!({ "storage": { "size": "0" } })), "must be above zero"),
        one(image(json!({ "repository": "a" })), "exactly one of tag and digest"),
        one(image(both), "exactly one of tag and digest"),
        one(tls(json!({ "issuer": "CertManager" })), "name the Issuer or ClusterIssuer"),
        one(tls(hours), "must be below tls.validHours"),
        one(
            tls(json!({ "issuer": "CertManager", "issuerRef": { "name": "a" }, "caRevision": 1 })),
            "need tls.issuer Operator",
        ),
        one(
            cluster(json!({ "allowedSites": { "namespaces": { "from": "Selector" } } })),
            "needs a selector",
        ),
        one(cluster(json!({ "clientTls": {} })), "clientTls.secretName: Required value"),
        one(otlp(json!({ "endpoint": "ftp://x" })), "is http:// or https:// with host and port"),
        one(otlp(json!({ "endpoint": "http://x:4317", "ratio": 2 })), "is 0 (none) to 1 (all)"),
        one(otlp(json!({ "ratio": 0.5 })), "telemetry.otlp.endpoint: Required value"),
        named("x".repeat(41)),
        named("a.b".to_owned()),
    ]
}

fn bad_pools() -> Vec<InvalidObject> {
    let scaled = |more: Value| pool(json!({ "autoscaling": more }));
    let update = json!({ "updateStrategy": { "maxSurge": 0, "maxUnavailable": 0 } });
    let crossed = json!({ "minReplicas": 3, "maxReplicas": 2, "cpuPercent": 50 });
    let counts = json!({ "minReplicas": 1, "maxReplicas": 2, "cpuPercent": 50 });
    let twice = pool(json!({ "perMachine": true, "autoscaling": counts }));
    let mirror = |more: Value| pool(json!({ "perMachine": true, "registryMirror": more }));
    let one = |spec: Value, part: &'static str| ("CachePool", "a".to_owned(), spec, part);
    vec![
        ("CachePool", "x".repeat(41), pool(json!({})), "choose another name"),
        one(pool(json!({ "storage": { "type": "HostPath" } })), "supported values"),
        one(pool(update), "maxSurge or maxUnavailable above 0"),
        one(pool(json!({ "updateStrategy": { "maxUnavailable": "101%" } })), "should match"),
        one(pool(json!({ "updateStrategy": { "maxSurge": -1 } })), "greater than or equal to 0"),
        one(scaled(crossed), "must not be above autoscaling.maxReplicas"),
        one(scaled(json!({ "minReplicas": 1, "maxReplicas": 2 })), "autoscaling needs a target"),
        one(pool(json!({ "storage": { "size": "10Mi" } })), "must be at least 20Mi"),
        one(pool(json!({ "memory": "1k" })), "must be at least 1Mi"),
        one(pool(json!({ "config": { "edge.connections_max": 0 } })), "greater than or equal to 1"),
        one(pool(json!({ "config": { "log.format": "xml" } })), "supported values"),
        one(pool(json!({ "service": { "nodePort": 30_000 } })), "need service.type NodePort"),
        one(twice, "leave one of them out"),
        one(
            pool(json!({ "registryMirror": { "registries": ["docker.io"] } })),
            "needs perMachine: true",
        ),
        one(mirror(json!({ "registries": [] })), "should have at least 1 items"),
        one(mirror(json!({ "registries": ["https://docker.io"] })), "should match"),
        one(mirror(json!({ "registries": ["../x"] })), "should match"),
        one(mirror(json!({ "registries": ["*"] })), "should match"),
        one(mirror(json!({ "registries": ["a.*"] })), "should match"),
        one(mirror(json!({ "registries": ["*.a.test"], "runtime": "CRI-O" })), "name each"),
        one(mirror(json!({ "registries": ["*.a.test"], "fallback": "WhenUnready" })), "name each"),
        one(mirror(json!({ "registries": ["a"], "hostsDir": "/" })), "should match"),
        one(mirror(json!({ "registries": ["a"], "runtime": "Docker" })), "supported values"),
        one(mirror(json!({ "registries": ["a"], "hostsDir": "/a/../certs.d" })), "should match"),
    ]
}

fn bad_sites_and_runs() -> Vec<InvalidObject> {
    let one = |spec: Value, part: &'static str| ("CacheSite", "a".to_owned(), spec, part);
    let bad_cluster = |spec, part| ("CacheCluster", "a".to_owned(), cluster(spec), part);
    let token = |name, scope| json!({ "name": name, "sha256": "0".repeat(64), "scopes": [scope] });
    let purge = |item: Value| pool(json!({ "purges": [item] }));
    let run = |item: Value, part: &'static str| ("CachePurge", "a".to_owned(), purge(item), part);
    let path = json!({ "origin": "https://o.example.com/path" });
    vec![
        bad_cluster(json!({ "trustedProxies": ["10.0.0.1/8"] }), "without bits beyond the range"),
        bad_cluster(json!({ "trustedProxies": ["ingress"] }), "trustedProxies are addresses"),
        bad_cluster(json!({ "tokens": [token("operator", "read")] }), "a name of its own"),
        bad_cluster(
            json!({ "tokens": [token("a", "read"), token("a", "*")] }),
            "a name of its own",
        ),
        bad_cluster(json!({ "tokens": [token("a", "read:site=docs")] }), "scopes[0]"),
        bad_cluster(json!({ "tokens": [token("a", "purge:site=a:prefix=/b")] }), "scopes[0]"),
        ("CacheSite", "s".repeat(64), site(json!({})), "choose a shorter one"),
        one(site(json!({ "origin": "ftp://origin.example.com" })), "origin is http:// or https://"),
        one(site(path), "without user, path and query"),
        one(site(json!({ "hosts": ["http://docs.example.com"] })), "without scheme, port and path"),
        one(site(json!({ "hosts": [] })), "should have at least 1 items"),
        one(site(json!({ "moreOrigins": ["http://o/path"] })), "without user, path and query"),
        one(site(json!({ "setCookie": "eat" })), "supported values"),
        one(site(json!({ "ttl": 5 })), "must be of type object"),
        run(json!({ "url": "http://a/", "site": "b" }), "name one of url, prefix and site"),
        run(json!({ "tag": "t" }), "tag goes with site"),
        run(json!({}), "name one of url, prefix and site"),
        run(json!({ "name": "image:a", "url": "http://a/" }), "or set name"),
        run(json!({ "site": "a", "include": ["*.bin"] }), "go with name"),
        ("CachePrefetch", "a".to_owned(), pool(json!({})), "needs urls or names"),
        ("CachePin", "a".to_owned(), pool(json!({ "name": "image:a", "copies": 0 })), "copies"),
        (
            "CachePrefetch",
            "a".to_owned(),
            pool(json!({ "urls": ["ftp://a.example.com/"] })),
            "urls begin with http://",
        ),
    ]
}

#[tokio::test]
async fn invalid_objects_are_refused_with_a_remedy() {
    let plane = ControlPlane::shared();
    let client = plane.client().await;
    plane.install_crds().await;
    namespace(&client, SPACE).await;
    let all = [bad_clusters(), bad_pools(), bad_additions(), bad_sites_and_runs()].concat();
    for (kind, name, spec, part) in all {
        let error = refusal(&api(&client, kind, SPACE), kind, &name, spec.clone()).await;
        assert!(error.contains(part), "{kind} {spec}: {error:?} lacks {part:?}");
    }
}

/// A test of the node checks its configuration against the same values, so members accept every
/// value that the API server accepts.
#[tokio::test]
async fn otlp_validation_matches_the_members() {
    let values = include_str!("../../../cache-node/tests/otlp-values.json");
    let values: Value = serde_json::from_str(values).unwrap();
    let plane = ControlPlane::shared();
    let client = plane.client().await;
    plane.install_crds().await;
    namespace(&client, "traces").await;
    let clusters = api(&client, "CacheCluster", "traces");
    let spec_with = |key: &str, value: &Value| {
        let mut all = json!({ "endpoint": "http://otel:4317" });
        all[key] = value.clone();
        otlp(all)
    };
    let dry = PostParams { dry_run: true, ..PostParams::default() };
    for key in ["endpoint", "ratio"] {
        for value in values[key]["right"].as_array().unwrap() {
            let right = object("CacheCluster", "a", &spec_with(key, value));
            let taken = clusters.create(&dry, &right).await.unwrap();
            assert_eq!(&taken.data["spec"]["telemetry"]["otlp"][key], value);
        }
        for value in values[key]["wrong"].as_array().unwrap() {
            let error = refusal(&clusters, "CacheCluster", "a", spec_with(key, value)).await;
            assert!(error.contains(&format!("telemetry.otlp.{key} is ")), "{value}: {error}");
        }
    }
}

#[tokio::test]
async fn immutable_fields_cannot_be_changed() {
    let plane = ControlPlane::shared();
    let client = plane.client().await;
    plane.install_crds().await;
    namespace(&client, "changes").await;
    let member = |leaving: bool| pool(json!({ "leaving": leaving }));
    let purge = |url: &str| pool(json!({ "purges": [{ "url": url }] }));
    let other = json!({ "clusterRef": { "name": "other" } });
    let cases = [
        (
            "CacheCluster",
            cluster(json!({ "clusterId": "a" })),
            json!({ "clusterId": "b" }),
            "clusterId cannot change",
        ),
        ("CachePool", pool(json!({})), other.clone(), "clusterRef cannot change"),
        (
            "CachePool",
            pool(json!({})),
            json!({ "storage": { "type": "Volume" } }),
            "storage.type cannot change",
        ),
        (
            "CacheCluster",
            cluster(json!({ "tls": { "issuer": "Operator" } })),
            json!({ "tls": { "issuer": "CertManager", "issuerRef": { "name": "a" } } }),
            "tls.issuer cannot change",
        ),
        ("CacheMember", member(true), member(false), "cannot be taken back"),
        ("CacheMember", member(false), other.clone(), "clusterRef cannot change"),
        ("CacheSite", site(json!({})), other, "clusterRef cannot change"),
        ("CachePurge", purge("http://a/"), purge("http://b/"), "make a new CachePurge"),
        (
            "CachePrefetch",
            pool(json!({ "urls": ["http://a.example/"] })),
            json!({ "urls": ["http://b.example/"] }),
            "make a new CachePrefetch",
        ),
    ];
    for (at, (kind, spec, change, part)) in cases.into_iter().enumerate() {
        let api = api(&client, kind, "changes");
        let name = format!("case-{at}");
        api.create(&PostParams::default(), &object(kind, &name, &spec)).await.unwrap();
        let patch = Patch::Merge(json!({ "spec": change }));
        let refusal_text = match api.patch(&name, &PatchParams::default(), &patch).await {
            Ok(_) => panic!("{kind} {spec} accepted {change}"),
            Err(error) => error.to_string(),
        };
        assert!(refusal_text.contains(part), "{kind}: {refusal_text:?} lacks {part:?}");
    }
}

#[tokio::test]
async fn defaults_are_filled_in_and_growth_is_allowed() {
    let plane = ControlPlane::shared();
    let client = plane.client().await;
    plane.install_crds().await;
    namespace(&client, "defaults").await;
    let clusters = api(&client, "CacheCluster", "defaults");
    let plain = object("CacheCluster", "demo", &cluster(json!({})));
    let made = clusters.create(&PostParams::default(), &plain).await.unwrap();
    let spec = &made.data["spec"];
    assert_eq!(spec["superNodes"]["replicas"], 3, "{spec}");
    assert_eq!(spec["superNodes"]["storage"]["size"], "10Gi", "{spec}");
    assert_eq!(spec["mode"], "Apply", "{spec}");
    assert_eq!(
        made.data["status"]["observedGeneration"], -1,
        "helm --wait must not take it for ready"
    );
    assert_eq!(spec["drain"]["graceSeconds"], 60, "{spec}");
    let grown = Patch::Merge(json!({ "spec": { "superNodes": {
        "replicas": 5, "storage": { "size": "20Gi" } } } }));
    let grown = clusters.patch("demo", &PatchParams::default(), &grown).await.unwrap();
    assert_eq!(grown.metadata.generation, Some(2), "{}", grown.name_any());
    let pools = api(&client, "CachePool", "defaults");
    pools
        .create(&PostParams::default(), &object("CachePool", "edge", &pool(json!({}))))
        .await
        .unwrap();
    let scaled = Patch::Merge(json!({ "spec": { "replicas": 4 } }));
    let scale = pools.patch_scale("edge", &PatchParams::default(), &scaled).await.unwrap();
    assert_eq!(scale.spec.and_then(|spec| spec.replicas), Some(4));
}
