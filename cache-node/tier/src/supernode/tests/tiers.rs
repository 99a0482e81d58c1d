//! Tests of a tier of three super-nodes.

use std::sync::atomic::Ordering;

use shoal_proto::NodeId;
use shoal_proto::wire::v1;
use shoal_proto::wire::v1::acquire_reply::Answer;
use shoal_proto::wire::v1::change_membership_reply::Outcome;
use shoal_proto::wire::v1::change_membership_request::Change;
use tempfile::TempDir;

use super::super::raft::StopReason;
use super::TIMEOUT;
use super::purges::purge_site;
use super::rig::{TestSuperNode, TierRig, eventually, head, key};

pub(super) async fn three(rig: &TierRig) -> [TestSuperNode; 3] {
    let one = rig.start("s1", 1, TempDir::new().unwrap(), &[]).await;
    let two = rig.start("s2", 2, TempDir::new().unwrap(), &[&one]).await;
    let three = rig.start("s3", 3, TempDir::new().unwrap(), &[&one, &two]).await;
    let all = [one, two, three];
    for each in &all {
        wait_for_three_voters(each).await;
    }
    // A view lists the third voter during the joint change, when the tier still needs both others.
    let settled = async {
        loop {
            match all[0].node.raft.members(TIMEOUT).await {
                Ok(members) if !members.joint => return members.position,
                _ => tokio::time::sleep(crate::ms(10)).await,
            }
        }
    };
    let position = tokio::time::timeout(TIMEOUT, settled).await.unwrap();
    let is_applied = || all.iter().all(|each| each.node.status().applied >= position);
    eventually("all have applied the membership", is_applied).await;
    all
}

/// Waits until `super_node` is in touch and sees three voters that are up.
pub(super) async fn wait_for_three_voters(super_node: &TestSuperNode) {
    eventually("a tier of three", || {
        let view = super_node.node.view().borrow().clone();
        let voting = view.voters().filter(|member| member.up).count() == 3;
        voting && view.leader.is_some() && super_node.node.status().in_touch
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn any_super_node_serves_and_purges_reach_all() {
    let rig = TierRig::new();
    let [one, two, three] = three(&rig).await;
    let mut a = rig.member("a", 11, &one).await;
    let mut b = rig.member("b", 12, &two).await;
    a.wait_for_view("b", |view| view.member(NodeId(12)).is_some_and(|member| member.up)).await;
    let Answer::Fill(lease) = a.acquire(key(1), |_| {}).await else { panic!("no lease") };
    assert!(a.publish(lease.lease_id, head(key(1), 9, lease.fence_position)).await.current);
    eventually("the head at two", || two.node.index.head(&key(1)).unwrap().is_some()).await;
    assert!(matches!(b.acquire(key(1), |_| {}).await, Answer::Have(_)));

    let purging = purge_site(rig.client("a", &three), 11, "docs");
    let reply = tokio::time::timeout(TIMEOUT, purging).await.unwrap();
    assert_eq!((reply.nodes_acknowledged, reply.nodes_expired), (2, 0));
    assert!(*a.probe.fences.borrow() >= reply.position);
    assert!(*b.probe.fences.borrow() >= reply.position);
    assert!(matches!(b.acquire(key(1), |_| {}).await, Answer::Fill(_)));
    for node in [one, two, three] {
        node.kill().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn leader_without_a_quorum_is_not_reported_as_leader() {
    let rig = TierRig::new();
    let mut all = Vec::from(three(&rig).await);
    let leader_gauge = |of: &TestSuperNode| of.node.metrics.leader.get();
    eventually("exactly one leader", || all.iter().map(leader_gauge).sum::<i64>() == 1).await;
    let leader = all.remove(all.iter().position(|of| leader_gauge(of) == 1).unwrap());
    for follower in all {
        follower.kill().await;
    }
    eventually("it has lost its quorum", || leader_gauge(&leader) == 0).await;
    leader.kill().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn lost_super_node_is_declared_down_and_can_return() {
    let rig = TierRig::new();
    let [one, two, three] = three(&rig).await;
    let lonely = rig.member("lonely", 13, &one).await;
    let b = rig.member("b", 12, &two).await;

    // The leader is lost, together with the member that had its session there.
    let data = one.kill().await;
    lonely.die().await;
    b.wait_for_view("the loss", |view| {
        let down = |id| view.member(NodeId(id)).is_some_and(|member| !member.up);
        down(1) && down(13) && view.leader.is_some_and(|id| id.0 != 1)
    })
    .await;
    assert!(!b.probe.closed.load(Ordering::Relaxed), "b's own session continues");

    // No member holds a lease from the lost super-node any more, so a purge completes without it.
    let purging = purge_site(rig.client("b", &three), 12, "docs");
    let reply = tokio::time::timeout(TIMEOUT, purging).await.unwrap();
    assert_eq!(reply.nodes_acknowledged, 1);

    // The lost super-node returns at another address.
    let one = rig.start("s1", 1, data, &[&two, &three]).await;
    for each in [&one, &two, &three] {
        wait_for_three_voters(each).await;
    }
    assert!(one.node.status().fence_position >= reply.position);

    // A super-node that stops gracefully notifies the tier, and ends its members' sessions at once.
    let other = rig.member("c", 14, &three).await;
    three.stop().await;
    assert!(other.probe.closed.load(Ordering::Relaxed));
    b.wait_for_view("the graceful stop", |view| {
        view.member(NodeId(3)).is_some_and(|member| !member.up)
    })
    .await;
    one.kill().await;
    two.kill().await;
}

/// Requests `change` until it is made.
pub(super) async fn change(at: &TestSuperNode, change: Change) {
    let raft = &at.node.raft;
    loop {
        let members = raft.members(TIMEOUT).await.unwrap();
        let request = v1::ChangeMembershipRequest {
            node_id: 0,
            expected_position: members.position,
            expected_hash: members.hash,
            change: Some(change.clone()),
        };
        let reply = raft.change_membership(request, TIMEOUT).await.unwrap();
        match reply.outcome.unwrap() {
            Outcome::Position(_) => return,
            // The leader may record the new address of a restarted super-node at any time.
            Outcome::Refused(refusal) if refusal.rule == "stale" => {}
            Outcome::Refused(refusal) => assert!(refusal.for_now, "{refusal:?}"),
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_removed_super_node_stops_and_stays_out() {
    let rig = TierRig::new();
    let [one, two, three] = three(&rig).await;
    let member = rig.member("a", 11, &two).await;
    change(&one, Change::Remove(2)).await;
    eventually("it has stopped as removed", || {
        two.node.status().ended == Some(StopReason::Removed)
    })
    .await;
    eventually("its member's session has ended", || member.probe.closed.load(Ordering::Relaxed))
        .await;
    assert!(!two.node.status().in_touch);
    let data = two.kill().await;
    let refused = rig.try_start("s2", 2, data, &[&one, &three]).await.err().unwrap();
    let text = refused.to_string();
    assert!(text.contains("removed from the tier; empty the data directory"), "{text}");
    // With an empty data directory it joins as a new member.
    let two = rig.start("s2", 22, TempDir::new().unwrap(), &[&one, &three]).await;
    wait_for_three_voters(&two).await;
    for node in [one, two, three] {
        node.kill().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_demoted_super_node_follows_and_asks_for_no_vote() {
    let rig = TierRig::new();
    let [one, two, three] = three(&rig).await;
    change(&one, Change::Demote(3)).await;
    eventually("it is held back", || three.node.status().held_back).await;
    let data = three.kill().await;
    // It does not ask for a vote even after a restart.
    let three = rig.start("s3", 3, data, &[&one, &two]).await;
    eventually("it is in touch", || three.node.status().in_touch).await;
    let member = rig.member("a", 11, &three).await;
    assert!(!three.node.status().voter && three.node.status().held_back);
    assert_eq!(one.node.status().ended, None);
    change(&three, Change::Promote(3)).await;
    for each in [&one, &two, &three] {
        wait_for_three_voters(each).await;
    }
    drop(member);
    for node in [one, two, three] {
        node.kill().await;
    }
}
