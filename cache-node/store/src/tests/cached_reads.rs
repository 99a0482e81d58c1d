//! Tests of reads that bypass the blocking pool.

use rustix::fs::{Advice, fadvise};
use shoal_base::{metrics, tasks};

use super::*;

#[test]
fn cached_object_is_read_while_the_blocking_pool_is_busy() {
    let mut builder = tokio::runtime::Builder::new_current_thread();
    builder.max_blocking_threads(1).enable_all().build().unwrap().block_on(async {
        let dir = tempfile::tempdir().unwrap();
        let store = open(dir.path(), 64 * MIB, 0).await;
        if !store.shared.disk.bodies.supports_cached_reads {
            return skip::skip("the temporary directory is not on ext4, XFS or Btrfs");
        }
        put(&store, 1, CHUNK).await;
        put(&store, 2, CHUNK + 1).await;
        let packed = put(&store, 3, 20 * KIB).await;
        let large = store.get(&key(2)).await.unwrap();
        let (_release, released) = std::sync::mpsc::channel::<()>();
        let busy = tasks::blocking("busy", move || released.recv());
        assert!(poll_once(busy).is_none());

        let small = poll_once(store.get(&key(1))).flatten().expect("the manifest is cached");
        let chunk = poll_once(small.read_chunk(0)).expect("the body is cached").unwrap();
        assert!(chunk == (body(1, CHUNK), metrics::ResponseSource::Disk));
        let is_packed = packed.body.slot().is_some();
        assert_eq!(poll_once(packed.read_chunk(0)).is_some(), is_packed);
        assert!(poll_once(large.read_chunk(0)).is_none(), "large objects use the pool");
    });
}

fn poll_once<F: Future>(future: F) -> Option<F::Output> {
    let mut context = std::task::Context::from_waker(std::task::Waker::noop());
    match std::pin::pin!(future).poll(&mut context) {
        std::task::Poll::Ready(output) => Some(output),
        std::task::Poll::Pending => None,
    }
}

#[tokio::test]
async fn object_is_read_from_disk_if_it_is_not_cached_or_only_in_part() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path(), 64 * MIB, 0).await;
    put(&store, 1, CHUNK).await;
    store.close().await;
    drop(store);
    let store = open(dir.path(), 64 * MIB, 0).await;
    let file = std::fs::File::open(files(dir.path()).pop().unwrap().0).unwrap();
    for cached_bytes in [0, CHUNK as u64 / 2] {
        fadvise(&file, cached_bytes, None, Advice::DontNeed).unwrap();
        assert_stored(&store, 1, CHUNK).await;
    }
    assert_eq!(store.shared.metrics.corrupt_chunks.get(), 0);
}

#[tokio::test]
async fn object_that_is_removed_during_a_hit_is_neither_served_nor_cached() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path(), 64 * MIB, MIB).await;
    if !store.shared.disk.bodies.supports_cached_reads {
        return skip::skip("the temporary directory is not on ext4, XFS or Btrfs");
    }
    let file = put(&store, 1, 20 * KIB).await.file_number();
    store.shared.disk.memory.forget_chunks(file, 0..1);
    // The freed slot of the pack still has the right bytes.
    let remove = |_: Option<&ObjectHead>| store.shared.remove(&key(1), |_| true).unwrap();
    assert!(store.hit_from_file(&key(1), &mut None, remove).is_none());
    assert_eq!((store.locate(&key(1)), store.usage().memory_bytes), (None, 0));
}

#[tokio::test]
async fn small_file_is_a_hit_only_if_it_is_wanted_and_intact() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path(), 64 * MIB, 0).await;
    if !store.shared.disk.bodies.supports_cached_reads {
        return skip::skip("the temporary directory is not on ext4, XFS or Btrfs");
    }
    let object = put(&store, 1, CHUNK).await;

    assert!(store.hit_from_file(&key(1), &mut None, |_| false).is_none());
    assert_eq!(count_uses(&store, 1), 0, "an unwanted object was not used");

    let hit = store.hit_from_file(&key(1), &mut None, |_| true).unwrap();
    assert!(*hit.body() == body(1, CHUNK));
    assert_eq!(hit.source(), metrics::ResponseSource::Disk);
    assert_eq!(count_uses(&store, 1), 1);

    std::fs::write(store.shared.disk.bodies.path(object.file_number()), body(2, CHUNK)).unwrap();
    assert!(store.hit_from_file(&key(1), &mut None, |_| true).is_none());
    put(&store, 3, CHUNK + 1).await;
    assert!(store.hit_from_file(&key(3), &mut None, |_| true).is_none(), "it has two chunks");
}
