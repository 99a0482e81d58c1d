//! CachePurge and CachePrefetch, which run once. An interrupted purge is repeated, which does no
//! harm. A prefetch is started once, and then its progress is read.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use http::Method;
use kube::runtime::controller::Action;
use kube::{Resource, ResourceExt};
use serde_json::{Value, json};
use shoal_http::names::{redact_message, redact_name};

use super::{NODES_TRIED_MAX, call_first_nodes, get_cluster, login, node_listeners, team_purges};
use crate::apply::Writable;
use crate::clock::unix_s;
use crate::context::{Context, Error, KubeResultExt, Result};
use crate::control::documents::{PrefetchRunResponse, PurgeResponseBody};
use crate::crd::run::{PrefetchStatus, PurgeStatus};
use crate::crd::{CacheCluster, CachePrefetch, CachePurge};
use crate::observe;
use crate::resources::names;
use crate::status::{self, ConditionUpdate, condition_update};

/// The delay before the next attempt while no node is reachable, and the poll interval while a
/// prefetch runs.
const RETRY_WAIT: Duration = Duration::from_secs(10);
const RUN_WAIT: Duration = Duration::from_secs(3);
/// A refused run is retried until its object has this age, in seconds. Its site may have been
/// created at the same time, so nodes may not know it yet.
const RETRY_REFUSED_S: i64 = 300;
/// The maximum number of failures in a status.
const FAILURES_MAX: usize = 10;

/// Reconciles a purge.
///
/// # Errors
/// When the reconciliation failed and must be retried.
pub async fn purge(purge: Arc<CachePurge>, context: Arc<Context>) -> Result<Action> {
    let context = &*context;
    let spec = &purge.spec;
    let purge = &*purge;
    let mut status = purge.status.clone().unwrap_or_default();
    if let Some(at_s) = status.finished_at {
        return delete_later(context, purge, at_s, spec.ttl_seconds_after_finished).await;
    }
    let outcome = async {
        let namespace =
            spec.cluster_ref.namespace.clone().unwrap_or_else(|| names::namespace(purge));
        let cluster = find_cluster(context, &namespace, &spec.cluster_ref.name).await?;
        let items = team_purges::confine(context, &cluster, purge).await?;
        let mut body = json!({ "purges": items, "soft": spec.soft });
        let content: Vec<_> = spec.purges.iter().filter_map(|it| it.name.as_deref()).collect();
        let secret = spec.login_secret_name.as_deref();
        login::add_login(context, purge, secret, &content, &mut body).await?;
        let tries = nodes_to_try(&content);
        call_first_nodes(context, &cluster, tries, Method::POST, "/v1/purge", body).await
    };
    let outcome: Result<_> = outcome.await;
    let now_s = unix_s();
    let condition = match outcome.map(|(_, purged)| purged).or_else(read_failed_purges) {
        Ok(purged) => record_purge_result(&mut status, &purged, now_s),
        Err(failure) => failure_condition(purge, &mut status.finished_at, failure, now_s)?,
    };
    let generation = purge.metadata.generation;
    status.observed_generation = generation;
    status.conditions = status::conditions(&status.conditions, now_s, generation, vec![condition]);
    context.write_status(purge, &status).await.during("write a purge's status")?;
    Ok(Action::requeue(if status.finished_at.is_some() { RUN_WAIT } else { RETRY_WAIT }))
}

/// The report in the error response to failed purges. Earlier releases send it with the status 200.
fn read_failed_purges(failure: Error) -> Result<PurgeResponseBody> {
    let Error::Call(error) = &failure else { return Err(failure) };
    error.parse_report::<PurgeResponseBody>().filter(|report| report.failed > 0).ok_or(failure)
}

/// Each node that is called with names sends requests to their upstream.
fn nodes_to_try(content: &[&str]) -> usize {
    if content.is_empty() { usize::MAX } else { NODES_TRIED_MAX }
}

fn record_purge_result(
    status: &mut PurgeStatus,
    purged: &PurgeResponseBody,
    now_s: i64,
) -> ConditionUpdate {
    let position = purged.purges.iter().filter_map(|one| one.position).max();
    status.position = position.and_then(|position| i64::try_from(position).ok());
    let fewest = purged.purges.iter().filter_map(|one| one.nodes_acknowledged).min();
    status.nodes_acknowledged = fewest.and_then(|n| i32::try_from(n).ok()).unwrap_or(0);
    status.failed = i32::try_from(purged.failed).unwrap_or(i32::MAX);
    status.done = status::count(purged.purges.len()) - status.failed;
    if purged.failed == 0 {
        status.finished_at = Some(now_s);
        let message = match purged.purges.iter().map(|one| one.invalid).sum::<u64>() {
            0 => "no node serves what was purged".to_owned(),
            count => format!("invalid entries of sitemaps were not purged: {count}; the rest was"),
        };
        return condition_update("Complete", true, "Purged", message + &describe_regions(purged));
    }
    let why = purged.purges.iter().find_map(|one| one.error.as_ref()).map(|error| {
        let text = |key: &str| error[key].as_str().unwrap_or_default();
        format!("{}; {}", text("message"), text("remedy"))
    });
    let message = format!("{} purges failed: {}", purged.failed, why.unwrap_or_default());
    condition_update("Complete", false, "Retrying", message)
}

/// The other clusters that successful purges have reached, or have left out.
fn describe_regions(purged: &PurgeResponseBody) -> String {
    let names =
        purged.purges.iter().flat_map(|one| one.regions_confirmed.iter().map(String::as_str));
    let mut text = Vec::from_iter(BTreeSet::from_iter(names)).join(", ");
    if !text.is_empty() {
        text = format!("; confirmed by the regions {text}");
    }
    if purged.purges.iter().any(|one| one.only_this_region) {
        text +=
            "; this covers only this region, which may fetch the old content from its parent again";
    }
    text
}

/// Builds the condition for a failure. A run that is refused permanently ends after
/// `RETRY_REFUSED_S`.
fn failure_condition<K: Resource>(
    object: &K,
    finished_at: &mut Option<i64>,
    failure: Error,
    now_s: i64,
) -> Result<ConditionUpdate> {
    let (reason, message) = match failure {
        Error::Report(why) => why,
        Error::Call(error) if error.is_final() => ("Refused", error.to_string()),
        Error::Call(error) => ("Retrying", error.to_string()),
        error => return Err(error),
    };
    if reason == "Refused" {
        let created_s = object.creation_timestamp().map_or(0, |at| at.0.as_second());
        *finished_at = (now_s - created_s >= RETRY_REFUSED_S).then_some(now_s);
    }
    Ok(condition_update("Complete", false, reason, message))
}

/// Reconciles a prefetch.
///
/// # Errors
/// When the reconciliation failed and must be retried.
pub async fn prefetch(object: Arc<CachePrefetch>, context: Arc<Context>) -> Result<Action> {
    let context = &*context;
    let resource = &*object;
    let mut status = resource.status.clone().unwrap_or_default();
    if let Some(at_s) = status.finished_at {
        return delete_later(context, resource, at_s, resource.spec.ttl_seconds_after_finished)
            .await;
    }
    let outcome = fetch(context, resource, &mut status).await;
    let now_s = unix_s();
    let (condition, wait) = match outcome {
        Ok(run) => {
            // An earlier CRD, which has no names, would refuse a status with these fields.
            let has_names = !resource.spec.names.is_empty();
            let size = |bytes: u64| if has_names { i64::try_from(bytes).ok() } else { None };
            (status.total_bytes, status.ready_bytes) =
                (size(run.total_bytes), size(run.ready_bytes));
            (record_prefetch_progress(&mut status, run, now_s), RUN_WAIT)
        }
        Err(failure) => {
            (failure_condition(resource, &mut status.finished_at, failure, now_s)?, RETRY_WAIT)
        }
    };
    let generation = resource.metadata.generation;
    status.observed_generation = generation;
    status.conditions = status::conditions(&status.conditions, now_s, generation, vec![condition]);
    context.write_status(resource, &status).await.during("write a prefetch's status")?;
    Ok(Action::requeue(wait))
}

/// Starts the run, or reads its progress from the node that runs it.
async fn fetch(
    context: &Context,
    object: &CachePrefetch,
    status: &mut PrefetchStatus,
) -> Result<PrefetchRunResponse> {
    let cluster =
        find_cluster(context, &names::namespace(object), &object.spec.cluster_ref.name).await?;
    let (Some(id), Some(asked)) = (&status.run_id, &status.asked) else {
        let spec = &object.spec;
        // Members of earlier versions refuse keys that they do not know.
        let mut body = json!({ "urls": spec.urls });
        if !spec.names.is_empty() {
            body["names"] = json!(spec.names);
        }
        if let Some(to) = &spec.to {
            body["to"] = json!(to);
        }
        let content: Vec<_> = spec.names.iter().map(|it| it.name.as_str()).collect();
        let secret = spec.login_secret_name.as_deref();
        login::add_login(context, object, secret, &content, &mut body).await?;
        let tries = nodes_to_try(&content);
        let call = call_first_nodes(context, &cluster, tries, Method::POST, "/v1/prefetch", body);
        let (host, run) = call.await?;
        status.asked = Some(host.ip.to_string());
        return Ok(run);
    };
    let mut nodes = node_listeners(context, &cluster).await?.into_iter();
    if let Some(node) = nodes.find(|node| node.ip.to_string() == *asked) {
        let caller = observe::caller(context, &cluster).await?;
        match caller.get(node, &format!("/v1/prefetch/{id}")).await {
            Err(error) if error.is_not_found() => {}
            answer => return Ok(answer?),
        }
    }
    status.run_id = None;
    let why = "the node that ran it is gone or has restarted";
    Err(Error::Report(("Retrying", why.to_owned())))
}

fn record_prefetch_progress(
    status: &mut PrefetchStatus,
    run: PrefetchRunResponse,
    now_s: i64,
) -> ConditionUpdate {
    let whole = |number: u64| i64::try_from(number).unwrap_or(i64::MAX);
    status.run_id = status.run_id.take().or(Some(run.id).filter(|id| !id.is_empty()));
    status.total = whole(run.total);
    status.done = whole(run.done);
    status.failed = whole(run.failed);
    status.bytes = whole(run.bytes);
    let text = |failure: &Value| {
        let field = |key: &str| failure[key].as_str().unwrap_or_default();
        // Nodes of earlier releases report whole URLs.
        let url = redact_name(field("url"), &[]);
        format!("{url} at {}: {}", field("node"), redact_message(field("message")))
    };
    status.failures = run.failures.iter().take(FAILURES_MAX).map(text).collect();
    if !run.finished {
        return condition_update("Complete", false, "Running", "the content is being fetched");
    }
    status.finished_at = Some(now_s);
    let message = format!("{} of {} objects were fetched", run.done, run.total);
    if run.cancelled {
        return condition_update("Complete", false, "Failed", format!("cancelled after {message}"));
    }
    let whole = run.failed == 0;
    condition_update("Complete", whole, if whole { "Fetched" } else { "Failed" }, message)
}

async fn find_cluster(context: &Context, namespace: &str, name: &str) -> Result<CacheCluster> {
    let remedy = || format!("create the CacheCluster {name}, or name another in a new object");
    let cluster = get_cluster(context, namespace, name).await?;
    cluster.ok_or_else(|| Error::Report(("ClusterMissing", remedy())))
}

/// Deletes a finished object once its TTL has expired.
async fn delete_later<K: Writable>(
    context: &Context,
    object: &K,
    finished_s: i64,
    ttl_s: Option<i32>,
) -> Result<Action> {
    let Some(ttl_s) = ttl_s else { return Ok(Action::await_change()) };
    let left_s = (finished_s + i64::from(ttl_s)).saturating_sub(unix_s());
    if let Ok(left_s @ 1..) = u64::try_from(left_s) {
        return Ok(Action::requeue(Duration::from_secs(left_s)));
    }
    context.delete(object).await.during("delete a finished run")?;
    Ok(Action::await_change())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_complete_purge_reports_the_entries_that_it_left_out() {
        let describe = |body: Value| {
            let purged = serde_json::from_value(body).unwrap();
            let update = record_purge_result(&mut PurgeStatus::default(), &purged, 0);
            json!(status::conditions(&[], 0, None, vec![update]))[0]["message"].clone()
        };
        assert_eq!(describe(json!({ "purges": [{}] })), "no node serves what was purged");
        assert_eq!(
            describe(json!({ "purges": [{ "invalid": 2 }, { "invalid": 1 }] })),
            "invalid entries of sitemaps were not purged: 3; the rest was"
        );
        let middle = json!({ "regions_confirmed": ["paris", "rome"], "only_this_region": true });
        assert_eq!(
            describe(json!({ "purges": [middle, middle] })),
            "no node serves what was purged; confirmed by the regions paris, rome; this covers only this \
             region, which may fetch the old content from its parent again"
        );
    }
}
