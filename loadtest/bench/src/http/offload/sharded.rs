//! The configuration of one server of sharded nginx (PURE): a front-end proxy that selects a cache by a
//! consistent hash, and one of those caches.
//!
//! nginx's cache manager sleeps for 10 s whenever it has reached `max_size`, and no option changes
//! that. At a benchmark's rates, a small cache then grows far beyond its size. So each server has a
//! second cache, `timer`, with keys but no files. The manager deletes one such key per
//! [`MANAGER_INTERVAL`], and checks the real cache each time.
//!
//! `open_file_cache` is off, because it would keep evicted files on disk. The proxy writes no
//! temporary files, which would count as writes although they rarely reach the disk.

use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

use crate::http::{PROBE_PATH, configs};

/// How often the cache manager runs while the `timer` cache has keys.
pub(super) const MANAGER_INTERVAL: Duration = Duration::from_millis(100);
/// How long the cache manager sleeps at startup, and while the `timer` cache is empty.
pub(super) const MANAGER_SLEEP: Duration = Duration::from_secs(10);
/// A request for a new path with this prefix adds a key to the `timer` cache.
pub(super) const TIMER_PREFIX: &str = "/timer/";
/// The directives for slices. A block that sets a header inherits no others.
const SLICES: &str = "slice 1m; proxy_cache_key $request_uri$slice_range; \
    proxy_set_header Range $slice_range; proxy_set_header Connection \"\";";

/// The settings shared by all servers.
pub(super) struct ShardedNginx<'a> {
    pub(super) origin: SocketAddr,
    pub(super) fronts: &'a [SocketAddr],
    pub(super) caches: &'a [SocketAddr],
    /// The size of each cache.
    pub(super) cache_bytes: u64,
    /// Whether the cache manager keeps its default limit of 100 files per iteration.
    pub(super) is_lazy: bool,
    /// Whether the caches store files in slices of 1 MiB.
    pub(super) has_slices: bool,
    /// The folder with the certificate, if fronts reach all caches over TLS, their own included.
    pub(super) tls_folder: Option<&'a Path>,
}

impl ShardedNginx<'_> {
    pub(super) fn format_config(&self, folder: &Path, number: usize) -> String {
        let Self { origin, fronts, caches, cache_bytes, is_lazy, has_slices, tls_folder } = self;
        let at = folder.display();
        let front = fronts[number];
        let cache = caches[number];
        let tls = tls_folder.map(configs::format_internal_tls).unwrap_or_default();
        let (scheme, ssl) = if tls_folder.is_some() { ("https", " ssl") } else { ("http", "") };
        let slices = if *has_slices { SLICES } else { "" };
        let shards: String = caches.iter().map(|cache| format!("server {cache}; ")).collect();
        let manager = if *is_lazy { "" } else { "manager_files=100000" };
        let interval_ms = MANAGER_INTERVAL.as_millis();
        let servers = format!(
            "access_log off;\n{tls}\n\
             proxy_cache_path {at}/cache levels=1:2 keys_zone=all:64m max_size={cache_bytes} \
             inactive=1d use_temp_path=off {manager};\n\
             proxy_cache_path {at}/timer keys_zone=timer:8m inactive=1s manager_files=1 \
             manager_sleep={interval_ms}ms;\n\
             upstream origin {{ server {origin}; keepalive 64; }}\n\
             upstream shards {{ hash $request_uri consistent; {shards}keepalive 256; \
             keepalive_requests 1000000000; }}\n\
             upstream own {{ server {front}; keepalive 1; }}\n\
             proxy_http_version 1.1; proxy_set_header Connection \"\";\n\
             proxy_buffer_size 64k; proxy_buffers 8 64k;\n\
             server {{ listen {front}; proxy_max_temp_file_size 0;\n\
             location / {{ proxy_pass {scheme}://shards; }}\n\
             location {PROBE_PATH} {{ return 200; }}\n\
             location {TIMER_PREFIX} {{ proxy_cache timer; proxy_cache_min_uses 2; \
             proxy_pass http://own{PROBE_PATH}; }} }}\n\
             server {{ listen {cache}{ssl}; open_file_cache off; proxy_cache all;\n\
             proxy_cache_revalidate on; {slices}\n\
             proxy_cache_lock on; proxy_cache_lock_age 50s; proxy_cache_lock_timeout 50s;\n\
             location / {{ proxy_pass http://origin; }} }}"
        );
        configs::nginx(folder, 1, &servers)
    }
}
