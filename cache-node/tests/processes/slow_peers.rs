//! Clients do not wait for holders that are slow, silent or down.

#![expect(clippy::disallowed_methods, reason = "measures how long real clients wait")]

use std::io::{self, Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::path::Path;
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::{Duration, Instant};

use serde_json::Value;

use crate::common::{
    AfterReply, Client, Cluster, ClusterSetup, Paused, Process, ScriptedOrigin, ScriptedRequest,
    generate_bytes, shoal, until, wide_turn,
};

const SETTLE_DEADLINE: Duration = Duration::from_secs(45);
/// The address that the holder advertises. The slow connection leads from there to the holder.
const SLOW_HOST: &str = "127.77.2.1";
/// The holder sends at most one piece per pause: 200 kB/s.
const PIECE_BYTES: usize = 4_000;
const PIECE_PAUSE: Duration = Duration::from_millis(20);

/// The body of `/NAME/LENGTH`.
fn body(target: &str) -> Vec<u8> {
    let length: usize = target.rsplit('/').next().unwrap().parse().unwrap();
    generate_bytes(0, length)
}

/// Serves ranges. `/changing/...` has another version after the first request.
fn answer(request: &ScriptedRequest, out: &mut TcpStream) -> io::Result<AfterReply> {
    let mut whole = body(&request.target);
    let mut range = request.range;
    let mut tag = 1;
    if request.target.starts_with("/changing") && request.earlier_requests > 0 {
        whole.reverse();
        range = None;
        tag = 2;
    }
    let end = whole.len() - 1;
    let (first, last) = range.map_or((0, end), |(first, last)| (first, last.min(end)));
    match range {
        Some(_) => {
            write!(out, "HTTP/1.1 206 \r\ncontent-range: bytes {first}-{last}/{}\r\n", end + 1)?
        }
        None => write!(out, "HTTP/1.1 200 \r\n")?,
    }
    write!(out, "cache-control: max-age=600\r\netag: \"{tag}\"\r\n")?;
    write!(out, "content-length: {}\r\n\r\n", last + 1 - first)?;
    out.write_all(&whole[first..=last]).map(|()| AfterReply::Keep)
}

/// Proxies [`SLOW_HOST`] to `address`. All connections share one rate limit for their responses.
fn slow_down(address: String) {
    let listener = TcpListener::bind(address.replace("127.0.0.1", SLOW_HOST)).unwrap();
    let link = Arc::new(Mutex::new(()));
    thread::spawn(move || {
        for mut caller in listener.incoming().map_while(Result::ok) {
            let Ok(mut holder) = TcpStream::connect(&address) else { continue };
            let mut from = caller.try_clone().unwrap();
            let mut to = holder.try_clone().unwrap();
            thread::spawn(move || {
                drop((io::copy(&mut from, &mut to), to.shutdown(Shutdown::Both)))
            });
            let line = link.clone();
            thread::spawn(move || {
                let mut piece = [0; PIECE_BYTES];
                while let Ok(count @ 1..) = holder.read(&mut piece)
                    && caller.write_all(&piece[..count]).is_ok()
                {
                    let _line = line.lock().unwrap();
                    thread::sleep(PIECE_PAUSE.mul_f64(count as f64 / PIECE_BYTES as f64));
                }
            });
        }
    });
}

/// The holder as `node-1` sees it.
fn holder(cluster: &Cluster) -> Value {
    let status = Client::new(cluster.admin_url("node-1")).get("/status").unwrap();
    let status: Value = serde_json::from_slice(&status.body).unwrap();
    let members = status["members"].as_array().unwrap();
    members.iter().find(|member| member["name"] == "node-0").unwrap().clone()
}

/// Gets the first version of `target` from a node, and returns how long that took.
fn get(cluster: &Cluster, node: usize, target: &str) -> Duration {
    let begun = Instant::now();
    let reply = cluster.edge(node).get(target).unwrap_or_else(|error| panic!("{target}: {error}"));
    assert!(reply.head.status == 200 && reply.body == body(target), "{target}: {:?}", reply.head);
    println!("{target} from node-{node}: {:?}", begun.elapsed());
    begun.elapsed()
}

/// Starts a cluster in which only `node-0` holds `targets`, behind a slow connection.
fn start_with_holder(
    folder: &Path,
    origin: &ScriptedOrigin,
    targets: &[&str],
) -> (Cluster, Process) {
    let cluster = ClusterSetup::new(folder, origin.url()).members(1, 2).start();
    slow_down(holder(&cluster)["cluster_address"].as_str().unwrap().to_owned());
    cluster.stop_member("node-0");
    let config = cluster.config_file("node-0");
    let mut node = shoal(&["node", "--config", config.to_str().unwrap()]);
    node.args(["--advertise", SLOW_HOST, "--copies", "1"]);
    let node = Process::start(&mut node, &folder.join("holder.log"));
    cluster.until_ready("node-0");
    for target in targets {
        get(&cluster, 0, target);
    }
    until("the index has all objects", SETTLE_DEADLINE, || {
        let is_known = |target: &&str| {
            let url = serde_json::json!({ "url": format!("{}{target}", cluster.edge_url(1)) });
            let explained = cluster.call("node-0", "POST", "/v1/explain", &url);
            !explained["here"].is_null() && cluster.metric("super-0", "shoal_index_leases") == 0.0
        };
        targets.iter().all(is_known).then_some(())
    });
    (cluster, node)
}

#[test]
fn a_slow_holder_causes_fallback_to_the_origin() {
    let _turn = wide_turn();
    let folder = tempfile::tempdir().unwrap();
    let origin = ScriptedOrigin::start(answer);
    let targets @ [changing, large, range] =
        ["/changing/1000000", "/large/8000000", "/range/9000000"];
    let (cluster, _node) = start_with_holder(folder.path(), &origin, &targets);

    // The origin cannot continue this response, so the slow holder does.
    get(&cluster, 1, changing);
    assert_eq!(origin.requests_for(changing).len(), 2);

    let took = get(&cluster, 1, large);
    assert!(took < Duration::from_secs(20), "{took:?}; the holder needs 40 s");
    assert_eq!(origin.requests_for(large).len(), 2);

    let reply = cluster.edge(1).request("GET", range, &[("range", "bytes=0-3999999")]).unwrap();
    assert!(reply.body == body(range)[..4_000_000], "{:?}", reply.head);
    assert_eq!(origin.requests_for(range).len(), 2);
}

#[test]
fn silent_and_down_holders_are_skipped() {
    let _turn = wide_turn();
    let folder = tempfile::tempdir().unwrap();
    let origin = ScriptedOrigin::start(answer);
    let targets @ [silent, down] = ["/silent/10", "/down/10"];
    let (cluster, node) = start_with_holder(folder.path(), &origin, &targets);
    let _paused = Paused::new(node.pid());
    let took = get(&cluster, 1, silent);
    assert!(took < Duration::from_secs(8), "{took:?}");

    until("the holder is down", SETTLE_DEADLINE, || {
        (holder(&cluster)["state"] == "down").then_some(())
    });
    let failures = cluster.metric("node-1", "shoal_peer_failures_total");
    get(&cluster, 1, down);
    assert_eq!(
        cluster.metric("node-1", "shoal_peer_failures_total"),
        failures,
        "a holder that is down was called"
    );
}
