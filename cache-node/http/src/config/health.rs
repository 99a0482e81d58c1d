//! PURE. The settings for health checks of a site's origins.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::amounts;
use super::errors::InvalidSetting;
use super::path_patterns::PATTERN_BYTES_MAX;

/// Describes the valid values of `health`, for error messages.
pub(crate) const HEALTH_FORM: &str = "write failures of 1 to 1000, retry_ms and every_ms of 100 to \
                                      600000, and a path that begins with '/'";

/// When an origin is considered down, if the site has several. Times are in milliseconds.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize, JsonSchema, Serialize)]
#[serde(deny_unknown_fields, default)]
pub struct HealthConfig {
    /// Consecutive failures after which an origin is marked down and tried last.
    pub failures: u32,
    /// How long an origin stays marked down.
    #[serde(deserialize_with = "amounts::millis")]
    pub retry_ms: u64,
    /// Path for active checks. No response, or a status of 500 or more, marks the origin down; any
    /// other status marks it up.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub path: Option<String>,
    /// Interval of active checks.
    #[serde(deserialize_with = "amounts::millis")]
    pub every_ms: u64,
}

impl Default for HealthConfig {
    fn default() -> Self {
        Self { failures: 3, retry_ms: 10_000, path: None, every_ms: 5_000 }
    }
}

pub(crate) fn check_health(config: &HealthConfig) -> Result<(), InvalidSetting> {
    let is_target = |path: &&String| {
        path.starts_with('/')
            && path.len() <= PATTERN_BYTES_MAX
            && path.parse::<http::Uri>().is_ok()
    };
    match config.path.as_ref().filter(|path| !is_target(path)) {
        Some(wrong) => Err((wrong.clone(), HEALTH_FORM)),
        None => Ok(()),
    }
}
