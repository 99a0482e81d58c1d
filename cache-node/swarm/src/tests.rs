//! Peers over real sockets: honest ones, lying ones, and ones that disappear.

mod bad_peers;
mod eviction;
mod liar;
mod pieces;
mod refused;
pub(super) mod transports;
mod writers;

use std::convert::Infallible;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::{FutureExt, StreamExt};
use shoal_base::membership::{ClusterView, Member};
use shoal_base::metrics::{Metrics, StoreMetrics, TransferMetrics};
use shoal_base::rpc::{self, Channels};
use shoal_base::tasks::Tasks;
use shoal_base::tls::Security;
use shoal_proto::limits::CHUNK_BYTES_MIN;
use shoal_proto::wire::v1;
use shoal_proto::wire::v1::follow_failed::Reason;
use shoal_proto::wire::v1::peer_server::PeerServer;
use shoal_proto::{
    ChunkHash, Freshness, Labels, LeaseId, Manifest, NodeId, ObjectHead, ObjectId, ObjectKey,
};
use shoal_store::{Sizing, Store, StoreConfig, StoreWriter};
use tokio::sync::{mpsc, watch};
use tonic::body::Body;
use tonic::server::NamedService;
use tower_service::Service;

use super::slots::SlotHoldingService;
use super::{
    CopyQueues, FillEvent, Fills, FollowOptions, Follower, GatherError, Gatherer, InlineBody,
    LaneService, Lanes, Live, LiveEnd, PeerService, Peers, Sealer,
};
use liar::{Liar, PeerLie};
use transports::TestTransport;

pub(super) const KEY: ObjectKey = ObjectKey::new([5; 32]);
pub(super) const LENGTH: usize = 20 * CHUNK_BYTES_MIN as usize + 1234;

pub(super) fn body(length: usize) -> Bytes {
    let mut body = vec![0; length];
    blake3::Hasher::new().update(b"body").finalize_xof().fill(&mut body);
    body.into()
}

fn head(length: Option<usize>) -> ObjectHead {
    ObjectHead {
        key: KEY,
        site: "docs".into(),
        status: 200,
        headers: Vec::new(),
        length: length.map(|length| length as u64),
        chunk_size: CHUNK_BYTES_MIN,
        freshness: Freshness::default(),
        fence_position: 0,
        labels: Labels::default(),
    }
}

pub(super) struct TestPeer {
    pub(super) store: Arc<Store>,
    writer: StoreWriter,
    pub(super) fills: Arc<Fills>,
    pub(super) peers: Peers,
    pub(super) metrics: TransferMetrics,
    pub(super) me: Member,
    pub(super) tasks: Tasks,
    service: Arc<PeerService>,
    _dir: tempfile::TempDir,
}

pub(super) fn member(id: u64, address: SocketAddr) -> Member {
    Member {
        cluster_address: address.to_string(),
        ..Member::node(NodeId(id), format!("node-{id}"))
    }
}

async fn store(dir: &Path, metrics: &Metrics) -> StoreWriter {
    let config = StoreConfig {
        dir: dir.to_owned(),
        budget_bytes: 64 << 20,
        memory_bytes: 4 << 20,
        objects_max: 1 << 20,
        trim_from_bytes: 1 << 30,
    };
    StoreWriter::open(config, Sizing::default(), StoreMetrics::new(metrics).unwrap()).await.unwrap()
}

async fn node(id: u64) -> TestPeer {
    node_by(TestTransport::Grpc, id).await
}

/// A node that serves and requests chunks by this transport.
pub(super) async fn node_by(transport: TestTransport, id: u64) -> TestPeer {
    let dir = tempfile::tempdir().unwrap();
    let m = Metrics::new().unwrap();
    let metrics = TransferMetrics::new(&m).unwrap();
    let writer = store(dir.path(), &m).await;
    let store = Arc::clone(writer.store());
    let fills = Arc::new(Fills::default());
    let sealer = Sealer::new(&[7; 32]);
    let (queue, prefetches) = (mpsc::channel(1).0, mpsc::channel(1).0);
    let queues = CopyQueues { queue, prefetches, sealer: sealer.clone() };
    let service =
        PeerService::new(NodeId(id), store.clone(), fills.clone(), queues, metrics.clone());
    let tasks = Tasks::new();
    let service = Arc::new(service);
    let (grpc, lanes) = PeerService::servers(service.clone());
    let me = transport.listen(grpc, Arc::new(lanes), id, &tasks).await;
    let security = transport.security(id);
    let lanes = Lanes::new(&security, tasks.clone(), Default::default());
    let peers = Peers::new(Channels::new(security), sealer, metrics.clone()).with_lanes(lanes);
    TestPeer { store, writer, fills, peers, metrics, me, tasks, service, _dir: dir }
}

/// A peer that sends wrong data on any transport.
async fn liar(transport: TestTransport, body: Bytes, lie: PeerLie, tasks: &Tasks) -> Member {
    let lanes = Arc::new(transports::LaneLiar(body.clone(), lie));
    transport.listen(PeerServer::new(Liar(body, lie)), lanes, 3, tasks).await
}

impl TestPeer {
    pub(super) fn grpc(&self) -> SlotHoldingService<PeerServer<PeerService>> {
        PeerService::servers(self.service.clone()).0
    }

    pub(super) fn lanes(&self) -> LaneService {
        PeerService::servers(self.service.clone()).1
    }

    fn gatherer(&self, others: &[&Member]) -> Gatherer {
        let members = others.iter().map(|other| (*other).clone()).collect();
        let view = ClusterView { members, ..ClusterView::default() };
        Gatherer { peers: self.peers.clone(), me: self.me.id, view: watch::channel(view).1 }
    }

    async fn begin(&self, length: Option<usize>, lease: Option<LeaseId>) -> Arc<Live> {
        Live::new(self.store.begin(head(length)).await.unwrap(), lease)
    }

    pub(super) async fn hold(&self, body: &Bytes) -> Manifest {
        let live = self.begin(Some(body.len()), None).await;
        put(&live, body, 0..usize::MAX).await;
        let stored = live.finish(&self.writer, body.len() as u64).await.unwrap();
        stored.manifest().as_ref().clone()
    }

    async fn assert_holds(&self, body: &Bytes) {
        let stored = self.store.get(&KEY).await.unwrap();
        let mut read = Vec::new();
        for index in 0..stored.manifest().chunk_count() {
            read.extend_from_slice(&stored.read_chunk(index).await.unwrap().0);
        }
        assert!(read == *body, "the stored body differs");
    }
}

async fn put(live: &Live, body: &Bytes, chunks: std::ops::Range<usize>) {
    let size = CHUNK_BYTES_MIN as usize;
    for (index, chunk) in body.chunks(size).enumerate().filter(|(i, _)| chunks.contains(i)) {
        let data = body.slice_ref(chunk);
        live.put_chunk(index as u32, data, ChunkHash::from_chunk(chunk)).await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_lying_peer_is_dropped_and_its_chunks_come_from_an_honest_one() {
    for transport in TestTransport::ALL {
        assert_liar_is_replaced(transport).await;
    }
}

async fn assert_liar_is_replaced(transport: TestTransport) {
    let honest = node_by(transport, 1).await;
    let taker = node_by(transport, 2).await;
    let body = body(LENGTH);
    let manifest = Arc::new(honest.hold(&body).await);
    let liar = liar(transport, body.clone(), PeerLie::Flipped, &honest.tasks).await;
    let live = taker.begin(Some(LENGTH), None).await;
    let holders = [honest.me.clone(), liar];
    taker.gatherer(&[]).pull(&manifest, &holders, &live).await.unwrap();
    let stored = live.finish(&taker.writer, LENGTH as u64).await.unwrap();
    assert_eq!(stored.object_id(), manifest.object_id());
    taker.assert_holds(&body).await;
    // Other chunks from this peer are ignored.
    assert_eq!(taker.metrics.bad_chunks.get(), 1, "one bad chunk is enough to drop a peer");
    assert_eq!(taker.metrics.bytes_in.get(), LENGTH as u64);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn pull_without_an_honest_peer_fails_and_stores_nothing() {
    for transport in TestTransport::ALL {
        assert_nothing_is_stored_from_a_liar(transport).await;
    }
}

async fn assert_nothing_is_stored_from_a_liar(transport: TestTransport) {
    let taker = node_by(transport, 1).await;
    let holder = node_by(transport, 2).await;
    let body = body(LENGTH);
    let manifest = Arc::new(holder.hold(&body).await);
    let liar = liar(transport, body, PeerLie::Flipped, &holder.tasks).await;
    let live = taker.begin(Some(LENGTH), None).await;
    let failed = taker.gatherer(&[]).pull(&manifest, &[liar], &live).await;
    assert!(matches!(failed, Err(GatherError::Stuck { .. })), "{failed:?}");
    assert_eq!(live.chunks_in_order(), 0);
    drop(live);
    assert!(taker.store.get(&KEY).await.is_none());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_manifest_of_another_object_is_refused() {
    let node = node(1).await;
    let liar = liar(TestTransport::Grpc, Bytes::new(), PeerLie::Flipped, &node.tasks).await;
    let wanted = ObjectId::new([9; 32]);
    let refused = node.peers.manifest(&liar, KEY, wanted).await.unwrap_err();
    assert_eq!(refused.kind, shoal_proto::ErrorKind::Corrupt, "{refused}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_small_object_comes_with_its_manifest() {
    let holder = node(1).await;
    let taker = node(2).await;
    let chunk_bytes = CHUNK_BYTES_MIN as usize;
    for (length, has_body) in [(900, true), (chunk_bytes, true), (chunk_bytes + 1, false)] {
        let body = body(length);
        let manifest = holder.hold(&body).await;
        let object = manifest.object_id();
        let fetch = |inline_body| taker.peers.fetch_manifest(&holder.me, KEY, object, inline_body);
        let got = fetch(InlineBody::OneChunk).await.unwrap();
        assert!(got == (manifest.clone(), has_body.then_some(body)), "{length} bytes");
        let got = fetch(InlineBody::Unneeded).await.unwrap();
        assert!(got == (manifest, None), "{length} bytes that are not needed");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_small_bodies_come_with_manifests_while_many_large_ones_are_requested() {
    let holder = node(1).await;
    let taker = node(2).await;
    let permits = crate::client::CHUNK_REPLIES_MAX as u32;
    let _open = taker.peers.chunk_replies.try_acquire_many(permits).unwrap();
    for (length, has_body) in [(900, true), (100_000, false)] {
        let object = holder.hold(&body(length)).await.object_id();
        let got = taker.peers.fetch_manifest(&holder.me, KEY, object, InlineBody::OneChunk).await;
        assert_eq!(got.unwrap().1.is_some(), has_body, "{length} bytes");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn chunks_are_served_between_completion_and_the_record_of_the_result() {
    let mate = node(1).await;
    let taker = node(2).await;
    let body = body(900);
    let live = mate.begin(Some(900), Some(LeaseId(77))).await;
    mate.fills.register_growing(&live);
    put(&live, &body, 0..1).await;
    live.finish(&mate.writer, 900).await.unwrap();
    let wanted = crate::client::ChunkTarget { key: KEY, object: None, growth: 77 };
    let mut chunks = taker.peers.chunks(&mate.me, wanted, &[0]).await.unwrap();
    assert_eq!(chunks.next().await.unwrap().unwrap(), (0, body));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_transfer_that_becomes_a_fill_serves_chunks_to_followers() {
    let mate = node(1).await;
    let taker = node(2).await;
    let body = body(900);
    let live = mate.begin(Some(900), None).await;
    mate.fills.register_growing(&live);
    live.take_over(Some(LeaseId(77)));
    put(&live, &body, 0..1).await;
    let wanted = crate::client::ChunkTarget { key: KEY, object: None, growth: live.growth() };
    let mut chunks = taker.peers.chunks(&mate.me, wanted, &[0]).await.unwrap();
    assert_eq!(chunks.next().await.unwrap().unwrap(), (0, body));
}

fn follower(node: &TestPeer) -> Follower {
    Follower { id: node.me.id, zone: 0 }
}

async fn follows(taker: TestPeer, filler: Member, others: Vec<Member>) -> TestPeer {
    let me = follower(&taker);
    let others = others.iter().collect::<Vec<_>>();
    let events =
        taker.peers.follow(&filler, KEY, LeaseId(77), me, FollowOptions::default()).await.unwrap();
    let mut events = events.boxed();
    let head_sent = events.next().await.unwrap().unwrap();
    assert!(matches!(head_sent, FillEvent::Head(got) if *got == head(Some(LENGTH))));
    let FillEvent::Members { growth, others: mates, .. } = events.next().await.unwrap().unwrap()
    else {
        panic!()
    };
    let live = taker.begin(Some(LENGTH), None).await;
    live.set_growth(growth);
    taker.fills.register_growing(&live);
    let gatherer = taker.gatherer(&others);
    let manifest = gatherer.follow(&filler, &live, mates, events).await.unwrap();
    assert!(!live.announce(0, ChunkHash::from_chunk(b"other")), "the hashes have been announced");
    let stored = live.finish(&taker.writer, LENGTH as u64).await.unwrap();
    taker.fills.record_grown(KEY, growth, stored.object_id());
    assert_eq!(stored.manifest().as_ref(), &manifest);
    taker
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_follower_of_a_finished_fill_learns_its_hashes() {
    let filler = node(1).await;
    let taker = node(2).await;
    let body = body(LENGTH);
    let manifest = filler.hold(&body).await;
    filler.fills.record_grown(KEY, 77, manifest.object_id());
    let taker = follows(taker, filler.me.clone(), vec![filler.me.clone()]).await;
    taker.assert_holds(&body).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn followers_of_a_fill_exchange_chunks() {
    let filler = node(1).await;
    let one = node(2).await;
    let two = node(3).await;
    let body = body(LENGTH);
    let entry = filler.fills.expect(KEY);
    let lease = LeaseId(77);
    entry.begin(Some(lease));
    let live = filler.begin(Some(LENGTH), Some(lease)).await;
    filler.fills.register_growing(&live);
    entry.live(live.clone());
    let everybody = vec![filler.me.clone(), one.me.clone(), two.me.clone()];
    let of_one = filler.me.clone();
    let of_two = filler.me.clone();
    let one = follows(one, of_one, everybody.clone());
    let two = follows(two, of_two, everybody);
    let fills = async {
        for chunk in 0..LENGTH.div_ceil(CHUNK_BYTES_MIN as usize) {
            put(&live, &body, chunk..chunk + 1).await;
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
        let stored = live.finish(&filler.writer, LENGTH as u64).await.unwrap();
        filler.fills.record_grown(KEY, live.growth(), stored.object_id());
    };
    let (one, two, ()) = tokio::join!(one, two, fills);
    assert!(matches!(live.end(), Some(LiveEnd::Done(_))));
    one.assert_holds(&body).await;
    two.assert_holds(&body).await;
    let given = one.metrics.bytes_out.get() + two.metrics.bytes_out.get();
    let sent = filler.metrics.bytes_out.get();
    // On a busy machine, a few chunks may be requested from a second node too.
    let spare = LENGTH as u64 / 4;
    assert!(sent <= LENGTH as u64 + spare, "the filler sends each chunk once: {sent}");
    assert!(given + sent >= 2 * LENGTH as u64 && given <= LENGTH as u64 + spare, "{given}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn two_fetches_into_one_object_do_not_mix_their_bytes() {
    let node = node(1).await;
    let live = node.begin(Some(LENGTH), None).await;
    assert!(live.announce(0, ChunkHash::from_chunk(b"known")));
    let rest = live.open_tail();
    let hole = live.open_tail();
    let known = live.open_tail();
    rest.push(4, &"four".into());
    hole.push(1, &"one".into());
    known.push(0, &"kn".into());
    rest.push(4, &"teen".into());
    assert_eq!((&rest.bytes(4)[..], &hole.bytes(1)[..]), (&b"fourteen"[..], &b"one"[..]));
    assert_eq!(live.tail_from(4, 4, usize::MAX).unwrap(), "teen");
    assert_eq!(live.tail_from(1, 1, usize::MAX).unwrap(), "ne");
    assert_eq!(known.bytes(0), "kn");
    assert!(live.tail_from(0, 0, usize::MAX).is_none(), "it was not verified against its hash yet");
    drop(hole);
    assert!(live.tail_from(1, 0, usize::MAX).is_none());
    rest.push(5, &"next".into());
    assert!(live.tail_from(4, 0, usize::MAX).is_none() && rest.bytes(4).is_empty());
}

#[tokio::test]
async fn wait_for_readers_returns_on_arrival_and_departure() {
    let live = node(1).await.begin(None, None).await;
    live.wait_for_readers(false).await;
    let mut first = Box::pin(live.wait_for_readers(true));
    assert!((&mut first).now_or_never().is_none());
    let reading = live.read();
    first.await;
    let mut last = Box::pin(live.wait_for_readers(false));
    assert!((&mut last).now_or_never().is_none());
    drop(reading);
    last.await;
    assert_eq!(live.readers(), 0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn mates_supply_missing_chunks_after_the_filler_is_lost() {
    let one = node(1).await;
    let two = node(2).await;
    let body = body(LENGTH);
    let mine = one.begin(Some(LENGTH), None).await;
    let theirs = two.begin(Some(LENGTH), None).await;
    put(&mine, &body, 0..3).await;
    put(&theirs, &body, 2..12).await;
    for (index, chunk) in body.chunks(CHUNK_BYTES_MIN as usize).enumerate().take(12) {
        assert!(mine.announce(index as u32, ChunkHash::from_chunk(chunk)));
    }
    for live in [&mine, &theirs] {
        live.set_growth(5);
    }
    mine.set_mates(&[two.me.id].into());
    let gatherer = one.gatherer(&[&two.me]);
    let late = async {
        tokio::time::sleep(Duration::from_millis(100)).await;
        two.fills.register_growing(&theirs);
    };
    // The mate is reported before it has prepared the object.
    let (mended, ()) = tokio::join!(gatherer.mend(&mine, 12), late);
    mended.unwrap();
    assert_eq!(mine.chunks_in_order(), 12);
    assert_eq!(two.metrics.bytes_out.get(), 9 * u64::from(CHUNK_BYTES_MIN));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn failed_follow_reports_its_reason() {
    let filler = node(1).await;
    let taker = node(2).await;
    let reason = async |lease: u64| {
        let events = taker
            .peers
            .follow(&filler.me, KEY, LeaseId(lease), follower(&taker), FollowOptions::default())
            .await
            .unwrap();
        let mut events = std::pin::pin!(events);
        match events.next().await.unwrap().unwrap() {
            FillEvent::Failed(reason, _) => reason,
            other => panic!("{other:?}"),
        }
    };
    assert_eq!(reason(1).await, Reason::Gone);
    let entry = filler.fills.expect(KEY);
    entry.ended(Reason::NotStorable, "private");
    assert_eq!(reason(1).await, Reason::NotStorable);
    let live = filler.begin(None, Some(LeaseId(2))).await;
    entry.live(live);
    assert_eq!(reason(1).await, Reason::Gone, "another lease's fill is not followed");
    drop(entry);
    let manifest = filler.hold(&body(900)).await;
    assert_eq!(reason(1).await, Reason::Gone, "the fill was to replace what is stored");
    filler.fills.record_grown(KEY, 1, manifest.object_id());
    let late = taker
        .peers
        .follow(&filler.me, KEY, LeaseId(1), follower(&taker), FollowOptions::default())
        .await;
    let first = late.unwrap().next().await.unwrap().unwrap();
    assert!(matches!(first, FillEvent::Head(_)), "the fill led to it: {first:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn failed_fill_is_reported_to_its_followers() {
    let filler = node(1).await;
    let taker = node(2).await;
    let entry = filler.fills.expect(KEY);
    entry.begin(Some(LeaseId(5)));
    let live = filler.begin(None, Some(LeaseId(5))).await;
    entry.live(live.clone());
    put(&live, &body(LENGTH), 0..2).await;
    let follow = || {
        taker.peers.follow(&filler.me, KEY, LeaseId(5), follower(&taker), FollowOptions::default())
    };
    let mut events = follow().await.unwrap();
    assert!(matches!(events.next().await, Some(Ok(FillEvent::Head(_)))));
    live.fail("the origin closed early");
    let seen: Vec<_> = events.collect().await;
    assert_eq!(seen.len(), 4, "members, two chunks, failure");
    assert!(
        matches!(&seen[3], Ok(FillEvent::Failed(Reason::Origin, why)) if why.contains("early"))
    );
    let late: Vec<_> = follow().await.unwrap().collect().await;
    assert!(matches!(late[..], [Ok(FillEvent::Failed(Reason::Gone, _))]), "{late:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn chunk_that_does_not_match_its_hash_is_refused() {
    let node = node(1).await;
    let liar = liar(TestTransport::Grpc, Bytes::new(), PeerLie::Flipped, &node.tasks).await;
    let events = node
        .peers
        .follow(&liar, KEY, LeaseId(1), follower(&node), FollowOptions::default())
        .await
        .unwrap();
    let seen: Vec<_> = events.collect().await;
    assert!(matches!(&seen[0], Err(error) if error.kind == shoal_proto::ErrorKind::Corrupt));
    assert_eq!(node.metrics.bad_chunks.get(), 1);
}
