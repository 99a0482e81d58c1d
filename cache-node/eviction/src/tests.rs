//! Properties of the eviction policy, compared with a simple map of the expected entries.

use std::collections::{HashMap, HashSet};

use proptest::prelude::*;

use super::Policy;

#[derive(Clone, Debug)]
enum CacheOperation {
    Insert(u8, u64),
    Use(u8),
    Remove(u8),
    /// Returns a victim while all keys below the number are held.
    Victim(u8),
}

fn step() -> impl Strategy<Value = CacheOperation> {
    prop_oneof![
        4 => (any::<u8>(), 0u64..2000).prop_map(|(key, bytes)| CacheOperation::Insert(key, bytes)),
        4 => any::<u8>().prop_map(CacheOperation::Use),
        1 => any::<u8>().prop_map(CacheOperation::Remove),
        3 => prop_oneof![Just(0), any::<u8>()].prop_map(CacheOperation::Victim),
    ]
}

fn take_step(cache: &mut Policy<u8>, model: &mut HashMap<u8, u64>, step: CacheOperation) {
    match step {
        CacheOperation::Insert(key, bytes) => {
            cache.on_insert(key, bytes);
            model.insert(key, bytes);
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
        let mut cache = Policy::default();
        let mut model = HashMap::new();
        for step in steps {
            take_step(&mut cache, &mut model, step);
            prop_assert_eq!(cache.bytes(), model.values().sum::<u64>());
            prop_assert_eq!(cache.len(), model.len());
            prop_assert!(model.keys().all(|key| cache.contains(key)));
        }
        // Finally, evicting victims empties the cache.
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
        let mut cache = Policy::default();
        for (key, bytes) in hot.iter().enumerate() {
            cache.on_insert(key, *bytes);
            (0..5).for_each(|_| cache.on_use(&key));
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

const ENTRIES: u64 = 400;

/// Turns reproducible numbers between 0 and 1 into the keys of 30 requests per entry.
fn generate(select_key: impl Fn(u64, f64) -> u64) -> Vec<u64> {
    let mut seed = 1u64;
    let request = |turn| {
        seed = seed.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        select_key(turn, (seed >> 11) as f64 / (1u64 << 53) as f64)
    };
    (0..30 * ENTRIES).map(request).collect()
}

/// Replays `keys`, and counts the misses in their second half.
fn count_misses(cache: &mut Policy<u64>, keys: &[u64]) -> f64 {
    let mut misses = 0;
    for (turn, key) in keys.iter().enumerate() {
        if cache.contains(key) {
            cache.on_use(key);
            continue;
        }
        misses += u32::from(turn >= keys.len() / 2);
        if cache.len() as u64 == ENTRIES {
            cache.victim(|_| false).unwrap();
        }
        cache.on_insert(*key, 1);
    }
    misses.into()
}

#[test]
fn one_cache_follows_changes_between_steady_popularity_and_news() {
    let zipf = |first: u64| generate(|_, random| first + 2000f64.powf(random) as u64);
    let news = generate(|turn, random| 20_000 + turn / 5 + (random * 250.0) as u64);
    let mut adaptive = Policy::default();
    let mut lru = Policy::with_fixed_weight(0.0);
    for (keys, ratio_max) in [(zipf(0), 0.9), (zipf(10_000), 1.0), (news, 1.05), (zipf(0), 0.95)] {
        let ratio = count_misses(&mut adaptive, &keys) / count_misses(&mut lru, &keys);
        assert!(ratio <= ratio_max, "{ratio} times the misses of LRU, not {ratio_max}");
    }
}

#[test]
fn reinserted_entry_outlives_new_entries() {
    let mut cache = Policy::default();
    cache.on_insert(20, 10);
    cache.on_insert(21, 10);
    assert_eq!(cache.victim(|_| false), Some(20));
    cache.on_insert(20, 10);
    cache.on_insert(22, 10);
    let order: Vec<i32> = std::iter::from_fn(|| cache.victim(|_| false)).collect();
    assert_eq!(order, [21, 22, 20]);
}

#[test]
fn unused_entries_are_evicted_first() {
    let mut cache = Policy::default();
    (0..10).for_each(|key| cache.on_insert(key, 10));
    [0, 2, 4, 6, 8].iter().for_each(|key| cache.on_use(key));
    let first: Vec<i32> = std::iter::from_fn(|| cache.victim(|_| false)).take(5).collect();
    assert_eq!(first, [1, 3, 5, 7, 9]);
}

#[test]
fn only_entry_that_is_not_held_is_evicted_regardless_of_its_uses() {
    let mut cache = Policy::default();
    (0..10_000).for_each(|key| cache.on_insert(key, 10));
    (0..50).for_each(|_| cache.on_use(&7));
    assert_eq!(cache.victim(|key| *key != 7), Some(7));
    assert_eq!(cache.victim(|_| true), None);
}

#[test]
fn new_entry_waits_for_its_readers() {
    let mut cache = Policy::default();
    cache.on_insert("popular", 950);
    (0..50).for_each(|_| cache.on_use(&"popular"));
    cache.on_insert("layer", 50);
    assert_eq!(cache.victim(|_| false), Some("popular"));
}
