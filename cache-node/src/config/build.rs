//! Builds a [`Config`] from settings: checks each key's type and range, then the rules between
//! keys.

use std::net::SocketAddr;
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use http::StatusCode;
use shoal_base::input;
use shoal_base::membership::ConfiguredRole;
use shoal_base::secrets::{SecretFile, display_path, variable};
use shoal_base::telemetry::OtlpConfig;
use shoal_base::tls::{HTTP1, Security, ServedError, ServedTls, TlsFiles};
use shoal_http::config::client_features::IpRange;
use shoal_http::site::SiteConfig;
use shoal_proto::levels::LEVEL_EXPECTED;
use shoal_proto::units::{SIZE_EXPECTED, format_size, parse_duration, parse_size};
use shoal_server::{AccessAddresses, AccessFormat};
use shoal_store::{BUDGET_BYTES_MIN, OBJECTS_MAX, OBJECTS_MIN};
use shoal_tier::supernode::selection::SelectionConfig;

use super::keys::by_path;
use super::problem::SettingSource;
use super::settings::SettingsReader;
use super::values::{self, choice, count};
use super::{
    AccessLogConfig, AdminConfig, CacheConfig, ClusterConfig, ClusterSecret, Config, EdgeConfig,
    LogConfig, LogFormat, NodeConfig, StoreConfig, machine, memory,
};
use crate::admin::Trust;
use crate::admin::tokens::Tokens;

/// Most addresses in `cluster.super_nodes`.
const SUPER_NODES_MAX: usize = 64;
/// Most ranges in `edge.proxy_protocol_from`.
const PROXY_RANGES_MAX: usize = 64;
/// Smallest memory cache.
const MEMORY_BYTES_MIN: u64 = 1024 * 1024;

const BOOL_EXPECTED: &str = "true or false";
const FILE_EXPECTED: &str = "the path of a file";

impl SettingsReader<'_> {
    /// Builds the configuration; returns `None` only if a problem was reported.
    pub(super) fn config(mut self, sites: Vec<SiteConfig>, tokens: Tokens) -> Option<Config> {
        let roles = ConfiguredRole::ALL.map(|role| (role.name(), role));
        let role = self.optional("node.role", "\"node\", \"super\" or \"auto\"", choice(&roles));
        let node = self.node(role);
        let cluster = self.cluster(role);
        let admin = self.admin(tokens);
        let limit_bytes = node
            .memory_limit_bytes
            .zip(role)
            .map(|(limit, role)| memory::cache_limit_bytes(limit, role));
        let edge = self.edge(limit_bytes);
        let store = self.store(limit_bytes);
        let egress = self.egress(&variable);
        let log = LogConfig {
            format: self.value(
                "log.format",
                "\"human\" or \"json\"",
                choice(&[("human", LogFormat::Human), ("json", LogFormat::Json)]),
            ),
            level: self.value("log.level", LEVEL_EXPECTED, values::parse_log_level),
        };
        let otlp = self.otlp();
        self.check_distinct("cluster.listen", "admin.listen");
        if role.is_some_and(ConfiguredRole::caches) {
            self.check_distinct("cluster.listen", "edge.listen");
            self.check_distinct("admin.listen", "edge.listen");
        }
        let caches = role != Some(ConfiguredRole::Super);
        if !caches {
            self.refuse_node_only_flags();
        }
        let identities = self.read_identities(caches);
        let cluster = cluster?;
        let secret = if caches { cluster.secret.clone() } else { None };
        let cache =
            secret.map(|secret| CacheConfig { secret, edge, egress, identities, store, sites });
        Some(Config { node, cluster, admin, cache, log, otlp, warnings: Vec::new() })
    }

    fn node(&mut self, role: Option<ConfiguredRole>) -> NodeConfig {
        const SECRETS: &str = "node.secrets_dir";
        let name = self.required("node.name", values::NAME_EXPECTED, values::parse_name);
        let data_dir = self.required_path("node.data_dir", "the path of a directory");
        let zone = self.value("node.zone", "at most 128 bytes of text", values::parse_zone);
        let advertise = self.advertise();
        let secrets_dir = self.path(SECRETS);
        if let Some(missing) = secrets_dir.as_deref().filter(|folder| !folder.is_dir()) {
            let expected = "an existing directory that this process may read";
            self.report_invalid(SECRETS, &display_path(missing), expected);
        }
        let limit = self.optional("node.memory_limit", "a size of at least 64MiB", |text| {
            parse_size(text).filter(|bytes| *bytes >= 64 << 20)
        });
        NodeConfig {
            memory_limit_bytes: limit.into_iter().chain(machine::memory_bytes()).min(),
            name: name.unwrap_or_default(),
            role: role.unwrap_or_default(),
            data_dir: data_dir.unwrap_or_default(),
            zone,
            zone_file: self.path("node.zone_file"),
            advertise: advertise.unwrap_or_default(),
            secrets_dir,
        }
    }

    fn advertise(&mut self) -> Option<String> {
        const KEY: &str = "node.advertise";
        const EXPECTED: &str = "a host name or address without a port, reachable by other members";
        if self.is_set(KEY) {
            return self.optional(KEY, EXPECTED, values::parse_host);
        }
        let listen = self.peek_listen("cluster.listen")?;
        if listen.ip().is_unspecified() {
            let why = format!(
                "{EXPECTED}, since cluster.listen is {listen}, which other members cannot connect to"
            );
            self.report_missing(KEY, &why);
        }
        Some(listen.ip().to_string())
    }

    fn cluster(&mut self, role: Option<ConfiguredRole>) -> Option<ClusterConfig> {
        const ID_EXPECTED: &str = "1 to 64 letters, digits, '-', '_' or '.'";
        const REPLACE: &str = "cluster.replace_lost_tier";
        const LOST: &str = "cluster.lost_tier";
        const SECRET: &str = "cluster.secret_file";
        let id = self.required("cluster.id", ID_EXPECTED, |text| text.parse().ok());
        let listen = self.listen("cluster.listen");
        let bootstrap = self.optional("cluster.bootstrap", BOOL_EXPECTED, values::parse_boolean);
        let replace_lost_tier = self.value(REPLACE, BOOL_EXPECTED, values::parse_boolean);
        if replace_lost_tier && bootstrap == Some(false) {
            let what = "is true, cluster.bootstrap is false; expected both, since only a founder \
                        replaces a lost tier";
            self.report(REPLACE, what);
        }
        let lost_tier = self.optional(LOST, "the number in the nodes' logs", count(1..=u64::MAX));
        if lost_tier.is_some() && !replace_lost_tier {
            self.report(
                LOST,
                "is set, cluster.replace_lost_tier is false; expected both or neither",
            );
        }
        let super_nodes = self.super_nodes(role, bootstrap);
        if bootstrap == Some(true) && role == Some(ConfiguredRole::Node) {
            let what = "is true, node.role is \"node\"; expected false, since super-nodes found \
                        clusters";
            self.report("cluster.bootstrap", what);
        }
        let selection = self.selection();
        let security = self.security();
        let copies = self.value("cluster.copies", "1 to 8", count(1..=8));
        let repair_expected = "0s, or a duration of 1s to 24h";
        let repair_after = self.value("cluster.repair_after", repair_expected, |text| {
            parse_duration(text)
                .filter(Duration::is_zero)
                .or_else(|| duration(text, 1..=24 * 3_600))
        });
        let upload_expected = "off, or a size per second of at least 1MiB";
        let upload_limit = self.value("cluster.upload_limit", upload_expected, |text| match text {
            "off" => Some(None),
            size => {
                parse_size(size).filter(|bytes| *bytes >= 1 << 20).map(std::num::NonZeroU64::new)
            }
        });
        let secret = self.secret(SECRET, role);
        let secret_file = self.settings.get(SECRET).map(|setting| setting.value.to_string());
        Some(ClusterConfig {
            id: id?,
            listen,
            super_nodes,
            bootstrap: bootstrap?,
            replace_lost_tier,
            lost_tier: lost_tier.unwrap_or_default(),
            selection,
            security: security?,
            copies,
            repair_after,
            upload_limit,
            secret,
            secret_file: secret_file.unwrap_or_default(),
        })
    }

    fn super_nodes(
        &mut self,
        role: Option<ConfiguredRole>,
        bootstrap: Option<bool>,
    ) -> Vec<String> {
        const KEY: &str = "cluster.super_nodes";
        const EXPECTED: &str = "host:port of a super-node's cluster listener";
        let found = self.list(KEY, EXPECTED, values::parse_host_port);
        if found.len() > SUPER_NODES_MAX {
            let count = format!("{} addresses", found.len());
            self.report_invalid(KEY, &count, &format!("at most {SUPER_NODES_MAX}"));
        }
        let alone = role.is_some_and(ConfiguredRole::can_found) && bootstrap != Some(false);
        let written = self.settings.get(KEY).map(|setting| setting.value.to_string());
        if !alone && matches!(written.as_deref(), None | Some("" | "[]")) {
            self.report_missing(KEY, "at least one super-node, to find the cluster");
        }
        found
    }

    pub(super) fn selection(&mut self) -> SelectionConfig {
        let voters = self.value("cluster.super_nodes_wanted", "1, 3, 5 or 7", |text| {
            text.parse().ok().filter(|count| [1, 3, 5, 7].contains(count))
        });
        let mut delay_ms = |path, expected, seconds| {
            let delay = self.value(path, expected, |text| duration(text, seconds));
            u64::try_from(delay.as_millis()).unwrap_or(u64::MAX)
        };
        let hour = "a duration of 10s to 1h";
        let day = "a duration of 10s to 24h";
        SelectionConfig {
            voters,
            replace_after_ms: delay_ms("cluster.replace_after", hour, 10..=3_600),
            upgrade_after_ms: delay_ms("cluster.upgrade_after", day, 10..=24 * 3_600),
        }
    }

    fn security(&mut self) -> Option<Security> {
        const KEYS: [&str; 3] = ["cluster.tls.ca", "cluster.tls.cert", "cluster.tls.key"];
        let insecure = self.optional("cluster.insecure", BOOL_EXPECTED, values::parse_boolean)?;
        match (insecure, KEYS.into_iter().find(|key| self.is_set(key))) {
            (true, None) => return Some(Security::Insecure),
            (true, Some(given)) => {
                let tls = self.source(given);
                let what = format!("is true, and {tls} is set too; expected one of the two");
                self.report("cluster.insecure", &what);
            }
            (false, None) => self.report_missing(
                "cluster.tls",
                "ca, cert and key for mutual TLS, or cluster.insecure = true for plain text",
            ),
            (false, Some(_)) => {
                let [ca, cert, key] = self.files(KEYS)?;
                match Security::from_files(&TlsFiles { ca, cert, key }) {
                    Ok(security) => return Some(security),
                    Err(error) => self.report(error.key, &format!("cannot be used: {error}")),
                }
            }
        }
        None
    }

    fn secret(
        &mut self,
        path: &'static str,
        role: Option<ConfiguredRole>,
    ) -> Option<ClusterSecret> {
        if !self.is_set(path) && role.is_some_and(ConfiguredRole::caches) {
            self.report_missing(path, "a file with 32 bytes in hexadecimal");
        }
        let file = self.path(path)?;
        let expected = match SecretFile::read(&file) {
            Ok(secret) => match secret.single_word().ok().and_then(values::parse_secret) {
                Some(secret) => return Some(secret),
                None => "a file with 32 bytes in hexadecimal, 64 digits".to_owned(),
            },
            Err(error) => format!("a readable file ({})", error.reason()),
        };
        self.report_invalid(path, &display_path(&file), &expected);
        None
    }

    /// Refuses node-only flags on a super-node. A shared file or environment may contain node keys,
    /// but a flag is always meant for this member.
    fn refuse_node_only_flags(&mut self) {
        for path in self.settings.flags() {
            if path.starts_with("edge.") || path.starts_with("store.") {
                self.report(path, "does not apply: node.role is \"super\"; omit the flag");
            }
        }
    }

    fn edge(&mut self, limit_bytes: Option<u64>) -> EdgeConfig {
        const HEALTH_EXPECTED: &str =
            "a path in ASCII such as \"/healthy\", without a query, or off";
        let hosts = [("421", StatusCode::MISDIRECTED_REQUEST), ("404", StatusCode::NOT_FOUND)];
        let connections = count(1..=1_000_000);
        EdgeConfig {
            listen: self.listen("edge.listen"),
            unknown_host: self.value("edge.unknown_host", "421 or 404", choice(&hosts)),
            health_path: self.value("edge.health_path", HEALTH_EXPECTED, values::parse_health_path),
            connections_max: self.value("edge.connections_max", "1 to 1000000", connections),
            idle_timeout: self.value("edge.idle_timeout", "a duration of 1s to 1h", |text| {
                duration(text, 1..=3_600)
            }),
            connection_age: self.value("edge.connection_age", "a duration of 0s to 24h", |text| {
                duration(text, 0..=86_400)
            }),
            buffer_bytes: self
                .read_memory_size("edge.buffer_memory", limit_bytes, memory::BUFFER_DIVISOR)
                .unwrap_or_default(),
            stop_wait: self
                .value("edge.stop_wait", "a duration of 0s to 10m", |text| duration(text, 0..=600)),
            finish_within: self.value("edge.finish_within", "a duration of 0s to 1h", |text| {
                duration(text, 0..=3_600)
            }),
            tls: self.edge_tls(),
            proxy_protocol_from: self.proxy_protocol_from(),
            access_log: self.access_log(),
        }
    }

    fn access_log(&mut self) -> Option<AccessLogConfig> {
        const KEY: &str = "edge.access_log";
        let formats = [
            ("json", AccessFormat::Json),
            ("common", AccessFormat::Common),
            ("combined", AccessFormat::Combined),
        ];
        let amounts = [
            ("none", AccessAddresses::None),
            ("truncated", AccessAddresses::Truncated),
            ("full", AccessAddresses::Full),
        ];
        let expected = "\"json\", \"common\" or \"combined\"";
        let format = self.value("edge.access_log_format", expected, choice(&formats));
        let expected = "\"none\", \"truncated\" or \"full\"";
        let addresses = self.value("edge.access_log_addresses", expected, choice(&amounts));
        if self.settings.get(KEY).is_some_and(|set| set.value.to_string() == "-") {
            self.report(KEY, "is \"-\"; expected the path of a file, such as /dev/stdout");
        }
        Some(AccessLogConfig { path: self.path(KEY)?, format, addresses })
    }

    fn proxy_protocol_from(&mut self) -> Vec<IpRange> {
        const KEY: &str = "edge.proxy_protocol_from";
        const EXPECTED: &str = "an address, or a range such as 10.0.0.0/8 without bits beyond it";
        let ranges = self.list(KEY, EXPECTED, IpRange::parse);
        if ranges.len() > PROXY_RANGES_MAX {
            let count = format!("{} ranges", ranges.len());
            self.report_invalid(KEY, &count, &format!("at most {PROXY_RANGES_MAX}"));
        }
        ranges
    }

    fn admin(&mut self, tokens: Tokens) -> AdminConfig {
        let own = self.path("admin.tls.ca");
        let trusted = own.or_else(|| self.path("cluster.tls.ca"));
        AdminConfig {
            listen: self.listen("admin.listen"),
            tokens,
            tls: self.served_tls(["admin.tls.cert", "admin.tls.key"], |cert, key| {
                ServedTls::load_for(cert, key, &[HTTP1])
            }),
            trust: trusted.map(Trust::CaFile).unwrap_or_default(),
            site_owners_dir: self.path("admin.site_owners_dir"),
        }
    }

    /// The certificate of a listener for clients, if one is configured.
    pub(super) fn served_tls(
        &mut self,
        keys: [&'static str; 2],
        load: fn(&Path, &Path) -> Result<ServedTls, ServedError>,
    ) -> Option<Arc<ServedTls>> {
        if !keys.iter().any(|key| self.is_set(key)) {
            return None;
        }
        let [cert, key] = self.files(keys)?;
        let loaded = load(&cert, &key);
        loaded
            .map_err(|error| self.report(keys[0], &format!("and {}: {error}", keys[1])))
            .ok()
            .map(Arc::new)
    }

    fn otlp(&mut self) -> Option<OtlpConfig> {
        const EXPECTED: &str = "http://HOST:PORT or https://HOST:PORT, without a path";
        let ratio = self.value("telemetry.otlp.ratio", "0 to 1", values::parse_ratio);
        let endpoint =
            self.optional("telemetry.otlp.endpoint", EXPECTED, values::parse_grpc_url)?;
        Some(OtlpConfig { endpoint, ratio })
    }

    /// Reads a size whose default is at most the memory divided by `divisor`.
    fn read_memory_size(
        &mut self,
        key: &'static str,
        limit_bytes: Option<u64>,
        divisor: u64,
    ) -> Option<u64> {
        let limit_bytes = if self.is_set(key) { None } else { limit_bytes };
        Some(
            self.optional(key, SIZE_EXPECTED, parse_size)?
                .min(memory::share_bytes(limit_bytes, divisor)),
        )
    }

    pub(super) fn store(&mut self, limit_bytes: Option<u64>) -> StoreConfig {
        let budget_bytes = self.optional("store.budget", SIZE_EXPECTED, parse_size);
        let memory = self.read_memory_size("store.memory", limit_bytes, memory::STORE_DIVISOR);
        let objects_expected = format!("{OBJECTS_MIN} to {OBJECTS_MAX}");
        let objects = count(OBJECTS_MIN..=OBJECTS_MAX);
        let objects_max = self.optional("store.objects", &objects_expected, objects);
        let disk_nodes = self.value("store.disk_nodes", "1 to 1000", count(1..=1_000));
        let keep_free_percent = self.value("store.keep_free_percent", "0 to 50", count(0..=50));
        let pin_percent = self.value("store.pin_percent", "0 to 90", count(0..=90));
        let most_bytes = budget_bytes.unwrap_or(u64::MAX);
        let mut memory_bytes = memory.unwrap_or(most_bytes);
        // The default for memory grows with the machine, and shrinks to fit a small budget.
        if !self.is_set("store.memory") {
            memory_bytes =
                memory::grow_store_bytes(memory_bytes, limit_bytes, disk_nodes).min(most_bytes);
        }
        let least = format_size(MEMORY_BYTES_MIN);
        if most_bytes < BUDGET_BYTES_MIN {
            let expected = format!("at least {}", format_size(BUDGET_BYTES_MIN));
            self.report_invalid("store.budget", &format_size(most_bytes), &expected);
        } else if !(MEMORY_BYTES_MIN..=most_bytes).contains(&memory_bytes) {
            let expected = match budget_bytes {
                Some(budget) => {
                    format!("{least} to {}, which is store.budget", format_size(budget))
                }
                None => format!("at least {least}"),
            };
            self.report_invalid("store.memory", &format_size(memory_bytes), &expected);
        }
        StoreConfig {
            budget_bytes,
            disk_nodes,
            keep_free_percent,
            memory_bytes,
            objects_max,
            pin_percent,
        }
    }

    pub(super) fn listen(&mut self, path: &'static str) -> SocketAddr {
        let expected = "an address and a port such as \"0.0.0.0:8080\"";
        let address = self.optional(path, expected, |text| text.parse().ok());
        address.unwrap_or_else(|| SocketAddr::from(([0; 4], 0)))
    }

    /// As [`SettingsReader::listen`], but reports no errors; for reading a key a second time.
    fn peek_listen(&self, path: &'static str) -> Option<SocketAddr> {
        match self.settings.get(path) {
            Some(setting) => setting.value.to_string().parse().ok(),
            None => by_path(path)?.default.parse().ok(),
        }
    }

    pub(super) fn check_distinct(&mut self, left: &'static str, right: &'static str) {
        if let (Some(one), Some(other)) = (self.peek_listen(left), self.peek_listen(right))
            && values::collide(one, other)
        {
            let expected = format!("a port of its own ({left} is {one})");
            self.report_invalid(right, &other.to_string(), &expected);
        }
    }

    /// Reads the paths of files that must all be set together.
    fn files<const N: usize>(&mut self, paths: [&'static str; N]) -> Option<[PathBuf; N]> {
        let files = paths.map(|path| self.required_path(path, FILE_EXPECTED));
        let all = files.iter().all(Option::is_some);
        all.then(|| files.map(Option::unwrap_or_default))
    }

    fn required_path(&mut self, path: &'static str, expected: &str) -> Option<PathBuf> {
        if !self.is_set(path) {
            self.report_missing(path, expected);
        }
        self.path(path)
    }

    /// Reads a path. A relative path is resolved against the configuration file's folder if it was
    /// set there, and otherwise against the working directory.
    pub(super) fn path(&mut self, path: &'static str) -> Option<PathBuf> {
        let text = self.optional(path, FILE_EXPECTED, |text| {
            (!text.is_empty()).then(|| PathBuf::from(text))
        })?;
        let expanded = input::expand_home(&text);
        let expanded = expanded.map_err(|error| self.report(path, &error.to_string())).ok()?;
        let in_file = matches!(self.source(path), SettingSource::File { .. });
        let relative = if in_file { self.folder.join(expanded) } else { expanded };
        std::path::absolute(relative).ok()
    }
}

/// Parses a duration that lies within the range `seconds`.
fn duration(text: &str, seconds: RangeInclusive<u64>) -> Option<Duration> {
    let [least, most] = [*seconds.start(), *seconds.end()].map(Duration::from_secs);
    parse_duration(text).filter(|duration| (least..=most).contains(duration))
}
