//! The operator's own listener: `/livez` while the process runs, `/readyz` while it can work, and
//! `/metrics`.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use http::header::CONTENT_TYPE;
use http::{Request, Response, StatusCode};
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use shoal_base::tasks::Tasks;
use tokio::net::TcpListener;
use tokio::sync::{Semaphore, watch};

use crate::metrics::OperatorMetrics;

/// The maximum number of concurrent connections.
const CONNECTIONS_MAX: usize = 32;
/// Timeout for a request's head.
const HEAD_DEADLINE: Duration = Duration::from_secs(5);
/// The maximum lifetime of a connection.
const CONNECTION_DEADLINE: Duration = Duration::from_secs(60);
/// Wait after a connection could not be accepted.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);

/// Why the operator cannot work; `None` while it can.
pub type Readiness = Option<String>;

/// Listens at `address` and serves until the tasks are stopped.
///
/// # Errors
/// When it cannot listen there.
pub async fn serve(
    tasks: &Tasks,
    address: SocketAddr,
    metrics: OperatorMetrics,
    ready: watch::Receiver<Readiness>,
) -> std::io::Result<SocketAddr> {
    let listener = TcpListener::bind(address).await?;
    let bound = listener.local_addr()?;
    let connections = tasks.clone();
    tasks.spawn_until_stopped("health", async move {
        let free = Arc::new(Semaphore::new(CONNECTIONS_MAX));
        while let Ok(permit) = Arc::clone(&free).acquire_owned().await {
            let Ok((stream, _)) = listener.accept().await else {
                tokio::time::sleep(ACCEPT_PAUSE).await;
                continue;
            };
            let metrics = metrics.clone();
            let ready = ready.clone();
            connections.spawn_until_stopped("health-connection", async move {
                let _permit = permit;
                let service = service_fn(move |request: Request<Incoming>| {
                    std::future::ready(respond(request.uri().path(), &metrics, &ready.borrow()))
                });
                let mut server = http1::Builder::new();
                server.timer(TokioTimer::new()).header_read_timeout(HEAD_DEADLINE);
                let served = server.serve_connection(TokioIo::new(stream), service);
                let _ = tokio::time::timeout(CONNECTION_DEADLINE, served).await;
            });
        }
    });
    Ok(bound)
}

fn respond(
    path: &str,
    metrics: &OperatorMetrics,
    ready: &Readiness,
) -> http::Result<Response<String>> {
    let (status, text) = match (path, ready) {
        ("/livez", _) | ("/readyz", None) => (StatusCode::OK, "ok\n".to_owned()),
        ("/readyz", Some(why)) => (StatusCode::SERVICE_UNAVAILABLE, format!("{why}\n")),
        ("/metrics", _) => (StatusCode::OK, metrics.text()),
        _ => (StatusCode::NOT_FOUND, "see /livez, /readyz, /metrics\n".to_owned()),
    };
    let kind = "text/plain; version=0.0.4; charset=utf-8";
    Response::builder().status(status).header(CONTENT_TYPE, kind).body(text)
}
