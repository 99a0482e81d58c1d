//! Runs commands and whole clusters on the simulated hosts of `shoal-lab`, whose links can be severed
//! in either direction.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use serde_json::Value;
use shoal_lab::NetworkLab;
use toml::Table;

use super::load::{FaultLoadPlan, RunningLoad, loadtest};
use crate::common::{ClusterSetup, FinishedCommand, Process, binary, run, shoal, until};

/// The deadline for a member to be ready after a cold start on a busy machine.
const READY_DEADLINE: Duration = Duration::from_secs(90);
const ORIGIN_PORT: u16 = 7000;
const EDGE_PORT: u16 = 8080;
const CLUSTER_PORT: u16 = 7400;
const ADMIN_PORT: u16 = 9400;

/// Whether this process may make namespaces; if not, the test is skipped.
pub(super) fn is_root() -> bool {
    let root = rustix::process::geteuid().is_root();
    if !root {
        crate::skip::skip("needs root for network namespaces and mounts");
    }
    root
}

/// A [`NetworkLab`] without zones or rate limits, which panics on errors.
pub(super) struct NamespaceLab(NetworkLab);

impl NamespaceLab {
    pub(super) fn new(hosts: &[&str]) -> Self {
        let hosts = hosts.iter().map(|name| ((*name).to_owned(), None));
        Self(NetworkLab::new(hosts, 0, None).unwrap())
    }

    pub(super) fn address(&self, host: &str) -> String {
        self.0.host(host).unwrap().address.to_string()
    }

    /// A command that runs `command` on that host.
    pub(super) fn on(&self, host: &str, command: &Command) -> Command {
        let [ip, prefix @ ..] = self.0.host(host).unwrap().command_prefix();
        let mut inside = Command::new(ip);
        inside.args(prefix).arg(command.get_program()).args(command.get_args());
        for (name, value) in command.get_envs() {
            match value {
                Some(value) => inside.env(name, value),
                None => inside.env_remove(name),
            };
        }
        inside
    }

    /// Drops the packets from `from` to `to`.
    pub(super) fn sever(&self, from: &str, to: &str) {
        ip(&self.0.link_args(from, to, true).unwrap());
    }

    /// Restores the link from `from` to `to`.
    pub(super) fn heal(&self, from: &str, to: &str) {
        ip(&self.0.link_args(from, to, false).unwrap());
    }
}

fn ip(arguments: &[String]) {
    let FinishedCommand { code, errors, .. } = run(Command::new("ip").args(arguments));
    assert_eq!(code, Some(0), "ip {}: {errors}", arguments.join(" "));
}

/// The host of the clients and the origin. The other hosts are named after their members.
pub(super) const CLIENTS: &str = "clients";

/// A cluster with one member per host.
pub(super) struct LabCluster {
    members: Vec<(String, Process)>,
    _origin: Process,
    pub(super) lab: NamespaceLab,
    folder: PathBuf,
}

impl Drop for LabCluster {
    fn drop(&mut self) {
        if std::thread::panicking() {
            for (name, process) in &self.members {
                println!("log of {name}:\n{}", process.log_tail());
            }
        }
    }
}

impl LabCluster {
    /// Three super-nodes and `nodes` nodes. `shoal up` makes certificates and configurations, which
    /// then get the hosts' addresses.
    pub(super) fn start(folder: &Path, nodes: usize) -> Self {
        let supers = (0..3).map(|i| format!("super-{i}"));
        let names: Vec<_> = supers.chain((0..nodes).map(|i| format!("node-{i}"))).collect();
        let hosts: Vec<_> = names.iter().map(String::as_str).chain([CLIENTS]).collect();
        let lab = NamespaceLab::new(&hosts);
        let origin_url = format!("http://{}:{ORIGIN_PORT}", lab.address(CLIENTS));
        let setup = ClusterSetup::new(folder, &origin_url).members(3, nodes);
        assert!(setup.start().stop().success());
        let mut origin = Command::new(binary("shoal-loadtest"));
        origin.args(["origin", "--json", "--listen"]);
        origin.arg(format!("{}:{ORIGIN_PORT}", lab.address(CLIENTS)));
        let log = folder.join("origin.log");
        let mut origin = Process::start(&mut lab.on(CLIENTS, &origin), &log);
        origin.first_line(READY_DEADLINE);
        let mut cluster =
            Self { members: Vec::new(), _origin: origin, lab, folder: folder.to_owned() };
        for name in &names {
            cluster.reconfigure(name);
            let process = cluster.run(name);
            cluster.members.push((name.clone(), process));
        }
        names.iter().for_each(|name| cluster.await_ready(name));
        cluster
    }

    fn member_folder(&self, name: &str) -> PathBuf {
        self.folder.join("data").join(name)
    }

    /// Gives a member its host's addresses, and an empty data directory.
    fn reconfigure(&self, name: &str) {
        let folder = self.member_folder(name);
        fs::remove_dir_all(folder.join("data")).unwrap();
        let path = folder.join("config.toml");
        let mut config: Table = fs::read_to_string(&path).unwrap().parse().unwrap();
        let at = |host: &str, port: u16| format!("{}:{port}", self.lab.address(host));
        let supers: Vec<_> = (0..3).map(|i| at(&format!("super-{i}"), CLUSTER_PORT)).collect();
        let cluster = config["cluster"].as_table_mut().unwrap();
        cluster.insert("listen".into(), at(name, CLUSTER_PORT).into());
        cluster.insert("super_nodes".into(), supers.into());
        config["admin"]
            .as_table_mut()
            .unwrap()
            .insert("listen".into(), at(name, ADMIN_PORT).into());
        if let Some(edge) = config.get_mut("edge") {
            edge.as_table_mut().unwrap().insert("listen".into(), at(name, EDGE_PORT).into());
            let site = config["site"].as_array_mut().unwrap()[0].as_table_mut().unwrap();
            site.insert("hosts".into(), vec!["*"].into());
        }
        fs::write(path, config.to_string()).unwrap();
    }

    fn run(&self, name: &str) -> Process {
        let config = self.member_folder(name).join("config.toml");
        let command = shoal(&["node", "--config", config.to_str().unwrap()]);
        let log = self.folder.join(format!("{name}.log"));
        Process::start(&mut self.lab.on(name, &command), &log)
    }

    fn await_ready(&self, name: &str) {
        until(&format!("{name} is ready"), READY_DEADLINE, || {
            (self.count_members_with(name, "state", &"up".into())? == self.members.len()
                && self.count_members_with(name, "voter", &true.into())? == 3)
                .then_some(())
        });
    }

    /// Counts the members whose `key` has that value in the status of member `name`.
    pub(super) fn count_members_with(&self, name: &str, key: &str, value: &Value) -> Option<usize> {
        let status = self.status(name)?;
        Some(status["members"].as_array()?.iter().filter(|member| member[key] == *value).count())
    }

    /// How many members there are.
    pub(super) fn count(&self) -> usize {
        self.members.len()
    }

    /// Requests that member's own status from the clients' host.
    pub(super) fn status(&self, name: &str) -> Option<Value> {
        let url = format!("http://{}:{ADMIN_PORT}/status", self.lab.address(name));
        let mut command = Command::new("curl");
        command.args(["-s", "--noproxy", "*", "--max-time", "10", &url]);
        let finished = run(&mut self.lab.on(CLIENTS, &command));
        serde_json::from_str(&finished.output).ok()
    }

    /// Runs a `shoal` command against that member from the clients' host, with the cluster's token.
    pub(super) fn control(&self, name: &str, arguments: &[&str]) -> FinishedCommand {
        let token = fs::read_to_string(self.folder.join("data/admin-token")).unwrap();
        let mut command = shoal(arguments);
        command.args(["--admin", &format!("{}:{ADMIN_PORT}", self.lab.address(name))]);
        run(&mut self.lab.on(CLIENTS, command.env("SHOAL_TOKEN", token.trim())))
    }

    /// The leader and its term, as that member knows them.
    pub(super) fn leader(&self, name: &str) -> Option<(String, u64)> {
        let status = self.status(name)?;
        Some((status["leader"].as_str()?.to_owned(), status["term"].as_u64()?))
    }

    /// Starts a load on all nodes from the clients' host.
    pub(super) fn load(&self, origin_ratio: &str) -> RunningLoad {
        let nodes = self.members.iter().filter(|(name, _)| name.starts_with("node-"));
        let edge = |name: &str| format!("http://{}:{EDGE_PORT}", self.lab.address(name));
        let edges: Vec<_> = nodes.map(|(name, _)| edge(name)).collect();
        RunningLoad::start(FaultLoadPlan {
            command: self.lab.on(CLIENTS, &loadtest()),
            edges: &edges.iter().map(String::as_str).collect::<Vec<_>>(),
            origin: &format!("http://{}:{ORIGIN_PORT}", self.lab.address(CLIENTS)),
            folder: &self.folder,
            origin_ratio,
        })
    }
}
