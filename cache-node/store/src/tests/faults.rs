//! Tests with a disk that fails or loses data: the store keeps no wrong data, and reports the
//! objects that it could not store.

use std::collections::BTreeSet;
use std::io;

use rustix::io::Errno;

use super::*;

/// An operation on a body file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum FileOperation {
    Read,
    Write,
    Sync,
    Punch,
}

/// Injects faults into the file layer, and tracks the files with unsynced writes.
#[derive(Debug, Default)]
pub(crate) struct DiskFaults {
    next: Mutex<Option<(FileOperation, Errno)>>,
    unsynced: Mutex<BTreeSet<FileId>>,
}

impl DiskFaults {
    /// Whether an operation is about to fail. Cached reads are then skipped, to reach the disk.
    pub(crate) fn is_armed(&self) -> bool {
        // Not by `lock`, which would list this among the locks of a hit.
        self.next.lock().unwrap().is_some()
    }

    /// Called before each operation; the one chosen by `fail_next` fails once.
    pub(crate) fn inject(&self, file: FileId, operation: FileOperation) -> io::Result<()> {
        let mut next = lock(&self.next);
        if let Some((_, errno)) = next.take_if(|(wanted, _)| *wanted == operation) {
            return Err(errno.into());
        }
        match operation {
            FileOperation::Write => drop(lock(&self.unsynced).insert(file)),
            FileOperation::Sync => drop(lock(&self.unsynced).remove(&file)),
            FileOperation::Read | FileOperation::Punch => {}
        }
        Ok(())
    }
}

pub(super) fn fail_next(store: &Store, operation: FileOperation, errno: Errno) {
    *lock(&store.shared.disk.bodies.faults.next) = Some((operation, errno));
}

#[tokio::test]
async fn chunk_is_missing_after_a_failed_write() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path(), 64 * MIB, 0).await;
    let body = body(1, 2 * CHUNK);
    let partial = store.begin(head(1, Some(body.len()))).await.unwrap();
    write(&partial, 0, body.slice(..CHUNK)).await.unwrap();
    fail_next(&store, FileOperation::Write, Errno::IO);
    let error = write(&partial, 1, body.slice(CHUNK..)).await.unwrap_err();
    assert!(matches!(error, StoreError::Body { .. }), "{error}");
    assert!(error.to_string().contains("check the disk under it"), "{error}");
    assert!(!partial.has_chunk(1));
    let error = partial.finish(body.len() as u64).await.unwrap_err();
    assert!(matches!(error, StoreError::Incomplete { chunk: 1, .. }), "{error}");
    write(&partial, 1, body.slice(CHUNK..)).await.unwrap();
    partial.finish(body.len() as u64).await.unwrap();
    assert_stored(&store, 1, 2 * CHUNK).await;
}

#[tokio::test]
async fn write_to_a_full_disk_evicts_and_succeeds() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path(), 64 * MIB, 0).await;
    drop(put(&store, 1, 2 * CHUNK).await);
    let partial = store.begin(head(2, Some(CHUNK))).await.unwrap();
    fail_next(&store, FileOperation::Write, Errno::NOSPC);
    write(&partial, 0, body(2, CHUNK)).await.unwrap();
    partial.finish(CHUNK as u64).await.unwrap();
    assert!(store.get(&key(1)).await.is_none(), "it was evicted");
    assert_stored(&store, 2, CHUNK).await;

    // Without anything to evict, the error names the full resource.
    store.remove(&key(2)).await.unwrap();
    let partial = store.begin(head(3, Some(CHUNK))).await.unwrap();
    fail_next(&store, FileOperation::Write, Errno::NOSPC);
    let error = write(&partial, 0, body(3, CHUNK)).await.unwrap_err();
    assert!(matches!(error, StoreError::NoRoom { cause: Full::Disk, .. }), "{error}");
    assert!(!partial.has_chunk(0));
}

/// After a failed sync, the kernel may discard the data and report success for the next sync.
#[tokio::test]
async fn object_is_never_stored_after_a_failed_sync() {
    for errno in [Errno::IO, Errno::NOSPC] {
        let dir = tempfile::tempdir().unwrap();
        let store = open(dir.path(), 64 * MIB, 0).await;
        let partial = store.begin(head(1, Some(SYNCED))).await.unwrap();
        for (index, chunk) in chunks(&body(1, SYNCED)) {
            write(&partial, index, chunk).await.unwrap();
        }
        fail_next(&store, FileOperation::Sync, errno);
        partial.finish(SYNCED as u64).await.unwrap_err();
        let error = partial.finish(SYNCED as u64).await.unwrap_err();
        assert!(matches!(error, StoreError::Corrupt { .. }), "{error}");
        assert!(store.get(&key(1)).await.is_none());
        drop(partial);
        store.shared.disk.reclaim_waiting();
        assert_eq!((store.usage().bytes, files(dir.path()).len()), (0, 0));
    }
}

#[tokio::test]
async fn large_body_is_synced_during_the_fill() {
    const CHUNKS: usize = 1_028;
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path(), 512 * MIB, 0).await;
    let partial = store.begin(head(1, Some(CHUNKS * CHUNK))).await.unwrap();
    let chunk = body(1, CHUNK);
    fail_next(&store, FileOperation::Sync, Errno::IO);
    for index in 0..CHUNKS as u32 {
        write(&partial, index, chunk.clone()).await.unwrap();
    }
    let failed = async {
        while partial.is_storing() {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(60), failed).await.expect("no sync after 256 MiB");
    let error = partial.finish((CHUNKS * CHUNK) as u64).await.unwrap_err();
    assert!(matches!(error, StoreError::NotStored { .. }), "{error}");
    assert!(store.get(&key(1)).await.is_none());
}

#[tokio::test]
async fn failed_read_returns_an_error_and_no_bytes() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path(), 64 * MIB, 0).await;
    let object = put(&store, 1, CHUNK).await;
    fail_next(&store, FileOperation::Read, Errno::MFILE);
    let error = object.read_chunk(0).await.unwrap_err();
    assert!(matches!(error, StoreError::Body { .. }), "{error}");
    assert_stored(&store, 1, CHUNK).await;

    fail_next(&store, FileOperation::Read, Errno::IO);
    let error = object.read_chunk(0).await.unwrap_err();
    assert!(matches!(error, StoreError::Corrupt { .. }), "{error}");
    assert!(store.get(&key(1)).await.is_none(), "the unreadable object was dropped");
}

#[tokio::test]
async fn recovery_frees_a_removed_body_only_after_its_last_reader() {
    const LENGTHS: [usize; 4] = [100, 2 * CHUNK, 100, 2 * CHUNK];
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path(), 64 * MIB, 0).await;
    let catalog = &store.shared.disk.catalog;
    let mut readers = Vec::new();
    for (number, length) in (0..).zip(LENGTHS) {
        readers.push(put(&store, number, length).await);
    }
    readers.truncate(2);
    catalog.refuse_writes();
    for number in 0..4 {
        store.remove(&key(number)).await.unwrap_err();
    }
    store.refusal().wait_for(Option::is_none).await.unwrap();

    let count_bodies = || (catalog.small_bodies().len(), files(dir.path()).len());
    assert_eq!(count_bodies(), (1, 1), "only the bodies with a reader are left");
    for ((number, length), reader) in (0..).zip(LENGTHS).zip(readers) {
        assert!(read(&reader).await.unwrap() == body(number, length));
    }
    store.shared.disk.reclaim_waiting();
    assert_eq!((count_bodies(), store.usage().bytes), ((0, 0), 0));
    assert!(catalog.leftovers().unwrap().is_empty());
}

/// Simulates a power failure: unsynced files have arbitrary content, and the catalog's log ends
/// anywhere.
fn lose_power(store: &Store, from: &Path, to: &Path, seed: u64) {
    copy_directory(from, to);
    let unsynced = lock(&store.shared.disk.bodies.faults.unsynced).clone();
    for file in unsynced {
        let name = file.to_string();
        let path = to.join("store/bodies").join(&name[..2]).join(&name);
        let Ok(length) = std::fs::metadata(&path).map(|facts| facts.len()) else { continue };
        match seed % 3 {
            0 => std::fs::write(&path, vec![0; length as usize]).unwrap(),
            1 => std::fs::write(&path, []).unwrap(),
            _ => std::fs::remove_file(&path).unwrap(),
        }
    }
    let pack = std::fs::OpenOptions::new().write(true).open(to.join("store/pack")).unwrap();
    for slot in lock(&store.shared.disk.pack.unsynced).iter() {
        let offset = u64::from(slot.blocks().start) * charge::BLOCK_BYTES;
        std::os::unix::fs::FileExt::write_all_at(&pack, &[0; 4 * KIB], offset).unwrap();
    }
    for file in std::fs::read_dir(to.join("store/catalog")).unwrap() {
        let path = file.unwrap().path();
        if path.extension().is_some_and(|extension| extension == "log") {
            let log = std::fs::OpenOptions::new().write(true).open(&path).unwrap();
            let length = log.metadata().unwrap().len();
            log.set_len(length * (20 - seed) / 20).unwrap();
        }
    }
}

#[tokio::test]
async fn power_failure_loses_only_the_newest_objects_and_corrupts_none() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path(), 12 * MIB, 0).await;
    let mut found = 0;
    for seed in 0..20 {
        for number in seed * 6..seed * 6 + 6 {
            put(&store, number, [300, SYNCED, 70 * KIB][(number % 3) as usize]).await;
        }
        let filling = store.begin(head(10_000 + seed, Some(2 * CHUNK))).await.unwrap();
        write(&filling, 0, body(1, CHUNK)).await.unwrap();
        let after = tempfile::tempdir().unwrap();
        lose_power(&store, dir.path(), after.path(), seed);
        drop(filling);

        let store = open(after.path(), 12 * MIB, 0).await;
        assert!(store.usage().bytes <= 12 * MIB as u64);
        scrub::done(&store.shared).await;
        for (key, _) in store.list(None, LIST_MAX) {
            let number = u64::from_be_bytes(key.as_bytes()[..8].try_into().unwrap());
            assert!(number < 10_000, "never finished");
            // A small file may not have reached the disk. Its first read then drops it.
            if number % 3 == 2 && read(&store.get(&key).await.unwrap()).await.is_err() {
                assert!(store.get(&key).await.is_none());
                continue;
            }
            assert_stored(&store, number, [300, SYNCED, 70 * KIB][(number % 3) as usize]).await;
            found += 1;
        }
        store.shared.disk.reclaim_waiting();
        let large = |number: u64| !number.is_multiple_of(3);
        let listed = store.list(None, LIST_MAX).into_iter();
        let stored = listed
            .filter(|(key, _)| large(u64::from_be_bytes(key.as_bytes()[..8].try_into().unwrap())));
        assert_eq!(files(after.path()).len(), stored.count(), "no leftovers");
    }
    assert!(found > 100, "{found} objects survived");
}

#[tokio::test]
async fn a_small_protected_body_survives_a_power_failure() {
    for (length, is_stored_again) in [(CHUNK, false), (20 * KIB, false), (20 * KIB, true)] {
        let dir = tempfile::tempdir().unwrap();
        let after = tempfile::tempdir().unwrap();
        let store = open(dir.path(), 3 * MIB, 0).await;
        let object = put(&store, 1, length).await.object_id();
        store.protect(vec![(key(1), object)]).await.unwrap();
        if is_stored_again {
            put(&store, 1, length).await;
        }
        lose_power(&store, dir.path(), after.path(), 0);
        assert_stored(&*open(after.path(), 3 * MIB, 0).await, 1, length).await;
    }
}
