//! Content by name, as pins, prefetches and purges select it. The control API uses the same keys.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// An image, a model, a dataset, a bucket's prefix, a playlist, a sitemap or a URL.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct NamedContent {
    /// The content: `image:nginx:1.27`, `model:ORG/NAME@REVISION`, `dataset:ORG/NAME`,
    /// `ollama:llama3:8b`, `s3://BUCKET/PREFIX`, `hls:URL`, `sitemap:URL`, or a URL.
    #[schemars(length(min = 1, max = 1_024))]
    pub name: String,
    /// The site's name, or the URL at which clients reach it. By default, the only site that serves
    /// the content.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 256))]
    pub site: Option<String>,
    /// The parts to select.
    #[serde(flatten)]
    pub filters: ContentFilters,
}

/// Selects parts of named content.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ContentFilters {
    /// An image's platforms, such as `linux/arm64`, or `all`. By default, the nodes' platform; a
    /// purge covers all.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 16), inner(length(min = 1, max = 64)))]
    pub platforms: Vec<String>,
    /// Globs of the files to select, such as `*.safetensors`; all files by default.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 32), inner(length(min = 1, max = 256)))]
    pub include: Vec<String>,
    /// Globs of the files to leave out.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 32), inner(length(min = 1, max = 256)))]
    pub exclude: Vec<String>,
}
