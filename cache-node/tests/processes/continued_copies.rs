//! A node that copies private content continues the download when the filling node is killed.

use std::io::Write;
use std::sync::mpsc;
use std::thread;
use std::time::Duration;

use serde_json::json;

use crate::common::{AfterReply, ClusterSetup, ScriptedOrigin, generate_bytes, turn, until};

const DEADLINE: Duration = Duration::from_secs(30);
/// Too large to be sent whole. The origin is slow, so the other node copies the chunks as they arrive.
const LENGTH: usize = 1_048_577;
const TOKEN: [(&str, &str); 1] = [("authorization", "Bearer ann")];

/// Starts an origin that requires the token, and stalls in any response that is not a
/// range.
fn start_origin() -> ScriptedOrigin {
    let content = generate_bytes(1, LENGTH);
    ScriptedOrigin::start(move |asked, out| {
        const LINES: &str = "ETag: \"1\"\r\nCache-Control: max-age=600\r\nContent-Length";
        if !asked.head.contains("bearer ann") {
            write!(out, "HTTP/1.1 401 No\r\nContent-Length: 0\r\n\r\n")?;
            return Ok(AfterReply::Keep);
        }
        let Some((first, last)) = asked.range else {
            write!(out, "HTTP/1.1 200 OK\r\n{LINES}: {LENGTH}\r\n\r\n")?;
            out.write_all(&content[..LENGTH / 3])?;
            thread::sleep(DEADLINE * 2);
            return Ok(AfterReply::Close);
        };
        let last = last.min(LENGTH - 1);
        let range = format!("Content-Range: bytes {first}-{last}/{LENGTH}");
        write!(out, "HTTP/1.1 206 Part\r\n{range}\r\n{LINES}: {}\r\n\r\n", last + 1 - first)?;
        out.write_all(&content[first..=last])?;
        Ok(AfterReply::Keep)
    })
}

#[test]
fn a_copy_is_continued_with_the_token_of_its_reader() {
    let _turn = turn();
    let folder = tempfile::tempdir().unwrap();
    let origin = start_origin();
    let cluster = ClusterSetup::new(folder.path(), origin.url()).members(1, 2).start();
    let site = cluster.add_site_with(origin.url(), json!({ "access": "origin" }));
    let mut first = site.edge(0);
    let mut second = site.edge(1);
    let mut unread = site.edge(0);
    let received = || cluster.metric("node-1", "shoal_peer_zone_bytes_total");
    thread::spawn(move || drop(unread.request("GET", "/unread", &TOKEN)));
    let copied = until("the copy begins", DEADLINE, || Some(received()).filter(|it| *it > 0.0));
    thread::spawn(move || drop(first.request("GET", "/read", &TOKEN)));
    until("the second copy begins", DEADLINE, || (received() > copied).then_some(()));

    let (began, has_begun) = mpsc::channel();
    let reader = thread::spawn(move || {
        let mut body = Vec::new();
        let head = second.stream("GET", "/read", &TOKEN, &mut |piece| {
            body.extend_from_slice(piece);
            began.send(()).map_err(std::io::Error::other)
        });
        head.map(|_| body)
    });
    has_begun.recv_timeout(DEADLINE).unwrap();
    cluster.kill("node-0");

    assert!(reader.join().unwrap().unwrap() == generate_bytes(1, LENGTH));
    let requests = [origin.requests_for("/read"), origin.requests_for("/unread")].concat();
    assert!(requests.iter().all(|it| it.head.contains("bearer ann")), "{requests:?}");
}
