//! Parses the output of wrk, h2load and nginx (PURE).

/// Factors that convert times such as `402.00us`, `1.08ms`, `2.32s` and `1.50m` to microseconds.
const MICROS: [(&str, f64); 4] = [("us", 1.0), ("ms", 1e3), ("s", 1e6), ("m", 60e6)];
/// Factors that convert sizes such as `1.23GB` to bytes. wrk uses powers of 1024.
const BYTES: [(&str, f64); 5] =
    [("KB", K), ("MB", K * K), ("GB", K * K * K), ("TB", K * K * K * K), ("B", 1.0)];
const K: f64 = 1024.0;

/// The summary that a load generator printed.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(super) struct LoadToolSummary {
    /// Completed requests.
    pub(super) requests: u64,
    /// Bytes received.
    pub(super) bytes: f64,
    /// Duration of the run, in seconds.
    pub(super) elapsed_s: f64,
    /// Requests that went wrong in any way.
    pub(super) failed: u64,
    pub(super) p50_us: Option<u64>,
    pub(super) p99_us: Option<u64>,
}

/// The report of `wrk --latency`.
pub(super) fn wrk(text: &str) -> Option<LoadToolSummary> {
    let mut summary = LoadToolSummary::default();
    for line in text.lines().map(str::trim) {
        let words: Vec<&str> = line.split_whitespace().collect();
        match words[..] {
            ["50%", time] => summary.p50_us = parse_with_unit(time, &MICROS).map(|us| us as u64),
            ["99%", time] => summary.p99_us = parse_with_unit(time, &MICROS).map(|us| us as u64),
            [requests, "requests", "in", time, bytes, "read"] => {
                summary.requests = requests.parse().ok()?;
                summary.elapsed_s = parse_with_unit(time.trim_end_matches(','), &MICROS)? / 1e6;
                summary.bytes = parse_with_unit(bytes, &BYTES)?;
            }
            ["Socket", "errors:", ..] => {
                let counts = line.split([',', ':']).filter_map(|part| {
                    part.split_whitespace().last().and_then(|count| count.parse::<u64>().ok())
                });
                summary.failed += counts.sum::<u64>();
            }
            ["Non-2xx", .., count] => summary.failed += count.parse::<u64>().unwrap_or(1),
            _ => {}
        }
    }
    if summary.requests == 0 {
        (summary.p50_us, summary.p99_us) = (None, None);
    }
    (summary.elapsed_s > 0.0).then_some(summary)
}

/// The report of `h2load`. Latencies come from [`h2load_log`].
pub(super) fn h2load(text: &str) -> Option<LoadToolSummary> {
    let mut summary = LoadToolSummary::default();
    for line in text.lines().map(str::trim) {
        let number_before = |word: &str| {
            let before = line.split(word).next()?.rsplit([' ', ',']).find(|part| !part.is_empty());
            before?.parse::<u64>().ok()
        };
        if let Some(rest) = line.strip_prefix("finished in ") {
            summary.elapsed_s = parse_with_unit(rest.split(',').next()?, &MICROS)? / 1e6;
        } else if line.starts_with("requests:") {
            summary.requests = number_before(" succeeded")?;
            summary.failed = number_before(" failed")? + number_before(" errored")?;
            summary.failed += number_before(" timeout")?;
        } else if line.starts_with("traffic:") {
            let inside = line.split(['(', ')']).nth(1)?;
            summary.bytes = inside.parse().ok()?;
        }
    }
    (summary.elapsed_s > 0.0).then_some(summary)
}

/// Percentiles from the log of `h2load`, which has the start, status and microseconds of each
/// request.
pub(super) fn h2load_log(text: &str) -> Option<(u64, u64)> {
    let took = |line: &str| line.split('\t').nth(2)?.trim().parse::<u64>().ok();
    percentiles(text.lines().filter_map(took).collect())
}

/// The number of requests on the page of nginx's `stub_status`.
pub(super) fn nginx_requests(page: &str) -> Option<u64> {
    page.lines().nth(2)?.split_whitespace().nth(2)?.parse().ok()
}

/// The median and the 99th percentile.
pub(super) fn percentiles(mut times: Vec<u64>) -> Option<(u64, u64)> {
    times.sort_unstable();
    let at = |percent: usize| times.get((times.len() * percent / 100).min(times.len() - 1));
    if times.is_empty() { None } else { at(50).copied().zip(at(99).copied()) }
}

/// Parses a number with one of the suffixes in `units`, and multiplies it by that suffix's factor.
fn parse_with_unit(text: &str, units: &[(&str, f64)]) -> Option<f64> {
    let number =
        |(unit, factor): &(&str, f64)| Some(text.strip_suffix(unit)?.parse::<f64>().ok()? * factor);
    units.iter().find_map(number)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn wrk_output_is_parsed() {
        let text = "Running 3s test @ http://127.0.0.1:1/1k\n  1 threads and 64 connections\n  \
                    Thread Stats   Avg      Stdev     Max   +/- Stdev\n    Latency     0.95ms  \
                    500.00us   9.00ms   80.00%\n  Latency Distribution\n     50%  890.00us\n     \
                    75%    1.11ms\n     90%    1.50ms\n     99%    2.36ms\n  208902 requests in \
                    3.00s, 263.00MB read\n  Socket errors: connect 0, read 1, write 0, timeout 2\n  \
                    Non-2xx or 3xx responses: 4\nRequests/sec:  69634.00\n";
        let summary = wrk(text).unwrap();
        assert_eq!(
            (summary.requests, summary.p50_us, summary.p99_us),
            (208_902, Some(890), Some(2_360))
        );
        assert_eq!((summary.failed, summary.elapsed_s), (7, 3.0));
        assert_eq!(summary.bytes, 263.0 * 1024.0 * 1024.0);
        assert_eq!(wrk("unable to connect"), None);
    }

    #[test]
    fn h2load_output_is_parsed() {
        let text = "starting benchmark...\n\nfinished in 3.01s, 33333.33 req/s, 40.69MB/s\n\
                    requests: 100000 total, 100064 started, 100000 done, 99990 succeeded, 10 failed, \
                    1 errored, 2 timeout\nstatus codes: 99990 2xx, 0 3xx, 0 4xx, 10 5xx\n\
                    traffic: 122.07MB (128000000) total, 3.05MB (3200000) headers (space savings \
                    90.00%), 97.66MB (102400000) data\n";
        let summary = h2load(text).unwrap();
        assert_eq!((summary.requests, summary.failed, summary.bytes), (99_990, 13, 128_000_000.0));
        assert_eq!(summary.elapsed_s, 3.01);
        assert_eq!(h2load(""), None);
    }

    #[test]
    fn percentiles_come_from_every_request() {
        let log_text: String =
            (1..=200).map(|us| format!("1700000000000000\t200\t{us}\n")).collect();
        assert_eq!(h2load_log(&log_text), Some((101, 199)));
        assert_eq!(h2load_log("1\t200\t7\n"), Some((7, 7)));
        assert_eq!(h2load_log(""), None);
    }
}
