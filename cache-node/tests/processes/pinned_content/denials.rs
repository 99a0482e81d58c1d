//! Deny rules stop stored and pinned content, however a client names it.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::path::Path;

use serde_json::{Value, json};

use super::builds::{TARBALLS, start_index};
use super::models::start_hub;
use super::{COMMIT, DEADLINE, GUEST, PinnedUpstream, TAG, describe_image, sha256, start_registry};
use crate::common::{Cluster, contains_bytes, share_cluster, until};
use crate::guide::read_fenced_blocks;

const PAGE: &str = "../docs/deny-rules.md";

impl PinnedUpstream {
    fn change_site(&self, cluster: &Cluster, setting: &str) {
        let done = cluster.control("node-0", &["site", "set", self.site.name(), setting]);
        assert_eq!(done.code, Some(0), "{}", done.errors);
    }

    /// Checks that a name can be neither prefetched nor pinned.
    fn expect_denied_name(&self, cluster: &Cluster, name: &str) {
        for command in ["prefetch", "pin"] {
            let done = cluster.control("node-0", &[command, name]);
            let text = done.output + &done.errors;
            assert!(done.code != Some(0) && text.contains("denies"), "{command}: {text}");
        }
    }
}

#[test]
fn a_denied_package_is_neither_served_nor_fetched() {
    let cluster = share_cluster(2);
    let npm = start_index(&cluster, json!({ "preset": "npm" }));
    let url = npm.site.url(TARBALLS[0]);
    let pin = npm.pin(&cluster, json!({ "name": url }));
    let await_state = |state: &str| {
        until(state, DEADLINE, || {
            (cluster.call("node-0", "GET", &pin, &Value::Null)["state"] == state).then_some(())
        });
    };
    npm.expect(0, TARBALLS[0], &[], b"content");
    let rule = format!("path=[{{glob='{}', deny=true, message='malware'}}]", TARBALLS[0]);
    npm.change_site(&cluster, &rule);
    let before = npm.origin.requests();
    for target in TARBALLS.into_iter().chain(["/x/..//@TEAM/tool/-/tool%2D1.tgz?a"]) {
        let reply = npm.send(0, "GET", target, &[]);
        assert!(reply.head.status == 403 && contains_bytes(&reply.body, "malware"), "{target}");
    }
    npm.expect_denied_name(&cluster, &url);
    await_state("lost");
    assert_eq!(npm.origin.requests(), before);
    assert_eq!(npm.read_status("/@team/tool/-/tool-2.tgz"), 200);
    let shown = cluster.control("node-0", &["site", "get", npm.site.name()]).output;
    assert!(shown.contains("*/-/*.tgz"), "the preset's rule stays: {shown}");
    npm.change_site(&cluster, &rule.replace("tool-1", "tool-0"));
    assert_eq!(npm.read_status(TARBALLS[1]), 200);
    await_state("ready");
}

#[test]
fn the_presets_rules_outlast_the_deny_rules() {
    let cluster = share_cluster(2);
    let npm = start_index(&cluster, json!({ "preset": "npm" }));
    for (setting, statuses) in [
        ("path=[{prefix='/a', deny=true}]", [403, 200]),
        ("path=[]", [200, 200]),
        ("path+={prefix='/a', deny=true}", [403, 200]),
        ("path+={prefix='/b', deny=true}", [403, 403]),
        ("path-={prefix='/a'}", [200, 403]),
        ("path-={prefix='/b'}", [200, 200]),
    ] {
        npm.change_site(&cluster, setting);
        assert_eq!(["/a", "/b"].map(|it| npm.read_status(it)), statuses, "{setting}");
        let shown = cluster.control("node-0", &["site", "get", npm.site.name(), "--all"]).output;
        assert!(shown.contains("*/-/*.tgz"), "{setting}: {shown}");
    }
}

/// pip and PDM show the status line, and uv the problem details.
#[test]
fn python_clients_get_the_message_where_they_show_it() {
    let cluster = share_cluster(2);
    let message = r#"use "1.0.2""#;
    let path = json!([{ "glob": "*.whl", "deny": true, "message": message }]);
    let index = start_index(&cluster, json!({ "preset": "pypi", "path": path }));
    let url = index.site.url("");
    let host = url.trim_start_matches("http://");
    let mut stream = TcpStream::connect(cluster.edge_url(0).trim_start_matches("http://")).unwrap();
    stream.set_read_timeout(Some(DEADLINE)).unwrap();
    write!(stream, "GET /a.whl HTTP/1.1\r\nhost: {host}\r\nconnection: close\r\n\r\n").unwrap();
    let mut text = String::new();
    stream.read_to_string(&mut text).unwrap();
    let (head, body) = text.split_once("\r\n\r\n").unwrap();
    assert!(head.starts_with(&format!("HTTP/1.1 403 Forbidden: {message}\r\n")), "{head}");
    assert!(head.contains("content-type: application/problem+json"), "{head}");
    assert_eq!(serde_json::from_str::<Value>(body).unwrap()["detail"], message);
}

#[test]
fn a_denied_digest_is_not_served_by_its_tag() {
    let cluster = share_cluster(2);
    let registry = start_registry(&cluster, b"a");
    let name = registry.name_image("open/app:1");
    registry.pin(&cluster, json!({ "name": name }));
    let digest = format!("sha256:{}", sha256(&describe_image(b"a")));
    registry.change_site(&cluster, &format!("path=[{{glob='*/{digest}', deny=true}}]"));
    registry.expect_denied_name(&cluster, &name);
    for state in [200, 503] {
        registry.set(state);
        for target in [TAG, &format!("/v2/open/other/manifests/{digest}")] {
            assert_eq!(registry.send(0, "HEAD", target, GUEST).head.status, 403);
            assert!(contains_bytes(&registry.send(0, "GET", target, GUEST).body, "DENIED"));
        }
    }
}

#[test]
fn only_listed_repositories_are_mirrored() {
    let cluster = share_cluster(2);
    let hub = start_registry(&cluster, b"a");
    let other = start_registry(&cluster, b"b");
    let listed = format!("['docker.io={}', 'b.test={}']", hub.origin.url(), other.origin.url());
    hub.change_site(&cluster, &format!("registries={listed}"));
    hub.change_site(
        &cluster,
        "path=[{prefix='/v2/docker.io/bad/', deny=true}, \
         {prefix='/v2/docker.io/library/', deny=false}, {prefix='/v2/', deny=true}]",
    );
    for (target, status) in [
        ("/v2/", 200),
        ("/v2/docker.io/nginx/manifests/1", 200),
        ("/v2/library/nginx/manifests/1", 200),
        ("/v2/library/nginx/manifests/1?ns=docker.io", 200),
        ("/v2/library/bad/manifests/1", 403),
        ("/v2/docker.io/bad/manifests/1", 403),
        ("/v2/library/../open/app/manifests/1", 403),
        ("/v2/b.test/library/nginx/manifests/1", 403),
        ("/v2/docker.io/library/nginx/manifests/1?ns=b.test", 403),
    ] {
        assert_eq!(hub.send(0, "GET", target, GUEST).head.status, status, "{target}");
    }
    assert!(hub.origin.requests_for("/v2/nginx/manifests/1").is_empty());
    assert_eq!(other.origin.requests(), 0);
}

#[test]
fn a_rule_for_a_model_covers_the_api_of_its_hub() {
    let cluster = share_cluster(2);
    let hub = start_hub(&cluster, &json!({}));
    hub.change_site(&cluster, "path=[{prefix='/org/m/', deny=false}, {prefix='/', deny=true}]");
    let cached = format!("/api/resolve-cache/models/org/m/{COMMIT}/a");
    for target in ["/org/m/resolve/main/a", "/api/models/org/m", "/api/models/org/m/refs", &cached]
    {
        assert_eq!(hub.read_status(target), 200, "{target}");
        assert_eq!(hub.read_status(&target.replace("org/m", "org/m2")), 403, "{target}");
    }
}

#[test]
fn a_deny_rule_that_cannot_work_is_refused() {
    let cluster = share_cluster(2);
    let npm = start_index(&cluster, json!({ "preset": "npm" }));
    for (rules, remedy) in [
        ("{prefix='/a', message='why'}", "add deny = true"),
        ("{prefix='/a', deny=true, message=''}", "1 to 256"),
        ("{prefix='/a', deny=false, bypass=true}", "a rule of its own"),
        ("{prefix='/', deny=true}, {prefix='/a', deny=false}", "put this one before it"),
    ] {
        let setting = format!("path=[{rules}]");
        let done = cluster.control("node-0", &["site", "set", npm.site.name(), &setting]);
        assert!(done.errors.contains(remedy), "{rules}: {}", done.errors);
    }
    npm.change_site(&cluster, "path=[{prefix='/', bypass=true}, {prefix='/a', deny=true}]");
    assert_eq!(npm.read_status("/a"), 403, "no other rule hides a denial");
}

#[test]
fn rules_with_extensions_apply_to_requests_that_bypass_the_cache() {
    let cluster = share_cluster(2);
    let path = json!([
        { "extensions": ["exe"], "deny": true },
        { "extensions": ["css"], "deny": false },
        { "prefix": "/admin/", "deny": true },
    ]);
    let web = start_index(&cluster, json!({ "path": path, "bypass_if": { "query": ["preview"] } }));
    for (target, status) in [
        ("/a.txt", 200),
        ("/a.EXE", 403),
        ("/a.ex%65/", 403),
        ("/admin/a.css", 200),
        ("/admin/users", 403),
        ("/admin/users;.css", 403),
        ("/admin/users.php/a.css", 403),
    ] {
        assert_eq!(web.read_status(target), status, "{target}");
        assert_eq!(web.read_status(&format!("{target}?preview=1")), status, "{target}");
    }
}

#[test]
fn a_redirect_to_a_denied_path_is_not_followed() {
    let cluster = share_cluster(2);
    let store = start_index(&cluster, json!({}));
    let store_url = store.origin.url().replace("127.0.0.1", "localhost");
    let site = json!({ "preset": "huggingface", "follow": ["localhost"] });
    let hub = PinnedUpstream::start(&cluster, site, move |request, _| {
        let location = match request.target.strip_prefix("/org/new/resolve/main/") {
            Some(file) => format!("{store_url}/{file}.bin"),
            None => request.target.replace("/old/", "/new/"),
        };
        (307, format!("Location: {location}"), Vec::new())
    });
    let renamed = "/org/old/resolve/main/a";
    hub.change_site(&cluster, "path=[{prefix='/org/new/', deny=true, message='malware'}]");
    assert_eq!(hub.send(0, "HEAD", renamed, &[]).head.status, 403);
    let reply = hub.send(0, "GET", renamed, &[]);
    assert!(reply.head.status == 403 && contains_bytes(&reply.body, "malware"));
    assert!(hub.origin.requests_for("/org/new/resolve/main/a").is_empty());
    hub.change_site(
        &cluster,
        "path=[{glob='*/bad.bin', deny=true}, {prefix='/org/', deny=false}, {prefix='/', deny=true}]",
    );
    // The store's paths need no exception.
    hub.expect(0, renamed, &[], b"content");
    assert_eq!(hub.read_status("/org/new/resolve/main/bad"), 403);
    assert!(store.origin.requests_for("/bad.bin").is_empty());
}

#[test]
fn the_rules_for_images_work_as_documented() {
    let cluster = share_cluster(2);
    let mut blocks = read_fenced_blocks(Path::new(PAGE));
    blocks.retain(|block| block.text.starts_with("[[site.path]]"));
    let by_digest = format!("ghcr.io/team/web/blobs/sha256:{}", sha256(b"test"));
    let denied = [
        ["docker.io/team/app/manifests/1", by_digest.as_str()],
        ["docker.io/team/web/manifests/1", "ghcr.io/library/nginx/manifests/1"],
    ];
    assert_eq!(blocks.len(), denied.len());
    let other = start_index(&cluster, json!({}));
    let registries = ["docker.io", "ghcr.io"].map(|name| {
        let host = if name == "docker.io" { "127.0.0.1" } else { "localhost" };
        format!("{name}={}", other.origin.url().replace("127.0.0.1", host))
    });
    for (block, denied) in blocks.iter().zip(denied) {
        let file: Value = toml::from_str(&block.text).unwrap();
        let path = &file["site"]["path"];
        let site =
            json!({ "preset": "registry", "follow": [], "registries": registries, "path": path });
        let images = start_index(&cluster, site);
        let read = |target: &str| images.read_status(&format!("/v2/{target}"));
        assert_eq!(denied.map(read), [403; 2], "{path}");
        let allowed = ["docker.io/nginx/manifests/1", "ghcr.io/team/app/manifests/1"];
        assert_eq!(allowed.map(read), [200; 2], "{path}");
    }
}

#[test]
fn the_rules_for_versions_work_as_documented() {
    let cluster = share_cluster(2);
    let page = std::fs::read_to_string(PAGE).unwrap();
    for (preset, target) in [
        ("npm", "/tool/-/tool-1.0.1.tgz"),
        ("pypi", "/packages/ab/tool-1.0.1-py3-none-any.whl"),
        ("pypi", "/packages/ab/tool-1.0.1.tar.gz"),
        ("maven", "/maven2/org/example/tool/1.0.1/tool-1.0.1.pom"),
    ] {
        let row = page.lines().find(|line| line.starts_with(&format!("| `{preset}` |"))).unwrap();
        let globs = row.split('`').skip(3).step_by(2);
        let path: Vec<_> = globs.map(|glob| json!({ "glob": glob, "deny": true })).collect();
        let index = start_index(&cluster, json!({ "preset": preset, "path": path }));
        assert_eq!(index.read_status(target), 403, "{target}");
        assert_eq!(index.read_status(&target.replace("1.0.1", "1.0.10")), 200, "{target}");
    }
}

#[test]
fn a_rule_covers_the_other_names_that_its_upstream_has() {
    let cluster = share_cluster(2);
    for (preset, glob, target, text) in [
        ("pypi", "*/my-tool-1.0-*", "/p/my_tool-1.0-py3-none-any.whl", "a < b"),
        ("npm", "/@a/b/-/b-1.tgz", "/@a%2fb/-/@a/b-1.tgz", "a < b"),
        ("huggingface", "/org/m/*", "/org/m.git/info/refs", "a < b"),
        ("huggingface", "/org/m/*", "/v2/org/m/manifests/latest", "a < b"),
        ("s3", "/bucket/y=1/*", "/bucket/y%3D1/f", "<Message>a &lt; b</Message>"),
    ] {
        let path = json!([{ "glob": glob, "deny": true, "message": "a < b" }]);
        let index = start_index(&cluster, json!({ "preset": preset, "follow": [], "path": path }));
        let reply = index.send(0, "GET", target, &[]);
        assert!(reply.head.status == 403 && contains_bytes(&reply.body, text), "{target}");
    }
}

#[test]
fn an_exception_for_a_package_covers_its_document() {
    let cluster = share_cluster(2);
    let npm = start_index(&cluster, json!({ "preset": "npm" }));
    npm.change_site(
        &cluster,
        "path=[{prefix='/@team/tool/', deny=false}, {prefix='/', deny=true}]",
    );
    let targets = ["/@team%2ftool", TARBALLS[0], "/@team%2ftool-other"];
    assert_eq!(targets.map(|it| npm.read_status(it)), [200, 200, 403]);
}
