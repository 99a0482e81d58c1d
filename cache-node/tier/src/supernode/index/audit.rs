//! Audits: a hash of the whole state at one position, computed while later positions are applied.
//! It detects damage that the running digest cannot detect, since that never reads the data back.
//!
//! Invariants: the database is snapshotted before a later position is written; there is one audit
//! at a time, and few results are kept. The duration is only reported.

use std::collections::VecDeque;
use std::sync::{Arc, mpsc};

use bytes::Bytes;
use parking_lot::Mutex;
use rocksdb::{DB, IteratorMode, ReadOptions};
use shoal_base::{clock, tasks};
use shoal_proto::wire::v1;
pub use shoal_proto::wire::v1::audited_reply::Result as AuditResult;
use shoal_proto::wire::v1::command::Command;

use super::digest::{DigestAt, DigestBytes};
use super::tables::{COLUMN_FAMILIES, DIGEST, HOLDERS, RUNNING};
use super::{Index, IndexError, TrackedDb, storage};

/// Most audits whose results are kept.
const AUDITS_MAX: usize = 8;

/// Whether `batch` must end its group: an audit needs the state at this position.
pub fn ends_group(batch: &v1::CommandBatch) -> bool {
    audit_ids(batch).next().is_some()
}

/// The audits that a batch asks for.
pub(super) fn audit_ids(batch: &v1::CommandBatch) -> impl Iterator<Item = u64> + '_ {
    batch.commands.iter().filter_map(|command| match &command.command {
        Some(Command::Audit(audit)) => Some(audit.id),
        _ => None,
    })
}

/// The newest audits.
#[derive(Clone, Debug, Default)]
pub(super) struct Audits(Arc<Mutex<VecDeque<(u64, AuditResult)>>>);

impl Index {
    /// The running digest at the last position with commands.
    pub fn digest(&self) -> DigestAt {
        self.read(|live| live.tables.digests.last())
    }

    /// The remembered running digests, oldest first.
    pub fn digests(&self) -> Vec<DigestAt> {
        self.read(|live| live.tables.digests.all())
    }
}

impl Audits {
    /// The state of an audit; `None` if it is unknown here.
    pub(super) fn get(&self, id: u64) -> Option<AuditResult> {
        self.0.lock().iter().find(|(known, _)| *known == id).map(|(_, state)| state.clone())
    }

    /// Begins an audit of the current state of `db`. Returns when the database may be written
    /// again.
    pub(super) fn begin(&self, id: u64, db: Arc<TrackedDb>, running: DigestAt) {
        {
            let mut all = self.0.lock();
            if all.iter().any(|(known, _)| *known == id) {
                return;
            }
            let busy = all.iter().any(|(_, state)| *state == AuditResult::Pending(v1::Blank {}));
            let state = if busy {
                AuditResult::Failure("another audit is under way".into())
            } else {
                AuditResult::Pending(v1::Blank {})
            };
            all.push_back((id, state));
            if all.len() > AUDITS_MAX {
                all.pop_front();
            }
            if busy {
                return;
            }
        }
        let audits = self.clone();
        let (taken, snapshot) = mpsc::sync_channel(1);
        let audit = move || {
            let begun = clock::monotonic();
            let found = hash(&db, &taken).map(|(state, records)| {
                let took_ms = u64::try_from(clock::since(begun).as_millis()).unwrap_or(u64::MAX);
                let DigestAt { position, digest } = running;
                let running_digest = Bytes::copy_from_slice(&digest);
                let state_digest = Bytes::copy_from_slice(&state);
                v1::Audited { position, running_digest, state_digest, records, took_ms }
            });
            audits.end(id, found.map_err(|error| error.to_string()));
        };
        match tasks::thread("index-audit", audit) {
            // An error means that the thread ended early, which it has logged.
            Ok(_) => drop(snapshot.recv()),
            Err(error) => self.end(id, Err(error.to_string())),
        }
    }

    fn end(&self, id: u64, found: Result<v1::Audited, String>) {
        let ended = found.map_or_else(AuditResult::Failure, AuditResult::Audited);
        if let Some((_, state)) = self.0.lock().iter_mut().find(|(known, _)| *known == id) {
            *state = ended;
        }
    }
}

/// Hashes all rows of `db` at the time of the call; `taken` is notified when the snapshot
/// exists.
fn hash(db: &DB, taken: &mpsc::SyncSender<()>) -> Result<(DigestBytes, u64), IndexError> {
    let snapshot = db.snapshot();
    // The caller may have stopped waiting.
    let _ = taken.send(());
    let mut hasher = blake3::Hasher::new();
    let mut records = 0;
    for name in COLUMN_FAMILIES {
        hasher.update(name.as_bytes());
        let mut options = ReadOptions::default();
        options.fill_cache(false);
        let family = storage::family(db, name)?;
        for entry in snapshot.iterator_cf_opt(family, options, IteratorMode::Start) {
            let (key, value) = entry?;
            // Skip empty lists: replicas remove them at different times. Earlier versions lack
            // the history.
            if name == HOLDERS && value.is_empty() || name == DIGEST && *key != *RUNNING {
                continue;
            }
            for field in [&key, &value] {
                hasher.update(&(field.len() as u64).to_be_bytes()).update(field);
            }
            records += 1;
        }
    }
    Ok((*hasher.finalize().as_bytes(), records))
}
