//! A large object that is read while it is filled does not occupy the memory cache.

use super::*;
use crate::partial::pass_through::CACHED_BEHIND_READERS_CHUNKS;

#[tokio::test]
async fn chunks_leave_memory_far_behind_the_slowest_reader_and_stay_readable() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path(), 128 * MIB, 64 * MIB).await;
    let count = CACHED_BEHIND_READERS_CHUNKS + 4;
    let chunk = body(1, CHUNK);
    let hash = ChunkHash::from_chunk(&chunk);
    let partial = store.begin(head(1, Some(count as usize * CHUNK))).await.unwrap();
    let first_cached =
        || (0..count).find(|index| store.shared.disk.memory.has_chunk(partial.body.id(), *index));
    for index in 0..count - 3 {
        partial.put_chunk(index, chunk.clone(), hash).await.unwrap();
    }
    assert_eq!(first_cached(), Some(0), "an object without readers stays in memory");
    let slow = partial.begin_reading(0);
    let fast = partial.begin_reading(count - 3);
    partial.put_chunk(count - 3, chunk.clone(), hash).await.unwrap();
    assert_eq!(first_cached(), Some(0), "the slow reader needs all chunks");
    fast.advance(count - 2);
    drop(slow);
    partial.put_chunk(count - 2, chunk.clone(), hash).await.unwrap();
    assert_eq!(first_cached(), Some(2));
    assert!(partial.read_chunk(0).await.unwrap() == chunk);
    partial.put_chunk(count - 1, chunk.clone(), hash).await.unwrap();
    assert_eq!(first_cached(), Some(0), "a chunk that was read again stays in memory");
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
