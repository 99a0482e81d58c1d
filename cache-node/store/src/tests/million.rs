//! A restart with a million objects, their removal, and the memory that objects need.
//!
//! ```text
//! cargo test -p shoal-store --locked --lib tests::million -- --ignored --nocapture
//! ```

use std::process::{Command, Stdio};

use shoal_base::clock;

use super::*;
use crate::budget::Budget;
use crate::catalog::Catalog;
use crate::catalog_row::CatalogRow;
use crate::table::{ObjectTable, RoomNeed};
use crate::turns::CommitTurns;

const CHILD: &str = "SHOAL_TEST_TABLE_CHILD";
const ENTRIES: u64 = 200_000;
const OBJECTS: u64 = 1_000_000;
/// One in this many objects has a file.
const FILE_EVERY: u64 = 20;
const SMALL: usize = 2 * KIB;

fn make_row(number: u64, length: u64) -> CatalogRow {
    let object_id = ObjectId::new(*blake3::hash(&number.to_le_bytes()).as_bytes());
    let file = FileId::random().unwrap();
    let chunks = 1;
    let stored_ms = number;
    let charge_bytes = length + 600;
    let absent = Vec::new();
    let chunk_size = CHUNK as u32;
    CatalogRow {
        slot: None,
        file,
        object_id,
        length,
        chunks,
        stored_ms,
        charge_bytes,
        absent,
        chunk_size,
        is_protected: false,
        is_prefetched: false,
        useless_at_s: 0,
    }
}

/// Distributed like real keys.
pub(super) fn spread_key(number: u64) -> ObjectKey {
    ObjectKey::new(*blake3::hash(&number.to_le_bytes()).as_bytes())
}

fn resident_bytes() -> u64 {
    let status = std::fs::read_to_string("/proc/self/status").unwrap();
    let line = status.lines().find_map(|line| line.strip_prefix("RssAnon:")).unwrap();
    let kilobytes: u64 = line.trim().trim_end_matches(" kB").parse().unwrap();
    kilobytes * 1024
}

/// The child process, so that only its memory is measured.
#[test]
fn child_that_fills_a_table() {
    if std::env::var(CHILD).is_err() {
        return;
    }
    // Huge pages would round the measurement up.
    rustix::thread::disable_transparent_huge_pages(true).unwrap();
    let gauge = prometheus::IntGauge::new("bytes", "bytes").unwrap();
    let budget = Budget::new(u64::MAX / 4, gauge);
    let metrics = StoreMetrics::new(&Metrics::new().unwrap()).unwrap();
    let table = ObjectTable::new(&budget, 0, metrics);
    let turns = CommitTurns::default();
    let before = resident_bytes();
    for number in 0..3 * ENTRIES {
        if table.len() as u64 >= ENTRIES {
            let (taken, _) = table.take_victims(RoomNeed::for_object(0), &mut turns.begin_empty());
            assert!(!taken.is_empty());
        }
        let catalog_row = make_row(number, 400);
        let reservation = budget.reserve(catalog_row.charge_bytes).unwrap();
        table.insert(spread_key(number), &catalog_row, reservation, None);
    }
    let taken = resident_bytes() - before;
    println!("{} bytes per object", taken / ENTRIES);
    assert!(taken <= ENTRIES * OBJECT_BYTES as u64, "{} bytes per object", taken / ENTRIES);
}

#[test]
fn an_object_takes_no_more_memory_than_is_stated() {
    let status = Command::new(std::env::current_exe().unwrap())
        .args(["--exact", "tests::million::child_that_fills_a_table"])
        .env(CHILD, "1")
        .stdout(Stdio::null())
        .status()
        .unwrap();
    assert!(status.success());
}

fn fill(dir: &Path) {
    let catalog_dir = dir.join("store/catalog");
    std::fs::create_dir_all(&catalog_dir).unwrap();
    let catalog = Catalog::open(&catalog_dir, database::CatalogMemory::new(u64::MAX, 0)).unwrap();
    for number in 0..OBJECTS {
        let is_file = number % FILE_EVERY == 0;
        let length = if is_file { 70 * KIB } else { SMALL };
        let catalog_row = make_row(number, length as u64);
        let head = ObjectHead { key: spread_key(number), ..head(number, Some(length)) };
        let hash = ChunkHash::from_chunk(&number.to_le_bytes());
        let manifest = Manifest::new(head, length as u64, vec![hash]).unwrap();
        let small = (!is_file).then(|| body(number, length));
        if is_file {
            let name = catalog_row.file.to_string();
            let path = dir.join("store/bodies").join(&name[..2]).join(&name);
            std::fs::create_dir_all(path.parent().unwrap()).unwrap();
            std::fs::File::create(path).unwrap().set_len(length as u64).unwrap();
        }
        catalog.put(&catalog_row, &manifest, small.as_deref(), None).unwrap();
    }
    catalog.flush().unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "a measurement: writes some 3 GB and takes minutes"]
async fn a_restart_with_a_million_objects() {
    let dir = tempfile::tempdir().unwrap();
    let start = clock::monotonic();
    fill(dir.path());
    println!("filled in {:?}", clock::since(start));
    // Clear the page cache, which would speed up opening.
    drop(std::fs::write("/proc/sys/vm/drop_caches", "1"));
    let before = resident_bytes();
    let start = clock::monotonic();
    let store = open(dir.path(), 64 * 1024 * MIB, MIB).await;
    println!("opened in {:?}", clock::since(start));
    assert_eq!(store.usage().objects, OBJECTS as usize);
    let start = clock::monotonic();
    assert!(store.locate(&spread_key(OBJECTS / 2)).is_some());
    println!("found in {:?}", clock::since(start));
    let taken = resident_bytes() - before;
    println!("{} bytes of memory per object", taken / OBJECTS);
    assert!(taken <= OBJECTS * OBJECT_BYTES as u64 + 128 * MIB as u64);
    let start = clock::monotonic();
    scrub::done(&store.shared).await;
    println!("scrub finished after {:?} more", clock::since(start));
    assert_eq!(store.usage().objects, OBJECTS as usize);
    let start = clock::monotonic();
    let mut after = None;
    loop {
        let keys: Vec<_> = store.list(after, 256).into_iter().map(|(key, _)| key).collect();
        let Some(last) = keys.last().copied() else { break };
        store.remove_where(keys, |_| true).await.unwrap();
        after = Some(last);
    }
    println!("all removed in {:?}", clock::since(start));
    assert_eq!((store.usage().objects, store.usage().bytes), (0, 0));
    store.close().await;
}
