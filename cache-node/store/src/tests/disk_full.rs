//! Tests on a full file system while the budget has room. Each test mounts it in its own mount
//! namespace. That needs root, which CI has; otherwise the tests are skipped with a message.

use std::process::Command;

use super::*;

const DIRECTORY: &str = "SHOAL_TEST_SMALL_DIRECTORY";

const DISK_SIZE: &str = "200m";

/// Returns a directory on the small file system. If none is mounted, runs the named test in a child
/// process that mounts one, and returns `None`.
fn small_directory(test: &str) -> Option<tempfile::TempDir> {
    if let Ok(at) = std::env::var(DIRECTORY) {
        let space = rustix::fs::statvfs(at.as_str()).unwrap();
        assert!(space.f_blocks * space.f_frsize <= 400 * MIB as u64, "{at} is not small");
        return Some(tempfile::tempdir_in(at).unwrap());
    }
    if !rustix::process::geteuid().is_root() {
        skip::skip("needs root for a mount");
        return None;
    }
    let folder = tempfile::tempdir().unwrap();
    // Only this child sees the mount, which ends with it.
    let script = "mount -t tmpfs -o size=\"$2\" shoal-test \"$1\" && shift 2 && exec \"$@\"";
    let output = Command::new("unshare")
        .args(["--mount", "sh", "-ec", script, "sh"])
        .arg(folder.path())
        .arg(DISK_SIZE)
        .arg(std::env::current_exe().unwrap())
        .args(["--exact", &format!("tests::disk_full::{test}"), "--nocapture"])
        .env(DIRECTORY, folder.path())
        .output()
        .unwrap();
    let stdout = String::from_utf8_lossy(&output.stdout);
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{stdout}{errors}");
    assert!(stdout.contains("1 passed"), "{stdout}");
    None
}

#[tokio::test]
async fn a_full_disk_evicts_files_and_goes_on() {
    let Some(dir) = small_directory("a_full_disk_evicts_files_and_goes_on") else { return };
    let store = open(dir.path(), 1024 * MIB, 0).await;
    for number in 0..600 {
        put(&store, number, 3 * CHUNK).await;
    }
    assert!(store.shared.metrics.evictions.get() > 0);
    assert_stored(&store, 599, 3 * CHUNK).await;

    // Nothing can be evicted: the error names the directory and the full resource.
    let endless = store.begin(head(1000, None)).await.unwrap();
    let mut index = 0;
    let error = loop {
        match write(&endless, index, body(u64::from(index), CHUNK)).await {
            Ok(()) => index += 1,
            Err(error) => break error,
        }
    };
    assert!(matches!(error, StoreError::NoRoom { cause: Full::Disk, .. }), "{error}");
    let path = dir.path().join("store").display().to_string();
    assert!(error.to_string().contains(&path), "{error}");
    drop(endless);
    store.shared.disk.reclaim_waiting();
    assert_eq!(store.usage().bytes, 0);

    // With free space, the store continues normally.
    put(&store, 2, 3 * CHUNK).await;
    assert_stored(&store, 2, 3 * CHUNK).await;
    store.close().await;
    drop(store);
    let store = open(dir.path(), 1024 * MIB, 0).await;
    assert_stored(&store, 2, 3 * CHUNK).await;
}

#[tokio::test]
async fn a_percentage_of_the_disk_stays_free() {
    let Some(dir) = small_directory("a_percentage_of_the_disk_stays_free") else { return };
    let config = StoreConfig {
        dir: dir.path().to_owned(),
        budget_bytes: 1024 * MIB as u64,
        memory_bytes: 0,
        objects_max: 4096,
        trim_from_bytes: TRIM_FROM_BYTES,
    };
    let sizing = Sizing { keep_free_percent: 50, ..Sizing::default() };
    let metrics = StoreMetrics::new(&Metrics::new().unwrap()).unwrap();
    let store = Store::open_sized(config, sizing, metrics).await.unwrap();
    // The catalog's log may grow a little after the last check.
    let is_half_free = || room::space(dir.path()).unwrap().free_bytes >= 99 * MIB as u64;
    for number in 0..200 {
        put(&store, number, 3 * CHUNK).await;
        assert!(is_half_free(), "after {number} objects");
    }
    assert_stored(&store, 199, 3 * CHUNK).await;

    // Another program writes, and the idle store makes room.
    std::fs::write(dir.path().join("other"), vec![0xa5; 20 * MIB]).unwrap();
    let freed = async {
        while !is_half_free() {
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(60), freed).await.unwrap();
    assert!(store.usage().objects > 0 && store.refusal().borrow().is_none());
}

#[tokio::test]
async fn a_full_disk_evicts_packed_bodies_and_goes_on() {
    const PACKED: usize = 64 * KIB;
    let Some(dir) = small_directory("a_full_disk_evicts_packed_bodies_and_goes_on") else { return };
    let store = open(dir.path(), 1024 * MIB, 0).await;
    for number in 0..4_000 {
        put(&store, number, PACKED).await;
    }
    assert_stored(&store, 3_999, PACKED).await;
    put(&store, 4_000, 8 * MIB).await;
    let objects = store.usage().objects;
    assert!((1_500..2_200).contains(&objects), "{objects} objects on a disk for about 2,000");
}

#[tokio::test]
async fn nothing_is_evicted_for_an_object_that_cannot_fit_on_the_disk() {
    let test = "nothing_is_evicted_for_an_object_that_cannot_fit_on_the_disk";
    let Some(dir) = small_directory(test) else { return };
    let store = open(dir.path(), 1024 * MIB, 0).await;
    for number in 0..20 {
        put(&store, number, CHUNK).await;
    }
    let huge = store.begin(head(20, Some(190 * MIB))).await.unwrap();
    let error = write(&huge, 0, body(20, CHUNK)).await.unwrap_err();
    assert!(matches!(error, StoreError::NoRoom { cause: Full::Disk, .. }), "{error}");
    assert_eq!(store.usage().objects, 20);
}

#[tokio::test]
async fn spare_room_follows_the_free_space_of_the_disk() {
    let test = "spare_room_follows_the_free_space_of_the_disk";
    let Some(dir) = small_directory(test) else { return };
    let store = open(dir.path(), 1024 * MIB, 0).await;
    std::fs::write(dir.path().join("other"), vec![0xa5; 100 * MIB]).unwrap();
    for number in 0..100 {
        put(&store, number, 3 * CHUNK).await;
    }
    store.close().await;
    drop(store);
    let store = open(dir.path(), 1024 * MIB, 0).await;
    assert!(!store.has_spare_room(8 * MIB as u64), "the disk is still full");
    std::fs::remove_file(dir.path().join("other")).unwrap();
    let freed = async {
        while !store.has_spare_room(8 * MIB as u64) {
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(60), freed).await.unwrap();
}

#[tokio::test]
async fn a_search_for_files_evicts_no_body_from_the_catalog() {
    const ROWS: u64 = 10_500;
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path(), 1024 * MIB, 0).await;
    for number in 0..ROWS {
        put(&store, number, 100).await;
    }
    for number in ROWS..ROWS + 3 {
        put(&store, number, CHUNK).await;
    }
    store.shared.free_disk_space(1).await.unwrap();
    assert_eq!(store.usage().objects as u64, ROWS + 2);
    let error = store.shared.free_disk_space(MIB as u64).await.unwrap_err();
    assert!(matches!(error, StoreError::NoRoom { cause: Full::Disk, .. }), "{error}");
    assert_eq!(store.usage().objects as u64, ROWS);
    assert!((0..ROWS).all(|number| store.locate(&key(number)).is_some()));
}

#[tokio::test]
async fn small_bodies_stop_short_of_a_full_disk() {
    overfill_with_small_bodies("small_bodies_stop_short_of_a_full_disk", 50).await;
}

#[tokio::test]
async fn small_bodies_stop_short_of_a_full_disk_at_length() {
    overfill_with_small_bodies("small_bodies_stop_short_of_a_full_disk_at_length", u32::MAX).await;
}

/// Every refusal searches the whole store for a file to evict, which takes most of the time.
async fn overfill_with_small_bodies(test: &str, refusals_max: u32) {
    const SMALL: usize = 60 * KIB;
    let Some(dir) = small_directory(test) else { return };
    let store = open(dir.path(), 1024 * MIB, 0).await;
    store.shared.disk.pack.refuse_bodies();
    let mut stored = 0;
    let mut refused = 0;
    for number in 0..8000 {
        match try_put(&store, head(number, Some(SMALL)), &body(number, SMALL)).await {
            Ok(_) => stored += 1,
            Err(StoreError::NoRoom { cause: Full::Disk, .. }) => refused += 1,
            Err(error) => panic!("{error}"),
        }
        if refused == refusals_max {
            break;
        }
    }
    assert!(stored > 500 && refused > 0, "{stored} stored, {refused} refused");
    let usage = store.usage();
    assert!(usage.objects > 500, "stored objects are kept: {usage:?}");
    for (listed, _) in store.list(None, LIST_MAX) {
        let number = u64::from_be_bytes(listed.as_bytes()[..8].try_into().unwrap());
        assert_stored(&store, number, SMALL).await;
    }
    let (first, _) = store.list(None, 1)[0];
    assert!(store.remove(&first).await.unwrap(), "the catalog can still delete rows");
    store.close().await;
    drop(store);
    let store = open(dir.path(), 1024 * MIB, 0).await;
    assert_eq!(store.usage().objects, usage.objects - 1);
}

/// Fills the file system of `dir`.
fn fill(dir: &Path) -> PathBuf {
    let path = dir.join("filler");
    let mut file = std::fs::File::create(&path).unwrap();
    // Ends when the disk is full; small writes use up the last bytes.
    for bytes in [MIB, 512] {
        while std::io::Write::write_all(&mut file, &vec![0xa5; bytes]).is_ok() {}
    }
    path
}

/// After a failed write, RocksDB refuses all writes until it is opened again.
#[tokio::test]
async fn a_catalog_that_refused_a_write_comes_back_with_the_disk() {
    const LONG: usize = 8 * KIB;
    let test = "a_catalog_that_refused_a_write_comes_back_with_the_disk";
    let Some(dir) = small_directory(test) else { return };
    let store = open(dir.path(), 64 * MIB, 0).await;
    for number in 0..4 {
        put(&store, number, 100).await;
    }
    let filler = fill(dir.path());
    let object = store.get(&key(0)).await.unwrap();
    let header = |step: u64| Header { name: "x-long".into(), value: body(step, LONG) };
    let mut refused = None;
    for step in 0..20_000 {
        let refresh = Refresh {
            headers: vec![header(step)],
            freshness: Freshness::default(),
            fence_position: 3,
            labels: Labels::default(),
        };
        if let Err(error) = store.refresh(object.manifest().refreshed(refresh)).await {
            refused = Some(error);
            break;
        }
    }
    let refused = refused.expect("the catalog accepted every write although the disk is full");
    assert!(refused.is_disk_error(), "{refused}");
    let mut refusal = store.refusal();
    assert!(refusal.borrow().is_some());
    assert!(matches!(store.begin(head(9, None)).await, Err(StoreError::NotStored { .. })));
    assert!(matches!(store.begin_borrowed(head(9, Some(1))), Err(StoreError::NotStored { .. })));
    assert_stored(&store, 1, 100).await;

    // Removals are now missing in the catalog, so the mark must be refused.
    store.remove(&key(2)).await.unwrap_err();
    store.set_mark(7).await.unwrap_err();
    std::fs::remove_file(filler).unwrap();
    refusal.wait_for(Option::is_none).await.unwrap();
    store.set_mark(7).await.unwrap();
    put(&store, 9, 3 * CHUNK).await;
    let usage = store.usage();
    drop((store, object));
    let store = open(dir.path(), 64 * MIB, 0).await;
    assert!(store.get(&key(2)).await.is_none(), "it was removed");
    assert_eq!((store.mark().await.unwrap(), store.usage().objects), (7, usage.objects));
    assert_stored(&store, 1, 100).await;
    assert_stored(&store, 9, 3 * CHUNK).await;
}

#[tokio::test]
async fn a_start_on_a_full_disk_evicts_the_oldest_files() {
    let test = "a_start_on_a_full_disk_evicts_the_oldest_files";
    let Some(dir) = small_directory(test) else { return };
    let store = open(dir.path(), 1024 * MIB, 0).await;
    for number in 0..90 {
        put(&store, number, MIB).await;
    }
    store.close().await;
    drop(store);
    fill(dir.path());
    let store = open(dir.path(), 1024 * MIB, 0).await;
    assert!(store.locate(&key(0)).is_none(), "the oldest object is evicted");
    assert!((10..90).contains(&store.usage().objects), "{:?}", store.usage());
    assert_stored(&store, 89, MIB).await;
    put(&store, 90, MIB).await;
    assert_stored(&store, 90, MIB).await;
}

#[tokio::test]
async fn a_start_on_a_full_disk_without_files_serves_what_it_has() {
    let test = "a_start_on_a_full_disk_without_files_serves_what_it_has";
    let Some(dir) = small_directory(test) else { return };
    let store = open(dir.path(), 64 * MIB, 0).await;
    put(&store, 1, 100).await;
    store.set_mark(7).await.unwrap();
    store.close().await;
    drop(store);
    let filler = fill(dir.path());
    let store = open(dir.path(), 64 * MIB, 0).await;
    let mut refusal = store.refusal();
    assert!(refusal.borrow().is_some());
    assert_stored(&store, 1, 100).await;
    assert_eq!(store.mark().await.unwrap(), 7);
    std::fs::remove_file(filler).unwrap();
    refusal.wait_for(Option::is_none).await.unwrap();
    put(&store, 2, 3 * CHUNK).await;
    assert_stored(&store, 1, 100).await;
}

#[tokio::test]
async fn a_start_on_a_full_disk_keeps_protected_files() {
    let Some(dir) = small_directory("a_start_on_a_full_disk_keeps_protected_files") else { return };
    let store = open(dir.path(), 1024 * MIB, 0).await;
    protection::put_protected(&store, 0, MIB).await;
    put(&store, 1, 100 * KIB).await;
    store.close().await;
    drop(store);
    fill(dir.path());
    let store = open(dir.path(), 1024 * MIB, 0).await;
    assert!(store.locate(&key(1)).is_none(), "the unprotected file is evicted");
    assert_stored(&store, 0, MIB).await;
}
