//! Real package managers before a cluster. Their indexes name files on another host by absolute links;
//! the files come from the cache all the same, for a second node's clients too.

use std::collections::BTreeMap;
use std::fs;
use std::io::Write;
use std::path::Path;
use std::process::Command;

use crate::common::{Cluster, Scripted, Setup, Then, run, turn};

/// Documents and files by path, each with its type.
type Pages = BTreeMap<String, (&'static str, Vec<u8>)>;

/// A server of pages that says nothing about their lifetime, and knows ranges.
fn serve(pages: Pages) -> Scripted {
    Scripted::start(move |asked, out| {
        let (mut status, (kind, mut body)) = match pages.get(&asked.target) {
            Some(page) => ("200 OK".to_owned(), page.clone()),
            None => ("404 Not Found".to_owned(), ("text/plain", Vec::new())),
        };
        let whole = body.len();
        if let Some((first, last)) = asked.range.filter(|(first, _)| *first < whole) {
            let end = last.saturating_add(1).min(whole);
            body = body[first..end].to_vec();
            status =
                format!("206 Partial Content\r\nContent-Range: bytes {first}-{}/{whole}", end - 1);
        }
        let length = body.len();
        let head = format!(
            "HTTP/1.1 {status}\r\nContent-Type: {kind}\r\nETag: \"{whole}\"\r\n\
             Content-Length: {length}\r\n\r\n"
        );
        out.write_all(head.as_bytes())?;
        if !asked.head.starts_with("head ") {
            out.write_all(&body)?;
        }
        Ok(Then::Keep)
    })
}

/// Runs a script with a shell in `folder`; what it printed.
fn shell(folder: &Path, script: &str) -> String {
    let script = format!("set -eu\n{script}");
    let mut command = Command::new("sh");
    command.args(["-c", &script]).current_dir(folder);
    // A developer's own indexes and proxies are not those of this test.
    let own = |name: &str| {
        let name = name.to_ascii_lowercase();
        ["pip_", "npm_", "cargo"].iter().any(|start| name.starts_with(start))
            || name.ends_with("_proxy")
    };
    for (name, _) in std::env::vars().filter(|(name, _)| own(name)) {
        command.env_remove(name);
    }
    let done = run(&mut command);
    assert_eq!(done.code, Some(0), "{script}\n{}{}", done.output, done.errors);
    done.output
}

fn is_here(program: &str) -> bool {
    let found = Command::new(program).arg("--version").output().is_ok();
    if !found {
        crate::skip::skip(&format!("{program} is missing, so its index is not read"));
    }
    found
}

/// Gives the cluster's site this preset, for the index and the files that it names.
fn set(cluster: &Cluster, preset: &str, index: &Scripted, files: &Scripted) {
    let origin = format!("origin={}", index.url());
    let links = format!("links=[{:?}]", files.url().replace("http://", ""));
    let preset = format!("preset={preset}");
    let done = cluster.control("node-0", &["site", "set", "default", &preset, &origin, &links]);
    assert_eq!(done.code, Some(0), "{}{}", done.output, done.errors);
}

/// Runs `client` before each node, in a folder of its own; the file host is asked for `file` once.
fn check(cluster: &Cluster, files: &Scripted, file: &str, client: impl Fn(&Path, &str)) {
    for node in 0..2 {
        let folder = tempfile::tempdir().unwrap();
        client(folder.path(), cluster.edge_url(node));
        assert_eq!(files.asked_for(file).len(), 1, "{file} by node {node}");
    }
}

#[test]
fn package_managers_get_files_of_other_hosts_from_the_cache() {
    let _turn = turn();
    let folder = tempfile::tempdir().unwrap();
    let empty = serve(Pages::new());
    let setup = Setup::new(folder.path(), empty.url()).members(1, 2);
    let cluster = setup.start();
    if is_here("python3") {
        python(&cluster);
    }
    if is_here("npm") {
        npm(&cluster);
    }
    cargo(&cluster);
    assert!(cluster.stop().success());
}

fn python(cluster: &Cluster) {
    let folder = tempfile::tempdir().unwrap();
    let sum = shell(
        folder.path(),
        "mkdir tiny-1.0.dist-info && echo 'x = 1' >tiny.py && cd tiny-1.0.dist-info
         printf 'Metadata-Version: 2.1\\nName: tiny\\nVersion: 1.0\\n' >METADATA
         printf 'Wheel-Version: 1.0\\nRoot-Is-Purelib: true\\nTag: py3-none-any\\n' >WHEEL
         printf 'tiny.py,,\\ntiny-1.0.dist-info/METADATA,,\\n' >RECORD && cd ..
         python3 -m zipfile -c tiny.whl tiny.py tiny-1.0.dist-info
         sha256sum <tiny.whl | cut -c1-64",
    );
    let file = "/packages/tiny-1.0-py3-none-any.whl";
    let wheel = fs::read(folder.path().join("tiny.whl")).unwrap();
    let files = serve([(file.to_owned(), ("application/zip", wheel))].into());
    let link = format!("{}{file}#sha256={}", files.url(), sum.trim());
    let html = format!("<html><a href=\"{link}\">tiny-1.0-py3-none-any.whl</a></html>");
    let index = serve([("/simple/tiny/".to_owned(), ("text/html", html.into()))].into());
    set(cluster, "pypi", &index, &files);
    // A part of a document that nobody has yet would have other links than the whole.
    let range = [("range", "bytes=20-60")];
    let reply = cluster.edge(0).request("GET", "/simple/tiny/", &range).unwrap();
    let text = String::from_utf8(reply.body).unwrap();
    assert_eq!(reply.head.status, 200, "{text}");
    assert!(text.starts_with("<html>") && text.contains("/.shoal/http/127.0.0.1~"), "{text}");
    check(cluster, &files, file, |folder, edge| {
        let pip = "python3 -m pip --isolated --no-cache-dir --disable-pip-version-check";
        shell(folder, &format!("{pip} download --index-url {edge}/simple/ tiny"));
        assert!(folder.join("tiny-1.0-py3-none-any.whl").exists());
    });
}

fn npm(cluster: &Cluster) {
    let folder = tempfile::tempdir().unwrap();
    let script =
        "mkdir package && echo '{\"name\":\"tiny\",\"version\":\"1.0.0\"}' >package/package.json
                  tar czf tiny.tgz package";
    shell(folder.path(), script);
    let file = "/tiny/-/tiny-1.0.0.tgz";
    let packed = fs::read(folder.path().join("tiny.tgz")).unwrap();
    let files = serve([(file.to_owned(), ("application/octet-stream", packed))].into());
    let version = serde_json::json!({
        "name": "tiny", "version": "1.0.0", "dist": { "tarball": format!("{}{file}", files.url()) },
    });
    let document = serde_json::json!({
        "name": "tiny", "dist-tags": { "latest": "1.0.0" }, "versions": { "1.0.0": version },
    });
    let document = ("application/vnd.npm.install-v1+json", document.to_string().into());
    let index = serve([("/tiny".to_owned(), document)].into());
    set(cluster, "npm", &index, &files);
    check(cluster, &files, file, |folder, edge| {
        let quiet =
            "--no-audit --no-fund --no-update-notifier --userconfig ./npmrc --cache ./cache";
        shell(folder, &format!("npm install --prefix . --registry {edge}/ {quiet} tiny"));
        assert!(folder.join("node_modules/tiny/package.json").exists());
    });
}

fn cargo(cluster: &Cluster) {
    let folder = tempfile::tempdir().unwrap();
    let sum = shell(
        folder.path(),
        "mkdir -p tiny-1.0.0/src && touch tiny-1.0.0/src/lib.rs
         printf '[package]\\nname = \"tiny\"\\nversion = \"1.0.0\"\\n' >tiny-1.0.0/Cargo.toml
         tar czf tiny.crate tiny-1.0.0 && sha256sum <tiny.crate | cut -c1-64",
    );
    let file = "/crates/tiny/1.0.0/download";
    let packed = fs::read(folder.path().join("tiny.crate")).unwrap();
    let files = serve([(file.to_owned(), ("application/gzip", packed))].into());
    let config = serde_json::json!({ "dl": format!("{}/crates", files.url()) });
    let line = serde_json::json!({
        "name": "tiny", "vers": "1.0.0", "deps": [], "cksum": sum.trim(), "features": {},
        "yanked": false,
    });
    let pages = [
        ("/config.json".to_owned(), ("application/json", config.to_string().into())),
        ("/ti/ny/tiny".to_owned(), ("text/plain", format!("{line}\n").into())),
    ];
    let index = serve(pages.into());
    set(cluster, "cargo", &index, &files);
    check(cluster, &files, file, |folder, edge| {
        let manifest =
            "[package]\nname = \"user\"\nversion = \"1.0.0\"\n[dependencies]\ntiny = \"1\"\n";
        fs::write(folder.join("Cargo.toml"), manifest).unwrap();
        let source = format!(
            "[source.crates-io]\nreplace-with = \"shoal\"\n\
             [source.shoal]\nregistry = \"sparse+{edge}/\"\n"
        );
        fs::create_dir_all(folder.join("home")).unwrap();
        fs::write(folder.join("home/config.toml"), source).unwrap();
        let cargo = env!("CARGO");
        shell(
            folder,
            &format!("mkdir src && touch src/lib.rs && CARGO_HOME=$PWD/home {cargo} fetch"),
        );
    });
}
