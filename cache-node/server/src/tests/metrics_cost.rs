//! Measures the cost of metrics per request and per scrape.
//!
//! ```text
//! cargo test --workspace --locked --lib tests::metrics_cost -- --ignored --nocapture
//! ```

use std::hint::black_box;
use std::io::Write;
use std::time::Duration;

use shoal_base::clock;
use shoal_base::metrics::{EdgeMetrics, Metrics, ResponseSource, SiteMetrics};

const REQUESTS: u32 = 2_000_000;
const SCRAPES: u32 = 20;

fn nanoseconds_each(count: u32, mut act: impl FnMut(usize)) -> u128 {
    let begun = clock::monotonic();
    (0..count as usize).for_each(&mut act);
    clock::since(begun).as_nanos() / u128::from(count)
}

#[test]
#[ignore = "a measurement"]
fn measure_metrics_cost_per_request_and_scrape() {
    for count in [1, 16, 256] {
        let m = Metrics::new().unwrap();
        let by_site = SiteMetrics::new(&m).unwrap();
        let names: Vec<_> = (0..count).map(|number| format!("site-{number}")).collect();
        by_site.set_sites(names.iter().map(String::as_str));
        let edge = EdgeMetrics::new(&m).unwrap();
        let count_one = |edge: &EdgeMetrics, at: usize| {
            let site = names[at % names.len()].as_str();
            edge.record_response(
                Some(site),
                ResponseSource::Memory,
                200,
                Duration::from_micros(20),
            )
            .add(1_024);
        };
        let alone_ns = nanoseconds_each(REQUESTS, |at| count_one(&edge, at));
        let edge = edge.by_site(by_site);
        let request_ns = nanoseconds_each(REQUESTS, |at| count_one(&edge, at));
        let scrape_ns = nanoseconds_each(SCRAPES, |_| drop(black_box(m.text().unwrap())));
        let text = String::from_utf8(m.text().unwrap()).unwrap();
        let series = text.lines().filter(|line| !line.starts_with('#')).count();
        writeln!(
            std::io::stdout(),
            "{count} sites: {request_ns} ns a request ({alone_ns} ns without sites); a scrape: \
             {series} series, {} KiB, {} us",
            text.len() / 1_024,
            scrape_ns / 1_000
        )
        .unwrap();
    }
}
