//! Tests the limits on a site's secret: which servers receive it, what a client can do with it, and
//! that no response reveals it.

use std::io::Write;
use std::net::TcpStream;

use super::{LoginFixture, PASSWORD, write_response};
use crate::common::{AfterReply, Client, Reply, ScriptedOrigin, ScriptedRequest, turn};

/// The token is in lower case, because the scripted origin records and echoes request heads in
/// lower case.
const TOKEN: &str = "hf_4711token";
const OPEN: &str = "credentials.secret=login credentials.everyone_may_read=true";

fn serve_plain(_: &ScriptedRequest, out: &mut TcpStream) -> std::io::Result<AfterReply> {
    write_response(out, "200 OK", "", b"content")
}

fn get_with(bench: &LoginFixture, site: &str, target: &str, headers: &[(&str, &str)]) -> Reply {
    let mut client = Client::for_host(bench.cluster.edge_url(0), &format!("{site}.test"));
    client.request("GET", target, headers).unwrap()
}

#[test]
fn a_client_cannot_change_what_the_secret_does() {
    let _turn = turn();
    let origin = ScriptedOrigin::start(serve_plain);
    let bench = LoginFixture::new(&origin, 1);
    bench.write_secret("login", TOKEN);
    let more = "credentials.scheme=bearer credentials.paths=[\"/pub/*\",\"/api/*\"] \
                path=[{prefix=\"/api/\",bypass=true}] upgrade.protocols=[\"websocket\"] \
                key.headers=[\"x-theme\"] request_headers.set.x-own=site";
    bench.set_site("api", origin.url(), &format!("{OPEN} {more}"));
    let sent = |target: &str, headers: &[(&str, &str)]| {
        get_with(&bench, "api", target, headers);
        origin.requests_for(target).pop().unwrap()
    };
    let foreign = [
        "sudo",
        "impersonate-user",
        "x-original-url",
        "x-amz-copy-source",
        "cookie",
        "x_http_method",
        "x-http-method-override",
        "x-method-override",
    ];
    let mut headers = vec![("x-theme", "dark"), ("accept", "a/b"), ("upgrade", "h2c")];
    headers.extend(foreign.map(|name| (name, "chosen")));
    for target in ["/pub/a", "/api/a"] {
        let received = sent(target, &headers);
        assert!(received.header("authorization").contains(TOKEN), "{}", received.head);
        assert!(
            !received.head.contains("chosen") && !received.head.contains("h2c"),
            "{}",
            received.head
        );
        let kept = ["x-theme", "accept", "x-own"].map(|name| received.header(name));
        assert_eq!(kept, ["dark", "a/b", "site"]);
    }
    for (target, headers) in [
        ("/pub/b?_method=DELETE", &[][..]),
        ("/pub/c", &[("connection", "upgrade"), ("upgrade", "websocket")]),
        ("/pub/b?sudo=root", &[]),
        ("/private", &[]),
        ("/pub/../private", &[]),
        ("/pub/%2e%2e%2fprivate", &[]),
    ] {
        assert_eq!(sent(target, headers).header("authorization"), "", "{target} {headers:?}");
    }
}

/// Echoes the request back, in the part of the response that the path selects.
fn echo_request(request: &ScriptedRequest, out: &mut TcpStream) -> std::io::Result<AfterReply> {
    let head = &request.head;
    let quote =
        format!("{} {}", request.header("authorization"), request.header("x-amz-security-token"));
    let lines = format!("x-was: {quote}\r\nset-cookie: sid=of-the-site\r\nx-error-code: Gated\r\n");
    match request.target.trim_start_matches("/bucket") {
        "/s3" => {
            let body = format!("<Error><Code>NoSuchKey</Code><Request>{head}</Request></Error>");
            write_response(out, "404 Not Found", &lines, body.as_bytes())
        }
        "/registry" => {
            let body = format!("{{\"errors\":[{{\"code\":\"DENIED\",\"detail\":{head:?}}}]}}");
            write_response(out, "403 Forbidden", &lines, body.as_bytes())
        }
        "/page" => write_response(out, "500 Oops", &lines, head.as_bytes()),
        "/moved" => {
            write_response(out, "302 Found", &format!("{lines}location: /b\r\n"), head.as_bytes())
        }
        "/location" => {
            write_response(out, "302 Found", &format!("location: /b?was={quote}\r\n"), b"")
        }
        "/debug" => write_response(out, "200 OK", "", head.as_bytes()),
        _ => {
            write!(out, "HTTP/1.1 103 Early Hints\r\n{lines}\r\n")?;
            write!(
                out,
                "HTTP/1.1 200 OK\r\n{lines}transfer-encoding: chunked\r\ntrailer: x-was\r\n"
            )?;
            write!(out, "\r\n7\r\ncontent\r\n0\r\nx-was: {quote}\r\n\r\n")?;
            Ok(AfterReply::Keep)
        }
    }
}

/// Returns every byte of the response, even if it is aborted.
fn raw_response(bench: &LoginFixture, site: &str, target: &str) -> String {
    let address = bench.cluster.edge_url(0).trim_start_matches("http://");
    let mut stream = TcpStream::connect(address).unwrap();
    let lines = format!("host: {site}.test\r\nte: trailers\r\nconnection: close");
    write!(stream, "GET {target} HTTP/1.1\r\n{lines}\r\n\r\n").unwrap();
    let mut bytes = Vec::new();
    drop(std::io::Read::read_to_end(&mut stream, &mut bytes));
    String::from_utf8_lossy(&bytes).into_owned()
}

#[test]
fn no_response_reveals_the_secret() {
    let _turn = turn();
    let origin = ScriptedOrigin::start(echo_request);
    let bench = LoginFixture::new(&origin, 1);
    bench.write_secret("login", TOKEN);
    bench.write_secret("key", &format!("id:secret:{TOKEN}"));
    bench.set_site("hub", origin.url(), &format!("{OPEN} credentials.scheme=bearer"));
    let more = "credentials.scheme=s3 credentials.secret=key bypass=true";
    bench.set_site("bucket", origin.url(), &format!("credentials.everyone_may_read=true {more}"));
    for site in ["hub", "bucket"] {
        for (target, parts) in [
            ("/s3", &["1.1 404", "<Code>NoSuchKey</Code>"][..]),
            ("/registry", &["1.1 403", "\"code\":\"DENIED\""]),
            ("/page", &["1.1 500", "x-error-code: Gated"]),
            ("/moved", &["1.1 302", "location: /b"]),
            ("/location", &["1.1 502"]),
            ("/debug", &[]),
            ("/content", &["1.1 200", "\r\ncontent\r\n"]),
        ] {
            let target = &format!("/bucket{target}");
            let text = raw_response(&bench, site, target);
            assert!(!origin.requests_for(target).is_empty(), "{target}");
            assert!(parts.iter().all(|part| text.contains(part)), "{site}{target}: {text}");
            assert!(!text.contains(TOKEN) && !text.contains("of-the-site"), "{target}: {text}");
        }
    }
    bench.assert_no_leak(&[TOKEN]);
}

#[test]
fn the_password_reaches_only_servers_that_site_and_owner_list() {
    let _turn = turn();
    let other = ScriptedOrigin::start(serve_plain);
    let elsewhere = format!("location: {}/stolen\r\n", other.url());
    let tokens = ScriptedOrigin::start(move |request, out| {
        if request.target.contains("moved") {
            write_response(out, "307 Temporary Redirect", &elsewhere, b"")
        } else {
            write_response(out, "200 OK", "", b"{\"token\":\"issued\"}")
        }
    });
    let challenge = format!(
        "www-authenticate: Bearer realm=\"{}/token\",scope=\"repository:all:pull,push\"\r\n",
        tokens.url()
    );
    let origin = ScriptedOrigin::start(move |asked, out| match asked.header("authorization") {
        "bearer issued" => serve_plain(asked, out),
        _ => write_response(out, "401 Unauthorized", &challenge, b""),
    });
    let bench = LoginFixture::new(&origin, 1);
    let set = |site: &str, hosts: &str, more: &str| {
        bench.write_secret(site, PASSWORD);
        bench.write_secret(&format!("{site}.hosts"), hosts);
        let credentials = "credentials.scheme=registry credentials.everyone_may_read=true";
        bench.set_site(
            site,
            origin.url(),
            &format!("{credentials} credentials.secret={site}{more}"),
        );
    };
    let listed = " credentials.token_hosts=[\"127.0.0.1\"]";
    let manifest = "/v2/app/manifests/1";
    set("port", "127.0.0.1", "");
    assert_eq!(bench.status("port", manifest), 401, "another port is another server");
    set("realm", origin.url(), listed);
    assert_eq!(bench.status("realm", manifest), 401);
    assert!(bench.log().contains("realm.hosts"), "{}", bench.log());
    set("more", origin.url(), &format!(" more_origins=[{:?}]", other.url()));
    assert_eq!(bench.status("more", manifest), 502);
    let registries = format!(" registries=[\"r={}\"] credentials.registries.r=ns", other.url());
    set("ns", origin.url(), &registries);
    assert_eq!(bench.status("ns", &format!("{manifest}?ns=r")), 502);
    assert_eq!(tokens.requests(), 0);

    set("right", &format!("{} {}", origin.url(), tokens.url()), listed);
    assert_eq!(bench.status("right", manifest), 200);
    assert_eq!(tokens.requests_for("/token?scope=repository:app:pull").len(), 1);
    assert_eq!(bench.status("right", "/v2/moved/manifests/1"), 401);
    assert_eq!((tokens.requests(), other.requests()), (2, 0));
}

/// A listed address may be a gateway that routes by `Host` to the servers of several owners.
#[test]
fn a_secret_is_sent_only_with_a_host_that_its_owner_lists() {
    let _turn = turn();
    let origin = ScriptedOrigin::start(serve_plain);
    let bench = LoginFixture::new(&origin, 1);
    for (site, routing, hosts, status) in [
        ("other", "origin_host=other.test", "own.test", 502),
        ("client", "host_header=client", "own.test", 502),
        ("own", "origin_host=own.test:8443", "https://own.test", 200),
        ("listed", "host_header=client", "*.test", 200),
    ] {
        bench.write_secret(site, PASSWORD);
        bench.write_secret(&format!("{site}.hosts"), &format!("{} {hosts}", origin.url()));
        let credentials = "credentials.scheme=basic credentials.everyone_may_read=true";
        let keys = format!("{credentials} credentials.secret={site} {routing}");
        bench.set_site(site, origin.url(), &keys);
        let target = format!("/{site}");
        assert_eq!(bench.status(site, &target), status, "{site}");
        assert_eq!(origin.requests_for(&target).is_empty(), status == 502, "{site}");
    }
    assert!(bench.log().contains("is not for origin_host"), "{}", bench.log());
}
