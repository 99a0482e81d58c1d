//! PURE. Rules that are specific to a kind of upstream, with one module per kind.
//!
//! [`classify`] turns a request into a [`RequestPolicy`], which the edge and the read path follow
//! without knowing the kind. The other functions here depend only on the site.
//!
//! | module | upstream |
//! |---|---|
//! | `hub` | model hubs with the API of Hugging Face |
//! | `s3` | object stores with the API of S3 |
//! | `cloud_stores` | what Google's and Azure's stores add to that API |
//! | `registry` | container registries |
//! | [`ollama`] | where Ollama and its registry differ from those |
//! | [`packages`] | package indexes, which are otherwise like `web` |
//! | `web` | everything else, git-lfs included |
//!
//! Three modules apply to every kind: `site_variant` selects a site's settings for a target,
//! [`link_routes`] routes requests for rewritten links, and [`throttling`] decides whose throttling
//! affects the cluster. [`pinned`] has what pins need of a protocol, from `hub_pins` and
//! `registry_pins`.
//!
//! Invariant: the site's settings select the module. A path that only looks like that of another
//! kind of upstream gets none of that kind's wider permissions.

use std::borrow::Cow;
use std::sync::Arc;
use std::time::Duration;

use http::header::ACCEPT_ENCODING;
use http::{HeaderMap, HeaderValue, StatusCode};

use crate::config::registry_routes;
use crate::message::digest::{Sha256, UrlDigest};
use crate::message::hop::HeaderLookup;
use crate::site::Site;
use crate::uri::resource::ResourceKind;
use crate::uri::target;

mod cloud_stores;
mod hub;
pub mod hub_pins;
pub mod link_routes;
pub mod ollama;
pub mod packages;
pub mod pinned;
mod registry;
pub(crate) mod registry_pins;
mod s3;
mod site_variant;
pub mod throttling;
mod web;

pub(crate) use s3::find_host_bucket;

/// The kinds of upstreams that a site's settings can select. The first match applies.
const UPSTREAMS: [&dyn Upstream; 3] = [&hub::ModelHub, &s3::ObjectStore, &registry::Registry];

/// How long the client of a range waits until a running fill has reached that range.
const RANGE_WAIT: Duration = Duration::from_secs(2);
/// How long a fill without readers waits for the next reader.
const READER_WAIT: Duration = Duration::from_secs(2);
/// The range wait and the reader wait for content with a digest in its URL, which is always filled
/// whole. Clients such as containerd request its ranges in parallel, and resume interrupted
/// downloads.
const DIGEST_RANGE_WAIT: Duration = Duration::from_secs(20);
const DIGEST_READER_WAIT: Duration = Duration::from_secs(30);

/// The kinds of upstreams, which differ in the names of their content.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum UpstreamKind {
    Hub,
    ObjectStore,
    Registry,
    Web,
}

/// The rules of one kind of upstream. Paths and targets are normalised.
trait Upstream: Sync {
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
        web::digest(path)
    }

    /// The digest under which the content of a target is stored for all URLs that name it.
    fn shared_digest(&self, _target: &str) -> Option<UrlDigest> {
        None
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

    /// What pins need to know of this kind's protocol.
    fn pin_protocol(&self) -> Option<&'static dyn pinned::PinProtocol> {
        None
    }

    /// The changes to this kind's requests and responses.
    fn adapter(&self) -> Option<&'static dyn Adapter> {
        None
    }
}

/// Changes requests to an upstream, and its responses before they are stored.
pub trait Adapter: Sync + std::fmt::Debug {
    /// Prepares the headers of a request for `target`.
    fn prepare(&self, target: &str, headers: &mut HeaderMap);

    /// Adapts the head of a response. Returns the members to remove from its JSON body.
    fn adapt(
        &self,
        request: AdaptedRequest<'_>,
        status: StatusCode,
        headers: &mut HeaderMap,
    ) -> &'static [&'static str];
}

/// What an [`Adapter`] knows of the request that a response answers.
#[derive(Clone, Copy, Debug)]
pub struct AdaptedRequest<'a> {
    /// The site.
    pub site: &'a Site,
    /// Path and query.
    pub target: &'a str,
    /// Nothing in the request identifies the client.
    pub is_anonymous: bool,
}

/// The cheapest request that the upstream authorises like a `GET`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ProbeMethod {
    /// A `GET` for one byte.
    #[default]
    Range,
    /// `HEAD`. The upstream may count every `GET`.
    Head,
    /// `HEAD`, and a `GET` for one byte if that is refused.
    HeadThenRange,
}

/// Which conditions and ranges may be sent with the client's credentials.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum AllowedConditions {
    /// Any.
    #[default]
    Free,
    /// The client's signature covers those that it sent. Others may be added.
    Signed,
    /// The URL names a slice of an object, which the upstream sends with `206`. Conditions may be added,
    /// but no range.
    Slice,
    /// Only the unchanged request is valid.
    Fixed,
}

/// URLs that share all content for which their responses name the same digest.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DigestGroup {
    /// The path that the URLs have in common.
    pub prefix: String,
    /// Whether the requested URL always stands for the same digest.
    pub is_immutable: bool,
}

/// How the edge and the read path treat one request.
#[derive(Clone, Debug)]
pub struct RequestPolicy {
    /// What the URL stands for.
    pub resource: ResourceKind,
    /// The target whose token the request needs, if the origin has redirected it from there to a path that
    /// its protocol does not define.
    pub redirected_from: Option<String>,
    /// The digest that the URL names. Such content is filled whole, and verified.
    pub digest: Option<Sha256>,
    /// The digest that replaces the URL in the cache key.
    pub shared_digest: Option<UrlDigest>,
    /// The URLs with which content is shared if the response names its digest.
    pub digest_group: Option<DigestGroup>,
    /// The response headers that change when an object is written again. With the same bytes it keeps its
    /// entity-tag, but may have other metadata.
    pub write_headers: &'static [&'static str],
    /// Whether bodies are verified against the digests in their headers.
    pub verifies_headers: bool,
    /// How the client's permission is probed at the origin.
    pub probe: ProbeMethod,
    /// The set of URLs for which the upstream grants access together, and which have the same
    /// content for all authorised readers.
    pub scope: Option<String>,
    /// The client has signed its request, for one method and one URL.
    pub is_signed: bool,
    /// Which conditions and ranges may be sent.
    pub conditions: AllowedConditions,
    /// Whether all content has an entity-tag, so that an API document without one must be a
    /// listing.
    pub tags_all_content: bool,
    /// How long the client of a range waits until a running fill has reached that range.
    pub range_wait: Duration,
    /// How long a fill without readers waits for the next reader.
    pub reader_wait: Duration,
    /// The client contacts the upstream itself after an error, so it must not wait long here.
    pub client_has_fallback: bool,
    /// The client continues without a response, but waits long for one.
    pub is_optional: bool,
    /// Changes the request and its response.
    pub adapter: Option<&'static dyn Adapter>,
}

impl Default for RequestPolicy {
    fn default() -> Self {
        Self {
            resource: ResourceKind::Content,
            redirected_from: None,
            digest: None,
            shared_digest: None,
            digest_group: None,
            write_headers: &[],
            verifies_headers: false,
            probe: ProbeMethod::Range,
            scope: None,
            is_signed: false,
            conditions: AllowedConditions::Free,
            tags_all_content: false,
            range_wait: RANGE_WAIT,
            reader_wait: READER_WAIT,
            client_has_fallback: false,
            is_optional: false,
            adapter: None,
        }
    }
}

impl RequestPolicy {
    /// Prepares the headers of the request for the upstream.
    pub fn prepare(&self, target: &str, headers: &mut HeaderMap) {
        if self.digest.is_some() {
            // The digest is that of the content without an encoding.
            headers.insert(ACCEPT_ENCODING, HeaderValue::from_static("identity"));
        }
        if let Some(adapter) = self.adapter {
            adapter.prepare(target, headers);
        }
    }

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

    /// Whether `response` shows that the object was written again since `stored` was fetched.
    pub fn is_rewritten(&self, stored: &impl HeaderLookup, response: &impl HeaderLookup) -> bool {
        let differs = |name: &&str| Some(stored.value(name)? != response.value(name)?);
        self.write_headers.iter().any(|name| differs(name) == Some(true))
    }

    /// The status with which a client gets a response. A slice is stored as a whole object, with `200`.
    pub fn client_status(&self, status: u16, head: &impl HeaderLookup) -> u16 {
        let is_slice =
            self.conditions == AllowedConditions::Slice && head.value("content-range").is_some();
        if is_slice && status == 200 { 206 } else { status }
    }

    /// Whether a success turns out to be a listing, although its URL looked like that of content.
    pub fn is_hidden_listing(&self, status: StatusCode, headers: &HeaderMap) -> bool {
        self.tags_all_content && status.is_success() && s3::is_api_document(headers)
    }
}

fn select(site: &Site) -> &'static dyn Upstream {
    UPSTREAMS.into_iter().find(|upstream| upstream.serves(site)).unwrap_or(&web::Web)
}

/// The kind of upstream that the site's settings select.
pub(crate) fn find_kind(site: &Site) -> UpstreamKind {
    select(site).kind()
}

/// Classifies a request for `target` with the client's `headers`.
pub fn classify(site: &Site, target: &str, headers: &HeaderMap) -> RequestPolicy {
    let (upstream, normal) = (select(site), target::normalize(target));
    let digest = named_digest(site, target).map(|digest| digest.sha256);
    let mut policy = RequestPolicy {
        resource: resource(site, target),
        digest,
        verifies_headers: site.digests,
        is_signed: s3::is_signed(headers) || site.identity.is_signed(target),
        conditions: s3::conditions(&normal, headers),
        // Any kind of site may be backed by an object store.
        write_headers: match s3::is_signed(headers) {
            true => s3::ObjectStore.write_headers(),
            false => upstream.write_headers(),
        },
        range_wait: if digest.is_some() { DIGEST_RANGE_WAIT } else { RANGE_WAIT },
        reader_wait: if digest.is_some() { DIGEST_READER_WAIT } else { READER_WAIT },
        client_has_fallback: site.selected_registry().is_some(),
        is_optional: packages::is_implicit_audit(site, &normal, headers),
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

/// For the target of a tag: the target that names the same content by its `digest`.
pub fn target_by_digest(policy: &RequestPolicy, target: &str, digest: &Sha256) -> Option<String> {
    let is_tag = policy.scope.is_some() && policy.digest.is_none();
    is_tag.then(|| registry::replace_reference(target, digest))?
}

/// What a target stands for. Requests for tokens are recognised at every kind of upstream.
pub fn resource(site: &Site, target: &str) -> ResourceKind {
    let sent = site.routing.map_to_origin(target);
    let (target, lower) = (target::normalize(&sent), decode_leniently(&sent));
    if registry::is_token_request(&lower) || hub::is_token_request(&lower) {
        return ResourceKind::Control;
    }
    match select(site).resource(site, &target) {
        ResourceKind::Content if registry::is_listing(&lower) => ResourceKind::Listing,
        resource => resource,
    }
}

/// A target as the most lenient server reads it: decoded, and in lower case.
fn decode_leniently(target: &str) -> String {
    percent_encoding::percent_decode_str(target).decode_utf8_lossy().to_ascii_lowercase()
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

/// The digest that replaced the URL in the cache keys of release 0.1.
pub(crate) fn former_key_digest(site: &Site, target: &str) -> Option<UrlDigest> {
    let path = site.digests.then(|| target::normalize_path(target))?;
    registry::Registry.digest(&path)
}

/// The headers of an empty success that answers a client's test of its connection during an outage.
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

/// Whether a client's next request needs more than a path to reach the same upstream.
pub fn routes_by_query(site: &Site) -> bool {
    !site.registries.is_empty()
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
        Some(replaced) => (Arc::new(site.for_target(&replaced).for_prefix()), Cow::Owned(replaced)),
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

/// The segments of a path, if no server could resolve it to another path.
fn plain_segments(path: &str) -> Option<Vec<&str>> {
    let segments: Vec<_> = path.split('/').skip(1).collect();
    let is_odd = |segment: &&str| matches!(*segment, "" | "." | "..");
    (!path.contains(['\\', ';']) && !segments.iter().any(is_odd)).then_some(segments)
}

/// Splits a target into its path and the names of its query parameters.
fn split_query(target: &str) -> (&str, impl Iterator<Item = &str>) {
    let (path, query) = target.split_once('?').unwrap_or((target, ""));
    let pairs = query.split('&').filter(|pair| !pair.is_empty());
    (path, pairs.map(|pair| pair.split('=').next().unwrap_or(pair)))
}

#[cfg(test)]
mod tests;
