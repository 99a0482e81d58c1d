//! Tracks which versions of an object are valid in a reply (PURE except for its lock).
//!
//! The purger raises `latest` before the origin changes an object, and `floor` once the purge is
//! acknowledged. A reply is valid from the `floor` at the time its request was sent up to the
//! `latest` at the time its head arrived, because the object may change in between.
//!
//! When several processes share a run, the process that purges an object also sends all requests
//! for it, so no process needs to know about another's purges.

use std::collections::HashMap;

use parking_lot::Mutex;

/// The range of versions that are valid in a reply.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct VersionWindow {
    /// The oldest valid version.
    pub(super) floor: u32,
    /// The newest version that the origin may have served.
    pub(super) latest: u32,
    /// A purge by this run has raised the floor.
    pub(super) purged: bool,
}

/// The windows of all objects that were ever changed.
#[derive(Debug)]
pub(super) struct VersionTracker {
    /// False if no object is ever changed.
    is_enabled: bool,
    windows: Mutex<HashMap<usize, VersionWindow>>,
}

impl VersionTracker {
    /// Starts from the origin's current versions. Caches may still hold any earlier version.
    pub(super) fn new(now: impl Iterator<Item = (usize, u32)>, has_purges: bool) -> Self {
        let window = |latest| VersionWindow { latest, ..VersionWindow::default() };
        let windows: HashMap<_, _> = now.map(|(object, latest)| (object, window(latest))).collect();
        Self { is_enabled: has_purges || !windows.is_empty(), windows: Mutex::new(windows) }
    }

    /// The valid versions for a request that is sent now; `None` if versions are not tracked.
    pub(super) fn window(&self, object: usize) -> Option<VersionWindow> {
        let window = || self.windows.lock().get(&object).copied().unwrap_or_default();
        self.is_enabled.then(window)
    }

    /// Extends `window` to include versions created since it was taken.
    pub(super) fn widened(&self, object: usize, window: VersionWindow) -> VersionWindow {
        let now = self.window(object).unwrap_or(window);
        VersionWindow { latest: now.latest.max(window.latest), ..window }
    }

    /// Allocates the object's next version.
    pub(super) fn raise(&self, object: usize) -> u32 {
        let mut windows = self.windows.lock();
        let window = windows.entry(object).or_default();
        window.latest += 1;
        window.latest
    }

    /// Records that the purge for `version` was acknowledged.
    pub(super) fn confirm(&self, object: usize, version: u32) {
        let mut windows = self.windows.lock();
        let window = windows.entry(object).or_default();
        window.floor = version;
        window.purged = true;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn window(floor: u32, latest: u32, purged: bool) -> Option<VersionWindow> {
        Some(VersionWindow { floor, latest, purged })
    }

    #[test]
    fn a_change_widens_the_window_and_its_purge_narrows_it() {
        let versions = VersionTracker::new([(3, 5)].into_iter(), true);
        assert_eq!(versions.window(1), window(0, 0, false));
        assert_eq!((versions.window(3), versions.raise(3)), (window(0, 5, false), 6));
        assert_eq!(versions.window(3), window(0, 6, false));
        versions.confirm(3, 6);
        assert_eq!(versions.window(3), window(6, 6, true));
        let before = versions.window(3).unwrap();
        assert_eq!(versions.raise(3), 7);
        assert_eq!(Some(versions.widened(3, before)), window(6, 7, true));
        versions.confirm(3, 7);
        assert_eq!(
            Some(versions.widened(3, before)),
            window(6, 7, true),
            "the request was sent before the purge"
        );
        assert_eq!(versions.raise(3), 8, "an unconfirmed version is skipped");
        assert_eq!(versions.window(3), window(7, 8, true));
    }

    #[test]
    fn versions_are_not_tracked_without_changes() {
        let none = VersionTracker::new(std::iter::empty(), false);
        assert_eq!(none.window(0), None);
        let known = VersionTracker::new([(0, 1)].into_iter(), false);
        assert_eq!(known.window(0), window(0, 1, false));
    }
}
