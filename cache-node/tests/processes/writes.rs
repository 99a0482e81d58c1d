//! Tests invalidations after clients' writes: which writes create a fence, and that no invalidation is
//! lost or waits for a dead member.

use std::io::Write;
use std::sync::Arc;
use std::sync::atomic::{AtomicU8, Ordering};
use std::time::Duration;

use serde_json::json;

use crate::common::{
    AfterReply, Client, Cluster, ClusterSetup, OriginGate, ScriptedOrigin, turn, until, wide_turn,
};

const DEADLINE: Duration = Duration::from_secs(60);

/// Every body is the number of `PUT`s so far. The body of `/held` is sent when the gate opens.
fn start_origin(gate: OriginGate) -> ScriptedOrigin {
    let puts = Arc::new(AtomicU8::new(0));
    ScriptedOrigin::start(move |request, out| {
        let version = puts.fetch_add(request.head.starts_with("put ").into(), Ordering::SeqCst);
        if request.head.starts_with("get /held") {
            gate.wait();
        }
        let head = "HTTP/1.1 200 \r\ncache-control: max-age=3600\r\ncontent-length: 1";
        write!(out, "{head}\r\n\r\n{version}").map(|()| AfterReply::Keep)
    })
}

fn send(mut edge: Client, method: &str, path: &str) -> u8 {
    let reply =
        edge.request(method, path, &[("accept-language", "de"), ("content-length", "0")]).unwrap();
    assert_eq!(reply.head.status, 200, "{method} {path}");
    reply.body[0] - b'0'
}

fn await_version(edge: impl Fn() -> Client, path: &str, version: u8) {
    until(&format!("{path} has version {version}"), DEADLINE, || {
        (send(edge(), "GET", path) == version).then_some(())
    });
}

fn start_cluster(folder: &tempfile::TempDir, origin: &ScriptedOrigin) -> Cluster {
    ClusterSetup::new(folder.path(), origin.url()).members(1, 2).start()
}

#[test]
fn only_writes_to_cached_urls_cost_fences_and_they_reach_every_variant_and_fill() {
    let _turn = turn();
    let gate = OriginGate::default();
    let folder = tempfile::tempdir().unwrap();
    let origin = start_origin(gate.clone());
    let cluster = start_cluster(&folder, &origin);
    let keyed =
        cluster.add_site_with(origin.url(), json!({ "key": { "headers": ["accept-language"] } }));
    let sites = [cluster.add_site(origin.url()), keyed];
    for number in 0..100 {
        send(sites[number % 2].edge(0), "POST", &format!("/cart/{number}"));
    }
    assert_eq!(cluster.metric("node-0", "shoal_fence_position"), 0.0);

    for site in &sites {
        let version = send(site.edge(1), "GET", "/page");
        send(site.edge(0), "PUT", "/page");
        await_version(|| site.edge(1), "/page", version + 1);
    }
    std::thread::scope(|scope| {
        for site in &sites {
            scope.spawn(|| send(site.edge(1), "GET", "/held"));
        }
        until("both fills run", DEADLINE, || {
            (origin.requests_for("/held").len() == 2).then_some(())
        });
        for site in &sites {
            send(site.edge(0), "PUT", "/held");
        }
        gate.open();
    });
    sites.iter().for_each(|site| await_version(|| site.edge(1), "/held", 4));
}

#[test]
fn a_write_outlasts_the_tier_and_its_node_and_waits_for_no_dead_member() {
    let _turn = wide_turn();
    let folder = tempfile::tempdir().unwrap();
    let origin = start_origin(OriginGate::default());
    let cluster = start_cluster(&folder, &origin);
    let await_metric = |name, metric, value| {
        until(metric, DEADLINE, || (cluster.metric(name, metric) == value).then_some(()))
    };
    send(cluster.edge(1), "GET", "/page");
    await_metric("super-0", "shoal_index_heads", 1.0);
    cluster.kill("super-0");
    send(cluster.edge(0), "PUT", "/page");
    until("it is saved", DEADLINE, || {
        cluster.member_data("node-0").join("invalidations").metadata().ok()
    });
    cluster.kill("node-0");
    let _revived = ["super-0", "node-0"].map(|name| cluster.revive(name));
    await_metric("node-1", "shoal_fences", 2.0);
    await_version(|| cluster.edge(1), "/page", 1);
    await_metric("node-0", "shoal_invalidations_pending", 0.0);

    cluster.kill("node-1");
    send(cluster.edge(0), "PUT", "/page");
    let status = cluster.fetch_own_status("super-0").unwrap();
    let mut members = status["members"].as_array().unwrap().iter();
    assert!(members.all(|member| member["state"] == "up"), "the write outlasted a session lease");
}

#[test]
fn a_fill_is_validated_if_the_voters_cannot_tell_whether_a_write_has_overtaken_it() {
    let _turn = turn();
    for restarts_first in [true, false] {
        let gate = OriginGate::default();
        let folder = tempfile::tempdir().unwrap();
        let origin = start_origin(gate.clone());
        let cluster = start_cluster(&folder, &origin);
        let site = cluster
            .add_site_with(origin.url(), json!({ "key": { "headers": ["accept-language"] } }));
        let revived = std::thread::scope(|scope| {
            scope.spawn(|| send(site.edge(1), "GET", "/held"));
            until("the fill runs", DEADLINE, || origin.requests_for("/held").pop());
            send(site.edge(0), "PUT", "/held");
            cluster.kill("super-0");
            let revived = restarts_first.then(|| cluster.revive("super-0"));
            gate.open();
            revived
        });
        let _revived = revived.unwrap_or_else(|| cluster.revive("super-0"));
        until("a fence", DEADLINE, || {
            (cluster.metric("node-1", "shoal_fences") > 0.0).then_some(())
        });
        await_version(|| site.edge(1), "/held", 1);
    }
}

#[test]
fn a_node_may_not_stop_with_an_invalidation_that_the_tier_lacks() {
    let _turn = turn();
    let folder = tempfile::tempdir().unwrap();
    let origin = start_origin(OriginGate::default());
    let cluster = start_cluster(&folder, &origin);
    assert_eq!(cluster.control("node-0", &["drain"]).code, Some(0));
    let paused = cluster.pause("super-0");
    send(cluster.edge(0), "PUT", "/page");
    let get = |path| cluster.call("node-0", "GET", path, &json!({}));
    until("the node objects", DEADLINE, || {
        let is_named = get("/v1/may-stop")["gates"][1]["name"] == "invalidations";
        (is_named && get("/v1/drain")["state"] == "draining").then_some(())
    });
    drop(paused);
    until("the node agrees", DEADLINE, || (get("/v1/may-stop")["safe"] == true).then_some(()));
}
