//! Creates, recognises and locks the data directory of a local cluster.
//!
//! ```text
//! cluster.json   the cluster's id, first port and counts
//! site.json      the site definition that `shoal up` last applied
//! lock           held while the cluster is up
//! ca/  secret    the throw-away certificate authority, the cluster's secret
//! admin-token    the token for control calls
//! logs/          one file per process
//! node-0/        config.toml (rewritten at each start), tls/, data/
//! ```

use std::fs;
use std::path::{Path, PathBuf};

use serde_json::{Value, json};
use shoal_base::clock;
use shoal_base::files::{self, FolderLock};
use shoal_base::text::json_fault;
use shoal_base::tls::TlsFiles;

use super::cluster_file::{ClusterFile, FORMAT};
use super::plan::{LocalClusterPlan, MemberPlan};
use crate::admin::tokens::TokenScope;
use crate::ca::{CaError, CertificateAuthority, ensure_secret};
use crate::cli::exit::CliError;

const CLUSTER_FILE_NAME: &str = "cluster.json";
/// The token's name in the members' logs.
const TOKEN_NAME: &str = "up";

/// The cluster that `folder` holds; `None` if the folder is empty or missing.
///
/// # Errors
/// When it holds anything else. Nothing is changed.
pub(super) fn inspect(folder: &Path) -> Result<Option<ClusterFile>, CliError> {
    let path = folder.join(CLUSTER_FILE_NAME);
    let Some(text) = files::read_small(&path)? else {
        return check_only_leftovers(folder).map(|()| None);
    };
    let invalid = |why: String| {
        CliError::usage(format!(
            "{}: {why}; use another --data-dir, or move this one away to start a new cluster",
            path.display()
        ))
    };
    let cluster_file: ClusterFile = serde_json::from_str(&text)
        .map_err(|error| invalid(format!("not a cluster: {}", json_fault(&error))))?;
    match cluster_file.format {
        FORMAT => Ok(Some(cluster_file)),
        other => Err(invalid(format!("written by another version of Shoal (format {other})"))),
    }
}

/// Fails unless the folder has only what an interrupted start leaves: a lock and a partial file.
fn check_only_leftovers(folder: &Path) -> Result<(), CliError> {
    let temporary = files::temporary_path(Path::new(CLUSTER_FILE_NAME));
    let ours = [Path::new(files::LOCK_FILE), &temporary];
    let entries = fs::read_dir(folder).into_iter().flatten().flatten();
    match entries.map(|entry| entry.file_name()).find(|name| !ours.contains(&Path::new(name))) {
        None => Ok(()),
        Some(name) => Err(CliError::usage(format!(
            "{} holds {}, and no cluster of `shoal up`; use an empty or a new --data-dir",
            folder.display(),
            name.display()
        ))),
    }
}

/// A data directory that no other process uses.
#[derive(Debug)]
pub(super) struct ClusterLayout {
    pub(super) folder: PathBuf,
    cluster_id: String,
    _lock: FolderLock,
}

impl ClusterLayout {
    /// Locks a directory with a cluster in it.
    pub(super) fn open(folder: &Path, cluster_file: ClusterFile) -> Result<Self, CliError> {
        let folder = absolute(folder)?;
        let lock = FolderLock::take(&folder)?;
        Ok(Self { folder, cluster_id: cluster_file.cluster_id, _lock: lock })
    }

    /// Creates a directory for a new cluster.
    pub(super) fn create(folder: &Path, plan: &LocalClusterPlan) -> Result<Self, CliError> {
        files::make_folder(&absolute(folder)?)?;
        let random = clock::random_u64().map_err(CaError::Random)?;
        let cluster_file = ClusterFile::new(format!("up-{random:016x}"), 0, 0, 0);
        let layout = Self::open(folder, cluster_file)?;
        layout.write_cluster_file(plan)?;
        Ok(layout)
    }

    pub(super) fn logs(&self) -> PathBuf {
        self.folder.join("logs")
    }

    pub(super) fn token_file(&self) -> PathBuf {
        self.folder.join("admin-token")
    }

    pub(super) fn config_file(&self, member: &MemberPlan) -> PathBuf {
        self.folder.join(&member.name).join("config.toml")
    }

    /// Writes everything that the members need.
    pub(super) fn write(&self, plan: &LocalClusterPlan) -> Result<(), CliError> {
        self.write_cluster_file(plan)?;
        files::make_folder(&self.logs())?;
        ensure_secret(&self.folder.join("secret"))?;
        ensure_secret(&self.token_file())?;
        let subject = format!("Shoal throw-away CA of {}", self.cluster_id);
        let authority = (!plan.args.insecure)
            .then(|| CertificateAuthority::open(&self.folder.join("ca"), &subject))
            .transpose()?;
        for member in plan.members() {
            let folder = self.folder.join(&member.name);
            files::make_folder(&folder)?;
            let issue = |authority: &CertificateAuthority| {
                authority.issue(&folder.join("tls"), &member.name)
            };
            let tls = authority.as_ref().map(issue).transpose()?;
            let text = toml::to_string(&self.config(plan, member, tls.as_ref()))?;
            write_file(&self.config_file(member), &text)?;
        }
        Ok(())
    }

    fn write_cluster_file(&self, plan: &LocalClusterPlan) -> Result<(), CliError> {
        let count = |members: &[MemberPlan]| u16::try_from(members.len()).unwrap_or(u16::MAX);
        let super_nodes = count(&plan.super_nodes);
        let nodes = count(&plan.nodes);
        let cluster_file =
            ClusterFile::new(self.cluster_id.clone(), plan.base_port, super_nodes, nodes);
        let text = serde_json::to_string_pretty(&cluster_file)?;
        write_file(&self.folder.join(CLUSTER_FILE_NAME), &format!("{text}\n"))
    }

    /// A member's configuration file.
    fn config(
        &self,
        plan: &LocalClusterPlan,
        member: &MemberPlan,
        tls: Option<&TlsFiles>,
    ) -> Value {
        let args = &plan.args;
        let path = |path: &Path| path.to_string_lossy().into_owned();
        // Members find the cluster through the super-nodes, or through the nodes if there are none.
        let seeds = if plan.super_nodes.is_empty() { &plan.nodes } else { &plan.super_nodes };
        let secrets_dir = args.secrets_dir.as_ref().map(|dir| {
            // Members run in a different working directory.
            path(&std::path::absolute(dir).unwrap_or(dir.clone()))
        });
        let mut config = json!({
            "node": {
                "name": member.name,
                "role": member.role.name(),
                "data_dir": path(&self.folder.join(&member.name).join("data")),
                "secrets_dir": secrets_dir,
            },
            "cluster": {
                "id": self.cluster_id,
                "listen": member.cluster,
                "super_nodes": seeds.iter().map(|member| member.cluster).collect::<Vec<_>>(),
                "super_nodes_wanted": args.super_nodes_wanted,
                "replace_after": args.replace_after,
                "secret_file": path(&self.folder.join("secret")),
                "bootstrap": member.bootstrap,
                "insecure": args.insecure,
                "tls": tls.map(|TlsFiles { ca, cert, key }| {
                    json!({ "ca": path(ca), "cert": path(cert), "key": path(key) })
                }),
            },
            "admin": {
                "listen": member.admin,
                "tokens": [{
                    "name": TOKEN_NAME,
                    "file": path(&self.token_file()),
                    "scopes": [TokenScope::EVERYTHING],
                }],
            },
        });
        if member.role.caches() {
            config["edge"] = json!({ "listen": member.edge, "unknown_host": args.unknown_host });
            config["store"] = json!({
                "budget": args.store_budget,
                "memory": args.store_memory,
                "disk_nodes": plan.nodes.len(),
            });
            config["site"] = json!([plan.site]);
        }
        remove_nulls(&mut config);
        config
    }
}

/// TOML has no null: a key without a value is left out.
fn remove_nulls(value: &mut Value) {
    match value {
        Value::Object(keys) => {
            keys.retain(|_, value| !value.is_null());
            keys.values_mut().for_each(remove_nulls);
        }
        Value::Array(items) => items.iter_mut().for_each(remove_nulls),
        _ => {}
    }
}

pub(super) fn write_file(path: &Path, text: &str) -> Result<(), CliError> {
    Ok(files::write_atomically(path, text.as_bytes(), files::PLAIN_MODE)?)
}

/// Makes the path absolute, since it goes into the configuration of members, which run in a
/// different working directory.
fn absolute(folder: &Path) -> Result<PathBuf, CliError> {
    let path = std::path::absolute(folder).ok().filter(|path| path.to_str().is_some());
    path.ok_or_else(|| {
        CliError::usage(format!("--data-dir is {:?}; expected a path in UTF-8", folder.display()))
    })
}

#[cfg(test)]
mod tests;
