//! Warns of origins that accept no connection, which is usually a typing error.
//!
//! Invariants: only origins that the user has just named are contacted, and only at addresses that nodes
//! may use. They get no request. The result never fails a command, since nodes may reach what this
//! machine cannot.

use std::collections::BTreeSet;
use std::io;
use std::time::Duration;

use clap::Args;
use clap::builder::FalseyValueParser;
use futures::future::join_all;
use http::Uri;
use shoal_http::uri::address::may_be_origin;
use tokio::net::{TcpStream, lookup_host};

use super::output::print_note;

/// If this variable is set, origins must not be contacted directly.
const PROXY_VARIABLE: &str = "SHOAL_EGRESS_PROXY";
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
        let has_proxy = std::env::var_os(PROXY_VARIABLE).is_some_and(|proxy| !proxy.is_empty());
        if self.no_origin_check || has_proxy {
            return;
        }
        let origins: BTreeSet<_> = origins.into_iter().collect();
        let checks = origins.iter().take(ORIGINS_MAX).map(|origin| async move {
            let cause = find_fault(origin).await?;
            Some(format!(
                "warning: origin {origin} does not answer from this machine: {cause}; check its \
                 address, and that it runs"
            ))
        });
        join_all(checks).await.into_iter().flatten().for_each(|warning| print_note(&warning));
    }
}

/// Why an origin accepts no connection; `None` if it does.
async fn find_fault(origin: &str) -> Option<String> {
    let url: Uri = origin.parse().ok()?;
    let port = url.port_u16().unwrap_or(if url.scheme_str() == Some("https") { 443 } else { 80 });
    let host = url.host()?.trim_matches(['[', ']']);
    match tokio::time::timeout(CONNECT_DEADLINE, connect(host, port)).await {
        Ok(connected) => connected.err().map(|error| error.to_string()),
        Err(_) => Some(format!("no connection within {CONNECT_DEADLINE:?}")),
    }
}

async fn connect(host: &str, port: u16) -> io::Result<TcpStream> {
    let addresses = lookup_host((host, port)).await?;
    let allowed: Vec<_> = addresses.filter(|address| may_be_origin(address.ip())).collect();
    if allowed.is_empty() {
        return Err(io::Error::other("it resolves to no address that is allowed for origins"));
    }
    TcpStream::connect(allowed.as_slice()).await
}
