//! Tests of super-nodes over real sockets with mutual TLS, using a real client.

mod agreement;
mod decoders;
mod ended;
mod join_refusals;
mod keys;
mod purges;
mod recovery;
mod rig;
mod sessions;
mod sites;
mod tiers;
mod versions;

use std::time::Duration;

/// Timeout for anything that is expected to happen.
const TIMEOUT: Duration = Duration::from_secs(30);
