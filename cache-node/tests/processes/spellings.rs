//! Tests equivalent spellings of a URL (RFC 3986 section 6.2.2). All of them hit, prefetch and
//! purge the same object, and the origin sees the one that the client sent. Also tests URL lists as
//! editors save them.

use std::fs;
use std::time::Duration;

use serde_json::{Value, json};

use crate::common::{
    AfterReply, Cluster, ClusterSetup, FinishedCommand, ScriptedOrigin, turn, until,
};

const NODES: usize = 2;
/// The deadline for an object to be stored and copied, which happens after its client has the last
/// byte.
const DEADLINE: Duration = Duration::from_secs(30);
/// One URL in two spellings.
const PAIRS: [(&str, &str); 6] = [
    ("/café", "/caf%C3%A9"),
    ("/caf%c3%a9/x", "/café/x"),
    ("/@scope%2fname", "/@scope%2Fname"),
    ("/%7Eme", "/~me"),
    ("/a?%71=%2f", "/a?q=%2F"),
    ("/a?q=é", "/a?q=%c3%a9"),
];

/// An origin that answers with the target as it got it, fresh for an hour.
fn echo() -> ScriptedOrigin {
    ScriptedOrigin::start(|request, out| {
        use std::io::Write;
        let body = &request.target;
        let control = "cache-control: max-age=3600";
        let length = body.len();
        write!(out, "HTTP/1.1 200 OK\r\n{control}\r\ncontent-length: {length}\r\n\r\n{body}")?;
        Ok(AfterReply::Keep)
    })
}

fn get(cluster: &Cluster, node: usize, target: &str) -> String {
    String::from_utf8(cluster.edge(node).get(target).unwrap().body).unwrap()
}

fn is_hit(cluster: &Cluster, target: &str) -> bool {
    cluster.edge(0).get(target).unwrap().head.header("cache-status").contains("; hit")
}

fn until_all_have(cluster: &Cluster, url: &str) {
    until("all nodes have the object", DEADLINE, || {
        let is_stored = |node: usize| {
            let explained = cluster.call(
                &format!("node-{node}"),
                "POST",
                "/v1/explain",
                &json!({ "url": url }),
            );
            explained["here"]["fresh"] == true
        };
        (0..NODES).all(is_stored).then_some(())
    });
}

fn report(finished: &FinishedCommand) -> Value {
    assert_eq!(finished.code, Some(0), "{}{}", finished.output, finished.errors);
    serde_json::from_str(&finished.output).unwrap()
}

#[test]
fn every_spelling_hits_prefetches_and_purges_the_same_object() {
    let _turn = turn();
    let folder = tempfile::tempdir().unwrap();
    let origin = echo();
    let cluster = ClusterSetup::new(folder.path(), origin.url()).members(1, NODES).start();
    let url = |target: &str| format!("{}{target}", cluster.edge_url(1));
    for (one, other) in PAIRS {
        assert_eq!(get(&cluster, 0, one), one, "the origin gets what the client sent");
        assert_eq!(get(&cluster, 1, other), one, "one origin request serves both spellings");
        let purged = report(&cluster.control("node-1", &["purge", "--json", &url(other)]));
        assert_eq!(purged["purges"][0]["found"], true, "{purged}");
        assert_eq!(get(&cluster, 0, other), other, "{one} is purged as {other}");
        until_all_have(&cluster, &url(other));
        let prefetched = report(&cluster.control("node-0", &["prefetch", "--json", &url(one)]));
        assert_eq!((&prefetched["failed"], &prefetched["bytes"]), (&json!(0), &json!(0)));
    }
    report(&cluster.control("node-0", &["purge", "--json", "--prefix", &url("/café")]));
    assert!(!is_hit(&cluster, "/caf%c3%a9/x"));
    // Express has other content at a path that is encoded needlessly, but one purge covers both.
    assert_eq!((get(&cluster, 0, "/%64"), get(&cluster, 0, "/d")), ("/%64".into(), "/d".into()));
    until("the spelling is stored", DEADLINE, || is_hit(&cluster, "/%64").then_some(()));
    report(&cluster.control("node-0", &["purge", "--json", &url("/d")]));
    assert!(!is_hit(&cluster, "/%64"));
    for (one, other) in [("/a%2Fb", "/a/b"), ("/a+b", "/a%20b"), ("/B", "/b"), ("/c/../b", "/b")] {
        assert_eq!((get(&cluster, 0, one), get(&cluster, 0, other)), (one.into(), other.into()));
    }
}

#[test]
fn a_url_list_is_validated_first_and_purged_in_batches() {
    let _turn = turn();
    let folder = tempfile::tempdir().unwrap();
    let origin = echo();
    let cluster = ClusterSetup::new(folder.path(), origin.url()).members(1, 1).start();
    let edge = cluster.edge_url(0);
    let list = folder.path().join("urls.txt");
    let purge = |text: &str, more: &[&str]| {
        fs::write(&list, text).unwrap();
        let words = [&["purge", "--file", list.to_str().unwrap()], more].concat();
        cluster.control("node-0", &words)
    };
    get(&cluster, 0, "/0");
    until("it is stored", DEADLINE, || is_hit(&cluster, "/0").then_some(()));
    let good: String = (0..1_001).map(|n| format!("{edge}/{n}\r\n")).collect();
    // The invalid line would be in the last batch.
    for (wrong, why) in [
        ("htp://d/typo", "is not an HTTP URL"),
        ("http://elsewhere.example/a", "no site serves"),
        ("http://d/all/*", "purge the prefix http://d/all/ "),
    ] {
        let refused = purge(&format!("\u{feff}# changed\r\n{good}{wrong}\r\n"), &[]);
        assert_eq!(refused.code, Some(1), "{}", refused.output);
        let location = format!("{} line 1003: ", list.display());
        assert!(refused.errors.contains(&location), "{}", refused.errors);
        assert!(refused.errors.contains(why), "{}", refused.errors);
        assert!(is_hit(&cluster, "/0"), "nothing is purged");
    }
    let purged = report(&purge(&format!("\u{feff}# changed\r\n{good}"), &["--json"]));
    let purges = purged["purges"].as_array().unwrap();
    assert_eq!((purges.len(), &purged["failed"]), (1_001, &json!(0)));
    assert_eq!((&purges[0]["found"], &purges[1_000]["found"]), (&json!(true), &json!(false)));
    assert!(!is_hit(&cluster, "/0"));
    let absent = purge(&format!("{edge}/never"), &[]);
    assert_eq!(absent.code, Some(0));
    let expected = format!("No node had an object for:\n  {edge}/never\n");
    assert!(absent.output.contains(&expected), "{}", absent.output);
}
