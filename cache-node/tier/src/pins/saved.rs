//! PURE. A node's mirror as a file, and which node restores its pins when the index is replaced or
//! recovered.
//!
//! The index keeps no trace of a removed pin, so an old mirror would bring such pins back. The node
//! whose mirror changed last therefore restores the pins, and the others adopt the result.

use prost::Message;
use shoal_proto::NodeId;
use shoal_proto::id::HASH_BYTES;
use shoal_proto::wire::v1::{self, PinInheritance, PinPhase, PinRow, PinsVersion, SavedPins};

use super::mirror::PinMirror;
use super::{PinnedObject, decode_page, encode_page, hash_pair};

/// A complete pin with its objects.
#[derive(Clone, Debug)]
pub struct MirroredPin {
    /// Its row, including a refusal of guests that the index may lack.
    pub pin_row: PinRow,
    /// Its objects, page by page.
    pub pages: Vec<Vec<PinnedObject>>,
}

/// What a node does with the pins of an index that was lost or recovered.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PinRestoreStep {
    /// The node adds the pins to the index.
    Restore,
    /// The node waits for a peer with a newer mirror.
    Wait,
    /// The node drops the pins, since the index has received the same pins or newer ones.
    Adopt,
}

/// Compares the version of this node's mirror with those that other nodes report.
pub fn decide_restore_step(
    me: NodeId,
    own: PinsVersion,
    others: &[(NodeId, PinInheritance)],
) -> PinRestoreStep {
    let mut step = PinRestoreStep::Restore;
    for (node, other) in others {
        let version = other.version.unwrap_or_default();
        let is_newer = (version.changed_ms, *node) > (own.changed_ms, me);
        if other.is_settled && (is_newer || version.digest == own.digest) {
            return PinRestoreStep::Adopt;
        }
        if is_newer {
            step = PinRestoreStep::Wait;
        }
    }
    step
}

/// Encodes a mirror, with a checksum.
pub(crate) fn encode_file(mut saved: SavedPins, pins: Vec<MirroredPin>) -> Vec<u8> {
    for MirroredPin { pin_row, pages } in pins {
        for (number, objects) in (0..).zip(&pages) {
            let objects = encode_page(objects);
            saved.pages.push(v1::PinPage { serial: pin_row.serial, number, objects });
        }
        saved.rows.push(pin_row);
    }
    let mut file = saved.encode_to_vec();
    file.extend_from_slice(blake3::hash(&file).as_bytes());
    file
}

/// Returns the mirror in a file, and the file's other fields; `None` if it is damaged.
pub(crate) fn decode_file(file: &[u8]) -> Option<(PinMirror, SavedPins)> {
    let (message, checksum) = file.split_last_chunk::<HASH_BYTES>()?;
    let mut saved = SavedPins::decode(message).ok()?;
    if blake3::hash(message) != *checksum {
        return None;
    }
    let mut mirror = PinMirror::default();
    for page in std::mem::take(&mut saved.pages) {
        mirror.add_page(page.serial, page.number, decode_page(&page.objects).ok()?);
    }
    for pin_row in std::mem::take(&mut saved.rows) {
        // The index may not have learnt of the refusal yet.
        mirror.unreported_refusals.extend(pin_row.is_refused.then_some((pin_row.serial, true)));
        mirror.put_row(pin_row);
    }
    Some((mirror, saved))
}

/// The number of pins in a file; `None` if it is damaged.
pub fn count_pins(file: &[u8]) -> Option<usize> {
    decode_file(file).map(|(mirror, _)| mirror.rows().iter().count())
}

impl PinMirror {
    /// Identifies the complete pins and their flags; 0 without such pins.
    pub(crate) fn digest(&self) -> u64 {
        let hash = |pin_row: &PinRow| {
            hash_pair(
                pin_row.serial,
                1 + u64::from(self.is_refused(pin_row)) + 4 * u64::from(pin_row.is_purged),
            )
        };
        self.complete_rows().map(hash).fold(0, |digest, hash| digest ^ hash)
    }

    /// Copies the complete pins, oldest first.
    pub fn list_complete(&self) -> Vec<MirroredPin> {
        let copy = |pin_row: &PinRow| {
            let is_refused = self.is_refused(pin_row);
            let pages = self.list_pages(pin_row.serial);
            MirroredPin { pin_row: PinRow { is_refused, ..pin_row.clone() }, pages }
        };
        let mut pins: Vec<_> = self.complete_rows().map(copy).collect();
        pins.sort_by_key(|pin| pin.pin_row.began_position);
        pins
    }

    fn complete_rows(&self) -> impl Iterator<Item = &PinRow> {
        self.rows().iter().map(|it| &**it).filter(|it| it.phase() == PinPhase::Complete)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::pins::mirror::GuestAccess;
    use crate::pins::tests::pinned;

    #[test]
    fn a_file_keeps_complete_pins_with_their_refusals_and_detects_damage() {
        let mut mirror = PinMirror::default();
        for (serial, phase) in [(1, PinPhase::Complete), (2, PinPhase::Building)] {
            mirror.add_page(serial, 0, vec![pinned(serial)]);
            mirror.add_page(serial, 1, vec![pinned(7), pinned(8)]);
            let phase = phase.into();
            let is_public = true;
            mirror.put_row(PinRow { serial, phase, pages: 2, is_public, ..Default::default() });
        }
        let before = mirror.digest();
        mirror.note_guests(&[pinned(1).key], true);
        let mut file = encode_file(SavedPins::default(), mirror.list_complete());
        let (read, _) = decode_file(&file).unwrap();
        assert_eq!((read.list_pages(1), read.objects(2)), (mirror.list_pages(1), &[][..]));
        assert_eq!(read.find_pinned(&pinned(1).key).unwrap().guests, GuestAccess::Withdrawn);
        assert!(read.digest() == mirror.digest() && read.digest() != before);
        assert!(!read.is_unpinned(&pinned(9).key, pinned(9).object), "the index may have more");
        assert_eq!(read.unreported_refusals.get(&1), Some(&true), "it is reported after a restart");
        file[40] ^= 1;
        assert!(decode_file(&file).is_none() && decode_file(b"").is_none());
    }

    #[test]
    fn the_newest_mirror_is_restored_once() {
        use PinRestoreStep::{Adopt, Restore, Wait};
        let own = PinsVersion { digest: 1, changed_ms: 20 };
        for (digest, changed_ms, is_settled, expected) in [
            (2, 10, false, Restore),
            (2, 10, true, Restore),
            (1, 10, true, Adopt),
            (2, 30, true, Adopt),
            (2, 30, false, Wait),
            (1, 20, false, Wait),
        ] {
            let version = Some(PinsVersion { digest, changed_ms });
            let other = (NodeId(2), PinInheritance { version, is_settled });
            assert_eq!(decide_restore_step(NodeId(1), own, &[other]), expected, "{other:?}");
        }
    }
}
