//! A node's performance targets relative to competitors (PURE), each with a limit and an aim.

use super::results::{HttpResults, HttpRun, Protocol, Server};
use crate::target::Better::{Higher, Lower};
use crate::target::Target;

const SMALL_BYTES: u64 = 1 << 10;
const LARGE_BYTES: u64 = 100 << 20;
/// The number of idle connections that the memory target applies to.
const IDLE: u32 = 10_000;

/// Evaluates all targets.
pub fn evaluate(results: &HttpResults) -> Vec<Target> {
    let ratio = |object, competitor, of: fn(&HttpRun) -> f64| {
        let shoal = of(results.median_run(Server::Shoal, Protocol::Http1, object)?);
        let other = of(results.median_run(competitor, Protocol::Http1, object)?);
        (other > 0.0).then(|| shoal / other)
    };
    let p99 = |server| {
        let paced = results.paced.iter().find(|paced| paced.server == server)?;
        Some(paced.p99_us as f64)
    };
    let p99_ratio = p99(Server::Shoal).zip(p99(Server::Nginx)).map(|(own, other)| own / other);
    let small = |rival| ratio(SMALL_BYTES, rival, |run| run.requests_per_core_s);
    let nginx = small(Server::Nginx);
    let varnish = small(Server::Varnish);
    let large = |of| ratio(LARGE_BYTES, Server::Nginx, of);
    let core = large(|run| run.gb_per_core_s);
    let rate = large(|run| run.gb_per_s);
    let miss = miss_overhead_ms(results);
    let idle = idle_mib(results);
    [
        ("1 KiB, requests per core relative to nginx", "", Higher, nginx, 1.0, 2.0),
        ("1 KiB, requests per core relative to Varnish", "", Higher, varnish, 1.0, 1.5),
        ("100 MiB, bytes per core relative to nginx", "", Higher, core, 0.8, 1.05),
        ("100 MiB, bytes per second relative to nginx", "", Higher, rate, 0.8, 1.05),
        ("p99 at half of nginx's rate relative to nginx", "", Lower, p99_ratio, 1.0, 0.7),
        ("first byte of a miss over the origin's, p50, ms", "", Lower, miss, 1.5, 0.5),
        ("memory with 10,000 idle connections, MiB", "", Lower, idle, 150.0, 60.0),
    ]
    .map(Target::from)
    .to_vec()
}

fn miss_overhead_ms(results: &HttpResults) -> Option<f64> {
    let misses_for = |server| results.misses.iter().find(|misses| misses.server == server);
    let shoal = misses_for(Some(Server::Shoal))?;
    let origin = misses_for(None)?;
    Some((shoal.p50_us as f64 - origin.p50_us as f64) / 1e3)
}

fn idle_mib(results: &HttpResults) -> Option<f64> {
    let shoal = results.idle.iter().find(|idle| idle.server == Server::Shoal)?;
    (shoal.connections >= IDLE).then(|| shoal.rss_bytes as f64 / f64::from(1 << 20))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::http::results::{FixedRateRun, HttpMisses, IdleMemory};
    use crate::target::Verdict;

    #[test]
    fn lower_is_better_only_for_latency_and_memory() {
        let run = |server, figure| HttpRun {
            server,
            protocol: Protocol::Http1,
            object_bytes: SMALL_BYTES,
            requests_per_s: 0.0,
            gb_per_s: 0.0,
            p50_us: None,
            p99_us: None,
            busy_cores: 1.0,
            cpu_us_per_request: 0.0,
            requests_per_core_s: figure,
            gb_per_core_s: 0.0,
            rss_bytes: 0,
        };
        let paced =
            |server, p99_us| FixedRateRun { server, requests_per_s: 1.0, p50_us: 1, p99_us };
        let misses = |server, p50_us| HttpMisses { server, p50_us, p99_us: p50_us };
        let results = HttpResults {
            medians: vec![run(Server::Shoal, 30.0), run(Server::Nginx, 20.0)],
            paced: vec![paced(Server::Shoal, 500), paced(Server::Nginx, 1_000)],
            misses: vec![misses(None, 100), misses(Some(Server::Shoal), 2_000)],
            idle: vec![IdleMemory {
                server: Server::Shoal,
                connections: IDLE,
                rss_before_bytes: 0,
                rss_bytes: 100 << 20,
            }],
            ..HttpResults::default()
        };
        let targets = evaluate(&results);
        let verdicts: Vec<_> =
            targets.iter().map(|target| (target.met, target.verdict == Verdict::Aim)).collect();
        let none = (true, false);
        let wanted = [(true, false), none, none, none, (true, true), (false, false), (true, false)];
        assert_eq!(verdicts, wanted, "{targets:?}");
    }
}
