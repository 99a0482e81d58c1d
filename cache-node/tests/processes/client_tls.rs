//! Tests a node that selects certificates by SNI, behind a load balancer with the PROXY protocol.

use std::fs;
use std::io::{self, Read, Write};
use std::net::TcpStream;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use rustls::{ClientConfig, ClientConnection, RootCertStore, StreamOwned};
use rustls_pki_types::CertificateDer;
use serde_json::json;

use crate::common::{ClusterSetup, Origin, free_port, run, send_sighup, shoal, turn, until};

const DEADLINE: Duration = Duration::from_secs(60);

/// Writes a self-signed certificate as `HOST.crt` and `HOST.key`.
fn write_certificate(folder: &Path, host: &str) -> CertificateDer<'static> {
    let made = rcgen::generate_simple_self_signed([host.to_owned()]).unwrap();
    fs::write(folder.join(format!("{host}.crt")), made.cert.pem()).unwrap();
    fs::write(folder.join(format!("{host}.key")), made.signing_key.serialize_pem()).unwrap();
    made.cert.der().clone()
}

/// Requests a page as a load balancer does that relays TLS, and returns the start of the response.
fn request(port: u16, host: &str, trusted: &CertificateDer<'static>) -> io::Result<String> {
    let mut roots = RootCertStore::empty();
    roots.add(trusted.clone()).unwrap();
    let provider = shoal_base::tls::provider();
    let builder =
        ClientConfig::builder_with_provider(provider).with_safe_default_protocol_versions();
    let config = builder.unwrap().with_root_certificates(roots).with_no_client_auth();
    let session = ClientConnection::new(Arc::new(config), host.to_owned().try_into().unwrap());
    let mut tcp = TcpStream::connect(("127.0.0.1", port))?;
    tcp.set_read_timeout(Some(DEADLINE))?;
    tcp.write_all(b"PROXY TCP4 192.0.2.7 127.0.0.1 4711 443\r\n")?;
    let mut stream = StreamOwned::new(session.unwrap(), tcp);
    write!(stream, "GET /o/100/a HTTP/1.1\r\nHost: {host}\r\nUser-Agent: b/1\r\n\r\n")?;
    let mut start = [0; 12];
    stream.read_exact(&mut start)?;
    Ok(String::from_utf8_lossy(&start).into_owned())
}

#[test]
fn certificates_are_added_while_running_and_proxied_clients_are_logged() {
    let _turn = turn();
    let folder = tempfile::tempdir().unwrap();
    let origin = Origin::start(&[]);
    let port = free_port();
    let certificates = folder.path().join("tls");
    let log = folder.path().join("access.log");
    fs::create_dir(&certificates).unwrap();
    let shop = write_certificate(&certificates, "shop.test");
    fs::write(certificates.join("broken.key"), "hunter2").unwrap();
    let cluster = ClusterSetup::new(folder.path(), origin.url()).members(1, 1).start();
    let hosts = ["shop.test", "blog.test"];
    let site = json!({ "hosts": hosts, "origin": origin.url(), "https": { "redirect": true } });
    cluster.call("node-0", "PUT", "/v1/sites/web", &site);
    let keys = format!(
        "tls = {{ listen = \"127.0.0.1:{port}\", dir = {certificates:?} }}\n\
         proxy_protocol_from = [\"127.0.0.1\"]\naccess_log = {log:?}\n\
         access_log_format = \"combined\"\naccess_log_addresses = \"full\""
    );
    let node = cluster.restart_with("node-0", "edge", &keys);
    let wait_until_served = |host: &str, trusted: &CertificateDer<'static>| {
        until(host, DEADLINE, || request(port, host, trusted).ok().filter(|it| it.ends_with("200")))
    };
    wait_until_served("shop.test", &shop);

    let config = cluster.config_file("node-0");
    let checked = run(shoal(&["node", "--check", "--config"]).arg(config));
    assert_eq!(checked.code, Some(64), "{}", checked.errors);
    assert!(checked.errors.contains("broken.key is not a PEM file"), "{}", checked.errors);

    let blog = write_certificate(&certificates, "blog.test");
    send_sighup(node.pid());
    wait_until_served("blog.test", &blog);
    wait_until_served("shop.test", &shop);
    until("the broken files are logged", DEADLINE, || {
        send_sighup(node.pid());
        node.log().contains("broken.key is not a PEM file").then_some(())
    });
    let line = until("a request is logged", DEADLINE, || {
        Some(fs::read_to_string(&log).ok()?.split_once('\n')?.0.to_owned())
    });
    assert!(line.starts_with("192.0.2.7 - - [") && line.ends_with(" \"-\" \"b/1\""), "{line}");
}
