//! Decodes arbitrary bytes as requests to the index service. Every request that passes its check
//! must be within the limits.

use proptest::prelude::*;
use shoal_proto::limits::{
    ADDRESS_BYTES_MAX, ANNOUNCE_CHANGES_MAX, CHUNKS_MAX, MEMBERS_MAX, NAME_BYTES_MAX,
    OBJECT_BYTES_MAX, RENEW_LEASES_MAX,
};
use shoal_proto::wire::v1;

use crate::arbitrary::{message_bytes, try_decode};
use crate::home::{self, KeyQuery};
use crate::supernode::checks;

proptest! {
    #![proptest_config(ProptestConfig::with_cases(2_000))]

    #[test]
    fn accepted_requests_are_within_the_limits(bytes in message_bytes()) {
        if let Some(Ok(ask)) = try_decode::<v1::AcquireRequest>(&bytes).map(KeyQuery::try_from) {
            prop_assert!(ask.failed.len() <= MEMBERS_MAX);
        }
        if let Some(request) = try_decode::<v1::RenewRequest>(&bytes)
            && let Ok(leases) = checks::parse_leases("leases", request.leases)
        {
            prop_assert!(leases.len() <= RENEW_LEASES_MAX);
        }
        if let Some(request) = try_decode::<v1::PublishRequest>(&bytes)
            && let Ok(publications) = checks::parse_publications(request.clone())
        {
            for (lease, head) in publications {
                prop_assert_eq!(lease.key.as_bytes().as_slice(), head.key.as_ref());
                prop_assert!(head.chunk_count <= CHUNKS_MAX && head.length <= OBJECT_BYTES_MAX);
                prop_assert!(head.site.len() <= NAME_BYTES_MAX);
                prop_assert_eq!(head.publisher_node_id, request.node_id);
            }
        }
        if let Some(request) = try_decode::<v1::AnnounceRequest>(&bytes) {
            let node = request.node_id;
            if let Ok(commands) = checks::split_announcement(request) {
                prop_assert!(commands.len() <= ANNOUNCE_CHANGES_MAX + 1);
                prop_assert!(commands.iter().all(|command| command.node_id == node));
            }
        }
        if let Some(request) = try_decode::<v1::JoinRequest>(&bytes)
            && let Ok(info) = checks::check_member(request.node)
        {
            prop_assert!(info.node_id != 0 && !info.name.is_empty());
            prop_assert!(!info.cluster_address.is_empty());
            prop_assert!(info.cluster_address.len() <= ADDRESS_BYTES_MAX);
        }
        let _ = try_decode::<v1::PurgeRequest>(&bytes).map(|request| checks::parse_purge_matcher(&request));
        let _ = checks::parse_object_refs(&bytes);
        if let Some(shadow) = try_decode::<v1::ShadowRequest>(&bytes)
            && let Ok(id) = home::validate_lease(shadow.lease_id, shadow.lease_ms)
        {
            prop_assert!(id.0 != 0);
        }
    }
}
