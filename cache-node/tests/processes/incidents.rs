//! Tests how an incident appears in the status, the listing and the events.

use std::io::Write;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use serde_json::{Value, json};

use crate::common::{
    AfterReply, Client, Cluster, ClusterSetup, ScriptedOrigin, share_cluster, turn, until,
};

const DEADLINE: Duration = Duration::from_secs(90);

/// An origin whose responses have this lifetime, and that answers 500 while the flag is set.
fn start_origin(max_age_s: u64) -> (ScriptedOrigin, Arc<AtomicBool>) {
    let flag = Arc::new(AtomicBool::new(false));
    let is_failing = Arc::clone(&flag);
    let origin = ScriptedOrigin::start(move |request, out| {
        let headers =
            format!("etag: \"1\"\r\ncache-control: max-age={max_age_s}, stale-if-error=600\r\n");
        let response = if is_failing.load(Ordering::Relaxed) {
            "HTTP/1.1 500 Error\r\ncontent-length: 0\r\n\r\n".to_owned()
        } else if request.head.contains("if-none-match") {
            format!("HTTP/1.1 304 Not Modified\r\n{headers}\r\n")
        } else {
            format!("HTTP/1.1 200 OK\r\n{headers}content-length: 4\r\n\r\npage")
        };
        out.write_all(response.as_bytes())?;
        Ok(AfterReply::Keep)
    });
    (origin, flag)
}

/// The site as `shoal status` and as `shoal ls` report it.
fn fetch_site(cluster: &Cluster, name: &str) -> (Value, Value) {
    let reported = until("the status has the site", DEADLINE, || {
        let status = cluster.status("node-1");
        status["sites"].as_array().unwrap().iter().find(|site| site["name"] == name).cloned()
    });
    let listing = cluster.call("node-1", "POST", "/v1/content", &json!({ "site": name }));
    (reported, listing["sites"][0].clone())
}

fn find_event(cluster: &Cluster, text: &str) -> Option<usize> {
    let status = cluster.fetch_own_status("node-0")?;
    status["events"].as_array()?.iter().position(|it| it["text"].as_str().unwrap().contains(text))
}

#[test]
fn validated_responses_offload_bytes_but_no_requests() {
    let cluster = share_cluster(2);
    let (origin, _) = start_origin(0);
    let site = cluster.add_site(origin.url());
    let mut client = site.edge(0);
    let (reported, listed) = until("most bytes come from the cache", DEADLINE, || {
        assert_eq!(client.get("/page").unwrap().head.status, 200);
        let (reported, listed) = fetch_site(&cluster, site.name());
        (reported["total"]["byte_offload_percent"].as_f64()? > 60.0).then_some((reported, listed))
    });
    assert_eq!(reported["total"]["request_offload_percent"], 0.0, "{reported}");
    assert_eq!(listed["request_offload_percent"], 0.0, "{listed}");
    assert!(reported["origin_state"] == "ok" && reported["problem"].is_null(), "{reported}");
}

#[test]
fn an_origin_that_starts_and_stops_failing_is_reported_for_its_site() {
    let cluster = share_cluster(2);
    let (origin, is_failing) = start_origin(1);
    let site = cluster.add_site(origin.url());
    let name = site.name();
    let mut client = site.edge(0);
    until("the page is stored", DEADLINE, || {
        client.get("/page").unwrap();
        origin.requests_for("/page").last()?.head.find("if-none-match")
    });

    is_failing.store(true, Ordering::Relaxed);
    let before = origin.requests();
    until("the page is served stale", DEADLINE, || {
        assert_eq!(client.get("/page").unwrap().head.status, 200);
        (origin.requests() > before).then_some(())
    });
    for target in ["/a", "/b", "/c"] {
        assert_eq!(client.get(target).unwrap().head.status, 500);
    }
    let failing = format!("the origin of site {name:?} is failing");
    until(&failing, DEADLINE, || find_event(&cluster, &failing));
    let (reported, listed) = fetch_site(&cluster, name);
    for counts in [&reported["total"], &listed] {
        assert!(counts["server_errors"] == 3 && counts["stale_responses"] == 1, "{counts}");
    }
    assert_eq!(reported["origin_state"], "failing");
    let table = cluster.control("node-1", &["ls", name]).output;
    assert!(table.contains("  3      1  failing"), "{table}");
    let url = format!("{}/page", cluster.edge_url(0));
    let host = format!("Host: {name}.test");
    let text = cluster.control("node-0", &["get", "-v", &url, "-H", &host]).errors;
    assert!(text.contains("A stored copy replaced the origin's response"), "{text}");

    is_failing.store(false, Ordering::Relaxed);
    let recovered = format!("the origin of site {name:?} has recovered");
    until(&recovered, DEADLINE, || {
        client.get(&format!("/new-{}", origin.requests())).unwrap();
        find_event(&cluster, &recovered)
    });
    assert_eq!(fetch_site(&cluster, name).0["origin_state"], "ok");
}

#[test]
fn the_history_of_the_charts_keeps_the_traffic_of_a_dead_node() {
    let _turn = turn();
    let folder = tempfile::tempdir().unwrap();
    let (origin, _) = start_origin(60);
    let cluster = ClusterSetup::new(folder.path(), origin.url()).members(1, 2).start();
    for sentence in ["session begun with the super-node at", "of the sites, 1 in all"] {
        until(sentence, DEADLINE, || find_event(&cluster, sentence));
    }
    assert_eq!(cluster.edge(1).get("/page").unwrap().head.status, 200);
    let find_traffic = |member: &str, path: &str| {
        let reply = Client::new(cluster.admin_url(member)).get(path).unwrap();
        String::from_utf8(reply.body).unwrap().find(r#""response_bytes":4,"#)
    };
    until("node-0 has a copy", DEADLINE, || find_traffic("node-0", "/history?with-copies"));
    assert_eq!(find_traffic("node-0", "/history"), None, "earlier releases expect no copies");
    cluster.kill("node-1");
    for member in ["node-0", "super-0"] {
        until(member, DEADLINE, || find_traffic(member, "/cluster/history"));
    }
}

#[test]
fn a_first_conditional_request_is_not_reported_as_unstored() {
    let cluster = share_cluster(2);
    let (origin, _) = start_origin(600);
    let host = format!("Host: {}.test", cluster.add_site(origin.url()).name());
    let url = format!("{}/page", cluster.edge_url(0));
    let condition = "If-None-Match: *";
    let text = cluster.control("node-0", &["get", "-v", &url, "-H", &host, "-H", condition]).errors;
    assert!(text.contains("for all clients") && !text.contains("Not stored"), "{text}");
}

#[test]
fn a_broken_body_counts_as_one_failed_request() {
    let cluster = share_cluster(2);
    let origin = ScriptedOrigin::start(|_, out| {
        out.write_all(b"HTTP/1.1 200 OK\r\ncontent-length: 9\r\n\r\npage")?;
        Ok(AfterReply::Close)
    });
    let site = cluster.add_site(origin.url());
    assert!(site.edge(0).get("/page").is_err());
    let total = until("the error is counted", DEADLINE, || {
        Some(fetch_site(&cluster, site.name()).0["total"].take())
            .filter(|total| total["origin_errors"] == origin.requests())
    });
    assert_eq!(total["origin_successes"], 0, "{total}");
}

#[test]
fn a_refusal_counts_as_a_request_without_offload() {
    let cluster = share_cluster(2);
    let (origin, _) = start_origin(600);
    let site = cluster.add_site_with(origin.url(), json!({ "methods": ["GET", "HEAD"] }));
    assert_eq!(site.edge(0).request("DELETE", "/page", &[]).unwrap().head.status, 405);
    let (reported, listed) = fetch_site(&cluster, site.name());
    for counts in [&reported["total"], &listed] {
        assert_eq!(counts["request_offload_percent"], 0.0, "{counts}");
    }
    let figures = cluster.fetch_own_status("node-0").unwrap()["figures"].take();
    assert!(figures["own_responses"].as_u64() >= Some(1), "{figures}");
}
