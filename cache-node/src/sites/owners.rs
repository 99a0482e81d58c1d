//! Names the owners of sites that another program manages, so that a change by hand is not undone
//! without a word. The operator mounts its list of sites as `admin.site_owners_dir`.
//!
//! Decided: the owner is no part of a site's definition, which earlier releases could then not read.
//! A change is still made, because it may be urgent while that program is down.

use std::path::Path;

use serde_json::Value;

/// Adds `owners` to the response to a change of the sites `names`, if any has one.
pub(super) async fn add_owners(answer: &mut Value, folder: Option<&Path>, names: &[&str]) {
    let Some(folder) = folder else { return };
    for name in names {
        let text = tokio::fs::read(folder.join(name)).await.unwrap_or_default();
        let entry: Value = serde_json::from_slice(&text).unwrap_or_default();
        if let Some(owner) = entry["owner"].as_str() {
            answer["owners"][*name] = owner.into();
        }
    }
}
