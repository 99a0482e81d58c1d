//! Tests real package managers against a cluster. Their indexes have absolute links to files on
//! another host. Those files still come from the cache, also for clients of a second node.

use std::collections::BTreeMap;
use std::fs;
use std::io::Write;
use std::path::Path;
use std::process::Command;

use crate::common::{AfterReply, Cluster, ClusterSetup, ScriptedOrigin, run, turn};

/// Documents and files by path, each with its type.
type PagesByPath = BTreeMap<String, (&'static str, Vec<u8>)>;

/// Starts a server that sends these pages without caching headers, and supports ranges.
fn serve(pages: PagesByPath) -> ScriptedOrigin {
    ScriptedOrigin::start(move |request, out| {
        let (mut status, (kind, mut body)) = match pages.get(&request.target) {
            Some(page) => ("200 OK".to_owned(), page.clone()),
            None => ("404 Not Found".to_owned(), ("text/plain", Vec::new())),
        };
        let whole = body.len();
        if let Some((first, last)) = request.range.filter(|(first, _)| *first < whole) {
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
        if !request.head.starts_with("head ") {
            out.write_all(&body)?;
        }
        Ok(AfterReply::Keep)
    })
}

/// Runs a shell script in `folder`, and returns its output.
fn shell(folder: &Path, script: &str) -> String {
    let script = format!("set -eu\n{script}");
    let mut command = Command::new("sh");
    command.args(["-c", &script]).current_dir(folder);
    // Ignore the developer's own index and proxy settings.
    let is_user_setting = |name: &str| {
        let name = name.to_ascii_lowercase();
        ["pip_", "npm_", "cargo", "rustc_"].iter().any(|start| name.starts_with(start))
            || name.ends_with("_proxy")
    };
    for (name, _) in std::env::vars().filter(|(name, _)| is_user_setting(name)) {
        command.env_remove(name);
    }
    let done = run(&mut command);
    assert_eq!(done.code, Some(0), "{script}\n{}{}", done.output, done.errors);
    done.output
}

fn is_installed(program: &str) -> bool {
    let found = Command::new(program).arg("--version").output().is_ok();
    if !found {
        crate::skip::skip(&format!("{program} is missing, so its index is not read"));
    }
    found
}

/// Applies `preset` to the cluster's site, with `index` as its origin and `files` as its linked
/// host.
fn set_preset(cluster: &Cluster, preset: &str, index: &ScriptedOrigin, files: &ScriptedOrigin) {
    let origin = format!("origin={}", index.url());
    let links = format!("links=[{:?}]", files.url().replace("http://", ""));
    let preset = format!("preset={preset}");
    let done = cluster.control("node-0", &["site", "set", "default", &preset, &origin, &links]);
    assert_eq!(done.code, Some(0), "{}{}", done.output, done.errors);
}

/// Runs `client` against each node in a fresh folder, and checks that the file host gets only one
/// request for `file`.
fn check_single_download(
    cluster: &Cluster,
    files: &ScriptedOrigin,
    file: &str,
    client: impl Fn(&Path, &str),
) {
    for node in 0..2 {
        let folder = tempfile::tempdir().unwrap();
        client(folder.path(), cluster.edge_url(node));
        assert_eq!(files.requests_for(file).len(), 1, "{file} by node {node}");
    }
}

#[test]
fn package_managers_get_files_of_other_hosts_from_the_cache() {
    let _turn = turn();
    let folder = tempfile::tempdir().unwrap();
    let empty = serve(PagesByPath::new());
    let setup = ClusterSetup::new(folder.path(), empty.url()).members(1, 2);
    let cluster = setup.start();
    if is_installed("python3") {
        check_pip(&cluster);
    }
    if is_installed("npm") {
        check_npm(&cluster);
    }
    check_cargo(&cluster);
    assert!(cluster.stop().success());
}

fn check_pip(cluster: &Cluster) {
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
    set_preset(cluster, "pypi", &index, &files);
    // A range of an uncached document would have different links than the rewritten whole, so the
    // whole is sent.
    let range = [("range", "bytes=20-60")];
    let reply = cluster.edge(0).request("GET", "/simple/tiny/", &range).unwrap();
    let text = String::from_utf8(reply.body).unwrap();
    assert_eq!(reply.head.status, 200, "{text}");
    assert!(text.starts_with("<html>") && text.contains("/.shoal/http/127.0.0.1~"), "{text}");
    check_single_download(cluster, &files, file, |folder, edge| {
        let pip = "python3 -m pip --isolated --no-cache-dir --disable-pip-version-check";
        shell(folder, &format!("{pip} download --index-url {edge}/simple/ tiny"));
        assert!(folder.join("tiny-1.0-py3-none-any.whl").exists());
    });
}

fn check_npm(cluster: &Cluster) {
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
    set_preset(cluster, "npm", &index, &files);
    check_single_download(cluster, &files, file, |folder, edge| {
        let quiet =
            "--no-audit --no-fund --no-update-notifier --userconfig ./npmrc --cache ./cache";
        shell(folder, &format!("npm install --prefix . --registry {edge}/ {quiet} tiny"));
        assert!(folder.join("node_modules/tiny/package.json").exists());
    });
}

fn check_cargo(cluster: &Cluster) {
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
    set_preset(cluster, "cargo", &index, &files);
    check_single_download(cluster, &files, file, |folder, edge| {
        let manifest =
            "[package]\nname = \"user\"\nversion = \"1.0.0\"\n[dependencies]\ntiny = \"1\"\n";
        fs::write(folder.join("Cargo.toml"), manifest).unwrap();
        let source = format!(
            "[source.crates-io]\nreplace-with = \"shoal\"\n\
             [source.shoal]\nregistry = \"sparse+{edge}/\"\n"
        );
        fs::create_dir_all(folder.join("home")).unwrap();
        fs::write(folder.join("home/config.toml"), source).unwrap();
        // Outside the repository, rustup may have no toolchain to choose.
        let cargo = env!("CARGO");
        let rustc = Path::new(cargo).with_file_name("rustc");
        let variables = format!("CARGO_HOME=$PWD/home RUSTC={}", rustc.display());
        shell(folder, &format!("mkdir src && touch src/lib.rs && {variables} {cargo} fetch"));
    });
}
