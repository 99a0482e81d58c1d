//! Opens the catalog's RocksDB, and opens it again after a failed write.
//!
//! After a write error, RocksDB refuses all writes until it is opened again. Readers wait during
//! that time. If it cannot be opened for writing, it is opened read-only, so that stored objects
//! stay available.

use std::path::Path;

use rocksdb::{
    BlockBasedIndexType, BlockBasedOptions, Cache, ColumnFamilyDescriptor, DB, DBCompressionType,
    LogLevel, LruCacheOptions, Options,
};

pub(super) const ROWS: &str = "records";
pub(super) const MANIFESTS: &str = "manifests";
pub(super) const BODIES: &str = "bodies";

/// Written to test whether the database accepts writes.
const PROBE_KEY: &[u8] = b"probe";

/// The block cache and each write buffer take the store's budget divided by this number, within the
/// limits below. Both keep deleted objects, so they fill up even if the store is much smaller.
const BUDGET_DIVISOR: u64 = 16;
const BUFFER_BYTES_MIN: usize = 1024 * 1024;
const BLOCK_CACHE_BYTES: usize = 32 * 1024 * 1024;
/// The block cache of a large store grows further, to the smaller of these shares of budget and memory.
/// Write buffers do not, since the disk's reserve must hold them.
const LARGE_BUDGET_DIVISOR: u64 = 2048;
const MEMORY_DIVISOR: u64 = 32;
/// Each shard of the block cache has a lock, and needs room for the index of a table file written by
/// an earlier version.
const BLOCK_CACHE_SHARD_BYTES: usize = 8 * 1024 * 1024;
const BLOCK_CACHE_SHARDS_MIN: usize = 4;
const BLOCK_CACHE_SHARDS_MAX: usize = 64;
const WRITE_BUFFER_BYTES_MAX: usize = 8 * 1024 * 1024;
/// The most memory of all write buffers, as a multiple of one buffer.
const WRITE_BUFFERS_MAX: usize = 3;
/// The largest write-ahead log, as a multiple of one write buffer.
const LOG_BUFFERS_MAX: u64 = 2;
/// Number of flushed write buffers that triggers a compaction. Each compaction rewrites most small
/// bodies of a full store, so compacting less often saves writes, but keeps evicted bodies on disk
/// longer.
const COMPACT_AFTER_BUFFERS: i32 = 6;
/// These two grow with the block cache, up to [`GROWTH_MAX`] times.
const TABLE_FILES_OPEN: i32 = 128;
const BACKGROUND_JOBS: i32 = 2;
const GROWTH_MAX: usize = 4;
const BLOOM_BITS_PER_KEY: f64 = 10.0;
/// The share of a write buffer for its Bloom filter, which lets most lookups skip the buffer.
const WRITE_BUFFER_FILTER_SHARE: f64 = 0.02;
const INFO_LOG_BYTES_MAX: usize = 1024 * 1024;
const INFO_LOGS_MAX: usize = 2;

/// The limits of RocksDB's memory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct CatalogMemory {
    block_cache_bytes: usize,
    write_buffer_bytes: usize,
}

impl CatalogMemory {
    /// PURE. Computes the limits for a store with this budget, on a machine with this memory.
    pub(super) fn new(budget_bytes: u64, memory_bytes: u64) -> Self {
        let to_size = |bytes: u64| usize::try_from(bytes).unwrap_or(usize::MAX);
        let bytes = to_size(budget_bytes / BUDGET_DIVISOR);
        let grown_bytes =
            to_size((budget_bytes / LARGE_BUDGET_DIVISOR).min(memory_bytes / MEMORY_DIVISOR));
        Self {
            block_cache_bytes: bytes.clamp(BUFFER_BYTES_MIN, BLOCK_CACHE_BYTES).max(grown_bytes),
            write_buffer_bytes: bytes.clamp(BUFFER_BYTES_MIN, WRITE_BUFFER_BYTES_MAX),
        }
    }
}

/// Opens the database, or creates it.
pub(super) fn open(path: &Path, memory: CatalogMemory) -> Result<DB, rocksdb::Error> {
    let (options, families) = options(memory);
    DB::open_cf_descriptors(&options, path, families)
}

/// Opens an existing database without writing to the disk.
pub(super) fn open_read_only(path: &Path, memory: CatalogMemory) -> Result<DB, rocksdb::Error> {
    let (options, families) = options(memory);
    DB::open_cf_descriptors_read_only(&options, path, families, false)
}

/// Opens the database of `slot` again unless it accepts writes.
pub(super) fn reopen(
    path: &Path,
    memory: CatalogMemory,
    slot: &mut Option<DB>,
) -> Result<(), rocksdb::Error> {
    // RocksDB may have recovered by itself.
    if slot.as_ref().is_some_and(|db| probe(db).is_ok()) {
        return Ok(());
    }
    *slot = None;
    let opened = open(path, memory).and_then(|db| probe(&db).map(|()| db));
    let (opened, result) = match opened {
        Ok(db) => (Some(db), Ok(())),
        Err(error) => {
            let readable = open_read_only(path, memory);
            let failed = |error: &_| tracing::error!(%error, "cannot open the catalog for reading");
            (readable.inspect_err(failed).ok(), Err(error))
        }
    };
    *slot = opened;
    result
}

/// Writes and syncs a row.
fn probe(db: &DB) -> Result<(), rocksdb::Error> {
    db.put(PROBE_KEY, [])?;
    db.flush_wal(true)
}

fn options(memory: CatalogMemory) -> (Options, Vec<ColumnFamilyDescriptor>) {
    let CatalogMemory { block_cache_bytes, write_buffer_bytes } = memory;
    let mut options = Options::default();
    options.create_if_missing(true);
    options.create_missing_column_families(true);
    options.set_paranoid_checks(true);
    options.set_db_write_buffer_size(WRITE_BUFFERS_MAX * write_buffer_bytes);
    options.set_max_total_wal_size(LOG_BUFFERS_MAX * write_buffer_bytes as u64);
    let growth = (block_cache_bytes / BLOCK_CACHE_BYTES).clamp(1, GROWTH_MAX) as i32;
    options.set_max_open_files(growth * TABLE_FILES_OPEN);
    options.set_max_background_jobs(growth * BACKGROUND_JOBS);
    // A writer that spins while it waits for another takes that writer's CPU on a small machine.
    options.set_enable_write_thread_adaptive_yield(false);
    options.set_log_level(LogLevel::Warn);
    options.set_max_log_file_size(INFO_LOG_BYTES_MAX);
    options.set_keep_log_file_num(INFO_LOGS_MAX);

    let mut cache = LruCacheOptions::default();
    cache.set_capacity(block_cache_bytes);
    let shards = block_cache_bytes / BLOCK_CACHE_SHARD_BYTES;
    let shards = shards.clamp(BLOCK_CACHE_SHARDS_MIN, BLOCK_CACHE_SHARDS_MAX);
    cache.set_num_shard_bits(shards.ilog2().cast_signed());
    let mut table = BlockBasedOptions::default();
    table.set_block_cache(&Cache::new_lru_cache_opts(&cache));
    table.set_cache_index_and_filter_blocks(true);
    // Otherwise a lookup needs the whole index and filter of a table file, up to 2 MiB.
    table.set_index_type(BlockBasedIndexType::TwoLevelIndexSearch);
    table.set_partition_filters(true);
    table.set_bloom_filter(BLOOM_BITS_PER_KEY, false);

    let family = |name, compression| {
        let mut options = Options::default();
        options.set_block_based_table_factory(&table);
        options.set_write_buffer_size(write_buffer_bytes);
        options.set_compression_type(compression);
        options.set_level_zero_file_num_compaction_trigger(COMPACT_AFTER_BUFFERS);
        options.set_memtable_whole_key_filtering(true);
        options.set_memtable_prefix_bloom_ratio(WRITE_BUFFER_FILTER_SHARE);
        ColumnFamilyDescriptor::new(name, options)
    };
    let families = vec![
        family(rocksdb::DEFAULT_COLUMN_FAMILY_NAME, DBCompressionType::None),
        family(ROWS, DBCompressionType::None),
        family(MANIFESTS, DBCompressionType::Lz4),
        // Most web bodies that benefit from compression are already compressed.
        family(BODIES, DBCompressionType::None),
    ];
    (options, families)
}

#[cfg(test)]
mod tests {
    use rocksdb::properties::{BLOCK_CACHE_USAGE, CUR_SIZE_ACTIVE_MEM_TABLE};

    use super::*;

    const MIB: u64 = 1024 * 1024;

    #[test]
    fn block_cache_grows_with_both_the_budget_and_the_memory() {
        for (budget_gib, memory_gib, cache_mib) in
            [(1, 64, 32), (2048, 0, 32), (2048, 16, 512), (256, 64, 128)]
        {
            let memory = CatalogMemory::new(budget_gib << 30, memory_gib << 30);
            assert_eq!(memory.block_cache_bytes >> 20, cache_mib);
            assert_eq!(memory.write_buffer_bytes, WRITE_BUFFER_BYTES_MAX);
        }
    }

    #[test]
    fn memory_of_a_small_catalog_does_not_grow_with_evicted_objects() {
        const STORED: u64 = 200;
        let dir = tempfile::tempdir().unwrap();
        let db = open(dir.path(), CatalogMemory::new(16 * MIB, 0)).unwrap();
        let bodies = db.cf_handle(BODIES).unwrap();
        let body = vec![7; 20_000];
        for number in 0..4 * STORED {
            db.put_cf(bodies, number.to_be_bytes(), &body).unwrap();
            if let Some(oldest) = number.checked_sub(STORED) {
                assert!(db.get_cf(bodies, oldest.to_be_bytes()).unwrap().is_some());
                db.delete_cf(bodies, oldest.to_be_bytes()).unwrap();
            }
            for property in [BLOCK_CACHE_USAGE, CUR_SIZE_ACTIVE_MEM_TABLE] {
                let bytes = db.property_int_value_cf(bodies, property).unwrap().unwrap();
                assert!(bytes < 2 * MIB, "{property:?}: {bytes} bytes after {number} objects");
            }
        }
    }
}
