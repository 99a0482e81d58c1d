//! Tests how long a small range of a layer waits for a chunk from the filling node.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http::{HeaderMap, HeaderValue};
use shoal_http::site::Sites;
use shoal_http::upstream::classify;
use shoal_proto::limits::CHUNK_BYTES_MIN;
use shoal_proto::{ChunkHash, Freshness, Labels, ObjectHead, ObjectKey};
use shoal_swarm::Live;

use super::rig::*;
use crate::fetch::FetchRequest;

#[tokio::test]
async fn a_lazy_read_waits_for_a_slow_peer_only_if_its_fill_is_complete() {
    let rig = EdgeRig::with_site(&start_fresh_origin().await, "").await;
    let config = "name = 'a'\nhosts = ['a.test']\norigin = 'http://o.test'\ndigests = true";
    let site = Sites::new(vec![toml::from_str(config).unwrap()]).unwrap().get("a").unwrap();
    let target = format!("/v2/app/blobs/sha256:{}", "ab".repeat(32));
    let (site, key) = (site.for_target(&target), ObjectKey::new([1; 32]));
    let policy = Arc::new(classify(&site, &target, &HeaderMap::new()));
    let mut request = FetchRequest::new(site, policy, key, target, "a.test".to_owned());
    request.range = Some(HeaderValue::from_static("bytes=-100"));
    let head = ObjectHead {
        key,
        site: "a".into(),
        status: 200,
        headers: Vec::new(),
        length: Some(2 * u64::from(CHUNK_BYTES_MIN)),
        chunk_size: CHUNK_BYTES_MIN,
        freshness: Freshness::default(),
        fence_position: 0,
        labels: Labels::default(),
    };
    let live = Live::new(rig.cluster.store.begin(head).await.unwrap(), None);
    let data = Bytes::from(vec![0; CHUNK_BYTES_MIN as usize]);
    let hash = ChunkHash::from_chunk(&data);

    assert!(request.is_lazy_read(&live) && live.announce(0, hash));
    let waited =
        tokio::time::timeout(Duration::from_secs(10), request.is_within_reach(Some(&live)));
    assert!(!waited.await.unwrap(), "the fill has not reached the range");

    assert!(live.announce(1, hash));
    let slow_peer = async {
        until(|| live.reading() == 1).await;
        live.put_chunk(1, data, hash).await.unwrap();
    };
    let (is_reached, ()) = tokio::join!(request.is_within_reach(Some(&live)), slow_peer);
    assert!(is_reached);
}
