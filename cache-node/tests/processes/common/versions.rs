//! An origin whose responses state their version, so that a test can distinguish old content from
//! new. All paths change together.

use std::io::{BufRead, BufReader, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread;
use std::time::Duration;

/// The length of each response body.
const BODY_BYTES: usize = 40_000;
/// The number of pieces in a slow body, and the pause between them.
const PIECES: usize = 20;
const PIECE_PAUSE: Duration = Duration::from_millis(20);

#[derive(Default)]
struct VersionCounters {
    version: AtomicU64,
    bodies: AtomicU64,
    not_modified: AtomicU64,
}

/// The versioned origin. It runs until the test process exits.
pub(crate) struct VersionedOrigin {
    url: String,
    counts: Arc<VersionCounters>,
}

impl VersionedOrigin {
    pub(crate) fn start() -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        let counts = Arc::new(VersionCounters::default());
        let shared = counts.clone();
        thread::spawn(move || {
            for stream in listener.incoming().map_while(Result::ok) {
                let counts = shared.clone();
                // Ignore errors: clients may disconnect at any time.
                thread::spawn(move || drop(serve(stream, &counts)));
            }
        });
        Self { url, counts }
    }

    pub(crate) fn url(&self) -> &str {
        &self.url
    }

    /// Changes the content of all paths, and returns the new version.
    pub(crate) fn change(&self) -> u64 {
        self.counts.version.fetch_add(1, Ordering::SeqCst) + 1
    }

    /// Responses with a body so far.
    pub(crate) fn bodies(&self) -> u64 {
        self.counts.bodies.load(Ordering::SeqCst)
    }

    /// The number of 304 responses so far.
    pub(crate) fn not_modified(&self) -> u64 {
        self.counts.not_modified.load(Ordering::SeqCst)
    }
}

/// Reads the version from a response body.
pub(crate) fn parse_version(body: &[u8]) -> u64 {
    assert_eq!(body.len(), BODY_BYTES, "a body is short");
    let text = String::from_utf8_lossy(&body[..20]);
    text.trim().parse().unwrap()
}

fn serve(stream: TcpStream, counts: &VersionCounters) -> std::io::Result<()> {
    stream.set_nodelay(true)?;
    let mut lines = BufReader::new(stream.try_clone()?).lines();
    let mut out = stream;
    while let Some(first) = lines.next().transpose()? {
        let target = first.split(' ').nth(1).unwrap_or("/").to_owned();
        let mut if_none_match = String::new();
        for line in lines.by_ref() {
            let line = line?;
            if line.is_empty() {
                break;
            }
            if let Some(tag) = line.to_ascii_lowercase().strip_prefix("if-none-match:") {
                if_none_match = tag.trim().to_owned();
            }
        }
        answer(&mut out, counts, &target, &if_none_match, first.starts_with("HEAD "))?;
    }
    Ok(())
}

fn answer(
    out: &mut TcpStream,
    counts: &VersionCounters,
    target: &str,
    client_etag: &str,
    is_head: bool,
) -> std::io::Result<()> {
    let version = counts.version.load(Ordering::SeqCst);
    let etag = format!("\"v{version}\"");
    // Objects are tagged by the last letter of their path.
    let tag = target.chars().last().unwrap_or('x');
    let head = format!(
        "etag: {etag}\r\ncache-control: max-age=3600\r\nsurrogate-key: all tag-{tag}\r\n\r\n"
    );
    if client_etag == etag {
        counts.not_modified.fetch_add(1, Ordering::SeqCst);
        return out.write_all(format!("HTTP/1.1 304 Not Modified\r\n{head}").as_bytes());
    }
    counts.bodies.fetch_add(u64::from(!is_head), Ordering::SeqCst);
    let mut body = format!("{version:<20}{target} ").into_bytes();
    body.resize(BODY_BYTES, b'.');
    let length = body.len();
    out.write_all(format!("HTTP/1.1 200 OK\r\ncontent-length: {length}\r\n{head}").as_bytes())?;
    if is_head {
        return Ok(());
    }
    for piece in body.chunks(BODY_BYTES / PIECES) {
        if target.contains("slow") {
            thread::sleep(PIECE_PAUSE);
        }
        out.write_all(piece)?;
    }
    Ok(())
}
