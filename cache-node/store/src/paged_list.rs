//! PURE. A list in pages, for the rows that a start reads.
//!
//! The object table has pages of the same size, so it reuses each page that the list frees. A `Vec`
//! would be copied as it grows and shrinks, and jemalloc keeps the old copies for seconds.

/// Size of one page: a size class of jemalloc that the table's rows fill almost exactly. It is small,
/// because each shard of the table has a page that is not full.
pub(super) const PAGE_BYTES: usize = 12 * 1024;

/// All pages but the last are full, and none is empty.
pub(super) struct PagedList<T>(Vec<Vec<T>>);

impl<T> PagedList<T> {
    const PAGE_ITEMS: usize = PAGE_BYTES / size_of::<T>();

    pub(super) fn new() -> Self {
        Self(Vec::new())
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &T> {
        self.0.iter().flatten()
    }

    pub(super) fn push(&mut self, item: T) {
        if let Some(page) = self.0.last_mut().filter(|page| page.len() < Self::PAGE_ITEMS) {
            page.push(item);
        } else {
            let mut page = Vec::with_capacity(Self::PAGE_ITEMS);
            page.push(item);
            self.0.push(page);
        }
    }

    pub(super) fn pop(&mut self) -> Option<T> {
        let item = self.0.last_mut()?.pop();
        self.0.pop_if(|page| page.is_empty());
        item
    }

    /// Sorts in place. Only the keys take further memory.
    pub(super) fn sort_by_key<K: Ord>(&mut self, key: impl Fn(&T) -> K) {
        let mut order = Vec::with_capacity(self.0.len() * Self::PAGE_ITEMS);
        order.extend(self.iter().map(key).zip(0usize..));
        order.sort_unstable();
        // Follows each cycle of the permutation. A finished position refers to itself.
        for start in 0..order.len() {
            let mut at = start;
            loop {
                let source = std::mem::replace(&mut order[at].1, at);
                if source == start || source == at {
                    break;
                }
                self.swap(at, source);
                at = source;
            }
        }
    }

    fn swap(&mut self, one: usize, other: usize) {
        let pages = [one, other].map(|at| at / Self::PAGE_ITEMS);
        let [first, second] = [one, other].map(|at| at % Self::PAGE_ITEMS);
        match self.0.get_disjoint_mut(pages) {
            Ok([left, right]) => std::mem::swap(&mut left[first], &mut right[second]),
            Err(_) => self.0[pages[0]].swap(first, second),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn items_leave_in_descending_order_and_free_their_pages() {
        let per_page = PagedList::<[u64; 32]>::PAGE_ITEMS;
        for count in [0, 1, per_page, 3 * per_page + 7] {
            let mut keys: Vec<u64> = (0..count as u64).map(|at| at * at * 7_919 % 1_009).collect();
            let mut list = PagedList::new();
            for key in &keys {
                list.push([*key; 32]);
            }
            list.sort_by_key(|item| item[0]);
            keys.sort_unstable();
            while let Some(key) = keys.pop() {
                assert_eq!(list.pop(), Some([key; 32]));
                assert_eq!(list.0.len(), keys.len().div_ceil(per_page));
            }
            assert_eq!(list.pop(), None);
        }
    }
}
