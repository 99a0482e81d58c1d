//! Counts a site's responses by the cause of their problem, until the site's monitor takes the counts.

use std::collections::BTreeMap;

use parking_lot::Mutex;

use super::FrequentNames;

/// The responses of some period, by the name of their cause.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CauseCounts {
    /// The number of responses per cause.
    pub responses: BTreeMap<&'static str, u64>,
    /// The most frequent headers, cookies and parameters per cause, with their counts.
    pub names: BTreeMap<String, BTreeMap<String, u64>>,
}

/// The counts since they were last taken. Causes come from a closed list.
#[derive(Debug, Default)]
pub struct CauseCounter {
    responses: Mutex<BTreeMap<&'static str, u64>>,
    /// The names behind the causes.
    pub names: FrequentNames,
}

impl CauseCounter {
    /// Counts one response.
    pub fn count(&self, cause: &'static str) {
        *self.responses.lock().entry(cause).or_default() += 1;
    }

    /// A copy of the counts.
    pub fn read(&self) -> CauseCounts {
        CauseCounts { responses: self.responses.lock().clone(), names: self.names.list() }
    }

    /// Returns the counts, and starts again at zero.
    pub fn take(&self) -> CauseCounts {
        let responses = std::mem::take(&mut *self.responses.lock());
        CauseCounts { responses, names: self.names.take().list() }
    }
}
