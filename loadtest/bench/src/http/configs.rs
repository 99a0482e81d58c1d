//! The competitors' configuration files (PURE), following their own guides: nginx's advice on
//! caching, keep-alive, sendfile and open files, and Varnish's defaults plus HTTP/2. No server
//! writes an access log.
//!
//! `tcp_nopush` keeps its default, off: on loopback, where a segment is 64 KiB, it delays responses
//! of that size by a 40 ms timer. `sendfile on` delays small HTTP/2 responses by the same amount
//! and gains nothing there, so it is off for HTTP/2.

use std::{net::SocketAddr, path::Path};

use super::HttpScenario;

/// Minimum size of a cache, in bytes.
const CACHE_BYTES_MIN: u64 = 4 << 30;

/// The size of each cache, large enough for all objects. Without a budget, a node on a nearly full
/// disk would store nothing.
pub(super) fn cache_bytes(scenario: &HttpScenario) -> u64 {
    CACHE_BYTES_MIN.max(2 * scenario.objects_bytes.iter().sum::<u64>())
}

/// The configuration of nginx as the origin, serving static files.
pub(super) fn origin(folder: &Path, listen: SocketAddr) -> String {
    let server = format!(
        "server {{ listen {listen}; root {}; expires 1h; }}",
        folder.join("files").display()
    );
    nginx(folder, 1, &server)
}

/// The addresses that a server listens on.
#[derive(Clone, Debug)]
pub(super) struct ServerAddresses {
    pub(super) http1: SocketAddr,
    pub(super) http2: SocketAddr,
    pub(super) tls: Option<SocketAddr>,
}

/// nginx as a cache in front of `origin`.
pub(super) fn cache(
    folder: &Path,
    addresses: &ServerAddresses,
    origin: SocketAddr,
    scenario: &HttpScenario,
) -> String {
    let max_size = cache_bytes(scenario);
    let at = folder.display();
    let tls = addresses.tls.map_or(String::new(), |tls| {
        let files = folder.parent().unwrap_or(folder).display();
        format!(
            "listen {tls} ssl http2; ssl_certificate {files}/cert.pem; \
             ssl_certificate_key {files}/key.pem; ssl_protocols TLSv1.2 TLSv1.3;"
        )
    });
    let server = format!(
        "proxy_cache_path {at}/cache levels=1:2 keys_zone=all:16m max_size={max_size} inactive=1d \
         use_temp_path=off;\n\
         upstream origin {{ server {origin}; keepalive 64; }}\n\
         proxy_http_version 1.1; proxy_set_header Connection \"\";\n\
         proxy_cache all; proxy_cache_lock on;\n\
         server {{ listen {http1}; location / {{ proxy_pass http://origin; }} }}\n\
         server {{ listen {http2} http2; {tls} sendfile off;\n\
         location / {{ proxy_pass http://origin; }} }}",
        http1 = addresses.http1,
        http2 = addresses.http2,
    );
    nginx(folder, scenario.server_cores, &server)
}

fn nginx(folder: &Path, workers: usize, servers: &str) -> String {
    let at = folder.display();
    let temp_paths: String = ["client_body", "proxy", "fastcgi", "scgi", "uwsgi"]
        .iter()
        .map(|name| format!("{name}_temp_path {at}/{name};\n"))
        .collect();
    format!(
        "daemon off;\nworker_processes {workers};\npid {at}/nginx.pid;\nerror_log stderr error;\n\
         events {{ worker_connections 30000; multi_accept on; }}\n\
         http {{\n\
         access_log off;\nsendfile on;\ntcp_nodelay on;\n\
         keepalive_timeout 1h;\nkeepalive_requests 1000000000;\n\
         open_file_cache max=10000 inactive=1h;\nopen_file_cache_valid 1h;\n\
         default_type application/octet-stream;\n{temp_paths}{servers}\n}}\n"
    )
}

/// The Varnish configuration that names `origin` as its backend.
pub(super) fn vcl(origin: SocketAddr) -> String {
    format!(
        "vcl 4.1;\nbackend origin {{ .host = \"{}\"; .port = \"{}\"; }}\n",
        origin.ip(),
        origin.port()
    )
}
