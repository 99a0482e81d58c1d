//! Sitemaps of a web server that compresses its pages, and lists some that no longer exist.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use serde_json::Value;

use crate::common::{ScriptedOrigin, answer, share_cluster};
use crate::names::run_for;

fn start_server() -> ScriptedOrigin {
    let list = |root: &str, entry: &str, paths: &str| {
        let entries = paths.split(' ').map(|it| format!("<{entry}><loc>{it}</loc></{entry}>"));
        format!("<{root}>{}</{root}>", entries.collect::<Vec<_>>().concat())
    };
    ScriptedOrigin::start(move |request, out| {
        let (status, line, body) = match request.target.as_str() {
            "/outdated" => (200, "", list("sitemapindex", "sitemap", "/empty /gone /moved /dead")),
            "/broken" => (200, "", list("sitemapindex", "sitemap", "/closed /pages")),
            "/empty" => (200, "", "<urlset/>".to_owned()),
            "/pages" => (200, "", list("urlset", "url", "/page")),
            "/dead" => (200, "", list("urlset", "url", "/deleted")),
            "/moved" => (302, "location: /pages\r\n", String::new()),
            "/renamed" => (200, "", list("urlset", "url", "/oldest")),
            "/oldest" => (301, "location: /old\r\n", String::new()),
            "/old" => (308, "location: /page\r\ncache-control: no-store\r\n", String::new()),
            "/closed" => (403, "", String::new()),
            "/page" if request.head.contains("gzip") => {
                (200, "vary: accept-encoding\r\ncontent-encoding: gzip\r\n", "packed".to_owned())
            }
            "/page" => (200, "vary: accept-encoding\r\n", "plain".to_owned()),
            _ => (404, "", String::new()),
        };
        let lines = format!("cache-control: max-age=600\r\n{line}");
        answer(request, out, status, &lines, body.as_bytes())
    })
}

#[test]
fn a_sitemap_warms_all_nodes_for_browsers_and_plain_clients() {
    let cluster = share_cluster(2);
    let origin = start_server();
    let site = cluster.add_site(origin.url());
    let name = format!("sitemap:http://{}.test/moved", site.name());
    run_for(&cluster, &site, &["prefetch", &name]).unwrap();
    let fetches = origin.requests_for("/page").len();
    for node in 0..2 {
        let browser = [("accept-encoding", "gzip, deflate, br, zstd")];
        assert_eq!(site.edge(node).request("GET", "/page", &browser).unwrap().body, b"packed");
        assert_eq!(site.edge(node).get("/page").unwrap().body, b"plain");
    }
    assert_eq!(origin.requests_for("/page").len(), fetches);
}

#[test]
fn a_bad_entry_of_a_sitemap_does_not_stop_the_others() {
    let cluster = share_cluster(1);
    let origin = start_server();
    let site = cluster.add_site(origin.url());
    let name = |path: &str| format!("sitemap:http://{}.test{path}", site.name());
    for (path, failed, cause) in [("/outdated", 2, "/gone: "), ("/broken", 1, "/closed: ")] {
        let done = cluster.control("node-0", &["prefetch", &name(path), "--json"]);
        let report: Value = serde_json::from_str(&done.output).unwrap();
        assert!(report["done"] == 1 && report["failed"].as_u64() == Some(failed), "{report}");
        assert!(done.code == Some(1) && done.errors.contains(cause), "{}", done.errors);
    }
    let run = |command: &str, path: &str| run_for(&cluster, &site, &[command, &name(path)]);
    assert!(run("pin", "/dead").unwrap_err().contains("all its pages are missing"));
    for command in ["pin", "purge"] {
        assert!(run(command, "/broken").unwrap_err().contains("403"), "{command}");
        run(command, "/outdated").unwrap();
    }
    let report = cluster.control("node-0", &["pin", &name("/outdated")]).output;
    assert!(report.contains("Invalid entries were left out: 1;"), "{report}");
    let report = cluster.control("node-0", &["purge", &name("/outdated")]).output;
    assert!(report.contains("Invalid entries were not purged:\n  1 of sitemap:"), "{report}");
    for path in ["/dead", "/outdated"] {
        cluster.control("node-0", &["unpin", &name(path)]);
    }
}

#[test]
fn a_prefetch_warms_the_page_to_which_an_entry_has_moved() {
    let cluster = share_cluster(2);
    let origin = start_server();
    let site = cluster.add_site(origin.url());
    let name = format!("sitemap:http://{}.test/renamed", site.name());
    run_for(&cluster, &site, &["prefetch", &name]).unwrap();
    let fetches = origin.requests_for("/page").len();
    for node in 0..2 {
        assert_eq!(site.edge(node).get("/page").unwrap().body, b"plain");
    }
    assert_eq!(origin.requests_for("/page").len(), fetches);
}

#[test]
fn a_purge_covers_the_pages_of_the_cached_sitemap_and_of_the_current_one() {
    let has_changed = Arc::new(AtomicBool::new(false));
    let origin = ScriptedOrigin::start({
        let has_changed = Arc::clone(&has_changed);
        move |request, out| {
            let page = if has_changed.load(Ordering::Relaxed) { "/new" } else { "/old" };
            let body = format!("<urlset><url><loc>{page}</loc></url></urlset>");
            answer(request, out, 200, "cache-control: max-age=600\r\n", body.as_bytes())
        }
    });
    let cluster = share_cluster(1);
    let site = cluster.add_site(origin.url());
    let count_fetches = |target| {
        assert_eq!(site.edge(0).get(target).unwrap().head.status, 200);
        origin.requests_for(target).len()
    };
    assert_eq!(["/map", "/old", "/new", "/new"].map(count_fetches), [1; 4]);
    has_changed.store(true, Ordering::Relaxed);
    let name = format!("sitemap:http://{}.test/map", site.name());
    run_for(&cluster, &site, &["purge", &name]).unwrap();
    assert_eq!(["/old", "/new"].map(count_fetches), [2; 2]);
}
