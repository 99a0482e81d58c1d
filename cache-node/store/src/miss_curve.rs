//! PURE. Estimates the bytes that smaller and larger stores would miss: the *miss curve*. A sample of
//! the keys passes through one eviction policy per size.
//!
//! An object is sampled with a probability proportional to its size, and then stands for one *unit* of
//! bytes. Objects larger than a unit are always sampled. The memory is therefore the same for any store
//! and any content, and a few large objects cannot distort the estimate.
//!
//! Not modelled: expiry, purges, pins, and trimming. The policies start empty.

use shoal_base::metrics::CURVE_PERCENTS;
use shoal_eviction::Policy;

/// Units per budget. With this many, the size of the content is known to about 3 %.
const UNITS: u64 = 1_024;

/// Selects the objects of a store that its [`MissCurve`] follows.
#[derive(Clone, Copy, Debug)]
pub struct KeySampler {
    unit_bytes: u64,
    /// The share of the budget that even the smallest object takes, since their number is limited.
    room_bytes_min: u64,
}

/// A sampled object, scaled up to all the objects for which it stands.
#[derive(Clone, Copy, Debug)]
pub struct SampledObject {
    hash: u64,
    room_bytes: u64,
    miss_bytes: u64,
}

impl KeySampler {
    /// Creates the sampler for a store with these limits.
    pub fn new(budget_bytes: u64, objects_max: usize) -> Self {
        let room_bytes_min = (budget_bytes / objects_max.max(1) as u64).max(1);
        Self { unit_bytes: budget_bytes / UNITS, room_bytes_min }
    }

    /// Returns the object if it is in the sample. The hashes of keys must be uniformly distributed.
    pub fn sample(&self, hash: u64, bytes: u64) -> Option<SampledObject> {
        let own_room = bytes.max(self.room_bytes_min);
        if (u128::from(hash) * u128::from(self.unit_bytes)) >> 64 >= u128::from(own_room) {
            return None;
        }
        let room_bytes = own_room.max(self.unit_bytes);
        let miss_bytes = u128::from(bytes) * u128::from(room_bytes) / u128::from(own_room);
        Some(SampledObject { hash, room_bytes, miss_bytes: miss_bytes as u64 })
    }
}

/// A store of one size, without bodies.
#[derive(Debug)]
struct SimulatedStore {
    budget_bytes: u64,
    policy: Policy<u64>,
}

impl SimulatedStore {
    fn new(budget_bytes: u64) -> Self {
        Self { budget_bytes, policy: Policy::default() }
    }

    /// Returns the bytes that a use of the object misses.
    fn record_use(&mut self, object: SampledObject) -> u64 {
        if object.room_bytes > self.budget_bytes {
            return object.miss_bytes;
        }
        let is_hit = self.policy.contains(&object.hash);
        self.policy.on_use(&object.hash);
        // Also after a hit, since an object that is read in ranges grows.
        self.policy.on_insert(object.hash, object.room_bytes);
        while self.policy.bytes() > self.budget_bytes
            && self.policy.victim(|hash| *hash == object.hash).is_some()
        {}
        if is_hit { 0 } else { object.miss_bytes }
    }
}

/// One simulated store for each of [`CURVE_PERCENTS`].
#[derive(Debug)]
pub struct MissCurve([SimulatedStore; CURVE_PERCENTS.len()]);

impl MissCurve {
    /// Creates the curve of a store with this budget.
    pub fn new(budget_bytes: u64) -> Self {
        let scale = |percent: u32| (budget_bytes / 100).saturating_mul(percent.into());
        Self(CURVE_PERCENTS.map(scale).map(SimulatedStore::new))
    }

    /// Returns the bytes that a use of the object misses at each size.
    pub fn record_use(&mut self, object: SampledObject) -> [u64; CURVE_PERCENTS.len()] {
        self.0.each_mut().map(|store| store.record_use(object))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const BUDGET_BYTES: u64 = 256 << 20;

    fn scramble(number: u64) -> u64 {
        (0..3).fold(number + 1, |it, _| (it ^ (it >> 29)).wrapping_mul(0x9e37_79b9_7f4a_7c15))
    }

    /// Requests 16,000 objects of 1 to 256 KiB with a skew. Returns the missed bytes at each size.
    fn replay(sampler: KeySampler) -> [u64; CURVE_PERCENTS.len()] {
        let mut curve = MissCurve::new(BUDGET_BYTES);
        let mut sums = [0; CURVE_PERCENTS.len()];
        for request in 1_000_000..1_040_000 {
            let number = (scramble(request) % 16_000).pow(2) / 16_000;
            let Some(object) = sampler.sample(scramble(number), 1_024 << (number % 9)) else {
                continue;
            };
            for (sum, missed) in sums.iter_mut().zip(curve.record_use(object)) {
                *sum += missed;
            }
        }
        sums
    }

    #[test]
    fn sample_estimates_the_misses_of_all_keys() {
        let exact = replay(KeySampler { unit_bytes: 0, room_bytes_min: 1 });
        let estimated = replay(KeySampler::new(BUDGET_BYTES, 1 << 20));
        assert!(exact[0] > 2 * exact[exact.len() - 1], "the size must matter: {exact:?}");
        for (exact, estimated) in exact.into_iter().zip(estimated) {
            assert!(exact.abs_diff(estimated) < exact / 20, "{estimated} instead of {exact}");
        }
    }

    #[test]
    fn limit_on_objects_counts_although_the_bytes_fit() {
        let repeat_misses = |objects_max| {
            let sampler = KeySampler::new(BUDGET_BYTES, objects_max);
            let mut curve = MissCurve::new(BUDGET_BYTES);
            let at = CURVE_PERCENTS.iter().position(|percent| *percent == 100).unwrap();
            let mut read_all = || {
                let objects = (0..8_000).filter_map(|it| sampler.sample(scramble(it), 4_096));
                objects.map(|object| curve.record_use(object)[at]).sum::<u64>()
            };
            read_all();
            read_all()
        };
        assert_eq!(repeat_misses(16_000), 0);
        assert!((3_500 * 4_096..9_000 * 4_096).contains(&repeat_misses(4_000)));
    }
}
