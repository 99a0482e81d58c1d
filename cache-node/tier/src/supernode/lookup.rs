//! A super-node as the home of keys: looks up holders in the index, and publishes filled objects.

use shoal_proto::limits::{HOLDERS_ANSWERED_MAX, WRITE_DEADLINE_MS};
use shoal_proto::wire::v1::{self, command::Command};
use shoal_proto::{LeaseId, NodeId, ObjectId, ObjectRef, RpcError, wire};

use super::environment::SuperNodeEnv;
use super::index::{HolderSample, Index, IndexedHolders};
use crate::home::{self, HolderLookup, Holding, KeyQuery, LeaseClaim, LiveHolder};

/// Finds the object of a key, if live holders have all of it between them.
pub(super) fn find(
    index: &Index,
    request: &KeyQuery,
    now_unix_ms: u64,
    is_live: impl Fn(NodeId) -> bool,
) -> Result<HolderLookup, RpcError> {
    let Some(head) = index.head(&request.key).map_err(RpcError::bug)? else {
        return Ok(HolderLookup::default());
    };
    let object = wire::id_from::<ObjectId>("object_id", &head.object_id)?;
    let publisher = NodeId(head.publisher_node_id);
    // Rotate the sample after each failed holder, so that the node gets different ones.
    let rotation = request.node.0.wrapping_add(request.failed.len() as u64);
    let known = find_holders(index, &object, HolderSample { preferred: publisher, rotation })?;
    Ok(select_usable_holders(index, request, head, known, now_unix_ms, is_live))
}

/// Like [`find`], but never waits; `None` if [`Index::read_cached`] cannot answer.
pub(super) fn find_cached(
    index: &Index,
    request: &KeyQuery,
    now_unix_ms: u64,
    is_live: impl Fn(NodeId) -> bool,
) -> Option<HolderLookup> {
    let cached = index.read_cached(&request.key)?;
    let Some(head) = cached.head else { return Some(HolderLookup::default()) };
    let known = add_members(index, cached.holders);
    Some(select_usable_holders(index, request, head, known, now_unix_ms, is_live))
}

fn select_usable_holders(
    index: &Index,
    request: &KeyQuery,
    head: v1::IndexHead,
    mut known: Vec<LiveHolder>,
    now_unix_ms: u64,
    is_live: impl Fn(NodeId) -> bool,
) -> HolderLookup {
    known.retain(|holder| {
        holder.member.id != request.node && !request.failed.contains(&holder.member.id)
    });
    let mut holders = known.clone();
    holders.retain(|holder| is_live(holder.member.id));
    if !home::have_all_chunks(&holders, head.chunk_count) {
        // A broken session does not prove that the node is lost. The node is down only once its
        // lease has also expired; from then on, clients must not wait for it.
        holders = known;
        holders.retain(|holder| holder.member.up);
    }
    if !home::have_all_chunks(&holders, head.chunk_count) {
        return HolderLookup::default();
    }
    let known_stale =
        request.stale.is_some_and(|stale| stale.as_bytes().as_slice() == head.manifest_id.as_ref());
    // A node may know a purge that this index does not, from a tier that this one replaces.
    let is_purged = head.fence_position < request.since;
    let fresh = now_unix_ms < head.fresh_until_ms && !known_stale && !is_purged;
    let requester = index.member(request.node);
    let holders = home::select_holders(holders, NodeId(head.publisher_node_id), requester.as_ref());
    HolderLookup { head: Some(head), holders, fresh }
}

/// Returns the holders of an object, live or not. For a very popular object, returns only a sample.
pub(super) fn find_holders(
    index: &Index,
    object: &ObjectId,
    interest: HolderSample,
) -> Result<Vec<LiveHolder>, RpcError> {
    Ok(add_members(index, index.sample_holders(object, interest).map_err(RpcError::bug)?))
}

/// Replaces the ids of holders by their members, and drops those that are no longer members.
fn add_members(index: &Index, holders: Vec<(NodeId, Holding)>) -> Vec<LiveHolder> {
    holders
        .into_iter()
        .filter_map(|(id, holding)| {
            Some(LiveHolder { member: index.member_entry(id)?.member, holding })
        })
        .collect()
}

/// Returns the live holders of many objects, by their ids.
pub(super) fn locate(
    index: &Index,
    objects: &[ObjectRef],
    is_live: impl Fn(NodeId) -> bool,
) -> Result<Vec<v1::Located>, RpcError> {
    let live = |nodes: Vec<NodeId>| {
        let live = nodes.into_iter().filter(|node| is_live(*node));
        live.take(HOLDERS_ANSWERED_MAX).map(|node| node.0).collect()
    };
    let located = |found: IndexedHolders| v1::Located {
        complete: live(found.complete),
        partial: live(found.partial),
    };
    Ok(index.locate(objects).map_err(RpcError::bug)?.into_iter().map(located).collect())
}

/// Publishes an object that a node has filled, and ends the node's lease. The reply says whether
/// the object is current: no fence covers it.
///
/// # Errors
/// `Retry` when it could not be committed in time: the lease then continues.
pub(super) async fn publish(
    env: &impl SuperNodeEnv,
    lease: LeaseClaim,
    known: Option<v1::IndexHead>,
    mut head: v1::IndexHead,
) -> Result<v1::PublishReply, RpcError> {
    // A fill without a lease began without knowing the indexed version. If that version stays fresh
    // longer, it is kept.
    let is_outdated = |known: v1::IndexHead| {
        known.object_id != head.object_id && known.fresh_until_ms > head.fresh_until_ms
    };
    if lease.id == LeaseId(0) && known.is_some_and(is_outdated) {
        let position = env.index().digest().position;
        return Ok(v1::PublishReply { position, current: false, more_current: Vec::new() });
    }
    // The index does not know the fences of a lost tier.
    if env.tier_id().is_some_and(|tier| tier.first_position() <= head.fence_position) {
        head.fence_position = env.index().renew_position(&lease.key, &head);
    }
    env.leases(|now_ms, leases| leases.publish_begun(now_ms, lease, WRITE_DEADLINE_MS));
    let published = async {
        let outcome = env.commit(Command::PutHead(head)).await?;
        env.wait_applied(outcome.position, WRITE_DEADLINE_MS).await?;
        Ok::<_, RpcError>(outcome)
    };
    let published = published.await;
    env.leases(|now_ms, leases| leases.publish_ended(now_ms, lease, published.is_ok()));
    let outcome = published?;
    let position = outcome.position;
    let current = !outcome.reply.refused;
    Ok(v1::PublishReply { position, current, more_current: Vec::new() })
}
