//! Tests of `run` against a real web server, with lists of URLs and with logs.

use std::{fs, net::TcpListener, time::Duration};

use serde_json::json;
use shoal_load::clock::retry;
use shoal_load::process::{ManagedProcess, find_program};
use tempfile::TempDir;
use tokio::{net::TcpStream, process::Command};

use crate::support::{LoadtestOutput, RunningTestOrigin, loadtest};
use crate::verdict::list_reasons;

const LOCATIONS: &str = r#"
    location / { return 404; }
    location /same { add_header ETag '"1"'; add_header Cache-Status 'a; hit'; return 200 same; }
    location /weak { add_header ETag 'W/"1"'; return 200 $request_id; }
    location /liar { add_header ETag '"1"'; return 200 $request_id; }
    location /film { root .; }
    location /app { root .; try_files /film =404; }
    location /unchanged { return 304; }
    location /moved { return 302 /followed; }"#;

/// nginx, which retires each connection after 20 requests.
struct OwnSite {
    process: ManagedProcess,
    folder: TempDir,
    edge: String,
}

impl OwnSite {
    async fn start(protocol: &str) -> Option<Self> {
        let Some(nginx) = find_program("nginx", None) else {
            crate::skip::skip("nginx is missing, so no real site is loaded: ci/deps.sh");
            return None;
        };
        let folder = tempfile::tempdir().unwrap();
        let address = TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap();
        let paths = ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"]
            .map(|it| format!("{it}_temp_path temp;"))
            .concat();
        let config = format!(
            "daemon off; master_process off; pid pid; error_log stderr; events {{}} http {{ {paths}
             log_format seen '$request_method $host$request_uri $http_x_key'; access_log seen seen;
             keepalive_requests 20; server {{ listen {address} {protocol}; {LOCATIONS} }} }}"
        );
        fs::write(folder.path().join("conf"), config).unwrap();
        let args = ["-p", folder.path().to_str().unwrap(), "-c", "conf"];
        let process =
            ManagedProcess::start("nginx", &nginx, &args, &folder.path().join("log"), false)
                .unwrap();
        let connect = async || TcpStream::connect(address).await;
        retry(Duration::from_millis(20), Duration::from_secs(30), connect).await.unwrap();
        Some(Self { process, folder, edge: format!("http://{address}") })
    }

    /// Runs with `input` as the file of the last flag.
    async fn run(&self, flags: &str, input: &str) -> LoadtestOutput {
        let file = self.folder.path().join("input");
        fs::write(&file, input).unwrap();
        loadtest(&format!(
            "run --edge {} --duration 1s --arrivals constant --json {flags} {}",
            self.edge,
            file.display()
        ))
        .await
    }

    async fn list_requests(mut self) -> Vec<String> {
        self.process.stop().await.unwrap();
        let seen = fs::read_to_string(self.folder.path().join("seen")).unwrap();
        seen.lines().map(str::to_owned).collect()
    }
}

#[tokio::test]
async fn a_list_gives_statuses_hits_and_differing_bodies_without_secrets() {
    let Some(site) = OwnSite::start("").await else { return };
    let list = "http://u:SECRET@localhost/same\nHEAD /same\n/weak\n/liar?t=SECRET\n/moved\n/a&b\n";
    let [html, sums] = ["html", "sums"].map(|name| site.folder.path().join(name));
    let flags = format!(
        "--rate 18 --popularity scan --header X-Key:SECRET --html {} --sums {} --urls",
        html.display(),
        sums.display()
    );
    let output = site.run(&flags, list).await;
    let report = output.json();
    assert_eq!(output.code, 2);
    let statuses =
        [(200, 12), (302, 3), (404, 3)].map(|it| json!({ "status": it.0, "replies": it.1 }));
    assert_eq!(report["statuses"], json!(statuses));
    assert_eq!(report["requests"]["compared"], 4);
    assert_eq!(report["failures"][5], json!({ "kind": "wrong", "count": 2 }));
    let hits = &report["cache_statuses"][1];
    assert!(hits["cache_status"] == "hit" && hits["requests"] == 6, "{hits}");
    let merged = loadtest(&format!("merge {} --json", sums.display())).await;
    assert_eq!(merged.json()["statuses"], report["statuses"]);
    let [html, sums] = [html, sums].map(|path| fs::read_to_string(path).unwrap());
    assert!(html.contains("/a&amp;b") && html.contains("/liar?*"));
    assert!(![html, sums, output.out, output.err].concat().contains("SECRET"));
    let seen = site.list_requests().await;
    assert_eq!(seen.len(), 18, "no redirect is followed");
    assert!(seen.contains(&"GET localhost/same SECRET".to_owned()), "{seen:?}");
}

#[tokio::test]
async fn a_log_is_replayed_without_writes_and_states_what_it_left_out() {
    let Some(site) = OwnSite::start("").await else { return };
    let other = RunningTestOrigin::plain().await;
    let log = format!(
        "time,method,url,status,bytes\n0,GET,{}/o/1/a,404,9\n0,DELETE,/same,200,0\n\
         0,HEAD,/same,200,0\n99,GET,/same,200,4\n",
        other.url()
    );
    let report = site.run("--real-paths --trace", &log).await.json();
    assert!(report["requests"]["verified"] == 2 && report["replay"]["left_out"] == 1, "{report}");
    assert!(report["replay"]["notes"].to_string().contains("--trace-speed 100"));
    let report = site.run("--trace-speed 100 --real-paths --trace", &log).await.json();
    assert_eq!(report["replay"]["left_out"], 0);
    for (flags, input, wanted) in [
        ("--urls", "DELETE /same?t=SECRET", "line 1 is invalid"),
        ("--header SECRET --urls", "/same", "NAME: VALUE"),
        ("--header X-HTTP-Method-Override:DELETE --urls", "/same", "only plain GET and HEAD"),
        ("--header X-Key:SECRET --real-paths --trace", &log, "several hosts"),
    ] {
        let output = site.run(flags, input).await;
        assert!(output.err.contains(wanted) && !output.err.contains("SECRET"), "{output:?}");
    }
    let seen = site.list_requests().await;
    assert!(seen.len() == 5 && !seen.concat().contains("DELETE"), "{seen:?}");
    assert_eq!(other.stats().await.totals.requests, 0);
}

#[tokio::test]
async fn a_list_that_gets_too_little_content_does_not_pass() {
    let Some(site) = OwnSite::start("").await else { return };
    for (flags, list, expected) in [
        ("", "/moved", &["no_content", "min-content"][..]),
        ("", "/same\n/moved\n/moved/too", &["min-content"]),
        ("", "HEAD /same", &["no_content"]),
        ("--min-content 0", "/moved", &[]),
    ] {
        let output = site.run(&format!("{flags} --rate 9 --popularity scan --urls"), list).await;
        assert_eq!(list_reasons(&output), expected, "{flags} {list}");
    }
}

#[tokio::test]
async fn a_replay_compares_statuses_with_its_log() {
    let Some(site) = OwnSite::start("").await else { return };
    let heading = "time,url,status,bytes\n";
    let content = "0,/same,200,4\n0,/same,200,4\n";
    for (lines, expected) in [
        (format!("{content}{}", "0,/moved,302,0\n0,/gone,404,0\n".repeat(3)), &[][..]),
        (format!("{content}0,/same,503,0\n"), &[]),
        (format!("{content}0,/moved,200,4\n"), &["max-failures"]),
        (format!("{content}0,/same,403,0\n"), &["max-failures"]),
        ("0,/gone,404,0\n".to_owned(), &["no_content", "min-content"]),
    ] {
        let output = site.run("--real-paths --trace", &format!("{heading}{lines}")).await;
        assert_eq!(list_reasons(&output), expected, "{lines}");
    }
}

#[tokio::test]
async fn a_replay_that_gets_a_placeholder_does_not_pass() {
    let Some(site) = OwnSite::start("").await else { return };
    fs::write(site.folder.path().join("film"), vec![0_u8; 20_000]).unwrap();
    for (flags, path, step_bytes, expected) in [
        ("", "/same/", 0, &["other_content"][..]),
        ("--workers 2", "/same/", 0, &["other_content"]),
        ("--min-content 0", "/same/", 0, &[]),
        ("", "/unchanged/", 0, &["no_content", "other_content"]),
        ("", "/app/", 4000, &["other_content"]),
        ("", "/app/", 100, &["other_content"]),
        ("", "/app/", 5, &[]),
        ("", "/film?", 4000, &[]),
    ] {
        let lines = (0..8).map(|n| format!("0,{path}{n},200,{}\n", 5000 + n * step_bytes));
        let log = format!("time,url,status,bytes\n{}", lines.collect::<String>());
        let output = site.run(&format!("{flags} --real-paths --trace"), &log).await;
        assert_eq!(list_reasons(&output), expected, "{flags} {log}");
    }
}

#[tokio::test]
async fn a_replay_fails_if_most_paths_get_one_length_against_the_log() {
    let Some(site) = OwnSite::start("").await else { return };
    for n in 0..30 {
        fs::write(site.folder.path().join(format!("film{n}")), vec![0_u8; 100 + n * 15]).unwrap();
    }
    for (path, expected) in [("/weak/", &["other_content"][..]), ("/film", &[])] {
        let lines = (0..30).map(|n| format!("0,{path}{n},200,{}\n", 300 + n * 15));
        let log = format!("time,url,status,bytes\n{}", lines.collect::<String>());
        assert_eq!(list_reasons(&site.run("--real-paths --trace", &log).await), expected, "{path}");
    }
}

#[tokio::test]
async fn a_guessed_offset_is_no_failure() {
    let Some(site) = OwnSite::start("").await else { return };
    fs::write(site.folder.path().join("film"), [0_u8; 2000]).unwrap();
    let log = format!("time,url,status,bytes\n{}", "0.5,/film,206,1000\n".repeat(5));
    let report = site.run("--real-paths --trace", &log).await.json();
    assert_eq!(report["statuses"], json!([{ "status": 206, "replies": 5 }]));
}

#[tokio::test]
async fn a_routine_goaway_is_no_failure() {
    let Some(site) = OwnSite::start("http2").await else { return };
    let report = site
        .run("--http2 --shape flash:at=100ms,requests=400 --rate 100 --urls", "/same")
        .await
        .json();
    assert_eq!(report["requests"]["verified"], 500, "{}", report["failure_examples"]);
    assert!(report["requests"]["resent"].as_u64() > Some(0));
}

#[tokio::test]
async fn the_limit_on_open_files_is_raised() {
    let origin = RunningTestOrigin::plain().await;
    let script = "ulimit -Sn 40; echo '/o/1/a?delay-ms=500' | \
         \"$0\" run --edge \"$1\" --urls - --closed 80 --duration 1s";
    let args = ["-c", script, env!("CARGO_BIN_EXE_shoal-loadtest"), &origin.url()];
    let output = Command::new("sh").args(args).output().await.unwrap();
    assert!(output.status.success(), "{output:?}");
}
