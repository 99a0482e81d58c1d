//! Tests listing and cancelling prefetches, including through members that do not run them.

use std::collections::BTreeSet;
use std::io::Write;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use std::{fs, thread};

use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value, json};

use crate::common::{
    AfterReply, Client, Cluster, ClusterSetup, Process, ScriptedOrigin, shoal, turn, until,
};

const DEADLINE: Duration = Duration::from_secs(60);
/// Less than the time for which the fill of a layer waits for a client to resume it.
const STOP_DEADLINE: Duration = Duration::from_secs(20);
const PIECE: [u8; 16_384] = [7; 16_384];
const PIECES: usize = 6_000;
/// What the origin sends in a second, and so beyond the end of a response that a split has shortened.
const IN_FLIGHT_BYTES_MAX: usize = 32 * PIECE.len();

/// What a slow origin has sent.
#[derive(Default)]
struct OriginTraffic {
    /// The target of each running response.
    running: Vec<String>,
    /// The target and the number of each piece.
    pieces: BTreeSet<(String, usize)>,
    repeated_bytes: usize,
}

impl OriginTraffic {
    fn list_targets(&self) -> BTreeSet<&str> {
        self.running.iter().map(String::as_str).collect()
    }
}

/// An origin whose responses take minutes, so that fills split.
fn start_slow_origin() -> (ScriptedOrigin, Arc<Mutex<OriginTraffic>>) {
    let traffic = Arc::new(Mutex::new(OriginTraffic::default()));
    let shared = Arc::clone(&traffic);
    let origin = ScriptedOrigin::start(move |request, out| {
        let length = PIECES * PIECE.len();
        let (first, last) = request.range.unwrap_or((0, length));
        let end = last.min(length - 1) + 1;
        let status = match request.range {
            Some(_) => format!("206 Part\r\nContent-Range: bytes {first}-{}/{length}", end - 1),
            None => "200 OK".to_owned(),
        };
        let lines = format!("ETag: \"1\"\r\nContent-Length: {}", end - first);
        write!(out, "HTTP/1.1 {status}\r\nCache-Control: max-age=600\r\n{lines}\r\n\r\n")?;
        shared.lock().unwrap().running.push(request.target.clone());
        let sent = (first / PIECE.len()..end / PIECE.len()).try_for_each(|number| {
            thread::sleep(Duration::from_millis(30));
            out.write_all(&PIECE)?;
            let mut traffic = shared.lock().unwrap();
            if !traffic.pieces.insert((request.target.clone(), number)) {
                traffic.repeated_bytes += PIECE.len();
            }
            Ok(())
        });
        let running = &mut shared.lock().unwrap().running;
        running.swap_remove(running.iter().position(|it| *it == request.target).unwrap());
        sent.map(|()| AfterReply::Keep)
    });
    (origin, traffic)
}

fn run_json(cluster: &Cluster, member: &str, arguments: &[&str]) -> Value {
    let done = cluster.control(member, &[&["prefetch", "--json"], arguments].concat());
    assert_eq!(done.code, Some(0), "{}", done.errors);
    serde_json::from_str(&done.output).unwrap()
}

fn start_prefetch(cluster: &Cluster, urls: &[String], log: &str) -> Process {
    let mut command = shoal(&["prefetch", "--admin", cluster.admin_url("node-0"), "--token-file"]);
    command.arg(cluster.data_dir().join("admin-token")).args(urls);
    Process::start(&mut command, &cluster.data_dir().join(log))
}

#[test]
fn a_cancelled_prefetch_stops_the_downloads_that_no_client_reads() {
    let _turn = turn();
    let folder = tempfile::tempdir().unwrap();
    let (origin, traffic) = start_slow_origin();
    let setup = ClusterSetup::new(folder.path(), origin.url()).members(1, 2);
    let cluster = setup.flags(&["--site", "digests=true", "--store-budget", "1GiB"]).start();
    let layer = format!("/v2/app/blobs/sha256:{}", "ab".repeat(32));
    let targets = ["/unread?token=secret", "/read", &layer];
    let urls = targets.map(|target| format!("{}{target}", cluster.edge_url(0)));
    let mut command = start_prefetch(&cluster, &urls, "interrupted.log");
    until("the downloads run, and have split", DEADLINE, || {
        let traffic = traffic.lock().unwrap();
        (traffic.list_targets().len() == 3 && traffic.running.len() > 3).then_some(())
    });
    let received = Arc::new(AtomicUsize::new(0));
    let leaves = Arc::new(AtomicBool::new(false));
    let mut client = cluster.edge(1);
    let counter = received.clone();
    let must_leave = leaves.clone();
    let reader = thread::spawn(move || {
        drop(client.stream("GET", "/read", &[], &mut |piece| {
            counter.fetch_add(piece.len(), Ordering::Relaxed);
            if must_leave.load(Ordering::Relaxed) {
                return Err(std::io::ErrorKind::ConnectionAborted.into());
            }
            Ok(())
        }));
    });
    until("the client reads", DEADLINE, || (received.load(Ordering::Relaxed) > 0).then_some(()));

    kill_process(Pid::from_raw(command.pid() as i32).unwrap(), Signal::INT).unwrap();
    assert_eq!(command.wait(DEADLINE).code(), Some(1));
    let list = run_json(&cluster, "super-0", &["--list"]);
    let listed = &list["prefetches"][0];
    let id = list["prefetches"][0]["id"].as_str().unwrap();
    assert!(command.log().contains(&format!("shoal prefetch --cancel {id}")), "{}", command.log());
    assert_eq!((&listed["node"], &listed["finished"]), (&json!("node-0"), &json!(false)));
    let table = cluster.control("node-1", &["prefetch", "--list"]).output;
    assert!(table.contains("running") && table.contains("/unread?token=* and 2 more"), "{table}");

    assert_eq!(run_json(&cluster, "node-1", &["--cancel", id])["cancelled"], true);
    let only_read = || (traffic.lock().unwrap().list_targets() == ["/read"].into()).then_some(());
    until("the unread downloads end", STOP_DEADLINE, only_read);
    let wanted = received.load(Ordering::Relaxed) + 1_000_000;
    until("the client continues", DEADLINE, || {
        (received.load(Ordering::Relaxed) > wanted).then_some(())
    });
    let requests = targets.map(|target| origin.requests_for(target)).concat();
    let splits = requests.iter().filter(|request| request.range.is_some()).count();
    assert_eq!(requests.len() - splits, 3, "a download began again");
    let repeated_bytes = traffic.lock().unwrap().repeated_bytes;
    assert!(repeated_bytes <= splits * IN_FLIGHT_BYTES_MAX, "{repeated_bytes} for {splits} splits");
    leaves.store(true, Ordering::Relaxed);
    reader.join().unwrap();
    assert_eq!(run_json(&cluster, "super-0", &["--cancel", id])["cancelled"], true);
    let unknown = cluster.control("node-1", &["prefetch", "--cancel", "0123"]);
    assert!(unknown.code == Some(1) && unknown.errors.contains("--list"), "{}", unknown.errors);
}

#[test]
fn a_token_lists_and_cancels_only_the_prefetches_that_it_covers() {
    let _turn = turn();
    let folder = tempfile::tempdir().unwrap();
    let (origin, traffic) = start_slow_origin();
    let setup = ClusterSetup::new(folder.path(), origin.url()).members(1, 2);
    let cluster = setup.flags(&["--host", "a.test", "--store-budget", "1GiB"]).start();
    let site = cluster.add_site(origin.url());
    let name = site.name();
    cluster.stop_member("node-1");
    let mut config = fs::read_to_string(cluster.config_file("node-1")).unwrap();
    for (token, limit) in [("whole", name.to_owned()), ("part", format!("{name}:prefix=/own/"))] {
        let file = folder.path().join(token);
        fs::write(&file, token.repeat(8)).unwrap();
        config += &format!(
            "\n[[admin.tokens]]\nname = {token:?}\nfile = {file:?}\n\
             scopes = [\"prefetch:site={limit}\"]\n"
        );
    }
    fs::write(cluster.config_file("node-1"), config).unwrap();
    let _node = cluster.revive("node-1");
    let call = |token: &str, method: &str, path: &str, body: Value| {
        let bearer = format!("Bearer {}", token.repeat(8));
        let mut admin = Client::new(cluster.admin_url("node-1"));
        let reply = admin.send(method, path, &[("authorization", &bearer)], &body.to_string());
        let reply = reply.unwrap();
        (reply.head.status, serde_json::from_slice::<Value>(&reply.body).unwrap())
    };
    let list = |token| {
        let (_, list) = call(token, "GET", "/v1/prefetch", json!({}));
        let ids = list["prefetches"].as_array().unwrap().iter().map(|it| it["id"].as_str());
        ids.map(|id| format!("/v1/prefetch/{}", id.unwrap())).collect::<Vec<_>>()
    };
    let mut command = start_prefetch(&cluster, &[format!("http://{name}.test/a")], "waiting.log");
    until("the download runs", DEADLINE, || traffic.lock().unwrap().running.first().map(drop));
    cluster.call("node-0", "POST", "/v1/prefetch", &json!({ "urls": ["http://a.test/b"] }));
    let own = json!({ "urls": [format!("http://{name}.test/own/c")] });
    assert_eq!(call("part", "POST", "/v1/prefetch", own).0, 200);

    let of_site = list("whole");
    assert_eq!((of_site.len(), &list("part")[..]), (2, &of_site[1..]));
    assert_eq!(call("part", "DELETE", &of_site[0], json!({})).0, 403);
    assert_eq!(call("whole", "GET", &of_site[0], json!({})).1["finished"], false);
    for (token, path) in ["whole", "part"].into_iter().zip(&of_site) {
        assert_eq!(call(token, "DELETE", path, json!({})).1["cancelled"], true);
    }
    assert_eq!(command.wait(DEADLINE).code(), Some(1));
    assert!(command.log().contains("was cancelled"), "{}", command.log());
}
