//! Tests of the log formats, of unknown ones, and of folders.

use std::fs;

use flate2::{Compression, write::GzEncoder};

use super::*;

/// One request in each format, with the format's name and the host that it states.
const LOGS: [(&str, &str, &str); 25] = [
    (
        "Envoy",
        "a.test",
        r#"2026-12-24T04:00:01Z stdout F {":authority":"a.test","bytes_sent":1000,"response_code":200,"start_time":"2026-12-24T04:00:00Z","x-envoy-origin-path":"/a?b=1"}"#,
    ),
    (
        "Common Log Format",
        "",
        r#"::1 - - [24/Dec/2026:04:00:00 +0000] "GET /a?b=1 HTTP/1.1" 200 1000"#,
    ),
    (
        "Common Log Format",
        "a.test",
        r#"A.test:443 ::1 - - [24/Dec/2026:05:00:00 +0100] "GET /a?b=1 HTTP/1.1" 200 1000 "-" "x \"y\"""#,
    ),
    (
        "Common Log Format",
        "",
        r#"192.0.2.7, ::1 - - [24/Dec/2026:04:00:00 +0000] "GET /a?b=1" 200 1000"#,
    ),
    (
        "Common Log Format",
        "",
        r#"Dec 24 04:00:00 web traefik[7]: ::1 - - [24/Dec/2026:04:00:00 +0000] "GET /a?b=1 HTTP/1.1" 200 1000 "-" "-" 9 "web" "http://b" 2ms"#,
    ),
    (
        "Envoy",
        "a.test",
        r#"[2026-12-24T04:00:00.000Z] "GET /a?b=1 HTTP/2" 200 - 7 1000 3 2 "-" "x y" "id" "a.test" "b:80""#,
    ),
    (
        "Envoy (Istio)",
        "a.test",
        r#"[2026-12-24T04:00:00.000Z] "GET /a?b=1 HTTP/2" 200 - via_upstream - "-" 7 1000 3 2 "-" "x" "id" "a.test" "b:80" in"#,
    ),
    (
        "HAProxy",
        "",
        r#"Dec 24 04:00:00 lb haproxy[7]: 192.0.2.1:5 [24/Dec/2026:04:00:00.000] web~ app/a 0/0/0/1/+1 200 +1000 - - ---- 1/1/0/1/0 0/0 {x y} "GET https://a.test/a?b=1 HTTP/2.0""#,
    ),
    (
        "ALB",
        "a.test",
        r#"h2 2026-12-24T04:00:00.000000Z app/lb/1 192.0.2.1:5 192.0.2.2:80 0.0 0.1 0.0 200 200 7 1000 "GET https://a.test:443/a?b=1 HTTP/2.0" "x" - -"#,
    ),
    (
        "S3",
        "films",
        r#"0f films [24/Dec/2026:04:00:00 +0000] 192.0.2.1 - ID REST.GET.OBJECT a "GET /a?b=1 HTTP/1.1" 200 - 1000 1000 7 6 "-" "x" -"#,
    ),
    (
        "CloudFront",
        "a.test",
        "#Fields: date time sc-bytes cs-method cs(Host) cs-uri-stem sc-status cs-uri-query x-host-header\n2026-12-24\t04:00:00\t1000\tGET\tcdn.test\t/a\t200\tb=1\ta.test",
    ),
    (
        "Cloudflare",
        "a.test",
        r#"{"ClientRequestHost":"a.test","ClientRequestMethod":"GET","ClientRequestURI":"/a?b\u003d1","EdgeResponseBytes":1400,"EdgeResponseBodyBytes":1000,"EdgeResponseStatus":200,"EdgeStartTimestamp":1798084800000000000}"#,
    ),
    (
        "Fastly",
        "a.test",
        r#"<134>2026-12-24T04:00:01Z cache log[1]: { "timestamp": "2026-12-24T04:00:00+0000", "host": "a.test", "url": "/a?b=1", "response_status": 200, "response_body_size": 1000 }"#,
    ),
    (
        "Caddy",
        "a.test",
        r#"{"ts":1798084800.0,"request":{"method":"GET","host":"a.test","uri":"/a?b=1","headers":{"bytes":["7","}"]}},"size":1000,"status":200}"#,
    ),
    (
        "Traefik",
        "a.test",
        r#"{"DownstreamContentSize":1000,"DownstreamStatus":200,"RequestHost":"a.test","RequestMethod":"GET","RequestPath":"/a?b=1","StartUTC":"2026-12-24T04:00:00Z","time":"2026-12-24T04:00:09Z"}"#,
    ),
    (
        "Envoy",
        "a.test",
        r#"{"start_time":"2026-12-24T04:00:00.000Z","path":"/a?b=1","authority":"a.test","response_code":200,"bytes_sent":1000}"#,
    ),
    (
        "JSON",
        "a.test",
        r#"{"time_ms":1798084800000,"client":null,"method":"GET","host":"a.test","target":"/a?b=1","status":200,"bytes":1000}"#,
    ),
    (
        "JSON",
        "",
        r#"{"time_iso8601":"2026-12-24T04:00:00+00:00","request":"GET /a?b=1 HTTP/2.0","status":"200","body_bytes_sent":"1000"}"#,
    ),
    (
        "Common Log Format",
        "",
        r#"{"log":"::1 - - [24/Dec/2026:04:00:00 +0000] \"GET /a?b\u003d1 HTTP/1.1\" 200 1000\r\n","stream":"stdout","time":"2026-12-24T04:00:09.1Z"}"#,
    ),
    (
        "Bunny",
        "a.test",
        "HIT|200|1798084800000|1000|7|192.0.2.0|-|https://a.test/a?b=1|DE|x y|0f|DE",
    ),
    (
        "Bunny",
        "a.test",
        "<165>1 2026-12-24T04:00:09Z cdn log - 7 - MISS|200|1798084800000|1400|7|::|-|https://a.test/a?b=1|DE|x|0f|DE|1000|-|-",
    ),
    (
        "JSON",
        "a.test",
        r#"{"timestamp":"2026-12-24T04:00:00.000Z","statusCode":200,"bytesSent":1400,"host":"a.test","path":"/a?b=1","url":"https://a.test/a?b=1","bodyBytesSent":1000}"#,
    ),
    (
        "Squid",
        "a.test",
        "1798084800.000     12 192.0.2.1 TCP_MISS/200 1000 GET http://a.test/a?b=1 - HIER_DIRECT/192.0.2.2 text/html",
    ),
    (
        "JSON",
        "a.test",
        r#"{"time":1798084800,"request":"GET /a?b=1 HTTP/1.1","url":"http://a.test/index.php","args":"q=/a","status":200,"bytes_sent":1000}"#,
    ),
    (
        "CSV",
        "a.test",
        "Time,Status,URL,Bytes Sent\n2026-12-24 04:00:00,200,\"http://a.test/a?b=1\",1000",
    ),
];

fn scan(mut text: &[u8], fields: &str) -> Result<(ScanSummary, Vec<LoggedRequest>)> {
    let fields: Vec<FieldName> = fields.split_whitespace().map(|it| it.parse().unwrap()).collect();
    let mut requests = Vec::new();
    let mut keep = |request: &LoggedRequest| {
        requests.push(request.clone());
        Ok(())
    };
    let summary =
        LogScanner::new(&fields, None, TableTimes::Unordered, &mut keep).scan_text(&mut text)?;
    Ok((summary, requests))
}

fn format_line(client: u8, second: u8, request: &str, result: &str) -> String {
    format!("192.0.2.{client} - - [24/Dec/2026:04:00:{second:02} +0000] \"{request}\" {result}\n")
}

#[test]
fn every_format_yields_the_same_request() {
    for (format, host, log) in LOGS {
        let (summary, requests) = scan(format!("{log}\nreloading\n").as_bytes(), "").expect(log);
        let expected = LoggedRequest {
            at_s: Some(1_798_084_800.0),
            method: "GET".into(),
            host: host.into(),
            target: "/a?b=1".into(),
            status: 200,
            response: LoggedResponse {
                kind: LoggedKind::Whole,
                bytes: 1000,
                ..requests[0].response
            },
            cache_control: String::new(),
            series: 0,
        };
        assert_eq!(requests, [expected], "{log}");
        assert_eq!((summary.formats, summary.skipped_lines), ([format].into(), 1), "{log}");
    }
}

#[test]
fn damaged_lines_are_read_or_counted() {
    for (_, _, log) in LOGS {
        let line = log.lines().last().unwrap();
        let damaged =
            (1..line.len()).map(|at| format!("{0}\n{0}é\"{1}\n", &line[..at], &line[at..]));
        let text =
            format!("{log}\n{}{}", format!("{line}\n").repeat(20), damaged.collect::<String>());
        let (summary, _) = scan(text.as_bytes(), "").unwrap();
        assert_eq!(summary.requests + summary.skipped_lines, 19 + 2 * line.len() as u64, "{log}");
    }
}

#[test]
fn fields_of_other_logs_can_be_named() {
    for log in [r#"{"http":{"where":"/a"},"out":7,"bytes":9}"#, "bytes;out;http.where\n9;7;/a"] {
        let (_, requests) = scan(log.as_bytes(), "url=http.where bytes=out").unwrap();
        assert_eq!((requests[0].target.as_str(), requests[0].response.bytes), ("/a", 7));
        let error = scan(log.as_bytes(), "url=http.where time=typo").unwrap_err().to_string();
        assert!(error.starts_with("--field time=typo"), "{error}");
    }
}

#[test]
fn unknown_formats_are_refused_without_quoting_them() {
    for (log, cause) in [
        ("May 17 10:05:00 lb proxy[7]: 200 512 /a?t=SECRET", "format is unknown"),
        ("1798084800.1 180 192.0.2.1 MISS 200 512 GET /a?t=SECRET", "format is unknown"),
        ("192.0.2.1,200,GET,/a?t=SECRET,512", "format is unknown"),
        (r#"{"url":"/a?t=SECRET","out":5}"#, "--field bytes=KEY"),
        ("a,1\n/a?t=SECRET,x\n", "line 2"),
    ] {
        let error = scan(log.as_bytes(), "").unwrap_err().to_string();
        assert!(error.contains(cause) && !error.contains("SECRET"), "{log}: {error}");
    }
}

#[test]
fn only_requests_for_content_are_replayed() {
    for (request, result, is_content) in [
        ("GET /a HTTP/1.1", "200 10", true),
        ("GET /a HTTP/1.1", "206 10", true),
        ("GET /a HTTP/1.1", "304 -", true),
        ("HEAD /a HTTP/1.1", "200 0", false),
        ("POST /a HTTP/1.1", "200 10", false),
        ("GET /a HTTP/1.1", "404 10", false),
        ("GET /a HTTP/1.1", "302 0", false),
        ("-", "400 0", false),
        ("\\x16\\x03\\x01", "400 0", false),
    ] {
        let line = format_line(1, 0, request, result);
        assert_eq!(scan(line.as_bytes(), "").unwrap().0.requests, 1, "{line}");
        assert_eq!(read_timed(line.as_bytes()).is_ok(), is_content, "{line}");
    }
}

#[test]
fn without_offsets_each_client_reads_from_the_start() {
    let log =
        [1, 2, 1, 1].map(|client| format_line(client, 0, "GET /a HTTP/1.1", "206 10")).concat();
    let sized = log.clone() + &format_line(3, 1, "GET /a HTTP/1.1", "200 20");
    for (log, firsts) in [(log, [0, 0, 10, 20]), (sized, [0, 0, 10, 0])] {
        let trace = read_timed(log.as_bytes()).unwrap();
        let expected = firsts.map(|first| Some(RequestSpec::Range { first, last: first + 9 }));
        assert_eq!([0, 1, 2, 3].map(|number| trace.find_spec(number)), expected);
        assert!(trace.notes[0].contains("offsets of 4 ranges"), "{:?}", trace.notes);
    }
}

#[test]
fn a_folder_has_compressed_files_in_any_order() {
    let folder = tempfile::tempdir().unwrap();
    let write = |name: &str, bytes: &[u8]| fs::write(folder.path().join(name), bytes).unwrap();
    let line = |second| format_line(1, second, &format!("GET /{second}"), &format!("200 {second}"));
    write("access.log", line(3).as_bytes());
    let mut gzip = GzEncoder::new(Vec::new(), Compression::fast());
    gzip.write_all(line(1).as_bytes()).unwrap();
    write("access.log.1", &gzip.finish().unwrap());
    let mut zstd = [0; 256];
    let length = zstd_safe::compress(&mut zstd[..], line(2).as_bytes(), 1).unwrap();
    write("access.log.2", &zstd[..length].repeat(2));
    write("error.log", b"2026/12/24 04:00:00 [warn] 7#7: the file is missing\n");
    std::os::unix::fs::symlink(folder.path(), folder.path().join("loop")).unwrap();
    let trace = read_path(folder.path(), TraceOptions::default()).unwrap();
    assert_eq!(trace.requests.iter().map(|it| it.bytes).collect::<Vec<_>>(), [1, 2, 2, 3]);
    assert!(trace.notes[0].ends_with("error.log: skipped, since the format is unknown"));
    write("access.log.2", &zstd[..length - 3]);
    let error = read_path(folder.path(), TraceOptions::default()).unwrap_err();
    assert!(error.to_string().ends_with("access.log.2"), "{error}");
}

#[test]
fn copies_of_a_log_count_once() {
    let folder = tempfile::tempdir().unwrap();
    for (name, client, count) in [("a", 1, 1100), ("b", 1, 1100), ("c", 1, 1200), ("d", 2, 1100)] {
        let log = format_line(client, 0, "GET /a", "200 1").repeat(count);
        fs::write(folder.path().join(name), log).unwrap();
    }
    let trace = read_path(folder.path(), TraceOptions::default()).unwrap();
    assert_eq!(trace.requests.len(), 1200 + 1100);
    assert!(trace.notes[0].contains("b: skipped up to line 1100"), "{:?}", trace.notes);
}

#[test]
fn exported_numbers_and_blank_rows_keep_the_totals() {
    let log = b"Traffic,,\nurl,status,bytes\n/a,200.0,1500.0\n,,\n";
    let (summary, requests) = scan(log, "").unwrap();
    assert_eq!((summary.requests, summary.skipped_lines), (1, 2));
    assert_eq!((requests[0].status, requests[0].response.bytes), (200, 1500));
}

#[test]
fn an_unreadable_time_is_named() {
    let (summary, _) = scan(b"url,status,bytes,time\n/a,200,5,01/02/2026 04:00\n", "").unwrap();
    assert!(summary.notes.texts[0].starts_with("the time in line 2 cannot be read"), "{summary:?}");
}

#[test]
fn a_line_that_a_container_runtime_has_cut_is_joined() {
    let path = format!("/{}", "a".repeat(20_000));
    let line = format_line(1, 0, &format!("GET {path} HTTP/1.1"), "200 5");
    let (start, end) = line.split_at(16 * 1024);
    let docker = [start, end].map(|it| format!("{}\n", serde_json::json!({ "log": it })));
    let cri = [("stdout P", start), ("stderr F", "# a remark"), ("stdout F", end.trim_end())]
        .map(|(tag, text)| format!("2026-12-24T04:00:00Z {tag} {text}\n"));
    for log in [docker.concat(), cri.concat()] {
        let (summary, requests) = scan(log.repeat(2).as_bytes(), "").unwrap();
        assert_eq!((summary.requests, summary.skipped_lines), (2, 0));
        assert_eq!(requests[1].target, path);
    }
}

#[test]
fn serial_dates_are_read_or_refused() {
    for log in [
        "date,url,status,bytes\n46380.1666666667,/a,200,5",
        "DateTime;url;status;bytes\n46380,1666666667;/a;200;5",
        "date,time,url,status,bytes\n46380,0.166666666666667,/a,200,5",
        "date,time,url,status,bytes\n46380,04:00:00,/a,200,5",
        "date,time,url,status,bytes\n2026-12-24,0.166666666666667,/a,200,5",
        "id,size,date\na,5,46380.1666666667",
    ] {
        assert_eq!(scan(log.as_bytes(), "").expect(log).1[0].at_s, Some(1_798_084_800.0), "{log}");
    }
    for log in ["time,url,status,bytes\n46380.5,/a,200,5", "time,id,size\n46380.5,a,5"] {
        let error = scan(log.as_bytes(), "").unwrap_err().to_string();
        assert!(error.contains("a spreadsheet's dates"), "{log}: {error}");
        let (_, requests) = scan(log.replace("time", "time_s").as_bytes(), "").unwrap();
        assert_eq!(requests[0].at_s, Some(46_380.5));
    }
    assert!(scan(b"a,5,46380.5\nb,5,0", "").is_ok(), "one early time shows that they are seconds");
}

#[test]
fn requests_that_a_cdn_marks_as_its_own_are_left_out() {
    for (key, visitor, own) in [
        ("fastly_is_edge", "true", "false"),
        ("ClientRequestSource", "\"eyeball\"", "\"edgeWorkerFetch\""),
        ("WorkerSubrequest", "false", "true"),
    ] {
        let line =
            |mark| format!("{{\"url\":\"/a\",\"status\":200,\"bytes\":5,\"{key}\":{mark}}}\n");
        let (summary, _) = scan([own, visitor, own].map(line).concat().as_bytes(), "").unwrap();
        assert_eq!((summary.requests, summary.own_requests), (1, 2), "{key}");
        assert!(scan(line(own).as_bytes(), "").unwrap_err().to_string().contains("every line"));
    }
}

#[test]
fn every_format_names_its_fields() {
    for (_, host, log) in LOGS {
        let (summary, _) = scan(log.as_bytes(), "").unwrap();
        let fields = &summary.readings[0].fields;
        assert_eq!(fields.host.is_some(), !host.is_empty(), "{log}");
        let needed = [&fields.path, &fields.query, &fields.status, &fields.size, &fields.time];
        assert!(needed.iter().all(|it| it.is_some()), "{log}: {fields:?}");
    }
}

#[test]
fn the_example_is_a_request_for_content_without_its_secrets() {
    let url = "https://me:SECRET@SECRET.a.test/SECRET/x.SECRET/index.php?t=SECRET&SECRET&SECRET==";
    let log =
        format_line(1, 0, "-", "400 0") + &format_line(1, 9, &format!("GET {url} x"), "200 7");
    let reading = scan(log.as_bytes(), "").unwrap().0.readings.remove(0);
    let expected =
        ["s*.a*.test", "/S*/x*/i*.php", "t=*&*&*", "GET", "200", "7", "2026-12-24 04:00:09 UTC"];
    assert_eq!(reading.example.list().map(|it| it.1.unwrap()), expected);
    assert_eq!((reading.example_line, reading.requests), (2, 2));
}

#[test]
fn rotation_does_not_change_a_series() {
    let name = |path| files::name_series(Path::new(path));
    for rotated in ["a/1.log.2.gz", "a/1.log-20261224", "a/1.log.2026-12-24.zst"] {
        assert_eq!(name(rotated), name("a/1.log"), "{rotated}");
    }
    assert_eq!(name("a-2026-12-24.log"), name("a-2026-12-25.log"));
    assert_ne!(name("a/1.log"), name("a/2.log"));
}
