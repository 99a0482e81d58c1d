//! Downloads of large objects in the ways of browsers and `curl -C -`, from origins that answer
//! irregularly, break off or allow one request. Whatever a plain proxy completes, Shoal completes, and
//! nothing is fetched for clients that have left.

use std::io::{ErrorKind, Write};
use std::net::TcpStream;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use crate::common::{
    Asked, Client, Scripted, Setup, Then, contains_bytes, generate_bytes, share_cluster, turn,
    until,
};

const MIB: usize = 1024 * 1024;
const FILE: usize = 20 * MIB + 321;
/// For something to be noticed.
const NOTICED: Duration = Duration::from_secs(20);
/// Some three million bytes a second: the file takes seven seconds.
const SLOW_PAUSE: Duration = Duration::from_millis(20);

fn bytes() -> Vec<u8> {
    generate_bytes(0, FILE)
}

/// How an origin answers, beside sending the right bytes.
#[derive(Clone, Copy, Debug, Default)]
struct Origin {
    /// Requests are answered by that many servers in turn, each with an entity-tag of its own.
    servers: usize,
    /// This request, counted from 0, is answered with that status.
    fails: Option<(usize, u16)>,
    /// Every request after the first is answered with 403.
    once: bool,
    /// A `206` has no `Last-Modified`.
    undated: bool,
    /// Nothing has an entity-tag.
    untagged: bool,
    /// The connection breaks after so many bytes of each body.
    breaks_after: Option<usize>,
    /// Pause before each 64 KiB.
    pause: Duration,
}

impl Origin {
    /// The origin; how many bytes of bodies it has sent.
    fn start(self) -> (Scripted, Arc<AtomicU64>) {
        let (sent, file) = (Arc::new(AtomicU64::new(0)), bytes());
        let counted = sent.clone();
        (Scripted::start(move |asked, out| self.answer(asked, (&file, &counted), out)), sent)
    }

    fn answer(
        self,
        asked: &Asked,
        (file, sent): (&[u8], &AtomicU64),
        out: &mut TcpStream,
    ) -> std::io::Result<Then> {
        let fails = self.fails.filter(|(number, _)| *number == asked.before).map(|fails| fails.1);
        if let Some(status) = fails.or((self.once && asked.before > 0).then_some(403)) {
            out.write_all(format!("HTTP/1.1 {status} No\r\ncontent-length: 0\r\n\r\n").as_bytes())?;
            return Ok(Then::Keep);
        }
        let server = asked.before % self.servers.max(1);
        let tag = format!("\"server-{server}\"");
        let suffix = asked.head.split("range: bytes=-").nth(1);
        let suffix = suffix.and_then(|rest| rest.lines().next()?.parse::<usize>().ok());
        let range = match suffix {
            Some(count) => Some((file.len() - count, file.len() - 1)),
            None => asked.range,
        };
        let condition = asked.head.split("if-range: ").nth(1).and_then(|rest| rest.lines().next());
        let range = range.filter(|_| condition.is_none_or(|condition| condition == tag));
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
            std::thread::sleep(self.pause);
            // Counted first: once it is written, the client may have it.
            sent.fetch_add(piece.len() as u64, Ordering::Relaxed);
            out.write_all(piece)?;
        }
        Ok(if breaks.is_some() { Then::Close } else { Then::Keep })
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
fn a_range_that_nobody_has_is_one_request_whose_parts_are_kept() {
    let cluster = share_cluster(2);
    let file = bytes();
    for (range, expected) in [
        (format!("bytes={}-{}", 3 * MIB + 5, 14 * MIB + 7), 3 * MIB + 5..14 * MIB + 8),
        ("bytes=0-".to_owned(), 0..FILE),
        (format!("bytes={}-", 2 * MIB), 2 * MIB..FILE),
        (format!("bytes=-{}", 9 * MIB), FILE - 9 * MIB..FILE),
    ] {
        let (origin, sent) = Origin::default().start();
        let site = cluster.add_site(origin.url());
        download(site.edge(0), &range, &file[expected.clone()]);
        let asked = origin.asked_for("/film");
        assert_eq!(asked.len(), 1, "{range}: {asked:?}");
        assert!(asked[0].head.contains(&format!("range: {range}")), "{range}: {asked:?}");
        // What it brought whole is here, and at the other node.
        let inner = expected.start.next_multiple_of(MIB)..(expected.end / MIB) * MIB;
        let text = format!("bytes={}-{}", inner.start, inner.end - 1);
        download(site.edge(0), &text, &file[inner.clone()]);
        download(site.edge(1), &text, &file[inner]);
        assert_eq!(origin.asked_for("/film").len(), 1, "{range}");
        assert_eq!(sent.load(Ordering::Relaxed), expected.len() as u64, "{range}");
    }
}

#[test]
fn what_a_plain_proxy_completes_is_completed() {
    let cluster = share_cluster(2);
    let file = bytes();
    let middle = format!("bytes={}-{}", 5 * MIB + 1, 12 * MIB);
    let irregular = [
        Origin { servers: 2, ..Origin::default() },
        Origin { servers: 3, undated: true, ..Origin::default() },
        Origin { fails: Some((1, 503)), ..Origin::default() },
        Origin { fails: Some((1, 429)), ..Origin::default() },
        Origin { fails: Some((2, 503)), ..Origin::default() },
        Origin { undated: true, ..Origin::default() },
        Origin { untagged: true, ..Origin::default() },
        Origin { untagged: true, undated: true, ..Origin::default() },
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
fn a_link_that_works_once_is_enough_for_one_download() {
    let cluster = share_cluster(1);
    let file = bytes();
    for (range, expected) in [("bytes=0-", 0..FILE), ("bytes=1048577-", MIB + 1..FILE)] {
        let (origin, _) = Origin { once: true, ..Origin::default() }.start();
        let site = cluster.add_site(origin.url());
        download(site.edge(0), range, &file[expected]);
    }
}

#[test]
fn a_broken_connection_to_the_origin_is_continued_for_all_who_follow() {
    let cluster = share_cluster(3);
    let file = bytes();
    let pause = Duration::from_millis(5);
    for range in ["", "bytes=0-", "bytes=1000-"] {
        let breaks_after = Some(6 * MIB + 77);
        let (origin, sent) = Origin { breaks_after, pause, ..Origin::default() }.start();
        let site = cluster.add_site(origin.url());
        let expected = if range == "bytes=1000-" { &file[1000..] } else { &file[..] };
        std::thread::scope(|scope| {
            for client in 0..6 {
                let site = &site;
                scope.spawn(move || download(site.edge(client % 3), range, expected));
            }
        });
        let sent = sent.load(Ordering::Relaxed) as usize;
        println!("{range:?}: {sent} bytes by {} requests", origin.asked_for("/film").len());
        assert!(sent < FILE + 4 * MIB, "{range:?}: {sent} bytes of {FILE}");
    }
}

/// Begins a download and leaves after `count` bytes.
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
    let file = bytes();
    for_each_range(|range| {
        let (origin, sent) = Origin { pause: SLOW_PAUSE, ..Origin::default() }.start();
        let site = cluster.add_site(origin.url());
        leave_after(site.edge(0), range, MIB);
        let mut before = usize::MAX;
        let stopped = until("the origin sends nothing more", NOTICED, || {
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
        let (origin, sent) = Origin { pause: SLOW_PAUSE, ..Origin::default() }.start();
        let site = cluster.add_site(origin.url());
        leave_after(site.edge(0), range, FILE - 2 * MIB);
        until("all of it was fetched", NOTICED, || {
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
fn who_skips_ahead_does_not_wait_for_a_running_download() {
    let cluster = share_cluster(2);
    let file = bytes();
    // Some 600,000 bytes a second: the file takes half a minute.
    let pause = Duration::from_millis(100);
    let (origin, _) = Origin { pause, ..Origin::default() }.start();
    let site = cluster.add_site(origin.url());
    for first in ["", "bytes=0-"] {
        std::thread::scope(|scope| {
            scope.spawn(|| leave_after(site.edge(0), first, 5 * MIB));
            until("the download runs", NOTICED, || origin.asked_for("/film").pop());
            for node in [0, 1] {
                let last = format!("bytes={}-", FILE - 1000);
                download(site.edge(node), &last, &file[FILE - 1000..]);
            }
        });
        let asked = origin.asked_for("/film");
        assert!(asked.iter().any(|asked| asked.range.is_some_and(|range| range.0 > 0)));
    }
}

/// How many bytes of a process's memory can only be read and belong to no file, as chunks that the
/// kernel sends do.
fn lent_bytes(pid: u32) -> usize {
    let maps = std::fs::read_to_string(format!("/proc/{pid}/maps")).unwrap();
    let lent = maps.lines().filter_map(|line| {
        let (addresses, rest) = line.split_once(" r--p 00000000 00:00 0")?;
        let (from, to) = addresses.split_once('-').filter(|_| rest.trim().is_empty())?;
        let at = |address| usize::from_str_radix(address, 16).unwrap();
        Some(at(to) - at(from))
    });
    lent.sum()
}

#[test]
fn large_hits_in_memory_are_sent_by_the_kernel() {
    let _turn = turn();
    let file = bytes();
    let (origin, _) = Origin::default().start();
    let folder = tempfile::tempdir().unwrap();
    let cluster = Setup::new(folder.path(), origin.url()).members(1, 1).start();
    let pid = cluster.pid("node-0");
    download(cluster.edge(0), "", &file);
    assert!(lent_bytes(pid) < MIB, "it was sent as it came");
    until("it is stored", NOTICED, || {
        (cluster.metric("node-0", "shoal_store_objects") > 0.0).then_some(())
    });
    // Whoever leaves half-way disturbs nobody.
    leave_after(cluster.edge(0), "", 5 * MIB);
    std::thread::scope(|scope| {
        for client in 0..4 {
            let (cluster, file) = (&cluster, &file);
            scope.spawn(move || {
                let from = client * 777_777;
                download(cluster.edge(0), "", file);
                download(cluster.edge(0), &format!("bytes={from}-"), &file[from..]);
                download(cluster.edge(0), &format!("bytes={from}-{from}"), &file[from..=from]);
            });
        }
    });
    assert!(lent_bytes(pid) >= FILE, "{} bytes", lent_bytes(pid));
    let several =
        cluster.edge(0).request("GET", "/film", &[("range", "bytes=5-9,3000000-7000000")]);
    let several = several.unwrap();
    assert_eq!(several.head.status, 206);
    let second = &file[3_000_000..=7_000_000];
    assert!(contains_bytes(&several.body, second));
}
