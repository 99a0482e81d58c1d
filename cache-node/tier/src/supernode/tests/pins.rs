//! Tests that members of release 0.1 never receive a command about pins.

use shoal_proto::ErrorKind;
use shoal_proto::wire::v1;
use tonic::Code;

use super::rig::{TierRig, eventually, info};
use crate::pins::tests::{begin, change};

fn released(name: &str, id: u64, role: v1::Role, auto: bool) -> v1::NodeInfo {
    v1::NodeInfo { version: "0.1.0".into(), auto, ..info(name, id, role, "127.0.0.1:1") }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn pins_and_super_nodes_of_release_0_1_exclude_each_other() {
    let rig = TierRig::new();
    let one = rig.single().await;
    let plain = rig.member_at(released("plain", 11, v1::Role::Node, false), &one, 0).await.unwrap();
    let standby = released("standby", 12, v1::Role::Node, true);
    let running = rig.member_at(standby.clone(), &one, 0).await.unwrap();

    let refused = one.node.change_pin(change(1, begin(1, 0))).await.unwrap_err();
    assert!(refused.message.starts_with("standby runs version 0.1.0"), "{refused}");
    assert!(!one.node.index.has_used_pins());

    running.leave().await;
    let is_down = || one.node.index.member(shoal_proto::NodeId(12)).is_none_or(|it| !it.up);
    eventually("the standby is down", is_down).await;
    assert_eq!(one.node.change_pin(change(1, begin(1, 0))).await.unwrap().refusal, "");
    eventually("the pin is applied", || one.node.index.has_used_pins()).await;

    let refused = rig.member_at(standby, &one, 0).await.err().unwrap();
    assert!(refused.kind == ErrorKind::Denied && refused.message.contains("pins"), "{refused}");
    let node = Some(released("s2", 2, v1::Role::Super, false));
    let join = v1::JoinRequest { cluster_id: "test".into(), node, ..Default::default() };
    let refused = rig.client("s2", &one).join(join).await.unwrap_err();
    assert_eq!(refused.code(), Code::PermissionDenied);
    assert!(refused.message().contains("this cluster uses pins"), "{refused}");
    plain.leave().await;
    one.kill().await;
}
