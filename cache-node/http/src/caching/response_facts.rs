//! PURE. The facts of a response that decide who may get it, and the reasons not to store it.

use http::{HeaderMap, StatusCode};

use super::freshness::ExchangeTimes;

/// The relevant facts of a response.
#[derive(Clone, Copy, Debug)]
pub struct ResponseFacts<'a> {
    /// Its status.
    pub status: StatusCode,
    /// End-to-end headers.
    pub headers: &'a HeaderMap,
    /// Length of the body in bytes, if known.
    pub length: Option<u64>,
    /// When the request was sent and the response received.
    pub times: ExchangeTimes,
}

/// Why a response is not stored.
#[derive(Clone, Copy, Debug, thiserror::Error, PartialEq, Eq)]
pub enum NotStorable {
    /// Only `GET` is stored.
    #[error("method")]
    Method,
    /// `1xx`, `206` or `304`, or not understood although `must-understand` requires it.
    #[error("status")]
    Status,
    /// `no-store`.
    #[error("no-store")]
    NoStore,
    /// `private`.
    #[error("private")]
    Private,
    /// The request had `Authorization`, and the response does not allow reuse for others.
    #[error("authorization")]
    Authorization,
    /// The request had credentials, and the response must be validated for every use, so it was
    /// probably made for one user.
    #[error("made for one user")]
    Personal,
    /// The request had the cookie of a session, and the origin does not declare the page public.
    #[error("made for one session")]
    Session,
    /// The request had credentials, and the response needs the site's lifetime or `set_cookie`. The
    /// same response to a guest would be stored.
    #[error("the site shares it only for requests without credentials")]
    GuestsOnly,
    /// The response sets a cookie.
    #[error("set-cookie")]
    SetCookie,
    /// The response varies by more than request headers.
    #[error("vary")]
    Vary,
    /// The response is never fresh, cannot be validated, and must not be served stale.
    #[error("no freshness")]
    NeverReusable,
    /// The body exceeds the site's limit.
    #[error("too large")]
    TooLarge,
    /// The headers exceed the limits for stored responses.
    #[error("headers too large")]
    HeadersTooLarge,
    /// The origin refused this client; others may be allowed.
    #[error("refused to this client")]
    Refused,
    /// The origin authorises each client, but the response has neither a strong entity-tag nor a digest.
    #[error("no strong entity-tag")]
    Unnamed,
    /// The URL names the digest of the content, but the response is encoded.
    #[error("content-encoding")]
    Encoded,
    /// The response may depend on the spelling of the URL.
    #[error("spelling")]
    Spelling,
    /// A page, a redirect or a 404 answers the request for a script, style or font.
    #[error("stand-in")]
    StandIn,
}
