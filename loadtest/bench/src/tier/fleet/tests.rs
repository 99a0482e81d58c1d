//! Tests of the simulated nodes.

use super::*;

#[tokio::test]
async fn failed_session_attempts_are_counted() {
    // Nothing listens on the port of a socket that is only bound.
    let socket = tokio::net::TcpSocket::new_v4().unwrap();
    socket.bind(([127, 0, 0, 1], 0).into()).unwrap();
    let super_nodes = vec![(socket.local_addr().unwrap().to_string(), "super-0".to_owned())];
    let cluster_id = "test".to_owned();
    let stats = Mutex::default();
    let shared = Arc::new(FleetShared { super_nodes, cluster_id, clock: Clock::start(), stats });
    let nodes = Vec::new();
    let ids = Xoshiro256::new(1, ID_STREAM);
    let mut fleet = NodeFleet { nodes, shared, authority: None, ids, group: TaskGroup::new() };
    assert!(fleet.grow(1, None, Duration::from_secs(1)).await.is_err());
    assert!(fleet.take_stats().broken > 0);
}
