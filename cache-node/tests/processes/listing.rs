//! Tests `shoal ls`: the offload of sites, and the names of sites that record them.

use std::io::Write;
use std::net::TcpStream;
use std::process::Command;
use std::time::Duration;

use serde_json::{Value, json};
use sha2::{Digest, Sha256};

use crate::common::{
    AfterReply, Client, Cluster, ClusterSetup, Origin, ScriptedOrigin, share_cluster, turn, until,
};

const DEADLINE: Duration = Duration::from_secs(30);

/// Adds a site that records names. Returns its name, and a client of each of two nodes.
fn add_recording_site(cluster: &Cluster, origin: &str, mut keys: Value) -> (String, [Client; 2]) {
    keys["record_names"] = json!(true);
    let site = cluster.add_site_with(origin, keys);
    (site.name().to_owned(), [site.edge(0), site.edge(1)])
}

fn list_content(cluster: &Cluster, site: &str) -> Value {
    cluster.call("node-1", "POST", "/v1/content", &json!({ "site": site }))
}

/// Waits until the site's first name has this size and number of copies, and returns the listing.
fn await_first_name(cluster: &Cluster, site: &str, bytes: u64, copies: u64) -> Value {
    until(&format!("{bytes} bytes are listed with {copies} copies"), DEADLINE, || {
        let listing = list_content(cluster, site);
        let first = &listing["names"][0];
        (first["bytes"] == bytes && first["copies"] == copies).then_some(listing)
    })
}

#[test]
fn urls_are_listed_with_size_copies_hits_and_saved_bytes() {
    let cluster = share_cluster(2);
    let origin = Origin::start(&[]);
    let (site, [mut first, mut second]) = add_recording_site(&cluster, origin.url(), json!({}));
    let large = "/o/600000/large";
    let small = "/o/100/small";
    first.get(large).unwrap();
    // The second node has only taken a copy, and knows no name for it.
    await_first_name(&cluster, &site, 600_000, 2);
    first.get(large).unwrap();
    second.request("GET", large, &[("range", "bytes=0-9")]).unwrap();
    for _ in 0..6 {
        first.get(small).unwrap();
    }
    assert_eq!(first.get("/missing").unwrap().head.status, 404);

    let listing = list_content(&cluster, &site);
    let expected = json!({
        "name": large, "versions": [], "bytes": 600_000, "incomplete": false, "copies": 2,
        "requests": 3, "hits": 2, "saved_bytes": 600_010,
    });
    assert_eq!((&listing["names"][0], &listing["total_names"]), (&expected, &json!(2)));
    assert_eq!(listing["sites"][0]["requests"], 10);
    assert!((49.0..51.0).contains(&listing["sites"][0]["offload_percent"].as_f64().unwrap()));

    let by_hits = cluster.control("super-0", &["ls", &site, "--sort", "hits", "--limit", "1"]);
    assert!(by_hits.output.ends_with(&format!("  {small}\n")), "{}", by_hits.output);
    assert!(by_hits.errors.contains("1 of 2 names"), "{}", by_hits.errors);
    let matching = cluster.control("node-0", &["ls", &site, "--match", "small"]).output;
    assert!(matching.contains(small) && !matching.contains(large), "{matching}");

    let purged = cluster.control("node-0", &["purge", &format!("http://{site}.test{large}")]);
    assert_eq!(purged.code, Some(0), "{}", purged.errors);
    await_first_name(&cluster, &site, 0, 0);
}

/// Requests a target on a new connection, and returns the response's `Cache-Status`.
fn fetch_cache_status(cluster: &Cluster, site: &str, target: &str, flags: &[&str]) -> String {
    let mut curl = Command::new("curl");
    curl.args(["--silent", "--show-error", "--fail", "--noproxy", "*", "--output", "/dev/null"]);
    curl.args(["--dump-header", "-", "--header", &format!("Host: {site}.test")]).args(flags);
    let ended = curl.arg(format!("{}{target}", cluster.edge_url(0))).output().unwrap();
    assert!(ended.status.success(), "{}", String::from_utf8_lossy(&ended.stderr));
    let head = String::from_utf8(ended.stdout).unwrap();
    head.lines().find(|line| line.starts_with("cache-status")).unwrap().to_owned()
}

#[test]
fn hits_count_from_disk_and_memory_over_each_protocol() {
    let _turn = turn();
    let folder = tempfile::tempdir().unwrap();
    let origin = Origin::start(&[]);
    let cluster = ClusterSetup::new(folder.path(), origin.url()).members(1, 1).start();
    let sites = [false, true]
        .map(|records| cluster.add_site_with(origin.url(), json!({ "record_names": records })));
    let protocols: [(&str, &[&str]); 3] = [
        ("/o/100000/plain", &[]),
        // With this header, hyper serves the connection.
        ("/o/100000/hyper", &["--header", "Connection: close"]),
        ("/o/100000/http2", &["--http2-prior-knowledge"]),
    ];
    for (target, _) in protocols {
        sites.iter().for_each(|site| drop(site.edge(0).get(target).unwrap()));
    }
    until("all objects are stored", DEADLINE, || {
        (cluster.metric("node-0", "shoal_store_objects") >= 6.0).then_some(())
    });
    // The restart empties the memory cache, and resets all counts.
    cluster.stop_member("node-0");
    let _node = cluster.revive("node-0");

    let list = |site: &str| cluster.call("node-0", "POST", "/v1/content", &json!({ "site": site }));
    for site in sites.iter().map(|site| site.name()) {
        for (target, flags) in protocols {
            let statuses = [(); 3].map(|()| fetch_cache_status(&cluster, site, target, flags));
            assert!(
                statuses[0].ends_with("disk") && statuses[2].ends_with("memory"),
                "{statuses:?}"
            );
        }
        until("the site's hits are counted", DEADLINE, || {
            let row = &list(site)["sites"][0];
            (row["hits"] == 9 && row["saved_bytes"] == 900_000).then_some(())
        });
    }
    let listing = list(sites[1].name());
    let rows = listing["names"].as_array().unwrap().iter();
    let counts: Vec<_> = rows.map(|row| json!([row["hits"], row["saved_bytes"]])).collect();
    assert_eq!(counts, vec![json!([3, 300_000]); 3], "{listing}");
}

#[test]
fn an_image_is_one_name_with_its_tags() {
    let cluster = share_cluster(2);
    let registry = ScriptedOrigin::start(|request, out: &mut TcpStream| {
        let body = if request.target.contains("/blobs/") { "layer" } else { "{}" };
        let length = body.len();
        write!(out, "HTTP/1.1 200 OK\r\nCache-Control: max-age=600\r\nETag: \"1\"\r\n")?;
        write!(out, "Content-Length: {length}\r\n\r\n{body}")?;
        Ok(AfterReply::Keep)
    });
    let keys = json!({ "digests": true, "registries": [format!("ghcr.io={}", registry.url())] });
    let (site, [mut first, mut second]) = add_recording_site(&cluster, registry.url(), keys);
    let digest = data_encoding::HEXLOWER.encode(&Sha256::digest("layer"));
    let blob = format!("/v2/team/app/blobs/sha256:{digest}?ns=ghcr.io");
    first.get("/v2/team/app/manifests/v1?ns=ghcr.io").unwrap();
    assert_eq!(second.get(&blob).unwrap().body, b"layer");
    let listing = await_first_name(&cluster, &site, 7, 2);
    let image = &listing["names"][0];
    assert_eq!(image["name"], "image:ghcr.io/team/app");
    assert_eq!((&image["versions"], &listing["total_names"]), (&json!(["v1"]), &json!(1)));
    assert_eq!(listing["sites"][0]["requests"], 2, "a site includes its registries");
}

#[test]
fn models_datasets_and_directories_of_buckets_are_one_name_each() {
    let cluster = share_cluster(2);
    let upstream = ScriptedOrigin::start(|request, out: &mut TcpStream| {
        let body = if request.head.starts_with("head ") { "" } else { "12345" };
        write!(out, "HTTP/1.1 200 OK\r\nCache-Control: max-age=600\r\nETag: \"1\"\r\n")?;
        write!(out, "Content-Length: 5\r\n\r\n{body}")?;
        Ok(AfterReply::Keep)
    });
    let hub = (
        json!({ "model_hub": true }),
        ["/org/tiny/resolve/main/a", "/org/tiny/resolve/v2/b", "/datasets/org/tiny/resolve/main/a"],
        json!([["model:org/tiny", ["v2", "main"], 10, 2], ["dataset:org/tiny", ["main"], 5, 1]]),
    );
    let bucket = (
        json!({ "preset": "s3" }),
        ["/data/train/a", "/data/train/more/b", "/data/index"],
        json!([["s3://data/train/", [], 10, 2], ["s3://data/", [], 5, 1]]),
    );
    for (keys, targets, expected) in [hub, bucket] {
        let (site, [mut first, _]) = add_recording_site(&cluster, upstream.url(), keys);
        for target in targets {
            assert_eq!(first.get(target).unwrap().body, b"12345", "{target}");
        }
        until(&format!("{expected} is listed"), DEADLINE, || {
            let listing = list_content(&cluster, &site);
            let rows = listing["names"].as_array().unwrap().iter();
            let rows =
                rows.map(|it| json!([it["name"], it["versions"], it["bytes"], it["requests"]]));
            (rows.collect::<Value>() == expected).then_some(())
        });
    }
}

#[test]
fn a_pinned_url_is_listed_once_with_the_copies_of_its_pin() {
    let _turn = turn();
    let folder = tempfile::tempdir().unwrap();
    let origin = Origin::start(&[]);
    let cluster = ClusterSetup::new(folder.path(), origin.url()).members(1, 3).start();
    let (site, _) = add_recording_site(&cluster, origin.url(), json!({}));
    let url = format!("http://{site}.test/o/500/a");
    let pinned = cluster.control("node-0", &["pin", &url, "--copies", "3"]);
    assert_eq!(pinned.code, Some(0), "{}", pinned.errors);
    await_first_name(&cluster, &site, 500, 3);
}

#[test]
fn parts_and_prefetched_objects_are_listed() {
    let cluster = share_cluster(2);
    let origin = Origin::start(&[]);
    let (site, [mut first, _]) = add_recording_site(&cluster, origin.url(), json!({}));
    until("only the stored part is listed", DEADLINE, || {
        // The first range of an unknown object is not stored.
        first.request("GET", "/o/9437184/video", &[("range", "bytes=0-9")]).unwrap();
        (list_content(&cluster, &site)["names"][0]["bytes"] == 1 << 20).then_some(())
    });
    assert_eq!(list_content(&cluster, &site)["sites"][0]["offload_percent"], 0.0);

    let (site, _) = add_recording_site(&cluster, origin.url(), json!({}));
    let fetched = cluster.control("node-0", &["prefetch", &format!("http://{site}.test/o/500/a")]);
    assert_eq!(fetched.code, Some(0), "{}", fetched.errors);
    assert_eq!(await_first_name(&cluster, &site, 500, 2)["names"][0]["requests"], 0);
}

#[test]
fn names_need_the_option_and_a_token_and_missing_nodes_are_named() {
    let _turn = turn();
    let folder = tempfile::tempdir().unwrap();
    let origin = Origin::start(&[]);
    let cluster = ClusterSetup::new(folder.path(), origin.url()).members(1, 2).start();
    let plain = cluster.add_site(origin.url());
    let site = plain.name();
    plain.edge(0).get("/o/100/earlier").unwrap();
    let listed = cluster.control("node-0", &["ls", site]);
    assert!(listed.output.contains("100 B"), "{}", listed.output);
    assert!(listed.errors.contains("record_names=true"), "{}", listed.errors);
    let set = cluster.control("node-0", &["site", "set", site, "record_names=true"]);
    assert_eq!(set.code, Some(0), "{}", set.errors);
    let listing = until("a name is recorded", DEADLINE, || {
        plain.edge(1).get("/o/100/later").unwrap();
        Some(list_content(&cluster, site)).filter(|listing| listing["total_names"] != 0)
    });
    assert_eq!(listing["total_names"], 1, "{listing}");

    let mut admin = Client::new(cluster.admin_url("node-1"));
    for member in ["node-1", "super-0"] {
        for (method, path) in [("POST", "/v1/content"), ("GET", "/v1/pins")] {
            let reply = Client::new(cluster.admin_url(member)).send(method, path, &[], "").unwrap();
            assert_eq!(reply.head.status, 401, "{member} {method} {path}");
        }
    }
    for path in ["/metrics", "/status", "/history", "/cluster", "/cluster/history"] {
        assert!(!String::from_utf8(admin.get(path).unwrap().body).unwrap().contains("/later"));
    }
    for (arguments, expected) in [
        (&["ls", "nope"][..], "there is no site \"nope\""),
        (&["ls", site, "--limit", "1001"], "write 1 to 1000"),
    ] {
        let refused = cluster.control("node-1", arguments);
        assert!(refused.code == Some(1) && refused.errors.contains(expected), "{}", refused.errors);
    }

    cluster.kill("node-0");
    let partial = cluster.control("node-1", &["ls", site]);
    assert!(partial.output.contains("/o/100/later"), "{}", partial.output);
    assert!(partial.errors.contains("The figures lack node-0"), "{}", partial.errors);
}
