//! Tests of `--log-format`.

use super::*;

fn scan(format: &str, log: &str) -> Result<(ScanSummary, Vec<LoggedRequest>)> {
    let formats: LogFormats = format.parse().map_err(anyhow::Error::msg)?;
    let mut requests = Vec::new();
    let mut keep = |request: &LoggedRequest| {
        requests.push(request.clone());
        Ok(())
    };
    let scanner = LogScanner::new(&[], Some(&formats), TableTimes::Unordered, &mut keep);
    Ok((scanner.scan_text(&mut log.as_bytes())?, requests))
}

/// Formats, each with a line for the same request.
const NAMED: [(&str, &str); 11] = [
    (
        "http { log_format main '$remote_addr [$time_local] ' # the client's part\n\
         \"\\\"$request\\\" $request_length $status \" '$body_bytes_sent \"$http_user_agent\" $host'; }",
        r#"::1 [24/Dec/2026:05:00:00 +0100] "GET /a?b=1 HTTP/1.1" 77 200 1000 "x \x22 1" a.test"#,
    ),
    (
        "$time_local $request $http_host $upstream_addr $upstream_status $bytes_sent",
        "24/Dec/2026:04:00:00 +0000 GET /a?b=1 HTTP/1.1 a.test:80 b:80, c:80 502, 200 1000",
    ),
    (
        r"log_format tabs '$msec\t$scheme://$host$request_uri\t$uri\t$args\t${status}x$body_bytes_sent';",
        "1798084800.000\thttps://a.test/a?b=1\t/index.php\tq=a\t200x1000",
    ),
    (
        "'$time_iso8601 $host $uri$is_args$args ' '$status $bytes_sent'",
        "Dec 24 04:00:09 web nginx: 2026-12-24T04:00:00+00:00 a.test /a?b=1 200 1000",
    ),
    (
        r#"log_format j escape=json '{"a":"$http_user_agent","t":$msec,"u":"$host$request_uri","n":$bytes_sent}';"#,
        r#"{"a":"x\",\"t\":1\\","t":1798084800.000,"u":"a.test/a?b=1","n":1000}"#,
    ),
    (
        r#"log_format raw escape=none '"$http_user_agent" $msec $host "$request" $bytes_sent';"#,
        r#""x" y" 1798084800.000 a.test "GET /a?b=1 HTTP/1.1" 1000"#,
    ),
    (
        "data:\n  log-format-upstream: '{\"t\": $msec, \"h\": \"$host\",\n    \"p\": \"$uri\", \"q\": \"$args\", \"n\": $bytes_sent}'\n",
        r#"{"t": 1798084800.000, "h": "a.test", "p": "/a", "q": "b=1", "n": 1000}"#,
    ),
    (
        "LogFormat \"%{Referer}i -> %U\" referer\n\
         LogFormat \"%h %l %u %t \\\"%r\\\" %>s %O\" common\n\
         LogFormat \"%v:%p %h %l %u %t \\\n\\\"%r\\\" %>s %O\" vhost",
        r#"a.test:443 ::1 - - [24/Dec/2026:04:00:00 +0000] "GET /a?b=1 HTTP/1.1" 200 1000"#,
    ),
    (
        r#"CustomLog logs/a "%{%d/%b/%Y %T}t.%{msec_frac}t %{%z}t %{Host}i %m %U%q %s %>s %B 9%%" env=a"#,
        "24/Dec/2026 05:00:00.000 +0100 a.test GET /a?b=1 404 200 1000 9%",
    ),
    (
        r#"%{begin:usec}t %V \"%r\" \"%!200,304{User-Agent}i\" %b %D"#,
        r#"1798084800000000 a.test "GET /a?b=1 HTTP/1.1" "x\" 5 6" 1000 77"#,
    ),
    ("%{%Y-%m-%dT%H:%M:%S}t|%v|%U|%q|%b", "2026-12-24T04:00:00|a.test|/a|?b=1|1000"),
];

#[test]
fn every_named_format_yields_the_same_request() {
    for (format, line) in NAMED {
        let (summary, requests) = scan(format, &format!("{line}\nreloading\n")).expect(format);
        let [request] = &requests[..] else { panic!("{format}: {requests:?}") };
        let LoggedRequest { at_s, method, host, target, status, response, .. } = request;
        assert_eq!(
            (*at_s, &**method, &**host, &**target, *status, response.bytes),
            (Some(1_798_084_800.0), "GET", "a.test", "/a?b=1", 200, 1000),
            "{format}"
        );
        assert_eq!((summary.formats, summary.skipped_lines), (["--log-format"].into(), 1));
    }
}

#[test]
fn damaged_lines_and_formats_never_panic() {
    for (format, line) in NAMED {
        let damaged: String = (1..line.len()).map(|at| format!("{}é\n", &line[..at])).collect();
        let (summary, _) =
            scan(format, &format!("{}{damaged}", format!("{line}\n").repeat(20))).expect(format);
        assert_eq!(summary.requests + summary.skipped_lines, 19 + line.len() as u64, "{format}");
        for at in 0..format.len() {
            drop(scan(&format[..at], line));
            drop(scan(&format!("{}é{}", &format[..at], &format[at..]), line));
        }
    }
}

#[test]
fn a_line_with_endless_possibilities_is_stray() {
    let format = format!("$request_uri {}$bytes_sent", "$other ".repeat(30));
    let log = format!("/a {}5\n/a {}\n", "x ".repeat(30), "x ".repeat(9000));
    let (summary, _) = scan(&format, &log).unwrap();
    assert_eq!((summary.requests, summary.skipped_lines), (1, 1));
}

#[test]
fn the_dash_of_a_missing_query_is_no_part_of_the_path() {
    assert_eq!(scan("$uri$is_args$args $bytes_sent", "/a- 5").unwrap().1[0].target, "/a");
}

#[test]
fn two_formats_that_fit_equally_are_named() {
    let config = "log_format one '$request_uri $request_length $bytes_sent';\n\
         # log_format old '$request_uri $bytes_sent $status';\n\
         log_format two '$request_uri $bytes_sent $request_length';";
    let (summary, _) = scan(config, "/a 5 200\n").unwrap();
    assert!(summary.notes.texts[0].starts_with("read as one, but two fits too"), "{summary:?}");
}

#[test]
fn wrong_formats_are_refused_without_quoting_them() {
    let line = r#"::1 - - [24/Dec/2026:04:00:00 +0000] "GET /a HTTP/1.1" 200 5"#;
    for (format, cause) in [
        ("SECRET", "no format was found"),
        ("log_format a 'SECRET $status $bytes_sent';", "a has no URL"),
        ("SECRET %r %>s", "has no size"),
        ("SECRET $request $status$bytes_sent", "nothing separates $status from $bytes_sent"),
        ("SECRET $request $bytes_sent", "it fits none"),
        ("@/nowhere", "give the file"),
    ] {
        let error = scan(format, line).unwrap_err().to_string();
        assert!(error.contains(cause) && !error.contains("SECRET"), "{format}: {error}");
    }
}
