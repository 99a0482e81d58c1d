//! Tests with a real disk and a real catalog.

mod borrowed;
mod budget;
mod cached_reads;
mod damage;
mod disk_full;
mod duplicates;
mod eviction_order;
mod faults;
mod file_hits;
mod finish_queue;
mod kill;
mod million;
mod missing_chunks;
mod pack;
mod pass_through;
mod protection;
mod read_chunks;
mod replace;
mod restart;
mod round_trip;
mod shards;
#[path = "../../../../ci/skip.rs"]
mod skip;
mod slices;
mod space;

pub(super) use faults::{DiskFaults, FileOperation};

use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use shoal_base::metrics::{Metrics, StoreMetrics};
use shoal_proto::manifest::chunk_count;
use shoal_proto::{
    ChunkHash, Freshness, Header, Labels, Manifest, ObjectHead, ObjectId, ObjectKey, Refresh,
};

use super::*;

const KIB: usize = 1024;
const MIB: usize = 1024 * 1024;
const CHUNK: usize = shoal_proto::limits::CHUNK_BYTES_MIN as usize;
/// The shortest body that is synced before it is stored.
const SYNCED: usize = shoal_proto::limits::SMALL_OBJECT_BYTES_MAX as usize + 1;

fn key(number: u64) -> ObjectKey {
    let mut bytes = [0; 32];
    bytes[..8].copy_from_slice(&number.to_be_bytes());
    ObjectKey::new(bytes)
}

fn head(number: u64, length: Option<usize>) -> ObjectHead {
    ObjectHead {
        key: key(number),
        site: "docs".into(),
        status: 200,
        headers: vec![Header { name: "etag".into(), value: Bytes::from_static(b"\"1\"") }],
        length: length.map(|length| length as u64),
        chunk_size: CHUNK as u32,
        freshness: Freshness { lifetime_ms: 60_000, ..Freshness::default() },
        fence_position: 3,
        labels: Labels::default(),
    }
}

/// A body of this length that differs for each number.
fn body(number: u64, length: usize) -> Bytes {
    let mut hasher = blake3::Hasher::new();
    hasher.update(&number.to_le_bytes());
    let mut bytes = vec![0; length];
    hasher.finalize_xof().fill(&mut bytes);
    bytes.into()
}

/// The charge of an object with this length.
fn cost(length: usize) -> usize {
    charge::for_object(&head(0, Some(length)), length as u64) as usize
}

async fn open(dir: &Path, budget_bytes: usize, memory_bytes: usize) -> Arc<Store> {
    let opened = async {
        loop {
            match try_open(dir, budget_bytes, memory_bytes).await {
                // The previous store is still finishing its background work.
                Err(StoreError::InUse { .. }) => tokio::time::sleep(Duration::from_millis(5)).await,
                opened => break opened.unwrap(),
            }
        }
    };
    tokio::time::timeout(Duration::from_secs(10), opened).await.unwrap()
}

async fn try_open(
    dir: &Path,
    budget_bytes: usize,
    memory_bytes: usize,
) -> Result<Arc<Store>, StoreError> {
    let config = StoreConfig {
        dir: dir.to_owned(),
        budget_bytes: budget_bytes as u64,
        memory_bytes: memory_bytes as u64,
        objects_max: OBJECTS_MAX,
        trim_from_bytes: TRIM_FROM_BYTES,
    };
    open_as(config).await
}

async fn open_as(config: StoreConfig) -> Result<Arc<Store>, StoreError> {
    Store::open(config, StoreMetrics::new(&Metrics::new().unwrap()).unwrap()).await
}

/// All chunks of a body with their indices.
fn chunks(body: &Bytes) -> impl Iterator<Item = (u32, Bytes)> + use<'_> {
    let count = chunk_count(body.len() as u64, CHUNK as u32);
    (0..count).map(|index| {
        let start = index as usize * CHUNK;
        (index, body.slice(start..body.len().min(start + CHUNK)))
    })
}

async fn write(partial: &Arc<PartialObject>, index: u32, chunk: Bytes) -> Result<(), StoreError> {
    let hash = ChunkHash::from_chunk(&chunk);
    partial.put_chunk(index, chunk, hash).await.map(drop)
}

async fn try_put(
    store: &Arc<Store>,
    head: ObjectHead,
    body: &Bytes,
) -> Result<Arc<StoredObject>, StoreError> {
    let partial = store.begin(head).await?;
    for (index, chunk) in chunks(body) {
        write(&partial, index, chunk).await?;
    }
    partial.finish(body.len() as u64).await
}

async fn put(store: &Arc<Store>, number: u64, length: usize) -> Arc<StoredObject> {
    try_put(store, head(number, Some(length)), &body(number, length)).await.unwrap()
}

async fn read(object: &StoredObject) -> Result<Bytes, StoreError> {
    let mut whole = Vec::new();
    for index in 0..object.manifest().chunk_count() {
        whole.extend_from_slice(&object.read_chunk(index).await?.0);
    }
    Ok(whole.into())
}

/// Checks the content of `number`.
async fn assert_stored(store: &Store, number: u64, length: usize) {
    let object = store.get(&key(number)).await.unwrap_or_else(|| panic!("{number} is not stored"));
    assert!(read(&object).await.unwrap() == body(number, length), "{number} holds other bytes");
}

/// Body files on disk, by length.
fn files(dir: &Path) -> Vec<(PathBuf, u64)> {
    let folders = std::fs::read_dir(dir.join("store/bodies")).unwrap();
    let files = folders.flat_map(|folder| std::fs::read_dir(folder.unwrap().path()).unwrap());
    files.map(|file| file.unwrap()).map(|f| (f.path(), f.metadata().unwrap().len())).collect()
}

fn copy_directory(from: &Path, to: &Path) {
    std::fs::create_dir_all(to).unwrap();
    for entry in std::fs::read_dir(from).unwrap() {
        let entry = entry.unwrap();
        let target = to.join(entry.file_name());
        if entry.file_type().unwrap().is_dir() {
            copy_directory(&entry.path(), &target);
        } else {
            std::fs::copy(entry.path(), target).unwrap();
        }
    }
}

fn count_uses(store: &Store, number: u64) -> u8 {
    store.shared.table.lock_key(&key(number)).count_uses()
}
