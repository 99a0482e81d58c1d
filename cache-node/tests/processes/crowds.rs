//! Tests a flash crowd: thousands of clients request the same uncached object at once.

use std::fs;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::time::Duration;

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

use crate::common::{ClusterSetup, Origin, whole_turn};

const NODES: usize = 6;
const CLIENTS: usize = 2_000;
const LENGTH: usize = 65_536;
/// How long an edge may send nothing.
const READ_TIMEOUT: Duration = Duration::from_secs(60);
/// Open files needed in addition to the clients' connections.
const SPARE_FILES: u64 = 200;

/// Raises the open file limit to fit every client's connection.
fn raise_file_limit() {
    let limit = getrlimit(Resource::Nofile);
    let wanted = CLIENTS as u64 + SPARE_FILES;
    if limit.current.is_some_and(|current| current < wanted) {
        let raised = Rlimit { current: Some(wanted), maximum: limit.maximum };
        setrlimit(Resource::Nofile, raised).unwrap();
    }
}

fn connect(url: &str) -> TcpStream {
    let stream = TcpStream::connect(url.strip_prefix("http://").unwrap()).unwrap();
    stream.set_read_timeout(Some(READ_TIMEOUT)).unwrap();
    stream
}

fn read_body(mut client: TcpStream) -> Vec<u8> {
    let mut response = Vec::new();
    client.read_to_end(&mut response).unwrap();
    assert!(response.starts_with(b"HTTP/1.1 200 "), "{}", response.escape_ascii());
    let head = response.windows(4).position(|four| four == b"\r\n\r\n").unwrap();
    response.split_off(head + 4)
}

#[test]
fn a_flash_crowd_causes_one_origin_request() {
    // The node that fills must answer its peers within two seconds, while all clients arrive.
    let _turn = whole_turn();
    raise_file_limit();
    let folder = tempfile::tempdir().unwrap();
    // Slow enough that all clients arrive during the fill.
    let origin = Origin::start(&["--rate", "16KiB"]);
    let cluster = ClusterSetup::new(folder.path(), origin.url()).members(1, NODES).start();
    let target = format!("/o/{LENGTH}/crowd");
    let edge = |client: usize| cluster.edge_url(client % NODES);
    let mut clients: Vec<_> = (0..CLIENTS).map(|client| connect(edge(client))).collect();
    for (client, connection) in clients.iter_mut().enumerate() {
        let host = edge(client).strip_prefix("http://").unwrap();
        let request = format!("GET {target} HTTP/1.1\r\nHost: {host}\r\nConnection: close\r\n\r\n");
        connection.write_all(request.as_bytes()).unwrap();
    }
    let bodies: Vec<_> = clients.into_iter().map(read_body).collect();
    let read_log =
        |node| fs::read_to_string(cluster.data_dir().join(format!("logs/node-{node}.log")));
    let logs: String = (0..NODES).flat_map(read_log).collect();
    assert_eq!((bodies.len(), origin.requests_for(&target)), (CLIENTS, 1), "{logs}");
    let expected = origin.body(&target);
    assert!(bodies.iter().all(|body| *body == expected), "a body differs");
}
