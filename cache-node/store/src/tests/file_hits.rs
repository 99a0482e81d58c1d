//! Tests of hits that wait for the disk.

use shoal_base::metrics::ResponseSource;

use super::*;

/// A body in the catalog, in the pack, and in a file of its own.
const LENGTHS: [usize; 3] = [KIB, 20 * KIB, CHUNK];

/// Returns a store in which no cache has the objects of [`LENGTHS`].
async fn open_cold(dir: &Path, memory_bytes: usize) -> Arc<Store> {
    let store = open(dir, 64 * MIB, 0).await;
    for (number, length) in (0..).zip(LENGTHS) {
        put(&store, number, length).await;
    }
    store.close().await;
    drop(store);
    open(dir, 64 * MIB, memory_bytes).await
}

/// Returns the finished read that a first lookup leaves.
async fn read_from_disk(store: &Store, number: u64) -> Option<FileRead> {
    let mut read = None;
    assert!(store.hit_from_file(&key(number), &mut read, |_| true).is_none());
    store.finish_read(read.expect("the manifest is only on disk")).await
}

#[tokio::test]
async fn cold_object_is_a_hit_after_one_read_and_then_in_memory() {
    for (number, length) in (0..).zip(LENGTHS) {
        let dir = tempfile::tempdir().unwrap();
        let store = open_cold(dir.path(), 4 * MIB).await;
        let uses = count_uses(&store, number);
        let mut read = read_from_disk(&store, number).await;
        let hit = store.hit_from_file(&key(number), &mut read, |_| true).unwrap();
        assert!(*hit.body() == body(number, length) && read.is_none());
        assert_eq!((hit.source(), count_uses(&store, number)), (ResponseSource::Disk, uses + 1));
        assert_eq!(store.hit(&key(number), |_| true).unwrap().source(), ResponseSource::Memory);
    }
}

#[tokio::test]
async fn nothing_is_read_for_a_caller_that_wants_no_body() {
    let dir = tempfile::tempdir().unwrap();
    let store = open_cold(dir.path(), MIB).await;
    let mut read = None;
    assert!(store.hit_from_file(&key(1), &mut read, |_| false).is_none());
    assert!(read.is_none());
}

#[tokio::test]
async fn head_is_judged_after_the_read_and_kept_if_it_is_unwanted() {
    let dir = tempfile::tempdir().unwrap();
    let store = open_cold(dir.path(), MIB).await;
    let uses = count_uses(&store, 1);
    let mut read = read_from_disk(&store, 1).await;
    assert!(store.hit_from_file(&key(1), &mut read, |head| head.is_none()).is_none());
    assert!(read.is_none() && count_uses(&store, 1) == uses);
    let opened = futures::FutureExt::now_or_never(store.get(&key(1)));
    assert!(opened.flatten().is_some() && store.usage().memory_bytes > 0);
}

#[tokio::test]
async fn read_does_not_answer_once_its_object_has_changed() {
    for change in ["removed", "replaced", "refreshed"] {
        let dir = tempfile::tempdir().unwrap();
        let store = open_cold(dir.path(), 0).await;
        let mut read = read_from_disk(&store, 1).await;
        assert!(read.is_some());
        match change {
            "removed" => drop(store.remove(&key(1)).await.unwrap()),
            "replaced" => drop(put(&store, 1, 21 * KIB).await),
            _ => {
                let manifest = Manifest::clone(store.get(&key(1)).await.unwrap().manifest());
                store.refresh(manifest).await.unwrap();
            }
        }
        assert!(store.hit_from_file(&key(1), &mut read, |_| true).is_none(), "{change}");
    }
}

#[tokio::test]
async fn read_does_not_answer_for_another_key() {
    let dir = tempfile::tempdir().unwrap();
    let store = open_cold(dir.path(), 0).await;
    let mut read = read_from_disk(&store, 1).await;
    assert!(read.is_some() && store.hit_from_file(&key(9), &mut read, |_| true).is_none());
}

#[tokio::test]
async fn damaged_body_is_no_hit() {
    let dir = tempfile::tempdir().unwrap();
    let store = open_cold(dir.path(), MIB).await;
    let (path, _) = files(dir.path()).into_iter().max_by_key(|(_, bytes)| *bytes).unwrap();
    std::fs::write(path, body(7, CHUNK)).unwrap();
    assert!(read_from_disk(&store, 2).await.is_none());
    assert_eq!(store.usage().memory_bytes, 0);
}

/// Reads an object, and returns whether its manifest and its body were in memory.
async fn read_and_locate(store: &Store, number: u64) -> [bool; 2] {
    let (mut read, mut has_manifest) = (None, true);
    let mut hit = store.hit_from_file(&key(number), &mut read, |head| {
        has_manifest &= head.is_some();
        true
    });
    if let Some(begun) = read {
        hit = store.hit_from_file(&key(number), &mut store.finish_read(begun).await, |_| true);
    }
    [has_manifest, hit.unwrap().source() == ResponseSource::Memory]
}

#[tokio::test]
async fn few_manifests_outlast_their_bodies_in_memory() {
    const OBJECTS: u64 = 128;
    const READS: u64 = 1_500;
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path(), 64 * MIB, 0).await;
    for number in 0..OBJECTS {
        put(&store, number, CHUNK).await;
    }
    drop(store);
    let store = open(dir.path(), 64 * MIB, 8 * MIB).await;
    if !store.shared.disk.bodies.supports_cached_reads {
        return skip::skip("the temporary directory is not on ext4, XFS or Btrfs");
    }
    let mut misses = [0; 2];
    for turn in 0..READS {
        let number = twox_hash::XxHash3_64::oneshot(&turn.to_be_bytes()) % OBJECTS;
        for (count, was_cached) in misses.iter_mut().zip(read_and_locate(&store, number).await) {
            *count += u64::from(!was_cached);
        }
    }
    // The first read of each object needs the disk in any case.
    let [manifests, bodies] = misses.map(|count| count - OBJECTS);
    assert!(
        bodies > READS / 2 && manifests < bodies / 4,
        "{manifests} and {bodies} were read again"
    );
}
