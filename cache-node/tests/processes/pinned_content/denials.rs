//! Deny rules stop stored and pinned content, however a client names it.

use serde_json::{Value, json};

use super::builds::{TARBALLS, start_index};
use super::models::start_hub;
use super::{COMMIT, DEADLINE, GUEST, PinnedUpstream, TAG, describe_image, sha256, start_registry};
use crate::common::{Cluster, contains_bytes, share_cluster, until};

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
