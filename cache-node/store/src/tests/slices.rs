//! Readers and fills that hold less than a chunk.

use super::*;
use crate::blocks::BLOCK_BYTES;

#[tokio::test]
async fn slices_add_up_to_the_body_and_keep_no_chunk_alive() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path(), 64 * MIB, 0).await;
    // A body in the catalog, one in the pack, and files.
    for (number, length) in (0..).zip([100, 50 * KIB, CHUNK, 2 * CHUNK + 5]) {
        let object = put(&store, number, length).await;
        for bytes_max in [BLOCK_BYTES, 3 * BLOCK_BYTES] {
            let mut slices = Slices::default();
            let mut read = Vec::new();
            let mut at = 7;
            while at < length {
                let index = (at / CHUNK) as u32;
                let slice =
                    object.read_slice(index, at % CHUNK, bytes_max, &mut slices).await.unwrap();
                assert!((1..=bytes_max).contains(&slice.len()));
                at += slice.len();
                read.push(slice);
            }
            assert!(body(number, length)[7..] == read.concat());
            assert!(store.memory_budget().chunk_bytes() <= 5, "only the short last chunk");
        }
    }
}

#[tokio::test]
async fn slice_corrupted_on_disk_is_never_returned() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path(), 64 * MIB, 0).await;
    let object = put(&store, 1, CHUNK).await;
    let mut slices = Slices::default();
    let first = object.read_slice(0, 0, BLOCK_BYTES, &mut slices).await.unwrap();
    assert_eq!(first.len(), BLOCK_BYTES);
    let (path, _) = files(dir.path()).pop().unwrap();
    std::fs::write(path, vec![7; CHUNK]).unwrap();
    let error = object.read_slice(0, BLOCK_BYTES, BLOCK_BYTES, &mut slices).await.unwrap_err();
    assert!(matches!(error, StoreError::Corrupt { .. }), "{error}");
}

#[tokio::test]
async fn spilled_chunk_is_stored_only_if_it_is_intact_and_accepted() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path(), 64 * MIB, 0).await;
    let whole = body(1, CHUNK);
    let partial = store.begin(head(1, Some(CHUNK))).await.unwrap();
    for (is_damaged, is_accepted) in [(true, true), (false, false), (false, true)] {
        let spilled = partial.begin_spill(0, 20 * KIB).await.unwrap();
        assert_eq!(spilled.append_blocks(whole.slice(..20 * KIB)).await, 16 * KIB);
        assert_eq!(spilled.read_spilled(5, CHUNK).await.unwrap(), whole[5..16 * KIB]);
        if is_damaged {
            std::fs::write(files(dir.path()).pop().unwrap().0, vec![7; CHUNK]).unwrap();
            assert_eq!(spilled.read_spilled(5, CHUNK).await, None);
        }
        spilled.complete_with(whole.slice(16 * KIB..), move |_, _| is_accepted).await;
        assert_eq!(partial.has_chunk(0), is_accepted && !is_damaged);
    }
    let late = partial.begin_spill(0, CHUNK).await.unwrap();
    assert_eq!(late.append_blocks(body(2, 16 * KIB)).await, 0, "the chunk is present");
    let object = partial.finish(CHUNK as u64).await.unwrap();
    assert!(object.read_chunk(0).await.unwrap().0 == whole);
}

#[tokio::test]
async fn body_that_may_need_no_file_is_not_spilled() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path(), 64 * MIB, 0).await;
    for length in [None, Some(60 * KIB)] {
        let partial = store.begin(head(1, length)).await.unwrap();
        assert!(partial.begin_spill(0, 40 * KIB).await.is_none());
    }
}
