//! The processes of one run: a super-node and three nodes with small stores, which can be stopped,
//! frozen, emptied and damaged.

use std::fs::{self, File};
use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Stdio};
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value, json};
use tempfile::TempDir;

use super::plan::{NODES, PlanSettings, StopKind, TIER};
use crate::client::{ConnectionParams, send_request};
use crate::cluster::{
    ADMIN_PORT, ADMIN_TOKEN, CLUSTER_PORT, EDGE_PORT, prepare_command, write_private,
};
use crate::credentials::{SECRET_MARK, run_address};
use crate::wire::{WireRequest, WireResponse};

/// The second byte of the members' address.
const NETWORK: u8 = 140;
/// A run listens here to reserve its addresses, also while its members are stopped.
const RESERVED_PORT: u16 = 17_111;
const RESERVATION_ATTEMPTS_MAX: usize = 1000;
pub(super) const STORE_BYTES: usize = 32 * 1024 * 1024;
const EXIT_POLL: Duration = Duration::from_millis(20);
const EXIT_DEADLINE: Duration = Duration::from_secs(30);

/// The member processes of one run. Dropping this value kills them.
pub(super) struct Members {
    /// Selects the addresses of the members and of their upstreams.
    pub(super) run: u32,
    /// `None` for a member that has exited.
    processes: [Option<Child>; NODES + 1],
    folder: TempDir,
    _reservation: TcpListener,
}

fn name_member(member: usize) -> String {
    if member == TIER { "super-0".to_owned() } else { format!("node-{member}") }
}

impl Members {
    /// Writes the members' files, but starts none.
    pub(super) fn prepare(settings: &PlanSettings) -> Self {
        let reserve =
            |run| Some((run, TcpListener::bind((run_address(NETWORK, run), RESERVED_PORT)).ok()?));
        let mut candidates = (std::process::id()..).take(RESERVATION_ATTEMPTS_MAX);
        let (run, _reservation) = candidates.find_map(reserve).unwrap();
        let folder = tempfile::tempdir().unwrap();
        write_private(&folder.path().join("secret"), &ADMIN_TOKEN.repeat(2));
        write_private(&folder.path().join("admin-token"), ADMIN_TOKEN);
        let members = Self { run, processes: Default::default(), folder, _reservation };
        for member in 0..=TIER {
            let config = toml::to_string(&members.configure(member, settings)).unwrap();
            fs::write(members.locate(member, ".toml"), config).unwrap();
        }
        members
    }

    fn locate(&self, member: usize, suffix: &str) -> PathBuf {
        self.folder.path().join(name_member(member) + suffix)
    }

    fn listener(&self, first_port: u16, member: usize) -> SocketAddr {
        (run_address(NETWORK, self.run), first_port + member as u16).into()
    }

    fn configure(&self, member: usize, settings: &PlanSettings) -> Value {
        let name = name_member(member);
        let mut config = json!({
            "node": { "name": name, "data_dir": name },
            "cluster": {
                "id": "survival",
                "listen": self.listener(CLUSTER_PORT, member),
                "super_nodes": [self.listener(CLUSTER_PORT, TIER)],
                "secret_file": "secret",
                "insecure": true,
                "repair_after": settings.repair_after,
            },
            "admin": {
                "listen": self.listener(ADMIN_PORT, member),
                "tokens": [{ "name": "model", "file": "admin-token", "scopes": ["*"] }],
            },
        });
        if member == TIER {
            config["node"]["role"] = json!("super");
            config["cluster"]["bootstrap"] = json!(true);
        } else {
            config["edge"] =
                json!({ "listen": self.listener(EDGE_PORT, member), "stop_wait": "0s" });
            let budget = format!("{}MiB", STORE_BYTES >> 20);
            config["store"] = json!({ "budget": budget, "memory": "1MiB", "pin_percent": 70 });
        }
        config
    }

    /// Starts a member, or lets a frozen one continue. Returns whether it was frozen.
    pub(super) fn start(&mut self, member: usize) -> bool {
        if let Some(frozen) = &self.processes[member] {
            kill_process(Pid::from_child(frozen), Signal::CONT).unwrap();
            return true;
        }
        let log = File::options().create(true).append(true).open(self.locate(member, ".log"));
        let mut command = prepare_command();
        command.args(["node", "--exit-with-parent", "--config"]).arg(self.locate(member, ".toml"));
        command.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(log.unwrap());
        self.processes[member] = Some(command.spawn().unwrap());
        false
    }

    pub(super) async fn stop(&mut self, member: usize, by: StopKind) {
        let process = self.processes[member].as_mut().unwrap();
        let signal = match by {
            StopKind::Kill => Signal::KILL,
            StopKind::Terminate => Signal::TERM,
            StopKind::Freeze => {
                return kill_process(Pid::from_child(process), Signal::STOP).unwrap();
            }
        };
        kill_process(Pid::from_child(process), signal).unwrap();
        let exit = async {
            while process.try_wait().unwrap().is_none() {
                tokio::time::sleep(EXIT_POLL).await;
            }
        };
        let has_exited = tokio::time::timeout(EXIT_DEADLINE, exit).await.is_ok();
        assert!(has_exited, "{} does not exit after {by:?}", name_member(member));
        self.processes[member] = None;
    }

    pub(super) fn empty_disk(&self, node: usize) {
        fs::remove_dir_all(self.locate(node, "")).unwrap();
    }

    pub(super) fn unmount_disk(&self, node: usize) {
        fs::rename(self.locate(node, ""), self.locate(node, ".unmounted")).unwrap();
    }

    pub(super) fn mount_disk(&self, node: usize) {
        self.empty_disk(node);
        fs::rename(self.locate(node, ".unmounted"), self.locate(node, "")).unwrap();
    }

    /// Flips a bit wherever the node's files have these bytes. Returns whether there was such a place.
    pub(super) fn damage(&self, node: usize, bytes: &[u8]) -> bool {
        let list = |folder: &Path| fs::read_dir(folder).into_iter().flatten().flatten();
        let mut is_damaged = false;
        let files = list(&self.locate(node, "/store/bodies")).flat_map(|it| list(&it.path()));
        for path in files.map(|it| it.path()).chain([self.locate(node, "/store/pack")]) {
            // A running node may delete the file at any time.
            let Ok(file) = File::options().write(true).open(&path) else { continue };
            for at in memchr::memmem::find_iter(&fs::read(&path).unwrap_or_default(), bytes) {
                file.write_all_at(&[bytes[0] ^ 1], at as u64).unwrap();
                is_damaged = true;
            }
        }
        is_damaged
    }

    pub(super) fn dial_edge(&self, node: usize, host: String) -> ConnectionParams {
        ConnectionParams::new(Ipv4Addr::LOCALHOST, self.listener(EDGE_PORT, node), host)
    }

    pub(super) async fn call(&self, member: usize, line: &str, body: &Value) -> WireResponse {
        let to = self.listener(ADMIN_PORT, member);
        let (method, path) = line.split_once(' ').unwrap();
        let mut request = WireRequest::new(method, path);
        request.headers.set("authorization", format!("Bearer {ADMIN_TOKEN}"));
        request.headers.set("content-type", "application/json");
        let body = if body.is_null() { String::new() } else { body.to_string() };
        send_request(
            &ConnectionParams::new(Ipv4Addr::LOCALHOST, to, to.to_string()),
            &request,
            body,
        )
        .await
    }

    /// A line of a log that has a secret or reports a panic.
    pub(super) fn find_forbidden_log_line(&self) -> Option<String> {
        (0..=TIER).find_map(|member| {
            let log = fs::read_to_string(self.locate(member, ".log")).unwrap_or_default();
            let line =
                log.lines().find(|it| it.contains(SECRET_MARK) || it.contains("panicked"))?;
            Some(format!("{}: {line}", name_member(member)))
        })
    }

    /// Copies the logs to a folder that outlasts the run.
    pub(super) fn keep_logs(&self) -> PathBuf {
        let kept = tempfile::Builder::new().prefix("shoal-survival-").tempdir().unwrap().keep();
        for member in 0..=TIER {
            fs::copy(self.locate(member, ".log"), kept.join(name_member(member) + ".log")).unwrap();
        }
        kept
    }
}

impl Drop for Members {
    fn drop(&mut self) {
        for process in self.processes.iter_mut().flatten() {
            // Both calls fail only if the process has already exited.
            let _ = process.kill();
            let _ = process.wait();
        }
    }
}
