//! Decides which certificates of a pool's nodes a reconciliation reads. The operator may not list
//! or watch Secrets, so it remembers when each certificate is due. Besides those, it reads a few
//! others in turn, which repairs a Secret that somebody deleted.

use std::collections::HashMap;
use std::sync::Arc;

use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt;

use super::tasks::ReconcileTasks;
use super::{authority, certificates};
use crate::clock::unix_s;
use crate::context::Result;
use crate::crd::{CacheCluster, CachePool};
use crate::observe::{Pods, pods};
use crate::resources::names;

/// The maximum number of due certificates that one reconciliation reads.
const DUE_MAX: usize = 64;
/// Certificates that one reconciliation reads although they are not due.
const SPOT_CHECKS: usize = 4;

/// What is known about the certificates of a pool's nodes.
#[derive(Debug, Default)]
pub struct Renewals {
    /// The cluster's generation and the last change of its CA. When either changes, every
    /// certificate is due.
    settings: (Option<i64>, i64),
    /// Counts reconciliations.
    round: u64,
    /// By the pod's UID.
    checks: HashMap<String, CertificateCheck>,
}

/// The last time that a certificate was read. The default value means that it was never read.
#[derive(Clone, Copy, Debug, Default)]
struct CertificateCheck {
    round: u64,
    /// In Unix seconds.
    due_at_s: i64,
}

impl Renewals {
    /// Selects the pods whose certificates to read now, and returns whether others were never
    /// read: PURE. Pods that do not run come first, because they may be waiting for theirs.
    fn select<'a>(
        &mut self,
        now_s: i64,
        settings: (Option<i64>, i64),
        all: Vec<&'a Pod>,
    ) -> (Vec<&'a Pod>, bool) {
        let mut before = std::mem::take(&mut self.checks);
        if std::mem::replace(&mut self.settings, settings) != settings {
            before.clear();
        }
        self.round += 1;
        let mut queue = Vec::new();
        for pod in all {
            let uid = pod.uid().unwrap_or_default();
            let check = before.remove(&uid).unwrap_or_default();
            self.checks.insert(uid, check);
            queue.push((check.due_at_s > now_s, check.round, pods::is_running(pod), pod));
        }
        queue.sort_by_key(|(is_valid, round, runs, _)| (*is_valid, *round, *runs));
        let due = queue.iter().take_while(|(is_valid, ..)| !is_valid).count();
        let rest = queue.split_off(queue.len().min(due.min(DUE_MAX) + SPOT_CHECKS));
        let selected: Vec<_> = queue.into_iter().map(|(.., pod)| pod).collect();
        // A certificate stays due until its check succeeds.
        selected.iter().for_each(|pod| self.record(pod, 0));
        (selected, rest.iter().any(|(_, round, ..)| *round == 0))
    }

    fn record(&mut self, pod: &Pod, due_at_s: i64) {
        let check = CertificateCheck { round: self.round, due_at_s };
        self.checks.insert(pod.uid().unwrap_or_default(), check);
    }
}

/// Issues or renews the certificates that are due. Returns whether more are waiting to be read.
pub(super) async fn renew(
    tasks: &mut ReconcileTasks<'_, CachePool>,
    cluster: &CacheCluster,
    all: &Pods,
) -> Result<bool> {
    let context = tasks.context;
    let pool = tasks.object;
    let since_s = authority::read(context, cluster).await?.map_or(0, |ca| ca.since_s);
    if pool.spec.has_daemon_set() || all.values().any(|pod| pods::is_from_daemon_set(pod)) {
        // The pool outlives its cluster, whose successor has another CA.
        let since_s = since_s.max(cluster.creation_timestamp().map_or(0, |at| at.0.as_second()));
        let group = format!("{}-*", names::daemon_set(&pool.name_any()));
        let shared = certificates::ensure(context, cluster, pool, &group, since_s);
        tasks.run(&group, async { shared.await.map(drop) }).await;
    }
    let all = all.values().map(Arc::as_ref).filter(|pod| {
        !pods::is_from_daemon_set(pod)
            && pod.metadata.deletion_timestamp.is_none()
            && !pods::is_from_earlier_cluster(cluster, pod)
    });
    let all = all.collect();
    let settings = (cluster.metadata.generation, since_s);
    let (selected, has_more) =
        context.with_pool_memory(pool, |memory| memory.renewals.select(unix_s(), settings, all));
    let mut work = Vec::new();
    for pod in selected {
        let name = pod.name_any();
        work.push((names::certificate(&name), async move {
            let due_at_s = certificates::ensure(context, cluster, pod, &name, since_s).await?;
            context.with_pool_memory(pool, |memory| memory.renewals.record(pod, due_at_s));
            Ok(())
        }));
    }
    tasks.run_all(work).await;
    Ok(has_more)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn only_due_certificates_and_a_few_others_are_read() {
        let pod = |number: usize| {
            let mut pod = Pod::default();
            pod.metadata.uid = Some(number.to_string());
            pod
        };
        let all: Vec<_> = (0..100).map(pod).collect();
        let mut renewals = Renewals::default();
        let mut read = |now_s, since_s| {
            let (selected, has_more) =
                renewals.select(now_s, (None, since_s), all.iter().collect());
            selected.iter().for_each(|pod| renewals.record(pod, now_s + 500));
            (selected.iter().filter_map(|pod| pod.uid()).collect::<Vec<_>>(), has_more)
        };
        let count = |(selected, has_more): (Vec<_>, bool)| (selected.len(), has_more);
        assert_eq!(count(read(10, 0)), (DUE_MAX + SPOT_CHECKS, true));
        assert_eq!(count(read(10, 0)), (100 - DUE_MAX, false));
        assert_eq!(count(read(10, 0)), (SPOT_CHECKS, false));
        let in_turn: BTreeSet<_> = (0..100 / SPOT_CHECKS).flat_map(|_| read(10, 0).0).collect();
        assert_eq!(in_turn.len(), 100);
        assert_eq!(count(read(510, 0)).0, DUE_MAX + SPOT_CHECKS, "near their expiry");
        read(510, 0);
        assert_eq!(count(read(510, 505)), (DUE_MAX + SPOT_CHECKS, true), "after a change of CA");
    }
}
