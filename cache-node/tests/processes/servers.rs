//! Runs `docs/servers.md` on one machine: its commands and files create six members with TLS behind
//! real load balancers. Each server is a loopback address and a folder, reached by stand-ins for
//! `ssh` and `scp`.

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Duration;

use crate::common::{
    Client, FinishedCommand, Origin, Process, binary, run, shoal, until, wide_turn,
};
use crate::guide::read_fenced_blocks;
use crate::nginx::{find_program, temporary_files};

const PAGE: &str = "../docs/servers.md";
/// The systemd unit that starts the members on real servers.
const SERVICE: &str = "../deploy/packages/shoal.service";
/// The ports of the balancers, which share the page's address. An ordinary user cannot bind
/// port 80.
const BALANCERS: [(&str, u16); 2] = [("haproxy", 8000), ("nginx", 8001)];
const DEADLINE: Duration = Duration::from_secs(90);
/// The pause between two requests of one client.
const PAUSE: Duration = Duration::from_millis(50);
/// The fewest requests through each balancer.
const REQUESTS_MIN: usize = 51;
/// Time for the balancers to rediscover a node and send requests to it.
const SETTLE_TIME: Duration = Duration::from_secs(4);

/// A stand-in for `scp FILE... root@ADDRESS:FOLDER`.
const SCP: &str = r#"#!/bin/bash
set -eu
target=${*: -1}
address=${target#root@}
cp "${@:1:$#-1}" "$SERVERS/${address%%:*}${target#*:}"
"#;

/// A stand-in for `ssh [-n] root@ADDRESS COMMAND`. Installing the package creates the configuration
/// folder. Like the real `ssh`, it consumes its standard input unless it has `-n`.
const SSH: &str = r#"#!/bin/bash
set -eu
if [ "$1" = -n ]; then shift; else cat >/dev/null; fi
root=$SERVERS/${1#root@}
shift
apt-get() { test -e "${*: -1}" && mkdir -p "$root/etc/shoal"; }
systemctl() {
    case $* in
    'enable --now shoal') touch "$root/runs" ;;
    'stop shoal') rm "$root/runs" ;;
    *) echo "systemctl $*: unexpected" >&2 && exit 64 ;;
    esac
}
command=${*//\/usr\/lib\/shoal\/setup/test -d /etc/shoal}
command=${command//\/tmp\//$root/tmp/}
eval "${command//\/etc\//$root/etc/}"
"#;

/// Six servers, and the administrator's computer.
struct Servers {
    folder: PathBuf,
    /// The address prefix that replaces `10.0.0.`; each run of the test has its own addresses.
    network: String,
    origin: Origin,
    members: BTreeMap<PathBuf, Process>,
    exports: String,
}

impl Servers {
    fn new(folder: &Path) -> Self {
        for below in ["bin", "servers", "own"] {
            fs::create_dir(folder.join(below)).unwrap();
        }
        for (name, script) in [("scp", SCP), ("ssh", SSH)] {
            let file = folder.join("bin").join(name);
            fs::write(&file, script).unwrap();
            fs::set_permissions(&file, fs::Permissions::from_mode(0o755)).unwrap();
        }
        fs::write(folder.join("own/shoal_0.1.0_amd64.deb"), "").unwrap();
        let id = std::process::id();
        Self {
            folder: folder.to_owned(),
            network: format!("127.{}.{}.", 1 + id % 250, id / 250 % 250),
            origin: Origin::start(&[]),
            members: BTreeMap::new(),
            exports: String::new(),
        }
    }

    /// Rewrites a text to use the addresses of this run.
    fn adapt(&self, text: &str) -> String {
        text.replace("10.0.0.10/index.html", "10.0.0.10:8000/o/1000/index")
            .replace("10.0.0.", &self.network)
            .replace("https://docs-origin.example.com", self.origin.url())
    }

    fn save(&self, name: &str, text: &str) {
        fs::write(self.folder.join("own").join(name), self.adapt(text)).unwrap();
    }

    /// Runs a block of commands as written.
    fn run(&mut self, block: &str) -> FinishedCommand {
        let script = format!("{}{}", self.exports, self.adapt(block));
        let exports = self.adapt(block);
        let exports = exports.lines().filter(|line| line.starts_with("export "));
        self.exports.extend(exports.flat_map(|line| [line, "\n"]));
        let binaries = binary("shoal").parent().unwrap().display().to_string();
        let path = std::env::var("PATH").unwrap();
        let path = format!("{}/bin:{binaries}:{path}", self.folder.display());
        let mut bash = Command::new("bash");
        bash.args(["-euo", "pipefail", "-c", &script]).current_dir(self.folder.join("own"));
        let done = run(bash.env("PATH", path).env("SERVERS", self.folder.join("servers")));
        assert_eq!(done.code, Some(0), "{block}\n{}{}", done.output, done.errors);
        done
    }

    /// Waits until the super-nodes that joined the founder have caught up and become voters.
    fn until_all_vote(&self) {
        let admin = format!("http://{}11:9400", self.network);
        let token = self.folder.join("own/admin-token");
        until("three super-nodes vote", DEADLINE, || {
            let arguments = ["members", "--admin", &admin, "--token-file", token.to_str().unwrap()];
            run(&mut shoal(&arguments)).output.contains("voters 3,").then_some(())
        });
    }

    /// Starts and stops members to match the `systemctl` commands that their servers received.
    fn sync_services(&mut self) {
        let servers = fs::read_dir(self.folder.join("servers")).unwrap();
        let servers: Vec<_> = servers.map(|server| server.unwrap().path()).collect();
        for server in &servers {
            let wanted = server.join("runs").exists();
            let runs = self.members.contains_key(server);
            if wanted && !runs {
                self.members.insert(server.clone(), start_member(server));
            } else if runs && !wanted {
                let mut member = self.members.remove(server).unwrap();
                member.terminate();
                assert!(member.wait(DEADLINE).success(), "{}", member.log_tail());
            }
        }
        for (server, member) in &mut self.members {
            let admin = format!("http://{}:9400", server.file_name().unwrap().display());
            until(&format!("{admin} is ready"), DEADLINE, || {
                assert!(!member.has_ended(), "{}", member.log_tail());
                let reply = Client::new(&admin).get("/readyz").ok()?;
                (reply.head.status == 200).then_some(())
            });
        }
    }
}

/// Starts a server's member with the commands in the package's systemd unit.
fn start_member(server: &Path) -> Process {
    let file = server.join("etc/shoal/shoal.toml");
    let data = format!("\"{}/var/lib/shoal\"", server.display());
    let text = fs::read_to_string(&file).unwrap().replace("\"/var/lib/shoal\"", &data);
    fs::write(&file, text).unwrap();
    let service = fs::read_to_string(SERVICE).unwrap();
    let command = |key: &str| {
        let line = service.lines().find_map(|line| line.strip_prefix(key)).unwrap();
        let line = line.strip_prefix("/usr/bin/shoal ").unwrap();
        let line = line.replace("/etc/shoal/", &format!("{}/etc/shoal/", server.display()));
        shoal(&line.split_whitespace().collect::<Vec<_>>())
    };
    // With "-", a failed check does not prevent the start.
    let checked = run(&mut command("ExecStartPre=-"));
    assert_eq!(checked.code, Some(0), "{}", checked.errors);
    Process::start(&mut command("ExecStart="), &server.join("log"))
}

/// Starts a balancer with the page's configuration.
fn start_balancer(servers: &Servers, kind: &str, text: &str) -> Process {
    let (_, port) = BALANCERS.into_iter().find(|(name, _)| *name == kind).unwrap();
    let text = servers.adapt(&text.replace("10.0.0.10:80", &format!("10.0.0.10:{port}")));
    let folder = servers.folder.join(kind);
    fs::create_dir(&folder).unwrap();
    let file = folder.join("conf");
    let own = folder.display();
    let mut command = Command::new(find_program(kind));
    if kind == "nginx" {
        let files = temporary_files(&folder);
        let around = format!(
            "daemon off;\nmaster_process off;\npid {own}/pid;\nerror_log stderr warn;\n\
             events {{ }}\nhttp {{\naccess_log off;\n{files}{text}}}\n"
        );
        fs::write(&file, around).unwrap();
        command.args(["-e", "stderr", "-p"]).arg(&folder).arg("-c").arg(&file);
    } else {
        fs::write(&file, text).unwrap();
        command.arg("-db").arg("-f").arg(&file);
    }
    Process::start(&mut command, &folder.join("log"))
}

/// Stops the load when dropped, also after a failure.
struct StopLoadOnDrop<'a>(&'a AtomicBool);

impl Drop for StopLoadOnDrop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

/// Sends requests through a balancer until `done`, and at least [`REQUESTS_MIN`]. Returns their
/// number, and the failures.
fn load(url: &str, done: &AtomicBool) -> (usize, Vec<String>) {
    let mut count = 0;
    let mut faults = Vec::new();
    while !done.load(Ordering::Relaxed) || count < REQUESTS_MIN {
        let target = format!("/o/20000/{}", count % 20);
        match Client::for_host(url, "docs.example.com").get(&target) {
            Ok(reply) if reply.head.status == 200 && reply.body.len() == 20_000 => {}
            Ok(reply) => faults.push(format!("{target}: {}", reply.head.status)),
            Err(error) => faults.push(format!("{target}: {error}")),
        }
        count += 1;
        thread::sleep(PAUSE);
    }
    (count, faults)
}

#[test]
fn the_servers_guide_builds_six_members_and_no_request_fails() {
    let _turn = wide_turn();
    let folder = tempfile::tempdir().unwrap();
    let mut servers = Servers::new(folder.path());
    let mut balancers = Vec::new();
    let mut blocks = read_fenced_blocks(Path::new(PAGE)).into_iter();
    let checked = loop {
        let block = blocks.next().unwrap();
        match block.kind.as_str() {
            "text" => {
                servers.save("servers", &block.text);
                for line in servers.adapt(&block.text).lines() {
                    let address = line.split_whitespace().last().unwrap();
                    fs::create_dir_all(folder.path().join("servers").join(address).join("tmp"))
                        .unwrap();
                }
            }
            "toml" => servers.save("member.toml", &block.text),
            kind @ ("haproxy" | "nginx") => {
                balancers.push(start_balancer(&servers, kind, &block.text))
            }
            "sh machine" => {
                if block.text.contains("shoal members") {
                    servers.until_all_vote();
                }
                let done = servers.run(&block.text);
                servers.sync_services();
                if block.text.contains("shoal members") {
                    break done.output;
                }
            }
            other => panic!("{PAGE}: a block of the kind {other:?}"),
        }
    };
    assert_eq!((servers.members.len(), balancers.len()), (6, BALANCERS.len()));
    assert!(checked.contains("voters 3, learners 0, nodes 3"), "{checked}");
    assert!(checked.contains("uri-miss") && checked.contains("hit"), "{checked}");
    let founder = folder.path().join(format!("servers/{}11/etc/shoal/shoal.toml", servers.network));
    assert!(!fs::read_to_string(founder).unwrap().contains("bootstrap"));

    // One node is drained and stopped as the page describes. Another is only restarted.
    let done = AtomicBool::new(false);
    let urls = BALANCERS.map(|(_, port)| format!("http://{}10:{port}", servers.network));
    thread::scope(|scope| {
        let loads = urls.each_ref().map(|url| scope.spawn(|| load(url, &done)));
        let end = StopLoadOnDrop(&done);
        blocks.filter(|block| block.kind == "sh machine").for_each(|block| {
            servers.run(&block.text);
        });
        servers.sync_services();
        assert_eq!(servers.members.len(), 5);
        let service = folder.path().join(format!("servers/{}15/runs", servers.network));
        fs::remove_file(&service).unwrap();
        servers.sync_services();
        fs::write(&service, "").unwrap();
        servers.sync_services();
        thread::sleep(SETTLE_TIME);
        drop(end);
        for (url, load) in urls.iter().zip(loads) {
            let (count, faults) = load.join().unwrap();
            assert!(faults.is_empty(), "{url}: {count} requests, {faults:?}");
        }
    });
}
