//! Keeps the history, the spans of the log and the row of the last recovery in the index.
//!
//! Earlier versions ignore them, and their replicas must still agree with ours. So the rows are in
//! the family `digest`, where those versions read only one key, and enter neither the running digest
//! nor an audit: the history has its own hashes.
//!
//! Invariant: a replica has the whole history or none. It has none once an earlier version has
//! applied an entry, or has stored one without the commands that it does not know.

use std::sync::Arc;

use prost::Message;
use rocksdb::DB;
use shoal_proto::wire::v1::{self, command::Command};

use super::chain::HistoryChain;
use super::site_recovery::{detect_recovery, record_change};
use super::sites::IndexedSites;
use super::staging::Staging;
use super::tables::DIGEST;
use super::{Index, IndexError, IndexTables, decode, spans, storage, witnesses};
use crate::facts::hash_to_instance;

/// The key of the position at which the history began, followed by the last one applied to it.
const EXTENT: &[u8] = b"extent";
const SPANS: &[u8] = b"spans";
const SITE_RECOVERY: &[u8] = b"site-recovery";

fn entry_key(number: u64) -> Vec<u8> {
    [&b"h"[..], &number.to_be_bytes()].concat()
}

/// The history of one replica. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub struct IndexedHistory {
    /// The position at which it began.
    pub began_position: u64,
    /// Its entries.
    pub chain: Arc<HistoryChain>,
    spans: Arc<v1::LogSpans>,
    pub(super) site_recovery: Option<Arc<v1::SiteRecovery>>,
    pub(super) witnesses: Arc<v1::Witnesses>,
}

/// Applies a command to the history. `None` is a command that was lost.
pub(super) fn apply(
    tables: &mut IndexTables,
    staging: &mut Staging<'_>,
    position: u64,
    command: Option<&Command>,
) -> Result<(), IndexError> {
    let previous_end = tables.digests.last().position;
    let span = |id| v1::LogSpan { id, first_position: position, previous_end };
    if let Some(history) = &mut tables.history
        && let Some(recovery) = detect_recovery(previous_end, position, &tables.sites)
    {
        staging.write_unhashed(SITE_RECOVERY, Some(&recovery.encode_to_vec()))?;
        history.site_recovery = Some(Arc::new(recovery));
    }
    match (command, &mut tables.history) {
        (None, history) => *history = None,
        (Some(Command::BeginHistory(begin)), history)
            if history.as_ref().is_none_or(|it| it.began_position <= begin.seen_position) =>
        {
            staging.delete_unhashed(entry_key(0)..entry_key(u64::MAX))?;
            staging.write_unhashed(SITE_RECOVERY, None)?;
            let history =
                history.insert(IndexedHistory { began_position: position, ..Default::default() });
            history.begin_span(staging, span(hash_to_instance(&[&begin.event])))?;
            history.append(staging, &begin.event)?;
        }
        (Some(Command::RecordHistory(event)), Some(history)) => history.append(staging, event)?,
        (Some(Command::ChangeWitnesses(change)), Some(history))
            if history.began_position < position =>
        {
            witnesses::apply(&mut history.witnesses, staging, position, change)?;
        }
        (Some(Command::PutMember(put)), Some(history))
            if put.node.as_ref().is_some_and(|node| node.role() == v1::Role::Super) =>
        {
            history.begin_span(staging, span(put.session_id))?;
        }
        _ => {}
    }
    Ok(())
}

impl IndexedHistory {
    fn append(&mut self, staging: &mut Staging<'_>, event: &[u8]) -> Result<(), IndexError> {
        let Some((entry, mut dropped)) = Arc::make_mut(&mut self.chain).append(event) else {
            return Ok(());
        };
        staging.write_unhashed(&entry_key(entry.number), Some(&entry.encode_to_vec()))?;
        dropped.try_for_each(|number| staging.write_unhashed(&entry_key(number), None))
    }

    fn begin_span(
        &mut self,
        staging: &mut Staging<'_>,
        span: v1::LogSpan,
    ) -> Result<(), IndexError> {
        spans::begin(&mut Arc::make_mut(&mut self.spans).spans, span);
        staging.write_unhashed(SPANS, Some(&self.spans.encode_to_vec()))
    }

    /// Adds an accepted change of the sites `before` to the row of the last recovery.
    pub(super) fn record_site_change(
        &mut self,
        staging: &mut Staging<'_>,
        position: u64,
        change: &v1::ChangeSites,
        before: &IndexedSites,
    ) -> Result<(), IndexError> {
        let Some(recovery) = self.site_recovery.as_mut().map(Arc::make_mut) else { return Ok(()) };
        record_change(recovery, position, change, before);
        staging.write_unhashed(SITE_RECOVERY, Some(&recovery.encode_to_vec()))
    }

    /// Records that the history is complete up to `position`.
    pub(super) fn write_extent(
        &self,
        staging: &mut Staging<'_>,
        position: u64,
    ) -> Result<(), IndexError> {
        let extent = [self.began_position, position].map(u64::to_be_bytes);
        staging.write_unhashed(EXTENT, Some(extent.as_flattened()))
    }

    /// Reads the history of a replica whose last commands are at `position`.
    pub(super) fn load(db: &DB, position: u64) -> Result<Option<Self>, IndexError> {
        let family = storage::family(db, DIGEST)?;
        let extent = db.get_cf(family, EXTENT)?.unwrap_or_default();
        let whole = extent.split_first_chunk().filter(|(_, end)| *end == position.to_be_bytes());
        let Some((began, _)) = whole else { return Ok(None) };
        let mut chain = HistoryChain::default();
        for row in storage::scan(db, DIGEST, &entry_key(0)[..1])? {
            chain.restore(decode(DIGEST, &row?.1)?);
        }
        let spans = Arc::new(decode(DIGEST, &db.get_cf(family, SPANS)?.unwrap_or_default())?);
        let stored = db.get_cf(family, SITE_RECOVERY)?;
        let site_recovery = stored.map(|it| decode(DIGEST, &it)).transpose()?.map(Arc::new);
        let began_position = u64::from_be_bytes(*began);
        let witnesses = witnesses::load(db, began_position)?;
        Ok(Some(Self { began_position, chain: Arc::new(chain), spans, site_recovery, witnesses }))
    }
}

impl Index {
    /// A snapshot of the history; `None` if this replica keeps none.
    pub fn history(&self) -> Option<IndexedHistory> {
        self.read(|live| live.tables.history.clone())
    }

    /// The mark of the last applied commands; `None` without a history.
    pub fn mark(&self) -> Option<v1::LogMark> {
        self.read(|live| {
            let span_id = live.tables.history.as_ref()?.spans.spans.last()?.id;
            Some(v1::LogMark { position: live.tables.digests.last().position, span_id })
        })
    }

    /// Summarizes the applied log for [`Index::is_forked_from`]; `None` without a history.
    pub fn summarize_log(&self) -> Option<Vec<u8>> {
        self.read(|live| {
            let history = live.tables.history.as_ref()?;
            let end = live.tables.digests.last().position;
            Some(spans::summarize(history.began_position, &history.spans.spans, end))
        })
    }

    /// Whether this replica and the summarized one have each applied entries that the other lacks.
    pub fn is_forked_from(&self, summary: &[u8]) -> bool {
        let is_same = self.read(|live| {
            let history = live.tables.history.as_ref()?;
            let end = live.tables.digests.last().position;
            spans::is_same_log(history.began_position, &history.spans.spans, end, summary)
        });
        is_same == Some(false)
    }

    /// Whether the applied log has the mark. Without a history, only its position is checked.
    pub fn has_mark(&self, mark: v1::LogMark) -> bool {
        self.read(|live| {
            let spans = live.tables.history.as_ref().map_or(&[][..], |it| &it.spans.spans);
            spans::contains(spans, live.tables.digests.last().position, mark)
        })
    }
}

#[cfg(test)]
mod tests {
    use rocksdb::{Options, WriteBatch};

    use super::super::{TrackedDb, descriptors};
    use super::*;

    /// Applies the commands from position 1 on, and opens the index again.
    fn replay(folder: &tempfile::TempDir, commands: Vec<Option<Command>>) -> Index {
        let mut options = Options::default();
        options.create_if_missing(true);
        options.create_missing_column_families(true);
        let db = TrackedDb::new(
            DB::open_cf_descriptors(&options, folder, descriptors(&options)).unwrap(),
        );
        let index = Index::open(Arc::clone(&db)).unwrap();
        for (position, command) in (1..).zip(commands) {
            let mut batch = WriteBatch::default();
            let commands = vec![v1::Command { command }];
            index.apply(&[(position, v1::CommandBatch { commands })], &mut batch).unwrap();
            db.write(batch).unwrap();
            index.committed();
        }
        Index::open(db).unwrap()
    }

    #[test]
    fn a_replica_that_lacks_commands_has_the_same_digest_and_no_history() {
        let begin = || Some(Command::BeginHistory(v1::BeginHistory::default()));
        let record = |text: &'static str| Some(Command::RecordHistory(text.into()));
        let folders = [(); 3].map(|()| tempfile::tempdir().unwrap());
        let whole = replay(&folders[0], vec![begin(), record("a"), begin(), record("b")]);
        let gapped = replay(&folders[1], vec![begin(), record("a"), None, record("b")]);
        let anew = replay(&folders[2], vec![begin(), record("a"), None, begin()]);
        assert_eq!(whole.digest(), gapped.digest());
        let last = |index: &Index| index.history().map(|it| it.chain.last_number());
        assert_eq!([&whole, &gapped, &anew].map(last), [Some(3), None, Some(1)]);
        assert!(gapped.has_mark(whole.mark().unwrap()));
    }
}
