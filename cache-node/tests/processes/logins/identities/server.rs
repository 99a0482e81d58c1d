//! An HTTP server on loopback that preserves the case of header values and reads request bodies, as
//! the token and signature checks require.

use std::collections::HashMap;
use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::Arc;
use std::thread;

/// A request as it arrived.
pub(super) struct CloudRequest {
    pub(super) method: String,
    pub(super) target: String,
    /// Header values, keyed by lower-case name.
    pub(super) headers: HashMap<String, String>,
    pub(super) body: String,
}

/// Status, header lines and body.
pub(super) type CloudResponse = (u16, String, String);

impl CloudRequest {
    pub(super) fn header(&self, name: &str) -> &str {
        self.headers.get(name).map_or("", String::as_str)
    }

    pub(super) fn path(&self) -> &str {
        self.target.split('?').next().unwrap()
    }

    /// A decoded field of the form in the body; empty if the body is not a form.
    pub(super) fn field(&self, name: &str) -> String {
        let is_form = self.header("content-type") == "application/x-www-form-urlencoded";
        let mut pairs = self.body.split('&').filter_map(|pair| pair.split_once('='));
        let value = pairs.find(|pair| is_form && pair.0 == name).map_or("", |pair| pair.1);
        let mut pieces = value.split('%');
        let first = pieces.next().unwrap().to_owned();
        pieces.fold(first, |text, piece| {
            let byte = u8::from_str_radix(&piece[..2], 16).unwrap();
            format!("{text}{}{}", char::from(byte), &piece[2..])
        })
    }
}

/// Starts a server that ends with the test's process, and returns its URL.
pub(super) fn start_server(
    respond: impl Fn(&CloudRequest) -> CloudResponse + Send + Sync + 'static,
) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    let respond = Arc::new(respond);
    thread::spawn(move || {
        for stream in listener.incoming().map_while(Result::ok) {
            let respond = Arc::clone(&respond);
            thread::spawn(move || drop(serve_request(&stream, respond.as_ref())));
        }
    });
    url
}

fn serve_request(
    mut stream: &TcpStream,
    respond: &dyn Fn(&CloudRequest) -> CloudResponse,
) -> io::Result<()> {
    let mut reader = BufReader::new(stream);
    let lines = reader.by_ref().lines().map_while(Result::ok);
    let head: Vec<String> = lines.take_while(|line| !line.is_empty()).collect();
    let Some((method, rest)) = head.first().and_then(|line| line.split_once(' ')) else {
        return Ok(());
    };
    let headers = head[1..].iter().filter_map(|line| line.split_once(": "));
    let mut request = CloudRequest {
        method: method.to_owned(),
        target: rest.split(' ').next().unwrap().to_owned(),
        headers: headers.map(|(name, it)| (name.to_ascii_lowercase(), it.to_owned())).collect(),
        body: String::new(),
    };
    let length = request.header("content-length").parse().unwrap_or(0);
    reader.take(length).read_to_string(&mut request.body)?;
    let (status, lines, body) = respond(&request);
    let length = body.len();
    let body = if request.method == "HEAD" { "" } else { &body };
    let head = format!("HTTP/1.1 {status} -\r\nconnection: close\r\ncontent-length: {length}\r\n");
    stream.write_all(format!("{head}{lines}\r\n{body}").as_bytes())
}
