//! PURE. Exports the types of a site's optional settings to code outside of `config`.

pub use super::cache_options::{InParts, KeyConfig, SetCookie, TtlConfig};
pub use super::header_edits::{HeaderEdits, HeadersConfig};
pub use super::health::HealthConfig;
pub use super::query::{QueryConfig, QueryKeyword};
pub use super::site_config::PathConfig;
