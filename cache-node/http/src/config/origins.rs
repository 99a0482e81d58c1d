//! PURE. Settings that protect a site's origins: load balancing, and buffers for slow clients.
//!
//! Invariant: a setting that has its default is not serialised, so that members of earlier versions
//! can read a site that does not use it.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::amounts;
use super::errors::SiteErrors;

/// Largest buffer for one body, in bytes.
const BUFFER_BYTES_MAX: u64 = 1 << 30;

/// How requests are distributed over a site's origins.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize, JsonSchema, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Balance {
    /// The first origin that is up gets all requests.
    #[default]
    Failover,
    /// Requests rotate over the origins that are up.
    RoundRobin,
}

/// How much of a body a node buffers in memory, so that a slow client does not occupy the origin.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, JsonSchema, Serialize)]
#[serde(deny_unknown_fields, default)]
pub struct BufferConfig {
    /// Largest upload that is buffered, up to 1 GiB; 0 turns this off.
    #[serde(deserialize_with = "amounts::bytes")]
    pub request_bytes: u64,
    /// If a client pauses for longer, its upload is streamed, since it may be waiting for the
    /// response.
    #[serde(deserialize_with = "amounts::millis")]
    pub request_pause_ms: u64,
    /// Also buffer uploads without `Content-Length`. Leave it off if clients read the response
    /// while they send.
    pub chunked_requests: bool,
    /// Largest uncached response that is buffered, up to 1 GiB; 0 turns this off.
    #[serde(deserialize_with = "amounts::bytes")]
    pub response_bytes: u64,
}

impl Default for BufferConfig {
    fn default() -> Self {
        Self {
            request_bytes: 16 << 20,
            request_pause_ms: 10_000,
            chunked_requests: false,
            response_bytes: 16 << 20,
        }
    }
}

impl BufferConfig {
    /// Reports values that are out of range.
    pub(crate) fn check(&self, faults: &mut SiteErrors) {
        for bytes in [self.request_bytes, self.response_bytes] {
            if bytes > BUFFER_BYTES_MAX {
                faults.add("buffer", bytes, "write request_bytes and response_bytes as 0 to 1 GiB");
            }
        }
        if !(1..=600_000).contains(&self.request_pause_ms) {
            faults.add("buffer", self.request_pause_ms, "write request_pause_ms as 1 to 600000");
        }
    }
}

/// Whether a setting has its default value.
pub(crate) fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

#[cfg(test)]
mod tests {
    use crate::config::site_config::SiteConfig;
    use crate::site::Sites;

    fn parse(keys: &str) -> SiteConfig {
        let text = format!("name = \"a\"\nhosts = [\"a\"]\norigin = \"http://o\"\n{keys}");
        toml::from_str(&text).unwrap()
    }

    #[test]
    fn defaults_are_not_serialised() {
        let write = |keys| toml::to_string(&parse(keys)).unwrap();
        let defaults = write("balance = \"failover\"\nbuffer = { request_bytes = \"16MiB\" }");
        assert!(!defaults.contains("balance") && !defaults.contains("buffer"), "{defaults}");
        let keys = "balance = \"round-robin\"\nbuffer = { response_bytes = 0 }";
        assert_eq!(toml::from_str::<SiteConfig>(&write(keys)).unwrap(), parse(keys));
    }

    #[test]
    fn buffer_settings_are_bounded() {
        for key in ["request_bytes = \"2GiB\"", "response_bytes = \"2GiB\"", "request_pause_ms = 0"]
        {
            assert!(Sites::new(vec![parse(&format!("buffer = {{ {key} }}"))]).is_err(), "{key}");
        }
    }
}
