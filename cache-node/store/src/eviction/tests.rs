//! Properties of the eviction policy, compared with a simple map of the expected entries.

use std::collections::{HashMap, HashSet};

use proptest::prelude::*;

use super::S3Fifo;

#[derive(Clone, Debug)]
enum CacheOperation {
    Insert(u8, u64),
    Restore(u8, u64),
    Use(u8),
    Remove(u8),
    /// Returns a victim while all keys below the number are held.
    Victim(u8),
}

fn step() -> impl Strategy<Value = CacheOperation> {
    prop_oneof![
        4 => (any::<u8>(), 0u64..2000).prop_map(|(key, bytes)| CacheOperation::Insert(key, bytes)),
        1 => (any::<u8>(), 0u64..2000).prop_map(|(key, bytes)| CacheOperation::Restore(key, bytes)),
        4 => any::<u8>().prop_map(CacheOperation::Use),
        1 => any::<u8>().prop_map(CacheOperation::Remove),
        3 => prop_oneof![Just(0), any::<u8>()].prop_map(CacheOperation::Victim),
    ]
}

fn take_step(cache: &mut S3Fifo<u8>, model: &mut HashMap<u8, u64>, step: CacheOperation) {
    match step {
        CacheOperation::Insert(key, bytes) => {
            cache.on_insert(key, bytes);
            model.insert(key, bytes);
        }
        CacheOperation::Restore(key, bytes) => {
            cache.on_restore(key, bytes);
            model.entry(key).or_insert(bytes);
        }
        CacheOperation::Use(key) => cache.on_use(&key),
        CacheOperation::Remove(key) => {
            assert_eq!(cache.on_remove(&key), model.remove(&key).is_some())
        }
        CacheOperation::Victim(held_below) => match cache.victim(|key| *key < held_below) {
            Some(victim) => {
                assert!(victim >= held_below, "{victim} is held");
                assert!(model.remove(&victim).is_some(), "{victim} was not there");
            }
            None => assert!(
                model.keys().all(|key| *key < held_below),
                "an entry could have been evicted"
            ),
        },
    }
}

proptest! {
    #[test]
    fn cache_matches_the_model_and_finds_every_evictable_entry(
        steps in prop::collection::vec(step(), 0..400),
    ) {
        let (mut cache, mut model) = (S3Fifo::new(20_000), HashMap::new());
        for step in steps {
            take_step(&mut cache, &mut model, step);
            prop_assert_eq!(cache.bytes(), model.values().sum::<u64>());
            prop_assert_eq!(cache.len(), model.len());
            prop_assert!(model.keys().all(|key| cache.contains(key)));
        }
        // Finally, evicting victims empties the queues.
        let victims: HashSet<u8> = std::iter::from_fn(|| cache.victim(|_| false)).collect();
        prop_assert_eq!(victims, model.into_keys().collect::<HashSet<u8>>());
        prop_assert!(cache.is_empty());
        prop_assert_eq!(cache.bytes(), 0);
    }

    #[test]
    fn hot_objects_survive_a_scan(
        hot in prop::collection::vec(1u64..3000, 1..20),
        scan in prop::collection::vec(1u64..3000, 1000..2000),
    ) {
        const CAPACITY: u64 = 200_000;
        let mut cache = S3Fifo::new(CAPACITY);
        for (key, bytes) in hot.iter().enumerate() {
            cache.on_insert(key, *bytes);
            cache.on_use(&key);
            cache.on_use(&key);
        }
        for (key, bytes) in scan.iter().enumerate() {
            while cache.bytes() + bytes > CAPACITY {
                prop_assert!(cache.victim(|_| false).is_some());
            }
            cache.on_insert(1_000_000 + key, *bytes);
        }
        prop_assert!((0..hot.len()).all(|key| cache.contains(&key)));
    }
}

/// A reproducible stream of keys with a skewed distribution, like web requests, mixed with keys
/// that are requested once.
fn requests() -> impl Iterator<Item = u64> {
    let mut seed = 1u64;
    (0..200_000u64).map(move |turn| {
        seed = seed.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        let uniform = (seed >> 11) as f64 / (1u64 << 53) as f64;
        // Of ten keys, three are requested once; the others follow Zipf's law with exponent one.
        if turn % 10 < 3 { 1_000_000 + turn } else { (10_000f64.powf(uniform)) as u64 }
    })
}

#[test]
fn s3_fifo_misses_less_than_plain_fifo() {
    const CAPACITY: u64 = 500;
    let (mut cache, mut misses) = (S3Fifo::new(CAPACITY), 0);
    let (mut fifo, mut fifo_keys, mut fifo_misses) = (Vec::new(), HashSet::new(), 0);
    for key in requests() {
        if cache.contains(&key) {
            cache.on_use(&key);
        } else {
            misses += 1;
            if cache.bytes() == CAPACITY {
                cache.victim(|_| false).unwrap();
            }
            cache.on_insert(key, 1);
        }
        if fifo_keys.insert(key) {
            fifo_misses += 1;
            fifo.push(key);
            if fifo_keys.len() as u64 > CAPACITY {
                fifo_keys.remove(&fifo[fifo.len() - 1 - CAPACITY as usize]);
            }
        }
    }
    assert!(misses * 10 < fifo_misses * 9, "{misses} misses, first in first out {fifo_misses}");
}

#[test]
fn reinserted_entry_outlives_new_entries() {
    let mut cache = S3Fifo::new(100);
    (0..10).for_each(|key| cache.on_insert(key, 10));
    // Until the cache was full, all but the first went to main.
    while cache.victim(|_| false).is_some() {}
    cache.on_insert(20, 10);
    cache.on_insert(21, 10);
    assert_eq!(cache.victim(|_| false), Some(20), "out of small, and remembered");
    cache.on_insert(20, 10);
    cache.on_insert(22, 10);
    let order: Vec<i32> = std::iter::from_fn(|| cache.victim(|_| false)).collect();
    assert_eq!(order, [21, 20, 22], "small is evicted down to its share, then main");
    assert!(cache.is_empty());
}

#[test]
fn entries_from_warm_up_are_evicted_by_use_count() {
    let mut cache = S3Fifo::new(100);
    (0..10).for_each(|key| cache.on_insert(key, 10));
    [2, 4, 6, 8].iter().for_each(|key| cache.on_use(key));
    let first: Vec<i32> = std::iter::from_fn(|| cache.victim(|_| false)).take(5).collect();
    assert_eq!(first, [1, 3, 5, 7, 9], "not first in, first out");
}

#[test]
fn only_entry_is_evicted_regardless_of_its_uses() {
    let mut cache = S3Fifo::new(1000);
    cache.on_insert(1, 10);
    (0..5).for_each(|_| cache.on_use(&1));
    assert_eq!(cache.victim(|_| false), Some(1));
    assert!(cache.is_empty());
}

#[test]
fn new_bulky_entry_stays_while_it_fits_into_small() {
    let mut cache = S3Fifo::new(1000);
    cache.on_restore("old", 800);
    cache.on_insert("page", 30);
    cache.on_insert("layer", 90);
    assert_eq!(cache.victim_for_bulky(31, |_| false), Some("old"));
}
