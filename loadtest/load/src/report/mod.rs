//! Reports. Each is one document, rendered as text or HTML for people and as JSON or CSV for
//! programs.
//!
//! All formats come from the same document, so they cannot disagree. Users read the doc comments of
//! the documents' fields: `docs/reports.schema.json` is generated from them.
mod baseline;
pub mod charts;
pub mod csv;
mod document;
pub mod environment;
mod generator;
mod html;
mod over_time;
mod replay;
mod run;
pub mod sheet;
mod sources;
mod summary;

pub use self::{baseline::Baseline, document::RunReport, environment::PlayedScenario};
