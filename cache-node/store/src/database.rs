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

pub(super) const RECORDS: &str = "records";
pub(super) const MANIFESTS: &str = "manifests";
pub(super) const BODIES: &str = "bodies";

/// Written to test whether the database accepts writes.
const PROBE_KEY: &[u8] = b"probe";

// These limits bound RocksDB's memory: block cache, write buffers and readers of table files.
const BLOCK_CACHE_BYTES: usize = 32 * 1024 * 1024;
/// Few shards, so that each has room for the index of a table file written by an earlier version.
const BLOCK_CACHE_SHARD_BITS: i32 = 2;
const WRITE_BUFFER_BYTES: usize = 8 * 1024 * 1024;
const WRITE_BUFFERS_BYTES_MAX: usize = 24 * 1024 * 1024;
const LOG_BYTES_MAX: u64 = 32 * 1024 * 1024;
const TABLE_FILES_OPEN_MAX: i32 = 128;
const BACKGROUND_JOBS_MAX: i32 = 2;
const BLOOM_BITS_PER_KEY: f64 = 10.0;
const INFO_LOG_BYTES_MAX: usize = 1024 * 1024;
const INFO_LOGS_MAX: usize = 2;

/// Opens the database, or creates it.
pub(super) fn open(path: &Path) -> Result<DB, rocksdb::Error> {
    let (options, families) = options();
    DB::open_cf_descriptors(&options, path, families)
}

/// Opens an existing database without writing to the disk.
pub(super) fn open_read_only(path: &Path) -> Result<DB, rocksdb::Error> {
    let (options, families) = options();
    DB::open_cf_descriptors_read_only(&options, path, families, false)
}

/// Opens the database of `slot` again unless it accepts writes.
pub(super) fn reopen(path: &Path, slot: &mut Option<DB>) -> Result<(), rocksdb::Error> {
    // RocksDB may have recovered by itself.
    if slot.as_ref().is_some_and(|db| probe(db).is_ok()) {
        return Ok(());
    }
    *slot = None;
    let opened = open(path).and_then(|db| probe(&db).map(|()| db));
    let (opened, result) = match opened {
        Ok(db) => (Some(db), Ok(())),
        Err(error) => {
            let readable = open_read_only(path);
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

fn options() -> (Options, Vec<ColumnFamilyDescriptor>) {
    let mut options = Options::default();
    options.create_if_missing(true);
    options.create_missing_column_families(true);
    options.set_paranoid_checks(true);
    options.set_db_write_buffer_size(WRITE_BUFFERS_BYTES_MAX);
    options.set_max_total_wal_size(LOG_BYTES_MAX);
    options.set_max_open_files(TABLE_FILES_OPEN_MAX);
    options.set_max_background_jobs(BACKGROUND_JOBS_MAX);
    options.set_log_level(LogLevel::Warn);
    options.set_max_log_file_size(INFO_LOG_BYTES_MAX);
    options.set_keep_log_file_num(INFO_LOGS_MAX);

    let mut cache = LruCacheOptions::default();
    cache.set_capacity(BLOCK_CACHE_BYTES);
    cache.set_num_shard_bits(BLOCK_CACHE_SHARD_BITS);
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
        options.set_write_buffer_size(WRITE_BUFFER_BYTES);
        options.set_compression_type(compression);
        ColumnFamilyDescriptor::new(name, options)
    };
    let families = vec![
        family(rocksdb::DEFAULT_COLUMN_FAMILY_NAME, DBCompressionType::None),
        family(RECORDS, DBCompressionType::None),
        family(MANIFESTS, DBCompressionType::Lz4),
        // Most web bodies that benefit from compression are already compressed.
        family(BODIES, DBCompressionType::None),
    ];
    (options, families)
}
