//! PURE. Recognises logins that authenticate a connection instead of a request (RFC 4559).
//!
//! Invariant: a request with such a login gets a new HTTP/1.1 connection, which ends with the
//! response. The origin would answer any further request on it as that user.
//!
//! Decided: the origin connection is not tied to the client's connection either, because a load
//! balancer may send several users' requests over one connection. Multi-step logins such as NTLM
//! therefore cannot succeed.

use http::HeaderMap;
use http::header::AUTHORIZATION;

/// Prefixes of the schemes' names. `nego` covers `Negotiate` and `Nego2`.
const SCHEMES: [&[u8]; 4] = [b"kerberos", b"nego", b"ntlm", b"pku2u"];

/// Whether the headers, as they are sent, have a login that an origin binds to the connection.
pub(crate) fn has_bound_login(headers: &HeaderMap) -> bool {
    // Proxies join repeated headers with commas.
    let lines = headers.get_all(AUTHORIZATION).into_iter();
    lines.flat_map(|line| line.as_bytes().split(|byte| *byte == b',')).any(|login| {
        SCHEMES.iter().any(|scheme| {
            let start = login.trim_ascii_start().get(..scheme.len());
            start.is_some_and(|start| start.eq_ignore_ascii_case(scheme))
        })
    })
}
