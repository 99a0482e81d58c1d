//! Reads members' own metrics from `/metrics` on their admin listeners.

use std::time::Duration;

use shoal_node::admin::client::{self, AdminTarget};

/// The sample with the bytes that a node has received from its peers.
pub const PEER_BYTES_IN: &str = "shoal_peer_bytes_total{direction=\"in\"}";
/// Timeout of one scrape.
const DEADLINE: Duration = Duration::from_secs(2);

/// Fetches the sample `name`, labels included, from an admin listener; `None` if it is unavailable.
pub async fn fetch_counter(admin: AdminTarget<'_>, name: &str) -> Option<u64> {
    read_counter(&fetch_page(admin).await?, name)
}

/// The value of the sample that begins with `name`, labels included; `None` if `page` has no such
/// sample.
pub fn read_counter(page: &str, name: &str) -> Option<u64> {
    let sample = page.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' '))?;
    sample.trim().parse::<f64>().ok().map(|value| value as u64)
}

/// The text of `/metrics`; `None` if the admin listener does not answer.
pub async fn fetch_page(admin: AdminTarget<'_>) -> Option<String> {
    let (_, page) = client::get(admin, "/metrics", DEADLINE).await.ok()?;
    Some(String::from_utf8_lossy(&page).into_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_counter_is_found_by_its_whole_name() {
        let page = "# TYPE bytes counter\nbytes{to=\"a\"} 7\nbytes_total{to=\"a\"} 12\n";
        assert_eq!(read_counter(page, "bytes_total{to=\"a\"}"), Some(12));
        assert_eq!(read_counter(page, "bytes_total{to=\"b\"}"), None);
    }
}
