//! PURE. Fits a member's default sizes to the memory that its process may use, and names the settings
//! that do not fit. The figures are those of "Memory" in `docs/operations.md`.

use shoal_base::membership::ConfiguredRole;
use shoal_base::memory::sizes;
use shoal_proto::units::format_size;
use shoal_store::OBJECT_BYTES;

use super::Config;

const MIB: u64 = 1024 * 1024;
/// A smaller budget for transfers serves only a few hundred slow clients.
const TRANSFER_BYTES_MIN: u64 = 64 * MIB;
/// The write buffers and caches of a large index.
const INDEX_BYTES: u64 = 256 * MIB;
/// By default, `store.memory` takes at most the limit divided by this number.
pub(super) const STORE_DIVISOR: u64 = 8;
/// On a large machine, the default of `store.memory` grows to the limit divided by this number. The
/// page cache uses most of the rest.
const GROWN_STORE_DIVISOR: u64 = 32;
/// By default, `edge.buffer_memory` takes at most the limit divided by this number.
pub(super) const BUFFER_DIVISOR: u64 = 16;

/// The part of the limit from which a cache takes its defaults. A member with the role `auto` may
/// have to keep the index too.
pub(crate) fn cache_limit_bytes(limit_bytes: u64, role: ConfiguredRole) -> u64 {
    let index_bytes = if role == ConfiguredRole::Auto { INDEX_BYTES } else { 0 };
    limit_bytes - index_bytes.min(limit_bytes / 2)
}

/// The largest default of a size that may take the limit divided by `divisor`.
pub(super) fn share_bytes(limit_bytes: Option<u64>, divisor: u64) -> u64 {
    limit_bytes.map_or(u64::MAX, |limit| (limit / divisor / MIB).max(1) * MIB)
}

/// The default of `store.memory`, if that is at least `least_bytes` and `nodes` share the machine.
pub(super) fn grow_store_bytes(least_bytes: u64, limit_bytes: Option<u64>, nodes: u32) -> u64 {
    let node_bytes = limit_bytes.unwrap_or(0) / u64::from(nodes.max(1));
    least_bytes.max(node_bytes / GROWN_STORE_DIVISOR / MIB * MIB)
}

/// Warns if the member may need more than `limit_bytes`.
pub(super) fn check_fit(config: &Config, limit_bytes: u64) -> Option<String> {
    let mut needs = Vec::new();
    if let Some(cache) = &config.cache {
        let memory = cache.store.memory_bytes;
        let objects = cache.store.objects_max.unwrap_or_default();
        needs.extend([
            (memory, "store.memory".to_owned()),
            (cache.edge.buffer_bytes, "edge.buffer_memory".to_owned()),
            ((objects * OBJECT_BYTES) as u64, format!("store.objects = {objects}")),
            (sizes::PROCESS_BYTES, "the process and RocksDB".to_owned()),
            (TRANSFER_BYTES_MIN, "transfers".to_owned()),
        ]);
    }
    if config.node.role != ConfiguredRole::Node {
        needs
            .push((INDEX_BYTES, format!("the index of node.role = {:?}", config.node.role.name())));
    }
    let total = needs.iter().map(|(bytes, _)| *bytes).fold(0, u64::saturating_add);
    let total = sizes::limit_for_budget(total, 0);
    let shares = needs.iter().filter(|(bytes, _)| *bytes > 0);
    let shares: Vec<_> =
        shares.map(|(bytes, what)| format!("{} for {what}", format_size(*bytes))).collect();
    (total > limit_bytes).then(|| {
        format!(
            "this process may use {} of memory, but can need {}: {}; lower these settings, or \
             raise the limit",
            format_size(limit_bytes),
            format_size(total),
            shares.join(", ")
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn memory_cache_grows_with_a_nodes_share_of_the_machine() {
        for (limit_bytes, nodes, mib) in
            [(None, 1, 192), (Some(4 << 30), 1, 192), (Some(64 << 30), 4, 512)]
        {
            assert_eq!(grow_store_bytes(192 * MIB, limit_bytes, nodes), mib * MIB);
        }
    }
}
