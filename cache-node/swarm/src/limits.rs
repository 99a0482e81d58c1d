//! The limits on a node's lanes and uploads. Each grows with the cores, as far as a share of the
//! budget for memory and of the open files has room for it. A small machine has the lower bounds.

use std::sync::LazyLock;

use rustix::process::{Resource, getrlimit};
use shoal_base::membership::Member;
use shoal_base::memory::MemoryBudget;

const KIB: u64 = 1024;
/// What one limit allows may take the budget divided by this number.
const BUDGET_DIVISOR: u64 = 8;

/// Likewise for the limit of open files, which clients need too.
const FILES_DIVISOR: u64 = 32;

/// Whether a member accepts only 1,024 lanes of both kinds together, as releases up to 0.4 do.
pub(crate) fn has_fixed_limits(member: &Member) -> bool {
    let is_release = |release: &&str| member.version.starts_with(release);
    member.version.is_empty() || ["0.1.", "0.2.", "0.3.", "0.4."].iter().any(is_release)
}

/// How a limit grows.
#[derive(Clone, Copy, Debug)]
pub(crate) struct PeerLimit {
    pub(crate) least: usize,
    pub(crate) most: usize,
    /// Allowed per two cores.
    per_pair: usize,
    /// The memory that each may need.
    bytes: u64,
}

const fn limit(least: usize, most: usize, per_pair: usize, kib: u64) -> PeerLimit {
    PeerLimit { least, most, per_pair, bytes: kib * KIB }
}

/// Chunks that are sent at the same time, while they leave quickly.
pub(crate) const UPLOAD_SLOTS: PeerLimit = limit(8, 128, 4, 2_048);
/// Streams to peers. Further requests are refused, so that the caller tries another holder.
pub(crate) const UPLOADS: PeerLimit = limit(256, 2_048, 64, 1_024);
/// Lanes for chunks to one member. Each uses one core per side.
pub(crate) const CHUNK_LANES_PER_MEMBER: PeerLimit = limit(4, 16, 1, 8_192);
pub(crate) const INCOMING_CHUNK_LANES: PeerLimit = limit(1_024, 4_096, 128, 512);
/// Exchanges that are answered at the same time; others wait.
pub(crate) const EXCHANGE_CALLS: PeerLimit = limit(64, 1_024, 32, 128);
pub(crate) const OBJECT_LANES_PER_MEMBER: PeerLimit = limit(16, 64, 4, 1_024);
/// Lanes for small objects to all members. Even one core should have one to each member.
pub(crate) const OBJECT_LANES: PeerLimit = limit(512, 4_096, 4_096, 128);
/// Twice as many, since an owner cannot choose its callers.
pub(crate) const INCOMING_OBJECT_LANES: PeerLimit = limit(1_024, 8_192, 8_192, 64);

impl PeerLimit {
    /// The limit on this machine, with the budget's current capacity.
    pub(crate) fn current(self, budget: &MemoryBudget) -> usize {
        static CORES: LazyLock<usize> =
            LazyLock::new(|| std::thread::available_parallelism().map_or(1, usize::from));
        static FILES: LazyLock<u64> =
            LazyLock::new(|| getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX));
        self.compute(*CORES, budget.capacity_bytes(), *FILES)
    }

    fn compute(self, cores: usize, budget_bytes: u64, files: u64) -> usize {
        let by_room = (budget_bytes / BUDGET_DIVISOR / self.bytes).min(files / FILES_DIVISOR);
        let by_cores = cores.div_ceil(2).saturating_mul(self.per_pair);
        by_cores.min(usize::try_from(by_room).unwrap_or(usize::MAX)).clamp(self.least, self.most)
    }
}

/// The lanes for small objects that a node has, and may have.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ObjectLaneCounts {
    pub(crate) to_member: usize,
    pub(crate) to_member_max: usize,
    pub(crate) total: usize,
    pub(crate) total_max: usize,
    pub(crate) members: usize,
}

impl ObjectLaneCounts {
    /// Whether a further lane to the member may be opened. Every member may have its equal share, and at
    /// least one lane. A busy one gets more while half of all lanes are left for the others.
    pub(crate) fn allows_another(self) -> bool {
        let share = (self.total_max / self.members.max(1)).max(1);
        let total_max = if self.to_member < share { self.total_max } else { self.total_max / 2 };
        self.to_member < self.to_member_max && self.total < total_max
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1024 * KIB;

    #[test]
    fn limits_grow_only_with_both_cores_and_memory() {
        let limits = [UPLOAD_SLOTS, UPLOADS, CHUNK_LANES_PER_MEMBER, EXCHANGE_CALLS, OBJECT_LANES];
        for (cores, budget_mib, expected) in [
            (2, 256, [8, 256, 4, 64, 512]),
            (2, 8_192, [8, 256, 4, 64, 4_096]),
            (64, 16, [8, 256, 4, 64, 512]),
            (16, 8_192, [32, 512, 8, 256, 4_096]),
            (64, 1_024, [64, 256, 16, 1_024, 1_024]),
            (256, 1 << 20, [128, 2_048, 16, 1_024, 4_096]),
        ] {
            let computed = limits.map(|limit| limit.compute(cores, budget_mib * MIB, 1 << 20));
            assert_eq!(computed, expected, "{cores} cores, {budget_mib} MiB");
        }
        assert_eq!(OBJECT_LANES.compute(64, 8_192 * MIB, 32_768), 1_024, "few open files");
    }

    /// Opens lanes to each member in turn for as long as that is allowed.
    fn open_greedily(members: usize, total_max: usize) -> Vec<usize> {
        let mut counts =
            ObjectLaneCounts { to_member: 0, to_member_max: 16, total: 0, total_max, members };
        let open = |_| {
            counts.to_member = 0;
            while counts.allows_another() {
                counts.to_member += 1;
                counts.total += 1;
            }
            counts.to_member
        };
        (0..members).map(open).collect()
    }

    #[test]
    fn members_of_a_large_cluster_get_lanes_within_the_total() {
        assert_eq!(open_greedily(3, 512), [16; 3]);
        let lanes = open_greedily(1_000, 4_096);
        assert_eq!((lanes[0], lanes[600]), (16, 4));
        let lanes = open_greedily(1_000, 2_048);
        assert!(lanes.iter().filter(|count| **count > 0).count() > 500);
        let lanes = open_greedily(5_000, 512);
        assert_eq!((lanes[0], lanes[100], lanes.iter().sum()), (16, 1, 512));
    }
}
