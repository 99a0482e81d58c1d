//! The limits and timeouts that two processes share, with their units. Related limits are checked
//! against each other at compile time. Limits of a single process are in the module that applies
//! them.

use crate::id::OBJECT_REF_BYTES;

/// Largest message of any service, in bytes.
pub const RPC_MESSAGE_BYTES_MAX: usize = 4 * 1024 * 1024;

/// Chunk size of bodies up to [`SMALL_CHUNK_BODY_BYTES_MAX`] and of unknown length, in bytes.
pub const CHUNK_BYTES_MIN: u32 = 256 * 1024;
/// Chunk size of larger bodies, in bytes.
pub const CHUNK_BYTES_MAX: u32 = 1024 * 1024;
/// Longest body that is split into chunks of [`CHUNK_BYTES_MIN`], in bytes.
pub const SMALL_CHUNK_BODY_BYTES_MAX: u64 = 1024 * 1024 * 1024;
/// Maximum number of chunks of one object; keeps its manifest within one message.
pub const CHUNKS_MAX: u32 = 65_536;
/// Longest body that is cached, in bytes: 64 GiB.
pub const OBJECT_BYTES_MAX: u64 = CHUNKS_MAX as u64 * CHUNK_BYTES_MAX as u64;
/// Longest body of unknown length that is cached, in bytes: 16 GiB.
pub const UNKNOWN_LENGTH_BYTES_MAX: u64 = CHUNKS_MAX as u64 * CHUNK_BYTES_MIN as u64;

/// Longest body that is sent together with its manifest, in bytes.
pub const INLINE_BODY_BYTES_MAX: u32 = 64 * 1024;
/// Longest body of a *small* object, which travels in one message and may be kept in memory only.
pub const SMALL_OBJECT_BYTES_MAX: u64 = 1024 * 1024;

/// Longest response header block that is stored, in bytes of names and values.
pub const HEADER_BLOCK_BYTES_MAX: usize = 64 * 1024;
/// Maximum number of response headers that are stored.
pub const HEADERS_MAX: usize = 256;

/// Maximum number of an object's path prefixes, counted from the root, that purges can match.
/// Deeper directories are treated as the deepest of these prefixes.
pub const PATH_LEVELS_MAX: usize = 16;
/// Maximum number of tags of an object that purges can match. An object with more tags matches
/// every tag purge.
pub const TAGS_MAX: usize = 1_024;
/// Maximum number of labels for an object's path and URL. They come before those of its tags.
pub const PORTABLE_LABELS_MAX: usize = 49;
/// Maximum number of labels of an object: those of its path and URL, and then its tags.
pub const LABELS_MAX: usize = PORTABLE_LABELS_MAX + TAGS_MAX;

/// Longest site name, node name or zone, in bytes.
pub const NAME_BYTES_MAX: usize = 128;
/// Longest cluster id, in bytes.
pub const CLUSTER_ID_BYTES_MAX: usize = 64;
/// Longest address in a message, in bytes.
pub const ADDRESS_BYTES_MAX: usize = 256;
/// Maximum number of members of a cluster.
pub const MEMBERS_MAX: usize = 10_000;
/// Longest piece of a change of the view, in bytes. Larger changes are sent in several pieces. Both
/// sides of a session keep buffers of this size.
pub const VIEW_PIECE_BYTES_MAX: usize = 32 * 1024;
/// Maximum number of pieces of one change of the view.
pub const VIEW_PIECES_MAX: usize = 1_024;

/// Maximum number of holders in one reply.
pub const HOLDERS_ANSWERED_MAX: usize = 16;
/// Maximum number of ranges in one request for chunks.
pub const CHUNK_RANGES_MAX: usize = 256;
/// Maximum number of holder changes in one announcement.
pub const ANNOUNCE_CHANGES_MAX: usize = 16_384;
/// Maximum number of bytes of references and bitmaps in one announcement.
pub const ANNOUNCE_BYTES_MAX: usize = 1024 * 1024;
/// Longest bitmap of one holder, in bytes: one bit per chunk.
pub const BITMAP_BYTES_MAX: usize = CHUNKS_MAX.div_ceil(8) as usize;
/// Maximum number of objects in one request for holders.
pub const LOCATE_OBJECTS_MAX: usize = 1_024;
/// Maximum number of written URLs in one query.
pub const WRITTEN_URLS_MAX: usize = 1_024;
/// Maximum number of leases in one renewal.
pub const RENEW_LEASES_MAX: usize = 4_096;
/// Maximum number of object heads in one publication.
pub const PUBLISH_HEADS_MAX: usize = 128;
/// Most requests of one `Leases` stream that are queued, and that are answered at the same time.
pub const LEASE_CALLS_AT_ONCE_MAX: usize = 256;
/// Fences that super-nodes and witnesses keep for absent nodes. A URL's purge has two, so these last
/// for 100 minutes of ten purges per second.
pub const FENCES_KEPT_MAX: usize = 120_000;
/// Fences in the piece of the index that replicas compare, and in one page of a longer list. Replicas
/// of all releases must use the same number.
pub const FENCES_MAX: usize = 8_192;
/// Most pages of missed fences before a welcome or a vote.
pub const FENCE_PAGES_MAX: usize = 2 * FENCES_KEPT_MAX / FENCES_MAX;

/// Most regions of a site.
pub const REGIONS_MAX: usize = 32;
/// Most fences in one response to a region. A region that lacks more purges its site.
pub const FEED_FENCES_MAX: usize = 2 * FENCES_MAX;
/// How long a parent holds a region's request while there is no new fence, in milliseconds.
pub const FEED_HOLD_MS: u64 = 4_000;
/// Longest cursor of a feed, and longest id of its follower, in bytes.
pub const FEED_TEXT_BYTES_MAX: usize = 256;
/// Longest wait of a purge for regions, in milliseconds. It outlasts a session lease there.
pub const REGIONS_WAIT_MS: u32 = 12_000;
/// A region that has lacked a fence or been silent for this many milliseconds is behind.
pub const REGION_BEHIND_MS: u64 = 15_000;

/// Maximum number of sites of a cluster.
pub const SITES_MAX: usize = 256;
/// Longest definition of one site, in bytes.
pub const SITE_BYTES_MAX: usize = 16 * 1024;
/// Total length of all site definitions, in bytes.
pub const SITES_BYTES_MAX: usize = 1024 * 1024;
/// Maximum number of names of removed sites that are remembered; the oldest is dropped first.
pub const SITES_REMOVED_MAX: usize = 1_024;

/// Maximum number of pins of a cluster.
pub const PINS_MAX: usize = 10_000;
/// Maximum number of objects in all pins together. Every node keeps their list in memory.
pub const PINNED_OBJECTS_MAX: u64 = 500_000;
/// The `rule` in the refusal of a pin that does not fit.
pub const PIN_QUOTA_RULE: &str = "pin-quota";
/// The remedy for a pin that does not fit. Members of release 0.2 identify that failure only by this
/// text, so it must not change.
pub const PIN_QUOTA_REMEDY: &str =
    "pin less or with fewer copies, unpin other content, add nodes, or raise store.pin_percent";
/// Maximum number of copies that a pin may request.
pub const PIN_COPIES_MAX: u32 = 16;
/// Maximum number of objects in one page of a pin, and in one query between their keepers.
pub const PIN_PAGE_OBJECTS_MAX: usize = 256;
/// Longest sealed description of a pin, and longest sealed error, in bytes.
pub const PIN_SEALED_BYTES_MAX: usize = 4 * 1024;
/// Maximum number of pin rows in one reply.
pub const PIN_ROWS_PER_READ_MAX: usize = 256;
/// Maximum number of pages of pins in one reply.
pub const PIN_PAGES_PER_READ_MAX: usize = 64;

/// Maximum number of entries of the history.
pub const HISTORY_ENTRIES_MAX: usize = 10_000;
/// Total length of the history's events, in bytes.
pub const HISTORY_BYTES_MAX: usize = 8 * 1024 * 1024;
/// Longest event of the history, in bytes: a site before and after its change.
pub const HISTORY_EVENT_BYTES_MAX: usize = 2 * SITE_BYTES_MAX + 4 * 1024;
/// Maximum number of events in one message.
pub const HISTORY_PAGE_MAX: usize = 100;

/// A member's session lease, in milliseconds: without a reply from the tier for this long, the
/// member treats everything as stale.
pub const SESSION_LEASE_MS: u32 = 6_000;
/// Interval between two heartbeats, in milliseconds.
pub const HEARTBEAT_MS: u32 = 500;
/// How long a member waits for its welcome, and again for its view, in milliseconds.
pub const WELCOME_DEADLINE_MS: u64 = 5_000;
/// How long a super-node lets a member wait for a permit to start its session, in milliseconds.
pub const WELCOME_WAIT_MS: u64 = 3_000;
/// Duration of a fill lease without renewal, in milliseconds.
pub const FILL_LEASE_MS: u32 = 10_000;
/// Interval between two renewals, in milliseconds.
pub const FILL_RENEW_MS: u32 = 2_000;

/// Deadline of a small call between members, in milliseconds.
pub const RPC_DEADLINE_MS: u64 = 2_000;
/// Deadline of a write to the index, elections included, in milliseconds.
pub const WRITE_DEADLINE_MS: u64 = 10_000;
/// Time for all nodes to apply a change of sites, in milliseconds.
pub const SITES_APPLY_MS: u32 = 5_000;
/// Deadline of an audit of all super-nodes' indexes, in milliseconds.
pub const VERIFY_DEADLINE_MS: u64 = 100_000;
/// Deadline to connect to a member, in milliseconds.
pub const CONNECT_DEADLINE_MS: u64 = 1_000;
/// Longest pause on a stream between peers, in milliseconds.
pub const STREAM_IDLE_MS: u64 = 30_000;

const _: () = {
    assert!(CHUNK_BYTES_MIN <= CHUNK_BYTES_MAX);
    assert!((CHUNK_BYTES_MAX as usize) + 64 * 1024 <= RPC_MESSAGE_BYTES_MAX);
    assert!(SMALL_CHUNK_BODY_BYTES_MAX / CHUNK_BYTES_MIN as u64 <= CHUNKS_MAX as u64);
    assert!(CHUNKS_MAX as usize * 32 + 2 * HEADER_BLOCK_BYTES_MAX <= RPC_MESSAGE_BYTES_MAX);
    assert!(ANNOUNCE_CHANGES_MAX * OBJECT_REF_BYTES <= ANNOUNCE_BYTES_MAX);
    assert!(ANNOUNCE_BYTES_MAX + ANNOUNCE_CHANGES_MAX * 16 <= RPC_MESSAGE_BYTES_MAX / 2);
    assert!(LOCATE_OBJECTS_MAX * HOLDERS_ANSWERED_MAX * 2 * 9 <= RPC_MESSAGE_BYTES_MAX);
    assert!(VIEW_PIECE_BYTES_MAX <= RPC_MESSAGE_BYTES_MAX / 4);
    assert!(WELCOME_WAIT_MS < WELCOME_DEADLINE_MS);
    assert!(SITE_BYTES_MAX <= SITES_BYTES_MAX);
    let names_bytes = (SITES_MAX + SITES_REMOVED_MAX) * (NAME_BYTES_MAX + 32);
    assert!(SITES_BYTES_MAX + names_bytes <= RPC_MESSAGE_BYTES_MAX / 2);
    assert!(PIN_ROWS_PER_READ_MAX * 3 * PIN_SEALED_BYTES_MAX <= RPC_MESSAGE_BYTES_MAX);
    assert!(PIN_PAGES_PER_READ_MAX * PIN_PAGE_OBJECTS_MAX * 128 <= RPC_MESSAGE_BYTES_MAX);
    assert!(HISTORY_PAGE_MAX * (HISTORY_EVENT_BYTES_MAX + 128) <= RPC_MESSAGE_BYTES_MAX);
    assert!(HEARTBEAT_MS * 4 <= SESSION_LEASE_MS);
    assert!(FILL_RENEW_MS * 3 <= FILL_LEASE_MS);
};
