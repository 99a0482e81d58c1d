//! The memory cache stays within its limit.

use super::super::pages;
use super::*;

fn memory(limit_bytes: u64) -> MemoryCache {
    MemoryCache::new(limit_bytes, IntGauge::new("memory", "memory").unwrap(), Buffers::default())
}

fn chunk(bytes: usize) -> Bytes {
    Bytes::from(vec![7; bytes])
}

#[test]
fn cache_stays_within_its_limit() {
    let memory = memory(10_000);
    for index in 0..100 {
        memory.put_chunk(FileId(1), index, chunk(1000));
        assert!(memory.bytes() <= 10_000);
        assert_eq!(memory.gauge.get() as u64, memory.bytes());
    }
    assert_eq!((0..100).filter(|index| memory.has_chunk(FileId(1), *index)).count(), 8);
}

#[test]
fn chunk_larger_than_the_cache_is_not_cached() {
    let memory = memory(1000);
    memory.put_chunk(FileId(1), 0, chunk(500));
    memory.put_chunk(FileId(1), 1, chunk(1000));
    assert!(memory.has_chunk(FileId(1), 0));
    assert!(!memory.has_chunk(FileId(1), 1));
    memory.put_chunk(FileId(1), 0, chunk(1000));
    assert_eq!(memory.chunk(FileId(1), 0), None, "replaced by what does not fit");
    assert_eq!(memory.bytes(), 0);
}

#[test]
fn offered_chunk_evicts_others_only_at_its_second_offer() {
    let memory = memory(10_000);
    let cached = || (0..100).filter(|at| memory.has_chunk(FileId(1), *at)).collect::<Vec<_>>();
    for index in (0..100).chain(8..100) {
        memory.offer_chunk(FileId(1), index, &chunk(1000));
    }
    assert_eq!(cached(), [0, 1, 2, 3, 4, 5, 6, 7], "a scan only takes the free room");
    memory.offer_chunk(FileId(1), 99, &chunk(1000));
    assert!(cached().contains(&99) && memory.bytes() <= 10_000);
}

#[test]
fn repeated_scan_evicts_nothing_beside_many_small_entries() {
    let memory = memory(1_000_000);
    (0..200).for_each(|index| memory.put_chunk(FileId(2), index, chunk(10)));
    for index in (0..50).cycle().take(200) {
        memory.offer_chunk(FileId(1), index, &chunk(100_000));
    }
    let cached: Vec<_> = (0..50).filter(|at| memory.has_chunk(FileId(1), *at)).collect();
    assert_eq!(cached, [0, 1, 2, 3, 4, 5, 6, 7, 8]);
    assert!((0..200).all(|index| memory.has_chunk(FileId(2), index)));
}

#[test]
fn zero_limit_caches_nothing() {
    let memory = memory(0);
    memory.put_chunk(FileId(1), 0, chunk(0));
    assert_eq!(memory.chunk(FileId(1), 0), None);
}

#[test]
fn forgets_one_file_and_keeps_the_other() {
    let memory = memory(10_000_000);
    for index in 0..1000 {
        memory.put_chunk(FileId(1), index, chunk(10));
        memory.put_chunk(FileId(2), index, chunk(10));
    }
    memory.forget(FileId(1), 1000);
    assert!((0..1000).all(|index| memory.chunk(FileId(1), index).is_none()));
    assert!((0..1000).all(|index| memory.chunk(FileId(2), index).is_some()));
    assert_eq!(memory.bytes(), 1000 * (10 + ENTRY_BYTES));
}

#[test]
fn chunk_is_unchanged_after_moving_to_pages() {
    let memory = memory(10_000);
    (0..3).for_each(|index| memory.put_chunk(FileId(1), index, chunk(1000)));
    let bytes = memory.bytes();
    assert!(memory.pages(FileId(1), 0).is_none());
    assert_eq!(memory.move_to_pages(FileId(1), 1, 0..2).unwrap().bytes(), &chunk(1000));
    assert!(memory.pages(FileId(1), 0).is_some(), "it moves with its group");
    assert_eq!((memory.chunk(FileId(1), 0), memory.bytes()), (Some(chunk(1000)), bytes));
    memory.move_to_pages(FileId(1), 2, 2..4).unwrap();
    assert!(memory.pages(FileId(1), 2).is_some(), "it moves alone if the others are missing");
    assert!(memory.move_to_pages(FileId(1), 3, 2..4).is_none());
}

#[test]
fn chunks_that_share_memory_are_evicted_together() {
    let buffers = Buffers::default();
    let gauge = IntGauge::new("memory", "memory").unwrap();
    let memory = MemoryCache::new(10_000, gauge, buffers.clone());
    (0..4).for_each(|index| memory.copy_chunk(FileId(1), index, &chunk(1000)));
    memory.move_to_pages(FileId(1), 0, 0..2).unwrap();
    assert_eq!(buffers.bytes(), 4000);
    memory.forget_chunks(FileId(1), 1..2);
    assert_eq!((memory.chunk(FileId(1), 0), buffers.bytes()), (None, 2000));
    assert_eq!(memory.bytes(), 2 * (1000 + ENTRY_BYTES));
    for index in 10..100 {
        memory.copy_chunk(FileId(2), index, &chunk(1000));
        memory.move_to_pages(FileId(2), index, pages::group(index, 1024 * 1024));
        assert!(buffers.bytes() <= memory.bytes());
    }
}

#[test]
fn a_chunk_put_again_is_charged_once() {
    let memory = memory(10_000);
    memory.put_chunk(FileId(1), 0, chunk(100));
    memory.put_chunk(FileId(1), 0, chunk(300));
    assert_eq!(memory.bytes(), 300 + ENTRY_BYTES);
    memory.put_chunk(FileId(1), 1, chunk(9000));
    memory.put_chunk(FileId(1), 1, chunk(9000));
    assert!(memory.has_chunk(FileId(1), 0), "replacing a chunk evicts no other chunk");
}

const MIB: u64 = 1024 * 1024;

fn scramble(number: u64) -> u64 {
    (0..3).fold(number + 1, |it, _| (it ^ (it >> 29)).wrapping_mul(0x9e37_79b9_7f4a_7c15)) >> 8
}

#[test]
fn one_shard_may_fill_the_cache_and_gives_its_old_entries_up() {
    let memory = memory(32 * MIB);
    let piece = chunk((MIB - ENTRY_BYTES) as usize);
    let count_cached =
        |shard: u64| (0..32).filter(|at| memory.has_chunk(FileId(4 * at + shard), 0)).count();
    (0..32).for_each(|at| memory.put_chunk(FileId(4 * at), 0, piece.clone()));
    assert_eq!(count_cached(0), 32);
    (0..32).for_each(|at| memory.put_chunk(FileId(4 * at + 1), 0, piece.clone()));
    assert_eq!((count_cached(0), count_cached(1), memory.bytes()), (0, 32, 32 * MIB));

    let _stalled = memory.stall_eviction(FileId(1));
    memory.put_chunk(FileId(2), 0, piece);
    assert!(!memory.has_chunk(FileId(2), 0), "it waits for no other shard");
}

#[test]
fn popular_objects_that_just_fit_displace_cold_ones_in_all_shards() {
    let memory = memory(192 * MIB);
    let piece = chunk(CHUNK_BYTES_MIN as usize);
    let count_misses = |objects: Range<u64>| {
        let slots = objects.flat_map(|it| (0..8).map(move |index| (FileId(scramble(it)), index)));
        let missed = slots.filter(|(file, index)| memory.chunk(*file, *index).is_none());
        missed.map(|(file, index)| memory.put_chunk(file, index, piece.clone())).count()
    };
    count_misses(100..300);
    let misses = [(); 6].map(|()| count_misses(0..72));
    println!("{misses:?} of 576 chunks missed");
    assert_eq!(misses[5], 0, "{misses:?}");
}

#[test]
fn limit_and_total_hold_under_contention() {
    let memory = memory(32 * MIB);
    let bytes = chunk(MIB as usize);
    let change = |number: u64| {
        let file = FileId(scramble(number) % 200);
        match number % 8 {
            0 => memory.forget(file, 20),
            _ => memory.put_chunk(file, number as u32 % 20, bytes.slice(number as usize * 31..)),
        }
        assert!(memory.bytes() <= 32 * MIB);
    };
    std::thread::scope(|scope| {
        for thread in 0..4 {
            scope.spawn(move || (thread * 2_000..(thread + 1) * 2_000).for_each(change));
        }
    });
    (0..200).for_each(|file| memory.forget(FileId(file), 20));
    assert_eq!((memory.bytes(), memory.gauge.get()), (0, 0));
}

/// Requests objects of these sizes with a skew, and returns the missed bytes. Halfway, other objects
/// become popular.
fn replay(memory: &MemoryCache, objects: u64, sizes_kib: &[usize]) -> usize {
    let bytes = chunk(CHUNK_BYTES_MIN as usize);
    let mut missed_bytes = 0;
    for request in 0..8 * objects {
        let rank = (scramble(request) % objects).pow(3) / objects.pow(2);
        let number = rank + request / (4 * objects) * objects;
        let file = FileId(scramble(!number >> 1) ^ number);
        let length = sizes_kib[number as usize % sizes_kib.len()] * 1024;
        for (index, start) in (0..).zip((0..length).step_by(bytes.len())) {
            if memory.chunk(file, index).is_none() {
                let piece = bytes.slice(..bytes.len().min(length - start));
                missed_bytes += piece.len();
                memory.put_chunk(file, index, piece);
            }
        }
    }
    missed_bytes
}

#[test]
fn shards_miss_hardly_more_than_one_policy() {
    for (objects, sizes_kib) in [(3_000, &[4, 12, 40, 120, 256][..]), (150, &[600, 1_024, 4_096])] {
        let sharded = memory(64 * MIB);
        let undivided = MemoryCache { shards: Box::new([Padded::default()]), ..memory(64 * MIB) };
        let [sharded, undivided] = [sharded, undivided].map(|it| replay(&it, objects, sizes_kib));
        println!("{sizes_kib:?} KiB: {sharded} bytes missed with shards, {undivided} without");
        assert!(sharded <= undivided + undivided / 50, "{sharded} against {undivided}");
    }
}
