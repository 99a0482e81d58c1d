//! The competitors' configuration files (PURE), following their own guides: nginx's advice on
//! caching, keep-alive, sendfile and open files, and Varnish's defaults plus HTTP/2. Only the
//! workloads use an access log, which nginx buffers.
//!
//! `tcp_nopush` keeps its default, off: on loopback, where a segment is 64 KiB, it delays responses
//! of that size by a 40 ms timer. `sendfile on` delays small HTTP/2 responses by the same amount
//! and gains nothing there, so it is off for HTTP/2.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use super::HttpScenario;
use super::results::Protocol;

/// Minimum size of a cache, in bytes.
const CACHE_BYTES_MIN: u64 = 4 << 30;

/// The size of each cache, large enough for all objects. Without a budget, a node on a nearly full
/// disk would store nothing.
pub(super) fn cache_bytes(scenario: &HttpScenario) -> u64 {
    CACHE_BYTES_MIN.max(2 * scenario.objects_bytes.iter().sum::<u64>())
}

/// The configuration of nginx as the origin. It serves static files, the workloads' objects from a
/// few bodies per size, and its count of requests.
pub(super) fn origin(folder: &Path, listen: SocketAddr) -> String {
    let server = format!(
        "server {{ listen {listen}; root {}; expires 1h;\n\
         location ~ ^/objects/([0-9]+)/([0-9]+)/ {{ try_files /body-$1-$2 =404; }}\n\
         location = /status {{ stub_status; }} }}",
        folder.join("files").display()
    );
    nginx(folder, 1, &format!("access_log off;\n{server}"))
}

/// The addresses that a server listens on.
#[derive(Clone, Debug)]
pub(crate) struct ServerAddresses {
    pub(crate) http1: SocketAddr,
    pub(crate) http2: SocketAddr,
    pub(crate) tls: Option<SocketAddr>,
}

impl ServerAddresses {
    /// The URL of `path` for `protocol`; `None` if the server does not support that protocol.
    pub(super) fn url(&self, protocol: Protocol, path: &str) -> Option<String> {
        let (scheme, address) = match protocol {
            Protocol::Http1 => ("http", self.http1),
            Protocol::Http2 => ("http", self.http2),
            Protocol::Http1Tls | Protocol::Http2Tls => ("https", self.tls?),
        };
        Some(format!("{scheme}://{address}{path}"))
    }
}

/// The settings of nginx as a cache.
#[derive(Clone, Debug)]
pub(crate) struct CacheOptions {
    pub(crate) origin: SocketAddr,
    pub(crate) workers: usize,
    pub(crate) cache_bytes: u64,
    /// The folder with `cert.pem` and `key.pem`.
    pub(crate) tls_folder: PathBuf,
    pub(crate) access_log: Option<PathBuf>,
}

/// The configuration of nginx as a cache.
pub(crate) fn cache(folder: &Path, addresses: &ServerAddresses, options: &CacheOptions) -> String {
    let CacheOptions { origin, workers, cache_bytes: max_size, tls_folder, access_log } = options;
    let at = folder.display();
    // A key takes 128 bytes of the zone, and only the workloads use many keys.
    let (log, zone) = match access_log {
        Some(file) => (format!("{} combined buffer=64k flush=1s", file.display()), "64m"),
        None => ("off".to_owned(), "16m"),
    };
    let tls = addresses.tls.map_or(String::new(), |tls| {
        let files = tls_folder.display();
        format!(
            "listen {tls} ssl http2; ssl_certificate {files}/cert.pem; \
             ssl_certificate_key {files}/key.pem; ssl_protocols TLSv1.2 TLSv1.3;"
        )
    });
    let server = format!(
        "access_log {log};\n\
         proxy_cache_path {at}/cache levels=1:2 keys_zone=all:{zone} max_size={max_size} inactive=1d \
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
    nginx(folder, *workers, &server)
}

/// The directives for TLS between servers of nginx, with `cert.pem` and `key.pem` from `folder`.
pub(super) fn format_internal_tls(folder: &Path) -> String {
    let at = folder.display();
    format!(
        "ssl_certificate {at}/cert.pem; ssl_certificate_key {at}/key.pem;\n\
         ssl_protocols TLSv1.3; proxy_ssl_protocols TLSv1.3;"
    )
}

/// A whole configuration file, with `servers` in its `http` block.
pub(super) fn nginx(folder: &Path, workers: usize, servers: &str) -> String {
    let at = folder.display();
    let temp_paths: String = ["client_body", "proxy", "fastcgi", "scgi", "uwsgi"]
        .iter()
        .map(|name| format!("{name}_temp_path {at}/{name};\n"))
        .collect();
    format!(
        "daemon off;\nworker_processes {workers};\npid {at}/nginx.pid;\nerror_log stderr error;\n\
         events {{ worker_connections 30000; multi_accept on; }}\n\
         http {{\n\
         sendfile on;\ntcp_nodelay on;\n\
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
