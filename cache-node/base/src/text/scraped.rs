//! PURE. Reads the Prometheus text that Shoal's own processes export, which has no timestamps.

/// One series of a metric.
#[derive(Clone, Copy, Debug)]
pub struct ScrapedSeries<'a> {
    /// The text between the braces.
    labels: &'a str,
    /// The value at the time of the scrape.
    pub value: f64,
}

impl ScrapedSeries<'_> {
    /// The value of a label, with its escape sequences as they are.
    pub fn label(&self, name: &str) -> Option<&str> {
        let mut pairs = self.labels.strip_suffix('"')?.split("\",");
        pairs.find_map(|pair| pair.strip_prefix(name)?.strip_prefix("=\""))
    }
}

/// Returns all series of `metric`, and skips malformed lines.
pub fn find_series<'a>(text: &'a str, metric: &str) -> impl Iterator<Item = ScrapedSeries<'a>> {
    text.lines().filter_map(move |line| {
        let (labels, value) = line.strip_prefix(metric)?.rsplit_once(' ')?;
        let labels =
            if labels.is_empty() { labels } else { labels.strip_prefix('{')?.strip_suffix('}')? };
        Some(ScrapedSeries { labels, value: value.parse().ok()? })
    })
}

/// The sum of a metric over its labels; `None` if the metric is missing.
pub fn sum(text: &str, metric: &str) -> Option<f64> {
    find_series(text, metric).map(|series| series.value).reduce(|sum, value| sum + value)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn metrics_and_labels_match_by_their_whole_name() {
        let text = "# HELP a 9\na{sites=\"x\",site=\"y, z\"} 1\na{} 2\na 4\nab 8\na broken\n";
        assert_eq!((sum(text, "a"), sum(text, "b")), (Some(7.0), None));
        let first = find_series(text, "a").next().unwrap();
        assert_eq!((first.label("site"), first.label("sit")), (Some("y, z"), None));
    }
}
