//! Tests member certificates that have expired, or expire while the members run. The affected
//! member logs the file, the date and the remedy, and loads a new certificate without a restart. Also
//! tests the replacement of the CA.

#![expect(clippy::disallowed_methods, reason = "certificates are issued for the current time")]

use std::fs;
use std::ops::Range;
use std::thread;
use std::time::{Duration, SystemTime};

use rcgen::{
    BasicConstraints, CertificateParams, CertifiedIssuer, ExtendedKeyUsagePurpose, IsCa, KeyPair,
};

use serde_json::Value;

use crate::clocks::WrongClock;
use crate::common::{
    Client, Cluster, ClusterSetup, Origin, Process, run, send_sighup, shoal, turn, until,
};

/// The deadline for members to notice a change and to connect to one another.
const DEADLINE: Duration = Duration::from_secs(60);
const HOUR: Duration = Duration::from_secs(3_600);
/// The life of a certificate that expires when the test advances the members' clock.
const SHORT_LIFE: Duration = Duration::from_secs(300);

/// The test's own CA, independent of the one that `shoal up` creates.
struct TestIssuer(CertifiedIssuer<'static, KeyPair>);

impl TestIssuer {
    fn new() -> Self {
        let mut params = CertificateParams::default();
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        Self(CertifiedIssuer::self_signed(params, KeyPair::generate().unwrap()).unwrap())
    }

    /// Issues a member a certificate that is valid for the two hours before `end`.
    fn issue(&self, cluster: &Cluster, name: &str, end: SystemTime) {
        self.issue_without_ca(cluster, name, end - 2 * HOUR..end);
        fs::write(cluster.data_dir().join(name).join("tls/ca.pem"), self.0.pem()).unwrap();
    }

    fn issue_without_ca(&self, cluster: &Cluster, name: &str, validity: Range<SystemTime>) {
        let names = [format!("{name}.node.shoal.internal"), "member.shoal.internal".to_owned()];
        let mut params = CertificateParams::new(names).unwrap();
        params.extended_key_usages =
            vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
        params.use_authority_key_identifier_extension = true;
        params.not_before = validity.start.into();
        params.not_after = validity.end.into();
        let key = KeyPair::generate().unwrap();
        let certificate = params.signed_by(&key, &self.0).unwrap();
        let tls = cluster.data_dir().join(name).join("tls");
        fs::write(tls.join("key.pem"), key.serialize_pem()).unwrap();
        fs::write(tls.join("cert.pem"), certificate.pem()).unwrap();
    }
}

/// Formats a time as log messages do: `Jan  2 03:04:05 2030 +00:00`.
fn format_time(at: SystemTime) -> String {
    let seconds = at.duration_since(SystemTime::UNIX_EPOCH).unwrap().as_secs();
    let time = x509_parser::time::ASN1Time::from_timestamp(seconds.try_into().unwrap());
    time.unwrap().to_string()
}

/// Whether a line of `text` names the member's certificate file, its expiry time and the remedy.
fn explains_expiry(text: &str, cluster: &Cluster, name: &str, end: SystemTime) -> bool {
    let file = cluster.data_dir().join(name).join("tls/cert.pem");
    let expected = [
        format!("cluster.tls.cert {}", file.display()),
        format!("to {}", format_time(end)),
        "issue it again".to_owned(),
    ];
    text.lines().any(|line| expected.iter().all(|part| line.contains(part)))
}

/// Whether the super-node's admin listener reports the node as up.
fn is_up(cluster: &Cluster, name: &str) -> bool {
    let reply = Client::new(cluster.admin_url("super-0")).get("/status");
    let status = reply.map(|reply| serde_json::from_slice::<Value>(&reply.body).unwrap());
    let members = status.map(|status| status["members"].as_array().cloned().unwrap_or_default());
    let members = members.unwrap_or_default();
    members.iter().any(|member| member["name"] == name && member["state"] == "up")
}

#[test]
fn a_certificate_that_expired_is_explained_and_replaced_without_a_restart() {
    let _turn = turn();
    let folder = tempfile::tempdir().unwrap();
    let origin = Origin::start(&[]);
    let cluster = ClusterSetup::new(folder.path(), origin.url()).members(1, 1).start();
    cluster.stop_member("node-0");
    cluster.stop_member("super-0");
    let authority = TestIssuer::new();
    let now = SystemTime::now();
    authority.issue(&cluster, "super-0", now + HOUR);
    let yesterday = now - 24 * HOUR;
    authority.issue(&cluster, "node-0", yesterday);

    let config = cluster.config_file("node-0");
    let checked = run(&mut shoal(&["node", "--check", "--config", config.to_str().unwrap()]));
    assert_eq!(checked.code, Some(64), "{}", checked.output);
    assert!(explains_expiry(&checked.errors, &cluster, "node-0", yesterday), "{}", checked.errors);

    let _tier = cluster.revive("super-0");
    let node = cluster.launch("node-0");
    until("the node explains its certificate", DEADLINE, || {
        explains_expiry(&node.log(), &cluster, "node-0", yesterday).then_some(())
    });
    until("the node logs that others refuse it", DEADLINE, || {
        node.log().contains("is refused there: the certificate has expired").then_some(())
    });
    until("the tier reports the node as down", DEADLINE, || {
        (!is_up(&cluster, "node-0")).then_some(())
    });

    authority.issue(&cluster, "node-0", now + HOUR);
    send_sighup(node.pid());
    until("the node is admitted", DEADLINE, || is_up(&cluster, "node-0").then_some(()));
    cluster.until_ready("node-0");
    assert_eq!(cluster.edge(0).get("/o/100/a").unwrap().head.status, 200);
}

#[test]
fn certificates_that_expire_while_members_run_are_explained_and_replaced() {
    let _turn = turn();
    let folder = tempfile::tempdir().unwrap();
    let origin = Origin::start(&[]);
    let cluster = ClusterSetup::new(folder.path(), origin.url()).members(1, 1).start();
    cluster.stop_member("node-0");
    cluster.stop_member("super-0");
    let authority = TestIssuer::new();
    let clock = WrongClock::new(0);
    let end = SystemTime::now() + SHORT_LIFE;
    let names = ["super-0", "node-0"];
    names.iter().for_each(|name| authority.issue(&cluster, name, end));
    let mut members: Vec<Process> = names.iter().map(|name| clock.start(&cluster, name)).collect();
    until("the members are connected", DEADLINE, || is_up(&cluster, "node-0").then_some(()));
    assert!(
        !explains_expiry(&members[1].log(), &cluster, "node-0", end),
        "the certificate is still valid"
    );
    assert_eq!(cluster.edge(0).get("/o/100/before").unwrap().head.status, 200);

    clock.set(SHORT_LIFE.as_secs().try_into().unwrap());
    for (member, name) in members.iter().zip(names) {
        until(&format!("{name} explains its certificate"), DEADLINE, || {
            explains_expiry(&member.log(), &cluster, name, end).then_some(())
        });
    }
    let read_status =
        || run(&mut shoal(&["status", "--admin", cluster.admin_url("super-0")])).output;
    until("the status explains the certificate", DEADLINE, || {
        explains_expiry(&read_status(), &cluster, "super-0", end).then_some(())
    });
    assert_eq!(
        cluster.edge(0).get("/o/100/before").unwrap().head.status,
        200,
        "clients notice nothing"
    );

    // No signal is sent: members poll their certificate files.
    names.iter().for_each(|name| authority.issue(&cluster, name, SystemTime::now() + HOUR));
    for member in &members {
        until("the new certificate is loaded", DEADLINE, || {
            member.log().contains("there is a new certificate").then_some(())
        });
    }
    until("the status has no problem", DEADLINE, || {
        (!read_status().contains("certificate on")).then_some(())
    });
    // The running super-node admits a node that has to reconnect.
    members[1].terminate();
    assert!(members[1].wait(DEADLINE).success());
    members[1] = cluster.revive("node-0");
    until("the node is admitted", DEADLINE, || is_up(&cluster, "node-0").then_some(()));
    assert_eq!(cluster.edge(0).get("/o/100/after").unwrap().head.status, 200);
}

#[test]
fn log_status_and_check_warn_weeks_before_a_certificate_expires() {
    let _turn = turn();
    let folder = tempfile::tempdir().unwrap();
    let origin = Origin::start(&[]);
    let cluster = ClusterSetup::new(folder.path(), origin.url()).members(1, 1).start();
    cluster.stop_member("node-0");
    cluster.stop_member("super-0");
    let authority = TestIssuer::new();
    let end = SystemTime::now() + 20 * 24 * HOUR - HOUR;
    authority.issue(&cluster, "super-0", end);
    authority.issue_without_ca(&cluster, "super-0", end - 365 * 24 * HOUR..end);
    let warning = format!("cert.pem expires within 20 days, on {}", format_time(end));

    let config = cluster.config_file("super-0");
    let checked = run(&mut shoal(&["node", "--check", "--config", config.to_str().unwrap()]));
    assert_eq!(checked.code, Some(0), "{}", checked.errors);
    assert!(checked.output.contains(&warning), "{}", checked.output);
    let member = cluster.revive("super-0");
    until("the log warns", DEADLINE, || member.log().find(&warning));
    until("the status warns", DEADLINE, || {
        run(&mut shoal(&["status", "--admin", cluster.admin_url("super-0")])).output.find(&warning)
    });
}

/// Replaces the CA in the three steps of `docs/security.md`, without a certificate for node-2.
fn lock_out_third_node(cluster: &Cluster) {
    let members = ["super-0", "node-0", "node-1", "node-2"];
    let change = |names: &[&str], write_files: &dyn Fn(&str)| {
        for name in names {
            let log = cluster.data_dir().join(format!("logs/{name}.log"));
            let count = || fs::read_to_string(&log).unwrap().matches("a new certificate").count();
            let before = count();
            write_files(name);
            send_sighup(cluster.pid(name));
            until("the files are loaded", DEADLINE, || (count() > before).then_some(()));
        }
    };
    let ca_file = |name: &str| cluster.data_dir().join(name).join("tls/ca.pem");
    let new = TestIssuer::new();
    let both = fs::read_to_string(ca_file("node-0")).unwrap() + &new.0.pem();
    let now = SystemTime::now();
    change(&members, &|name| fs::write(ca_file(name), &both).unwrap());
    change(&members[..3], &|name| new.issue_without_ca(cluster, name, now - HOUR..now + HOUR));
    change(&members[..3], &|name| fs::write(ca_file(name), new.0.pem()).unwrap());
    until("the tier has lost the node", DEADLINE, || (!is_up(cluster, "node-2")).then_some(()));
}

#[test]
fn a_replaced_ca_locks_a_running_node_out_and_no_request_fails() {
    let _turn = turn();
    let folder = tempfile::tempdir().unwrap();
    let origin = Origin::start(&[]);
    let cluster = ClusterSetup::new(folder.path(), origin.url()).members(1, 3).start();
    let purge = |name| cluster.control(name, &["purge", "http://localhost/a", "--timeout", "20s"]);
    assert_eq!(purge("node-2").code, Some(0));
    let fetch_everywhere = |number: usize| {
        let size = [2_000, 1_500_000][number % 2];
        for node in 0..3 {
            let mut client = Client::for_host(cluster.edge_url((number + node) % 3), "localhost");
            let reply = client.get(&format!("/o/{size}/{number}")).unwrap();
            assert_eq!((reply.head.status, reply.body.len()), (200, size));
        }
    };
    (0..6).for_each(fetch_everywhere);
    thread::scope(|scope| {
        let replacing = scope.spawn(|| lock_out_third_node(&cluster));
        (6..500).take_while(|_| !replacing.is_finished()).for_each(fetch_everywhere);
    });
    assert_eq!(purge("node-2").code, Some(1));
    let purged = purge("node-0");
    assert_eq!(purged.code, Some(0), "{}", purged.errors);
}
