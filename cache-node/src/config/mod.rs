//! A member's configuration: from a TOML file, `SHOAL_*` variables and flags, validated as a whole.
//! Flags win over variables, variables over the file. Every fault is told at once.
//!
//! [`keys`] is the table of all keys, [`Settings`] what was written, [`Config`] what it means:
//! whoever holds a `Config` need not check again. Must not know what is built from it.

pub mod assignment;
mod build;
pub mod definition;
mod egress;
mod file;
mod identity;
pub mod keys;
pub(crate) mod machine;
pub mod presets;
mod problem;
mod settings;
mod sites;
mod tokens;
mod values;
pub(crate) mod wording;

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use http::StatusCode;
use shoal_proto::ClusterId;

pub use problem::{ConfigErrors, Source};
use settings::Taker;
pub use settings::{Setting, Settings, Value};
pub(crate) use values::{NAME_EXPECTED as MEMBER_NAME_EXPECTED, is_member_name};

use crate::admin::Trust;
use crate::admin::tokens::Tokens;
use crate::edge::{AccessAddresses, AccessFormat, EdgeTls};
use crate::membership::ConfiguredRole;
use crate::origin::IdentityConfig;
use crate::policy::egress::Egress;
use crate::policy::site::SiteConfig;
use crate::secrets;
use crate::supernode::selection::Wanted;
use crate::telemetry::OtlpConfig;
use crate::tls::{Security, ServedTls};

/// A whole, valid configuration.
#[derive(Debug)]
pub struct Config {
    /// The member itself.
    pub node: NodeConfig,
    /// Its cluster.
    pub cluster: ClusterConfig,
    /// Its admin listener.
    pub admin: AdminConfig,
    /// What only members that cache have.
    pub cache: Option<CacheConfig>,
    /// Its log.
    pub log: LogConfig,
    /// Where its spans go, if they go anywhere.
    pub otlp: Option<OtlpConfig>,
    /// What is allowed and yet probably not meant; to be logged.
    pub warnings: Vec<String>,
}

/// The member itself.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeConfig {
    /// Its name, as in its certificate.
    pub name: String,
    /// Its role.
    pub role: ConfiguredRole,
    /// Where it keeps everything; absolute.
    pub data_dir: PathBuf,
    /// Its failure zone; empty when unknown.
    pub zone: String,
    /// The host, without port, of the addresses told to others; see [`Config::address`].
    pub advertise: String,
    /// Where the secrets are that sites may name; without it, sites can have none.
    pub secrets_dir: Option<PathBuf>,
}

/// The cluster.
#[derive(Clone, Debug)]
pub struct ClusterConfig {
    /// Its id.
    pub id: ClusterId,
    /// Where this member listens for others.
    pub listen: SocketAddr,
    /// `host:port` of super-nodes to find the cluster by; may name this member too.
    pub super_nodes: Vec<String>,
    /// This super-node founds the cluster.
    pub bootstrap: bool,
    /// What this super-node founds replaces a tier that was lost as a whole.
    pub replace_lost_tier: bool,
    /// The id of the lost tier, if that was itself a replacement; otherwise 0.
    pub lost_tier: u64,
    /// How many voters the tier is to have, and how patient it is in choosing them.
    pub selection: Wanted,
    /// How members speak to one another; the files have been read.
    pub security: Security,
    /// Copies of an object that the cluster keeps.
    pub copies: u8,
    /// What a node had that is away for longer counts as lost; zero: nothing ever does.
    pub repair_after: Duration,
    /// The secret under which keys are hashed; every node has it, super-nodes need not.
    pub secret: Option<ClusterSecret>,
    /// The file that the secret is in, for messages.
    pub secret_file: String,
}

/// The cluster's secret. Never printed.
#[derive(Clone, PartialEq, Eq)]
pub struct ClusterSecret([u8; 32]);

impl ClusterSecret {
    /// A secret of these bytes.
    pub fn new(bytes: [u8; 32]) -> Self {
        Self(bytes)
    }

    /// Its bytes.
    pub fn as_bytes(&self) -> &[u8; 32] {
        &self.0
    }
}

impl std::fmt::Debug for ClusterSecret {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("ClusterSecret(..)")
    }
}

/// The admin listener.
#[derive(Clone, Debug)]
pub struct AdminConfig {
    /// Where it listens.
    pub listen: SocketAddr,
    /// Who may make control calls; nobody when empty.
    pub tokens: Tokens,
    /// What callers are shown; without it the listener speaks plain HTTP.
    pub tls: Option<Arc<ServedTls>>,
    /// Whom to trust when other members' listeners are asked.
    pub trust: Trust,
}

/// What a caching node has.
#[derive(Debug)]
pub struct CacheConfig {
    /// The cluster's secret, which nodes must have.
    pub secret: ClusterSecret,
    /// The front.
    pub edge: EdgeConfig,
    /// How origins are reached.
    pub egress: Egress,
    /// The cloud identities that sites may use.
    pub identities: IdentityConfig,
    /// The store.
    pub store: StoreConfig,
    /// The sites of the file, in its order; the index may know others.
    pub sites: Vec<SiteConfig>,
}

/// The edge.
#[derive(Clone, Debug)]
pub struct EdgeConfig {
    /// Where clients connect to.
    pub listen: SocketAddr,
    /// Where they do by TLS, if they can.
    pub tls: Option<EdgeTlsConfig>,
    /// 421 or 404: the answer for a host that no site serves.
    pub unknown_host: StatusCode,
    /// Where load balancers ask whether clients are served, if they may.
    pub health_path: Option<String>,
    /// Most client connections at a time.
    pub connections_max: usize,
    /// Memory for all buffered uploads and uncached responses together, in bytes.
    pub buffer_bytes: u64,
    /// For so long a node that is told to stop goes on serving.
    pub stop_wait: Duration,
    /// So long requests under way have to end after that.
    pub finish_within: Duration,
    /// The access log, if there is one.
    pub access_log: Option<AccessLogConfig>,
}

/// The access log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AccessLogConfig {
    /// Its file.
    pub path: PathBuf,
    /// How its lines look.
    pub format: AccessFormat,
    /// How much they tell of clients' addresses.
    pub addresses: AccessAddresses,
}

/// TLS for clients.
#[derive(Clone, Debug)]
pub struct EdgeTlsConfig {
    /// Where they connect to.
    pub listen: SocketAddr,
    /// What they are shown.
    pub shown: Arc<EdgeTls>,
}

/// The store.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StoreConfig {
    /// Most bytes on disk, of bodies and of what describes them; unset, they follow the disk.
    pub budget_bytes: Option<u64>,
    /// Nodes whose stores share the disk.
    pub disk_nodes: u32,
    /// Most body bytes in memory.
    pub memory_bytes: u64,
    /// Most objects; unset, they follow the budget.
    pub objects_max: Option<usize>,
}

/// Checks the keys about the store and about the choice of super-nodes alone, for a command that
/// passes them on.
///
/// # Errors
/// Every fault found.
pub fn check(settings: &Settings) -> Result<(), ConfigErrors> {
    let mut problems = Vec::new();
    let mut taker = Taker { settings, folder: Path::new(""), problems: &mut problems };
    taker.store();
    taker.selection();
    if problems.is_empty() { Ok(()) } else { Err(ConfigErrors(problems)) }
}

/// How log lines look.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum LogFormat {
    /// For people.
    #[default]
    Human,
    /// One JSON object a line.
    Json,
}

/// The log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogConfig {
    /// How lines look.
    pub format: LogFormat,
    /// A level, or directives of `tracing`'s `EnvFilter`.
    pub level: String,
}

impl Config {
    /// Reads `file`, puts `above` (variables, then flags, already laid over one another) over its
    /// settings, and checks the whole.
    ///
    /// # Errors
    /// Every fault found.
    pub fn load(file: Option<&Path>, above: Settings) -> Result<Self, ConfigErrors> {
        let text = file.map(file::load).transpose();
        let text = text.map_err(|problem| ConfigErrors(vec![problem]))?.unwrap_or_default();
        let name = file.map_or_else(String::new, |file| file.display().to_string());
        let (mut document, mut settings) = file::Document::read(name, &text);
        settings.overlay(above);
        let folder = file.and_then(Path::parent).unwrap_or(Path::new(""));
        let sites = sites::read(&mut document);
        let tokens = tokens::read(&mut document, folder);
        let mut problems = document.problems;
        let taker = Taker { settings: &settings, folder, problems: &mut problems };
        let config = taker.config(sites, tokens).filter(|_| problems.is_empty());
        let mut config = config.ok_or(ConfigErrors(problems))?;
        config.warnings = machine::warnings(&config);
        if config.cache.is_some() {
            config.warnings.extend(egress::warn_of_unused(&settings, &secrets::variable));
        }
        Ok(config)
    }

    /// `host:port` to tell others about the listener at `listen`.
    pub fn address(&self, listen: SocketAddr) -> String {
        let host = &self.node.advertise;
        let port = listen.port();
        if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") }
    }
}

#[cfg(test)]
mod tests;
