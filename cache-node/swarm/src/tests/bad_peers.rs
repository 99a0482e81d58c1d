//! Peers that send wrong, short, late, reordered or endless data, and holders that have lost the
//! object: the transfer succeeds with honest peers, or fails with a clear error.

use super::*;

/// Deadline of a transfer in which some peers send nothing.
const PULL_DEADLINE: Duration = Duration::from_secs(60);

async fn pull_with_liar(transport: TestTransport, lie: PeerLie) -> TestPeer {
    let honest = node_by(transport, 1).await;
    let taker = node_by(transport, 2).await;
    let body = body(LENGTH);
    let manifest = honest.hold(&body).await;
    let liar = liar(transport, body.clone(), lie, &honest.tasks).await;
    let live = taker.begin(Some(LENGTH), None).await;
    let holders = [honest.me.clone(), liar];
    let gatherer = taker.gatherer(&[]);
    let pull = gatherer.pull(&manifest, &holders, &live);
    let pulled = tokio::time::timeout(PULL_DEADLINE, pull).await;
    pulled
        .expect("the pull never ends")
        .unwrap_or_else(|error| panic!("{transport:?}, {lie:?}: {error}"));
    live.finish(&taker.writer, LENGTH as u64).await.unwrap();
    taker.assert_holds(&body).await;
    taker
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn pull_succeeds_with_one_honest_peer_despite_any_lie() {
    let lies = [
        PeerLie::Truncated,
        PeerLie::Short,
        PeerLie::Late,
        PeerLie::Reordered,
        PeerLie::Endless,
        PeerLie::Unasked,
    ];
    for (way, lie) in TestTransport::ALL.into_iter().flat_map(|way| lies.map(|lie| (way, lie))) {
        let taker = pull_with_liar(way, lie).await;
        // The honest peer may have sent everything before the other one was asked.
        let bad = taker.metrics.bad_chunks.get();
        assert!(
            bad <= u64::from(matches!(lie, PeerLie::Truncated)),
            "{way:?}, {lie:?}: {bad} bad chunks"
        );
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn holder_that_lost_the_object_causes_no_extra_bytes() {
    for transport in TestTransport::ALL {
        let taker = pull_with_liar(transport, PeerLie::Gone).await;
        assert_eq!(taker.metrics.bytes_in.get(), LENGTH as u64);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn pull_from_only_a_liar_fails_as_stuck() {
    let lies = [PeerLie::Truncated, PeerLie::Unasked];
    for (way, lie) in TestTransport::ALL.into_iter().flat_map(|way| lies.map(|lie| (way, lie))) {
        let taker = node_by(way, 1).await;
        let other = node_by(way, 2).await;
        let body = body(LENGTH);
        let manifest = other.hold(&body).await;
        let liar = liar(way, body, lie, &other.tasks).await;
        let live = taker.begin(Some(LENGTH), None).await;
        let holders = [liar];
        let gatherer = taker.gatherer(&[]);
        let pull = gatherer.pull(&manifest, &holders, &live);
        let pulled = tokio::time::timeout(PULL_DEADLINE, pull).await;
        let failed = pulled.expect("the pull never ends");
        assert!(matches!(failed, Err(GatherError::Stuck { .. })), "{lie:?}: {failed:?}");
        let bad = taker.metrics.bad_chunks.get();
        assert!(bad > 0 || !matches!(lie, PeerLie::Truncated), "{way:?}: no bad chunk was counted");
        drop(live);
        assert!(taker.store.get(&KEY).await.is_none(), "{lie:?}");
    }
}
