//! A Bloom filter of the keys and labels of all heads, which answers whether a URL may be cached in any
//! variant. Each replica builds its own, in memory. It grows by layers, so that it stays accurate.
//!
//! Invariant: the filter has no false negatives for indexed heads. It also keeps removed heads until it
//! is rebuilt, since an absent node may still have their objects.

use shoal_proto::wire::v1;

use super::tables::HEADS;
use super::{Index, IndexError, decode};

/// The size of the first layer in words: 8 MiB. Each further layer has twice the size of the last.
const FIRST_WORDS: usize = 1 << 20;
/// A layer is full with this many hashes per word. It then errs for 1 in 1,200 URLs.
const HASHES_PER_WORD: usize = 3;
/// Most layers, which hold 400 million hashes in 1 GiB. The last one takes any number.
const LAYERS_MAX: usize = 7;
/// Bits per hash.
const PROBES: u64 = 4;
/// A filter with this many hashes is rebuilt, if most of them were added since its last scan.
const CROWDED_HASHES: u64 = 6_000_000;
/// Most heads that are read at once.
const HEADS_PER_SCAN: usize = 4 * 1024;

/// The key as a hash like a label, followed by the labels.
pub fn list_hashes(key: &[u8], labels: &[u64]) -> impl Iterator<Item = u64> {
    let key = key.first_chunk().copied().map(u64::from_le_bytes);
    key.into_iter().chain(labels.iter().copied())
}

pub(super) fn list_head_hashes(head: &v1::IndexHead) -> impl Iterator<Item = u64> {
    list_hashes(&head.key, head.labels.as_ref().map_or(&[], |labels| &labels.hashes))
}

/// The filter, and how far it has read the stored heads.
#[derive(Debug, Default)]
pub struct UrlFilter {
    /// Empty until the first hash is added.
    layers: Vec<Vec<u64>>,
    /// How many more hashes the last layer takes.
    room: usize,
    count: u64,
    /// The count when the scan ended; `None` until then.
    scanned_count: Option<u64>,
    scan_from: Vec<u8>,
    /// How often the scan has started over.
    resets: u64,
}

/// The word and the mask of each bit of a keyed hash. `words` is a power of two.
fn locate_bits(hash: u64, words: usize) -> impl Iterator<Item = (usize, u64)> {
    let bits = (0..PROBES).map(move |probe| hash.wrapping_add(probe * (hash >> 32 | 1)));
    bits.map(move |bit| ((bit / 64) as usize & (words - 1), 1 << (bit % 64)))
}

impl UrlFilter {
    /// Adds keys and labels.
    pub fn insert(&mut self, hashes: impl IntoIterator<Item = u64>) {
        for hash in hashes {
            if self.has_bits(hash) {
                continue;
            }
            if self.room == 0 && self.layers.len() < LAYERS_MAX {
                self.add_layer(self.layers.last().map_or(FIRST_WORDS, |last| 2 * last.len()));
            }
            self.count += 1;
            self.room = self.room.saturating_sub(1);
            if let Some(words) = self.layers.last_mut() {
                locate_bits(hash, words.len()).for_each(|(word, mask)| words[word] |= mask);
            }
        }
    }

    fn add_layer(&mut self, words: usize) {
        self.layers.push(vec![0; words]);
        self.room = words * HASHES_PER_WORD;
    }

    fn has_bits(&self, hash: u64) -> bool {
        self.layers
            .iter()
            .any(|words| locate_bits(hash, words.len()).all(|(word, mask)| words[word] & mask != 0))
    }

    /// Whether an object may have this key or label.
    pub fn may_contain(&self, hash: u64) -> bool {
        self.scanned_count.is_none() || self.has_bits(hash)
    }

    /// Whether [`Index::scan_urls`] has work to do.
    pub fn needs_scan(&self) -> bool {
        self.scanned_count.is_none_or(|scanned| self.count > CROWDED_HASHES.max(2 * scanned))
    }

    /// Restarts the scan of the stored heads without clearing the filter.
    pub(super) fn restart_scan(&mut self) {
        self.scanned_count = None;
        self.scan_from = Vec::new();
        self.resets += 1;
    }
}

impl Index {
    /// Runs `use_filter` with the filter.
    pub fn url_filter<T>(&self, use_filter: impl FnOnce(&mut UrlFilter) -> T) -> T {
        use_filter(&mut self.urls.lock())
    }

    /// Adds the next page of stored heads to the filter. A complete filter is emptied first.
    ///
    /// # Errors
    /// When RocksDB fails or a row cannot be read.
    pub fn scan_urls(&self) -> Result<(), IndexError> {
        let (from, resets) = self.url_filter(|filter| {
            if filter.scanned_count.is_some() {
                *filter = UrlFilter { resets: filter.resets + 1, ..UrlFilter::default() };
            }
            (filter.scan_from.clone(), filter.resets)
        });
        let page = self.scan_page(HEADS, &from, HEADS_PER_SCAN, |(): &mut (), _, value| {
            decode(HEADS, value).map(|head| self.urls.lock().insert(list_head_hashes(&head)))
        })?;
        let mut filter = self.urls.lock();
        if filter.resets == resets {
            filter.scanned_count = page.next.is_none().then_some(filter.count);
            filter.scan_from = page.next.unwrap_or_default();
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn hash(number: u64) -> u64 {
        u64::from_le_bytes(*blake3::hash(&number.to_le_bytes()).as_bytes().first_chunk().unwrap())
    }

    /// 20 million hashes, at a scale of 1 to 1,024. A single layer would err for a quarter of the URLs.
    #[test]
    fn the_filter_stays_accurate_as_it_grows() {
        let mut filter = UrlFilter { scanned_count: Some(0), ..UrlFilter::default() };
        filter.add_layer(FIRST_WORDS / 1_024);
        filter.insert((0..20_000).map(hash));
        assert!((0..20_000).all(|number| filter.may_contain(hash(number))));
        let errors = (20_000..40_000).filter(|number| filter.may_contain(hash(*number))).count();
        assert!(errors < 100, "{errors}");
    }
}
