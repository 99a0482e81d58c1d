//! PURE. The simulation's only source of randomness: SplitMix64 (Steele, Lea and Flood, 2014), so
//! that a seed determines the history. Every part draws from its own fork, so removing one fault
//! from a plan does not change the others.

/// A stream of numbers.
#[derive(Clone, Debug)]
pub(in crate::supernode) struct SimRng(u64);

impl SimRng {
    pub(in crate::supernode) fn new(seed: u64) -> Self {
        Self(seed)
    }

    /// Derives an independent stream from `purpose` and `number`.
    pub(in crate::supernode) fn fork(&self, purpose: &str, number: u64) -> Self {
        let mut hasher = blake3::Hasher::new();
        hasher.update(&self.0.to_le_bytes());
        hasher.update(purpose.as_bytes());
        hasher.update(&number.to_le_bytes());
        let first = hasher.finalize().as_bytes().first_chunk::<8>().copied().unwrap_or_default();
        Self(u64::from_le_bytes(first))
    }

    pub(in crate::supernode) fn next(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut z = self.0;
        z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        z ^ (z >> 31)
    }

    /// A random number below `bound`, which must not be 0.
    pub(in crate::supernode) fn below(&mut self, bound: u64) -> u64 {
        self.next() % bound
    }

    /// A random number from `first` to `last`, inclusive.
    pub(in crate::supernode) fn between(&mut self, (first, last): (u64, u64)) -> u64 {
        first + self.below(last - first + 1)
    }

    /// True with a probability of 1/`n`.
    pub(in crate::supernode) fn one_in(&mut self, n: u64) -> bool {
        self.below(n) == 0
    }

    /// A random element of `all`, which must not be empty.
    pub(in crate::supernode) fn pick<T: Copy>(&mut self, all: &[T]) -> T {
        all[self.below(all.len() as u64) as usize]
    }
}
