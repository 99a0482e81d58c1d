//! Reports. Each is one document, rendered as text or HTML for people and as JSON or CSV for
//! programs.
//!
//! All formats come from the same document, so they cannot disagree. Users read the doc comments of
//! the documents' fields: `docs/reports.schema.json` is generated from them.
#[cfg(feature = "cluster")]
mod baseline;
pub mod charts;
pub mod csv;
#[cfg(feature = "cluster")]
mod document;
pub mod environment;
#[cfg(feature = "cluster")]
mod generator;
mod html;
pub mod machine;
#[cfg(feature = "cluster")]
mod over_time;
#[cfg(feature = "cluster")]
mod replay;
#[cfg(feature = "cluster")]
mod run;
pub mod sheet;
#[cfg(feature = "cluster")]
mod sources;
#[cfg(feature = "cluster")]
mod summary;

pub use self::environment::PlayedScenario;
#[cfg(feature = "cluster")]
pub use self::{baseline::Baseline, document::RunReport};
