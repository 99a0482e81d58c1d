//! PURE. A set of free blocks in a file, from which runs of a given length are taken.
//!
//! Invariant: adjacent runs are merged, so the number of runs grows only with the used runs between them.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

/// Free runs of blocks.
#[derive(Debug, Default)]
pub(super) struct FreeBlocks {
    /// The end of each run, by its start.
    ends: BTreeMap<u32, u32>,
    /// The length and start of each run.
    by_length: BTreeSet<(u32, u32)>,
    count: u64,
}

impl FreeBlocks {
    /// The number of free blocks.
    pub(super) fn count(&self) -> u64 {
        self.count
    }

    /// Adds blocks, none of which may be in the set.
    pub(super) fn add(&mut self, mut run: Range<u32>) {
        if let Some((&start, &end)) = self.ends.range(..run.start).next_back()
            && end == run.start
        {
            run.start = self.remove(start..end).start;
        }
        if let Some(&end) = self.ends.get(&run.end) {
            run.end = self.remove(run.end..end).end;
        }
        self.insert(run);
    }

    /// Takes `length` blocks from the shortest run that has enough, and returns the first.
    pub(super) fn take(&mut self, length: u32) -> Option<u32> {
        let &(found, start) = self.by_length.range((length, 0)..).next()?;
        let run = self.remove(start..start + found);
        self.insert(start + length..run.end);
        Some(start)
    }

    pub(super) fn take_longest(&mut self) -> Option<Range<u32>> {
        let &(length, start) = self.by_length.last()?;
        Some(self.remove(start..start + length))
    }

    fn insert(&mut self, run: Range<u32>) {
        if !run.is_empty() {
            self.ends.insert(run.start, run.end);
            self.by_length.insert((run.end - run.start, run.start));
            self.count += u64::from(run.end - run.start);
        }
    }

    fn remove(&mut self, run: Range<u32>) -> Range<u32> {
        self.ends.remove(&run.start);
        self.by_length.remove(&(run.end - run.start, run.start));
        self.count -= u64::from(run.end - run.start);
        run
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const BLOCKS: u32 = 100;

    proptest! {
        #[test]
        fn no_block_is_given_out_twice_or_lost(
            steps in prop::collection::vec((1u32..17, any::<Option<usize>>()), 0..200),
        ) {
            let mut free = FreeBlocks::default();
            free.add(0..BLOCKS);
            let mut is_used = [false; BLOCKS as usize];
            let mut taken = Vec::<Range<u32>>::new();
            for (length, returned) in steps {
                let has_room = is_used.windows(length as usize).any(|run| !run.contains(&true));
                let start = free.take(length);
                prop_assert_eq!(start.is_some(), has_room);
                taken.extend(start.map(|start| start..start + length));
                for block in start.into_iter().flat_map(|start| start..start + length) {
                    prop_assert!(!std::mem::replace(&mut is_used[block as usize], true));
                }
                if let Some(index) = returned && !taken.is_empty() {
                    let run = taken.swap_remove(index % taken.len());
                    run.clone().for_each(|block| is_used[block as usize] = false);
                    free.add(run);
                }
                prop_assert_eq!(free.count(), is_used.iter().filter(|used| !**used).count() as u64);
            }
            taken.into_iter().for_each(|run| free.add(run));
            prop_assert_eq!(free.take_longest(), Some(0..BLOCKS));
        }
    }
}
