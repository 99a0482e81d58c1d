//! A large object that is read while it is filled does not occupy the memory cache.

use super::*;
use crate::partial::pass_through::CACHED_BYTES_PER_READER;

#[tokio::test]
async fn memory_does_not_grow_with_an_object_whose_reader_lags_behind() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path(), 128 * MIB, 64 * MIB).await;
    let kept = CACHED_BYTES_PER_READER / CHUNK;
    let count = kept as u32 + 8;
    let chunk = body(1, CHUNK);
    let hash = ChunkHash::from_chunk(&chunk);
    let partial = store.begin(head(1, Some(count as usize * CHUNK))).await.unwrap();
    let is_cached = |index: &u32| store.shared.disk.memory.has_chunk(partial.body.id(), *index);
    for index in 0..count {
        partial.put_chunk(index, chunk.clone(), hash).await.unwrap();
    }
    assert!((0..count).filter(is_cached).eq(8..count));
    let _reader = partial.begin_reading(0);
    assert!(partial.read_chunk(0).await.unwrap() == chunk);
    partial.finish(u64::from(count) * CHUNK as u64).await.unwrap();
    assert!(partial.read_chunk(1).await.unwrap() == chunk);
    assert!((0..count).filter(is_cached).eq((0..2).chain(10..count)));
    let _second = partial.begin_reading(0);
    partial.read_chunk(2).await.unwrap();
    assert_eq!((0..count).filter(is_cached).count(), kept + 1, "each reader has its share");
}

#[tokio::test]
async fn reading_ahead_stops_at_damage_and_caches_only_shared_chunks_of_a_huge_object() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path(), 64 * MIB, 2 * MIB).await;
    let object = put(&store, 1, 12 * CHUNK).await;
    let memory = &store.shared.disk.memory;
    memory.forget_chunks(object.file_number(), 0..12);
    object.body.file.write_at(b"damage", object.offset(2)).unwrap();
    let intact = body(1, 2 * CHUNK);
    for are_shared in [false, true] {
        assert!(object.read_ahead(0..4, are_shared).await.into_iter().eq(chunks(&intact)));
        assert_eq!(memory.has_chunk(object.file_number(), 1), are_shared);
    }
}

#[tokio::test]
async fn only_shared_chunks_of_a_huge_object_are_copied_into_pages() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path(), 64 * MIB, 2 * MIB).await;
    let object = put(&store, 1, 12 * CHUNK).await;
    store.shared.disk.memory.forget_chunks(object.file_number(), 0..12);
    object.read_chunk(0).await.unwrap();
    assert!(object.pages(0).await.is_none());
    let _other_reader = store.get(&object.manifest().head().key).await.unwrap();
    assert!(object.pages(0).await.is_some());
}
