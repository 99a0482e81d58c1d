//! The webhook that a site calls after its purges.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpListener;
use std::sync::mpsc;
use std::{fs, thread};

use serde_json::{Value, json};

use super::rig::{DEADLINE, describe, purge, report_purge, set_site, start_origin, write_secret};
use crate::common::{contains_bytes, turn};

const SECRET: &str = "s3cr3t-of-the-cdn";

/// Starts a server that answers with these statuses in turn. Returns its URL, and the heads and bodies that
/// it gets.
fn start_webhook(statuses: &'static [u16]) -> (String, mpsc::Receiver<(String, Value)>) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    let (sender, calls) = mpsc::sync_channel(statuses.len());
    thread::spawn(move || {
        for (status, stream) in statuses.iter().zip(listener.incoming()) {
            let mut stream = BufReader::new(stream.unwrap());
            let lines = stream.by_ref().lines().map(Result::unwrap).take_while(|it| !it.is_empty());
            let head = lines.collect::<Vec<_>>().join("\n");
            let length = head.lines().find_map(|it| it.strip_prefix("content-length: ")).unwrap();
            let mut body = vec![0; length.parse().unwrap()];
            stream.read_exact(&mut body).unwrap();
            sender.send((head, serde_json::from_slice(&body).unwrap())).unwrap();
            let lines = format!("Location: /elsewhere\r\nContent-Length: {}", SECRET.len());
            write!(stream.get_mut(), "HTTP/1.1 {status} X\r\n{lines}\r\n\r\n{SECRET}").unwrap();
        }
    });
    (url, calls)
}

#[test]
fn a_webhook_is_retried_and_its_failure_fails_the_purge_without_showing_a_secret() {
    let _turn = turn();
    let folder = tempfile::tempdir().unwrap();
    let (origin, _) = start_origin();
    let (server, calls) = start_webhook(&[503, 200, 200, 500, 429, 500, 302, 403]);
    write_secret(folder.path(), "cdn", SECRET);
    let url = format!("purge_webhook.url={server}/hooks/private-path");
    let keys = [&*url, "purge_webhook.secret=cdn", "purge.from=[\"127.0.0.1\"]"];
    let cluster = describe(folder.path(), "own", origin.url(), &keys).members(1, 1).start();
    let page = format!("{}/plain/0", cluster.edge_url(0));
    let notice = json!({ "site": "default", "matcher": "url", "target": page, "soft": false });

    assert_eq!(report_purge(&cluster, &[&page])["webhook"], "ok");
    assert!(cluster.edge(0).request("PURGE", "/plain/0", &[]).unwrap().head.status < 500);
    for _ in 0..3 {
        let (head, body) = calls.recv_timeout(DEADLINE).unwrap();
        assert!(head.starts_with("POST /hooks/private-path "), "{head}");
        assert!(head.contains(&format!("authorization: Bearer {SECRET}")), "{head}");
        assert_eq!(body, notice);
    }

    let mut messages = String::new();
    for (status, attempts) in [("500", 3), ("302", 1)] {
        let failed = purge(&cluster, &["--site", "default", "--tag", "a"]);
        assert_eq!((failed.code, calls.try_iter().count()), (Some(1), attempts));
        assert!(
            failed.errors.contains(&format!("purge_webhook failed: {server} answers {status}"))
        );
        messages += &(failed.output + &failed.errors);
    }
    let refused = cluster.edge(0).request("PURGE", "/plain/0", &[]).unwrap();
    assert!(refused.head.status == 503 && contains_bytes(&refused.body, br#""webhook":"failed""#));
    let history = cluster.control("node-0", &["history", "--limit", "1"]).output;
    assert!(history.contains("(the webhook failed)"), "{history}");
    assert_eq!(cluster.metric("node-0", "shoal_purge_webhook_failures_total") as u64, 3);

    write_secret(folder.path(), "limited", SECRET);
    write_secret(folder.path(), "limited.hosts", "cdn.test");
    set_site(&cluster, &["purge_webhook.secret=limited"]);
    let failed = purge(&cluster, &[&page]);
    assert!(failed.errors.contains("secret \"limited\" is not for"), "{}", failed.errors);
    messages += &fs::read_to_string(cluster.data_dir().join("logs/node-0.log")).unwrap();
    assert!(!messages.contains(SECRET) && !messages.contains("private-path"), "{messages}");
}
