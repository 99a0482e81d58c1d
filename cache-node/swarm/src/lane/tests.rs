//! Lanes over real sockets with real certificates: transfers, refusals and their end.
//! `crate::tests` covers lying peers.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::StreamExt;
use futures::future::BoxFuture;
use shoal_base::membership::Member;
use shoal_base::metrics::{Metrics, RefusalMetrics};
use shoal_base::rpc::{self, ClusterListener, Lane, LaneConnector, RefusalRecorder, ServesLanes};
use shoal_base::tasks::Tasks;
use shoal_base::tls::Security;
use shoal_proto::limits::CHUNK_BYTES_MIN;
use shoal_proto::{ErrorKind, Manifest, RpcError};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio_util::sync::CancellationToken;

use super::frame::{FrameKind, HEADER_BYTES, Header};
use crate::client::ChunkTarget;
use crate::limits::CHUNK_LANES_PER_MEMBER;
use crate::tests::transports::{PeerTestCa, TestTransport};
use crate::tests::{KEY, LENGTH, TestPeer, body, member, node_by};
use crate::{Lanes, Peers};

/// A deadline that a passing test never reaches.
const DEADLINE: Duration = Duration::from_secs(30);

async fn holder_and_taker() -> (TestPeer, TestPeer, Manifest, Bytes) {
    let holder = node_by(TestTransport::Lane, 1).await;
    let taker = node_by(TestTransport::Lane, 2).await;
    let body = body(LENGTH);
    let manifest = holder.hold(&body).await;
    (holder, taker, manifest, body)
}

fn wanted(manifest: &Manifest) -> ChunkTarget {
    ChunkTarget { key: KEY, object: Some(manifest.object_id()), growth: 0 }
}

async fn take(
    peers: &Peers,
    from: &Member,
    wanted: ChunkTarget,
    chunks: &[u32],
) -> Result<Vec<(u32, Bytes)>, RpcError> {
    let pieces = peers.chunks(from, wanted, chunks).await?;
    let all = async { pieces.collect::<Vec<_>>().await.into_iter().collect() };
    tokio::time::timeout(DEADLINE, all).await.expect("the pieces never end")
}

fn chunk(body: &Bytes, index: u32) -> Bytes {
    let size = CHUNK_BYTES_MIN as usize;
    let start = index as usize * size;
    body.slice(start..(start + size).min(body.len()))
}

/// A member without gRPC services, so that everything is transferred on lanes.
async fn serve_only_lanes(lanes: impl ServesLanes, id: u64, tasks: &Tasks) -> Member {
    serve(Arc::new(lanes), RefusalRecorder::default(), id, tasks).await
}

async fn serve(
    lanes: Arc<dyn ServesLanes>,
    refusals: RefusalRecorder,
    id: u64,
    tasks: &Tasks,
) -> Member {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let member = member(id, listener.local_addr().unwrap());
    let router = rpc::server(refusals.clone()).add_routes(tonic::service::Routes::default());
    let acceptor =
        ClusterListener::new(listener, &TestTransport::Lane.security(id), Some(lanes), refusals);
    let stop = tasks.token();
    tasks.spawn("door", async move {
        rpc::serve_at(router, acceptor, stop, Duration::from_millis(100)).await.unwrap();
    });
    member
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn lane_delivers_chunks_in_request_order_and_survives_a_refusal() {
    let (holder, taker, manifest, body) = holder_and_taker().await;
    let lanes = serve_only_lanes(holder.lanes(), 1, &holder.tasks).await;
    let last = manifest.chunk_count() - 1;
    let got = take(&taker.peers, &lanes, wanted(&manifest), &[3, last, 0]).await.unwrap();
    let expected = [3, last, 0].map(|index| (index, chunk(&body, index)));
    assert_eq!(got, expected);
    let bytes: usize = expected.iter().map(|(_, chunk)| chunk.len()).sum();
    assert_eq!(holder.metrics.bytes_out.get(), bytes as u64);
    let missing = ChunkTarget { growth: 9, object: None, ..wanted(&manifest) };
    let refused = take(&taker.peers, &lanes, missing, &[0]).await.unwrap_err();
    assert_eq!(refused.kind, ErrorKind::NotFound, "{refused}");
    // The lane stays usable.
    assert_eq!(take(&taker.peers, &lanes, wanted(&manifest), &[1]).await.unwrap().len(), 1);
    assert_eq!(holder.metrics.uploads.get(), 0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn members_without_lanes_or_tls_are_called_by_grpc() {
    let (holder, taker, manifest, body) = holder_and_taker().await;
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let older = member(1, listener.local_addr().unwrap());
    let server = rpc::server(RefusalRecorder::default()).add_service(holder.grpc());
    let acceptor = ClusterListener::new(
        listener,
        &TestTransport::Lane.security(1),
        None,
        RefusalRecorder::default(),
    );
    let stop = holder.tasks.token();
    holder.tasks.spawn("older", async move {
        rpc::serve_at(server, acceptor, stop, Duration::from_millis(100)).await.unwrap();
    });
    for _ in 0..2 {
        let got = take(&taker.peers, &older, wanted(&manifest), &[2]).await.unwrap();
        assert_eq!(got, [(2, chunk(&body, 2))]);
    }
    assert!(Lanes::new(&Security::Insecure, Tasks::new(), Default::default()).is_none());
    let plain = node_by(TestTransport::Grpc, 4).await;
    let manifest = plain.hold(&body).await;
    let caller = node_by(TestTransport::Grpc, 5).await;
    assert_eq!(take(&caller.peers, &plain.me, wanted(&manifest), &[2]).await.unwrap().len(), 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn lane_requires_a_member_certificate_and_the_right_name() {
    let (holder, _taker, ..) = holder_and_taker().await;
    let call = async |security: &Security, name: &str| {
        let calling = LaneConnector::new(security).unwrap();
        let Some(mut end) = calling.connect(&holder.me.cluster_address, name).await? else {
            panic!("no lane")
        };
        // A refused caller notices that on its first read.
        let mut byte = [0];
        match tokio::time::timeout(Duration::from_millis(300), end.read(&mut byte)).await {
            Ok(Ok(0) | Err(_)) => Err(RpcError::new(ErrorKind::Denied, "closed")),
            _ => Ok(()),
        }
    };
    let own = TestTransport::Lane.security(2);
    assert_eq!(call(&own, "node-1").await, Ok(()));
    assert!(call(&own, "node-7").await.is_err(), "the peer has another name");
    let stranger = PeerTestCa::new().security("node-2");
    assert!(call(&stranger, "node-1").await.is_err());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn dropped_request_is_cancelled_and_the_lane_stays_usable() {
    let (holder, taker, manifest, _) = holder_and_taker().await;
    let all: Vec<u32> = (0..manifest.chunk_count()).collect();
    for _ in 0..20 {
        let pieces = taker.peers.chunks(&holder.me, wanted(&manifest), &all).await.unwrap();
        drop(pieces);
    }
    let got = take(&taker.peers, &holder.me, wanted(&manifest), &[5]).await.unwrap();
    assert_eq!(got.len(), 1);
    let sent = holder.metrics.bytes_out.get();
    assert!(sent < 10 * LENGTH as u64, "{sent} bytes were sent of 20 times {LENGTH}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn more_requests_than_a_lane_holds_are_refused_at_once() {
    let (holder, taker, manifest, _) = holder_and_taker().await;
    let mut open = Vec::new();
    let refused = loop {
        match taker.peers.chunks(&holder.me, wanted(&manifest), &[0, 1, 2]).await {
            Ok(pieces) => open.push(pieces),
            Err(error) => break error,
        }
        assert!(open.len() < 1_000);
    };
    assert_eq!(refused.kind, ErrorKind::Retry, "{refused}");
    drop(open);
    let mut tried = 0;
    while take(&taker.peers, &holder.me, wanted(&manifest), &[5]).await.is_err() {
        tried += 1;
        assert!(tried < 1_000, "the lane never has room again");
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_request_takes_another_lane_while_the_first_ones_are_busy() {
    let (holder, taker, manifest, body) = holder_and_taker().await;
    let all: Vec<u32> = (0..manifest.chunk_count()).collect();
    // Each of these requests blocks its lane, since its chunks are not taken.
    let mut unread = Vec::new();
    for _ in 1..CHUNK_LANES_PER_MEMBER.least {
        unread.push(taker.peers.chunks(&holder.me, wanted(&manifest), &all).await.unwrap());
    }
    let got = take(&taker.peers, &holder.me, wanted(&manifest), &[5]).await.unwrap();
    assert_eq!(got, [(5, chunk(&body, 5))]);
}

/// Encodes a header from arbitrary values, which may be invalid.
fn raw(kind: u8, number: u32, length: u32) -> Vec<u8> {
    let mut bytes = vec![kind, 0, 0, 0];
    bytes.extend(number.to_be_bytes());
    bytes.extend([0; 4]);
    bytes.extend(length.to_be_bytes());
    bytes
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn protocol_violations_are_refused_counted_and_close_the_lane() {
    let (holder, ..) = holder_and_taker().await;
    let metrics = RefusalMetrics::new(&Metrics::new().unwrap()).unwrap();
    let refusals = RefusalRecorder::new(metrics.clone());
    let at = serve(Arc::new(holder.lanes()), refusals, 1, &holder.tasks).await;
    let calling = LaneConnector::new(&TestTransport::Lane.security(2)).unwrap();
    let bad_key = [raw(1, 1, 2), vec![0x0a, 0]].concat();
    let cases = [
        ("malformed", vec![9; HEADER_BYTES], false),
        ("malformed", raw(3, 1, 0), false),
        ("oversized", raw(1, 1, u32::MAX), false),
        ("malformed", [raw(1, 1, 2), vec![0xff, 0xff]].concat(), false),
        ("invalid", bad_key, true),
    ];
    for (kind, bytes, stays_open) in cases {
        let before = metrics.refused(kind).get();
        let mut end = calling.connect(&at.cluster_address, "node-1").await.unwrap().unwrap();
        end.write_all(&bytes).await.unwrap();
        end.flush().await.unwrap();
        let mut header = [0; HEADER_BYTES];
        end.read_exact(&mut header).await.unwrap();
        let Header { kind: reply_kind, length, .. } = Header::decode(header).unwrap();
        assert_eq!(reply_kind, FrameKind::Refused, "{kind}");
        end.read_exact(&mut vec![0; length as usize]).await.unwrap();
        assert_eq!(metrics.refused(kind).get(), before + 1, "{kind}");
        let mut byte = [0];
        let wait = Duration::from_millis(if stays_open { 200 } else { 10_000 });
        let more = tokio::time::timeout(wait, end.read(&mut byte)).await;
        assert_eq!(more.is_err(), stays_open, "{kind}: {more:?}");
    }
}

/// A holder that sends the same bytes for every request.
struct FixedReplyHolder(Vec<u8>);

impl ServesLanes for FixedReplyHolder {
    fn serve(&self, lane: Lane, _: CancellationToken) -> BoxFuture<'static, ()> {
        let reply = self.0.clone();
        Box::pin(async move {
            let mut stream = lane.stream;
            let mut request = [0; 64];
            while matches!(stream.read(&mut request).await, Ok(read) if read > 0) {
                if stream.write_all(&reply).await.is_err() || stream.flush().await.is_err() {
                    return;
                }
            }
        })
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn protocol_violation_by_a_holder_yields_only_an_error() {
    let (_holder, taker, manifest, _) = holder_and_taker().await;
    let tasks = &taker.tasks;
    let cases = [
        ("no frame", vec![9; HEADER_BYTES]),
        ("too long a chunk", raw(3, 1, u32::MAX)),
        ("a chunk nobody asked for", [raw(3, 77, 1), vec![0]].concat()),
        ("more chunks than asked for", [raw(3, 1, 0), raw(3, 1, 0)].concat()),
        ("the end of an unknown request", raw(4, 9, 0)),
        ("a frame that only callers send", raw(2, 1, 0)),
    ];
    for (id, (what, reply)) in (10..).zip(cases) {
        let liar = serve_only_lanes(FixedReplyHolder(reply), id, tasks).await;
        let ended = take(&taker.peers, &liar, wanted(&manifest), &[0]).await;
        let error = ended.expect_err(what);
        assert!(matches!(error.kind, ErrorKind::Corrupt | ErrorKind::Retry), "{what}: {error}");
    }
    let silent = serve_only_lanes(FixedReplyHolder(raw(3, 1, 100)), 20, tasks).await;
    let mut pieces = taker.peers.chunks(&silent, wanted(&manifest), &[0]).await.unwrap();
    let waited = tokio::time::timeout(Duration::from_millis(200), pieces.next()).await;
    assert!(waited.is_err(), "an incomplete chunk is not delivered");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_that_stops_ends_its_lanes() {
    let (holder, taker, manifest, _) = holder_and_taker().await;
    take(&taker.peers, &holder.me, wanted(&manifest), &[0]).await.unwrap();
    assert!(holder.tasks.shutdown(DEADLINE).await, "a lane blocks the shutdown");
    let ended = take(&taker.peers, &holder.me, wanted(&manifest), &[0]).await;
    let error = ended.unwrap_err();
    assert_eq!(error.kind, ErrorKind::Retry);
    assert!(!error.message.contains("silent"), "the request waited for its time limit: {error}");
}
