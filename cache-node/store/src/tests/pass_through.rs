//! Readers receive data that the disk refuses, with bounded memory.

use rustix::io::Errno;

use super::faults::fail_next;
use super::*;

const CHUNKS: usize = 40;

async fn pass(partial: &Arc<PartialObject>, body: &Bytes) -> Result<(), StoreError> {
    for (index, chunk) in chunks(body) {
        let hash = ChunkHash::from_chunk(&chunk);
        partial.pass_chunk(index, chunk, hash, false).await?;
    }
    Ok(())
}

#[tokio::test]
async fn a_refused_object_passes_through_memory_as_fast_as_it_is_read() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path(), 64 * MIB, 0).await;
    let body = body(1, CHUNKS * CHUNK - 5);
    let partial = store.begin(head(1, Some(body.len()))).await.unwrap();
    let position = partial.begin_reading(0);
    fail_next(&store, FileOperation::Write, Errno::IO);
    let read = async {
        let mut whole = Vec::new();
        for index in 0..CHUNKS as u32 {
            position.advance(index);
            while !partial.has_chunk(index) {
                tokio::task::yield_now().await;
            }
            assert!(partial.chunks_written() <= index + 9, "held: more than eight chunks");
            whole.extend_from_slice(&partial.read_chunk(index).await.unwrap());
        }
        whole
    };
    let (passed, whole) = tokio::join!(pass(&partial, &body), read);
    passed.unwrap();
    assert!(body == whole);
    assert!(
        !partial.has_start() && !partial.expect_reader(),
        "a new reader must fetch it elsewhere"
    );
    let error = partial.finish(body.len() as u64).await.unwrap_err();
    assert!(matches!(error, StoreError::NotStored { .. }), "{error}");
    let manifest = partial.unstored_manifest(body.len() as u64, &error).unwrap();
    assert_eq!(manifest.length(), body.len() as u64);
    assert!(store.get(&key(1)).await.is_none());

    // The store continues after the disk has accepted a write.
    let mut refusal = store.refusal();
    refusal.wait_for(Option::is_none).await.unwrap();
    put(&store, 2, CHUNK).await;
    assert_stored(&store, 2, CHUNK).await;
}

#[tokio::test]
async fn unstorable_object_without_readers_is_abandoned() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path(), 64 * MIB, 0).await;
    let body = body(1, CHUNKS * CHUNK);
    let partial = store.begin(head(1, Some(body.len()))).await.unwrap();
    fail_next(&store, FileOperation::Write, Errno::IO);
    let error = pass(&partial, &body).await.unwrap_err();
    assert!(error.to_string().contains("has no readers"), "{error}");
    assert_eq!(partial.chunks_written(), 8);
}

#[tokio::test]
async fn a_small_object_that_cannot_be_stored_is_whole_in_memory() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path(), 64 * MIB, 0).await;
    let body = body(1, SYNCED);
    let partial = store.begin(head(1, None)).await.unwrap();
    pass(&partial, &body).await.unwrap();
    fail_next(&store, FileOperation::Sync, Errno::IO);
    let error = partial.finish(body.len() as u64).await.unwrap_err();
    assert!(partial.unstored_manifest(body.len() as u64, &error).is_some(), "{error}");
    for (index, chunk) in chunks(&body) {
        assert_eq!(partial.read_chunk(index).await.unwrap(), chunk);
    }
}

#[tokio::test]
async fn awaited_chunk_is_admitted_when_later_chunks_fill_the_window() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path(), 64 * MIB, 0).await;
    let body = body(1, 12 * CHUNK);
    let partial = store.begin(head(1, Some(body.len()))).await.unwrap();
    let position = partial.begin_reading(0);
    fail_next(&store, FileOperation::Write, Errno::IO);
    let all: Vec<_> = chunks(&body).collect();
    for (index, chunk) in all[4..].iter().chain(&all[..4]) {
        // A reader may have got a chunk's bytes before the chunk was complete.
        position.advance(if *index < 4 { *index + 1 } else { 0 });
        let hash = ChunkHash::from_chunk(chunk);
        partial.pass_chunk(*index, chunk.clone(), hash, false).await.unwrap();
    }
    assert!((3..12).all(|index| partial.has_chunk(index)));
}
