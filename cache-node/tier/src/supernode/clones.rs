//! Refuses a second process that claims the name of a running member, as a cloned server does.
//!
//! The process that answers at the address in the index keeps the name. If none answers, the
//! newcomer is admitted, since the member may have moved. Purges do not depend on this decision:
//! the ledger waits for every instance that has a lease.
//!
//! Session leases belong to an *instance*: a hash of the machine's boot and the locked data
//! directory. A clone's acknowledgement thus does not count for its original, and a restart does
//! not delay purges. A clone that includes the machine's memory has the same instance.

use futures::future::join_all;
use shoal_base::membership::Member;
use shoal_base::rpc::{Channels, with_deadline};
use shoal_proto::RpcError;
use shoal_proto::wire::v1;
use shoal_proto::wire::v1::index_client::IndexClient;

use super::environment::SuperNodeEnv;
use super::index::MemberEntry;
use super::{SuperConfig, checks};
use crate::facts::{self, IDENTIFY_DEADLINE_MS};
use crate::ms;

/// PURE. The instance that sent `hello`. Release 0.1 reports none, so its address is used.
pub(super) fn read_instance(hello: &v1::Hello) -> u64 {
    match (hello.instance, &hello.node) {
        (0, Some(info)) => facts::hash_to_instance(&[info.cluster_address.as_bytes()]),
        (instance, _) => instance,
    }
}

/// PURE. Whether the member of `entry` may be a different process from the sender of `hello`.
/// After the loss of a super-node thousands of nodes open new sessions, and those must not cost an
/// extra call each.
fn may_be_another_process(entry: &MemberEntry, info: &v1::NodeInfo, hello: &v1::Hello) -> bool {
    let has_moved = entry.member.cluster_address != info.cluster_address;
    let continues = entry.session_id == hello.last_session_id;
    has_moved || entry.member.up && hello.instance != 0 && !continues
}

/// Checks that no other process runs under the name in `hello`.
///
/// # Errors
/// `Denied` when another process uses the name.
pub(super) async fn check_hello(
    env: &impl SuperNodeEnv,
    hello: &v1::Hello,
) -> Result<(), RpcError> {
    let Some(info) = &hello.node else { return Ok(()) };
    let entry = env.index().members_snapshot().find_named(&info.name).cloned();
    let Some(entry) = entry.filter(|entry| may_be_another_process(entry, info, hello)) else {
        return Ok(());
    };
    check_running(&entry.member, env.identify(&entry.member).await, hello.instance)
}

/// Checks that no other process runs under the name of a starting super-node. This must happen
/// before Raft starts: two copies of one log would vote twice.
///
/// # Errors
/// `Denied` when another process uses the name.
pub async fn check_not_cloned(
    config: &SuperConfig,
    channels: &Channels,
    instance: u64,
) -> Result<(), RpcError> {
    let me = &config.me;
    let others = config.seeds.iter().filter(|seed| **seed != me.cluster_address);
    let queries = others.map(|address| async move {
        let mut client = IndexClient::new(channels.channel_to(address, "").ok()?);
        let whois = client.whois(v1::WhoisRequest::default());
        let reply = with_deadline(ms(IDENTIFY_DEADLINE_MS), whois).await.ok()?;
        checks::check_cluster(&config.cluster_id, &reply.cluster_id).ok()?;
        let mut known = reply.node.into_iter().chain(reply.super_nodes);
        let info = known.find(|it| it.name == me.name && it.cluster_address != me.cluster_address);
        let member = Member::try_from(v1::Member { info, ..Default::default() }).ok()?;
        check_running(&member, facts::identify(channels, &member).await, instance).err()
    });
    join_all(queries).await.into_iter().flatten().next().map_or(Ok(()), Err)
}

/// PURE. Fails if `running`, the process at the address of `member`, is another instance with the
/// same name.
fn check_running(
    member: &Member,
    running: Option<v1::IdentifyReply>,
    instance: u64,
) -> Result<(), RpcError> {
    let Member { name, cluster_address, .. } = member;
    if running.is_none_or(|running| running.name != *name || running.instance == instance) {
        return Ok(());
    }
    Err(RpcError::denied(format!(
        "{name} is refused: another process runs as {name} at {cluster_address}; if this server is \
         a clone, empty its node.data_dir and give it its own node.name and certificate. To move \
         {name} here, stop the other process"
    )))
}

#[cfg(test)]
mod tests {
    use shoal_proto::NodeId;

    use super::*;

    fn member(address: &str, up: bool) -> Member {
        Member { cluster_address: address.into(), up, ..Member::node(NodeId(1), "a") }
    }

    #[test]
    fn member_is_probed_only_if_it_does_not_resume_its_session() {
        let needs_probe = |up, address, last_session_id| {
            let known = member("here:1", up).into();
            let entry =
                MemberEntry { member: known, session_id: 7, super_node: NodeId(9), position: 1 };
            let hello = v1::Hello { instance: 5, last_session_id, ..Default::default() };
            may_be_another_process(&entry, &(&member(address, true)).into(), &hello)
        };
        assert!(!needs_probe(true, "here:1", 7) && !needs_probe(false, "here:1", 0));
        assert!(needs_probe(true, "here:1", 0), "a clone may advertise the original's address");
        assert!(needs_probe(true, "there:1", 0) && needs_probe(false, "there:1", 0));
    }

    #[test]
    fn only_another_instance_with_the_same_name_is_refused() {
        let check = |name: &str, instance| {
            let running = v1::IdentifyReply { name: name.into(), instance };
            check_running(&member("here:1", true), Some(running), 5)
        };
        assert!(check("a", 6).unwrap_err().message.contains("runs as a at here:1"));
        assert_eq!((check("a", 5), check("b", 6)), (Ok(()), Ok(())));
        assert_eq!(check_running(&member("here:1", true), None, 5), Ok(()));
    }
}
