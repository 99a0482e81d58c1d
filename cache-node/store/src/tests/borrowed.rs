//! Borrowed objects are served and removed like others, but use only the memory cache.

use super::*;

const LENGTH: usize = 40 * KIB;

async fn borrow(store: &Store, number: u64) -> Arc<StoredObject> {
    let partial = store.begin_borrowed(head(number, Some(LENGTH))).unwrap();
    for (index, chunk) in chunks(&body(number, LENGTH)) {
        write(&partial, index, chunk).await.unwrap();
    }
    partial.finish(LENGTH as u64).await.unwrap()
}

#[tokio::test]
async fn a_borrowed_object_is_served_without_the_disk() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path(), 4096 * KIB, 1024 * KIB).await;
    assert!(borrow(&store, 1).await.is_borrowed());
    assert_eq!(read(&store.get(&key(1)).await.unwrap()).await.unwrap(), body(1, LENGTH));
    assert!(store.list(None, LIST_MAX).is_empty() && files(dir.path()).is_empty());
}

#[tokio::test]
async fn removals_and_new_versions_drop_borrowed_objects() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path(), 4096 * KIB, 1024 * KIB).await;
    for number in 0..4 {
        borrow(&store, number).await;
    }
    store.remove(&key(0)).await.unwrap();
    store.forget_borrowed_where(|head| head.key == key(1)).await.unwrap();
    put(&store, 2, KIB).await;
    for number in 0..4 {
        assert_eq!(store.find_borrowed(&key(number), true).is_some(), number == 3);
    }
}

#[tokio::test]
async fn object_requested_again_is_stored_only_with_spare_room() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path(), 10 * cost(LENGTH), 10 * LENGTH).await;
    let first = head(0, Some(LENGTH));
    assert!(store.should_borrow(&first));
    for number in 0..14 {
        borrow(&store, number).await;
    }
    assert!(store.get(&key(0)).await.is_none(), "the memory cache exceeds its limit");
    assert!(!store.should_borrow(&first));
    for number in 100..110 {
        put(&store, number, LENGTH).await;
    }
    assert!(store.should_borrow(&first));
}
