//! Helpers that all process tests share. Every process is stopped when its guard goes out of scope.

mod browser;
mod cluster;
mod codings;
mod content;
mod http;
mod origin;
mod ports;
mod process;
mod registry;
mod scripted;
mod shared;
mod turns;
mod versions;

use std::path::PathBuf;

pub(crate) use browser::Browser;
pub(crate) use cluster::{Cluster, ClusterSetup, Site};
pub(crate) use codings::decode_body;
pub(crate) use content::{contains_bytes, generate_bytes};
pub(crate) use http::{Client, Reply, ReplyHead};
pub(crate) use origin::Origin;
pub(crate) use ports::{free_base_port, free_port, take_port};
pub(crate) use process::{FinishedCommand, Paused, Process, run, send_sighup, shoal, until};
pub(crate) use registry::{ScriptedRegistry, digest};
pub(crate) use scripted::{
    AfterReply, OriginGate, ScriptedOrigin, ScriptedRequest, answer, trickle,
};
pub(crate) use shared::{ClusterGuard, reserve_cluster, share_cluster};
pub(crate) use turns::{Turn, turn, whole_turn, wide_turn};
pub(crate) use versions::{VersionedOrigin, parse_version};

/// The path of a workspace binary, which is built into the same folder as `shoal`. `SHOAL_TEST_BINARIES` names
/// another folder, such as that of a release build.
pub(crate) fn binary(name: &str) -> PathBuf {
    let path = match std::env::var_os("SHOAL_TEST_BINARIES") {
        Some(folder) => PathBuf::from(folder).join(name),
        None => PathBuf::from(env!("CARGO_BIN_EXE_shoal")).with_file_name(name),
    };
    assert!(path.exists(), "{} is missing: cargo build --workspace", path.display());
    path
}
