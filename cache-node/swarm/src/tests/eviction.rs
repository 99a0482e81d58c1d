//! A full node keeps the objects that other nodes are still fetching from it.

use super::*;

/// Stores twice the node's budget in other objects, which outlast unread ones.
async fn flood(node: &TestPeer) {
    let body = body(LENGTH);
    for number in 100..126 {
        let head = ObjectHead { key: ObjectKey::new([number; 32]), ..head(Some(LENGTH)) };
        let live = Live::new(node.store.begin(head).await.unwrap(), None);
        put(&live, &body, 0..usize::MAX).await;
        live.finish(LENGTH as u64).await.unwrap();
        node.store.mark_popular(&ObjectKey::new([number; 32]));
    }
    assert!(node.store.evicted() > 0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_object_stays_while_a_peer_pulls_it() {
    let holder = node(1).await;
    let taker = node(2).await;
    let object = holder.hold(&body(LENGTH)).await.object_id();
    let _pull = taker.peers.members(&holder.me, KEY, object, follower(&taker)).await.unwrap();
    flood(&holder).await;
    assert_eq!(holder.store.locate(&KEY), Some(object));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_object_stays_while_a_follower_lags_behind_its_fill() {
    let filler = node(1).await;
    let taker = node(2).await;
    let lease = LeaseId(77);
    let entry = filler.fills.expect(KEY);
    let live = filler.begin(Some(LENGTH), Some(lease)).await;
    entry.begin(Some(lease));
    entry.live(live.clone());
    let events = taker.peers.follow(&filler.me, KEY, lease, follower(&taker), false, 0).await;
    let mut events = events.unwrap().boxed();
    events.next().await.unwrap().unwrap();
    put(&live, &body(LENGTH), 0..usize::MAX).await;
    let object = live.finish(LENGTH as u64).await.unwrap().object_id();
    drop((entry, live));
    while !matches!(events.next().await.unwrap().unwrap(), FillEvent::Done(_)) {}
    flood(&filler).await;
    assert_eq!(filler.store.locate(&KEY), Some(object));
}
