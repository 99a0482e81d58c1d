//! Measures the time and memory of one large pin, and of many small ones, on three nodes.
//!
//! ```text
//! cargo test --release --workspace --test processes pins_at_scale -- --ignored --nocapture
//! ```
//!
//! `SHOAL_PINS_PERCENT` scales both cases down.

#![expect(clippy::disallowed_methods, reason = "a measurement of real time")]

use std::fmt::Write as _;
use std::io::{BufRead, BufReader, Write};
use std::net::{TcpListener, TcpStream};
use std::thread;
use std::time::{Duration, Instant};

use serde_json::{Value, json};

use crate::common::{Cluster, ClusterSetup, Site, until, whole_turn};

const OBJECTS: usize = 100_000;
const PINS: usize = 5_000;
/// The sitemap protocol allows 50,000.
const URLS_PER_SITEMAP: usize = 10_000;
/// Pins that are created before the test waits for them.
const PINS_PER_BATCH: usize = 8;
const DEADLINE: Duration = Duration::from_secs(3_600);
const MEMBERS: [&str; 4] = ["super-0", "node-0", "node-1", "node-2"];

fn scale(count: usize) -> usize {
    count * std::env::var("SHOAL_PINS_PERCENT").map_or(100, |text| text.parse().unwrap()) / 100
}

/// `/index.xml` lists the sitemaps `/maps/FIRST`. Every other path has 1 KiB.
fn create_body(path: &str) -> String {
    let (mut body, objects) = (String::new(), scale(OBJECTS));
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
    let (mut path, mut host) = (String::new(), String::new());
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

fn print_memory(cluster: &Cluster, when: &str) {
    let resident = MEMBERS.map(|name| {
        let status =
            std::fs::read_to_string(format!("/proc/{}/status", cluster.pid(name))).unwrap();
        let line = status.lines().find_map(|line| line.strip_prefix("RssAnon:")).unwrap();
        let kibibytes: u64 = line.trim().trim_end_matches(" kB").parse().unwrap();
        format!("{name} {} MiB", kibibytes / 1024)
    });
    println!("memory {when}: {}", resident.join(", "));
}

fn create_pin(cluster: &Cluster, id: &str, name: &str) {
    cluster.call("node-0", ("POST", "/v1/pins"), &json!({ "id": id, "name": name, "copies": 2 }));
}

fn wait_for_pin(cluster: &Cluster, id: &str, states: &[&str]) -> Value {
    until(&format!("{id} is one of {states:?}"), DEADLINE, || {
        let pin = cluster.call("node-0", ("GET", &format!("/v1/pins/{id}")), &Value::Null);
        assert_ne!(pin["state"], "failed", "{pin}");
        states.contains(&pin["state"].as_str().unwrap()).then_some(pin)
    })
}

fn measure(what: &str, pin: impl FnOnce(&Cluster, &Site)) {
    let (_turn, folder) = (whole_turn(), tempfile::tempdir().unwrap());
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let origin = format!("http://{}", listener.local_addr().unwrap());
    thread::spawn(move || {
        for stream in listener.incoming().map_while(Result::ok) {
            thread::spawn(move || drop(serve(stream)));
        }
    });
    let setup = ClusterSetup::new(folder.path(), &origin).members(1, 3);
    let cluster = setup.flags(&["--host", "a.test", "--store-budget", "2GiB"]).start();
    let site = cluster.add_site_with(&origin, json!({ "host_header": "client" }));
    print_memory(&cluster, "before");
    let start = Instant::now();
    pin(&cluster, &site);
    println!("{what}: ready with 2 copies after {:.1?}", start.elapsed());
    let start = Instant::now();
    cluster.call("node-1", ("GET", "/v1/pins"), &Value::Null);
    println!("listed in {:.1?}", start.elapsed());
    print_memory(&cluster, "after");
}

#[test]
#[ignore = "a measurement that takes minutes"]
fn one_pin_of_many_objects() {
    measure(&format!("one pin of {} objects", scale(OBJECTS)), |cluster, site| {
        create_pin(cluster, "large", &format!("sitemap:http://{}.test/index.xml", site.name()));
        let pin = wait_for_pin(cluster, "large", &["ready"]);
        assert!(pin["objects"].as_u64().unwrap() >= scale(OBJECTS) as u64, "{pin}");
    });
}

#[test]
#[ignore = "a measurement that takes minutes"]
fn many_pins_of_one_object() {
    measure(&format!("{} pins", scale(PINS)), |cluster, site| {
        let ids: Vec<_> = (0..scale(PINS)).map(|number| format!("pin-{number}")).collect();
        for batch in ids.chunks(PINS_PER_BATCH) {
            for id in batch {
                create_pin(cluster, id, &format!("http://{}.test/files/{id}", site.name()));
            }
            for id in batch {
                wait_for_pin(cluster, id, &["ready", "degraded"]);
            }
        }
        for id in &ids {
            wait_for_pin(cluster, id, &["ready"]);
        }
    });
}
