//! Tracks which edges are currently listed, and when each was last absent from the list (PURE).
//!
//! An edge keeps its number for the whole run, listed or not, so that its results stay together.

use std::time::Duration;

use crate::scenario::{EdgeUrl, run::EDGES_MAX};

#[derive(Clone, Debug)]
struct EdgeEntry {
    url: EdgeUrl,
    /// When the edge was last added to the list.
    listed_at: Option<Duration>,
}

/// All edges of a run.
#[derive(Clone, Debug, Default)]
pub(super) struct EdgeList {
    entries: Vec<EdgeEntry>,
    pub(super) listed: Vec<usize>,
}

/// The difference between a new edge list and the previous one.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct EdgeListChange {
    /// Newly listed edges.
    pub(super) added: usize,
    /// Edges that are no longer listed.
    pub(super) removed: usize,
    /// New edges that are ignored because they exceed [`EDGES_MAX`].
    pub(super) refused: usize,
}

impl EdgeList {
    /// Replaces the listed edges with `list` at time `now`.
    pub(super) fn update(&mut self, list: &[EdgeUrl], now: Duration) -> EdgeListChange {
        let mut listed = Vec::new();
        let mut change = EdgeListChange::default();
        for url in list {
            match self.find_or_insert(url) {
                Some(number) if listed.contains(&number) => {}
                Some(number) => listed.push(number),
                None => change.refused += 1,
            }
        }
        for number in listed.iter().filter(|number| !self.listed.contains(number)) {
            change.added += 1;
            self.entries[*number].listed_at = Some(now);
        }
        change.removed = self.listed.len() + change.added - listed.len();
        self.listed = listed;
        change
    }

    fn find_or_insert(&mut self, url: &EdgeUrl) -> Option<usize> {
        let known = self.entries.iter().position(|entry| entry.url == *url);
        known.or_else(|| {
            let number = self.entries.len();
            (number < EDGES_MAX).then(|| {
                self.entries.push(EdgeEntry { url: url.clone(), listed_at: None });
                number
            })
        })
    }

    /// Picks the edge for request `number`, round-robin over the listed edges. Returns `None` if
    /// the list is empty.
    pub(super) fn pick(&self, number: u64) -> Option<(usize, EdgeUrl)> {
        let turns = self.listed.len() as u64;
        let turn = usize::try_from(number.checked_rem(turns)?).ok()?;
        let edge = *self.listed.get(turn)?;
        Some((edge, self.entries.get(edge)?.url.clone()))
    }

    /// True when the edge was not listed at some moment from `since` until now.
    pub(super) fn missing_since(&self, edge: usize, since: Duration) -> bool {
        let back_at = self.entries.get(edge).and_then(|entry| entry.listed_at);
        !self.listed.contains(&edge) || back_at.is_some_and(|at| at > since)
    }

    /// All edges by number.
    pub(super) fn urls(&self) -> Vec<EdgeUrl> {
        self.entries.iter().map(|entry| entry.url.clone()).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const S: fn(u64) -> Duration = Duration::from_secs;

    fn urls(ports: &[u16]) -> Vec<EdgeUrl> {
        ports.iter().map(|port| format!("http://a:{port}").parse().unwrap()).collect()
    }

    fn picks(edges: &EdgeList, count: u64) -> Vec<usize> {
        (0..count).map(|number| edges.pick(number).unwrap().0).collect()
    }

    #[test]
    fn listed_edges_are_picked_round_robin() {
        let mut edges = EdgeList::default();
        assert_eq!(edges.pick(0), None);
        edges.update(&urls(&[1, 2, 3]), S(0));
        assert_eq!(picks(&edges, 5), [0, 1, 2, 0, 1]);
        assert_eq!(
            edges.update(&urls(&[3, 1]), S(1)),
            EdgeListChange { removed: 1, ..EdgeListChange::default() }
        );
        assert_eq!(picks(&edges, 3), [2, 0, 2]);
        assert_eq!(
            edges.update(&urls(&[3, 4]), S(1)),
            EdgeListChange { added: 1, removed: 1, refused: 0 }
        );
        assert_eq!(picks(&edges, 2), [2, 3]);
    }

    #[test]
    fn absence_is_reported_during_and_after_it() {
        let mut edges = EdgeList::default();
        edges.update(&urls(&[1, 2]), S(0));
        assert!(!edges.missing_since(0, S(0)), "the first listing does not count as a return");
        edges.update(&urls(&[2]), S(5));
        assert!(edges.missing_since(0, S(6)));
        assert!(!edges.missing_since(1, S(0)));
        edges.update(&urls(&[1, 2]), S(8));
        assert!(edges.missing_since(0, S(7)), "it was missing until 8");
        assert!(!edges.missing_since(0, S(8)));
    }

    #[test]
    fn duplicates_are_ignored_and_the_list_is_capped() {
        let mut edges = EdgeList::default();
        assert_eq!(edges.update(&urls(&[1, 1]), S(0)).added, 1);
        assert_eq!(edges.listed.len(), 1);
        let many: Vec<u16> = (1..=1030).collect();
        let change = edges.update(&urls(&many), S(1));
        assert_eq!((change.refused, edges.listed.len()), (6, EDGES_MAX));
    }
}
