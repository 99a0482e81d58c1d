//! Runs the examples in the commands' `--help`, as written, against a real cluster.

use std::fs;
use std::process::Command;

use serde_json::json;

use crate::common::{Cluster, ClusterSetup, Origin, binary, run, shoal, turn};
use crate::names::start_upstreams;

/// Commands whose examples run.
const RUN: [&str; 21] = [
    "status",
    "get",
    "ls",
    "purge",
    "prefetch",
    "pin",
    "unpin",
    "pins",
    "site",
    "site set",
    "site get",
    "site list",
    "site delete",
    "sign",
    "members",
    "members list",
    "history",
    "verify",
    "certs",
    "completion",
    "man",
];
/// These commands start servers, need a terminal or a lost cluster, or change the membership. Other
/// tests cover them.
const NOT_RUN: [&str; 6] = ["node", "up", "top", "drain", "recover", "version"];

const SITE: &str = "name = \"docs\"\nhosts = [\"docs.example.com\"]\n";

fn help(words: &str) -> String {
    let words: Vec<&str> = words.split_whitespace().chain(["--help"]).collect();
    run(&mut shoal(&words)).output
}

/// Rewrites an example to use this cluster's addresses, and objects that the origin has.
fn adapt_example(line: &str, cluster: &Cluster) -> String {
    let edge = cluster.edge_url(0);
    let revision =
        "$(shoal site get docs -o json | grep -o '\"revision\":\"[0-9]*' | grep -o '[0-9]*$')";
    let mut line = line.to_owned();
    for (theirs, ours) in [
        ("http://127.0.0.1:18080", edge),
        ("127.0.0.1:8080", edge.trim_start_matches("http://")),
        ("127.0.0.1:18180", cluster.admin_url("node-0")),
        ("node-0:9400", cluster.admin_url("node-0")),
        ("super-0:9400", cluster.admin_url("super-0")),
        ("example.com/a.html", "example.com/o/1000/a"),
        ("example.com/big.iso", "example.com/o/1000/big"),
        ("secrets/key-1", "key-1"),
        ("zone=a", "node-0"),
        ("pool=gpu", "pool=node"),
        ("count=3", "count=2"),
        ("team/app:1.4", "app:1"),
        ("Qwen/Qwen3-0.6B", "o/m@v1"),
        ("s3://models/llama/", "s3://b/small/"),
        (
            "5f0c2a9be1d47c38",
            "$(shoal prefetch --list --json | grep -om1 '[0-9a-f]\\{16\\}' | sed -n 1p)",
        ),
        ("--expect 7", &format!("--expect {revision}")),
    ] {
        line = line.replace(theirs, ours);
    }
    line
}

/// Adds the sites of the examples' images, models and buckets, with local upstreams.
fn add_upstream_sites(cluster: &Cluster) {
    let [registry, hub, bucket] = start_upstreams().map(|upstream| upstream.url().to_owned());
    let registries = [format!("ghcr.io={registry}")];
    for (name, origin, mut keys) in [
        ("images", registry, json!({ "preset": "registry", "registries": registries })),
        ("models", hub, json!({ "preset": "huggingface" })),
        ("bucket", bucket, json!({ "preset": "s3" })),
    ] {
        (keys["name"], keys["hosts"], keys["origin"]) = (json!(name), json!([name]), json!(origin));
        keys["follow"] = json!(["cdn.test"]);
        cluster.call("node-0", "PUT", &format!("/v1/sites/{name}"), &keys);
    }
}

#[test]
fn examples_in_help_texts_succeed() {
    let _turn = turn();
    let folder = tempfile::tempdir().unwrap();
    let origin = Origin::start(&[]);
    let cluster = ClusterSetup::new(folder.path(), origin.url()).members(1, 2).start();
    add_upstream_sites(&cluster);
    let token = fs::read_to_string(cluster.data_dir().join("admin-token")).unwrap();
    let urls = "http://docs.example.com/o/1000/a\nhttp://docs.example.com/o/1000/b\n";
    for (name, text) in [
        ("token", token.as_str()),
        ("docs.toml", &format!("{SITE}origin = \"{}\"\n", origin.url())),
        ("key-1", "AAECAwQFBgcICQoLDA0ODw==\n"),
        ("key", "ann:key\n"),
        ("urls.txt", urls),
        ("changed-urls.txt", urls),
    ] {
        fs::write(folder.path().join(name), text).unwrap();
    }
    for below in [".zfunc", ".config/fish/completions"] {
        fs::create_dir_all(folder.path().join(below)).unwrap();
    }
    let path = binary("shoal").parent().unwrap().display().to_string();
    let path = format!("{path}:{}", std::env::var("PATH").unwrap());
    let bash = |line: &str| {
        let mut bash = Command::new("bash");
        bash.args(["-euo", "pipefail", "-c", line]).current_dir(folder.path());
        bash.env("PATH", &path).env("HOME", folder.path());
        // The examples name origins that a test must not contact.
        bash.env("SHOAL_NO_ORIGIN_CHECK", "1");
        bash.env("SHOAL_ADMIN", cluster.admin_url("node-0")).env("SHOAL_TOKEN", token.trim());
        run(&mut bash)
    };
    let mut count = 0;
    for words in RUN {
        let help = help(words);
        let (_, examples) = help.split_once("Examples:\n").unwrap();
        // An example with `--watch` would never exit.
        for line in examples.lines().map(str::trim).filter(|line| !line.contains("--watch")) {
            let made = bash("shoal site set docs.toml");
            assert_eq!(made.code, Some(0), "{}", made.errors);
            let done = bash(&adapt_example(line, &cluster));
            assert_eq!(done.code, Some(0), "{line}\n{}{}", done.output, done.errors);
            count += 1;
        }
    }
    assert!(count > 20, "{count}");
    let all = help("");
    let (_, commands) = all.split_once("Commands:\n").unwrap();
    for line in commands.lines().take_while(|line| !line.trim().is_empty()) {
        let name = line.split_whitespace().next().unwrap();
        assert!(RUN.contains(&name) || NOT_RUN.contains(&name) || name == "help", "{name}");
    }
    assert!(cluster.stop().success());
}
