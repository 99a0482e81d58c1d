//! PURE. Decides from when a stored object is useless, so that it is evicted first.
//!
//! This affects only the order of eviction. Whether an object may be served is decided elsewhere.

use shoal_proto::ObjectHead;

/// With one of these, a stale response can be validated instead of fetched again.
const VALIDATORS: [&str; 2] = ["etag", "last-modified"];

/// The Unix time in seconds at which a response without a validator has outlived its lifetime and its
/// stale windows; otherwise 0. One that is never fresh is stored for another purpose, and gets 0 too.
pub(super) fn find_useless_at_s(head: &ObjectHead) -> u32 {
    let freshness = &head.freshness;
    let has_validator =
        head.headers.iter().any(|header| VALIDATORS.contains(&header.name.as_str()));
    if has_validator || freshness.fresh_until_ms() == 0 {
        return 0;
    }
    let window_ms = freshness.stale_while_revalidate_ms.max(freshness.stale_if_error_ms);
    u32::try_from(freshness.fresh_until_ms().saturating_add(window_ms).div_ceil(1_000)).unwrap_or(0)
}
