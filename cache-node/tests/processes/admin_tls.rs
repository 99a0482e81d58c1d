//! Tests admin listeners with HTTPS, which protects the tokens that callers send.

use std::fs;
use std::path::Path;
use std::time::Duration;

use serde_json::Value;

use crate::common::{
    Client, Cluster, ClusterSetup, FinishedCommand, Origin, Process, run, send_sighup, shoal, turn,
    until,
};

/// The deadline for a member to respond and for a new certificate to be loaded.
const DEADLINE: Duration = Duration::from_secs(30);

/// Restarts a member with TLS on its admin listener, using the certificate and key in `folder`.
fn restart_with_tls(cluster: &Cluster, name: &str, folder: &Path) -> Process {
    cluster.stop_member(name);
    let file = cluster.config_file(name);
    let text = fs::read_to_string(&file).unwrap();
    let [cert, key] = ["cert.pem", "key.pem"].map(|file| folder.join(file).display().to_string());
    fs::write(&file, format!("{text}\n[admin.tls]\ncert = {cert:?}\nkey = {key:?}\n")).unwrap();
    cluster.launch(name)
}

struct AdminCaller<'a> {
    cluster: &'a Cluster,
    ca: &'a Path,
}

impl AdminCaller<'_> {
    fn run_command(&self, scheme: &str, name: &str, command: &[&str]) -> FinishedCommand {
        let url = self.cluster.admin_url(name).replace("http://", scheme);
        run(shoal(command).args(["--admin", &url, "--admin-ca", self.ca.to_str().unwrap()]))
    }

    fn assert_refused(&self, scheme: &str, name: &str, expected: &str) {
        let finished = self.run_command(scheme, name, &["status"]);
        assert_eq!(finished.code, Some(1), "{}", finished.output);
        assert!(finished.errors.contains(expected), "{}", finished.errors);
    }
}

#[test]
fn commands_and_members_speak_https_to_admin_listeners() {
    let _turn = turn();
    let folder = tempfile::tempdir().unwrap();
    let origin = Origin::start(&[]);
    let cluster = ClusterSetup::new(folder.path(), origin.url()).members(1, 1).start();
    let ca = cluster.data_dir().join("ca/ca.pem");
    let caller = AdminCaller { cluster: &cluster, ca: &ca };
    // The member's own certificate is sufficient.
    let _node = restart_with_tls(&cluster, "node-0", &cluster.data_dir().join("node-0/tls"));
    until("the node shows both members by HTTPS", DEADLINE, || {
        let finished = caller.run_command("https://", "node-0", &["status", "--json"]);
        let status: Value = serde_json::from_str(&finished.output).ok()?;
        (status["members"].as_array()?.len() == 2).then_some(())
    });

    // Other members also reach this listener over HTTPS.
    let shown = until("the super-node shows the node's figures", DEADLINE, || {
        let reply = Client::new(cluster.admin_url("super-0")).get("/cluster").ok()?;
        let report: Value = serde_json::from_slice(&reply.body).unwrap();
        let members = report["members"].as_array()?.clone();
        members
            .into_iter()
            .find(|member| member["name"] == "node-0" && !member["cached_bytes"].is_null())
    });
    assert!(shown["admin_address"].as_str().unwrap().starts_with("https://"), "{shown}");

    let token = cluster.data_dir().join("admin-token");
    let url = format!("{}/a", cluster.edge_url(0));
    let purge = ["purge", &url, "--token-file", token.to_str().unwrap()];
    let purged = caller.run_command("https://", "node-0", &purge);
    assert_eq!(purged.code, Some(0), "{}", purged.errors);

    caller.assert_refused("http://", "node-0", "write https://");
    caller.assert_refused("https://", "super-0", "write http://");
    let url = cluster.admin_url("node-0").replace("http://", "https://");
    let without_ca = run(&mut shoal(&["status", "--admin", &url]));
    assert!(without_ca.errors.contains("--admin-ca"), "{}", without_ca.errors);
    let missing = run(&mut shoal(&["status", "--admin", &url, "--admin-ca", "/none"]));
    assert_eq!(missing.code, Some(64), "{}", missing.errors);
}

#[test]
fn a_new_certificate_is_served_without_a_restart() {
    let _turn = turn();
    let folder = tempfile::tempdir().unwrap();
    let origin = Origin::start(&[]);
    let cluster = ClusterSetup::new(folder.path(), origin.url()).members(1, 1).start();
    // The certificates are self-signed, so each is its own CA.
    let names = ["member.shoal.internal".to_owned()];
    let issue = || rcgen::generate_simple_self_signed(names.clone()).unwrap();
    let cas = ["old.pem", "new.pem"].map(|name| folder.path().join(name));
    let install_certificate = |ca: &Path| {
        let made = issue();
        fs::write(ca, made.cert.pem()).unwrap();
        fs::write(folder.path().join("cert.pem"), made.cert.pem()).unwrap();
        fs::write(folder.path().join("key.pem"), made.signing_key.serialize_pem()).unwrap();
    };
    let is_accepted = |ca: &Path| {
        AdminCaller { cluster: &cluster, ca }.run_command("https://", "node-0", &["status"]).code
            == Some(0)
    };
    install_certificate(&cas[0]);
    let node = restart_with_tls(&cluster, "node-0", folder.path());
    until("the listener answers", DEADLINE, || is_accepted(&cas[0]).then_some(()));
    install_certificate(&cas[1]);
    send_sighup(node.pid());
    until("the new certificate is served", DEADLINE, || is_accepted(&cas[1]).then_some(()));
    assert!(!is_accepted(&cas[0]), "the old certificate is still served");
}
