//! Raises the limit of open files at the start, as far as the system allows.

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

use crate::config::Config;

/// Open files besides connections: bodies, database tables and logs, listeners.
const OWN_FILES: u64 = 2_048;
/// Files per client connection: one for itself, and one for a peer or an origin.
const FILES_PER_CONNECTION: u64 = 2;

/// Raises the soft limit to the hard limit, and warns if it is still too low for the configuration.
pub(super) fn raise_limit(config: &Config) {
    let limit = getrlimit(Resource::Nofile);
    let raised = Rlimit { current: limit.maximum, maximum: limit.maximum };
    if limit.current != limit.maximum
        && let Err(error) = setrlimit(Resource::Nofile, raised)
    {
        tracing::warn!(%error, soft_limit = limit.current, "the limit of open files was not raised");
    }
    let needed = needed_files(config);
    // None means that there is no limit.
    if let Some(limit) = getrlimit(Resource::Nofile).current.filter(|limit| *limit < needed) {
        tracing::warn!(
            limit,
            needed,
            "the limit of open files is low for this configuration: raise the hard limit \
             (LimitNOFILE of systemd, ulimit -Hn), or lower edge.connections_max"
        );
    }
}

/// Most files that a member may need.
fn needed_files(config: &Config) -> u64 {
    let connections = config.cache.as_ref().map_or(0, |cache| cache.edge.connections_max as u64);
    connections.saturating_mul(FILES_PER_CONNECTION).saturating_add(OWN_FILES)
}
