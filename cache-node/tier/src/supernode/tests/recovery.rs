//! Tests of recovering a tier from one survivor after it has lost its majority.

use tempfile::TempDir;

use shoal_proto::NodeId;
use shoal_proto::wire::v1;
use shoal_proto::wire::v1::acquire_reply::Answer;

use super::super::raft::StopReason;
use super::super::raft::recovery::{RecoveryError, RecoveryResult, Survivor, inspect, recover};
use super::TIMEOUT;
use super::purges::purge_site;
use super::rig::{TestSuperNode, TierRig, eventually, head, key};
use super::tiers::three;

fn survivor(data: &TempDir, name: &str, id: u64) -> Survivor {
    Survivor {
        is_restored: false,
        cluster_id: "test".parse().unwrap(),
        node_id: NodeId(id),
        name: name.to_owned(),
        dir: data.path().to_owned(),
    }
}

async fn publish(rig: &TierRig, at: &TestSuperNode) {
    let mut a = rig.member("a", 11, at).await;
    let Answer::Fill(lease) = a.acquire(key(1), |_| {}).await else { panic!("no lease") };
    assert!(a.publish(lease.lease_id, head(key(1), 9, lease.fence_position)).await.current);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn survivor_recovers_the_tier_and_dropped_members_are_refused() {
    let rig = TierRig::new();
    let [one, two, three] = three(&rig).await;
    publish(&rig, &two).await;
    eventually("the head is here", || one.node.index.head(&key(1)).unwrap().is_some()).await;
    let old_term = one.node.status().term;
    let data = one.kill().await;
    let two_data = two.kill().await;
    let three_data = three.kill().await;

    let one = survivor(&data, "s1", 1);
    let plan = inspect(&one).await.unwrap();
    assert_eq!(inspect(&one).await.unwrap(), plan, "inspecting changes nothing");
    let dropped: Vec<_> =
        plan.dropped.iter().map(|d| (d.node_id.0, &d.name[..], d.voter)).collect();
    assert_eq!(dropped, [(2, "s2", true), (3, "s3", true)]);
    assert!(plan.token.starts_with("recover-s1-") && plan.applied <= plan.last.1, "{plan:?}");
    let wrong = recover(&one, "recover-s1-00000000").await.unwrap_err();
    assert!(matches!(wrong, RecoveryError::Token { .. }), "{wrong}");
    assert_eq!(inspect(&one).await.unwrap(), plan, "a wrong token changes nothing");
    let RecoveryResult { position, generation } = recover(&one, &plan.token).await.unwrap();
    assert!(generation == 1 && position > plan.last.1 + 1_000_000);
    let again = recover(&one, &plan.token).await.unwrap_err();
    assert!(matches!(again, RecoveryError::Alone(_)), "{again}");

    let one = rig.start("s1", 1, data, &[]).await;
    eventually("it is the only voter and the leader", || one.node.status().in_touch).await;
    let members = one.node.raft.members(TIMEOUT).await.unwrap();
    assert_eq!(members.members.len(), 1);
    assert_eq!(members.retired_node_ids, [2, 3]);
    assert!(members.term > old_term + 900 && members.position >= position);
    // Committed data on the survivor is kept, and the tier accepts writes and purges again.
    assert!(one.node.index.head(&key(1)).unwrap().is_some());
    let member = rig.member("b", 12, &one).await;
    let reply = tokio::time::timeout(TIMEOUT, purge_site(rig.client("b", &one), 12, "docs"));
    assert!(reply.await.unwrap().position > position);
    drop(member);

    // The dropped super-nodes return with their old data. Together they are a majority of the old
    // tier, yet neither becomes the leader.
    let two = rig.start("s2", 2, two_data, &[&one]).await;
    let three = rig.start("s3", 3, three_data, &[&one, &two]).await;
    for lost in [&two, &three] {
        eventually("it has stopped as superseded", || {
            lost.node.status().ended == Some(StopReason::Superseded)
        })
        .await;
        assert!(!lost.node.status().in_touch);
    }
    let join = v1::JoinRequest {
        cluster_id: "test".into(),
        node: Some(two.info.clone()),
        ..Default::default()
    };
    let refused = rig.client("s2", &one).join(join).await.unwrap_err();
    assert_eq!(refused.code(), tonic::Code::PermissionDenied, "{refused:?}");
    let two_data = two.kill().await;
    let _ = three.kill().await;
    let refused = rig.try_start("s2", 2, two_data, &[&one]).await.err().unwrap().to_string();
    assert!(refused.contains("recovered without this super-node"), "{refused}");

    // With empty data directories they join the recovered tier as new members.
    let two = rig.start("s2", 22, TempDir::new().unwrap(), &[&one]).await;
    eventually("it has a vote", || two.node.status().voter && two.node.status().in_touch).await;
    assert_eq!(two.node.raft.generation(), 1);
    assert!(two.node.index.is_retired(NodeId(2)), "it has the whole state");
    two.kill().await;
    one.kill().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn recovery_refuses_a_sole_voter_and_foreign_data() {
    let rig = TierRig::new();
    let one = rig.single().await;
    let data = one.kill().await;
    let alone = inspect(&survivor(&data, "s1", 1)).await.unwrap_err();
    assert!(matches!(alone, RecoveryError::Alone(_)), "{alone}");
    // The directory of another super-node or cluster is not touched.
    let foreign = inspect(&survivor(&data, "s2", 2)).await.unwrap_err().to_string();
    assert!(foreign.contains("belongs to super-node"), "{foreign}");
    let never = TempDir::new().unwrap();
    std::fs::create_dir(never.path().join("raft")).unwrap();
    let empty = inspect(&survivor(&never, "s3", 3)).await.unwrap_err();
    assert!(matches!(empty, RecoveryError::NoLog(_)), "{empty}");
    assert_eq!(std::fs::read_dir(never.path().join("raft")).unwrap().count(), 0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn old_tier_stops_when_it_meets_the_recovered_one() {
    let rig = TierRig::new();
    let [one, two, three] = three(&rig).await;
    let data = one.kill().await;
    let two_data = two.kill().await;
    let three_data = three.kill().await;
    let one = survivor(&data, "s1", 1);
    recover(&one, &inspect(&one).await.unwrap().token).await.unwrap();

    // The other two were not lost after all, and do not know about the recovery.
    let two = rig.start("s2", 2, two_data, &[]).await;
    let three = rig.start("s3", 3, three_data, &[&two]).await;
    eventually("the old tier continues", || {
        two.node.status().in_touch && three.node.status().in_touch
    })
    .await;
    let one = rig.start("s1", 1, data, &[&two, &three]).await;
    for lost in [&two, &three] {
        eventually("it has stopped as superseded", || {
            lost.node.status().ended == Some(StopReason::Superseded)
        })
        .await;
    }
    eventually("the survivor continues", || one.node.status().in_touch).await;
    assert_eq!(one.node.status().ended, None);
    for node in [one, two, three] {
        node.kill().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_second_tier_ends_when_it_meets_the_first() {
    let rig = TierRig::new();
    let one = rig.single().await;
    let two = rig.start("s2", 2, TempDir::new().unwrap(), &[]).await;
    eventually("it founds a tier of its own", || two.node.status().in_touch).await;
    let data = two.kill().await;
    let two = rig.start("s2", 2, data, &[&one]).await;
    eventually("it has stopped as a second tier", || {
        two.node.status().ended == Some(StopReason::SecondTier)
    })
    .await;
    assert!(one.node.status().in_touch && one.node.status().ended.is_none());
    one.kill().await;
    two.kill().await;
}

fn copy_disk(data: &TempDir) -> TempDir {
    let copy = TempDir::new().unwrap();
    let mut command = std::process::Command::new("cp");
    command.arg("-a").arg(data.path().join("raft")).arg(copy.path());
    assert!(command.status().unwrap().success());
    copy
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restored_majority_does_not_continue_the_log_of_another_voter() {
    let rig = TierRig::new();
    let [one, two, three] = three(&rig).await;
    for voter in [&one, &two, &three] {
        eventually("the history has begun", || voter.node.index.mark().is_some()).await;
    }
    let one_data = one.kill().await;
    let two_data = two.kill().await;
    let three_data = three.kill().await;
    let snapshot = copy_disk(&two_data);

    // Two majorities commit entries, each with its own copy of the second voter's disk.
    let two = rig.start("s2", 2, two_data, &[]).await;
    let three = rig.start("s3", 3, three_data, &[&two]).await;
    eventually("the log grows", || three.node.is_registered()).await;
    let mark = three.node.index.mark().unwrap();
    eventually("it is in touch", || three.node.status().in_touch).await;
    let _lost = two.kill().await;
    let three_data = three.kill().await;
    let one = rig.start("s1", 1, one_data, &[]).await;
    let two = rig.start("s2", 2, snapshot, &[&one]).await;
    eventually("the restored log grows", || one.node.is_registered() && two.node.is_registered())
        .await;

    let three = rig.start("s3", 3, three_data, &[&one, &two]).await;
    eventually("the fork is noticed", || {
        [&one, &two, &three].iter().any(|it| it.node.status().ended == Some(StopReason::Restored))
    })
    .await;
    assert!(three.node.index.has_mark(mark) && !three.node.is_registered());
    for node in [one, two, three] {
        node.kill().await;
    }
}
