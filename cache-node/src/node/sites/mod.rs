//! The sites that this node serves: those of the index, as received by its session; the last known
//! ones if the tier is unreachable at the start; and sites of the node's file that the index has
//! never known, until it does.
//!
//! | file | purpose |
//! |---|---|
//! | `mod` | [`SiteKeeper`]: receives sites, writes them to disk, adds the file's to the index |
//! | `served` | PURE: which sites of table and file are served |
//! | `disk` | the file with the last known table |
//! | `calls` | the control calls |
//!
//! Invariants: a request sees one table and never a mixture, and keeps its site while it runs. If
//! file and index differ, the index applies. A file does not bring back a deleted site.

mod calls;
mod disk;
mod served;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use shoal_proto::ErrorKind;
use shoal_proto::wire::v1::{self, SiteSource};
use tokio::sync::watch;

use served::{Notice, Served};

use crate::config::definition;
use crate::current::Current;
use crate::directory::{Directory, SitesHere};
use crate::metrics::SiteMetrics;
use crate::policy::site::{SiteConfig, Sites};
use crate::tasks;

/// Interval between two attempts to add sites to the index, in milliseconds.
const SEED_PAUSE_MS: u64 = 1_000;
/// Name of the file in the data directory.
const FILE: &str = "sites.json";

/// Keeps the sites of this node up to date.
pub(super) struct SiteKeeper {
    current: Arc<Current<Sites>>,
    /// The sites of the configuration file.
    file: Vec<SiteConfig>,
    path: PathBuf,
    state: Mutex<State>,
    taken: watch::Sender<u64>,
    metrics: SiteMetrics,
}

struct State {
    table: v1::SiteTable,
    served: Served,
    /// Messages that were already logged.
    told: BTreeSet<Notice>,
}

impl SiteKeeper {
    /// Starts with the sites of the data directory and the file. `metrics` exports the number of
    /// sites.
    pub(super) async fn open(
        data_dir: &Path,
        file: Vec<SiteConfig>,
        metrics: SiteMetrics,
    ) -> Arc<Self> {
        let path = data_dir.join(FILE);
        let reading = path.clone();
        let read = tasks::blocking("sites", move || disk::read(&reading)).await;
        let table = read.map_err(|lost| lost.to_string()).flatten().unwrap_or_else(|error| {
            let path = path.display();
            tracing::warn!(%path, error, "the last known sites cannot be read: begun without");
            None
        });
        let table = table.unwrap_or_default();
        let served = served::of(&table, &file, &[]);
        let current = Arc::new(Current::new(served.sites.clone()));
        let revision = table.revision;
        let state = Mutex::new(State { table, served, told: BTreeSet::new() });
        let taken = watch::Sender::new(revision);
        let keeper = Self { current, file, path, state, taken, metrics };
        keeper.count_for(&keeper.state.lock().served);
        tracing::info!(revision, count = keeper.state.lock().served.configs.len(), "sites known");
        Arc::new(keeper)
    }

    /// The sites that are served, updated continuously.
    pub(super) fn current(&self) -> Arc<Current<Sites>> {
        Arc::clone(&self.current)
    }

    /// Receives tables from the session with the tier.
    pub(super) fn here(self: &Arc<Self>) -> SitesHere {
        let keeper = Arc::clone(self);
        let revision = keeper.state.lock().table.revision;
        SitesHere { revision, take: Arc::new(move |table| keeper.take(table)) }
    }

    /// When a tier's sites were last written to disk, in Unix microseconds; `None` if never.
    pub(super) async fn stored_us(&self) -> Option<u64> {
        let modified = tokio::fs::metadata(&self.path).await.and_then(|file| file.modified());
        let since = modified.ok().and_then(|at| at.duration_since(std::time::UNIX_EPOCH).ok());
        let us = since.and_then(|since| u64::try_from(since.as_micros()).ok());
        (self.state.lock().table.revision > 0).then(|| us.unwrap_or_default())
    }

    /// Counts requests per site from now on.
    fn count_for(&self, served: &Served) {
        self.metrics.keep(served.sites.iter().flat_map(|site| site.labels()));
    }

    /// Serves `table` from now on; returns whether all of it can be served.
    fn take(&self, table: v1::SiteTable) -> bool {
        let mut state = self.state.lock();
        let served = served::of(&table, &self.file, &state.served.configs);
        self.count_for(&served);
        self.current.set(served.sites.clone());
        let revision = table.revision;
        tracing::info!(revision, count = served.configs.len(), "sites taken in");
        for notice in &served.notices {
            if state.told.insert(notice.clone()) {
                notice.tell();
            }
        }
        let whole = served.is_whole;
        *state = State { table, served, told: std::mem::take(&mut state.told) };
        drop(state);
        self.taken.send_replace(revision);
        whole
    }

    /// Writes the newest table to disk, and adds to the index the sites that only the file has,
    /// while it is polled.
    pub(super) async fn keep(self: Arc<Self>, directory: Arc<Directory>) {
        directory.welcomed().await;
        let mut taken = self.taken.subscribe();
        loop {
            taken.borrow_and_update();
            self.write().await;
            let seeded = async {
                while !self.seed(&directory).await {
                    tokio::time::sleep(Duration::from_millis(SEED_PAUSE_MS)).await;
                }
                std::future::pending::<()>().await;
            };
            tokio::select! {
                Ok(()) = taken.changed() => {}
                () = seeded => {}
            }
        }
    }

    async fn write(&self) {
        let (path, table) = (self.path.clone(), self.state.lock().table.clone());
        if table.revision == 0 {
            return;
        }
        let written = tasks::blocking("sites", move || disk::write(&path, table)).await;
        if let Err(error) = written.map_err(|lost| lost.to_string()).flatten() {
            let path = self.path.display();
            tracing::error!(%path, error, "the sites could not be kept: a start without the tier has older ones");
        }
    }

    /// Adds to the index the sites that only the file has; false if this must be repeated.
    async fn seed(&self, directory: &Directory) -> bool {
        let (base, pending) = {
            let state = self.state.lock();
            (state.table.revision, state.served.pending.clone())
        };
        if pending.is_empty() {
            return true;
        }
        let names: Vec<_> = pending.iter().map(|site| site.name.as_str()).collect();
        let (names, put) = (names.join(", "), pending.iter().map(seed).collect());
        match directory.change_sites(v1::ChangeSites { base, put, drop: Vec::new() }).await {
            Ok(reply) if !reply.refused => {
                tracing::info!(names, revision = reply.revision, "the index has the file's sites");
                true
            }
            // Somebody else was faster: the session receives the current table.
            Ok(reply) if reply.revision != base => false,
            Ok(_) => {
                tracing::error!(names, "the index takes no more sites: this node alone has these");
                true
            }
            Err(error) => {
                let notice = Notice::Refused { sites: names, why: error.message.clone() };
                if error.kind == ErrorKind::Invalid && self.state.lock().told.insert(notice.clone())
                {
                    notice.tell();
                }
                tracing::debug!(%error, "the index could not be told of the file's sites");
                false
            }
        }
    }
}

/// Returns the paths of the settings that this version cannot read.
pub(super) fn find_unreadable(site: &v1::SiteDefinition) -> Vec<String> {
    let faults = definition::read_kept(&site.name, &site.definition).err().unwrap_or_default();
    faults.into_iter().map(|fault| fault.field).collect()
}

fn seed(site: &SiteConfig) -> v1::SiteDefinition {
    v1::SiteDefinition {
        name: site.name.clone(),
        definition: definition::kept(site).into(),
        source: SiteSource::File.into(),
        position: 0,
    }
}
