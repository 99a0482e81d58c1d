//! A simulated disk with a super-node's log and vote. Written data is readable at once, and durable
//! after a later sync. A crash keeps a prefix of the unsynced writes, like a write-ahead log. As in
//! production, votes wait for the sync, appends are notified, and other writes do not wait.

use std::collections::{BTreeMap, VecDeque};
use std::fmt::Debug;
use std::io;
use std::ops::RangeBounds;
use std::sync::Arc;

use openraft::EntryPayload;
use openraft::async_runtime::{Mpsc, MpscReceiver, MpscSender};
use openraft::storage::{IOFlushed, LogState, RaftLogReader, RaftLogStorage};
use openraft::type_config::TypeConfigExt;
use parking_lot::{Mutex, MutexGuard};
use prost::Message;
use shoal_proto::wire::v1;

use super::super::pace::Pace;
use super::super::pacemaker::SharedPace;
use super::super::wire::{LogId, RaftEntry, Vote, entry_to_wire, log_id_from_wire, vote_to_wire};
use super::runtime::{Runtime, sleep_us};
use super::{EntryFacts, Observer, SimRaftSetup, Types};
use crate::supernode::sim::planted::PlantedBug;
use crate::supernode::sim::rng::SimRng;

/// Most waiting syncs.
const SYNCS_MAX: usize = 1_024;
/// The duration of a normal sync, in microseconds.
const SYNC_US: (u64, u64) = (200, 4_000);
/// One in this many syncs stalls; `STALL_US` is the duration of a stall, in microseconds.
const STALLS_ONE_IN: u64 = 150;
const STALL_US: (u64, u64) = (50_000, 1_200_000);

/// Interval between checks whether a hung disk has returned, in microseconds.
const HUNG_POLL_US: u64 = 50_000;
/// Interval between checks whether an entry is durable, in microseconds.
const DURABLE_POLL_US: u64 = 500;

/// Converts an entry of the library for observers.
pub(super) fn facts(entry: &RaftEntry) -> EntryFacts {
    let configs = match &entry.payload {
        EntryPayload::Membership(members) => Some(members.get_joint_config().clone()),
        EntryPayload::Blank | EntryPayload::Normal(_) => None,
    };
    let bytes = entry_to_wire(entry.clone()).encode_to_vec();
    let digest = blake3::hash(&bytes);
    let first = digest.as_bytes().first_chunk::<8>().copied().unwrap_or_default();
    EntryFacts {
        index: entry.log_id.index,
        term: entry.log_id.leader_id.term,
        digest: u64::from_le_bytes(first),
        configs,
    }
}

#[derive(Clone, Default)]
struct LogImage {
    entries: BTreeMap<u64, Arc<(RaftEntry, EntryFacts)>>,
    vote: Option<Vote>,
    committed: Option<LogId>,
    purged: Option<LogId>,
}

#[derive(Clone)]
enum Write {
    Append(Arc<(RaftEntry, EntryFacts)>),
    TruncateFrom(u64),
    Purge(LogId),
    Vote(Vote),
    Committed(LogId),
}

impl LogImage {
    fn apply(&mut self, write: Write) {
        match write {
            Write::Append(entry) => {
                self.entries.insert(entry.1.index, entry);
            }
            Write::TruncateFrom(first) => drop(self.entries.split_off(&first)),
            Write::Purge(upto) => {
                self.entries = self.entries.split_off(&(upto.index + 1));
                self.purged = Some(upto);
            }
            Write::Vote(vote) => self.vote = Some(vote),
            Write::Committed(id) => self.committed = Some(id),
        }
    }

    fn last(&self) -> Option<LogId> {
        self.entries.last_key_value().map(|(_, entry)| entry.0.log_id).or(self.purged)
    }
}

struct LogDiskState {
    now: LogImage,
    durable: LogImage,
    waiting: VecDeque<Write>,
    /// The number of writes, and of durable ones.
    written: u64,
    synced: u64,
    rng: SimRng,
    /// The shortest duration of a sync.
    slow_us: u64,
    is_hung: bool,
}

/// The disk, which outlives its super-node's processes.
#[derive(Clone)]
pub(in crate::supernode) struct LogDisk(Arc<Mutex<LogDiskState>>);

impl LogDisk {
    /// An empty disk.
    pub(in crate::supernode) fn new(rng: SimRng) -> Self {
        let (now, durable, waiting) = Default::default();
        Self(Arc::new(Mutex::new(LogDiskState {
            now,
            durable,
            waiting,
            written: 0,
            synced: 0,
            rng,
            slow_us: 0,
            is_hung: false,
        })))
    }

    /// Creates the disk of a founder whose log begins after position `index` of `term`.
    pub(in crate::supernode) fn founded(rng: SimRng, id: u64, term: u64, index: u64) -> Self {
        let disk = Self::new(rng);
        let at = log_id_from_wire(v1::LogId { term, index });
        disk.write(Write::Vote(Vote::new(term, id)));
        disk.write(Write::Purge(at));
        disk.write(Write::Committed(at));
        disk.sync(u64::MAX);
        disk
    }

    /// Takes a snapshot of what is durable, as a new disk.
    pub(in crate::supernode) fn copy(&self) -> Self {
        let source = self.lock();
        let copy = Self::new(source.rng.fork("copy", source.written));
        copy.lock().now = source.durable.clone();
        copy.lock().durable = source.durable.clone();
        copy
    }

    /// Makes every later sync take at least this long.
    pub(in crate::supernode) fn slow(&self, us: u64) {
        self.lock().slow_us = us;
    }

    /// Sets whether syncs hang.
    pub(in crate::supernode) fn hang(&self, is_hung: bool) {
        self.lock().is_hung = is_hung;
    }

    fn lock(&self) -> MutexGuard<'_, LogDiskState> {
        self.0.lock()
    }

    fn write(&self, write: Write) -> u64 {
        let mut disk = self.lock();
        disk.now.apply(write.clone());
        disk.waiting.push_back(write);
        disk.written += 1;
        disk.written
    }

    fn sync(&self, upto: u64) {
        let mut disk = self.lock();
        while disk.synced < upto {
            let Some(write) = disk.waiting.pop_front() else { return };
            disk.durable.apply(write);
            disk.synced += 1;
        }
    }

    /// Simulates a power failure: a prefix of the unsynced writes survives. Returns the number of
    /// lost writes.
    pub(in crate::supernode) fn crash(&self) -> u64 {
        let kept = {
            let mut disk = self.lock();
            let waiting = disk.waiting.len() as u64;
            // Keeping all writes or none are the most interesting cases, so they are chosen often.
            match disk.rng.below(3) {
                0 => 0,
                1 => waiting,
                _ => disk.rng.below(waiting + 1),
            }
        };
        let upto = self.lock().synced + kept;
        self.sync(upto);
        let mut disk = self.lock();
        let lost = disk.waiting.len() as u64;
        disk.waiting.clear();
        disk.synced = disk.written;
        disk.now = disk.durable.clone();
        lost
    }

    /// Waits until an entry would survive a crash. An entry is not applied until then.
    pub(super) async fn wait_durable(&self, index: u64) {
        while self.durable_term(index) == Ok(None) {
            let pause_us = {
                let disk = self.lock();
                if disk.is_hung { HUNG_POLL_US } else { DURABLE_POLL_US.max(disk.slow_us / 100) }
            };
            sleep_us(pause_us).await;
        }
    }

    /// The term of the vote that would survive a crash now.
    pub(in crate::supernode) fn durable_vote_term(&self) -> Option<u64> {
        self.lock().durable.vote.map(|vote| vote.leader_id.term)
    }

    /// The term of an entry that would survive a crash now; `Err` when it was purged.
    pub(in crate::supernode) fn durable_term(&self, index: u64) -> Result<Option<u64>, ()> {
        term(&self.lock().durable, index)
    }

    /// The term of an entry; `Err` when it was purged.
    pub(in crate::supernode) fn term(&self, index: u64) -> Result<Option<u64>, ()> {
        term(&self.lock().now, index)
    }
}

fn term(image: &LogImage, index: u64) -> Result<Option<u64>, ()> {
    if image.purged.is_some_and(|upto| index <= upto.index) {
        return Err(());
    }
    Ok(image.entries.get(&index).map(|entry| entry.1.term))
}

type FlushCallback = IOFlushed<Types>;
type SyncSender = <<Runtime as openraft::AsyncRuntime>::Mpsc as Mpsc>::Sender<(u64, FlushCallback)>;

#[derive(Clone)]
pub(super) struct LogReader(LogDisk);

/// The log of one process.
pub(super) struct SimLogStore {
    disk: LogDisk,
    syncs: SyncSender,
    host: u64,
    observer: Arc<dyn Observer>,
    planted: Option<PlantedBug>,
}

impl SimLogStore {
    /// Opens the log. As in production, this fails if its end was lost.
    pub(super) fn open(setup: &SimRaftSetup, pace: SharedPace) -> Result<Self, String> {
        let disk = setup.log.clone();
        // The writes of a killed process survive, and opening a database makes them durable.
        disk.sync(u64::MAX);
        {
            let disk = disk.lock();
            let committed = disk.now.committed;
            let last = disk.now.last();
            if committed.map(|id| id.index) > last.map(|id| id.index) {
                return Err(format!("the log ends at {last:?}, {committed:?} was committed"));
            }
        }
        let (syncs, waiting) = Types::mpsc(SYNCS_MAX);
        let syncing = disk.clone();
        let is_blind = setup.planted == Some(PlantedBug::HungDiskUnnoticed);
        let pace = if is_blind { SharedPace::new(pace.now_ms) } else { pace };
        Types::spawn(async move { sync_all(&syncing, waiting, pace).await });
        let host = setup.id;
        let planted = setup.planted;
        Ok(Self { disk, syncs, host, observer: Arc::clone(&setup.observer), planted })
    }

    async fn submit(&self, upto: u64, done: FlushCallback) -> io::Result<()> {
        let gone = |_| io::Error::other("the sync task is gone");
        self.syncs.send((upto, done)).await.map_err(gone)
    }
}

type SyncReceiver =
    <<Runtime as openraft::AsyncRuntime>::Mpsc as Mpsc>::Receiver<(u64, FlushCallback)>;

/// Makes one sync for all waiting writes.
async fn sync_all(disk: &LogDisk, mut waiting: SyncReceiver, pace: SharedPace) {
    while let Some(first) = waiting.recv().await {
        let mut group = vec![first];
        while let Ok(next) = waiting.try_recv() {
            group.push(next);
        }
        let took_us = {
            let mut disk = disk.lock();
            match disk.rng.below(STALLS_ONE_IN) {
                0 => disk.rng.between(STALL_US),
                _ => disk.rng.between(SYNC_US),
            }
        };
        let began_ms = pace.with(Pace::begin_sync);
        let slow_us = disk.lock().slow_us;
        sleep_us(took_us.max(slow_us)).await;
        while disk.lock().is_hung {
            sleep_us(HUNG_POLL_US).await;
        }
        pace.with(|pace, now_ms| pace.end_sync(now_ms, began_ms));
        disk.sync(group.iter().map(|(upto, _)| *upto).max().unwrap_or(0));
        group.into_iter().for_each(|(_, done)| done.io_completed(Ok(())));
    }
}

impl RaftLogReader<Types> for LogReader {
    async fn try_get_log_entries<RB>(&mut self, range: RB) -> io::Result<Vec<RaftEntry>>
    where
        RB: RangeBounds<u64> + Clone + Debug + Send,
    {
        let disk = self.0.lock();
        Ok(disk.now.entries.range(range).map(|(_, entry)| entry.0.clone()).collect())
    }

    async fn read_vote(&mut self) -> io::Result<Option<Vote>> {
        Ok(self.0.lock().now.vote)
    }
}

impl RaftLogStorage<Types> for SimLogStore {
    type LogReader = LogReader;

    async fn get_log_state(&mut self) -> io::Result<LogState<Types>> {
        let disk = self.disk.lock();
        Ok(LogState { last_purged_log_id: disk.now.purged, last_log_id: disk.now.last() })
    }

    async fn get_log_reader(&mut self) -> LogReader {
        LogReader(self.disk.clone())
    }

    async fn save_vote(&mut self, vote: &Vote) -> io::Result<()> {
        let upto = self.disk.write(Write::Vote(*vote));
        self.observer.voted(self.host, &vote_to_wire(vote));
        if self.planted == Some(PlantedBug::VoteNotSynced) {
            return Ok(());
        }
        let (durable, wait) = Types::oneshot();
        self.submit(upto, IOFlushed::signal(durable)).await?;
        wait.await.map_err(io::Error::other)?
    }

    async fn save_committed(&mut self, committed: Option<LogId>) -> io::Result<()> {
        if let Some(id) = committed {
            self.disk.write(Write::Committed(id));
        }
        Ok(())
    }

    async fn read_committed(&mut self) -> io::Result<Option<LogId>> {
        Ok(self.disk.lock().now.committed)
    }

    async fn append<I>(&mut self, entries: I, callback: FlushCallback) -> io::Result<()>
    where
        I: IntoIterator<Item = RaftEntry> + Send,
        I::IntoIter: Send,
    {
        let mut upto = 0;
        for entry in entries {
            let facts = facts(&entry);
            let before =
                facts.index.checked_sub(1).and_then(|at| self.disk.term(at).ok().flatten());
            upto = self.disk.write(Write::Append(Arc::new((entry, facts.clone()))));
            self.observer.appended(self.host, &facts, before);
        }
        if self.planted == Some(PlantedBug::AppendNotSynced) {
            callback.io_completed(Ok(()));
            return Ok(());
        }
        self.submit(upto, callback).await
    }

    async fn truncate_after(&mut self, last: Option<LogId>) -> io::Result<()> {
        self.disk.write(Write::TruncateFrom(last.map_or(0, |id| id.index + 1)));
        Ok(())
    }

    async fn purge(&mut self, upto: LogId) -> io::Result<()> {
        self.disk.write(Write::Purge(upto));
        Ok(())
    }
}
