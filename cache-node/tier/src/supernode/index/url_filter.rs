//! A Bloom filter of the keys and labels of all heads, which answers whether a URL may be cached in any
//! variant. Each replica builds its own, in memory.
//!
//! Invariant: the filter has no false negatives for indexed heads. It also keeps removed heads until it
//! is rebuilt, since an absent node may still have their objects.

use shoal_proto::wire::v1;

use super::tables::HEADS;
use super::{Index, IndexError, decode};

/// The filter's size in words: 8 MiB. With 2 million hashes, the false positive rate is 1 in 6,000.
const WORDS: usize = 1 << 20;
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
    words: Vec<u64>,
    count: u64,
    /// The count when the scan ended; `None` until then.
    scanned_count: Option<u64>,
    scan_from: Vec<u8>,
    /// How often the scan has started over.
    resets: u64,
}

/// The word and the mask of each bit of a keyed hash.
fn locate_bits(hash: u64) -> impl Iterator<Item = (usize, u64)> {
    let bits = (0..PROBES).map(move |probe| hash.wrapping_add(probe * (hash >> 32 | 1)));
    bits.map(|bit| ((bit / 64) as usize % WORDS, 1 << (bit % 64)))
}

impl UrlFilter {
    /// Adds keys and labels.
    pub fn insert(&mut self, hashes: impl IntoIterator<Item = u64>) {
        for hash in hashes {
            if self.words.is_empty() {
                self.words = vec![0; WORDS];
            }
            self.count += u64::from(!self.has_bits(hash));
            locate_bits(hash).for_each(|(word, mask)| self.words[word] |= mask);
        }
    }

    fn has_bits(&self, hash: u64) -> bool {
        locate_bits(hash).all(|(word, mask)| self.words.get(word).is_some_and(|it| it & mask != 0))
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
        (self.scanned_count, self.scan_from) = (None, Vec::new());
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
    /// When RocksDB fails or a record cannot be read.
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
