//! PURE. A map by object key that needs about 8 bytes per row besides the row itself. Rows can be found
//! by key, listed in key order, and sampled by position.
//!
//! Invariants: the positions are `0..len`, so a removal moves the last row. No operation copies more
//! than one block of positions, however large the map is.

use std::collections::BTreeMap;
use std::ops::{Bound, Index, IndexMut};

use shoal_proto::ObjectKey;

use crate::paged_list::PAGE_BYTES;

/// A block of this many positions is split.
const BLOCK_POSITIONS_MAX: usize = 256;

/// The rows by position. All pages but the last are full.
#[derive(Debug)]
struct RowPages<T>(Vec<Vec<(ObjectKey, T)>>);

impl<T> RowPages<T> {
    const ROWS: usize = PAGE_BYTES / size_of::<(ObjectKey, T)>();

    fn get(&self, at: usize) -> &(ObjectKey, T) {
        &self.0[at / Self::ROWS][at % Self::ROWS]
    }

    fn get_mut(&mut self, at: usize) -> &mut (ObjectKey, T) {
        &mut self.0[at / Self::ROWS][at % Self::ROWS]
    }

    fn search(&self, block: &[u32], key: &ObjectKey) -> Result<usize, usize> {
        let prefix = key_prefix(key);
        block.binary_search_by(|at| {
            let (other, _) = self.get(*at as usize);
            key_prefix(other).cmp(&prefix).then_with(|| other.cmp(key))
        })
    }
}

/// The first eight bytes of a key, which is a hash.
#[inline]
pub(super) fn key_prefix(key: &ObjectKey) -> u64 {
    key.as_bytes().first_chunk().map_or(0, |first| u64::from_be_bytes(*first))
}

/// The lowest key with this prefix.
pub(super) fn lowest_key(prefix: u64) -> ObjectKey {
    let mut key = [0; 32];
    key[..size_of::<u64>()].copy_from_slice(&prefix.to_be_bytes());
    ObjectKey::new(key)
}

/// Up to `u32::MAX` rows.
#[derive(Debug)]
pub(super) struct KeyedRows<T> {
    pages: RowPages<T>,
    len: usize,
    /// Positions in key order, by the lowest key that the block may contain. No block is empty.
    blocks: BTreeMap<ObjectKey, Vec<u32>>,
}

impl<T> KeyedRows<T> {
    pub(super) fn new() -> Self {
        Self { pages: RowPages(Vec::new()), len: 0, blocks: BTreeMap::new() }
    }

    pub(super) fn key(&self, at: usize) -> &ObjectKey {
        &self.pages.get(at).0
    }

    /// The position of a key's row, until the next removal.
    pub(super) fn find(&self, key: &ObjectKey) -> Option<usize> {
        let (_, block) = self.blocks.range(..=key).next_back()?;
        Some(block[self.pages.search(block, key).ok()?] as usize)
    }

    /// The positions of `first` and all higher keys, in key order.
    pub(super) fn list_from(&self, first: ObjectKey) -> impl Iterator<Item = usize> {
        let rest = self.blocks.range(..=first).next_back().map(|(_, block)| {
            let (Ok(place) | Err(place)) = self.pages.search(block, &first);
            &block[place..]
        });
        let later = self.blocks.range((Bound::Excluded(first), Bound::Unbounded));
        rest.into_iter().chain(later.map(|(_, block)| &block[..])).flatten().map(|at| *at as usize)
    }

    /// Adds the row of a key that has none.
    pub(super) fn push(&mut self, key: ObjectKey, row: T) {
        let at = self.len;
        if at == self.pages.0.len() * RowPages::<T>::ROWS {
            self.pages.0.push(Vec::with_capacity(RowPages::<T>::ROWS));
        }
        self.pages.0[at / RowPages::<T>::ROWS].push((key, row));
        self.len += 1;
        let Some((_, block)) = self.blocks.range_mut(..=key).next_back() else {
            self.blocks.insert(lowest_key(0), vec![at as u32]);
            return;
        };
        let (Ok(place) | Err(place)) = self.pages.search(block, &key);
        block.insert(place, at as u32);
        if block.len() == BLOCK_POSITIONS_MAX {
            let mut upper = Vec::with_capacity(BLOCK_POSITIONS_MAX);
            upper.extend(block.drain(BLOCK_POSITIONS_MAX / 2..));
            self.blocks.insert(self.pages.get(upper[0] as usize).0, upper);
        }
    }

    pub(super) fn remove(&mut self, key: &ObjectKey) -> Option<T> {
        let (&lowest, block) = self.blocks.range_mut(..=key).next_back()?;
        let place = self.pages.search(block, key).ok()?;
        let at = block.remove(place) as usize;
        if block.is_empty() {
            self.blocks.remove(&lowest);
        }
        self.len -= 1;
        if at < self.len {
            let (moved, _) = self.pages.get(self.len);
            let (_, block) = self.blocks.range_mut(..=moved).next_back()?;
            let place = self.pages.search(block, moved).ok()?;
            block[place] = at as u32;
        }
        let mut removed = self.pages.0.last_mut()?.pop()?;
        self.pages.0.truncate(self.len.div_ceil(RowPages::<T>::ROWS));
        if at < self.len {
            std::mem::swap(&mut removed, self.pages.get_mut(at));
        }
        Some(removed.1)
    }
}

impl<T> Index<usize> for KeyedRows<T> {
    type Output = T;

    fn index(&self, at: usize) -> &T {
        &self.pages.get(at).1
    }
}

impl<T> IndexMut<usize> for KeyedRows<T> {
    fn index_mut(&mut self, at: usize) -> &mut T {
        &mut self.pages.get_mut(at).1
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Four keys share each prefix.
    fn build_key(number: u64) -> ObjectKey {
        let mut bytes = *lowest_key(number / 4).as_bytes();
        bytes[31] = (number % 4) as u8;
        ObjectKey::new(bytes)
    }

    #[test]
    fn rows_match_a_sorted_map_while_they_grow_and_shrink() {
        const KEYS: u64 = 2003;
        let mut rows = KeyedRows::new();
        let mut model = BTreeMap::new();
        for (step, count) in [(701, KEYS), (1, 900), (389, KEYS), (1, 900), (1999, KEYS)] {
            for number in (0..count).map(|turn| turn * step % KEYS) {
                let key = build_key(number);
                let row = [number; 64];
                assert_eq!(rows.find(&key).map(|at| &rows[at]), model.get(&key));
                let removed = rows.remove(&key);
                assert_eq!(removed, model.remove(&key));
                if removed.is_none() {
                    rows.push(key, row);
                    model.insert(key, row);
                }
            }
            assert_eq!(rows.len, model.len());
            for first in [0, 450, 901, KEYS].map(build_key) {
                let listed = rows.list_from(first).map(|at| (rows.key(at), &rows[at]));
                assert!(listed.eq(model.range(first..)));
            }
        }
    }
}
