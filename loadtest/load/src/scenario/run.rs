//! The flags of `run`, which form the scenario of a run, and their validation.

use std::{collections::HashSet, path::PathBuf, time::Duration};

use clap::Args;
use schemars::JsonSchema;
use serde::Serialize;
use shoal_base::secrets::SecretFile;

use super::load::{LoadArgs, Share};
use super::outputs::OutputArgs;
use super::shape::Shape;
use super::values::{self, Parse, real, time, whole};
use super::{EdgeUrl, UsageError};
use crate::units::show_duration;

/// Maximum distinct edges over a whole run.
pub const EDGES_MAX: usize = 1024;
/// Maximum objects in one run.
pub const OBJECTS_MAX: usize = 1_000_000;
/// Maximum requests in flight.
pub const IN_FLIGHT_MAX: usize = 16_384;
/// Maximum value of `--close-every`.
pub const CLOSE_EVERY_MAX: u64 = 1_000_000;
/// The fastest rate.
pub const RATE_MAX_PER_S: f64 = 100_000.0;
/// Allowed request rates: from one request in a hundred seconds to [`RATE_MAX_PER_S`].
pub const RATES_PER_S: std::ops::RangeInclusive<f64> = 0.01..=RATE_MAX_PER_S;
/// Maximum processes that share one run.
pub const SHARES_MAX: u64 = 256;
/// Maximum HTTP/2 connections to one edge.
const CONNECTIONS_MAX: usize = 256;
/// The shortest time from one purge to the next.
const PURGE_EVERY_MIN: Duration = Duration::from_millis(100);
/// Maximum length of `--prefix`.
pub const PREFIX_MAX_BYTES: usize = 64;
/// The longest run.
pub const DURATION_MAX: Duration = Duration::from_secs(24 * 3600);
/// The longest timeout.
pub const TIMEOUT_MAX: Duration = Duration::from_secs(3600);
/// Default of `--edge-down-grace`.
const EDGE_DOWN_GRACE_DEFAULT: Duration = Duration::from_secs(1);
/// The longest `--edge-down-grace`.
const EDGE_DOWN_GRACE_MAX: Duration = Duration::from_secs(300);
/// Default of `--max-origin-ratio` when `--origin` is given.
pub const ORIGIN_RATIO_DEFAULT: f64 = 1.05;

/// Flags of `run`: a whole run.
#[derive(Clone, Debug, PartialEq, Args, Serialize, JsonSchema)]
#[schemars(rename = "RunScenario")]
#[command(after_help = include_str!("help/run.txt").trim_end())]
pub struct RunScenario {
    /// Where requests go.
    #[command(flatten)]
    #[serde(flatten)]
    pub edges: EdgeArgs,
    /// How the edges are addressed.
    #[command(flatten)]
    #[serde(flatten)]
    pub protocol: Protocol,
    /// What is requested, and how often.
    #[command(flatten)]
    #[serde(flatten)]
    pub load: LoadArgs,
    /// What is purged during the load.
    #[command(flatten)]
    #[serde(flatten)]
    pub purges: LoadPurgeArgs,
    /// The thresholds that the run must meet.
    #[command(flatten)]
    #[serde(skip)]
    pub limits: ThresholdLimits,
    /// Where the report goes.
    #[command(flatten)]
    #[serde(skip)]
    pub outputs: OutputArgs,
    /// The JSON report of an earlier run to compare with.
    #[arg(long, value_name = "FILE", help_heading = "Report")]
    #[serde(skip)]
    pub baseline: Option<PathBuf>,
    /// Write all sums and whole histograms, for `shoal-loadtest merge`.
    #[arg(long, value_name = "FILE", help_heading = "Report")]
    #[serde(skip)]
    pub sums: Option<PathBuf>,
    /// Write the sums so far to standard error, as a line of JSON per second.
    #[arg(long, help_heading = "Report")]
    #[serde(skip)]
    pub follow: bool,
    /// Share the load among N processes of this program, and report it as one run.
    #[arg(long, value_name = "N", value_parser = whole(1..=SHARES_MAX), help_heading = "Report")]
    #[arg(conflicts_with_all = ["share", "sums"])]
    #[serde(skip)]
    pub workers: Option<u64>,
    /// The share of a process that `--workers` started.
    #[arg(long, hide = true)]
    #[serde(skip)]
    pub worker: Option<Share>,
    /// The file to which a worker process writes its sums.
    #[arg(long, hide = true)]
    #[serde(skip)]
    pub worker_sums: Option<PathBuf>,
}

/// Where requests go.
#[derive(Clone, Debug, PartialEq, Args, Serialize, JsonSchema)]
#[command(next_help_heading = "Edges")]
pub struct EdgeArgs {
    /// An edge, for example http://127.0.0.1:8080 or https://edge.example; may be repeated.
    #[arg(long, value_name = "URL")]
    #[serde(skip)]
    pub edge: Vec<EdgeUrl>,
    /// Edges separated by commas.
    #[arg(long, value_name = "URL,URL", value_delimiter = ',')]
    #[serde(skip)]
    pub edges: Vec<EdgeUrl>,
    /// A file with one edge per line and `#` for comments; reloaded when it changes.
    #[arg(long, value_name = "FILE", conflicts_with_all = ["edge", "edges"])]
    #[serde(skip)]
    pub edges_file: Option<PathBuf>,
    /// Excuse failures if their edge is removed from the file within this time [default: 1s].
    #[arg(long, value_name = "TIME", value_parser = time(Duration::ZERO..=EDGE_DOWN_GRACE_MAX))]
    #[serde(rename = "edge_down_grace_ms", serialize_with = "values::ms")]
    #[schemars(with = "Option<u64>")]
    pub edge_down_grace: Option<Duration>,
    /// The demo origin, whose counters are read before and after the run.
    #[arg(long, value_name = "URL")]
    #[schemars(with = "Option<String>")]
    pub origin: Option<EdgeUrl>,
    /// Admin listeners of nodes, for purges and for the traffic between nodes.
    #[arg(long, visible_alias = "admin", value_name = "URL,URL", value_delimiter = ',')]
    #[serde(skip)]
    pub admins: Vec<EdgeUrl>,
    /// The CA of admin listeners at https://, PEM [default: the system's].
    #[arg(long, env = "SHOAL_ADMIN_CA", value_name = "FILE")]
    #[serde(skip)]
    pub admin_ca: Option<PathBuf>,
    /// Host header of every request [default: the URL's host, or the edge's address].
    #[arg(long, value_name = "NAME", value_parser = parse_host)]
    pub host: Option<String>,
}

/// How the edges are addressed.
#[derive(Clone, Debug, Default, PartialEq, Eq, Args, Serialize, JsonSchema)]
#[command(next_help_heading = "Protocol")]
pub struct Protocol {
    /// Use HTTP/2: with prior knowledge at http://, negotiated by ALPN at https://.
    #[arg(long)]
    pub http2: bool,
    /// Connections to each edge with --http2.
    #[arg(long, value_name = "N", default_value = "1", value_parser = whole(1..=CONNECTIONS_MAX))]
    pub connections: usize,
    /// Certificates to trust at https://, as PEM, instead of the system's.
    #[arg(long, value_name = "FILE")]
    #[serde(skip)]
    pub cacert: Option<PathBuf>,
    /// Trust any certificate at https://.
    #[arg(long)]
    pub insecure: bool,
}

/// What is purged during the load.
#[derive(Clone, Debug, PartialEq, Eq, Args, Serialize, JsonSchema)]
#[command(next_help_heading = "Purges")]
pub struct LoadPurgeArgs {
    /// At this interval, change an object at the --origin and purge it at --admins.
    #[arg(long, value_name = "TIME", value_parser = time(PURGE_EVERY_MIN..=DURATION_MAX))]
    #[serde(rename = "purge_every_ms", serialize_with = "values::ms")]
    #[schemars(with = "Option<u64>")]
    pub purge_every: Option<Duration>,
    /// A file with a token that allows purges [default: the token in SHOAL_TOKEN].
    #[arg(long, value_name = "FILE", requires = "purge_every")]
    #[serde(skip)]
    pub token_file: Option<PathBuf>,
}

/// The thresholds that a run must meet.
#[derive(Clone, Debug, PartialEq, Args)]
#[command(next_help_heading = "Thresholds (exit code 2 when missed)")]
pub struct ThresholdLimits {
    /// Maximum failed requests of any kind.
    #[arg(long = "max-failures", value_name = "N", default_value_t = 0)]
    pub failures_max: u64,
    /// Maximum requests with a wrong byte.
    #[arg(long = "max-wrong", value_name = "N", default_value_t = 0)]
    pub wrong_max: u64,
    /// Maximum responses older than a purge acknowledged before their request was sent.
    #[arg(long = "max-stale", value_name = "N", default_value = "0")]
    pub stale_max: Option<u64>,
    /// Maximum origin bytes per byte of the objects received [default: 1.05 with --origin].
    #[arg(long = "max-origin-ratio", value_name = "RATIO", value_parser = real(0.0..=1e9))]
    pub origin_ratio_max: Option<f64>,
    /// Maximum origin bytes per byte received, for the worst single object.
    #[arg(long = "max-object-ratio", value_name = "RATIO", value_parser = real(0.0..=1e9))]
    pub object_ratio_max: Option<f64>,
    /// Maximum requests that are open at the origin at one time.
    #[arg(long = "max-origin-concurrency", value_name = "N")]
    pub origin_concurrency_max: Option<u64>,
    /// Minimum percentage of the received bytes that the origin did not have to send.
    #[arg(long = "min-offload", value_name = "PCT", value_parser = real(0.0..=100.0))]
    pub offload_min_pct: Option<f64>,
    /// Maximum median time to the last byte; timeouts count in all percentiles.
    #[arg(long = "max-p50", value_name = "TIME", value_parser = latency())]
    pub p50_max: Option<Duration>,
    /// Maximum 99th percentile of the time to the last byte.
    #[arg(long = "max-p99", value_name = "TIME", value_parser = latency())]
    pub p99_max: Option<Duration>,
    /// Maximum 99.9th percentile of the time to the last byte.
    #[arg(long = "max-p99-9", value_name = "TIME", value_parser = latency())]
    pub p99_9_max: Option<Duration>,
    /// Minimum verified requests per second over the whole run.
    #[arg(long = "min-rate", value_name = "N", value_parser = real(0.0..=1e9))]
    pub rate_min_per_s: Option<f64>,
    /// Minimum percentage of requests with a verified 2xx or 304.
    #[arg(long = "min-content", value_name = "PCT", default_value = "50")]
    #[arg(value_parser = real(0.0..=100.0))]
    pub content_min_pct: f64,
    /// Let a run pass although a signal stopped it, or the default --duration cut its trace short.
    #[arg(long = "allow-early-end")]
    pub allows_early_end: bool,
}

fn latency() -> impl Parse<Duration> {
    time(Duration::from_millis(1)..=DURATION_MAX)
}

fn parse_host(text: &str) -> Result<String, String> {
    match text.parse::<http::uri::Authority>() {
        Ok(authority) if !authority.as_str().contains('@') => Ok(text.to_owned()),
        _ => Err("must be a host name, with a port if needed, for example demo.local".to_owned()),
    }
}

impl RunScenario {
    /// Fills in derived defaults and rejects conflicting flags.
    ///
    /// # Errors
    /// A message that names the wrong flag and the remedy.
    pub fn check(mut self) -> Result<Self, UsageError> {
        self.edges.check()?;
        self.load.check(self.protocol.http2)?;
        if let Some(share) = self.worker {
            // The parent process writes the report.
            self.outputs = OutputArgs::default();
            self.workers = None;
            self.load.share = Some(share);
            self.sums = self.worker_sums.take();
        }
        let limits = &mut self.limits;
        limits.stale_max = if self.purges.purge_every.is_some() { limits.stale_max } else { None };
        if self.edges.origin.is_some() {
            limits.origin_ratio_max = limits.origin_ratio_max.or(Some(ORIGIN_RATIO_DEFAULT));
            return Ok(self);
        }
        UsageError::check([
            (limits.origin_ratio_max.is_some(), needs_origin("max-origin-ratio")),
            (limits.object_ratio_max.is_some(), needs_origin("max-object-ratio")),
            (limits.origin_concurrency_max.is_some(), needs_origin("max-origin-concurrency")),
            (limits.offload_min_pct.is_some(), needs_origin("min-offload")),
        ])?;
        Ok(self)
    }

    /// Checks that `--purge-every` has the flags that it needs. `play` supplies them itself.
    ///
    /// # Errors
    /// When the origin or the nodes' admin listeners are missing, or when the rest of the
    /// load is sent by separate processes, which would not know about the purges.
    pub fn check_purges(&self) -> Result<(), UsageError> {
        if self.purges.purge_every.is_none() {
            return Ok(());
        }
        let share = if self.worker.is_none() { self.load.share } else { None };
        let admins = "--purge-every needs the admin listeners of nodes: add --admins URL,URL";
        let shared = "separate processes do not learn of purges; use --workers N on one machine, or \
             leave out --purge-every";
        UsageError::check([
            (self.edges.origin.is_none(), needs_origin("purge-every")),
            (self.edges.admins.is_empty(), admins.to_owned()),
            (share.is_some(), format!("--share {}: {shared}", share.unwrap_or(Share::WHOLE))),
        ])
    }
}

fn needs_origin(flag: &str) -> String {
    let text = "needs the origin's own counts: add --origin URL, or leave";
    format!("--{flag} {text} --{flag} out")
}

impl EdgeArgs {
    /// Fills in derived defaults and rejects conflicting flags.
    pub fn check(&mut self) -> Result<(), UsageError> {
        if let Some(ca) = &self.admin_ca {
            let read = SecretFile::read(ca).and_then(|file| file.certificates());
            read.map_err(|e| UsageError::new(format!("--admin-ca (or SHOAL_ADMIN_CA): {e}")))?;
        }
        if self.edges_file.is_some() {
            self.edge_down_grace = self.edge_down_grace.or(Some(EDGE_DOWN_GRACE_DEFAULT));
            return Ok(());
        }
        self.edge.append(&mut self.edges);
        let mut seen = HashSet::new();
        let count = self.edge.len();
        let twice = self.edge.iter().filter(|edge| !seen.insert(*edge)).map(ToString::to_string);
        let twice: String = twice.take(1).collect();
        let grace =
            "--edge-down-grace needs --edges-file FILE: only edges in that file can be removed";
        let none = "no edge: give --edge URL, --edges URL,URL or --edges-file FILE";
        let many = format!("{count} edges are too many: a run supports at most {EDGES_MAX}");
        UsageError::check([
            (self.edge_down_grace.is_some(), grace.to_owned()),
            (count == 0, none.to_owned()),
            (!twice.is_empty(), format!("the edge {twice} is given twice: remove one")),
            (count > EDGES_MAX, many),
        ])
    }
}

impl LoadArgs {
    fn check(&mut self, http2: bool) -> Result<(), UsageError> {
        let Self { ranges_pct: ranges, conditionals_pct: conditionals, .. } = *self;
        let duration = self.duration();
        let (burst, first) = match &self.shape {
            Shape::Burst { every, times, .. } => (self.rate_per_s * times, *every),
            Shape::Flash { at, .. } => (0.0, *at),
            _ => (0.0, Duration::ZERO),
        };
        let parts =
            format!("--ranges {ranges} and --conditionals {conditionals} are more than 100");
        let speed = "--trace-speed needs --trace FILE: only recorded times can be replayed faster";
        let close = "--close-every needs HTTP/1.1, where a request can close its connection: remove it \
             or --http2";
        let late = format!("--shape {}: that begins after the end, at", self.shape);
        let fast = format!("--shape: its bursts have {burst} requests per second; the limit is");
        UsageError::check([
            (ranges + conditionals > 100.0, format!("{parts} together; lower one of them")),
            (self.trace_speed.is_some() && self.trace.is_none(), speed.to_owned()),
            (self.close_every.is_some() && http2, close.to_owned()),
            (burst > RATE_MAX_PER_S, format!("{fast} {RATE_MAX_PER_S}, lower --rate or times=")),
            (
                first >= duration,
                format!("{late} {}; make --duration longer", show_duration(duration)),
            ),
        ])?;
        self.share = self.share.filter(|share| *share != Share::WHOLE);
        self.trace_speed = self.trace_speed.or(self.trace.as_ref().map(|_| 1.0));
        Ok(())
    }
}

#[cfg(test)]
mod tests;
