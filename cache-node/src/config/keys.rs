//! The table of all keys outside `[[site]]`, with their paths in the file, flags, variables and
//! defaults. The command line and the file reader are generated from it, and
//! `docs/configuration.md` is checked against it.

/// One key of the configuration.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Key {
    /// Its dotted path in the file.
    pub path: &'static str,
    /// Its flag, without the dashes.
    pub flag: &'static str,
    /// Its environment variable.
    pub variable: &'static str,
    /// The name of its value in the help.
    pub value: &'static str,
    /// Its default as text; empty where there is none.
    pub default: &'static str,
    /// One line of help.
    pub help: &'static str,
}

/// Defines [`KEYS`]: each row has the fields of [`Key`] in their order, and its comment is the help.
macro_rules! keys {
    ($(
        $(#[doc = $help:literal])+
        $path:literal, $flag:literal, $variable:literal, $value:literal, $default:literal;
    )+) => {
        /// All keys, in the order of the documentation.
        pub const KEYS: &[Key] = &[$(Key {
            path: $path,
            flag: $flag,
            variable: $variable,
            value: $value,
            default: $default,
            help: concat!($($help),+).trim_ascii_start(),
        }),+];
    };
}

keys! {
    /// This member's name, as in its certificate: lower-case letters, digits, '-'
    "node.name", "name", "SHOAL_NAME", "NAME", "";
    /// node: caches and serves clients; super: keeps the index; auto: a node that may be
    /// selected to keep the index too
    "node.role", "role", "SHOAL_ROLE", "node|super|auto", "node";
    /// Directory for all data; one per member
    "node.data_dir", "data-dir", "SHOAL_DATA_DIR", "DIR", "";
    /// Failure zone; nodes of the same zone are preferred as sources
    "node.zone", "zone", "SHOAL_ZONE", "ZONE", "";
    /// File with the zone, if node.zone is unset; a start waits up to 15 s while it is empty
    "node.zone_file", "zone-file", "SHOAL_ZONE_FILE", "FILE", "";
    /// Host name or address at which other members reach this one [default: cluster.listen's]
    "node.advertise", "advertise", "SHOAL_ADVERTISE", "HOST", "";
    /// Directory with the secrets that sites may name: credentials for origins, and signing keys
    "node.secrets_dir", "secrets-dir", "SHOAL_SECRETS_DIR", "DIR", "";
    /// Memory that this member may use, if that is less than the machine's and its cgroup's; at least 64MiB
    "node.memory_limit", "memory-limit", "SHOAL_MEMORY_LIMIT", "SIZE", "";
    /// The cluster's ID; data of another cluster is refused
    "cluster.id", "cluster-id", "SHOAL_CLUSTER_ID", "ID", "";
    /// Address for connections from other members (gRPC)
    "cluster.listen", "cluster-listen", "SHOAL_CLUSTER_LISTEN", "IP:PORT", "0.0.0.0:7400";
    /// Cluster addresses of super-nodes, to find the cluster; at most 64
    "cluster.super_nodes", "super-nodes", "SHOAL_SUPER_NODES", "HOST:PORT,..", "";
    /// Create the cluster on the first start; set this on exactly one super-node
    "cluster.bootstrap", "bootstrap", "SHOAL_BOOTSTRAP", "true|false", "false";
    /// With bootstrap: all former super-nodes are permanently lost, and their nodes switch to this
    /// super-node
    "cluster.replace_lost_tier", "replace-lost-tier", "SHOAL_REPLACE_LOST_TIER",
        "true|false", "false";
    /// With replace_lost_tier, from the second loss on: the id of the lost tier, which the nodes log
    "cluster.lost_tier", "lost-tier", "SHOAL_LOST_TIER", "ID", "";
    /// Number of voters selected from the auto nodes: 1, 3, 5 or 7; the same on all members
    "cluster.super_nodes_wanted", "super-nodes-wanted", "SHOAL_SUPER_NODES_WANTED", "COUNT", "3";
    /// How long a voter may be unreachable before a standby replaces it, 10s to 1h
    "cluster.replace_after", "replace-after", "SHOAL_REPLACE_AFTER", "DURATION", "15s";
    /// How long a standby must score much better than a voter to replace that voter, 10s to 24h
    "cluster.upgrade_after", "upgrade-after", "SHOAL_UPGRADE_AFTER", "DURATION", "10m";
    /// File with the cluster's secret, 32 bytes in hexadecimal; nodes need it, to hash cache keys
    "cluster.secret_file", "secret-file", "SHOAL_SECRET_FILE", "FILE", "";
    /// The cluster's CA certificate, PEM
    "cluster.tls.ca", "tls-ca", "SHOAL_TLS_CA", "FILE", "";
    /// This member's certificate, PEM
    "cluster.tls.cert", "tls-cert", "SHOAL_TLS_CERT", "FILE", "";
    /// This member's private key, PEM
    "cluster.tls.key", "tls-key", "SHOAL_TLS_KEY", "FILE", "";
    /// Use plain text between members, without authentication: for experiments
    "cluster.insecure", "insecure", "SHOAL_INSECURE", "true|false", "false";
    /// Copies of each object, 1 to 8; a full cluster keeps one copy of cold content
    "cluster.copies", "copies", "SHOAL_COPIES", "COUNT", "2";
    /// How long a node may be unreachable before its copies are re-created, 1s to 24h; 0s: never
    "cluster.repair_after", "repair-after", "SHOAL_REPAIR_AFTER", "DURATION", "2m";
    /// Maximum bytes per second that a node sends to other nodes, at least 1MiB; off: no limit
    "cluster.upload_limit", "upload-limit", "SHOAL_UPLOAD_LIMIT", "SIZE", "off";
    /// Address for clients (HTTP)
    "edge.listen", "edge-listen", "SHOAL_EDGE_LISTEN", "IP:PORT", "0.0.0.0:8080";
    /// Address for clients that use TLS; needs a certificate
    "edge.tls.listen", "edge-tls-listen", "SHOAL_EDGE_TLS_LISTEN", "IP:PORT", "0.0.0.0:8443";
    /// Default certificate chain for clients, PEM; reloaded when it changes
    "edge.tls.cert", "edge-tls-cert", "SHOAL_EDGE_TLS_CERT", "FILE", "";
    /// Private key for edge.tls.cert, PEM
    "edge.tls.key", "edge-tls-key", "SHOAL_EDGE_TLS_KEY", "FILE", "";
    /// Directory with certificates that clients select by host name; reloaded when it changes
    "edge.tls.dir", "edge-tls-dir", "SHOAL_EDGE_TLS_DIR", "DIR", "";
    /// Addresses or ranges of load balancers whose connections begin with a PROXY protocol header
    "edge.proxy_protocol_from", "proxy-protocol-from", "SHOAL_PROXY_PROTOCOL_FROM", "RANGE,..", "";
    /// Response status for a host that matches no site
    "edge.unknown_host", "unknown-host", "SHOAL_UNKNOWN_HOST", "421|404", "421";
    /// Path for load balancers, on all hosts: 200 while the node serves clients, else 503
    "edge.health_path", "health-path", "SHOAL_HEALTH_PATH", "PATH|off", "/.well-known/shoal/health";
    /// Maximum client connections at a time, 1 to 1000000
    "edge.connections_max", "connections-max", "SHOAL_CONNECTIONS_MAX", "COUNT", "8192";
    /// How long a client's connection stays open without a request, 1s to 1h; keep it longer than
    /// the load balancer's
    "edge.idle_timeout", "idle-timeout", "SHOAL_IDLE_TIMEOUT", "DURATION", "75s";
    /// A client is told to reconnect when its connection has between half of this age and all of it,
    /// so that load reaches new nodes; up to 24h, or 0s for never
    "edge.connection_age", "connection-age", "SHOAL_CONNECTION_AGE", "DURATION", "3m";
    /// Memory for buffering the uploads and uncached responses of slow clients, for all sites; by
    /// default at most 1/16 of the memory limit
    "edge.buffer_memory", "buffer-memory", "SHOAL_BUFFER_MEMORY", "SIZE", "64MiB";
    /// How long a node keeps serving after a stop signal, 0s to 10m
    "edge.stop_wait", "stop-wait", "SHOAL_STOP_WAIT", "DURATION", "5s";
    /// How long requests in flight may take to finish after edge.stop_wait, 0s to 1h
    "edge.finish_within", "finish-within", "SHOAL_FINISH_WITHIN", "DURATION", "20s";
    /// Access log file, with one line per response; the lines contain URLs [default: none]
    "edge.access_log", "access-log", "SHOAL_ACCESS_LOG", "FILE", "";
    /// Format of the access log
    "edge.access_log_format", "access-log-format", "SHOAL_ACCESS_LOG_FORMAT",
        "json|common|combined", "json";
    /// Client addresses in the access log; truncated: only their networks
    "edge.access_log_addresses", "access-log-addresses", "SHOAL_ACCESS_LOG_ADDRESSES",
        "none|truncated|full", "truncated";
    /// Proxy for requests to origins: http://[USER:PASSWORD@]HOST:PORT; environment, for HTTPS_PROXY,
    /// HTTP_PROXY and NO_PROXY; or off [default: off]
    "egress.proxy", "egress-proxy", "SHOAL_EGRESS_PROXY", "URL", "";
    /// Domains, addresses and address ranges that are reached without the proxy
    "egress.no_proxy", "egress-no-proxy", "SHOAL_EGRESS_NO_PROXY", "HOST,..", "";
    /// Hosts that may receive this node's AWS identity, for S3 and ECR [default: none]
    "identity.aws_hosts", "aws-hosts", "SHOAL_AWS_HOSTS", "HOST,..", "";
    /// Hosts that may receive this node's Google identity, for Cloud Storage and Artifact Registry
    /// [default: none]
    "identity.google_hosts", "google-hosts", "SHOAL_GOOGLE_HOSTS", "HOST,..", "";
    /// Hosts that may receive this node's Azure identity, for Blob Storage and ACR [default: none]
    "identity.azure_hosts", "azure-hosts", "SHOAL_AZURE_HOSTS", "HOST,..", "";
    /// Address for /livez, /readyz, /metrics, /status and control calls
    "admin.listen", "admin-listen", "SHOAL_ADMIN_LISTEN", "IP:PORT", "0.0.0.0:9400";
    /// Certificate chain of the admin listener, PEM; with it, the listener serves only HTTPS
    "admin.tls.cert", "admin-tls-cert", "SHOAL_ADMIN_TLS_CERT", "FILE", "";
    /// Private key for admin.tls.cert, PEM
    "admin.tls.key", "admin-tls-key", "SHOAL_ADMIN_TLS_KEY", "FILE", "";
    /// CA of other members' admin listeners, PEM [default: cluster.tls.ca's]
    "admin.tls.ca", "admin-tls-ca", "SHOAL_ADMIN_TLS_CA", "FILE", "";
    /// Folder with a JSON file per site that another program manages; changes by hand name its `owner`
    "admin.site_owners_dir", "site-owners-dir", "SHOAL_SITE_OWNERS_DIR", "DIR", "";
    /// Maximum bytes on disk, for bodies and metadata, at least 16MiB; by default derived from the
    /// free disk space
    "store.budget", "store-budget", "SHOAL_STORE_BUDGET", "SIZE", "";
    /// Nodes that share the disk, 1 to 1000; without store.budget they split the free space
    "store.disk_nodes", "store-disk-nodes", "SHOAL_STORE_DISK_NODES", "COUNT", "1";
    /// Evict while less of the disk is free, 0 to 50; the store still keeps 1 % of the disk
    "store.keep_free_percent", "store-keep-free-percent", "SHOAL_STORE_KEEP_FREE_PERCENT",
        "PERCENT", "0";
    /// Maximum bytes of bodies in memory, 1MiB to store.budget; by default 1/32 to 1/8 of the memory
    /// limit
    "store.memory", "store-memory", "SHOAL_STORE_MEMORY", "SIZE", "192MiB";
    /// Maximum objects stored, 4096 to 67108864, each using 128 bytes of memory; by default
    /// derived from the budget and the memory limit
    "store.objects", "store-objects", "SHOAL_STORE_OBJECTS", "COUNT", "";
    /// Share of the store that pinned content may take, 0 to 90
    "store.pin_percent", "store-pin-percent", "SHOAL_STORE_PIN_PERCENT", "PERCENT", "50";
    /// Format of log lines
    "log.format", "log-format", "SHOAL_LOG_FORMAT", "human|json", "human";
    /// error, warn, info, debug or trace; or tracing directives. The default has the effect of
    /// info,openraft=off
    "log.level", "log-level", "SHOAL_LOG_LEVEL", "LEVEL", "info,openraft=warn";
    /// Collector for traces, OTLP over gRPC: http://HOST:4317 or https:// [default: none]
    "telemetry.otlp.endpoint", "otlp-endpoint", "SHOAL_OTLP_ENDPOINT", "URL", "";
    /// Fraction of the traces starting here that are exported, 0 to 1; a client's traceparent
    /// overrides it
    "telemetry.otlp.ratio", "otlp-ratio", "SHOAL_OTLP_RATIO", "RATIO", "1";
}

/// The variable that names the configuration file; equivalent to `--config`.
pub const CONFIG_VARIABLE: &str = "SHOAL_CONFIG";
/// The prefix of all variables of Shoal.
pub const VARIABLE_PREFIX: &str = "SHOAL_";

/// The key at `path`.
pub fn by_path(path: &str) -> Option<&'static Key> {
    KEYS.iter().find(|key| key.path == path)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn paths_flags_and_variables_are_distinct() {
        let distinct = |of: fn(&Key) -> &'static str| KEYS.iter().map(of).collect::<BTreeSet<_>>();
        assert_eq!(distinct(|key| key.path).len(), KEYS.len());
        assert_eq!(distinct(|key| key.flag).len(), KEYS.len());
        assert_eq!(distinct(|key| key.variable).len(), KEYS.len());
        assert!(KEYS.iter().all(|key| key.variable.starts_with(VARIABLE_PREFIX)));
    }

    /// For a Service called "shoal-x", Kubernetes sets variables such as `SHOAL_X_PORT` in every
    /// container. Shoal's own variables must not collide with them.
    #[test]
    fn no_variable_looks_like_a_kubernetes_service_link() {
        for key in KEYS {
            let linked = ["_SERVICE_HOST", "_SERVICE_PORT", "_PORT"];
            assert!(!linked.iter().any(|end| key.variable.ends_with(end)), "{}", key.variable);
            assert!(!key.variable.contains("_PORT_"), "{}", key.variable);
        }
    }
}
