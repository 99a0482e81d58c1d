//! Updates the CRDs; the chart's job runs this before an upgrade.
//!
//! The CRDs are in the chart's `crds/`, so that one `helm install` brings everything, but Helm
//! never updates that folder. `helm rollback` leaves the newer CRDs in place.
//!
//! Invariant: afterwards every CRD matches this version, whoever wrote it before.

use std::time::Duration;

use k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions::v1::CustomResourceDefinition;
use kube::api::{Patch, PatchParams, PostParams};
use kube::core::Status;
use kube::{Api, Client, ResourceExt};

use crate::context::{KubeResultExt, Result};
use crate::crd;
use crate::resources::names::MANAGER;

/// The maximum number of attempts to write a CRD when writes conflict.
const TRIES_MAX: u32 = 5;
/// Poll interval while waiting for a CRD.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// Timeout for the API server to serve a CRD.
const SERVED_WAIT: Duration = Duration::from_secs(60);

/// Writes all CRDs to the API server, and waits until it serves them. Returns their names.
///
/// # Errors
/// When the API server refuses a CRD, or does not serve it in time.
pub async fn apply_crds(client: &Client) -> Result<Vec<String>> {
    let api: Api<CustomResourceDefinition> = Api::all(client.clone());
    let mut names = Vec::new();
    for wanted in crd::all() {
        write(&api, &wanted).await.during("write a CRD")?;
        names.push(wanted.name_any());
    }
    for name in &names {
        let served = tokio::time::timeout(SERVED_WAIT, wait_until_served(&api, name)).await;
        served.unwrap_or_else(|_| Err(not_served(name))).during("wait for a CRD")?;
    }
    Ok(names)
}

/// Replaces the whole spec: fields that only an older CRD had are removed, whoever owns them.
async fn write(
    api: &Api<CustomResourceDefinition>,
    wanted: &CustomResourceDefinition,
) -> kube::Result<()> {
    let name = wanted.name_any();
    let mut tries = 0;
    loop {
        let Some(existing) = api.get_opt(&name).await? else {
            let by = PatchParams::apply(MANAGER).force();
            return api.patch(&name, &by, &Patch::Apply(wanted)).await.map(drop);
        };
        let new = CustomResourceDefinition { spec: wanted.spec.clone(), ..existing };
        let by = PostParams { field_manager: Some(MANAGER.to_owned()), ..PostParams::default() };
        tries += 1;
        match api.replace(&name, &by, &new).await {
            Err(kube::Error::Api(status)) if status.code == 409 && tries < TRIES_MAX => {}
            other => return other.map(drop),
        }
    }
}

async fn wait_until_served(api: &Api<CustomResourceDefinition>, name: &str) -> kube::Result<()> {
    loop {
        let conditions = api.get(name).await?.status.and_then(|status| status.conditions);
        let mut conditions = conditions.into_iter().flatten();
        if conditions.any(|c| c.type_ == "Established" && c.status == "True") {
            return Ok(());
        }
        tracing::info!(name, "waiting for the API server to serve the CRD");
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

fn not_served(name: &str) -> kube::Error {
    let message = format!(
        "the API server does not serve {name} after {SERVED_WAIT:?}: see `kubectl describe \
         customresourcedefinition {name}`"
    );
    kube::Error::Api(Status::failure(&message, "Timeout").with_code(504).boxed())
}
