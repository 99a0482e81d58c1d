//! PURE. The trait that each kind of upstream implements.

use http::StatusCode;

use super::policy::{Adapter, RequestPolicy};
use super::targets::find_storage_digest;
use crate::message::digest::UrlDigest;
use crate::site::Site;
use crate::uri::resource::ResourceKind;

/// The kinds of upstreams, which differ in the names of their content.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum UpstreamKind {
    Hub,
    ObjectStore,
    Registry,
    Web,
}

/// The rules of one kind of upstream. Paths and targets are normalised.
pub(super) trait Upstream: Sync {
    /// Whether the site's settings select this kind.
    fn serves(&self, site: &Site) -> bool;

    /// The kind, for the names of its content.
    fn kind(&self) -> UpstreamKind {
        UpstreamKind::Web
    }

    /// What a target stands for.
    fn resource(&self, _site: &Site, _target: &str) -> ResourceKind {
        ResourceKind::Content
    }

    /// The digest that a path names.
    fn digest(&self, path: &str) -> Option<UrlDigest> {
        find_storage_digest(path)
    }

    /// The digest under which the content of a target is stored for all URLs that name it.
    fn shared_digest(&self, _target: &str) -> Option<UrlDigest> {
        None
    }

    /// Whether all clients encode this target alike, so that purges need no other spelling.
    fn has_one_spelling(&self, _site: &Site, _target: &str) -> bool {
        false
    }

    /// Adds what is specific to this kind to the policy of a request.
    fn refine(&self, _site: &Site, _target: &str, _policy: &mut RequestPolicy) {}

    /// Whether a response header of this kind of upstream describes the content, not the client.
    fn describes_content(&self, name: &str) -> bool;

    /// See [`RequestPolicy::write_headers`].
    fn write_headers(&self) -> &'static [&'static str] {
        &[]
    }

    /// Whether `Link` headers lead to the next page of a listing.
    fn pages_by_link(&self) -> bool {
        false
    }

    /// Whether redirects from the origin to itself are followed without a setting.
    fn follows_own_redirects(&self, _site: &Site) -> bool {
        false
    }

    /// The JSON document for an error, if this kind's clients expect one.
    fn describe_error(&self, _site: &Site, _status: StatusCode, _detail: &str) -> Option<String> {
        None
    }

    /// The headers of an empty success that Shoal returns during an outage, if clients request this
    /// target only to test their connection.
    fn ping_headers(&self, _target: &str) -> Option<&'static [(&'static str, &'static str)]> {
        None
    }

    /// The changes to this kind's requests and responses.
    fn adapter(&self) -> Option<&'static dyn Adapter> {
        None
    }
}
