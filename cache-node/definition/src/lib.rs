//! Reads a site's definition as users write it (PURE): fills in its preset, validates it, and words its
//! faults. `shoal-http` has the resulting types.
//!
//! Decided: a crate of its own, so that the estimate reads `--site` like a node without building one.

pub mod assignment;
pub mod definition;
pub mod fault;
pub mod preset_differences;
mod preset_lists;
pub mod presets;
pub mod toml_keys;
pub mod wording;
