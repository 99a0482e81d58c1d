//! Counts the most frequent names per reason in bounded memory. Clients choose these names, so they
//! appear in a node's status, and never in a metric.
//!
//! Decided: a new name that finds the table full lowers every count by one (the Misra-Gries
//! algorithm). Counts are thus never too high, and rare names cannot keep a frequent one out.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use parking_lot::Mutex;

/// Most names that are counted per reason.
const COUNTED_NAMES_MAX: usize = 32;
/// Most names that are reported per reason.
const REPORTED_NAMES_MAX: usize = 5;

/// How often each name has occurred, by reason.
#[derive(Debug, Default)]
pub struct FrequentNames(Mutex<BTreeMap<&'static str, BTreeMap<String, u64>>>);

impl FrequentNames {
    /// Counts the names of one response. The caller bounds their length.
    pub fn count(&self, reason: &'static str, names: &[String]) {
        if names.is_empty() {
            return;
        }
        let mut by_reason = self.0.lock();
        let counts = by_reason.entry(reason).or_default();
        for name in names {
            if let Some(count) = counts.get_mut(name) {
                *count += 1;
            } else if counts.len() < COUNTED_NAMES_MAX {
                counts.insert(name.clone(), 1);
            } else {
                counts.values_mut().for_each(|count| *count -= 1);
                counts.retain(|_, count| *count > 0);
            }
        }
    }

    /// Returns the counts, and starts again at zero.
    #[must_use]
    pub fn take(&self) -> Self {
        Self(Mutex::new(std::mem::take(&mut *self.0.lock())))
    }

    /// The most frequent names of each reason, with their counts.
    pub fn list(&self) -> BTreeMap<String, BTreeMap<String, u64>> {
        let by_reason = self.0.lock().clone();
        let mut listed = BTreeMap::new();
        for (reason, counts) in by_reason {
            let mut counts: Vec<_> = counts.into_iter().collect();
            counts.sort_by_key(|(_, count)| Reverse(*count));
            listed.insert(reason.to_owned(), counts.into_iter().take(REPORTED_NAMES_MAX).collect());
        }
        listed
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_frequent_name_is_found_among_endless_rare_ones() {
        let names = FrequentNames::default();
        for number in 0..2_000 {
            names.count("a", &[format!("rare {number}")]);
            if number >= 1_000 {
                names.count("a", &["usual".to_owned()]);
            }
            assert!(names.0.lock()["a"].len() <= COUNTED_NAMES_MAX);
            assert!(names.list()["a"].len() <= REPORTED_NAMES_MAX);
        }
        assert!((900..=1_000).contains(&names.list()["a"]["usual"]));
    }
}
