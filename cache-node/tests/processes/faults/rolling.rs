//! Restarts every member gracefully, one after the other, while clients keep reading.

use std::time::Duration;

use super::load::{FaultLoadPlan, RunningLoad, loadtest};
use crate::common::{ClusterSetup, Origin, wide_turn};

/// How long a node gets no new requests before it is stopped, as behind a Kubernetes Service.
pub(super) const DRAIN_DELAY: Duration = Duration::from_millis(1_200);

#[test]
fn a_rolling_restart_fails_no_request() {
    let _turn = wide_turn();
    let folder = tempfile::tempdir().unwrap();
    let origin = Origin::start(&[]);
    let cluster = ClusterSetup::new(folder.path(), origin.url()).members(3, 3).start();
    let edges: Vec<_> = (0..3).map(|i| cluster.edge_url(i)).collect();
    let mut load = RunningLoad::start(FaultLoadPlan {
        command: loadtest(),
        edges: &edges,
        origin: origin.url(),
        folder: folder.path(),
        origin_ratio: "1.1",
    });
    let mut restarted = Vec::new();
    for i in 0..3 {
        cluster.stop_member(&format!("super-{i}"));
        restarted.push(cluster.revive(&format!("super-{i}")));
        load.assert_running();
    }
    for i in 0..3 {
        let left: Vec<_> = edges.iter().filter(|edge| **edge != edges[i]).copied().collect();
        load.use_edges(&left);
        std::thread::sleep(DRAIN_DELAY);
        cluster.stop_member(&format!("node-{i}"));
        restarted.push(cluster.revive(&format!("node-{i}")));
        load.use_edges(&edges);
        load.assert_running();
    }
    load.assert_passes();
}
