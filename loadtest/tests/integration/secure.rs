//! Tests for HTTP/2 and TLS against a real node and against servers that lack them, and for admin
//! listeners over HTTPS.

use std::{
    fs::OpenOptions,
    io::Write,
    net::TcpListener,
    path::{Path, PathBuf},
    time::Duration,
};

use shoal_load::{
    cluster::setup::{self, UpOptions},
    process::ManagedProcess,
};
use shoal_node::admin::{Trust, client};
use tokio::net::TcpStream;

use crate::support::{LoadtestOutput, RunningTestOrigin, SEED, loadtest};

const NAME: &str = "localhost";

/// A node with TLS enabled, with its super-node and origin. All stop on drop.
struct TlsNodeFixture {
    plain: String,
    tls: String,
    cert: PathBuf,
    /// The node's admin listener, which speaks HTTPS with the member's own certificate.
    admin: String,
    /// Where `shoal up` keeps the cluster's files.
    tier: PathBuf,
    origin: RunningTestOrigin,
    _members: Vec<ManagedProcess>,
}

impl TlsNodeFixture {
    async fn start(folder: &Path) -> Self {
        let program = Path::new(env!("CARGO_BIN_EXE_shoal-loadtest")).with_file_name("shoal");
        let origin = RunningTestOrigin::plain().await;
        let options = UpOptions {
            program: program.clone(),
            folder: folder.to_owned(),
            super_nodes: 1,
            nodes: 1,
            origin: Some(origin.url()),
            insecure: false,
            extra_args: Vec::new(),
        };
        let facts = setup::prepare_cluster(&options).await.unwrap();
        let (cert, key) = certificate(folder);
        let free = TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap();
        let config = |name: &str| folder.join("tier").join(name).join("config.toml");
        let mut file = OpenOptions::new().append(true).open(config("node-0")).unwrap();
        let cert_text = cert.display();
        let key_text = key.display();
        writeln!(file, "[edge.tls]\nlisten = \"{free}\"\ncert = \"{cert_text}\"").unwrap();
        writeln!(file, "key = \"{key_text}\"").unwrap();
        let tier = folder.join("tier");
        let tls_dir = tier.join("node-0/tls").display().to_string();
        writeln!(file, "[admin.tls]\ncert = \"{tls_dir}/cert.pem\"\nkey = \"{tls_dir}/key.pem\"")
            .unwrap();
        let members = ["super-0", "node-0"].map(|name| {
            let config = config(name).display().to_string();
            let words = ["node", "--config", &config, "--exit-with-parent"];
            ManagedProcess::start(name, &program, &words, &folder.join("log"), false).unwrap()
        });
        let plain = facts.nodes[0].edge.clone().unwrap();
        let secure = Self {
            plain: plain.clone(),
            tls: format!("https://{free}"),
            cert,
            admin: facts.nodes[0].admin.replace("http://", "https://"),
            tier,
            origin,
            _members: members.into(),
        };
        for address in [&free.to_string(), plain.strip_prefix("http://").unwrap()] {
            while TcpStream::connect(address).await.is_err() {
                tokio::time::sleep(Duration::from_millis(50)).await;
            }
        }
        secure
    }

    async fn run(&self, edge: &str, flags: &str) -> LoadtestOutput {
        let line = format!(
            "run --edge {edge} --seed {SEED} --duration 1s --rate 60 --objects 10 --sizes \
             1000:50,100000:50 --ranges 30 --conditionals 30 {flags} --json"
        );
        loadtest(&line).await
    }
}

fn certificate(folder: &Path) -> (PathBuf, PathBuf) {
    let certified = rcgen::generate_simple_self_signed([NAME.to_owned()]).unwrap();
    let cert = folder.join("edge.pem");
    let key = folder.join("edge.key");
    std::fs::write(&cert, certified.cert.pem()).unwrap();
    std::fs::write(&key, certified.signing_key.serialize_pem()).unwrap();
    (cert, key)
}

#[tokio::test]
async fn a_node_is_loaded_over_tls_and_http2() {
    let folder = tempfile::tempdir().unwrap();
    let secure = TlsNodeFixture::start(folder.path()).await;
    let trusted = format!("--cacert {} --host {NAME}", secure.cert.display());
    // The certificate is for a name but the edge is an IP address, so `--host` supplies the name.
    for (edge, flags) in [
        (&secure.tls, trusted.clone()),
        (&secure.tls, format!("{trusted} --http2")),
        (&secure.tls, "--insecure".to_owned()),
        (&secure.tls, "--insecure --http2 --connections 3".to_owned()),
        (&secure.plain, "--http2".to_owned()),
        (&secure.plain, "--http2 --closed 4".to_owned()),
    ] {
        let output = secure.run(edge, &flags).await;
        assert_eq!(output.code, 0, "{edge} {flags}: {output:?}");
        let report = output.json();
        assert!(report["requests"]["verified"].as_u64().unwrap() > 30, "{flags}: {report}");
        assert_eq!(report["edges"][0]["edge"], **edge, "{flags}");
    }
    for (flags, wanted) in [
        (String::new(), "certificate"),
        (format!("--cacert {}", secure.cert.display()), "certificate"),
        (format!("--cacert {} --host other.test", secure.cert.display()), "certificate"),
    ] {
        let output = secure.run(&secure.tls, &flags).await;
        assert_eq!(output.code, 2, "{flags}: {output:?}");
        let report = output.json();
        assert_eq!(report["requests"]["verified"], 0, "{flags}");
        assert_eq!(report["failures"][0]["count"], report["requests"]["due"], "{flags}");
        let examples = report["failure_examples"].to_string();
        assert!(examples.contains(wanted), "{flags}: {examples}");
    }
}

#[tokio::test]
async fn purges_and_uploads_reach_admin_listeners_by_https() {
    let folder = tempfile::tempdir().unwrap();
    let secure = TlsNodeFixture::start(folder.path()).await;
    let ca = secure.tier.join("ca/ca.pem");
    let trust = Trust::CaFile(ca.clone());
    let ready = || client::get((&secure.admin, &trust), "/readyz", Duration::from_secs(5));
    while !ready().await.is_ok_and(|(status, _)| status == 200) {
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    let token = secure.tier.join("admin-token");
    let flags = format!(
        "--origin {} --admins {} --token-file {} --purge-every 200ms --max-origin-ratio 100",
        secure.origin.url(),
        secure.admin,
        token.display()
    );
    // The exit code is not checked, because the first purge after a start takes longer than the
    // run.
    let output = secure.run(&secure.plain, &format!("{flags} --admin-ca {}", ca.display())).await;
    let report = output.json();
    assert!(report["purges"]["acknowledged"].as_u64().unwrap() > 0, "{}", report["purges"]);
    assert_eq!(report["purges"]["failed"], 0, "{}", report["purges"]);
    assert_eq!(report["uploads"]["bytes"].as_array().map(Vec::len), Some(1), "{report}");

    // The system's CAs did not issue the admin listener's certificate.
    let report = secure.run(&secure.plain, &flags).await.json();
    assert_eq!(report["purges"]["acknowledged"], 0, "{}", report["purges"]);
    assert!(report["purges"]["reasons"].to_string().contains("--admin-ca"), "{report}");
    assert!(report["uploads"].is_null(), "{}", report["uploads"]);
}

#[tokio::test]
async fn http2_run_fails_against_an_http1_server() {
    let origin = RunningTestOrigin::plain().await;
    let line = format!("run --edge {} --seed {SEED} --duration 500ms --http2 --json", origin.url());
    let output = loadtest(&line).await;
    assert_eq!(output.code, 2, "an HTTP/1.1 server passed as HTTP/2: {output:?}");
    assert_eq!(output.json()["requests"]["verified"], 0);
}

#[tokio::test]
async fn invalid_cacert_is_reported_before_the_run() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("ca.pem");
    let origin = RunningTestOrigin::plain().await;
    let line = format!("run --edge {} --cacert {}", origin.url(), file.display());
    let output = loadtest(&line).await;
    assert!(
        output.code == 1 && output.err.contains("give a PEM file of certificates"),
        "{output:?}"
    );
    std::fs::write(&file, "no certificate").unwrap();
    let output = loadtest(&line).await;
    assert!(output.code == 1 && output.err.contains("is not a PEM file"), "{output:?}");
}
