//! Property tests of the plans against small cluster models, under random specs, crashes and
//! losses.

#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

mod machines;
mod nodes;
mod pools;
mod spread;
mod supers;
mod world;
