//! PURE. The problems that a site can have, and the causes of each with their remedies.
//!
//! Invariants: codes and names are public, in JSON and in metrics: they are added, never renamed. No
//! text depends on a request. What a site passes on by its own rules has no cause.

use http::StatusCode;

use crate::caching::remedies;
use crate::caching::uncached::UncachedReason;

/// What clients experience, the most urgent first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum SiteProblem {
    /// Redirects lead back to their own URL.
    Loop,
    /// Clients get 5xx, or the origin fails.
    Errors,
    /// Clients get nothing but 4xx.
    Rejections,
    /// Nearly every request reaches the origin.
    NoSavings,
    /// Clients download a registry's layers from another host.
    Bypass,
}

impl SiteProblem {
    /// All problems, in order.
    pub const ALL: [Self; 5] =
        [Self::Loop, Self::Errors, Self::Rejections, Self::NoSavings, Self::Bypass];

    /// The code of its finding.
    pub fn code(self) -> &'static str {
        match self {
            Self::Loop => "site_loops",
            Self::Errors => "site",
            Self::Rejections => "site_rejects",
            Self::NoSavings => "site_saves_nothing",
            Self::Bypass => "site_bypassed",
        }
    }
}

/// Why a response contributes to a problem.
#[derive(Debug, PartialEq, Eq)]
pub struct SiteCause {
    /// Its name in JSON and metrics.
    pub name: &'static str,
    /// The problem that it causes.
    pub problem: SiteProblem,
    /// A sentence without its full stop, so that names of cookies or headers can follow.
    pub explanation: &'static str,
    /// Whole sentences.
    pub remedy: &'static str,
}

macro_rules! causes {
    ($($constant:ident = $name:literal, $problem:ident, $explanation:literal, $remedy:expr;)+) => {
        $(
            #[doc = $explanation]
            pub const $constant: &SiteCause = &SiteCause {
                name: $name,
                problem: SiteProblem::$problem,
                explanation: $explanation,
                remedy: $remedy,
            };
        )+
        /// Every cause.
        pub const ALL: &[&SiteCause] = &[$($constant),+];
    };
}

const TRUST_PROXY: &str =
    "List the load balancer's address in forwarded.trust, and let it send X-Forwarded-Proto.";
const STATE_SCHEME: &str = "Use an https:// origin, or set forwarded.send = \"x-forwarded\" and let \
                            the origin honour X-Forwarded-Proto. A load balancer must be in \
                            forwarded.trust.";
const FORCE_LIFETIME: &str = "For pages that are the same for all users, let the origin send max-age, \
                              or set ttl.forced_s in a path rule. If the site is not meant to be \
                              cached, set bypass = true.";

causes! {
    UNTRUSTED_PROXY = "untrusted_proxy", Loop,
        "The site has https.redirect, and does not trust the proxy that reports TLS", TRUST_PROXY;
    REPEATED_HTTPS_REDIRECT = "repeated_https_redirect", Loop,
        "Clients return without TLS after https.redirect, probably through a proxy that ends TLS",
        TRUST_PROXY;
    ORIGIN_WANTS_TLS = "origin_wants_tls", Loop,
        "The origin redirects https:// URLs to themselves, probably because Shoal reaches it \
         without TLS", STATE_SCHEME;
    REPEATED_ORIGIN_REDIRECT = "repeated_origin_redirect", Loop,
        "Clients return without TLS after the origin's redirect to HTTPS, probably through a proxy \
         that ends TLS", STATE_SCHEME;
    SELF_REDIRECT = "self_redirect", Loop, "The origin redirects URLs to themselves",
        "Check that the origin gets the host, cookies and parameters that it expects: see \
         host_header, cookies and key. After a change at the origin, purge the site.";
    REDIRECT_CYCLE = "redirect_cycle", Loop, "Two URLs redirect to each other",
        "Compare both with `shoal get -v`, and check host_header and the origin's own address. \
         After a change at the origin, purge the site.";

    ORIGIN_UNREACHABLE = "origin_unreachable", Errors, "Nodes cannot connect to the origin",
        "Check that it runs, and its address and certificate. The node's log has the error.";
    ORIGIN_TIMEOUT = "origin_timeout", Errors, "The origin does not respond in time",
        "Check its load, or raise first_byte_timeout_ms.";
    ORIGIN_MALFORMED = "origin_malformed", Errors, "The origin's responses are malformed",
        "Check the scheme and port of the site's origin. The node's log has the error.";
    ORIGIN_ERROR = "origin_error", Errors, "The origin itself sends the errors",
        remedies::ORIGIN_ERROR;
    ORIGIN_THROTTLES = "origin_throttles", Errors, "The origin answers 429",
        "Give the site a budget below the origin's limit.";
    ORIGIN_FAILING = "origin_failing", Errors, "Requests to the origin fail",
        "Read the logs of the node and the origin.";
    REQUEST_LOOP = "request_loop", Errors, "Requests to the origin return to a cache (508)",
        "Set the site's origin to an address that does not lead to Shoal.";
    SITE_CREDENTIALS = "site_credentials", Errors, "The site's credentials are unusable",
        "Provide the site's secret on every node. The node's log has the error.";
    ORIGIN_LIMIT = "origin_limit", Errors, "A budget, pause or node limit refuses the requests",
        "Raise the site's budget or add nodes. A response's Cache-Status names the limit.";
    NODE_OVERLOAD = "node_overload", Errors, "Nodes are overloaded, and refuse the requests",
        "Add nodes, or give them more CPU or memory. If one client floods the site, set its limits.";
    NODE_ERROR = "node_error", Errors, "Nodes generate the errors",
        "Read the reason in a response's Cache-Status, and the node's log.";

    NOT_FOUND = "not_found", Rejections, "The origin answers 404 or 410",
        "Check the site's origin and host_header with `shoal get -v`.";
    ORIGIN_REFUSES = "origin_refuses", Rejections, "The origin refuses the requests",
        "Check the site's host_header and credentials, and the origin's access rules.";
    SIGNATURE = "signature", Rejections, "Signatures are missing, invalid or expired",
        "Check that links are signed with a key of signed_urls, and the clocks.";

    NO_LIFETIME = "no_lifetime", NoSavings, "The origin sends no lifetime",
        "Set ttl.default_s, or let the origin send max-age in Cache-Control.";
    NO_CACHE = "no_cache", NoSavings, "Responses have no-cache or a lifetime of 0", FORCE_LIFETIME;
    NO_STORE = "no_store", NoSavings, "The origin sends no-store", FORCE_LIFETIME;
    PRIVATE = "private", NoSavings, "The origin marks its responses as private", FORCE_LIFETIME;
    STALE_ON_ARRIVAL = "stale_on_arrival", NoSavings, "Responses have expired when they arrive",
        "Check the origin's clock and its Age header, or set ttl.forced_s in a path rule.";
    SET_COOKIE = "set_cookie", NoSavings, "The origin sets a cookie", remedies::SET_COOKIE;
    CREDENTIALS = "credentials", NoSavings, "Requests have credentials",
        "If they identify nobody, list them in cookies.harmless or rights.harmless_headers. If the \
         site is not meant to be cached, set bypass = true.";
    AUTHORIZATION = "authorization", NoSavings, "Requests have an Authorization header",
        remedies::AUTHORIZATION;
    VARY = "vary", NoSavings, "No other request can match a response's Vary", remedies::VARY;
    TOO_LARGE = "too_large", NoSavings, "Responses are too long", remedies::TOO_LARGE;
    HEADERS_TOO_LARGE = "headers_too_large", NoSavings, "Responses have too many headers",
        remedies::HEADERS_TOO_LARGE;
    UNIDENTIFIED = "unidentified", NoSavings, "Private content has no strong ETag or digest",
        remedies::UNIDENTIFIED;
    SPELLING = "spelling", NoSavings, "Clients spell URLs or names of cookies ambiguously",
        "Let links use the plain spelling. `shoal get -v` explains a URL.";
    CLIENT_DIRECTIVE = "client_directive", NoSavings, "Clients send no-cache or no-store",
        remedies::CLIENT_DIRECTIVE;
    VARIED_COOKIE = "varied_cookie", NoSavings, "Vary makes one copy per value of a cookie",
        remedies::VARIED_COOKIE;
    VARIED_HEADER = "varied_header", NoSavings, "Vary makes one copy per value of a header",
        remedies::VARIED_HEADER;
    TRACKING = "tracking", NoSavings, "The key makes one copy per value of a tracking parameter",
        remedies::TRACKING;

    UNFOLLOWED_REDIRECT = "unfollowed_redirect", Bypass,
        "The registry redirects them to a host that the site does not follow",
        "Add the host to the site's follow, where \"...\" stands for the preset's hosts.";
    INSECURE_REDIRECT = "insecure_redirect", Bypass,
        "The registry redirects them from HTTPS to HTTP, which Shoal never follows",
        "Let the registry redirect to an https:// URL.";
}

impl SiteCause {
    /// The cause with this name; `None` for one of a later release.
    pub fn find(name: &str) -> Option<&'static Self> {
        ALL.iter().copied().find(|cause| cause.name == name)
    }

    /// Whether a client that follows no redirect, such as a load generator, has the same effect.
    pub fn is_suspicion(&self) -> bool {
        [REPEATED_HTTPS_REDIRECT, REPEATED_ORIGIN_REDIRECT].contains(&self)
    }

    /// The cause of an origin's error; `None` for a status below 400.
    pub fn from_origin_status(status: StatusCode) -> Option<&'static Self> {
        Some(match status.as_u16() {
            ..400 => return None,
            404 | 410 => NOT_FOUND,
            429 => ORIGIN_THROTTLES,
            400..500 => ORIGIN_REFUSES,
            508 => REQUEST_LOOP,
            _ => ORIGIN_ERROR,
        })
    }

    /// The cause of an uncached response; `None` if passing it on is intended, or is another finding.
    pub fn from_uncached(reason: UncachedReason, has_authorization: bool) -> Option<&'static Self> {
        Some(match reason {
            UncachedReason::NoLifetime => NO_LIFETIME,
            UncachedReason::NoCache => NO_CACHE,
            UncachedReason::StaleOnArrival => STALE_ON_ARRIVAL,
            UncachedReason::NoStore => NO_STORE,
            UncachedReason::Private => PRIVATE,
            UncachedReason::SetCookie => SET_COOKIE,
            UncachedReason::Credentials if has_authorization => AUTHORIZATION,
            UncachedReason::Credentials => CREDENTIALS,
            UncachedReason::Vary => VARY,
            UncachedReason::TooLarge => TOO_LARGE,
            UncachedReason::HeadersTooLarge => HEADERS_TOO_LARGE,
            UncachedReason::Unidentified => UNIDENTIFIED,
            UncachedReason::Spelling => SPELLING,
            UncachedReason::ClientDirective => CLIENT_DIRECTIVE,
            UncachedReason::Status
            | UncachedReason::StandIn
            | UncachedReason::Bypass
            | UncachedReason::BypassCookie
            | UncachedReason::BypassIf
            | UncachedReason::Method
            | UncachedReason::NoQuorum => return None,
        })
    }

    /// Whether a URL's first request has this cause also on a site that caches well.
    pub fn affects_cold_caches(&self) -> bool {
        [CREDENTIALS, AUTHORIZATION, VARIED_COOKIE, VARIED_HEADER, TRACKING].contains(&self)
    }
}
