//! An origin that sends exactly the bytes that a test's script writes, valid or not.

use std::io::{BufRead, BufReader, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::{Arc, Condvar, Mutex};
use std::thread;
use std::time::Duration;

/// The longest wait at a closed [`OriginGate`]. Clients give up earlier.
const GATE_DEADLINE: Duration = Duration::from_secs(120);

/// A request that the origin received.
#[derive(Clone, Debug)]
pub(crate) struct ScriptedRequest {
    pub(crate) target: String,
    /// The first and last byte of the requested range. An open range ends at `usize::MAX`.
    pub(crate) range: Option<(usize, usize)>,
    /// The number of earlier requests for the same target.
    pub(crate) earlier_requests: usize,
    /// Its request line and headers, in lower case.
    pub(crate) head: String,
}

impl ScriptedRequest {
    /// The first header of that name, in lower case; empty when there is none.
    pub(crate) fn header(&self, name: &str) -> &str {
        let mut lines = self.head.lines().skip(1).filter_map(|line| line.split_once(": "));
        lines.find(|(own, _)| *own == name).map_or("", |(_, value)| value)
    }
}

/// What happens to the connection after a response.
pub(crate) enum AfterReply {
    /// The connection stays open.
    Keep,
    /// The connection is closed gracefully.
    Close,
    /// The connection is reset.
    Reset,
}

/// The scripted origin. It runs until the test process exits.
pub(crate) struct ScriptedOrigin {
    url: String,
    received: Arc<Mutex<Vec<ScriptedRequest>>>,
}

impl ScriptedOrigin {
    /// Starts an origin that answers each request with the bytes that `script` writes.
    pub(crate) fn start(
        script: impl Fn(&ScriptedRequest, &mut TcpStream) -> std::io::Result<AfterReply>
        + Send
        + Sync
        + 'static,
    ) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        let received: Arc<Mutex<Vec<ScriptedRequest>>> = Arc::default();
        let seen = received.clone();
        let script = Arc::new(script);
        thread::spawn(move || {
            for stream in listener.incoming().map_while(Result::ok) {
                let seen = seen.clone();
                let script = script.clone();
                // Ignore errors: clients may disconnect at any time.
                thread::spawn(move || drop(serve(stream, &seen, script.as_ref())));
            }
        });
        Self { url, received }
    }

    pub(crate) fn url(&self) -> &str {
        &self.url
    }

    /// The number of requests received so far.
    pub(crate) fn requests(&self) -> usize {
        self.received.lock().unwrap().len()
    }

    /// Returns the requests for `target` so far.
    pub(crate) fn requests_for(&self, target: &str) -> Vec<ScriptedRequest> {
        let asked = self.received.lock().unwrap();
        asked.iter().filter(|asked| asked.target == target).cloned().collect()
    }
}

/// Holds a script back until the test opens it. Clones share their state.
#[derive(Clone, Default)]
pub(crate) struct OriginGate(Arc<(Mutex<bool>, Condvar)>);

impl OriginGate {
    pub(crate) fn open(&self) {
        *self.0.0.lock().unwrap() = true;
        self.0.1.notify_all();
    }

    /// Returns once the gate is open, or after [`GATE_DEADLINE`].
    pub(crate) fn wait(&self) {
        let (is_open, opened) = &*self.0;
        let guard = is_open.lock().unwrap();
        drop(opened.wait_timeout_while(guard, GATE_DEADLINE, |is_open| !*is_open).unwrap());
    }
}

/// Writes a valid response. The last of the header `lines` needs no line end.
pub(crate) fn answer(
    request: &ScriptedRequest,
    out: &mut TcpStream,
    status: u16,
    lines: &str,
    body: &[u8],
) -> std::io::Result<AfterReply> {
    let mut head = format!("HTTP/1.1 {status} X\r\nContent-Length: {}\r\n", body.len());
    head.extend(lines.lines().flat_map(|line| [line, "\r\n"]));
    head.push_str("\r\n");
    out.write_all(head.as_bytes())?;
    if !request.head.starts_with("head ") && status != 304 {
        out.write_all(body)?;
    }
    Ok(AfterReply::Keep)
}

/// Writes one byte at a time, with a pause after each.
pub(crate) fn trickle(out: &mut TcpStream, bytes: &[u8], pause: Duration) -> std::io::Result<()> {
    for byte in bytes {
        out.write_all(std::slice::from_ref(byte))?;
        thread::sleep(pause);
    }
    Ok(())
}

fn serve(
    stream: TcpStream,
    requests: &Mutex<Vec<ScriptedRequest>>,
    script: &dyn Fn(&ScriptedRequest, &mut TcpStream) -> std::io::Result<AfterReply>,
) -> std::io::Result<()> {
    stream.set_nodelay(true)?;
    let mut lines = BufReader::new(stream.try_clone()?).lines();
    let mut out = stream;
    while let Some(first) = lines.next().transpose()? {
        let target = first.split(' ').nth(1).unwrap_or("/").to_owned();
        let mut range = None;
        let mut head = first.to_ascii_lowercase();
        for line in lines.by_ref() {
            let line = line?.to_ascii_lowercase();
            if line.is_empty() {
                break;
            }
            head.push('\n');
            head.push_str(&line);
            if let Some((first, last)) =
                line.strip_prefix("range: bytes=").and_then(|range| range.split_once('-'))
            {
                // A suffix range has no first byte.
                let first = first.parse().ok();
                range = first.map(|first| (first, last.parse().unwrap_or(usize::MAX)));
            }
        }
        let asked = {
            let mut seen = requests.lock().unwrap();
            let earlier_requests = seen.iter().filter(|asked| asked.target == target).count();
            seen.push(ScriptedRequest { target, range, earlier_requests, head });
            seen.last().cloned().unwrap()
        };
        match script(&asked, &mut out)? {
            AfterReply::Keep => {}
            AfterReply::Close => return Ok(()),
            AfterReply::Reset => {
                return socket2::SockRef::from(&out).set_linger(Some(Duration::ZERO));
            }
        }
    }
    Ok(())
}
