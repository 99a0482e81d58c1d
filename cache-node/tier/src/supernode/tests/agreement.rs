//! Tests that differences between the super-nodes' indexes are detected.

use shoal_proto::wire::v1::change_membership_request::Change;
use shoal_proto::wire::v1::{self, Verdict};
use shoal_proto::{ErrorKind, NodeId, ObjectId, RpcError};

use super::rig::{TestMember, TestSuperNode, TierRig, eventually};
use super::tiers::{change, three, wait_for_three_voters};

/// Runs an audit, and returns each super-node's verdict.
async fn verdicts(super_node: &TestSuperNode) -> Vec<(u64, Verdict)> {
    let verified = super_node.node.verify().await.unwrap().super_nodes;
    verified.iter().map(|one| (one.node_id, one.verdict())).collect()
}

async fn announce(by: &mut TestMember, complete: Vec<u8>) {
    let node_id = by.info.node_id;
    let all = v1::AnnounceRequest { node_id, complete: complete.into(), ..Default::default() };
    by.client.announce(all).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn audit_identifies_a_corrupted_index() {
    let rig = TierRig::new();
    let [one, two, three] = three(&rig).await;
    let mut a = rig.member("a", 11, &one).await;
    announce(&mut a, vec![7; 12 * 9]).await;
    use Verdict::{Different, Same};
    assert_eq!(verdicts(&two).await, [(1, Same), (2, Same), (3, Same)]);

    // Flip one bit of one row, as a bad disk might. The running digest cannot detect this.
    let db = three.node.index.db();
    let holders = db.cf_handle("holders").unwrap();
    let mut slots = db.get_cf(holders, [7; 12]).unwrap().unwrap();
    slots[0] ^= 4;
    db.put_cf(holders, [7; 12], slots).unwrap();
    drop(db);
    assert_eq!(verdicts(&two).await, [(1, Same), (2, Same), (3, Different)]);
    assert_eq!(three.node.status().diverged, None);
    let node_id = 11;
    let reply = a.client.verify(v1::VerifyRequest { node_id }).await.unwrap().into_inner();
    assert_eq!(reply.super_nodes[2].name, "s3");
    assert!(reply.super_nodes[2].records > 0 && reply.position > 0);
    for node in [one, two, three] {
        node.kill().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn diverged_replica_replaces_its_index() {
    let rig = TierRig::new();
    // The faulty replica is the leader.
    let [wrong, two, three] = three(&rig).await;
    change(&wrong, Change::Transfer(1)).await;
    eventually("s1 is the leader", || two.node.status().leader == Some(NodeId(1))).await;
    let mut a = rig.member("a", 11, &two).await;
    wrong.node.index.make_faulty();
    announce(&mut a, vec![7; 12]).await;
    eventually("the difference", || wrong.node.status().diverged.is_some()).await;
    assert!(!wrong.node.status().in_touch);
    let refused = rig.client("a", &wrong).verify(v1::VerifyRequest { node_id: 11 }).await;
    assert_eq!(RpcError::from(refused.unwrap_err()).kind, ErrorKind::Retry);
    eventually("the diverged super-node stops", || wrong.node.tasks.is_stopped()).await;
    eventually("another leader", || two.node.status().leader.is_some_and(|id| id.0 != 1)).await;
    assert_eq!(two.node.status().diverged.or(three.node.status().diverged), None);

    let data = wrong.kill().await;
    let one = rig.start("s1", 1, data, &[&two, &three]).await;
    wait_for_three_voters(&one).await;
    let object = ObjectId::new([7; 32]);
    assert_eq!(one.node.index.holders(&object).unwrap().len(), 1, "fetched from another voter");
    use Verdict::Same;
    assert_eq!(verdicts(&one).await, [(1, Same), (2, Same), (3, Same)]);
    for node in [one, two, three] {
        node.kill().await;
    }
}
