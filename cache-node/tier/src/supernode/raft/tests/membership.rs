//! Tests membership changes on three or more super-nodes, under load.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use openraft::async_runtime::watch::WatchReceiver;
use shoal_base::clock;
use shoal_proto::wire::v1::change_membership_reply::Outcome;
use shoal_proto::wire::v1::change_membership_request::Change;
use shoal_proto::wire::v1::{self, ChangeRefusal};
use shoal_proto::{ErrorKind, NodeId};

use super::super::plan::RequestedChange;
use super::cluster::{RaftTestCluster, RaftTestNode};
use super::{ABSENCE, Compaction, TEST_TIMEOUT, assert_applied, propose};

async fn members(at: &RaftTestNode) -> v1::MembersReply {
    at.raft.members(TEST_TIMEOUT).await.unwrap()
}

fn voters(members: &v1::MembersReply) -> Vec<u64> {
    members.members.iter().filter(|member| member.voter).map(|member| member.node_id).collect()
}

fn record(members: &v1::MembersReply, id: u64) -> v1::RaftNode {
    let found = members.members.iter().find(|member| member.node_id == id);
    found.and_then(|member| member.node.clone()).unwrap()
}

/// Requests `change` once, for the membership `expected`.
async fn request_change(
    at: &RaftTestNode,
    expected: &v1::MembersReply,
    change: Change,
) -> Result<u64, ChangeRefusal> {
    let request = v1::ChangeMembershipRequest {
        node_id: 0,
        expected_position: expected.position,
        expected_hash: expected.hash,
        change: Some(change),
    };
    match at.raft.change_membership(request, TEST_TIMEOUT).await.unwrap().outcome.unwrap() {
        Outcome::Position(position) => Ok(position),
        Outcome::Refused(refusal) => Err(refusal),
    }
}

/// Requests `change` until it is made. A refusal that is not temporary fails the test.
async fn change(at: &RaftTestNode, change: Change) -> u64 {
    let started = clock::monotonic();
    loop {
        match request_change(at, &members(at).await, change.clone()).await {
            Ok(position) => return position,
            Err(refusal) => assert!(refusal.for_now || refusal.rule == "stale", "{refusal:?}"),
        }
        assert!(clock::since(started) < TEST_TIMEOUT, "{change:?}");
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

/// Makes `id` the leader, as seen by `other`. A transfer that is reported as done is not repeated.
async fn transfer(at: &RaftTestNode, other: &RaftTestNode, id: u64) {
    // This watches from the start, since a busy machine may cause an election right afterwards.
    let mut tier = other.raft.watch();
    let leads = async {
        let leads = tier.wait_for(|state| state.leader == Some(NodeId(id)));
        tokio::time::timeout(TEST_TIMEOUT, leads).await.is_ok()
    };
    let (has_led, _) = tokio::join!(leads, change(at, Change::Transfer(id)));
    let metrics = |node: &RaftTestNode| node.raft.core.metrics().borrow_watched().to_string();
    assert!(has_led, "{id} does not lead:\n{}\n{}", metrics(at), metrics(other));
}

/// Proposes batches at `at` until `stop` is set. Returns their number and the last position.
async fn load(at: &RaftTestNode, stop: &AtomicBool) -> (u64, u64) {
    let mut count = 0;
    let mut position = 0;
    while !stop.load(Ordering::Relaxed) {
        position = propose(at, count).await;
        count += 1;
    }
    (count, position)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_change_is_made_under_load_and_nothing_is_lost() {
    let cluster = RaftTestCluster::new(Compaction::default());
    let [one, two, three] = cluster.start_three().await;
    let four = cluster.start("four", 4, cluster.directory(), false).await;
    four.set_election_timeout(false);
    four.raft.learn_address(&one.info);
    let stop = AtomicBool::new(false);
    let changes = async {
        let initial = members(&two).await;
        assert_eq!(
            (voters(&initial), initial.leader_node_id, initial.joint),
            (vec![1, 2, 3], 1, false)
        );
        change(&two, Change::Add(four.info.clone())).await;
        // The earlier version is now stale, and the refusal names the current one.
        let stale = request_change(&two, &initial, Change::Remove(2)).await.unwrap_err();
        let now = members(&two).await;
        let mark = format!("{}/{:08x}", now.position, now.hash);
        assert!(stale.rule == "stale" && stale.message.contains(&mark), "{stale:?}, now {mark}");
        assert_eq!(voters(&now), [1, 2, 3]);

        change(&two, Change::Promote(4)).await;
        assert_eq!(voters(&members(&three).await), [1, 2, 3, 4]);
        change(&four, Change::Demote(4)).await;
        let now = members(&three).await;
        assert_eq!((voters(&now), record(&now, 4).held_back), (vec![1, 2, 3], true));
        // Joining again does not promote a learner that is held back.
        one.raft.join(four.info.clone(), ABSENCE, TEST_TIMEOUT).await.unwrap();
        assert_eq!(voters(&members(&three).await), [1, 2, 3]);
        change(&two, Change::Replace(v1::ReplaceVoter { old_node_id: 2, new_node_id: 4 })).await;
        let now = members(&three).await;
        assert_eq!((voters(&now), &now.retired_node_ids[..]), (vec![1, 3, 4], &[2][..]));
        assert!(!record(&now, 4).held_back);

        three.set_election_timeout(true);
        four.set_election_timeout(true);
        transfer(&three, &four, 3).await;
        transfer(&four, &four, 1).await;
        // The leader transfers leadership before it leaves.
        change(&four, Change::Remove(1)).await;
        let now = members(&four).await;
        assert_eq!((voters(&now), &now.retired_node_ids[..]), (vec![3, 4], &[1, 2][..]));
        stop.store(true, Ordering::Relaxed);
    };
    let ((count, position), ()) = tokio::join!(load(&three, &stop), changes);
    assert!(count > 10, "{count} proposals only");
    for tag in 0..count {
        assert_applied(&three, position, tag).await;
        assert_applied(&four, position, tag).await;
    }
    // A removed id can neither join nor read.
    let refused = four.raft.join(two.info.clone(), ABSENCE, TEST_TIMEOUT).await;
    let refused = match refused {
        Err(error) if error.kind == ErrorKind::Redirect => {
            three.raft.join(two.info.clone(), ABSENCE, TEST_TIMEOUT).await.unwrap_err()
        }
        other => other.unwrap_err(),
    };
    assert!(refused.kind == ErrorKind::Denied && refused.message.contains("never taken back"));
    let mut ghost = cluster.client(&three, "two");
    let read = ghost
        .read_position(v1::ReadPositionRequest { node_id: 2, is_routine: false })
        .await
        .unwrap_err();
    assert_eq!(read.code(), tonic::Code::PermissionDenied, "{read:?}");
    for node in [one, two, three, four] {
        node.kill().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_leader_stays_if_its_successor_does_not_catch_up() {
    let cluster = RaftTestCluster::new(Compaction::default());
    let [one, two, three] = cluster.start_three().await;
    three.kill().await;
    propose(&one, 1).await;
    let refused = one.raft.transfer_leadership(NodeId(3)).await.unwrap_err();
    assert!(
        refused.message.contains(&format!("super-node {} did not catch up", NodeId(3))),
        "{refused}"
    );
    assert_applied(&two, propose(&two, 2).await, 2).await;
    assert!(one.raft.is_leader());
    for node in [one, two] {
        node.kill().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_transfer_that_another_voter_wins_is_not_reported_as_done() {
    let cluster = RaftTestCluster::new(Compaction::default());
    let [one, two, three] = cluster.start_three().await;
    assert_applied(&three, propose(&one, 1).await, 1).await;
    // The successor has the whole log, and still counts as up.
    three.kill().await;
    two.set_election_timeout(true);
    let outcome = one.raft.apply_change(RequestedChange::Transfer(NodeId(3)), None, None).await;
    assert!(outcome.is_err(), "{outcome:?}");
    assert_applied(&two, propose(&one, 2).await, 2).await;
    for node in [one, two] {
        node.kill().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_wiped_super_node_replaces_its_old_id() {
    let cluster = RaftTestCluster::new(Compaction::default());
    let [one, two, three] = cluster.start_three().await;
    propose(&one, 1).await;
    let old = three.kill().await;
    let three = cluster.start("three", 33, cluster.directory(), false).await;
    three.raft.learn_address(&one.info);
    let early = one.raft.join(three.info.clone(), TEST_TIMEOUT, TEST_TIMEOUT).await.unwrap_err();
    assert!(early.kind == ErrorKind::Denied && early.message.contains("stop that one"), "{early}");
    assert_eq!(voters(&members(&one).await), [1, 2, 3]);

    tokio::time::sleep(ABSENCE).await;
    let stop = AtomicBool::new(false);
    let joining = async {
        one.raft.join(three.info.clone(), ABSENCE, TEST_TIMEOUT).await.unwrap();
        stop.store(true, Ordering::Relaxed);
    };
    let ((count, position), ()) = tokio::join!(load(&two, &stop), joining);
    let now = members(&two).await;
    assert_eq!((voters(&now), &now.retired_node_ids[..]), (vec![1, 2, 33], &[3][..]));
    assert_applied(&three, position, count - 1).await;
    // A restart with the old id and data is refused, and causes no election.
    let term = now.term;
    let ghost = cluster.start("three", 3, old, false).await;
    ghost.raft.learn_address(&one.info);
    ghost.raft.learn_address(&two.info);
    let refused = ghost.raft.read_barrier(ABSENCE).await.unwrap_err();
    assert_eq!(refused.kind, ErrorKind::Denied, "{refused}");
    assert_applied(&three, propose(&three, 99).await, 99).await;
    assert_eq!(members(&two).await.term, term);
    for node in [one, two, three, ghost] {
        node.kill().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_membership_records_the_new_address_of_a_moved_super_node() {
    let cluster = RaftTestCluster::new(Compaction::default());
    let [one, two, three] = cluster.start_three().await;
    let before = record(&members(&one).await, 2);
    let data = two.kill().await;
    let two = cluster.start("two", 2, data, false).await;
    assert_ne!(two.info.cluster_address, before.cluster_address);
    one.raft.learn_address(&two.info);
    two.raft.learn_address(&one.info);
    let moved = async {
        while record(&members(&one).await, 2).cluster_address != two.info.cluster_address {
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    };
    tokio::time::timeout(TEST_TIMEOUT, moved).await.unwrap();
    assert_applied(&two, propose(&three, 7).await, 7).await;
    for node in [one, two, three] {
        node.kill().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_change_that_would_lose_the_quorum_is_refused() {
    let cluster = RaftTestCluster::new(Compaction::default());
    let [one, two, three] = cluster.start_three().await;
    three.kill().await;
    tokio::time::sleep(Duration::from_millis(super::super::members::UP_WINDOW_MS)).await;
    let initial = members(&one).await;
    let up: BTreeSet<u64> =
        initial.members.iter().filter(|member| member.up).map(|member| member.node_id).collect();
    assert_eq!(up, [1, 2].into());
    let refused = request_change(&one, &initial, Change::Remove(2)).await.unwrap_err();
    assert_eq!((refused.rule.as_str(), refused.for_now), ("quorum", false), "{refused:?}");
    let refused = request_change(&one, &initial, Change::Transfer(3)).await.unwrap_err();
    assert_eq!(refused.rule, "down", "{refused:?}");
    assert_eq!(members(&one).await.position, initial.position);
    change(&one, Change::Remove(3)).await;
    assert_eq!(voters(&members(&two).await), [1, 2]);
    for node in [one, two] {
        node.kill().await;
    }
}
