//! Keeps the known fences and witnesses in a file, and confirms them once they are there.
//!
//! The file is a sequence of entries, each followed by its hash. Invariant: it has everything that
//! this node has confirmed, or it is missing or invalid. Then the next process does not vote before
//! its first session.

use std::fs::{File, OpenOptions};
use std::io::{self, Write};
use std::path::Path;
use std::sync::Arc;

use prost::Message;
use shoal_base::{files, tasks};
use shoal_proto::wire::v1::{Confirmation, KnownPurges};
use tokio::sync::watch;

use super::super::Directory;
use crate::ms;

/// The file in the data directory.
const FILE: &str = "fences";
/// After this many appended bytes, the file is written anew. The fences that a node keeps take about as
/// much, so rewriting them at most doubles the writes.
const APPENDED_BYTES_MAX: usize = 8 << 20;
/// Pause after a failed write, unless there is more to save, in milliseconds.
const RETRY_PAUSE_MS: u64 = 5_000;

/// PURE.
pub(super) fn encode_entry(entry: &impl Message) -> Vec<u8> {
    let mut bytes = entry.encode_length_delimited_to_vec();
    let hash = blake3::hash(&bytes);
    bytes.extend(hash.as_bytes());
    bytes
}

/// PURE. Returns `None` if any entry is damaged.
pub(super) fn decode_entries<M: Message + Default>(mut file: &[u8]) -> Option<Vec<M>> {
    let mut entries = Vec::new();
    while !file.is_empty() {
        let start = file;
        entries.push(M::decode_length_delimited(&mut file).ok()?);
        let hash = blake3::hash(&start[..start.len() - file.len()]);
        file = file.strip_prefix(hash.as_bytes().as_slice())?;
    }
    Some(entries)
}

/// Returns false if the entry could not be written, and the file was removed instead. That works on
/// a full disk too.
fn write_or_remove(path: &Path, entry: &[u8], is_appended: bool) -> io::Result<bool> {
    let written = if is_appended {
        let file = OpenOptions::new().append(true).open(path);
        file.and_then(|mut file| file.write_all(entry).and_then(|()| file.sync_data()))
    } else {
        files::write_atomically(path, entry, files::PLAIN_MODE).map_err(io::Error::other)
    };
    if written.is_err() {
        files::remove(path).map_err(io::Error::other)?;
        File::open(path.with_file_name("."))?.sync_all()?;
    }
    Ok(written.is_ok())
}

/// PURE. A confirmation keeps its first time. Later votes pass its fences on, so it need not wait for them.
fn replace_if_new(last: &mut (Confirmation, u64), prepared: (Confirmation, u64)) -> bool {
    let is_new = last.0 != prepared.0;
    if is_new {
        *last = prepared;
    }
    is_new
}

/// What the file holds.
#[derive(Default)]
pub(in crate::directory) struct FenceJournal {
    /// The last entry, with the last list of witnesses; `None` if there is no valid file.
    last: Option<KnownPurges>,
    appended_bytes: usize,
}

impl Directory {
    /// Applies the fences that an earlier process has saved.
    pub(in crate::directory) fn open_journal(&self) -> FenceJournal {
        let path = self.config.followed.sibling(FILE);
        let file = path.and_then(|path| std::fs::read(path).ok()).unwrap_or_default();
        let mut saved = decode_entries(&file).unwrap_or_else(|| {
            tracing::warn!(file = FILE, "ignoring a damaged list of purges in the data directory");
            Vec::new()
        });
        let mut state = self.witness.state.lock();
        self.apply_fences(&state.restore(&saved));
        let witnesses = saved.iter().rev().find_map(|entry| entry.witnesses.clone());
        let last = if state.prepare_confirmation().is_some() { saved.pop() } else { None };
        let last = last.map(|last| KnownPurges { fences: Vec::new(), witnesses, ..last });
        FenceJournal { last, appended_bytes: file.len() }
    }

    /// Saves every change, and confirms it when this node's earlier votes have expired.
    pub(in crate::directory) async fn save_and_confirm(self: Arc<Self>, mut journal: FenceJournal) {
        let (saved, mut unconfirmed) = watch::channel((Confirmation::default(), 0));
        let saving = async {
            loop {
                if let Some(prepared) = self.save_fences(&mut journal).await {
                    saved.send_if_modified(|last| replace_if_new(last, prepared));
                }
                let changed = self.witness.state_changed.notified();
                let _ = tokio::time::timeout(ms(RETRY_PAUSE_MS), changed).await;
            }
        };
        let confirming = async {
            while unconfirmed.changed().await.is_ok() {
                let (confirmation, at_ms) = *unconfirmed.borrow_and_update();
                let wait_ms = at_ms.saturating_sub(self.witness.now_ms());
                // Even an empty sleep waits for the timer's next millisecond.
                if wait_ms > 0 {
                    tokio::time::sleep(ms(wait_ms)).await;
                }
                self.witness.confirmed.send_replace(Some(confirmation));
            }
        };
        tokio::select! {
            () = saving => {}
            () = confirming => {}
        }
    }

    /// Returns what may be confirmed, and when.
    async fn save_fences(&self, journal: &mut FenceJournal) -> Option<(Confirmation, u64)> {
        let (prepared, mut entry, is_appended) = {
            let state = self.witness.state.lock();
            let prepared = state.prepare_confirmation()?;
            let news = state.describe_after(journal.last.as_ref().map_or(0, |last| last.position));
            match journal.last.as_ref().filter(|last| last.tier == news.tier) {
                Some(last)
                    if last.position == news.position && last.witnesses == news.witnesses =>
                {
                    self.witness.is_listed.send_replace(state.is_witness(self.config.me.node_id));
                    return Some(prepared);
                }
                Some(_) if journal.appended_bytes < APPENDED_BYTES_MAX => (prepared, news, true),
                _ => (prepared, state.describe_after(0), false),
            }
        };
        // The list is many times larger than a fence, so it is not repeated.
        let witnesses = entry.witnesses.clone();
        if is_appended && journal.last.as_ref().is_some_and(|last| last.witnesses == witnesses) {
            entry.witnesses = None;
        }
        let bytes = encode_entry(&entry);
        journal.last = None;
        journal.appended_bytes = if is_appended { journal.appended_bytes + bytes.len() } else { 0 };
        let path = self.config.followed.sibling(FILE);
        let write =
            move || path.map_or(Ok(true), |path| write_or_remove(&path, &bytes, is_appended));
        // The store reports a disk that refuses writes.
        if tasks::blocking(FILE, write).await.ok()?.ok()? {
            journal.last = Some(KnownPurges { fences: Vec::new(), witnesses, ..entry });
            // The next call finds no change, and updates `is_listed`.
            self.witness.state_changed.notify_one();
        }
        Some(prepared)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_with_any_damaged_byte_is_invalid() {
        let entries = [7, 9].map(|position| KnownPurges { position, ..Default::default() });
        let file = entries.each_ref().map(encode_entry).concat();
        assert_eq!(decode_entries(&file), Some(entries.to_vec()));
        for at in 0..file.len() {
            let mut damaged = file.clone();
            damaged[at] ^= 1;
            assert_eq!(decode_entries::<KnownPurges>(&damaged), None, "byte {at}");
        }
    }

    #[test]
    fn a_later_vote_delays_only_later_confirmations() {
        let confirm = |fence_position| Confirmation { fence_position, list_position: 1 };
        let mut last = (confirm(7), 100);
        assert!(!replace_if_new(&mut last, (confirm(7), 6_500)));
        assert_eq!(last, (confirm(7), 100));
        assert!(replace_if_new(&mut last, (confirm(8), 6_500)));
        assert_eq!(last, (confirm(8), 6_500));
    }

    #[test]
    fn a_file_that_cannot_be_extended_is_removed() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join(FILE);
        std::os::unix::fs::symlink("/dev/full", &path).unwrap();
        assert!(!write_or_remove(&path, b"record", true).unwrap());
        assert!(!path.exists());
    }
}
