//! A local cluster started with `shoal up`, and described by the line of JSON that the command
//! prints.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::ExitStatus;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use serde_json::{Value, json};

use super::process::{clean_command, is_running, kill, read_last_lines, terminate};
use super::{Client, FinishedCommand, Paused, Process, binary, free_base_port, run, shoal, until};

/// The deadline for all members to be ready. `shoal up` itself gives up earlier.
const READY_DEADLINE: Duration = Duration::from_secs(90);
/// The deadline for all members to shut down gracefully.
const STOP_DEADLINE: Duration = Duration::from_secs(30);

/// The options of a cluster that has not started yet.
#[derive(Clone, Debug)]
pub(crate) struct ClusterSetup {
    folder: PathBuf,
    flags: Vec<String>,
    variables: Vec<(String, String)>,
    program: PathBuf,
}

impl ClusterSetup {
    /// A cluster in front of the origin at that URL, with all its files in `folder`.
    pub(crate) fn new(folder: &Path, origin: &str) -> Self {
        let folder = folder.to_owned();
        let program = binary("shoal");
        let setup = Self { folder, flags: Vec::new(), variables: Vec::new(), program };
        setup.flags(&["--origin", origin])
    }

    pub(crate) fn members(self, super_nodes: usize, nodes: usize) -> Self {
        let super_nodes = super_nodes.to_string();
        let nodes = nodes.to_string();
        self.flags(&["--super-nodes", &super_nodes, "--nodes", &nodes])
    }

    pub(crate) fn flags(mut self, flags: &[&str]) -> Self {
        self.flags.extend(flags.iter().map(|flag| (*flag).to_owned()));
        self
    }

    /// Sets an environment variable for all members.
    pub(crate) fn variable(mut self, name: &str, value: &str) -> Self {
        self.variables.push((name.to_owned(), value.to_owned()));
        self
    }

    /// Starts another `shoal` binary instead of the one under test. Revived members still run the
    /// binary under test.
    pub(crate) fn program(self, program: &Path) -> Self {
        Self { program: program.to_owned(), ..self }
    }

    /// Starts the cluster on free ports, or on its earlier ports if its folder already has data.
    pub(crate) fn start(&self) -> Cluster {
        fs::create_dir_all(&self.folder).unwrap();
        let data = self.folder.join("data");
        let mut command = clean_command(&self.program);
        command.args(["up", "--json", "--data-dir", data.to_str().unwrap()]);
        command.args(&self.flags).envs(self.variables.iter().cloned());
        if !data.exists() {
            command.args(["--base-port", &free_base_port().to_string()]);
        }
        let mut up = Process::start(&mut command, &self.folder.join("up.log"));
        let line = up.first_line(READY_DEADLINE);
        let description =
            serde_json::from_str(&line).unwrap_or_else(|error| panic!("{error}: {line}"));
        Cluster { up, description, folder: self.folder.clone() }
    }
}

/// A running cluster; stopped when it goes out of scope.
pub(crate) struct Cluster {
    up: Process,
    description: Value,
    folder: PathBuf,
}

impl Cluster {
    fn member(&self, name: &str) -> &Value {
        let both = ["nodes", "super_nodes"].into_iter();
        let mut all = both.flat_map(|kind| self.description[kind].as_array().unwrap());
        all.find(|member| member["name"] == name).unwrap_or_else(|| panic!("no member {name}"))
    }

    fn text(&self, name: &str, key: &str) -> &str {
        self.member(name)[key].as_str().unwrap()
    }

    /// Base URL of node `i`'s edge.
    pub(crate) fn edge_url(&self, i: usize) -> &str {
        self.text(&format!("node-{i}"), "edge")
    }

    /// Base URL of a member's admin listener.
    pub(crate) fn admin_url(&self, name: &str) -> &str {
        self.text(name, "admin")
    }

    /// A client of node `i`'s edge.
    pub(crate) fn edge(&self, i: usize) -> Client {
        Client::new(self.edge_url(i))
    }

    /// Adds a site for `origin` under its own host name, and returns once every node serves it.
    /// Test cases that kill no member share a cluster, with one site each.
    pub(crate) fn add_site(&self, origin: &str) -> Site {
        self.add_site_with(origin, json!({}))
    }

    /// Like [`Self::add_site`], with further keys of the site.
    pub(crate) fn add_site_with(&self, origin: &str, mut site: Value) -> Site {
        static SITES: AtomicUsize = AtomicUsize::new(0);
        let name = format!("site-{}", SITES.fetch_add(1, Ordering::Relaxed));
        let host = format!("{name}.test");
        (site["name"], site["hosts"], site["origin"]) = (json!(name), json!([host]), json!(origin));
        let nodes = self.description["nodes"].as_array().unwrap().len();
        // Setting the site again changes nothing, and reports how many nodes have applied it.
        until(&format!("all nodes serve {name}"), READY_DEADLINE, || {
            let answer = self.call("node-0", "PUT", &format!("/v1/sites/{name}"), &site);
            (answer["applied_on"] == nodes).then_some(())
        });
        Site { edges: (0..nodes).map(|i| self.edge_url(i).to_owned()).collect(), host }
    }

    /// All processes, `shoal up` first.
    pub(crate) fn pids(&self) -> Vec<u32> {
        let both = ["nodes", "super_nodes"].into_iter();
        let all = both.flat_map(|kind| self.description[kind].as_array().unwrap());
        let pids = all.map(|member| u32::try_from(member["pid"].as_u64().unwrap()).unwrap());
        std::iter::once(self.up.pid()).chain(pids).collect()
    }

    /// A member's process, as it was started by `shoal up`.
    pub(crate) fn pid(&self, name: &str) -> u32 {
        u32::try_from(self.member(name)["pid"].as_u64().unwrap()).unwrap()
    }

    /// Sends SIGKILL to a member.
    pub(crate) fn kill(&self, name: &str) {
        kill(self.pid(name));
    }

    /// Pauses a member with SIGSTOP until the guard goes out of scope.
    pub(crate) fn pause(&self, name: &str) -> Paused {
        Paused::new(self.pid(name))
    }

    /// Restarts a stopped member on its existing data, and waits until it is ready.
    pub(crate) fn revive(&self, name: &str) -> Process {
        let process = self.launch(name);
        self.until_ready(name);
        process
    }

    /// Restarts a member after adding `line` to `table` in its configuration.
    pub(crate) fn restart_with(&self, name: &str, table: &str, line: &str) -> Process {
        self.stop_member(name);
        self.add_config_line(name, table, line);
        self.revive(name)
    }

    /// Adds `line` to `table` in a member's configuration, for its next start.
    pub(crate) fn add_config_line(&self, name: &str, table: &str, line: &str) {
        let file = self.config_file(name);
        let text = fs::read_to_string(&file).unwrap();
        let head = format!("[{table}]\n");
        assert!(text.contains(&head), "{text}");
        fs::write(&file, text.replacen(&head, &format!("{head}{line}\n"), 1)).unwrap();
    }

    /// Restarts a stopped member without waiting for it.
    pub(crate) fn launch(&self, name: &str) -> Process {
        self.launch_program(name, &binary("shoal"))
    }

    /// Restarts a stopped member with another `shoal` binary, without waiting for it.
    pub(crate) fn launch_program(&self, name: &str, program: &Path) -> Process {
        let mut command = clean_command(program);
        command.args(["node", "--config"]).arg(self.config_file(name));
        Process::start(&mut command, &self.folder.join(format!("{name}.log")))
    }

    /// Returns the status and body of a member's `/readyz`, if it responds.
    pub(crate) fn readiness(&self, name: &str) -> Option<(u16, String)> {
        let reply = Client::new(self.text(name, "admin")).get("/readyz").ok()?;
        Some((reply.head.status, String::from_utf8(reply.body).unwrap()))
    }

    /// Runs a `shoal` command against that member, with the cluster's token.
    pub(crate) fn control(&self, name: &str, arguments: &[&str]) -> FinishedCommand {
        let token = self.description["token_file"].as_str().unwrap();
        let target_flags = ["--admin", self.text(name, "admin"), "--token-file", token];
        run(shoal(arguments).args(target_flags))
    }

    /// Sends a control call with the cluster's token to that member, and returns the response.
    pub(crate) fn call(&self, name: &str, method: &str, path: &str, body: &Value) -> Value {
        let token = fs::read_to_string(self.description["token_file"].as_str().unwrap()).unwrap();
        let bearer = format!("Bearer {}", token.trim());
        let headers = [("authorization", bearer.as_str()), ("content-type", "application/json")];
        let mut admin = Client::new(self.admin_url(name));
        let reply = admin.send(method, path, &headers, &body.to_string()).unwrap();
        let text = String::from_utf8(reply.body).unwrap();
        assert!(reply.head.status < 300, "{method} {path}: {} {text}", reply.head.status);
        serde_json::from_str(&text).unwrap()
    }

    /// The data directory of a member.
    pub(crate) fn member_data(&self, name: &str) -> PathBuf {
        self.data_dir().join(name).join("data")
    }

    /// Waits until a member is ready.
    pub(crate) fn until_ready(&self, name: &str) {
        let admin = self.text(name, "admin");
        until(&format!("{name} is ready again"), READY_DEADLINE, || {
            let reply = Client::new(admin).get("/readyz").ok()?;
            (reply.head.status == 200).then_some(())
        });
    }

    /// Waits until every node has saved all nodes as witnesses, which follows a start within a moment.
    pub(crate) fn until_witnesses_are_known(&self) {
        let nodes = self.description["nodes"].as_array().unwrap();
        let names: Vec<_> = nodes.iter().map(|node| node["name"].as_str().unwrap()).collect();
        for node in &names {
            until(&format!("{node} knows all witnesses"), READY_DEADLINE, || {
                let saved = fs::read(self.member_data(node).join("fences")).ok()?;
                names
                    .iter()
                    .all(|name| super::contains_bytes(&saved, name.as_bytes()))
                    .then_some(())
            });
        }
    }

    /// Stops a member gracefully, and waits until it has exited.
    pub(crate) fn stop_member(&self, name: &str) {
        terminate(self.pid(name));
    }

    /// The configuration file of a member.
    pub(crate) fn config_file(&self, name: &str) -> PathBuf {
        self.data_dir().join(name).join("config.toml")
    }

    /// The folder with all data and logs.
    pub(crate) fn folder(&self) -> &Path {
        &self.folder
    }

    pub(crate) fn data_dir(&self) -> &Path {
        Path::new(self.description["data_dir"].as_str().unwrap())
    }

    /// Runs `shoal status --json` against that member.
    pub(crate) fn status(&self, name: &str) -> Value {
        let finished = run(&mut shoal(&["status", "--json", "--admin", self.text(name, "admin")]));
        serde_json::from_str(&finished.output)
            .unwrap_or_else(|error| panic!("{error}: {}{}", finished.output, finished.errors))
    }

    /// What that member itself knows. [`Self::status`] merges the reports of all members, so it
    /// shows no disagreement, and waits for those that do not respond.
    pub(crate) fn fetch_own_status(&self, name: &str) -> Option<Value> {
        let reply = Client::new(self.admin_url(name)).get("/status").ok()?;
        serde_json::from_slice(&reply.body).ok()
    }

    /// The sum of a metric's series on a member; 0 when it has none.
    pub(crate) fn metric(&self, name: &str, metric: &str) -> f64 {
        let reply = Client::new(self.text(name, "admin")).get("/metrics").unwrap();
        let text = String::from_utf8(reply.body).unwrap();
        let series = text.lines().filter_map(|line| {
            let rest = line.strip_prefix(metric)?;
            rest.starts_with([' ', '{']).then(|| rest.rsplit(' ').next())?
        });
        series.map(|value| value.parse::<f64>().unwrap()).sum()
    }

    /// The process of `shoal up` itself.
    pub(crate) fn up(&mut self) -> &mut Process {
        &mut self.up
    }

    /// Sends SIGTERM to `shoal up`, and returns its exit status.
    pub(crate) fn stop(mut self) -> ExitStatus {
        self.up.terminate();
        let status = self.up.wait(STOP_DEADLINE);
        let left: Vec<_> = self.pids().into_iter().filter(|pid| is_running(*pid)).collect();
        assert!(left.is_empty(), "processes {left:?} outlived shoal up: {}", self.up.log_tail());
        status
    }
}

/// One site of a cluster that several cases share.
pub(crate) struct Site {
    edges: Vec<String>,
    host: String,
}

impl Site {
    pub(crate) fn name(&self) -> &str {
        self.host.trim_end_matches(".test")
    }

    pub(crate) fn url(&self, target: &str) -> String {
        format!("http://{}{target}", self.host)
    }

    /// A client of this site at node `i`'s edge.
    pub(crate) fn edge(&self, i: usize) -> Client {
        Client::for_host(&self.edges[i], &self.host)
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        if std::thread::panicking() {
            println!("log of shoal up:\n{}", self.up.log_tail());
            let logs = fs::read_dir(self.folder.join("data/logs")).into_iter().flatten();
            for log in logs.flatten() {
                println!("{}:\n{}", log.file_name().display(), read_last_lines(&log.path()));
            }
        }
        // Members exit with `shoal up`, even if it is killed. Its `Process` guard kills it if it
        // does not exit in time.
        self.up.terminate();
        for _ in 0..STOP_DEADLINE.as_secs() * 20 {
            if self.up.has_ended() {
                break;
            }
            std::thread::sleep(Duration::from_millis(50));
        }
    }
}
