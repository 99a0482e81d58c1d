//! Tests that rules and purges cover what package managers send.

use std::sync::Arc;

use http::HeaderMap;

use crate::keys::key::{object_key, purged_keys};
use crate::keys::label::{labels, prefix_labels};
use crate::site::{Site, Sites};
use crate::upstream::denials::find_denial;

const SECRET: [u8; 32] = [7; 32];
const MODULE: &str = "/a.test/%21team/%21tool/@v/v1.0.1-%21r%21c.zip";
const DOWNLOAD: &str = "/crates/my-tool/1.0.1-beta/download";
const WHEEL: &str = "/p/my_big_tool-1.0.1-py3-none-any.whl";

fn build_site(preset: &str, rules: &str) -> Arc<Site> {
    let head = "name = 'a'\nhosts = ['*']\norigin = 'https://registry-1.docker.io'";
    let text = format!("{head}\npreset = '{preset}'\npath = [{rules}]");
    Sites::new(vec![toml::from_str(&text).unwrap()]).unwrap().get("a").unwrap()
}

#[test]
fn a_rule_that_closes_a_package_closes_its_clients_spelling() {
    for (preset, paths, sent, other) in [
        ("go", "prefix = '/a.test/Team/Tool/'", MODULE, "/a.test/%21team/x/@v/list"),
        ("go", "glob = '*/v1.0.1-RC.*'", MODULE, "/a.test/x/@v/v1.0.1.zip"),
        ("go", "prefix = '/a.test/!team/'", "/a.test/Team/x/@v/list", "/a.test/x/@v/list"),
        ("pypi", "prefix = '/simple/My_big.tool/'", "/simple/my-big-tool/", "/simple/my-big/"),
        ("pypi", "prefix = '/simple/my-tool/'", "/simple/My__Tool/", "/simple/mytool/"),
        ("pypi", "glob = '*/my_tool/*'", "/whl/cpu/my-tool/", "/whl/cpu/tool/"),
        ("pypi", "glob = '*/My.big-tool-1.0.1-*'", WHEEL, "/p/my_big_tool-1.0.1.post1-py3.whl"),
        ("pypi", "glob = '*/my.big_tool-*'", WHEEL, "/p/my_big_tools-1.0.1-py3.whl"),
        (
            "cargo",
            "glob = '*/my-tool-1.0.1-beta.crate'",
            DOWNLOAD,
            "/crates/my-tool/1.0.1/download",
        ),
        ("cargo", "prefix = '/crates/my_tool/'", DOWNLOAD, "/crates/tool/1.0.1/download"),
        (
            "cargo",
            "glob = '*/a/1.0.1/download'",
            "/crates/a/a-1.0.1.crate",
            "/crates/a/a-1.0.2.crate",
        ),
    ] {
        let denying = build_site(preset, &format!("{{ {paths}, deny = true }}"));
        let denied = [sent, other].map(|it| find_denial(&denying, it).is_some());
        assert_eq!(denied, [true, false], "{paths}");
        let bypassing = build_site(preset, &format!("{{ {paths}, bypass = true }}"));
        let bypassed = [sent, other].map(|it| Arc::clone(&bypassing).for_target(it).bypass);
        assert_eq!(bypassed, [true, false], "{paths}");
    }
}

#[test]
fn an_exception_opens_only_what_is_certainly_its_package() {
    for (preset, paths, sent, other) in [
        ("go", "/a.test/Team/", MODULE, "/a.test/team/x/@v/list"),
        ("pypi", "/simple/My_Tool/", "/simple/my-tool/", "/simple/mytool/"),
        ("pypi", "/team_a/", "/team_a/simple/x/", "/team-a/simple/x/"),
        ("cargo", "/crates/my-tool/", DOWNLOAD, "/crates/my_tool/1.0.1/download"),
    ] {
        let rules =
            format!("{{ prefix = '{paths}', deny = false }}, {{ prefix = '/', deny = true }}");
        let site = build_site(preset, &rules);
        assert_eq!(
            [sent, other].map(|it| find_denial(&site, it).is_some()),
            [false, true],
            "{paths}"
        );
    }
}

/// The stored object has only its own key and labels, like one of an earlier release.
#[test]
fn a_purge_covers_the_clients_spelling() {
    for (preset, url, prefix, sent) in [
        ("go", "/a.test/Team/Tool/@v/v1.0.1-RC.zip", "/a.test/Team/Tool", MODULE),
        ("go", "/a.test/!team/!tool/@v/v1.0.1-!r!c.zip", "/a.test/!team/", MODULE),
        ("pypi", "/simple/My_big.tool/", "/simple/My_big.tool", "/simple/my-big-tool/"),
        ("pypi", "/p/My-big-tool-1.0.1-py3-none-any.whl", "/p/", WHEEL),
        ("cargo", "/crates/my-tool/my-tool-1.0.1-beta.crate", "/crates/my_tool/", DOWNLOAD),
        ("cargo", "/to/ol/Tool", "/to/ol/Tool", "/to/ol/tool"),
        ("registry", "/v2/library/a/tags/list", "/v2/a/", "/v2/library/a/tags/list"),
    ] {
        let site = build_site(preset, "");
        let key = object_key(&SECRET, &site, "edge", sent);
        assert!(purged_keys(&SECRET, &site, "edge", url).contains(&key), "{url}");
        let stored = labels(&SECRET, "a", sent, (&HeaderMap::new(), &[])).hashes;
        assert!(
            prefix_labels(&SECRET, &site, prefix).iter().any(|it| stored.contains(it)),
            "{prefix}"
        );
    }
}
