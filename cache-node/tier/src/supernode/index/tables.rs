//! PURE. The index's format in RocksDB: column families, keys and values.
//!
//! | family | key | value |
//! |---|---|---|
//! | `members` | `m` and a node id | a `MemberRow` |
//! | `members` | `r` and the id of a retired super-node | the position of its retirement |
//! | `members` | `s` and a slot | a `SlotRow` |
//! | `members` | `p` and a pin's serial | a `PinRow` |
//! | `members` | `q`, a pin's serial and a page's number | the page's entries |
//! | `members` | `u` | present once the log has had a command about pins |
//! | `heads` | an object key | an `IndexHead` |
//! | `holders` | an object reference | the slots of nodes that have all of it, see `slot_list` |
//! | `partial` | an object reference and a slot | a bitmap; ignored if `holders` has the slot |
//! | `fences` | a matcher | the newest position at which it was fenced |
//! | `sites` | `s` and a site's name | a `SiteDefinition` |
//! | `sites` | `r` and the name of a removed site | the position of its removal |
//! | `digest` | `running` | a position and the digest at that position, see `digest` |
//! | `digest` | `h` and a number, `spans`, `extent` | see `history` |
//! | `digest` | `fence/` and a matcher, `archive-extent` | see `fence_archive` |
//!
//! Numbers are big-endian, so that keys sort numerically.

use shoal_proto::id::OBJECT_REF_BYTES;
use shoal_proto::limits::NAME_BYTES_MAX;
use shoal_proto::{NodeId, ObjectKey, ObjectRef};

use super::slot_list::Slot;

use crate::fences::{FenceRule, Matcher};

pub(super) const MEMBERS: &str = "members";
pub(super) const HEADS: &str = "heads";
pub(super) const HOLDERS: &str = "holders";
pub(super) const PARTIAL: &str = "partial";
pub(super) const FENCES: &str = "fences";
pub(super) const SITES: &str = "sites";
pub(super) const DIGEST: &str = "digest";

/// The column families of the index.
pub const COLUMN_FAMILIES: [&str; 7] = [MEMBERS, HEADS, HOLDERS, PARTIAL, FENCES, SITES, DIGEST];

/// The key of the running digest.
pub(super) const RUNNING: &[u8] = b"running";

const SLOT_BYTES: usize = 2;
const SITE_TAG: u8 = b's';
const REMOVED_SITE_TAG: u8 = b'r';

/// A key of `partial`.
pub(super) type PartialKey = [u8; OBJECT_REF_BYTES + SLOT_BYTES];

/// A key of `members`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum MembersKey {
    Member(NodeId),
    Retired(NodeId),
    Slot(Slot),
    Pin(u64),
    PinPage(u64, u32),
    PinsUsed,
}

impl MembersKey {
    pub(super) fn encode(self) -> Vec<u8> {
        match self {
            Self::Member(node) => [&b"m"[..], &node.0.to_be_bytes()].concat(),
            Self::Retired(node) => [&b"r"[..], &node.0.to_be_bytes()].concat(),
            Self::Slot(slot) => [&b"s"[..], &slot.to_be_bytes()].concat(),
            Self::Pin(serial) => [&b"p"[..], &serial.to_be_bytes()].concat(),
            Self::PinPage(serial, number) => {
                [&b"q"[..], &serial.to_be_bytes(), &number.to_be_bytes()].concat()
            }
            Self::PinsUsed => b"u".to_vec(),
        }
    }

    pub(super) fn decode(key: &[u8]) -> Option<Self> {
        let (tag, rest) = key.split_first()?;
        let node = || rest.try_into().ok().map(u64::from_be_bytes).map(NodeId);
        match tag {
            b'm' => node().map(Self::Member),
            b'r' => node().map(Self::Retired),
            b's' => {
                let slot = rest.try_into().ok().map(Slot::from_be_bytes);
                slot.filter(|slot| *slot > 0).map(Self::Slot)
            }
            b'p' => rest.try_into().ok().map(u64::from_be_bytes).map(Self::Pin),
            b'q' => {
                let (serial, number) = rest.split_first_chunk()?;
                let number = u32::from_be_bytes(number.try_into().ok()?);
                Some(Self::PinPage(u64::from_be_bytes(*serial), number))
            }
            b'u' => rest.is_empty().then_some(Self::PinsUsed),
            _ => None,
        }
    }
}

pub(super) fn site_key(name: &str) -> Vec<u8> {
    [&[SITE_TAG], name.as_bytes()].concat()
}

pub(super) fn removed_site_key(name: &str) -> Vec<u8> {
    [&[REMOVED_SITE_TAG], name.as_bytes()].concat()
}

/// The name in a `removed_site_key`; `None` for other keys of the family.
pub(super) fn removed_site(key: &[u8]) -> Option<String> {
    let (&tag, rest) = key.split_first()?;
    let name = String::from_utf8(rest.to_vec()).ok()?;
    (tag == REMOVED_SITE_TAG).then_some(name)
}

pub(super) fn partial_key(object: ObjectRef, slot: Slot) -> PartialKey {
    let mut key = [0; OBJECT_REF_BYTES + SLOT_BYTES];
    key[..OBJECT_REF_BYTES].copy_from_slice(&object.0);
    key[OBJECT_REF_BYTES..].copy_from_slice(&slot.to_be_bytes());
    key
}

/// The object and the slot of a `partial_key`.
pub(super) fn split_partial_key(key: &[u8]) -> Option<(ObjectRef, Slot)> {
    let (object, slot) = key.split_first_chunk()?;
    Some((ObjectRef(*object), Slot::from_be_bytes(slot.try_into().ok()?)))
}

/// A key of `fences`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) enum FenceEntry {
    /// A fence, by what it matches.
    Fenced(FenceRule),
    /// The newest forgotten fence.
    Floor,
    /// Heads from before this position are ignored, since a forgotten fence may cover them.
    HeadsFloor,
    /// No fence up to this position covers a head.
    Checked,
}

/// Subtracted from a matcher's tag for a soft fence, which gives the capital letter.
const SOFT: u8 = b'a' - b'A';

impl FenceEntry {
    pub(super) fn encode(&self) -> Vec<u8> {
        let tag_only = |tag: u8| vec![tag];
        let FenceRule { matcher, soft } = match self {
            Self::Fenced(fenced) => fenced,
            Self::Floor => return tag_only(b'f'),
            Self::HeadsFloor => return tag_only(b'h'),
            Self::Checked => return tag_only(b'c'),
        };
        let label = |label: &u64, site: &String| [&label.to_be_bytes(), site.as_bytes()].concat();
        let (tag, rest) = match matcher {
            Matcher::Key(key) => (b'k', key.as_bytes().to_vec()),
            Matcher::Site(site) => (b's', site.as_bytes().to_vec()),
            Matcher::Prefix(site, of) => (b'p', label(of, site)),
            Matcher::Tag(site, of) => (b't', label(of, site)),
            // Release 0.4 reads a site whose name is too long, and its nodes then purge everything older.
            Matcher::Deployment(site, at_s) => {
                (b's', format!("{site}{at_s:0NAME_BYTES_MAX$}").into_bytes())
            }
        };
        [vec![if *soft { tag - SOFT } else { tag }], rest].concat()
    }

    pub(super) fn decode(key: &[u8]) -> Option<Self> {
        let (tag, rest) = key.split_first()?;
        match tag {
            b'f' => return Some(Self::Floor),
            b'h' => return Some(Self::HeadsFloor),
            b'c' => return Some(Self::Checked),
            _ => {}
        }
        let text = |bytes: &[u8]| String::from_utf8(bytes.to_vec()).ok();
        let label = |bytes: &[u8]| {
            let (label, site) = bytes.split_first_chunk::<8>()?;
            Some((text(site)?, u64::from_be_bytes(*label)))
        };
        let matcher = match tag.to_ascii_lowercase() {
            b'k' => Matcher::Key(ObjectKey::try_from(rest).ok()?),
            b's' if rest.len() > NAME_BYTES_MAX => {
                let (site, at_s) = rest.split_last_chunk::<NAME_BYTES_MAX>()?;
                Matcher::Deployment(text(site)?, text(at_s)?.parse().ok()?)
            }
            b's' => Matcher::Site(text(rest)?),
            b'p' => label(rest).map(|(site, of)| Matcher::Prefix(site, of))?,
            b't' => label(rest).map(|(site, of)| Matcher::Tag(site, of))?,
            _ => return None,
        };
        Some(Self::Fenced(FenceRule { matcher, soft: tag.is_ascii_uppercase() }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_round_trip() {
        let object = ObjectRef([7; OBJECT_REF_BYTES]);
        assert_eq!(split_partial_key(&partial_key(object, 0x0102)), Some((object, 0x0102)));
        assert_eq!(split_partial_key(&[7; OBJECT_REF_BYTES]), None);
        let member = MembersKey::Member(NodeId(1));
        let retired = MembersKey::Retired(NodeId(9));
        for key in [member, retired, MembersKey::Slot(0x0102)] {
            assert_eq!(MembersKey::decode(&key.encode()), Some(key));
        }
        assert_eq!(MembersKey::decode(&MembersKey::Slot(0).encode()), None, "slot 0 is invalid");
        assert_eq!(removed_site(&removed_site_key("docs")), Some("docs".to_owned()));
        assert_eq!(removed_site(&site_key("docs")), None);
    }

    #[test]
    fn fences_round_trip() {
        let site = || "docs".to_owned();
        let matchers = [
            Matcher::Key(ObjectKey::new([1; 32])),
            Matcher::Site(site()),
            Matcher::Deployment(site(), 1_800_000_000),
            Matcher::Prefix(site(), 1),
            Matcher::Tag(site(), u64::MAX),
        ];
        let fences = matchers.into_iter().flat_map(|matcher| {
            [false, true]
                .map(|soft| FenceEntry::Fenced(FenceRule { matcher: matcher.clone(), soft }))
        });
        let others = [FenceEntry::Floor, FenceEntry::HeadsFloor, FenceEntry::Checked];
        for entry in fences.chain(others) {
            assert_eq!(FenceEntry::decode(&entry.encode()), Some(entry));
        }
        for wrong in [&b"k123"[..], b"", b"x", b"t1234567"] {
            assert_eq!(FenceEntry::decode(wrong), None);
        }
    }
}
