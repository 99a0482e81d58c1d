//! Purges that reach other clusters and webhooks, on real clusters. `seeded` checks the promise under faults.

mod earlier_release;
mod pinned_names;
mod rig;
mod seeded;
mod webhooks;

use std::sync::atomic::Ordering::SeqCst;
use std::thread;

use serde_json::{Value, json};
use shoal_http::message::feed::FEED_PATH;

use self::rig::{
    DEADLINE, FOLDERS, PAGES, PageStates, add_token, describe, name_page, name_token, purge, read,
    report_purge, set_site, start_origin, start_region, store, until_regions_follow,
};
use crate::common::{Client, Cluster, OriginGate, ScriptedOrigin, turn, until};
use crate::hardware::{SUPER_NODES, await_leader};

const ALL_PAGES: std::ops::Range<usize> = 0..PAGES * FOLDERS.len();
const COMPRESS: &str = "compress.codings=[\"gzip\"]";

/// Each kind of purge covers its pages in every region, and no other page.
fn check_kinds(parent: &Cluster, regions: &[&Cluster], pages: &PageStates) {
    type Covers = fn(usize) -> bool;
    let kinds: [(&[&str], Covers); 7] = [
        (&["{}/varying/1"], |page| page == PAGES + 1),
        (&["{}/large/0"], |page| page == 4 * PAGES),
        (&["--prefix", "{}/compressed/"], |page| page / PAGES == 2),
        (&["--site", "default", "--tag", "tag-2"], |page| page % PAGES == 2),
        (&["--soft", "--site", "default", "--tag", "tag-0"], |page| page % PAGES == 0),
        (&["--site", "default", "--yes"], |_| true),
        (&["--site", "default", "--deployment", "--yes"], |_| true),
    ];
    for (arguments, covers) in kinds {
        for (region, page) in regions.iter().flat_map(|it| ALL_PAGES.map(move |page| (it, page))) {
            store(region, 0, page);
        }
        for page in ALL_PAGES.filter(|page| covers(*page)) {
            pages.change(page);
        }
        assert_eq!(report_purge(parent, arguments)["regions_confirmed"], json!(["eu", "us"]));
        for (region, page) in regions.iter().flat_map(|it| ALL_PAGES.map(move |page| (it, page))) {
            let (version, is_hit) = read(region, 0, page);
            assert_eq!(version, pages.versions[page].load(SeqCst), "{arguments:?}, page {page}");
            assert!(is_hit || covers(page), "{arguments:?} has covered page {page}");
        }
    }
}

/// A purge overtakes a fill that is under way in the region and in its parent.
fn check_fill(parent: &Cluster, region: &Cluster, origin: &ScriptedOrigin, pages: &PageStates) {
    report_purge(parent, &["{}/plain/0"]);
    let gate = OriginGate::default();
    *pages.gate.lock().unwrap() = Some(gate.clone());
    let before = origin.requests();
    let mut edge = region.edge(0);
    let early = thread::spawn(move || edge.get("/plain/0").unwrap());
    until("the fill has begun", DEADLINE, || (origin.requests() > before).then_some(()));
    let version = pages.change(0);
    assert!(report_purge(parent, &["{}/plain/0"])["error"].is_null());
    gate.open();
    early.join().unwrap();
    assert_eq!((read(region, 0, 0).0, store(region, 0, 0)), (version, version));
}

/// A region's pin outlasts other purges, but not its own.
fn check_pin(parent: &Cluster, region: &Cluster) {
    let pin = json!({ "name": format!("{}/plain/0", region.edge_url(0)), "id": "a", "copies": 1 });
    region.call("node-0", "POST", "/v1/pins", &pin);
    let has_state =
        |state: &str| region.call("node-0", "GET", "/v1/pins/a", &json!({}))["state"] == state;
    until("the pin is ready", DEADLINE, || has_state("ready").then_some(()));
    assert!(report_purge(parent, &["{}/plain/2"])["error"].is_null() && has_state("ready"));
    assert!(report_purge(parent, &["{}/plain/0"])["error"].is_null() && has_state("purged"));
}

/// Neither visitors nor other tokens get the feed or labels, and the origin gets no credentials.
fn check_access(parent: &Cluster, region: &Cluster, origin: &ScriptedOrigin) {
    add_token(parent, "unlisted", "follow");
    let feed = format!("{FEED_PATH}?follower=a");
    for cluster in [parent, region] {
        assert_eq!(cluster.edge(0).get(&feed).unwrap().head.status, 401);
        let bearer = format!("Bearer {}", name_token("unlisted"));
        let reply = cluster.edge(0).request("GET", &feed, &[("authorization", &bearer)]);
        assert_eq!(reply.unwrap().head.status, 403);
        let forged = format!("shoal-0; region={}", "0".repeat(64));
        let reply = cluster.edge(0).request("GET", "/plain/1", &[("cdn-loop", &forged)]).unwrap();
        assert_eq!((reply.head.status, reply.head.header("shoal-labels")), (200, ""));
    }
    let bearer = format!("Bearer {}", name_token("eu"));
    let mut admin = Client::new(parent.admin_url("node-0"));
    let headers = [("authorization", &*bearer), ("content-type", "application/json")];
    let reply = admin.send("POST", "/v1/purge", &headers, r#"{"purges":[{"site":"default"}]}"#);
    assert_eq!(reply.unwrap().head.status, 403);
    assert!(origin.requests_for(&feed).is_empty());
    for request in origin.requests_for("/plain/0") {
        assert!(
            !request.head.contains("region=") && !request.head.contains("token-of"),
            "{request:?}"
        );
    }
}

#[test]
fn purges_and_writes_reach_every_region_and_nothing_else_does() {
    let _turn = turn();
    let folder = tempfile::tempdir().unwrap();
    let (origin, pages) = start_origin();
    let keys = ["regions=[\"eu\", \"us\"]", COMPRESS];
    let parent = describe(folder.path(), "parent", origin.url(), &keys).members(1, 1).start();
    let browsers = "response_headers.set={ cache-control = \"max-age=600\" }";
    let (eu, _) = start_region(&parent, "eu", 1, &["ttl.forced_s=600", COMPRESS, browsers]);
    let (us, _) = start_region(&parent, "us", 1, &["ttl.min_s=600", "ttl.stale_if_error_s=600"]);
    until_regions_follow(&parent);
    check_kinds(&parent, &[&eu, &us], &pages);
    check_fill(&parent, &eu, &origin, &pages);
    check_pin(&parent, &us);
    check_access(&parent, &eu, &origin);

    let local = purge(&eu, &["{}/plain/1"]);
    assert!(local.output.contains("covers only this region"), "{}", local.output);
    assert!(!read(&eu, 0, 1).1 && read(&us, 0, 1).1);

    let before = store(&us, 0, 2);
    assert_eq!(eu.edge(0).request("PUT", &name_page(2), &[]).unwrap().head.status, 200);
    assert_eq!(read(&eu, 0, 2).0, before + 1);
    until("the write reaches us", DEADLINE, || (read(&us, 0, 2).0 == before + 1).then_some(()));

    // The parent answers with a stale copy.
    let old = store(&us, 0, 1);
    pages.is_failing.store(true, SeqCst);
    assert!(report_purge(&parent, &["--soft", "{}/plain/1"])["error"].is_null());
    for region in [&eu, &us] {
        assert_eq!(read(region, 0, 1).0, old);
        let head = region.edge(0).get("/plain/1").unwrap().head;
        assert!(head.header("cache-control").starts_with("max-age=0"), "{head:?}");
    }
    let new = pages.change(1);
    pages.is_failing.store(false, SeqCst);
    until("the parent has the new page", DEADLINE, || (read(&parent, 0, 1).0 == new).then_some(()));
    assert_eq!([store(&eu, 0, 1), store(&us, 0, 1)], [new; 2]);
}

#[test]
fn a_region_that_is_cut_off_is_named_keeps_serving_and_catches_up() {
    let _turn = turn();
    let folder = tempfile::tempdir().unwrap();
    let (origin, pages) = start_origin();
    let parent = describe(folder.path(), "parent", origin.url(), &[]).members(1, 1).start();
    let direct = format!("more_origins=[{:?}]", origin.url());
    let (eu, link) = start_region(&parent, "eu", 1, &[&direct, "first_byte_timeout_ms=2000"]);
    // The parent does not know the region yet.
    store(&eu, 0, 2);
    let version = pages.change(2);
    report_purge(&parent, &["{}/plain/2"]);
    set_site(&parent, &["regions=[\"eu\"]"]);
    until_regions_follow(&parent);
    assert_eq!(store(&eu, 0, 2), version);
    store(&eu, 0, 0);

    link.is_severed.store(true, SeqCst);
    assert_eq!(store(&eu, 0, 1), 0, "it is fetched from the origin");
    set_site(&parent, &["regions=[\"eu\", \"never\"]"]);
    pages.change(0);
    let failed = report_purge(&parent, &["{}/plain/0"]);
    assert_eq!(failed["regions_missing"], json!(["eu", "never"]));
    assert!(failed["error"]["message"].as_str().unwrap().contains("eu, never may still serve"));
    assert_eq!(read(&eu, 0, 0), (0, true));
    let history = parent.control("node-0", &["history", "--limit", "1"]).output;
    assert!(history.contains("failed") && history.contains("(not by eu, never)"), "{history}");
    let find = |cluster: &Cluster, code: &str| {
        until(code, DEADLINE, || {
            let status = cluster.status("node-0");
            status["health"]["findings"].as_array()?.iter().find(|it| it["code"] == code)?;
            Some(status.clone())
        })
    };
    let regions = find(&parent, "region_behind")["regions"].clone();
    assert_eq!([&regions[0]["state"], &regions[0]["pending"]], [&json!("behind"), &json!(1)]);
    assert_eq!(regions[1]["state"], "absent");
    assert!(parent.metric("node-0", "shoal_region_behind_seconds") >= 15.0);
    find(&eu, "parent_behind");

    link.is_severed.store(false, SeqCst);
    set_site(&parent, &["regions=[\"eu\"]"]);
    until("the region catches up", DEADLINE, || (read(&eu, 0, 0).0 == 1).then_some(()));
    assert_eq!(read(&eu, 0, 2), (version, true), "catching up has purged too much");

    link.is_severed.store(true, SeqCst);
    purge(&eu, &["{}/plain/1"]);
    assert_eq!(store(&eu, 0, 1), 0);
    link.is_severed.store(false, SeqCst);
    pages.change(1);
    until("a purge succeeds", DEADLINE, || {
        report_purge(&parent, &["{}/plain/1"])["position"].as_u64()
    });
    assert_eq!(read(&eu, 0, 1).0, 1, "the origin's copy has outlasted the purge");
}

#[test]
fn a_new_leader_and_a_new_envoy_continue_without_purging_the_site() {
    let _turn = turn();
    let folder = tempfile::tempdir().unwrap();
    let (origin, pages) = start_origin();
    let setup = describe(folder.path(), "parent", origin.url(), &["regions=[\"eu\"]"]);
    let parent = setup.members(3, 1).start();
    let (eu, _) = start_region(&parent, "eu", 2, &[]);
    until_regions_follow(&parent);
    let is_envoy = |node: &usize| {
        eu.fetch_own_status(&format!("node-{node}")).unwrap()["parents"][0] != Value::Null
    };
    let other = 1 - until("an envoy", DEADLINE, || (0..2).find(is_envoy));
    until("the cursor is saved", DEADLINE, || {
        std::fs::read_dir(eu.member_data("super-0").join("parents")).ok()?.next()
    })
    .unwrap();
    assert_eq!([store(&eu, other, 0), store(&eu, other, 1)], [0, 0]);

    parent.kill(await_leader(&parent, &SUPER_NODES));
    eu.stop_member(&format!("node-{}", 1 - other));
    pages.change(0);
    until("a purge succeeds", DEADLINE, || {
        report_purge(&parent, &["{}/plain/0"])["position"].as_u64()
    });
    assert_eq!([read(&eu, other, 0), read(&eu, other, 1)], [(1, false), (0, true)]);
    assert!(eu.metric(&format!("node-{other}"), "shoal_parent_gaps_total") < 1.0);
}

#[test]
fn a_purge_covers_a_region_behind_a_proxy_that_changes_the_host() {
    let _turn = turn();
    let folder = tempfile::tempdir().unwrap();
    let (origin, pages) = start_origin();
    let keys = ["host_header=client", "regions=[\"eu\"]"];
    let parent = describe(folder.path(), "parent", origin.url(), &keys).members(1, 1).start();
    let (eu, _) = start_region(&parent, "eu", 1, &keys[..1]);
    until_regions_follow(&parent);
    let read = || {
        let reply = Client::for_host(eu.edge_url(0), "localhost:8080").get("/plain/0").unwrap();
        (
            reply.body[0],
            reply.head.header("cache-status").rsplit(", ").next().unwrap().contains("; hit"),
        )
    };
    until("a hit", DEADLINE, || (read() == (b'0', true)).then_some(()));
    pages.change(0);
    assert!(report_purge(&parent, &["http://localhost:8080/plain/0"])["error"].is_null());
    assert_eq!(read().0, b'1');
}

#[test]
fn a_purge_covers_a_region_behind_a_proxy_that_changes_the_path() {
    let _turn = turn();
    let folder = tempfile::tempdir().unwrap();
    let (origin, pages) = start_origin();
    let setup = describe(folder.path(), "parent", origin.url(), &["regions=[\"eu\"]"]);
    let parent = setup.members(1, 1).start();
    let (eu, _) = start_region(&parent, "eu", 1, &["regions=[\"paris\"]"]);
    let (paris, _) = start_region(&eu, "paris", 1, &[]);
    until_regions_follow(&parent);
    let read = |region: &Cluster| {
        let reply = region.edge(0).get("//plain/0").unwrap();
        let status = reply.head.header("cache-status");
        (reply.body[0], status.rsplit(", ").next().unwrap().contains("; hit"))
    };
    store(&paris, 0, 0);
    for region in [&eu, &paris] {
        until("a hit", DEADLINE, || (read(region) == (b'0', true)).then_some(()));
    }
    pages.change(0);
    assert!(report_purge(&parent, &["{}//plain/0"])["error"].is_null());
    assert_eq!([read(&eu).0, read(&paris).0], [b'1'; 2]);
}

#[test]
fn a_region_states_its_clients_scheme_and_confirms_nothing_with_another_key() {
    let _turn = turn();
    let folder = tempfile::tempdir().unwrap();
    let (origin, _) = start_origin();
    let sends = "forwarded.send=x-forwarded";
    let keys = [sends, "regions=[\"eu\"]"];
    let parent = describe(folder.path(), "parent", origin.url(), &keys).members(1, 1).start();
    let (eu, _) = start_region(&parent, "eu", 1, &[sends, "forwarded.trust=[\"127.0.0.1\"]"]);
    until_regions_follow(&parent);
    eu.edge(0).request("GET", "/plain/0", &[("x-forwarded-proto", "https")]).unwrap();
    assert_eq!(origin.requests_for("/plain/0")[0].header("x-forwarded-proto"), "https");

    set_site(&eu, &["key.ignore=[\"ref\"]"]);
    assert_eq!(report_purge(&parent, &["{}/plain/0?ref=1"])["regions_missing"], json!(["eu"]));
    let status = eu.status("node-0")["parents"].to_string();
    assert!(status.contains("key.ignore"), "{status}");
    set_site(&parent, &["key.ignore=[\"ref\"]"]);
    until_regions_follow(&parent);
}
