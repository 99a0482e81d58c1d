//! Tests a file that the origin replaces while the cluster has its first parts.

use std::sync::atomic::Ordering;

use serde_json::json;

use super::{DEADLINE, LARGE, MIB, add_origin, assert_range, assert_whole, body, get_range};
use crate::common::{share_cluster, until};

#[test]
fn a_response_does_not_begin_with_parts_that_cannot_be_completed() {
    let cluster = share_cluster(2);
    let new = body(2, LARGE);
    for (parts, is_whole) in [("ranges", true), ("all", true), ("ranges", false)] {
        let (origin, site, old) = &add_origin(&cluster, LARGE, json!({ "parts": parts }));
        assert_range(site, 0, 0..7 * MIB, old);
        for start in (0..7).map(|part| part * MIB) {
            until("the part is stored", DEADLINE, || {
                let reply =
                    get_range(&mut site.edge(0), &format!("bytes={start}-{start}")).unwrap();
                reply.head.header("cache-status").contains("; hit").then_some(())
            });
        }
        origin.version.store(2, Ordering::Relaxed);
        if is_whole {
            assert_whole(site, 0, &new);
        } else {
            assert_range(site, 0, MIB..LARGE, &new);
        }
        assert_range(site, 0, MIB..2 * MIB, &new);
    }
}
