//! Runs a Prometheus that scrapes pods as the chart's PodMonitors specify. Debian's build has no
//! Kubernetes service discovery, so it reads the targets from files.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::path::Path;
use std::process::{Child, Command, Stdio};

use serde_json::{Map, Value, json};

use crate::StepOutcome;
use crate::kube::{CLUSTER, Kube, OPERATOR, name, serves};
use crate::mirror::format_url_host;

const LISTEN: &str = "127.0.0.1:19090";
/// Timeout for the first scrape of every pod.
const SCRAPED_WITHIN_S: f64 = 60.0;

/// A Prometheus process that is killed on drop.
struct Prometheus(Child);

impl Drop for Prometheus {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// Every member of the cluster and every operator is scraped, and up.
pub(crate) fn scrape(kube: &Kube) -> StepOutcome {
    if kube.settings.prometheus_crds.is_none() {
        return Ok("skipped: pods of this cluster may be out of reach from here".to_owned());
    }
    let mut jobs = Vec::new();
    for namespace in [kube.namespace.as_str(), OPERATOR] {
        for monitor in kube.within(namespace).list("podmonitors", "") {
            jobs.extend(jobs_of(&monitor)?);
        }
    }
    let folder = kube.settings.out.join("prometheus");
    let _ = fs::remove_dir_all(&folder);
    write_targets(kube, &folder)?;
    let _prometheus = start(&folder, &jobs).map_err(|error| format!("prometheus: {error}"))?;
    let members = format!("shoal.dev/cluster={CLUSTER}");
    let mut found = (0, 0);
    kube.wait(SCRAPED_WITHIN_S, "every member and operator, scraped", || {
        write_targets(kube, &folder)?;
        let members = pods(kube, &members);
        let operators = pods(&kube.within(OPERATOR), "app.kubernetes.io/component=operator");
        let scraped = (up(kube, &format!("cluster=\"{CLUSTER}\""))?, up(kube, "cluster=\"\"")?);
        found = (members.len(), operators.len());
        if (members, operators) == scraped {
            Ok(())
        } else {
            Err(format!("{found:?} pods serve, but Prometheus reports {scraped:?} as up"))
        }
    })?;
    Ok(format!("{} members and {} operators are up in Prometheus", found.0, found.1))
}

/// Writes the targets that Prometheus' service discovery would find in both namespaces.
fn write_targets(kube: &Kube, folder: &Path) -> Result<(), String> {
    let describe = |error: std::io::Error| format!("{}: {error}", folder.display());
    fs::create_dir_all(folder).map_err(describe)?;
    for namespace in [kube.namespace.as_str(), OPERATOR] {
        let pods = kube.within(namespace).list("pods", "");
        let targets: Vec<Value> = pods.iter().flat_map(targets_of).collect();
        let unfinished = folder.join("unfinished");
        fs::write(&unfinished, Value::from(targets).to_string()).map_err(describe)?;
        fs::rename(&unfinished, folder.join(format!("{namespace}.json"))).map_err(describe)?;
    }
    Ok(())
}

fn targets_of(pod: &Value) -> Vec<Value> {
    let Some(address) = pod["status"]["podIP"].as_str().map(format_url_host) else {
        return Vec::new();
    };
    let labels = pod["metadata"]["labels"].as_object().cloned().unwrap_or_default();
    let mut labels: Map<_, _> =
        labels.iter().map(|(key, value)| (meta(key), value.clone())).collect();
    labels.insert("__meta_kubernetes_pod_name".to_owned(), name(pod).into());
    let containers = pod["spec"]["containers"].as_array().into_iter().flatten();
    let ports =
        containers.flat_map(|container| container["ports"].as_array().into_iter().flatten());
    let target = |port: &Value| {
        let mut labels = labels.clone();
        labels.insert("__meta_kubernetes_pod_container_port_name".to_owned(), port["name"].clone());
        json!({ "targets": [format!("{address}:{}", port["containerPort"])], "labels": labels })
    };
    ports.map(target).collect()
}

fn start(folder: &Path, jobs: &[Value]) -> std::io::Result<Prometheus> {
    let config = json!({ "global": { "scrape_interval": "1s" }, "scrape_configs": jobs });
    let file = folder.join("prometheus.yaml");
    fs::write(&file, config.to_string())?;
    let log = File::create(folder.join("log"))?;
    Command::new("prometheus")
        .arg(format!("--config.file={}", file.display()))
        .arg(format!("--storage.tsdb.path={}", folder.join("data").display()))
        .arg(format!("--web.listen-address={LISTEN}"))
        .stdin(Stdio::null())
        .stdout(log.try_clone()?)
        .stderr(log)
        .spawn()
        .map(Prometheus)
}

fn pods(kube: &Kube, selector: &str) -> BTreeSet<String> {
    kube.list("pods", selector).iter().filter(|pod| serves(pod)).map(name).collect()
}

/// The pods with these labels that Prometheus has scraped successfully.
fn up(kube: &Kube, labels: &str) -> Result<BTreeSet<String>, String> {
    let query = format!("query=up{{{labels}}} == 1");
    let url = format!("http://{LISTEN}/api/v1/query");
    let text = kube.curl(&["--get", "--data-urlencode", &query, &url])?;
    let answer: Value = serde_json::from_str(&text).map_err(|error| error.to_string())?;
    let all = answer["data"]["result"].as_array().cloned().unwrap_or_default();
    Ok(all.iter().filter_map(|it| it["metric"]["pod"].as_str().map(str::to_owned)).collect())
}

/// Converts a PodMonitor to scrape jobs as the Prometheus operator does, for the fields that Shoal
/// uses.
fn jobs_of(monitor: &Value) -> Result<Vec<Value>, String> {
    let namespace = monitor["metadata"]["namespace"].as_str().ok_or("it has no namespace")?;
    let selector = monitor["spec"]["selector"].as_object().ok_or("it has no selector")?;
    if let Some(other) = selector.keys().find(|key| *key != "matchLabels") {
        return Err(format!(
            "{} selects by {other}, which this step does not support",
            name(monitor)
        ));
    }
    let kept = |label: String, value: &Value| json!({ "action": "keep", "source_labels": [label], "regex": value });
    let labels = selector["matchLabels"].as_object().cloned().unwrap_or_default();
    let mut common: Vec<Value> = labels.iter().map(|(key, value)| kept(meta(key), value)).collect();
    common.push(json!({
        "source_labels": ["__meta_kubernetes_pod_name"], "target_label": "pod",
    }));
    let endpoints = monitor["spec"]["podMetricsEndpoints"].as_array().cloned().unwrap_or_default();
    let jobs = endpoints.iter().enumerate().map(|(number, endpoint)| {
        let mut rules = common.clone();
        rules.push(kept("__meta_kubernetes_pod_container_port_name".to_owned(), &endpoint["port"]));
        rules.extend(endpoint["relabelings"].as_array().into_iter().flatten().map(in_snake_case));
        json!({
            "job_name": format!("{namespace}/{}/{number}", name(monitor)),
            "file_sd_configs": [{
                "files": [format!("{namespace}.json")], "refresh_interval": "1s",
            }],
            "relabel_configs": rules,
        })
    });
    Ok(jobs.collect())
}

/// Prometheus' name for a pod's label.
fn meta(label: &str) -> String {
    let plain = |c: char| if c.is_ascii_alphanumeric() { c } else { '_' };
    format!("__meta_kubernetes_pod_label_{}", label.chars().map(plain).collect::<String>())
}

fn in_snake_case(rule: &Value) -> Value {
    let rule = rule.as_object().cloned().unwrap_or_default();
    let key = |key: &str| {
        key.chars().fold(String::new(), |mut text, c| {
            if c.is_ascii_uppercase() {
                text.push('_');
            }
            text.push(c.to_ascii_lowercase());
            text
        })
    };
    Value::Object(rule.into_iter().map(|(name, value)| (key(&name), value)).collect::<Map<_, _>>())
}

#[test]
fn a_pod_monitor_becomes_scrapes() {
    let monitor = json!({
        "metadata": { "name": "demo", "namespace": "one" },
        "spec": {
            "selector": { "matchLabels": { "shoal.dev/cluster": "demo" } },
            "podMetricsEndpoints": [{
                "port": "admin", "relabelings": [{ "sourceLabels": ["a"], "targetLabel": "b" }],
            }],
        },
    });
    let jobs = jobs_of(&monitor).unwrap();
    assert_eq!(jobs[0]["job_name"], "one/demo/0");
    let rules = jobs[0]["relabel_configs"].as_array().unwrap();
    assert_eq!(rules[0]["source_labels"][0], "__meta_kubernetes_pod_label_shoal_dev_cluster");
    assert_eq!(rules[2]["regex"], "admin");
    assert_eq!(rules[3], json!({ "source_labels": ["a"], "target_label": "b" }));
    let other = json!({
        "metadata": { "name": "demo", "namespace": "one" },
        "spec": { "selector": { "matchExpressions": [] } },
    });
    assert!(jobs_of(&other).unwrap_err().contains("matchExpressions"));
}
