//! Tests purges by tag on real clusters: pages with many tags, the requests of plug-ins, and a
//! chain of two clusters.

use std::io::Write;
use std::net::TcpStream;

use serde_json::json;

use crate::common::{AfterReply, Client, ClusterSetup, ScriptedOrigin, share_cluster, turn};
use crate::publication::until_published;

const TAGS: &str = "tags=[\"x-magento-tags\"]";
const PURGE: &str = "purge={ from = [\"127.0.0.0/8\"] }";

/// Starts an origin whose pages have 500 tags such as `/a:7`. The body is the number of earlier
/// requests for the page.
fn start_origin() -> ScriptedOrigin {
    ScriptedOrigin::start(|request, out: &mut TcpStream| {
        let tags: Vec<_> = (0..500).map(|number| format!("{}:{number}", request.target)).collect();
        let tags = tags.join(",");
        let body = request.earlier_requests.to_string();
        let head =
            format!("HTTP/1.1 200 OK\r\nCache-Control: max-age=600\r\nX-Magento-Tags: {tags}");
        write!(out, "{head}\r\nContent-Length: {}\r\n\r\n{body}", body.len())?;
        Ok(AfterReply::Keep)
    })
}

fn read_version(mut edge: Client, target: &str) -> String {
    String::from_utf8(edge.get(target).unwrap().body).unwrap()
}

fn purge_tag(mut edge: Client, tag: &str) {
    let pattern = format!("((^|,)unused(,|$))|((^|,){tag}(,|$))");
    let reply = edge.request("PURGE", "/", &[("x-magento-tags-pattern", &pattern)]);
    assert_eq!(reply.unwrap().head.status, 200);
}

#[test]
fn a_page_with_500_tags_is_purged_only_by_its_own_tags() {
    let cluster = share_cluster(3);
    let origin = start_origin();
    let keys = json!({ "tags": ["x-magento-tags"], "purge": { "from": ["127.0.0.0/8"] } });
    let site = cluster.add_site_with(origin.url(), keys);
    for target in ["/a", "/dir/b"] {
        assert_eq!(read_version(site.edge(0), target), "0");
        until_published(&cluster, &site.url(target), 2, 3);
    }
    purge_tag(site.edge(0), "/a:499");
    // One node has no copy, and must still find the other page in the index.
    for node in 0..3 {
        assert_ne!(read_version(site.edge(node), "/a"), "0", "node {node}");
        assert_eq!(read_version(site.edge(node), "/dir/b"), "0", "node {node}");
    }
    let reply = site.edge(1).request("PURGE", "/dir/.*", &[("x-purge-method", "regex")]);
    assert_eq!(reply.unwrap().head.status, 200);
    for node in 0..3 {
        assert_ne!(read_version(site.edge(node), "/dir/b"), "0", "node {node}");
    }
}

#[test]
fn chained_clusters_pass_tags_and_detect_a_loop() {
    let _turn = turn();
    let folders = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let origin = start_origin();
    let start = |number: usize, origin: &str, purge: &str| {
        let setup = ClusterSetup::new(folders[number].path(), origin).members(1, 1);
        setup.flags(&["--site", TAGS, "--site", purge]).start()
    };
    let passes = "purge={ from = [\"127.0.0.0/8\"], pass_tags_to = [\"127.0.0.0/8\"] }";
    let parent = start(0, origin.url(), passes);
    let child = start(1, parent.edge_url(0), PURGE);

    assert_eq!(read_version(parent.edge(0), "/a"), "0");
    let head = child.edge(0).get("/a").unwrap().head;
    assert_eq!((head.header("x-magento-tags"), head.header("shoal-tags")), ("", ""));
    let members = head.header("cache-status").split(", ");
    let names: Vec<_> = members.map(|member| member.split(';').next().unwrap()).collect();
    assert!(names.len() == 2 && names[0] != names[1], "{head:?}");
    let expected = format!("cdn-loop: {}; route=", names[0]);
    assert!(origin.requests_for("/a")[0].head.contains(&expected), "{expected}");

    purge_tag(parent.edge(0), "/a:250");
    purge_tag(child.edge(0), "/b:250");
    assert_eq!(read_version(child.edge(0), "/a"), "0");
    purge_tag(child.edge(0), "/a:250");
    assert_eq!(read_version(child.edge(0), "/a"), "1");

    let closes_loop = format!("origin={}", child.edge_url(0));
    let changed = parent.control("node-0", &["site", "set", "default", &closes_loop]);
    assert_eq!(changed.code, Some(0), "{}", changed.errors);
    // A request that waited for its own fill would get 504.
    assert_eq!(child.edge(0).get("/loop").unwrap().head.status, 508);
}
