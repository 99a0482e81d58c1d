//! Tests what new users run first: `make run`, and every `shoal up` in the manual, exactly as
//! written. The addresses that they print must work, and they must leave nothing behind when they
//! exit.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use crate::common::{
    Client, FinishedCommand, Origin, Process, binary, free_base_port, run, shoal, turn, until,
    wide_turn,
};
use crate::guide::read_fenced_blocks;

/// The deadline for a cluster to be ready. The script and `shoal up` themselves give up earlier.
const READY_DEADLINE: Duration = Duration::from_secs(100);
/// The deadline for an address to respond. The script does not wait for Prometheus.
const RESPONSE_DEADLINE: Duration = Duration::from_secs(30);
/// The deadline for all processes to shut down gracefully.
const STOP_DEADLINE: Duration = Duration::from_secs(60);

/// A running `deploy/demo/run.sh`. Dropping it sends SIGTERM, because its cluster would survive a
/// SIGKILL.
struct Demo(Process);

impl Drop for Demo {
    fn drop(&mut self) {
        self.0.terminate();
        for _ in 0..STOP_DEADLINE.as_secs() * 10 {
            if self.0.has_ended() {
                break;
            }
            std::thread::sleep(Duration::from_millis(100));
        }
    }
}

/// The command lines of all processes whose `TMPDIR` is `folder`.
fn processes_in(folder: &Path) -> Vec<String> {
    let mark = format!("TMPDIR={}", folder.display());
    let ours = fs::read_dir("/proc").unwrap().flatten().filter(|process| {
        // The environment of other users' processes is unreadable, and that of exited processes is
        // empty.
        let variables = fs::read(process.path().join("environ")).unwrap_or_default();
        variables.split(|byte| *byte == 0).any(|variable| variable == mark.as_bytes())
    });
    let line = |words: Vec<u8>| String::from_utf8_lossy(&words).replace('\0', " ");
    ours.map(|process| line(fs::read(process.path().join("cmdline")).unwrap_or_default())).collect()
}

/// Waits until the URL responds. A URL with a path must not return an error status.
fn await_response(url: &str) {
    let address = url.strip_prefix("http://").unwrap();
    let path = address.find('/').map_or("", |at| &address[at..]);
    until(&format!("{url} answers"), RESPONSE_DEADLINE, || {
        let mut client = Client::new(url.strip_suffix(path).unwrap());
        let status = client.get(if path.is_empty() { "/" } else { path }).ok()?.head.status;
        (status < if path.is_empty() { 500 } else { 400 }).then_some(())
    });
}

/// Runs the commands that the output suggests, as a user would. Non-printable characters are
/// removed from their output.
fn run_suggested_commands(script: &str) -> FinishedCommand {
    let script = &format!("{{\n{script}\n}} | LC_ALL=C tr -cd '[:print:]\\n'");
    let path = binary("shoal").parent().unwrap().display().to_string();
    let path = format!("{path}:{}", std::env::var("PATH").unwrap());
    // A disk that other programs stall can cost the tier its leader. A user would follow the error's advice.
    let done = until("the tier has a leader", RESPONSE_DEADLINE, || {
        let done =
            run(Command::new("bash").args(["-euo", "pipefail", "-c", script]).env("PATH", &path));
        (!done.errors.contains("try again once `shoal status` shows that the tier has a leader"))
            .then_some(done)
    });
    assert_eq!(done.code, Some(0), "{}{}{script}", done.errors, done.output);
    done
}

#[test]
fn make_run_prints_working_addresses_and_cleans_up() {
    let _turn = wide_turn();
    let folder = tempfile::tempdir().unwrap();
    let scratch = folder.path().join("scratch");
    fs::create_dir(&scratch).unwrap();
    let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("../deploy/demo/run.sh");
    let built = binary("shoal-loadtest").parent().unwrap().parent().unwrap().to_owned();
    let mut command = Command::new(script);
    command.env("CARGO_TARGET_DIR", built).env("PROFILE", "debug");
    command.env("TMPDIR", &scratch).env("RATE", "20");
    command.env("BASE_PORT", free_base_port().to_string());
    let mut demo = Demo(Process::start(&mut command, &folder.path().join("run.log")));
    let printed = demo.0.lines_until(READY_DEADLINE, |line| line.starts_with("Load runs at "));

    let suggestions_at = printed.iter().position(|line| line == "Try:").unwrap();
    let places = printed[..suggestions_at].iter().flat_map(|line| line.split_whitespace());
    let places: Vec<_> = places.filter(|word| word.starts_with("http://")).collect();
    assert!(places.len() >= 11, "edges, metrics of six, the origin, the page: {printed:?}");
    places.into_iter().for_each(await_response);
    let answers =
        run_suggested_commands(&printed[suggestions_at + 1..printed.len() - 1].join("\n")).output;
    assert!(answers.contains(" 200 OK") && answers.contains("super-0"), "{answers}");

    let running = processes_in(&scratch);
    assert!(running.len() >= 9, "the script, shoal up, six members, the origin: {running:?}");
    demo.0.terminate();
    assert_eq!(demo.0.wait(STOP_DEADLINE).code(), Some(143), "{}", demo.0.log_tail());
    assert_eq!(processes_in(&scratch), Vec::<String>::new());
    assert_eq!(fs::read_dir(&scratch).unwrap().count(), 0, "its files are gone");
}

#[test]
fn shoal_up_runs_as_documented() {
    let _turn = turn();
    let origin = Origin::start(&[]);
    let mut lines = BTreeSet::new();
    for page in ["../README.md", "../docs/install.md", "../docs/upstreams.md"] {
        let blocks =
            read_fenced_blocks(Path::new(page)).into_iter().filter(|it| it.kind.starts_with("sh"));
        for block in blocks {
            let commands = block.text.lines().map(|line| line.trim_start_matches("target/quick/"));
            let ups = commands.filter_map(|line| line.strip_prefix("shoal up "));
            lines.extend(ups.map(str::to_owned));
        }
    }
    assert!(lines.len() > 1, "{lines:?}");
    for line in lines {
        let folder = tempfile::tempdir().unwrap();
        let data = folder.path().join("shoal").display().to_string();
        let line = line.replace("/tmp/shoal", &data);
        let line = line.replace("http://127.0.0.1:8000", origin.url());
        let mut command = shoal(&["up", "--base-port", &free_base_port().to_string()]);
        // If a page gives no `--data-dir`, the default must not be the user's real directory.
        command.args(line.split_whitespace()).env("XDG_DATA_HOME", folder.path());
        let mut up = Process::start(&mut command, &folder.path().join("up.log"));
        let printed = up.lines_until(READY_DEADLINE, |line| line.starts_with("stop "));
        let shown = |what: &str| {
            let found = printed.iter().find_map(|line| line.strip_prefix(what));
            found.unwrap_or_else(|| panic!("no {what} in {printed:?}")).trim_start()
        };
        await_response(shown("page "));
        run_suggested_commands(&format!("{}\n{}", shown("fetch "), shown("purge ")));
        up.terminate();
        assert!(up.wait(STOP_DEADLINE).success(), "{}", up.log_tail());
    }
}
