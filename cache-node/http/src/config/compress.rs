//! PURE. The settings for compression. [`crate::caching::compression`] applies them.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use shoal_proto::units::format_size;

use super::access::Access;
use super::amounts;
use super::errors::SiteErrors;

/// Largest `max_bytes`. A node holds the whole body in memory while it compresses.
const BODY_BYTES_MAX: u64 = 32 << 20;
/// Most media types of a site.
const TYPES_MAX: usize = 64;
/// Longest media type, in bytes.
const TYPE_BYTES_MAX: usize = 128;

const DEFAULT_TYPES: [&str; 12] = [
    "text/html",
    "text/css",
    "text/javascript",
    "text/plain",
    "text/xml",
    "application/javascript",
    "application/json",
    "application/xml",
    "application/atom+xml",
    "application/rss+xml",
    "application/wasm",
    "image/svg+xml",
];

/// A content coding that Shoal can produce.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Deserialize, JsonSchema, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Coding {
    /// Brotli (RFC 7932).
    Br,
    /// Zstandard (RFC 8878).
    Zstd,
    /// Gzip (RFC 1952).
    Gzip,
}

impl Coding {
    /// All codings.
    pub const ALL: [Self; 3] = [Self::Br, Self::Zstd, Self::Gzip];

    /// The name in `Accept-Encoding` and `Content-Encoding`.
    pub fn name(self) -> &'static str {
        match self {
            Self::Br => "br",
            Self::Zstd => "zstd",
            Self::Gzip => "gzip",
        }
    }
}

/// Which cached responses are compressed, and how.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize, JsonSchema, Serialize)]
#[serde(deny_unknown_fields, default)]
pub struct CompressConfig {
    /// Any of `br`, `zstd` and `gzip`. A client gets the first of those that it prefers most.
    #[schemars(length(max = 3))]
    pub codings: Vec<Coding>,
    /// Media types to compress, without parameters.
    #[schemars(length(max = 64), inner(length(min = 3, max = 128)))]
    pub types: Vec<String>,
    /// Smallest body that is compressed.
    #[serde(deserialize_with = "amounts::bytes")]
    pub min_bytes: u64,
    /// Largest body that is compressed, up to 32 MiB.
    #[serde(deserialize_with = "amounts::bytes")]
    pub max_bytes: u64,
}

impl Default for CompressConfig {
    fn default() -> Self {
        let types = DEFAULT_TYPES.map(str::to_owned).into();
        Self { codings: Vec::new(), types, min_bytes: 1 << 10, max_bytes: 8 << 20 }
    }
}

impl CompressConfig {
    /// Whether the site compresses at all.
    pub fn is_enabled(&self) -> bool {
        !self.codings.is_empty()
    }

    /// Whether the media type of this `Content-Type` is listed.
    pub(crate) fn lists_type(&self, content_type: &[u8]) -> bool {
        let end = content_type.iter().position(|byte| *byte == b';');
        let named = content_type[..end.unwrap_or(content_type.len())].trim_ascii();
        self.types.iter().any(|listed| listed.as_bytes().eq_ignore_ascii_case(named))
    }

    /// Reports invalid values.
    pub(crate) fn check(&self, access: Access, faults: &mut SiteErrors) {
        for (at, coding) in self.codings.iter().enumerate() {
            if self.codings[..at].contains(coding) {
                faults.add("compress.codings", coding.name(), "name each of the codings once");
            }
        }
        if let Some(coding) = self.codings.first()
            && access == Access::Origin
        {
            let remedy = "remove the codings: with access = \"origin\", compressed lengths could \
                          reveal private content";
            faults.add("compress.codings", coding.name(), remedy);
        }
        if self.types.len() > TYPES_MAX {
            faults.add(
                "compress.types",
                format!("{} types", self.types.len()),
                "write at most 64 types",
            );
        }
        for invalid in self.types.iter().filter(|name| !is_media_type(name)) {
            let remedy = "write each of the types as \"text/html\", without '*' or parameters";
            faults.add("compress.types", invalid, remedy);
        }
        if self.max_bytes > BODY_BYTES_MAX {
            faults.add("compress.max_bytes", format_size(self.max_bytes), "write at most 32 MiB");
        }
        if !(1..=self.max_bytes).contains(&self.min_bytes) {
            faults.add("compress.min_bytes", format_size(self.min_bytes), "write 1 B to max_bytes");
        }
    }
}

/// Whether a text is `type/subtype` (RFC 6838 section 4.2).
fn is_media_type(text: &str) -> bool {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"!#$&-^_.+".contains(&byte);
    let is_name = |name: &str| !name.is_empty() && name.bytes().all(is_allowed);
    text.len() <= TYPE_BYTES_MAX
        && text.split_once('/').is_some_and(|(kind, subtype)| is_name(kind) && is_name(subtype))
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
    fn compression_is_serialised_only_if_set() {
        let write = |keys| toml::to_string(&parse(keys)).unwrap();
        assert!(!write("compress.codings = []").contains("compress"));
        let keys = "compress = { codings = [\"zstd\", \"br\"], max_bytes = \"32MiB\" }";
        assert_eq!(toml::from_str::<SiteConfig>(&write(keys)).unwrap(), parse(keys));
        assert!(Sites::new(vec![parse(keys)]).is_ok());
    }

    #[test]
    fn invalid_compression_settings_are_refused() {
        for keys in [
            "compress.codings = [\"br\", \"gzip\", \"br\"]",
            "compress.codings = [\"br\"]\naccess = \"origin\"",
            "compress.types = [\"text/*\"]",
            "compress.types = [\"html\"]",
            "compress.types = [\"text/html; charset=utf-8\"]",
            "compress.max_bytes = \"33MiB\"",
            "compress.min_bytes = 0",
            "compress.min_bytes = \"9MiB\"",
        ] {
            assert!(Sites::new(vec![parse(keys)]).is_err(), "{keys}");
        }
    }
}
