//! Runs a cluster on the hosts of a lab. `shoal up` creates certificates and configurations on
//! loopback and exits. Each member is then started on its own host, with that host's addresses, and
//! the members bootstrap the cluster again.

use std::path::Path;

use anyhow::{Context, Result};
use shoal_lab::{LabHost, NetworkLab};

use super::setup::UpOptions;
use crate::process::{ManagedProcess, find_program};

/// The origin's host.
pub const ORIGIN: &str = "origin";
/// The origin's port.
pub const ORIGIN_PORT: u16 = 7000;
/// The port on which nodes serve clients.
pub const EDGE_PORT: u16 = 8080;
/// The port of members' admin listeners.
pub const ADMIN_PORT: u16 = 9400;
const CLUSTER_PORT: u16 = 7400;

/// Starts a program on `host`.
///
/// # Errors
/// When it cannot be started.
pub fn start_on_host(
    host: &LabHost,
    program: &Path,
    args: &[String],
    log: &Path,
) -> Result<ManagedProcess> {
    let [ip, wrap @ ..] = host.command_prefix();
    let ip = find_program(&ip, None).context("iproute2 is not installed")?;
    let program = program.display().to_string();
    let args = [&wrap[..], &[program], args].concat();
    ManagedProcess::start(&host.name, &ip, &args, log, false)
}

/// Starts the load test's own origin on `host`, with `more` flags; its log is in `folder`.
///
/// # Errors
/// When it cannot be started.
pub fn start_origin(host: &LabHost, folder: &Path, more: Option<String>) -> Result<ManagedProcess> {
    let current_exe = std::env::current_exe()?;
    let listen = format!("--listen={}:{ORIGIN_PORT}", host.address);
    let args = ["origin", "--exit-with-parent", &listen].map(str::to_owned).into_iter();
    start_on_host(
        host,
        &current_exe,
        &args.chain(more).collect::<Vec<_>>(),
        &folder.join("origin.log"),
    )
}

/// The arguments of `shoal` for the first start of a member on `host`. Deletes the member's data
/// from the loopback cluster, which is invalid on the new addresses.
///
/// # Errors
/// When that data cannot be deleted.
pub fn member_args(lab: &NetworkLab, host: &LabHost, options: &UpOptions) -> Result<Vec<String>> {
    let data = options.member_folder(&host.name).join("data");
    std::fs::remove_dir_all(&data).with_context(|| data.display().to_string())?;
    let is_super = |host: &&LabHost| host.name.starts_with("super-");
    let seeds = lab.hosts.iter().filter(is_super);
    let seeds: Vec<_> = seeds.map(|seed| format!("{}:{CLUSTER_PORT}", seed.address)).collect();
    let address = host.address;
    let mut args = options.member_args(&host.name);
    args.extend([
        format!("--cluster-listen={address}:{CLUSTER_PORT}"),
        format!("--admin-listen={address}:{ADMIN_PORT}"),
        format!("--super-nodes={}", seeds.join(",")),
    ]);
    args.extend((!is_super(&host)).then(|| format!("--edge-listen={address}:{EDGE_PORT}")));
    Ok(args)
}
