//! The budget is never exceeded, and only unused objects are evicted.

use std::sync::atomic::{AtomicBool, Ordering};

use proptest::prelude::*;

use super::*;

#[tokio::test]
async fn eviction_makes_room_on_demand() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path(), 4 * cost(CHUNK), 0).await;
    let mut losses = store.evictions();
    for number in 1..=4 {
        put(&store, number, CHUNK).await;
    }
    assert!(losses.try_recv().is_err(), "nothing is evicted while there is room");
    put(&store, 5, CHUNK).await;
    let (gone, _) = losses.try_recv().unwrap();
    assert!(store.get(&gone).await.is_none());
    assert_eq!((store.usage().objects, store.usage().bytes), (4, 4 * cost(CHUNK) as u64));
    assert_eq!(files(dir.path()).len(), 4, "its space was freed at once");
    assert_eq!(store.shared.metrics.evictions.get(), 1);
    assert_eq!(store.shared.metrics.evicted_bytes.get(), cost(CHUNK) as u64);
    assert_eq!(store.shared.metrics.objects.get(), 4);
    assert_eq!(store.shared.metrics.bytes.get(), 4 * cost(CHUNK) as i64);
}

#[tokio::test]
async fn object_larger_than_the_budget_is_refused() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path(), 4 * cost(CHUNK), 0).await;
    put(&store, 1, CHUNK).await;
    let error = store.begin(head(2, Some(4 * CHUNK + 1))).await.unwrap_err();
    assert!(matches!(error, StoreError::NoRoom { cause: Full::Budget { .. }, .. }), "{error}");
    assert_stored(&store, 1, CHUNK).await;
    drop(store.begin(head(2, Some(4 * CHUNK))).await.unwrap());
    assert_eq!(store.usage().objects, 0, "everything was evicted to make room");
}

#[tokio::test]
async fn objects_in_use_are_not_evicted() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path(), 4 * cost(CHUNK), 0).await;
    for number in 1..=4 {
        put(&store, number, CHUNK).await;
    }
    let reader = store.get(&key(1)).await.unwrap();
    let filling = store.begin(head(5, Some(CHUNK))).await.unwrap();
    let error = store.begin(head(6, Some(3 * CHUNK))).await.unwrap_err();
    assert!(matches!(error, StoreError::NoRoom { cause: Full::InUse { .. }, .. }), "{error}");
    assert_eq!(store.usage().objects, 3, "nothing is evicted for an object that cannot fit");
    drop(store.begin(head(6, Some(2 * CHUNK))).await.unwrap());
    assert_eq!(read(&reader).await.unwrap(), body(1, CHUNK));
    assert_stored(&store, 1, CHUNK).await;
    drop((reader, filling));
    store.begin(head(6, Some(4 * CHUNK))).await.unwrap();
}

#[tokio::test]
async fn removed_object_is_charged_until_its_reader_is_done() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path(), cost(2 * CHUNK), 0).await;
    let reader = put(&store, 1, 2 * CHUNK).await;
    store.remove(&key(1)).await.unwrap();
    let error = store.begin(head(2, Some(1))).await.unwrap_err();
    assert!(matches!(error, StoreError::NoRoom { .. }), "{error}");
    assert_eq!(read(&reader).await.unwrap(), body(1, 2 * CHUNK));
    drop(reader);
    put(&store, 2, 2 * CHUNK).await;
    assert_stored(&store, 2, 2 * CHUNK).await;
}

#[tokio::test]
async fn growing_object_stops_at_the_budget_and_frees_its_space() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path(), cost(4 * CHUNK), 0).await;
    put(&store, 1, 3 * CHUNK).await;
    let endless = store.begin(head(2, None)).await.unwrap();
    for index in 0..4 {
        write(&endless, index, body(u64::from(index), CHUNK)).await.unwrap();
        assert!(store.usage().bytes <= cost(4 * CHUNK) as u64);
    }
    assert!(store.get(&key(1)).await.is_none(), "the growing object evicted the other one");
    let error = write(&endless, 4, body(4, CHUNK)).await.unwrap_err();
    assert!(matches!(error, StoreError::NoRoom { .. }), "{error}");
    assert_eq!(endless.read_chunk(3).await.unwrap(), body(3, CHUNK), "still readable");
    drop(endless);
    store.shared.disk.reclaim_waiting();
    assert_eq!((store.usage().bytes, files(dir.path()).len()), (0, 0));
}

#[tokio::test]
async fn objects_without_bytes_are_bounded_in_number() {
    let dir = tempfile::tempdir().unwrap();
    let dir_path = dir.path().to_owned();
    let budget_bytes = 64 * MIB as u64;
    let config = StoreConfig {
        dir: dir_path,
        budget_bytes,
        memory_bytes: 0,
        objects_max: OBJECTS_MIN,
        trim_from_bytes: TRIM_FROM_BYTES,
    };
    let store = open_as(config).await.unwrap();
    for number in 0..OBJECTS_MIN as u64 + 10 {
        put(&store, number, 0).await;
        store.add_uses(&key(number % 50), 1);
        assert!(store.usage().objects <= OBJECTS_MIN);
    }
    assert_eq!(store.shared.metrics.evictions.get(), 16, "one batch");
    assert_eq!(store.usage().objects, OBJECTS_MIN + 10 - 16);
    assert!((0..50).all(|number| store.locate(&key(number)).is_some()), "the oldest were read");
}

#[tokio::test]
async fn objects_being_filled_are_bounded_by_memory() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path(), 4 * MIB, 0).await;
    let mut partials = Vec::new();
    store.memory_budget().set_capacity(100 * partial::PARTIAL_BYTES);
    for number in 0..100 {
        partials.push(store.begin(head(number, None)).await.unwrap());
    }
    let error = store.begin(head(0, None)).await.unwrap_err();
    assert!(matches!(error, StoreError::NoRoom { cause: Full::Memory, .. }), "{error}");
    partials.pop();
    store.begin(head(0, None)).await.unwrap();
}

#[tokio::test]
async fn bulky_object_does_not_flush_new_small_ones() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path(), 4 * MIB, 0).await;
    for (number, length) in [(0, 32 * KIB), (1, 3 * MIB), (2, 2 * MIB)] {
        put(&store, number, length).await;
    }
    assert_stored(&store, 0, 32 * KIB).await;
}

#[tokio::test]
async fn hot_objects_outlive_a_scan() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path(), MIB, 0).await;
    for number in 0..5 {
        put(&store, number, 32 * KIB).await;
    }
    for number in 0..100 {
        for hot in 0..5 {
            store.get(&key(hot)).await.unwrap();
        }
        put(&store, 1000 + number, 32 * KIB).await;
    }
    for hot in 0..5 {
        assert_stored(&store, hot, 32 * KIB).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn budget_holds_under_concurrent_fills_reads_and_removals() {
    let dir = tempfile::tempdir().unwrap();
    let budget_bytes = 3 * MIB;
    let store = open(dir.path(), budget_bytes, MIB).await;
    let stop = Arc::new(AtomicBool::new(false));
    let watcher = {
        let store = Arc::clone(&store);
        let stop = Arc::clone(&stop);
        std::thread::spawn(move || {
            let mut samples = 0u64;
            while !stop.load(Ordering::Acquire) {
                let usage = store.usage();
                assert!(usage.bytes <= budget_bytes as u64, "{usage:?}");
                assert!(usage.memory_bytes <= MIB as u64, "{usage:?}");
                samples += 1;
            }
            samples
        })
    };
    let worker = |worker: u64| {
        let store = Arc::clone(&store);
        async move {
            let mut stored = 0;
            for turn in 0..40u64 {
                let number = (worker * 7 + turn * 5) % 23;
                let length = [200, 90 * KIB, CHUNK + 7, 700 * KIB][(number % 4) as usize];
                let known = (turn % 2 == 0).then_some(length);
                match try_put(&store, head(number, known), &body(number, length)).await {
                    Ok(object) => {
                        stored += 1;
                        assert_eq!(read(&object).await.unwrap(), body(number, length));
                    }
                    Err(error) => assert!(matches!(error, StoreError::NoRoom { .. }), "{error}"),
                }
                if turn % 9 == 0 {
                    store.remove(&key(number)).await.unwrap();
                }
            }
            stored
        }
    };
    let stored: Vec<u64> = futures::future::join_all((0..8).map(worker)).await;
    assert!(stored.iter().sum::<u64>() > 100, "{stored:?}");
    stop.store(true, Ordering::Release);
    assert!(watcher.join().unwrap() > 0);

    // The budget equals what is stored.
    store.shared.disk.reclaim_waiting();
    let usage = store.usage();
    let on_disk: u64 = files(dir.path()).iter().map(|(_, length)| length).sum();
    let mut small_bytes = 0;
    let mut charged_bytes = 0;
    for (key, _) in store.list(None, LIST_MAX) {
        let object = store.get(&key).await.unwrap();
        let length = object.manifest().length();
        small_bytes += if length <= 64 * KIB as u64 { length } else { 0 };
        charged_bytes += store.shared.table.lock_key(&key).entry().unwrap().bytes();
    }
    assert_eq!(usage.bytes, charged_bytes);
    assert!(usage.bytes > on_disk + small_bytes, "manifests count, too");
    assert_eq!(store.shared.metrics.bytes.get() as u64, usage.bytes);
    assert_eq!(store.shared.metrics.objects.get() as usize, usage.objects);
}

#[derive(Clone, Debug)]
enum StoreOperation {
    Put(u64, usize),
    Begin(u64, usize),
    Grow(u64),
    Abandon,
    Hold(u64),
    Release,
    Remove(u64),
}

fn step() -> impl Strategy<Value = StoreOperation> {
    let length = || prop_oneof![0..64 * KIB, 65 * KIB..CHUNK, CHUNK..3 * CHUNK];
    prop_oneof![
        4 => (0u64..8, length()).prop_map(|(number, length)| StoreOperation::Put(number, length)),
        2 => (0u64..8, length()).prop_map(|(number, length)| StoreOperation::Begin(number, length)),
        2 => (0u64..8).prop_map(StoreOperation::Grow),
        1 => Just(StoreOperation::Abandon),
        2 => (0u64..8).prop_map(StoreOperation::Hold),
        1 => Just(StoreOperation::Release),
        1 => (0u64..8).prop_map(StoreOperation::Remove),
    ]
}

/// Runs the steps, and after each compares the budget with a count of everything alive.
async fn run(steps: Vec<StoreOperation>) {
    const BUDGET: usize = 4 * CHUNK;
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path(), BUDGET, 0).await;
    let mut partials = Vec::new();
    let mut held = Vec::new();
    for step in steps {
        match step {
            StoreOperation::Put(number, length) => {
                let put = try_put(&store, head(number, Some(length)), &body(number, length)).await;
                assert!(matches!(put, Ok(_) | Err(StoreError::NoRoom { .. })), "{put:?}");
            }
            StoreOperation::Begin(number, length) => {
                partials.extend(store.begin(head(number, Some(length))).await.ok());
            }
            StoreOperation::Grow(number) => {
                if let Ok(partial) = store.begin(head(number, None)).await {
                    let written = write(&partial, 0, body(number, CHUNK)).await;
                    assert!(matches!(written, Ok(()) | Err(StoreError::NoRoom { .. })));
                    partials.push(partial);
                }
            }
            StoreOperation::Abandon => drop(partials.pop()),
            StoreOperation::Hold(number) => held.extend(store.get(&key(number)).await),
            StoreOperation::Release => drop(held.pop()),
            StoreOperation::Remove(number) => drop(store.remove(&key(number)).await.unwrap()),
        }
        store.shared.disk.reclaim_waiting();
        let usage = store.usage();
        assert!(usage.bytes <= BUDGET as u64, "{usage:?}");
        assert_eq!(usage.bytes, alive_bytes(&store, &partials, &held).await);
    }
}

fn charge_of(object: &StoredObject) -> u64 {
    charge::for_object(object.manifest().head(), object.manifest().length())
}

async fn alive_bytes(
    store: &Store,
    partials: &[Arc<PartialObject>],
    held: &[Arc<StoredObject>],
) -> u64 {
    let mut bodies = std::collections::HashMap::new();
    for (key, _) in store.list(None, LIST_MAX) {
        let object = store.get(&key).await.unwrap();
        bodies.insert(object.file_number(), charge_of(&object));
    }
    bodies.extend(held.iter().map(|object| (object.file_number(), charge_of(object))));
    let filling = |partial: &Arc<PartialObject>| {
        let head = partial.head();
        let grown = u64::from(partial.chunks_written()) * charge::for_chunk(0, CHUNK as u64);
        let growing = charge::for_head(head) + grown;
        head.length.map_or(growing, |length| charge::for_object(head, length))
    };
    bodies.values().sum::<u64>() + partials.iter().map(filling).sum::<u64>()
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 24, ..ProptestConfig::default() })]

    #[test]
    fn used_bytes_are_correct_after_every_step(steps in prop::collection::vec(step(), 1..40)) {
        tokio::runtime::Runtime::new().unwrap().block_on(run(steps));
    }
}
