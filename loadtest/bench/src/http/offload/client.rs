//! Sends a list of requests to a cluster, and checks every response. Each connection takes the next
//! request from a shared list, so the cluster receives the requests in list order.

use std::net::SocketAddr;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::time::Duration;

use anyhow::{Context, Error, Result, ensure};
use futures::future::try_join_all;
use http::StatusCode;
use http_body_util::BodyExt;
use shoal_load::workload::trace::TraceRequest;
use shoal_origin::content::{ContentGenerator, ObjectName};
use tokio::time::timeout;

use super::plan::OffloadPlan;
use crate::connection::BenchConnection;
use crate::runner::log_progress;

/// How long one response may take.
const RESPONSE_DEADLINE: Duration = Duration::from_secs(300);
/// How much of each received piece is compared with the origin's bytes. Generating all bytes would
/// cost more CPU time than serving them.
const COMPARED_BYTES_MAX: usize = 4 << 10;
/// Lines of progress per list.
const PROGRESS_LINES: usize = 5;

/// Sends each request once. The first wrong response is an error.
pub(super) async fn send_requests(
    plan: &OffloadPlan,
    edges: &[SocketAddr],
    requests: &[TraceRequest],
    phase: &str,
) -> Result<()> {
    let (next, content) = (AtomicUsize::new(0), ContentGenerator::new(plan.seed));
    let run_connection = async |edge: &SocketAddr| -> Result<()> {
        let mut connection = BenchConnection::open_with_host(*edge, "localhost").await?;
        loop {
            let number = next.fetch_add(1, Relaxed);
            let Some(request) = requests.get(number) else { return Ok(()) };
            if number.is_multiple_of(requests.len().div_ceil(PROGRESS_LINES)) {
                log_progress(&format!("  {phase}: {number} of {} requests", requests.len()));
            }
            let path = plan.path(request);
            let fetched =
                timeout(RESPONSE_DEADLINE, fetch_checked(&mut connection, &content, &path));
            let fetched = fetched.await.map_err(Error::from).flatten();
            fetched.with_context(|| format!("GET http://{edge}{path}"))?;
        }
    };
    let connections = edges.iter().cycle().take(plan.connections());
    try_join_all(connections.map(&run_connection)).await.map(drop)
}

async fn fetch_checked(
    connection: &mut BenchConnection,
    content: &ContentGenerator,
    path: &str,
) -> Result<()> {
    let object = ObjectName::parse(path).map_err(Error::msg)?;
    let mut response = connection.get(path).await?;
    ensure!(response.status() == StatusCode::OK, "the status is {}", response.status());
    let (mut offset, mut expected) = (0, [0; COMPARED_BYTES_MAX]);
    while let Some(frame) = response.frame().await {
        let Ok(piece) = frame?.into_data() else { continue };
        let compared = piece.len().min(COMPARED_BYTES_MAX);
        let generated = content.open(&object, offset).read(&mut expected[..compared]);
        let is_same = piece[..compared] == expected[..generated];
        ensure!(is_same, "the bytes after offset {offset} differ from the origin's");
        offset += piece.len() as u64;
    }
    let size = object.size_bytes();
    ensure!(offset == size, "the body has {offset} bytes instead of {size}");
    Ok(())
}
