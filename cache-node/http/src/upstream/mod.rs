//! PURE. Rules that are specific to a kind of upstream, with one module per kind.
//!
//! [`classify`] turns a request into a [`RequestPolicy`], which the edge and the read path follow
//! without knowing the kind. The other functions here depend only on the site.
//!
//! | module | upstream |
//! |---|---|
//! | `hub` | model hubs with the API of Hugging Face |
//! | [`hub_api`] | the targets and documents of that API |
//! | `s3` | object stores with the API of S3 |
//! | `cloud_stores` | what Google's and Azure's stores add to that API |
//! | `registry` | container registries |
//! | [`ollama`] | where Ollama and its registry differ from those |
//! | [`packages`] | package indexes, which are otherwise like `web` |
//! | `package_names` | how people and package managers spell one package |
//! | `web` | everything else, git-lfs included |
//!
//! They implement the trait in `kind`, fill in the types in `policy`, and share
//! the parsers in `targets`.
//!
//! Five modules apply to every kind: `site_variant` selects a site's settings for a target,
//! [`spellings`] gives a resource one key, [`denials`] applies deny rules,
//! [`link_routes`] routes requests for rewritten links, and [`throttling`] decides whose throttling
//! affects the cluster.
//!
//! Invariant: the site's settings select the module. A path that only looks like that of another
//! kind of upstream gets none of that kind's wider permissions.

use std::borrow::Cow;
use std::sync::Arc;

use http::{HeaderMap, StatusCode};

use crate::config::registry_routes;
use crate::message::digest::{Sha256, UrlDigest};
use crate::message::hop::HeaderLookup;
use crate::site::Site;
use crate::uri::resource::ResourceKind;
use crate::uri::target;
use kind::Upstream;
use policy::{DIGEST_READER_WAIT, READER_WAIT};
use targets::decode_leniently;

mod cloud_stores;
pub mod denials;
pub(crate) mod earlier_releases;
mod hub;
pub mod hub_api;
mod kind;
pub mod link_routes;
pub mod ollama;
pub(crate) mod package_names;
pub mod packages;
mod policy;
mod registry;
mod s3;
mod site_variant;
pub mod spellings;
pub(crate) mod targets;
pub mod throttling;
mod web;

pub(crate) use hub::is_commit;
pub(crate) use kind::UpstreamKind;
pub use policy::{
    AdaptedRequest, Adapter, AllowedConditions, DigestGroup, ProbeMethod, RequestPolicy,
};
pub use registry::{is_docker_hub, is_layer, routes_by_query};
pub(crate) use s3::find_host_bucket;
pub use s3::settle_open_read;

/// The kinds of upstreams that a site's settings can select. The first match applies.
const UPSTREAMS: [&dyn Upstream; 3] = [&hub::ModelHub, &s3::ObjectStore, &registry::Registry];

fn select(site: &Site) -> &'static dyn Upstream {
    UPSTREAMS.into_iter().find(|upstream| upstream.serves(site)).unwrap_or(&web::Web)
}

/// The kind of upstream that the site's settings select.
pub(crate) fn find_kind(site: &Site) -> UpstreamKind {
    select(site).kind()
}

/// Classifies a request for `target` with the client's `headers`.
pub fn classify(site: &Site, target: &str, headers: &HeaderMap) -> RequestPolicy {
    let upstream = select(site);
    let normal = target::normalize(target);
    let digest = named_digest(site, target).map(|digest| digest.sha256);
    let mut policy = RequestPolicy {
        resource: resource(site, target),
        digest,
        verifies_headers: site.digests,
        is_signed: s3::is_signed(headers) || site.identity.is_signed(target),
        conditions: s3::conditions(&normal, headers),
        // Any kind of site may be backed by an object store.
        write_headers: if s3::is_signed(headers) {
            s3::ObjectStore.write_headers()
        } else {
            upstream.write_headers()
        },
        reader_wait: if digest.is_some() { DIGEST_READER_WAIT } else { READER_WAIT },
        client_has_fallback: site.selected_registry().is_some(),
        is_optional: packages::is_implicit_audit(site, &normal, headers),
        fills_for_head: packages::needs_head_in_outage(site, &normal),
        adapter: upstream.adapter(),
        ..RequestPolicy::default()
    };
    // The permission of a signed request covers only its URL, whatever the path looks like.
    if !policy.is_signed {
        policy.shared_digest = shared_digest(site, target);
        upstream.refine(site, &normal, &mut policy);
    }
    policy
}

impl RequestPolicy {
    /// Updates the policy after the origin has redirected the request to another of its own targets.
    /// Origins keep content under paths that no protocol defines.
    pub fn follow_redirect(&mut self, site: &Site, from: &str, to: &str) {
        let earlier = self.redirected_from.take();
        match resource(site, to) {
            ResourceKind::Other => self.redirected_from = earlier.or_else(|| Some(from.to_owned())),
            ResourceKind::Content => {}
            known => self.resource = known,
        }
    }

    /// Whether a successful response turns out to be a listing, although its URL looked like that of
    /// content.
    pub fn is_hidden_listing(&self, status: StatusCode, headers: &impl HeaderLookup) -> bool {
        self.tags_all_content && status.is_success() && s3::is_api_document(headers)
    }
}

/// For the target of a tag: the target that names the same content by its `digest`.
pub fn target_by_digest(policy: &RequestPolicy, target: &str, digest: &Sha256) -> Option<String> {
    let is_tag = policy.scope.is_some() && policy.digest.is_none();
    is_tag.then(|| registry::replace_reference(target, digest))?
}

/// What a target stands for. Requests for tokens are recognised at every kind of upstream.
pub fn resource(site: &Site, target: &str) -> ResourceKind {
    let sent = site.routing.map_to_origin(target);
    let target = target::normalize(&sent);
    let lower = decode_leniently(&sent);
    if registry::is_token_request(&lower)
        || hub::is_token_request(&lower)
        || packages::is_account_request(site, &sent)
    {
        return ResourceKind::Control;
    }
    match select(site).resource(site, &target) {
        ResourceKind::Content if registry::is_listing(&lower) => ResourceKind::Listing,
        resource => resource,
    }
}

/// The digest that a target names, if the site verifies digests.
pub(crate) fn named_digest(site: &Site, target: &str) -> Option<UrlDigest> {
    site.digests.then(|| select(site).digest(&target::normalize_path(target))).flatten()
}

/// The digest that replaces the URL in the cache key. HTTP shares nothing between URLs, so this needs
/// an origin that authorises each client for each URL.
pub(crate) fn shared_digest(site: &Site, target: &str) -> Option<UrlDigest> {
    let shares = site.digests && site.origin_authorizes();
    shares.then(|| select(site).shared_digest(&target::normalize(target))).flatten()
}

/// The headers of an empty successful response to a client's connectivity check during an outage.
pub fn ping_headers(site: &Site, target: &str) -> Option<&'static [(&'static str, &'static str)]> {
    select(site).ping_headers(&target::normalize_path(target))
}

/// Whether the site's responses are changed before they are stored.
pub(crate) fn has_adapter(site: &Site) -> bool {
    select(site).adapter().is_some()
}

/// Whether a response header describes the content at any kind of upstream, since any kind of site
/// may be backed by an object store.
pub(crate) fn describes_content(name: &str) -> bool {
    UPSTREAMS.iter().any(|upstream| upstream.describes_content(name))
}

/// Whether the site's `Link` headers lead to the next page of a listing.
pub(crate) fn pages_by_link(site: &Site) -> bool {
    select(site).pages_by_link()
}

/// Whether redirects from the site's origin to itself are followed without a setting.
pub(crate) fn follows_own_redirects(site: &Site) -> bool {
    select(site).follows_own_redirects(site)
}

/// Changes a reference to this cache so that it leads to the upstream that sent it.
pub fn keep_route(site: &Site, reference: &str) -> String {
    match site.selected_registry() {
        Some(registry) if registry.is_prefix => {
            registry_routes::with_prefix(reference, &registry.name)
        }
        registry => registry_routes::with_selection(reference, registry.map(|it| it.name.as_str())),
    }
}

/// Finds the site's settings for a client's target, and the target under which it is cached.
pub fn route(site: Arc<Site>, target: Cow<'_, str>) -> (Arc<Site>, Cow<'_, str>) {
    let replaced =
        routes_by_query(&site).then(|| registry_routes::replace_prefix(&target)).flatten();
    match replaced.filter(|replaced| !site.lacks_registry(replaced)) {
        Some(replaced) => {
            let target = registry::complete_official_name(&site, Cow::Owned(replaced));
            (Arc::new(site.for_target(&target).for_prefix()), target)
        }
        None if is_docker_hub(&site) => {
            let target = registry::complete_official_name(&site, target);
            (site.for_target(&target), target)
        }
        None => (site.for_target(&target), target),
    }
}

/// Whether a client's credentials are for another upstream. A client that names a registry in the
/// path has logged in at `/v2/`, which belongs to the site's own origin.
pub(crate) fn has_foreign_credentials(site: &Site) -> bool {
    site.selected_registry().is_some_and(|registry| registry.is_prefix)
}

/// The status and reason for refusing a request that selects an upstream which the site does not
/// list.
pub fn refusal(site: &Site, target: &str) -> Option<(StatusCode, &'static str)> {
    // containerd then falls back to the registry itself.
    site.lacks_registry(target).then_some((StatusCode::NOT_FOUND, registry::UNKNOWN_REGISTRY))
}

/// The JSON document for an error that Shoal creates, if the site's clients expect one. `detail` is
/// printable ASCII.
pub fn describe_error(site: &Site, status: StatusCode, detail: &str) -> Option<String> {
    select(site).describe_error(site, status, detail)
}

#[cfg(test)]
mod tests;
