//! The flags of `run` that define what is requested and how often. The report includes them.

use std::{fmt, path::PathBuf, str::FromStr, time::Duration};

use clap::{Args, ValueEnum};
use schemars::JsonSchema;
use serde::{Serialize, Serializer};

use super::shape::Shape;
use super::values::{self, real, time, whole};
use super::{SizeMix, run};
use crate::workload::trace::{FieldName, LogFormats};

const MS: Duration = Duration::from_millis(1);
const DURATION_DEFAULT: Duration = Duration::from_secs(30);

/// How requests are spread over time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum, Serialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum Spacing {
    /// Independent of one another, as from many users.
    Poisson,
    /// Evenly.
    Constant,
}

/// Which objects are requested.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum, Serialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum Popularity {
    /// A few objects very often and most of them rarely, as set by `--zipf`.
    Zipf,
    /// All equally often.
    Uniform,
    /// In sequence, repeatedly.
    Scan,
}

/// The part of a run's requests that one process sends: one request in every `of`, starting with
/// number `index`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Share {
    /// The zero-based number of this share.
    pub index: u64,
    /// The number of shares; at least 1.
    pub of: u64,
}

impl Share {
    /// Every request.
    pub const WHOLE: Self = Self { index: 0, of: 1 };

    /// Whether request or client `number` belongs to this share.
    pub fn contains(&self, number: u64) -> bool {
        number % self.of == self.index
    }
}

/// Serializes as `I/N`.
impl Serialize for Share {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

/// Formats as `I/N`, where `I` counts from 1.
impl fmt::Display for Share {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.index + 1, self.of)
    }
}

impl FromStr for Share {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let read = || {
            let (number, of) = text.split_once('/')?;
            let number: u64 = number.parse().ok()?;
            let of: u64 = of.parse().ok()?;
            let fits = (1..=run::SHARES_MAX).contains(&of) && (1..=of).contains(&number);
            fits.then_some(Self { index: number - 1, of })
        };
        let max = run::SHARES_MAX;
        read().ok_or_else(|| format!("must be I/N with I from 1 to N, and N up to {max}"))
    }
}

/// What is requested, and how often.
#[derive(Clone, Debug, PartialEq, Args, Serialize, JsonSchema)]
#[command(next_help_heading = "Load")]
pub struct LoadArgs {
    /// How long requests are sent [default: 30s].
    #[arg(long, value_name = "TIME", value_parser = time(MS..=run::DURATION_MAX))]
    #[serde(rename = "duration_ms", serialize_with = "serialize_duration")]
    #[schemars(with = "u64")]
    pub duration: Option<Duration>,
    /// Requests per second, unless the shape sets its own rates.
    #[arg(long = "rate", value_name = "N", default_value = "200", value_parser = real(run::RATES_PER_S))]
    pub rate_per_s: f64,
    /// How requests are spread over time: poisson, as from many users, or constant.
    #[arg(long, value_enum, default_value_t = Spacing::Poisson, hide_possible_values = true)]
    pub arrivals: Spacing,
    /// How the rate changes: constant, ramp, steps, burst or flash; see below.
    #[arg(long, value_name = "SHAPE", default_value = "constant")]
    #[schemars(with = "String")]
    pub shape: Shape,
    /// N clients that each wait for a response before their next request; --rate is ignored.
    #[arg(long = "closed", value_name = "N", conflicts_with = "shape")]
    #[arg(value_parser = whole(1..=run::IN_FLIGHT_MAX))]
    pub closed_clients: Option<usize>,
    /// The objects.
    #[command(flatten)]
    #[serde(flatten)]
    pub catalog: CatalogArgs,
    /// Which objects are requested: zipf, uniform, or scan (in sequence).
    #[arg(long, value_enum, default_value_t = Popularity::Zipf, hide_possible_values = true)]
    pub popularity: Popularity,
    /// Exponent of the objects' popularity (Zipf); 0 makes all equally popular.
    #[arg(long = "zipf", value_name = "S", default_value = "0.9", value_parser = real(0.0..=10.0))]
    pub zipf_exponent: f64,
    /// A file or folder of recorded requests, instead of --objects, --sizes and --popularity; see below.
    #[arg(long, value_name = "FILE", conflicts_with = "popularity")]
    pub trace: Option<PathBuf>,
    /// Speed factor for replaying the trace [default: 1].
    #[arg(long, value_name = "FACTOR", value_parser = real(0.001..=1e6))]
    pub trace_speed: Option<f64>,
    /// The name of a field in a JSON or CSV log, such as bytes=response.size; may be repeated.
    #[arg(long = "field", value_name = "FIELD=NAME", requires = "trace")]
    #[serde(skip)]
    pub fields: Vec<FieldName>,
    /// nginx's log_format or Apache's LogFormat that wrote the log, or @FILE with a configuration.
    #[arg(long, value_name = "FORMAT", requires = "trace")]
    #[serde(skip)]
    pub log_format: Option<LogFormats>,
    /// Request the trace's own URLs from your site, instead of objects of the demo origin.
    #[arg(long, requires = "trace", conflicts_with_all = ["origin", "ranges_pct", "purge_every"])]
    pub real_paths: bool,
    /// A file with URLs or paths of your site, one per line, the most popular first.
    #[arg(long, value_name = "FILE")]
    #[arg(conflicts_with_all = ["trace", "origin", "ranges_pct", "purge_every"])]
    pub urls: Option<PathBuf>,
    /// A request header as 'NAME: VALUE', or @FILE with one per line; may be repeated.
    #[arg(long = "header", value_name = "HEADER")]
    #[serde(skip)]
    pub headers: Vec<String>,
    /// Percentage of requests for a range of an object.
    #[arg(long = "ranges", value_name = "PCT", default_value = "0", value_parser = real(0.0..=100.0))]
    pub ranges_pct: f64,
    /// Percentage of requests with If-None-Match; a quarter send another version's ETag.
    #[arg(long = "conditionals", value_name = "PCT", default_value = "0", value_parser = real(0.0..=100.0))]
    pub conditionals_pct: f64,
    /// Maximum requests in flight; others wait, and their latency includes the wait.
    #[arg(long = "max-in-flight", value_name = "N", default_value = "1024")]
    #[arg(value_parser = whole(1..=run::IN_FLIGHT_MAX))]
    pub in_flight_max: usize,
    /// Maximum time for one request, from sending to the last byte.
    #[arg(long, value_name = "TIME", default_value = "30s", value_parser = time(MS..=run::TIMEOUT_MAX))]
    #[serde(rename = "timeout_ms", serialize_with = "values::ms")]
    #[schemars(with = "u64")]
    pub timeout: Duration,
    /// Retry a request, and count the retry, if a reused connection closed before any response byte.
    #[arg(long)]
    pub resend: bool,
    /// Close the connection after every N-th request, so that new ones are opened all the time.
    #[arg(long, value_name = "N", value_parser = whole(1..=run::CLOSE_EVERY_MAX))]
    pub close_every: Option<u64>,
    /// Send only every N-th request, starting with the I-th, as one of N processes; see `merge`.
    #[arg(long, value_name = "I/N")]
    #[schemars(with = "Option<String>")]
    pub share: Option<Share>,
}

fn serialize_duration<S: Serializer>(
    given: &Option<Duration>,
    serializer: S,
) -> Result<S::Ok, S::Error> {
    values::ms(&given.unwrap_or(DURATION_DEFAULT), serializer)
}

impl LoadArgs {
    /// `--duration`, or its default.
    pub fn duration(&self) -> Duration {
        self.duration.unwrap_or(DURATION_DEFAULT)
    }

    /// Whether the run requests the user's own URLs, whose bytes it cannot predict.
    pub fn is_own_site(&self) -> bool {
        self.real_paths || self.urls.is_some()
    }
}

/// The objects of a run.
#[derive(Clone, Debug, PartialEq, Args, Serialize, JsonSchema)]
#[command(next_help_heading = "Load")]
pub struct CatalogArgs {
    /// Number of distinct objects; with a trace, the trace determines the objects.
    #[arg(long, value_name = "N", default_value = "400", value_parser = whole(1..=run::OBJECTS_MAX))]
    pub objects: usize,
    /// Sizes of the objects, each with its weight.
    #[arg(long, value_name = "SIZE:WEIGHT,...")]
    #[arg(default_value = "4KiB:50,64KiB:30,1MiB:15,8MiB:5")]
    pub sizes: SizeMix,
    /// The origin's seed, used to verify bytes.
    #[arg(long = "seed", value_name = "N", default_value_t = 1)]
    pub content_seed: u64,
    /// Seed of popularity, sizes and arrivals; another seed requests other objects.
    #[arg(long, value_name = "N", default_value_t = 1)]
    pub workload_seed: u64,
    /// Prefix of the objects' names; another prefix requests other objects.
    #[arg(long, value_name = "NAME", default_value = "load", value_parser = parse_prefix)]
    pub prefix: String,
}

fn parse_prefix(text: &str) -> Result<String, String> {
    let plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-._~".contains(&byte);
    if (1..=run::PREFIX_MAX_BYTES).contains(&text.len()) && text.bytes().all(plain) {
        return Ok(text.to_owned());
    }
    Err(format!("must be 1 to {} letters, digits or any of -._~", run::PREFIX_MAX_BYTES))
}
