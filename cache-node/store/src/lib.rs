//! The local chunk store: objects on this node's disk, and their hot chunks in memory.
//!
//! ```text
//! DIR/store/LOCK                      one process at a time
//! DIR/store/catalog/                  RocksDB: rows, manifests, bodies up to 8 KiB
//! DIR/store/pack                      bodies up to 64 KiB
//! DIR/store/bodies/<2 hex>/<16 hex>   larger bodies, one sparse file each
//! ```
//!
//! A module imports and calls only those that follow it in this table. The tidy test enforces that.
//!
//! | layer | modules | purpose |
//! |---|---|---|
//! | top | [`writer`] | the operations that make an object visible |
//! | | [`api`] | opening, lookups, closing |
//! | | [`recover`], [`write_recovery`], [`scrub`], [`full_start`] | the start; recovery after a failed write; checking every file; a start on a full disk |
//! | objects | [`protection`], [`bulky`] | objects that must not be evicted; those too large for a second copy |
//! | | [`slices`], [`partial`], [`pieces`] | reads of less than a chunk; an object being filled; adding missing chunks |
//! | | [`blocks`] | verified reads of a part of a chunk |
//! | | [`borrowed`] | small objects that are only in memory |
//! | | [`file_hit`] | hits for small objects that are not in memory |
//! | | [`read_ahead`], [`chunk_read`], [`cached_read`] | reads in batches, one by one, and without waiting |
//! | | [`damage`], [`object`] | damaged chunks; an object in use by a reader |
//! | changes | [`finish_batch`], [`commit`], [`room`], [`removal`] | batches of small objects, commits, evictions, removals |
//! | state | [`contents`], [`shared`], [`finish_queue`] | queries and hints; the state that all handles share |
//! | | [`table`] | the stored objects in RAM, and the selection of victims |
//! | storage | [`body`], [`pack`], [`bodies`], [`page_cache`] | a body in use; the file that small bodies share; the other files |
//! | | [`catalog`], [`database`], [`health`] | rows and manifests; their RocksDB; whether it accepts writes |
//! | | [`memory`], [`pages`], [`checksums`] | the memory cache; chunks that the kernel sends without a copy; the verification of reads |
//! | | [`disk_queue`] | the disk work of transfers that hold no whole chunk |
//! | | [`buffers`], [`chunk_buffer`], [`budget`] | counted and reused buffers; the byte budget |
//! | rules | [`miss_curve`], [`trim`], [`expiry`] | the misses of other sizes; which chunks and expired objects to evict |
//! | | [`sizing`], [`config`], [`sync_pace`] | the limits on this machine; when a file is synced |
//! | | [`catalog_row`], [`charge`] | the catalog's rows; the budget that an object needs |
//! | | [`written`], [`absent`], [`free_blocks`] | sets of written chunks, missing chunks and free blocks |
//! | | [`turns`], [`shards`] | the commit locks; the division of keys among locks |
//! | | [`error`], [`file_ids`], [`locks`], [`paged_list`] | errors, the numbers of bodies, locks, a long list |
//!
//! Invariants:
//! - A chunk is readable only after it was verified: by the caller before it is written, and by the
//!   store whenever it is read from disk.
//! - An object can be found only after its data is written, and then the catalog. A killed process
//!   loses no finished object. Large and protected objects are synced first; the kernel writes small
//!   ones in groups. A power failure may lose the newest 64 MiB, and damage those small objects.
//! - Everything that objects need (bodies, manifests, rows) stays within the budget, also while
//!   they are filled, or read after their removal. Only protected objects may exceed a budget that
//!   was reduced.
//! - An object is replaced in one step. Readers of the previous version continue.
//! - All work that may wait for the disk runs on the blocking pool. Lookups in memory never wait.
//! - A hit waits only for the locks of its own shards, in the table and in the memory cache.
//! - An operation completes even if its future is dropped.
//!
//! Decided: bodies of up to 1 MiB are synced only for pins. Each sync commits the file system's journal,
//! and every read is verified anyway.
//!
//! This crate does not know the index, peers or caching rules. [`Store::set_duplicates`] names the
//! objects that other nodes keep, which are evicted first.
//!
//! An object may be present in part: only the requested chunks ([`Store::outline`]), or those that
//! remained after others were evicted. Missing chunks can be added one by one.

mod absent;
mod api;
mod blocks;
mod bodies;
mod body;
mod borrowed;
mod budget;
mod buffers;
mod bulky;
mod cached_read;
mod catalog;
mod catalog_row;
mod charge;
mod checksums;
mod chunk_buffer;
mod chunk_read;
mod commit;
mod config;
mod contents;
mod damage;
mod database;
mod disk_queue;
mod error;
mod expiry;
mod file_hit;
mod file_ids;
mod finish_batch;
mod finish_queue;
mod free_blocks;
mod full_start;
mod health;
mod locks;
mod memory;
pub mod miss_curve;
mod object;
mod pack;
mod page_cache;
mod paged_list;
mod pages;
mod partial;
mod pieces;
mod protection;
mod read_ahead;
mod recover;
mod removal;
mod room;
mod scrub;
mod shards;
mod shared;
mod sizing;
mod slices;
mod sync_pace;
mod table;
mod trim;
mod turns;
mod write_recovery;
mod writer;
mod written;

#[cfg(test)]
mod tests;

pub use chunk_buffer::ChunkBuffer;
pub use config::{OBJECT_BYTES, OBJECTS_MAX, OBJECTS_MIN, StoreConfig};
pub use contents::{LIST_MAX, Usage};
pub use error::{Full, Result, StoreError};
pub use file_hit::FileRead;
pub use object::{Hit, StoredObject};
pub use partial::{ChunkWrite, PartialObject, ReadPosition, SpillOutcome, SpilledChunk};
pub use room::Priority;
pub use shared::Store;
pub use sizing::{BUDGET_BYTES_MIN, Sizing};
pub use slices::Slices;
pub use table::UseObserver;
pub use trim::TRIM_FROM_BYTES;
pub use writer::StoreWriter;

use file_ids::FileId;
use locks::{lock, read, write};
