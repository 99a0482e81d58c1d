//! Fills a node's store with objects that no scenario reads. They are evicted first, so the node has no
//! spare room, but keeps the objects that the scenarios store.

use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{Ipv4Addr, TcpListener, TcpStream};

use serde_json::json;

use crate::cluster::ModelCluster;

/// The budget of the full node, in MiB.
pub(crate) const FULL_BUDGET_MIB: u64 = 512;
const OBJECT_MIB: u64 = 8;
const OBJECTS: u64 = FULL_BUDGET_MIB / OBJECT_MIB - 2;

fn send_object(mut stream: TcpStream) -> io::Result<()> {
    BufReader::new(&stream).lines().map_while(Result::ok).find(String::is_empty);
    let lines = "Cache-Control: max-age=86400\r\nConnection: close";
    let length = OBJECT_MIB << 20;
    write!(stream, "HTTP/1.1 200 OK\r\n{lines}\r\nContent-Length: {length}\r\n\r\n")?;
    stream.write_all(&vec![0; length as usize])
}

pub(crate) async fn fill_store(cluster: &ModelCluster, node: usize) {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
    let origin = format!("http://{}", listener.local_addr().unwrap());
    cluster
        .set_sites(&[json!({ "name": "ballast", "hosts": ["ballast.test"], "origin": origin })])
        .await;
    std::thread::spawn(move || listener.incoming().flatten().for_each(|it| drop(send_object(it))));
    let mut response = Vec::new();
    for number in 0..OBJECTS {
        let mut stream = TcpStream::connect(cluster.edge(node)).unwrap();
        write!(stream, "GET /{number} HTTP/1.1\r\nHost: ballast.test\r\nConnection: close\r\n\r\n")
            .unwrap();
        response.clear();
        assert!(stream.read_to_end(&mut response).unwrap() as u64 > OBJECT_MIB << 20);
    }
}
