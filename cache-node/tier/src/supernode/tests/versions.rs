//! Tests that members of release 0.1 cannot join.

use shoal_proto::ErrorKind;
use shoal_proto::wire::v1;
use tonic::Code;

use super::rig::{TierRig, info};

fn released(name: &str, id: u64, role: v1::Role) -> v1::NodeInfo {
    v1::NodeInfo { version: "0.1.0".into(), ..info(name, id, role, "127.0.0.1:1") }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn members_of_release_0_1_are_told_to_upgrade() {
    let rig = TierRig::new();
    let one = rig.single().await;
    let refused = rig.member_at(released("old", 11, v1::Role::Node), &one, 0).await.err().unwrap();
    assert!(
        refused.kind == ErrorKind::Denied && refused.message.contains("upgrade old"),
        "{refused}"
    );
    let node = Some(released("s2", 2, v1::Role::Super));
    let join = v1::JoinRequest { cluster_id: "test".into(), node, ..Default::default() };
    let refused = rig.client("s2", &one).join(join).await.unwrap_err();
    assert_eq!(refused.code(), Code::PermissionDenied);
    assert!(refused.message().contains("upgrade s2"), "{refused}");
    one.kill().await;
}
