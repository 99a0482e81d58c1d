//! Pieces of incomplete chunks: which followers receive them, and how later data must match them.

use futures::stream::BoxStream;
use shoal_proto::RpcError;
use shoal_proto::wire::v1::follow_event::Event;
use shoal_proto::wire::v1::peer_server::Peer;

use super::*;
use crate::{FillEntry, FillPiece};

const LEASE: LeaseId = LeaseId(9);
const CHUNK_BYTES: usize = CHUNK_BYTES_MIN as usize;

fn piece(index: u32, offset: usize, data: &'static str) -> FillPiece {
    FillPiece { index, offset, data: data.into() }
}

async fn begin_fill(filler: &TestPeer, length: Option<usize>) -> (FillEntry, Arc<Live>) {
    let entry = filler.fills.expect(KEY);
    let live = filler.begin(length, Some(LEASE)).await;
    entry.begin(Some(LEASE));
    filler.fills.register_growing(&live);
    entry.live(live.clone());
    (entry, live)
}

async fn follow_fill(
    taker: &TestPeer,
    filler: &Member,
) -> BoxStream<'static, Result<FillEvent, RpcError>> {
    taker.peers.follow(filler, KEY, LEASE, follower(taker), FollowOptions::default()).await.unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_follower_receives_each_byte_of_a_slow_response_once() {
    let filler = node(1).await;
    let taker = node(2).await;
    let (_entry, filled) = begin_fill(&filler, None).await;
    let live = taker.begin(None, None).await;
    let body = body(2 * CHUNK_BYTES + 500);
    let gatherer = taker.gatherer(&[]);
    let events = follow_fill(&taker, &filler.me).await;
    let fill = async {
        let tail = filled.open_tail();
        for (index, chunk) in (0..).zip(body.chunks(CHUNK_BYTES)) {
            tail.push(index, &Bytes::copy_from_slice(&chunk[..100]));
            live.watch().wait_for(|_| live.tail_length(index) == 100).await.unwrap();
            assert_eq!(live.tail_from(index, 0, usize::MAX).unwrap(), chunk[..100]);
            put(&filled, &body, index as usize..index as usize + 1).await;
        }
        filled.finish(&filler.writer, body.len() as u64).await.unwrap();
    };
    let following = gatherer.follow(&filler.me, &live, crate::OtherFollowers::default(), events);
    let both =
        tokio::time::timeout(Duration::from_secs(20), async { tokio::join!(following, fill) });
    both.await.unwrap().0.unwrap();
    live.finish(&taker.writer, body.len() as u64).await.unwrap();
    taker.assert_holds(&body).await;
    assert_eq!(filler.metrics.bytes_out.get(), body.len() as u64);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn earlier_versions_copies_and_downloads_get_only_hashes() {
    for (pieces, copy, length, is_direct) in [
        (true, false, None, true),
        (false, false, None, false),
        (true, true, None, false),
        (true, false, Some(LENGTH), false),
    ] {
        let filler = node(1).await;
        let (_entry, live) = begin_fill(&filler, length).await;
        put(&live, &body(LENGTH), 0..1).await;
        let key = KEY.to_wire();
        let lease_id = LEASE.0;
        let request = v1::FollowRequest { key, lease_id, copy, pieces, ..Default::default() };
        let events = filler.service.follow(tonic::Request::new(request)).await.unwrap();
        let mut events = events.into_inner().skip(2);
        let Some(Event::Chunk(chunk)) = events.next().await.unwrap().unwrap().event else {
            panic!("the third event is not the first chunk")
        };
        assert_eq!(!chunk.data.is_empty(), is_direct);
        let tail = live.open_tail();
        tail.push(1, &"more".into());
        let wait = Duration::from_millis(if is_direct { 20_000 } else { 200 });
        assert_eq!(tokio::time::timeout(wait, events.next()).await.is_ok(), is_direct);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn data_is_sent_with_the_hashes_only_if_both_nodes_have_memory() {
    for (length, is_filler_full, may_omit_data, omit_data, has_data) in [
        (Some(2 * CHUNK_BYTES), false, true, false, true),
        (Some(2 * CHUNK_BYTES), true, true, false, false),
        (Some(2 * CHUNK_BYTES), false, true, true, false),
        (Some(2 * CHUNK_BYTES), true, false, false, true),
        (None, true, true, false, false),
    ] {
        let filler = node(1).await;
        let (_entry, live) = begin_fill(&filler, length).await;
        put(&live, &body(2 * CHUNK_BYTES), 0..1).await;
        if is_filler_full {
            filler.store.memory_budget().set_capacity(0);
        }
        let request = v1::FollowRequest {
            key: KEY.to_wire(),
            lease_id: LEASE.0,
            pieces: true,
            may_omit_data,
            omit_data,
            ..Default::default()
        };
        let events = filler.service.follow(tonic::Request::new(request)).await.unwrap();
        let events = events.into_inner().skip(1).take(2).map(|it| it.unwrap().event.unwrap());
        let [Event::Members(members), Event::Chunk(chunk)] = &events.collect::<Vec<_>>().await[..]
        else {
            panic!("the members and the first chunk do not follow the head")
        };
        assert_eq!((members.omits_data, chunk.data.is_empty()), (!has_data, !has_data));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn announced_chunk_is_requested_without_a_report_from_the_filler() {
    let filler = node(1).await;
    let taker = node(2).await;
    let (_entry, filled) = begin_fill(&filler, Some(LENGTH)).await;
    let live = taker.begin(Some(LENGTH), None).await;
    live.set_growth(filled.growth());
    // Without the wake-up of `Live::put_chunk`, the filler serves the chunk but never reports it.
    let chunk = body(CHUNK_BYTES);
    let hash = ChunkHash::from_chunk(&chunk);
    shoal_store::PartialObject::put_chunk(&filled, 0, chunk, hash).await.unwrap();
    let announced = FillEvent::Chunk { index: 0, hash, data: Bytes::new() };
    let events = futures::stream::iter([Ok(announced)]).chain(futures::stream::pending()).boxed();
    let gatherer = taker.gatherer(&[]);
    let mut progress = live.watch();
    let others = crate::OtherFollowers::default();
    tokio::select! {
        ended = gatherer.follow(&filler.me, &live, others, events) => panic!("{ended:?}"),
        arrived = progress.wait_for(|_| live.has_chunk(0)) => assert!(arrived.is_ok()),
    };
}

#[tokio::test]
async fn repeated_pieces_must_agree_and_fit_into_their_chunk() {
    let live = node(1).await.begin(Some(8), None).await;
    assert!(live.add_piece(&piece(0, 0, "abc")) && live.add_piece(&piece(0, 0, "ab")));
    assert!(live.add_piece(&piece(0, 2, "cde")) && live.add_piece(&piece(0, 6, "g")));
    for wrong in [piece(0, 4, "xf"), piece(0, 5, "fghi"), piece(1, 0, "a")] {
        assert!(!live.add_piece(&wrong), "{wrong:?}");
    }
    assert_eq!(live.tail_from(0, 0, usize::MAX).unwrap(), "abcde");
    assert_eq!(live.join_pieces(0, ChunkHash::from_chunk(b"abcdefgh")), None);
}

#[tokio::test]
async fn another_version_never_follows_pieces() {
    let node = node(1).await;
    for other in ["abx-longer", "ab", ""] {
        let live = node.begin(None, None).await;
        assert!(live.add_piece(&piece(0, 0, "abc")));
        let tail = live.open_tail();
        other.as_bytes().chunks(2).for_each(|bytes| tail.push(0, &bytes.to_vec().into()));
        assert_eq!(live.tail_from(0, 3, usize::MAX), None, "{other}");
        let hash = ChunkHash::from_chunk(other.as_bytes());
        let ended = match other {
            "" => live.finish(&node.writer, 0).await.map(drop),
            _ => live.pass_chunk(0, other.into(), hash).await,
        };
        assert!(ended.is_err() && !live.has_chunk(0), "{other}");
        assert!(matches!(live.end(), Some(LiveEnd::Failed(_))), "{other}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn piece_that_does_not_match_its_hash_is_refused() {
    let node = node(1).await;
    let liar = liar(TestTransport::Grpc, Bytes::new(), PeerLie::Truncated, &node.tasks).await;
    let error = follow_fill(&node, &liar).await.next().await.unwrap().unwrap_err();
    assert!(error.to_string().contains("a piece that does not match"), "{error}");
    assert_eq!(node.metrics.bad_chunks.get(), 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn followers_hear_from_a_fill_that_verifies_its_digest_or_waits_for_its_disk() {
    let filler = node(1).await;
    let taker = node(2).await;
    let (_entry, live) = begin_fill(&filler, Some(LENGTH)).await;
    put(&live, &body(LENGTH), 0..usize::MAX).await;
    let mut events = follow_fill(&taker, &filler.me).await.skip(2 + LENGTH.div_ceil(CHUNK_BYTES));
    for is_finishing in [false, true] {
        live.is_finishing.store(is_finishing, std::sync::atomic::Ordering::Relaxed);
        let work = async {
            for _ in 0..600 {
                if !is_finishing {
                    live.note_work();
                }
                tokio::time::sleep(Duration::from_millis(100)).await;
            }
        };
        let next = tokio::select! { next = events.next() => next, () = work => None };
        assert!(matches!(next, Some(Ok(FillEvent::Chunk { index: 0, .. }))), "{next:?}");
    }
}
