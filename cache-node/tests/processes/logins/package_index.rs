//! A package index that has accounts, and marks all its responses as private.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use super::{LoginFixture, write_response};
use crate::common::{Client, ScriptedOrigin, turn};

const WHEEL: &str = "/packages/tool-1-py3-none-any.whl";
const SITE: &str = "preset=pypi links=[] credentials.scheme=bearer credentials.secret=index \
                    credentials.everyone_may_read=true";

/// Each page names its reader. Only `ann` has the package `extra`.
fn start_index(is_down: Arc<AtomicBool>) -> (ScriptedOrigin, LoginFixture) {
    let origin = ScriptedOrigin::start(move |request, out| {
        let user = request.header("authorization").trim_start_matches("bearer ");
        let (status, body) = match user {
            _ if is_down.load(Ordering::Relaxed) => ("503 Service Unavailable", ""),
            "ann" => ("200 OK", "for ann"),
            "site-token" if request.target.contains("extra") => ("404 Not Found", ""),
            "site-token" => ("200 OK", "for all"),
            _ => ("401 Unauthorized", ""),
        };
        write_response(out, status, "cache-control: private\r\n", body.as_bytes())
    });
    let bench = LoginFixture::new(&origin, 1);
    bench.write_secret("index", "site-token");
    (origin, bench)
}

#[test]
fn a_forced_lifetime_covers_the_files_of_a_preset() {
    let _turn = turn();
    let (origin, bench) = start_index(Arc::default());
    bench.set_site("new", origin.url(), &format!("{SITE} ttl.forced_s=600"));
    bench.set_site("changed", origin.url(), &format!("{SITE} hosts=[\"changed.test\"]"));
    bench.set_site("changed", origin.url(), "ttl.forced_s=600");
    for site in ["new", "changed"] {
        let before = origin.requests_for(WHEEL).len();
        assert_eq!([bench.status(site, WHEEL), bench.status(site, WHEEL)], [200; 2]);
        assert_eq!(origin.requests_for(WHEEL).len(), before + 1, "{site}");
    }
}

#[test]
fn a_client_with_its_own_account_gets_its_own_index() {
    let _turn = turn();
    let is_down = Arc::new(AtomicBool::new(false));
    let (origin, bench) = start_index(Arc::clone(&is_down));
    let lifetimes = "ttl.forced_s=600 ttl.negative_s={404=600} \
                     path=[{extensions=[\"whl\"],ttl={forced_s=600}}]";
    bench.set_site("index", origin.url(), &format!("{SITE} {lifetimes}"));
    let read = |user: &str, target: &str| {
        let login = [("authorization", user)];
        let headers = if user.is_empty() { &[][..] } else { &login };
        let mut client = Client::for_host(bench.cluster.edge_url(0), "index.test");
        let reply = client.request("GET", target, headers).unwrap();
        (reply.head.status, String::from_utf8(reply.body).unwrap())
    };
    let of_site = (200, "for all".to_owned());
    for (target, status) in [("/simple/tool/", 200), ("/simple/extra/", 404)] {
        assert_eq!(read("", target).0, status);
        for _ in 0..2 {
            assert_eq!(read("Bearer ann", target), (200, "for ann".to_owned()), "{target}");
            assert_eq!(read("Bearer wrong", target).0, 401, "{target}");
        }
        let (again, body) = read("", target);
        assert!(again == status && !body.contains("ann"), "{target}");
        assert_eq!(origin.requests_for(target).len(), 5, "{target}: the site's copy stays");
    }
    // Files are the same for all accounts.
    assert_eq!([read("", WHEEL), read("Bearer ann", WHEEL)], [of_site.clone(), of_site.clone()]);
    assert_eq!(origin.requests_for(WHEEL).len(), 1);
    is_down.store(true, Ordering::Relaxed);
    assert_eq!(read("Bearer ann", "/simple/tool/"), of_site);
}
