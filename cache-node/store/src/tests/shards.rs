//! Work on one key delays neither the hits nor the commits of other shards.

use std::collections::BTreeSet;
use std::sync::mpsc;

use futures::future::join_all;
use shoal_base::metrics::ResponseSource;
use shoal_base::tasks;

use super::million::spread_key;
use super::*;
use crate::locks::taken::{self, TakenLock};
use crate::shards::find_shard;

const LENGTH: usize = 20 * KIB;
/// Enough for four shards of the memory cache.
const MEMORY: usize = 32 * MIB;
const DEADLINE: Duration = Duration::from_secs(60);

/// The number of a key in this shard of the table.
fn in_shard(shard: u64) -> u64 {
    (shard << 58) + shard
}

fn find_file(store: &Store, number: u64) -> FileId {
    store.shared.table.lock_key(&key(number)).entry().unwrap().file
}

/// Stores an object that only the page cache has, except for its manifest.
async fn put_on_disk(store: &Arc<Store>, number: u64) {
    let file = put(store, number, LENGTH).await.file_number();
    store.shared.disk.memory.forget_chunks(file, 0..1);
}

/// Runs `stall` in a thread, which keeps its locks until the result is dropped.
fn start_stall(
    store: &Arc<Store>,
    stall: impl FnOnce(&Store, &dyn Fn()) + Send + 'static,
) -> mpsc::Sender<()> {
    let (release, released) = mpsc::channel();
    let (report, has_begun) = mpsc::channel();
    let store = Arc::clone(store);
    let wait = move || {
        report.send(()).unwrap();
        // After the deadline, the test's check that this thread still waits fails.
        let _ = released.recv_timeout(DEADLINE);
    };
    tasks::thread("stall", move || stall(&store, &wait)).unwrap();
    has_begun.recv().unwrap();
    release
}

fn end_stall(release: &mpsc::Sender<()>) {
    assert!(release.send(()).is_ok(), "the work has waited for the stalled thread");
}

/// Reads an object from [`put_on_disk`] from disk, and then from memory.
async fn assert_hits(store: &Store, number: u64) {
    if store.shared.disk.bodies.supports_cached_reads {
        let hit = store.hit_from_file(&key(number), &mut None, |_| true).unwrap();
        assert_eq!(hit.source(), ResponseSource::Disk);
    }
    assert_stored(store, number, LENGTH).await;
    assert!(*store.hit(&key(number), |_| true).unwrap().body() == body(number, LENGTH));
}

#[tokio::test]
async fn hits_complete_while_another_shard_is_locked() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path(), 64 * MIB, MEMORY).await;
    for shard in 0..2 {
        put_on_disk(&store, in_shard(shard)).await;
    }
    let file = find_file(&store, in_shard(0));
    let stall = start_stall(&store, move |store, wait| {
        let shared = &store.shared;
        let _turns = shared.turns.wait_for_all();
        let _table = shared.table.stall_change(&key(in_shard(0)));
        let _memory = shared.disk.memory.stall_eviction(file);
        wait();
    });
    assert_hits(&store, in_shard(1)).await;
    end_stall(&stall);
}

#[tokio::test]
async fn hits_of_the_same_shard_complete_while_a_commit_waits_for_the_catalog() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path(), 64 * MIB, MEMORY).await;
    if !store.shared.disk.bodies.supports_cached_reads {
        return skip::skip("the temporary directory is not on ext4, XFS or Btrfs");
    }
    put_on_disk(&store, 1).await;
    let partial = store.begin(head(2, Some(KIB))).await.unwrap();
    write(&partial, 0, body(2, KIB)).await.unwrap();
    let stall = start_stall(&store, |store, wait| {
        let _catalog = crate::write(&store.shared.disk.catalog.db);
        wait();
    });
    let read_meanwhile = async {
        while store.shared.turns.begin_empty().try_add(&key(2)) {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
        assert_hits(&store, 1).await;
        assert_eq!(store.locate(&key(2)), None, "the commit is stalled");
        end_stall(&stall);
    };
    tokio::join!(partial.finish(KIB as u64), read_meanwhile).0.unwrap();
}

#[tokio::test]
async fn fills_commit_and_evict_while_the_commit_of_another_shard_is_stalled() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path(), 4 * cost(LENGTH), 0).await;
    for shard in 0..4 {
        put(&store, in_shard(shard), LENGTH).await;
    }
    let stall = start_stall(&store, |store, wait| {
        let _turn = store.shared.turns.wait_for([&key(in_shard(0))]);
        wait();
    });
    for shard in 4..12 {
        put(&store, in_shard(shard), LENGTH).await;
    }
    assert_eq!(store.evicted(), 8);
    assert_stored(&store, in_shard(0), LENGTH).await;
    end_stall(&stall);
}

#[tokio::test]
async fn an_eviction_and_a_mark_wait_for_a_busy_shard_if_they_need_it() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path(), cost(LENGTH), 0).await;
    put(&store, in_shard(5), LENGTH).await;
    let stall = start_stall(&store, |store, wait| {
        let _turn = store.shared.turns.wait_for([&key(in_shard(5))]);
        wait();
    });
    // Whoever waits for all turns has those of the lower shards.
    let wait_until_blocked = async || {
        while store.shared.turns.begin_empty().try_add(&key(in_shard(4))) {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    };
    let release = async {
        wait_until_blocked().await;
        tokio::select! {
            _ = store.set_mark(7) => panic!("the mark has overtaken a change"),
            () = tokio::time::sleep(Duration::from_millis(50)) => end_stall(&stall),
        }
    };
    tokio::join!(put(&store, in_shard(6), LENGTH), release);
    assert_eq!(store.list(None, LIST_MAX).len(), 1);
    assert_stored(&store, in_shard(6), LENGTH).await;
}

#[tokio::test]
async fn a_duplicate_in_a_busy_shard_is_awaited_and_no_last_copy_is_evicted() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path(), 2 * cost(LENGTH), 0).await;
    put(&store, in_shard(9), LENGTH).await;
    for is_copy in [true, false] {
        let duplicate = put(&store, in_shard(5), LENGTH).await.object_id();
        store.add_duplicate(key(in_shard(5)), duplicate);
        let stall = start_stall(&store, |store, wait| {
            let _turn = store.shared.turns.wait_for([&key(in_shard(5))]);
            wait();
        });
        let release = async {
            while store.shared.turns.begin_empty().try_add(&key(in_shard(4))) {
                tokio::time::sleep(Duration::from_millis(1)).await;
            }
            end_stall(&stall);
        };
        let make_room = async {
            if is_copy {
                assert!(store.admit(cost(LENGTH) as u64, Priority::EvictDuplicates).await);
            } else {
                put(&store, in_shard(6), LENGTH).await;
            }
        };
        let both = async { tokio::join!(make_room, release) };
        tokio::time::timeout(DEADLINE, both).await.unwrap();
        assert_eq!(store.locate(&key(in_shard(5))), None);
        assert!(store.locate(&key(in_shard(9))).is_some());
    }
}

/// The locks that a hit from disk, one from memory, and the opening of an object take.
fn list_locks_of_hits(store: &Store, number: u64) -> [Vec<TakenLock>; 3] {
    let key = key(number);
    let from_disk = taken::list_during(|| {
        assert!(store.hit(&key, |_| true).is_none());
        store.hit_from_file(&key, &mut None, |_| true).unwrap();
    });
    let from_memory = taken::list_during(|| drop(store.hit(&key, |_| true).unwrap()));
    let open = || futures::FutureExt::now_or_never(store.get(&key));
    [from_disk, from_memory, taken::list_during(|| drop(open().unwrap().unwrap()))]
}

#[tokio::test]
async fn hits_of_different_shards_have_no_lock_in_common() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path(), 64 * MIB, MEMORY).await;
    if !store.shared.disk.bodies.supports_cached_reads {
        return skip::skip("the temporary directory is not on ext4, XFS or Btrfs");
    }
    for shard in 0..2 {
        put_on_disk(&store, in_shard(shard)).await;
    }
    let [one, other] = [0, 1].map(|shard| list_locks_of_hits(&store, in_shard(shard)));
    let addresses = |locks: &[Vec<TakenLock>]| -> BTreeSet<usize> {
        locks.iter().flatten().map(|(address, _)| *address).collect()
    };
    assert!(addresses(&one).is_disjoint(&addresses(&other)), "{one:?} and {other:?}");
    let count = |locks: Vec<TakenLock>| (locks.len(), locks.iter().filter(|it| it.1).count());
    assert_eq!(one.map(count), [(7, 1), (2, 0), (3, 1)], "all locks, and the exclusive ones");
}

#[tokio::test]
async fn concurrent_commits_keep_the_limits_and_the_catalog_matches_the_table() {
    const WRITERS: u64 = 8;
    let dir = tempfile::tempdir().unwrap();
    let config = StoreConfig {
        dir: dir.path().to_owned(),
        budget_bytes: 64 * MIB as u64,
        memory_bytes: MEMORY as u64,
        objects_max: OBJECTS_MIN,
        trim_from_bytes: TRIM_FROM_BYTES,
    };
    let store = open_as(config).await.unwrap();
    let fill = async |writer: u64| {
        for number in (writer..OBJECTS_MIN as u64 + 1_500).step_by(WRITERS as usize) {
            // Writers meet on some keys.
            let key = spread_key(if number % 10 == 0 { number / 100 } else { number });
            let head = ObjectHead { key, ..head(0, Some(10)) };
            try_put(&store, head, &body(number, 10)).await.unwrap();
            assert!(store.usage().objects <= OBJECTS_MIN);
            if number % 50 == 1 {
                store.remove(&spread_key(number / 100)).await.unwrap();
            }
        }
    };
    join_all((0..WRITERS).map(fill)).await;
    assert!(store.evicted() > 0);

    let mut listed = store.list(None, 100);
    while let page @ [_, ..] = &store.list(listed.last().map(|(key, _)| *key), 100)[..] {
        listed.extend_from_slice(page);
    }
    let mut rows = Vec::new();
    let visit =
        |key, row: Option<catalog_row::CatalogRow>| rows.push((key, row.unwrap().object_id));
    store.shared.disk.catalog.visit_rows(visit).unwrap();
    assert!(listed == rows && rows.len() == store.usage().objects);
    assert_eq!(listed.iter().map(|(key, _)| find_shard(key)).collect::<BTreeSet<_>>().len(), 64);
}
