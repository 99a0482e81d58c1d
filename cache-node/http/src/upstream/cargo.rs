//! PURE. The `config.json` of cargo's sparse index, which names the host of the crates. Static servers
//! send it with any content type, and links are rewritten only in documents that are declared as JSON.
//!
//! Invariant: files on the hosts in `links` keep their type, so their bytes are never changed.

use http::header::CONTENT_TYPE;
use http::{HeaderMap, HeaderValue, StatusCode};

use super::{AdaptedRequest, Adapter, split_query};
use crate::links;
use crate::site::Site;

/// Declares a response as JSON.
#[derive(Debug)]
struct IndexConfig;

/// The adapter for a target that is the configuration of an index whose links are rewritten.
pub(super) fn adapter(site: &Site, target: &str) -> Option<&'static dyn Adapter> {
    let is_config = split_query(target).0.ends_with("/config.json")
        && !site.links.is_empty()
        && links::route(site, target).is_none();
    is_config.then_some(&IndexConfig)
}

impl Adapter for IndexConfig {
    fn prepare(&self, _: &str, _: &mut HeaderMap) {}

    fn adapt(
        &self,
        _: AdaptedRequest<'_>,
        status: StatusCode,
        headers: &mut HeaderMap,
    ) -> &'static [&'static str] {
        // A `304` updates the stored type.
        if status.is_success() || status == StatusCode::NOT_MODIFIED {
            headers.insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
        }
        &[]
    }
}
