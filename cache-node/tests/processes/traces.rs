//! Tests request IDs and traces through a real cluster, exported to a real OpenTelemetry collector.

use std::collections::BTreeMap;
use std::fs;
use std::io::Write;
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use serde_json::{Value, json};

use crate::common::{
    AfterReply, Cluster, ClusterSetup, Process, ScriptedOrigin, free_port, run, turn, until,
};

const TRACE: &str = "4bf92f3577b34da6a3ce929d0e0e4736";
const CALLER: &str = "00f067aa0ba902b7";
const DEADLINE: Duration = Duration::from_secs(30);
/// More than one chunk, so that nodes request chunks from peers.
const BODY_BYTES: usize = 3 * 1024 * 1024;

/// The head of each request that the origin received, in order and in lower case.
type RequestHeads = Arc<Mutex<Vec<String>>>;

fn origin() -> (ScriptedOrigin, RequestHeads) {
    let heads = RequestHeads::default();
    let seen = heads.clone();
    let origin = ScriptedOrigin::start(move |request, out: &mut TcpStream| {
        seen.lock().unwrap().push(request.head.clone());
        let length = if request.target == "/small" { 5 } else { BODY_BYTES };
        write!(
            out,
            "HTTP/1.1 200 OK\r\nCache-Control: max-age=600\r\nX-Request-Id: of-the-origin\r\n\
             Content-Length: {length}\r\n\r\n"
        )?;
        out.write_all(&vec![b'a'; length])?;
        Ok(AfterReply::Keep)
    });
    (origin, heads)
}

/// Returns the value of a header in a request's head.
fn header_value(head: &str, name: &str) -> String {
    let found = head.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(": "));
    found.unwrap_or_default().to_owned()
}

/// A collector that writes what it receives into a file.
struct Collector {
    _process: Process,
    endpoint: String,
    file: PathBuf,
}

impl Collector {
    fn start(folder: &Path) -> Self {
        let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/otel-collector/build.sh");
        // The first run builds the collector, which takes minutes.
        let built = Command::new(script).output().unwrap();
        assert!(built.status.success(), "{}", String::from_utf8_lossy(&built.stderr));
        let program = String::from_utf8(built.stdout).unwrap();
        let port = free_port();
        let file = folder.join("spans.json");
        let config = format!(
            "receivers: {{ otlp: {{ protocols: {{ grpc: {{ endpoint: \"127.0.0.1:{port}\" }} }} }} }}\n\
             exporters: {{ file: {{ path: {file:?}, flush_interval: 100ms }} }}\n\
             service:\n\
             \u{20} telemetry: {{ metrics: {{ level: none }} }}\n\
             \u{20} pipelines: {{ traces: {{ receivers: [otlp], exporters: [file] }} }}\n"
        );
        let at = folder.join("collector.yaml");
        fs::write(&at, config).unwrap();
        let mut command = Command::new(program.trim());
        command.arg("--config").arg(&at);
        let process = Process::start(&mut command, &folder.join("collector.log"));
        until("the collector listens", DEADLINE, || {
            TcpStream::connect(("127.0.0.1", port)).is_ok().then_some(())
        });
        Self { _process: process, endpoint: format!("http://127.0.0.1:{port}"), file }
    }

    /// Returns all spans received so far.
    fn spans(&self) -> Vec<CollectedSpan> {
        let text = fs::read_to_string(&self.file).unwrap_or_default();
        // The last line may be incomplete.
        let batches = text.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok());
        batches.flat_map(|batch| parse_spans(&batch)).collect()
    }
}

#[derive(Clone, Debug)]
struct CollectedSpan {
    instance: String,
    name: String,
    trace: String,
    id: String,
    parent: String,
    /// The OTLP span kind: 2 for server, 3 for client.
    kind: u64,
    attributes: BTreeMap<String, String>,
}

fn attributes(owner: &Value) -> BTreeMap<String, String> {
    let text = |value: &Value| match value.as_object().and_then(|kinds| kinds.values().next()) {
        Some(Value::String(text)) => text.clone(),
        Some(other) => other.to_string(),
        None => String::new(),
    };
    let all = owner["attributes"].as_array().cloned().unwrap_or_default();
    all.iter().map(|one| (one["key"].as_str().unwrap().to_owned(), text(&one["value"]))).collect()
}

fn parse_spans(batch: &Value) -> Vec<CollectedSpan> {
    let mut spans = Vec::new();
    for resource in batch["resourceSpans"].as_array().unwrap() {
        let resource_attributes = attributes(&resource["resource"]);
        assert_eq!(resource_attributes["service.name"], "shoal");
        for scope in resource["scopeSpans"].as_array().unwrap() {
            for span in scope["spans"].as_array().unwrap() {
                let text = |key: &str| span[key].as_str().unwrap_or_default().to_owned();
                spans.push(CollectedSpan {
                    instance: resource_attributes["service.instance.id"].clone(),
                    name: text("name"),
                    trace: text("traceId"),
                    id: text("spanId"),
                    parent: text("parentSpanId"),
                    kind: span["kind"].as_u64().unwrap(),
                    attributes: attributes(span),
                });
            }
        }
    }
    spans
}

/// Returns the node that got no copy of the object that node 0 filled, and so has to fetch it from
/// a peer.
fn find_node_without_copy(cluster: &Cluster) -> usize {
    let url = format!("{}/big;sid=hunter2?secret=1", cluster.edge_url(0));
    until("a copy is taken", DEADLINE, || {
        let swarm = cluster.call("node-0", "POST", "/v1/swarm", &json!({ "url": url }));
        let has = |node: usize| {
            let name = format!("node-{node}");
            let mut members = swarm["members"].as_array().unwrap().iter();
            members.any(|member| {
                member["name"] == name
                    && member["has"].as_array().is_some_and(|has| !has.is_empty())
            })
        };
        match (has(1), has(2)) {
            (true, false) => Some(2),
            (false, true) => Some(1),
            _ => None,
        }
    })
}

/// Finds the child span of `parent` with the given name and kind. Unless `member` is empty, the
/// span must come from that member.
fn find_child(
    spans: &[CollectedSpan],
    parent: &str,
    member: &str,
    name: &str,
    kind: u64,
) -> Option<CollectedSpan> {
    let fits = |span: &&CollectedSpan| {
        let is_member = member.is_empty() || span.instance == member;
        is_member && span.parent == parent && span.name == name && span.kind == kind
    };
    spans.iter().find(fits).cloned()
}

fn get(cluster: &Cluster, node: usize, headers: &[(&str, &str)]) -> String {
    let reply = cluster.edge(node).request("GET", "/big;sid=hunter2?secret=1", headers).unwrap();
    assert_eq!((reply.head.status, reply.body.len()), (200, BODY_BYTES));
    reply.head.header("x-request-id").to_owned()
}

/// Finds a request's edge span, and the client and server spans of its call to the index, each a
/// child of the previous one.
fn find_span_chain(spans: &[CollectedSpan], node: &str) -> Option<[CollectedSpan; 3]> {
    let edge = find_child(spans, CALLER, node, "GET", 2)?;
    let client_span = find_child(spans, &edge.id, node, "shoal.v1.Index/Acquire", 3)?;
    let server_span = find_child(spans, &client_span.id, "super-0", "shoal.v1.Index/Acquire", 2)?;
    Some([edge, client_span, server_span])
}

/// Checks that a hit on the fast path has a span if, and only if, its trace is sampled.
fn check_spans_of_plain_hits(cluster: &Cluster, collector: &Collector) {
    until("the small object is in memory", DEADLINE, || {
        let reply = cluster.edge(0).get("/small").unwrap();
        reply.head.header("cache-status").ends_with("detail=memory").then_some(())
    });
    let url = cluster.edge_url(0);
    let host = url.trim_start_matches("http://");
    let mut stream = TcpStream::connect(host).unwrap();
    for (id, flags) in [("unsampled", "00"), ("sampled", "01")] {
        let request = format!(
            "GET /small HTTP/1.1\r\nHost: {host}\r\nX-Request-Id: {id}\r\n\
             Traceparent: 00-{TRACE}-{CALLER}-{flags}\r\n\r\n"
        );
        stream.write_all(request.as_bytes()).unwrap();
    }
    let find_span = |id: &str| {
        let has_id = |span: &CollectedSpan| span.attributes["shoal.request_id"] == id;
        collector.spans().into_iter().filter(|span| span.parent == CALLER).find(has_id)
    };
    let span = until("the sampled hit's span", DEADLINE, || find_span("sampled"));
    let values = ["url.path", "shoal.tier", "http.response.status_code"];
    assert_eq!(values.map(|key| &*span.attributes[key]), ["/small", "memory", "200"]);
    assert!(find_span("unsampled").is_none());
}

#[test]
#[ignore = "needs a collector: make test-system"]
fn a_request_is_one_trace_from_edge_to_index_peer_and_origin() {
    let _turn = turn();
    let folder = tempfile::tempdir().unwrap();
    let collector = Collector::start(folder.path());
    let (origin, heads) = origin();
    let setup = ClusterSetup::new(folder.path(), origin.url()).members(1, 3);
    let cluster = setup.variable("OTEL_EXPORTER_OTLP_ENDPOINT", &collector.endpoint).start();

    let parent = format!("00-{TRACE}-{CALLER}-01");
    let headers =
        [("x-request-id", "of-the-client"), ("traceparent", &*parent), ("tracestate", "a=1,b=2")];
    assert_eq!(get(&cluster, 0, &headers), "of-the-client", "from the origin");
    let (edge, fetched) = until("the fill's spans", DEADLINE, || {
        let spans = collector.spans();
        let [edge, ..] = find_span_chain(&spans, "node-0")?;
        Some((edge.clone(), find_child(&spans, &edge.id, "node-0", "GET", 3)?))
    });
    assert_eq!((&edge.trace, &fetched.trace), (&TRACE.to_owned(), &TRACE.to_owned()));
    assert_eq!(edge.attributes["shoal.request_id"], "of-the-client");
    assert_eq!(
        (&*edge.attributes["url.path"], &*edge.attributes["shoal.tier"]),
        ("/big;sid=*", "origin")
    );
    assert!(fetched.attributes["url.full"].ends_with("/big;sid=*"));
    assert_eq!(edge.attributes["http.response.status_code"], "200");
    let head = heads.lock().unwrap().last().cloned().unwrap();
    assert_eq!(header_value(&head, "x-request-id"), "of-the-client");
    assert_eq!(header_value(&head, "traceparent"), format!("00-{TRACE}-{}-01", fetched.id));
    assert_eq!(header_value(&head, "tracestate"), "a=1,b=2");

    let far = find_node_without_copy(&cluster);
    let name = &*format!("node-{far}");
    assert_eq!(get(&cluster, far, &headers), "of-the-client", "from a peer");
    let spans = until("the transfer's spans", DEADLINE, || {
        let spans = collector.spans();
        let [edge, ..] = find_span_chain(&spans, name)?;
        for call in ["shoal.v1.Peer/GetManifest", "shoal.v1.Peer/GetChunks"] {
            let client_span = find_child(&spans, &edge.id, name, call, 3)?;
            let server_span = find_child(&spans, &client_span.id, "", call, 2)?;
            assert_eq!(server_span.attributes["shoal.request_id"], "of-the-client");
        }
        Some(spans)
    });
    assert_eq!(heads.lock().unwrap().len(), 1, "the origin got one request");
    assert!(spans.iter().all(|span| span.trace == TRACE), "{spans:#?}");
    let exported = fs::read_to_string(&collector.file).unwrap();
    assert!(!exported.contains("secret"), "the query must not be exported");

    let generated_id = get(&cluster, far, &[]);
    assert_eq!(generated_id.len(), 32, "a hit has an id while spans are exported: {generated_id}");
    until("the hit's span", DEADLINE, || {
        let spans = collector.spans();
        let hit = spans
            .iter()
            .find(|span| span.attributes.get("shoal.request_id") == Some(&generated_id))?;
        assert_eq!((&*hit.parent, &*hit.attributes["shoal.tier"]), ("", "memory"));
        Some(())
    });
    check_spans_of_plain_hits(&cluster, &collector);
    assert!(cluster.metric(name, "shoal_otlp_spans_total") > 0.0);
    assert_eq!(cluster.metric(name, "shoal_otlp_spans_lost_total"), 0.0);
    assert!(cluster.stop().success());
}

/// Returns the steps of a request in a member's log, which has one JSON document per line.
fn read_logged_steps(log: &Path, id: &str) -> Vec<String> {
    let text = fs::read_to_string(log).unwrap();
    let lines = text.lines().map(|line| {
        serde_json::from_str::<Value>(line).unwrap_or_else(|error| panic!("{error}: {line}"))
    });
    let of_request = lines.filter(|line| line["span"]["request_id"] == id);
    of_request.filter_map(|line| Some(line["step"].as_str()?.to_owned())).collect()
}

#[test]
fn the_logs_of_all_members_name_the_request() {
    let _turn = turn();
    let folder = tempfile::tempdir().unwrap();
    let (origin, heads) = origin();
    let setup = ClusterSetup::new(folder.path(), origin.url()).members(1, 3);
    let setup = setup.variable("SHOAL_LOG_FORMAT", "json");
    let cluster = setup.variable("SHOAL_LOG_LEVEL", "info,shoal_node=debug").start();
    assert_eq!(get(&cluster, 0, &[("x-request-id", "the-first")]), "the-first");
    assert_eq!(header_value(heads.lock().unwrap().last().unwrap(), "x-request-id"), "the-first");
    let far = find_node_without_copy(&cluster);
    assert_eq!(get(&cluster, far, &[("x-request-id", "the-second")]), "the-second");
    assert_eq!(heads.lock().unwrap().len(), 1, "the origin got one request");
    // Stop the cluster first, so that no log ends in a partial line.
    let logs = cluster.data_dir().join("logs");
    assert!(cluster.stop().success());

    let has = |member: &str, id: &str, step: &str| {
        read_logged_steps(&logs.join(format!("{member}.log")), id).iter().any(|found| found == step)
    };
    let edge = format!("node-{far}");
    let acquire = "shoal.v1.Index/Acquire";
    for (member, id) in [("node-0", "the-first"), (&*edge, "the-second")] {
        assert!(has(member, id, "GET") && has(member, id, acquire), "{member}, {id}");
        assert!(has("super-0", id, acquire), "the index, {id}");
    }
    let others = ["node-0", "node-1", "node-2"].into_iter().filter(|name| *name != edge);
    let peers = others.filter(|name| has(name, "the-second", "shoal.v1.Peer/GetChunks"));
    assert!(peers.count() > 0, "no peer names the request");
}

#[test]
fn an_unreachable_collector_does_not_affect_requests() {
    let _turn = turn();
    let folder = tempfile::tempdir().unwrap();
    let (origin, _) = origin();
    let nobody = format!("http://127.0.0.1:{}", free_port());
    let setup = ClusterSetup::new(folder.path(), origin.url()).members(1, 1);
    let cluster = setup.variable("OTEL_EXPORTER_OTLP_ENDPOINT", &nobody).start();
    for _ in 0..3 {
        get(&cluster, 0, &[]);
        let before = cluster.metric("node-0", "shoal_otlp_spans_lost_total");
        until("lost spans are counted", DEADLINE, || {
            get(&cluster, 0, &[]);
            (cluster.metric("node-0", "shoal_otlp_spans_lost_total") > before).then_some(())
        });
    }
    let read_warnings =
        || run(Command::new("grep").args(["-rh", "cannot export spans"]).arg(folder.path())).output;
    until("both members have tried to export", DEADLINE, || {
        (read_warnings().lines().count() >= 2).then_some(())
    });
    assert!(cluster.stop().success());
    let warnings = read_warnings();
    assert_eq!(warnings.lines().count(), 2, "once on each member: {warnings}");
}

#[test]
fn without_a_collector_ids_and_contexts_are_forwarded_unchanged() {
    let _turn = turn();
    let folder = tempfile::tempdir().unwrap();
    let (origin, heads) = origin();
    let cluster = ClusterSetup::new(folder.path(), origin.url()).members(1, 1).start();
    let parent = format!("00-{TRACE}-{CALLER}-00");
    let headers = [("x-request-id", "of-the-client"), ("traceparent", &*parent)];
    assert_eq!(get(&cluster, 0, &headers), "of-the-client");
    let head = heads.lock().unwrap().last().cloned().unwrap();
    assert_eq!(header_value(&head, "x-request-id"), "of-the-client");
    assert_eq!(header_value(&head, "traceparent"), parent);
    let small = |headers: &[(&str, &str)]| {
        let reply = cluster.edge(0).request("GET", "/small", headers).unwrap();
        reply.head.header("x-request-id").to_owned()
    };
    assert_eq!(small(&[]).len(), 32, "a miss gets an id");
    until("a memory hit has no id, not even the origin's", DEADLINE, || {
        small(&[]).is_empty().then_some(())
    });
    assert_eq!(small(&[("x-request-id", "a-hit")]), "a-hit");
    let other = cluster.edge(0).request("GET", "/other", &[("x-request-id", "no id")]).unwrap();
    let made = other.head.header("x-request-id").to_owned();
    assert_eq!(made.len(), 32, "{made}");
    assert_eq!(header_value(heads.lock().unwrap().last().unwrap(), "x-request-id"), made);
    assert!(cluster.stop().success());
}
