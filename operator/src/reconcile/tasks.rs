//! Runs the tasks of a reconciliation that may fail independently: if a namespace policy refuses
//! one object, certificates and pods are still created. Each task is retried with its own backoff.
//!
//! Tasks are boxed before they are awaited, which keeps the stack frames of reconcilers small.

use futures::{StreamExt, stream};
use kube::ResourceExt;
use kube::runtime::events::EventType;

use super::failures;
use crate::apply::Writable;
use crate::context::{ConditionReason, Context, Result};

/// Tasks that run at a time.
const CONCURRENT_TASKS_MAX: usize = 16;

/// The tasks of one reconciliation.
pub(super) struct ReconcileTasks<'a, K> {
    pub(super) context: &'a Context,
    pub(super) object: &'a K,
    /// The reason of the first failure that should be reported to users.
    pub(super) refused: Option<ConditionReason>,
    /// A task has failed.
    pub(super) failed: bool,
}

impl<'a, K: Writable> ReconcileTasks<'a, K> {
    pub(super) fn new(context: &'a Context, object: &'a K) -> Self {
        Self { context, object, refused: None, failed: false }
    }

    /// Runs a task without which the reconciliation cannot continue, unless it is `optional`.
    pub(super) fn require(
        &mut self,
        name: &str,
        optional: bool,
        work: impl Future<Output = Result>,
    ) -> impl Future<Output = Result> {
        let work = Box::pin(work);
        Box::pin(async move {
            if !optional {
                return work.await;
            }
            self.run(name, work).await;
            Ok(())
        })
    }

    /// Runs the task `name`, unless it is still backing off after a failure.
    pub(super) fn run(
        &mut self,
        name: &str,
        work: impl Future<Output = Result>,
    ) -> impl Future<Output = ()> {
        let work = Box::pin(work);
        Box::pin(async move {
            let outcome = attempt(self.context, self.object, name.to_owned(), work).await;
            self.record(outcome);
        })
    }

    /// Runs several tasks at a time, each with its name.
    pub(super) async fn run_all(&mut self, tasks: Vec<(String, impl Future<Output = Result>)>) {
        let mut attempts = Vec::new();
        for (name, work) in tasks {
            // Boxed, because streams copy their futures on the stack.
            attempts.push(Box::pin(attempt(self.context, self.object, name, Box::pin(work))));
        }
        let outcomes: Vec<_> =
            stream::iter(attempts).buffered(CONCURRENT_TASKS_MAX).collect().await;
        outcomes.into_iter().for_each(|outcome| self.record(outcome));
    }

    fn record(&mut self, outcome: TaskOutcome) {
        if let Err(why) = outcome {
            self.failed = true;
            self.refused = self.refused.take().or(why);
        }
    }
}

/// A failure has a reason unless it is transient.
type TaskOutcome = Result<(), Option<ConditionReason>>;

async fn attempt<K: Writable>(
    context: &Context,
    object: &K,
    name: String,
    work: impl Future<Output = Result>,
) -> TaskOutcome {
    if context.remaining_backoff(object, &name).is_some() {
        return Err(context.last_failure(object, &name));
    }
    let Err(error) = work.await else {
        context.record_success(object, &name);
        return Ok(());
    };
    let kind = K::kind(&());
    context.metrics.failures.with_label_values(&[&*kind]).inc();
    let why = failures::condition_reason(&error);
    let wait = context.record_failure(object, &name, why.clone());
    tracing::warn!(%kind, object = object.name_any(), part = name, %error, ?wait,
        "part of a reconciliation failed; continuing with the rest");
    let reason = why.as_ref().map_or("Failed", |(reason, _)| *reason);
    context.event(object, EventType::Warning, reason, &error.to_string()).await;
    Err(why)
}
