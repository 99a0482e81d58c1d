//! Cold duplicates are evicted first; misses that a larger store would avoid are counted.

use super::*;

const SMALL: usize = 32 * KIB;
const ROOM: u64 = 10;

/// Stores as many objects as fit and requests each once.
async fn filled(dir: &Path) -> Arc<Store> {
    let store = open(dir, ROOM as usize * cost(SMALL), 0).await;
    for number in 0..ROOM {
        put(&store, number, SMALL).await;
    }
    for number in 0..ROOM {
        drop(store.get(&key(number)).await.unwrap());
    }
    store
}

fn stored_numbers(store: &Store) -> Vec<u64> {
    (0..ROOM).filter(|number| store.locate(&key(*number)).is_some()).collect()
}

fn mark(store: &Store, numbers: &[u64]) {
    let identify = |number: &u64| (key(*number), store.locate(&key(*number)).unwrap());
    store.set_duplicates(numbers.iter().map(identify).collect());
}

#[tokio::test]
async fn duplicates_are_evicted_first() {
    let dir = tempfile::tempdir().unwrap();
    let store = filled(dir.path()).await;
    mark(&store, &[1, 3, 5, 7]);
    store.add_duplicate(key(9), store.locate(&key(9)).unwrap());
    for number in 0..ROOM / 2 {
        put(&store, 100 + number, SMALL).await;
    }
    assert_eq!(stored_numbers(&store), [0, 2, 4, 6, 8]);
    assert_eq!(store.shared.metrics.last_copies_spared.get(), 5);
}

#[tokio::test]
async fn duplicates_stay_while_they_are_expected_or_read_by_those_who_cannot_borrow_them() {
    let cases = [(MIB + 1, false, [0, 1, 3]), (SMALL, true, [0, 1, 3]), (SMALL, false, [1, 3, 4])];
    for (bytes, needs_disk, kept) in cases {
        let dir = tempfile::tempdir().unwrap();
        let store = open(dir.path(), 100 * cost(bytes), 0).await;
        for number in (0..100).rev() {
            put(&store, number, bytes).await;
        }
        mark(&store, &[0, 1, 2]);
        if needs_disk {
            store.mark_needs_disk(&key(0));
        }
        store.expect_use(&key(1));
        store.mark_popular(&key(2));
        // `expect_use` also applies to a copy that replaces the object.
        put(&store, 1, bytes).await;
        for number in 100..110 {
            drop(store.get(&key(0)).await);
            put(&store, number, bytes).await;
        }
        assert_eq!(stored_numbers(&store)[..3], kept);
    }
}

#[tokio::test]
async fn a_last_copy_displaces_warm_duplicates_but_only_if_they_suffice() {
    let dir = tempfile::tempdir().unwrap();
    let store = filled(dir.path()).await;
    mark(&store, &[1, 3, 3, 5, 7]);
    store.expect_use(&key(1));
    let _reader = store.get(&key(5)).await.unwrap();
    assert!(!store.admit(3 * cost(SMALL) as u64, Priority::EvictDuplicates).await);
    assert_eq!(store.usage().objects as u64, ROOM);
    assert!(store.admit(2 * cost(SMALL) as u64, Priority::EvictDuplicates).await);
    for number in 100..102 {
        put(&store, number, SMALL).await;
    }
    assert_eq!(stored_numbers(&store), [0, 1, 2, 4, 5, 6, 8, 9]);
}

#[tokio::test]
async fn prefetched_duplicate_stays_after_a_restart() {
    let dir = tempfile::tempdir().unwrap();
    let store = filled(dir.path()).await;
    store.mark_prefetched(vec![key(9)]).await;
    store.close().await;
    drop(store);
    let store = open(dir.path(), ROOM as usize * cost(SMALL), 0).await;
    mark(&store, &[9, 8]);
    put(&store, 100, SMALL).await;
    assert_eq!(stored_numbers(&store)[7..], [7, 9]);
}

#[tokio::test]
async fn another_version_is_no_duplicate() {
    let dir = tempfile::tempdir().unwrap();
    let store = filled(dir.path()).await;
    store.set_duplicates(vec![(key(5), store.locate(&key(2)).unwrap())]);
    put(&store, 100, SMALL).await;
    assert_eq!(store.shared.metrics.last_copies_spared.get(), 0);
    assert!(stored_numbers(&store).contains(&5));
}

#[tokio::test]
async fn miss_that_a_larger_store_would_avoid_is_counted_once() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path(), ROOM as usize * cost(SMALL), 0).await;
    let metrics = &store.shared.metrics;
    let mut losses = store.evictions();
    for number in 0..ROOM + 3 {
        put(&store, number, SMALL).await;
    }
    let (gone, _) = losses.try_recv().unwrap();
    assert_eq!((gone, metrics.ghost_hits.get()), (key(0), 0));
    for number in [0, 0, 9_999] {
        put(&store, number, SMALL).await;
    }
    assert_eq!(metrics.ghost_hits.get(), 1);
    assert_eq!(metrics.ghost_hit_bytes.get(), cost(SMALL) as u64);

    // Removals do not count as evictions, and old victims would have left a larger store as well.
    let (gone, _) = losses.try_recv().unwrap();
    store.remove(&key(12)).await.unwrap();
    put(&store, 12, SMALL).await;
    for number in 0..ROOM {
        put(&store, 100 + number, SMALL).await;
    }
    assert_eq!(gone, key(1));
    put(&store, 1, SMALL).await;
    assert_eq!(metrics.ghost_hits.get(), 1);
}
