//! CacheSite's schema: sites that a release stored keep every field, and misspelt keys are reported.

use std::fs;
use std::path::{Path, PathBuf};

use k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions::v1::CustomResourceDefinition;
use kube::api::{ApiResource, DynamicObject, GroupVersionKind, Patch, PatchParams, PostParams};
use kube::{Api, Client, CustomResourceExt};
use serde_json::{Map, Value, json};
use shoal_http::config::schema::{properties, site_schema, value_types};
use shoal_operator::crd::CacheSite;
use shoal_operator::crd::site::{CacheSiteSpec, camel_case};

use crate::examples::kubectl;
use crate::plane::{ControlPlane, eventually, namespace};

/// The number of releases whose CRD accepts any value inside a table.
const UNTYPED_RELEASES: usize = 2;

fn repository() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("..")
}

/// The file `name` in each folder inside `parent` that has one, in the order of the folders' names.
fn read_in_each(parent: &str, name: &str) -> Vec<String> {
    let folders = fs::read_dir(repository().join(parent)).unwrap();
    let mut files: Vec<_> = folders.map(|folder| folder.unwrap().path().join(name)).collect();
    files.sort();
    files.iter().filter_map(|file| fs::read_to_string(file).ok()).collect()
}

/// A valid spec with these fields.
fn spec_with(fields: Value) -> Value {
    let mut spec =
        json!({ "clusterRef": { "name": "demo" }, "hosts": ["a.test"], "origin": "http://o.test" });
    spec.as_object_mut().unwrap().extend(fields.as_object().cloned().unwrap());
    spec
}

/// The CacheSites in the examples, the manifests and the manual.
fn example_specs() -> Vec<Value> {
    let mut texts = read_in_each("deploy/examples", "site.yaml");
    texts.extend(read_in_each("deploy/manifests", "load-test.yaml"));
    texts.push(fs::read_to_string(repository().join("docs/kubernetes.md")).unwrap());
    let blocks = texts.iter().flat_map(|text| text.split("```"));
    let documents = blocks.flat_map(|block| block.trim_start_matches("yaml\n").split("\n---\n"));
    let sites = documents.filter(|document| document.contains("\nkind: CacheSite\n"));
    let specs: Vec<_> =
        sites.map(|site| serde_saphyr::from_str::<Value>(site).unwrap()["spec"].clone()).collect();
    assert!(specs.len() >= 5, "{specs:?}");
    specs
}

/// The sites in the data of earlier releases, with all keys and all presets.
fn released_specs() -> Vec<Value> {
    let mut specs = Vec::new();
    for text in read_in_each("ci/compat", "sites.json") {
        let list: Value = serde_json::from_str(&text).unwrap();
        for site in list["sites"].as_array().unwrap() {
            let mut keys = site.as_object().cloned().unwrap();
            keys.retain(|key, _| !["name", "revision", "source"].contains(&key.as_str()));
            // No CRD has accepted IPv6 addresses.
            keys["hosts"].as_array_mut().unwrap().retain(|host| host != "[::1]");
            specs.push(spec_with(
                keys.into_iter().map(|(key, it)| (camel_case(&key), it)).collect(),
            ));
        }
    }
    assert!(specs.len() >= 11, "{specs:?}");
    specs
}

/// The different ways to write a value.
fn spelling_specs() -> Vec<Value> {
    let all = [
        json!({ "ttl": { "default_s": "5min", "forced_s": "7", "stale_if_error_s": 60.0 } }),
        json!({ "ttl": { "negative_s": { "404": "1min", "5xx": 0 } } }),
        json!({ "health": { "retry_ms": "10s" }, "upgrade": { "idle_ms": "5min" } }),
        json!({ "rights": { "remember_s": "1h" }, "maxObjectBytes": 1_u64 << 36 }),
        json!({ "key": { "query": "none" }, "path": [{ "prefix": "/", "key": { "query": ["v"] } }] }),
        json!({ "key": { "query": [] }, "ttl": {}, "path": [], "purge": {} }),
        json!({ "preset": "pypi", "hosts": null, "origin": null, "ttl": { "max_s": null } }),
        json!({ "path": [{ "prefix": null, "glob": "*", "bypass": null, "ttl": null, "key": null }] }),
        json!({ "health": { "path": null }, "bypass": null, "credentials": null }),
        json!({ "requestHeaders": { "set": { "X-Mixed_case.1": "" }, "remove": [] } }),
        json!({ "credentials": { "registries": { "registry.test:5000": "team" } } }),
    ];
    all.map(spec_with).into()
}

/// A value with every key that the schema of a setting has.
fn sample(schema: &Value) -> Value {
    match value_types(schema)[0] {
        "object" if schema["additionalProperties"].is_object() => {
            json!({ "404": sample(&schema["additionalProperties"]) })
        }
        "object" => properties(schema).map(|(key, schema)| (key, sample(schema))).collect(),
        "array" => json!([sample(&schema["items"])]),
        "integer" => json!(1_000),
        "boolean" => json!(true),
        _ => schema["enum"].as_array().map_or(json!("all"), |words| words[words.len() - 1].clone()),
    }
}

fn spec_with_every_key() -> Value {
    let keys = properties(site_schema()).filter(|(key, _)| *key != "name");
    let mut fields: Map<_, _> = keys.map(|(key, it)| (camel_case(key), sample(it))).collect();
    fields.insert("origin".to_owned(), json!("http://o.test"));
    fields.insert("moreOrigins".to_owned(), json!(["http://p.test"]));
    spec_with(fields.into())
}

/// One spec for each key of a site and of its tables, in which that key is null.
fn null_specs() -> Vec<Value> {
    let mut specs = Vec::new();
    for (key, schema) in properties(site_schema()).filter(|(key, _)| *key != "name") {
        let tables = properties(schema).map(|(inner, _)| json!({ inner: null }));
        let values = tables.chain([Value::Null]);
        specs.extend(values.map(|value| spec_with(json!({ camel_case(key): value }))));
    }
    specs
}

/// CacheSite under another name, so that its CRD can change while other tests use the API server.
struct RenamedKind {
    client: Client,
    resource: ApiResource,
    api: Api<DynamicObject>,
}

impl RenamedKind {
    fn new(client: &Client, kind: &str) -> Self {
        let resource =
            ApiResource::from_gvk(&GroupVersionKind::gvk("shoal.test", "v1alpha1", kind));
        let api = Api::namespaced_with(client.clone(), "default", &resource);
        Self { client: client.clone(), resource, api }
    }

    /// Installs a CRD, and waits until the API server checks its additional field `marker`.
    async fn install(&self, mut crd: Value, marker: &str) {
        let ApiResource { group, kind, plural, .. } = &self.resource;
        let name = format!("{plural}.{group}");
        crd["metadata"] = json!({ "name": name });
        crd["spec"]["group"] = json!(group);
        crd["spec"]["names"] = json!({ "kind": kind, "plural": plural });
        let schema = &mut crd["spec"]["versions"][0]["schema"]["openAPIV3Schema"];
        schema["properties"]["spec"]["properties"][marker] = json!({ "type": "boolean" });
        let api: Api<CustomResourceDefinition> = Api::all(self.client.clone());
        api.patch(&name, &PatchParams::apply("tests").force(), &Patch::Apply(&crd)).await.unwrap();

        let object = self.object("probe", &spec_with(json!({ marker: "text" })));
        let dry_run = PostParams { dry_run: true, ..PostParams::default() };
        eventually("the CRD's schema", || async {
            let error = self.api.create(&dry_run, &object).await.err()?;
            error.to_string().contains(&format!("spec.{marker}")).then_some(())
        })
        .await;
    }

    fn object(&self, name: &str, spec: &Value) -> DynamicObject {
        DynamicObject::new(name, &self.resource).data(json!({ "spec": spec }))
    }

    /// Creates an object, and returns the spec that the API server has stored.
    async fn create(&self, name: &str, spec: &Value) -> kube::Result<Value> {
        let created = self.api.create(&PostParams::default(), &self.object(name, spec)).await?;
        Ok(created.data["spec"].clone())
    }

    /// Whether the API server accepts a spec by a create request, and by a server-side apply.
    async fn accepts(&self, spec: &Value) -> [bool; 2] {
        let object = self.object("probe", spec);
        let create = PostParams { dry_run: true, ..PostParams::default() };
        let apply = PatchParams::apply("tests").dry_run();
        [
            self.api.create(&create, &object).await.is_ok(),
            self.api.patch("probe", &apply, &Patch::Apply(&object)).await.is_ok(),
        ]
    }
}

/// The API server writes whole numbers without a decimal point.
fn as_stored(spec: &Value) -> Value {
    serde_json::from_str(&spec.to_string().replace(":60.0", ":60")).unwrap()
}

#[tokio::test]
async fn sites_of_released_crds_stay_valid_and_keep_every_field() {
    let plane = ControlPlane::shared();
    let client = plane.client().await;
    let specs =
        [example_specs(), released_specs(), spelling_specs(), vec![spec_with_every_key()]].concat();
    let releases = read_in_each("ci/compat", "surface/crds/cachesites.yaml");
    assert!(releases.len() >= 2);
    for (release, crd) in releases.iter().enumerate() {
        let kind = RenamedKind::new(&client, &format!("Release{release}Site"));
        kind.install(serde_saphyr::from_str(crd).unwrap(), "released").await;
        let mut stored = Vec::new();
        for (number, spec) in specs.iter().enumerate() {
            let name = format!("stored-{number}");
            match kind.create(&name, spec).await {
                Ok(spec) => stored.push((name, spec)),
                // The first release has no presets.
                Err(error) => assert!(spec["hosts"].is_null(), "{spec}: {error}"),
            }
        }
        // Nodes refuse this site, but the operator must still be able to write its status.
        let mistyped = spec_with(json!({ "key": { "ignore": "utm_*" } }));
        let created = kind.create("mistyped", &mistyped).await;
        assert_eq!(created.is_ok(), release < UNTYPED_RELEASES, "release {release}");
        stored.extend(created.map(|spec| ("mistyped".to_owned(), spec)));

        kind.install(json!(CacheSite::crd()), "current").await;
        for (name, spec) in &stored {
            let params = PatchParams::default();
            let status = json!({ "status": { "appliedOn": 1 } });
            kind.api.patch_status(name, &params, &Patch::Merge(status)).await.unwrap();
            let edit = Patch::Merge(json!({ "spec": { "tags": ["edited"] } }));
            let edited = kind.api.patch(name, &params, &edit).await.unwrap();
            let mut wanted = spec.clone();
            wanted["tags"] = json!(["edited"]);
            assert_eq!(edited.data["spec"], wanted, "release {release}");
            serde_json::from_value::<CacheSiteSpec>(wanted).unwrap();
        }
        if release == 0 {
            assert_specs_are_accepted(&kind, &specs).await;
        }
    }
}

/// Templates write null for values that are not set.
#[tokio::test]
async fn nulls_that_a_release_accepted_are_still_accepted() {
    let plane = ControlPlane::shared();
    let releases = read_in_each("ci/compat", "surface/crds/cachesites.yaml");
    for (release, crd) in releases.iter().enumerate().skip(UNTYPED_RELEASES - 1) {
        let kind = RenamedKind::new(&plane.client().await, &format!("Null{release}Site"));
        assert_nulls_stay_accepted(&kind, crd).await;
    }
}

async fn assert_nulls_stay_accepted(kind: &RenamedKind, released: &str) {
    kind.install(serde_saphyr::from_str(released).unwrap(), "released").await;
    let mut results = Vec::new();
    for spec in null_specs() {
        results.push((kind.accepts(&spec).await, spec));
    }
    assert!(results.iter().filter(|(accepted, _)| *accepted == [true; 2]).count() > 50);
    kind.install(json!(CacheSite::crd()), "current").await;
    let mut refused = Vec::new();
    for (before, spec) in results {
        let now = kind.accepts(&spec).await;
        if before.into_iter().zip(now).any(|(before, now)| before && !now) {
            refused.push(format!("{spec}: {now:?}"));
        }
    }
    assert_eq!(refused, Vec::<String>::new());
}

/// Creates each spec as a new object, by both kinds of requests.
async fn assert_specs_are_accepted(kind: &RenamedKind, specs: &[Value]) {
    let strict = PatchParams::apply("tests").validation_strict();
    for (number, spec) in specs.iter().enumerate() {
        let created = kind.create(&format!("created-{number}"), spec).await;
        assert_eq!(created.unwrap(), as_stored(spec));
        let name = format!("applied-{number}");
        let applied = kind.api.patch(&name, &strict, &Patch::Apply(kind.object(&name, spec))).await;
        assert_eq!(as_stored(&applied.unwrap().data["spec"]), as_stored(spec));
    }
}

#[tokio::test]
async fn misspelt_keys_and_wrong_types_in_tables_are_reported() {
    const SPACE: &str = "site-schema";
    let plane = ControlPlane::shared();
    let client = plane.client().await;
    plane.install_crds().await;
    namespace(&client, SPACE).await;
    let file = plane.file("site-schema.json").display().to_string();
    let create = |fields: Value, validate: &str| {
        let site = json!({
            "apiVersion": "shoal.dev/v1alpha1", "kind": "CacheSite",
            "metadata": { "name": "a", "namespace": SPACE }, "spec": spec_with(fields),
        });
        fs::write(&file, site.to_string()).unwrap();
        kubectl(&plane, &["create", "--dry-run=server", validate, "--filename", &file])
    };
    let units = json!({ "connectTimeoutMs": "3s", "budget": { "bytes_per_s": "50MiB" } });
    eventually("a valid site", || async { create(units.clone(), "--validate=true").ok() }).await;
    let spellings = json!({
        "host_header": "client", "ttl": { "defaultS": "1min" },
        "path": [{ "prefix": "/a/", "hostHeader": "origin", "client_limits": { "burstS": 1 } }],
    });
    create(spellings, "--validate=true").unwrap();
    let misspelt = json!({ "ttl": { "defualt_s": 60 } });
    let warning = create(misspelt.clone(), "--validate=warn").unwrap();
    assert!(warning.contains(r#"Warning: unknown field "spec.ttl.defualt_s""#), "{warning}");
    for (fields, part) in [
        (misspelt, r#"unknown field "spec.ttl.defualt_s""#),
        (json!({ "ttl": { "defaults": 60 } }), r#"unknown field "spec.ttl.defaults""#),
        (json!({ "more_origins": ["http://a.test/b"] }), "without user, path and query"),
        (json!({ "path": [{ "hostHeader": "mine" }] }), "supported values"),
        (json!({ "path": [{ "key": { "srot": true } }] }), r#""spec.path[0].key.srot""#),
        (json!({ "ttl": { "default_s": true } }), "spec.ttl.default_s"),
        (json!({ "key": { "ignore": "utm_*" } }), "must be of type array"),
        (json!({ "key": { "query": "v" } }), "all|none"),
        (json!({ "credentials": { "scheme": "digest" } }), "supported values"),
        (json!({ "connectTimeoutMs": 0 }), "greater than or equal to 1"),
    ] {
        let refusal = create(fields.clone(), "--validate=true").unwrap_err();
        assert!(refusal.contains(part), "{fields}: {refusal}");
    }
}
