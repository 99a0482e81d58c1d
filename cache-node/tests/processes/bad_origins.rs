//! Tests misbehaving origins, which reset connections, send wrong lengths, trickle bytes, ignore
//! ranges or change versions mid-transfer. Clients get either the correct bytes or a visible error,
//! and nothing wrong is stored.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use crate::common::{
    AfterReply, Client, Cluster, ClusterSetup, ScriptedOrigin, ScriptedRequest, trickle, turn,
    until,
};

const CHUNK: usize = 256 * 1024;
/// The deadline for a node to react.
const DEADLINE: Duration = Duration::from_secs(20);

/// The bytes of a version of an object.
fn body(version: u8, length: usize) -> Vec<u8> {
    crate::common::generate_bytes(version, length)
}

fn head(status: &str, version: u8, length: usize) -> String {
    format!(
        "HTTP/1.1 {status}\r\ncontent-length: {length}\r\netag: \"v{version}\"\r\n\
         cache-control: max-age=3600\r\n"
    )
}

fn write_full_response(
    out: &mut TcpStream,
    version: u8,
    length: usize,
) -> std::io::Result<AfterReply> {
    out.write_all(format!("{}\r\n", head("200 OK", version, length)).as_bytes())?;
    out.write_all(&body(version, length))?;
    Ok(AfterReply::Keep)
}

/// Returns the bytes that a client received, and whether the response looked complete.
fn download(client: &mut Client, target: &str) -> (Vec<u8>, bool) {
    let mut bytes = Vec::new();
    let head = client.stream("GET", target, &[], &mut |piece| {
        bytes.extend_from_slice(piece);
        Ok(())
    });
    let whole = head.is_ok_and(|head| head.status == 200);
    (bytes, whole)
}

/// Waits until the node has stored `objects` objects. An object is stored shortly after its body
/// was sent.
fn await_stored_objects(cluster: &Cluster, objects: f64) {
    until(&format!("{objects} objects are stored"), DEADLINE, || {
        (cluster.metric("node-0", "shoal_store_objects") == objects).then_some(())
    });
}

#[test]
fn a_reset_at_any_byte_fails_the_response_and_stores_nothing() {
    let _turn = turn();
    let length = CHUNK + 40_000;
    let origin = ScriptedOrigin::start(move |request, out| {
        let mut answer = format!("{}\r\n", head("200 OK", 1, length)).into_bytes();
        let head_bytes = answer.len();
        answer.extend(body(1, length));
        let (part, at) = request.target[1..].split_once('/').unwrap();
        let at: usize = at.parse().unwrap();
        let end = if part == "head" { at.min(head_bytes) } else { head_bytes + at };
        out.write_all(&answer[..end])?;
        // Let the written bytes arrive before the reset.
        std::thread::sleep(Duration::from_millis(100));
        Ok(if end == answer.len() { AfterReply::Keep } else { AfterReply::Reset })
    });
    let folder = tempfile::tempdir().unwrap();
    let cluster = ClusterSetup::new(folder.path(), origin.url()).members(1, 1).start();
    let in_head = [0, 1, 9, 17, 40].map(|at| format!("/head/{at}"));
    let in_body = [0, 1, 1_000, CHUNK - 1, CHUNK, CHUNK + 1, length - 1];
    let in_body = in_body.map(|at| format!("/body/{at}"));
    let assert_fails = |target: &str| {
        let (bytes, whole) = download(&mut cluster.edge(0), target);
        assert!(!whole, "{target}: {} bytes looked like a whole body", bytes.len());
        let expected = body(1, length);
        assert!(target.starts_with("/head") || expected.starts_with(&bytes) || bytes.len() < 300);
    };
    // Concurrently, because the node pauses between its attempts to resume each body.
    std::thread::scope(|scope| {
        for target in in_head.iter().chain(&in_body) {
            scope.spawn(move || assert_fails(target));
        }
    });
    assert_eq!(cluster.metric("node-0", "shoal_store_objects"), 0.0);
    let target = format!("/body/{length}");
    assert!(download(&mut cluster.edge(0), &target) == (body(1, length), true));
    await_stored_objects(&cluster, 1.0);
}

#[test]
fn a_wrong_content_length_corrupts_neither_this_body_nor_the_next() {
    let _turn = turn();
    let origin = ScriptedOrigin::start(|request, out| match request.target.as_str() {
        "/more" => {
            // One write: bytes that arrive after the next request look like its response.
            let mut answer = format!("{}\r\n", head("200 OK", 1, 1_000)).into_bytes();
            answer.extend(body(1, 1_000));
            answer.extend(format!("{}\r\nevil", head("200 OK", 9, 4)).into_bytes());
            out.write_all(&answer)?;
            Ok(AfterReply::Keep)
        }
        "/less" => {
            out.write_all(format!("{}\r\n", head("200 OK", 1, 2_000)).as_bytes())?;
            out.write_all(&body(1, 1_000))?;
            Ok(AfterReply::Close)
        }
        _ => write_full_response(out, 2, 500),
    });
    let folder = tempfile::tempdir().unwrap();
    let cluster = ClusterSetup::new(folder.path(), origin.url()).members(1, 1).start();
    let (_, looked_whole) = download(&mut cluster.edge(0), "/less");
    assert!(!looked_whole, "half a body looked whole");
    for next in ["/a", "/b", "/c"] {
        // The body ends at the declared length, and the bytes after it are discarded.
        assert!(download(&mut cluster.edge(0), "/more") == (body(1, 1_000), true));
        assert!(download(&mut cluster.edge(0), next) == (body(2, 500), true), "{next}");
    }
    await_stored_objects(&cluster, 4.0);
}

#[test]
fn a_trickled_body_succeeds_and_a_trickled_head_times_out() {
    let _turn = turn();
    let second = Duration::from_secs(1);
    let origin = ScriptedOrigin::start(move |request, out| {
        let answer = format!("{}\r\n", head("200 OK", 1, 4));
        if request.target == "/head" {
            trickle(out, answer.as_bytes(), second)?;
        } else {
            out.write_all(answer.as_bytes())?;
            trickle(out, &body(1, 4), second)?;
        }
        Ok(AfterReply::Keep)
    });
    let folder = tempfile::tempdir().unwrap();
    let flags = ["--first-byte-timeout", "3s"];
    let cluster =
        ClusterSetup::new(folder.path(), origin.url()).members(1, 1).flags(&flags).start();
    std::thread::scope(|scope| {
        scope.spawn(|| assert_eq!(cluster.edge(0).get("/head").unwrap().head.status, 504));
        assert!(download(&mut cluster.edge(0), "/body") == (body(1, 4), true));
    });
    await_stored_objects(&cluster, 1.0);
}

/// How an origin answers the range request that resumes an interrupted body.
#[derive(Clone, Copy, Debug, PartialEq)]
enum ResumeReply {
    /// With the requested range.
    Correct,
    /// With the whole body.
    FromTheStart,
    /// With the whole body of another version.
    OtherVersion,
    /// With the range of another version.
    OtherRange,
    /// With a different range than requested.
    WrongOffset,
    /// With fewer bytes than it declares.
    Short,
    /// With the requested range of a body that does not have its stated digest.
    WrongDigest,
}

const LENGTH: usize = 10 * CHUNK;

impl ResumeReply {
    fn answer(self, request: &ScriptedRequest, out: &mut TcpStream) -> std::io::Result<AfterReply> {
        let changed = matches!(self, Self::OtherVersion | Self::OtherRange);
        let version = if changed && request.earlier_requests > 0 { 2 } else { 1 };
        if request.earlier_requests == 0 {
            out.write_all(head("200 OK", 1, LENGTH).as_bytes())?;
            if self == Self::WrongDigest {
                write!(out, "docker-content-digest: sha256:{}\r\n", "0".repeat(64))?;
            }
            out.write_all(b"\r\n")?;
            out.write_all(&body(1, LENGTH)[..6 * CHUNK])?;
            // Blocks until the filling node is killed.
            return out.read_exact(&mut [0]).map(|()| AfterReply::Close);
        }
        let ranged = !matches!(self, Self::FromTheStart | Self::OtherVersion);
        let honoured_range = if ranged { request.range } else { None };
        let Some((from, last)) = honoured_range else {
            return write_full_response(out, version, LENGTH);
        };
        let back = if self == Self::WrongOffset { CHUNK } else { 0 };
        let from = from - back;
        let end = last.min(LENGTH - 1) + 1 - back;
        let range = format!("content-range: bytes {from}-{}/{LENGTH}\r\n\r\n", end - 1);
        let answer = head("206 Partial Content", version, end - from) + &range;
        out.write_all(answer.as_bytes())?;
        let end = if self == Self::Short { end - 1_000 } else { end };
        out.write_all(&body(version, LENGTH)[from..end])?;
        Ok(if self == Self::Short { AfterReply::Close } else { AfterReply::Keep })
    }
}

/// Starts a download at node 0 and follows it at node 1. Counts the follower in `halfway` once it
/// has four chunks. Returns its bytes, and whether its response looked complete.
fn follow_fill(
    cluster: &Cluster,
    origin: &ScriptedOrigin,
    target: &str,
    halfway: &AtomicUsize,
) -> (Vec<u8>, bool) {
    std::thread::scope(|scope| {
        scope.spawn(|| download(&mut cluster.edge(0), target));
        until("the fill begins", DEADLINE, || origin.requests_for(target).pop());
        let mut bytes = Vec::new();
        let head = cluster.edge(1).stream("GET", target, &[], &mut |piece| {
            let was_behind = bytes.len() < 4 * CHUNK;
            bytes.extend_from_slice(piece);
            let has_arrived = was_behind && bytes.len() >= 4 * CHUNK;
            halfway.fetch_add(usize::from(has_arrived), Ordering::Relaxed);
            Ok(())
        });
        (bytes, head.is_ok())
    })
}

/// Kills a node halfway through one fill for each of `replies`, and checks what the clients of the
/// following node get. `completes` says whether their downloads must succeed or fail.
fn check_takeovers(replies: &'static [ResumeReply], completes: bool) {
    let origin = ScriptedOrigin::start(move |request, out| {
        replies[request.target[1..].parse::<usize>().unwrap()].answer(request, out)
    });
    let folder = tempfile::tempdir().unwrap();
    let setup = ClusterSetup::new(folder.path(), origin.url()).members(1, 2);
    let cluster = setup.flags(&["--site", "digests=true"]).start();
    let halfway = AtomicUsize::new(0);
    let check_follower = |number: usize, resume: ResumeReply| {
        let target = format!("/{number}");
        let (bytes, looked_whole) = follow_fill(&cluster, &origin, &target, &halfway);
        assert!(body(1, LENGTH).starts_with(&bytes), "{resume:?}: wrong bytes");
        assert_eq!(looked_whole, bytes.len() == LENGTH, "{resume:?}: {} bytes", bytes.len());
        let requests = origin.requests_for(&target);
        assert_eq!(looked_whole, completes, "{resume:?}: {requests:?}");
        let is_rest = requests[1].range.is_some_and(|(first, _)| first >= 4 * CHUNK);
        assert!(is_rest, "{resume:?}: {requests:?}");
    };
    std::thread::scope(|scope| {
        for (number, resume) in replies.iter().enumerate() {
            scope.spawn(move || check_follower(number, *resume));
        }
        until("every follower has four chunks", DEADLINE, || {
            (halfway.load(Ordering::Relaxed) == replies.len()).then_some(())
        });
        cluster.kill("node-0");
    });
    if !completes {
        // Each aborted download leaves a memo, and a wrong digest a second one. They hold no content.
        let digests = replies.iter().filter(|it| matches!(it, ResumeReply::WrongDigest)).count();
        let memos = replies.len() + digests;
        assert_eq!(cluster.metric("node-1", "shoal_store_objects"), memos as f64);
        until("no body is stored", DEADLINE, || {
            (cluster.metric("node-1", "shoal_store_bytes") < CHUNK as f64).then_some(())
        });
    }
    for (number, resume) in replies.iter().enumerate() {
        // A new client gets the origin's current version.
        let version = match resume {
            ResumeReply::Short | ResumeReply::WrongDigest => continue,
            ResumeReply::OtherVersion | ResumeReply::OtherRange => 2,
            ResumeReply::Correct | ResumeReply::FromTheStart | ResumeReply::WrongOffset => 1,
        };
        let (bytes, looked_whole) = download(&mut cluster.edge(1), &format!("/{number}"));
        assert!(looked_whole && bytes == body(version, LENGTH), "{resume:?}");
    }
}

#[test]
fn a_lost_fill_is_resumed_with_correct_bytes_or_fails() {
    use ResumeReply::{
        Correct, FromTheStart, OtherRange, OtherVersion, Short, WrongDigest, WrongOffset,
    };
    let _turn = turn();
    check_takeovers(&[Correct, FromTheStart], true);
    check_takeovers(&[OtherVersion, OtherRange, WrongOffset, Short, WrongDigest], false);
}
