//! Tests how many bytes an object store sends for signed range requests when the site has its own
//! access key.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use super::{LoginFixture, MIB, body, serve_object_store, signature};
use crate::common::{Client, ScriptedOrigin, turn};

#[test]
fn each_signed_range_is_fetched_once_when_the_site_has_a_key() {
    let _turn = turn();
    let sent = Arc::new(AtomicUsize::new(0));
    let counted = Arc::clone(&sent);
    let origin = ScriptedOrigin::start(move |request, out| {
        if request.header("if-none-match") != "\"1\"" {
            let (first, last) = request.range.unwrap_or((0, usize::MAX));
            counted.fetch_add(last.min(10 * MIB - 1) + 1 - first, Ordering::Relaxed);
        }
        serve_object_store(request, out)
    });
    let bench = LoginFixture::new(&origin, 2);
    bench.write_secret("key", &format!("{}:{}", signature::KEY_ID, signature::SECRET));
    let keys =
        "preset=s3 credentials.scheme=s3 credentials.secret=key credentials.region=eu-west-1";
    bench.set_site("keyed", origin.url(), keys);
    let body = body();
    let read = |node: usize, first: usize, end: usize| {
        let range = format!("bytes={first}-{}", end - 1);
        let headers = [("range", range.as_str()), ("if-match", "\"1\"")];
        let signed = signature::sign("GET", "/b/a.bin", "keyed.test", &headers);
        let signed: Vec<_> = signed.iter().map(|(name, value)| (&**name, &**value)).collect();
        let mut client = Client::for_host(bench.cluster.edge_url(node), "keyed.test");
        let reply = client.request("GET", "/b/a.bin", &signed).unwrap();
        assert!(reply.body == body[first..end], "node {node}, {range}");
        // A node publishes an object only after its client has received it, so wait for a later
        // write to the index.
        bench.cluster.add_site(origin.url());
    };
    read(0, 0, 2 * MIB);
    read(1, 8 * MIB, 10 * MIB);
    read(0, MIB + 5, 3 * MIB - 5);
    read(1, 0, 3 * MIB);
    assert_eq!(sent.load(Ordering::Relaxed), 5 * MIB);
}
