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
