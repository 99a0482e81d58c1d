//! Tests the command line of the real binary: the precedence of settings, error messages and exit
//! codes. No test here starts a member.

#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

mod certificates;
mod pages;
#[path = "../../../ci/skip.rs"]
mod skip;

use std::fs;
use std::path::PathBuf;
use std::process::Command;

use pages::{CommandOutput, program, run_to_completion};

/// The command line or the configuration is wrong.
const EX_USAGE: i32 = 64;

const FILE: &str = r#"
[node]
name = "from-file"
data_dir = "data"

[cluster]
id = "test"
listen = "127.0.0.1:7400"
super_nodes = ["127.0.0.1:7500"]
secret_file = "secret"
insecure = true

[[site]]
name = "docs"
hosts = ["docs.example.com"]
origin = "http://127.0.0.1:8000"
"#;

struct ConfigFolder(tempfile::TempDir);

impl ConfigFolder {
    fn new() -> Self {
        let folder = tempfile::tempdir().unwrap();
        fs::write(folder.path().join("shoal.toml"), FILE).unwrap();
        fs::write(folder.path().join("secret"), "0f".repeat(32)).unwrap();
        Self(folder)
    }

    fn file(&self) -> PathBuf {
        self.0.path().join("shoal.toml")
    }

    /// `shoal node --check` with these flags and variables.
    fn check(&self, flags: &[&str], variables: &[(&str, &str)]) -> CommandOutput {
        let mut command = shoal(&["node", "--check"]);
        command.env("SHOAL_CONFIG", self.file()).args(flags).envs(variables.iter().copied());
        run_to_completion(&mut command)
    }
}

const SHOAL: &str = env!("CARGO_BIN_EXE_shoal");

fn shoal(args: &[&str]) -> Command {
    program(SHOAL, args)
}

#[test]
fn the_flags_of_node_are_grouped() {
    let help = run_to_completion(&mut shoal(&["node", "--help"])).output;
    for (heading, flag) in
        [("Options:", "--check"), ("Clients:", "--edge-listen"), ("Store:", "--store-budget")]
    {
        let group = help.split("\n\n").find(|group| group.starts_with(heading));
        assert!(group.is_some_and(|group| group.contains(flag)), "{heading} {flag}: {help}");
    }
}

#[test]
fn check_prints_a_valid_configuration_and_creates_no_files() {
    let folder = ConfigFolder::new();
    let CommandOutput { code, output, errors } = folder.check(&[], &[]);
    assert_eq!((code, errors.as_str()), (Some(0), ""));
    for fact in
        ["from-file", "plain text", "127.0.0.1:7500", "docs", "derived from the free disk space"]
    {
        assert!(output.contains(fact), "{fact} is not in:\n{output}");
    }
    assert_eq!(fs::read_dir(folder.0.path()).unwrap().count(), 2);
}

#[test]
fn flags_override_variables_and_variables_override_the_file() {
    let folder = ConfigFolder::new();
    let variables = [("SHOAL_NAME", "from-variable"), ("SHOAL_ZONE", "")];
    let output = folder.check(&[], &variables).output;
    assert!(output.contains("from-variable") && !output.contains("from-file"), "{output}");
    let with_flag = folder.check(&["--name", "from-flag"], &variables).output;
    assert!(with_flag.contains("from-flag") && !with_flag.contains("from-variable"), "{with_flag}");
    let empty = folder.check(&[], &[("SHOAL_NAME", "")]).output;
    assert!(empty.contains("from-file"), "{empty}");
}

#[test]
fn check_reports_all_errors_with_their_locations() {
    let folder = ConfigFolder::new();
    fs::write(folder.file(), FILE.replace("data_dir", "datadir")).unwrap();
    let refused = folder.check(&["--edge-listen", "here"], &[("SHOAL_COPIES", "9")]);
    assert_eq!(refused.code, Some(EX_USAGE));
    let expected = [
        "shoal.toml:4: node.datadir is an unknown key; did you mean node.data_dir?",
        "node.data_dir is missing",
        "--edge-listen is \"here\"; expected an address and a port",
        "SHOAL_COPIES is \"9\"; expected 1 to 8",
    ];
    for fault in expected {
        assert!(refused.errors.contains(fault), "{fault} is not in:\n{}", refused.errors);
    }
    assert_eq!(refused.output, "");
}

#[test]
fn version_prints_commit_and_build() {
    let output = run_to_completion(&mut shoal(&["version"])).output;
    let (version, build) = output.split_once(" (").unwrap();
    assert!(version.starts_with("shoal ") && version.split(' ').count() == 2, "{output}");
    assert!(build.contains("commit ") && build.contains(" build for "), "{output}");
}

#[test]
fn boolean_flag_works_with_or_without_a_value() {
    let folder = ConfigFolder::new();
    fs::write(folder.file(), FILE.replace("insecure = true", "")).unwrap();
    for flag in ["--insecure", "--insecure=true"] {
        assert_eq!(folder.check(&[flag], &[]).code, Some(0), "{flag}");
    }
    assert_eq!(folder.check(&[], &[("SHOAL_INSECURE", "1")]).code, Some(0));
    let open = folder.check(&["--insecure=false"], &[]);
    assert_eq!(open.code, Some(EX_USAGE));
    assert!(open.errors.contains("cluster.tls is missing"), "{}", open.errors);
}

#[test]
fn a_misspelt_variable_is_a_warning() {
    let folder = ConfigFolder::new();
    let result = folder.check(&[], &[("SHOAL_EGDE_LISTEN", "a"), ("SHOAL_PORT", "tcp://a:1")]);
    assert_eq!(result.code, Some(0));
    assert!(result.output.contains("did you mean SHOAL_EDGE_LISTEN?"), "{}", result.output);
    assert!(!result.output.contains("SHOAL_PORT"), "{}", result.output);
}

#[test]
fn exit_codes_distinguish_usage_errors_from_failures() {
    let usage: [&[&str]; 6] = [
        &[],
        &["nonsense"],
        &["node", "--no-such-flag"],
        &["up", "--nodes", "51"],
        &["up", "--origin", "http://a", "--demo-origin"],
        &["status", "--admin", "nowhere"],
    ];
    for args in usage {
        let result = run_to_completion(&mut shoal(args));
        assert_eq!((result.code, result.output.as_str()), (Some(EX_USAGE), ""), "{args:?}");
        assert!(!result.errors.is_empty(), "{args:?}");
    }
    let unreachable = run_to_completion(&mut shoal(&["status", "--admin", "127.0.0.1:1"]));
    assert_eq!(unreachable.code, Some(1));
    assert!(unreachable.errors.contains("--admin"), "{}", unreachable.errors);
    for valid in [&["version"][..], &["--version"], &["node", "--help"], &["help"]] {
        assert_eq!(run_to_completion(&mut shoal(valid)).code, Some(0), "{valid:?}");
    }
}

#[test]
fn bash_completes_commands_flags_and_values() {
    let offered = |line: &[&str]| pages::bash_completions(SHOAL, line);
    assert_eq!(offered(&["shoal", "pre"]), ["prefetch"]);
    assert_eq!(offered(&["shoal", "site", "se"]), ["set"]);
    let flags = offered(&["shoal", "purge", "--so"]);
    assert_eq!(flags, ["--soft"]);
    let flags = offered(&["shoal", "node", "--otlp"]);
    assert_eq!(flags, ["--otlp-endpoint", "--otlp-ratio"]);
    assert_eq!(offered(&["shoal", "completion", "fi"]), ["fish"]);
    for shell in ["zsh", "fish", "elvish", "powershell"] {
        let script = run_to_completion(&mut shoal(&["completion", shell]));
        assert!(script.code == Some(0) && script.output.contains("prefetch"), "{shell}");
    }
    assert_eq!(run_to_completion(&mut shoal(&["completion", "tcsh"])).code, Some(EX_USAGE));
}

#[test]
fn every_command_has_a_man_page_with_examples() {
    let pages = pages::check_man_pages(SHOAL);
    for page in ["shoal", "shoal-site-set", "shoal-members-replace", "shoal-up", "shoal-purge"] {
        assert!(pages.contains(page), "{page} is not among {pages:?}");
    }
}
