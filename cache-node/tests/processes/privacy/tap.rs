//! Records the traffic between members: an HTTP/2 proxy on each member's advertised address, which
//! decodes each message before it forwards it. It records decoded headers, body bytes and trailers,
//! so header compression hides nothing.

#![expect(clippy::disallowed_methods, reason = "a proxy of the test, not of the product")]

use std::net::SocketAddr;
use std::sync::{Arc, Mutex};

use http::{HeaderMap, Request, Response, Uri};
use http_body_util::BodyExt;
use http_body_util::combinators::UnsyncBoxBody;
use hyper::body::{Bytes, Frame, Incoming};
use hyper::service::service_fn;
use hyper_util::client::legacy::Client;
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::rt::{TokioExecutor, TokioIo};
use hyper_util::server::conn::auto;
use tokio::net::TcpListener;
use tokio::runtime::Runtime;

/// Longer than the longest encoding of a canary.
const OVERLAP_BYTES: usize = 64;

type TappedBody = UnsyncBoxBody<Bytes, hyper::Error>;
type ForwardClient = Client<HttpConnector, TappedBody>;

/// Records everything that members send to one another.
pub(super) struct Tap {
    recorded: Arc<Mutex<Vec<u8>>>,
    _runtime: Runtime,
}

impl Tap {
    /// Listens on the first address of each pair, and forwards to the second.
    pub(super) fn start(routes: &[(SocketAddr, SocketAddr)]) -> Self {
        let runtime = Runtime::new().unwrap();
        let recorded = Arc::<Mutex<Vec<u8>>>::default();
        for (from, to) in routes.iter().copied() {
            let listener = runtime.block_on(TcpListener::bind(from)).unwrap();
            runtime.spawn(listen(listener, to, recorded.clone()));
        }
        Self { recorded, _runtime: runtime }
    }

    pub(super) fn recorded(&self) -> Vec<u8> {
        self.recorded.lock().unwrap().clone()
    }
}

async fn listen(listener: TcpListener, to: SocketAddr, recorded: Arc<Mutex<Vec<u8>>>) {
    let client: ForwardClient = Client::builder(TokioExecutor::new()).http2_only(true).build_http();
    loop {
        let Ok((stream, _)) = listener.accept().await else { return };
        let client = client.clone();
        let recording = recorded.clone();
        let service =
            service_fn(move |request| forward(request, to, client.clone(), recording.clone()));
        tokio::spawn(async move {
            let server = auto::Builder::new(TokioExecutor::new()).http2_only();
            // A member that was killed leaves its connections broken.
            let _ = server.serve_connection(TokioIo::new(stream), service).await;
        });
    }
}

async fn forward(
    request: Request<Incoming>,
    to: SocketAddr,
    client: ForwardClient,
    recorded: Arc<Mutex<Vec<u8>>>,
) -> Result<Response<TappedBody>, hyper_util::client::legacy::Error> {
    let (mut head, body) = request.into_parts();
    record(&recorded, head.uri.to_string().as_bytes());
    record_headers(&recorded, &head.headers);
    let path = head.uri.path_and_query().map_or("/", |path| path.as_str());
    head.uri = Uri::try_from(format!("http://{to}{path}")).unwrap();
    let response = client.request(Request::from_parts(head, record_body(body, &recorded))).await?;
    let (head, body) = response.into_parts();
    record_headers(&recorded, &head.headers);
    Ok(Response::from_parts(head, record_body(body, &recorded)))
}

fn record_body(body: Incoming, recorded: &Arc<Mutex<Vec<u8>>>) -> TappedBody {
    let recording = recorded.clone();
    let mut end = Vec::new();
    body.map_frame(move |frame: Frame<Bytes>| {
        if let Some(data) = frame.data_ref() {
            // A canary may span two frames, so record each frame with the end of the previous one.
            end.extend_from_slice(data);
            record(&recording, &end);
            end.drain(..end.len().saturating_sub(OVERLAP_BYTES));
        }
        if let Some(trailers) = frame.trailers_ref() {
            record_headers(&recording, trailers);
        }
        frame
    })
    .boxed_unsync()
}

fn record_headers(recorded: &Mutex<Vec<u8>>, headers: &HeaderMap) {
    for (name, value) in headers {
        record(recorded, name.as_str().as_bytes());
        record(recorded, value.as_bytes());
    }
}

fn record(recorded: &Mutex<Vec<u8>>, bytes: &[u8]) {
    let mut buffer = recorded.lock().unwrap();
    buffer.extend_from_slice(bytes);
    buffer.push(b'\n');
}
