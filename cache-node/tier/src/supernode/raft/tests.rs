//! Tests Raft with three super-nodes in one process, over loopback TCP with mutual TLS.

mod catching_up;
mod cluster;
mod crash;
mod damage;
mod decoders;
mod membership;
mod snapshots;
mod storage;

use std::time::Duration;

use shoal_proto::wire::v1;
use shoal_proto::{ErrorKind, NodeId};

use self::cluster::{RaftTestCluster, RaftTestNode};
use super::Compaction;

const TEST_TIMEOUT: Duration = Duration::from_secs(30);
/// A super-node that was silent for this long may be replaced by a new one with the same name.
const ABSENCE: Duration = Duration::from_secs(2);

/// The member name that [`commands`] writes. Tests search the state for it, whatever the index's
/// encoding.
fn member_name(tag: u64) -> String {
    format!("member-{tag:04}")
}

fn commands(tag: u64) -> v1::CommandBatch {
    let node = v1::NodeInfo {
        node_id: 1_000 + tag,
        name: member_name(tag),
        role: v1::Role::Node.into(),
        ..Default::default()
    };
    let put = v1::PutMember { node: Some(node), session_id: 1, super_node_id: 1 };
    let command = v1::Command { command: Some(v1::command::Command::PutMember(put)) };
    v1::CommandBatch { commands: vec![command] }
}

/// Proposes at `at` and returns the position.
async fn propose(at: &RaftTestNode, tag: u64) -> u64 {
    let proposed = at.raft.propose(commands(tag), TEST_TIMEOUT).await.unwrap();
    assert_eq!(proposed.replies.len(), 1);
    proposed.position
}

/// Waits until `at` has applied `position`, and asserts that its state contains the effect of
/// `tag`.
async fn assert_applied(at: &RaftTestNode, position: u64, tag: u64) {
    at.raft.wait_applied(position, TEST_TIMEOUT).await.unwrap();
    assert!(at.raft.state.contains(&member_name(tag)), "{} at {position}", at.info.name);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_tier_outlives_its_leader() {
    let cluster = RaftTestCluster::new(Compaction::default());
    let [one, mut two, mut three] = cluster.start_three().await;
    assert!(one.raft.is_leader());

    // Any super-node takes proposals; all apply them.
    for (tag, at) in [&one, &two, &three].into_iter().enumerate() {
        let position = propose(at, tag as u64).await;
        for each in [&one, &two, &three] {
            assert_applied(each, position, tag as u64).await;
        }
    }
    // Joining again changes nothing; joining at a follower redirects to the leader.
    one.raft.join(two.info.clone(), ABSENCE, TEST_TIMEOUT).await.unwrap();
    let redirect = two.raft.join(three.info.clone(), ABSENCE, TEST_TIMEOUT).await.unwrap_err();
    assert_eq!(redirect.kind, ErrorKind::Redirect);
    assert_eq!(redirect.address, one.info.cluster_address);

    // The leader is lost: the others agree on a new one and go on.
    let name = one.info.name.clone();
    let id = one.info.node_id;
    let proposals = async {
        let mut position = 0;
        for tag in 10..40 {
            position = propose(&two, tag).await;
        }
        position
    };
    // They detect its closed port. Their election timeouts only repeat a failed election.
    let lost_leaders = |at: &RaftTestNode| at.raft.metrics.lost_leaders.get();
    let detection = async {
        while lost_leaders(&two) + lost_leaders(&three) == 0 {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        two.set_election_timeout(true);
        three.set_election_timeout(true);
    };
    let detection = tokio::time::timeout(TEST_TIMEOUT, detection);
    let (data, position, detected) = tokio::join!(one.kill(), proposals, detection);
    detected.expect("the closed port was not detected");
    for tag in 10..40 {
        assert_applied(&two, position, tag).await;
        assert_applied(&three, position, tag).await;
    }
    assert_ne!(two.raft.state().leader, Some(NodeId(id)));

    // The old leader restarts at another address, catches up, and reads what the others wrote.
    let one = cluster.start(&name, id, data, false).await;
    for other in [&mut two, &mut three] {
        other.raft.learn_address(&one.info);
        one.raft.learn_address(&other.info);
    }
    assert_applied(&one, position, 39).await;
    let position = propose(&one, 40).await;
    assert!(two.raft.read_barrier(TEST_TIMEOUT).await.unwrap() >= position);
    assert_applied(&two, position, 40).await;

    // A graceful stop transfers leadership.
    let nodes = [one, two, three];
    let leader = nodes.iter().find(|node| node.raft.is_leader()).unwrap();
    leader.raft.transfer_leader_away().await.unwrap();
    assert!(!leader.raft.is_leader());
    for node in nodes {
        node.kill().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_late_member_starts_from_a_snapshot() {
    let cluster =
        RaftTestCluster::new(Compaction { every: 20, keep: 0, lag: 40, ..Default::default() });
    let one = cluster.start("one", 1, cluster.directory(), true).await;
    let mut first = None;
    for tag in 0..64 {
        let position = propose(&one, tag).await;
        first.get_or_insert(position);
    }
    let first = first.unwrap();
    // Its log no longer reaches back to the first batch.
    let wait = one.raft.core.wait(Some(TEST_TIMEOUT));
    wait.metrics(|m| m.purged.is_some_and(|id| id.index >= first), "purge").await.unwrap();

    let two = cluster.start("two", 2, cluster.directory(), false).await;
    two.raft.learn_address(&one.info);
    one.raft.join(two.info.clone(), ABSENCE, TEST_TIMEOUT).await.unwrap();
    assert_applied(&two, first, 0).await;
    let position = propose(&two, 100).await;
    assert_applied(&two, position, 100).await;
    assert_eq!(two.raft.state().voters.len(), 2);

    // The installed state is there after a restart.
    let data = two.kill().await;
    let two = cluster.start("two", 2, data, false).await;
    two.raft.learn_address(&one.info);
    one.raft.learn_address(&two.info);
    assert_applied(&two, first, 0).await;
    assert_applied(&two, propose(&two, 101).await, 101).await;
    two.kill().await;
    one.kill().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn callers_with_the_wrong_identity_are_refused() {
    let cluster = RaftTestCluster::new(Compaction::default());
    let one = cluster.start("one", 1, cluster.directory(), true).await;
    let position = propose(&one, 1).await;
    let request = v1::ReadPositionRequest { node_id: 1, is_routine: true };

    // A call with the member's own certificate succeeds.
    let mut member_client = cluster.client(&one, "one");
    assert_eq!(member_client.read_position(request).await.unwrap().into_inner().position, position);
    // A call for another super-node is refused, even if that one had this address before.
    let misdirected =
        cluster.client_for_target(&one, "one", 7).read_position(request).await.unwrap_err();
    assert_eq!(misdirected.code(), tonic::Code::PermissionDenied, "{misdirected:?}");
    // Another certificate of the same cluster cannot act as this member, or as an id outside the
    // tier.
    let mut other = cluster.client(&one, "other");
    for node_id in [1, 2] {
        let refused =
            other.read_position(v1::ReadPositionRequest { node_id, ..request }).await.unwrap_err();
        assert_eq!(refused.code(), tonic::Code::PermissionDenied, "{refused:?}");
        let vote = Some(v1::Vote { term: 99, node_id, committed: true });
        let append = v1::AppendRequest { vote, ..Default::default() };
        let refused = other.append(append).await.unwrap_err();
        assert_eq!(refused.code(), tonic::Code::PermissionDenied, "{refused:?}");
    }
    assert!(one.raft.state().term < 99);
    // A certificate from another CA fails the handshake.
    let foreign = RaftTestCluster::new(Compaction::default());
    assert!(foreign.client(&one, "one").read_position(request).await.is_err());
    one.kill().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_super_node_stops_when_its_consensus_task_panics() {
    let cluster = RaftTestCluster::new(Compaction::default());
    let one = cluster.start("one", 1, cluster.directory(), true).await;
    one.raft.core.external_request(|_| panic!("planted")).await.unwrap();
    tokio::time::timeout(TEST_TIMEOUT, one.stopped()).await.unwrap();
    assert!(one.raft.expect_running().is_err() && !one.raft.state().disk_failed);
}
