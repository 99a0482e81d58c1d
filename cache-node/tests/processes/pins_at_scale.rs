//! Measures the time and memory of one large pin, and of many small ones, on three nodes.
//!
//! ```text
//! SHOAL_TEST_BINARIES=$PWD/target/release \
//!   cargo test --workspace --test processes pins_at_scale -- --ignored --nocapture
//! ```
//!
//! Without `SHOAL_TEST_BINARIES`, it measures the development build. `SHOAL_PINS_PERCENT` scales
//! both cases down.

#![expect(clippy::disallowed_methods, reason = "a measurement of real time")]

use std::fmt::Write as _;
use std::io::{BufRead, BufReader, Write};
use std::net::{TcpListener, TcpStream};
use std::path::Path;
use std::thread;
use std::time::{Duration, Instant};

use serde_json::{Value, json};

use crate::common::{Cluster, ClusterSetup, Process, Site, until, whole_turn};

const OBJECTS: usize = 100_000;
const PINS: usize = 5_000;
/// The sitemap protocol allows 50,000.
const URLS_PER_SITEMAP: usize = 10_000;
/// Pins that are created before the test waits for them.
const PINS_PER_BATCH: usize = 8;
const DEADLINE: Duration = Duration::from_secs(3_600);
/// Long enough for one count of the copies.
const REST: Duration = Duration::from_secs(60);

/// Names and process ids.
type Members = [(&'static str, u32)];

fn scale(count: usize) -> usize {
    count * std::env::var("SHOAL_PINS_PERCENT").map_or(100, |text| text.parse().unwrap()) / 100
}

/// `/index.xml` lists the sitemaps `/maps/FIRST`. Every other path has 1 KiB.
fn create_body(path: &str) -> String {
    let mut body = String::new();
    let objects = scale(OBJECTS);
    if path == "/index.xml" {
        for first in (0..objects).step_by(URLS_PER_SITEMAP) {
            write!(body, "<sitemap><loc>http://{{host}}/maps/{first}</loc></sitemap>").unwrap();
        }
        return format!("<sitemapindex>{body}</sitemapindex>");
    }
    let Some(first) = path.strip_prefix("/maps/") else { return format!("{path:1024}") };
    let first: usize = first.parse().unwrap();
    for number in first..objects.min(first + URLS_PER_SITEMAP) {
        write!(body, "<url><loc>http://{{host}}/files/{number}</loc></url>").unwrap();
    }
    format!("<urlset>{body}</urlset>")
}

/// Unlike the scripted origin, this one does not search its earlier requests.
fn serve(mut stream: TcpStream) -> std::io::Result<()> {
    stream.set_nodelay(true)?;
    let mut path = String::new();
    let mut host = String::new();
    for line in BufReader::new(stream.try_clone()?).lines() {
        let line = line?.to_lowercase();
        match line.split(' ').collect::<Vec<_>>()[..] {
            ["get", target, _] => target.clone_into(&mut path),
            ["host:", name] => name.clone_into(&mut host),
            [""] => {
                let body = create_body(&path).replace("{host}", &host);
                let lines = "ETag: \"1\"\r\nCache-Control: max-age=86400";
                let length = body.len();
                let response =
                    format!("HTTP/1.1 200 OK\r\n{lines}\r\nContent-Length: {length}\r\n\r\n{body}");
                stream.write_all(response.as_bytes())?;
            }
            _ => {}
        }
    }
    Ok(())
}

fn read_process_file(pid: u32, file: &str) -> String {
    std::fs::read_to_string(format!("/proc/{pid}/{file}")).unwrap()
}

fn read_cpu_seconds(pid: u32) -> f64 {
    let stat = read_process_file(pid, "stat");
    // User and system time, in hundredths of a second.
    let times = stat.rsplit_once(") ").unwrap().1.split(' ').skip(11).take(2);
    times.map(|ticks| ticks.parse::<f64>().unwrap()).sum::<f64>() / 100.0
}

/// Returns a process's resident memory and its peak so far, in MiB.
fn read_memory(pid: u32) -> [u64; 2] {
    let status = read_process_file(pid, "status");
    ["VmRSS:", "VmHWM:"].map(|field| {
        let line = status.lines().find_map(|line| line.strip_prefix(field)).unwrap();
        line.trim().trim_end_matches(" kB").parse::<u64>().unwrap() / 1024
    })
}

/// Runs a step, and prints its time, and the CPU time and final memory of these members.
fn measure_step(members: &Members, what: &str, step: impl FnOnce()) {
    let before: Vec<_> = members.iter().map(|(_, pid)| read_cpu_seconds(*pid)).collect();
    let start = Instant::now();
    step();
    let mut line = format!("{what}: {:.2} s", start.elapsed().as_secs_f64());
    for ((name, pid), before) in members.iter().zip(before) {
        let seconds = read_cpu_seconds(*pid) - before;
        let [resident, peak] = read_memory(*pid);
        write!(line, "; {name} {seconds:.1} s CPU, {resident} MiB (peak {peak})").unwrap();
    }
    println!("{line}");
}

fn sum_pinned_bytes(cluster: &Cluster, members: &Members) -> f64 {
    members.iter().map(|(name, _)| cluster.metric(name, "shoal_pinned_bytes")).sum()
}

/// Restarts a node so that it replaces lost copies after a second.
fn restart_with_fast_repair(cluster: &Cluster, node: &str, program: &Path) -> Process {
    cluster.stop_member(node);
    cluster.add_config_line(node, "cluster", "repair_after = \"1s\"");
    let process = cluster.launch_program(node, program);
    cluster.until_ready(node);
    process
}

fn create_pin(cluster: &Cluster, id: &str, name: &str) {
    cluster.call("node-0", "POST", "/v1/pins", &json!({ "id": id, "name": name, "copies": 2 }));
}

fn wait_for_pin(cluster: &Cluster, id: &str) -> Value {
    until(&format!("{id} is ready"), DEADLINE, || {
        let pin = cluster.call("node-0", "GET", &format!("/v1/pins/{id}"), &Value::Null);
        assert_ne!(pin["state"], "failed", "{pin}");
        (pin["state"] == "ready").then_some(pin)
    })
}

/// Measures `pin`, and then the life of its pins.
fn measure(pin: impl FnOnce(&Cluster, &Site, &Members)) {
    let _turn = whole_turn();
    let folder = tempfile::tempdir().unwrap();
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let origin = format!("http://{}", listener.local_addr().unwrap());
    thread::spawn(move || {
        for stream in listener.incoming().map_while(Result::ok) {
            thread::spawn(move || drop(serve(stream)));
        }
    });
    let program = crate::common::binary("shoal");
    let setup = ClusterSetup::new(folder.path(), &origin).members(1, 3).program(&program);
    let cluster = setup.flags(&["--host", "a.test", "--store-budget", "2GiB"]).start();
    let staying = ["node-0", "node-1"].map(|it| restart_with_fast_repair(&cluster, it, &program));
    let members = [
        ("super-0", cluster.pid("super-0")),
        ("node-0", staying[0].pid()),
        ("node-1", staying[1].pid()),
        ("node-2", cluster.pid("node-2")),
    ];
    let site = cluster.add_site_with(&origin, json!({ "host_header": "client" }));
    measure_step(&members, "without pins", || ());
    pin(&cluster, &site, &members);
    let mut list = Value::Null;
    measure_step(&members, "list", || {
        list = cluster.call("node-1", "GET", "/v1/pins", &Value::Null);
    });
    let rest = REST * scale(100) as u32 / 100;
    measure_step(&members, "at rest", || thread::sleep(rest));

    let left = &members[..3];
    let pinned_bytes = sum_pinned_bytes(&cluster, &members);
    measure_step(left, "repair after node-2 is killed", || {
        cluster.kill("node-2");
        until("the copies are replaced", DEADLINE, || {
            (sum_pinned_bytes(&cluster, left) >= 0.99 * pinned_bytes).then_some(())
        });
    });
    measure_step(left, "unpin", || {
        for pin in list["pins"].as_array().unwrap() {
            let path = format!("/v1/pins/{}", pin["id"].as_str().unwrap());
            cluster.call("node-0", "DELETE", &path, &Value::Null);
        }
        until("the copies are released", DEADLINE, || {
            (sum_pinned_bytes(&cluster, left) == 0.0).then_some(())
        });
    });
}

#[test]
#[ignore = "a measurement that takes minutes"]
fn one_pin_of_many_objects() {
    measure(|cluster, site, members| {
        measure_step(members, &format!("one pin of {} objects", scale(OBJECTS)), || {
            create_pin(cluster, "large", &format!("sitemap:http://{}.test/index.xml", site.name()));
            let pin = wait_for_pin(cluster, "large");
            assert!(pin["objects"].as_u64().unwrap() >= scale(OBJECTS) as u64, "{pin}");
        });
    });
}

fn create_pins(cluster: &Cluster, site: &Site, numbers: &[usize]) {
    for batch in numbers.chunks(PINS_PER_BATCH) {
        for number in batch {
            let url = format!("http://{}.test/files/{number}", site.name());
            create_pin(cluster, &number.to_string(), &url);
        }
        for number in batch {
            wait_for_pin(cluster, &number.to_string());
        }
    }
}

#[test]
#[ignore = "a measurement that takes minutes"]
fn many_pins_of_one_object() {
    measure(|cluster, site, members| {
        let numbers: Vec<_> = (1..=scale(PINS)).collect();
        // The steps show whether a pin costs more when there are many.
        for step in numbers.chunks(numbers.len().div_ceil(5)) {
            let what = format!("pins {} to {}", step[0], step[step.len() - 1]);
            measure_step(members, &what, || create_pins(cluster, site, step));
        }
    });
}
