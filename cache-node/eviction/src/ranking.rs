//! PURE. Ranks entries for eviction, and adapts the weight of their uses. The caller keeps the entries.
//!
//! The constants were chosen with `shoal-loadtest policy`. A *turn* is as many evictions as the cache
//! has entries, so that caches of all sizes behave alike.

use std::sync::atomic::{AtomicU64, Ordering};

use super::ghost::Ghost;

/// The highest weight of uses, and the first one: one use then keeps an entry eight times as long.
pub const WEIGHT_MAX: f64 = 3.0;
/// How far the weight moves in a turn whose victims all return, with twice the average victim's uses.
const LEARNING_RATE: f64 = 250.0;
/// Each return also lowers the weight: by this much at the highest weight, and by far less at low ones.
/// Otherwise nothing would be learnt while all victims are unused, as when formerly popular entries fill
/// the cache.
const RETURN_BIAS: f64 = 0.4;
/// How far the weight rises in a turn without returns, such as a crawler's.
const DRIFT_PER_TURN: f64 = 1.0;
/// Shorter turns count as this many evictions, so that one return cannot decide the weight.
const TURN_EVICTIONS_MIN: usize = 256;
/// A return moves the weight if it comes within a turn divided by this number.
const SOON_DIVISOR: usize = 4;
/// The fewest evictions over which the average victim's uses are taken.
const AVERAGED_EVICTIONS_MIN: usize = 8;
/// The root of the size in a rank. Small entries give more hits per byte.
const SIZE_ROOT: i64 = 16;
/// Entries younger than the cache's bytes divided by this number are evicted last, so that new entries
/// can wait for their readers.
const GRACE_DIVISOR: u64 = 16;

/// Entries that are compared for one victim.
const SAMPLE_ENTRIES: usize = 48;
/// Up to this many entries, all are compared.
const COMPARED_ENTRIES_MAX: usize = 128;
/// Most random entries that are tried for a sample, and then most entries that are scanned for any victim.
const DRAWS_MAX: usize = 1024;
const SCANNED_MAX: usize = 100_000;

const USES_BITS: u32 = 4;
const USES_MAX: u8 = (1 << USES_BITS) - 1;
/// The value of [`log2`] for 2.
const LOG_UNIT: i64 = 1 << 23;

/// When an entry was last used, and how often. Concurrent uses may be counted as one.
#[derive(Debug, Default)]
pub struct UseStamp(AtomicU64);

impl UseStamp {
    /// The stamp of an entry that was last used at this value of [`Ranking::now_bytes`].
    pub fn new(used_at_bytes: u64, uses: u8) -> Self {
        Self(AtomicU64::new(pack_stamp(used_at_bytes, uses)))
    }

    /// The value of [`Ranking::now_bytes`] at the last use.
    #[inline]
    pub fn used_at_bytes(&self) -> u64 {
        self.0.load(Ordering::Relaxed) >> USES_BITS
    }

    /// The number of uses, up to 15.
    #[inline]
    pub fn uses(&self) -> u8 {
        self.0.load(Ordering::Relaxed) as u8 & USES_MAX
    }

    /// Counts further uses, the last of them at `now_bytes`.
    #[inline]
    pub fn add_uses(&self, count: u8, now_bytes: u64) {
        let stamp = pack_stamp(now_bytes, self.uses().saturating_add(count));
        // Written only if it changes, since readers on all cores share the cache line.
        if self.0.load(Ordering::Relaxed) != stamp {
            self.0.store(stamp, Ordering::Relaxed);
        }
    }
}

#[inline]
fn pack_stamp(used_at_bytes: u64, uses: u8) -> u64 {
    (used_at_bytes << USES_BITS) | u64::from(uses.min(USES_MAX))
}

/// The state of the policy, apart from its entries.
#[derive(Debug)]
pub struct Ranking {
    now_bytes: u64,
    weight: f64,
    is_adaptive: bool,
    /// The mean of [`log_uses`] over the recent victims.
    victims_log_uses: f64,
    evictions: u64,
    ghost: Ghost,
}

impl Ranking {
    /// Adapts, unless it gets a `fixed_weight`.
    pub fn new(fixed_weight: Option<f64>) -> Self {
        Self {
            now_bytes: 0,
            weight: fixed_weight.unwrap_or(WEIGHT_MAX),
            is_adaptive: fixed_weight.is_none(),
            victims_log_uses: 0.0,
            evictions: 0,
            ghost: Ghost::default(),
        }
    }

    /// The clock: all bytes that were inserted.
    pub fn now_bytes(&self) -> u64 {
        self.now_bytes
    }

    /// Advances the clock by the size of an inserted entry.
    pub fn advance(&mut self, bytes: u64) {
        self.now_bytes = self.now_bytes.saturating_add(bytes);
    }

    /// Stamps a key that joins `entries` others. If it was evicted recently, it gets its uses back, and
    /// the number of evictions since then is returned too.
    pub fn on_insert(&mut self, hash: u64, entries: usize) -> (UseStamp, Option<usize>) {
        let Some(evicted) = self.ghost.recall(mix(hash)) else {
            return (UseStamp::new(self.now_bytes, 0), None);
        };
        if evicted.later_evictions <= entries / SOON_DIVISOR {
            let height = self.weight / WEIGHT_MAX;
            let surplus =
                log_uses(evicted.uses) - self.victims_log_uses - RETURN_BIAS * height * height;
            self.move_weight(LEARNING_RATE * surplus, entries);
        }
        (UseStamp::new(self.now_bytes, evicted.uses + 1), Some(evicted.later_evictions))
    }

    /// Records that one of `entries` was evicted because of its rank.
    pub fn on_evict(&mut self, hash: u64, uses: u8, entries: usize) {
        self.evictions += 1;
        let averaged = (entries / SOON_DIVISOR / 2).max(AVERAGED_EVICTIONS_MIN) as u64;
        self.victims_log_uses +=
            (log_uses(uses) - self.victims_log_uses) / averaged.min(self.evictions) as f64;
        self.move_weight(DRIFT_PER_TURN, entries);
        self.ghost.remember(mix(hash), uses, entries);
    }

    /// Whether the key with this hash was evicted recently.
    pub fn was_evicted(&self, hash: u64) -> bool {
        self.count_later_evictions(hash).is_some()
    }

    /// About how many entries were evicted after the key with this hash; `None` unless that was recent.
    pub(super) fn count_later_evictions(&self, hash: u64) -> Option<usize> {
        self.ghost.find(mix(hash)).map(|evicted| evicted.later_evictions)
    }

    fn move_weight(&mut self, per_turn: f64, entries: usize) {
        if self.is_adaptive {
            let step = per_turn / entries.max(TURN_EVICTIONS_MIN) as f64;
            self.weight = (self.weight + step).clamp(0.0, WEIGHT_MAX);
        }
    }

    /// The rank of an entry of `bytes` in a cache that holds `cached_bytes`. The highest is evicted.
    #[inline]
    pub fn rank(&self, stamp: &UseStamp, bytes: u64, cached_bytes: u64) -> i64 {
        let age_bytes = self.now_bytes.saturating_sub(stamp.used_at_bytes()).saturating_add(bytes);
        let by_uses = (self.weight * log2(u64::from(stamp.uses()) + 1) as f64) as i64;
        let rank = log2(age_bytes) + log2(bytes) / SIZE_ROOT - by_uses;
        if age_bytes <= cached_bytes / GRACE_DIVISOR { rank + i64::MIN / 2 } else { rank }
    }

    /// Returns the position of the victim among `entries`. `rank` returns `None` for an entry that must
    /// stay. So must one that `is_held`, which may be slow, and is called for only a few.
    pub fn select(
        &self,
        entries: usize,
        rank: impl Fn(usize) -> Option<i64>,
        mut is_held: impl FnMut(usize) -> bool,
    ) -> Option<usize> {
        let draws = if entries > COMPARED_ENTRIES_MAX { DRAWS_MAX } else { 0 };
        let seed = mix(mix(self.now_bytes) ^ self.evictions) ^ mix(entries as u64);
        let mut best = None;
        let mut best_rank = i64::MIN;
        let mut compared = 0;
        let mut at = 0;
        for step in 0..draws + entries.min(SCANNED_MAX) {
            at = if step < draws { draw(seed, step, entries) } else { (at + 1) % entries };
            if let Some(rank) = rank(at) {
                compared += 1;
                if rank > best_rank && !is_held(at) {
                    best = Some(at);
                    best_rank = rank;
                }
            }
            if draws > 0 && (compared >= SAMPLE_ENTRIES || step >= draws) && best.is_some() {
                break;
            }
        }
        best
    }
}

/// The binary logarithm times [`LOG_UNIT`], linear between powers of two. It is the same on all machines.
#[inline]
fn log2(value: u64) -> i64 {
    i64::from((value.max(1) as f32).to_bits() - 1f32.to_bits())
}

fn log_uses(uses: u8) -> f64 {
    log2(u64::from(uses) + 1) as f64 / LOG_UNIT as f64
}

/// A pseudo-random number below `bound`.
#[inline]
fn draw(seed: u64, step: usize, bound: usize) -> usize {
    (((mix(seed.wrapping_add(step as u64)) >> 32) * bound as u64) >> 32) as usize
}

/// Spreads similar numbers over all bits.
#[inline]
fn mix(value: u64) -> u64 {
    const GOLDEN_RATIO: u64 = 0x9e37_79b9_7f4a_7c15;
    let once = (value ^ (value >> 32)).wrapping_mul(GOLDEN_RATIO);
    let twice = (once ^ (once >> 32)).wrapping_mul(GOLDEN_RATIO);
    twice ^ (twice >> 32)
}
