//! Tests a cluster in a network namespace that can reach its origins only through a real tinyproxy.

use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use super::lab::{NamespaceLab, is_root};
use crate::common::{Process, run, shoal, turn, until};
use crate::origin_tls::write_certificate;

/// An address in the proxy's namespace, to which the cluster has no route.
const ORIGIN: &str = "10.90.0.1";
const PASSWORD: &str = "Sesame4711";
const DEADLINE: Duration = Duration::from_secs(90);

fn command(words: &[&str]) -> Command {
    let mut command = Command::new(words[0]);
    command.args(&words[1..]);
    command
}

/// Starts nginx and tinyproxy in the proxy's namespace.
fn start_servers(lab: &NamespaceLab, folder: &Path) -> [Process; 2] {
    let at = folder.display();
    let address = command(&["ip", "address", "add", ORIGIN, "dev", "lo"]);
    assert_eq!(run(&mut lab.on("proxy", &address)).code, Some(0));
    write_certificate(folder, "origin", ORIGIN);
    let temporary = ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"];
    let temporary = temporary.map(|kind| format!("{kind}_temp_path {at}/{kind};")).concat();
    let nginx = format!(
        r#"daemon off; master_process off; pid {at}/pid; error_log stderr; events {{}}
        http {{ {temporary} access_log {at}/access.log; server {{
            listen {ORIGIN}:80; listen {ORIGIN}:443 ssl http2; listen {ORIGIN}:8443 ssl;
            ssl_certificate {at}/origin.pem; ssl_certificate_key {at}/origin.key;
            location / {{ return 200 "$scheme $server_port $request_uri$http_proxy_authorization"; }}
            location /moved {{ return 307 https://{ORIGIN}:8443/file; }}
            location /token {{ return 200 '{{"token":"t"}}'; }}
            location /v2/ {{
                add_header WWW-Authenticate 'Bearer realm="https://{ORIGIN}:8443/token"' always;
                if ($http_authorization = "") {{ return 401; }}
                return 200 $http_authorization;
            }}
        }} }}"#
    );
    let listen = lab.address("proxy");
    let tinyproxy = format!("Listen {listen}\nPort 3128\nBasicAuth shoal {PASSWORD}\n");
    let servers = [("nginx", nginx, &["-c"][..]), ("tinyproxy", tinyproxy, &["-d", "-c"])];
    servers.map(|(program, settings, flags)| {
        let file = folder.join(format!("{program}.conf"));
        fs::write(&file, settings).unwrap();
        let mut server = lab.on("proxy", command(&[program]).args(flags).arg(file));
        server.env("PATH", format!("{}:/usr/sbin", std::env::var("PATH").unwrap()));
        Process::start(&mut server, &folder.join(format!("{program}.log")))
    })
}

#[test]
fn origins_are_reached_through_a_proxy() {
    if !is_root() {
        return;
    }
    let _turn = turn();
    let lab = NamespaceLab::new(&["node", "proxy"]);
    let folder = tempfile::tempdir().unwrap();
    let data = folder.path().join("data");
    let folder = folder.path();
    let _servers = start_servers(&lab, folder);
    let plain = format!("http://{ORIGIN}");
    let secure = format!("https://{ORIGIN}");
    let mut up = shoal(&["up", "--json", "--super-nodes", "1", "--nodes", "1", "--origin", &plain]);
    up.args(["--base-port", "20000", "--data-dir"]).arg(&data).arg("--secrets-dir").arg(folder);
    let proxy = format!("http://shoal:{PASSWORD}@{}:3128", lab.address("proxy"));
    up.envs([
        ("SHOAL_EGRESS_PROXY", "environment"),
        ("HTTP_PROXY", &proxy),
        ("HTTPS_PROXY", &proxy),
    ]);
    up.env("NO_PROXY", format!("{ORIGIN}:81"));
    let mut up = Process::start(&mut lab.on("node", &up), &folder.join("up.log"));
    let facts: serde_json::Value = serde_json::from_str(&up.first_line(DEADLINE)).unwrap();
    let node = |key: &str| facts["nodes"][0][key].as_str().unwrap();
    let set = |name: &str, origin: &str, key: &str| {
        let hosts = format!("hosts=[{name:?}]");
        let origin = format!("origin={origin}");
        let mut set = shoal(&["site", "set", name, &hosts, &origin, "origin_tls.ca=origin.pem"]);
        set.args(key.split(' ')).args(["--admin", node("admin")]);
        let done =
            run(&mut lab
                .on("node", set.args(["--token-file", facts["token_file"].as_str().unwrap()])));
        assert_eq!(done.code, Some(0), "{}", done.errors);
    };
    let get = |host: &str, path: &str| {
        let host = format!("Host: {host}");
        let url = format!("{}{path}", node("edge"));
        run(&mut lab.on("node", &command(&["curl", "-s", "--noproxy", "*", "-H", &host, &url])))
            .output
    };
    let follow = format!("follow=[{ORIGIN:?}]");
    let links = format!("links=[\"{ORIGIN}:8443\"]");
    let link = format!("/.shoal/https/{ORIGIN}~8443/a");
    for (name, origin, key, path, expected) in [
        ("plain", &*plain, "http2=false", "/a?b", "http 80 /a?b"),
        ("secure", &secure, "http2=false", "/a", "https 443 /a"),
        ("http2", &secure, "http2=true", "/a", "https 443 /a"),
        ("follow", &plain, &follow, "/moved", "https 8443 /file"),
        ("links", &plain, &links, &link, "https 8443 /a"),
        ("tokens", &secure, "credentials.scheme=registry", "/v2/a/manifests/1", "Bearer t"),
        (
            "exempt",
            &format!("{plain}:81"),
            "http2=false",
            "/",
            "502 Bad Gateway: origin unreachable",
        ),
    ] {
        set(name, origin, key);
        assert_eq!(get(name, path).lines().next(), Some(expected), "{name}");
    }
    set("health", &plain, &format!("more_origins=[{secure:?}] health.path=/health"));
    until("both origins are checked", DEADLINE, || {
        let log = fs::read_to_string(folder.join("access.log")).unwrap();
        (log.matches("/health").count() >= 2).then_some(())
    });
    let log = fs::read_to_string(data.join("logs/node-0.log")).unwrap();
    assert!(!log.contains(PASSWORD), "{log}");
    up.terminate();
    up.wait(DEADLINE);
}
