//! Which tier this super-node's data belongs to, and whether it may take part.
//!
//! A tier that lost its majority continues from one survivor under the next *generation*.
//! Super-nodes send their generation with every call. A caller with an older one is refused, and
//! stops for good as soon as it learns of the newer one. The same happens to a super-node that was
//! removed from the tier. The end is noted on disk, so that the data is never used again. Another
//! file stores when the tier was founded, which distinguishes two tiers of one cluster.
//!
//! Invariants: a running super-node with data never changes its generation; one without data adopts
//! that of the tier that it joins. A super-node with data sends no votes and entries before it has
//! asked all known super-nodes for their generation.

use std::cmp::Ordering;
use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use openraft::async_runtime::watch::WatchReceiver;
use parking_lot::Mutex;
use shoal_proto::{NodeId, RpcError};
use tokio::sync::watch;
use tonic::service::Interceptor;
use tonic::{Request, Status};

use super::{Raft, RaftError, closed, recovery};
use crate::clock;
use crate::files::{self, FileError};
use crate::membership::tier::TierId;
use crate::tasks::{self, Tasks};

/// The header that carries the caller's generation.
const GENERATION_HEADER: &str = "shoal-generation";
/// The header with the id of the super-node that the caller expects.
const TARGET_HEADER: &str = "shoal-target";
/// The header that carries the name of the caller's tier.
const TIER_HEADER: &str = "shoal-tier";
/// The file with the number of recoveries before this data.
pub(super) const GENERATION_FILE: &str = "generation";
/// The file with the tier's name: when it was founded, and whether it replaces a lost one.
pub(super) const TIER_FILE: &str = "tier";
/// The file that exists once the data must not be used any more.
const ENDED_FILE: &str = "ended";

/// Why a super-node stopped permanently.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ended {
    /// It was removed from the tier.
    Removed,
    /// The tier was recovered without it after losing its majority.
    Superseded,
    /// It founded a second tier in the cluster.
    Second,
}

impl Ended {
    fn name(self) -> &'static str {
        match self {
            Self::Removed => "removed",
            Self::Superseded => "superseded",
            Self::Second => "second",
        }
    }

    fn parse(name: &str) -> Option<Self> {
        let all = [Self::Removed, Self::Superseded, Self::Second];
        all.into_iter().find(|ended| ended.name() == name.trim())
    }

    /// What happened and what to do, on one line.
    pub fn reason(self) -> &'static str {
        match self {
            Self::Removed => {
                "removed from the tier; empty the data directory to join anew under a new id"
            }
            Self::Superseded => {
                "the tier was recovered without this super-node; empty the data directory to join \
                 it anew under a new id"
            }
            Self::Second => {
                "founded a tier while the cluster had one that did not answer yet; empty the data \
                 directory to join that one"
            }
        }
    }
}

impl fmt::Display for Ended {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.reason())
    }
}

/// The tier to which the data belongs.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Origin {
    generation: u64,
    /// `None` if the data is from before tiers had names.
    name: Option<TierId>,
}

/// The same, shared with everything that calls other super-nodes.
pub(super) type Generation = Arc<Mutex<Origin>>;

/// Creates a unique name for a tier that is founded now.
pub(super) fn new_name(replaces_lost: bool, lost_us: u64) -> std::io::Result<TierId> {
    let founded_us = clock::unix_ms() * 1_000 + clock::random_u64()? % 1_000;
    Ok(TierId { founded_us, generation: 0, replaces_lost, lost_us })
}

/// Adds the caller's generation and the expected super-node to every call. The address alone is not
/// enough: a super-node that lost its data returns at the same address with another id, and would
/// answer for its former self with votes and entries that it never had.
#[derive(Clone, Debug)]
pub(super) struct Stamp {
    pub(super) generation: Generation,
    pub(super) target: u64,
}

impl Interceptor for Stamp {
    fn call(&mut self, mut request: Request<()>) -> Result<Request<()>, Status> {
        let (headers, Origin { generation, name }) =
            (request.metadata_mut(), *self.generation.lock());
        headers.insert(GENERATION_HEADER, generation.into());
        headers.insert(TARGET_HEADER, self.target.into());
        if let Some(Ok(name)) = name.map(|name| name.to_string().parse()) {
            headers.insert(TIER_HEADER, name);
        }
        Ok(request)
    }
}

/// Reads a header.
fn read_header<T, V: std::str::FromStr>(request: &Request<T>, header: &'static str) -> Option<V> {
    request.metadata().get(header)?.to_str().ok()?.parse().ok()
}

/// The state that is stored beside the log.
#[derive(Debug)]
pub(super) struct Standing {
    folder: PathBuf,
    pub(super) data: Generation,
    ended: watch::Sender<Option<Ended>>,
    /// Locked while a file is written: two writers would use the same temporary file.
    writing: tokio::sync::Mutex<()>,
    tasks: Tasks,
}

impl Standing {
    /// Reads the state from `folder`.
    ///
    /// # Errors
    /// When it cannot be read, or this data must not be used any more.
    pub(super) fn open(folder: &Path, tasks: Tasks) -> Result<Self, RaftError> {
        if let Some(ended) = ended(folder)? {
            return Err(RaftError::Ended { path: folder.to_owned(), ended });
        }
        if recovery::is_unfinished(folder)? {
            return Err(RaftError::Recovering { path: folder.to_owned() });
        }
        let origin = Origin { generation: generation(folder)?, name: name(folder)? };
        let (data, ended) = (Arc::new(Mutex::new(origin)), watch::Sender::default());
        Ok(Self { folder: folder.to_owned(), data, ended, writing: Default::default(), tasks })
    }
}

/// Notes a fact about the data in `folder`; durable on return.
pub(super) fn note(folder: &Path, file: &str, fact: impl fmt::Display) -> Result<(), FileError> {
    files::write_whole(&folder.join(file), format!("{fact}\n").as_bytes(), files::PLAIN_MODE)
}

/// The generation of the data in `folder`.
pub(super) fn generation(folder: &Path) -> Result<u64, RaftError> {
    let path = folder.join(GENERATION_FILE);
    let text = files::read_small(&path)?.unwrap_or_else(|| "0".to_owned());
    let spoilt = |_| RaftError::Core(format!("{}: {text:?} is no number", path.display()));
    text.trim().parse().map_err(spoilt)
}

/// The name of the tier that the data in `folder` belongs to.
fn name(folder: &Path) -> Result<Option<TierId>, RaftError> {
    let path = folder.join(TIER_FILE);
    let spoilt = |what| RaftError::Core(format!("{}: {what}", path.display()));
    files::read_small(&path)?.map(|text| text.parse().map_err(spoilt)).transpose()
}

/// Whether `folder` holds data of a lost tier that `followed` replaces. A node never returns from
/// `followed` to that tier, so the data is of no use any more.
///
/// # Errors
/// When the name of the data's tier cannot be read.
pub fn is_replaced(folder: &Path, followed: TierId) -> Result<bool, RaftError> {
    let ours = name(folder)?.unwrap_or_default();
    Ok(folder.exists() && followed.replaces_lost && followed.founded_us > ours.founded_us)
}

/// Why the data in `folder` must not be used; `None` if it may.
pub(super) fn ended(folder: &Path) -> Result<Option<Ended>, RaftError> {
    // An unknown reason of a later version also counts.
    let text = files::read_small(&folder.join(ENDED_FILE))?;
    Ok(text.map(|text| Ended::parse(&text).unwrap_or(Ended::Removed)))
}

impl Raft {
    /// The generation of this super-node's data.
    pub fn generation(&self) -> u64 {
        self.standing.data.lock().generation
    }

    /// The tier whose index this super-node has; `None` if it has none yet.
    pub fn tier(&self) -> Option<TierId> {
        let Origin { generation, name } = *self.standing.data.lock();
        (!self.is_blank()).then(|| TierId { generation, ..name.unwrap_or_default() })
    }

    /// Checks that another super-node does not have the index of another tier.
    ///
    /// # Errors
    /// `Denied` when it does.
    pub fn expect_tier(&self, theirs: Option<TierId>) -> Result<(), RpcError> {
        match (self.tier(), theirs) {
            (Some(ours), Some(theirs)) if !ours.is_same(&theirs) => Err(RpcError::denied(
                "the two super-nodes keep the indexes of two tiers of one cluster; empty the data \
                 directory of the one that is to join the other's",
            )),
            _ => Ok(()),
        }
    }

    /// Why this super-node no longer takes part, if it does not.
    pub fn ended(&self) -> watch::Receiver<Option<Ended>> {
        self.standing.ended.subscribe()
    }

    /// Checks that this super-node still takes part. After its end, the consensus library logs an
    /// error for every call, so nothing may call it then.
    ///
    /// # Errors
    /// `Closed` when it no longer takes part: no later call can succeed.
    pub fn expect_running(&self) -> Result<(), RpcError> {
        let ended = self.standing.ended.borrow().map(|ended| ended.reason().to_owned());
        let reason = ended.or_else(|| self.tier.borrow().failed.clone());
        reason.map_or(Ok(()), |reason| Err(closed(reason)))
    }

    /// From now on, this super-node calls others and may become the leader.
    pub fn stand(&self) {
        self.network.stand();
    }

    /// Compares the generation of another super-node. Without data, this one adopts a newer
    /// generation. With data of an older one, it stops permanently.
    ///
    /// # Errors
    /// `Denied` when the two do not belong together.
    pub async fn meet(self: &Arc<Self>, theirs: u64) -> Result<(), RpcError> {
        if theirs <= self.generation() {
            return self.expect_generation(theirs);
        }
        if !self.is_blank() {
            let why = self.expect_generation(theirs).map_err(|error| error.message);
            self.end(Ended::Superseded);
            return why.map_err(RpcError::denied);
        }
        self.note(GENERATION_FILE, theirs).await?;
        let mut data = self.standing.data.lock();
        data.generation = data.generation.max(theirs);
        Ok(())
    }

    /// Checks the generation of a super-node that asks for admission.
    ///
    /// # Errors
    /// `Denied` when its data is obsolete; `Retry` when this super-node's data is.
    pub fn expect_generation(&self, theirs: u64) -> Result<(), RpcError> {
        let ours = self.generation();
        match theirs.cmp(&ours) {
            Ordering::Equal => Ok(()),
            Ordering::Less => Err(RpcError::denied(format!(
                "this tier was recovered {ours} times, the caller's data is from after {theirs}: its \
                 data is of a tier that is no more; empty its data directory to join anew under a new \
                 id"
            ))),
            Ordering::Greater => Err(RpcError::retry(format!(
                "the caller's tier was recovered {theirs} times, this one's {ours}"
            ))),
        }
    }

    /// Checks the headers of a call from a known super-node. If the caller has a newer generation,
    /// this is handled in the background.
    ///
    /// # Errors
    /// `Denied` when the call is for another super-node, or the caller's data is obsolete; `Retry`
    /// when this super-node's data is.
    pub(super) fn check_stamp<T>(self: &Arc<Self>, request: &Request<T>) -> Result<(), RpcError> {
        let target = NodeId(read_header(request, TARGET_HEADER).unwrap_or_default());
        if target != self.me {
            let me = self.me;
            let message = format!("this is super-node {me}, the caller means {target}");
            return Err(RpcError::denied(message));
        }
        let theirs = read_header(request, GENERATION_HEADER).unwrap_or_default();
        if theirs > self.generation() {
            let raft = self.clone();
            self.standing.tasks.spawn_until_stopped("raft-generation", async move {
                let _ = raft.meet(theirs).await;
            });
        }
        self.expect_generation(theirs)?;
        self.expect_name(read_header(request, TIER_HEADER))
    }

    /// Checks that the caller names the same tier. A super-node that is joining, or whose data is
    /// from before tiers had names, adopts the name.
    fn expect_name(self: &Arc<Self>, theirs: Option<TierId>) -> Result<(), RpcError> {
        let (Some(theirs), ours) = (theirs, self.standing.data.lock().name) else { return Ok(()) };
        match ours {
            Some(ours) if ours.is_same(&theirs) => return Ok(()),
            Some(_) if !self.is_blank() => return self.expect_tier(Some(theirs)),
            _ => {}
        }
        self.take_name(theirs);
        Err(RpcError::retry("the tier's name is being written down"))
    }

    /// Adopts the tier's name from a member of the own tier, if this super-node's data is from
    /// before tiers had names.
    pub fn hear_name(self: &Arc<Self>, from: NodeId, theirs: TierId) {
        let is_news = theirs.founded_us > 0 && self.standing.data.lock().name.is_none();
        if is_news && !self.is_blank() && self.member(from).is_some() {
            self.take_name(theirs);
        }
    }

    fn take_name(self: &Arc<Self>, theirs: TierId) {
        let raft = self.clone();
        self.standing.tasks.spawn_until_stopped("raft-tier", async move {
            match raft.note(TIER_FILE, theirs).await {
                Ok(()) => raft.standing.data.lock().name = Some(theirs),
                Err(error) => tracing::error!(%error, "the tier's name could not be written down"),
            }
        });
    }

    /// Stops this super-node permanently.
    pub fn end(self: &Arc<Self>, ended: Ended) {
        let is_first = self.standing.ended.send_if_modified(|now| {
            let is_first = now.is_none();
            *now = now.or(Some(ended));
            is_first
        });
        if !is_first {
            return;
        }
        tracing::error!(reason = ended.reason(), "this super-node takes part no longer");
        self.core.runtime_config().elect(false);
        let raft = self.clone();
        self.standing.tasks.spawn_until_stopped("raft-end", async move {
            if let Err(error) = raft.note(ENDED_FILE, ended.name()).await {
                tracing::error!(%error, "that could not be written down");
            }
            if let Err(error) = raft.core.shutdown().await {
                tracing::error!(%error, "raft ended badly");
            }
        });
    }

    fn is_blank(&self) -> bool {
        let metrics = self.core.metrics().borrow_watched().clone();
        metrics.last_log_index.is_none() && metrics.last_applied.is_none()
    }

    async fn note<F>(&self, file: &'static str, fact: F) -> Result<(), RpcError>
    where
        F: fmt::Display + Send + 'static,
    {
        let _writing = self.standing.writing.lock().await;
        let folder = self.standing.folder.clone();
        let noted = tasks::blocking("raft note", move || note(&folder, file, fact)).await;
        noted.map_err(RpcError::retry)?.map_err(RpcError::retry)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_later_replacement_makes_data_obsolete() {
        let folder = tempfile::tempdir().unwrap();
        let tier =
            |founded_us, replaces_lost| TierId { founded_us, replaces_lost, ..TierId::default() };
        note(folder.path(), TIER_FILE, tier(200, true)).unwrap();
        let is_replaced_by = |followed| is_replaced(folder.path(), followed).unwrap();
        assert!(is_replaced_by(tier(300, true)));
        assert!(!is_replaced_by(tier(200, true)), "the same tier");
        assert!(!is_replaced_by(tier(100, true)), "a founder still follows the lost tier");
        assert!(!is_replaced_by(tier(300, false)), "a second tier replaces nothing");
        assert!(!is_replaced(&folder.path().join("none"), tier(300, true)).unwrap());
    }
}
