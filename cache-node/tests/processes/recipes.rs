//! Runs the recipes of `docs/web-sites.md` and `docs/cdn.md` as written, against origins that send the
//! headers of each kind of application. `make clients` runs four of them with the real applications.

use std::fs;
use std::io::Write;
use std::net::TcpStream;
use std::path::Path;
use std::time::Duration;

use serde_json::{Value, json};

use crate::common::{
    AfterReply, Client, Cluster, ClusterSetup, OriginGate, Reply, ScriptedOrigin, ScriptedRequest,
    reserve_cluster, run, share_cluster, shoal, turn, until,
};
use crate::guide::read_fenced_blocks;
use crate::nginx::Nginx;
use crate::publication::until_published;

const DEADLINE: Duration = Duration::from_secs(30);
const NODES: usize = 2;
/// Makes a body long enough to be compressed.
const PADDING_BYTES: usize = 2000;
/// What CDNs and ingresses add to a request. `#` differs between visitors.
const CDN_HEADERS: [&[(&str, &str)]; 4] = [
    &[("cf-connecting-ip", "203.0.113.#"), ("cf-ipcountry", "DE"), ("cf-ray", "#-FRA")],
    &[("fastly-client-ip", "203.0.113.#"), ("fastly-ff", "#"), ("x-timer", "S#")],
    &[("cloudfront-viewer-address", "203.0.113.#:1"), ("x-amz-cf-id", "#"), ("via", "2.0 cdn")],
    &[("x-envoy-external-address", "203.0.113.#"), ("x-datadog-trace-id", "#"), ("baggage", "a=#")],
];
/// The cookies of a guest who has accepted analytics.
const GUEST_COOKIES: &str = "_ga=GA1.1.#.17; _ga_X1Y2=GS2.1.s#$o1; _gcl_au=1.1.#; _fbp=fb.1.#; __cf_bm=#; \
                             _hjSessionUser_7=eyJ#==; OptanonConsent=consentId=#&groups=C0001%3A1; \
                             cookieyes-consent=consentid:#,consent:yes; sbjs_session=pgs%3D#";

/// A recipe's site, reached through a load balancer that terminates TLS.
struct RecipeSite<'a> {
    cluster: &'a Cluster,
    host: String,
}

impl<'a> RecipeSite<'a> {
    /// Sets the recipe `name`, with loopback instead of its addresses.
    fn set(cluster: &'a Cluster, name: &str, origin: &ScriptedOrigin) -> Self {
        let start = format!("[[site]]\nname = \"{name}\"\n");
        let pages = ["../docs/web-sites.md", "../docs/cdn.md"].map(Path::new);
        let blocks: Vec<_> = pages.into_iter().flat_map(read_fenced_blocks).collect();
        let recipe = blocks.iter().rfind(|block| block.text.starts_with(&start)).unwrap();
        let file: Value = toml::from_str(&recipe.text.replace("10.0.0.9", "127.0.0.1")).unwrap();
        let mut site = file["site"][0].clone();
        site["origin"] = json!(origin.url());
        site["forwarded"]["trust"] = json!(["127.0.0.1"]);
        until(&format!("all nodes serve {name}"), DEADLINE, || {
            let answer = cluster.call("node-0", "PUT", &format!("/v1/sites/{name}"), &site);
            (answer["applied_on"] == NODES).then_some(())
        });
        Self { cluster, host: site["hosts"][0].as_str().unwrap().to_owned() }
    }

    fn send_without_tls(&self, method: &str, target: &str, headers: &[(&str, &str)]) -> Reply {
        let mut client = Client::for_host(self.cluster.edge_url(0), &self.host);
        client.request(method, target, headers).unwrap()
    }

    fn get(&self, target: &str, headers: &[(&str, &str)]) -> Reply {
        self.send_without_tls("GET", target, &[headers, &[("x-forwarded-proto", "https")]].concat())
    }

    /// Repeats the request until it is a hit.
    fn get_hit(&self, target: &str, headers: &[(&str, &str)]) -> Reply {
        until(&format!("a hit for {target}"), DEADLINE, || {
            Some(self.get(target, headers)).filter(is_hit)
        })
    }

    /// Checks that guests with analytics cookies share one response, behind each CDN. Returns the last.
    fn assert_shared_by_guests(&self, path: &str, more_cookies: &str) -> String {
        let mut page = String::new();
        for (number, added) in CDN_HEADERS.iter().enumerate() {
            for visitor in ["1", "2", "3"] {
                let cookies = format!("{more_cookies}{GUEST_COOKIES}");
                let usual = [("cookie", cookies.as_str()), ("x-forwarded-for", "203.0.113.#")];
                let all = usual.iter().chain(*added);
                let lines: Vec<_> = all.map(|it| (it.0, it.1.replace('#', visitor))).collect();
                let headers: Vec<_> = lines.iter().map(|it| (it.0, it.1.as_str())).collect();
                page = text(&self.get(&format!("{path}{number}"), &headers)).to_owned();
                assert!(page.starts_with("version 0\n"), "{page}");
            }
        }
        page
    }

    /// Like [`RecipeSite::assert_shared_by_guests`], and the origin learns the first guest's address.
    fn assert_shared_with_address(&self, path: &str) {
        let page = self.assert_shared_by_guests(path, "");
        assert!(page.contains("x-forwarded-for: 203.0.113.1, 127.0.0.1"), "{page}");
    }

    fn assert_bypassed(&self, target: &str, cookie: &str) {
        let reply = self.get(target, &[("cookie", cookie)]);
        assert!(reply.head.header("cache-status").contains("fwd=bypass"), "{:?}", reply.head);
        assert!(text(&reply).contains(cookie), "{}", text(&reply));
    }

    fn assert_redirects_to_https(&self) {
        let reply = self.send_without_tls("GET", "/a?b", &[]);
        assert_eq!(reply.head.header("location"), format!("https://{}/a?b", self.host));
    }

    fn await_coding(&self, target: &str, coding: &str) {
        until(&format!("{target} in {coding}"), DEADLINE, || {
            let reply = self.get(target, &[("accept-encoding", coding)]);
            (reply.head.header("content-encoding") == coding).then_some(())
        });
    }
}

fn is_hit(reply: &Reply) -> bool {
    reply.head.header("cache-status").contains("; hit")
}

fn text(reply: &Reply) -> &str {
    std::str::from_utf8(&reply.body).unwrap().trim_end()
}

/// The seconds for which a hit stays fresh.
fn remaining_ttl_s(reply: &Reply) -> i64 {
    let (_, rest) = reply.head.header("cache-status").split_once("ttl=").unwrap();
    rest.split(';').next().unwrap().parse().unwrap()
}

/// Responds with a page or a file that shows the request, and how many came before it.
fn echo(
    request: &ScriptedRequest,
    out: &mut TcpStream,
    status: u16,
    lines: &str,
) -> std::io::Result<AfterReply> {
    let padding = " ".repeat(PADDING_BYTES);
    let body = format!("version {}\n{}{padding}", request.earlier_requests, request.head);
    let kind = match request.target.rsplit('.').next() {
        Some("css") => "text/css",
        Some("js") => "text/javascript",
        _ => "text/html",
    };
    let head = format!("content-type: {kind}\r\ncontent-length: {}\r\n{lines}", body.len());
    out.write_all(format!("HTTP/1.1 {status} X\r\n{head}\r\n{body}").as_bytes())?;
    Ok(AfterReply::Keep)
}

fn check_static_site(cluster: &Cluster) {
    let origin = ScriptedOrigin::start(|request, out| match request.target.as_str() {
        "/www/outage.html" if request.earlier_requests > 0 => echo(request, out, 503, ""),
        _ => echo(request, out, 200, ""),
    });
    let site = RecipeSite::set(cluster, "www", &origin);
    site.assert_shared_by_guests("/page-", "");
    let first = site.get("/a.html?utm_source=mail", &[("cookie", "_ga=1")]);
    assert!(text(&first).contains("get /www/a.html http/1.1"), "{}", text(&first));
    assert!(!text(&first).contains("_ga"), "{}", text(&first));
    for (target, ttl_s, control) in [("/a.html", 300, "max-age=0"), ("/a.js", 3600, "max-age=3600")]
    {
        let hit = site.get_hit(target, &[]);
        assert!((ttl_s / 2..=ttl_s).contains(&remaining_ttl_s(&hit)), "{:?}", hit.head);
        let renewal = site.get(target, &[("if-none-match", "*")]);
        assert_eq!(renewal.head.status, 304);
        assert_eq!([&hit, &renewal].map(|it| it.head.header("cache-control")), [control; 2]);
    }
    for coding in ["br", "zstd", "gzip"] {
        site.await_coding("/a.html", coding);
    }

    // A purge that overtakes the fill would leave no stale copy.
    let page = site.get("/a.html", &[]);
    let before_outage = site.get_hit("/outage.html", &[]);
    until_published(cluster, "https://www.example.com/outage.html", NODES, NODES);
    let purged = cluster.control("node-0", &["purge", "--site", "www", "--soft", "--yes"]);
    assert_eq!(purged.code, Some(0), "{}", purged.errors);
    assert_ne!(text(&site.get("/a.html", &[])), text(&page));
    assert_eq!(text(&site.get("/outage.html", &[])), text(&before_outage));
}

#[test]
fn the_static_preset_serves_a_bucket_as_a_web_site() {
    let cluster = share_cluster(NODES);
    let bucket = ScriptedOrigin::start(|request, out| {
        let status = match request.target.as_str() {
            "/index.html" | "/docs/index.html" => return echo(request, out, 200, ""),
            "/" => 200,
            _ => 403,
        };
        write!(
            out,
            "HTTP/1.1 {status} X\r\ncontent-type: application/xml\r\ncontent-length: 0\r\n\r\n"
        )?;
        Ok(AfterReply::Keep)
    });
    for (pages, unknown) in [(json!({}), 403), (json!({ "fallback": "/index.html" }), 200)] {
        let site =
            cluster.add_site_with(bucket.url(), json!({ "preset": "static", "pages": pages }));
        let get = |target| site.edge(0).get(target).unwrap();
        assert!(text(&get("/")).contains("get /index.html "));
        assert!(text(&get("/docs/")).contains("get /docs/index.html "));
        assert_eq!(get("/docs?a=1&utm_id=2").head.header("location"), "./docs/?a=1&utm_id=2");
        let statuses = ["/orders/7", "/gone.js", "/gone.png"].map(|it| get(it).head.status);
        assert_eq!(statuses, [unknown, 403, 403]);
    }
}

fn check_next_js(cluster: &Cluster) {
    const VARY: &str = "vary: rsc, next-router-state-tree, next-router-prefetch\r\n";
    let regenerated = OriginGate::default();
    let gate = regenerated.clone();
    let origin = ScriptedOrigin::start(move |request, out| {
        let lifetime = match request.target.as_str() {
            "/news" => "s-maxage=1, stale-while-revalidate=31535999",
            "/_next/static/app.js" => "public, max-age=31536000, immutable",
            _ => "s-maxage=31536000",
        };
        if request.target == "/news" && request.earlier_requests > 0 {
            gate.wait();
        }
        echo(request, out, 200, &format!("cache-control: {lifetime}\r\n{VARY}"))
    });
    let site = RecipeSite::set(cluster, "next", &origin);
    site.assert_shared_with_address("/?page=");
    site.assert_bypassed("/", "authjs.session-token=1");
    assert!(text(&site.get_hit("/?_rsc=1x", &[("rsc", "1")])).contains("get /?_rsc=1x "));
    let page = site.get_hit("/", &[]);
    assert!(!text(&page).contains("rsc") && !text(&page).contains("session"), "{}", text(&page));
    assert_eq!(page.head.header("cache-control"), "s-maxage=60, public");
    site.assert_bypassed("/", "__prerender_bypass=1");
    site.get_hit("/_next/static/app.js", &[("cookie", "authjs.session-token=1")]);

    // Clients get the expired page while the origin regenerates it.
    until("the origin is asked again", DEADLINE, || {
        assert!(text(&site.get("/news", &[])).starts_with("version 0"));
        (origin.requests_for("/news").len() > 1).then_some(())
    });
    regenerated.open();
    until("the new page", DEADLINE, || {
        (!text(&site.get("/news", &[])).starts_with("version 0")).then_some(())
    });
}

fn check_application(cluster: &Cluster) {
    let origin = ScriptedOrigin::start(|request, out| {
        let lines = match request.target.split('?').next().unwrap() {
            "/" => "cache-control: max-age=600\r\nvary: cookie\r\n",
            "/static/flask.css" => "cache-control: no-cache\r\n",
            "/static/express.css" => "cache-control: public, max-age=0\r\nset-cookie: sid=1\r\n",
            _ => "",
        };
        echo(request, out, 200, &format!("{lines}last-modified: Mon, 01 Jan 2024 00:00:00 GMT\r\n"))
    });
    let site = RecipeSite::set(cluster, "app", &origin);
    site.assert_shared_with_address("/?page=");
    let page = site.get_hit("/", &[("cookie", "_ga=1")]);
    for line in ["\nhost: app.example.com", "\nx-forwarded-proto: https"] {
        assert!(text(&page).contains(line), "{}", text(&page));
    }
    site.assert_bypassed("/", "sessionid=1");
    assert_eq!(text(&site.get("/", &[("cookie", "_ga=2; _fbp=3")])), text(&page));
    assert!(text(&site.get("/form", &[("cookie", "csrftoken=4")])).contains("csrftoken=4"));
    for target in ["/static/a.css", "/static/flask.css", "/static/express.css"] {
        let style = site.get_hit(target, &[("cookie", "sessionid=1")]);
        assert!(!text(&style).contains("sessionid"), "{}", text(&style));
        assert_eq!(style.head.header("set-cookie"), "");
        assert!(!style.head.header("vary").contains("Cookie"), "{:?}", style.head);
        site.await_coding(target, "br");
        let compressed = site.get(target, &[("cookie", "sessionid=2"), ("accept-encoding", "br")]);
        assert_eq!(compressed.head.header("content-encoding"), "br");
        assert_eq!(origin.requests_for(target).len(), 1, "{target}");
    }
}

fn check_wordpress(cluster: &Cluster) {
    let origin = ScriptedOrigin::start(|request, out| echo(request, out, 200, ""));
    let site = RecipeSite::set(cluster, "blog", &origin);
    site.assert_shared_with_address("/?page=");
    let page = site.get_hit("/post/?utm_source=a", &[("cookie", "_ga=1")]);
    assert!(!text(&page).contains("_ga") && !text(&page).contains("utm_"), "{}", text(&page));
    for cookie in ["wordpress_logged_in_1f=a", "wp-postpass_1f=b", "comment_author_1f=c"] {
        site.assert_bypassed("/post/", cookie);
    }
    for target in ["/wp-login.php", "/wp-admin/admin-ajax.php", "/wp-json/wp/v2/posts"] {
        site.assert_bypassed(target, "wordpress_test_cookie=1");
    }
    // Plug-ins connect without TLS.
    for (target, kind) in [("/post/", "default"), ("/.*", "regex")] {
        let old = site.get_hit("/post/", &[]);
        let purged = site.send_without_tls("PURGE", target, &[("x-purge-method", kind)]);
        assert_eq!(purged.head.status, 200, "{target}: {}", text(&purged));
        assert_ne!(text(&site.get("/post/", &[])), text(&old), "{target}");
    }
}

#[test]
fn recipes_for_a_static_site_and_next_js_work() {
    // The large files of other tests could stall the disk, or evict the stale copy.
    let cluster = reserve_cluster(NODES);
    check_static_site(&cluster);
    check_next_js(&cluster);
}

#[test]
fn recipes_for_logins_and_wordpress_work() {
    let cluster = share_cluster(NODES);
    check_application(&cluster);
    check_wordpress(&cluster);
}

#[test]
fn recipe_for_live_video_works() {
    let _turn = turn();
    let folder = tempfile::tempdir().unwrap();
    let secrets = tempfile::tempdir().unwrap();
    fs::write(secrets.path().join("video-1"), "MDEyMzQ1Njc4OWFiY2RlZg==\n").unwrap();
    let origin = ScriptedOrigin::start(|request, out| match request.target.as_str() {
        "/live/2.ts" if request.earlier_requests == 0 => echo(request, out, 404, ""),
        _ => echo(request, out, 200, ""),
    });
    let setup = ClusterSetup::new(folder.path(), origin.url()).members(1, NODES);
    let cluster = setup.variable("SHOAL_SECRETS_DIR", secrets.path().to_str().unwrap()).start();
    let site = RecipeSite::set(&cluster, "video", &origin);
    let blocks = read_fenced_blocks(Path::new("../docs/web-sites.md"));
    let command = blocks.iter().find(|block| block.text.starts_with("shoal sign https://video."));
    let words: Vec<_> = command.unwrap().text.split_whitespace().skip(1).collect();
    let signed = run(shoal(&words).current_dir(secrets.path()));
    assert_eq!(signed.code, Some(0), "{}", signed.errors);
    let viewer = [("cookie", signed.output.trim())];
    site.assert_shared_by_guests("/live/part-", &format!("{}; ", viewer[0].1));

    let segment = site.get_hit("/live/1.ts", &viewer);
    assert!(!text(&segment).contains("signature"), "{}", text(&segment));
    assert_eq!(text(&site.get("/live/1.ts?CMCD=bl%3D100", &viewer)), text(&segment));
    assert_eq!(site.get("/live/1.ts", &[]).head.status, 403);
    assert_eq!(site.get("/other/1.ts", &viewer).head.status, 403);
    assert_eq!(site.get("/live/2.ts", &viewer).head.status, 404);
    assert_eq!(site.get("/live/2.ts", &viewer).head.status, 200);
    for query in ["_HLS_msn=7&_HLS_part=1", "_HLS_msn=7&_HLS_part=2&_HLS_skip=YES"] {
        let reload = site.get(&format!("/live/index.m3u8?{query}&CMCD=a"), &viewer);
        let line = format!("get /live/index.m3u8?{} ", query.to_lowercase());
        assert!(text(&reload).contains(&line), "{}", text(&reload));
    }
    let playlist = site.get_hit("/live/index.m3u8", &viewer);
    assert!(remaining_ttl_s(&playlist) <= 1, "{:?}", playlist.head);
    until("the next playlist", DEADLINE, || {
        (text(&site.get("/live/index.m3u8", &viewer)) != text(&playlist)).then_some(())
    });
}

#[test]
fn a_cdn_in_front_gets_hits_and_does_not_keep_a_stale_copy() {
    let cluster = share_cluster(NODES);
    let origin = ScriptedOrigin::start(|request, out| {
        let status =
            if request.target == "/news" && request.earlier_requests == 1 { 503 } else { 200 };
        echo(request, out, status, "cache-control: max-age=86400\r\n")
    });
    let site = RecipeSite::set(&cluster, "shield", &origin);
    site.assert_shared_with_address("/page-");
    site.get_hit("/news", &[]);
    let purged = cluster.control("node-0", &["purge", "--site", "shield", "--soft", "--yes"]);
    assert_eq!(purged.code, Some(0), "{}", purged.errors);

    let location = format!(
        "location / {{ proxy_pass {}; proxy_cache pages; proxy_set_header Host {}; \
         proxy_set_header X-Forwarded-Proto https; }}",
        cluster.edge_url(0),
        site.host
    );
    let cdn = Nginx::start_with_locations("", &location);
    for expected in ["version 0", "version 2"] {
        let page = Client::new(&cdn.url()).get("/news").unwrap();
        assert!(text(&page).starts_with(expected), "{}", text(&page));
    }
}

#[test]
fn recipes_instead_of_a_cdn_and_in_front_of_one_work() {
    let cluster = share_cluster(NODES);
    let origin = ScriptedOrigin::start(|request, out| echo(request, out, 200, ""));
    let site = RecipeSite::set(&cluster, "assets", &origin);
    site.assert_redirects_to_https();
    site.assert_shared_by_guests("/page-", "");
    site.await_coding("/page-0", "br");
    assert!(remaining_ttl_s(&site.get_hit("/photo.JPG", &[])) > 3_600);

    let cdn = ScriptedOrigin::start(|request, out| {
        echo(
            request,
            out,
            200,
            "cache-control: max-age=600\r\nage: 100\r\nset-cookie: __cf_bm=1\r\n",
        )
    });
    let site = RecipeSite::set(&cluster, "offload", &cdn);
    site.assert_shared_by_guests("/file-", "");
    let file = site.get_hit("/file-0", &[]);
    assert!(remaining_ttl_s(&file) <= 500 && file.head.header("set-cookie").is_empty());
}
