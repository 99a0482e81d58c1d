//! The values that generated sites give to each key of the site model.
//!
//! Booleans and enumerations need no entry, because the schema lists their values. Every other key
//! needs values here, or a reason in [`NOT_GENERATED`].
//!
//! Invariant: no value makes a false statement about the origin. For example, no site declares the
//! session cookie harmless.

use serde_json::Value;
use shoal_http::config::schema::{properties, site_schema, value_types};

/// The prefix of the configuration keys of path rules.
pub(super) const RULE: &str = "path[].";

const NO_TLS: &str = "the mock origins do not speak TLS; the process tests cover these keys";
const NO_CLOUD: &str = "a node would contact a cloud's token service; the process tests imitate it";
const OWN_TEST: &str = "denials.rs adds deny rules to generated sites, and has its own oracle";

/// Keys and tables that no site has, each with the reason.
pub(super) const NOT_GENERATED: [(&str, &str); 6] = [
    ("regions", "every purge would wait for other clusters; a seeded process test starts them"),
    ("path[].deny", OWN_TEST),
    ("path[].message", OWN_TEST),
    ("origin_tls", NO_TLS),
    ("credentials.identity", NO_CLOUD),
    ("credentials.registry_identities", NO_CLOUD),
];

/// A JSON list of values for each key. A key of a path rule falls back to the site's key.
/// `{main}`, `{spare}` and `{other}` stand for the mock servers, `{host}` for the site's host.
///
/// Limits and timeouts are generous. The other family of scenarios exhausts them.
const VALUES: &[(&str, &str)] = &[
    ("between_bytes_timeout_ms", r#"[45000, "1min"]"#),
    ("browser_ttl.files_s", "[600]"),
    ("browser_ttl.pages_s", "[0]"),
    ("budget.bytes_per_s", r#"["100MiB"]"#),
    ("budget.concurrent_requests", "[64]"),
    ("budget.max_pause_s", "[0, 5]"),
    ("budget.node_requests", "[2, 64]"),
    ("budget.requests_per_s", "[10000]"),
    ("budget.wait_ms", "[30000]"),
    ("buffer.request_bytes", "[0, 4]"),
    ("buffer.request_pause_ms", "[5000]"),
    ("buffer.response_bytes", "[0, 16]"),
    ("bypass_if.headers", r#"[["X-Api-Key", "x-preview"], ["private-*=*run*"]]"#),
    ("bypass_if.query", r#"[["token", "preview"], ["Tick*=*run*"]]"#),
    ("client_limits.burst_s", "[5]"),
    ("client_limits.exempt", r#"[["127.122.0.0/16"]]"#),
    ("client_limits.misses_per_s", "[1000]"),
    ("client_limits.requests_per_min", "[60000]"),
    ("client_limits.requests_per_s", "[1000]"),
    ("compress.codings", r#"[["gzip"], ["zstd", "gzip"]]"#),
    ("compress.max_bytes", "[10000]"),
    ("compress.min_bytes", "[20]"),
    ("compress.types", r#"[["text/plain"]]"#),
    ("connect_timeout_ms", "[20000]"),
    ("cookies.bypass", r#"[["session"], ["sess*", "preview"], ["@sessions"]]"#),
    ("cookies.drop", r#"[["_ga*"], ["_g*", "_fbp"], ["@analytics", "banner"]]"#),
    ("cookies.harmless", r#"[["ban*"], ["banner", "lang"]]"#),
    ("cookies.keep", r#"[[], ["lang"], ["lang", "session"]]"#),
    ("cookies.strip", r#"[["@analytics"], ["_g*", "banner"]]"#),
    ("credentials.paths", r#"[["/static/*"], ["/docs/*", "/account/*"]]"#),
    ("credentials.region", r#"["eu-west-1"]"#),
    ("credentials.registries", r#"[{"second.test": "site-secret"}]"#),
    ("credentials.secret", r#"["site-secret"]"#),
    ("credentials.service", r#"["storage"]"#),
    ("credentials.token_hosts", r#"[["{spare:ip}"]]"#),
    ("error_pages", r#"[{"5xx": "<p>back soon"}, {"403": "<p>no entry"}]"#),
    ("files.default_s", "[600]"),
    ("files.extensions", r#"[["css", "jar"]]"#),
    ("files.no_cache_s", "[1]"),
    ("files.paths", r#"[["/static/*"], ["/account/*"]]"#),
    ("first_byte_timeout_ms", "[90000]"),
    ("follow", r#"[["{other:ip}"]]"#),
    ("forwarded.address_header", r#"["x-forwarded-for", "x-real-ip", "forwarded"]"#),
    ("forwarded.trust", r#"[["127.130.0.0/15"]]"#),
    ("health.every_ms", "[60000]"),
    ("health.failures", "[1, 1000]"),
    ("health.path", r#"["/health"]"#),
    ("health.retry_ms", "[1000]"),
    ("hosts", r#"[["{host}", "www.{host}"], ["{host}", "*.{host}"]]"#),
    ("https.port", "[8443]"),
    ("key.cookies", r#"[["lang"], ["lang", "session"], ["session"]]"#),
    ("key.headers", r#"[["x-tenant"], ["X-Team"], ["x-tenant", "x-api-key", "private-token"]]"#),
    ("key.ignore", r#"[["utm_*"], ["utm_*", "v"], ["@tracking"]]"#),
    ("key.query", r#"["none", ["v"], ["v", "token"]]"#),
    ("links", r#"[["{other}"]]"#),
    ("max_object_bytes", r#"[50, "1MiB", "1GiB"]"#),
    ("max_upload_bytes", r#"["1MiB"]"#),
    ("methods", r#"[["GET", "HEAD"], ["GET", "HEAD", "POST", "PURGE"]]"#),
    ("more_origins", r#"[["http://{spare}"]]"#),
    ("name", r#"["{name}"]"#),
    ("origin", r#"["http://{main}"]"#),
    ("origin_host", r#"["backend.test"]"#),
    ("origin_path", r#"["/www"]"#),
    ("pages.fallback", r#"["/index.html"]"#),
    ("pages.index", r#"["index.html"]"#),
    ("parent_token", r#"["region-token"]"#),
    ("path[].bypass_if.headers", r#"[["X-Api-Key", "x-preview"], ["private-*=*run*"], []]"#),
    ("path[].bypass_if.query", r#"[["token", "preview"], ["Tick*=*run*"], []]"#),
    ("path[].cookies.bypass", r#"[["session"], ["sess*", "preview"], ["preview"], []]"#),
    ("path[].extensions", r#"[["css"], ["JAR", "tgz", "html"]]"#),
    ("path[].glob", r#"["/api/*", "/account/*", "*.css", "/account/*.html", "*/r*.jar"]"#),
    ("path[].key.cookies", r#"[["lang"], ["lang", "session"], ["session"], []]"#),
    ("path[].more_origins", r#"[["http://{spare}"], ["http://{other}"]]"#),
    ("path[].origin", r#"["http://{other}"]"#),
    ("path[].origin_host", r#"["route.test"]"#),
    ("path[].origin_path", r#"["/mounted/app"]"#),
    ("path[].prefix", r#"["/static/", "/api/", "/account/"]"#),
    ("path[].request_headers.set", r#"[{"x-route": "rule"}]"#),
    ("path[].response_headers.set", r#"[{"x-route": "rule"}]"#),
    (
        "preset",
        r#"["apt", "cargo", "conda", "dnf", "go", "helm", "huggingface", "maven", "npm",
                   "ollama", "pypi", "registry", "s3", "app", "nextjs", "static", "video", "wordpress"]"#,
    ),
    // Bob's range, and that of the load balancers, whose rights no visitor may get.
    ("purge.from", r#"[["127.123.0.0/16", "127.130.0.0/15"]]"#),
    ("purge.pass_tags_to", r#"[["127.122.0.0/16"]]"#),
    ("purge_webhook.secret", r#"["webhook-secret"]"#),
    ("purge_webhook.url", r#"["http://{other}/purged"]"#),
    ("registries", r#"[["second.test=http://{spare}"]]"#),
    ("request_headers.remove", r#"[["x-debug"], ["x-tenant"]]"#),
    ("request_headers.set", r#"[{"x-site": "blue"}, {"x-site": "green"}]"#),
    ("response_headers.remove", r#"[["x-powered-by"]]"#),
    ("response_headers.set", r#"[{"x-site": "blue"}]"#),
    ("rights.credential_headers", r#"[["x-api-key"], ["user-agent"]]"#),
    ("rights.credential_parameters", r#"[["ticket"]]"#),
    ("rights.harmless_headers", r#"[["x-debug"], ["x-deb*"]]"#),
    ("rights.harmless_parameters", r#"[["utm_source"]]"#),
    ("rights.remember_s", "[0, 1, 600]"),
    ("signed_urls.keys", r#"[["signing-a"], ["signing-b", "signing-a"]]"#),
    ("signed_urls.unsigned_prefixes", r#"[["/static/"]]"#),
    ("tags", r#"[["xkey"]]"#),
    ("targeted", r#"[[], ["cdn-cache-control"]]"#),
    ("ttl.default_s", r#"[1, 600, "10min"]"#),
    ("ttl.forced_s", "[1, 600, 600]"),
    ("ttl.max_s", "[1, 600]"),
    ("ttl.min_s", "[1, 600]"),
    ("ttl.negative_s", r#"[{"404": 600}, {"403": 600, "404": 1}]"#),
    ("ttl.stale_after_ms", "[20000]"),
    ("ttl.stale_if_error_s", "[600]"),
    ("ttl.stale_while_revalidate_s", "[600]"),
    ("upgrade.idle_ms", "[60000]"),
    ("upgrade.max", "[4]"),
    ("upgrade.protocols", r#"[["websocket"]]"#),
];

/// A key of the site model that is not a table, such as `ttl.min_s` or `path[].key.sort`.
pub(super) struct ModelKey {
    pub(super) name: String,
    /// Empty if the key is not generated.
    pub(super) values: Vec<Value>,
}

/// Whether `key` is `table`, or one of its keys.
pub(super) fn is_within(key: &str, table: &str) -> bool {
    key.strip_prefix(table).is_some_and(|rest| rest.is_empty() || rest.starts_with(['.', '[']))
}

/// All keys of the site model.
pub(super) fn list_model_keys() -> Vec<ModelKey> {
    let mut keys = Vec::new();
    collect_keys("", site_schema(), &mut keys);
    // Another build may be older than a key.
    let unknown = crate::read_variable("UNKNOWN_KEYS").unwrap_or_default();
    keys.retain(|key| !unknown.split(',').any(|it| it == key.name.trim_start_matches(RULE)));
    keys
}

fn collect_keys(prefix: &str, table: &Value, keys: &mut Vec<ModelKey>) {
    for (name, schema) in properties(table) {
        let name = format!("{prefix}{name}");
        if schema["properties"].is_object() {
            collect_keys(&format!("{name}."), schema, keys);
        } else if schema["items"]["properties"].is_object() {
            collect_keys(&format!("{name}[]."), &schema["items"], keys);
        } else {
            keys.push(ModelKey { values: list_values(&name, schema), name });
        }
    }
}

fn list_values(key: &str, schema: &Value) -> Vec<Value> {
    if NOT_GENERATED.iter().any(|(table, _)| is_within(key, table)) {
        return Vec::new();
    }
    let find = |key: &str| VALUES.iter().find(|(own, _)| *own == key);
    if let Some((_, list)) = find(key).or_else(|| find(key.trim_start_matches(RULE))) {
        return serde_json::from_str(list).unwrap();
    }
    let mut values = schema["enum"].as_array().cloned().unwrap_or_default();
    if value_types(schema) == ["boolean"] {
        values = vec![true.into(), false.into()];
    }
    values.retain(|value| *value != schema["default"]);
    values
}
