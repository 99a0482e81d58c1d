//! Chains in which one cluster, or one node, runs release 0.4. `make upgrade` runs these tests.

use std::path::PathBuf;

use serde_json::json;
use shoal_http::message::feed::FEED_PATH;

use super::rig::{
    DEADLINE, add_token, describe, purge, read, report_purge, set_site, start_origin, store,
    until_regions_follow,
};
use crate::common::{turn, until};

fn find_release() -> PathBuf {
    std::env::var_os("UPGRADE_FROM").unwrap().into()
}

#[test]
#[ignore = "needs release 0.4: make upgrade"]
fn a_parent_or_child_of_release_0_4_works_as_before() {
    let _turn = turn();
    let folder = tempfile::tempdir().unwrap();
    let (origin, pages) = start_origin();
    let start_old = |name, origin| {
        describe(folder.path(), name, origin, &[]).members(1, 1).program(&find_release()).start()
    };
    let top = start_old("top", origin.url());
    let middle = describe(folder.path(), "middle", top.edge_url(0), &["parent_token=middle"]);
    let middle = middle.members(1, 1).start();
    let bottom = start_old("bottom", middle.edge_url(0));

    assert_eq!([store(&bottom, 0, 0), store(&middle, 0, 0), store(&top, 0, 0)], [0; 3]);
    assert_eq!(origin.requests_for("/plain/0").len(), 1);
    pages.change(0);
    for cluster in [&top, &middle, &bottom] {
        assert_eq!(read(cluster, 0, 0), (0, true));
        assert_eq!(purge(cluster, &["{}/plain/0"]).code, Some(0));
        assert_eq!(store(cluster, 0, 0), 1);
    }
    until("the status names the cause", DEADLINE, || {
        middle.status("node-0")["parents"][0]["problem"].as_str()?.find("release 0.5")
    });
    // The parent passes the request for the feed on to the origin.
    let chain = origin.requests_for("/plain/0")[0].header("cdn-loop").to_owned();
    let (id, _) = chain.split(", ").nth(1).unwrap().split_once(';').unwrap();
    let probes =
        origin.requests_for(&format!("{FEED_PATH}?follower={id}.default&after=&confirmed="));
    assert!(!probes.is_empty(), "{chain}");
    assert!(probes.iter().all(|probe| !probe.head.contains("token-of")), "{probes:?}");

    set_site(&middle, &["regions=[\"bottom\"]"]);
    assert_eq!(report_purge(&middle, &["{}/plain/0"])["regions_missing"], json!(["bottom"]));
}

#[test]
#[ignore = "needs release 0.4: make upgrade"]
fn a_node_of_release_0_4_causes_no_false_success() {
    let _turn = turn();
    let folder = tempfile::tempdir().unwrap();
    let (origin, pages) = start_origin();
    let parent = describe(folder.path(), "parent", origin.url(), &[]).members(1, 2).start();
    parent.stop_member("node-1");
    let old = parent.launch_program("node-1", &find_release());
    parent.until_ready("node-1");
    let refused = parent.control("node-0", &["site", "set", "default", "regions=[\"eu\"]"]);
    assert!(refused.errors.contains("regions cannot be read by node-1"), "{}", refused.errors);

    // Such nodes return after the sites have changed.
    drop(old);
    until("the site has a region", DEADLINE, || {
        let set = parent.control("node-0", &["site", "set", "default", "regions=[\"eu\"]"]);
        (set.code == Some(0)).then_some(())
    });
    add_token(&parent, "eu", "follow");
    let eu = describe(folder.path(), "eu", parent.edge_url(0), &[]).members(1, 2).start();
    eu.stop_member("node-1");
    set_site(&eu, &["parent_token=eu"]);
    let _old = [&parent, &eu].map(|cluster| {
        let old = cluster.launch_program("node-1", &find_release());
        cluster.until_ready("node-1");
        old
    });
    let failed = parent.control("node-1", &["purge", &format!("{}/plain/0", parent.edge_url(1))]);
    assert!(
        failed.errors.contains("cannot wait for the regions"),
        "{}{}",
        failed.output,
        failed.errors
    );

    until_regions_follow(&parent);
    assert_eq!(store(&eu, 1, 0), 0);
    pages.change(0);
    assert_eq!(report_purge(&parent, &["{}/plain/0"])["regions_confirmed"], json!(["eu"]));
    assert_eq!([read(&eu, 1, 0).0, read(&eu, 0, 0).0], [1, 1]);
}
