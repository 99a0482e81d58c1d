//! Decides whether a settled request may proceed. Both the pipeline and the fast path call [`admit`]
//! before any lookup.
//!
//! Invariants: [`admit`] logs and counts nothing, because the fast path hands a request that it does
//! not serve to the pipeline, which decides again.

use http::{HeaderValue, Method, StatusCode};
use shoal_base::clock;
use shoal_base::metrics::ClientLimit;
use shoal_http::config::client_features::is_purge_method;
use shoal_http::message::preflight::is_preflight;
use shoal_http::site::Site;
use shoal_http::upstream;

use super::settled::{RequestView, SignedForm};
use super::signing_keys::SigningKeys;
use crate::Edge;
use crate::signed_url::SignatureFault;

/// Why a request is answered without a lookup and without the origin.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Refusal {
    /// A status and its reason.
    Status(StatusCode, &'static str),
    /// A status and its `Location`.
    Redirect(StatusCode, HeaderValue),
    Signature(SignatureFault),
    Limited(ClientLimit),
    /// The message of a deny rule.
    Denied(String),
}

/// Admits a request, or refuses it.
pub(crate) fn admit(
    edge: &Edge,
    request: &RequestView<'_>,
    signed: &SignedForm<'_>,
) -> Result<(), Refusal> {
    let RequestView { site, method, target, .. } = request;
    if site.https.must_redirect(request.front(), method, target) {
        return Err(redirect_to_https(request, signed.target(request)));
    }
    if site.signed_urls.is_enabled() {
        check_signature(&edge.signing_keys, request, signed)?;
    }
    match upstream::denials::find_denial(site, target) {
        Some(message) if !is_edge_purge(site, method) => Err(Refusal::Denied(message.to_owned())),
        _ => Ok(()),
    }
}

fn redirect_to_https(request: &RequestView<'_>, target: &str) -> Refusal {
    let RequestView { site, authority, method, .. } = request;
    let redirect = site.https.build_redirect(authority, method, target);
    let redirect = redirect.and_then(|(status, mut location)| {
        // Routing has replaced a registry's prefix, which decides where a client's token may go.
        if upstream::routes_by_query(site) {
            location = upstream::keep_route(site, &location);
        }
        Some(Refusal::Redirect(status, HeaderValue::from_bytes(location.as_bytes()).ok()?))
    });
    redirect.unwrap_or(Refusal::Status(StatusCode::BAD_REQUEST, "use https"))
}

fn check_signature(
    keys: &SigningKeys,
    request: &RequestView<'_>,
    signed: &SignedForm<'_>,
) -> Result<(), Refusal> {
    let RequestView { site, method, .. } = request;
    let url = signed.url(request);
    let is_open = site.signed_urls.unsigned_prefixes.iter().any(|prefix| url.is_under(prefix));
    if is_open || is_edge_purge(site, method) || is_unsigned_preflight(request) {
        return Ok(());
    }
    let now_s = clock::wall_ms() / 1_000;
    url.verify(signed.headers, |name| keys.find(site, name), now_s).map_err(Refusal::Signature)?;
    // A signature does not cover the method, so a link to a download must not allow a write.
    if ![Method::GET, Method::HEAD, Method::OPTIONS].contains(method) {
        return Err(Refusal::Status(StatusCode::FORBIDDEN, "a signature allows only reading"));
    }
    Ok(())
}

/// Whether the request is admitted without a signature, so that it must carry and get no content.
pub(crate) fn is_unsigned_preflight(request: &RequestView<'_>) -> bool {
    request.site.signed_urls.is_enabled() && is_preflight(&request.method, &request.headers)
}

/// Whether the edge answers the request as a purge, which has its own authorisation.
pub(crate) fn is_edge_purge(site: &Site, method: &Method) -> bool {
    site.purge.is_enabled() && is_purge_method(method)
}
