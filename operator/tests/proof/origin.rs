//! Reads the origin's access log, which has one JSON line per response.

use std::collections::{BTreeMap, BTreeSet};

use serde::Deserialize;

use crate::kube::Kube;
use crate::objects::ORIGIN;

/// Seconds after an origin response during which the cluster certainly has the object fresh: the
/// origin's 120, less a margin for clocks, rounding and latency.
const FRESH_S: f64 = 110.0;

/// One line of the log.
#[derive(Deserialize)]
struct OriginLogLine {
    /// Unix seconds.
    at: f64,
    /// The size of the body.
    bytes: u64,
    /// 200 for a full object, 304 for an unchanged one.
    status: u16,
    uri: String,
}

/// The log so far.
pub(crate) struct OriginAccessLog(Vec<OriginLogLine>);

impl OriginAccessLog {
    pub(crate) fn read(kube: &Kube) -> Result<Self, String> {
        kube.kubectl(&["logs", ORIGIN, "-c", "nginx"]).map(|text| Self::parse(&text))
    }

    fn parse(text: &str) -> Self {
        Self(text.lines().filter_map(|line| serde_json::from_str(line).ok()).collect())
    }

    /// The number of responses.
    pub(crate) fn len(&self) -> usize {
        self.0.len()
    }

    /// Bytes of all bodies.
    pub(crate) fn bytes(&self) -> u64 {
        self.0.iter().map(|answer| answer.bytes).sum()
    }

    /// The path of an object of this size.
    pub(crate) fn find_path(&self, bytes: u64) -> Option<&str> {
        let found = self.0.iter().find(|answer| answer.status == 200 && answer.bytes == bytes);
        found.map(|answer| answer.uri.as_str())
    }

    /// Paths of the objects that were sent in full, starting at response number `from`.
    pub(crate) fn sent(&self, from: usize) -> BTreeSet<&str> {
        let answers = self.0.get(from..).unwrap_or_default();
        let sent = answers.iter().filter(|answer| answer.status == 200);
        sent.map(|answer| answer.uri.as_str()).filter(|uri| uri.starts_with("/o/")).collect()
    }

    /// Bytes that the origin sent for objects that the cluster had fresh, starting at response
    /// number `from`.
    pub(crate) fn redundant_bytes(&self, from: usize) -> u64 {
        let mut last = BTreeMap::new();
        let mut again = 0;
        for (number, answer) in self.0.iter().enumerate() {
            let before = last.insert(answer.uri.as_str(), answer.at);
            let fresh = before.is_some_and(|at| answer.at - at < FRESH_S);
            again += if fresh && number >= from { answer.bytes } else { 0 };
        }
        again
    }
}

#[test]
fn only_resends_of_fresh_objects_count_as_redundant() {
    let line = |at: u32, bytes: u32, status: u32, uri: &str| {
        format!("{{\"at\":{at}.250,\"bytes\":{bytes},\"status\":{status},\"uri\":\"{uri}\"}}\n")
    };
    let lines = [
        line(0, 10, 200, "/o/10/a"),
        line(1, 20, 200, "/o/20/b"),
        line(115, 0, 304, "/o/10/a"),
        "no answer\n".to_owned(),
        line(130, 20, 200, "/o/20/b"),
        line(200, 10, 200, "/o/10/a"),
    ];
    let log = OriginAccessLog::parse(&lines.concat());
    assert_eq!((log.len(), log.bytes(), log.redundant_bytes(0)), (5, 60, 10));
    assert_eq!((log.redundant_bytes(5), log.sent(3).len(), log.sent(4).len()), (0, 2, 1));
}
