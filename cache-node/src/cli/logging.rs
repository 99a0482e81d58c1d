//! Sets up logging to standard error.

use std::collections::BTreeSet;
use std::io::{self, IsTerminal};

use shoal_base::{clock, events};
use tracing_subscriber::filter::{LevelFilter, Targets};
use tracing_subscriber::layer::SubscriberExt;
use tracing_subscriber::util::SubscriberInitExt;
use tracing_subscriber::{EnvFilter, Layer, Registry, reload};

use crate::config::{LogConfig, LogFormat};

/// The crate of each module that log directives call `shoal_node::MODULE`. Modules that are not
/// listed are in `shoal_base`.
const CRATES: [(&str, &[&str]); 8] = [
    ("shoal_edge::", &["edge", "fetch", "origin"]),
    ("shoal_tier::", &["directory", "fences", "home", "supernode"]),
    ("shoal_node::", &["admin", "ca", "cli", "config", "identity", "node", "up"]),
    ("shoal_node::", &["calls", "content", "copies", "drain", "listing"]),
    ("shoal_node::", &["pins", "prefetch", "purges", "site_monitor", "sites"]),
    ("shoal_store", &["store"]),
    ("shoal_http", &["policy"]),
    ("shoal_swarm", &["transfer"]),
];

/// Rewrites directives for `shoal_node`, formerly the only crate, so that they apply to the crates
/// it was split into.
fn expand_crate_directives(directives: &str) -> String {
    let name = |directive: &str| {
        let Some(rest) = directive.trim_start().strip_prefix("shoal_node") else {
            return directive.to_owned();
        };
        let Some(path) = rest.strip_prefix("::") else { return format!("shoal{rest}") };
        let (module, below) = split_module(path);
        match CRATES.iter().find(|(_, modules)| modules.contains(&module)) {
            Some((name, _)) if name.ends_with(':') => format!("{name}{path}"),
            Some((name, _)) => format!("{name}{below}"),
            None => format!("shoal_base::{path}"),
        }
    };
    directives.split(',').map(name).collect::<Vec<_>>().join(",")
}

/// The crates that have the modules of the former crate `shoal_edge`. With `true`, the module has kept
/// its name there; otherwise it has become the crate.
const EDGE_MODULES: [(&[&str], &[&str], bool); 6] = [
    (&["edge"], &["shoal_server"], false),
    (&["origin"], &["shoal_upstream"], false),
    (&["history", "overload", "signed_url"], &["shoal_server"], true),
    (&["fetch"], &["shoal_access", "shoal_objects", "shoal_read"], false),
    (&["copies", "sweeper"], &["shoal_objects"], true),
    (&["prefetch", "usage"], &["shoal_read"], true),
];

/// Rewrites directives for `shoal_edge`, so that they apply to the crates it was split into.
fn expand_edge_directives(directives: &str) -> String {
    let expand = |directive: &str| {
        let Some(rest) = directive.trim_start().strip_prefix("shoal_edge") else {
            return vec![directive.to_owned()];
        };
        let Some(path) = rest.strip_prefix("::") else {
            let crates = EDGE_MODULES.iter().flat_map(|(_, crates, _)| *crates);
            return BTreeSet::from_iter(crates.map(|name| format!("{name}{rest}")))
                .into_iter()
                .collect();
        };
        let (module, below) = split_module(path);
        match EDGE_MODULES.iter().find(|(modules, ..)| modules.contains(&module)) {
            Some((_, crates, true)) => crates.iter().map(|name| format!("{name}{rest}")).collect(),
            Some((_, crates, false)) => {
                crates.iter().map(|name| format!("{name}{below}")).collect()
            }
            None => vec![directive.to_owned()],
        }
    };
    // A former module may now be a whole crate. Of two directives for one target, the later applies.
    let is_for_crate = |it: &&str| {
        it.trim_start().strip_prefix("shoal_edge").is_some_and(|rest| !rest.starts_with("::"))
    };
    let (general, specific): (Vec<_>, Vec<_>) = directives.split(',').partition(is_for_crate);
    general.into_iter().chain(specific).flat_map(expand).collect::<Vec<_>>().join(",")
}

/// Splits the rest of a directive after its first module.
fn split_module(path: &str) -> (&str, &str) {
    path.split_at(path.find(|c: char| !c.is_alphanumeric() && c != '_').unwrap_or(path.len()))
}

/// Disables the consensus library's logging, unless the directives request details. The library
/// warns of every failed call, and logs errors during a normal stop. Shoal logs state changes
/// itself.
fn quiet_consensus(directives: &str) -> String {
    let all = || directives.split(',').map(str::trim);
    let is_library = |directive: &str| directive.starts_with("openraft");
    let requests_details = |directive: &str| {
        if is_library(directive) {
            !["=warn", "=error", "=off"].iter().any(|level| directive.ends_with(level))
        } else {
            ["debug", "trace"].contains(&directive)
        }
    };
    if all().any(requests_details) {
        return directives.to_owned();
    }
    all().filter(|it| !is_library(it)).chain(["openraft=off"]).collect::<Vec<_>>().join(",")
}

fn build_filter(level: &str) -> Option<EnvFilter> {
    let expanded = expand_edge_directives(&expand_crate_directives(level));
    EnvFilter::try_new(quiet_consensus(&expanded)).ok()
}

/// A handle for changing the log filter at run time.
pub(super) struct LogLevelHandle(reload::Handle<EnvFilter, Registry>);

impl LogLevelHandle {
    /// Replaces the filter with this level or these directives.
    pub(super) fn set(&self, level: &str) {
        // Cannot fail: the configuration was validated, and the subscriber lives as long as the
        // process.
        let _ = build_filter(level).map(|filter| self.0.reload(filter));
    }
}

/// Starts logging; a second call, as in tests, changes nothing.
pub(super) fn start(log: &LogConfig) -> LogLevelHandle {
    let filter = build_filter(&log.level).unwrap_or_else(|| EnvFilter::new("info"));
    let (filter, level) = reload::Layer::new(filter);
    let lines = tracing_subscriber::fmt::layer()
        .with_writer(io::stderr)
        .with_ansi(io::stderr().is_terminal());
    let lines = match log.format {
        LogFormat::Human => lines.boxed(),
        LogFormat::Json => lines.json().flatten_event(true).boxed(),
    };
    // With a filter for all crates, the libraries would create spans that nothing reads.
    let ours = Targets::new().with_target(events::CRATE_PREFIX, LevelFilter::INFO);
    let kept = events::RecentLines { now_ms: clock::unix_ms }.with_filter(ours);
    let _ = tracing_subscriber::registry().with(lines.with_filter(filter)).with(kept).try_init();
    LogLevelHandle(level)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_consensus_library_logs_only_on_request() {
        for usual in ["info", "info,openraft=warn"] {
            assert_eq!(quiet_consensus(usual), "info,openraft=off");
        }
        for detailed in ["debug", "debug,openraft=warn", "info,openraft=info", "warn,openraft"] {
            assert_eq!(quiet_consensus(detailed), detailed);
        }
    }

    #[test]
    fn shoal_edge_directives_apply_to_the_crates_that_replace_it() {
        for (written, applied) in [
            ("info,shoal_edge::edge::accept=debug", "info,shoal_server::accept=debug"),
            ("shoal_edge::origin=off", "shoal_upstream=off"),
            ("shoal_edge::sweeper=debug", "shoal_objects::sweeper=debug"),
            ("shoal_edge::fetch=off", "shoal_access=off,shoal_objects=off,shoal_read=off"),
            ("shoal_edge", "shoal_access,shoal_objects,shoal_read,shoal_server,shoal_upstream"),
        ] {
            assert_eq!(expand_edge_directives(written), applied);
        }
        let mixed = expand_edge_directives("shoal_edge::edge=debug,shoal_edge=warn");
        assert!(mixed.ends_with("=warn,shoal_server=debug"), "{mixed}");
    }

    #[test]
    fn shoal_node_directives_apply_to_all_crates() {
        for (written, applied) in [
            ("info,shoal_node=debug", "info,shoal=debug"),
            ("warn, shoal_node::fetch::read=trace", "warn,shoal_edge::fetch::read=trace"),
            ("shoal_node::store=debug,h2=off", "shoal_store=debug,h2=off"),
            ("shoal_node::store::room=debug", "shoal_store::room=debug"),
            ("shoal_node::tls=debug", "shoal_base::tls=debug"),
            ("shoal_node::node=debug", "shoal_node::node=debug"),
            ("shoal_node::pins=debug", "shoal_node::pins=debug"),
            ("debug", "debug"),
        ] {
            assert_eq!(expand_crate_directives(written), applied);
            assert!(EnvFilter::try_new(applied).is_ok(), "{applied}");
        }
    }
}
