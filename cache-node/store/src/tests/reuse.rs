//! Watched objects are reported at their next request.

use super::*;

#[tokio::test]
async fn a_watched_object_is_reported_once_per_watch() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path(), 16 * MIB, MIB).await;
    let (watched, other) = (put(&store, 1, KIB).await, put(&store, 2, KIB).await);
    store.watch_reuse(&key(1), watched.object_id());
    store.watch_reuse(&key(2), watched.object_id());
    store.watch_reuse(&key(3), other.object_id());
    assert_eq!(store.take_reused(), []);

    for number in [1, 2, 1] {
        assert!(store.hit(&key(number), |_| true).is_some());
    }
    assert_eq!(store.take_reused(), [(key(1), watched.object_id())]);
    assert_stored(&store, 1, KIB).await;
    assert_eq!(store.take_reused(), []);

    store.watch_reuse(&key(1), watched.object_id());
    assert_stored(&store, 1, KIB).await;
    assert_eq!(store.take_reused(), [(key(1), watched.object_id())]);
}
