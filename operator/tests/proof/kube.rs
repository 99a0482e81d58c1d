//! Runs `kubectl` and `helm` as child processes, and polls for conditions.

use std::io::Write;
use std::process::{Child, Command, Stdio};
use std::thread::sleep;
use std::time::{Duration, Instant};

use serde_json::Value;

use crate::settings::ProofSettings;

/// The namespace of the cluster, its origin and its load.
pub(crate) const NAMESPACE: &str = "shoal-proof";
/// The namespace of the operator.
pub(crate) const OPERATOR: &str = "shoal-system";
/// The cluster's name.
pub(crate) const CLUSTER: &str = "demo";
/// The pool's name.
pub(crate) const POOL: &str = "edge";
/// Poll interval.
const POLL_INTERVAL: Duration = Duration::from_millis(1_500);

/// The Kubernetes cluster.
pub(crate) struct Kube {
    pub(crate) settings: ProofSettings,
    /// The default namespace of commands.
    pub(crate) namespace: String,
}

/// Measures elapsed time.
pub(crate) struct ProofStopwatch(Instant);

impl ProofStopwatch {
    #[expect(clippy::disallowed_methods, reason = "a test waits by the clock")]
    pub(crate) fn start() -> Self {
        Self(Instant::now())
    }

    pub(crate) fn seconds(&self) -> f64 {
        self.0.elapsed().as_secs_f64()
    }
}

pub(crate) fn sleep_s(seconds: u64) {
    sleep(Duration::from_secs(seconds));
}

/// Runs a program to its end, and returns its output.
pub(crate) fn run(program: &str, args: &[&str], input: &str) -> Result<String, String> {
    let child = Command::new(program)
        .args(args)
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn();
    let mut child = child.map_err(|error| format!("{program}: {error}"))?;
    if let Some(mut stdin) = child.stdin.take() {
        // The program need not read its input.
        let _ = stdin.write_all(input.as_bytes());
    }
    let output = child.wait_with_output().map_err(|error| format!("{program}: {error}"))?;
    if output.status.success() {
        return Ok(String::from_utf8_lossy(&output.stdout).into_owned());
    }
    let stderr = String::from_utf8_lossy(&output.stderr).trim().to_owned();
    Err(format!("{program} {}: {stderr}", args.join(" ")))
}

impl Kube {
    pub(crate) fn new(settings: ProofSettings) -> Self {
        Self { settings, namespace: NAMESPACE.to_owned() }
    }

    /// The same cluster, seen from another namespace.
    pub(crate) fn within(&self, namespace: &str) -> Self {
        Self { settings: self.settings.clone(), namespace: namespace.to_owned() }
    }

    /// `kubectl` in this namespace.
    pub(crate) fn kubectl(&self, args: &[&str]) -> Result<String, String> {
        run("kubectl", &[&["--namespace", &self.namespace], args].concat(), "")
    }

    /// The plugin for `kubectl`, found as `kubectl` finds it.
    pub(crate) fn plugin(&self, args: &[&str]) -> Result<String, String> {
        let folder = concat!(env!("CARGO_MANIFEST_DIR"), "/../deploy");
        let path = format!("PATH={folder}:{}", std::env::var("PATH").unwrap_or_default());
        let namespace_args = ["--namespace", &self.namespace];
        run("env", &[&[path.as_str(), "kubectl", "shoal"], args, &namespace_args].concat(), "")
    }

    /// Runs `curl` on this host and returns the body.
    pub(crate) fn curl(&self, args: &[&str]) -> Result<String, String> {
        run("curl", &[&["-sSf", "--max-time", "30"], args].concat(), "")
    }

    /// Starts `kubectl` without waiting for it to exit.
    pub(crate) fn start(&self, args: &[&str]) -> Result<Child, String> {
        let mut command = Command::new("kubectl");
        command.args(args).stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
        command.spawn().map_err(|error| format!("kubectl: {error}"))
    }

    /// Requests a URL of the site `times` times from this host.
    pub(crate) fn request_repeatedly(&self, url: &str, times: u64) -> Result<(), String> {
        let host = format!("Host: {}", crate::objects::HOST);
        let url = format!("{url}?[1-{times}]");
        self.curl(&["-o", "/dev/null", "-H", &host, &url]).map(|_| ())
    }

    pub(crate) fn helm(&self, args: &[&str], values: &Value) -> Result<String, String> {
        self.run_helm_program("helm", args, values)
    }

    /// Runs the Helm program `helm` with these values.
    pub(crate) fn run_helm_program(
        &self,
        helm: &str,
        args: &[&str],
        values: &Value,
    ) -> Result<String, String> {
        run(helm, &[args, &["--values", "-"]].concat(), &values.to_string())
    }

    /// `helm` without values.
    pub(crate) fn plain_helm(&self, helm: &str, args: &[&str]) -> Result<String, String> {
        run(helm, args, "")
    }

    pub(crate) fn apply(&self, objects: &[Value]) -> Result<(), String> {
        let list = serde_json::json!({ "apiVersion": "v1", "kind": "List", "items": objects });
        let args = ["apply", "--server-side", "--force-conflicts", "-f", "-"];
        run("kubectl", &args, &list.to_string()).map(|_| ())
    }

    /// The objects of a kind; none while the server does not answer.
    pub(crate) fn list(&self, kind: &str, selector: &str) -> Vec<Value> {
        let text = self.kubectl(&["get", kind, "-l", selector, "-o", "json"]).unwrap_or_default();
        let list: Value = serde_json::from_str(&text).unwrap_or_default();
        list["items"].as_array().cloned().unwrap_or_default()
    }

    pub(crate) fn get(&self, kind: &str, name: &str) -> Value {
        let text = self.kubectl(&["get", kind, name, "-o", "json"]).unwrap_or_default();
        serde_json::from_str(&text).unwrap_or_default()
    }

    pub(crate) fn patch(&self, kind: &str, name: &str, patch: &Value) -> Result<(), String> {
        let patch = patch.to_string();
        self.kubectl(&["patch", kind, name, "--type=merge", "-p", &patch]).map(|_| ())
    }

    /// Polls until `holds` succeeds.
    pub(crate) fn wait(
        &self,
        within_s: f64,
        what: &str,
        mut holds: impl FnMut() -> Result<(), String>,
    ) -> Result<(), String> {
        let watch = ProofStopwatch::start();
        loop {
            let Err(not_yet) = holds() else { return Ok(()) };
            if watch.seconds() > within_s {
                return Err(format!("{what} within {within_s} s: {not_yet}"));
            }
            sleep(POLL_INTERVAL);
        }
    }

    /// Waits until the cluster and its pool are Ready.
    pub(crate) fn wait_ready(&self, within_s: f64) -> Result<(), String> {
        self.wait(within_s, "cluster and pool are not ready", || {
            self.is_ready("cachecluster", CLUSTER)?;
            self.is_ready("cachepool", POOL)
        })
    }

    /// Waits until the cluster and its pool are Ready and no longer Progressing.
    pub(crate) fn wait_idle(&self, within_s: f64) -> Result<(), String> {
        self.wait(within_s, "cluster and pool are not idle", || {
            for (kind, name) in [("cachecluster", CLUSTER), ("cachepool", POOL)] {
                self.is_ready(kind, name)?;
                let object = self.get(kind, name);
                let all = object["status"]["conditions"].as_array().cloned().unwrap_or_default();
                let progress = all.iter().find(|c| c["type"] == "Progressing");
                let progress = progress.cloned().unwrap_or_default();
                let current = progress["observedGeneration"] == object["metadata"]["generation"];
                if !current || progress["status"] != "False" {
                    return Err(format!("{kind} {name}: {}", progress["message"]));
                }
            }
            Ok(())
        })
    }

    /// Waits until a pool's condition is true for its current generation, and returns its message.
    pub(crate) fn wait_for_condition(&self, pool: &str, which: &str) -> Result<String, String> {
        let mut message = String::new();
        self.wait(120.0, &format!("{pool} is not {which}"), || {
            let object = self.get("cachepool", pool);
            let conditions = &object["status"]["conditions"];
            let holds = |it: &&Value| {
                let current = it["observedGeneration"] == object["metadata"]["generation"];
                current && it["type"] == which && it["status"] == "True"
            };
            let found = conditions.as_array().into_iter().flatten().find(holds);
            let found = found.ok_or_else(|| conditions.to_string())?;
            message = found["message"].as_str().unwrap_or_default().to_owned();
            Ok(())
        })?;
        Ok(message)
    }

    /// Whether the object's Ready condition is true for its current generation.
    pub(crate) fn is_ready(&self, kind: &str, name: &str) -> Result<(), String> {
        let object = self.get(kind, name);
        let generation = &object["metadata"]["generation"];
        let conditions = object["status"]["conditions"].as_array().cloned().unwrap_or_default();
        let condition = |which: &str| conditions.iter().find(|c| c["type"] == which).cloned();
        let ready = condition("Ready").unwrap_or_default();
        let current = ready["observedGeneration"] == *generation && !generation.is_null();
        if current && ready["status"] == "True" {
            return Ok(());
        }
        let progress = condition("Progressing").unwrap_or_default();
        Err(format!("{kind} {name}: {} {}", ready["message"], progress["message"]))
    }
}

/// An object's name.
pub(crate) fn name(object: &Value) -> String {
    object["metadata"]["name"].as_str().unwrap_or_default().to_owned()
}

/// Whether a pod is ready and not terminating.
pub(crate) fn serves(pod: &Value) -> bool {
    let conditions = pod["status"]["conditions"].as_array();
    let ready = |conditions: &Vec<Value>| {
        conditions.iter().any(|c| c["type"] == "Ready" && c["status"] == "True")
    };
    pod["metadata"]["deletionTimestamp"].is_null() && conditions.is_some_and(ready)
}
