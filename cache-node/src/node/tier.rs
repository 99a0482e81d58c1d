//! Runs a super-node behind the cluster listener.

use std::borrow::Cow;
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use shoal_base::backoff::Backoff;
use shoal_base::membership::mode::TierObservation;
use shoal_base::metrics::IndexMetrics;
use shoal_base::rpc::{self, Channels};
use shoal_base::tasks::{Tasks, next_tick};
use shoal_tier::supernode::{SuperNode, SuperStatus, services};
use tokio::net::TcpListener;
use tokio::sync::watch;

use super::{NodeError, RunningMember, auto, disk, listen, mode, routes, selection};
use crate::admin::ControlRouter;
use crate::calls::may_stop::MayStopCall;
use crate::calls::members::MemberCalls;
use crate::calls::relay::Relay;
use crate::calls::tier::{TierAccess, TierCalls};

/// Pauses before a super-node whose disk failed is restarted.
const RESTART_PAUSES: Backoff = Backoff::new(Duration::from_secs(2), Duration::from_secs(60));
/// How long everything may take to end.
const STOP_DEADLINE: Duration = Duration::from_secs(5);
/// Interval between two checks whether the super-node can work.
const READY_CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// Runs a super-node until `stop`. If its disk failed, it is restarted on the same data after
/// growing pauses, since RocksDB accepts no writes otherwise.
pub(super) async fn run(
    running: &RunningMember,
    listener: TcpListener,
    stop: impl Future<Output = ()>,
) -> Result<(), NodeError> {
    let metrics = IndexMetrics::new(&running.metrics)?;
    tokio::pin!(stop);
    let mut listener = Some(listener);
    let mut pauses = RESTART_PAUSES;
    loop {
        let is_first = listener.is_some();
        let listening = match listener.take() {
            Some(first) => first,
            None => listen("cluster.listen", running.config.cluster.listen)?,
        };
        let reason = match run_once(running, &metrics, listening, stop.as_mut()).await {
            Err(NodeError::Disk { reason }) => reason,
            Err(NodeError::SuperNode(error)) if !is_first && error.is_transient() => {
                error.to_string()
            }
            ended => return ended,
        };
        let mut upcoming = pauses;
        let pause = upcoming.next_pause();
        tracing::error!(
            reason,
            ?pause,
            "the disk of this super-node failed: restarting the super-node"
        );
        // Everything that keeps the databases open is dropped.
        running.set_control(ControlRouter::new());
        running.set_status(|base| base);
        metrics.reset_gauges();
        // Wait for a writable disk: a restart before that would only disturb the tier again.
        let report = |reason: &str| {
            running.set_ready(false, &format!("its disk failed, retrying: {reason}"));
        };
        tokio::select! {
            () = &mut stop => return Ok(()),
            () = disk::wait_until_writable(&running.config.node.data_dir, reason, &mut pauses, report) => {}
        }
    }
}

/// One run of the super-node.
async fn run_once(
    running: &RunningMember,
    metrics: &IndexMetrics,
    listener: TcpListener,
    mut stop: Pin<&mut impl Future<Output = ()>>,
) -> Result<(), NodeError> {
    let tasks = Tasks::new();
    let serving = Tasks::new();
    let channels = Channels::new(running.config.cluster.security.clone());
    let config = running.super_config();
    auto::warn_if_not_replacing(&config);
    // A bootstrapping super-node first waits for members that may know an existing tier.
    let node = tokio::select! {
        started = SuperNode::start(config, channels, tasks.clone(), metrics.clone()) => started?,
        () = &mut stop => return Ok(()),
    };
    running.super_node.send_replace(Arc::downgrade(&node));
    let mut server = rpc::server(running.refusals.clone());
    let (index, raft) = services(watch::channel(Some(node.clone())).1);
    let router = server.add_service(index).add_service(raft);
    let for_status = node.clone();
    let is_alone = move || for_status.status().leader.is_none();
    running.serve_members(router, listener, None, is_alone, &serving);
    enable_admin(running, &node, &tasks);
    let ready = async {
        loop {
            let (ready, reason) = readiness(&node);
            running.set_ready(ready, &reason);
            next_tick(READY_CHECK_INTERVAL).await;
        }
    };
    let died = tokio::select! {
        () = &mut stop => false,
        () = tasks.stopped() => true,
        () = ready => true,
    };
    running.set_ready(false, "stopping");
    running.history.wait_for_calls().await;
    let failure = if died { node.disk_failure() } else { None };
    node.shutdown().await;
    if !serving.shutdown(STOP_DEADLINE).await || !tasks.shutdown(STOP_DEADLINE).await {
        tracing::warn!("some tasks did not end in time");
    }
    match (failure, died) {
        (Some(reason), _) => Err(NodeError::Disk { reason }),
        (None, true) => Err(NodeError::Died),
        (None, false) => Ok(()),
    }
}

/// Publishes the super-node's status, and enables the control calls.
fn enable_admin(running: &RunningMember, node: &Arc<SuperNode>, tasks: &Tasks) {
    let view = node.view();
    let for_mode = node.clone();
    let members = view.clone();
    let observe = move || TierObservation {
        tier_reachable: for_mode.reaches_tier(),
        voters: members.borrow().voters().count(),
    };
    let mode = mode::follow(running, observe, tasks);
    let for_status = node.clone();
    let members = view.clone();
    running.set_status(move |base| {
        let SuperStatus { applied, in_touch, .. } = for_status.status();
        let mut document = base.with_view(&members.borrow(), in_touch);
        document.applied_position = applied;
        document.selection = selection::status(&for_status, &members.borrow());
        document.mode = mode.borrow().clone();
        document
    });
    let node_watch = watch::channel(Some(node.clone())).1;
    let cluster_id = running.config.cluster.id.clone();
    let may_stop = MayStopCall { node: Some(node_watch.clone()), copies: None, directory: None };
    let admin = &running.config.admin;
    let relay =
        Relay { view: view.clone(), trust: admin.trust.clone(), is_secure: admin.tls.is_some() };
    let history = running.history.clone();
    let trust = admin.trust.clone();
    let members =
        MemberCalls { cluster_id, node: node_watch, view, history: history.clone(), trust };
    let site_owners_dir = admin.site_owners_dir.clone();
    let tier = TierCalls { access: TierAccess::SuperNode(node.clone()), history, site_owners_dir };
    tasks.spawn_until_stopped("history", tier.clone().deliver_history());
    let control = routes::build_router(&may_stop, None, Some(&members), &tier);
    running.set_control(routes::with_relay(control, &relay, &tier));
}

/// Whether a super-node can work, or why not.
fn readiness(node: &SuperNode) -> (bool, Cow<'static, str>) {
    let status = node.status();
    let fault = if let Some(ended) = status.ended {
        ended.reason().into()
    } else if let Some(position) = status.diverged {
        format!("index differs from the tier's at position {position}").into()
    } else if node.disk_health().is_hung {
        "its disk hangs".into()
    } else if status.leader.is_none() {
        "no leader is known".into()
    } else if !status.voter && !status.held_back {
        "not a member of the tier yet".into()
    } else if !status.in_touch {
        "has not received the tier's latest commits".into()
    } else if status.voter {
        return (true, "ready".into());
    } else {
        return (true, "ready; a learner, held back from voting".into());
    };
    (false, fault)
}
