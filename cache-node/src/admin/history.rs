//! The last five minutes of a cluster's figures, which fill the charts of a newly opened status
//! page.
//!
//! Invariant: members take samples at fixed times, so that samples of the same time can be
//! combined.

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::{AdminState, Figures, StatusDocument};
use crate::clock;

/// Interval between two samples in milliseconds.
const STEP_MS: u64 = 5_000;
/// Number of samples: five minutes.
const SAMPLES_MAX: usize = 60;

/// A member's figures at one time.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(super) struct FiguresSample {
    /// Unix time in milliseconds, a multiple of the step.
    pub(super) at_ms: u64,
    /// The member's id.
    pub(super) node_id: String,
    /// Its figures.
    #[serde(flatten)]
    pub(super) figures: Figures,
}

/// The figures of all members at one time.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub(super) struct ClusterSample {
    at_ms: u64,
    members: Vec<FiguresSample>,
}

/// The recent samples of this member.
#[derive(Debug, Default)]
pub(super) struct FiguresHistory(Mutex<VecDeque<FiguresSample>>);

impl FiguresHistory {
    /// Takes a sample at each step; never ends.
    pub(super) async fn record(&self, state: &AdminState) {
        loop {
            let now_ms = clock::unix_ms();
            tokio::time::sleep(Duration::from_millis(STEP_MS - now_ms % STEP_MS)).await;
            self.add(clock::unix_ms(), (state.status)());
        }
    }

    fn add(&self, now_ms: u64, status: StatusDocument) {
        let Some(figures) = status.figures else { return };
        let at_ms = now_ms - now_ms % STEP_MS;
        let mut samples = self.samples();
        while samples.len() >= SAMPLES_MAX {
            samples.pop_front();
        }
        samples.push_back(FiguresSample { at_ms, node_id: status.node_id, figures });
    }

    /// The samples, oldest first.
    pub(super) fn all(&self) -> Vec<FiguresSample> {
        self.samples().iter().cloned().collect()
    }

    fn samples(&self) -> MutexGuard<'_, VecDeque<FiguresSample>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Combines the samples of several members, oldest first.
pub(super) fn group_by_time(
    samples: impl IntoIterator<Item = FiguresSample>,
) -> Vec<ClusterSample> {
    let mut moments: BTreeMap<u64, Vec<FiguresSample>> = BTreeMap::new();
    for sample in samples {
        moments.entry(sample.at_ms).or_default().push(sample);
    }
    moments.into_iter().map(|(at_ms, members)| ClusterSample { at_ms, members }).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn status(node_id: &str, response_bytes: u64) -> StatusDocument {
        let figures = Some(Figures { response_bytes: Some(response_bytes), ..Figures::default() });
        StatusDocument { node_id: node_id.to_owned(), figures, ..StatusDocument::default() }
    }

    #[test]
    fn samples_are_grouped_by_interval() {
        let (one, other) = (FiguresHistory::default(), FiguresHistory::default());
        for step in 0..SAMPLES_MAX as u64 + 5 {
            one.add(step * STEP_MS + 3, status("1", step));
        }
        other.add((SAMPLES_MAX as u64 + 4) * STEP_MS + STEP_MS - 1, status("2", 7));
        other.add(0, StatusDocument::default());
        assert_eq!(one.all().len(), SAMPLES_MAX);
        let moments = group_by_time(one.all().into_iter().chain(other.all()));
        assert_eq!(moments.len(), SAMPLES_MAX);
        assert_eq!(moments[0].at_ms, 5 * STEP_MS);
        let last = moments[SAMPLES_MAX - 1].members.iter();
        let sent: Vec<_> = last.map(|one| one.figures.response_bytes).collect();
        assert_eq!(sent, [Some(SAMPLES_MAX as u64 + 4), Some(7)]);
    }
}
