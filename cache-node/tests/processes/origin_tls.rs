//! Tests a site's CA, server name and client certificate against an nginx that requests a client
//! certificate.

use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use serde_json::json;

use crate::common::{Client, ClusterSetup, turn, until};
use crate::nginx::Nginx;
use crate::redirects::set_site;

/// Writes a self-signed certificate for `host` to `NAME.pem`, and its key to `NAME.key`.
pub(crate) fn write_certificate(folder: &Path, name: &str, host: &str) {
    let mut params = rcgen::CertificateParams::new([host.to_owned()]).unwrap();
    params.distinguished_name.push(rcgen::DnType::CommonName, name);
    let key = rcgen::KeyPair::generate().unwrap();
    fs::write(folder.join(format!("{name}.pem")), params.self_signed(&key).unwrap().pem()).unwrap();
    fs::write(folder.join(format!("{name}.key")), key.serialize_pem()).unwrap();
}

#[test]
fn each_site_connects_with_its_own_tls_settings() {
    let _turn = turn();
    let folder = tempfile::tempdir().unwrap();
    let at = folder.path().display();
    let folder = folder.path();
    write_certificate(folder, "origin", "origin.test");
    write_certificate(folder, "ann", "ann.test");
    let locations = format!(
        "ssl_certificate {at}/origin.pem;\nssl_certificate_key {at}/origin.key;\n\
         ssl_verify_client optional_no_ca;\nexpires off;\n\
         location / {{ return 200 \"$ssl_server_name $ssl_client_s_dn $server_protocol\"; }}"
    );
    let nginx = Nginx::start_with_locations("ssl http2", &locations);
    let origin = format!("https://127.0.0.1:{}", nginx.port());
    let setup = ClusterSetup::new(&folder.join("cluster"), &origin).members(1, 1);
    let cluster = setup.variable("SHOAL_SECRETS_DIR", &at.to_string()).start();
    let get = |host: &str| {
        let reply = Client::for_host(cluster.edge_url(0), host).get("/").unwrap();
        String::from_utf8_lossy(&reply.body).lines().next().unwrap_or_default().to_owned()
    };
    let ca = "origin.pem";
    let name = "origin.test";
    let refused = "502 Bad Gateway: origin unreachable";
    let ann =
        json!({ "ca": ca, "server_name": name, "client_cert": "ann.pem", "client_key": "ann.key" });
    for (site, tls, http2, expected) in [
        ("ann", ann.clone(), false, "origin.test CN=ann HTTP/1.1"),
        ("http2", ann.clone(), true, "origin.test CN=ann HTTP/2.0"),
        ("nobody", json!({ "ca": ca, "server_name": name }), false, "origin.test  HTTP/1.1"),
        ("no-name", json!({ "ca": ca }), false, refused),
        ("no-ca", json!({ "server_name": name }), false, refused),
        (
            "no-file",
            json!({ "ca": ca, "server_name": name, "client_cert": "gone" }),
            false,
            refused,
        ),
    ] {
        let keys = json!({ "name": site, "hosts": [site], "origin": origin, "origin_tls": tls, "http2": http2 });
        set_site(&cluster, folder, &keys);
        assert_eq!(get(site), expected, "{site}");
    }
    let deadline = Duration::from_secs(20);
    write_certificate(folder, "bob", "bob.test");
    for ending in ["pem", "key"] {
        fs::rename(folder.join(format!("bob.{ending}")), folder.join(format!("ann.{ending}")))
            .unwrap();
    }
    until("the new certificate is used", deadline, || get("ann").contains("CN=bob").then_some(()));
    fs::write(folder.join("ann.key.hosts"), "127.0.0.1").unwrap();
    until("the server name must be listed", deadline, || (get("ann") == refused).then_some(()));
    fs::write(folder.join("ann.key.hosts"), "127.0.0.1 origin.test").unwrap();
    until("the server name is listed", deadline, || get("ann").contains("CN=bob").then_some(()));
    for (host, expected) in [("origin.test", "origin.test CN=bob HTTP/1.1"), ("b.test", refused)] {
        let keys = json!({ "name": host, "hosts": [host], "origin": origin, "origin_tls": ann, "origin_host": host });
        set_site(&cluster, folder, &keys);
        assert_eq!(get(host), expected, "{host}");
    }
    fs::write(folder.join("ann.key.hosts"), "other.test").unwrap();
    until("the key is limited to its hosts", deadline, || (get("ann") == refused).then_some(()));
}

#[test]
fn certificates_with_the_defaults_of_openssl_are_accepted() {
    let _turn = turn();
    let folder = tempfile::tempdir().unwrap();
    let at = folder.path().display();
    let folder = folder.path();
    let request = "req -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes";
    let address = "-addext subjectAltName=IP:127.0.0.1";
    // The origin's certificate is marked as a CA. Before OpenSSL 3.2, the client's has version 1.
    for line in [
        format!("{request} -x509 -subj /CN=origin {address} -keyout origin.key -out origin.pem"),
        format!("{request} -subj /CN=ann -keyout ann.key -out ann.csr"),
        "x509 -req -in ann.csr -signkey ann.key -out ann.pem".to_owned(),
    ] {
        let made = Command::new("openssl").args(line.split(' ')).current_dir(folder).output();
        assert!(made.unwrap().status.success(), "{line}");
    }
    let locations = format!(
        "ssl_certificate {at}/origin.pem;\nssl_certificate_key {at}/origin.key;\n\
         ssl_verify_client optional_no_ca;\nlocation / {{ return 200 $ssl_client_s_dn; }}"
    );
    let nginx = Nginx::start_with_locations("ssl http2", &locations);
    let origin = format!("https://127.0.0.1:{}", nginx.port());
    let setup = ClusterSetup::new(&folder.join("cluster"), &origin).members(1, 1);
    let cluster = setup.variable("SHOAL_SECRETS_DIR", &at.to_string()).start();
    let tls = json!({ "ca": "origin.pem", "client_cert": "ann.pem", "client_key": "ann.key" });
    let keys = json!({ "name": "ann", "hosts": ["ann"], "origin": origin, "origin_tls": tls });
    set_site(&cluster, folder, &keys);
    let reply = Client::for_host(cluster.edge_url(0), "ann").get("/").unwrap();
    assert_eq!(String::from_utf8_lossy(&reply.body), "CN=ann");
}
