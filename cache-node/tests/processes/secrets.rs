//! Tests secret files with every kind of damage. The error must name the file and the problem, and
//! no part of the secret may appear in output, logs, metrics or status.

use std::ffi::OsStr;
use std::fs;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use crate::common::{
    Client, Cluster, ClusterSetup, Origin, Process, binary, free_port, run, send_sighup, shoal,
    turn, until,
};

/// The deadline for a running member to reload its files.
const RELOAD_DEADLINE: Duration = Duration::from_secs(30);
/// A fragment of this length counts as a leak.
const PART_CHARS: usize = 8;

/// The fragments of a secret file, which must appear nowhere else.
struct SecretFragments(Vec<String>);

impl SecretFragments {
    fn new(text: &str) -> Self {
        let inner = text.lines().filter(|line| !line.starts_with("-----"));
        let whole: Vec<char> = inner.flat_map(str::chars).collect();
        Self(whole.windows(PART_CHARS).map(|part| part.iter().collect()).collect())
    }

    fn assert_absent(&self, what: &str, text: &str) {
        let found = self.0.iter().find(|part| text.contains(part.as_str()));
        assert!(found.is_none(), "{what} has {found:?} of the secret:\n{text}");
    }
}

/// Returns variants of a text with the damage that editors, templates and copying cause.
fn damaged(text: &str) -> Vec<(&'static str, Vec<u8>)> {
    let lines: Vec<&str> = text.lines().collect();
    let part = &text[..text.len() / 3];
    let mut all = vec![
        ("cut short", part.as_bytes().to_vec()),
        ("twice, the first cut short", format!("{part}\n{text}").into_bytes()),
        ("with binary before it", [&[0, 159, 146, 150], text.as_bytes()].concat()),
        ("with a word before it", format!("password {}", lines.concat()).into_bytes()),
    ];
    // Only PEM files have several lines; a token has one.
    if lines.len() > 1 {
        all.push(("line breaks lost", lines.concat().into_bytes()));
        all.push(("line breaks as blanks", lines.join(" ").into_bytes()));
        all.push(("indented", format!("  {}", lines.join("\n  ")).into_bytes()));
    }
    all
}

struct SecretFiles {
    config: PathBuf,
    files: Vec<PathBuf>,
}

impl SecretFiles {
    /// Lists a node's secret files, and configures TLS on its edge from its next start.
    fn for_node(cluster: &Cluster, node: &str) -> Self {
        let data = cluster.data_dir();
        let tls = data.join(node).join("tls");
        let mut secrets = Self {
            config: cluster.config_file(node),
            files: vec![
                tls.join("key.pem"),
                tls.join("cert.pem"),
                tls.join("ca.pem"),
                data.join("secret"),
                data.join("admin-token"),
            ],
        };
        let listen = format!("listen = \"127.0.0.1:{}\"\n", free_port());
        secrets.enable_tls(&tls, "edge", &listen);
        secrets
    }

    /// Gives a listener a certificate and a key in files of their own.
    fn enable_tls(&mut self, tls: &Path, listener: &str, more: &str) {
        let own = ["cert", "key"].map(|part| tls.join(format!("{listener}-{part}.pem")));
        let mut text = fs::read_to_string(&self.config).unwrap();
        text.push_str(&format!("\n[{listener}.tls]\n{more}"));
        for (part, file) in ["cert", "key"].iter().zip(own) {
            fs::copy(tls.join(format!("{part}.pem")), &file).unwrap();
            text.push_str(&format!("{part} = {:?}\n", file.to_str().unwrap()));
            self.files.push(file);
        }
        fs::write(&self.config, text).unwrap();
    }
}

#[test]
fn damaged_secrets_are_explained_and_never_shown() {
    let _turn = turn();
    let folder = tempfile::tempdir().unwrap();
    let origin = Origin::start(&[]);
    let cluster = ClusterSetup::new(folder.path(), origin.url()).members(1, 1).start();
    let mut secrets = SecretFiles::for_node(&cluster, "node-0");
    secrets.enable_tls(&cluster.data_dir().join("node-0/tls"), "admin", "");
    let SecretFiles { config, files } = secrets;
    cluster.stop_member("node-0");
    let config = config.to_str().unwrap();
    for path in &files {
        let original = fs::read_to_string(path).unwrap();
        let parts = SecretFragments::new(&original);
        for (how, bytes) in damaged(&original) {
            fs::write(path, bytes).unwrap();
            let name = path.file_name().unwrap().to_str().unwrap();
            let what = format!("{name}, {how}");
            let node = run(&mut shoal(&["node", "--config", config]));
            assert_eq!(node.code, Some(64), "{what}: {}", node.errors);
            assert!(node.errors.contains(name), "{what}: {}", node.errors);
            parts.assert_absent(&what, &(node.output + &node.errors));
            let admin_flags = ["--admin", cluster.admin_url("super-0")];
            let token = ["purge", "--token-file", path.to_str().unwrap(), "http://a.test/"];
            let purge = run(shoal(&token).args(admin_flags));
            assert_ne!(purge.code, Some(0), "{what}");
            parts.assert_absent(&what, &(purge.output + &purge.errors));
        }
        fs::write(path, format!("\u{feff}{}", original.replace('\n', "\r\n"))).unwrap();
        let node = run(&mut shoal(&["node", "--check", "--config", config]));
        assert_eq!(node.code, Some(0), "a byte order mark and CR LF: {}", node.errors);
        fs::write(path, original).unwrap();
    }
    assert!(cluster.stop().success());
}

/// Covers the files that commands read themselves: CAs and tokens.
#[test]
fn commands_explain_damaged_files_and_never_show_them() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("given.pem");
    let path = file.to_str().unwrap();
    let origin = Origin::start(&[]);
    let http = origin.url();
    let https = origin.url().replace("http://", "https://");
    let load = ["run", "--edge", http, "--duration", "1s", "--rate", "1"];
    let purges = ["--purge-every", "1s", "--origin", http, "--admins", http];
    let loadtest = |more: &[&str]| {
        let mut command = Command::new(binary("shoal-loadtest"));
        command.args(load).args(more);
        command
    };
    let original = rcgen::generate_simple_self_signed(["a.test".to_owned()]).unwrap().cert.pem();
    let parts = SecretFragments::new(&original);
    for (how, bytes) in damaged(&original) {
        fs::write(&file, &bytes).unwrap();
        let mut by_variable = shoal(&["purge", "http://a.test/", "--admin", http]);
        // An environment variable cannot contain a NUL byte.
        let bytes: Vec<u8> = bytes.into_iter().filter(|byte| *byte != 0).collect();
        by_variable.env("SHOAL_TOKEN", OsStr::from_bytes(&bytes));
        let commands = [
            shoal(&["get", "--cacert", path, &https]),
            shoal(&["status", "--admin", &https, "--admin-ca", path]),
            shoal(&["purge", "http://a.test/", "--admin", http, "--token-file", path]),
            by_variable,
            loadtest(&["--cacert", path]),
            loadtest(&["--admins", &https, "--admin-ca", path]),
            loadtest(&[&purges[..], &["--token-file", path]].concat()),
        ];
        for mut command in commands {
            let finished = run(&mut command);
            let what = format!("{:?} with a file {how}", command.get_args());
            assert_ne!(finished.code, Some(0), "{what}");
            parts.assert_absent(&what, &(finished.output + &finished.errors));
            let named = ["given.pem", "SHOAL_TOKEN"].iter().any(|it| finished.errors.contains(it));
            assert!(named, "{what}: {}", finished.errors);
        }
    }
}

/// Covers the secrets that `shoal up` stores for its cluster.
#[test]
fn a_local_cluster_explains_damaged_secrets_and_never_shows_them() {
    let _turn = turn();
    let folder = tempfile::tempdir().unwrap();
    let origin = Origin::start(&[]);
    let cluster = ClusterSetup::new(folder.path(), origin.url()).members(1, 1).start();
    let data = cluster.data_dir().to_owned();
    assert!(cluster.stop().success());
    let up = ["up", "--data-dir", data.to_str().unwrap(), "--origin", origin.url()];
    for name in ["ca/ca.key", "ca/ca.pem", "secret", "admin-token"] {
        let file = data.join(name);
        let original = fs::read_to_string(&file).unwrap();
        let parts = SecretFragments::new(&original);
        for (how, bytes) in damaged(&original) {
            fs::write(&file, bytes).unwrap();
            let started = run(&mut shoal(&up));
            let what = format!("{name}, {how}");
            let printed = started.output + &started.errors;
            assert_ne!(started.code, Some(0), "{what}: {printed}");
            assert!(printed.contains(name), "{what}: {printed}");
            parts.assert_absent(&what, &printed);
        }
        fs::write(&file, original).unwrap();
    }
}

/// Covers a secret given instead of the path of its file, and configuration files that contain a
/// secret.
#[test]
fn secrets_in_the_wrong_place_are_not_shown() {
    let folder = tempfile::tempdir().unwrap();
    let secret = "5f2c8d1e9b7a4460a3d2c1b0f9e8d7c6b5a4938271605f4e3d2c1b0a99887766";
    let pem = "-----BEGIN PRIVATE KEY-----\nMIGHAgEAMBMGByqGSM49AgEGCCqGSM49AwEHBG0wawIBAQQg\n\
               q83vEjRWeJCrze8SNFZ4kKvN7xI0VniQq83vEjRWeJA=\n-----END PRIVATE KEY-----";
    let parts = [SecretFragments::new(secret), SecretFragments::new(pem)];
    let assert_no_secret = |what: &str, text: &str| {
        parts.iter().for_each(|parts| parts.assert_absent(what, text));
    };
    for flag in ["--secret-file", "--tls-key", "--tls-cert", "--tls-ca", "--edge-tls-key"] {
        for value in [secret, pem] {
            let node = run(&mut shoal(&["node", &format!("{flag}={value}")]));
            assert_eq!(node.code, Some(64), "{}", node.errors);
            assert_no_secret(flag, &(node.output + &node.errors));
        }
    }
    let nobody = format!("127.0.0.1:{}", free_port());
    let admin = ["--admin", nobody.as_str()];
    let purge = run(shoal(&["purge", "--token-file", secret, "http://a.test/"]).args(admin));
    assert_no_secret("--token-file", &(purge.output + &purge.errors));
    let lines = [
        format!("[cluster]\ntls.key = \"{pem}\"\n"),
        format!("[cluster]\ntls = \"{secret}\"\n"),
        format!("[cluster]\nsecret_file = [\"{secret}\"]\n"),
        format!("[cluster]\nsecret_file = {secret}\n"),
        format!("[admin]\ntokens = \"{secret}\"\n"),
        format!("[admin]\ntokens = [\"{secret}\"]\n"),
        format!("[admin]\n{secret} = true\n"),
        format!("[[admin.tokens]]\nname = \"ci\"\nscopes = \"{secret}\"\n"),
        format!(
            "[[admin.tokens]]\nname = \"ci\"\nscopes = [\"{secret}\"]\nsha256 = \"{secret}\"\n"
        ),
        format!("[[admin.tokens]]\nname = \"ci\"\nfile = \"{secret}\"\nscopes = [\"*\"]\n"),
        format!("[[admin.tokens]]\nname = \"ci\"\nsha256 = [\"{secret}\"]\nscopes = [\"*\"]\n"),
        format!("[[admin.tokens]\nname = \"ci\"\nsecret = \"{secret}\"\n"),
        format!("[[admin.tokens]]\nname = \"ci\"\nsecret = \"{secret}\nscopes = [\"*\"]\n"),
        format!(
            "[[site]]\nname = \"a\"\norigin = \"ftp://user:{secret}@a.test\"\nhosts = [\"a\"]\n"
        ),
        format!("[[site]]\nname = \"a\"\nrequest_headers = \"Bearer {secret}\"\n"),
        format!("[telemetry.otlp]\nendpoint = \"https://user:{secret}@a.test/x\"\n"),
        secret.to_owned(),
        pem.to_owned(),
    ];
    let file = folder.path().join("shoal.toml");
    let path = file.to_str().unwrap();
    for text in lines {
        fs::write(&file, &text).unwrap();
        let mut commands = [shoal(&["node", "--config", path]), shoal(&["site", "set", path])];
        commands[1].args(admin);
        for command in &mut commands {
            let finished = run(command);
            assert_ne!(finished.code, Some(0), "{text}");
            assert_no_secret(
                &text.replace(secret, "SECRET"),
                &(finished.output + &finished.errors),
            );
        }
    }
}

#[test]
fn a_running_node_keeps_its_secrets_when_their_files_are_damaged() {
    let _turn = turn();
    let folder = tempfile::tempdir().unwrap();
    let origin = Origin::start(&[]);
    let cluster = ClusterSetup::new(folder.path(), origin.url()).members(1, 1).start();
    let files = SecretFiles::for_node(&cluster, "node-0").files;
    cluster.stop_member("node-0");
    let node = cluster.revive("node-0");
    for path in &files {
        let original = fs::read_to_string(path).unwrap();
        let parts = SecretFragments::new(&original);
        for (how, bytes) in damaged(&original) {
            let before = node.log().len();
            fs::write(path, bytes).unwrap();
            send_sighup(node.pid());
            let name = path.file_name().unwrap().to_str().unwrap();
            until(&format!("{name}, {how}, is reported"), RELOAD_DEADLINE, || {
                node.log()[before..]
                    .contains("previous configuration stays in effect")
                    .then_some(())
            });
            assert_no_leak(&cluster, &node, &parts, &format!("{name}, {how}"));
        }
        fs::write(path, original).unwrap();
    }
    assert_eq!(cluster.edge(0).get("/o/100/a").unwrap().head.status, 200);
}

fn assert_no_leak(cluster: &Cluster, node: &Process, parts: &SecretFragments, what: &str) {
    parts.assert_absent(what, &node.log());
    for page in ["/metrics", "/status", "/cluster", "/readyz"] {
        let reply = Client::new(cluster.admin_url("node-0")).get(page).unwrap();
        let text = String::from_utf8(reply.body).unwrap();
        parts.assert_absent(&format!("{page} with {what}"), &text);
    }
    let up = fs::read_to_string(logs(cluster).join("node-0.log")).unwrap_or_default();
    parts.assert_absent(what, &up);
}

fn logs(cluster: &Cluster) -> PathBuf {
    Path::new(cluster.data_dir()).join("logs")
}
