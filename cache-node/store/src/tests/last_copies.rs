//! Last copies of requested objects are evicted last; misses that a larger store would avoid are
//! counted.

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

#[tokio::test]
async fn objects_with_other_holders_are_evicted_first() {
    let dir = tempfile::tempdir().unwrap();
    let store = filled(dir.path()).await;
    let uncounted = store.victims_without_holder_count(LIST_MAX);
    assert_eq!(uncounted.len(), ROOM as usize, "all were requested, and none has a holder count");
    let others = |(key, id): &(ObjectKey, ObjectId)| (*key, *id, u32::from(key.as_bytes()[7] % 2));
    store.note_others(&uncounted.iter().map(others).collect::<Vec<_>>());
    assert!(store.victims_without_holder_count(LIST_MAX).is_empty());

    for number in 0..ROOM / 2 {
        put(&store, 100 + number, SMALL).await;
    }
    assert!(
        stored_numbers(&store).iter().filter(|number| *number % 2 == 0).count() == 5,
        "{:?}",
        stored_numbers(&store)
    );
    assert!(store.shared.metrics.last_copies_spared.get() > 0);
    assert!(
        !store.victims_without_holder_count(LIST_MAX).is_empty(),
        "a spared object needs a new holder count"
    );

    // An object is spared only a limited number of times.
    for number in 0..20 * ROOM {
        // New objects that are requested twice replace them.
        put(&store, 200 + number, SMALL).await;
        for _ in 0..2 {
            drop(store.get(&key(200 + number)).await.unwrap());
        }
    }
    assert_eq!(stored_numbers(&store), [0u64; 0]);
}

#[tokio::test]
async fn nothing_is_spared_without_holder_counts() {
    let dir = tempfile::tempdir().unwrap();
    let store = filled(dir.path()).await;
    put(&store, 100, SMALL).await;
    assert_eq!(store.shared.metrics.last_copies_spared.get(), 0);
    assert_eq!(stored_numbers(&store).len(), ROOM as usize - 1);
}

#[tokio::test]
async fn a_last_copy_that_nobody_asked_for_is_not_spared() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path(), ROOM as usize * cost(SMALL), 0).await;
    for number in 0..ROOM {
        put(&store, number, SMALL).await;
        let id = store.locate(&key(number)).unwrap();
        store.note_others(&[(key(number), id, 0)]);
    }
    assert!(store.victims_without_holder_count(LIST_MAX).is_empty());
    put(&store, 100, SMALL).await;
    assert_eq!(store.shared.metrics.last_copies_spared.get(), 0);
}

#[tokio::test]
async fn holder_count_of_another_version_is_ignored() {
    let dir = tempfile::tempdir().unwrap();
    let store = filled(dir.path()).await;
    let other = store.locate(&key(2)).unwrap();
    store.note_others(&[(key(1), other, 0), (key(99), other, 0)]);
    assert_eq!(store.victims_without_holder_count(LIST_MAX).len(), ROOM as usize);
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
    assert_eq!(metrics.ghost_hits.get(), 0, "there was no lookup yet");
    assert!(store.locate(&gone).is_none());
    assert_eq!(metrics.ghost_hits.get(), 0, "locate does not count as a lookup");
    assert!(store.get(&gone).await.is_none());
    assert!(store.get(&gone).await.is_none());
    assert!(store.get(&key(9_999)).await.is_none());
    assert_eq!(metrics.ghost_hits.get(), 1);
    assert_eq!(metrics.ghost_hit_bytes.get(), cost(SMALL) as u64);

    // Removals do not count as evictions, and old victims would have left a larger store as well.
    let (gone, _) = losses.try_recv().unwrap();
    store.remove(&key(12)).await.unwrap();
    assert!(store.get(&key(12)).await.is_none());
    for number in 0..ROOM {
        put(&store, 100 + number, SMALL).await;
    }
    assert!(store.get(&gone).await.is_none());
    assert_eq!(metrics.ghost_hits.get(), 1);
}
