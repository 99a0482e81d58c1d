//! Tests reads of an object store as S3 clients make them: signed ranges at any offset, `If-Match`,
//! `partNumber`, and objects that are rewritten.

use std::io::Write;
use std::net::TcpStream;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed};
use std::time::Duration;

use serde_json::json;

use crate::common::{
    AfterReply, ClusterGuard, Reply, ScriptedOrigin, ScriptedRequest, Site, generate_bytes,
    share_cluster, until,
};

const MIB: usize = 1024 * 1024;
const LARGE: usize = 9 * MIB + 77;
const SMALL: usize = 2 * MIB + 500;
/// The bytes that `partNumber` names.
const UPLOAD_PART: Range<usize> = 300_000..900_000;
const TAG: &str = "\"same\"";
/// The status that the bucket sends instead of a body that it withholds.
const WITHHELD: u16 = 409;
const DEADLINE: Duration = Duration::from_secs(30);

/// A bucket with one object. A signature is the client's name and the range that it covers.
struct Bucket {
    content: Vec<u8>,
    /// How often the object was rewritten with the same bytes.
    writes: AtomicUsize,
    /// Whether the next body is truncated halfway.
    breaks: AtomicBool,
    /// Whether bodies are withheld, so that only the cluster can serve them.
    withholds: AtomicBool,
    /// Body bytes sent, excluding probes.
    sent: AtomicUsize,
}

impl Bucket {
    fn answer(
        &self,
        request: &ScriptedRequest,
        out: &mut TcpStream,
    ) -> std::io::Result<AfterReply> {
        let header = |name: &str| {
            let start = format!("{name}: ");
            request.head.lines().find_map(|line| line.strip_prefix(&start)).unwrap_or_default()
        };
        let signature = header("authorization").rsplit("signature=").next().unwrap_or_default();
        let is_part = request.target.contains("partNumber");
        let refusal = match signature.strip_prefix("ann-") {
            _ if is_part && request.range.is_some() => Some(400),
            Some(range) if !range.is_empty() && range != header("range") => Some(403),
            Some(_) if !["", TAG].contains(&header("if-match")) => Some(412),
            Some(_) => None,
            None => Some(403),
        };
        if let Some(status) = refusal {
            write!(out, "HTTP/1.1 {status} No\r\nContent-Length: 0\r\n\r\n")?;
            return Ok(AfterReply::Keep);
        }
        let write = self.writes.load(Relaxed);
        let total = self.content.len();
        let version = format!(
            "ETag: {TAG}\r\nx-amz-version-id: v{write}\r\n\
             Last-Modified: Tue, 01 Dec 2026 10:0{write}:00 GMT"
        );
        if header("if-none-match") == TAG {
            write!(out, "HTTP/1.1 304 Not Modified\r\n{version}\r\n\r\n")?;
            return Ok(AfterReply::Keep);
        }
        let range = request.range.map(|(first, last)| first..last.min(total - 1) + 1);
        let range = range.or(is_part.then_some(UPLOAD_PART));
        let status = range.as_ref().map_or("200 OK".to_owned(), |range| {
            format!("206 Part\r\nContent-Range: bytes {}-{}/{total}", range.start, range.end - 1)
        });
        let body = &self.content[range.unwrap_or(0..total)];
        if body.len() > 1 && self.withholds.load(Relaxed) {
            write!(out, "HTTP/1.1 {WITHHELD} No\r\nContent-Length: 0\r\n\r\n")?;
            return Ok(AfterReply::Keep);
        }
        write!(
            out,
            "HTTP/1.1 {status}\r\n{version}\r\nx-amz-meta-stage: s{write}\r\n\
             Content-Length: {}\r\n\r\n",
            body.len()
        )?;
        if body.len() > 1 {
            self.sent.fetch_add(body.len(), Relaxed);
            if self.breaks.swap(false, Relaxed) {
                out.write_all(&body[..body.len() / 2])?;
                return Ok(AfterReply::Close);
            }
        }
        out.write_all(body)?;
        Ok(AfterReply::Keep)
    }
}

/// A bucket behind a site of two nodes.
struct BucketSite {
    bucket: Arc<Bucket>,
    site: Site,
    _cluster: ClusterGuard,
}

impl BucketSite {
    fn start(length: usize) -> Self {
        let cluster = share_cluster(2);
        let bucket = Arc::new(Bucket {
            content: generate_bytes(1, length),
            writes: AtomicUsize::new(0),
            breaks: AtomicBool::new(false),
            withholds: AtomicBool::new(false),
            sent: AtomicUsize::new(0),
        });
        let shared_bucket = Arc::clone(&bucket);
        let origin = ScriptedOrigin::start(move |request, out| shared_bucket.answer(request, out));
        let site = cluster.add_site_with(origin.url(), json!({ "preset": "s3" }));
        Self { bucket, site, _cluster: cluster }
    }

    /// Sends a request that `client` has signed with all of its headers. Repeats it while the
    /// bucket withholds the body.
    fn get(&self, node: usize, client: &str, query: &str, headers: &[(&str, &str)]) -> Reply {
        let names: Vec<_> = headers.iter().map(|(name, _)| *name).collect();
        let range = headers.iter().find(|(name, _)| *name == "range").map_or("", |(_, it)| it);
        let signed = format!(
            "AWS4-HMAC-SHA256 Credential=A/1/s3, SignedHeaders=host;{}, Signature={client}-{range}",
            names.join(";")
        );
        let headers = [headers, &[("authorization", signed.as_str())]].concat();
        let target = format!("/bucket/a.bin{query}");
        until(&format!("node {node} finds {target} {range} in the cluster"), DEADLINE, || {
            let reply = self.site.edge(node).request("GET", &target, &headers).unwrap();
            (reply.head.status != WITHHELD).then_some(reply)
        })
    }

    /// Reads a signed range and checks its bytes.
    fn read(&self, node: usize, range: &Range<usize>, more: &[(&str, &str)]) -> Reply {
        let wanted = format!("bytes={}-{}", range.start, range.end - 1);
        let reply = self.get(node, "ann", "", &[&[("range", wanted.as_str())], more].concat());
        let expected = &self.bucket.content[range.start..range.end.min(self.bucket.content.len())];
        assert_eq!(reply.head.status, 206, "node {node}, {range:?}");
        assert!(reply.body == expected, "node {node}, {range:?}");
        reply
    }

    /// Reads a range that another node has fetched, without a body from the bucket. That node
    /// publishes an object only after its client has received it.
    fn read_from_peer(&self, node: usize, range: &Range<usize>) {
        self.bucket.withholds.store(true, Relaxed);
        self.read(node, range, &[]);
        self.bucket.withholds.store(false, Relaxed);
    }

    /// The bytes that the bucket has sent since the last call.
    fn take_sent(&self) -> usize {
        self.bucket.sent.swap(0, Relaxed)
    }
}

#[test]
fn signed_ranges_at_any_offset_are_fetched_once() {
    for (length, ranges) in [
        (LARGE, vec![LARGE - 900..LARGE, 4..40, 1_500_004..2_500_004, 3 * MIB - 1..6 * MIB + 1]),
        (SMALL, vec![SMALL - 900..SMALL, 4..MIB + 9]),
        (SMALL, vec![0..50 * MIB; 1]),
    ] {
        let bucket = BucketSite::start(length);
        for range in &ranges {
            bucket.read(0, range, &[("if-match", TAG)]);
            assert_eq!(bucket.take_sent(), range.end.min(length) - range.start);
            bucket.read(0, range, &[("if-match", TAG)]);
            bucket.read_from_peer(1, range);
            assert_eq!(bucket.take_sent(), 0, "{range:?} of {length}");
            let wanted = format!("bytes={}-{}", range.start, range.end - 1);
            let range = ("range", wanted.as_str());
            assert_eq!(bucket.get(1, "ann", "?x-id=GetObject", &[range]).head.status, 206);
            assert_eq!(bucket.take_sent(), 0, "the name of the operation is not part of the key");
            assert_eq!(bucket.get(0, "eve", "", &[range]).head.status, 403);
            assert_eq!(bucket.get(0, "ann", "", &[range, ("if-match", "\"b\"")]).head.status, 412);
        }
        assert!(bucket.get(0, "ann", "", &[]).body == bucket.bucket.content);
        assert!(bucket.take_sent() <= length, "the whole object completes its parts");
    }
}

#[test]
fn an_interrupted_signed_download_is_resumed() {
    let bucket = BucketSite::start(LARGE);
    for range in [5..700_000, MIB + 5..5 * MIB + 5] {
        bucket.bucket.breaks.store(true, Relaxed);
        bucket.read(0, &range, &[]);
        assert_eq!(bucket.take_sent(), 2 * range.len());
        bucket.read_from_peer(1, &range);
    }
    bucket.bucket.breaks.store(true, Relaxed);
    let reply = bucket.get(0, "ann", "?partNumber=2", &[]);
    assert!(reply.body == bucket.bucket.content[UPLOAD_PART]);
}

#[test]
fn upload_parts_and_objects_with_a_signed_condition_are_fetched_once() {
    let bucket = BucketSite::start(SMALL);
    let matching = [("if-match", TAG)];
    for (node, headers) in [(0, &[][..]), (1, &matching), (0, &matching), (1, &[])] {
        let reply = bucket.get(node, "ann", "?partNumber=2", headers);
        let range = format!("bytes 300000-899999/{SMALL}");
        assert_eq!((reply.head.status, reply.head.header("content-range")), (206, &*range));
        assert!(reply.body == bucket.bucket.content[UPLOAD_PART]);
        assert_eq!(bucket.get(node, "eve", "?partNumber=2", headers).head.status, 403);
        let reply = bucket.get(node, "ann", "", &matching);
        assert!(reply.head.status == 200 && reply.body == bucket.bucket.content);
        // The later rounds must succeed without another body from the bucket.
        bucket.bucket.withholds.store(true, Relaxed);
    }
    assert_eq!(bucket.take_sent(), UPLOAD_PART.len() + SMALL);
}

#[test]
fn rewritten_object_is_served_with_its_new_metadata() {
    let bucket = BucketSite::start(LARGE);
    let reads: [&dyn Fn(usize) -> Reply; 3] = [
        &|node| bucket.read(node, &(5..3 * MIB), &[]),
        &|node| bucket.get(node, "ann", "?partNumber=1", &[]),
        &|node| bucket.get(node, "ann", "", &[]),
    ];
    for read in reads {
        for _ in 0..2 {
            let write = bucket.bucket.writes.fetch_add(1, Relaxed) + 1;
            for node in [0, 1] {
                let head = read(node).head;
                let found = ["x-amz-version-id", "x-amz-meta-stage"].map(|name| head.header(name));
                assert_eq!(found, [format!("v{write}"), format!("s{write}")], "node {node}");
            }
        }
    }
}
