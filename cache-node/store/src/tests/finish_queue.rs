//! Small objects that may finish late are stored in batches.

use futures::future::join_all;

use super::protection::put_protected;
use super::*;

/// Receives a whole object, which may finish late.
async fn receive(store: &Arc<Store>, number: u64, length: usize) -> Arc<PartialObject> {
    let partial = store.begin(head(number, Some(length))).await.unwrap();
    for (index, chunk) in chunks(&body(number, length)) {
        write(&partial, index, chunk).await.unwrap();
    }
    partial.allow_late_finish();
    partial
}

#[tokio::test]
async fn each_object_of_a_batch_gets_its_own_result_and_survives_a_restart() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path(), 16 * MIB, MIB).await;
    put_protected(&store, 2, 100).await;
    let partials = join_all((1..=4).map(|number| receive(&store, number, KIB))).await;
    let lengths = [1024, 1024, 1000, 1024];
    let finishing = partials.iter().zip(lengths).map(|(partial, length)| partial.finish(length));
    let results = join_all(finishing).await;
    assert!(matches!(results[1], Err(StoreError::NotStored { .. })), "{:?}", results[1]);
    assert!(matches!(results[2], Err(StoreError::Incomplete { .. })), "{:?}", results[2]);
    assert_eq!(results[0].as_ref().unwrap().manifest().head().key, key(1));
    assert_eq!(results[3].as_ref().unwrap().manifest().head().key, key(4));
    store.close().await;
    drop((partials, results, store));

    let store = open(dir.path(), 16 * MIB, MIB).await;
    for (number, length) in [(1, KIB), (2, 100), (4, KIB)] {
        assert_stored(&store, number, length).await;
    }
    assert_eq!(store.locate(&key(3)), None);
}

#[tokio::test]
async fn a_cancelled_caller_does_not_hold_up_its_batch() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path(), 16 * MIB, MIB).await;
    let first = receive(&store, 1, KIB).await;
    let second = receive(&store, 2, KIB).await;
    let mut cancelled = Box::pin(first.finish(1024));
    assert!(futures::poll!(&mut cancelled).is_pending());
    assert_eq!(store.shared.finish_queue.count(), 1);
    drop(cancelled);
    assert_eq!(first.read_chunk(0).await.unwrap(), body(1, KIB), "it is readable meanwhile");
    second.finish(1024).await.unwrap();
    assert_stored(&store, 1, KIB).await;
    assert_stored(&store, 2, KIB).await;
}

#[tokio::test]
async fn a_file_never_waits_in_a_batch() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path(), 16 * MIB, MIB).await;
    let partial = receive(&store, 1, CHUNK).await;
    let mut finishing = Box::pin(partial.finish(CHUNK as u64));
    let is_pending = futures::poll!(&mut finishing).is_pending();
    assert_eq!(store.shared.finish_queue.count(), 0, "its sync would delay the others");
    if is_pending {
        finishing.await.unwrap();
    }
    assert_stored(&store, 1, CHUNK).await;
}
