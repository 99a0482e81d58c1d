//! PURE. Explains a redirect for `shoal get -v`: where it leads, and whether visitors loop.
//!
//! Decided: the command judges this, not the node. Only it sees the final `Location`, also of a hit
//! and of the node's own redirect.

use http::{HeaderMap, Uri};
use schemars::JsonSchema;
use serde::Serialize;
use shoal_http::uri::redact::redact_target;

use super::GetReport;

/// A cause and its remedy.
type RedirectAdvice = (&'static str, &'static str);

const OWN_REDIRECT: RedirectAdvice = (
    "The site has https.redirect, and this request came without TLS.",
    "To explain the page itself, request the https:// URL, with --connect-to at a node's \
     edge.tls.listen. If a load balancer terminates TLS, add -H 'X-Forwarded-Proto: https' from an \
     address in forwarded.trust.",
);
const OWN_LOOP: RedirectAdvice = (
    "Visitors loop: the site has https.redirect, and no trusted proxy told the node that this \
     request used TLS.",
    "List the load balancer's address in forwarded.trust, and let it send X-Forwarded-Proto.",
);
const STATE_SCHEME: &str = "Do not cache this redirect. Use an https:// origin, or set \
                            forwarded.send = \"x-forwarded\" and let the origin honour \
                            X-Forwarded-Proto. A load balancer must be in forwarded.trust.";
const SCHEME_LOOP: RedirectAdvice = (
    "Visitors loop: the origin redirects this URL to itself, probably because Shoal reaches it \
     without TLS.",
    STATE_SCHEME,
);
const ORIGIN_UPGRADE: RedirectAdvice = (
    "The origin redirects this URL to HTTPS. Visitors loop unless it learns when they use TLS.",
    "Request the https:// URL to check that. With https.redirect = true, Shoal sends such \
     redirects itself.",
);
const OTHER_LOOP: RedirectAdvice = (
    "Visitors may loop: the origin redirects this URL to itself.",
    "Do not cache this redirect. Check that the origin gets the host, cookies and parameters that \
     it expects: see host_header, cookies and key.",
);

/// Where a redirect leads.
#[derive(Debug, Serialize, JsonSchema)]
pub(super) struct ExplainedRedirect {
    /// Its `Location`, without secrets.
    pub(super) location: String,
    /// Why it was sent; null unless it leads to the same URL, or to its HTTPS form.
    pub(super) cause: Option<&'static str>,
    /// What to do about that cause.
    pub(super) remedy: Option<&'static str>,
}

/// Explains the response to a request for `url` with the headers `sent`, if it is a redirect.
pub(super) fn explain_redirect(
    url: &str,
    sent: &HeaderMap,
    report: &GetReport,
) -> Option<ExplainedRedirect> {
    if !(300..400).contains(&report.status) {
        return None;
    }
    let (_, location) = report.headers.iter().find(|(name, _)| name == "location")?;
    let (cause, remedy) = choose_advice(url, location, sent, report).unzip();
    let location = redact_target(location, &[]).replace(char::is_control, "");
    Some(ExplainedRedirect { location, cause, remedy })
}

fn choose_advice(
    url: &str,
    location: &str,
    sent: &HeaderMap,
    report: &GetReport,
) -> Option<RedirectAdvice> {
    let from: Uri = url.parse().ok()?;
    let used_tls = from.scheme_str() == Some("https")
        || sent.get("x-forwarded-proto").is_some_and(|scheme| scheme == "https");
    let mut caches = report.cache_status.iter();
    if caches.any(|it| it.fwd.is_none() && it.detail.as_deref() == Some("redirect")) {
        return Some(if used_tls { OWN_LOOP } else { OWN_REDIRECT });
    }
    let to: Uri = location.parse().ok()?;
    let host = from.host()?;
    let has_other_host = to.host().is_some_and(|other| !other.eq_ignore_ascii_case(host));
    if has_other_host || to.path() != from.path() || to.query() != from.query() {
        return None;
    }
    let find_port = |uri: &Uri| uri.port_u16().filter(|port| ![80, 443].contains(port));
    let origin = report.explained.as_ref().and_then(|explained| explained["origin"].as_str());
    let has_tls_origin = origin.is_some_and(|origin| origin.starts_with("https:"));
    match (to.scheme_str(), used_tls) {
        (Some("https"), false) => Some(ORIGIN_UPGRADE),
        (Some(_), _) if find_port(&to) != find_port(&from) => None,
        (Some("https"), true) if !has_tls_origin => Some(SCHEME_LOOP),
        _ => Some(OTHER_LOOP),
    }
}
