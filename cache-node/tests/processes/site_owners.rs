//! Tests that a change by hand names the program that manages the site.

use std::fs;

use crate::common::{ClusterSetup, free_port, turn};

#[test]
fn a_change_of_a_managed_site_names_its_owner() {
    let _turn = turn();
    let folder = tempfile::tempdir().unwrap();
    let origin = format!("http://127.0.0.1:{}", free_port());
    let cluster = ClusterSetup::new(&folder.path().join("cluster"), &origin).members(1, 1).start();
    let [managed, by_hand] = [(); 2].map(|()| cluster.add_site(&origin));
    fs::write(folder.path().join(managed.name()), r#"{"owner": "CacheSite web/shop"}"#).unwrap();
    let line = format!("site_owners_dir = {:?}", folder.path().display().to_string());
    let _node = cluster.restart_with("node-0", "admin", &line);
    cluster.until_ready("node-0");

    for (site, is_managed) in [(&managed, true), (&by_hand, false)] {
        for action in [["set", site.name(), "bypass=true"], ["delete", site.name(), "--yes"]] {
            let done = cluster.control("node-0", &[&["site"][..], &action[..]].concat());
            assert_eq!(done.code, Some(0), "{}", done.errors);
            let is_named = done.errors.contains("is owned by CacheSite web/shop");
            assert_eq!(is_named, is_managed, "{action:?}: {}", done.errors);
        }
    }
}
