//! Signed URLs and limits per client, with the real read path and several nodes.

use std::io::Write;
use std::net::TcpStream;

use serde_json::json;

use crate::common::{
    AfterReply, ClusterSetup, Reply, ScriptedOrigin, ScriptedRequest, Site, run, share_cluster,
    shoal, turn,
};

/// The size from which an object is stored in parts.
const LARGE_BYTES: usize = 8 << 20;
/// More requests than a limit of one per second allows while a test runs.
const ATTEMPTS_MAX: usize = 200;

fn respond(request: &ScriptedRequest, out: &mut TcpStream) -> std::io::Result<AfterReply> {
    let length = if request.target == "/large" { LARGE_BYTES } else { 2 };
    let caching = if request.target == "/private" { "no-store" } else { "max-age=600" };
    let (first, last) = request.range.unwrap_or((0, usize::MAX));
    let last = last.min(length - 1);
    let status = match request.range {
        Some(_) => format!("206 Partial Content\r\nContent-Range: bytes {first}-{last}/{length}"),
        None => "200 OK".to_owned(),
    };
    let count = last - first + 1;
    write!(out, "HTTP/1.1 {status}\r\nCache-Control: {caching}\r\nETag: \"1\"\r\n")?;
    write!(out, "Content-Length: {count}\r\n\r\n")?;
    out.write_all(&vec![b'x'; count]).map(|()| AfterReply::Keep)
}

#[test]
fn urls_from_shoal_sign_share_one_object_on_all_nodes() {
    let _turn = turn();
    let folder = tempfile::tempdir().unwrap();
    let secrets = tempfile::tempdir().unwrap();
    let key = secrets.path().join("key-1");
    std::fs::write(&key, "MDEyMzQ1Njc4OWFiY2RlZg==\n").unwrap();
    let origin = ScriptedOrigin::start(respond);
    let setup = ClusterSetup::new(folder.path(), origin.url()).members(1, 2);
    let cluster = setup.variable("SHOAL_SECRETS_DIR", secrets.path().to_str().unwrap()).start();
    let site = cluster.add_site_with(origin.url(), json!({ "signed_urls": { "keys": ["key-1"] } }));
    let sites = cluster.call("node-0", "GET", "/v1/sites", &json!(null));
    let own = sites["sites"].as_array().unwrap().iter().find(|it| it["signed_urls"].is_object());
    let base = format!("http://{}", own.unwrap()["hosts"][0].as_str().unwrap());
    let sign = |path: &str, flags: &[&str]| {
        let start = ["sign", &format!("{base}{path}"), "--key-file", key.to_str().unwrap()];
        let signed = run(&mut shoal(&[&start, flags].concat()));
        assert_eq!(signed.code, Some(0), "{}", signed.errors);
        signed.output.trim().replace(&base, "")
    };
    let cases = [
        (sign("/v/1", &[]), "a=b".to_owned(), 200),
        (sign("/v/1", &["--prefix", &base]), "a=b".to_owned(), 200),
        ("/v/1".to_owned(), sign("/v/", &["--cookie"]), 200),
        ("/v/1".to_owned(), sign("/w/", &["--cookie"]), 403),
        (sign("/v/1", &["--expires-at", "1", "--allow-expired"]), "a=b".to_owned(), 403),
    ];
    for node in [0, 1] {
        for (target, cookie, status) in &cases {
            let reply = site.edge(node).request("GET", target, &[("cookie", cookie)]).unwrap();
            assert_eq!(reply.head.status, *status, "{target} {cookie}");
        }
    }
    assert_eq!((origin.requests(), origin.requests_for("/v/1").len()), (1, 1));
    let purged = cluster.control("node-0", &["purge", &format!("{base}{}", cases[0].0)]);
    assert_eq!(purged.code, Some(0), "{}", purged.errors);
    assert_eq!(site.edge(1).get(&cases[1].0).unwrap().head.status, 200);
    assert_eq!(origin.requests(), 2, "the purge of a signed URL removes its object");
}

fn get_as(site: &Site, node: usize, client: usize, target: &str) -> Reply {
    let address = format!("192.0.2.{client}");
    site.edge(node).request("GET", target, &[("x-forwarded-for", &address)]).unwrap()
}

/// Sends requests until one gets 429, and returns how many were served.
fn exhaust_misses(site: &Site, client: usize, target: impl Fn(usize) -> String) -> usize {
    let mut replies = (0..ATTEMPTS_MAX).map(|it| (it, get_as(site, 0, client, &target(it))));
    let (served, refused) = replies.find(|(_, reply)| reply.head.status != 200).unwrap();
    assert_eq!((refused.head.status, refused.head.header("retry-after")), (429, "1"));
    served
}

#[test]
fn only_requests_that_need_the_origin_count_as_misses() {
    let cluster = share_cluster(3);
    let origin = ScriptedOrigin::start(respond);
    let mut settings = json!({
        "client_limits": { "misses_per_s": 1, "burst_s": 1 },
        "forwarded": { "trust": ["127.0.0.0/8"], "address_header": "x-forwarded-for" },
    });
    let site = cluster.add_site_with(origin.url(), settings.clone());
    let served = exhaust_misses(&site, 1, |it| format!("/cold/{it}"));
    assert_eq!(get_as(&site, 0, 1, "/cold/0").head.status, 200, "a hit is free");
    let served = served + exhaust_misses(&site, 2, |_| "/private".to_owned());
    assert_eq!(origin.requests(), served, "a refused request does not reach the origin");
    for number in 10..20 {
        let target = format!("/warm/{number}");
        assert_eq!(get_as(&site, 0, number, &target).head.status, 200);
        for node in [1, 2] {
            assert_eq!(get_as(&site, node, 3, &target).head.status, 200, "peers are free");
        }
    }
    settings["parts"] = json!("all");
    let site = cluster.add_site_with(origin.url(), settings.clone());
    assert_eq!(get_as(&site, 0, 1, "/large").body.len(), LARGE_BYTES, "all parts are one miss");
    (settings["access"], settings["rights"]) = (json!("origin"), json!({ "remember_s": 0 }));
    let site = cluster.add_site_with(origin.url(), settings);
    assert!(exhaust_misses(&site, 1, |_| "/probed".to_owned()) > 0, "a probe is a miss");
}
