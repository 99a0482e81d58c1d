//! Tests corruption on disk. Corrupt bytes are detected when read, never sent, and fetched again
//! from elsewhere while the response continues.

use std::fs::{self, File, OpenOptions};
use std::io::Write;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use serde_json::json;

use crate::common::{AfterReply, Cluster, ClusterSetup, Origin, ScriptedOrigin, turn, until};

const TARGET: &str = "/o/9000000/many";
const LENGTH: u64 = 9_000_000;
const DEADLINE: Duration = Duration::from_secs(30);

/// Every file of at least `length` bytes below `folder`.
fn find_body_files(folder: &Path, length: u64) -> Vec<PathBuf> {
    let mut found = Vec::new();
    for entry in fs::read_dir(folder).unwrap().map(Result::unwrap) {
        let kind = entry.file_type().unwrap();
        if kind.is_dir() {
            found.extend(find_body_files(&entry.path(), length));
        } else if kind.is_file() && entry.metadata().unwrap().len() >= length {
            found.push(entry.path());
        }
    }
    found
}

/// Flips a bit at each of `offsets` in the one stored body of at least `length` bytes.
fn damage(cluster: &Path, length: u64, offsets: &[u64]) {
    let folder = cluster.join("store/bodies");
    let [body] = &find_body_files(&folder, length)[..] else {
        panic!("not one body in {folder:?}")
    };
    let file: File = OpenOptions::new().read(true).write(true).open(body).unwrap();
    for offset in offsets {
        let mut byte = [0];
        file.read_exact_at(&mut byte, *offset).unwrap();
        file.write_all_at(&[byte[0] ^ 0x10], *offset).unwrap();
    }
}

fn fetch_body(cluster: &Cluster, node: usize) -> Vec<u8> {
    let reply = cluster.edge(node).get(TARGET).unwrap();
    assert_eq!(reply.head.status, 200);
    reply.body
}

/// Waits until node 0 has stored the object, and the index knows that node 1 has all of it.
fn await_both_copies(cluster: &Cluster) {
    let url = json!({ "url": format!("{}{TARGET}", cluster.edge_url(0)) });
    until("both nodes hold the object", DEADLINE, || {
        let explained = cluster.call("node-0", "POST", "/v1/explain", &url);
        let chunks = explained["here"]["chunks"].as_u64()?;
        (explained["holders"][0]["chunks"] == chunks).then_some(())
    });
}

#[test]
fn a_response_completes_despite_a_corrupt_chunk_on_disk() {
    let _turn = turn();
    let folder = tempfile::tempdir().unwrap();
    let origin = Origin::start(&[]);
    let setup = ClusterSetup::new(folder.path(), origin.url()).members(1, 2);
    let cluster = setup.start();
    let body = fetch_body(&cluster, 0);
    let assert_correct_body = |cluster: &Cluster, node: usize| {
        assert!(fetch_body(cluster, node) == body, "node {node} sent wrong bytes");
    };
    assert_correct_body(&cluster, 1);
    await_both_copies(&cluster);
    let data = [cluster.member_data("node-0"), cluster.member_data("node-1")];
    assert!(cluster.stop().success());

    // Corrupt two chunks on one node. The other node still has them.
    damage(&data[0], LENGTH, &[3_000_000, 8_999_999]);
    let cluster = setup.start();
    await_both_copies(&cluster);
    assert_correct_body(&cluster, 0);
    assert!(cluster.metric("node-0", "shoal_store_corrupt_chunks_total") >= 1.0);
    assert_correct_body(&cluster, 0);
    assert_eq!(origin.requests(), 1, "the peer supplies the corrupt chunks");
    assert!(cluster.stop().success());

    // Corrupt the same chunk on both nodes, so that it must come from the origin.
    damage(&data[0], LENGTH, &[5_000_000]);
    damage(&data[1], LENGTH, &[5_000_000]);
    let cluster = setup.start();
    assert_correct_body(&cluster, 0);
    assert_correct_body(&cluster, 1);
    assert_eq!(origin.requests(), 2);
    assert!(origin.body(TARGET) == body, "the first body differs from the origin's");
    assert!(cluster.stop().success());
}

#[test]
fn a_client_gets_plain_bytes_instead_of_a_damaged_compressed_copy() {
    const PAGE: &str = "/page";
    let _turn = turn();
    let folder = tempfile::tempdir().unwrap();
    // Compresses to less than the original, and to enough for the pack.
    let text: String =
        (0..4_000u64).map(|n| format!("{:x}\n", n.pow(5) % 99_999_999_977)).collect();
    let response = format!(
        "HTTP/1.1 200 OK\r\ncontent-type: text/plain\r\ncache-control: max-age=600\r\n\
         content-length: {}\r\n\r\n{text}",
        text.len()
    );
    let origin = ScriptedOrigin::start(move |_, out| {
        out.write_all(response.as_bytes()).map(|()| AfterReply::Keep)
    });
    let setup = ClusterSetup::new(folder.path(), origin.url()).members(1, 1);
    let cluster = setup.start();
    let site = cluster.add_site_with(origin.url(), json!({ "compress": { "codings": ["gzip"] } }));
    let request = || {
        let reply = site.edge(0).request("GET", PAGE, &[("accept-encoding", "gzip")]).unwrap();
        assert_eq!(reply.head.status, 200);
        reply.body
    };
    until("the copy is served", DEADLINE, || (request().len() < text.len()).then_some(()));
    let pack = cluster.member_data("node-0").join("store/pack");
    assert!(cluster.stop().success());

    fs::write(pack, []).unwrap();
    let cluster = setup.start();
    assert!(request() == text.as_bytes(), "not the plain bytes");
    assert!(cluster.metric("node-0", "shoal_store_corrupt_chunks_total") >= 1.0);
    assert!(cluster.stop().success());
}

#[test]
fn a_damaged_part_of_a_large_object_is_replaced_by_the_same_part() {
    const PART: usize = 1024 * 1024;
    let _turn = turn();
    let folder = tempfile::tempdir().unwrap();
    let origin = Origin::start(&[]);
    let setup = ClusterSetup::new(folder.path(), origin.url()).members(1, 1);
    let whole = origin.body(TARGET);
    let first = 3 * PART;
    let last = 4 * PART - 1;
    let range = format!("bytes={first}-{last}");
    let assert_correct_body = |cluster: &Cluster| {
        let reply = cluster.edge(0).request("GET", TARGET, &[("range", &range)]).unwrap();
        assert_eq!(reply.head.status, 206);
        assert!(reply.body == whole[first..=last], "wrong bytes");
    };
    let cluster = setup.start();
    assert_correct_body(&cluster);
    until("the outline and the part are stored", DEADLINE, || {
        (cluster.metric("node-0", "shoal_store_objects") >= 2.0).then_some(())
    });
    let data = cluster.member_data("node-0");
    assert!(cluster.stop().success());

    damage(&data, PART as u64, &[500_000]);
    let cluster = setup.start();
    let before = origin.bytes_for(TARGET);
    assert_correct_body(&cluster);
    assert!(cluster.metric("node-0", "shoal_store_corrupt_chunks_total") >= 1.0);
    assert_correct_body(&cluster);
    assert_eq!(origin.bytes_for(TARGET) - before, PART as u64, "the part, once");
    assert!(cluster.stop().success());
}
