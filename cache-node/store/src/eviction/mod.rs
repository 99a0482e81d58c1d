//! Selects the entries to evict: size-aware S3-FIFO (Yang et al., "FIFO queues are all you need for
//! cache eviction", SOSP 2023). All sizes and bounds are in bytes.
//!
//! Pure: no I/O, clock, randomness or locks. The caller deletes the selected entries. Both the disk
//! (objects) and the memory cache (chunks) use this module.
//!
//! | queue | contents | entries leave |
//! |---|---|---|
//! | small | new entries, a tenth of the bytes | to main if used again, otherwise evicted and remembered in ghost |
//! | main | entries that were used again or returned soon | evicted if not used since their last turn |
//! | ghost | fingerprints of entries evicted from small | when they return, or after evictions of 1.5 times the capacity |
//!
//! The caller can keep a separate [`Ghost`] to learn
//! what a larger cache would still hold. A scan of entries that are used once passes through small
//! and does not displace main, except through [`S3Fifo::victim_for_bulky`].
//!
//! Invariants: [`S3Fifo::bytes`] is the sum of all entries. A victim is removed from the queues.
//! The search for a victim ends after a bounded number of steps and never returns an entry in use.

mod ghost;
mod s3fifo;

pub use ghost::Ghost;
pub use s3fifo::S3Fifo;

#[cfg(test)]
mod tests;
