//! The mock hosts of one run: small HTTP/1.1 servers that send the world's answers, and record
//! every request.

use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Notify;
use tokio::task::JoinSet;

use crate::credentials::run_address;
use crate::history::{HostExchange, RunEvents};
use crate::scenario::{MockHost, OriginFault, Quirk, Scenario, StreamKind, Trouble, User};
use crate::wire::{NO_RESPONSE, WireRequest};
use crate::world::World;

/// The delay of a slow resource.
const SLOW_DELAY: Duration = Duration::from_millis(60);
/// The delay of a resource that stalls.
pub(crate) const STALL: Duration = Duration::from_millis(1300);

/// A running world. One lock orders its changes and its answers.
pub(crate) struct RunningWorld {
    pub(crate) world: Arc<World>,
    pub(crate) events: Mutex<RunEvents>,
    pub(crate) start: Instant,
    /// Ends the bodies of all streams.
    pub(crate) end_streams: Notify,
}

/// Starts the hosts. They stop when the returned tasks are dropped.
pub(crate) async fn start_hosts(scenario: Scenario, run: u32) -> (Arc<RunningWorld>, JoinSet<()>) {
    let mut listeners = Vec::new();
    for host in MockHost::ALL {
        listeners.push(TcpListener::bind((run_address(110 + host as u8, run), 0)).await.unwrap());
    }
    let addresses = std::array::from_fn(|index| listeners[index].local_addr().unwrap());
    let world = Arc::new(World::new(scenario, run, addresses));
    let events = Mutex::new(RunEvents::begin(&world));
    let running =
        Arc::new(RunningWorld { world, events, start: Instant::now(), end_streams: Notify::new() });
    let mut tasks = JoinSet::new();
    for (host, listener) in MockHost::ALL.into_iter().zip(listeners) {
        let fault = running.world.scenario.origin_fault;
        if host == MockHost::Broken && fault == Some(OriginFault::RefusesConnections) {
            continue;
        }
        let shared = Arc::clone(&running);
        tasks.spawn(async move {
            let mut connections = JoinSet::new();
            while let Ok((stream, _)) = listener.accept().await {
                connections.spawn(serve_connection(Arc::clone(&shared), host, stream));
            }
        });
    }
    (running, tasks)
}

/// Reads a request, and discards its body.
pub(crate) async fn read_request(stream: &mut BufReader<TcpStream>) -> io::Result<WireRequest> {
    let mut lines = Vec::new();
    loop {
        let mut line = Vec::new();
        if stream.read_until(b'\n', &mut line).await? == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        match String::from_utf8_lossy(&line).trim_end() {
            "" => break,
            line => lines.push(line.to_owned()),
        }
    }
    let mut words = lines.first().into_iter().flat_map(|line| line.split(' '));
    let mut request = WireRequest::new(words.next().unwrap_or(""), words.next().unwrap_or(""));
    for (name, value) in lines.iter().skip(1).filter_map(|line| line.split_once(':')) {
        request.headers.0.push((name.to_ascii_lowercase(), value.trim().to_owned()));
    }
    let length = request.headers.get("content-length").and_then(|it| it.parse().ok());
    stream.read_exact(&mut vec![0; length.unwrap_or(0)]).await?;
    Ok(request)
}

/// Answers one request as the broken origin.
async fn serve_fault(
    running: &RunningWorld,
    request: WireRequest,
    out: &mut TcpStream,
) -> io::Result<()> {
    let status = match running.world.scenario.origin_fault {
        Some(OriginFault::Answers(status)) => status,
        _ => NO_RESPONSE,
    };
    let host = MockHost::Broken;
    let at = running.start.elapsed();
    let exchange = HostExchange { host, request, status, transferred: None, body_bytes: 0, at };
    running.events.lock().broken_origin_requests.push(exchange);
    if status == NO_RESPONSE {
        return Ok(());
    }
    let head = format!("HTTP/1.1 {status} Mock\r\ncontent-length: 0\r\nconnection: close\r\n\r\n");
    out.write_all(head.as_bytes()).await
}

async fn serve_stream(
    running: &RunningWorld,
    kind: StreamKind,
    out: &mut TcpStream,
) -> io::Result<()> {
    let ended = running.end_streams.notified();
    let line = match kind {
        StreamKind::Events => "content-type: text/event-stream",
        StreamKind::Download => "content-length: 6",
    };
    let lines = format!("{line}\r\ncache-control: no-store\r\nconnection: close");
    out.write_all(format!("HTTP/1.1 200 Mock\r\n{lines}\r\n\r\n:\n\n").as_bytes()).await?;
    ended.await;
    out.write_all(b":\n\n").await
}

async fn serve_connection(
    running: Arc<RunningWorld>,
    host: MockHost,
    stream: TcpStream,
) -> io::Result<()> {
    stream.set_nodelay(true)?;
    let world = &running.world;
    let mut stream = BufReader::new(stream);
    loop {
        let request = read_request(&mut stream).await?;
        if host == MockHost::Broken {
            return serve_fault(&running, request, stream.get_mut()).await;
        }
        if let Some(kind) = StreamKind::ALL.into_iter().find(|it| it.path() == request.path()) {
            return serve_stream(&running, kind, stream.get_mut()).await;
        }
        let (mut response, edition, trouble) = {
            let mut events = running.events.lock();
            let answer = world.answer(events.state(), host, &request, events.hosts.len());
            let response = world.finish(&answer, &request);
            let status = response.status;
            let at = running.start.elapsed();
            let has_body = request.method == "GET" && status < 300 && response.body.len() > 1;
            let transferred = if has_body { answer.edition } else { None };
            events.hosts.push(HostExchange {
                host,
                request: request.clone(),
                status,
                transferred,
                body_bytes: response.body.len(),
                at,
            });
            (response, answer.edition, events.state().trouble)
        };
        let has =
            |quirk| edition.is_some_and(|it| world.scenario.resources[it.resource].has(quirk));
        if response.status == NO_RESPONSE {
            return Ok(());
        }
        if has(Quirk::Slow) {
            tokio::time::sleep(SLOW_DELAY).await;
        }
        if has(Quirk::Stalls) && world.identify(host, &request) == User::Anonymous {
            tokio::time::sleep(STALL).await;
        }
        let length = response.body.len();
        let mut body = response.body.to_vec();
        if has(Quirk::Chunked) && response.status == 200 && length > 0 {
            response.headers.set("transfer-encoding", "chunked");
            body = [format!("{length:x}\r\n").as_bytes(), &body, b"\r\n0\r\n\r\n"].concat();
        } else if response.status != 304 {
            response.headers.set("content-length", length.to_string());
        }
        let truncates = trouble == Some(Trouble::TruncatesAllBodies)
            || (trouble == Some(Trouble::TruncatesWholeBodies) && response.status == 200);
        let truncated = truncates && edition.is_some() && request.method == "GET" && length > 1;
        let sent = match (request.method.as_str(), truncated) {
            ("HEAD", _) => 0,
            (_, true) => body.len() / 2,
            (_, false) => body.len(),
        };
        let head =
            format!("HTTP/1.1 {} Mock\r\n{}\r\n", response.status, response.headers.to_text());
        stream.write_all(&[head.as_bytes(), &body[..sent]].concat()).await?;
        if truncated {
            return Ok(());
        }
    }
}
