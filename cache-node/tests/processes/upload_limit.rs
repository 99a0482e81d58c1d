//! Tests `cluster.upload_limit`. Only lower bounds on time are checked, so a slow machine passes.

use std::time::Duration;

use shoal_base::clock;

use crate::common::{ClusterSetup, Origin, turn};

#[test]
fn a_node_sends_to_its_peer_no_faster_than_its_limit() {
    const TARGET: &str = "/o/8388608/limited";
    let _turn = turn();
    let folder = tempfile::tempdir().unwrap();
    let origin = Origin::start(&[]);
    let cluster = ClusterSetup::new(folder.path(), origin.url()).members(1, 2).start();
    let _limited = cluster.restart_with("node-0", "cluster", "upload_limit = \"2MiB\"");
    let begun = clock::monotonic();
    let [filled, pulled] = [0, 1].map(|node| cluster.edge(node).get(TARGET).unwrap().body);
    let took = clock::since(begun);
    assert_eq!(origin.requests(), 1);
    assert!(took >= Duration::from_millis(3_500), "8 MiB at 2 MiB/s took {took:?}");
    assert!(filled == pulled && pulled == origin.body(TARGET));
}
