//! Kill tests: a child process stores, replaces, removes and evicts objects until it is killed.
//! Every object that it reported as finished must survive, and no object may be incomplete.

use std::io::{BufRead, BufReader, Write};
use std::ops::Range;
use std::os::unix::fs::MetadataExt;
use std::process::{Child, Command, Stdio};
use std::sync::{Mutex, PoisonError};

use shoal_base::clock;

use super::missing_chunks::{assert_held, manifest};
use super::*;

const DIRECTORY: &str = "SHOAL_TEST_KILL_DIRECTORY";
const SEED: &str = "SHOAL_TEST_KILL_SEED";
const FINISHED_BEFORE_KILL: usize = 25;
/// How many processes use one directory and are killed, one after the other.
const KILLS_PER_DIRECTORY: u64 = 50;
/// Small, so that almost every object evicts another one.
const BUDGET: usize = 3 * MIB;
const KEYS: u64 = 24;
/// Objects with two chunks lose at least the second.
const TRIM_FROM: usize = 400 * KIB;
const LONGEST_LIFE_MS: u64 = 60;

fn length(number: u64) -> usize {
    [300, 2 * CHUNK + 1, 70 * KIB, 9 * KIB + number as usize % 24 * 2_000][(number % 4) as usize]
}

fn blocks(path: &Path) -> u64 {
    std::fs::metadata(path).unwrap().blocks() * 512
}

fn number(key: &ObjectKey) -> u64 {
    u64::from_be_bytes(key.as_bytes()[..8].try_into().unwrap())
}

/// Between fork and exec, a child holds all files of its parent, including the locks of other
/// stores.
static ONE_AT_A_TIME: Mutex<()> = Mutex::new(());

fn child(test: &str, dir: &Path, seed: u64) -> Child {
    let _turn = ONE_AT_A_TIME.lock().unwrap_or_else(PoisonError::into_inner);
    Command::new(std::env::current_exe().unwrap())
        .args(["--exact", &format!("tests::kill::{test}"), "--nocapture"])
        .env(DIRECTORY, dir)
        .env(SEED, seed.to_string())
        .stdout(Stdio::piped())
        .spawn()
        .unwrap()
}

/// The child process; runs only when started by the test below.
#[tokio::test]
async fn child_that_stores_until_killed() {
    let Ok(dir) = std::env::var(DIRECTORY) else { return };
    let store = open(Path::new(&dir), 1024 * MIB, MIB).await;
    for number in 0..u64::MAX {
        put(&store, number, length(number)).await;
        writeln!(std::io::stdout(), "finished {number}").unwrap();
    }
}

#[tokio::test]
async fn a_kill_loses_nothing_finished() {
    let dir = tempfile::tempdir().unwrap();
    let mut child = child("child_that_stores_until_killed", dir.path(), 0);
    let lines = BufReader::new(child.stdout.take().unwrap()).lines().map(Result::unwrap);
    let parse_finished = |line: String| line.split_once("finished ")?.1.parse::<u64>().ok();
    let finished: Vec<u64> = lines.filter_map(parse_finished).take(FINISHED_BEFORE_KILL).collect();
    child.kill().unwrap();
    child.wait().unwrap();

    assert_eq!(finished.len(), FINISHED_BEFORE_KILL);
    let store = open(dir.path(), 1024 * MIB, MIB).await;
    for number in finished {
        assert_stored(&store, number, length(number)).await;
    }
    // One more object may have been finished before the kill; none may be incomplete.
    verify(&store, dir.path()).await;
}

/// Checks that every listed object is complete and nothing else uses space; returns the number of
/// objects.
async fn verify(store: &Store, dir: &Path) -> usize {
    let listed = store.list(None, LIST_MAX);
    let mut large = 0;
    let mut packed = 0;
    for (key, _) in &listed {
        let number = number(key);
        let held = assert_held(store, number, length(number)).await;
        let object = store.get(key).await.unwrap();
        let chunks = object.manifest().chunk_count() as usize;
        assert_eq!(
            (held == chunks, held),
            (object.is_whole(), object.held().iter().map(Range::len).sum())
        );
        large += usize::from(length(number) > 64 * KIB);
        packed += usize::from(object.body.slot().is_some());
    }
    assert_eq!(files(dir).len(), large, "no leftovers");
    let catalog = &store.shared.disk.catalog;
    assert_eq!(catalog.leftovers().unwrap(), []);
    assert_eq!(catalog.changes().unwrap(), []);
    assert_eq!(catalog.small_bodies().len(), listed.len() - large - packed);
    listed.len()
}

/// Reproducible pseudo-random numbers.
struct SeededRandom(u64);

impl SeededRandom {
    fn below(&mut self, end: u64) -> u64 {
        self.0 =
            self.0.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (self.0 >> 33) % end
    }
}

async fn run_random_operation(store: &Arc<Store>, draw: &mut SeededRandom) {
    let number = draw.below(KEYS);
    match draw.below(11) {
        8 | 9 => add_random_chunks(store, number, draw).await,
        10 => {
            // The outline replaces any existing object, so that the new file begins without chunks.
            if length(number) > 64 * KIB {
                let _ = store.outline(manifest(number, length(number))).await;
            }
        }
        0 => drop(store.remove(&key(number)).await.unwrap()),
        1 => {
            if let Ok(partial) = store.begin(head(number, None)).await {
                // Abandoned half-way.
                let _ = write(&partial, 0, body(number, CHUNK)).await;
            }
        }
        2 => {
            if let Some(object) = store.get(&key(number)).await {
                let head = ObjectHead { status: 203, ..object.manifest().head().clone() };
                let length = object.manifest().length();
                let hashes = object.manifest().hashes();
                let renewed = Manifest::new(head, length, hashes.to_vec()).unwrap();
                // The object may have been evicted in the meantime.
                let _ = store.refresh(renewed).await;
            }
        }
        turn => {
            let known = (turn % 2 == 0).then_some(length(number));
            let put = try_put(store, head(number, known), &body(number, length(number))).await;
            assert!(matches!(put, Ok(_) | Err(StoreError::NoRoom { .. })), "{put:?}");
        }
    }
}

/// Adds missing chunks as far as there is room.
async fn add_random_chunks(store: &Arc<Store>, number: u64, draw: &mut SeededRandom) {
    let Some(object) = store.get(&key(number)).await else { return };
    for (index, chunk) in chunks(&body(number, length(number))) {
        if draw.below(3) > 0 {
            let put = object.put_chunk(index, chunk).await;
            let fine = matches!(put, Err(StoreError::NoRoom { .. } | StoreError::NotFound { .. }));
            assert!(put.is_ok() || fine, "{put:?}");
        }
    }
}

async fn open_trimming(dir: &Path) -> Arc<Store> {
    let config = StoreConfig {
        dir: dir.to_owned(),
        budget_bytes: BUDGET as u64,
        memory_bytes: MIB as u64,
        objects_max: OBJECTS_MAX,
        trim_from_bytes: TRIM_FROM as u64,
    };
    open_as(config).await.unwrap()
}

/// The child process of the repeated kills.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn child_that_fills_and_evicts_until_killed() {
    let Ok(dir) = std::env::var(DIRECTORY) else { return };
    let seed: u64 = std::env::var(SEED).unwrap().parse().unwrap();
    let store = open_trimming(Path::new(&dir)).await;
    writeln!(std::io::stdout(), "opened").unwrap();
    let work = (0..4).map(|worker| {
        let store = Arc::clone(&store);
        async move {
            let mut draw = SeededRandom(seed * 4 + worker);
            loop {
                run_random_operation(&store, &mut draw).await;
            }
        }
    });
    futures::future::join_all(work).await;
}

/// Runs a child until it is killed; returns the number of listed and complete objects.
fn run_and_kill_child(dir: &Path, seed: u64, draw: &mut SeededRandom) -> usize {
    let mut child = child("child_that_fills_and_evicts_until_killed", dir, seed);
    // One in eight is killed while it opens the store.
    if draw.below(8) > 0 {
        let lines = BufReader::new(child.stdout.take().unwrap()).lines();
        let opened = lines.map_while(Result::ok).any(|line| line.contains("opened"));
        assert!(opened, "the store did not open with seed {seed}");
    }
    std::thread::sleep(Duration::from_micros(draw.below(LONGEST_LIFE_MS * 1000)));
    child.kill().unwrap();
    child.wait().unwrap();

    let runtime = tokio::runtime::Runtime::new().unwrap();
    runtime.block_on(async {
        let store = open_trimming(dir).await;
        let taken = store.usage().bytes;
        assert!(taken <= BUDGET as u64);
        let on_disk = files(dir).into_iter().map(|(path, _)| blocks(&path)).sum::<u64>();
        assert!(on_disk <= taken, "{on_disk} bytes on disk, {taken} charged");
        let whole = verify(&store, dir).await;
        scrub::done(&store.shared).await;
        assert_eq!(store.usage().objects, whole, "the scrub dropped no object");
        // The next process replays the same log, unless this one has flushed it.
        if seed.is_multiple_of(2) {
            store.close().await;
        }
        whole
    })
}

#[test]
fn kills_leave_no_incomplete_object() {
    kill_repeatedly(1);
}

#[test]
fn kills_leave_no_incomplete_object_at_length() {
    kill_repeatedly(4);
}

fn kill_repeatedly(directories: u64) {
    let kills = directories * KILLS_PER_DIRECTORY;
    let seed = clock::unix_ms();
    println!("seed {seed}");
    let lives = |directory: u64| {
        let dir = tempfile::tempdir().unwrap();
        let mut draw = SeededRandom(seed + directory);
        let lives = 0..KILLS_PER_DIRECTORY;
        lives
            .map(|life| run_and_kill_child(dir.path(), seed + life, &mut draw))
            .filter(|n| *n > 3)
            .count()
    };
    let full: usize = std::thread::scope(|scope| {
        let threads: Vec<_> =
            (0..directories).map(|directory| scope.spawn(move || lives(directory))).collect();
        threads.into_iter().map(|thread| thread.join().unwrap()).sum()
    });
    assert!(
        full as u64 > kills / 2,
        "only {full} of {kills} kills hit a store with more than three objects"
    );
}
