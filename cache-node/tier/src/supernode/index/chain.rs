//! PURE. The entries of the history, each with the hash of the one before. The oldest are dropped to
//! keep it bounded.

use std::collections::VecDeque;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use prost::Message;
use shoal_proto::limits::{
    HISTORY_BYTES_MAX, HISTORY_ENTRIES_MAX, HISTORY_EVENT_BYTES_MAX, HISTORY_PAGE_MAX,
};
use shoal_proto::wire::v1::{self, HistoryEntry};

/// How many of the newest entries are searched for a repeated event.
const REPEATS_SEARCHED: usize = 2_048;
/// Most entries in a page.
const PAGE_ENTRIES_MAX: usize = 128;

type HistoryPage = VecDeque<Arc<HistoryEntry>>;

/// The entries, oldest first. Each new event copies the chain, since readers keep the previous one. So
/// the copies share their pages, none of which is empty.
#[derive(Clone, Debug, Default)]
pub struct HistoryChain {
    pages: VecDeque<Arc<HistoryPage>>,
    count: usize,
    bytes: usize,
}

fn hash_entry(entry: &HistoryEntry) -> Bytes {
    let mut hasher = blake3::Hasher::new();
    hasher.update(&entry.previous_hash).update(&entry.number.to_be_bytes()).update(&entry.event);
    Bytes::copy_from_slice(hasher.finalize().as_bytes())
}

impl HistoryChain {
    fn entries(&self) -> impl DoubleEndedIterator<Item = &HistoryEntry> {
        self.pages.iter().flat_map(|page| page.iter()).map(|entry| &**entry)
    }

    fn drop_oldest(&mut self) -> Option<()> {
        let page = Arc::make_mut(self.pages.front_mut()?);
        self.bytes -= page.pop_front()?.event.len();
        self.count -= 1;
        if page.is_empty() {
            self.pages.pop_front();
        }
        Some(())
    }

    /// Adds an event. Returns its entry and the numbers of the dropped ones; `None` if it is repeated
    /// or too long.
    pub(super) fn append(&mut self, event: &[u8]) -> Option<(HistoryEntry, Range<u64>)> {
        if event.len() > HISTORY_EVENT_BYTES_MAX
            || self.entries().rev().take(REPEATS_SEARCHED).any(|entry| entry.event == event)
        {
            return None;
        }
        let mut entry = HistoryEntry {
            number: self.last_number() + 1,
            // A slice would keep the whole log entry in memory.
            event: Bytes::copy_from_slice(event),
            previous_hash: self
                .entries()
                .next_back()
                .map(|last| last.hash.clone())
                .unwrap_or_default(),
            hash: Bytes::new(),
        };
        entry.hash = hash_entry(&entry);
        self.restore(entry.clone());
        let first = self.first_number();
        while self.count > HISTORY_ENTRIES_MAX || self.bytes > HISTORY_BYTES_MAX {
            self.drop_oldest()?;
        }
        Some((entry, first..self.first_number()))
    }

    /// Adds a stored entry as it is.
    pub(super) fn restore(&mut self, entry: HistoryEntry) {
        self.bytes += entry.event.len();
        self.count += 1;
        let entry = Arc::new(entry);
        match self.pages.back_mut().filter(|page| page.len() < PAGE_ENTRIES_MAX) {
            Some(page) => Arc::make_mut(page).push_back(entry),
            None => self.pages.push_back(Arc::new([entry].into())),
        }
    }

    /// The number of the oldest entry.
    pub fn first_number(&self) -> u64 {
        self.entries().next().map_or(0, |entry| entry.number)
    }

    /// The number of the newest entry.
    pub fn last_number(&self) -> u64 {
        self.entries().next_back().map_or(0, |entry| entry.number)
    }

    /// Returns the newest entry that satisfies the predicate.
    pub fn find(&self, is_wanted: impl Fn(&HistoryEntry) -> bool) -> Option<&HistoryEntry> {
        self.entries().rev().find(|entry| is_wanted(entry))
    }

    /// The first entry that does not match its hash or its predecessor.
    pub fn find_break(&self) -> Option<u64> {
        let previous = [None].into_iter().chain(self.entries().map(Some));
        let broken = self.entries().zip(previous).find(|(entry, previous)| {
            entry.hash != hash_entry(entry)
                || previous.is_some_and(|it| it.hash != entry.previous_hash)
        });
        broken.map(|(entry, _)| entry.number)
    }

    /// Returns one page of the matching entries.
    pub fn list(&self, query: &v1::ReadHistoryRequest) -> v1::ReadHistoryReply {
        let older = self.entries().rev().filter(|it| query.before == 0 || it.number < query.before);
        let mut matching = older.filter(|entry| {
            let event = v1::HistoryEvent::decode(entry.event.clone()).unwrap_or_default();
            let mut sites = event.site_before.iter().chain(&event.site_after);
            let is_of_site =
                query.subject == event.subject && !event.action.starts_with("members ");
            (query.subject.is_empty() || is_of_site)
                && (query.revision == 0 || sites.any(|site| site.position == query.revision))
        });
        let page = matching.by_ref().take(HISTORY_PAGE_MAX.min(query.limit as usize));
        let entries = page.cloned().collect();
        v1::ReadHistoryReply { entries, has_more: matching.next().is_some() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn build(count: usize, bytes: usize) -> HistoryChain {
        let mut chain = HistoryChain::default();
        for number in 0..count {
            chain.append(&[&number.to_le_bytes()[..], &vec![0; bytes - 8]].concat()).unwrap();
        }
        chain
    }

    #[test]
    fn chain_is_bounded_in_entries_and_bytes_and_stays_valid() {
        let mut many = build(HISTORY_ENTRIES_MAX + 5, 8);
        assert_eq!(many.append(b"one more").unwrap().1, 6..7);
        assert!(many.append(b"one more").is_none());
        assert_eq!((many.entries().count(), many.find_break()), (HISTORY_ENTRIES_MAX, None));
        assert_eq!(build(300, 32 * 1024).entries().count(), 256);
    }

    #[test]
    fn an_event_copies_only_the_first_and_the_last_page() {
        let before = build(HISTORY_ENTRIES_MAX, 8);
        let mut after = before.clone();
        after.append(b"one more").unwrap();
        let copied = before.pages.iter().zip(&after.pages).filter(|(a, b)| !Arc::ptr_eq(a, b));
        assert_eq!((copied.count(), before.first_number(), after.first_number()), (2, 1, 2));
    }

    #[test]
    fn an_altered_or_removed_entry_breaks_the_chain() {
        let mut altered = build(5, 8);
        Arc::make_mut(&mut Arc::make_mut(&mut altered.pages[0])[2]).event = "nothing".into();
        assert_eq!(altered.find_break(), Some(3));
        let entry = Arc::make_mut(&mut Arc::make_mut(&mut altered.pages[0])[2]);
        entry.hash = hash_entry(entry);
        assert_eq!(altered.find_break(), Some(4));
        let mut shortened = build(5, 8);
        Arc::make_mut(&mut shortened.pages[0]).remove(1);
        assert_eq!(shortened.find_break(), Some(3));
    }
}
