//! Tests that damaged data on disk is detected, reported with its path, and never used for voting.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use openraft::RaftSnapshotBuilder;
use openraft::storage::{RaftLogReader, RaftLogStorage, RaftLogStorageExt, RaftStateMachine};
use tempfile::TempDir;

use super::super::RaftError;
use super::super::log::LogStore;
use super::super::machine::IndexStateMachine;
use super::super::state::StateStore;
use super::super::wire::Vote;
use super::member_name;
use super::storage::{apply, entry, identity, log, machine_over, metrics};

/// How many offsets per file are tested, each with a flipped bit and with a truncation.
const SAMPLES: u64 = 20;

pub(super) fn copy_directory(from: &Path, to: &Path) {
    fs::create_dir_all(to).unwrap();
    for entry in fs::read_dir(from).unwrap() {
        let (path, to) = {
            let entry = entry.unwrap();
            (entry.path(), to.join(entry.file_name()))
        };
        if path.is_dir() {
            copy_directory(&path, &to);
        } else {
            fs::copy(&path, to).unwrap();
        }
    }
}

fn open(directory: &Path) -> Result<(Arc<StateStore>, LogStore), RaftError> {
    super::super::open(directory, &identity(1), metrics())
}

/// A log with entries in tables and in its write-ahead log, and a vote.
async fn write_log(directory: &Path) {
    let mut store = log(directory, 1).unwrap();
    store.save_vote(&Vote::new(1, 1)).await.unwrap();
    store.blocking_append((0..=20).map(|index| entry(1, index))).await.unwrap();
    drop(store);
    let mut store = log(directory, 1).unwrap();
    store.blocking_append((21..=30).map(|index| entry(1, index))).await.unwrap();
    store.save_committed(Some(entry(1, 30).log_id)).await.unwrap();
    store.save_vote(&Vote::new(2, 3)).await.unwrap();
}

async fn assert_intact(mut store: LogStore, what: &str) {
    let mut reader = store.get_log_reader().await;
    assert_eq!(reader.read_vote().await.unwrap(), Some(Vote::new(2, 3)), "{what}");
    let entries = reader.try_get_log_entries(0..31).await.unwrap();
    assert_eq!(entries, (0..=30).map(|index| entry(1, index)).collect::<Vec<_>>(), "{what}");
    let last = store.get_log_state().await.unwrap().last_log_id;
    assert_eq!(last, Some(entry(1, 30).log_id), "{what}");
}

/// Applies `damage` to one file of a copy of the log, and opens the copy. Asserts that the log is
/// intact, or refused with its path in the error. Returns whether it was refused.
async fn damage_and_open(good: &Path, name: &Path, what: &str, damage: impl Fn(&Path)) -> bool {
    let copy = TempDir::new().unwrap();
    copy_directory(good, copy.path());
    damage(&copy.path().join(name));
    let what = format!("{what} of {}", name.display());
    match log(copy.path(), 1) {
        Ok(store) => {
            assert_intact(store, &what).await;
            false
        }
        Err(error) => {
            let message = error.to_string();
            assert!(message.contains(copy.path().to_str().unwrap()), "{what}: {message}");
            assert!(message.contains("join under a new node id"), "{what}: {message}");
            // A second attempt fails too.
            assert!(log(copy.path(), 1).is_err(), "{what}");
            true
        }
    }
}

fn files(directory: &Path) -> Vec<PathBuf> {
    let names = |path: PathBuf| {
        fs::read_dir(path).unwrap().map(|entry| entry.unwrap().path()).collect::<Vec<_>>()
    };
    let all = names(directory.join("log")).into_iter().chain([directory.join("log.note")]);
    // RocksDB's info log and lock file hold no data.
    let data = all.filter(|path| !path.file_name().unwrap().to_str().unwrap().starts_with("LO"));
    data.map(|path| path.strip_prefix(directory).unwrap().to_owned()).collect()
}

#[tokio::test]
async fn a_damaged_log_is_refused_unless_its_content_is_intact() {
    let good = TempDir::new().unwrap();
    write_log(good.path()).await;
    let mut cases = 0;
    let mut refused = 0;
    for name in files(good.path()) {
        let length = fs::metadata(good.path().join(&name)).unwrap().len();
        for sample in 0..SAMPLES.min(length) {
            let at = length * sample / SAMPLES.min(length);
            let flip = |path: &Path| {
                let mut bytes = fs::read(path).unwrap();
                bytes[usize::try_from(at).unwrap()] ^= 0x10;
                fs::write(path, bytes).unwrap();
            };
            let truncate = |path: &Path| {
                fs::File::options().write(true).open(path).unwrap().set_len(at).unwrap();
            };
            let what = format!("byte {at} flipped");
            refused += u32::from(damage_and_open(good.path(), &name, &what, flip).await);
            let what = format!("all after {at} cut");
            refused += u32::from(damage_and_open(good.path(), &name, &what, truncate).await);
            cases += 2;
        }
        let remove = |path: &Path| fs::remove_file(path).unwrap();
        refused += u32::from(damage_and_open(good.path(), &name, "loss", remove).await);
        cases += 1;
    }
    // Not every case is refused: RocksDB does not need its identity and options files.
    assert!(refused * 2 > cases, "{refused} of {cases}");
}

#[tokio::test]
async fn a_state_without_its_log_is_refused() {
    let directory = TempDir::new().unwrap();
    let (mut machine, state, store) = write_and_apply(directory.path(), 20, None).await;
    machine.get_snapshot_builder().await.build_snapshot().await.unwrap();
    drop((machine, state, store));
    for with_note in [true, false] {
        let copy = TempDir::new().unwrap();
        copy_directory(directory.path(), copy.path());
        fs::remove_dir_all(copy.path().join("log")).unwrap();
        if !with_note {
            fs::remove_file(copy.path().join("log.note")).unwrap();
        }
        assert!(open(copy.path()).is_err(), "note: {with_note}");
    }
    // The data of another super-node is refused.
    let foreign = super::super::open(directory.path(), &identity(2), metrics());
    assert!(matches!(foreign.map(drop), Err(RaftError::Foreign { .. })));
    open(directory.path()).unwrap();
}

/// Writes and applies the entries up to `entries`. If `purged` is given, takes a snapshot and
/// purges the log up to that position.
async fn write_and_apply(
    directory: &Path,
    entries: u64,
    purged: Option<u64>,
) -> (IndexStateMachine, Arc<StateStore>, LogStore) {
    let (state, mut store) = open(directory).unwrap();
    let mut machine = machine_over(&state, store.progress());
    store.save_vote(&Vote::new_committed(1, 1)).await.unwrap();
    store.blocking_append((0..=entries).map(|index| entry(1, index))).await.unwrap();
    store.save_committed(Some(entry(1, entries).log_id)).await.unwrap();
    apply(&mut machine, (0..=entries).map(|index| entry(1, index))).await;
    if let Some(purged) = purged {
        machine.get_snapshot_builder().await.build_snapshot().await.unwrap();
        store.purge(entry(1, purged).log_id).await.unwrap();
    }
    (machine, state, store)
}

/// Does what the library does at a start: installs a newer snapshot, applies what was committed.
pub(super) async fn recover(state: &Arc<StateStore>, store: &mut LogStore) -> IndexStateMachine {
    let mut machine = machine_over(state, store.progress());
    if let Some(current) = machine.get_current_snapshot().await.unwrap()
        && current.meta.last_log_id > machine.applied_state().await.unwrap().0
    {
        machine.install_snapshot(&current.meta, current.snapshot).await.unwrap();
    }
    let next = machine.applied_state().await.unwrap().0.map_or(0, |id| id.index + 1);
    let end = store.read_committed().await.unwrap().map_or(0, |id| id.index + 1);
    let mut reader = store.get_log_reader().await;
    let missed = reader.try_get_log_entries(next..end).await.unwrap();
    if end > next {
        assert_eq!(missed.first().unwrap().log_id.index, next);
        apply(&mut machine, missed).await;
    }
    machine
}

#[tokio::test]
async fn a_damaged_state_is_rebuilt_from_the_snapshot_and_the_log() {
    let good = TempDir::new().unwrap();
    drop(write_and_apply(good.path(), 20, Some(15)).await);
    let remove = |path: PathBuf| move |at: &Path| fs::remove_file(at.join(&path)).unwrap();
    let table = fs::read_dir(good.path().join("state-1")).unwrap().find_map(|entry| {
        let path = entry.unwrap().path();
        let name = path.file_name().unwrap().to_str().unwrap().to_owned();
        name.ends_with(".sst").then_some(name)
    });
    let table = PathBuf::from("state-1").join(table.unwrap());
    type Damage = Box<dyn Fn(&Path)>;
    let damages: [(&str, Damage); 5] = [
        ("no pointer", Box::new(remove("current".into()))),
        ("no table", Box::new(remove(table.clone()))),
        ("no database", Box::new(remove("state-1/CURRENT".into()))),
        ("a short table", Box::new(move |at: &Path| fs::write(at.join(&table), b"short").unwrap())),
        (
            "found while applying",
            Box::new(|at: &Path| {
                super::super::disk::write_checked(&at.join("state.damaged"), &[]).unwrap();
            }),
        ),
    ];
    for (what, damage) in damages {
        let copy = TempDir::new().unwrap();
        copy_directory(good.path(), copy.path());
        damage(copy.path());
        let (state, mut store) = open(copy.path()).unwrap();
        assert!(!state.contains(&member_name(15)), "{what}");
        let mut machine = recover(&state, &mut store).await;
        let applied = machine.applied_state().await.unwrap().0;
        assert_eq!(applied, Some(entry(1, 20).log_id), "{what}");
        assert!((0..=20).all(|position| state.contains(&member_name(position))), "{what}");
        drop((machine, state, store));
        // The rebuilt state is kept for the next start.
        assert!(open(copy.path()).unwrap().0.contains(&member_name(15)), "{what}");
    }
}

#[tokio::test]
async fn a_state_that_cannot_be_rebuilt_locally_is_refused() {
    for purged in [None, Some(15)] {
        let directory = TempDir::new().unwrap();
        drop(write_and_apply(directory.path(), 20, purged).await);
        fs::remove_file(directory.path().join("current")).unwrap();
        let snapshots = directory.path().join("snapshots");
        for snapshot in fs::read_dir(&snapshots).unwrap() {
            // This keeps names and lengths, so only the hash detects it.
            let file = snapshot.unwrap().path().join("CURRENT");
            let mut bytes = fs::read(&file).unwrap();
            bytes[0] ^= 1;
            fs::write(&file, bytes).unwrap();
        }
        match (open(directory.path()), purged) {
            (Ok((state, mut store)), None) => {
                recover(&state, &mut store).await;
                assert!(state.contains(&member_name(20)));
            }
            (Err(error @ RaftError::Lost { .. }), Some(_)) => {
                assert!(error.to_string().contains("join under a new node id"), "{error}");
            }
            (other, _) => panic!("{purged:?}: {:?}", other.map(drop)),
        }
    }
}

#[tokio::test]
async fn entries_superseded_by_a_snapshot_are_removed_from_the_log() {
    let sender_dir = TempDir::new().unwrap();
    let receiver_dir = TempDir::new().unwrap();
    let (mut sending, _, _log) = write_and_apply(sender_dir.path(), 20, None).await;
    let built = sending.get_snapshot_builder().await.build_snapshot().await.unwrap();
    // Uncommitted entries of a deposed leader, which reach beyond the snapshot.
    let (state, mut store) = open(receiver_dir.path()).unwrap();
    store.save_vote(&Vote::new_committed(1, 1)).await.unwrap();
    store.blocking_append((0..=30).map(|index| entry(0, index))).await.unwrap();
    state.install(&built.snapshot).unwrap();
    drop((state, store));

    let (state, mut store) = open(receiver_dir.path()).unwrap();
    assert!(state.contains(&member_name(20)));
    let found = store.get_log_state().await.unwrap();
    assert_eq!(found.last_log_id, built.meta.last_log_id);
    assert_eq!(found.last_purged_log_id, built.meta.last_log_id);
}
