//! The local chunk store: objects on this node's disk, and their hot chunks in memory.
//!
//! ```text
//! DIR/store/LOCK                      one process at a time
//! DIR/store/catalog/                  RocksDB: records, manifests, bodies up to 8 KiB
//! DIR/store/pack                      bodies up to 64 KiB
//! DIR/store/bodies/<2 hex>/<16 hex>   larger bodies, one sparse file each
//! ```
//!
//! | file | purpose |
//! |---|---|
//! | [`partial`], [`pass_through`] | an object being filled; passing it on if the disk refuses it |
//! | [`object`], [`cached_read`] | an object in use by a reader; reads that need no waiting |
//! | [`shared`], [`removal`], [`room`] | commits, removals, evictions |
//! | [`table`], [`eviction`] | the stored objects in RAM, and the selection of victims |
//! | [`miss_curve`] | estimates the misses of smaller and larger stores |
//! | [`finish_queue`] | finishes small objects in batches |
//! | [`file_ids`] | numbers the bodies |
//! | [`bulky`] | objects that are too large for a second copy in a full cluster |
//! | [`borrowed`] | small objects that are only in memory |
//! | [`catalog`], [`bodies`], [`body`] | the data on disk |
//! | [`pack`], [`free_blocks`] | the file that small bodies share, and its unused blocks |
//! | [`database`], [`health`] | the catalog's RocksDB; recovery after a failed write |
//! | [`memory`], [`slices`] | the memory cache; limits on what readers hold of it |
//! | [`read_ahead`], [`sync_pace`], [`chunk_buffer`] | large bodies: reads in batches, syncs in the background, reused buffers |
//! | [`pages`] | chunks in memory from which the kernel sends them without a copy |
//! | [`budget`], [`sizing`] | the byte budget; its size on this machine |
//! | [`absent`], [`pieces`], [`cut`] | missing chunks of an object; adding and evicting chunks |
//! | [`record`], [`charge`] | the catalog's rows; the budget that an object needs |
//! | [`protection`], [`damage`] | objects that must not be evicted; their damaged chunks |
//! | [`recover`], [`scrub`] | opening the store; checking every file afterwards |
//! | [`full_start`] | evicting files if the disk is too full to open the catalog |
//!
//! Invariants:
//! - A chunk is readable only after it was verified: by the caller before it is written, and by the
//!   store whenever it is read from disk.
//! - An object can be found only after its data is written, and then the catalog. A killed process
//!   loses no finished object. Large and protected objects are synced first; the kernel writes small
//!   ones in groups. A power failure may lose the newest 64 MiB, and damage those small objects.
//! - Everything that objects need (bodies, manifests, records) stays within the budget, also while
//!   they are filled, or read after their removal. Only protected objects may exceed a budget that
//!   was reduced.
//! - An object is replaced in one step. Readers of the previous version continue.
//! - All work that may wait for the disk runs on the blocking pool. Lookups in memory never wait.
//! - An operation completes even if its future is dropped.
//!
//! This crate does not know the index, peers or caching rules. [`Store::set_duplicates`] names the
//! objects that other nodes keep, which are evicted first.
//!
//! An object may be present in part: only the requested chunks ([`Store::outline`]), or those that
//! remained after others were evicted. Missing chunks can be added one by one.

mod absent;
mod api;
mod bodies;
mod body;
mod borrowed;
mod budget;
mod bulky;
mod cached_read;
mod catalog;
mod charge;
mod chunk_buffer;
mod commit;
mod config;
mod cut;
mod damage;
mod database;
mod error;
pub mod eviction;
mod expiry;
mod file_ids;
mod finish_queue;
mod free_blocks;
mod full_start;
mod health;
mod locks;
mod memory;
pub mod miss_curve;
mod object;
mod pack;
mod pages;
mod partial;
mod pass_through;
mod pieces;
mod protection;
mod read_ahead;
mod record;
mod recover;
mod removal;
mod room;
mod scrub;
mod shared;
mod sizing;
mod slices;
mod sync_pace;
mod table;
mod write_recovery;
mod written;

#[cfg(test)]
mod tests;

use shoal_base::{clock, metrics, tasks};

pub use api::{LIST_MAX, Usage};
pub use chunk_buffer::ChunkBuffer;
pub use config::{OBJECT_BYTES, OBJECTS_MAX, OBJECTS_MIN, StoreConfig};
pub use cut::CUT_FROM_BYTES;
pub use error::{Full, Result, StoreError};
pub use object::{Hit, StoredObject};
pub use partial::{ChunkWrite, PartialObject};
pub use pass_through::ReadPosition;
pub use room::Priority;
pub use shared::Store;
pub use sizing::{BUDGET_BYTES_MIN, Sizing};
pub use slices::HELD_BYTES_MIN;
pub use slices::Slices;
pub use table::UseObserver;

use file_ids::FileId;
use locks::{lock, read, write};
