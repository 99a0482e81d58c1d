//! PURE. Decides when a rollout of a site's Deployment has ended, so that the site can be purged.
//!
//! Invariant: no old pod can answer after the purge. `kubectl rollout status` returns earlier, while
//! old pods are still stopping, and those would fill the cache again over their open connections.

/// A pod that is this many seconds past its grace period is taken for dead, as on a lost machine.
const OVERDUE_S_MAX: i64 = 30;

/// What a Deployment's status shows.
#[derive(Clone, Copy, Debug, Default)]
pub struct DeploymentFacts {
    /// Its controller has seen the current spec.
    pub is_observed: bool,
    /// Its pods that are not stopping.
    pub replicas: i32,
    /// Those with the current template.
    pub updated: i32,
    /// Those that serve.
    pub available: i32,
}

impl DeploymentFacts {
    /// Whether only stopping pods can still have another template.
    pub fn has_replaced_pods(self) -> bool {
        self.is_observed && self.updated == self.replicas && self.available > 0
    }
}

/// A pod of the Deployment whose containers may run.
#[derive(Clone, Debug)]
pub struct OriginPod {
    /// Its name.
    pub name: String,
    /// The hash of its template.
    pub template: String,
    /// If it is stopping: the end of its grace period, in Unix seconds.
    pub deadline_s: Option<i64>,
}

/// The pods that keep the rollout from having ended. If those that are not stopping disagree about
/// the template, the Deployment's status lags, and all count as old.
pub fn list_old_pods(pods: &[OriginPod], now_s: i64) -> Vec<&str> {
    let mut staying = pods.iter().filter(|pod| pod.deadline_s.is_none()).map(|pod| &pod.template);
    let current = staying.next().filter(|first| staying.all(|other| other == *first));
    let may_run =
        |pod: &&OriginPod| pod.deadline_s.is_none_or(|end_s| now_s < end_s + OVERDUE_S_MAX);
    let old = pods.iter().filter(may_run).filter(|pod| Some(&pod.template) != current);
    old.map(|pod| pod.name.as_str()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stopping_pod_counts_if_it_has_another_template_and_may_run() {
        for (case, pods, expected) in [
            ("ended", vec![("new", None), ("new", None)], vec![]),
            ("stopping", vec![("old", Some(110)), ("new", None)], vec!["old"]),
            ("scaled down", vec![("new", Some(110)), ("new", None)], vec![]),
            ("on a lost machine", vec![("old", Some(70)), ("new", None)], vec![]),
            ("status lags", vec![("old", None), ("new", None)], vec!["old", "new"]),
            ("none stays", vec![("old", Some(110))], vec!["old"]),
        ] {
            let build = |(name, deadline_s): (&str, _)| OriginPod {
                name: name.to_owned(),
                template: name.to_owned(),
                deadline_s,
            };
            let pods: Vec<_> = pods.into_iter().map(build).collect();
            assert_eq!(list_old_pods(&pods, 100), expected, "{case}");
        }
    }

    #[test]
    fn pods_are_replaced_once_the_status_is_current_and_a_new_one_serves() {
        let done = DeploymentFacts { is_observed: true, replicas: 2, updated: 2, available: 1 };
        assert!(done.has_replaced_pods());
        for facts in [
            DeploymentFacts { is_observed: false, ..done },
            DeploymentFacts { replicas: 3, ..done },
            DeploymentFacts { available: 0, ..done },
        ] {
            assert!(!facts.has_replaced_pods(), "{facts:?}");
        }
    }
}
