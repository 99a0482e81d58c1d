//! Tests that a purge which a member has received takes effect or is refused, and that it spares the
//! downloads that are running.

use std::fs;
use std::io::Write;
use std::net::TcpStream;
use std::sync::Arc;
use std::sync::atomic::{AtomicU8, AtomicUsize, Ordering};
use std::thread;
use std::time::Duration;

use serde_json::{Value, json};

use crate::common::{
    AfterReply, Client, Cluster, OriginGate, ScriptedOrigin, Site, VersionedOrigin, generate_bytes,
    parse_version, reserve_cluster, share_cluster, until,
};
use crate::publication::until_stored;

const DEADLINE: Duration = Duration::from_secs(60);

fn add_purgeable_site(cluster: &Cluster, origin: &VersionedOrigin) -> Site {
    cluster.add_site_with(origin.url(), json!({ "purge": { "from": ["127.0.0.1"] } }))
}

fn read_bearer(cluster: &Cluster) -> String {
    format!("Bearer {}", fs::read_to_string(cluster.data_dir().join("admin-token")).unwrap().trim())
}

fn store_pages(cluster: &Cluster, site: &Site, targets: &[String]) {
    for target in targets {
        site.edge(0).get(target).unwrap();
        until_stored(cluster, 0, &site.url(target));
    }
}

fn until_pages_have(version: u64, site: &Site, targets: &[String]) {
    for target in targets {
        until(&format!("{target} is purged"), DEADLINE, || {
            (parse_version(&site.edge(0).get(target).unwrap().body) == version).then_some(())
        });
    }
}

fn send_and_hang_up(url: &str, request: &str) {
    let mut stream = TcpStream::connect(url.trim_start_matches("http://")).unwrap();
    stream.write_all(request.as_bytes()).unwrap();
}

#[test]
fn a_purge_is_carried_out_although_its_sender_hangs_up() {
    let origin = VersionedOrigin::start();
    let cluster = share_cluster(3);
    let site = add_purgeable_site(&cluster, &origin);
    let targets: Vec<_> = (0..18).map(|number| format!("/page/{number}")).collect();
    store_pages(&cluster, &site, &targets);
    let version = origin.change();
    let bearer = read_bearer(&cluster);
    for (target, route) in targets.iter().zip(["edge", "node-1", "super-0"].into_iter().cycle()) {
        if route == "edge" {
            let request = format!("PURGE {target} HTTP/1.1\r\nHost: {}.test\r\n\r\n", site.name());
            send_and_hang_up(cluster.edge_url(1), &request);
            continue;
        }
        let body = json!({ "purges": [{ "url": site.url(target) }] }).to_string();
        let head = format!("Authorization: {bearer}\r\nContent-Length: {}\r\n", body.len());
        let request = format!("POST /v1/purge HTTP/1.1\r\nHost: a\r\n{head}\r\n{body}");
        send_and_hang_up(cluster.admin_url(route), &request);
    }
    until_pages_have(version, &site, &targets);
}

#[test]
fn a_purge_that_fails_without_a_quorum_is_completed_later() {
    let origin = VersionedOrigin::start();
    let cluster = reserve_cluster(1);
    let site = add_purgeable_site(&cluster, &origin);
    let targets = ["/page/a", "/folder/b", "/tagged/c"].map(str::to_owned);
    store_pages(&cluster, &site, &targets);
    cluster.until_witnesses_are_known();
    cluster.kill("super-0");
    let version = origin.change();
    thread::scope(|scope| {
        let requests: [(_, &[_]); 3] =
            [("/page/a", &[]), ("/folder/*", &[]), ("/", &[("surrogate-key", "tag-c")])];
        for (target, headers) in requests {
            let mut edge = site.edge(0);
            scope.spawn(move || {
                assert_eq!(edge.request("PURGE", target, headers).unwrap().head.status, 503);
            });
        }
    });
    until("the purges are saved", DEADLINE, || {
        (cluster.metric("node-0", "shoal_invalidations_pending") >= 4.0).then_some(())
    });
    cluster.kill("node-0");
    let _members = ["super-0", "node-0"].map(|name| cluster.revive(name));
    until_pages_have(version, &site, &targets);
}

#[test]
fn a_rollback_brings_no_purged_page_back() {
    let [blue, green] = [VersionedOrigin::start(), VersionedOrigin::start()];
    let cluster = share_cluster(3);
    let site = cluster.add_site(blue.url());
    let [to_blue, to_green] = [&blue, &green].map(|origin| format!("origin={}", origin.url()));
    let add_route = format!("path+={{prefix='/d/', origin='{}'}}", green.url());
    let changes = [
        ("node-1", &*to_green, &*to_blue),
        ("super-0", &*to_green, &*to_blue),
        ("node-1", &*add_route, "path-={prefix='/d/'}"),
        ("node-1", "key.ignore=['a']", "key.ignore=[]"),
    ];
    for (number, (member, change, rollback)) in changes.into_iter().enumerate() {
        let control = |words: &[&str]| {
            let finished = cluster.control(member, words);
            assert_eq!(finished.code, Some(0), "{words:?}: {}", finished.errors);
        };
        let target = format!("/d/{number}?a=1");
        store_pages(&cluster, &site, std::slice::from_ref(&target));
        control(&["site", "set", site.name(), change]);
        let version = blue.change();
        control(&["purge", &site.url(&target)]);
        control(&["site", "set", site.name(), rollback]);
        for node in 0..3 {
            let page = site.edge(node).get(&target).unwrap();
            assert_eq!(parse_version(&page.body), version, "{change}");
        }
    }
}

#[test]
fn the_api_refuses_patterns_like_the_command() {
    let origin = VersionedOrigin::start();
    let cluster = share_cluster(3);
    let site = cluster.add_site(origin.url());
    let bearer = read_bearer(&cluster);
    let call = |purge: &Value| {
        let body = json!({ "purges": [purge] }).to_string();
        let mut admin = Client::new(cluster.admin_url("node-0"));
        admin.send("POST", "/v1/purge", &[("authorization", &bearer)], &body).unwrap()
    };
    for purge in [
        json!({ "url": site.url("/news/*") }),
        json!({ "url": site.url("/news/*.html") }),
        json!({ "prefix": site.url("/news/*") }),
        json!({ "name": site.url("/news/*") }),
        json!({ "tag": "news-*", "site": site.name() }),
    ] {
        let reply = call(&purge);
        let text = String::from_utf8_lossy(&reply.body);
        assert!(reply.head.status == 400 && text.contains("not a wildcard"), "{purge}: {text}");
    }

    // The origin tags a page with the last character of its path.
    let starred = ["/a/*".to_owned()];
    for purge in [
        json!({ "url": site.url("/a/%2A") }),
        json!({ "prefix": site.url("/a/%2A") }),
        json!({ "tag": "tag-\\*", "site": site.name() }),
    ] {
        store_pages(&cluster, &site, &starred);
        let version = origin.change();
        assert_eq!(call(&purge).head.status, 200, "{purge}");
        let page = site.edge(0).get(&starred[0]).unwrap();
        assert_eq!(parse_version(&page.body), version, "{purge}");
    }
}

#[test]
fn downloads_at_all_nodes_finish_although_their_file_is_replaced_and_purged() {
    const NODES: usize = 3;
    const FILE_BYTES: usize = 24 << 20;
    const UNGATED_BYTES: usize = 4 << 20;
    let releases = Arc::new([0, 1].map(|seed| generate_bytes(seed, FILE_BYTES)));
    let release = Arc::new(AtomicU8::new(0));
    let gate = OriginGate::default();
    let origin = ScriptedOrigin::start({
        let (releases, release, gate) = (releases.clone(), release.clone(), gate.clone());
        move |_, out| {
            let number = release.load(Ordering::SeqCst);
            let head = format!("content-length: {FILE_BYTES}\r\netag: \"{number}\"\r\n");
            write!(out, "HTTP/1.1 200 OK\r\ncache-control: max-age=600\r\n{head}\r\n")?;
            let (start, rest) = releases[usize::from(number)].split_at(UNGATED_BYTES);
            out.write_all(start)?;
            gate.wait();
            out.write_all(rest).map(|()| AfterReply::Keep)
        }
    });
    let cluster = share_cluster(NODES);
    let site = cluster.add_site(origin.url());
    let begun = AtomicUsize::new(0);
    let download = |node: usize| {
        let mut body = Vec::new();
        let mut sink = |piece: &[u8]| {
            begun.fetch_add(usize::from(body.is_empty()), Ordering::SeqCst);
            body.extend_from_slice(piece);
            Ok(())
        };
        site.edge(node).stream("GET", "/file", &[], &mut sink).map(|_| body)
    };
    let until_begun = |count| {
        until("the download begins", DEADLINE, || {
            (begun.load(Ordering::SeqCst) == count).then_some(())
        });
    };
    thread::scope(|scope| {
        let mut downloads = Vec::new();
        for node in 0..NODES {
            downloads.push((0, scope.spawn(move || download(node))));
            until_begun(node + 1);
        }
        release.store(1, Ordering::SeqCst);
        let purged = cluster.control("node-1", &["purge", &site.url("/file")]);
        assert_eq!(purged.code, Some(0), "{}", purged.errors);
        // The new release now grows beside the old one.
        downloads.push((1, scope.spawn(|| download(0))));
        until_begun(NODES + 1);
        gate.open();
        for (number, download) in downloads {
            assert!(download.join().unwrap().unwrap() == releases[number], "release {number}");
        }
    });
}
