//! Tests the status page in a real browser: without data, under load, with a swarm, while a node
//! drains and with lost members; by keyboard, on a phone, and in light and dark mode.

mod pictures;

use std::fs;
use std::thread;
use std::time::Duration;

use serde_json::{Value, json};

use crate::common::{Browser, Client, Cluster, ClusterSetup, Origin, turn, until};

/// The deadline for the page to show an event.
const PAGE_DEADLINE: Duration = Duration::from_secs(20);
/// The deadline for the tier to detect a lost member, and for the page to show it.
const LOSS_DEADLINE: Duration = Duration::from_secs(60);
/// 16 chunks of 1 MiB.
const BIG: &str = "/o/16777216/big";
/// A name that the page must show as text.
const MARKUP: &str = "/o/2048/&lt;i&gt;";
/// The maximum number of tab stops.
const STOPS_MAX: usize = 40;

fn row(browser: &mut Browser, member: &str) -> String {
    let script = "return [...document.querySelectorAll('#node-rows tr')]
        .map((row) => row.innerText).find((text) => text.startsWith(arguments[0])) ?? ''";
    browser.run(script, json!([member])).as_str().unwrap().to_owned()
}

fn click(browser: &mut Browser, selector: &str) {
    browser.run("document.querySelector(arguments[0]).click()", json!([selector]));
}

fn generate_traffic(cluster: &Cluster) {
    for round in 0..3 {
        for object in 0..12 {
            let target = format!("/o/40000/page-{object}");
            let reply = cluster.edge((object + round) % 3).get(&target).unwrap();
            assert_eq!(reply.head.status, 200);
        }
    }
}

/// Checks accessibility: keyboard navigation, labels, contrast and narrow screens.
fn check_accessibility(browser: &mut Browser) {
    let mut stops = vec![browser.tab()];
    while stops.len() < STOPS_MAX && stops.last().unwrap() != "BODY" {
        stops.push(browser.tab());
    }
    assert_eq!(stops[..2], ["skip", "pause"]);
    for stop in ["scroll", "swarm-url", "swarm-token"] {
        assert!(stops.iter().any(|at| at == stop), "{stop} is not reached: {stops:?}");
    }
    let unnamed = "return [...document.querySelectorAll('svg, meter, progress')]
        .filter((one) => !one.getAttribute('aria-label') && !one.ariaHidden).length
        + [...document.querySelectorAll('input')].filter((one) => !one.labels.length).length
        + [...document.querySelectorAll('button, a')].filter((one) => !one.innerText).length";
    assert_eq!(browser.run(unnamed, json!([])), 0);
    for dark in [true, false] {
        browser.set_dark_mode(dark);
        let poor = browser.run(include_str!("contrast.js"), json!([]));
        assert_eq!(poor, json!([]), "dark: {dark}");
    }
    browser.set_width(390);
    let wide = "return document.documentElement.scrollWidth";
    assert_eq!(browser.run(wide, json!([])), 390, "a phone has to scroll sideways");
    browser.save_screenshot("phone");
    browser.set_width(1400);
}

/// Checks the swarm view for an object that every node has fetched, from a peer or from the origin.
fn check_swarm(browser: &mut Browser, cluster: &Cluster) {
    let url = format!("{}{BIG}", cluster.edge_url(0));
    thread::scope(|scope| {
        for node in 0..3 {
            scope.spawn(move || {
                let host = cluster.edge_url(0).trim_start_matches("http://").to_owned();
                let mut client = Client::for_host(cluster.edge_url(node), &host);
                let reply = client.get(BIG).unwrap();
                assert_eq!(reply.body.len(), 16 << 20);
            });
        }
    });
    let token = fs::read_to_string(cluster.data_dir().join("admin-token")).unwrap();
    browser.fill("#swarm-url", &url);
    browser.fill("#swarm-token", "wrong");
    click(browser, "#swarm-form button");
    browser.await_text("#swarm-state", "does not know the token", PAGE_DEADLINE);
    browser.fill("#swarm-token", token.trim());
    click(browser, "#swarm-form button");
    browser.await_text("#swarm-state", "3 of 3 nodes have all of it", PAGE_DEADLINE);
    assert_eq!(browser.count("#swarm .strips svg"), 3);
    let list = "return document.querySelector('#swarm details').textContent";
    let links = browser.run(list, json!([])).as_str().unwrap().to_owned();
    assert!(links.contains("origin → ") && links.contains("node-"), "{links}");

    // Select one node. An expanded section must stay open while the figures update.
    click(browser, "#swarm summary");
    click(browser, "#swarm [data-member=node-1]");
    assert!(browser.text("#swarm summary").contains("node-1"));
    assert_eq!(browser.count("#swarm [aria-pressed=true]"), 1);
    let own = browser.text("#swarm details ul");
    assert!(own.lines().all(|line| line.contains("node-1")), "{own}");
}

/// Checks the list of sites, and the names of a site that records them.
fn check_content(browser: &mut Browser, cluster: &Cluster, origin: &Origin) {
    let site = cluster.add_site_with(origin.url(), json!({ "record_names": true }));
    for _ in 0..2 {
        assert_eq!(site.edge(0).get(MARKUP).unwrap().head.status, 200);
    }
    click(browser, "#content-form button");
    browser.await_text("#content-state", "has no token", PAGE_DEADLINE);
    let token = fs::read_to_string(cluster.data_dir().join("admin-token")).unwrap();
    browser.fill("#content-token", token.trim());
    click(browser, "#content-form button");
    browser.await_text("#content", "50.0 %", PAGE_DEADLINE);
    click(browser, "#content [data-site^=site-]");
    browser.await_text("#content-state", "1 of 1 names", PAGE_DEADLINE);
    let names = browser.text("#content [aria-label=Names]");
    assert!(names.contains(&format!("{MARKUP}\t2.00 KiB")), "{names}");
    browser.fill("#history-token", token.trim());
    click(browser, "#history-form button");
    browser.await_text("#history", &format!("site set\t{}", site.name()), PAGE_DEADLINE);
}

/// Pins an object on all nodes, and checks that the page counts and lists the pin.
fn check_pin(browser: &mut Browser, cluster: &Cluster) {
    let url = format!("{}/o/2048/pinned", cluster.edge_url(0));
    let pinned = cluster.control("node-0", &["pin", &url, "--copies", "3"]);
    assert_eq!(pinned.code, Some(0), "{}", pinned.errors);
    browser.await_text("#tier", "pins: 1 ready", PAGE_DEADLINE);
    browser.fill("#content-site", "");
    click(browser, "#content-form button");
    let row = "/o/2048/pinned\tdefault\tready\t3 of 3";
    browser.await_text("#content [aria-label=Pins]", row, PAGE_DEADLINE);
}

/// Checks that the page names a site whose origin fails.
fn check_failing_site(browser: &mut Browser, cluster: &Cluster, origin: &Origin) {
    let site = cluster.add_site(origin.url());
    assert_eq!(site.edge(0).get("/o/100/busy?status=500&cc=no-store").unwrap().head.status, 500);
    let problem = format!("origin of site {:?} is failing", site.name());
    browser.await_text("#health", &problem, PAGE_DEADLINE);
    browser.await_text("#health", "sends the errors; read the origin's log", PAGE_DEADLINE);
    browser.await_text("#site-rows", &format!("{}\tfailing\t1\t1\t0", site.name()), PAGE_DEADLINE);
}

/// Checks that the page shows a drain, and its cancellation.
fn check_drain(browser: &mut Browser, cluster: &Cluster) {
    assert_eq!(browser.count("#drains[hidden]"), 1, "no node drains yet");
    let done = cluster.control("node-1", &["drain", "--timeout", "60s"]);
    assert_eq!(done.code, Some(0), "{}", done.errors);
    browser.await_text("#drain-list", "drained", PAGE_DEADLINE);
    let drain_list = browser.text("#drain-list");
    assert!(
        drain_list.contains("node-1") && drain_list.contains("\n0 objects left"),
        "{drain_list}"
    );
    assert_eq!(browser.count("#drains:not([hidden]) progress[aria-label='node-1: drained']"), 1);
    browser.await_text("#health", "node-1 is draining", PAGE_DEADLINE);
    browser.save_screenshot("drained");
    assert_eq!(cluster.control("node-1", &["drain", "--cancel"]).code, Some(0));
    browser.await_text("#health", "All 6 members are up", PAGE_DEADLINE);
    assert_eq!(browser.count("#drains[hidden]"), 1, "the drain is cancelled");
}

#[test]
fn the_status_page_shows_the_cluster_and_lost_members() {
    let _turn = turn();
    let folder = tempfile::tempdir().unwrap();
    let Some(mut browser) = Browser::start(folder.path()) else { return };
    let origin = Origin::start(&[]);
    let cluster = ClusterSetup::new(folder.path(), origin.url()).members(3, 3).start();
    let page = cluster.admin_url("node-0").to_owned();

    // No data yet.
    browser.open(&format!("{page}/"));
    browser.await_text("#connection", "live", PAGE_DEADLINE);
    browser.await_text("#health", "All 6 members are up", PAGE_DEADLINE);
    browser.await_text("#tier", "3 of 3 voters up", PAGE_DEADLINE);
    assert_eq!((browser.count("#tier-rows tr"), browser.count("#node-rows tr")), (3, 3));
    assert!(browser.text("#tiles").contains("Offload of requests\n–"));
    assert!(browser.text("#tiles").contains("Offload of bytes\n–"));
    assert!(browser.text("#first").contains("curl -i http://127.0.0.1:"));
    browser.save_screenshot("no-data");
    check_accessibility(&mut browser);

    // Under load, the figures update in place.
    browser.run("document.querySelector('#node-rows tr').seen = true", json!([]));
    // Members report at different moments, so each figure may appear in another update.
    until("the page has its charts, tiles and cached bytes", LOSS_DEADLINE, || {
        generate_traffic(&cluster);
        let drawn = ["#requests path", "#bytes path", "#waits path"]
            .map(|selector| browser.count(selector));
        let tiles = browser.text("#tiles");
        let has_figures = !tiles.contains('–') && tiles.contains(" ms");
        let has_bytes = row(&mut browser, "node-1").contains("KiB");
        (drawn == [5, 3, 2] && has_figures && has_bytes).then_some(())
    });
    let kept = "return document.querySelector('#node-rows tr').seen === true";
    assert_eq!(browser.run(kept, json!([])), true, "rows must be updated in place");
    click(&mut browser, "#node-head [value=requests]");
    assert_eq!(browser.count("#node-head [aria-sort=descending]"), 1);

    check_swarm(&mut browser, &cluster);
    check_content(&mut browser, &cluster, &origin);
    browser.save_screenshot("light");
    browser.set_dark_mode(true);
    let background = "return getComputedStyle(document.body).backgroundColor";
    assert_eq!(browser.run(background, json!([])), Value::from("rgb(16, 21, 29)"));
    browser.save_screenshot("dark");

    check_drain(&mut browser, &cluster);
    check_pin(&mut browser, &cluster);
    check_failing_site(&mut browser, &cluster, &origin);

    // Kill another node, and then the node that serves the page.
    assert_eq!(unexpected_console_log(&mut browser), Vec::<String>::new());
    cluster.kill("node-2");
    browser.await_text("#health", "node-2 is down", LOSS_DEADLINE);
    assert!(row(&mut browser, "node-2").contains("down"));
    browser.await_text("#events", "member \"node-2\" is down: its lease ran out", PAGE_DEADLINE);
    browser.await_text("#health", "1 pin has too few copies", LOSS_DEADLINE);
    browser.save_screenshot("node-down");
    cluster.kill("super-1");
    cluster.kill("super-2");
    browser.await_text("#tier", "1 of 3 voters up", LOSS_DEADLINE);
    browser.await_text("#health .bad", "No quorum: 1 of 3 voters answer", LOSS_DEADLINE);
    cluster.kill("node-0");
    browser.await_text("#connection", "has not answered since", PAGE_DEADLINE);
    click(&mut browser, "#pause");
    browser.await_text("#connection", "paused", PAGE_DEADLINE);
}

/// Returns the console messages, except those about refused tokens.
fn unexpected_console_log(browser: &mut Browser) -> Vec<String> {
    let lines = browser.take_console_log().into_iter();
    lines.filter(|line| !(line.contains("/v1/") && line.contains("401"))).collect()
}
