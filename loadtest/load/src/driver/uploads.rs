//! Peer uploads during a run, read from the nodes' metrics, and how evenly they are spread across
//! the nodes.

use schemars::JsonSchema;
use serde::Serialize;

use crate::{cluster::metrics, scenario::run::EdgeArgs};

/// The metric that counts the bytes that a node sends to peers.
const UPLOAD_METRIC: &str = "shoal_peer_bytes_total{direction=\"out\"}";

/// Bytes sent to other nodes, by node.
#[derive(Clone, Debug, PartialEq, Serialize, JsonSchema)]
pub struct Uploads {
    /// In the order in which the nodes were given.
    pub bytes: Vec<u64>,
    /// The busiest node's bytes divided by the mean; null when nothing was sent.
    pub busiest_by_mean: Option<f64>,
}

/// Reads how many bytes each node has uploaded so far. Returns `None` if any node does not answer.
pub async fn read(edges: &EdgeArgs) -> Option<Vec<u64>> {
    let trust = edges.trust();
    let urls: Vec<String> = edges.admins.iter().map(ToString::to_string).collect();
    let requests = urls.iter().map(|url| metrics::fetch_counter((url, &trust), UPLOAD_METRIC));
    futures::future::join_all(requests).await.into_iter().collect()
}

impl Uploads {
    /// The bytes that each node sent between two readings (PURE).
    pub fn between(before: &[u64], after: &[u64]) -> Self {
        let sent = |(before, after): (&u64, &u64)| after.saturating_sub(*before);
        let bytes: Vec<u64> = before.iter().zip(after).map(sent).collect();
        let mean = bytes.iter().sum::<u64>() as f64 / bytes.len().max(1) as f64;
        let busiest = bytes.iter().copied().max().unwrap_or(0) as f64;
        Self { bytes, busiest_by_mean: (mean > 0.0).then(|| busiest / mean) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn busiest_node_is_divided_by_the_mean() {
        let uploads = Uploads::between(&[5, 5, 5], &[15, 25, 35]);
        assert_eq!((uploads.bytes, uploads.busiest_by_mean), (vec![10, 20, 30], Some(1.5)));
        assert_eq!(Uploads::between(&[5], &[5]).busiest_by_mean, None, "nothing was sent");
        assert_eq!(Uploads::between(&[], &[]).busiest_by_mean, None);
    }
}
