//! PURE. Checks requests to the index service against the limits. Later code does not check them
//! again.

use shoal_proto::id::OBJECT_REF_BYTES;
use shoal_proto::limits::{
    ANNOUNCE_BYTES_MAX, ANNOUNCE_CHANGES_MAX, LOCATE_OBJECTS_MAX, MEMBERS_MAX, PUBLISH_HEADS_MAX,
    RENEW_LEASES_MAX,
};
use shoal_proto::wire::{WireError, check_node_info, id_from, v1};
use shoal_proto::{ClusterId, LeaseId, NodeId, ObjectKey, ObjectRef, RpcError};

use super::index::{check_head, check_partial, count_changes, count_refs};
use crate::fences::FenceRule;
use crate::home::LeaseClaim;

/// Holder changes are split into commands of at most this size, in bytes.
const HOLDERS_COMMAND_BYTES: usize = 256 * 1024;

const _: () = assert!(ANNOUNCE_CHANGES_MAX * OBJECT_REF_BYTES <= HOLDERS_COMMAND_BYTES);

pub(super) fn check_cluster(ours: &ClusterId, theirs: &str) -> Result<(), RpcError> {
    if ours.as_str() == theirs {
        return Ok(());
    }
    Err(RpcError::denied(format!("this is cluster {ours}, the caller's is {theirs:?}")))
}

/// Checks a member's description, which must contain its address.
pub(super) fn check_member(info: Option<v1::NodeInfo>) -> Result<v1::NodeInfo, WireError> {
    let info = info.ok_or_else(|| WireError::field("node", "missing", "node information"))?;
    check_node_info(&info)?;
    if info.cluster_address.is_empty() {
        return Err(WireError::field("cluster_address", "empty", "host:port"));
    }
    Ok(info)
}

/// Checks the reports of another super-node.
pub(super) fn check_standbys(
    reply: v1::StandbysReply,
) -> Result<Vec<v1::StandbyReport>, WireError> {
    let count = reply.standbys.len();
    if count > MEMBERS_MAX {
        return Err(WireError::field("standbys", count, format!("at most {MEMBERS_MAX}")));
    }
    Ok(reply.standbys)
}

/// Returns the leases in `field` of a renewal, each with its key.
pub(super) fn parse_leases(
    field: &'static str,
    leases: Vec<v1::LeaseRef>,
) -> Result<Vec<(ObjectKey, v1::LeaseRef)>, WireError> {
    let count = leases.len();
    if count > RENEW_LEASES_MAX {
        return Err(WireError::field(field, count, "at most 4,096"));
    }
    leases.into_iter().map(|lease| Ok((id_from("key", &lease.key)?, lease))).collect()
}

/// Returns all publications of a request in their order, each with the lease that it ends.
pub(super) fn parse_publications(
    mut request: v1::PublishRequest,
) -> Result<Vec<(LeaseClaim, v1::IndexHead)>, WireError> {
    let node = NodeId(request.node_id);
    let more = std::mem::take(&mut request.more);
    if more.len() >= PUBLISH_HEADS_MAX {
        return Err(WireError::field(
            "more",
            more.len(),
            format!("fewer than {PUBLISH_HEADS_MAX}"),
        ));
    }
    let parse = |one: v1::PublishRequest| {
        let (key, mut head) = check_published_head(one.head, node.0)?;
        // A wrong holder costs a reader one failed call, like a false claim of the caller itself.
        if one.holder_node_id != 0 {
            head.publisher_node_id = one.holder_node_id;
        }
        Ok((LeaseClaim { key, id: LeaseId(one.lease_id), node }, head))
    };
    std::iter::once(request).chain(more).map(parse).collect()
}

/// Checks a new head, which `publisher` publishes.
fn check_published_head(
    head: Option<v1::IndexHead>,
    publisher: u64,
) -> Result<(ObjectKey, v1::IndexHead), WireError> {
    let head = head.ok_or_else(|| WireError::field("head", "missing", "a head"))?;
    let (key, _) = check_head(&head)?;
    if head.publisher_node_id != publisher {
        return Err(WireError::field("publisher_node_id", head.publisher_node_id, "the caller"));
    }
    Ok((key, head))
}

/// Splits holder changes into commands of a size that can be batched.
pub(super) fn split_announcement(
    request: v1::AnnounceRequest,
) -> Result<Vec<v1::NodeHolders>, WireError> {
    let v1::AnnounceRequest { node_id, complete, gone, partial } = request;
    let changes = count_changes(&complete, &gone, &partial)?;
    if changes > ANNOUNCE_CHANGES_MAX {
        return Err(WireError::field("changes", changes, "at most 16,384"));
    }
    let bitmaps: usize = partial.iter().map(|partial| partial.chunks.len()).sum();
    if bitmaps + changes * OBJECT_REF_BYTES > ANNOUNCE_BYTES_MAX {
        return Err(WireError::field("partial", bitmaps, "at most 1 MiB with all references"));
    }
    let mut commands = Vec::new();
    if !(complete.is_empty() && gone.is_empty()) {
        commands.push(v1::NodeHolders { node_id, complete, gone, partial: Vec::new() });
    }
    let mut bytes = HOLDERS_COMMAND_BYTES;
    for partial in partial {
        check_partial(&partial)?;
        let size = partial.chunks.len() + OBJECT_REF_BYTES + 8;
        if bytes + size > HOLDERS_COMMAND_BYTES {
            commands.push(v1::NodeHolders { node_id, ..Default::default() });
            bytes = 0;
        }
        bytes += size;
        if let Some(command) = commands.last_mut() {
            command.partial.push(partial);
        }
    }
    Ok(commands)
}

/// Reads the objects to be located.
pub(super) fn parse_object_refs(packed: &[u8]) -> Result<Vec<ObjectRef>, WireError> {
    match count_refs("object_refs", packed)? {
        count if count > LOCATE_OBJECTS_MAX => {
            Err(WireError::field("object_refs", count, "at most 1,024 objects"))
        }
        _ => Ok(ObjectRef::list(packed).into_iter().flatten().collect()),
    }
}

pub(super) fn parse_purge_matcher(request: &v1::PurgeRequest) -> Result<FenceRule, WireError> {
    let missing = || WireError::field("matcher", "missing", "a key, site, prefix or tag");
    FenceRule::try_from(request.matcher.as_ref().ok_or_else(missing)?)
}

#[cfg(test)]
mod tests {
    use shoal_proto::limits::BITMAP_BYTES_MAX;

    use super::*;

    fn partial(bytes: usize) -> v1::PartialHolding {
        v1::PartialHolding { object_ref: vec![1; 12].into(), chunks: vec![1; bytes].into() }
    }

    fn announcement() -> v1::AnnounceRequest {
        v1::AnnounceRequest { node_id: 3, ..Default::default() }
    }

    #[test]
    fn announcements_are_split_by_size() {
        let packed = vec![1; 12 * ANNOUNCE_CHANGES_MAX];
        let one = v1::AnnounceRequest { complete: packed.into(), ..announcement() };
        assert_eq!(split_announcement(one).unwrap().len(), 1);
        let large =
            v1::AnnounceRequest { partial: vec![partial(BITMAP_BYTES_MAX); 70], ..announcement() };
        let commands = split_announcement(large).unwrap();
        assert_eq!(commands.iter().map(|c| c.partial.len()).collect::<Vec<_>>(), [31, 31, 8]);
        assert!(commands.iter().all(|command| command.node_id == 3));
        assert!(split_announcement(v1::AnnounceRequest::default()).unwrap().is_empty());
    }

    #[test]
    fn invalid_announcement_error_names_the_field() {
        let refused = |request| split_announcement(request).unwrap_err().field;
        let packed = |count: usize| bytes::Bytes::from(vec![1; 12 * count]);
        let many =
            v1::AnnounceRequest { complete: packed(8_192), gone: packed(8_193), ..announcement() };
        assert_eq!(refused(many), "changes");
        let torn = v1::AnnounceRequest { gone: vec![1; 13].into(), ..announcement() };
        assert_eq!(refused(torn), "gone");
        let some = |partial| v1::AnnounceRequest { partial, ..announcement() };
        assert_eq!(refused(some(vec![partial(8_193)])), "chunks");
        assert_eq!(refused(some(vec![partial(0)])), "chunks");
        assert_eq!(refused(some(vec![partial(8_192); 128])), "partial");
        let nameless = v1::PartialHolding { object_ref: vec![1; 32].into(), ..partial(1) };
        assert_eq!(refused(some(vec![nameless])), "object_ref");
        assert_eq!(parse_object_refs(&[1; 12 * 3]).unwrap().len(), 3);
        assert_eq!(parse_object_refs(&packed(1_025)).unwrap_err().field, "object_refs");
    }

    #[test]
    fn invalid_request_error_names_the_field() {
        use crate::home::KeyQuery;

        let short = v1::AcquireRequest { key: vec![1; 31].into(), ..Default::default() };
        assert_eq!(KeyQuery::try_from(short).unwrap_err().field, "key");
        assert_eq!(parse_purge_matcher(&v1::PurgeRequest::default()).unwrap_err().field, "matcher");
        let without_address = v1::NodeInfo {
            node_id: 1,
            name: "a".into(),
            role: v1::Role::Node.into(),
            ..Default::default()
        };
        assert_eq!(check_member(Some(without_address)).unwrap_err().field, "cluster_address");
        let forged = v1::IndexHead {
            key: vec![1; 32].into(),
            object_id: vec![1; 32].into(),
            manifest_id: vec![1; 32].into(),
            publisher_node_id: 2,
            ..Default::default()
        };
        let publish = |node_id, more| v1::PublishRequest {
            node_id,
            lease_id: 1,
            head: Some(forged.clone()),
            more,
            holder_node_id: 0,
        };
        let refused = |request| parse_publications(request).unwrap_err().field;
        assert_eq!(refused(publish(3, Vec::new())), "publisher_node_id");
        assert_eq!(refused(publish(2, vec![publish(2, Vec::new()); PUBLISH_HEADS_MAX])), "more");
        let mut foreign = publish(3, Vec::new());
        foreign.head.as_mut().unwrap().publisher_node_id = 3;
        assert_eq!(refused(publish(2, vec![foreign])), "publisher_node_id");
    }
}
