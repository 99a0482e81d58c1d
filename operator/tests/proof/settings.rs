//! Reads the test's environment variables; `operator/tests/e2e/run.sh` sets and documents them.

use std::path::PathBuf;

/// The settings of a run.
#[derive(Clone)]
pub(crate) struct ProofSettings {
    /// Names or parts of names of the steps; empty: all.
    steps: Vec<String>,
    /// The last release's version, and this tree's.
    pub(crate) versions: [String; 2],
    /// The last release's chart.
    pub(crate) release_chart: String,
    /// The prefix of image names.
    pub(crate) registry: String,
    /// When images are pulled.
    pub(crate) pull_policy: String,
    /// The origin's image.
    pub(crate) nginx: String,
    /// Requests per second.
    pub(crate) rate: String,
    /// The folder for logs and results.
    pub(crate) out: PathBuf,
    /// Where the pods run, for the report.
    pub(crate) cluster_kind: String,
    /// The folder with one subfolder per machine, which holds that machine's `/run`; `None` if the
    /// machines are not accessible.
    pub(crate) machines: Option<PathBuf>,
    /// The folder with the Prometheus operator's CRDs, for a cluster without them; `None` if the
    /// test must not install CRDs.
    pub(crate) prometheus_crds: Option<PathBuf>,
}

fn folder(name: &str) -> Option<PathBuf> {
    Some(variable(name, "")).filter(|path| !path.is_empty()).map(Into::into)
}

fn variable(name: &str, default: &str) -> String {
    std::env::var(name).ok().filter(|text| !text.is_empty()).unwrap_or_else(|| default.to_owned())
}

impl ProofSettings {
    pub(crate) fn from_environment() -> Self {
        assert!(std::env::var_os("KUBECONFIG").is_some(), "KUBECONFIG names no cluster");
        let steps = variable("STEPS", "");
        let out = PathBuf::from(variable("E2E_OUT", "e2e"));
        std::fs::create_dir_all(&out).unwrap();
        Self {
            steps: steps
                .split(',')
                .map(|s| s.trim().to_owned())
                .filter(|s| !s.is_empty())
                .collect(),
            versions: [
                variable("E2E_VERSION", "0.4.0"),
                variable("E2E_NEXT", env!("CARGO_PKG_VERSION")),
            ],
            release_chart: variable("E2E_RELEASE_CHART", &crate::steps::chart()),
            registry: variable("REGISTRY", ""),
            pull_policy: variable("E2E_PULL_POLICY", "IfNotPresent"),
            nginx: variable("E2E_NGINX", "nginx:1.29"),
            rate: variable("E2E_RATE", "60"),
            out,
            cluster_kind: variable("E2E_RUNG", "the cluster that KUBECONFIG names"),
            machines: folder("E2E_MACHINES"),
            prometheus_crds: folder("E2E_DEFINITIONS"),
        }
    }

    /// Whether a step is selected.
    pub(crate) fn wants(&self, step: &str) -> bool {
        self.steps.is_empty() || self.is_named(step)
    }

    /// Whether a step is selected explicitly by name.
    pub(crate) fn is_named(&self, step: &str) -> bool {
        self.steps.iter().any(|part| step.contains(part.as_str()))
    }

    /// An image's whole name.
    pub(crate) fn image(&self, name: &str, version: &str) -> String {
        format!("{}:{version}", self.repository(name))
    }

    /// An image's name without the version.
    pub(crate) fn repository(&self, name: &str) -> String {
        match self.registry.trim_end_matches('/') {
            "" => name.to_owned(),
            registry => format!("{registry}/{name}"),
        }
    }
}
