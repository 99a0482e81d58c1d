//! Decodes arbitrary bytes as Raft messages and stored rows. Each must be parsed or rejected
//! without a panic, and parsed values must round-trip.

use std::path::Path;

use proptest::prelude::*;
use shoal_proto::wire::v1;

use crate::arbitrary::{message_bytes, try_decode};
use crate::supernode::raft::snapshot::check_manifest;
use crate::supernode::raft::wire::{self, Types};

proptest! {
    #![proptest_config(ProptestConfig::with_cases(2_000))]

    #[test]
    fn arbitrary_messages_are_parsed_or_rejected(bytes in message_bytes()) {
        if let Some(Ok(entry)) = try_decode::<v1::LogEntry>(&bytes).map(wire::entry_from_wire) {
            let again = wire::entry_from_wire(wire::entry_to_wire(entry.clone()));
            prop_assert_eq!(again.map(|entry| entry.log_id), Ok(entry.log_id));
        }
        if let Some(Ok(members)) = try_decode::<v1::Membership>(&bytes).map(wire::members_from_wire) {
            prop_assert_eq!(wire::members_from_wire(wire::members_to_wire(&members)), Ok(members));
        }
        if let Some(Ok(meta)) = try_decode::<v1::AppliedState>(&bytes).map(wire::meta_from_wire) {
            prop_assert_eq!(wire::meta_from_wire(wire::meta_to_wire(&meta)), Ok(meta));
        }
        let _ = try_decode::<v1::AppendRequest>(&bytes).map(wire::append_from_wire::<Types>);
        let _ = try_decode::<v1::AppendReply>(&bytes)
            .map(|reply| wire::append_reply_from_wire::<Types>(reply, None, None));
        let _ = try_decode::<v1::VoteRequest>(&bytes).map(wire::vote_request_from_wire::<Types>);
        let _ = try_decode::<v1::VoteReply>(&bytes).map(wire::vote_reply_from_wire::<Types>);
    }

    #[test]
    fn a_snapshots_manifest_names_nothing_outside_its_directory(bytes in message_bytes()) {
        let manifest = try_decode::<v1::SnapshotManifest>(&bytes);
        if let Some(manifest) = manifest.filter(|manifest| check_manifest(manifest).is_ok()) {
            for file in &manifest.files {
                let path = Path::new("/a/b").join(&file.name);
                prop_assert_eq!(path.parent(), Some(Path::new("/a/b")));
                prop_assert!(!file.name.contains(['/', '\\', '\0']) && file.name != "..");
            }
        }
    }
}
