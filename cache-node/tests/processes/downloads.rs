//! Tests downloads of large objects as browsers and `curl -C -` make them, from origins that
//! respond inconsistently, drop connections or allow only one request. Shoal completes every
//! download that a plain proxy would, and fetches nothing for clients that have disconnected.

use std::io::{ErrorKind, Write};
use std::net::TcpStream;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use crate::common::{
    AfterReply, Client, ClusterSetup, OriginGate, ScriptedOrigin, ScriptedRequest, contains_bytes,
    generate_bytes, share_cluster, turn, until,
};

const MIB: usize = 1024 * 1024;
const FILE: usize = 20 * MIB + 321;
const DEADLINE: Duration = Duration::from_secs(20);
/// About 3 MB per second, so the file takes seven seconds.
const SLOW_PAUSE: Duration = Duration::from_millis(20);
/// The bytes that a gated origin sends before it waits for its gate.
const UNGATED_BYTES: usize = 3 * MIB;

fn generate_file() -> Vec<u8> {
    generate_bytes(0, FILE)
}

/// The quirks of an origin that otherwise sends the correct bytes.
#[derive(Clone, Copy, Debug, Default)]
struct QuirkyOrigin {
    /// The number of servers that answer requests in turn, each with its own entity-tag.
    servers: usize,
    /// The number of a request, counted from 0, and the error status that it gets.
    fails: Option<(usize, u16)>,
    /// Every request after the first is answered with 403.
    once: bool,
    /// A `206` has no `Last-Modified`.
    undated: bool,
    /// No response has an `ETag`.
    untagged: bool,
    /// The connection closes after this many bytes of each body.
    breaks_after: Option<usize>,
    /// Pause before each 64 KiB.
    pause: Duration,
}

impl QuirkyOrigin {
    /// Starts the origin, and returns it with a counter of the body bytes sent.
    fn start(self) -> (ScriptedOrigin, Arc<AtomicU64>) {
        let gate = OriginGate::default();
        gate.open();
        self.start_gated(gate)
    }

    /// Like [`Self::start`], but the first response waits for `gate` after [`UNGATED_BYTES`].
    fn start_gated(self, gate: OriginGate) -> (ScriptedOrigin, Arc<AtomicU64>) {
        let sent = Arc::new(AtomicU64::new(0));
        let file = generate_file();
        let counted = sent.clone();
        let origin = ScriptedOrigin::start(move |request, out| {
            self.answer(request, &file, &counted, &gate, out)
        });
        (origin, sent)
    }

    fn answer(
        self,
        request: &ScriptedRequest,
        file: &[u8],
        sent: &AtomicU64,
        gate: &OriginGate,
        out: &mut TcpStream,
    ) -> std::io::Result<AfterReply> {
        let fails = self
            .fails
            .filter(|(number, _)| *number == request.earlier_requests)
            .map(|fails| fails.1);
        if let Some(status) = fails.or((self.once && request.earlier_requests > 0).then_some(403)) {
            out.write_all(format!("HTTP/1.1 {status} No\r\ncontent-length: 0\r\n\r\n").as_bytes())?;
            return Ok(AfterReply::Keep);
        }
        let server = request.earlier_requests % self.servers.max(1);
        let tag = format!("\"server-{server}\"");
        let suffix = request.head.split("range: bytes=-").nth(1);
        let suffix = suffix.and_then(|rest| rest.lines().next()?.parse::<usize>().ok());
        let range = match suffix {
            Some(count) => Some((file.len() - count, file.len() - 1)),
            None => request.range,
        };
        let condition =
            request.head.split("if-range: ").nth(1).and_then(|rest| rest.lines().next());
        let range = if condition.is_none_or(|condition| condition == tag) { range } else { None };
        let mut head = match range {
            Some(_) => "HTTP/1.1 206 Partial Content\r\n".to_owned(),
            None => "HTTP/1.1 200 OK\r\n".to_owned(),
        };
        head.push_str("cache-control: max-age=3600\r\n");
        if !self.untagged {
            head.push_str(&format!("etag: {tag}\r\n"));
        }
        if range.is_none() || !self.undated {
            head.push_str("last-modified: Tue, 01 Dec 2026 10:00:00 GMT\r\n");
        }
        let (first, end) = range.map_or((0, file.len()), |(first, last)| {
            let end = last.min(file.len() - 1) + 1;
            head.push_str(&format!("content-range: bytes {first}-{}/{}\r\n", end - 1, file.len()));
            (first, end)
        });
        head.push_str(&format!("content-length: {}\r\n\r\n", end - first));
        out.write_all(head.as_bytes())?;
        let breaks = self.breaks_after.filter(|after| *after < end - first);
        for piece in file[first..breaks.map_or(end, |after| first + after)].chunks(64 * 1024) {
            if request.earlier_requests == 0 && sent.load(Ordering::Relaxed) >= UNGATED_BYTES as u64
            {
                gate.wait();
            }
            std::thread::sleep(self.pause);
            // Count before writing, because the client may see the bytes as soon as they are
            // written.
            sent.fetch_add(piece.len() as u64, Ordering::Relaxed);
            out.write_all(piece)?;
        }
        Ok(if breaks.is_some() { AfterReply::Close } else { AfterReply::Keep })
    }
}

/// Downloads `range` of the file and compares every byte.
#[track_caller]
fn download(mut edge: Client, range: &str, expected: &[u8]) {
    let headers = [("range", range)];
    let headers = if range.is_empty() { &[][..] } else { &headers[..] };
    let reply = edge.request("GET", "/film", headers);
    let reply = reply.unwrap_or_else(|error| panic!("{range:?}: {error}"));
    let status = if range.is_empty() { 200 } else { 206 };
    assert_eq!(reply.head.status, status, "{range:?}: {:?}", reply.head);
    assert!(reply.body == expected, "{range:?}: {} of {}", reply.body.len(), expected.len());
}

#[test]
fn an_uncached_range_takes_one_origin_request_and_its_parts_are_stored() {
    let cluster = share_cluster(2);
    let file = generate_file();
    for (range, expected) in [
        (format!("bytes={}-{}", 3 * MIB + 5, 14 * MIB + 7), 3 * MIB + 5..14 * MIB + 8),
        ("bytes=0-".to_owned(), 0..FILE),
        (format!("bytes={}-", 2 * MIB), 2 * MIB..FILE),
        (format!("bytes=-{}", 9 * MIB), FILE - 9 * MIB..FILE),
    ] {
        let (origin, sent) = QuirkyOrigin::default().start();
        let site = cluster.add_site(origin.url());
        download(site.edge(0), &range, &file[expected.clone()]);
        let requests = origin.requests_for("/film");
        assert_eq!(requests.len(), 1, "{range}: {requests:?}");
        assert!(requests[0].head.contains(&format!("range: {range}")), "{range}: {requests:?}");
        // The parts that the range covered completely are now cached, for both nodes.
        let inner = expected.start.next_multiple_of(MIB)..(expected.end / MIB) * MIB;
        let text = format!("bytes={}-{}", inner.start, inner.end - 1);
        download(site.edge(0), &text, &file[inner.clone()]);
        download(site.edge(1), &text, &file[inner]);
        assert_eq!(origin.requests_for("/film").len(), 1, "{range}");
        assert_eq!(sent.load(Ordering::Relaxed), expected.len() as u64, "{range}");
    }
}

#[test]
fn downloads_from_inconsistent_origins_complete() {
    let cluster = share_cluster(2);
    let file = generate_file();
    let middle = format!("bytes={}-{}", 5 * MIB + 1, 12 * MIB);
    let irregular = [
        QuirkyOrigin { servers: 2, ..QuirkyOrigin::default() },
        QuirkyOrigin { servers: 3, undated: true, ..QuirkyOrigin::default() },
        QuirkyOrigin { fails: Some((1, 503)), ..QuirkyOrigin::default() },
        QuirkyOrigin { fails: Some((1, 429)), ..QuirkyOrigin::default() },
        QuirkyOrigin { fails: Some((2, 503)), ..QuirkyOrigin::default() },
        QuirkyOrigin { undated: true, ..QuirkyOrigin::default() },
        QuirkyOrigin { untagged: true, ..QuirkyOrigin::default() },
        QuirkyOrigin { untagged: true, undated: true, ..QuirkyOrigin::default() },
    ];
    for origin in irregular {
        println!("{origin:?}");
        let (scripted, _) = origin.start();
        let site = cluster.add_site(scripted.url());
        download(site.edge(0), &middle, &file[5 * MIB + 1..=12 * MIB]);
        download(site.edge(1), &format!("bytes={}-", 9 * MIB), &file[9 * MIB..]);
        download(site.edge(0), "bytes=-1000", &file[FILE - 1000..]);
        download(site.edge(1), "bytes=0-", &file);
        download(site.edge(0), "", &file);
    }
}

#[test]
fn whole_files_arrive_although_the_tag_differs_between_requests() {
    let cluster = share_cluster(2);
    let file = generate_file();
    for (parts, servers) in [("all", usize::MAX), ("ranges", usize::MAX), ("all", 3)] {
        let (origin, _) = QuirkyOrigin { servers, ..QuirkyOrigin::default() }.start();
        let site = cluster.add_site_with(origin.url(), serde_json::json!({ "parts": parts }));
        if parts == "ranges" {
            for end in [2 * MIB, 3 * MIB] {
                download(site.edge(0), &format!("bytes=0-{end}"), &file[..=end]);
            }
        }
        for node in [0, 1] {
            download(site.edge(node), "", &file);
        }
    }
}

#[test]
fn a_single_use_link_completes_one_download() {
    let cluster = share_cluster(1);
    let file = generate_file();
    for (range, expected) in [("bytes=0-", 0..FILE), ("bytes=1048577-", MIB + 1..FILE)] {
        let (origin, _) = QuirkyOrigin { once: true, ..QuirkyOrigin::default() }.start();
        let site = cluster.add_site(origin.url());
        download(site.edge(0), range, &file[expected]);
    }
}

#[test]
fn an_interrupted_fill_is_resumed_for_all_clients() {
    let cluster = share_cluster(3);
    let file = generate_file();
    let pause = Duration::from_millis(5);
    for range in ["", "bytes=0-", "bytes=1000-"] {
        let breaks_after = Some(6 * MIB + 77);
        let (origin, sent) =
            QuirkyOrigin { breaks_after, pause, ..QuirkyOrigin::default() }.start();
        let site = cluster.add_site(origin.url());
        let expected = if range == "bytes=1000-" { &file[1000..] } else { &file[..] };
        std::thread::scope(|scope| {
            for client in 0..6 {
                let site = &site;
                scope.spawn(move || download(site.edge(client % 3), range, expected));
            }
        });
        let sent = sent.load(Ordering::Relaxed) as usize;
        println!("{range:?}: {sent} bytes by {} requests", origin.requests_for("/film").len());
        assert!(sent < FILE + 4 * MIB, "{range:?}: {sent} bytes of {FILE}");
    }
}

/// Starts a download and disconnects after `count` bytes.
fn leave_after(mut edge: Client, range: &str, count: usize) {
    let headers = [("range", range)];
    let headers = if range.is_empty() { &[][..] } else { &headers[..] };
    let mut read = 0;
    let left = edge.stream("GET", "/film", headers, &mut |piece| {
        read += piece.len();
        if read < count { Ok(()) } else { Err(ErrorKind::Interrupted.into()) }
    });
    assert_eq!(left.unwrap_err().kind(), ErrorKind::Interrupted);
}

#[test]
fn the_origin_is_not_read_for_clients_that_have_left() {
    let cluster = share_cluster(2);
    let file = generate_file();
    for_each_range(|range| {
        let gate = OriginGate::default();
        let slow = QuirkyOrigin { pause: SLOW_PAUSE, ..QuirkyOrigin::default() };
        let (origin, sent) = slow.start_gated(gate.clone());
        let site = cluster.add_site(origin.url());
        leave_after(site.edge(0), range, MIB);
        gate.open();
        let mut before = usize::MAX;
        let stopped = until("the origin sends nothing more", DEADLINE, || {
            std::thread::sleep(Duration::from_secs(1));
            let now = sent.load(Ordering::Relaxed) as usize;
            std::mem::replace(&mut before, now).eq(&now).then_some(now)
        });
        println!("{range:?}: the origin sent {stopped} bytes");
        assert!(stopped < FILE - 6 * MIB, "{range:?}: {stopped} of {FILE} bytes");
        // The next client gets all of it.
        download(site.edge(1), "", &file);
    });
}

#[test]
fn a_download_that_its_only_client_left_near_the_end_is_finished() {
    let cluster = share_cluster(1);
    for_each_range(|range| {
        let (origin, sent) = QuirkyOrigin { pause: SLOW_PAUSE, ..QuirkyOrigin::default() }.start();
        let site = cluster.add_site(origin.url());
        leave_after(site.edge(0), range, FILE - 2 * MIB);
        until("all of it was fetched", DEADLINE, || {
            (sent.load(Ordering::Relaxed) as usize > FILE - 10).then_some(())
        });
    });
}

/// Runs a case for each way to request the file up to its end, all at the same time.
fn for_each_range(case: impl Fn(&str) + Sync) {
    std::thread::scope(|scope| {
        for range in ["bytes=0-", "", "bytes=5-"] {
            let case = &case;
            scope.spawn(move || case(range));
        }
    });
}

#[test]
fn a_range_far_ahead_does_not_wait_for_a_running_download() {
    let cluster = share_cluster(2);
    let file = generate_file();
    for (first, untagged) in [("", false), ("", true), ("bytes=0-", false)] {
        let gate = OriginGate::default();
        let (origin, _) =
            QuirkyOrigin { untagged, ..QuirkyOrigin::default() }.start_gated(gate.clone());
        let site = cluster.add_site(origin.url());
        std::thread::scope(|scope| {
            scope.spawn(|| leave_after(site.edge(0), first, UNGATED_BYTES + MIB));
            until("the download runs", DEADLINE, || origin.requests_for("/film").pop());
            for node in [0, 1] {
                let last = format!("bytes={}-", FILE - 1000);
                download(site.edge(node), &last, &file[FILE - 1000..]);
            }
            gate.open();
        });
        let asked = origin.requests_for("/film");
        assert!(asked.iter().any(|asked| asked.range.is_some_and(|range| range.0 > 0)));
    }
}

/// The size of a process's read-only anonymous mappings. Chunks that the kernel sends directly are
/// mapped that way.
fn read_only_anonymous_bytes(pid: u32) -> usize {
    let maps = std::fs::read_to_string(format!("/proc/{pid}/maps")).unwrap();
    let mapped = maps.lines().filter_map(|line| {
        let (addresses, rest) = line.split_once(" r--p 00000000 00:00 0")?;
        let (from, to) = addresses.split_once('-')?;
        if !rest.trim().is_empty() {
            return None;
        }
        let at = |address| usize::from_str_radix(address, 16).unwrap();
        Some(at(to) - at(from))
    });
    mapped.sum()
}

#[test]
fn large_hits_in_memory_are_sent_by_the_kernel() {
    let _turn = turn();
    let file = generate_file();
    let (origin, _) = QuirkyOrigin::default().start();
    let folder = tempfile::tempdir().unwrap();
    let cluster = ClusterSetup::new(folder.path(), origin.url()).members(1, 1).start();
    let pid = cluster.pid("node-0");
    download(cluster.edge(0), "", &file);
    assert!(read_only_anonymous_bytes(pid) < MIB, "a miss is streamed without mapping");
    until("it is stored", DEADLINE, || {
        (cluster.metric("node-0", "shoal_store_objects") > 0.0).then_some(())
    });
    // A client that disconnects halfway does not affect the others.
    leave_after(cluster.edge(0), "", 5 * MIB);
    std::thread::scope(|scope| {
        for client in 0..4 {
            let cluster = &cluster;
            let file = &file;
            scope.spawn(move || {
                let from = client * 777_777;
                download(cluster.edge(0), "", file);
                download(cluster.edge(0), &format!("bytes={from}-"), &file[from..]);
                download(cluster.edge(0), &format!("bytes={from}-{from}"), &file[from..=from]);
            });
        }
    });
    assert!(read_only_anonymous_bytes(pid) >= FILE, "{} bytes", read_only_anonymous_bytes(pid));
    let several =
        cluster.edge(0).request("GET", "/film", &[("range", "bytes=5-9,3000000-7000000")]);
    let several = several.unwrap();
    assert_eq!(several.head.status, 206);
    let second = &file[3_000_000..=7_000_000];
    assert!(contains_bytes(&several.body, second));
}
