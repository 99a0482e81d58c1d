//! Builds what is sent to an egress proxy: `CONNECT` for `https://` URLs, and the proxy's login.
//!
//! Invariant: the login goes only to the proxy, never into a tunnel.

use std::io;

use data_encoding::BASE64;
use http::HeaderValue;
use shoal_http::config::egress::Proxy;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

/// Longest head of a proxy's answer to `CONNECT`, in bytes.
const HEAD_BYTES_MAX: usize = 16 * 1024;

/// The value of `Proxy-Authorization`, if the proxy has a login.
pub(crate) fn authorization(proxy: &Proxy) -> Option<HeaderValue> {
    let text = format!("Basic {}", BASE64.encode(proxy.login.as_ref()?));
    let mut value = HeaderValue::from_str(&text).ok()?;
    value.set_sensitive(true);
    Some(value)
}

/// The error for a proxy that refuses a request with this status.
pub(crate) fn refusal(proxy: &Proxy, status: u16) -> io::Error {
    let remedy = match status {
        401 | 407 => "check the user and password in the proxy's URL",
        _ => "allow this host and port there, or add the host to egress.no_proxy",
    };
    io::Error::other(format!("the proxy {} answers {status}; {remedy}", proxy.url))
}

/// Turns a connection to the proxy into a tunnel to `authority`. The caller limits the time.
pub(crate) async fn open_tunnel(
    tcp: &mut TcpStream,
    proxy: &Proxy,
    authority: &str,
) -> io::Result<()> {
    let mut request = format!("CONNECT {authority} HTTP/1.1\r\nHost: {authority}\r\n").into_bytes();
    if let Some(login) = authorization(proxy) {
        request.extend([b"Proxy-Authorization: ", login.as_bytes(), b"\r\n"].concat());
    }
    request.extend(b"\r\n");
    tcp.write_all(&request).await?;
    let invalid = || io::Error::other(format!("the proxy {} sent no valid answer", proxy.url));
    // A TLS server sends nothing first, so no byte of the tunnel is read here.
    let mut head = Vec::with_capacity(1_024);
    while memchr::memmem::find(&head, b"\r\n\r\n").is_none() {
        if head.len() > HEAD_BYTES_MAX || tcp.read_buf(&mut head).await? == 0 {
            return Err(invalid());
        }
    }
    match parse_status(&head).ok_or_else(invalid)? {
        200..300 => Ok(()),
        status => Err(refusal(proxy, status)),
    }
}

fn parse_status(head: &[u8]) -> Option<u16> {
    let digits = head.strip_prefix(b"HTTP/1.")?.get(2..5)?;
    std::str::from_utf8(digits).ok()?.parse().ok()
}
