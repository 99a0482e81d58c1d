//! Pulls a private image from `operator/tests/e2e/private.py`, which behaves like most public
//! registries. Each machine's containerd pulls through its local node, as configured by the pool's
//! `registryMirror`, with the credentials in the pod's Secret.

use std::fs;
use std::path::Path;

use serde::Deserialize;
use serde_json::{Value, json};

use crate::StepOutcome;
use crate::kube::{CLUSTER, Kube, NAMESPACE, name};
use crate::machines;
use crate::mirror::{self, HOSTS_DIR};
use crate::objects;

/// The registry's name in images.
const REGISTRY: &str = "private.example.com";
const SITE: &str = "private";
/// The maximum that each later pull may fetch from the registry, in percent of the first pull.
const REFETCH_PERCENT_MAX: u64 = 1;

/// The registry's description of itself.
#[derive(Deserialize)]
struct RegistryFacts {
    registry: String,
    blobs: String,
    image: String,
    user: String,
    stranger: String,
    logs: Vec<String>,
}

impl RegistryFacts {
    fn read(folder: &Path) -> Result<Self, String> {
        let file = folder.join("private/facts.json");
        let text = fs::read(&file).map_err(|error| format!("{}: {error}", file.display()))?;
        serde_json::from_slice(&text).map_err(|error| format!("{}: {error}", file.display()))
    }

    /// Body bytes that the registry and its blob store have sent.
    fn sent(&self) -> u64 {
        let logs = self.logs.iter().filter_map(|log| fs::read_to_string(log).ok());
        let bytes = |log: String| -> u64 {
            log.lines().filter_map(|line| line.split(' ').next()?.parse::<u64>().ok()).sum()
        };
        logs.map(bytes).sum()
    }
}

/// The pool's `registryMirror`; null unless the test controls the machines' containerd.
pub(crate) fn registry_mirror_spec(kube: &Kube, hosts_dir: &str) -> Value {
    match kube.settings.machines {
        Some(_) => json!({ "registries": [REGISTRY], "hostsDir": format!("/{hosts_dir}") }),
        None => Value::Null,
    }
}

/// Waits until the file that `registryMirror` writes exists on every machine, or on none.
pub(crate) fn wait_for_hosts(kube: &Kube, hosts_dir: &str, exists: bool) -> Result<(), String> {
    let Some(folder) = &kube.settings.machines else { return Ok(()) };
    let machines = machines::all(kube);
    kube.wait(60.0, "registryMirror's files", || {
        let file = |machine| folder.join(machine).join(hosts_dir).join(REGISTRY).join("hosts.toml");
        match machines.iter().map(file).find(|file| file.exists() != exists) {
            Some(file) if exists => Err(format!("{} is missing", file.display())),
            Some(file) => Err(format!("{} is still there", file.display())),
            None => Ok(()),
        }
    })
}

/// Machines pull the image one after another. A pull without credentials, or with another user's,
/// is refused.
pub(crate) fn pull(kube: &Kube, machines: &[Value]) -> StepOutcome {
    let Some(folder) = &kube.settings.machines else {
        return Ok("no private image was pulled".to_owned());
    };
    let facts = RegistryFacts::read(folder)?;
    let image = format!("{REGISTRY}/{}:1", facts.image);
    kube.apply(&[
        json!({
            "apiVersion": "shoal.dev/v1alpha1", "kind": "CacheSite",
            "metadata": { "name": SITE, "namespace": NAMESPACE },
            "spec": {
                "clusterRef": { "name": CLUSTER }, "hosts": ["127.0.0.1"], "preset": "registry",
                "origin": facts.registry, "follow": [facts.blobs],
                "registries": [format!("{REGISTRY}={}", facts.registry)],
            },
        }),
        login("reader", &facts.user),
        login("stranger", &facts.stranger),
    ])?;
    kube.wait(60.0, "the private registry's site", || kube.is_ready("cachesite", SITE))?;
    wait_for_hosts(kube, HOSTS_DIR, true)?;
    let mut cost = Vec::new();
    for machine in machines.iter().map(name) {
        if !cost.is_empty() {
            for secret in [None, Some("stranger")] {
                refused(kube, &machine, &image, secret)?;
            }
        }
        let before = facts.sent();
        mirror::run(kube, &machine, &image, Some("reader"))?;
        cost.push(facts.sent() - before);
    }
    kube.kubectl(&["delete", "cachesite", SITE])?;
    let (first, others) = cost.split_first().ok_or("there is no machine")?;
    if *first < mirror::IMAGE_BYTES
        || others.iter().any(|it| it * 100 > first * REFETCH_PERCENT_MAX)
    {
        return Err(format!("the private image cost the registry {cost:?} bytes, by machine"));
    }
    Ok(format!(
        "a private image cost its registry {cost:?} bytes, and unauthorized pulls were refused"
    ))
}

/// A login for the registry, as `kubectl create secret docker-registry` writes it.
fn login(name: &str, user: &str) -> Value {
    let (user, password) = user.split_once(':').unwrap_or((user, ""));
    let logins = json!({ "auths": { REGISTRY: { "username": user, "password": password } } });
    json!({
        "apiVersion": "v1", "kind": "Secret", "type": "kubernetes.io/dockerconfigjson",
        "metadata": { "name": name, "namespace": NAMESPACE },
        "stringData": { ".dockerconfigjson": logins.to_string() },
    })
}

fn refused(kube: &Kube, machine: &str, image: &str, secret: Option<&str>) -> Result<(), String> {
    let pod = "refused";
    kube.kubectl(&["delete", "pod", pod, "--ignore-not-found"])?;
    kube.apply(&[objects::pulled(pod, machine, image, secret)])?;
    let what = format!("the registry's refusal on {machine} with login {secret:?}");
    kube.wait(60.0, &what, || {
        let state = kube.get("pod", pod)["status"]["containerStatuses"][0]["state"].clone();
        match state["waiting"]["message"].as_str() {
            Some(why) if why.contains("authorization") => Ok(()),
            _ => Err(state.to_string()),
        }
    })?;
    kube.kubectl(&["delete", "pod", pod, "--wait=false"]).map(|_| ())
}

#[test]
fn login_secret_has_the_docker_config_format() {
    let secret = login("reader", "alice:a:b");
    let logins: Value =
        serde_json::from_str(secret["stringData"][".dockerconfigjson"].as_str().unwrap()).unwrap();
    assert_eq!(logins["auths"][REGISTRY], json!({ "username": "alice", "password": "a:b" }));
}
