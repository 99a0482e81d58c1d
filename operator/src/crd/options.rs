//! Options of members that have no field of their own, by their keys in `docs/configuration.md`.
//! Members receive them as environment variables. If they refuse a value, the change stops at the
//! first pod.

use std::collections::BTreeMap;

use schemars::{Schema, SchemaGenerator};
use serde_json::{Map, Value, json};

/// Options by key.
pub type Options = BTreeMap<String, Value>;

/// A key, its variable, and the schema of its value.
type OptionDefinition = (&'static str, &'static str, fn() -> Value);

/// The keys that users may set.
pub const SUPPORTED_OPTIONS: [OptionDefinition; 21] = [
    ("cluster.repair_after", "SHOAL_REPAIR_AFTER", || {
        text(
            "^[0-9]+(ms|s|m|h)$",
            "How long a node may be unreachable before its copies are re-created",
        )
    }),
    ("cluster.upload_limit", "SHOAL_UPLOAD_LIMIT", || {
        text(
            "^([1-9][0-9]*(MiB|GiB)|off)$",
            "Maximum bytes per second that a node sends to other nodes",
        )
    }),
    ("edge.unknown_host", "SHOAL_UNKNOWN_HOST", || {
        json!({ "type": "integer", "enum": [404, 421],
            "description": "Status for a host that no site has" })
    }),
    ("edge.health_path", "SHOAL_HEALTH_PATH", || {
        text("^(/[^ ]*|off)$", "Path for load balancers, on all hosts, or off")
    }),
    ("edge.connections_max", "SHOAL_CONNECTIONS_MAX", || {
        number(1, 1_000_000, "Maximum client connections at a time")
    }),
    ("edge.idle_timeout", "SHOAL_IDLE_TIMEOUT", || {
        text("^[0-9]+(ms|s|m|h)$", "How long a client's connection stays open without a request")
    }),
    ("edge.connection_age", "SHOAL_CONNECTION_AGE", || {
        text("^[0-9]+(ms|s|m|h)$", "Highest age at which a client is told to reconnect, or 0s")
    }),
    ("edge.buffer_memory", "SHOAL_BUFFER_MEMORY", || {
        text("^[0-9]+(B|KiB|MiB|GiB)$", "Memory for the uploads and responses of slow clients")
    }),
    ("edge.proxy_protocol_from", "SHOAL_PROXY_PROTOCOL_FROM", || {
        text("^[0-9A-Fa-f:./, ]+$", "Ranges that send the PROXY protocol, separated by commas")
    }),
    ("edge.access_log", "SHOAL_ACCESS_LOG", || {
        text("^/[^ ]+$", "File for one line per response, such as /dev/stdout for the pod's log")
    }),
    ("edge.access_log_format", "SHOAL_ACCESS_LOG_FORMAT", || {
        one_of(&["json", "common", "combined"], "Format of its lines")
    }),
    ("edge.access_log_addresses", "SHOAL_ACCESS_LOG_ADDRESSES", || {
        one_of(&["none", "truncated", "full"], "Client addresses in it")
    }),
    ("egress.proxy", "SHOAL_EGRESS_PROXY", || {
        text("^[^@ ]+$", "Proxy for origins, as a URL without a login, environment, or off")
    }),
    ("egress.no_proxy", "SHOAL_EGRESS_NO_PROXY", || {
        text("^[^ ]+$", "Hosts that are reached without it, separated by commas")
    }),
    ("identity.aws_hosts", "SHOAL_AWS_HOSTS", || identity_hosts("AWS")),
    ("identity.google_hosts", "SHOAL_GOOGLE_HOSTS", || identity_hosts("Google")),
    ("identity.azure_hosts", "SHOAL_AZURE_HOSTS", || identity_hosts("Azure")),
    ("store.keep_free_percent", "SHOAL_STORE_KEEP_FREE_PERCENT", || {
        number(0, 50, "Percentage of the disk that a node leaves free; 20 with Ephemeral storage")
    }),
    ("store.objects", "SHOAL_STORE_OBJECTS", || {
        number(4_096, 67_108_864, "Maximum objects stored")
    }),
    ("store.pin_percent", "SHOAL_STORE_PIN_PERCENT", || {
        number(0, 90, "Percentage of a node's store that pins may take")
    }),
    ("log.format", "SHOAL_LOG_FORMAT", || one_of(&["human", "json"], "Format of log lines")),
];

fn text(pattern: &str, description: &str) -> Value {
    json!({ "type": "string", "maxLength": 256, "pattern": pattern, "description": description })
}

fn identity_hosts(cloud: &str) -> Value {
    let description =
        format!("Hosts that may receive the nodes' {cloud} identity, separated by commas");
    json!({ "type": "string", "maxLength": 4096, "pattern": "^[^@]*$", "description": description })
}

fn number(least: u64, most: u64, description: &str) -> Value {
    json!({ "type": "integer", "minimum": least, "maximum": most, "description": description })
}

fn one_of(words: &[&str], description: &str) -> Value {
    json!({ "type": "string", "enum": words, "description": description })
}

/// The schema of [`Options`].
pub(super) fn schema(_: &mut SchemaGenerator) -> Schema {
    let properties: Map<String, Value> =
        SUPPORTED_OPTIONS.iter().map(|(key, _, values)| ((*key).to_owned(), values())).collect();
    schemars::json_schema!({ "type": "object", "properties": properties })
}

/// The environment variables for the options of a cluster and of a pool. The pool's options take
/// precedence.
pub fn variables<'a>(
    cluster: &'a Options,
    pool: &'a Options,
) -> impl Iterator<Item = (&'static str, String)> + 'a {
    SUPPORTED_OPTIONS.iter().filter_map(|(key, variable, _)| {
        let value = pool.get(*key).or_else(|| cluster.get(*key))?;
        Some((*variable, value.as_str().map_or_else(|| value.to_string(), str::to_owned)))
    })
}
