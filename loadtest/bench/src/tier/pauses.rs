//! Reads a super-node's metrics to find how long its index paused to apply log entries.

use std::collections::BTreeMap;

use shoal_load::cluster::metrics::fetch_page;
use shoal_node::admin::Trust;

/// The histogram of how long batches of log entries took to apply.
const PAUSE_BUCKET_PREFIX: &str = "shoal_index_apply_pause_seconds_bucket{le=\"";
/// The longest apply pause since the process started.
const PAUSE_MAX_PREFIX: &str = "shoal_index_apply_pause_max_seconds ";

/// A super-node's own histogram of apply pauses.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ApplyPauses {
    /// Cumulative counts by upper bound in microseconds; the last bucket is unbounded.
    at_most_us: BTreeMap<u64, u64>,
    longest_us: u64,
}

impl ApplyPauses {
    /// Scrapes the super-node whose admin listener is at `url`; `None` if that fails.
    pub async fn fetch(url: &str) -> Option<Self> {
        Self::parse(&fetch_page((url, &Trust::System)).await?)
    }

    fn parse(page: &str) -> Option<Self> {
        let bucket = |line: &str| {
            let (bound, count) = line.strip_prefix(PAUSE_BUCKET_PREFIX)?.split_once("\"} ")?;
            let bound = if bound == "+Inf" { u64::MAX } else { parse_seconds_as_us(bound)? };
            Some((bound, count.trim().parse().ok()?))
        };
        let at_most_us: BTreeMap<_, _> = page.lines().filter_map(bucket).collect();
        let longest = page
            .lines()
            .find_map(|line| line.strip_prefix(PAUSE_MAX_PREFIX))
            .and_then(parse_seconds_as_us);
        (!at_most_us.is_empty())
            .then(|| Self { at_most_us, longest_us: longest.unwrap_or_default() })
    }

    /// The longest pause since `before`, in microseconds. It is exact if it is a new overall
    /// maximum; otherwise it is the upper bound of its bucket.
    pub fn longest_since_us(&self, before: &Self) -> u64 {
        if self.longest_us > before.longest_us {
            return self.longest_us;
        }
        // Buckets are cumulative.
        let mut longest = 0;
        let mut counted = 0;
        for (bound, count) in &self.at_most_us {
            let old = before.at_most_us.get(bound).copied().unwrap_or_default();
            let new = count.saturating_sub(old);
            if new > counted {
                longest = *bound;
                counted = new;
            }
        }
        longest.min(self.longest_us)
    }
}

fn parse_seconds_as_us(seconds: &str) -> Option<u64> {
    let seconds: f64 = seconds.trim().parse().ok()?;
    Some((seconds * 1e6).round() as u64)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pauses(counts: [u64; 3], longest: &str) -> ApplyPauses {
        let [fast, slow, all] = counts;
        let page = format!(
            "HTTP/1.0 200 OK\r\n\r\n# TYPE shoal_index_apply_pause_seconds histogram\n\
             shoal_index_apply_pause_seconds_bucket{{le=\"0.001\"}} {fast}\n\
             shoal_index_apply_pause_seconds_bucket{{le=\"0.025\"}} {slow}\n\
             shoal_index_apply_pause_seconds_bucket{{le=\"+Inf\"}} {all}\n\
             shoal_index_apply_pause_seconds_count {all}\n\
             shoal_index_apply_pause_max_seconds {longest}\n"
        );
        ApplyPauses::parse(&page).unwrap()
    }

    #[test]
    fn new_maximum_pause_is_exact() {
        let before = pauses([5, 6, 6], "0.0101");
        let after = pauses([7, 8, 9], "0.1234");
        assert_eq!(after.longest_since_us(&before), 123_400);
    }

    #[test]
    fn shorter_pause_is_reported_as_its_bucket_bound() {
        let before = pauses([5, 6, 7], "0.5");
        assert_eq!(pauses([9, 10, 11], "0.5").longest_since_us(&before), 1_000);
        assert_eq!(pauses([9, 11, 12], "0.5").longest_since_us(&before), 25_000);
        assert_eq!(pauses([9, 11, 13], "0.5").longest_since_us(&before), 500_000);
        assert_eq!(before.longest_since_us(&before), 0);
    }

    #[test]
    fn page_without_pause_metrics_gives_none() {
        assert_eq!(ApplyPauses::parse("shoal_up 1\n"), None);
    }
}
