//! Checks that the committed CRDs and the chart's schema match the types, and that every CRD is
//! complete and documented.

#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

#[path = "definitions/chart_schema.rs"]
mod chart_schema;

use std::collections::BTreeSet;

use k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions::v1::CustomResourceDefinition;
use shoal_operator::crd::site::camel_case;
use shoal_operator::crd::{all, options, yaml};

/// Client-side apply keeps the whole definition as JSON in an annotation, which has 256 KiB at most.
const DEFINITION_BYTES_MAX: usize = 96 * 1024;

fn folder() -> std::path::PathBuf {
    std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join("../deploy/crds")
}

fn committed(definition: &CustomResourceDefinition) -> String {
    format!(
        "# Written from operator/src/crd by SHOAL_WRITE_CRDS=1 cargo test --test definitions; do not edit.\n{}",
        yaml(definition).unwrap()
    )
}

#[test]
fn committed_crds_match_the_types() {
    let write = std::env::var_os("SHOAL_WRITE_CRDS").is_some();
    let mut names = Vec::new();
    for definition in all() {
        let name = format!("{}.yaml", definition.spec.names.plural);
        let path = folder().join(&name);
        if write {
            std::fs::create_dir_all(folder()).unwrap();
            std::fs::write(&path, committed(&definition)).unwrap();
        }
        let found = std::fs::read_to_string(&path).unwrap_or_default();
        assert!(
            found == committed(&definition),
            "deploy/crds/{name} differs from operator/src/crd; regenerate it with \
             SHOAL_WRITE_CRDS=1 cargo test --workspace --locked --test definitions"
        );
        names.push(name);
    }
    let others = std::fs::read_dir(folder()).unwrap().filter_map(|entry| {
        let name = entry.unwrap().file_name().into_string().unwrap();
        (name.ends_with(".yaml") && name != "kustomization.yaml" && !names.contains(&name))
            .then_some(name)
    });
    assert_eq!(others.collect::<Vec<_>>(), Vec::<String>::new(), "CRD files without a Rust type");
}

#[test]
fn every_crd_is_small_and_documented() {
    for definition in all() {
        let kind = definition.spec.names.kind.clone();
        let bytes = serde_json::to_vec(&definition).unwrap().len();
        assert!(bytes < DEFINITION_BYTES_MAX, "{kind} has {bytes} bytes");
        assert_eq!(definition.spec.names.categories, Some(vec!["shoal".to_owned()]), "{kind}");
        assert!(definition.spec.names.short_names.is_some_and(|names| !names.is_empty()), "{kind}");
        let version = &definition.spec.versions[0];
        assert!(version.additional_printer_columns.as_ref().is_some_and(|c| c.len() > 3), "{kind}");
        assert!(version.subresources.as_ref().is_some_and(|s| s.status.is_some()), "{kind}");
        let schema = version.schema.as_ref().unwrap().open_api_v3_schema.as_ref().unwrap();
        let value = serde_json::to_value(schema).unwrap();
        let properties = &value["properties"];
        assert_eq!(
            properties["status"]["properties"]["conditions"]["x-kubernetes-list-map-keys"][0],
            "type",
            "{kind}"
        );
        let mut undocumented = Vec::new();
        for part in ["spec", "status"] {
            collect_undocumented(&properties[part], &mut vec![part.to_owned()], &mut undocumented);
        }
        assert_eq!(undocumented, Vec::<String>::new(), "{kind}: fields without a description");
        for (rule, message) in rules(&value) {
            assert!(message.len() > 20, "{kind}: {rule} has no remedy: {message:?}");
        }
    }
}

/// The plain manifests have all CRDs in one file.
#[test]
fn manifests_have_the_current_definitions() {
    let mut definitions = all();
    definitions.sort_by_key(|definition| definition.metadata.name.clone());
    let mut wanted = "# Written by `make docs` from operator/src/crd; do not edit.\n".to_owned();
    for definition in &definitions {
        wanted.extend(["---\n", &yaml(definition).unwrap()]);
    }
    let path = folder().join("../manifests/operator/crds.yaml");
    if std::env::var_os("SHOAL_WRITE_CRDS").is_some() {
        std::fs::write(&path, &wanted).unwrap();
    }
    let is_current = std::fs::read_to_string(&path).unwrap() == wanted;
    assert!(is_current, "deploy/manifests/operator/crds.yaml is outdated: run `make docs`");
}

/// The trace collector's settings are defined in three places: the node's keys, CacheCluster and
/// the chart. `tests/apiserver` checks that the node and the API server accept the same values.
#[test]
fn cache_cluster_has_the_nodes_tracing_keys() {
    let page = include_str!("../../docs/configuration.md");
    let reported = page.lines().filter_map(|line| line.strip_prefix("| `telemetry.otlp."));
    let documented: BTreeSet<String> =
        reported.filter_map(|line| line.split('`').next()).map(str::to_owned).collect();
    let cluster = all().into_iter().find(|d| d.spec.names.kind == "CacheCluster").unwrap();
    let schema = cluster.spec.versions[0].schema.clone().unwrap().open_api_v3_schema.unwrap();
    let schema = serde_json::to_value(schema).unwrap();
    let own = &schema["properties"]["spec"]["properties"]["telemetry"]["properties"]["otlp"];
    let fields = own["properties"].as_object().unwrap();
    let own_fields: BTreeSet<String> = fields.keys().cloned().collect();
    let wanted: BTreeSet<String> = documented.iter().map(|key| camel_case(key)).collect();
    assert_eq!(own_fields, wanted, "CacheCluster on the left, docs/configuration.md on the right");

    let chart = include_str!("../../deploy/helm/shoal/values.schema.json");
    let chart: serde_json::Value = serde_json::from_str(chart).unwrap();
    let spec = &chart["properties"]["cluster"]["properties"]["spec"];
    let values = &spec["properties"]["telemetry"]["properties"]["otlp"]["properties"];
    let chart_keys: BTreeSet<String> = values.as_object().unwrap().keys().cloned().collect();
    assert_eq!(chart_keys, documented, "the chart on the left, docs/configuration.md on the right");
    let rule = fields["endpoint"]["x-kubernetes-validations"][0]["rule"].as_str().unwrap();
    let pattern = rule.strip_prefix("self.matches('").and_then(|rule| rule.strip_suffix("')"));
    let pattern = pattern.unwrap().replace("\\\\", "\\");
    assert_eq!(values["endpoint"]["pattern"], pattern, "the chart on the left");
    assert_eq!((&values["ratio"]["minimum"], &values["ratio"]["maximum"]), (&0.into(), &1.into()));
}

/// Each option in the manual is either in `config` or set by the operator, from a dedicated field
/// or to a fixed value.
#[test]
fn every_option_is_settable_or_managed_by_the_operator() {
    const MANAGED_PREFIXES: [&str; 12] = [
        "node.",
        "cluster.",
        "edge.listen",
        "edge.tls.",
        "edge.stop_wait",
        "edge.finish_within",
        "admin.",
        "store.budget",
        "store.disk_nodes",
        "store.memory",
        "log.level",
        "telemetry.",
    ];
    let page = include_str!("../../docs/configuration.md");
    let rows = page.lines().filter(|line| line.starts_with("| `") && line.contains("| `SHOAL_"));
    let rows: Vec<(&str, &str)> = rows
        .filter_map(|row| {
            let cells: Vec<&str> = row.split('`').collect();
            Some((*cells.get(1)?, *cells.get(5)?))
        })
        .collect();
    assert!(rows.len() > 30, "{rows:?}");
    for (key, variable, _) in options::SUPPORTED_OPTIONS {
        assert!(rows.contains(&(key, variable)), "{key} and {variable} are not in the manual");
    }
    let known = |key: &str| options::SUPPORTED_OPTIONS.iter().any(|(own, ..)| *own == key);
    let set = |key: &str| MANAGED_PREFIXES.iter().any(|prefix| key.starts_with(prefix));
    let missing: Vec<_> = rows.iter().filter(|(key, _)| !known(key) && !set(key)).collect();
    assert!(missing.is_empty(), "add them to operator/src/crd/options.rs: {missing:?}");
}

fn collect_undocumented(
    schema: &serde_json::Value,
    path: &mut Vec<String>,
    undocumented: &mut Vec<String>,
) {
    for (name, field) in schema["properties"].as_object().into_iter().flatten() {
        path.push(name.clone());
        if field["description"].as_str().unwrap_or_default().is_empty() {
            undocumented.push(path.join("."));
        }
        collect_undocumented(field, path, undocumented);
        collect_undocumented(&field["items"], path, undocumented);
        path.pop();
    }
}

fn rules(schema: &serde_json::Value) -> Vec<(String, String)> {
    let mut found = Vec::new();
    match schema {
        serde_json::Value::Object(map) => {
            for rule in
                map.get("x-kubernetes-validations").and_then(|r| r.as_array()).into_iter().flatten()
            {
                let text = |key: &str| rule[key].as_str().unwrap_or_default().to_owned();
                found.push((text("rule"), text("message")));
            }
            map.values().for_each(|value| found.extend(rules(value)));
        }
        serde_json::Value::Array(values) => {
            values.iter().for_each(|value| found.extend(rules(value)));
        }
        _ => {}
    }
    found
}
