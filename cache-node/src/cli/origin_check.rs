//! Warns of origins that accept no connection, which is usually a typing error.
//!
//! Invariants: only origins that the user has just named are contacted. They get no request. The result
//! never fails a command, since nodes may reach what this machine cannot.

use std::collections::BTreeSet;
use std::time::Duration;

use clap::Args;
use clap::builder::FalseyValueParser;
use futures::future::join_all;
use http::Uri;
use tokio::net::TcpStream;

use super::output::note;

/// Most origins that one command checks.
const ORIGINS_MAX: usize = 64;
/// How long an origin has to accept a connection.
const CONNECT_DEADLINE: Duration = Duration::from_secs(2);

/// The flag of commands that name origins.
#[derive(Clone, Copy, Debug, Default, Args)]
pub(super) struct OriginCheck {
    /// Do not test whether the origin accepts a connection from this machine
    #[arg(long, env = "SHOAL_NO_ORIGIN_CHECK", value_parser = FalseyValueParser::new())]
    no_origin_check: bool,
}

impl OriginCheck {
    /// Writes a warning for each of the valid `origins` that accepts no connection.
    pub(super) async fn warn(self, origins: Vec<String>) {
        let origins: BTreeSet<_> = origins.into_iter().filter(|_| !self.no_origin_check).collect();
        let checks = origins.iter().take(ORIGINS_MAX).map(|origin| async move {
            let cause = find_fault(origin).await?;
            Some(format!(
                "warning: origin {origin} does not answer from this machine: {cause}; check its \
                 address, and that it runs"
            ))
        });
        join_all(checks).await.into_iter().flatten().for_each(|warning| note(&warning));
    }
}

/// Why an origin accepts no connection; `None` if it does.
async fn find_fault(origin: &str) -> Option<String> {
    let url: Uri = origin.parse().ok()?;
    let port = url.port_u16().unwrap_or(if url.scheme_str() == Some("https") { 443 } else { 80 });
    let host = url.host()?.trim_matches(['[', ']']);
    match tokio::time::timeout(CONNECT_DEADLINE, TcpStream::connect((host, port))).await {
        Ok(connected) => connected.err().map(|error| error.to_string()),
        Err(_) => Some(format!("no connection within {CONNECT_DEADLINE:?}")),
    }
}
