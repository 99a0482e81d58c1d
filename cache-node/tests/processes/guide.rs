//! Runs the manual's commands as written against a real cluster, and checks that every documented
//! flag exists. `demo` covers the commands that start a cluster.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::common::{Cluster, ClusterSetup, Origin, binary, run, wide_turn};

/// The pages whose `sh` blocks are run. Blocks that install something or start a long-running
/// process have another language tag.
const RUN: [&str; 2] = ["../README.md", "../docs"];
/// Folders and files with commands in them.
const PAGES: [&str; 4] = ["../README.md", "../CONTRIBUTING.md", "../docs", "../deploy/helm/shoal"];

/// A fenced code block: its language tag and its text.
pub(crate) struct FencedBlock {
    pub(crate) kind: String,
    pub(crate) text: String,
}

pub(crate) fn read_fenced_blocks(page: &Path) -> Vec<FencedBlock> {
    let text = fs::read_to_string(page).unwrap();
    let mut blocks = Vec::new();
    let mut open: Option<FencedBlock> = None;
    for line in text.lines() {
        match (line.trim_start().strip_prefix("```"), open.as_mut()) {
            (Some(kind), None) => {
                open = Some(FencedBlock { kind: kind.into(), text: String::new() })
            }
            (Some(_), Some(_)) => blocks.extend(open.take()),
            (None, Some(block)) => block.text.push_str(&format!("{line}\n")),
            (None, None) => {}
        }
    }
    assert!(open.is_none(), "{}: a fence is not closed", page.display());
    blocks
}

fn pages(path_or_folder: &str) -> Vec<PathBuf> {
    if path_or_folder.ends_with(".md") {
        return vec![path_or_folder.into()];
    }
    let all = fs::read_dir(path_or_folder).unwrap().map(|entry| entry.unwrap().path());
    let mut pages: Vec<_> =
        all.filter(|path| path.extension().is_some_and(|e| e == "md")).collect();
    pages.sort();
    pages
}

/// Rewrites a page's commands to use the ports and files of this cluster.
fn adapt_commands(text: &str, cluster: &Cluster, origin: &Origin) -> String {
    let mut text = text.to_owned();
    for i in 0..3 {
        text = text.replace(&format!("http://127.0.0.1:{}", 18_080 + i), cluster.edge_url(i));
        let node = cluster.admin_url(&format!("node-{i}"));
        text = text.replace(&format!("http://127.0.0.1:{}", 18_180 + i), node);
        let tier = cluster.admin_url(&format!("super-{i}"));
        text = text.replace(&format!("http://127.0.0.1:{}", 18_280 + i), tier);
    }
    let token = cluster.data_dir().join("admin-token");
    // Replace the examples' object names, and their addresses of members and origins, with real
    // ones.
    for (theirs, ours) in [
        ("example.com/a.html", "example.com/o/1000/a"),
        ("example.com/b.html", "example.com/o/1000/b"),
        ("http://node-0:9400", cluster.admin_url("node-0")),
        ("http://10.0.0.9", origin.url()),
    ] {
        text = text.replace(theirs, ours);
    }
    text.replace("http://127.0.0.1:18580", origin.url())
        .replace("/tmp/shoal/admin-token", token.to_str().unwrap())
}

#[test]
fn commands_in_the_manual_work_as_documented() {
    let _turn = wide_turn();
    let folder = tempfile::tempdir().unwrap();
    let origin = Origin::start(&[]);
    let cluster = ClusterSetup::new(folder.path(), origin.url()).members(3, 3).start();
    let binaries = binary("shoal").parent().unwrap().to_owned();
    let path = format!("{}:{}", binaries.display(), std::env::var("PATH").unwrap());
    // The manual sets the admin address and the token once, for all pages.
    let install = fs::read_to_string("../docs/install.md").unwrap();
    let exports = install.lines().find(|line| line.starts_with("export SHOAL_ADMIN=")).unwrap();
    let mut outputs = BTreeMap::new();
    for page in RUN.into_iter().flat_map(pages) {
        let name = page.file_stem().unwrap().to_str().unwrap().to_owned();
        let blocks = read_fenced_blocks(&page).into_iter().filter(|block| block.kind == "sh");
        let mut script: String = blocks.map(|block| block.text).collect();
        // Only the README has the reader's own origin. Other pages must name what the demo origin has.
        if name == "README" {
            script = script.replace("/some/", "/o/1000/");
        }
        let script = adapt_commands(&format!("{exports}\n{script}"), &cluster, &origin);
        // The examples' ports are below 18800, where those of the process tests begin.
        assert!(
            !(180..188).any(|hundreds| script.contains(&format!("127.0.0.1:{hundreds}"))),
            "{}: an example port was not replaced: {script}",
            page.display()
        );
        let mut bash = Command::new("bash");
        bash.args(["-euo", "pipefail", "-c", &script]).env("PATH", &path);
        // The examples name origins that a test must not contact.
        bash.env("SHOAL_NO_ORIGIN_CHECK", "1");
        let finished = run(bash.current_dir(folder.path()));
        let transcript = format!("{}\n{}", finished.output, finished.errors);
        assert_eq!(finished.code, Some(0), "{}:\n{script}\n{transcript}", page.display());
        outputs.insert(name, finished.output);
    }
    // Check the output that the pages promise.
    let first = &outputs["install"];
    assert!(first.contains("fwd=uri-miss") && first.contains("\"offload_percent\""), "{first}");
    assert!(outputs["caching"].contains("; hit"), "{}", outputs["caching"]);
    assert!(outputs["load-testing"].contains("\"failed\": 0"), "{}", outputs["load-testing"]);
    assert!(outputs["operations"].contains("super-0"), "{}", outputs["operations"]);
    let denied = &outputs["deny-rules"];
    assert!(denied.contains(r#"{"error":"1.0.1 is malware, use 1.0.2"}"#), "{denied}");
    let purged = &outputs["api"];
    assert!(purged.contains("\"purges\":[{") && purged.contains("\"failed\":0"), "{purged}");
}

#[test]
fn documented_flags_exist() {
    let mut checked = 0;
    let mut helps = BTreeMap::new();
    for page in PAGES.into_iter().flat_map(pages) {
        for block in read_fenced_blocks(&page).iter().filter(|block| block.kind.starts_with("sh")) {
            let joined = block.text.replace("\\\n", " ").replace("target/debug/", "");
            for line in joined.lines() {
                let line = line.split(" #").next().unwrap_or_default();
                let words: Vec<_> = line.split_whitespace().collect();
                let Some(at) = words.iter().position(|word| word.starts_with("shoal")) else {
                    continue;
                };
                // Skip words that are not the command itself, such as a Helm release of that name.
                let plain = words[..at].iter().all(|word| word.contains('='));
                let names = ["shoal", "shoal-loadtest", "shoal-operator"];
                if !plain || !names.contains(&words[at]) {
                    continue;
                }
                checked += 1;
                check_flags(&page, &words[at..], &mut helps);
            }
        }
    }
    assert!(checked > 40, "only {checked} commands found");
}

#[test]
fn documented_make_targets_exist() {
    let recipes = fs::read_to_string("../Makefile").unwrap();
    let mut checked = 0;
    for page in PAGES.into_iter().flat_map(pages) {
        for block in read_fenced_blocks(&page).iter().filter(|block| block.kind.starts_with("sh")) {
            for target in block.text.lines().filter_map(|line| line.strip_prefix("make ")) {
                let target = target.split_whitespace().next().unwrap_or_default();
                let exists = recipes.lines().any(|line| line.starts_with(&format!("{target}:")));
                assert!(exists, "{}: there is no `make {target}`", page.display());
                checked += 1;
            }
        }
    }
    assert!(checked > 5, "only {checked} found");
}

fn check_flags(page: &Path, words: &[&str], helps: &mut BTreeMap<Vec<String>, String>) {
    let called = words[1..]
        .iter()
        .take_while(|word| !word.starts_with('-') && word.chars().all(|c| c.is_ascii_lowercase()));
    let mut command: Vec<String> =
        [words[0]].iter().chain(called.take(2)).map(|w| (*w).to_owned()).collect();
    // The second word may be an argument rather than a subcommand.
    let help = loop {
        if let Some(help) = helps.get(&command) {
            break help.clone();
        }
        let mut help_command = Command::new(binary(&command[0]));
        let finished = run(help_command.args(&command[1..]).arg("--help"));
        if finished.code == Some(0) || command.len() <= 2 {
            let context = format!("{}: {command:?}: {}", page.display(), finished.errors);
            assert_eq!(finished.code, Some(0), "{context}");
            helps.insert(command.clone(), finished.output.clone());
            break finished.output;
        }
        command.pop();
    };
    for flag in words.iter().filter(|word| word.starts_with("--") && word.len() > 2) {
        let flag = flag.split('=').next().unwrap();
        let named =
            help.split(|c: char| c.is_whitespace() || c == ',' || c == '=').any(|w| w == flag);
        assert!(named, "{}: {} has no {flag}", page.display(), command.join(" "));
    }
}
