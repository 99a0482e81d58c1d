//! The super-node inside a node with `role = "auto"`: started, kept and retired as the tier's
//! leader decides, on the node's own cluster listener.
//!
//! Invariants: there is one super-node at a time, in one directory. Its log and vote stay there
//! while it is not running, and it continues with them when it is chosen again, so that no id
//! forgets a vote. They are removed only when their tier no longer exists. A mark in the data
//! directory records that the tier has chosen this node: after a restart the super-node continues
//! at once, unless the tier has given its place away in the meantime. The node's session reports it
//! as a super-node only after the index knows it as one, and as a node only after nobody can rely
//! on its super-node any more.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use shoal_proto::NodeId;
use shoal_proto::wire::v1;
use tokio::sync::watch;

use super::capability::Meter;
use super::{NodeError, Running, disk, selection};
use crate::admin::StatusDocument;
use crate::directory::Followed;
use crate::files::{self, FileError};
use crate::identity::IdentityError;
use crate::membership::{ClusterView, ConfiguredRole, Role};
use crate::metrics::IndexMetrics;
use crate::rpc::{Channels, MemberRouter};
use crate::supernode::standby::{Place, Standby, place_of};
use crate::supernode::{SuperConfig, SuperError, SuperNode, may_found, raft, services};
use crate::tasks::{self, Tasks};

/// File in the data directory that marks a chosen node.
const MARK_FILE: &str = "selected";
const MARK_TEXT: &str = "The tier chose this node to keep the index.\n";
/// Directory of the super-node's data within the data directory.
const RAFT_FOLDER: &str = "raft";
/// Interval between two checks whether the index knows the super-node.
const LOOK_EVERY: Duration = Duration::from_millis(100);
/// First pause before a super-node that could not start, or whose disk failed, is restarted;
/// doubled each time.
const RETRY_AFTER_MIN: Duration = Duration::from_secs(5);
const RETRY_AFTER_MAX: Duration = Duration::from_secs(60);
/// How long the super-node's tasks may take to end and to close their databases.
const END_DEADLINE: Duration = Duration::from_secs(5);

/// The part of a node that can become a super-node.
pub(super) struct Auto {
    config: SuperConfig,
    channels: Channels,
    metrics: IndexMetrics,
    mark: PathBuf,
    line: Standby,
    meter: Meter,
    role: watch::Sender<Role>,
    node: watch::Sender<Option<Arc<SuperNode>>>,
}

/// One run of the super-node.
struct Life {
    node: Arc<SuperNode>,
    tasks: Tasks,
}

/// Why a run ends.
enum End {
    Unwanted,
    Stopped,
    DiskFailed(String),
    Died,
}

impl Auto {
    /// Decides whether the super-node runs from the start; `None` for a member with a configured
    /// role.
    ///
    /// # Errors
    /// When its metrics cannot be registered, or the data directory cannot be written.
    pub(super) async fn prepare(
        running: &Running,
        channels: &Channels,
    ) -> Result<Option<Arc<Self>>, NodeError> {
        if running.config.node.role != ConfiguredRole::Auto {
            return Ok(None);
        }
        let mut config = running.super_config();
        let mark = config.dir.join(MARK_FILE);
        let marked = mark.exists();
        config.bootstrap &= !config.dir.join(RAFT_FOLDER).exists();
        warn_if_not_replacing(&config);
        let mut wanted = marked || config.bootstrap;
        if wanted {
            let id = NodeId(config.me.node_id);
            let place = place_of(channels, &config.cluster_id, &others(&config), id).await;
            if place == Place::Without {
                tracing::info!("the tier goes on without this node as a super-node");
                wanted = false;
            }
        }
        if marked && !wanted {
            on_mark(&mark, files::remove).await?;
        }
        config.bootstrap &= wanted;
        Ok(Some(Arc::new(Self {
            channels: channels.clone(),
            metrics: IndexMetrics::new(&running.metrics)?,
            mark,
            line: Standby::new(wanted),
            meter: Meter::new(config.dir.clone()),
            role: watch::channel(if wanted { Role::Super } else { Role::Node }).0,
            node: watch::channel(None).0,
            config,
        })))
    }

    /// The role that the node's session reports.
    pub(super) fn role(&self) -> watch::Receiver<Role> {
        self.role.subscribe()
    }

    /// Adds the super-node's status to the node's while it runs.
    pub(super) fn show(&self, document: &mut StatusDocument, view: &ClusterView) {
        let node = self.node.borrow().clone();
        if let Some(node) = node {
            document.role = Role::Super.name().to_owned();
            let status = node.status();
            document.applied_position = status.applied;
            document.leader.take_if(|_| !status.in_touch);
            document.selection = selection::status(&node, view);
        }
    }

    /// Adds the super-node's services to the node's listener, and starts to follow the leader's
    /// decisions.
    pub(super) fn add_to(
        self: &Arc<Self>,
        router: MemberRouter,
        view: watch::Receiver<ClusterView>,
        group: &Tasks,
    ) -> MemberRouter {
        let standby = self.line.service(self.channels.security().clone(), view.clone());
        group.spawn("super-node", self.clone().run(view, group.clone()));
        let (index, raft) = services(self.node.subscribe());
        router.add_service(index).add_service(raft).add_service(standby)
    }

    /// The super-node of this process, if it is running.
    pub(super) fn super_node(&self) -> watch::Receiver<Option<Arc<SuperNode>>> {
        self.node.subscribe()
    }

    /// The node's capabilities.
    pub(super) fn capability(&self, moved_bytes: u64) -> v1::Capability {
        self.meter.read(moved_bytes, *self.line.runs.borrow())
    }

    /// Follows the leader's decisions until `group` stops; stops `group` if the super-node fails.
    async fn run(self: Arc<Self>, view: watch::Receiver<ClusterView>, group: Tasks) {
        let stop = group.token();
        if stop.run_until_cancelled(self.stand_back()).await.is_none() {
            return;
        }
        let mut wanted = self.line.wanted.subscribe();
        let mut pause = RETRY_AFTER_MIN;
        loop {
            let chosen = async { wanted.wait_for(|wanted| *wanted).await.is_ok() };
            if stop.run_until_cancelled(chosen).await != Some(true) {
                return;
            }
            let life = match self.start(&view).await {
                Ok(life) => life,
                Err(error) => {
                    tracing::error!(%error, "the super-node of this node cannot start");
                    self.role.send_replace(Role::Node);
                    stop.run_until_cancelled(tokio::time::sleep(pause)).await;
                    pause = (pause * 2).min(RETRY_AFTER_MAX);
                    continue;
                }
            };
            match self.keep(&life, &mut wanted, &group).await {
                End::Unwanted => {
                    self.retire(life).await;
                    pause = RETRY_AFTER_MIN;
                }
                // The node continues without it: nothing in its cache depends on that log.
                End::DiskFailed(reason) => {
                    tracing::error!(reason, "the super-node of this node ended: its disk failed");
                    life.node.shutdown().await;
                    self.let_go(life).await;
                    self.role.send_replace(Role::Node);
                    let dir = &self.config.dir;
                    let waiting = disk::wait_until_writable(dir, reason, &mut pause, |_| {});
                    stop.run_until_cancelled(waiting).await;
                }
                End::Stopped => {
                    life.node.shutdown().await;
                    life.tasks.shutdown(END_DEADLINE).await;
                    return;
                }
                End::Died => return group.stop(),
            }
        }
    }

    /// A founder with an empty disk is an ordinary node if others already follow a tier.
    async fn stand_back(&self) {
        let SuperConfig { bootstrap, cluster_id, replaces_lost, lost_us, .. } = &self.config;
        let others = others(&self.config);
        let lost_us = replaces_lost.then_some(*lost_us);
        if *bootstrap && !may_found(cluster_id, &self.channels, (&others, lost_us)).await {
            tracing::warn!("the cluster has a tier already: this node founds none");
            self.role.send_replace(Role::Node);
            self.line.wanted.send_replace(false);
        }
    }

    async fn start(&self, view: &watch::Receiver<ClusterView>) -> Result<Life, NodeError> {
        let write = |mark: &Path| files::write_whole(mark, MARK_TEXT.as_bytes(), files::PLAIN_MODE);
        on_mark(&self.mark, write).await?;
        let mut config = self.config.clone();
        let (known, me) = (view.borrow().clone(), NodeId(config.me.node_id));
        let supers = known.members.iter().filter(|m| m.role == Role::Super && m.id != me);
        config.seeds.extend(supers.map(|member| member.cluster_address.clone()));
        config.bootstrap &= !self.remove_lost_tier().await?;
        let tasks = Tasks::new();
        let start = || {
            let (channels, metrics) = (self.channels.clone(), self.metrics.clone());
            SuperNode::start(config.clone(), channels, tasks.clone(), metrics)
        };
        let mut started = start().await;
        if let Err(error) = &started
            && let Some(outdated) = error.outdated()
        {
            tracing::warn!(%error, "the super-node of this node begins anew, without its old data");
            tokio::fs::remove_dir_all(outdated)
                .await
                .map_err(|error| SuperError::Raft(error.into()))?;
            started = start().await;
        }
        let node = started?;
        self.node.send_replace(Some(node.clone()));
        self.line.runs.send_replace(true);
        tracing::info!("the super-node of this node runs");
        Ok(Life { node, tasks })
    }

    /// Removes the super-node's data if the node follows a tier that replaces the data's tier.
    /// Returns whether it did.
    async fn remove_lost_tier(&self) -> Result<bool, NodeError> {
        let dir = self.config.dir.clone();
        let remove = move || -> Result<bool, raft::RaftError> {
            let Some(followed) = Followed::open(&dir, None)?.get() else { return Ok(false) };
            let data = dir.join(RAFT_FOLDER);
            let is_replaced = raft::is_replaced(&data, followed)?;
            if is_replaced {
                tracing::warn!(path = %data.display(), "removing the index of the lost tier");
                std::fs::remove_dir_all(data)?;
            }
            Ok(is_replaced)
        };
        let removed = tasks::blocking("lost-tier", remove).await.map_err(|_| NodeError::Died)?;
        Ok(removed.map_err(SuperError::Raft)?)
    }

    async fn keep(&self, life: &Life, wanted: &mut watch::Receiver<bool>, group: &Tasks) -> End {
        loop {
            if life.node.is_registered() {
                self.role.send_if_modified(|role| std::mem::replace(role, Role::Super) != *role);
            }
            tokio::select! {
                () = group.stopped() => return End::Stopped,
                () = life.tasks.stopped() => {
                    return life.node.disk_failure().map_or(End::Died, End::DiskFailed);
                }
                changed = wanted.wait_for(|wanted| !*wanted) => {
                    return if changed.is_ok() { End::Unwanted } else { End::Stopped };
                }
                () = tokio::time::sleep(LOOK_EVERY) => {}
            }
        }
    }

    async fn retire(&self, life: Life) {
        tracing::info!("the super-node of this node retires");
        life.node.retire().await;
        self.let_go(life).await;
        if let Err(error) = on_mark(&self.mark, files::remove).await {
            tracing::warn!(%error, "a restart will start the super-node of this node again");
        }
        self.role.send_replace(Role::Node);
        tracing::info!("this node stands by");
    }

    /// Stops its tasks, and waits until its databases are closed.
    async fn let_go(&self, life: Life) {
        let Life { node, tasks } = life;
        self.node.send_replace(None);
        let released = node.released();
        drop(node);
        if !tasks.shutdown(END_DEADLINE).await {
            tracing::warn!("some tasks of the super-node did not end in time");
        }
        let closed = async {
            while !released() {
                tokio::time::sleep(LOOK_EVERY).await;
            }
        };
        let _ = tokio::time::timeout(END_DEADLINE, closed).await;
        self.metrics.reset_gauges();
        self.line.runs.send_replace(false);
    }
}

/// The configured super-nodes except this node.
fn others(config: &SuperConfig) -> Vec<String> {
    let me = &config.me.cluster_address;
    config.seeds.iter().filter(|seed| *seed != me).cloned().collect()
}

/// Writes or removes the file that marks a chosen node.
async fn on_mark(
    mark: &Path,
    work: impl FnOnce(&Path) -> Result<(), FileError> + Send + 'static,
) -> Result<(), NodeError> {
    let mark = mark.to_owned();
    let done = tasks::blocking("mark", move || work(&mark)).await;
    Ok(done.map_err(|_| NodeError::Died)?.map_err(IdentityError::File)?)
}

/// Warns if `cluster.replace_lost_tier` has no effect. The key may be left over from an earlier loss:
/// obeying it could found a second tier.
pub(super) fn warn_if_not_replacing(config: &SuperConfig) {
    let data = config.dir.join(RAFT_FOLDER);
    if config.replaces_lost && data.exists() {
        tracing::warn!(
            "cluster.replace_lost_tier is ignored, since this member has the data of a super-node; \
             remove the key, or, if all super-nodes are lost for good, stop this member, remove {} \
             and start it again",
            data.display()
        );
    }
}
