//! The memory that many slow readers hold is bounded.

use super::*;
use crate::slices::SLICE_BYTES;

/// Readers that hold their data like slow clients.
const READERS: usize = 400;

#[tokio::test]
async fn slow_readers_hold_slices_once_memory_is_short() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path(), 64 * MIB, 0).await;
    let whole = body(1, 2 * CHUNK);
    let object = put(&store, 1, whole.len()).await;
    let mut held = Vec::new();
    for _ in 0..READERS {
        let mut slices = Slices::default();
        let first = object.read_slice(0, 0, &mut slices).await.unwrap();
        held.push((slices, first));
    }
    let bytes: usize = held.iter().map(|(_, held)| held.len()).sum();
    assert!(bytes < 64 * MIB + 2 * CHUNK + READERS * SLICE_BYTES, "{bytes} bytes held");
    // A reader continues from its position and gets the right bytes.
    let (mut slices, first) = held.pop().unwrap();
    assert_eq!(first.len(), SLICE_BYTES);
    let mut read = first.to_vec();
    while read.len() < whole.len() {
        let index = read.len() / CHUNK;
        let from = read.len() % CHUNK;
        let slice = object.read_slice(index as u32, from, &mut slices).await.unwrap();
        assert!((1..=SLICE_BYTES).contains(&slice.len()));
        read.extend_from_slice(&slice);
    }
    assert!(whole == read);
    drop(held);
    assert!(!object.is_memory_short());
    let all = object.read_slice(0, 5, &mut slices).await.unwrap();
    assert_eq!(all, whole.slice(5..CHUNK));
}

#[tokio::test]
async fn slice_corrupted_on_disk_is_never_returned() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path(), 64 * MIB, 0).await;
    let object = put(&store, 1, CHUNK).await;
    let mut held = Vec::new();
    let mut slices = Slices::default();
    while !object.is_memory_short() {
        held.push(object.read_slice(0, 0, &mut slices).await.unwrap());
    }
    let first = object.read_slice(0, 0, &mut slices).await.unwrap();
    assert_eq!(first.len(), SLICE_BYTES);
    let (path, _) = files(dir.path()).pop().unwrap();
    std::fs::write(path, vec![7; CHUNK]).unwrap();
    let error = object.read_slice(0, SLICE_BYTES, &mut slices).await.unwrap_err();
    assert!(matches!(error, StoreError::Corrupt { .. }), "{error}");
}
